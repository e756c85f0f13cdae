// SPDX-License-Identifier: Apache-2.0
//! Checks from the outside how much a coordinator holds and writes, and that what it tells members agrees with its log.
//!
//! The checker sees only requests, appends and responses. Its bounds are higher than the coordinator's own limits, and
//! are not derived from the coordinator's constants.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::{JournalRecord, RequestToken};

use super::journal::Entry;
use crate::messages::{GroupRequest, GroupResponse, TopicCommit};
use crate::records::{GroupValue, decode_group_value, group_key};

const MAX_APPEND_BYTES: usize = 9 << 20;
const MAX_BYTES_IN_FLIGHT: usize = 17 << 20;
/// The values of all appends must not exceed what the requests contained by more than this, and this rate.
const MAX_UNPAID_BYTES: usize = 24 << 20;
const UNPAID_BYTES_PER_MS: usize = 3 << 10;

/// What the checks need of a request without a response.
enum Open {
    Sync {
        group: Arc<str>,
        member: Arc<str>,
        generation: i32,
    },
    Join {
        group: Arc<str>,
    },
    /// The caller limits its time.
    Write,
    Read,
}

/// Each check panics if it fails.
#[derive(Default)]
pub(super) struct Checker {
    open: BTreeMap<RequestToken, Open>,
    /// The size of each append in flight, and its key if it is the record of a group with members.
    in_flight: VecDeque<(usize, Option<Bytes>)>,
    unpaid_bytes: usize,
    /// By key: the appended values, less the committed tombstones.
    deletable: HashMap<Bytes, usize>,
    /// The committed record of each group, by key.
    groups: HashMap<Bytes, GroupValue>,
}

impl Checker {
    pub(super) fn pass(&mut self, ms: usize) {
        self.pay(ms * UNPAID_BYTES_PER_MS);
    }

    fn pay(&mut self, bytes: usize) {
        self.unpaid_bytes = self.unpaid_bytes.saturating_sub(bytes);
    }

    pub(super) fn request(&mut self, token: RequestToken, request: &GroupRequest) {
        let (bytes, open) = match request {
            GroupRequest::Join(join) => {
                let metadata: usize = join.protocols.iter().map(|protocol| protocol.metadata.len()).sum();
                let group = Arc::clone(&join.group_id);
                let asks_for_id =
                    join.member_id.is_empty() && join.requires_known_member_id && join.group_instance_id.is_none();
                (2 * group.len() + metadata, if asks_for_id { Open::Write } else { Open::Join { group } })
            }
            GroupRequest::Sync(sync) => {
                let (group, member) = (Arc::clone(&sync.group_id), Arc::clone(&sync.member_id));
                let assignments: usize = sync.assignments.iter().map(|(_, assignment)| assignment.len()).sum();
                (group.len() + assignments, Open::Sync { group, member, generation: sync.generation_id })
            }
            GroupRequest::Commit(commit) => (offsets_bytes(&commit.group_id, &commit.topics), Open::Write),
            GroupRequest::CommitInTransaction(commit) => (offsets_bytes(&commit.group_id, &commit.topics), Open::Write),
            GroupRequest::Fetch(_) | GroupRequest::Heartbeat(_) => (0, Open::Read),
            _ => (0, Open::Write),
        };
        self.pay(bytes + 200);
        self.open.insert(token, open);
    }

    pub(super) fn append(&mut self, entries: &[Entry]) {
        let bytes: usize = records(entries).map(size).sum();
        assert!(bytes <= MAX_APPEND_BYTES, "an append is too large: {bytes} bytes");
        let mut whole_group = None;
        for record in records(entries).filter(|record| record.value.is_some()) {
            self.unpaid_bytes += size(record);
            *self.deletable.entry(record.key.clone()).or_default() += 1;
            if group_value(record).is_some_and(|value| !value.members.is_empty()) {
                whole_group = Some(record.key.clone());
            }
        }
        assert!(self.unpaid_bytes <= MAX_UNPAID_BYTES, "small requests write too much: {} bytes", self.unpaid_bytes);
        self.in_flight.push_back((bytes, whole_group));
        let in_flight: usize = self.in_flight.iter().map(|(bytes, _)| bytes).sum();
        assert!(in_flight <= MAX_BYTES_IN_FLIGHT, "too much is in flight: {in_flight} bytes");
    }

