// SPDX-License-Identifier: Apache-2.0
//! Tests of the differences between successive images, as seen by broker 1.

use bytes::Bytes;
use odradek_metadata::records::{
    BrokerSettingRecord, PartitionRecord, RemoveTopicRecord, TieredTopicRecord, TopicRecord, TopicSettingRecord,
};
use odradek_metadata::{Record, apply};
use odradek_model::TopicId;

use super::*;
use crate::Lane;

const LOCAL: BrokerId = BrokerId(1);

fn changed(image: &Image, records: impl IntoIterator<Item = Record>) -> Image {
    records.into_iter().fold(image.clone(), |image, record| apply(&image, 1, &record).expect("a valid record"))
}

fn topic_id(topic: u8) -> Bytes {
    vec![topic; 16].into()
}

fn topic(topic: u8, name: &str) -> Record {
    TopicRecord { id: topic_id(topic), name: name.to_owned(), ..TopicRecord::default() }.into()
}

fn partition(topic: u8, partition: i32, replicas: &[i32], leader: i32, epoch: i32) -> PartitionRecord {
    PartitionRecord {
        topic_id: topic_id(topic),
        partition,
        replicas: replicas.to_vec(),
        isr: replicas.to_vec(),
        leader,
        leader_epoch: epoch,
        partition_epoch: epoch,
        ..PartitionRecord::default()
    }
}

fn setting(topic: u8, name: &str, value: &str) -> Record {
    let (name, value) = (name.to_owned(), Some(value.to_owned()));
    TopicSettingRecord { topic_id: topic_id(topic), name, value }.into()
}

fn defaults() -> BrokerSettings {
    BrokerSettings::default()
}

/// A topic with two partitions, led by brokers 1 and 2.
fn orders() -> Image {
    let partitions = [partition(7, 0, &[1, 2, 3], 1, 0), partition(7, 1, &[2, 3], 2, 0)].map(Record::from);
    changed(&changed(&Image::empty(), [topic(7, "orders")]), partitions)
}

#[test]
fn a_new_topic_opens_the_replicas_of_this_broker() {
    let (before, after) = (Image::empty(), orders());
    let delta = MetadataDelta::new(LOCAL, &before, &after, &defaults());
    assert!(delta.deleted_topics.is_empty() && !delta.brokers_changed);
    let tasks: Vec<_> = delta.changes.iter().map(|change| change.action(LocalReplica::Absent)).collect();
    assert_eq!(tasks, [ReplicaAction::Open, ReplicaAction::Keep], "the second has no replica here");
    let first = &delta.changes[0];
    assert_eq!((first.key.partition, first.is_changed, first.settings.min_insync_replicas), (0, true, 2));
    assert!(matches!(first.role_change(), RoleChange::Leader(leadership) if leadership.in_sync.len() == 3));
    assert_eq!(first.action(LocalReplica::Offline), ReplicaAction::Keep, "only a restart tries again");
    assert!(MetadataDelta::new(LOCAL, &after, &after.clone(), &defaults()).changes.is_empty());
}

#[test]
fn paused_retention_lifts_all_limits_that_delete_records_except_in_internal_topics() {
    let offsets = [topic(8, odradek_model::OFFSETS_TOPIC), partition(8, 0, &[1], 1, 0).into()];
    let limits = [setting(7, "retention.ms", "5"), setting(7, "retention.bytes", "6")];
    let running = changed(&changed(&orders(), limits), offsets);
    let pause = BrokerSettingRecord { broker_id: -1, name: RETENTION_PAUSED.into(), value: Some("true".into()) };
    let paused = changed(&running, [pause.into()]);
    let settings = |before: &Image, after: &Image, configured: &BrokerSettings, is_internal: bool| {
        let changes = MetadataDelta::new(LOCAL, before, after, configured).changes;
        changes.into_iter().find(|change| change.topic.name.is_internal() == is_internal).expect("a change").settings
    };
    let limits = |of: &TopicSettings| (of.retention_ms, of.retention_bytes, of.min_compaction_lag_ms);
    let lifted = settings(&running, &paused, &defaults(), false);
    assert_eq!(limits(&lifted), (None, None, i64::MAX));
    assert_eq!((lifted.local_retention_ms(), lifted.local_retention_bytes()), (Some(5), Some(6)));
    assert_eq!(settings(&running, &paused, &defaults(), true).min_compaction_lag_ms, 0);
    assert_eq!(limits(&settings(&paused, &running, &defaults(), false)), (Some(5), Some(6), 0));
    let file = BrokerSettings::parse([(RETENTION_PAUSED.to_owned(), "true".to_owned())].into()).expect("valid");
    assert_eq!(settings(&Image::empty(), &running, &file, false), lifted);
}

