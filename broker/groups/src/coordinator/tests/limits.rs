// SPDX-License-Identifier: Apache-2.0
//! Tests the limits on how much small requests can make the coordinator hold and write when its state is large.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::{AppendToken, CoordinatorMachine, MemoryBudget, MemoryUsage, RequestToken, StateMemory};
use odradek_model::{Account, MonotonicTime, TopicId};

use super::{consumer_script, journal, streams_script};
use crate::coordinator::{GroupCoordinator, GroupEffect};
use crate::messages::*;
use crate::{GroupError, GroupSettings};

const MIB: usize = 1 << 20;

struct Rig {
    coordinator: GroupCoordinator,
    group: Arc<str>,
    now: i64,
    requests: u64,
    /// The appends in flight, with the number and the size of their records.
    in_flight: VecDeque<(AppendToken, usize, usize)>,
    responses: Vec<GroupResponse>,
    /// Sends the requests.
    account: Account,
    journal: Vec<journal::Entry>,
}

impl Rig {
    fn new(group: &str) -> Self {
        Self::with_budget(group, MemoryBudget::default())
    }

    fn with_budget(group: &str, memory: MemoryBudget) -> Self {
        let mut coordinator = GroupCoordinator::new(GroupSettings { memory, ..GroupSettings::default() });
        coordinator.loaded(MonotonicTime(0), 0);
        coordinator
            .set_metadata(Arc::new(consumer_script::Topics::parse(&[("t", "1:400"), ("c", "2:400")].into())), None);
        Self {
            coordinator,
            group: group.into(),
            now: 0,
            requests: 0,
            in_flight: VecDeque::new(),
            responses: Vec::new(),
            account: Account::COMMON,
            journal: Vec::new(),
        }
    }

    /// A group with a name of 32,000 bytes, and offsets of 12.8 MB.
    fn with_many_offsets() -> Self {
        let mut rig = Self::new(&"g".repeat(32_000));
        for partitions in [0..200, 200..400] {
            rig.commit(partitions);
            rig.commit_appends();
        }
        rig.responses.clear();
        rig
    }

    /// A group in which the static member `i` has sent its assignment.
    fn with_assignment(bytes: usize) -> Self {
        let mut rig = Self::new("g");
        rig.join("i", 0);
        rig.commit_appends();
        rig.pass(3_000);
        rig.responses.clear();
        rig.send(SyncGroup {
            group_id: "g".into(),
            generation_id: 1,
            member_id: "i-0".into(),
            group_instance_id: None,
            protocol_type: None,
            protocol_name: None,
            assignments: vec![("i-0".into(), vec![0; bytes].into())],
        });
        rig
    }

    fn take(&mut self, effects: Vec<GroupEffect>) {
        for effect in effects {
            self.journal.extend(journal::appended(&effect).into_iter().flat_map(|(_, entries)| entries));
            match effect {
                GroupEffect::Reply { response, .. } => self.responses.push(response),
                GroupEffect::Append { token, records, .. } => {
                    let sizes =
                        records.iter().map(|record| record.key.len() + record.value.as_ref().map_or(0, Bytes::len));
                    self.in_flight.push_back((token, records.len(), sizes.sum()));
                }
                other => panic!("unexpected {other:?}"),
            }
        }
    }

    fn send(&mut self, request: impl Into<GroupRequest>) {
        self.requests += 1;
        let effects = self.coordinator.handle_for(
            &self.account,
            RequestToken(self.requests),
            request.into(),
            MonotonicTime(self.now),
            self.now,
        );
        self.take(effects);
    }

    fn pass(&mut self, ms: i64) {
        self.now += ms;
        let effects = self.coordinator.tick(MonotonicTime(self.now), self.now);
        self.take(effects);
    }

    /// Commits appends until none is left. Returns the number and the size of the records of each.
    fn commit_appends(&mut self) -> Vec<(usize, usize)> {
        let mut appends = Vec::new();
        while let Some((token, records, bytes)) = self.in_flight.pop_front() {
            assert!(self.in_flight.is_empty(), "one append at a time");
            appends.push((records, bytes));
            let effects = self.coordinator.appended(token, Ok(()), MonotonicTime(self.now), self.now);
            self.take(effects);
        }
        appends
    }

    fn commit(&mut self, partitions: impl Iterator<Item = i32>) {
        let offset = |(offset, partition)| PartitionCommit { partition, offset, leader_epoch: -1, metadata: None };
        let partitions = (0..).zip(partitions).map(offset).collect();
        self.send(OffsetCommit {
            group_id: Arc::clone(&self.group),
            generation_id: -1,
            member_id: "".into(),
            group_instance_id: None,
            retention_time_ms: -1,
            knows_group_id_not_found: true,
            topics: vec![TopicCommit { topic: "t".into(), topic_id: TopicId::ZERO, partitions }],
        });
    }

