// SPDX-License-Identifier: Apache-2.0
//! DescribeLogDirs (key 35): log directories of one broker and their replicas (KIP-113; v4: KIP-827).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use super::load_report::LoadReport;
use crate::text::Text;

/// Requests the log directories of one broker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-5", flexible = "2+")]
pub struct DescribeLogDirsRequest {
    /// Topics and partitions; null requests all.
    #[wire(nullable = "0+")]
    pub topics: Option<Vec<DescribableLogDirTopic>>,
    /// Only for Odradek: [`LoadReport::TOTALS`], [`LoadReport::BUSIEST`] or [`LoadReport::ALL`]; 0 requests no report.
    #[wire(versions = "2+", tag = 10000, tagged = "2+", ignorable)]
    pub load_detail: i8,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribableLogDirTopic {
    /// Name of the topic.
    pub topic: Text,
    /// Partition indexes.
    pub partitions: Vec<i32>,
}

/// Log directories of one broker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-5", flexible = "2+")]
pub struct DescribeLogDirsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    #[wire(versions = "3+", ignorable)]
    pub error_code: i16,
    /// Log directories.
    pub results: Vec<DescribeLogDirsResult>,
}

/// One log directory.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeLogDirsResult {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Absolute path.
    pub log_dir: Text,
    pub topics: Vec<DescribeLogDirsTopic>,
    /// Size of the volume in bytes, or -1.
    #[wire(versions = "4+", default = -1, ignorable)]
    pub total_bytes: i64,
    /// Free space on the volume in bytes, or -1.
    #[wire(versions = "4+", default = -1, ignorable)]
    pub usable_bytes: i64,
    /// Whether the directory is cordoned: it gets no new replicas (KIP-1066).
    #[wire(versions = "5+", ignorable)]
    pub is_cordoned: bool,
    /// Only from Odradek, and only if it has found something. Does not depend on the partitions in the request.
    #[wire(versions = "2+", tag = 10000, tagged = "2+", ignorable)]
    pub findings: LogDirFindings,
    /// Only from Odradek, and only if the broker has an object store. Does not depend on the partitions in the request.
    #[wire(versions = "2+", tag = 10001, tagged = "2+", ignorable)]
    pub tiered_storage: TieredStorageReport,
    /// Only from Odradek's active controller, and only if it has an object store.
    #[wire(versions = "2+", tag = 10002, tagged = "2+", ignorable)]
    pub backup: BackupReport,
    /// Only from Odradek, and only if the request sets `load_detail`. Does not depend on the partitions in the request.
    #[wire(versions = "2+", tag = 10003, tagged = "2+", ignorable)]
    pub load: LoadReport,
}

/// What a restore from the bucket would bring back.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct BackupReport {
    /// Whether the broker has filled the report. If it has not, the other fields have no meaning.
    pub is_reported: bool,
    /// Whether the topics that are not tiered get backups.
    pub is_enabled: bool,
    /// The moment that a restore brings back, with all records that protected topics had acknowledged. It is 0 if unknown.
    pub recovery_point_ms: i64,
    /// The age of the recovery point. If that is unknown, the age of the last known one or of the controller's term.
    pub recovery_point_age_ms: i64,
    /// What holds the recovery point back, such as a partition; empty if nothing does.
    pub lagging: Text,
    /// Number of topics whose records a restore would not bring back.
    pub unprotected_count: i32,
    /// The names of at most 100 of these topics.
    pub unprotected: Vec<Text>,
    /// Number of deleted topics that can be restored.
    pub deleted_count: i32,
    /// The 100 most recently deleted of these topics.
    pub deleted: Vec<DeletedTopicReport>,
    /// The latest restore of a topic.
    pub topic_restore: TopicRestoreReport,
    /// The earlier moments that can be restored.
    #[wire(versions = "2+", tag = 0, tagged = "2+", ignorable)]
    pub history: HistoryReport,
}

/// The snapshots that the bucket keeps, and what they cost.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct HistoryReport {
    /// How long all snapshots are kept.
    pub length_ms: i64,
    /// How long the thinned-out snapshots are kept, or 0 if there are none.
    pub sparse_length_ms: i64,
    /// The recovery point of the oldest kept snapshot, or 0 if it is unknown.
    pub oldest_point_ms: i64,
    /// Number of kept snapshots.
    pub snapshots: i32,
    /// An estimate of the bytes that the bucket contains only for the history, or -1 if they are unknown.
    pub bytes: i64,
}

/// A deleted topic that can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct DeletedTopicReport {
    /// The name, which a new topic may have taken since.
    pub name: Text,
    /// The id of the deleted topic.
    pub topic_id: Uuid,
    /// When the topic was deleted.
    pub deleted_ms: i64,
    /// The time until which the topic is kept.
    pub expires_ms: i64,
    /// Number of partitions.
    pub partitions: i32,
    /// Size of the topic's records in the bucket.
    pub bytes: i64,
}

/// The progress or the outcome of the restore of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct TopicRestoreReport {
    /// The id of the new topic; nil if there is no restore to report.
    pub topic_id: Uuid,
    /// The name of the new topic.
    pub name: Text,
    /// `Copying`, `Downloading`, `Done` or `Failed`.
    pub stage: Text,
    /// The finished work of the stage: bytes while copying, and partitions while downloading.
    pub done: i64,
    /// All work of the stage, in the same unit.
    pub total: i64,
    /// Why the restore has failed or makes no progress. In the stage `Done`, a notice that the topic has an unlimited retention, or empty.
    pub problem: Text,
    /// Descriptions of at most ten ranges of offsets that were given up.
    pub losses: Vec<Text>,
    /// When the original topic was deleted, or 0 if it was not.
    pub deleted_ms: i64,
    /// The restored ends of the first 1,000 partitions, by index.
    pub ends: Vec<i64>,
    /// The time of the last upload of each of these partitions, or 0 if it has no objects.
    pub uploaded_ms: Vec<i64>,
    /// The recovery point of the snapshot from which the records come, or 0 if they come from a deleted topic's last upload.
    #[wire(versions = "2+", tag = 0, tagged = "2+", ignorable)]
    pub recovery_point_ms: i64,
    /// The offsets that groups had committed for the original topic.
    #[wire(versions = "2+", tag = 1, tagged = "2+", ignorable)]
    pub groups: RestoredGroupsReport,
}

