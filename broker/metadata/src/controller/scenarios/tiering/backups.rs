// SPDX-License-Identifier: Apache-2.0
//! Backups, the restore of a cluster, and the restore and the purge of deleted topics.

mod mirrors;

use odradek_model::BackupPhase::{Restoring, Uploading};
use odradek_model::BucketPhase::Backup;
use odradek_model::{OFFSETS_TOPIC, PARTITION_EPOCH_JUMP, PURGE_TOPIC, RESTORE_TOPIC, TRANSACTIONS_TOPIC, TopicName};

use super::*;
use crate::records::{DeletedTieredTopicRecord, KeptTopicRecord, PartitionRecord, RecordBody, TopicRecord};
use crate::{OriginalTopic, RestoreOrigin, RestoreStage, TENANT_OPTION, begin_restore};

const ON: AlterBackup = AlterBackup::Switch { is_enabled: true };
const OFF: AlterBackup = AlterBackup::Switch { is_enabled: false };
const PLAN: SnapshotName = SnapshotName { number: 1, id: 7 };
const NEW_ID: TopicId = TopicId(Uuid::from_u128(0xabcd));

/// The topic `t`, whose first partition has a backup from 0 to 10. The backup of its second partition is empty.
fn with_backup() -> Cluster {
    let mut cluster = with_store();
    let settings = [("retention.ms", "5"), ("leader.replication.throttled.replicas", "0:1")];
    cluster.topic("t", &[&[1, 2, 3], &[1, 2, 3]], &settings);
    assert!(cluster.takes_effect(ON) && cluster.commit(&cluster.uploaded_to(10)));
    cluster
}

/// The cluster of [`with_backup`] after the deletion of `t`, whose id is returned too, and the request for its restore.
fn with_topic_restore() -> (Cluster, TopicId) {
    let mut cluster = with_backup();
    let deleted = cluster.delete_topic();
    cluster.request_restore("t t", NEW_ID).expect("the topic is kept");
    (cluster, deleted)
}

fn with_one_broker(max_replicas: u32, max_metadata_bytes: u32) -> Cluster {
    let mut cluster = Cluster::empty();
    let capacity = BrokerCapacity { max_replicas, max_metadata_bytes };
    cluster.register(&RegisterBroker { capacity, ..start_of(1) }).expect("registers");
    cluster.set(1, BrokerState::Unfenced);
    cluster
}

fn load_command(source: &Cluster, plan: SnapshotName) -> AlterBackup {
    AlterBackup::Load { plan, records: RestoreRecords::new(&source.image).expect("a valid plan"), placement_seed: 0 }
}

fn choose_command(snapshot: u64, original: &OriginalTopic) -> AlterBackup {
    AlterBackup::ChooseSnapshot { id: NEW_ID, snapshot, recovery_point_ms: 40, original: original.clone() }
}

fn copied_command(original: OriginalTopic) -> AlterBackup {
    let states = original.content.states.clone();
    AlterBackup::CreateTopic { id: NEW_ID, original, states, losses: Vec::new(), placement_seed: 0 }
}

impl Cluster {
    fn alter_backup(&mut self, command: AlterBackup) -> Result<CommandProgress, String> {
        typed_reply::<AlterBackup>(self.decide(&command.into()))
    }

    fn unprotected(&self) -> Vec<&str> {
        self.image.unprotected_topics().map(TopicName::as_str).collect()
    }

    fn begin_loading(&mut self) {
        self.apply(&[begin_restore()]).expect("a valid record");
        assert!(self.image.is_restoring() && self.image.uses_tiering());
        let origin = RestoreOrigin { losses: vec!["ä".repeat(600); 11], ..RestoreOrigin::default() };
        assert!(self.takes_effect(AlterBackup::Plan { plan: PLAN, origin }));
    }

    fn load_all(&mut self, source: &Self) {
        self.begin_loading();
        while self.takes_effect(load_command(source, PLAN)) {}
        assert!(self.image.awaits_downloads());
    }

    /// Names the first partition of `t` twice, which must do no harm.
    fn downloaded_by(&self, brokers: &[i32]) -> AlterBackup {
        let brokers = brokers.iter().map(|id| (BrokerId(*id), self.epoch(*id))).collect();
        AlterBackup::Downloaded(vec![DownloadedPartition { key: self.key("t", 0), brokers }; 2])
    }

    fn delete_topic(&mut self) -> TopicId {
        let id = self.key("t", 0).topic;
        assert!(self.takes_effect(DeleteTopics { topics: vec![TopicReference::Id(id)] }));
        id
    }

