// SPDX-License-Identifier: Apache-2.0
//! Tests of committed offsets while a cluster is restored from a backup.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::{
    AppendError, ClusterMetadata, CoordinatorMachine, JournalRecord, MemoryBudget, RequestToken,
};
use odradek_model::{Account, MonotonicTime, Offset, TopicId};

use super::consumer_script::{heartbeat, topic_id};
use crate::records::{
    CommittedOffset, GroupValue, MemberValue, decode_offset_value, encode_group_value, encode_offset_value, group_key,
    offset_key,
};
use crate::{
    GroupCoordinator, GroupEffect, GroupError, GroupRequest, GroupResponse, GroupSettings, LowerRestoredOffsets,
};

const NOW: MonotonicTime = MonotonicTime(0);

/// The topic `t`, whose restored partitions all end at offset 100.
#[derive(Debug)]
struct RestoredTopic {
    is_restoring: bool,
    is_paused: bool,
}

impl ClusterMetadata for RestoredTopic {
    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        (name != "unknown").then(|| (topic_id("1"), 1_000))
    }

    fn topic_name(&self, _: TopicId) -> Option<&str> {
        Some("t")
    }

    fn topic_names<'a>(&'a self, _: &'a str) -> Box<dyn Iterator<Item = &'a str> + 'a> {
        Box::new(std::iter::empty())
    }

    fn group_config(&self, _: &str, _: &str) -> Option<&str> {
        None
    }

    fn is_restoring(&self) -> bool {
        self.is_restoring
    }

    fn is_retention_paused(&self) -> bool {
        self.is_paused
    }

    fn restored_offsets_retention_ms(&self) -> Option<i64> {
        Some(3 * GroupSettings::default().offsets_retention_ms)
    }

    fn restored_end(&self, _: &str, _: i32) -> Offset {
        100
    }
}

fn committed(offset: Offset, leader_epoch: i32) -> CommittedOffset {
    let metadata = "m".repeat(4_000).into();
    CommittedOffset {
        offset,
        leader_epoch,
        metadata,
        commit_timestamp: 5,
        expire_timestamp: None,
        topic_id: topic_id("1"),
        mirror_mark: None,
    }
}

/// A coordinator without free memory that has loaded these offsets, one for each partition.
fn load(offsets: &[Offset], is_restoring: bool) -> GroupCoordinator {
    let mut groups =
        GroupCoordinator::new(GroupSettings { memory: MemoryBudget::new(1_000), ..GroupSettings::default() });
    for (partition, offset) in (0..).zip(offsets) {
        let value = encode_offset_value(&committed(*offset, 7));
        groups.replay(None, &offset_key("g", "t", partition), Some(&value[..])).unwrap();
    }
    groups.loaded(NOW, 0);
    groups.set_metadata(Arc::new(RestoredTopic { is_restoring, is_paused: false }), None);
    groups
}

fn stored(groups: &GroupCoordinator) -> Vec<CommittedOffset> {
    groups.committed_records().into_iter().map(|record| decode_offset_value(&record.value.unwrap()).unwrap()).collect()
}

/// Sends overlapping requests, and lets the first `failures` appends fail. Returns the errors of the responses, and the
/// number of appends.
fn lower(groups: &mut GroupCoordinator, requests: u64, failures: usize) -> (Vec<Option<GroupError>>, usize) {
    let mut effects: VecDeque<_> = (0..requests)
        .flat_map(|token| groups.handle(RequestToken(token), LowerRestoredOffsets.into(), NOW, 0))
        .collect();
    let (mut errors, mut appends) = (Vec::new(), 0);
    while let Some(effect) = effects.pop_front() {
        match effect {
            GroupEffect::Append { token, .. } => {
                let outcome = if appends < failures { Err(AppendError::NotEnoughReplicas) } else { Ok(()) };
                appends += 1;
                effects.extend(groups.appended(token, outcome, NOW, 0));
            }
            GroupEffect::Reply { response: GroupResponse::LowerOffsets(error), .. } => {
                assert!(
                    error.is_some() || stored(groups).iter().all(|one| one.offset <= 100),
                    "success comes too early"
                );
                errors.push(error);
            }
            other => panic!("{other:?}"),
        }
    }
    (errors, appends)
}

