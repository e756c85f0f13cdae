// SPDX-License-Identifier: Apache-2.0
//! Tests of the offsets that a mirror copies into the group `g`.

use std::collections::BTreeMap;

use bytes::Bytes;
use odradek_coordinator::TopicMirror;
use odradek_model::{MirrorId, Offset, ProducerIdAndEpoch, TopicIdPartition, TransactionVersion, mirror_account};
use odradek_records::TransactionMarker;
use uuid::Uuid;

use super::consumer_script::{self, Topics, topic_id};
use super::share_groups::{World, commit_without_member, heartbeat};
use super::streams_script;
use crate::{
    ChangeShareOffsets, CopyOffsets, DeleteGroup, FetchedOffset, GroupError, GroupRequest, GroupResponse,
    GroupSettings, GroupType, JoinGroup, OffsetCommit, OffsetFetch, OffsetsChange, PartitionCommit, PlantedBug,
    Protocol, TopicCommit, TxnOffsetCommit,
};

const MIRROR: TopicMirror<'static> =
    TopicMirror { id: MirrorId(Uuid::from_u128(7)), source_cluster_id: "source", is_copying: true };
/// The same mirror after it was deleted and created again.
const RECREATED: TopicMirror<'static> = TopicMirror { id: MirrorId(Uuid::from_u128(8)), ..MIRROR };
const USED_HERE: Option<GroupError> = Some(GroupError::NonEmptyGroup);
const NOT_COPYING: Option<GroupError> = Some(GroupError::InvalidRequest);

impl World {
    fn mirrored() -> Self {
        let mut world = Self::new();
        world.set_mirror(Some(MIRROR));
        world
    }

    fn set_mirror(&mut self, mirror: Option<TopicMirror<'static>>) {
        self.set_metadata(Topics::parse(&BTreeMap::from([("t", "1:2")])).with_mirror("1", mirror));
    }

    fn fetch(&mut self) -> Vec<FetchedOffset> {
        let at = self.send(OffsetFetch { group_id: "g".into(), member: None, topics: None, require_stable: false });
        let Some(GroupResponse::Fetch(response)) = self.replies[at].clone() else { panic!("no offsets") };
        response.topics.into_iter().flat_map(|topic| topic.partitions).collect()
    }

    fn offsets(&mut self) -> Vec<Offset> {
        self.fetch().iter().map(|one| one.offset).collect()
    }

    fn let_worker_come_and_go(&mut self) {
        assert_eq!([self.ask(heartbeat("a", 0)), self.ask(heartbeat("a", -1))], [None, None]);
    }
}

/// The offsets of the first partitions of `t`.
fn topics(offsets: &[Offset]) -> Vec<TopicCommit> {
    let commit =
        |(partition, &offset)| PartitionCommit { partition, offset, leader_epoch: 9, metadata: Some("m".into()) };
    vec![TopicCommit {
        topic: "t".into(),
        topic_id: topic_id("1"),
        partitions: (0..).zip(offsets).map(commit).collect(),
    }]
}

fn copy(offsets: &[Offset]) -> CopyOffsets {
    CopyOffsets { group_id: "g".into(), mirror_id: MIRROR.id, topics: topics(offsets) }
}

fn commit(offsets: &[Offset]) -> OffsetCommit {
    commit_without_member(topics(offsets))
}

fn copy_starts(offsets: &[Offset]) -> ChangeShareOffsets {
    let start = |(partition, &offset)| (TopicIdPartition { topic: topic_id("1"), partition }, offset);
    let starts = (0..).zip(offsets).map(start).collect();
    ChangeShareOffsets { group_id: "g".into(), change: OffsetsChange::Copy { mirror_id: MIRROR.id, starts } }
}