    fn is_kept(&self, id: TopicId) -> bool {
        self.image.deleted_tiered_topic(id).expect("recorded as deleted").kept.is_some()
    }

    fn set_for_all(&mut self, name: &str, value: &str) -> Result<(), AlterSettingsError> {
        self.alter_resource(SettingsResource::Broker(BrokerSettingsScope::AllBrokers), name, Some(value))
    }

    fn request_restore(&mut self, names: &str, id: TopicId) -> Result<(), AlterSettingsError> {
        self.set_for_all(RESTORE_TOPIC, &format!("{names} {}", id.0.simple()))
    }

    fn create_command(&self, deleted: TopicId) -> AlterBackup {
        copied_command(OriginalTopic::kept(&self.image, deleted).expect("kept"))
    }

    /// Whether the controller accepts this request of the user, which the broker has marked as a tenant's. An empty name stands
    /// for a client without authentication.
    fn accepts_from_tenant(&mut self, user: &str, request: &str) -> bool {
        let resources = vec![ResourceChanges {
            resource: SettingsResource::Broker(BrokerSettingsScope::AllBrokers),
            changes: vec![(
                RESTORE_TOPIC.to_owned(),
                SettingOperation::Set(Some(format!("{request} {TENANT_OPTION}"))),
            )],
            replace_all: false,
        }];
        let command = ControllerCommand::from(AlterSettings { resources, validate_only: false });
        self.takes_effect(command.for_account(Account::from_name(Some(user).filter(|name| !name.is_empty()))))
    }

    /// The topic `t` as a cut would contain it now.
    fn cut_of_topic(&self) -> OriginalTopic {
        OriginalTopic::in_cut(&self.image, &TopicName::new("t").unwrap()).expect("the topic exists")
    }

    fn topic_stage(&self) -> RestoreStage {
        self.image.topic_restore().expect("requested").stage
    }
}

#[test]
fn the_switch_covers_new_partitions_and_leaves_tiered_topics_alone() {
    let mut cluster = with_backup();
    cluster.topic("tiered", &[&[1]], &[(ENABLE, "true")]);
    cluster.topic("excluded", &[&[1]], &[("remote.log.copy.disable", " TRUE")]);
    cluster.topic(TRANSACTIONS_TOPIC, &[&[1]], &[]);
    assert!(!cluster.takes_effect(ON));
    cluster.grow_to(3);
    assert_eq!(cluster.unprotected(), ["excluded", "t"]);
    assert!(cluster.takes_effect(ON));
    assert_eq!((cluster.unprotected(), cluster.tiered().tiered_end()), (vec!["excluded"], 10));

    assert!(cluster.commit(&cluster.tiered().starting_at(LogStart(3))));
    for (command, phase, generation) in [(OFF, Disabled, 4), (ON, Backup(Uploading), 6)] {
        assert!(cluster.takes_effect(command));
        let state = cluster.tiered();
        assert_eq!((state.phase, state.generation, state.tiered_end()), (phase, generation, 3));
        assert!(!cluster.unprotected().contains(&"tiered"));
    }
    cluster.alter("t", ENABLE, Some("true")).expect("switched on");
    assert_eq!(cluster.tiered().phase, Tiered(Starting));
}

#[test]
fn disabled_copying_drops_a_backup_but_no_tiered_records() {
    for (mut cluster, phase, end) in [(with_backup(), Disabled, 0), (with_object(), Tiered(Active), 10)] {
        cluster.alter("t", "remote.log.copy.disable", Some("true")).expect("a valid setting");
        assert_eq!(cluster.alter_backup(ON), Ok(CommandProgress::Complete));
        assert_eq!((cluster.tiered().phase, cluster.tiered().tiered_end()), (phase, end));
        assert!(!cluster.takes_effect(ON));
    }
}

#[test]
fn a_topic_whose_states_do_not_fit_stays_unprotected() {
    let mut cluster = with_one_broker(0, 16_000);
    cluster.topic("large", &[&[1][..]; 40], &[]);
    cluster.topic("small", &[&[1]], &[]);
    assert_eq!(cluster.alter_backup(ON), Ok(CommandProgress::Complete));
    assert_eq!(cluster.unprotected(), ["large"]);
}

#[test]
fn only_the_next_generation_shortens_a_backup() {
    let mut cluster = with_backup();
    assert!(!cluster.commit(&BucketState { phase: Tiered(Active), ..cluster.tiered() }));
    for change in [TieredChange::HandOver(BrokerId(2)), TieredChange::Conflict { id: 7 }] {
        assert!(!cluster.takes_effect(cluster.tiered_command(change)));
    }
    for generation in [2, 4, 3] {
        assert_eq!(cluster.commit(&BucketState { generation, objects: None, ..cluster.tiered() }), generation == 3);
    }
}

