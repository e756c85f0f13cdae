// SPDX-License-Identifier: Apache-2.0
//! Tests share groups together with a real share coordinator. Each test controls when calls reach the share
//! coordinator, and which of the two coordinators loses which state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use odradek_coordinator::{AppendError, CoordinatorMachine, Effect, MemoryBudget, RequestToken};
use odradek_model::{Account, MonotonicTime, Offset, TopicIdPartition};
use odradek_share_state::{
    EpochOffset, LogEpochs, Operation, Outcome, ShareCoordinator, ShareKey, ShareStateSettings, StartAt, StateError,
    StateResult,
};

use super::consumer_script::{Topics, topic_id};
use super::journal::{self, Entry};
use crate::{
    ChangeShareOffsets, DeleteGroup, GroupCoordinator, GroupEffect, GroupError, GroupRequest, GroupResponse,
    GroupSettings, Job, OffsetCommit, OffsetsChange, PartitionCommit, ShareHeartbeat, StateCall, TopicCommit,
};

/// The group `g`, and at first the topic `t` with id 1 and two partitions.
pub(super) struct World {
    settings: GroupSettings,
    topics: Arc<Topics>,
    pub(super) groups: GroupCoordinator,
    pub(super) journal: Vec<Entry>,
    state: ShareCoordinator,
    now: MonotonicTime,
    /// Of all partitions.
    log_end: Offset,
    pub(super) fails_appends: bool,
    /// Whether the share coordinator rejects all calls for lack of memory.
    is_full: bool,
    /// Sends the requests.
    pub(super) account: Account,
    jobs: VecDeque<Job>,
    /// All calls so far.
    pub(super) calls: Vec<StateCall>,
    pub(super) replies: Vec<Option<GroupResponse>>,
}

impl World {
    pub(super) fn new() -> Self {
        Self::with(GroupSettings::default())
    }

    fn with(settings: GroupSettings) -> Self {
        let mut world = Self {
            groups: GroupCoordinator::new(settings.clone()),
            settings,
            topics: Arc::new(Topics::parse(&BTreeMap::from([("t", "1:2")]))),
            journal: Vec::new(),
            state: ShareCoordinator::new(ShareStateSettings::default()),
            now: MonotonicTime(0),
            log_end: 10,
            fails_appends: false,
            is_full: false,
            account: Account::COMMON,
            jobs: VecDeque::new(),
            calls: Vec::new(),
            replies: Vec::new(),
        };
        world.lose_state();
        world.fail_over();
        world
    }

    fn lose_state(&mut self) {
        self.state = ShareCoordinator::new(ShareStateSettings::default());
        self.state.loaded(self.now, self.now.0);
        self.state.set_metadata(Arc::clone(&self.topics) as _, None);
    }

    pub(super) fn fail_over(&mut self) {
        let effects = self.groups.unload();
        self.carry_out(effects);
        self.jobs.clear();
        self.groups = journal::replay(&journal::compacted(&self.journal), self.settings.clone());
        let mut effects = self.groups.loaded(self.now, self.now.0);
        effects.extend(self.groups.set_metadata(Arc::clone(&self.topics) as _, None));
        self.carry_out(effects);
    }

    fn set_topics(&mut self, topics: &[(&str, &str)]) {
        self.set_metadata(Topics::parse(&topics.iter().copied().collect()));
    }

    pub(super) fn set_metadata(&mut self, topics: Topics) {
        self.topics = Arc::new(topics);
        let effects = self.state.set_metadata(Arc::clone(&self.topics) as _, None);
        self.commit_state(effects);
        let effects = self.groups.set_metadata(Arc::clone(&self.topics) as _, Some(&["t".into()]));
        self.carry_out(effects);
    }

