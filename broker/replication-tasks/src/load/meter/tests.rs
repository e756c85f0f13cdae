// SPDX-License-Identifier: Apache-2.0
//! Tests of the averages, with invented traffic and time.
use super::*;
use crate::traffic::{Operations, Traffic};

const KEY: TopicIdPartition = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };
const HOUR_MS: i64 = 3_600_000;
/// Bytes per second.
const RATE: i64 = 1_000_000;

fn started(divisor: i64, now_ms: i64) -> Meter {
    let mut meter = Meter::new(Windows { divisor });
    meter.start(MonotonicTime(now_ms));
    meter
}

fn leader(divisor: i64) -> Meter {
    let mut meter = started(divisor, 0);
    meter.begin_leadership(KEY, 1, MonotonicTime(0));
    meter
}

/// Writes at [`RATE`] for this time.
fn writes(length_ms: i64) -> ReplicaSample {
    let writes = Operations { count: 0, bytes: (RATE * length_ms / 1_000) as u64 };
    ReplicaSample { key: KEY, is_leader: true, traffic: Traffic { writes, ..Traffic::default() }, size_bytes: None }
}

/// The mean by weight, as the planner computes it.
fn written(meters: &[Meter], window: fn(LoadAverages) -> i64) -> i64 {
    let reports: Vec<_> = meters.iter().filter_map(|meter| meter.reports().remove(&KEY)).collect();
    let sum: i64 = reports.iter().map(|report| window(report.written) * window(report.weight)).sum();
    sum / reports.iter().map(|report| window(report.weight)).sum::<i64>()
}

#[test]
fn a_constant_rate_survives_moves_and_restarts() {
    for divisor in [1, 60, 1_200] {
        let (mut meters, mut leading) = ([leader(divisor), started(divisor, 0)], 0);
        let (tick_ms, mut now_ms) = (meters[0].windows.tick_ms(), 0);
        for tick in 1..1_000 {
            // Ticks are late by varying amounts, and leaders change between them.
            let length_ms = tick_ms * (2 + tick % 3);
            let mut led_ms = [0; 2];
            if tick % 50 == 0 {
                led_ms[leading] = tick_ms / 2;
                let moved = MonotonicTime(now_ms + tick_ms / 2);
                meters[leading].end_leadership(KEY, moved);
                leading = 1 - leading;
                meters[leading].begin_leadership(KEY, 2, moved);
            } else if tick % 151 == 0 {
                meters[1 - leading] = started(divisor, now_ms);
            }
            led_ms[leading] = length_ms - led_ms[1 - leading];
            now_ms += length_ms;
            for (meter, led_ms) in meters.iter_mut().zip(led_ms) {
                meter.tick((led_ms > 0).then(|| writes(led_ms)).as_slice(), MonotonicTime(now_ms));
            }
            let rates =
                [written(&meters, |of| of.short), written(&meters, |of| of.hour), written(&meters, |of| of.day)];
            assert!(rates.iter().all(|rate| (rate - RATE).abs() <= 1), "divisor {divisor}, tick {tick}: {rates:?}");
        }
    }
}

#[test]
fn the_rate_falls_if_the_new_leader_gets_no_traffic() {
    let (mut meters, moved) = ([leader(1), started(1, 0)], MonotonicTime(24 * HOUR_MS));
    meters[0].tick(&[writes(moved.0)], moved);
    meters[0].end_leadership(KEY, moved);
    meters[1].begin_leadership(KEY, 2, moved);
    for meter in &mut meters {
        meter.tick(&[], MonotonicTime(25 * HOUR_MS));
        assert!(meter.active_leaders().is_empty());
    }
    // One window leaves 1/e.
    assert_eq!(written(&meters, |of| of.hour) / 1_000, 367);
}