#[test]
fn only_a_reset_drops_a_backup_during_a_conflict() {
    let mut cluster = with_backup();
    assert!(cluster.finds_unknown(1, 1) && !cluster.takes_effect(OFF));
    assert!(!cluster.commit(&BucketState { generation: 3, objects: None, ..cluster.tiered() }));
    let key = cluster.key("t", 0);
    for (highest_listed, resets) in [(u32::MAX, false), (7, true), (7, false)] {
        assert_eq!(cluster.takes_effect(AlterBackup::Reset { key, generation: 2, highest_listed }), resets);
    }
    assert_eq!((cluster.tiered().generation, cluster.tiered().objects), (9, None));
}

#[test]
fn a_restore_keeps_ids_and_states_but_not_the_placement() {
    let mut source = with_backup();
    source.topic(OFFSETS_TOPIC, &[&[1]], &[]);
    source.topic(TRANSACTIONS_TOPIC, &[&[1]], &[]);
    for name in ["log.retention.ms", "remote.log.adopt.stall.id", "leader.replication.throttled.rate"] {
        source.set_for_all(name, "9").expect("a valid setting");
    }
    source.cordon(1, Some("*")).expect("cordoned");
    source.apply(&[source.image.skip_lost_producer_ids()]).expect("a valid record");

    let mut cluster = Cluster::of(2);
    cluster.load_all(&source);
    assert_eq!(cluster.key("t", 0), source.key("t", 0));
    assert_eq!(cluster.tiered(), BucketState { phase: Backup(Restoring), ..source.tiered() });
    assert_eq!(["t", OFFSETS_TOPIC].map(|name| cluster.partition(name, 0).isr.len()), [2, 2]);
    let (image, partition) = (&cluster.image, cluster.partition("t", 0));
    assert_eq!([partition.leader_epoch, partition.unclean_epoch], [PARTITION_EPOCH_JUMP + 1; 2]);
    assert_eq!(image.bucket_state(cluster.key("t", 1)).unwrap().phase, Backup(Uploading));
    assert_eq!(image.next_producer_id(), source.image.next_producer_id());
    assert!(image.topic("t").unwrap().overrides.keys().eq(["retention.ms"]));
    assert!(image.broker_settings(BrokerSettingsScope::AllBrokers).unwrap().keys().eq(["log.retention.ms"]));
    assert!(image.broker_settings(BrokerSettingsScope::Broker(BrokerId(1))).is_none());
    assert!(image.topic(TRANSACTIONS_TOPIC).is_none());
    assert_eq!(image.cluster_restore().unwrap().origin.losses, vec!["ä".repeat(500); 10]);
    cluster.join(3);
    assert!(!cluster.takes_effect(ControllerCommand::ResizeInternalTopics { placement_seed: 0 }));
}

#[test]
fn a_stopping_broker_does_not_lower_the_replication_factor() {
    let mut cluster = Cluster::of(3);
    cluster.set(3, BrokerState::ShuttingDown);
    cluster.load_all(&with_backup());
    assert_eq!((cluster.partition("t", 0).replicas.len(), cluster.partition("t", 0).isr.len()), (3, 2));
}

#[test]
fn a_large_topic_is_switched_and_loaded_in_several_batches() {
    let mut source = Cluster::of(1);
    source.topic("a", &[&[1]], &[]);
    source.topic("t", &vec![&[1][..]; MAX_PARTITIONS_PER_REQUEST], &[]);
    let replies = [CommandProgress::Incomplete, CommandProgress::Complete];
    for reply in replies {
        assert_eq!(source.alter_backup(ON), Ok(reply));
    }
    let mut cluster = Cluster::of(1);
    cluster.begin_loading();
    assert!(cluster.alter_backup(load_command(&source, SnapshotName { id: 8, ..PLAN })).is_err());
    for reply in replies {
        assert!(!cluster.takes_effect(AlterBackup::Plan { plan: PLAN, origin: RestoreOrigin::default() }));
        assert!(cluster.alter_backup(AlterBackup::Finish).is_err());
        assert!(cluster.alter_backup(AlterBackup::StartEmpty).is_err());
        assert_eq!(cluster.alter_backup(load_command(&source, PLAN)), Ok(reply));
        assert!(cluster.unprotected().is_empty(), "each partition comes with its state");
    }
    assert_eq!(cluster.image.size(), source.image.size());
}

