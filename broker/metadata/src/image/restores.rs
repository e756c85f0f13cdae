// SPDX-License-Identifier: Apache-2.0
//! The progress of the restore of the cluster, and of the latest restore of a topic. It is part of the metadata so
//! that a new controller continues where the previous one has stopped.

use std::sync::Arc;

use bytes::Bytes;
use odradek_model::{Account, BackupPhase, Offset, SnapshotName, Timestamp, TopicId, TopicIdPartition, TopicName};

use super::apply::{inconsistent, uuid};
use super::{ApplyError, Image};
use crate::records::{
    ClusterRestoreRecord, LiftedRetention, PastMomentRecord, Record, SnapshotNameRecord, TopicRestoreRecord,
};

/// Maximum number of messages of a restore, as many as a status shows. Together they take at most 20 KB.
pub const MAX_RESTORE_MESSAGES: usize = 10;
/// Maximum length of a restore's message: the longest topic name, two offsets and a sentence.
pub const MAX_RESTORE_MESSAGE_CHARS: usize = 500;
/// Maximum number of partitions whose restored ends are stored. They take 16 KB in a record or a response.
const MAX_ENDS: usize = 1_000;

/// How far a restore has come. The numbers are stored in records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestoreStage {
    /// The controller checks and copies the objects.
    Copying = 1,
    /// The controller commits the restored metadata, in several batches.
    Loading = 2,
    /// The replicas download their backups.
    Downloading = 3,
    /// The restore has finished.
    Done = 4,
    /// The restore was given up.
    Failed = 5,
}

impl RestoreStage {
    /// The name in statuses and reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Copying => "Copying",
            Self::Loading => "Loading",
            Self::Downloading => "Downloading",
            Self::Done => "Done",
            Self::Failed => "Failed",
        }
    }

    fn decode(number: i32, allowed: [Self; 4]) -> Result<Self, ApplyError> {
        let stage = allowed.into_iter().find(|stage| *stage as i32 == number);
        stage.ok_or_else(|| inconsistent(format!("the restore has the invalid stage {number}")))
    }
}

/// The backup from which a cluster was restored.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RestoreOrigin {
    /// The id of the cluster that has written the backup.
    pub cluster_id: String,
    /// The number of that cluster's snapshot.
    pub snapshot: u64,
    /// The recovery point of the snapshot, if it has one.
    pub recovery_point_ms: Option<Timestamp>,
    /// Number of ranges of offsets that were given up because of missing or damaged objects.
    pub loss_count: u64,
    /// Descriptions of these ranges. The metadata stores the first 500 characters of the first ten.
    pub losses: Vec<String>,
    /// The source's `offsets.retention.minutes`, if that exceeded the default.
    pub offsets_retention_minutes: Option<i64>,
    /// The number of the source's newest snapshot when the restore read it. A higher one shows that the source has gone on running.
    pub newest_snapshot: u64,
    /// The id of the request in the configuration that has selected this backup. Empty if the configuration has none.
    pub request_id: String,
}

/// The restore with which a cluster has begun.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterRestore {
    /// The stage, which is never `Failed`: the controller retries until a person has removed the obstacle.
    pub stage: RestoreStage,
    /// The snapshot under this cluster's own id from which the metadata is loaded. It is absent while copying, and stays
    /// absent if the cluster has found no backup and has started empty.
    pub plan: Option<SnapshotName>,
    /// Number of the plan's [`RestoreRecords`](crate::RestoreRecords) that are loaded.
    pub loaded: u64,
    /// The source of the plan. It is empty while copying.
    pub origin: RestoreOrigin,
}

impl ClusterRestore {
    /// The record that stores this progress.
    pub fn record(&self) -> Record {
        Record::from(ClusterRestoreRecord {
            stage: self.stage as i32,
            plan: self.plan.map(|SnapshotName { number, id }| SnapshotNameRecord { number, id }),
            loaded: self.loaded,
            cluster_id: shorten(&self.origin.cluster_id),
            snapshot: self.origin.snapshot,
            recovery_point_ms: self.origin.recovery_point_ms,
            loss_count: self.origin.loss_count,
            losses: first_messages(&self.origin.losses),
            newest_snapshot: self.origin.newest_snapshot,
            request_id: shorten(&self.origin.request_id),
            offsets_retention_minutes: self.origin.offsets_retention_minutes,
        })
    }
}

/// The record with which a new cluster begins its restore. It belongs into the first batch of the log, so that no broker
/// ever serves clients from an image without it.
pub fn begin_restore() -> Record {
    ClusterRestore { stage: RestoreStage::Copying, plan: None, loaded: 0, origin: RestoreOrigin::default() }.record()
}

