// SPDX-License-Identifier: Apache-2.0
//! Measures the lag of the groups that this broker coordinates, for the metrics
//! (docs/reference/metrics.md, "Consumer groups").
//!
//! A measurement first reads the committed offsets, and only then asks the leaders for the end offsets of the
//! partitions. In the opposite order it could find committed offsets above the end offsets. Each leader gets one
//! request, on a connection of its own.
//!
//! This part needs the group coordinators, the connections to the other brokers, and the replicas that this broker leads.
//! [`crate::collector`] starts the measurements and keeps their results.
//!
//! - `report` holds the result of a measurement, which is also the starting point of the next one.
//! - `questions` builds the requests to the leaders and computes the lag from their responses.
//! - `leader` answers such a request on the leader.
mod leader;
mod questions;
mod report;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use odradek_coordinator_tasks::GroupCoordinators;
use odradek_model::BrokerId;
use odradek_peers::{PeerLane, Peers};
use odradek_platform::threads::{ThreadPool, on_blocking_thread};
use odradek_replication_tasks::Replicas;
use odradek_wire::private::{ConsumerLagRequest, ConsumerLagResponse};
use tokio::task::JoinSet;

pub(crate) use self::leader::answer;
use self::questions::{Answer, apply_answers, requests};
#[cfg(test)]
pub(crate) use self::report::JournalCounts;
pub(crate) use self::report::{GroupLag, LagReport, MAX_GROUP_ID_BYTES, MAX_GROUP_TOPICS, PartitionLag, TopicLag};
use crate::tiered_reader::TieredReader;

/// Time for a response, with a new connection (2 s) and the leader's lookups. A silent leader delays the results of the
/// others by this.
const TIMEOUT: Duration = Duration::from_secs(3);

/// What a broker needs to measure the lag of its groups, and to answer the coordinators on other brokers.
#[derive(Debug)]
pub(crate) struct ConsumerLag {
    /// The thread that looks up unread records in the logs, for consumer groups and for queues.
    pub(crate) thread: ThreadPool,
    replicas: Arc<Replicas>,
    groups: Arc<GroupCoordinators>,
    peers: Arc<Peers>,
    reader: TieredReader,
}

impl ConsumerLag {
    pub(crate) fn new(
        replicas: &Arc<Replicas>,
        groups: &Arc<GroupCoordinators>,
        peers: &Arc<Peers>,
        reader: TieredReader,
    ) -> Self {
        Self {
            thread: ThreadPool::new("lag", 1),
            replicas: Arc::clone(replicas),
            groups: Arc::clone(groups),
            peers: Arc::clone(peers),
            reader,
        }
    }
}

/// Measures once. What a leader does not answer stays as it is in `previous`.
pub(crate) async fn measure(lag: &Arc<ConsumerLag>, previous: Arc<LagReport>) -> LagReport {
    let this = Arc::clone(lag);
    let (mut report, requests) = on_blocking_thread(move || {
        let (image, coordinators) = (this.replicas.image(), &this.groups);
        let report = previous.next(
            coordinators.group_sizes(),
            |group| coordinators.committed_topics(group),
            |topic| image.topic(topic).map(|topic| (topic.name.clone(), topic.id, topic.partitions.len())),
            this.replicas.clock.monotonic(),
        );
        let requests = requests(&report, |key| image.partition(key)?.leader);
        (report, requests)
    })
    .await;
    if requests.is_empty() {
        return report;
    }
    let mut calls = JoinSet::new();
    for (leader, request) in requests {
        calls.spawn(ask(Arc::clone(lag), leader, Arc::new(request)));
    }
    let mut answers = Vec::new();
    // A call that panics, or that the end of the runtime cancels, counts as a silent leader.
    while let Some(called) = calls.join_next().await {
        answers.extend(called.ok().flatten());
    }
    on_blocking_thread(move || {
        apply_answers(&mut report, &answers);
        report
    })
    .await
}

async fn ask(lag: Arc<ConsumerLag>, leader: BrokerId, request: Arc<ConsumerLagRequest>) -> Option<Answer> {
    let response: ConsumerLagResponse = if leader == lag.replicas.id {
        tokio::time::timeout(TIMEOUT, answer(&lag, Arc::clone(&request))).await.ok()?
    } else {
        let called = lag.peers.call(leader, PeerLane::ConsumerLag, &*request, TIMEOUT).await;
        called
            .inspect_err(|error| tracing::debug!(%leader, %error, "cannot measure the lag; keeping the last one"))
            .ok()?
    };
    Some(Answer {
        request,
        response,
        received: lag.replicas.clock.monotonic(),
        received_ms: lag.replicas.clock.now_ms(),
    })
}
