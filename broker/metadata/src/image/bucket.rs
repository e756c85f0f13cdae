// SPDX-License-Identifier: Apache-2.0
//! Notices that the metadata is older than the bucket, for example after volumes were restored from snapshots.
//!
//! Such a cluster would delete objects that are still needed, perhaps by the original cluster beside it. So the name of
//! each snapshot is committed before its upload. A snapshot with an unknown name then shows that the metadata went back,
//! which is a *bucket conflict*: uploads of records and deletions stop until a person lets the cluster adopt the bucket.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use odradek_model::{SnapshotName, UPLOADS_PAUSED};

use super::apply::inconsistent;
use super::{ApplyError, Image};
use crate::records::{ControllerChangeRecord, Record, SnapshotNameRecord, TieredClusterRecord};

/// Maximum number of snapshot names in the metadata. With the default interval they cover more than two hours, in which
/// the controller lists the snapshots at least 32 times.
pub const MAX_SNAPSHOT_NAMES: usize = 32;

/// Stops the uploads of records and the deletion of objects in the whole cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BucketConflict {
    /// A positive number. A person approves the adoption with it, so that the approval does not cover a later conflict.
    pub id: i64,
    /// What has caused the conflict.
    pub reason: ConflictReason,
}

impl BucketConflict {
    /// Turns a random number into an id below 2^53, which tools for JSON and YAML do not round.
    pub fn id_from(random: u64) -> i64 {
        ((random % (1 << 53)) as i64).max(1)
    }

    /// The id with which a leader proposes a conflict, also below 2^53. Its upper bits change whenever a conflict begins or
    /// ends, so the controller recognises an outdated proposal.
    pub fn proposed_id(random: u64, image: &Image) -> i64 {
        ((image.producer_id_jumps() % (1 << 13)) << 40) | Self::id_from(random % (1 << 40))
    }
}

/// Why the metadata may be older than the bucket. It is displayed as a sentence for people.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConflictReason {
    /// The bucket contains a snapshot whose name is not in the metadata.
    UnknownSnapshot,
    /// Committed metadata may have been lost with excluded voters.
    VotersExcluded,
    /// A leader has found objects above the tiered end whose records no replica stores any more.
    BucketAhead,
}

impl fmt::Display for ConflictReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnknownSnapshot => {
                "The bucket contains a metadata snapshot that this cluster does not know, so either its volumes were \
                 restored from older copies, or a copy of the cluster uses the same bucket."
            }
            Self::VotersExcluded => "Lost voters were excluded, so the metadata may lack the latest uploads.",
            Self::BucketAhead => "The bucket contains records that are missing from the metadata and from all volumes.",
        })
    }
}

/// What the cluster knows about its bucket as a whole.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BucketImage {
    /// The latest names, oldest first. Their uploads may have failed.
    snapshots: Vec<SnapshotName>,
    /// All snapshots up to this number count as known: they were adopted, or are too old for the list of names.
    known_through: u64,
    pub(crate) conflict: Option<BucketConflict>,
    /// The newest unknown snapshot that was found during the conflict. It is stored because a long conflict makes it
    /// too old to be told from this cluster's own snapshots.
    pub newest_unknown: Option<SnapshotName>,
    /// The last value of `remote.log.backup.enable` that an active controller has specified. It applies while the controller's
    /// configuration lacks the setting, so that one forgotten line does not delete the backup.
    pub is_backup_enabled: Option<bool>,
    /// The highest number of a snapshot when the last conflict ended. The snapshots up to it may come from another copy of the
    /// cluster or from lost metadata, so they prove nothing about this cluster's objects.
    pub adopted_through: u64,
    /// The last values that an active controller's configuration has specified for the settings of the history, by name. They
    /// replace the defaults, so that one forgotten line does not shorten the history.
    pub history_settings: BTreeMap<String, i64>,
}

impl BucketImage {
    /// The number that the next snapshot has to exceed.
    pub fn highest_number(&self) -> u64 {
        self.snapshots.last().map_or(0, |name| name.number).max(self.known_through)
    }

    pub(crate) fn is_known(&self, name: SnapshotName) -> bool {
        name.number <= self.known_through || self.snapshots.contains(&name)
    }

