// SPDX-License-Identifier: Apache-2.0
//! Estimates the size at which retention stops the growth of a log, for the forecast of a volume's use.
use odradek_model::TopicSettings;

/// The present size of a log, and how fast it grows.
#[derive(Clone, Copy)]
pub(crate) struct LogGrowth {
    pub(crate) size_bytes: u64,
    pub(crate) bytes_per_second: u64,
}

/// The highest size of a log after `period_ms`, if retention runs every `check_interval_ms`; `None` if no retention limits it.
///
/// A limit that the log already exceeds does not count, since something evidently delays the deletion, such as records with future
/// timestamps. `size_within` returns the size of the segments that were written within this number of milliseconds before now.
pub(crate) fn max_size(
    settings: &TopicSettings,
    log: LogGrowth,
    period_ms: i64,
    check_interval_ms: i64,
    size_within: impl Fn(i64) -> u64,
) -> Option<u64> {
    if !settings.cleanup.delete {
        return None;
    }
    let written_in = |time_ms: i64| log.bytes_per_second.saturating_mul(time_ms.unsigned_abs()) / 1_000;
    // Retention deletes only whole segments, so a log exceeds its limit by up to one segment.
    let segment_bytes = u64::from(settings.segment_bytes).min(written_in(settings.segment_ms));
    let excess = segment_bytes.saturating_add(written_in(check_interval_ms));
    let by_size = settings.retention_bytes.map(|bytes| bytes.saturating_add(excess));
    let by_size = by_size.filter(|limit| log.size_bytes <= *limit);
    let max_age_ms = settings.retention_ms.map(|retention_ms| retention_ms.saturating_add(check_interval_ms));
    let by_time = max_age_ms.filter(|age_ms| log.size_bytes <= size_within(*age_ms)).map(|age_ms| {
        if age_ms > period_ms {
            size_within(age_ms - period_ms) + written_in(period_ms)
        } else {
            written_in(age_ms) + segment_bytes
        }
    });
    by_size.into_iter().chain(by_time).min()
}

#[cfg(test)]
mod tests {
    use odradek_model::CleanupPolicy;

    use super::*;

    /// The size after 60 s of a log that holds what it has received in the last `age_ms`, at 10 bytes a second.
    fn size_with(settings: &TopicSettings, age_ms: i64, check_interval_ms: i64) -> Option<u64> {
        let log = LogGrowth { size_bytes: age_ms as u64 / 100, bytes_per_second: 10 };
        max_size(settings, log, 60_000, check_interval_ms, |within_ms| within_ms.min(age_ms) as u64 / 100)
    }

    /// The same for a log that is 100 s old, and whose retention has worked without delay.
    fn size(retention_ms: Option<i64>, retention_bytes: Option<u64>, others: &TopicSettings) -> Option<u64> {
        let settings = TopicSettings { retention_ms, retention_bytes, ..others.clone() };
        size_with(&settings, retention_ms.unwrap_or(i64::MAX).min(100_000), 0)
    }

    #[test]
    fn the_lower_limit_applies_with_a_segment_more() {
        let settings = TopicSettings { segment_bytes: 50, ..TopicSettings::default() };
        assert_eq!(size(None, Some(1_200), &settings), Some(1_250));
        assert_eq!(size(Some(30_000), Some(1_200), &settings), Some(350));
        assert_eq!(size(Some(30_000), None, &TopicSettings { segment_ms: 2_000, ..settings }), Some(320));
    }

    #[test]
    fn a_long_retention_limits_only_a_log_whose_records_expire_within_the_period() {
        let sizes = [120_000, 160_000, i64::MAX].map(|age_ms| size(Some(age_ms), None, &TopicSettings::default()));
        assert_eq!(sizes, [Some(1_200), Some(1_600), Some(1_600)]);
    }

    #[test]
    fn a_limit_includes_the_check_interval_and_counts_only_while_the_log_keeps_to_it() {
        for (retention_ms, retention_bytes) in [(Some(30_000), None), (None, Some(300))] {
            let settings =
                TopicSettings { retention_ms, retention_bytes, segment_bytes: 50, ..TopicSettings::default() };
            assert_eq!(size_with(&settings, 40_000, 10_000), Some(450));
            assert_eq!(size_with(&settings, 50_000, 10_000), None);
        }
    }

    #[test]
    fn a_log_without_retention_has_no_limit() {
        assert_eq!(size(None, None, &TopicSettings::default()), None);
        let cleanup = CleanupPolicy { delete: false, compact: true };
        assert_eq!(size(Some(1), Some(1), &TopicSettings { cleanup, ..TopicSettings::default() }), None);
    }
}