    fn carry_out(&mut self, effects: Vec<GroupEffect>) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            if let Some((token, entries)) = journal::appended(&effect) {
                let outcome = if self.fails_appends { Err(AppendError::NotEnoughReplicas) } else { Ok(()) };
                self.journal.extend(entries.into_iter().filter(|_| outcome.is_ok()));
                effects.extend(self.groups.appended(token, outcome, self.now, self.now.0));
            } else if let Effect::Reply { token, response } = effect {
                assert_eq!(self.replies[token.0 as usize].replace(response), None);
            } else if let Effect::Act(job) = effect {
                self.calls.extend_from_slice(job.state_calls());
                self.jobs.push_back(job);
            }
        }
        self.groups.check();
    }

    fn commit_state(&mut self, mut effects: Vec<Effect<StateResult>>) -> Option<StateResult> {
        let mut result = None;
        while let Some(effect) = effects.pop() {
            if let Effect::Append { token, .. } = effect {
                effects.extend(self.state.appended(token, Ok(()), self.now, self.now.0));
            } else if let Effect::Reply { response, .. } = effect {
                result = Some(response);
            }
        }
        result
    }

    fn execute(&mut self, key: ShareKey, operation: Operation) -> StateResult {
        let effects = self.state.handle(RequestToken(0), (key, operation), self.now, self.now.0);
        self.commit_state(effects).unwrap()
    }

    fn call(&mut self, StateCall { key, state_epoch, start, .. }: StateCall) -> Result<(), StateError> {
        if self.is_full {
            return Err(StateError::Full);
        }
        let offset = match start {
            None => return self.execute(key, Operation::Delete { state_epoch }).map(drop),
            Some(StartAt::Earliest) => 0,
            Some(StartAt::Offset(offset)) => offset,
            Some(StartAt::Latest | StartAt::Time(_)) => self.log_end,
        };
        self.execute(
            key,
            Operation::Initialize {
                state_epoch,
                start: EpochOffset { leader_epoch: 0, offset },
                log: LogEpochs::default(),
            },
        )
        .map(drop)
    }

    /// Only the first `count` calls of the next job arrive.
    fn run_job(&mut self, count: usize) {
        let job = self.jobs.pop_front().unwrap();
        let results = job.state_calls().iter().take(count).map(|call| self.call(call.clone())).collect();
        let result = if job.state_calls().is_empty() { job.run() } else { job.answered(results) };
        let effects = self.groups.job_completed(result, self.now, self.now.0);
        self.carry_out(effects);
    }

    pub(super) fn settle(&mut self) {
        while !self.jobs.is_empty() {
            self.run_job(usize::MAX);
        }
    }

    pub(super) fn wait(&mut self, ms: i64) {
        self.now.0 += ms;
        let effects = self.groups.tick(self.now, self.now.0);
        self.carry_out(effects);
    }

    /// Returns the index of the reply.
    pub(super) fn send(&mut self, request: impl Into<GroupRequest>) -> usize {
        let at = self.replies.len();
        self.replies.push(None);
        let effects =
            self.groups.handle_for(&self.account, RequestToken(at as u64), request.into(), self.now, self.now.0);
        self.carry_out(effects);
        at
    }

    pub(super) fn error(&self, at: usize) -> Option<GroupError> {
        match self.replies[at].clone().unwrap() {
            GroupResponse::ShareHeartbeat(outcome) | GroupResponse::ConsumerHeartbeat(outcome) => {
                Some(outcome.err()?.error)
            }
            GroupResponse::ShareOffsets(outcome) | GroupResponse::CopyOffsets(outcome) => Some(outcome.err()?.error),
            GroupResponse::StreamsHeartbeat(outcome) => Some(outcome.err()?.error),
            GroupResponse::Join(response) => response.error,
            GroupResponse::DeleteGroup(error) | GroupResponse::EndTransaction(error) => error,
            GroupResponse::Commit(response) | GroupResponse::CommitInTransaction(response) => {
                response.topics[0].partitions[0].1
            }
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn ask(&mut self, request: impl Into<GroupRequest>) -> Option<GroupError> {
        let at = self.send(request);
        self.settle();
        self.error(at)
    }

    /// The partitions in the response, if it has an assignment.
    fn beat(&mut self, member: &str, epoch: i32) -> Option<Vec<i32>> {
        let at = self.send(heartbeat(member, epoch));
        let Some(GroupResponse::ShareHeartbeat(Ok(response))) = &self.replies[at] else {
            panic!("{:?}", self.replies[at])
        };
        Some(response.assignment.as_ref()?.iter().map(|one| one.partition).collect())
    }

    /// Of the partitions that have state.
    pub(super) fn starts(&mut self, topic: &str) -> Vec<Offset> {
        let keys = (0..4).map(|partition| ShareKey {
            group: "g".into(),
            partition: TopicIdPartition { topic: topic_id(topic), partition },
        });
        keys.filter_map(|key| match self.execute(key, Operation::Read) {
            Ok(Outcome::Summary(summary)) => Some(summary.start_offset),
            _ => None,
        })
        .collect()
    }
}

pub(super) fn commit_without_member(topics: Vec<TopicCommit>) -> OffsetCommit {
    OffsetCommit {
        group_id: "g".into(),
        generation_id: -1,
        member_id: "".into(),
        group_instance_id: None,
        retention_time_ms: -1,
        knows_group_id_not_found: true,
        topics,
    }
}

pub(super) fn heartbeat(member: &str, member_epoch: i32) -> ShareHeartbeat {
    ShareHeartbeat {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        rack_id: None,
        client_id: "c".into(),
        client_host: "h".into(),
        topic_names: (member_epoch == 0).then(|| vec!["t".into()]),
    }
}

fn reset(offsets: &[Offset]) -> ChangeShareOffsets {
    let starts =
        (0..).zip(offsets).map(|(partition, offset)| (TopicIdPartition { topic: topic_id("1"), partition }, *offset));
    ChangeShareOffsets { group_id: "g".into(), change: OffsetsChange::Reset(starts.collect()) }
}

fn delete_offsets() -> ChangeShareOffsets {
    ChangeShareOffsets { group_id: "g".into(), change: OffsetsChange::Delete(BTreeSet::from([topic_id("1")])) }
}

fn delete() -> DeleteGroup {
    DeleteGroup { group_id: "g".into() }
}

#[test]
fn a_partition_is_assigned_as_soon_as_its_start_is_stored() {
    let mut world = World::new();
    assert_eq!(world.beat("a", 0), Some(vec![]));
    assert!(
        matches!(&world.replies[0], Some(GroupResponse::ShareHeartbeat(Ok(first))) if first.heartbeat_interval_ms < 100)
    );
    world.run_job(1);
    // The member no longer waits for the first response, and does not know that it has missed one.
    assert_eq!([2, 2, 3].map(|epoch| world.beat("a", epoch)), [Some(vec![0]), Some(vec![0]), None]);
    assert!(world.jobs.is_empty() && world.groups.describe_share_group("g").unwrap().blocked_by.is_some());
    world.wait(1_000);
    world.settle();
    assert_eq!((world.beat("a", 3), world.starts("1")), (Some(vec![0, 1]), vec![10, 10]));
}

#[test]
fn repeated_calls_do_not_move_the_start() {
    for fails_over in [false, true] {
        let mut world = World::new();
        world.beat("a", 0);
        world.fails_appends = true;
        world.settle();
        (world.fails_appends, world.log_end) = (false, 20);
        if fails_over {
            world.fail_over();
        } else {
            world.wait(1_000);
        }
        world.settle();
        assert_eq!((world.beat("a", 2), world.starts("1")), (Some(vec![0, 1]), vec![10, 10]));
    }
}

#[test]
fn partitions_and_topics_that_come_later_start_at_their_first_record() {
    let mut world = World::new();
    world.ask(reset(&[3]));
    world.set_topics(&[("t", "1:3")]);
    world.fail_over();
    world.ask(heartbeat("a", 0));
    assert_eq!(world.starts("1"), [3, 10, 0]);
    world.set_topics(&[("t", "2:1")]);
    world.ask(heartbeat("a", 2));
    assert_eq!((world.beat("a", 2), world.starts("2")), (Some(vec![0]), vec![0]));
    assert!(world.groups.describe_share_group("g").unwrap().topics().eq([topic_id("2")]));
}

#[test]
fn a_group_without_members_gets_state_for_added_partitions() {
    for (has_bug, fails_at_first) in [(false, false), (false, true), (true, false)] {
        let mut world = World::new();
        if has_bug {
            world.groups.plant(crate::planted::PlantedBug::PartitionsAddedOnlyForMembers);
        }
        world.ask(reset(&[3, 4]));
        world.fails_appends = fails_at_first;
        world.set_topics(&[("t", "1:3")]);
        world.fails_appends = false;
        world.wait(1_000);
        world.settle();
        assert_eq!(world.starts("1"), if has_bug { vec![3, 4] } else { vec![3, 4, 0] });
    }
}

#[test]
fn a_group_without_members_continues_in_a_topic_that_is_created_again() {
    for (failovers, deletes_offsets) in [(0, false), (2, false), (2, true)] {
        let mut world = World::new();
        world.ask(reset(&[3, 4]));
        if deletes_offsets {
            world.send(delete_offsets());
        }
        world.set_topics(&[]);
        (0..failovers).for_each(|_| world.fail_over());
        world.set_topics(&[("t", "2:3")]);
        world.settle();
        assert_eq!(world.starts("2"), if deletes_offsets { vec![] } else { vec![0; 3] });
        assert_eq!((world.ask(delete()), world.groups.groups().count()), (None, 0));
    }
}

#[test]
fn a_partition_that_is_added_during_a_deletion_gets_no_state() {
    let mut world = World::new();
    world.ask(reset(&[3, 4]));
    let deletion = world.send(delete_offsets());
    world.set_topics(&[("t", "1:3")]);
    world.settle();
    assert_eq!((world.error(deletion), world.starts("1")), (None, vec![]));
}

#[test]
fn late_calls_of_a_deleted_group_do_not_change_its_successor() {
    let mut world = World::new();
    assert_eq!([world.ask(reset(&[1, 1])), world.ask(reset(&[2, 2])), world.ask(delete())], [None; 3]);
    assert_eq!((world.groups.groups().count(), world.starts("1")), (0, vec![]));
    world.fail_over();
    assert_eq!(world.groups.groups().count(), 0);
    let late = std::mem::take(&mut world.calls);
    assert_eq!((world.ask(reset(&[7, 8])), late.len()), (None, 6));
    for call in late {
        assert!(world.call(call).is_err());
    }
    assert_eq!(world.starts("1"), [7, 8]);
}

#[test]
fn lost_state_starts_again_at_the_first_record() {
    let mut world = World::new();
    world.ask(heartbeat("a", 0));
    for expected in [[10, 10], [0, 0]] {
        world.wait(30_000);
        world.ask(heartbeat("a", 2));
        assert_eq!(world.starts("1"), expected);
        world.lose_state();
    }
}

/// The backups of the two coordinators' logs end at different times.
#[test]
fn restored_state_that_is_older_or_newer_than_its_group_never_skips_to_the_log_end() {
    // How far the state's epoch is ahead of the group's, its start (`None` after a deletion), and the resulting start.
    for (ahead, start, expected) in
        [(-1, Some(4), 0), (-1, None, 0), (0, Some(4), 4), (0, None, 0), (1, Some(4), 4), (1, None, 0)]
    {
        let mut world = World::new();
        assert_eq!([world.ask(reset(&[1, 1])), world.ask(reset(&[6, 6]))], [None, None]);
        let first_partition = world.calls.iter().rfind(|call| call.key.partition.partition == 0).unwrap().clone();
        // The state of the second partition stays missing.
        world.lose_state();
        let state_epoch = first_partition.state_epoch + ahead;
        world.call(StateCall { state_epoch, start: start.map(StartAt::Offset), ..first_partition }).unwrap();
        world.fail_over();
        for _ in 0..3 {
            assert_eq!(world.ask(heartbeat("a", 0)), None);
            world.wait(30_000);
            world.settle();
        }
        assert_eq!(world.starts("1"), [expected, 0], "{ahead} epochs ahead with start {start:?}");
        assert_eq!(world.beat("a", 0), Some(vec![0, 1]));
    }
}

#[test]
fn an_interrupted_reset_is_completed_before_members_get_its_partitions() {
    let mut world = World::new();
    world.ask(reset(&[1, 1]));
    let at = world.send(reset(&[5, 6]));
    world.run_job(1);
    assert_eq!((world.replies[at].clone(), world.beat("a", 0)), (None, Some(vec![0])));
    world.fail_over();
    world.settle();
    assert_eq!(world.error(at), Some(GroupError::NotCoordinator));
    assert_eq!((world.beat("a", 2), world.starts("1")), (Some(vec![0, 1]), vec![5, 6]));
}

#[test]
fn a_reset_overtakes_a_running_initialization() {
    let mut world = World::new();
    world.beat("a", 0);
    world.beat("a", -1);
    assert_eq!((world.ask(reset(&[4, 4])), world.starts("1")), (None, vec![4, 4]));
}

#[test]
fn a_reset_that_a_deletion_replaces_is_confirmed_only_when_the_old_state_is_gone() {
    let mut world = World::new();
    world.ask(reset(&[1, 1]));
    let requests = [world.send(reset(&[5, 6])), world.send(delete_offsets())];
    assert_eq!((world.replies[requests[0]].clone(), world.starts("1")), (None, vec![1, 1]));
    world.settle();
    assert_eq!((requests.map(|at| world.error(at)), world.starts("1")), ([None; 2], vec![]));
}

#[test]
fn a_reset_that_is_not_committed_makes_no_calls() {
    let mut world = World::new();
    world.fails_appends = true;
    assert_eq!(world.ask(reset(&[4])), Some(GroupError::CoordinatorNotAvailable));
    assert_eq!((world.calls.len(), world.groups.groups().count()), (0, 0));
}

#[test]
fn members_and_deletions_exclude_each_other() {
    let mut world = World::new();
    assert_eq!(world.ask(delete_offsets()), Some(GroupError::GroupIdNotFound));
    world.ask(heartbeat("a", 0));
    assert_eq!(
        [world.ask(reset(&[0])), world.ask(delete_offsets()), world.ask(delete())],
        [Some(GroupError::NonEmptyGroup); 3]
    );
    world.wait(45_000);
    let deletion = world.send(delete_offsets());
    let others = [world.send(heartbeat("a", 0)), world.send(reset(&[0]))];
    assert_eq!(others.map(|at| world.error(at)), [Some(GroupError::CoordinatorLoadInProgress); 2]);
    world.wait(5_000);
    assert_eq!(world.error(deletion), Some(GroupError::CoordinatorNotAvailable));
    world.fail_over();
    world.settle();
    world.log_end = 20;
    assert_eq!((world.ask(heartbeat("a", 0)), world.starts("1")), (None, vec![20, 20]));
}

#[test]
fn an_unused_group_makes_no_calls_and_stays_as_long_as_its_topics() {
    let mut world = World::new();
    world.ask(reset(&[1]));
    let records = world.journal.len();
    world.fail_over();
    world.wait(10 * world.settings.offsets_retention_ms);
    assert_eq!((world.groups.groups().count(), world.calls.len(), world.journal.len()), (1, 1, records));
    world.set_topics(&[]);
    (0..2).for_each(|_| world.wait(600_000));
    assert_eq!(world.groups.groups().count(), 0);
}

#[test]
fn a_partition_has_all_members_until_the_group_is_large() {
    let mut world = World::new();
    world.set_topics(&[("t", "1:100")]);
    // From 20 members on, a job computes the assignment.
    for size in 1..25_usize {
        world.ask(heartbeat(&size.to_string(), 0));
        let group = world.groups.describe_share_group("g").unwrap();
        let targets: Vec<_> = group.members().map(|one| one.target).collect();
        let loads: BTreeSet<_> =
            group.partitions().iter().map(|one| targets.iter().filter(|target| target.contains(one)).count()).collect();
        assert_eq!(loads, BTreeSet::from([size.min(20)]));
    }
}

#[test]
fn clients_learn_that_the_share_coordinator_is_full_and_an_abandoned_group_backs_off() {
    let (mut world, full) = (World::new(), Some(GroupError::MemoryLimitReached));
    world.is_full = true;
    assert_eq!(world.ask(reset(&[1, 1])), full);
    world.wait(60_000);
    assert_eq!(world.calls.len(), 2);
    assert_eq!([world.ask(heartbeat("a", 0)), world.ask(heartbeat("a", 2))], [None, full]);
    world.is_full = false;
    world.wait(1_000);
    world.settle();
    assert_eq!((world.ask(heartbeat("a", 0)), world.starts("1")), (None, vec![1, 1]));
}

#[test]
fn rejected_calls_are_repeated_only_while_a_member_sends_heartbeats() {
    let calls_within = |world: &mut World, seconds: usize| {
        world.settle();
        let before = world.calls.len();
        for _ in 0..seconds {
            world.wait(1_000);
            world.settle();
        }
        world.calls.len() - before
    };
    let mut world = World::new();
    world.is_full = true;
    assert_eq!(world.ask(heartbeat("a", 0)), None);
    assert!(calls_within(&mut world, 12) > 0);
    assert_eq!(calls_within(&mut world, 5), 0);
    world.fail_over();
    calls_within(&mut world, 1);
    assert_eq!(calls_within(&mut world, 5), 0);
    world.is_full = false;
    assert_eq!(world.ask(heartbeat("a", 2)), None);
    calls_within(&mut world, 1);
    assert_eq!(world.starts("1"), [10, 10]);
}

#[test]
fn a_queue_counts_for_its_creator_until_the_first_worker_joins() {
    let mut world = World::new();
    let steps: [(_, GroupRequest, _); 4] = [
        ("admin", reset(&[1]).into(), "admin"),
        ("other", reset(&[2]).into(), "admin"),
        ("worker", heartbeat("a", 0).into(), "worker"),
        ("other", heartbeat("b", 0).into(), "worker"),
    ];
    for (sender, request, charged) in steps {
        world.account = Account::user(sender);
        assert_eq!(world.ask(request), None);
        world.fail_over();
        world.settle();
        assert_eq!(world.calls.last().unwrap().account.name(), Some(charged));
        assert!(world.settings.memory.used_by(&Account::user(charged)) > 0);
    }
}

#[test]
fn heartbeats_are_checked_against_epochs_and_limits() {
    let mut settings = GroupSettings { memory: MemoryBudget::new(1 << 20), ..GroupSettings::default() };
    settings.share.max_size = 2;
    let mut world = World::with(settings);
    world.set_topics(&[("t", "1:2"), ("large", "2:9998"), ("huge", "3:9999")]);
    let subscribe = |topic: &str| ShareHeartbeat { topic_names: Some(vec![topic.into()]), ..heartbeat("b", 0) };
    for (request, expected) in [
        (heartbeat("a", 2), Some(GroupError::GroupIdNotFound)),
        (ShareHeartbeat { topic_names: None, ..heartbeat("a", 0) }, Some(GroupError::InvalidRequest)),
        (heartbeat("a", 0), None),
        (subscribe("huge"), Some(GroupError::GroupMaxSizeReached)),
        (subscribe("large"), Some(GroupError::MemoryLimitReached)),
        (heartbeat("b", 2), Some(GroupError::UnknownMemberId)),
        (heartbeat("b", 0), None),
        (heartbeat("c", 0), Some(GroupError::GroupMaxSizeReached)),
        (heartbeat("a", 4), Some(GroupError::FencedMemberEpoch)),
        (heartbeat("a", -2), Some(GroupError::InvalidRequest)),
    ] {
        assert_eq!(world.ask(request.clone()), expected, "{request:?}");
    }
    // The first response is lost.
    assert_eq!([2, 2, 4].map(|epoch| Some(world.beat("a", epoch)?.len())), [Some(2), Some(2), None]);
}

#[test]
fn a_group_has_either_committed_offsets_or_share_state() {
    let partitions = vec![PartitionCommit { partition: 0, offset: 1, leader_epoch: -1, metadata: None }];
    let commit = commit_without_member(vec![TopicCommit { topic: "t".into(), topic_id: topic_id("1"), partitions }]);
    let (mut world, refused) = (World::new(), Some(GroupError::GroupIdNotFound));
    assert_eq!(
        [world.ask(commit.clone()), world.ask(heartbeat("a", 0)), world.ask(reset(&[0]))],
        [None, refused, refused]
    );
    assert_eq!([world.ask(delete()), world.ask(reset(&[0])), world.ask(commit)], [None, None, refused]);
}
