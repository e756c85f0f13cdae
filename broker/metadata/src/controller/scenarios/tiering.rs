// SPDX-License-Identifier: Apache-2.0
//! Tiered topics: the switch, the fence for commits, deletion, bucket conflicts and adoption.

mod backups;

use odradek_model::BucketPhase::{Disabled, Tiered};
use odradek_model::TieredPhase::{Active, Backfilling, Starting, Stopping};
use odradek_model::{
    BucketState, LogStart, ObjectEntry, ObjectName, SnapshotName, TIERED_STORAGE_ENABLE, TieredObjects, UPLOADS_PAUSED,
};

use super::*;
use crate::records::ControllerChangeRecord;
use crate::{BrokerSettingsScope, BucketConflict, ConflictReason, MAX_SNAPSHOT_NAMES};

const ENABLE: &str = "remote.storage.enable";

fn with_store() -> Cluster {
    let mut cluster = Cluster::of(3);
    cluster.settings.configured = Arc::new(BTreeMap::from([(TIERED_STORAGE_ENABLE.to_owned(), "true".to_owned())]));
    cluster
}

/// The topic `t`, whose first partition has one object from 0 to 10.
fn with_object() -> Cluster {
    let mut cluster = with_store();
    cluster.topic("t", &[&[1, 2, 3], &[1, 2, 3]], &[(ENABLE, "true"), ("unclean.leader.election.enable", "true")]);
    assert!(cluster.commit(&cluster.uploaded_to(10)));
    cluster
}

impl Cluster {
    fn tiered(&self) -> BucketState {
        **self.image.bucket_state(self.key("t", 0)).expect("has a state")
    }

    /// The current state with one more object.
    fn uploaded_to(&self, end: Offset) -> BucketState {
        let old = self.tiered();
        let name = ObjectName {
            generation: old.generation,
            base: old.tiered_end(),
            end,
            leader_epoch: self.partition("t", 0).leader_epoch,
            id: end as u64,
            previous: old.objects.map_or(0, |objects| objects.head.name.id),
        };
        let head = ObjectEntry { name, ..ObjectEntry::default() };
        let oldest = old.objects.map_or(head, |objects| objects.oldest);
        BucketState { objects: Some(TieredObjects { head, oldest, ..TieredObjects::default() }), ..old }
    }

    fn tiered_command(&self, change: TieredChange) -> AlterTiered {
        let partition = self.partition("t", 0);
        let (broker_id, leader_epoch) = (partition.leader.expect("a leader"), partition.leader_epoch);
        let (partition_epoch, version) = (partition.partition_epoch, self.tiered().version);
        let proposal = TieredProposal { key: self.key("t", 0), leader_epoch, partition_epoch, version, change };
        AlterTiered { broker_id, broker_epoch: self.epoch(broker_id.0), proposals: vec![proposal] }
    }

    fn commit_command(&self, state: &BucketState) -> AlterTiered {
        self.tiered_command(TieredChange::Commit(BucketState { version: state.version + 1, ..*state }))
    }

    fn commit(&mut self, state: &BucketState) -> bool {
        self.takes_effect(self.commit_command(state))
    }

    /// Decides the command, checks that a snapshot keeps the result, and returns whether there were any records.
    fn takes_effect(&mut self, command: impl Into<ControllerCommand>) -> bool {
        let before = self.image.end_offset();
        self.decide(&command.into());
        let image = &self.image;
        let loaded = Image::from_records(image.to_records(), image.end_offset(), 1, 0).expect("loads");
        assert!(loaded.topics().eq(image.topics()) && loaded.deleted_tiered_topics().eq(image.deleted_tiered_topics()));
        assert_eq!(
            (loaded.size(), loaded.bucket(), loaded.uses_tiering()),
            (image.size(), image.bucket(), image.uses_tiering())
        );
        assert_eq!(
            (loaded.cluster_restore(), loaded.topic_restore()),
            (image.cluster_restore(), image.topic_restore())
        );
        image.end_offset() > before
    }

    fn grow_to(&mut self, count: i32) {
        let topics = vec![NewPartitions { topic: "t".into(), count, assignments: None }];
        assert!(self.takes_effect(CreatePartitions { topics, validate_only: false, placement_seed: 0 }));
    }