/// The offsets of groups in a snapshot, for the topic of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct RestoredGroupsReport {
    /// Whether the controller has finished its search for the offsets.
    pub is_reported: bool,
    /// Why the offsets are unknown or incomplete; otherwise empty.
    pub problem: Text,
    /// The recovery point of the snapshot that contains the offsets, or 0 if there is none.
    pub recovery_point_ms: i64,
    /// The groups that the account may describe.
    pub groups: Vec<RestoredGroupReport>,
}

/// The committed offsets of one group for the topic of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct RestoredGroupReport {
    /// The id of the group.
    pub group: Text,
    /// The offset for each partition, by index, or -1 if the group had none.
    pub offsets: Vec<i64>,
}

/// The health of tiered storage, as one broker sees it.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TieredStorageReport {
    /// Whether the broker has an object store.
    pub is_configured: bool,
    /// Whether a probe of the store has finished since the broker started.
    pub is_probed: bool,
    /// Why the last probe failed; empty if it succeeded.
    pub store_error: Text,
    /// The id of the bucket conflict that stops uploads and deletions, or 0 if there is none.
    pub conflict_id: i64,
    /// A sentence that explains the conflict.
    pub conflict_reason: Text,
    /// Number of other problems that a person should look at.
    pub problem_count: i32,
    /// Descriptions of at most ten of these problems.
    pub problems: Vec<Text>,
}

/// The damage that a broker has found in its log directory, and the data that it keeps for a person to decide about.
///
/// Each list has at most [`Self::MAX_LISTED`] entries, and the counts cover all.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct LogDirFindings {
    /// Damaged replicas that are being repaired from other replicas.
    pub repairing: ReplicaFindings,
    /// Damaged replicas whose repair is blocked: no reachable replica has the records, or the volume lacks space.
    pub unrepaired: ReplicaFindings,
    /// Replicas that keep committed records which their leader lacks.
    pub refusing_truncation: ReplicaFindings,
    /// Number of directories that the broker has set aside instead of deleting them, for example for unknown topics.
    pub set_aside_count: i32,
    /// Their total size in bytes.
    pub set_aside_bytes: i64,
    /// The largest of them.
    pub set_aside: Vec<SetAsideLogDir>,
    /// Background tasks of replicas that have made no progress for a long time, each with the cause.
    #[wire(versions = "2+", tag = 0, tagged = "2+", ignorable)]
    pub stalled: ReplicaFindings,
    /// Number of set-aside directories of moved replicas whose uploaded records are not known to be in the bucket yet.
    #[wire(versions = "2+", tag = 1, tagged = "2+", ignorable)]
    pub unsecured_count: i32,
    /// Number of replicas that the broker hosts according to the metadata that it has applied. Until this is 0, a drained broker may
    /// set further directories aside.
    #[wire(versions = "2+", tag = 2, tagged = "2+", ignorable)]
    pub replica_count: i32,
}

impl LogDirFindings {
    /// Maximum length of each list. An entry has a name of at most 255 bytes and a sentence, so all five lists together stay
    /// below 64 KiB even if a whole volume is damaged.
    pub const MAX_LISTED: usize = 10;
}

/// The replicas with one kind of finding.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReplicaFindings {
    /// Number of these replicas.
    pub count: i32,
    /// The first of them, ordered by topic and partition.
    pub first: Vec<ReplicaFinding>,
}

/// What a broker has found in one replica.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReplicaFinding {
    /// Name of the topic.
    pub topic: Text,
    pub partition_index: i32,
    /// A description for people, with the file or the offsets.
    pub detail: Text,
}

/// A directory that was set aside.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct SetAsideLogDir {
    /// Its path, relative to the log directory.
    pub name: Text,
    /// Size of its files in bytes.
    pub bytes: i64,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeLogDirsTopic {
    /// Name of the topic.
    pub name: Text,
    pub partitions: Vec<DescribeLogDirsPartition>,
}

/// One replica.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeLogDirsPartition {
    pub partition_index: i32,
    /// Size of the log in bytes.
    pub partition_size: i64,
    /// Distance of the log end offset from the high watermark.
    pub offset_lag: i64,
    /// Whether this is a future replica, which will replace the one in another log directory.
    pub is_future_key: bool,
    /// Only from Odradek, and only for a partition that is tiered or has a backup.
    #[wire(versions = "2+", tag = 10000, tagged = "2+", ignorable)]
    pub tiered: TieredReplica,
}

/// How the records of a replica are divided between its volume and the bucket.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TieredReplica {
    /// Whether the partition is tiered. If it is not, a `tiered_end` above 0 is the end of its backup, and `pending_age_ms` the
    /// time since the backup's last upload. The other fields then have no meaning.
    pub is_tiered: bool,
    /// Size of the partition's objects in the bucket, including their footers.
    pub remote_bytes: i64,
    /// Size of this replica's records that are not in the bucket yet.
    pub pending_bytes: i64,
    /// Age of the oldest of these records. Followers report 0.
    pub pending_age_ms: i64,
    /// The first offset on this replica's volume.
    pub local_start: i64,
    /// The offset after the last record in the bucket.
    pub tiered_end: i64,
}