    fn join(&mut self, instance: &str, metadata_bytes: usize) {
        self.send(JoinGroup {
            group_id: Arc::clone(&self.group),
            member_id: "".into(),
            group_instance_id: Some(instance.into()),
            session_timeout_ms: 60_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: "test".into(),
            protocols: vec![Protocol { name: "p".into(), metadata: vec![0; metadata_bytes].into() }],
            client_id: "c".into(),
            client_host: "/h".into(),
            requires_known_member_id: true,
            supports_skipping_assignment: true,
            new_member_suffix: self.requests.to_string().into(),
        });
    }

    /// The errors of the responses since the last call.
    fn errors(&mut self) -> Vec<Option<GroupError>> {
        let error = |response| match response {
            GroupResponse::Join(response) => response.error,
            GroupResponse::Sync(response) => response.error,
            GroupResponse::Commit(response) => response.topics[0].partitions[0].1,
            GroupResponse::DeleteGroup(error) => error,
            GroupResponse::DeleteOffsets(response) => response.error,
            other => other.heartbeat_outcome().unwrap_or_else(|| panic!("unexpected {other:?}")).err(),
        };
        self.responses.drain(..).map(error).collect()
    }
}

#[test]
fn a_repeated_partition_is_written_once() {
    let mut rig = Rig::new(&"g".repeat(32_000));
    rig.commit(std::iter::repeat_n(0, 200));
    assert_eq!(rig.commit_appends()[0].0, 1);
    let fetch = OffsetFetch { member: None, group_id: Arc::clone(&rig.group), topics: None, require_stable: false };
    assert_eq!(rig.coordinator.read_committed_offsets(&fetch, false).topics[0].partitions[0].offset, 199);
    rig.send(OffsetDelete { group_id: Arc::clone(&rig.group), topics: vec![("t".into(), vec![0; 25_000]); 2] });
    assert_eq!(rig.commit_appends(), [(1, 32_011)]);
    assert_eq!(rig.errors(), [None, None]);
}

#[test]
fn each_large_deletion_has_one_small_batch_in_flight() {
    let deletions: [fn(&mut Rig); 4] = [
        |rig| {
            rig.send(OffsetDelete { group_id: Arc::clone(&rig.group), topics: vec![("t".into(), (0..400).collect())] });
        },
        |rig| rig.send(DeleteGroup { group_id: Arc::clone(&rig.group) }),
        |rig| rig.pass(GroupSettings::default().offsets_retention_ms),
        |rig| {
            let effects = rig.coordinator.topics_deleted(&[("t", TopicId::ZERO)]);
            rig.take(effects);
        },
    ];
    for delete in deletions {
        let mut rig = Rig::with_many_offsets();
        (0..3).for_each(|_| delete(&mut rig));
        let appends = rig.commit_appends();
        assert_eq!(appends.iter().map(|(records, _)| records).sum::<usize>(), 400);
        assert!(appends.iter().all(|(_, bytes)| *bytes < MIB + 33_000), "{appends:?}");
        assert_eq!((rig.coordinator.offset_count(), rig.coordinator.groups().count()), (0, 0));
        let (errors, not_found) = (rig.errors(), Some(GroupError::GroupIdNotFound));
        assert!(errors.is_empty() || errors == [None, not_found, not_found], "{errors:?}");
    }
}

#[test]
fn a_stalled_journal_refuses_large_commits_and_then_small_ones() {
    let mut rig = Rig::new(&"g".repeat(32_000));
    rig.commit(0..200);
    rig.commit(0..200);
    assert_eq!(rig.errors(), [Some(GroupError::JournalBusy)]);
    (0..400).for_each(|_| rig.commit(0..1));
    let bytes: usize = rig.in_flight.iter().map(|(.., bytes)| bytes).sum();
    assert!((15 * MIB..=16 * MIB).contains(&bytes), "{bytes}");
    assert_eq!(rig.errors().pop(), Some(Some(GroupError::JournalBusy)));
}

#[test]
fn restarts_of_a_static_member_write_a_large_group_at_a_limited_rate() {
    let mut rig = Rig::with_assignment(4 * MIB);
    assert_eq!((rig.commit_appends().len(), rig.errors()), (1, vec![None]));
    (0..60).for_each(|_| rig.join("i", 0));
    assert_eq!(rig.commit_appends().len(), 1);
    assert_eq!(rig.errors(), [Some(GroupError::FencedInstanceId); 59]);
    rig.pass(3_000);
    assert!(rig.in_flight.is_empty());
    rig.pass(100);
    assert_eq!((rig.commit_appends().len(), rig.errors()), (1, vec![None]));
}