    fn finds_unknown(&mut self, number: u64, id: u64) -> bool {
        self.takes_effect(AlterBucket::CheckSnapshots { listed: vec![SnapshotName { number, id }], random: number })
    }
}

#[test]
fn a_tiered_topic_needs_a_store_and_must_not_be_compacted() {
    let mut cluster = Cluster::of(1);
    cluster.topic("t", &[&[1]], &[]);
    let error = cluster.alter("t", ENABLE, Some("true")).expect_err("no store").to_string();
    assert!(error.contains("tieredStorage"), "{error}");
    assert!(!cluster.image.uses_tiering() && !cluster.finds_unknown(1, 1));

    let mut cluster = with_object();
    assert!(cluster.alter("t", "cleanup.policy", Some("compact")).is_err());
    cluster.topic("__consumer_offsets", &[&[1]], &[]);
    assert!(cluster.alter("__consumer_offsets", ENABLE, Some("true")).is_err());
}

#[test]
fn each_switch_skips_a_generation_and_keeps_the_log_start() {
    let mut cluster = with_store();
    cluster.topic("t", &[&[1]], &[]);
    let states = |cluster: &Cluster| -> Vec<_> {
        let states = cluster.image.topic("t").expect("exists").bucket_states();
        states.map(|(_, state)| (state.phase, state.generation, state.tiered_end())).collect()
    };
    cluster.alter("t", ENABLE, Some("true")).expect("switched on");
    cluster.alter("t", ENABLE, Some("TRUE")).expect("still on");
    cluster.grow_to(2);
    assert_eq!(states(&cluster), [(Tiered(Starting), 2, 0), (Tiered(Active), 1, 0)]);
    assert!(!cluster.commit(&BucketState { phase: Tiered(Active), ..cluster.uploaded_to(10) }));
    assert!(cluster.commit(&BucketState { phase: Tiered(Active), log_start: LogStart(5), ..cluster.tiered() }));
    assert!(cluster.commit(&cluster.uploaded_to(10)));

    assert!(cluster.alter("t", ENABLE, Some("false")).is_err() && cluster.alter("t", ENABLE, None).is_err());
    cluster.alter("t", "remote.log.delete.on.disable", Some("true")).expect("altered");
    let late = cluster.commit_command(&cluster.uploaded_to(20));
    cluster.alter("t", ENABLE, None).expect("switched off");
    assert!(!cluster.takes_effect(late));
    cluster.grow_to(3);
    assert_eq!(states(&cluster), [(Tiered(Stopping), 4, 5), (Tiered(Stopping), 3, 0)]);
    assert!(!cluster.commit(&BucketState { phase: Tiered(Active), ..cluster.tiered() }));
    assert!(!cluster.commit(&BucketState { phase: Disabled, ..cluster.tiered() }));
    assert!(cluster.commit(&BucketState { phase: Tiered(Backfilling), log_start: LogStart(8), ..cluster.tiered() }));
    cluster.alter("t", ENABLE, Some("true")).expect("switched on");
    assert_eq!(states(&cluster), [(Tiered(Backfilling), 4, 8), (Tiered(Stopping), 3, 0), (Tiered(Starting), 2, 0)]);
    assert!(cluster.commit(&BucketState { phase: Disabled, ..cluster.tiered() }));
    assert_eq!(states(&cluster), [(Tiered(Starting), 6, 8), (Tiered(Stopping), 3, 0), (Tiered(Starting), 2, 0)]);
    cluster.alter("t", ENABLE, None).expect("switched off");
    assert_eq!(states(&cluster), [(Disabled, 8, 8), (Tiered(Stopping), 3, 0), (Disabled, 4, 0)]);
}

#[test]
fn a_reassignment_removes_no_replica_before_a_switch_off_is_complete() {
    let mut cluster = with_object();
    cluster.alter("t", "remote.log.delete.on.disable", Some("true")).expect("altered");
    cluster.alter("t", ENABLE, None).expect("switched off");
    cluster.reassign("t", Some(&[1, 2])).expect("accepted");
    for phase in [Tiered(Backfilling), Disabled] {
        assert_eq!(cluster.partition("t", 0).replicas.len(), 3);
        assert!(cluster.commit(&BucketState { phase, ..cluster.tiered() }));
    }
    assert_eq!(cluster.partition("t", 0).replicas.len(), 2);
}