#[test]
fn copied_retention_begins_only_when_the_topic_becomes_writable() {
    let in_state = |state| {
        let (mirror_id, source_topic_id) = (topic_id(1), topic_id(2));
        let settings = [("retention.ms".to_owned(), "5".to_owned())].into();
        let record = odradek_metadata::records::MirroredTopicRecord {
            topic_id: topic_id(7),
            mirror_id,
            source_topic_id,
            state,
            settings,
            ..Default::default()
        };
        [Record::from(record)]
    };
    let limits = |before: &Image, after: &Image| {
        let settings = MetadataDelta::new(LOCAL, before, after, &defaults()).changes[0].settings.clone();
        (settings.retention_ms, settings.local_retention_ms())
    };
    let (copying, promoted) = (5, 8);
    let writable = orders();
    let read_only = changed(&writable, in_state(copying));
    assert_eq!(limits(&writable, &read_only), (None, Some(5)));
    assert_eq!(limits(&read_only, &changed(&read_only, in_state(promoted))), (Some(5), Some(5)));
}

#[test]
fn a_new_tiered_state_reaches_only_local_replicas_and_changes_no_role() {
    let before = orders();
    let after = changed(&before, [TieredTopicRecord { topic_id: topic_id(7), is_enabled: true }.into()]);
    let delta = MetadataDelta::new(LOCAL, &before, &after, &defaults());
    let states: Vec<_> = delta.tiered.iter().map(|change| (change.key.partition, change.state.is_some())).collect();
    assert_eq!((states, delta.changes.len()), (vec![(0, true)], 0));
    let elected = changed(&after, [partition(7, 0, &[1, 2, 3], 2, 1).into()]);
    assert!(MetadataDelta::new(LOCAL, &after, &elected, &defaults()).tiered.is_empty());
}

#[test]
fn a_replica_is_updated_for_its_own_changes_and_for_settings() {
    let (empty, before) = (Image::empty(), orders());
    let applied = MetadataDelta::new(LOCAL, &empty, &before, &defaults()).changes[0].settings.clone();
    let neighbour = changed(&before, [partition(7, 1, &[2, 3], 3, 1).into()]);
    let delta = MetadataDelta::new(LOCAL, &before, &neighbour, &defaults());
    let [second] = &delta.changes[..] else { panic!("one partition has changed: {delta:?}") };
    assert_eq!((second.key.partition, second.action(LocalReplica::Absent)), (1, ReplicaAction::Keep));

    let strict = changed(&before, [setting(7, "min.insync.replicas", "3")]);
    let delta = MetadataDelta::new(LOCAL, &before, &strict, &defaults());
    let first = &delta.changes[0];
    assert_eq!((first.action(LocalReplica::Open(&applied)), first.is_changed), (ReplicaAction::Update, false));
    assert_eq!(first.settings.min_insync_replicas, 3);

    let elected = changed(&before, [partition(7, 0, &[1, 2, 3], 2, 1).into()]);
    let delta = MetadataDelta::new(LOCAL, &before, &elected, &defaults());
    let first = &delta.changes[0];
    assert_eq!(first.action(LocalReplica::Open(&applied)), ReplicaAction::Update);
    let following = Followership {
        leader: BrokerId(2),
        leader_epoch: 1,
        partition_epoch: 1,
        is_fully_replicated: true,
        unclean_epoch: 1,
        input: LeaderInput::Producers,
    };
    assert_eq!(first.role_change(), RoleChange::Follower(following));
    let shrunk = changed(&before, [PartitionRecord { isr: vec![1, 2], ..partition(7, 0, &[1, 2, 3], 2, 1) }.into()]);
    let delta = MetadataDelta::new(LOCAL, &before, &shrunk, &defaults());
    let following = Followership { is_fully_replicated: false, ..following };
    assert_eq!(delta.changes[0].role_change(), RoleChange::Follower(following));
    let leaderless = changed(&before, [partition(7, 0, &[1, 2, 3], -1, 1).into()]);
    let delta = MetadataDelta::new(LOCAL, &before, &leaderless, &defaults());
    assert_eq!((delta.changes[0].role_change(), delta.changes[0].fetcher(1)), (RoleChange::Leaderless, None));
}