#[test]
fn a_plan_that_cannot_be_loaded_is_rejected() {
    let mut source = with_backup();
    let check_plan = |source: &Cluster, own: &Cluster| {
        RestoreRecords::new(&source.image).and_then(|records| records.check(&own.image))
    };
    assert_eq!(check_plan(&source, &with_one_broker(2, 0)), Ok(()));
    for mut own in [with_one_broker(1, 0), with_one_broker(0, 1_000), Cluster::empty(), with_backup()] {
        assert!(check_plan(&source, &own).is_err());
        own.begin_loading();
        assert!(own.alter_backup(load_command(&source, PLAN)).is_err());
    }
    let topic_id = bytes::Bytes::from(vec![9; 16]);
    let topic = TopicRecord { id: topic_id.clone(), name: "forged".into(), ..Default::default() };
    let partition =
        PartitionRecord { topic_id, replicas: vec![1], leader: -1, leader_epoch: i32::MAX, ..Default::default() };
    for record in [Record::from(topic), partition.into()] {
        source.apply(&[record]).expect("a valid record");
        assert!(check_plan(&source, &Cluster::of(1)).unwrap_err().contains("forged"));
    }
}

#[test]
fn a_restore_ends_only_after_the_current_process_of_each_replica_has_downloaded() {
    let mut cluster = Cluster::of(2);
    cluster.load_all(&with_backup());
    assert!(!cluster.commit(&BucketState { phase: Backup(Uploading), ..cluster.tiered() }));
    let late = cluster.downloaded_by(&[1, 2]);
    cluster.restart(2, |_| {});
    for command in [late, cluster.downloaded_by(&[1]), AlterBackup::Finish] {
        assert!(!cluster.takes_effect(command));
    }
    let epoch = cluster.partition("t", 0).leader_epoch;
    for command in [cluster.downloaded_by(&[1, 2]), AlterBackup::Finish] {
        assert!(cluster.image.is_restoring() && cluster.takes_effect(command.clone()));
        assert_eq!(cluster.alter_backup(command), Ok(CommandProgress::Complete));
    }
    assert_eq!((cluster.tiered().phase, cluster.partition("t", 0).leader_epoch), (Backup(Uploading), epoch + 1));
    assert!(!cluster.image.is_restoring() && cluster.commit(&cluster.uploaded_to(20)));
}

fn replace_volume(cluster: &mut Cluster, id: i32) {
    let directory_id = DirectoryId(Uuid::from_u128(900 + id as u128));
    cluster.restart(id, |start| start.directory_id = directory_id);
    cluster.set(id, BrokerState::Unfenced);
}

#[test]
fn volumes_that_are_lost_during_a_restore_are_refilled() {
    for brokers in [&[1][..], &[1, 2]] {
        for (was_downloaded, is_unclean) in [(false, "false"), (true, "false"), (true, "true")] {
            let (mut source, mut cluster) = (with_backup(), Cluster::of(brokers.len() as i32));
            source.alter("t", "unclean.leader.election.enable", Some(is_unclean)).expect("a valid setting");
            cluster.load_all(&source);
            let late = cluster.downloaded_by(brokers);
            assert!(!was_downloaded || cluster.takes_effect(late.clone()));
            for id in brokers {
                assert_eq!(cluster.tiered().phase == Backup(Uploading), was_downloaded, "an in-sync replica is left");
                replace_volume(&mut cluster, *id);
            }
            assert_eq!(
                (cluster.tiered().phase, cluster.tiered().objects),
                (Backup(Restoring), source.tiered().objects)
            );
            assert!(!cluster.takes_effect(late) && !cluster.takes_effect(AlterBackup::Finish));
            assert!(cluster.takes_effect(cluster.downloaded_by(brokers)) && cluster.takes_effect(AlterBackup::Finish));
            assert_eq!(cluster.image.leaderless_count(), 0);
        }
    }
}

#[test]
fn a_restore_waits_for_an_absent_volume_and_refills_none_after_its_end() {
    let mut cluster = Cluster::of(1);
    cluster.load_all(&with_backup());
    assert!(cluster.takes_effect(cluster.downloaded_by(&[1])));
    cluster.set(1, BrokerState::Fenced);
    assert!(cluster.alter_backup(AlterBackup::Finish).unwrap_err().contains("t-0 has no leader"));
    cluster.set(1, BrokerState::Unfenced);
    assert!(cluster.takes_effect(AlterBackup::Finish));
    replace_volume(&mut cluster, 1);
    assert_eq!((cluster.tiered().phase, cluster.partition("t", 0).leader), (Backup(Uploading), None));
}

