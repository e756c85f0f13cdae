// SPDX-License-Identifier: Apache-2.0
//! Checks the events that the members of a group print, in the format of Kafka's `VerifiableConsumer`. Times are milliseconds
//! since 1970. Must not depend on clients, brokers or faults.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::Range;

/// Members commit about twice a second. After this time without an acknowledged commit, the session may have expired: its
/// timeout of 6 s, minus a heartbeat interval, minus a second for a busy machine.
const MIN_SILENCE_MS: i64 = 4_000;

/// A topic and an index.
pub(crate) type Partition = (String, i32);

/// The use of a partition by a member, from one assignment to its revocation.
#[derive(Debug, Default)]
pub(crate) struct Ownership {
    /// Ends early if the member's session may have expired.
    time: Range<i64>,
    pub(crate) read: Option<Range<i64>>,
    /// The time and the offset of each acknowledged commit.
    pub(crate) commits: Vec<(i64, i64)>,
}

/// The events of one process.
#[derive(Debug, Default)]
pub(crate) struct MemberHistory {
    pub(crate) owned: BTreeMap<Partition, Ownership>,
    revoked: Vec<(Partition, Ownership)>,
    pub(crate) assignments: usize,
    pub(crate) failed_commits: usize,
    /// The times of the last two acknowledged commits. A paused member may print one commit after its session has expired.
    last_commits: [i64; 2],
}

fn number(object: &Value, field: &str) -> Result<i64> {
    object[field].as_i64().with_context(|| format!("no {field}"))
}

impl MemberHistory {
    pub(crate) fn new(started_at: i64) -> Self {
        Self { last_commits: [started_at; 2], ..Self::default() }
    }

    pub(crate) fn add(&mut self, event: &Value) -> Result<()> {
        let (name, at) = (event["name"].as_str().context("no name")?, number(event, "timestamp")?);
        if event["success"] == false {
            self.failed_commits += 1;
            return Ok(());
        }
        self.assignments += usize::from(name == "partitions_assigned");
        if event["offsets"].get(0).is_some() {
            self.last_commits = [self.last_commits[1], at];
        }
        for item in event["partitions"].as_array().or(event["offsets"].as_array()).into_iter().flatten() {
            let partition = (item["topic"].as_str().context("no topic")?.to_owned(), number(item, "partition")? as i32);
            match name {
                "partitions_assigned" => {
                    self.owned.entry(partition).or_insert(Ownership { time: at..i64::MAX, ..Ownership::default() });
                }
                "partitions_revoked" => self.revoke(&partition, at),
                "records_consumed" => {
                    let first = number(item, "minOffset")?;
                    let read = self.ownership(&partition)?.read.get_or_insert(first..first);
                    ensure!(read.end == first, "{partition:?}: offset {first} follows {read:?}");
                    read.end = number(item, "maxOffset")? + 1;
                }
                _ => self.ownership(&partition)?.commits.push((at, number(item, "offset")?)),
            }
        }
        Ok(())
    }

    fn ownership(&mut self, partition: &Partition) -> Result<&mut Ownership> {
        self.owned.get_mut(partition).with_context(|| format!("{partition:?} is not assigned"))
    }

    fn revoke(&mut self, partition: &Partition, at: i64) {
        let Some((partition, mut ownership)) = self.owned.remove_entry(partition) else { return };
        let [previous, last] = self.last_commits;
        let silence = [previous..last, last..at].into_iter().find(|gap| gap.end - gap.start >= MIN_SILENCE_MS);
        ownership.time.end = silence.map_or(at, |silence| silence.start + MIN_SILENCE_MS);
        self.revoked.push((partition, ownership));
    }

    /// For the end of the process.
    pub(crate) fn revoke_all(&mut self, at: i64) {
        for partition in self.owned.keys().cloned().collect::<Vec<_>>() {
            self.revoke(&partition, at);
        }
    }
}

/// The ownerships of one partition in their order, each with the number of its member.
pub(crate) struct PartitionHistory<'a>(pub(crate) Vec<(usize, &'a Ownership)>);