#[test]
fn only_a_new_leader_epoch_makes_a_follower_give_up_its_fetch() {
    let before = orders();
    let has_new_leader_epoch = |record: PartitionRecord| {
        let after = changed(&before, [record.into()]);
        MetadataDelta::new(BrokerId(3), &before, &after, &defaults()).changes[0].has_new_leader_epoch
    };
    assert!(!has_new_leader_epoch(PartitionRecord { isr: vec![2], leader_epoch: 0, ..partition(7, 1, &[2, 3], 2, 1) }));
    assert!(has_new_leader_epoch(partition(7, 1, &[2, 3], 2, 1)));
}

/// The cost of a change must not depend on the number of topics and partitions.
#[test]
fn an_isr_change_concerns_one_partition() {
    let mut before = Image::empty();
    for id in 1..=9 {
        let partitions = (0..2_000).map(|index| partition(id, index, &[1, 2], 1, 0).into());
        for record in std::iter::once(topic(id, &format!("topic-{id}"))).chain(partitions) {
            before.apply_mut(1, &record).expect("a valid record");
        }
    }
    let after = changed(&before, [PartitionRecord { isr: vec![1], ..partition(7, 42, &[1, 2], 1, 1) }.into()]);
    assert!(after.topics_changed_since(&before).len() <= 2, "the changed topic and the one before it in the log");
    let delta = MetadataDelta::new(LOCAL, &before, &after, &defaults());
    assert_eq!(delta.changes.iter().map(|change| change.key.partition).collect::<Vec<_>>(), [42]);
}

#[test]
fn replicas_of_reassigned_partitions_and_deleted_topics_are_deleted() {
    let before = orders();
    let moved = changed(&before, [partition(7, 0, &[2, 3], 2, 1).into()]);
    let delta = MetadataDelta::new(LOCAL, &before, &moved, &defaults());
    let first = &delta.changes[0];
    assert_eq!(
        (first.action(LocalReplica::Open(&first.settings)), first.action(LocalReplica::Absent)),
        (ReplicaAction::Delete, ReplicaAction::Keep)
    );
    assert_eq!((first.action(LocalReplica::Offline), first.fetcher(1)), (ReplicaAction::Delete, None));

    let recreated = changed(&before, [RemoveTopicRecord { id: topic_id(7) }.into(), topic(8, "orders")]);
    let recreated = changed(&recreated, [partition(8, 0, &[1], 1, 0).into()]);
    let delta = MetadataDelta::new(LOCAL, &before, &recreated, &defaults());
    assert_eq!(delta.deleted_topics.iter().map(|topic| topic.id).collect::<Vec<_>>(), [before_id(&before)]);
    let first = &delta.changes[0];
    assert_eq!(
        (first.action(LocalReplica::Absent), first.is_changed),
        (ReplicaAction::Open, true),
        "the topic id differs"
    );
}

fn before_id(image: &Image) -> TopicId {
    image.topic("orders").expect("the topic exists").id
}

#[test]
fn added_and_throttled_replicas_use_the_reassignment_lane_until_in_sync() {
    let lane = |image: &Image| {
        let before = Image::empty();
        MetadataDelta::new(LOCAL, &before, image, &defaults()).changes[0].fetcher(1).map(|id| (id.leader.0, id.lane))
    };
    let followed = PartitionRecord { leader: 2, ..partition(7, 0, &[1, 2, 3], 2, 0) };
    let image = changed(&changed(&Image::empty(), [topic(7, "orders")]), [followed.clone().into()]);
    assert_eq!(lane(&image), Some((2, Lane::Ordinary(0))));
    let behind = PartitionRecord { isr: vec![2, 3], ..followed.clone() };
    let added = PartitionRecord { adding: vec![1], ..behind.clone() };
    assert_eq!(lane(&changed(&image, [added.into()])), Some((2, Lane::Reassignment)));
    let throttled = setting(7, "follower.replication.throttled.replicas", "*");
    assert_eq!(
        lane(&changed(&image, [throttled.clone()])),
        Some((2, Lane::Ordinary(0))),
        "its lag would hold back the high watermark"
    );
    assert_eq!(lane(&changed(&image, [behind.into(), throttled])), Some((2, Lane::Reassignment)));
}

#[test]
fn no_partition_gets_a_copy_of_the_throttled_replicas() {
    let long = format!("1:1,{}0:1", "7:7,".repeat(8000));
    let lists = [("leader", &*long), ("follower", "1:1,0:2")];
    let lists = lists.map(|(role, list)| setting(7, &format!("{role}.replication.throttled.replicas"), list));
    let (before, after) = (Image::empty(), changed(&orders(), lists));
    let delta = MetadataDelta::new(LOCAL, &before, &after, &defaults());
    let throttled = |at: usize| {
        let settings = delta.changes[at].settings.clone();
        (settings.leader_throttled, settings.follower_throttled)
    };
    assert_eq!(throttled(0), (ThrottledReplicas::All, ThrottledReplicas::NONE));
    assert_eq!(throttled(1), (ThrottledReplicas::All, ThrottledReplicas::All));
}