/// The topic `t` with a backup from 0 to 10. The last replica that had its records is down for ever.
fn with_lost_leader(replicas: &[i32], is_unclean: &str) -> Cluster {
    let mut cluster = with_store();
    cluster.topic("t", &[replicas], &[("min.insync.replicas", "1")]);
    assert!(cluster.takes_effect(ON) && cluster.commit(&cluster.uploaded_to(10)));
    cluster.propose("t", &[1]).expect("the followers fall behind");
    cluster.set(1, BrokerState::Fenced);
    cluster.alter("t", "unclean.leader.election.enable", Some(is_unclean)).expect("a valid setting");
    cluster
}

fn refilled(cluster: &Cluster) -> AlterBackup {
    AlterBackup::Refilled(BTreeMap::from([(cluster.key("t", 0), cluster.partition("t", 0).leader_epoch)]))
}

#[test]
fn a_refill_waits_only_for_the_current_leader_and_keeps_the_backup() {
    let mut cluster = with_lost_leader(&[1, 2, 3], "false");
    let objects = cluster.tiered().objects;
    cluster.elect(ElectionKind::Unclean, "t").expect("elected");
    assert!(cluster.image.awaits_downloads() && cluster.image.refilling_partitions().eq([cluster.key("t", 0)]));
    assert!(!cluster.commit(&BucketState { generation: 3, objects: None, ..cluster.tiered() }));

    let late = refilled(&cluster);
    replace_volume(&mut cluster, 2);
    assert_eq!(cluster.partition("t", 0).leader, None, "the next election needs a person too");
    cluster.elect(ElectionKind::Unclean, "t").expect("elected");
    let epoch = cluster.partition("t", 0).leader_epoch;
    assert!(!cluster.takes_effect(late) && cluster.takes_effect(refilled(&cluster)));
    assert_eq!((cluster.tiered().phase, cluster.tiered().objects), (Backup(Uploading), objects));
    assert_eq!((cluster.partition("t", 0).leader_epoch, cluster.partition("t", 0).unclean_epoch), (epoch + 1, epoch));
    assert!(!cluster.image.awaits_downloads() && !cluster.takes_effect(refilled(&cluster)));
}

#[test]
fn an_automatic_election_refills_only_a_lost_or_a_new_replica() {
    let mut intact = with_lost_leader(&[1, 2], "true");
    assert!(intact.takes_effect(ControllerCommand::ElectLeaderless));
    let [mut lost, mut moved] = [(); 2].map(|()| with_lost_leader(&[1], "true"));
    replace_volume(&mut lost, 1);
    moved.reassign("t", Some(&[2])).expect("reassigned");
    for (mut cluster, phase) in [(intact, Uploading), (lost, Restoring), (moved, Restoring)] {
        assert_eq!((cluster.tiered().phase, cluster.image.leaderless_count()), (Backup(phase), 0));
        cluster.delete_topic();
        assert!(!cluster.image.awaits_downloads());
    }
}

#[test]
fn an_only_replica_is_refilled_after_it_may_have_lost_its_newest_records() {
    for (boot_id, phase) in [("boot of 1", Uploading), ("another boot", Restoring)] {
        let mut cluster = with_lost_leader(&[1], "false");
        cluster.restart(1, |start| start.boot_id = boot_id.into());
        cluster.set(1, BrokerState::Unfenced);
        assert_eq!((cluster.tiered().phase, cluster.image.leaderless_count()), (Backup(phase), 0), "{boot_id}");
    }
}

#[test]
fn disabled_copying_ends_or_prevents_a_refill_even_during_a_conflict() {
    for is_early in [false, true] {
        let mut cluster = with_lost_leader(&[1, 2], "false");
        assert!(cluster.finds_unknown(1, 1));
        cluster.alter("t", "remote.log.copy.disable", Some(&is_early.to_string())).expect("a valid setting");
        cluster.elect(ElectionKind::Unclean, "t").expect("elected");
        assert_eq!(cluster.image.awaits_downloads(), !is_early);
        cluster.alter("t", "remote.log.copy.disable", Some("true")).expect("a valid setting");
        assert_eq!((cluster.tiered().phase, cluster.tiered().tiered_end()), (Backup(Uploading), 10));
    }
}

