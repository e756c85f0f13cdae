// SPDX-License-Identifier: Apache-2.0
//! Appends the lines of the audit log to the audit topic, and creates that topic (docs/protocol/audit-log.md, "The topic").
//!
//! The lines take the way of dead letters to the leader. A retry may repeat them, which their fields `run` and `seq` reveal.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_model::{AUDIT_TOPIC, TopicIdPartition};
use odradek_platform::clock::Clock;
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_replication_tasks::Replicas;
use odradek_wire::ErrorCode;
use tokio::time::{Instant, sleep};

use crate::audit::Audit;
use crate::queues::{Queues, client};
use crate::topic_creation::{TopicCreator, create_audit_topic};

/// The pause after a failed append. A new leader takes about as long.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// A failover takes less, and is no reason for a warning.
const WARNING_DELAY: Duration = Duration::from_secs(30);

/// The task that copies the lines.
pub(crate) struct AuditTopicWriter {
    pub(crate) audit: Arc<Audit>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) queues: Arc<Queues>,
    pub(crate) creator: Arc<TopicCreator>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl AuditTopicWriter {
    /// Never returns.
    pub(crate) async fn run(self) {
        loop {
            let batch = self.batch_of(&self.audit.next_for_topic().await);
            let mut warn_at = Some(Instant::now() + WARNING_DELAY);
            while let Err(error) = self.append(batch.clone()).await {
                if warn_at.take_if(|at| Instant::now() >= *at).is_some() {
                    tracing::warn!(topic = AUDIT_TOPIC, %error, "cannot copy the audit log to its topic; retrying");
                }
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    fn batch_of(&self, lines: &str) -> Bytes {
        let (mut builder, now_ms) = (BatchBuilder::new(BatchOptions::default()), self.clock.now_ms());
        for line in lines.lines() {
            builder.append(now_ms, None, Some(line.as_bytes()), &[]);
        }
        builder.build()
    }

    async fn append(&self, batch: Bytes) -> Result<(), ErrorCode> {
        // The backup may contain the topic, and no record may be appended before the restore has ended.
        if self.replicas.image().is_restoring() {
            return Err(ErrorCode::LeaderNotAvailable);
        }
        if self.replicas.image().topic(AUDIT_TOPIC).is_none() {
            create_audit_topic(&self.creator).await;
        }
        let topic = self.replicas.image().topic(AUDIT_TOPIC).ok_or(ErrorCode::UnknownTopicOrPartition)?.id;
        client::append_dead_letters(&self.queues, TopicIdPartition { topic, partition: 0 }, batch).await
    }
}
