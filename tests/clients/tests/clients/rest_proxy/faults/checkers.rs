// SPDX-License-Identifier: Apache-2.0
//! Compares what callers have seen with the topic, as librdkafka reads it. Each value is a number that is sent once.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use rdkafka::Message as _;

use crate::rest_proxy::cluster::read_partition;

/// A record that a reader got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Seen {
    pub(super) partition: usize,
    pub(super) offset: usize,
    pub(super) value: u64,
}

/// A value whose write has got status 200, with partition and offset if the response has them.
pub(super) type Acknowledged = (u64, Option<(usize, usize)>);

/// The values of each partition, by offset.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Log(Vec<Vec<u64>>);

impl Log {
    pub(super) fn read(bootstrap: &str, topic: &str, partitions: usize) -> Result<Self> {
        let mut log = vec![Vec::new(); partitions];
        for (partition, values) in (0..).zip(&mut log) {
            for record in read_partition(bootstrap, topic, partition)? {
                ensure!(record.offset() == values.len() as i64, "partition {partition} lacks offset {}", values.len());
                values.push(std::str::from_utf8(record.payload().unwrap_or_default())?.parse()?);
            }
        }
        Ok(Self(log))
    }

    pub(super) fn ends(&self) -> Vec<usize> {
        self.0.iter().map(Vec::len).collect()
    }

    fn records(&self) -> impl Iterator<Item = Seen> {
        self.0.iter().enumerate().flat_map(|(partition, values)| {
            values.iter().enumerate().map(move |(offset, value)| Seen { partition, offset, value: *value })
        })
    }

    /// No value is written twice. The acknowledged ones of a caller are where the responses say, and in its order.
    pub(super) fn check_writes(&self, acknowledged: &[Acknowledged]) -> Result<()> {
        let (mut places, mut last) = (BTreeMap::new(), BTreeMap::new());
        for Seen { partition, offset, value } in self.records() {
            ensure!(places.insert(value, (partition, offset)).is_none(), "duplicate write: {value}");
        }
        for (value, reported) in acknowledged {
            let place = *places.get(value).with_context(|| format!("lost write: {value} at {reported:?}"))?;
            ensure!(reported.is_none_or(|it| it == place), "wrong offset: {value} is at {place:?}, not {reported:?}");
            ensure!(last.insert(place.0, place.1) < Some(place.1), "reordered write: {value} at {place:?}");
        }
        Ok(())
    }

    /// A reader gets each record from `starts` on, and none before its predecessor. Returns the number of repeats.
    pub(super) fn check_reader(&self, starts: &[usize], seen: &[Seen]) -> Result<usize> {
        let (mut next, mut repeats) = (starts.to_vec(), 0);
        for record in seen {
            self.check_record(record)?;
            let next = &mut next[record.partition];
            ensure!(record.offset >= starts[record.partition], "before the start: {record:?}");
            ensure!(record.offset <= *next, "gap: {record:?} instead of offset {next}");
            repeats += usize::from(record.offset < *next);
            *next += usize::from(record.offset == *next);
        }
        ensure!(next == self.ends(), "incomplete: at {next:?} of {:?}", self.ends());
        Ok(repeats)
    }

    /// A worker has done each job.
    pub(super) fn check_jobs(&self, done: &[Seen]) -> Result<()> {
        done.iter().try_for_each(|job| self.check_record(job))?;
        let done: BTreeSet<_> = done.iter().collect();
        let lost: Vec<_> = self.records().filter(|job| !done.contains(job)).collect();
        ensure!(lost.is_empty(), "lost jobs: {}, such as {:?}", lost.len(), lost[0]);
        Ok(())
    }

    fn check_record(&self, record: &Seen) -> Result<()> {
        let stored = self.0.get(record.partition).and_then(|values| values.get(record.offset));
        ensure!(stored == Some(&record.value), "wrong record: {record:?}, but the topic has {stored:?}");
        Ok(())
    }
}

#[test]
fn each_kind_of_wrong_history_is_reported() {
    let log = Log(vec![vec![10, 11, 12]]);
    let [first, second, third] = [0, 1, 2].map(|offset| Seen { partition: 0, offset, value: 10 + offset as u64 });
    assert_eq!(log.check_reader(&[0], &[first, second, first, third]).unwrap(), 1);
    for (outcome, finding) in [
        (Log(vec![vec![1], vec![1]]).check_writes(&[]), "duplicate write"),
        (log.check_writes(&[(13, None)]), "lost write"),
        (log.check_writes(&[(10, Some((0, 1)))]), "wrong offset"),
        (log.check_writes(&[(11, None), (10, None)]), "reordered write"),
        (log.check_reader(&[0], &[first, third, second, third]).map(drop), "gap"),
        (log.check_reader(&[0], &[first, second]).map(drop), "incomplete"),
        (log.check_reader(&[1], &[first, second, third]).map(drop), "before the start"),
        (log.check_jobs(&[third, first]), "lost jobs"),
        (log.check_jobs(&[Seen { value: 7, ..first }]), "wrong record"),
    ] {
        assert!(outcome.unwrap_err().to_string().starts_with(finding), "{finding}");
    }
}