#[test]
fn a_kept_topic_stays_in_its_accounts_allowance_and_is_forgotten_only_after_its_release() {
    let mut cluster = with_store();
    let (account, id) = (Account::user("tenant"), NEW_ID);
    let settings = vec![(ENABLE.to_owned(), Some("true".to_owned()))];
    let topic = NewTopic { name: "t".into(), id, partitions: 2, replication_factor: 1, assignments: vec![], settings };
    let create = ControllerCommand::from(CreateTopics { topics: vec![topic], validate_only: false, placement_seed: 0 });
    assert!(cluster.takes_effect(create.for_account(account.clone())) && cluster.commit(&cluster.uploaded_to(10)));
    let forget = ControllerCommand::from(AlterBucket::ForgetTopics(BTreeSet::from([id])));
    for (command, shrinks) in [
        (ControllerCommand::from(DeleteTopics { topics: vec![TopicReference::Id(id)] }), true),
        (forget.clone(), false),
        (AlterBackup::Release { deleted_by_ms: -1 }.into(), false),
        (AlterBackup::Release { deleted_by_ms: 0 }.into(), true),
        (forget, true),
    ] {
        let before = cluster.image.size();
        assert_eq!((cluster.takes_effect(command), cluster.image.size() < before), (shrinks, shrinks));
        assert_eq!(cluster.image.account_totals(&account).size, cluster.image.size());
    }
    assert_eq!(cluster.image.size(), 0);
}

#[test]
fn a_forged_kept_topic_is_rejected() {
    let records = with_topic_restore().0.image.to_records();
    let valid = records.into_iter().find_map(|record| match record.body {
        RecordBody::DeletedTieredTopic(deleted) => Some(deleted),
        _ => None,
    });
    let valid = valid.expect("recorded as deleted");
    let kept = valid.kept.clone().expect("kept");
    for (kept, is_valid) in [
        (None, false),
        (Some(KeptTopicRecord { partitions: 1, ..kept.clone() }), false),
        (Some(KeptTopicRecord { replication_factor: 0, ..kept.clone() }), false),
        (Some(KeptTopicRecord { records: kept.records.slice(..5), ..kept.clone() }), false),
        (Some(kept), true),
    ] {
        let record = Record::from(DeletedTieredTopicRecord { kept, ..valid.clone() });
        assert_eq!(Image::empty().apply_mut(1, &record).is_ok(), is_valid, "{record:?}");
    }
}

#[test]
fn a_deleted_topic_returns_with_a_new_id() {
    let (mut cluster, deleted) = with_topic_restore();
    assert_eq!(cluster.image.broker_settings(BrokerSettingsScope::AllBrokers), None);
    assert_eq!(cluster.request_restore("t t", NEW_ID), Ok(()));
    for names in ["t other", "other t"] {
        assert!(cluster.request_restore(names, NEW_ID).is_err(), "{names}");
    }
    assert!(cluster.set_for_all(RESTORE_TOPIC, &format!("t t {} accept-loss", NEW_ID.0.simple())).is_err());
    assert!(cluster.request_restore("t other", TopicId(Uuid::from_u128(999))).is_err());
    assert!(!cluster.takes_effect(AlterBackup::Release { deleted_by_ms: 0 }));

    assert!(cluster.takes_effect(cluster.create_command(deleted)));
    assert_eq!(cluster.alter_backup(cluster.create_command(deleted)), Ok(CommandProgress::Complete));
    assert!(!cluster.takes_effect(AlterBackup::FailTopic { id: NEW_ID, reason: "late".into() }));
    assert_eq!((cluster.key("t", 0).topic, cluster.tiered().phase), (NEW_ID, Backup(Restoring)));
    assert!(cluster.image.awaits_downloads() && !cluster.image.is_restoring());
    assert!(cluster.alter("t", ENABLE, Some("true")).is_err());
    let topics = vec![NewPartitions { topic: "t".into(), count: 3, assignments: None }];
    assert!(!cluster.takes_effect(CreatePartitions { topics, validate_only: false, placement_seed: 0 }));

    assert!(cluster.takes_effect(cluster.downloaded_by(&[1, 2, 3])));
    assert_eq!((cluster.topic_stage(), cluster.tiered().tiered_end()), (RestoreStage::Done, 10));
}

#[test]
fn a_name_that_stands_for_two_deleted_topics_needs_an_id() {
    let mut cluster = with_backup();
    let first = cluster.delete_topic();
    cluster.topic("t", &[&[1, 2, 3]], &[]);
    assert!(cluster.takes_effect(ON) && cluster.commit(&cluster.uploaded_to(5)));
    let second = cluster.delete_topic();
    let error = cluster.request_restore("t t", NEW_ID).unwrap_err().to_string();
    assert!([first, second].iter().all(|id| error.contains(&id.0.simple().to_string())), "{error}");
    cluster.request_restore(&format!("id:{} t", first.0.simple()), NEW_ID).expect("the id is unambiguous");
    assert!(cluster.takes_effect(cluster.create_command(first)));
    assert_eq!(cluster.image.topic("t").unwrap().overrides["retention.ms"], "5");
}

