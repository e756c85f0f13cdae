// SPDX-License-Identifier: Apache-2.0
//! Settings of a log, from the topic's configuration.

use odradek_model::{MirrorPhase, TimestampType, TopicSettings};

/// How long a mirror keeps an idle producer of its source. It detects no duplicates, and no limit of this cluster covers them.
const MIRRORED_PRODUCER_EXPIRATION_MS: i64 = 60_000;

/// The settings of a log. Times are in milliseconds, sizes in bytes.
#[derive(Clone, PartialEq, Debug)]
pub struct LogSettings {
    /// `segment.bytes`: size at which a segment is rolled; at most 2^31 - 1.
    pub segment_bytes: u32,
    /// `segment.ms`: age at which a segment is rolled; at most `max.compaction.lag.ms` if the log is compacted, since
    /// the active segment is not.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: maximum time by which a segment is rolled earlier, so that logs do not roll together.
    pub segment_jitter_ms: i64,
    /// `retention.ms`; `None` is unlimited, also if `cleanup.policy` does not contain `delete`.
    pub retention_ms: Option<i64>,
    /// `retention.bytes`; `None` is unlimited, also if `cleanup.policy` does not contain `delete`.
    pub retention_bytes: Option<u64>,
    /// `message.timestamp.type`: with `LogAppendTime` the broker sets the timestamp.
    pub timestamp_type: TimestampType,
    /// `index.interval.bytes`: bytes between two index entries.
    pub index_interval_bytes: u32,
    /// `segment.index.bytes`: index size at which a segment is rolled.
    pub segment_index_bytes: u32,
    /// Settings of compaction; `None` if the topic is not compacted.
    pub compaction: Option<CompactionSettings>,
    /// `producer.id.expiration.ms`: idle time after which producer state is removed. Kafka's default, 1 day.
    pub producer_id_expiration_ms: i64,
    /// `remote.storage.enable`: recovery assumes that the records before the first segment still exist in the bucket. An
    /// open log learns the details from [`crate::LogReader::set_remote_offsets`].
    pub is_tiered: bool,
    /// Whether a mirror appends the batches of its source to the log.
    pub is_mirroring: bool,
}

/// Settings of a compacted log.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct CompactionSettings {
    /// `delete.retention.ms`: how long tombstones remain after the pass that first kept them.
    pub delete_retention_ms: i64,
    /// `min.cleanable.dirty.ratio`: part of the log that must be dirty before it is compacted, from 0 to 1.
    pub min_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: age below which records are not compacted.
    pub min_lag_ms: i64,
    /// `max.compaction.lag.ms`: age above which records are compacted whatever the ratio is.
    pub max_lag_ms: i64,
}

impl Default for CompactionSettings {
    fn default() -> Self {
        Self { delete_retention_ms: 24 * 3_600_000, min_dirty_ratio: 0.5, min_lag_ms: 0, max_lag_ms: i64::MAX }
    }
}

impl LogSettings {
    /// A topic's settings, and the default of `producer.id.expiration.ms`, which topics do not have.
    pub fn new(settings: &TopicSettings) -> Self {
        // Without `delete` in `cleanup.policy`, retention does not apply.
        let deletes = settings.cleanup.delete;
        let compaction = settings.cleanup.compact.then_some(CompactionSettings {
            delete_retention_ms: settings.delete_retention_ms,
            min_dirty_ratio: settings.min_cleanable_dirty_ratio,
            min_lag_ms: settings.min_compaction_lag_ms,
            max_lag_ms: settings.max_compaction_lag_ms,
        });
        Self {
            segment_bytes: settings.segment_bytes,
            segment_ms: settings.segment_ms.min(compaction.map_or(i64::MAX, |compaction| compaction.max_lag_ms)),
            segment_jitter_ms: settings.segment_jitter_ms,
            retention_ms: settings.retention_ms.filter(|_| deletes),
            retention_bytes: settings.retention_bytes.filter(|_| deletes),
            timestamp_type: settings.timestamp_type,
            index_interval_bytes: settings.index_interval_bytes,
            segment_index_bytes: settings.segment_index_bytes,
            compaction,
            producer_id_expiration_ms: 24 * 3_600_000,
            is_tiered: settings.tiering.is_enabled,
            is_mirroring: matches!(settings.mirror_phase, MirrorPhase::Copying | MirrorPhase::Promoting),
        }
    }

    /// The idle time after which the log forgets a producer without an open transaction.
    pub(crate) fn idle_producer_ms(&self) -> i64 {
        let limit = if self.is_mirroring { MIRRORED_PRODUCER_EXPIRATION_MS } else { i64::MAX };
        self.producer_id_expiration_ms.min(limit)
    }
}

impl Default for LogSettings {
    fn default() -> Self {
        Self::new(&TopicSettings::default())
    }
}