#[test]
fn only_offsets_above_the_restored_end_are_lowered() {
    let mut groups = load(&[99, 100, 101], true);
    assert_eq!(lower(&mut groups, 1, 0), (vec![None], 1));
    assert_eq!(stored(&groups), [committed(99, 7), committed(100, 7), committed(100, -1)]);
    assert_eq!(lower(&mut groups, 1, 0), (vec![None], 0));
}

#[test]
fn many_offsets_are_lowered_in_several_batches() {
    assert_eq!(lower(&mut load(&[120; 600], true), 2, 0), (vec![None, None], 3));
}

#[test]
fn a_repeated_request_does_not_rely_on_an_append_that_fails() {
    let error = GroupError::from(AppendError::NotEnoughReplicas);
    assert_eq!(lower(&mut load(&[120], true), 2, 1), (vec![Some(error), None], 2));
}

#[test]
fn no_offset_is_lowered_during_the_load_or_after_the_restore() {
    let mut loading = GroupCoordinator::new(GroupSettings::default());
    assert_eq!(lower(&mut loading, 1, 0), (vec![Some(GroupError::CoordinatorLoadInProgress)], 0));
    assert_eq!(lower(&mut load(&[120], false), 1, 0), (vec![Some(GroupError::CoordinatorNotAvailable)], 0));
}

#[test]
fn the_retention_of_the_source_applies_unless_the_broker_sets_its_own() {
    for is_configured in [false, true] {
        let (mut groups, late) = (load(&[10], false), 2 * GroupSettings::default().offsets_retention_ms);
        groups.settings.is_offsets_retention_configured = is_configured;
        groups.tick(MonotonicTime(late), late);
        assert_eq!(groups.offset_count(), usize::from(!is_configured));
    }
}

#[test]
fn offsets_expire_only_after_the_restore_and_the_pause_of_retention() {
    let (mut groups, late) = (load(&[10], true), 4 * GroupSettings::default().offsets_retention_ms);
    groups.tick(MonotonicTime(late), late);
    assert_eq!(groups.offset_count(), 1);
    for (is_paused, time, left) in [(true, 2 * late, 1), (false, 3 * late, 0)] {
        groups.set_metadata(Arc::new(RestoredTopic { is_restoring: false, is_paused }), None);
        groups.tick(MonotonicTime(time), time);
        assert_eq!(groups.offset_count(), left);
    }
}

/// Long after the commits of [`committed`] would have expired.
const RESTORED_AT: i64 = 100 * 86_400_000;

fn replayed(log: &[JournalRecord], is_restoring: bool) -> GroupCoordinator {
    let mut groups = GroupCoordinator::new(GroupSettings::default());
    for record in log {
        groups.replay(None, &record.key, record.value.as_deref()).unwrap();
    }
    groups.loaded(NOW, RESTORED_AT);
    for effect in groups.set_metadata(Arc::new(RestoredTopic { is_restoring, is_paused: false }), None) {
        let GroupEffect::Append { token, .. } = effect else { panic!("{effect:?}") };
        assert!(groups.appended(token, Ok(()), NOW, RESTORED_AT).is_empty());
    }
    groups
}

/// Handles a request, and adds its records to `log`. Without a log, the appends fail.
fn run(
    groups: &mut GroupCoordinator,
    request: GroupRequest,
    mut log: Option<&mut Vec<JournalRecord>>,
    wall_ms: i64,
) -> GroupResponse {
    let mut effects = VecDeque::from(groups.handle(RequestToken(0), request, NOW, wall_ms));
    loop {
        match effects.pop_front().expect("a response") {
            GroupEffect::Append { token, records, .. } => {
                let outcome = log.as_mut().map(|log| log.extend(records)).ok_or(AppendError::NotEnoughReplicas);
                effects.extend(groups.appended(token, outcome, NOW, wall_ms));
            }
            GroupEffect::Reply { response, .. } => return response,
            other => panic!("{other:?}"),
        }
    }
}

