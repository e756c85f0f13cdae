// SPDX-License-Identifier: Apache-2.0
//! Estimates the size at which retention stops the growth of a log, for the forecast of a volume's use.
use odradek_model::TopicSettings;

/// The highest size of a log after `period_ms`, in which it receives `rate` bytes a second; `None` if it has no retention.
///
/// `size_within` returns the size of the segments that were written within this number of milliseconds before now.
pub(crate) fn max_size(
    settings: &TopicSettings,
    rate: u64,
    period_ms: i64,
    size_within: impl FnOnce(i64) -> u64,
) -> Option<u64> {
    if !settings.cleanup.delete {
        return None;
    }
    let written_in = |time_ms: i64| rate.saturating_mul(time_ms.unsigned_abs()) / 1_000;
    // Retention deletes only whole segments, so a log exceeds its limit by up to one segment.
    let segment_bytes = u64::from(settings.segment_bytes).min(written_in(settings.segment_ms));
    let by_size = settings.retention_bytes.map(|bytes| bytes.saturating_add(segment_bytes));
    let by_time = settings.retention_ms.map(|retention_ms| {
        if retention_ms > period_ms {
            size_within(retention_ms - period_ms) + written_in(period_ms)
        } else {
            written_in(retention_ms) + segment_bytes
        }
    });
    by_size.into_iter().chain(by_time).min()
}

#[cfg(test)]
mod tests {
    use odradek_model::CleanupPolicy;

    use super::*;

    /// The size after 60 s of a log that has received 10 bytes a second for the last 100 s.
    fn size(retention_ms: Option<i64>, retention_bytes: Option<u64>, others: &TopicSettings) -> Option<u64> {
        let settings = TopicSettings { retention_ms, retention_bytes, ..others.clone() };
        max_size(&settings, 10, 60_000, |age_ms| age_ms.min(100_000) as u64 / 100)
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
    fn a_log_without_retention_has_no_limit() {
        assert_eq!(size(None, None, &TopicSettings::default()), None);
        let cleanup = CleanupPolicy { delete: false, compact: true };
        assert_eq!(size(Some(1), Some(1), &TopicSettings { cleanup, ..TopicSettings::default() }), None);
    }
}
