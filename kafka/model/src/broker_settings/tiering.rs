// SPDX-License-Identifier: Apache-2.0
//! The broker settings of tiered storage (KIP-405).

use super::setting::{BrokerSetting, for_all_brokers, obeyed};
use crate::SettingKind;

/// The setting that says whether a broker has an object store.
pub const TIERED_STORAGE_ENABLE: &str = "remote.log.storage.system.enable";

/// The setting with which a person ends a bucket conflict by adopting the content of the bucket.
pub const ADOPT_STALL_ID: &str = "remote.log.adopt.stall.id";

/// The setting with which a person ends a bucket conflict by keeping the cluster's own metadata.
pub const RESUME_STALL_ID: &str = "remote.log.resume.stall.id";

/// The setting with which the partitions that are not tiered get a backup in the bucket.
pub const BACKUP_ENABLE: &str = "remote.log.backup.enable";

/// The setting that says how long a cluster with backups keeps all its snapshots.
pub const BACKUP_HISTORY: &str = "remote.log.backup.history.ms";

/// The setting that says how long a cluster with backups keeps some of its snapshots.
pub const SPARSE_HISTORY: &str = "remote.log.backup.sparse.history.ms";

/// The setting with the time between the snapshots that [`SPARSE_HISTORY`] keeps.
pub const SPARSE_INTERVAL: &str = "remote.log.backup.sparse.interval.ms";

/// The setting that keeps retention from deleting records. The restore of a moment in the past switches it on.
pub const RETENTION_PAUSED: &str = "log.retention.paused";

/// The setting that says how long a deleted topic can be restored.
pub const DELETED_TOPIC_RETENTION: &str = "remote.log.deleted.topic.retention.ms";

/// A request to restore a topic. It is sent like a setting for all brokers, but is never stored.
///
/// The value is `TOPIC NEW_NAME NEW_ID`, optionally followed by `accept-loss`, and by `at:` and a time in milliseconds since
/// the Unix epoch. `TOPIC` is a name, or `id:` and an id. Ids are written as 32 hexadecimal digits. Without a time, `TOPIC` has
/// to stand for exactly one deleted topic that is still kept.
pub const RESTORE_TOPIC: &str = "remote.log.restore.topic";

/// A request to give up the objects of a deleted topic, which is sent like [`RESTORE_TOPIC`]. The value is `id:` and an
/// id, or a name, which stands for all deleted topics with that name.
pub const PURGE_TOPIC: &str = "remote.log.purge.topic";

const POSITIVE: SettingKind = SettingKind::Long { min: 1 };

