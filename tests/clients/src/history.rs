// SPDX-License-Identifier: Apache-2.0
//! Checks the recorded history of a run with faults: acknowledgements, the log, and a group's offsets. Must not
//! depend on clients, brokers, faults, or how the records were produced, so that an error of the workload cannot
//! hide itself.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

/// The acknowledgement of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The producer's number of the record.
    pub number: u32,
    /// The partition.
    pub partition: i32,
    /// The offset; negative if only the client concludes that the record is in the log. librdkafka does this if no
    /// response or a timeout arrived and a later batch of the partition is acknowledged, since sequences have no
    /// gaps. The error DUPLICATE_SEQUENCE_NUMBER would have the same effect, but neither Odradek nor today's Kafka
    /// returns it.
    pub offset: i64,
    /// When the client reported the acknowledgement.
    pub at: Instant,
}

/// A record in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRecord {
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
    /// The key, as a number.
    pub key: u32,
    /// The producer's number of the record. Numbers rise within a key.
    pub number: u32,
}

/// An offset commit that succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetCommit {
    /// The partition.
    pub partition: i32,
    /// The committed offset.
    pub offset: i64,
    /// When the response arrived.
    pub at: Instant,
}

/// The committed offset in an OffsetFetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetFetch {
    /// The partition.
    pub partition: i32,
    /// The committed offset; 0 if there is none.
    pub offset: i64,
    /// When the request was sent.
    pub requested_at: Instant,
    /// When the response arrived.
    pub received_at: Instant,
}

/// Checks that the log has each acknowledged record at its acknowledged offset, no duplicates, and the records of
/// each key in order.
///
/// # Errors
/// A record is lost, moved, a duplicate or out of order.
pub fn check_log(log: &[LogRecord], acknowledged: &[Acknowledgement]) -> Result<()> {
    let mut places: HashMap<u32, (i32, i64)> = HashMap::with_capacity(log.len());
    let mut last_offsets: HashMap<i32, i64> = HashMap::new();
    let mut last_of_key: HashMap<u32, (u32, i32)> = HashMap::new();
    for record in log {
        let place = (record.partition, record.offset);
        if let Some(previous) = last_offsets.insert(record.partition, record.offset) {
            let (partition, offset) = place;
            ensure!(previous < offset, "partition {partition}: offset {offset} after {previous}");
        }
        if let Some(first) = places.insert(record.number, place) {
            bail!("record {} is a duplicate: at {first:?} and {place:?}", record.number);
        }
        if let Some((previous, partition)) = last_of_key.insert(record.key, (record.number, record.partition)) {
            let (key, number) = (record.key, record.number);
            ensure!(previous < number, "key {key}: record {number} at {place:?} is after record {previous}");
            ensure!(
                partition == record.partition,
                "key {key} is in the partitions {partition} and {}",
                record.partition
            );
        }
    }
    let mut lost = Vec::new();
    for record in acknowledged {
        match places.get(&record.number) {
            Some(place) if *place == (record.partition, record.offset) => {}
            Some((partition, _)) if record.offset < 0 && *partition == record.partition => {}
            Some(place) => {
                let acknowledged = (record.partition, record.offset);
                bail!("record {} was acknowledged at {acknowledged:?} but is at {place:?}", record.number)
            }
            None => lost.push((record.number, record.partition, record.offset)),
        }
    }
    ensure!(
        lost.is_empty(),
        "{} of {} acknowledged records are lost; (number, partition, offset) of the first: {:?}",
        lost.len(),
        acknowledged.len(),
        &lost[..lost.len().min(5)]
    );
    Ok(())
}

/// Checks that the committed offsets of a group never decrease: no response has a lower offset than a commit that
/// succeeded before the request was sent, or than an earlier response.
///
/// # Errors
/// An offset of a partition has decreased.
pub fn check_group(commits: &[OffsetCommit], fetches: &[OffsetFetch]) -> Result<()> {
    for fetch in fetches {
        let OffsetFetch { partition, offset, requested_at, .. } = *fetch;
        let earlier = commits.iter().filter(|commit| commit.partition == partition && commit.at < requested_at);
        if let Some(commit) = earlier.max_by_key(|commit| commit.offset) {
            ensure!(
                offset >= commit.offset,
                "partition {partition}: offset {} was committed, and {:?} later the committed offset is {offset}",
                commit.offset,
                requested_at - commit.at
            );
        }
        let earlier = fetches.iter().filter(|other| other.partition == partition && other.received_at < requested_at);
        if let Some(highest) = earlier.map(|other| other.offset).max() {
            ensure!(offset >= highest, "partition {partition}: the committed offset fell from {highest} to {offset}");
        }
    }
    Ok(())
}