#[test]
fn a_switch_off_does_not_go_on_if_a_move_was_cancelled_after_the_survey() {
    let mut cluster = with_object();
    cluster.alter("t", "remote.log.delete.on.disable", Some("true")).expect("altered");
    cluster.alter("t", ENABLE, None).expect("switched off");
    for phase in [Tiered(Backfilling), Disabled] {
        cluster.reassign("t", Some(&[1, 2])).expect("accepted");
        let late = cluster.commit_command(&BucketState { phase, ..cluster.tiered() });
        cluster.reassign("t", None).expect("cancelled");
        assert!(!cluster.takes_effect(late));
        assert!(cluster.commit(&BucketState { phase, ..cluster.tiered() }));
    }
}

#[test]
fn a_commit_changes_only_the_state_of_its_partition() {
    let mut cluster = with_object();
    let (key, other) = (cluster.key("t", 0), cluster.key("t", 1));
    cluster.topic("later", &[&[1]], &[]);
    let before = cluster.image.clone();
    let mut command = cluster.commit_command(&cluster.uploaded_to(20));
    command.proposals.extend(cluster.commit_command(&cluster.uploaded_to(30)).proposals);
    assert!(cluster.takes_effect(command));
    assert_eq!(cluster.tiered().tiered_end(), 20, "the second proposal is based on an old version");
    let after = &cluster.image;
    assert!(after.topics_changed_since(&before).contains(&key.topic));
    assert_eq!((after.size(), after.partition(key)), (before.size(), before.partition(key)));
    assert!(Arc::ptr_eq(after.bucket_state(other).unwrap(), before.bucket_state(other).unwrap()));
}

#[test]
fn late_proposals_are_ignored_unless_a_bug_is_planted() {
    for bug in PlantedBug::OF_TIERING.map(Some).into_iter().chain([None]) {
        let mut cluster = with_object();
        cluster.settings.planted.bug = bug;
        let late = cluster.commit_command(&cluster.uploaded_to(20));
        assert!(cluster.commit(&cluster.uploaded_to(30)));
        assert_eq!(cluster.takes_effect(late), bug == Some(PlantedBug::TieredVersionUnchecked));
        let late = cluster.commit_command(&cluster.uploaded_to(40));
        for leader in [2, 1] {
            assert!(cluster.takes_effect(cluster.tiered_command(TieredChange::HandOver(BrokerId(leader)))));
        }
        assert_eq!(cluster.takes_effect(late), bug == Some(PlantedBug::TieredEpochUnchecked));
    }
    let mut cluster = with_object();
    let valid = cluster.commit_command(&cluster.uploaded_to(20));
    assert!(!cluster.takes_effect(AlterTiered { broker_epoch: valid.broker_epoch - 1, ..valid.clone() }));
    assert!(!cluster.takes_effect(AlterTiered { broker_id: BrokerId(2), broker_epoch: cluster.epoch(2), ..valid }));
}

#[test]
fn a_commit_cannot_give_up_records_above_its_log_start() {
    let mut cluster = with_object();
    assert!(cluster.commit(&cluster.tiered().starting_at(LogStart(3))));
    let (old, next) = (cluster.tiered(), cluster.uploaded_to(20));
    let objects = next.objects.unwrap();
    let name = objects.head.name;
    let with_head = |name: ObjectName| BucketState {
        generation: name.generation,
        objects: Some(TieredObjects { head: ObjectEntry { name, ..objects.head }, ..objects }),
        ..next
    };
    for invalid in [
        BucketState { log_start: LogStart(2), ..next },
        BucketState { objects: None, ..old },
        BucketState { version: old.version + 1, ..next },
        BucketState { generation: 2, ..old.starting_at(LogStart(10)) },
        BucketState { phase: Disabled, ..old.starting_at(LogStart(10)) },
        with_head(ObjectName { base: 9, ..name }),
        with_head(ObjectName { base: 0, previous: 0, ..name }),
        with_head(ObjectName { previous: 77, ..name }),
        with_head(ObjectName { leader_epoch: 1, ..name }),
        with_head(ObjectName { generation: 3, ..name }),
    ] {
        assert!(!cluster.commit(&invalid), "{invalid:?}");
    }
    assert!(cluster.commit(&with_head(ObjectName { generation: 2, base: 3, previous: 0, ..name })));
    assert!(cluster.commit(&cluster.tiered().starting_at(LogStart(25))));
}