#[test]
fn a_copy_creates_an_empty_classic_group_of_the_mirrors_account() {
    let mut world = World::mirrored();
    world.account = mirror_account("old");
    let mut request = copy(&[5, 6]);
    request.topics[0].partitions[1].metadata = Some("m".repeat(100_000).into());
    assert_eq!(world.ask(request), None);
    world.fail_over();
    let fetched = world.fetch();
    let fetched: Vec<_> = fetched.iter().map(|one| (one.offset, one.leader_epoch, &*one.metadata)).collect();
    assert_eq!(fetched, [(5, -1, "m"), (6, -1, "")]);
    assert_eq!(world.groups.group_type("g"), Some(GroupType::Classic));
    assert_eq!(*world.groups.accounts.of_group("g"), mirror_account("old"));
}

#[test]
fn only_changed_offsets_are_written_and_they_may_fall() {
    let mut world = World::mirrored();
    world.fails_appends = true;
    assert_eq!(world.ask(copy(&[5, 6])), Some(GroupError::CoordinatorNotAvailable));
    world.fails_appends = false;
    assert_eq!(world.ask(copy(&[5, 6])), None);
    world.fail_over();
    world.wait(1_000);
    assert_eq!((world.ask(copy(&[5, 6])), world.journal.len()), (None, 2));
    assert_eq!((world.ask(copy(&[5, 2])), world.journal.len()), (None, 3));
    assert_eq!(world.offsets(), [5, 2]);
}

#[test]
fn a_copy_changes_nothing_unless_its_mirror_is_copying_the_topic() {
    for mirror in [None, Some(RECREATED), Some(TopicMirror { is_copying: false, ..MIRROR })] {
        let mut world = World::new();
        world.set_mirror(mirror);
        assert_eq!([world.ask(copy(&[5])), world.ask(copy_starts(&[5]))], [NOT_COPYING; 2]);
        assert!(world.journal.is_empty() && world.groups.group_type("g").is_none());
    }
}

/// The offsets after a client has committed the first partition, and two mirrors have tried to copy both.
fn copy_after_commit(request: OffsetCommit, bug: Option<PlantedBug>) -> Vec<Offset> {
    let mut world = World::mirrored();
    assert_eq!([world.ask(copy(&[5, 6])), world.ask(request)], [None, None]);
    world.fail_over();
    if let Some(bug) = bug {
        world.groups.plant(bug);
    }
    let first = world.ask(copy(&[7, 8]));
    world.set_mirror(Some(RECREATED));
    let second = world.ask(CopyOffsets { mirror_id: RECREATED.id, ..copy(&[9, 10]) });
    assert!(bug.is_some() || [first, second] == [USED_HERE; 2]);
    world.offsets()
}

#[test]
fn a_copy_keeps_what_a_client_has_committed_here() {
    assert_eq!(copy_after_commit(commit(&[3]), None), [3, 10]);
    assert_eq!(copy_after_commit(OffsetCommit { retention_time_ms: 60_000, ..commit(&[3]) }, None), [3, 10]);
}

#[test]
fn a_copy_that_overwrites_a_client_is_found() {
    assert_eq!(copy_after_commit(commit(&[3]), Some(PlantedBug::CopyOverwritesClient)), [9, 10]);
}

#[test]
fn a_copy_replaces_commits_from_before_the_mirror_and_those_of_a_deleted_group() {
    for earlier in [None, Some(TopicMirror { source_cluster_id: "another", ..RECREATED })] {
        let mut world = World::new();
        world.set_mirror(earlier);
        world.ask(commit(&[3]));
        world.set_mirror(Some(MIRROR));
        assert_eq!((world.ask(copy(&[5])), world.offsets()), (None, vec![5]));
        world.ask(commit(&[3]));
        world.ask(DeleteGroup { group_id: "g".into() });
        assert_eq!((world.ask(copy(&[6])), world.offsets()), (None, vec![6]));
    }
}