pub(super) const SETTINGS: &[BrokerSetting] = &[
    for_all_brokers(obeyed(
        RETENTION_PAUSED,
        SettingKind::Boolean,
        "false",
        "Whether retention and compaction delete no records, except in internal topics. The restore of a \
         moment in the past sets it, so that the recovered records do not expire at once. Not in Kafka.",
    )),
    obeyed(
        "remote.fetch.max.wait.ms",
        SettingKind::int_from(1),
        "500",
        "Maximum time that a Fetch waits for records from the bucket. A slower read continues, and serves the \
         next Fetch.",
    )
    .dynamic(),
    obeyed(
        "remote.list.offsets.request.timeout.ms",
        POSITIVE,
        "30000",
        "Timeout of a search by time in the bucket, unless the request specifies one.",
    )
    .dynamic(),
    for_all_brokers(obeyed(
        ADOPT_STALL_ID,
        SettingKind::Long { min: 0 },
        "0",
        "Ends the bucket conflict with this id: the cluster adopts the newest records in the bucket, and \
         gives up any other records that it has written at their offsets. Not in Kafka.",
    )),
    obeyed(
        BACKUP_ENABLE,
        SettingKind::Boolean,
        "false",
        "Whether the topics that are not tiered get a backup in the bucket. The cluster stores the value that its active \
         controller specifies, so only an explicit `false` ends a backup. Not in Kafka.",
    ),
    for_all_brokers(obeyed(
        BACKUP_HISTORY,
        SettingKind::Long { min: 0 },
        "86400000",
        "How long a cluster with backups keeps each snapshot and the objects that it needs, so that its moment can be \
         restored. Deleted records stay in the bucket that much longer. Not in Kafka.",
    )),
    for_all_brokers(obeyed(
        SPARSE_HISTORY,
        SettingKind::Long { min: 0 },
        "0",
        "How long a cluster with backups keeps one snapshot for each `remote.log.backup.sparse.interval.ms`. It only \
         matters if it exceeds `remote.log.backup.history.ms`. Not in Kafka.",
    )),
    for_all_brokers(obeyed(
        SPARSE_INTERVAL,
        POSITIVE,
        "86400000",
        "Time between the snapshots that are kept for `remote.log.backup.sparse.history.ms`. Not in Kafka.",
    )),
    obeyed(
        "remote.log.block.bytes",
        SettingKind::Int { min: 1, max: 4 << 20 },
        "262144",
        "Size of the blocks of new objects. A block is the smallest unit that brokers read from the bucket. Not \
         in Kafka.",
    ),
    obeyed(
        "remote.log.delete.delay.ms",
        POSITIVE,
        "3600000",
        "Minimum time for which an object stays in the bucket after it is no longer needed. Not in Kafka.",
    ),
    obeyed(
        DELETED_TOPIC_RETENTION,
        SettingKind::Long { min: 0 },
        "86400000",
        "How long a deleted topic can be restored from its objects in the bucket. Not in Kafka.",
    )
    .dynamic(),
    obeyed(
        "remote.log.early.deletion.percent",
        SettingKind::Int { min: 1, max: 100 },
        "80",
        "Usage of the volume above which uploaded segments are deleted before their local retention ends; 100 is \
         never. Not in Kafka.",
    )
    .dynamic(),
    obeyed(
        "remote.log.full.listing.interval.ms",
        POSITIVE,
        "86400000",
        "Interval at which the controller lists all objects, to find missing ones and the remains of interrupted \
         uploads. Not in Kafka.",
    ),
    obeyed(
        "remote.log.gap.delay.ms",
        POSITIVE,
        "86400000",
        "How long a leader that lacks records waits for an unreachable replica, before its uploads skip these \
         records. Not in Kafka.",
    )
    .dynamic(),
    obeyed(
        "remote.log.list.group.size",
        SettingKind::Int { min: 2, max: 256 },
        "16",
        "Number of entries on each level of the list with which an object refers to earlier objects. A larger \
         value saves requests in a lookup, but enlarges every object. Not in Kafka.",
    ),
    obeyed(
        "remote.log.manager.copy.max.bytes.per.second",
        POSITIVE,
        "9223372036854775807",
        "Maximum bytes per second that a broker uploads to the bucket.",
    )
    .dynamic(),
    obeyed(
        "remote.log.manager.fetch.max.bytes.per.second",
        POSITIVE,
        "9223372036854775807",
        "Maximum bytes per second that a broker reads from the bucket for consumers.",
    )
    .dynamic(),
    // Kafka: 30000. Here only partitions with work are checked, so a short pause is cheap.
    obeyed(
        "remote.log.manager.task.interval.ms",
        POSITIVE,
        "1000",
        "Pause between checks for records to upload and for local segments of tiered topics to delete.",
    ),
    obeyed(
        "remote.log.manager.task.retry.backoff.max.ms",
        POSITIVE,
        "30000",
        "Maximum back-off after failed requests to the object store.",
    ),
    obeyed(
        "remote.log.manager.task.retry.backoff.ms",
        POSITIVE,
        "500",
        "Back-off after the first failed request to the object store.",
    ),
    obeyed(
        "remote.log.merge.min.objects",
        SettingKind::Int { min: 0, max: 256 },
        "8",
        "Number of small objects from which an upload also contains their records, and replaces them; 0 is never. \
         Values above `remote.log.list.group.size` merge only objects that are two hours old. Not in Kafka.",
    ),
    obeyed(
        "remote.log.object.bytes",
        SettingKind::Int { min: 1, max: 256 << 20 },
        "16777216",
        "Size of the records that a leader collects for one object. Not in Kafka.",
    ),
    obeyed(
        "remote.log.probe.interval.ms",
        POSITIVE,
        "30000",
        "Interval at which a broker checks that it can write, read and list objects. Not in Kafka.",
    ),
    obeyed(
        "remote.log.read.ahead.bytes",
        SettingKind::Long { min: 0 },
        "33554432",
        "Maximum bytes that a broker reads ahead from the bucket for one sequential reader; 0 is none. Not in \
         Kafka.",
    ),
    obeyed(
        "remote.log.read.expiry.ms",
        POSITIVE,
        "1800000",
        "How long records from the bucket stay in memory if no request asks for them, and no other read \
         needs the memory. Not in Kafka.",
    ),
    obeyed(
        "remote.log.request.timeout.ms",
        POSITIVE,
        "60000",
        "How long a request to the object store may transfer nothing before it fails. Not in Kafka.",
    ),
    for_all_brokers(obeyed(
        RESUME_STALL_ID,
        SettingKind::Long { min: 0 },
        "0",
        "Ends the bucket conflict with this id: the cluster keeps its own records, and ignores what a copy of \
         it has uploaded or deleted. Only for a cluster that has lost no metadata. Not in Kafka.",
    )),
    obeyed(
        "remote.log.snapshot.interval.ms",
        POSITIVE,
        "300000",
        "Interval at which the controller uploads a snapshot of the cluster metadata. With backups, a shorter \
         interval gives a more recent recovery point, and costs more requests. Not in Kafka.",
    )
    .dynamic(),
    obeyed(
        TIERED_STORAGE_ENABLE,
        SettingKind::Boolean,
        "false",
        "Whether topics can use tiered storage. A broker sets it to true if an object store is configured, and \
         does not start with a value that contradicts its configuration.",
    ),
    obeyed(
        "remote.log.upload.interval.ms",
        POSITIVE,
        "900000",
        "Maximum time that a committed record waits for an object to fill before it is uploaded. Not in Kafka.",
    )
    .dynamic(),
];