    pub(crate) fn add_snapshot(&mut self, name: SnapshotName) {
        self.snapshots.push(name);
        if self.snapshots.len() > MAX_SNAPSHOT_NAMES {
            self.known_through = self.known_through.max(self.snapshots.remove(0).number);
        }
    }

    pub(crate) fn end_conflict(&mut self, adopted_through: u64) {
        self.known_through = self.known_through.max(adopted_through);
        self.adopted_through = self.highest_number();
        self.conflict = None;
        self.newest_unknown = None;
    }

    pub(crate) fn record(&self) -> Record {
        let name = |SnapshotName { number, id }: SnapshotName| SnapshotNameRecord { number, id };
        Record::from(TieredClusterRecord {
            snapshots: self.snapshots.iter().copied().map(name).collect(),
            known_through: self.known_through,
            conflict_id: self.conflict.map_or(0, |conflict| conflict.id),
            conflict_reason: self.conflict.map_or(0, |conflict| match conflict.reason {
                ConflictReason::UnknownSnapshot => 1,
                ConflictReason::VotersExcluded => 2,
                ConflictReason::BucketAhead => 3,
            }),
            newest_unknown: self.newest_unknown.map(name),
            is_backup_enabled: self.is_backup_enabled,
            adopted_through: self.adopted_through,
            history_settings: self.history_settings.clone(),
        })
    }
}

impl Image {
    /// What the cluster knows about the snapshots in its bucket.
    pub fn bucket(&self) -> &BucketImage {
        &self.bucket
    }

    /// The bucket conflict, if there is one.
    pub fn bucket_conflict(&self) -> Option<BucketConflict> {
        self.bucket.conflict
    }

    /// Whether the controller commits no snapshot and no object, because of [`UPLOADS_PAUSED`]. Brokers with different buckets can
    /// then run side by side. The setting has no effect once there is a snapshot, so it cannot stop a backup.
    pub fn are_uploads_paused(&self) -> bool {
        let of_operator = self.broker_settings(crate::BrokerSettingsScope::Operator);
        self.bucket.highest_number() == 0 && of_operator.is_some_and(|settings| settings.contains_key(UPLOADS_PAUSED))
    }

    pub(super) fn change_bucket(&mut self, record: &TieredClusterRecord, unknown: &Bytes) -> Result<(), ApplyError> {
        let reason = match (record.conflict_id, record.conflict_reason) {
            (0, 0) => None,
            (1.., 1) => Some(ConflictReason::UnknownSnapshot),
            (1.., 2) => Some(ConflictReason::VotersExcluded),
            (1.., 3) => Some(ConflictReason::BucketAhead),
            (id, reason) => return Err(inconsistent(format!("bucket conflict {id} with reason {reason}"))),
        };
        let name = |name: &SnapshotNameRecord| SnapshotName { number: name.number, id: name.id };
        self.bucket = Arc::new(BucketImage {
            snapshots: record.snapshots.iter().map(name).collect(),
            known_through: record.known_through,
            conflict: reason.map(|reason| BucketConflict { id: record.conflict_id, reason }),
            newest_unknown: record.newest_unknown.as_ref().map(name),
            is_backup_enabled: record.is_backup_enabled,
            adopted_through: record.adopted_through,
            history_settings: record.history_settings.clone(),
        });
        self.keep_unknown("TieredCluster", "", unknown);
        Ok(())
    }

    /// Replaces an earlier conflict too, since an approval of that conflict did not cover this loss.
    pub(super) fn begin_conflict_after_voter_exclusion(&mut self, record: &ControllerChangeRecord) {
        if self.uses_tiering() {
            // All brokers must compute the same id. The incarnation is random, so the id differs even if an epoch repeats.
            let random = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, record.incarnation.as_bytes());
            let id = BucketConflict::id_from(((record.controller_epoch as u64) << 32) | random);
            Arc::make_mut(&mut self.bucket).conflict =
                Some(BucketConflict { id, reason: ConflictReason::VotersExcluded });
        }
    }

    pub(super) fn bucket_records(&self, records: &mut Vec<Record>) {
        if *self.bucket != BucketImage::default() {
            records.push(self.with_unknown("TieredCluster", String::new(), self.bucket.record()));
        }
    }
}