#[test]
fn a_group_has_a_maximum_size_in_bytes() {
    let mut rig = Rig::with_assignment(8 * MIB);
    assert_eq!((rig.in_flight.len(), rig.errors()), (0, vec![Some(GroupError::UnknownServerError)]));
    rig.join("j", 9 * MIB);
    rig.join("k", 9 * MIB);
    assert_eq!(rig.errors(), [Some(GroupError::GroupMaxSizeReached)]);
}

#[test]
fn a_full_budget_refuses_new_groups_before_new_offsets_and_no_replaced_offset() {
    const REFUSED: [Option<GroupError>; 1] = [Some(GroupError::MemoryLimitReached)];
    fn commit(rig: &mut Rig, group: &str, partition: i32) -> Vec<Option<GroupError>> {
        rig.group = group.into();
        rig.commit(partition..=partition);
        rig.commit_appends();
        rig.errors()
    }
    let budget = MemoryBudget::new(MIB);
    let (mut rig, mut other) = (Rig::with_budget("", budget.clone()), Rig::with_budget("", budget));
    let groups = (0..1_000).take_while(|group| commit(&mut rig, &group.to_string(), 0) == [None]).count();
    assert_eq!(groups, 132, "three quarters of the budget");
    assert_eq!(commit(&mut other, "other", 0), REFUSED);
    other.join("i", 0);
    assert_eq!(other.errors(), REFUSED);

    let offsets = (1..1_000).take_while(|partition| commit(&mut rig, "0", *partition) == [None]).count();
    assert_eq!(offsets, 820, "the last quarter");
    assert_eq!(commit(&mut rig, "1", 0), [None]);
    rig.join("i", MIB / 4);
    assert_eq!(rig.errors(), REFUSED);

    for group in ["0", "1"] {
        rig.send(DeleteGroup { group_id: group.into() });
        rig.commit_appends();
    }
    rig.pass(1_000);
    assert_eq!(commit(&mut other, "other", 0), [None]);
}

#[test]
fn groups_of_each_type_are_limited_to_the_allowance_of_their_account_and_are_loaded_with_it() {
    let creations: [fn(&mut Rig); 4] = [
        |rig| rig.commit(0..1),
        |rig| rig.join("i", 0),
        |rig| rig.send(consumer_script::heartbeat(&[("group", &*rig.group), ("member", "a")].into())),
        |rig| rig.send(streams_script::heartbeat(&[("group", &*rig.group), ("member", "a")].into())),
    ];
    for create in creations {
        let mut rig = Rig::with_budget("", MemoryBudget::new(4 * MIB));
        let mut is_rejected = |user: &str, group: usize| {
            (rig.account, rig.group) = (Account::user(user), group.to_string().into());
            create(&mut rig);
            rig.errors().contains(&Some(GroupError::MemoryLimitReached))
        };
        assert!((1..500).any(|group| is_rejected("greedy", group)));
        assert!(!is_rejected("other", 0));

        let settings = GroupSettings::default();
        let mut next = journal::replay(&rig.journal, settings.clone());
        next.loaded(MonotonicTime(0), 0);
        let accounts = [Account::user("greedy"), Account::user("other"), Account::COMMON];
        assert_eq!(accounts.map(|account| settings.memory.used_by(&account) > 0), [true, true, false]);
    }
}

#[test]
fn a_rejected_request_does_not_take_over_a_group() {
    let mut rig = Rig::with_assignment(0);
    rig.commit_appends();
    rig.responses.clear();
    rig.account = Account::user("stranger");
    rig.commit(0..1);
    rig.join("large", 17 * MIB);
    assert_eq!(rig.errors(), [Some(GroupError::UnknownMemberId), Some(GroupError::GroupMaxSizeReached)]);
    assert!(rig.coordinator.accounts.of_group("g").is_common());
}

#[test]
fn a_takeover_by_a_commit_survives_a_restart() {
    let mut modern = Rig::new("g");
    modern.send(consumer_script::heartbeat(&[("group", "g"), ("member", "a")].into()));
    for mut rig in [Rig::with_assignment(0), modern] {
        rig.commit_appends();
        // The session of the only member expires.
        rig.pass(61_000);
        rig.commit_appends();
        rig.account = Account::user("app");
        rig.commit(0..1);
        rig.commit(0..1);
        assert_eq!(rig.in_flight.len(), 3, "two commits, and one record for the account");
        let next = journal::replay(&rig.journal, GroupSettings::default());
        assert_eq!(next.accounts.of_group("g"), &rig.account);
    }
}