#[test]
fn a_past_moment_returns_from_the_first_chosen_snapshot_with_unlimited_retention() {
    let mut cluster = with_backup();
    let original = cluster.cut_of_topic();
    assert!(cluster.commit(&cluster.uploaded_to(20)));
    let request = |names: &str, at: &str| format!("{names} {} at:{at}", NEW_ID.0.simple());
    let by_id = format!("id:{} copy", original.id.0.simple());
    for (names, at) in [("t t", "50"), ("t copy", "noon"), (by_id.as_str(), "50"), ("__consumer_offsets copy", "50")] {
        assert!(cluster.set_for_all(RESTORE_TOPIC, &request(names, at)).is_err(), "{names} at {at}");
    }
    for (at, is_accepted) in [("50", true), ("50", true), ("51", false)] {
        assert_eq!(cluster.set_for_all(RESTORE_TOPIC, &request("t copy", at)).is_ok(), is_accepted, "{at}");
    }
    assert!(!cluster.takes_effect(copied_command(original.clone())));
    assert!(cluster.takes_effect(choose_command(3, &original)) && !cluster.takes_effect(choose_command(4, &original)));
    assert!(cluster.takes_effect(copied_command(original)));

    let restore = cluster.image.topic_restore().unwrap();
    assert_eq!((restore.moment.as_ref().unwrap().snapshot, restore.ends[0].0), (Some(3), 10));
    assert_eq!(restore.lifted_retention.map(|old| (old.ms, old.bytes)), Some((Some(5), None)));
    let overrides = &cluster.image.topic("copy").unwrap().overrides;
    assert_eq!([&overrides["retention.ms"], &overrides["retention.bytes"]], ["-1", "-1"]);
    assert_eq!(cluster.tiered().tiered_end(), 20);
}

#[test]
fn a_tenant_restores_no_former_topic_of_another_account() {
    let request = format!("t copy {}", NEW_ID.0.simple());
    for (owner, is_deleted, is_allowed) in
        [(Some("bob"), false, true), (Some("bob"), true, false), (None, true, false), (Some("alice"), true, true)]
    {
        let mut cluster = with_backup();
        let original = OriginalTopic { account: Account::from_name(owner), ..cluster.cut_of_topic() };
        if is_deleted {
            cluster.delete_topic();
            assert!(!cluster.accepts_from_tenant("alice", &request) && !cluster.accepts_from_tenant("", &request));
            cluster.topic("t", &[&[1, 2, 3]], &[]);
        }
        assert!(cluster.accepts_from_tenant("alice", &format!("{request} at:50")));
        assert_eq!(cluster.takes_effect(choose_command(3, &original)), is_allowed, "{owner:?}");
        assert_eq!(cluster.takes_effect(copied_command(original)), is_allowed, "{owner:?}");
        let account = cluster.image.topic("copy").map(|topic| topic.account.clone());
        assert_eq!(account, is_allowed.then(|| Account::user("alice")));
    }
}

#[test]
fn the_stored_ends_are_those_after_the_losses() {
    let mut cluster = with_backup();
    let states = vec![cluster.tiered(), **cluster.image.bucket_state(cluster.key("t", 1)).unwrap()];
    assert!(cluster.commit(&cluster.uploaded_to(20)));
    cluster.grow_to(3);
    let deleted = cluster.delete_topic();
    cluster.request_restore("t t", NEW_ID).expect("the topic is kept");
    assert!(cluster.takes_effect(AlterBackup::CreateTopic {
        id: NEW_ID,
        original: OriginalTopic::kept(&cluster.image, deleted).expect("kept"),
        states,
        losses: Vec::new(),
        placement_seed: 0
    }));
    cluster.set_for_all(PURGE_TOPIC, "t").expect("purged");
    assert!(cluster.takes_effect(cluster.downloaded_by(&[1, 2, 3])));
    assert_eq!(cluster.image.topic_restore().unwrap().ends, [(10, 0), (0, 0), (0, 0)]);
}