#[test]
fn a_first_burst_is_spread_over_the_uptime_in_a_new_topic_and_otherwise_over_a_tick() {
    for (epoch, expected) in [(0, RATE / 720), (1, RATE)] {
        let mut meter = started(1, 0);
        meter.begin_leadership(KEY, epoch, MonotonicTime(24 * HOUR_MS - 1));
        meter.tick(&[], MonotonicTime(24 * HOUR_MS - 1));
        meter.tick(&[writes(5_000)], MonotonicTime(24 * HOUR_MS));
        let rate = meter.reports()[&KEY].written.hour;
        assert!((rate - expected).abs() < expected / 100, "epoch {epoch}: {rate}");
    }
}

#[test]
fn growth_is_the_change_of_the_size_within_a_leadership() {
    let mut meter = leader(1);
    let growth_at = |meter: &mut Meter, now_ms, size_bytes| {
        meter.tick(&[ReplicaSample { size_bytes, ..writes(5_000) }], MonotonicTime(now_ms));
        meter.reports()[&KEY].growth
    };
    assert_eq!(growth_at(&mut meter, 5_000, Some(100_000_000)), RATE);
    assert_eq!(growth_at(&mut meter, 10_000, Some(105_000_000)), RATE);
    meter.end_leadership(KEY, MonotonicTime(10_000));
    meter.begin_leadership(KEY, 3, MonotonicTime(60_000));
    assert_eq!(growth_at(&mut meter, 65_000, Some(900_000_000)), RATE, "the follower's growth does not count");
    assert!(growth_at(&mut meter, 70_000, Some(0)) < 0);
    assert_eq!(growth_at(&mut meter, 75_000, None), 0, "the partition is tiered");
}

#[test]
fn the_append_rate_has_no_surcharge_and_follows_a_rise_within_minutes() {
    let (mut meter, mut sample) = (leader(1), writes(HOUR_MS / 2));
    sample.traffic.writes.count = 1_000_000;
    meter.tick(&[], MonotonicTime(24 * HOUR_MS));
    meter.tick(&[sample], MonotonicTime(24 * HOUR_MS + HOUR_MS / 2));
    assert_eq!(meter.append_rates()[&KEY] / 10_000, 99);
}

#[test]
fn an_idle_partition_loses_its_locks_then_leaves_the_totals_and_is_then_forgotten() {
    let (mut meter, mut sample) = (leader(1), writes(5_000));
    sample.traffic.has_share_fetch = true;
    meter.tick(&[sample], MonotonicTime(5_000));
    let states = [10_000, HOUR_MS, 4 * HOUR_MS, 49 * HOUR_MS].map(|now_ms| {
        meter.tick(&[], MonotonicTime(now_ms));
        meter.expire(|_| true);
        (meter.reports().get(&KEY).map(|report| report.has_locks), meter.active_leaders().len())
    });
    assert_eq!(states, [(Some(true), 1), (Some(false), 1), (Some(false), 0), (None, 0)]);
}

#[test]
fn rack_reads_end_with_the_replica_and_the_rest_with_the_topic() {
    let (mut meter, mut sample) = (leader(1), writes(5_000));
    sample.traffic.rack_reads = sample.traffic.writes;
    meter.tick(&[sample], MonotonicTime(5_000));
    assert_eq!((meter.total_rack_reads().short, meter.reports()[&KEY].rack_reads), (RATE, RATE));
    meter.expire(|_| false);
    assert_eq!((meter.total_rack_reads().short, meter.reports()[&KEY].written.day), (0, RATE));
    meter.delete_topic(KEY.topic);
    meter.tick(&[writes(5_000)], MonotonicTime(10_000));
    assert!(meter.reports().is_empty());
}

#[test]
fn what_retention_has_freed_during_a_pause_is_spread_over_the_pause() {
    let (mut meter, day_ms) = (leader(1), 24 * HOUR_MS);
    let of_size = |bytes: i64| [ReplicaSample { size_bytes: Some(bytes as u64), ..writes(1) }];
    meter.tick(&of_size(RATE * day_ms / 1_000), MonotonicTime(5_000));
    meter.tick(&[], MonotonicTime(day_ms));
    meter.tick(&of_size(0), MonotonicTime(day_ms + 5_000));
    let growth = meter.reports()[&KEY].growth;
    assert!((growth + RATE).abs() < RATE / 100, "{growth}");
}