#[test]
fn a_member_keeps_no_space_for_repeated_protocols() {
    let mut rig = Rig::new("g");
    rig.send(JoinGroup {
        group_id: "g".into(),
        member_id: "".into(),
        group_instance_id: Some("i".into()),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "test".into(),
        protocols: vec![Protocol { name: "p".into(), metadata: Bytes::new() }; 1_000],
        client_id: "c".into(),
        client_host: "/h".into(),
        requires_known_member_id: true,
        supports_skipping_assignment: true,
        new_member_suffix: "0".into(),
    });
    assert_eq!(rig.coordinator.classic_group("g").unwrap().members["i-0"].protocols.capacity(), 1);
}

#[test]
fn a_member_joins_although_loaded_journals_exceed_the_budget() {
    let budget = MemoryBudget::new(MIB);
    let mut rig = Rig::with_budget("g", budget.clone());
    rig.commit(0..1);
    rig.commit_appends();
    let mut loaded = StateMemory::new(budget, "journal");
    loaded.set_measured(MemoryUsage::of(&Account::COMMON, 2 * MIB, 0));
    rig.join("i", 1_000);
    rig.pass(3_000);
    assert_eq!(rig.errors(), [None, None]);
}

#[test]
fn the_items_of_a_member_that_leaves_are_assigned_at_the_memory_limit() {
    let types: [fn(&_) -> GroupRequest; 2] =
        [|args| consumer_script::heartbeat(args).into(), |args| streams_script::heartbeat(args).into()];
    for heartbeat in types {
        let budget = MemoryBudget::new(MIB);
        let mut rig = Rig::with_budget("g", budget.clone());
        let mut send = |member, epoch| {
            rig.send(heartbeat(&[("member", member), ("epoch", epoch)].into()));
            rig.commit_appends();
            rig.pass(1_000);
            (rig.errors(), rig.coordinator.groups().next().unwrap().state.name())
        };
        send("a", "0");
        send("a2", "0");
        let mut others = StateMemory::new(budget, "journal");
        others.set_measured(MemoryUsage::of(&Account::COMMON, MIB, MIB));
        assert_eq!(send("a3", "0").0, [Some(GroupError::MemoryLimitReached)]);
        send("a", "-1");
        assert_eq!(send("a2", "3"), (vec![None], "Stable"));
    }
}

#[test]
fn refused_conversions_of_a_large_group_have_a_limited_rate() {
    let mut rig = Rig::with_assignment(MIB);
    rig.commit_appends();
    rig.pass(30_000);
    for _ in 0..100 {
        rig.send(consumer_script::heartbeat(&[("member", "a")].into()));
    }
    let mut errors = rig.errors();
    errors.dedup();
    assert_eq!(errors, [None, Some(GroupError::GroupIdNotFound), Some(GroupError::JournalBusy)]);
}

#[test]
fn member_ids_of_modern_groups_are_limited() {
    let id = "i".repeat(1_025);
    for request in ["beat member=", "thread group=s member=", "join protocols=range:t instance="] {
        let outcome = super::script::run(&format!("> topics t=1\n> beat member=a\n> {request}{id}\n"), None);
        assert!(outcome.contains("InvalidRequest"), "{outcome}");
    }
}

#[test]
fn a_member_with_many_task_offsets_goes_on_at_the_memory_limit() {
    let budget = MemoryBudget::new(MIB);
    let mut rig = Rig::with_budget("g", budget.clone());
    let topics = (0..200).map(|index| index.to_string()).collect::<Vec<_>>().join("+");
    let mut others = StateMemory::new(budget, "journal");
    for (member, epoch, offsets) in [("a", "0", 0), ("a", "-2", 5_000), ("b", "0", 5_000)] {
        let request = streams_script::heartbeat(
            &[("member", member), ("epoch", epoch), ("instance", "i"), ("topics", &topics)].into(),
        );
        let offset = crate::TaskOffset { subtopology: "".into(), partition: 0, offset: 0 };
        rig.send(StreamsHeartbeat { task_offsets: Some(vec![offset; offsets].into()), ..request });
        rig.commit_appends();
        others.set_measured(MemoryUsage::of(&Account::COMMON, MIB, MIB));
    }
    assert_eq!(rig.errors(), [None; 3]);
}

#[test]
fn a_refusal_fits_into_a_response() {
    let refusal = Rig::new("").coordinator.describe_streams_group(&"€".repeat(10_922)).unwrap_err();
    assert!(i16::try_from(refusal.message.unwrap().len()).is_ok());
}