#[test]
fn the_leadership_moves_only_to_an_in_sync_replica() {
    let mut cluster = with_object();
    cluster.propose("t", &[1, 3]).expect("accepted");
    for to in [-1, 1, 2, 9, 3] {
        assert_eq!(cluster.takes_effect(cluster.tiered_command(TieredChange::HandOver(BrokerId(to)))), to == 3);
    }
    assert_eq!(cluster.show("t"), "1,2,3 | 3 @ 1.2 | 1,3 | ");
}

#[test]
fn a_deleted_topic_stays_in_its_accounts_allowance_until_it_is_forgotten() {
    let mut cluster = with_store();
    let (account, id) = (Account::user("tenant"), TopicId(Uuid::from_u128(99)));
    let settings = vec![(ENABLE.to_owned(), Some("true".to_owned()))];
    let topic = NewTopic { name: "t".into(), id, partitions: 2, replication_factor: 1, assignments: vec![], settings };
    let create = CreateTopics { topics: vec![topic], validate_only: false, placement_seed: 0 };
    let delete = DeleteTopics { topics: vec![TopicReference::Id(id)] };
    let forget = AlterBucket::ForgetTopics(BTreeSet::from([id]));
    for (command, is_recorded) in
        [(ControllerCommand::from(create), true), (delete.into(), true), (forget.into(), false)]
    {
        assert!(cluster.takes_effect(command.for_account(account.clone())));
        assert_eq!(cluster.image.account_totals(&account).size, cluster.image.size());
        assert_eq!((cluster.image.uses_tiering(), cluster.image.size() > 0), (is_recorded, is_recorded));
    }
}

#[test]
fn an_unknown_snapshot_stops_new_heads_but_not_the_log_start() {
    let mut cluster = with_object();
    for number in 1..=MAX_SNAPSHOT_NAMES as u64 + 1 {
        assert!(cluster.takes_effect(AlterBucket::NameSnapshot(SnapshotName { number, id: 1 })));
    }
    assert!(!cluster.takes_effect(AlterBucket::NameSnapshot(SnapshotName { number: 2, id: 2 })));
    assert!(!cluster.finds_unknown(1, 2), "older than all names");
    assert!(!cluster.finds_unknown(2, 1));
    assert!(cluster.finds_unknown(2, 2) && cluster.finds_unknown(50, 2) && !cluster.finds_unknown(40, 2));
    assert_eq!(
        cluster.image.bucket_conflict(),
        Some(BucketConflict { id: 2, reason: ConflictReason::UnknownSnapshot })
    );
    assert!(!cluster.commit(&cluster.uploaded_to(20)));
    assert!(cluster.commit(&cluster.uploaded_to(20).starting_at(LogStart(4))));
    assert_eq!((cluster.tiered().log_start, cluster.tiered().tiered_end()), (LogStart(4), 10));

    assert!(!cluster.takes_effect(AlterBucket::EndConflict { conflict_id: 3, adopted_through: 50 }));
    assert!(cluster.takes_effect(AlterBucket::EndConflict { conflict_id: 2, adopted_through: 50 }));
    assert!(cluster.image.next_producer_id() >= 2 << 40);
    assert!(!cluster.finds_unknown(50, 2) && cluster.commit(&cluster.uploaded_to(20)));
    assert!(cluster.finds_unknown(51, 2), "the other cluster is still running");
}

#[test]
fn a_pause_of_the_uploads_keeps_a_bucket_unused_but_stops_none_that_is_in_use() {
    let mut cluster = with_store();
    cluster.topic("t", &[&[1, 2, 3]], &[(ENABLE, "true")]);
    let set_pause = |cluster: &mut Cluster, value: Option<&str>| {
        let record = BrokerSettingsScope::Operator.record(UPLOADS_PAUSED, value.map(str::to_owned));
        cluster.apply(&[record.into()]).expect("the invariants hold");
    };
    let snapshot = |number| AlterBucket::NameSnapshot(SnapshotName { number, id: 1 });
    set_pause(&mut cluster, Some("true"));
    assert!(!cluster.takes_effect(snapshot(1)) && !cluster.commit(&cluster.uploaded_to(10)));
    set_pause(&mut cluster, None);
    assert!(cluster.takes_effect(snapshot(1)));
    set_pause(&mut cluster, Some("true"));
    assert!(cluster.takes_effect(snapshot(2)) && cluster.commit(&cluster.uploaded_to(10)));
}