/// The moment in the backup's history from which a topic is restored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PastMoment {
    /// The name that the original topic had then.
    pub topic: TopicName,
    /// The time that the client has asked for.
    pub at_ms: Timestamp,
    /// The number of the snapshot. It is stored before the first object is copied, so all controllers copy the same cut.
    pub snapshot: Option<u64>,
    /// The recovery point of that snapshot, or 0 before the choice.
    pub recovery_point_ms: Timestamp,
}

/// The client that has asked for the restore of a topic.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RestoreClient {
    /// The account into whose allowance the new topic has to fit.
    pub account: Account,
    /// Whether ACLs limit the client, and it may not change them.
    pub is_tenant: bool,
}

impl RestoreClient {
    /// Whether the client may copy a topic, given that the ACLs let it read topics with this name. ACLs only know the name, which
    /// may have passed from one tenant to another. So a tenant restores a deleted topic only if its own account has created it. The
    /// common account is no exception, because the operator creates the topics of all tenants under it.
    pub(crate) fn may_restore(&self, image: &Image, id: TopicId, owner: &Account) -> bool {
        !self.is_tenant || (*owner == self.account && !owner.is_common()) || image.topic_by_id(id).is_some()
    }
}

/// The restore of a deleted topic, or of a topic as it was at a past moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicRestore {
    /// The stage, which is never `Loading`: one batch creates the topic.
    pub stage: RestoreStage,
    /// The id of the original topic. For a past moment it is zero until the snapshot is chosen, and the topic may still exist.
    pub deleted: TopicId,
    /// The id of the new topic. The old id cannot return, since it proves to brokers that they may delete directories.
    pub id: TopicId,
    /// The name of the new topic.
    pub name: TopicName,
    /// Whether the restore continues without missing or damaged objects.
    pub accepts_loss: bool,
    /// Descriptions of at most ten losses, or the reason for the failure.
    pub messages: Vec<String>,
    /// The restored end of each partition, with the upload time of its last restored object, or 0 without one. The metadata
    /// stores the first 1,000 when the topic is created.
    pub ends: Vec<(Offset, Timestamp)>,
    /// The client that has asked for the restore.
    pub client: RestoreClient,
    /// `None` if the records come from the last upload of a deleted topic.
    pub moment: Option<PastMoment>,
    /// When the new topic was created, or 0 before that.
    pub created_ms: Timestamp,
    /// The original's retention, once the copy of a past moment has been created with an unlimited one.
    pub lifted_retention: Option<LiftedRetention>,
}

impl TopicRestore {
    /// The record that stores this progress.
    pub fn record(&self) -> Record {
        let (ends, uploaded_ms) = self.ends.iter().copied().take(MAX_ENDS).unzip();
        Record::from(TopicRestoreRecord {
            stage: self.stage as i32,
            deleted: Bytes::copy_from_slice(self.deleted.0.as_bytes()),
            id: Bytes::copy_from_slice(self.id.0.as_bytes()),
            name: self.name.to_string(),
            accepts_loss: self.accepts_loss,
            messages: first_messages(&self.messages),
            ends,
            uploaded_ms,
            client: self.client.account.name().map(str::to_owned),
            is_tenant: self.client.is_tenant,
            moment: self.moment.as_ref().map(|moment| PastMomentRecord {
                topic: moment.topic.to_string(),
                at_ms: moment.at_ms,
                snapshot: moment.snapshot,
                recovery_point_ms: moment.recovery_point_ms,
            }),
            created_ms: self.created_ms,
            lifted_retention: self.lifted_retention,
        })
    }

    pub(crate) fn failure_record(&self, reason: &str) -> Record {
        Self { stage: RestoreStage::Failed, messages: vec![reason.to_owned()], ..self.clone() }.record()
    }
}

impl Image {
    /// The restore with which the cluster has begun, even if it has finished.
    pub fn cluster_restore(&self) -> Option<&ClusterRestore> {
        self.cluster_restore.as_deref()
    }

    /// The latest restore of a topic, even if it has ended.
    pub fn topic_restore(&self) -> Option<&TopicRestore> {
        self.topic_restore.as_deref()
    }

    pub(crate) fn topic_restore_in(&self, stage: RestoreStage) -> Option<&TopicRestore> {
        self.topic_restore().filter(|restore| restore.stage == stage)
    }

    /// Whether the cluster is being restored, so that brokers must not serve clients. Takes constant time.
    pub fn is_restoring(&self) -> bool {
        self.cluster_restore().is_some_and(|restore| restore.stage != RestoreStage::Done)
    }