    /// The oldest append has its outcome.
    pub(super) fn outcome(&mut self, entries: &[Entry], is_committed: bool) {
        self.in_flight.pop_front();
        for record in records(entries).filter(|_| is_committed) {
            if record.value.is_none() {
                let values = self.deletable.entry(record.key.clone()).or_default();
                *values = values.checked_sub(1).expect("a key has more tombstones than values");
                self.groups.remove(&record.key);
            } else if let Some(value) = group_value(record) {
                let earlier = self.groups.get(&record.key).filter(|earlier| earlier.generation == value.generation);
                // A generation recurs if a group is created again, and then has other members.
                if let Some(earlier) = earlier.filter(|earlier| shares_member_id(earlier, &value)) {
                    assert!(assignments(earlier) == assignments(&value), "a generation has two assignments");
                }
                self.groups.insert(record.key.clone(), value);
            }
        }
    }

    /// `follows_commit`: the outcome of an append has caused the response.
    pub(super) fn response(&mut self, token: RequestToken, response: &GroupResponse, follows_commit: bool) {
        match (self.open.remove(&token), response) {
            (Some(Open::Sync { group, member, generation }), GroupResponse::Sync(sync)) if sync.error.is_none() => {
                let stored = self.groups.get(&group_key(&group)).filter(|stored| stored.generation == generation);
                let stored = stored.and_then(|stored| assignments(stored).remove(owner(&member)));
                assert!(stored == Some(&sync.assignment), "{member} gets an assignment that the journal lacks");
            }
            (Some(Open::Join { group }), GroupResponse::Join(join)) if join.error.is_none() && follows_commit => {
                let mut members = self.groups.get(&group_key(&group)).into_iter().flat_map(|stored| &stored.members);
                let is_stored = members.any(|member| member.member_id == join.member_id);
                assert!(is_stored, "{} is an id that the journal lacks", join.member_id);
            }
            _ => {}
        }
    }

    /// Checks that a group has one record with members in flight.
    pub(super) fn check_records_in_flight(&self) {
        let mut groups = BTreeSet::new();
        let mut keys = self.in_flight.iter().filter_map(|(_, key)| key.as_ref());
        assert!(keys.all(|key| groups.insert(key)), "a group has several records in flight");
    }

    /// Checks that only requests wait whose time the caller limits.
    pub(super) fn check_deadlines(&self) {
        let mut open = self.open.iter();
        let late = open.find(|(_, open)| !matches!(open, Open::Write)).map(|(token, _)| token);
        assert_eq!(late, None, "a request waits without a deadline");
    }
}

/// What a commit may write: a record for each distinct partition.
fn offsets_bytes(group: &str, topics: &[TopicCommit]) -> usize {
    let partitions =
        |topic: &TopicCommit| topic.partitions.iter().map(|offset| offset.partition).collect::<BTreeSet<_>>().len();
    topics.iter().map(|topic| partitions(topic) * (group.len() + 100)).sum()
}

fn records(entries: &[Entry]) -> impl Iterator<Item = &JournalRecord> {
    entries.iter().filter_map(|entry| match entry {
        Entry::Record { record, .. } => Some(record),
        Entry::Marker { .. } => None,
    })
}

fn size(record: &JournalRecord) -> usize {
    record.key.len() + record.value.as_ref().map_or(0, Bytes::len)
}

fn group_value(record: &JournalRecord) -> Option<GroupValue> {
    let value = record.value.as_ref().filter(|_| record.key.starts_with(&[0, 2]))?;
    Some(decode_group_value(value).expect("our own record"))
}

/// What stays of a member id within a generation: the instance id of a static member, which begins with `i` here.
fn owner(member_id: &str) -> &str {
    member_id.split_once('-').filter(|_| member_id.starts_with('i')).map_or(member_id, |(instance, _)| instance)
}

fn assignments(group: &GroupValue) -> BTreeMap<&str, &Bytes> {
    group.members.iter().map(|member| (owner(&member.member_id), &member.assignment)).collect()
}

fn shares_member_id(one: &GroupValue, other: &GroupValue) -> bool {
    one.members.iter().any(|member| other.members.iter().any(|same| same.member_id == member.member_id))
}
