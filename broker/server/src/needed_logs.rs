// SPDX-License-Identifier: Apache-2.0
//! Lets a request wait for logs that the start has deferred (docs/protocol/replication.md, "A start with many logs").
use std::sync::Arc;
use std::time::Duration;

use odradek_model::{Account, TopicId, TopicIdPartition};
use odradek_replication_tasks::Replicas;
use uuid::Uuid;

/// A third of the 30 s that clients wait (`request.timeout.ms`), since the request may then wait for other things.
const LONGEST_WAIT: Duration = Duration::from_secs(10);
/// Enough for several steps of the opening, so that a fetch that does not wait for records rarely gets an error.
const SHORTEST_WAIT: Duration = Duration::from_millis(500);

/// The deferred logs that one request needs. The limit for the decoded request also bounds this list.
pub(crate) struct NeededLogs {
    replicas: Arc<Replicas>,
    keys: Vec<TopicIdPartition>,
    max_wait: Duration,
}

impl NeededLogs {
    pub(crate) fn new(replicas: Arc<Replicas>) -> Self {
        Self { replicas, keys: Vec::new(), max_wait: LONGEST_WAIT }
    }

    /// Applies the `max_wait_ms` of a fetch, whose other partitions may already have records.
    pub(crate) fn limit_wait(&mut self, max_wait_ms: i32) {
        let requested = Duration::from_millis(u64::try_from(max_wait_ms).unwrap_or(0));
        self.max_wait = requested.clamp(SHORTEST_WAIT, LONGEST_WAIT);
    }

    /// Adds those partitions of a topic whose logs are deferred. The name counts only if the id is nil.
    pub(crate) fn add(&mut self, name: &str, id: Uuid, partitions: impl Iterator<Item = i32>) {
        let topic = if id.is_nil() { self.replicas.topic(name).map(|topic| topic.id) } else { Some(TopicId(id)) };
        let Some(topic) = topic else { return };
        let deferred = self.replicas.folder.deferred();
        let keys = partitions.map(|partition| TopicIdPartition { topic, partition });
        self.keys.extend(keys.filter(|key| deferred.get(*key).is_some()));
    }

    /// Keeps only the logs of the topics for whose ids `is_allowed` is true.
    pub(crate) fn retain_topics(&mut self, is_allowed: impl Fn(Uuid) -> bool) {
        let topics = self.keys.chunk_by(|one, other| one.topic == other.topic);
        self.keys = topics.filter(|keys| is_allowed(keys[0].topic.0)).flatten().copied().collect();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Moves the logs to the front of the queue.
    pub(crate) fn request(&self, account: Account) {
        self.replicas.folder.deferred().request(account, &self.keys);
    }

    /// Waits until each log is open or offline, or until the time is up.
    pub(crate) async fn wait(self) {
        let mut applied = self.replicas.metadata.applied();
        let opened = async {
            for key in &self.keys {
                while self.replicas.folder.deferred().get(*key).is_some() && applied.changed().await.is_ok() {}
            }
        };
        _ = tokio::time::timeout(self.max_wait, opened).await;
    }
}