impl<'a> PartitionHistory<'a> {
    pub(crate) fn new(members: impl Iterator<Item = &'a MemberHistory>, partition: &Partition) -> Self {
        let mut all = Vec::new();
        for (number, member) in members.enumerate() {
            let revoked = member.revoked.iter().filter(|(other, _)| other == partition).map(|(_, ownership)| ownership);
            all.extend(revoked.chain(member.owned.get(partition)).map(|ownership| (number, ownership)));
        }
        all.sort_by_key(|(_, ownership)| ownership.time.start);
        Self(all)
    }

    /// Checks that there are never two live owners, and that no owner reads a record whose offset was committed before.
    pub(crate) fn check_owners(&self) -> Result<()> {
        let (mut previous, mut released_at, mut committed) = (0, 0, 0);
        for (member, Ownership { time, read, commits }) in self.0.iter().filter(|(_, one)| !one.time.is_empty()) {
            let at = time.start;
            ensure!(released_at <= at, "two owners: member {previous} until {released_at}, member {member} from {at}");
            if let Some(read) = read {
                ensure!(
                    read.start >= committed,
                    "member {member} read {read:?} from {at}, but {committed} was committed"
                );
            }
            (previous, released_at) = (*member, time.end);
            committed = commits.last().map_or(committed, |(_, offset)| *offset);
        }
        Ok(())
    }

    /// Checks that all offsets below `end` were read. Returns the number of repeated reads.
    pub(crate) fn check_read(&self, end: i64) -> Result<i64> {
        self.check_read_except(end, None)
    }

    /// The same for a log that has a control record at the offset `control`.
    pub(crate) fn check_read_except(&self, end: i64, control: Option<i64>) -> Result<i64> {
        let control = control.map(|offset| offset..offset + 1);
        let mut reads: Vec<_> =
            self.0.iter().filter_map(|(_, ownership)| ownership.read.as_ref()).chain(&control).collect();
        reads.sort_by_key(|read| read.start);
        let next = reads.iter().fold(0, |next, read| if read.contains(&next) { read.end } else { next });
        ensure!(next >= end, "offset {next} of {end} was not read");
        Ok(reads.iter().map(|read| read.end - read.start).sum::<i64>() - next)
    }
}

#[test]
fn each_error_of_a_history_is_found() {
    let member = |time: Range<i64>, read: Range<i64>, success: bool| {
        let list = serde_json::json!([
            {"topic": "t", "partition": 0, "minOffset": read.start, "maxOffset": read.end - 1, "offset": read.end}
        ]);
        let mut member = MemberHistory::new(time.start);
        for event in [
            serde_json::json!({"timestamp": time.start, "name": "partitions_assigned", "partitions": list}),
            serde_json::json!({"timestamp": time.start, "name": "records_consumed", "partitions": list}),
            serde_json::json!({"timestamp": time.start, "name": "offsets_committed", "offsets": list, "success": success}),
        ] {
            member.add(&event).unwrap();
        }
        member.revoke_all(time.end);
        member
    };
    for (first, expected) in [
        (member(4_000..5_000, 0..5, true), "Ok(0)"),
        (member(4_000..5_001, 0..5, true), "two owners"),
        (member(1_000..9_000, 0..5, true), "Ok(0)"),
        (member(1_001..9_000, 0..5, true), "two owners"),
        (member(4_000..5_000, 0..7, false), "Ok(2)"),
        (member(4_000..5_000, 0..7, true), "7 was committed"),
        (member(4_000..5_000, 0..4, true), "offset 4 of 9 was not read"),
    ] {
        let members = [member(5_000..6_000, 5..9, true), first];
        let history = PartitionHistory::new(members.iter(), &("t".to_owned(), 0));
        let outcome = format!("{:?}", history.check_owners().and_then(|()| history.check_read(9)));
        assert!(outcome.contains(expected), "{outcome}, not {expected}");
    }
}