/// The records of the classic group `classic` and of the consumer group `g`, each with one static member and one offset.
fn groups_with_members() -> Vec<JournalRecord> {
    let member = MemberValue {
        member_id: "m".into(),
        group_instance_id: Some("static".into()),
        client_id: "c".into(),
        client_host: "/h".into(),
        rebalance_timeout_ms: 1_800_000,
        session_timeout_ms: 1_800_000,
        subscription: Bytes::new(),
        assignment: Bytes::new(),
    };
    let classic = GroupValue {
        protocol_type: "consumer".into(),
        generation: 3,
        protocol: Some("range".into()),
        leader: Some("m".into()),
        state_timestamp: 5,
        members: vec![member],
    };
    let mut log = Vec::new();
    let join = heartbeat(&BTreeMap::from([("member", "m"), ("instance", "static"), ("topics", "")]));
    run(&mut replayed(&[], false), join.into(), Some(&mut log), 5);
    log.push(JournalRecord { key: group_key("classic"), value: Some(encode_group_value(&classic, &Account::COMMON)) });
    for group in ["classic", "g"] {
        log.push(JournalRecord { key: offset_key(group, "t", 0), value: Some(encode_offset_value(&committed(10, 7))) });
    }
    log
}

fn sizes(groups: &GroupCoordinator) -> Vec<usize> {
    groups.groups.values().map(crate::group::Group::size).collect()
}

#[test]
fn restored_groups_lose_their_members_durably_and_keep_their_offsets() {
    let mut log = groups_with_members();
    let mut groups = replayed(&log, true);
    assert_eq!(sizes(&groups), [1, 1]);
    let response = run(&mut groups, LowerRestoredOffsets.into(), Some(&mut log), RESTORED_AT);
    assert!(matches!(response, GroupResponse::LowerOffsets(None)), "{response:?}");
    groups.check();
    assert_eq!(sizes(&groups), [0, 0]);

    let mut groups = replayed(&log, false);
    let retention_ms = GroupSettings::default().offsets_retention_ms;
    groups.tick(MonotonicTime(retention_ms - 1), RESTORED_AT + retention_ms - 1);
    assert_eq!((sizes(&groups), groups.offset_count()), (vec![0, 0], 2));
}

#[test]
fn restored_streams_and_share_groups_have_no_members() {
    let streams = super::streams_script::heartbeat(&BTreeMap::from([("member", "m"), ("instance", "static")]));
    let share =
        crate::ShareHeartbeat { topic_names: Some(vec!["unknown".into()]), ..super::share_groups::heartbeat("m", 0) };
    for join in [GroupRequest::from(streams), share.into()] {
        let mut log = Vec::new();
        run(&mut replayed(&[], false), join, Some(&mut log), 5);
        let mut groups = replayed(&log, true);
        assert_eq!(sizes(&groups), [1]);
        let response = run(&mut groups, LowerRestoredOffsets.into(), Some(&mut log), RESTORED_AT);
        assert!(matches!(response, GroupResponse::LowerOffsets(None)), "{response:?}");
        groups.check();
        assert_eq!((sizes(&groups), sizes(&replayed(&log, false))), (vec![0], vec![0]));
    }
}

#[test]
fn a_failed_removal_of_classic_members_is_repeated() {
    let mut log = groups_with_members();
    log.retain(|record| record.key == group_key("classic"));
    let mut groups = replayed(&log, true);
    let response = run(&mut groups, LowerRestoredOffsets.into(), None, RESTORED_AT);
    assert!(matches!(response, GroupResponse::LowerOffsets(Some(_))), "{response:?}");
    run(&mut groups, LowerRestoredOffsets.into(), Some(&mut log), RESTORED_AT);
    assert_eq!(sizes(&replayed(&log, false)), [0]);
}