#[test]
fn producer_ids_jump_when_a_conflict_begins_and_pass_those_of_the_unknown_snapshot() {
    let mut cluster = with_object();
    assert!(!cluster.image.has_skipped_producer_id(0));
    assert!(cluster.takes_effect(cluster.tiered_command(TieredChange::Conflict { id: 7 })));
    assert!(cluster.image.has_skipped_producer_id(0));

    let mut cluster = with_object();
    assert!(cluster.finds_unknown(2, 2) && cluster.finds_unknown(3, 2));
    assert_eq!(cluster.image.next_producer_id() >> 40, 1);
    for (used, jumps) in [(1_000, false), (5 << 40, true), (5 << 40, false), (i64::MAX, false)] {
        assert_eq!(cluster.takes_effect(AlterBucket::SkipProducerIds { used }), jumps, "{used}");
    }
    assert_eq!(cluster.image.next_producer_id() >> 40, 6);
}

#[test]
fn an_adoption_skips_the_lost_leader_epochs_once() {
    let mut cluster = with_object();
    let (key, objects) = (cluster.key("t", 0), cluster.uploaded_to(20).objects);
    let adopt = |conflict_id, generation, highest_epoch| AlterBucket::Adopt {
        conflict_id,
        partition: Box::new(AdoptedPartition {
            key,
            generation,
            log_start: LogStart(4),
            objects,
            is_chain_deleted: false,
            highest_epoch,
        }),
    };
    assert!(!cluster.takes_effect(cluster.tiered_command(TieredChange::Conflict { id: 0 })));
    assert!(cluster.takes_effect(cluster.tiered_command(TieredChange::Conflict { id: 7 })));
    for rejected in [adopt(8, 1, 5), adopt(7, 2, 5), adopt(7, 1, i32::MAX)] {
        assert!(!cluster.takes_effect(rejected));
    }
    assert!(cluster.takes_effect(adopt(7, 1, 5)));
    assert!(!cluster.takes_effect(adopt(7, 1, 5)));
    let (state, partition) = (cluster.tiered(), cluster.partition("t", 0));
    assert_eq!((state.log_start, state.tiered_end(), state.objects.unwrap().is_adopted), (LogStart(4), 20, true));
    assert_eq!([partition.leader_epoch, partition.unclean_epoch], [5 + (1 << 20); 2]);
}

#[test]
fn each_exclusion_of_voters_causes_a_conflict_in_a_cluster_with_tiered_topics() {
    let exclude = |cluster: &mut Cluster, incarnation: &str| {
        let (incarnation, excluded_voters) = (incarnation.to_owned(), vec!["2:x".to_owned()]);
        let record = ControllerChangeRecord { controller_epoch: 2, broker_id: 1, incarnation, excluded_voters };
        cluster.apply(&[record.into()]).expect("a valid record");
        cluster.image.bucket_conflict()
    };
    assert_eq!(exclude(&mut with_store(), "a"), None);
    let mut cluster = with_object();
    let first = exclude(&mut cluster, "a").expect("a conflict");
    assert_eq!(first.reason, ConflictReason::VotersExcluded);
    assert_ne!(exclude(&mut cluster, "b").expect("a conflict").id, first.id);
}

#[test]
fn a_leader_cannot_repeat_a_conflict_that_has_ended() {
    let mut cluster = with_object();
    let propose = |cluster: &Cluster| {
        cluster.tiered_command(TieredChange::Conflict { id: BucketConflict::proposed_id(7, &cluster.image) })
    };
    let late = propose(&cluster);
    assert!(cluster.takes_effect(propose(&cluster)));
    let conflict_id = cluster.image.bucket_conflict().unwrap().id;
    assert!(cluster.takes_effect(AlterBucket::EndConflict { conflict_id, adopted_through: 0 }));
    assert!(!cluster.takes_effect(late));
    assert!(cluster.takes_effect(propose(&cluster)));
}