    /// Whether replicas have to download their backups, for a refill or for the restore of the cluster or of a topic. Takes
    /// constant time.
    pub fn awaits_downloads(&self) -> bool {
        self.cluster_restore().is_some_and(|restore| restore.stage == RestoreStage::Downloading)
            || self.topic_restore_in(RestoreStage::Downloading).is_some()
            || (self.restoring_count > 0 && !self.is_restoring())
    }

    /// Whether a running restore, of the cluster or of this topic alone, has created the topic.
    pub(crate) fn is_restoring_topic(&self, id: TopicId) -> bool {
        self.is_restoring() || self.topic_restore_in(RestoreStage::Downloading).is_some_and(|restore| restore.id == id)
    }

    /// Whether the partition is in the phase `Restoring` because of an unclean election. Only its leader downloads the backup.
    pub fn is_refilling(&self, key: TopicIdPartition) -> bool {
        self.bucket_state(key).is_some_and(|state| state.phase == BackupPhase::Restoring)
            && !self.is_restoring_topic(key.topic)
    }

    /// The partitions that [are being refilled](Self::is_refilling). Takes constant time unless some partition is `Restoring`.
    pub fn refilling_partitions(&self) -> impl Iterator<Item = TopicIdPartition> {
        let topics = self.topics().take_while(|_| self.restoring_count > 0);
        let states = topics.filter(|topic| !self.is_restoring_topic(topic.id)).flat_map(|topic| topic.bucket_states());
        states.filter(|(_, state)| state.phase == BackupPhase::Restoring).map(|(key, _)| key)
    }

    pub(super) fn change_cluster_restore(
        &mut self,
        record: &ClusterRestoreRecord,
        unknown: &Bytes,
    ) -> Result<(), ApplyError> {
        use RestoreStage::{Copying, Done, Downloading, Loading};
        self.cluster_restore = Some(Arc::new(ClusterRestore {
            stage: RestoreStage::decode(record.stage, [Copying, Loading, Downloading, Done])?,
            plan: record.plan.as_ref().map(|name| SnapshotName { number: name.number, id: name.id }),
            loaded: record.loaded,
            origin: RestoreOrigin {
                cluster_id: shorten(&record.cluster_id),
                snapshot: record.snapshot,
                recovery_point_ms: record.recovery_point_ms,
                loss_count: record.loss_count,
                losses: first_messages(&record.losses),
                offsets_retention_minutes: record.offsets_retention_minutes,
                newest_snapshot: record.newest_snapshot,
                request_id: shorten(&record.request_id),
            },
        }));
        self.keep_unknown("ClusterRestore", "", unknown);
        Ok(())
    }

    pub(super) fn change_topic_restore(
        &mut self,
        record: &TopicRestoreRecord,
        unknown: &Bytes,
    ) -> Result<(), ApplyError> {
        use RestoreStage::{Copying, Done, Downloading, Failed};
        let parse_name = |name: &str| TopicName::new(name).map_err(|error| inconsistent(error.to_string()));
        let moment = match &record.moment {
            Some(PastMomentRecord { topic, at_ms, snapshot, recovery_point_ms }) => Some(PastMoment {
                topic: parse_name(topic)?,
                at_ms: *at_ms,
                snapshot: *snapshot,
                recovery_point_ms: *recovery_point_ms,
            }),
            None => None,
        };
        self.topic_restore = Some(Arc::new(TopicRestore {
            stage: RestoreStage::decode(record.stage, [Copying, Downloading, Done, Failed])?,
            deleted: TopicId(uuid(&record.deleted)?),
            id: TopicId(uuid(&record.id)?),
            name: parse_name(&record.name)?,
            accepts_loss: record.accepts_loss,
            messages: first_messages(&record.messages),
            ends: record.ends.iter().copied().zip(record.uploaded_ms.iter().copied()).take(MAX_ENDS).collect(),
            client: RestoreClient {
                account: Account::from_name(record.client.as_deref()),
                is_tenant: record.is_tenant,
            },
            moment,
            created_ms: record.created_ms,
            lifted_retention: record.lifted_retention,
        }));
        self.keep_unknown("TopicRestore", "", unknown);
        Ok(())
    }

    pub(super) fn restore_records(&self, records: &mut Vec<Record>) {
        if let Some(restore) = self.cluster_restore() {
            records.push(self.with_unknown("ClusterRestore", String::new(), restore.record()));
        }
        if let Some(restore) = self.topic_restore() {
            records.push(self.with_unknown("TopicRestore", String::new(), restore.record()));
        }
    }
}

fn first_messages(messages: &[String]) -> Vec<String> {
    messages.iter().take(MAX_RESTORE_MESSAGES).map(String::as_str).map(shorten).collect()
}

fn shorten(text: &str) -> String {
    text.chars().take(MAX_RESTORE_MESSAGE_CHARS).collect()
}