#[test]
fn retention_never_applies_to_an_internal_topic() {
    let records = [
        topic(7, odradek_model::SHARE_STATE_TOPIC),
        setting(7, "cleanup.policy", "delete"),
        partition(7, 0, &[1], 1, 0).into(),
    ];
    let (before, after) = (Image::empty(), changed(&Image::empty(), records));
    let delta = MetadataDelta::new(LOCAL, &before, &after, &defaults());
    assert_eq!(delta.changes[0].settings.cleanup, CleanupPolicy { delete: false, compact: true });
}

/// A broker with all replicas open, which records what happens to their directories.
struct Directories {
    refusing: i32,
    confirmed_epoch: LeaderEpoch,
    steps: Vec<String>,
}

impl MetadataApplier for Directories {
    type Closed = i32;

    fn action(&self, change: &PartitionDelta<'_>) -> ReplicaAction {
        change.action(LocalReplica::Open(&change.settings))
    }

    fn refuses_truncation(&self, key: TopicIdPartition) -> bool {
        key.partition == self.refusing && self.steps.is_empty()
    }

    fn confirmed_epoch(&self, _: TopicIdPartition) -> Option<LeaderEpoch> {
        Some(self.confirmed_epoch)
    }

    fn keep_as_moved(&mut self, closed: Vec<i32>) {
        self.steps.push(format!("ask the leader {closed:?}"));
    }

    fn close_replicas(
        &mut self,
        deleted_topics: &[&Arc<TopicImage>],
        reassigned: &[&PartitionDelta<'_>],
    ) -> Vec<(TopicIdPartition, i32)> {
        self.steps.push("close".to_owned());
        let deleted = deleted_topics.iter().map(|topic| TopicIdPartition { topic: topic.id, partition: 0 });
        deleted.chain(reassigned.iter().map(|change| change.key)).map(|key| (key, key.partition)).collect()
    }

    fn write_checkpoints(&mut self, _: CheckpointReason) {
        self.steps.push("checkpoints".to_owned());
    }

    fn set_aside_folder(&mut self, closed: i32) {
        self.steps.push(format!("set aside {closed}"));
    }

    fn delete_folders(&mut self, closed: Vec<i32>) {
        self.steps.push(format!("delete {closed:?}"));
    }

    fn update_replicas(&mut self, _: &[(&PartitionDelta<'_>, ReplicaAction)]) -> bool {
        false
    }

    fn update_tiered_state(&mut self, _: TieredDelta<'_>) {}

    fn update_coordinators(&mut self) {}

    fn publish(&mut self) {}

    fn assign_fetcher(&mut self, _: &PartitionDelta<'_>) {}

    fn handle_broker_changes(&mut self) {}
}

#[test]
fn a_replica_that_may_be_the_last_copy_keeps_its_directory_unless_its_topic_is_deleted() {
    let on_brokers = |replicas: &[i32]| {
        let partitions = [0, 1].map(|index| Record::from(partition(7, index, replicas, 2, 5)));
        changed(&changed(&Image::empty(), [topic(7, "orders")]), partitions)
    };
    let before = on_brokers(&[1, 2]);
    let steps_since = |confirmed_epoch, delta: MetadataDelta<'_>| {
        let mut broker = Directories { refusing: 0, confirmed_epoch, steps: Vec::new() };
        delta.apply(&mut broker);
        broker.steps
    };
    let steps = |delta: MetadataDelta<'_>| steps_since(4, delta);
    let moved = on_brokers(&[2, 3]);
    let keys: Vec<_> = before.partitions_on(LOCAL).map(|(key, ..)| key).collect();
    assert_eq!(
        steps(MetadataDelta::repeat(LOCAL, &moved, &keys, &defaults())),
        ["close", "checkpoints", "set aside 0", "delete [1]"]
    );
    assert_eq!(
        steps_since(3, MetadataDelta::repeat(LOCAL, &moved, &keys, &defaults())),
        ["close", "checkpoints", "set aside 0", "ask the leader [1]", "delete []"],
        "the leader of epoch 4 has not seen the logs"
    );
    let deleted = changed(&before, [Record::from(RemoveTopicRecord { id: topic_id(7) })]);
    assert_eq!(
        steps_since(-1, MetadataDelta::new(LOCAL, &before, &deleted, &defaults())),
        ["close", "checkpoints", "delete [0]"]
    );
}