/// Checks that the members of a group have read every record of the log.
///
/// # Errors
/// A record was not read.
pub fn check_read(log: &[LogRecord], read: &[LogRecord]) -> Result<()> {
    let read: HashMap<(i32, i64), u32> =
        read.iter().map(|record| ((record.partition, record.offset), record.number)).collect();
    for record in log {
        let (place, expected) = ((record.partition, record.offset), record.number);
        match read.get(&place) {
            None => bail!("the group has not read record {expected} at {place:?}"),
            Some(number) => {
                ensure!(
                    *number == expected,
                    "the group read record {number} at {place:?}, where the log has record {expected}"
                );
            }
        }
    }
    Ok(())
}

/// The longest times without an acknowledgement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gaps {
    /// Of all partitions together.
    pub all: Duration,
    /// Of a single partition.
    pub one: Duration,
}

/// The longest gaps between `from` and `until`. Records for all partitions must have been sent all that time.
pub fn gaps(acknowledged: &[Acknowledgement], from: Instant, until: Instant) -> Gaps {
    let mut by_partition: BTreeMap<i32, Vec<Instant>> = BTreeMap::new();
    for record in acknowledged {
        let times = by_partition.entry(record.partition).or_default();
        if (from..=until).contains(&record.at) {
            times.push(record.at);
        }
    }
    let longest = |times: &mut Vec<Instant>| {
        times.extend([from, until]);
        times.sort_unstable();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    };
    let mut all: Vec<Instant> = by_partition.values().flatten().copied().collect();
    Gaps { all: longest(&mut all), one: by_partition.values_mut().map(longest).max().unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(offset: i64, key: u32, number: u32) -> LogRecord {
        LogRecord { partition: 0, offset, key, number }
    }

    fn acknowledged(number: u32, offset: i64) -> Acknowledgement {
        Acknowledgement { number, partition: 0, offset, at: Instant::now() }
    }

    #[test]
    fn each_error_of_a_log_is_found() {
        let log = [record(0, 1, 1), record(1, 2, 2), record(3, 1, 3)];
        let all = [acknowledged(1, 0), acknowledged(3, 3)];
        check_log(&log, &all).unwrap();
        check_log(&log, &[acknowledged(3, -1001)]).unwrap();
        let rejects = |log: &[LogRecord], acknowledged: &[Acknowledgement], expected: &str| {
            let error = check_log(log, acknowledged).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        };
        rejects(&log[..2], &all, "lost");
        rejects(&log[..2], &[acknowledged(3, -1001)], "lost");
        rejects(&log, &[acknowledged(3, 2)], "acknowledged at (0, 2)");
        rejects(&[log[0], log[1], log[2], record(4, 1, 3)], &all, "duplicate");
        rejects(&[record(0, 1, 3), record(1, 1, 1)], &[], "is after record");
        rejects(&[record(0, 1, 1), LogRecord { partition: 1, ..record(0, 1, 2) }], &[], "in the partitions");
        rejects(&[record(1, 1, 1), record(1, 2, 2)], &[], "offset 1 after 1");
    }

    #[test]
    fn a_committed_offset_that_decreases_is_found() {
        let now = Instant::now();
        let at = |milliseconds| now + Duration::from_millis(milliseconds);
        let commit = |offset, time| OffsetCommit { partition: 0, offset, at: at(time) };
        let fetch = |offset, requested, received| OffsetFetch {
            partition: 0,
            offset,
            requested_at: at(requested),
            received_at: at(received),
        };
        // A request that was sent before the commit succeeded may return either offset.
        check_group(&[commit(5, 10)], &[fetch(0, 9, 12), fetch(5, 13, 14)]).unwrap();
        let error = check_group(&[commit(5, 10)], &[fetch(4, 11, 12)]).unwrap_err().to_string();
        assert!(error.contains("was committed"), "{error}");
        let error = check_group(&[], &[fetch(9, 1, 2), fetch(8, 3, 4)]).unwrap_err().to_string();
        assert!(error.contains("the committed offset fell"), "{error}");
        check_group(&[], &[fetch(9, 1, 3), fetch(8, 2, 4)]).unwrap();
    }

    #[test]
    fn a_record_that_the_group_has_not_read_is_found() {
        let log = [record(0, 1, 1), record(1, 2, 2)];
        check_read(&log, &[log[1], log[0], log[1]]).unwrap();
        assert!(check_read(&log, &log[..1]).unwrap_err().to_string().contains("not read record 2"));
        assert!(check_read(&log, &[log[0], record(1, 2, 7)]).unwrap_err().to_string().contains("the log has record 2"));
    }

    #[test]
    fn gaps_of_one_partition_and_of_all_are_measured() {
        let now = Instant::now();
        let at = |seconds| now + Duration::from_secs(seconds);
        let one = |partition, seconds| Acknowledgement { number: 0, partition, offset: 0, at: at(seconds) };
        let history = [one(0, 1), one(0, 2), one(0, 9), one(1, 1), one(1, 4), one(1, 7), one(1, 10)];
        let found = gaps(&history, at(0), at(10));
        assert_eq!((found.all, found.one), (Duration::from_secs(3), Duration::from_secs(7)));
        // A gap that began before `from` counts from there.
        assert_eq!(gaps(&history[..3], at(10), at(15)).all, Duration::from_secs(5));
    }
}
