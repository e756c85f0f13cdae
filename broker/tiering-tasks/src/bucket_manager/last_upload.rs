// SPDX-License-Identifier: Apache-2.0
//! Uploads the last records of topics that are about to be deleted, so that their restore loses nothing.
use std::time::Duration;

use odradek_metadata::{AlterBackup, Image};
use odradek_model::{DELETED_TOPIC_RETENTION, TopicId, TopicIdPartition};
use tracing::warn;

use super::BucketManager;
use super::flush::flush_partitions;
use super::requests::alter_backup_fully;

impl BucketManager {
    /// Waits for at most `timeout`. Does nothing unless this broker is the active controller, and deleted topics are kept.
    pub(crate) async fn upload_before_deletion(&self, topics: &[TopicId], timeout: Duration) {
        let (parts, image) = (&self.parts, self.parts.metadata.image());
        let Some(term) = self.term().filter(|term| term.conflict.is_none()) else { return };
        if parts.settings.current_number(&image, parts.id, DELETED_TOPIC_RETENTION) == 0 {
            return;
        }
        let mut found = topics.iter().filter_map(|id| image.topic_by_id(*id));
        let lacks_backup = found.any(|topic| !topic.is_protected() && !topic.is_copy_disabled());
        let upload = async {
            // A new topic would otherwise get its backup only with the next snapshot.
            let begin = AlterBackup::Switch { is_enabled: true };
            let has_begun = !(lacks_backup && term.is_backup_enabled) || alter_backup_fully(parts, begin).await.is_ok();
            let keys = partitions_with_leaders(&parts.metadata.image(), topics);
            flush_partitions(parts, &keys, timeout).await && has_begun
        };
        if tokio::time::timeout(timeout, upload).await != Ok(true) {
            warn!(
                topics = topics.len(),
                timeout_ms = timeout.as_millis(),
                "the last records of topics were not uploaded in time; deleting the topics without them"
            );
        }
    }
}

/// A partition without a leader would only delay the deletion.
fn partitions_with_leaders(image: &Image, topics: &[TopicId]) -> Vec<TopicIdPartition> {
    let states = topics.iter().filter_map(|id| image.topic_by_id(*id)).flat_map(|topic| topic.bucket_states());
    let keys = states.map(|(key, _)| key);
    keys.filter(|key| image.partition(*key).is_some_and(|partition| partition.leader.is_some())).collect()
}