#[test]
fn a_copy_keeps_the_offsets_of_a_local_transaction_unless_it_aborts() {
    for (is_commit, expected) in [(true, (USED_HERE, vec![3])), (false, (None, vec![7]))] {
        let (mut world, producer) = (World::mirrored(), ProducerIdAndEpoch { id: 1, epoch: 0 });
        world.ask(copy(&[5]));
        world.ask(TxnOffsetCommit {
            producer,
            group_id: "g".into(),
            generation_id: -1,
            member_id: "".into(),
            group_instance_id: None,
            knows_group_id_not_found: true,
            topics: topics(&[3]),
        });
        assert_eq!((world.ask(copy(&[6])), world.offsets()), (USED_HERE, vec![5]));
        world.ask(TransactionMarker { producer, coordinator_epoch: 0, is_commit, version: TransactionVersion::V1 });
        assert_eq!((world.ask(copy(&[7])), world.offsets()), expected);
    }
}

#[test]
fn members_of_each_protocol_join_a_copied_group_and_stop_the_copy() {
    let classic = JoinGroup {
        group_id: "g".into(),
        member_id: "".into(),
        group_instance_id: None,
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata: Bytes::new() }],
        client_id: "c".into(),
        client_host: "h".into(),
        requires_known_member_id: false,
        supports_skipping_assignment: false,
        new_member_suffix: "1".into(),
    };
    let member = BTreeMap::from([("member", "a")]);
    for (join, group_type) in [
        (GroupRequest::from(classic), GroupType::Classic),
        (consumer_script::heartbeat(&member).into(), GroupType::Consumer),
        (streams_script::heartbeat(&member).into(), GroupType::Streams),
    ] {
        let mut world = World::mirrored();
        world.account = mirror_account("old");
        world.ask(copy(&[5]));
        world.fail_over();
        let joined = world.send(join);
        // The initial delay of a classic group's rebalance.
        world.wait(5_000);
        assert_eq!((world.error(joined), world.groups.group_type("g")), (None, Some(group_type)));
        assert_eq!((world.ask(copy(&[6])), world.offsets()), (USED_HERE, vec![5]));
    }
}

#[test]
fn offsets_expire_only_after_a_full_retention_without_the_mirror() {
    let retention_ms = GroupSettings::default().offsets_retention_ms;
    let mut world = World::mirrored();
    world.ask(copy(&[5]));
    world.wait(3 * retention_ms);
    world.set_mirror(None);
    for _ in 0..2 {
        world.fail_over();
        world.wait(retention_ms / 2);
        assert_eq!(world.offsets(), [5]);
    }
    world.wait(retention_ms);
    assert!(world.offsets().is_empty());
}

#[test]
fn only_changed_starts_of_a_share_group_are_reset() {
    let mut world = World::mirrored();
    assert_eq!((world.ask(copy_starts(&[3, 4])), world.starts("1")), (None, vec![3, 4]));
    let records = world.journal.len();
    assert_eq!((world.ask(copy_starts(&[3, 4])), world.journal.len(), world.calls.len()), (None, records, 2));
    assert_eq!((world.ask(copy_starts(&[3, 1])), world.starts("1"), world.calls.len()), (None, vec![3, 1], 3));

    world.fails_appends = true;
    assert!(world.ask(copy_starts(&[5, 1])).is_some());
    world.fails_appends = false;
    world.wait(1_000);
    assert_eq!((world.ask(copy_starts(&[5, 1])), world.starts("1")), (None, vec![5, 1]));
    assert_eq!(world.ask(copy(&[5])), Some(GroupError::GroupIdNotFound));
}

#[test]
fn a_share_group_is_copied_until_a_worker_joins_it_here() {
    let mut world = World::mirrored();
    world.ask(copy_starts(&[3, 4]));
    world.ask(heartbeat("a", 0));
    assert_eq!(world.ask(copy_starts(&[5, 6])), USED_HERE);
    world.ask(heartbeat("a", -1));
    world.fail_over();
    assert_eq!((world.ask(copy_starts(&[5, 6])), world.starts("1")), (USED_HERE, vec![3, 4]));
}

#[test]
fn a_share_group_whose_workers_left_before_the_mirror_is_copied() {
    let mut world = World::mirrored();
    world.let_worker_come_and_go();
    world.set_mirror(None);
    world.let_worker_come_and_go();
    world.set_mirror(Some(MIRROR));
    assert_eq!((world.ask(copy_starts(&[5, 6])), world.starts("1")), (None, vec![5, 6]));
}
