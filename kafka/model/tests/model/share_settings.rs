// SPDX-License-Identifier: Apache-2.0
//! The settings in effect for a share group.

use std::collections::BTreeMap;

use odradek_model::{OffsetReset, ShareGroupConfig};

#[test]
fn a_group_overrides_the_broker_within_its_current_bounds() {
    let map = |all: [(&str, &str); 2]| BTreeMap::from(all.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let group = map([("share.delivery.count.limit", "25"), ("share.record.lock.duration.ms", "500")]);
    let broker =
        map([("group.share.max.delivery.count.limit", "20"), ("group.share.partition.max.record.locks", "150")]);
    let config = ShareGroupConfig::new(Some(&group), &broker);
    assert_eq!(
        (config.delivery_count_limit, config.record_lock_duration_ms, config.max_record_locks),
        (20, 1_000, 150)
    );
    assert_eq!((config.copy_record, config.dead_letter_topic, config.retry_backoff_ms), (true, None, 0));
}

#[test]
fn durations_are_those_of_iso_8601() {
    let parse = |text: &str| OffsetReset::parse(&format!("by_duration:{text}"));
    for (text, ms) in [("PT1H", 3_600_000), ("p1d", 86_400_000), ("P1DT1H1M1.5S", 90_061_500), ("PT0S", 0)] {
        assert_eq!(parse(text), Some(OffsetReset::ByDuration(ms)), "{text}");
    }
    for text in ["", "P", "PT", "P1DT", "P1M", "PT1M1H", "PT-1S", "PT1", "PT1.5H", "P99999999999999999D", "1h"] {
        assert_eq!(parse(text), None, "{text}");
    }
}