#[test]
fn a_restore_has_to_fit_into_the_allowance_of_its_client() {
    let (mut cluster, account) = (with_one_broker(20, 0), Account::user("tenant"));
    cluster.topic("t", &[&[1]], &[]);
    assert!(cluster.takes_effect(ON) && cluster.commit(&cluster.uploaded_to(10)));
    let original = cluster.cut_of_topic();
    cluster.delete_topic();
    for number in 1_000..1_020 {
        let (name, id) = (format!("t{number}"), TopicId(Uuid::from_u128(number)));
        let topic = NewTopic { name, id, partitions: 1, replication_factor: 1, assignments: vec![], settings: vec![] };
        let create = CreateTopics { topics: vec![topic], validate_only: false, placement_seed: 0 };
        cluster.decide(&ControllerCommand::from(create).for_account(account.clone()));
    }
    let resources = vec![ResourceChanges {
        resource: SettingsResource::Broker(BrokerSettingsScope::AllBrokers),
        changes: vec![(RESTORE_TOPIC.to_owned(), SettingOperation::Set(Some(format!("t t {:032x}", 999))))],
        replace_all: false,
    }];
    let request = ControllerCommand::from(AlterSettings { resources, validate_only: false });
    assert!(!cluster.takes_effect(request.clone().for_account(account.clone())));

    let moment = format!("t t {} at:50", NEW_ID.0.simple());
    assert!(cluster.accepts_from_tenant("tenant", &moment));
    assert!(!cluster.takes_effect(choose_command(3, &OriginalTopic { account, ..original })));
    assert!(cluster.takes_effect(AlterBackup::FailTopic { id: NEW_ID, reason: "no allowance".into() }));
    // The failed restore has not checked its id, so the bucket manager must not delete objects under it.
    assert!(!cluster.image.is_deleted_tiered_topic(NEW_ID));
    assert!(cluster.takes_effect(request));
}

#[test]
fn invalid_requests_for_a_restore_are_rejected() {
    let mut cluster = with_object();
    let (deleted, live) = (cluster.delete_topic(), cluster.topic("a.b", &[&[1]], &[]));
    for names in ["t", "unknown t", "id:1 t", "t a/b", "t a.b", "t a_b", "t __consumer.offsets", "t t t"] {
        assert!(cluster.request_restore(names, NEW_ID).is_err(), "{names}");
    }
    for id in [TopicId::ZERO, deleted, live] {
        assert!(cluster.request_restore("t t", id).is_err(), "{id}");
    }
    let value = format!("id:{} t {} accept-loss", deleted.0.simple(), NEW_ID.0.simple());
    cluster.set_for_all(RESTORE_TOPIC, &value).expect("a valid request");
    assert!(cluster.image.topic_restore().unwrap().accepts_loss);
    assert!(cluster.takes_effect(cluster.create_command(deleted)));
    assert_eq!((cluster.topic_stage(), cluster.tiered().phase), (RestoreStage::Done, Tiered(Active)));

    assert!(cluster.finds_unknown(1, 1));
    let error = cluster.request_restore("t other", TopicId(Uuid::from_u128(999))).unwrap_err();
    assert!(error.to_string().contains("bucket conflict"), "{error}");
}

#[test]
fn a_purge_is_rejected_while_a_restore_copies_the_topic() {
    let (mut cluster, deleted) = with_topic_restore();
    let late = cluster.create_command(deleted);
    assert!(cluster.set_for_all(PURGE_TOPIC, "unknown").is_err());
    let error = cluster.set_for_all(PURGE_TOPIC, "t").unwrap_err();
    assert!(error.to_string().contains("is being restored"), "{error}");
    assert!(cluster.is_kept(deleted) && !cluster.image.is_deleted_tiered_topic(NEW_ID));

    assert!(cluster.takes_effect(AlterBackup::FailTopic { id: NEW_ID, reason: "no space".into() }));
    for _ in 0..2 {
        assert_eq!(cluster.set_for_all(PURGE_TOPIC, "t"), Ok(()));
    }
    assert_eq!(cluster.topic_stage(), RestoreStage::Failed);
    assert!(!cluster.is_kept(deleted) && !cluster.is_kept(NEW_ID) && !cluster.takes_effect(late));
}

#[test]
fn a_deletion_fails_a_running_restore() {
    let (mut cluster, deleted) = with_topic_restore();
    assert!(cluster.takes_effect(cluster.create_command(deleted)));
    cluster.delete_topic();
    assert_eq!(cluster.topic_stage(), RestoreStage::Failed);
}

#[test]
fn each_planted_bug_of_restores_breaks_its_rule() {
    for bug in PlantedBug::OF_BACKUPS {
        let mut cluster = Cluster::of(2);
        cluster.settings.planted.bug = Some(bug);
        cluster.load_all(&with_backup());
        assert_eq!(cluster.partition("t", 0).leader_epoch == 0, bug == PlantedBug::RestoreKeepsEpochs);
        assert_eq!(cluster.takes_effect(cluster.downloaded_by(&[1])), bug == PlantedBug::DownloadedByOneReplica);
    }
}
