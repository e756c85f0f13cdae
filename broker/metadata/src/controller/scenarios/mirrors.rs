// SPDX-License-Identifier: Apache-2.0
//! Mirrors and their topics: the first copy, the check of existing topics, copied settings, promotion and failover.

use bytes::Bytes;
use odradek_model::{
    LeaderEpoch, MAX_MIRRORS, MirrorId, MirrorSource, MirrorSpec, NamePatterns, TopicSettings, mirror_account,
};

use super::*;
use crate::MirrorCheck::{Empty, Restored, Reuse};
use crate::MirrorEnd::{FailedOver, Promoted};
use crate::MirrorState::{Checking, Copying, Ended, Mirroring, Promoting, Refused};
use crate::records::ControllerChangeRecord;
use crate::setting_values::{BrokerLayers, Source};
use crate::{ACCEPTS_DEAD_LETTERS, MirrorState, MirroredTopic, dead_letter_topic};

const SOURCE_TOPIC: TopicId = TopicId(Uuid::from_u128(0x50));
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

fn settings(pairs: &[(&str, &str)]) -> TopicOverrides {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn spec(topics: &[&str], reuse: &[&str]) -> MirrorSpec {
    MirrorSpec {
        source: MirrorSource { bootstrap: owned(&["a:9092", "b:9092"]), ..MirrorSource::default() },
        topics: NamePatterns { include: owned(topics), exclude: Vec::new() },
        reuse: owned(reuse),
        ..MirrorSpec::default()
    }
}

fn update(spec: MirrorSpec) -> MirrorChange {
    MirrorChange::Update { spec, credentials: None }
}

fn promote(topics: &[&str]) -> MirrorChange {
    MirrorChange::Promote { topics: owned(topics) }
}

pub(super) fn failover(topics: &[&str]) -> MirrorChange {
    MirrorChange::Failover { topics: owned(topics), is_forced: false }
}

fn command(change: MirrorChange) -> AlterMirror {
    AlterMirror { name: "m".into(), expected_id: None, validate_only: false, change }
}

/// Three brokers, and the mirror `m`, which has created the topic `t` with two partitions.
fn with_mirrored_topic() -> Cluster {
    let mut cluster = Cluster::of(3);
    cluster.create_mirror(&[]);
    cluster.copy_topic("t", &[("retention.ms", "-1")]).expect("created");
    cluster
}

impl Cluster {
    /// Decides the command, and checks that a snapshot reproduces the result, and that the changed topics are found.
    fn decide_for_mirror<C: TypedCommand>(&mut self, command: C) -> C::Reply {
        let before = self.image.clone();
        let reply = typed_reply::<C>(self.decide(&command.into()));
        self.check_mirrors_since(&before);
        reply
    }

    fn check_mirrors_since(&self, before: &Image) {
        let image = &self.image;
        let loaded = Image::from_records(image.to_records(), image.end_offset(), 1, 0).expect("loads");
        assert!(loaded.topics().eq(image.topics()) && loaded.mirrors().eq(image.mirrors()));
        assert_eq!(image.mirrored_topics().count(), image.topics().filter(|topic| topic.mirror.is_some()).count());
        let totals = |image: &Image| (image.size(), image.account_totals(&mirror_account("m")));
        assert_eq!(totals(&loaded), totals(image));
        let changed = image.topics_changed_since(before);
        assert!(image.topics().all(|topic| before.topic_by_id(topic.id) == Some(topic) || changed.contains(&topic.id)));
    }

    pub(super) fn alter_mirror(&mut self, change: MirrorChange) -> Result<CommandProgress, AlterMirrorError> {
        self.decide_for_mirror(command(change))
    }

    /// Whether an accepted change has any records.
    fn changes(&mut self, change: MirrorChange) -> bool {
        let before = self.image.end_offset();
        assert_eq!(self.alter_mirror(change), Ok(CommandProgress::Complete));
        self.image.end_offset() > before
    }

    /// The message of a rejected change, which must have no records.
    fn rejection(&mut self, change: MirrorChange) -> String {
        let before = self.image.end_offset();
        let error = self.alter_mirror(change).expect_err("rejected");
        assert_eq!(self.image.end_offset(), before);
        error.to_string()
    }

    fn new_id(&self) -> Uuid {
        Uuid::from_u128(self.image.end_offset() as u128 + 1)
    }

    /// Creates the mirror `m` for all topics, and stores its source's cluster id.
    pub(super) fn create_mirror(&mut self, reuse: &[&str]) -> MirrorId {
        let (id, credentials) = (MirrorId(self.new_id()), Bytes::from_static(b"sealed"));
        assert!(self.changes(MirrorChange::Create { id, spec: spec(&["*"], reuse), credentials }));
        self.step(MirrorStep::SetSourceCluster("source".into())).expect("the first id");
        id
    }

    fn advance(&mut self, steps: Vec<MirrorStep>) -> Vec<Result<(), String>> {
        let mirror = self.image.mirror("m").expect("exists");
        self.decide_for_mirror(AdvanceMirror { mirror_id: mirror.id, revision: mirror.revision, steps })
    }

    fn step(&mut self, step: MirrorStep) -> Result<(), String> {
        self.advance(vec![step]).remove(0)
    }

    pub(super) fn copy_topic(&mut self, name: &str, copied: &[(&str, &str)]) -> Result<(), String> {
        self.step(create_step(name, self.new_id(), 2, copied))
    }

    pub(super) fn adopt(&mut self, name: &str, copied: &[(&str, &str)]) -> Result<(), String> {
        let topic = self.key(name, 0).topic;
        self.step(MirrorStep::Adopt { topic, source_topic_id: SOURCE_TOPIC, settings: settings(copied) })
    }

    pub(super) fn end_check(&mut self, name: &str, has_passed: bool) -> Result<(), String> {
        self.step(MirrorStep::EndCheck { topic: self.key(name, 0).topic, leader_epochs: self.epochs(name), has_passed })
    }

    fn catch_up(&mut self, name: &str) {
        let step = MirrorStep::CaughtUp { topic: self.key(name, 0).topic, leader_epochs: self.epochs(name) };
        self.step(step).expect("the topic is being copied");
    }

    fn end_of_promotion(&self, name: &str) -> MirrorStep {
        MirrorStep::EndPromotion { topic: self.key(name, 0).topic, leader_epochs: self.epochs(name), ends: vec![5, 6] }
    }

    pub(super) fn store_sync_point(&mut self, at_ms: i64, names: &[&str]) {
        let topics = names.iter().map(|name| self.key(name, 0).topic).collect();
        self.step(MirrorStep::StoreSyncPoint { at_ms, topics }).expect("stored");
    }

    pub(super) fn epochs(&self, name: &str) -> Vec<LeaderEpoch> {
        self.image.topic(name).expect("exists").partitions.iter().map(|partition| partition.leader_epoch).collect()
    }

    pub(super) fn mirrored(&self, name: &str) -> &MirroredTopic {
        self.image.topic(name).expect("exists").mirror.as_deref().expect("a mirror has taken it")
    }

    pub(super) fn state(&self, name: &str) -> MirrorState {
        self.mirrored(name).state
    }

    pub(super) fn retention(&self, name: &str) -> Option<&str> {
        self.image.topic(name).expect("exists").overrides.get("retention.ms").map(String::as_str)
    }
}

fn create_step(name: &str, id: Uuid, partitions: i32, copied: &[(&str, &str)]) -> MirrorStep {
    let (name, id, settings) = (name.to_owned(), TopicId(id), settings(copied));
    MirrorStep::Create { name, id, partitions, source_topic_id: SOURCE_TOPIC, settings, placement_seed: 0 }
}

#[test]
fn only_a_change_of_settings_or_credentials_raises_the_revision() {
    let mut cluster = with_mirrored_topic();
    let first = cluster.image.mirror("m").unwrap().as_ref().clone();
    cluster.store_sync_point(9, &["t"]);
    assert!(!cluster.changes(update(first.spec.clone())) && !cluster.changes(MirrorChange::SetPaused(false)));
    assert_eq!(cluster.image.mirror("m").unwrap().revision, first.revision);
    assert!(cluster.step(MirrorStep::SetSourceCluster("other".into())).is_err());

    let mut moved = first.spec.clone();
    moved.source.bootstrap = owned(&["c:9092"]);
    assert!(cluster.rejection(update(moved.clone())).contains("credentials"));
    assert!(cluster.changes(MirrorChange::Update { spec: moved, credentials: Some(Bytes::new()) }));
    let steps = vec![create_step("u", cluster.new_id(), 1, &[])];
    let late = AdvanceMirror { mirror_id: first.id, revision: first.revision, steps };
    assert!(cluster.decide_for_mirror(late)[0].is_err() && cluster.image.topic("u").is_none());
}

#[test]
fn mirrors_have_valid_settings_and_unique_names_and_their_number_is_limited() {
    let mut cluster = Cluster::of(1);
    let create = |name: &str, id: usize, spec| {
        let change =
            MirrorChange::Create { id: MirrorId(Uuid::from_u128(id as u128)), spec, credentials: Bytes::new() };
        AlterMirror { name: name.to_owned(), ..command(change) }
    };
    for invalid in [create("m", 1, spec(&[], &[])), create("a/b", 1, spec(&["*"], &[]))] {
        assert!(matches!(cluster.decide_for_mirror(invalid), Err(AlterMirrorError::Invalid(_))));
    }
    let dry_run = AlterMirror { validate_only: true, ..create("m", 1, spec(&["*"], &[])) };
    assert_eq!(cluster.decide_for_mirror(dry_run), Ok(CommandProgress::Complete));
    assert!(matches!(cluster.alter_mirror(failover(&[])), Err(AlterMirrorError::NotFound(_))));
    for id in (1..=MAX_MIRRORS).chain([1]) {
        cluster.decide_for_mirror(create(&format!("m{id}"), id, spec(&["*"], &[]))).expect("created, or repeated");
    }
    assert!(matches!(cluster.decide_for_mirror(create("m1", 99, spec(&["*"], &[]))), Err(AlterMirrorError::Exists(_))));
    assert!(matches!(
        cluster.decide_for_mirror(create("m", 99, spec(&["*"], &[]))),
        Err(AlterMirrorError::Rejected(_))
    ));
}

#[test]
fn only_its_mirror_adds_partitions_to_a_read_only_topic() {
    let mut cluster = with_mirrored_topic();
    let topics = vec![NewPartitions { topic: "t".into(), count: 4, assignments: None }];
    let by_client = CreatePartitions { topics, validate_only: false, placement_seed: 0 };
    assert_eq!(cluster.decide_for_mirror(by_client.clone())[0].1, Err(CreatePartitionsError::Mirrored("m".into())));
    let topic = cluster.key("t", 0).topic;
    for (partitions, is_ok) in [(3, true), (3, true), (MAX_MIRRORED_PARTITIONS as i32 + 1, false)] {
        assert_eq!(cluster.step(MirrorStep::Grow { topic, partitions, placement_seed: 0 }).is_ok(), is_ok);
    }
    cluster.alter("t", ACCEPTS_DEAD_LETTERS, Some("true")).expect("a valid setting");
    let configured = settings(&[("errors.deadletterqueue.topic.name.prefix", "")]);
    assert!(dead_letter_topic(&cluster.image, &configured, "t").unwrap_err().contains("read-only"));

    assert!(cluster.changes(failover(&["t"])));
    assert_eq!(cluster.decide_for_mirror(by_client)[0].1, Ok(()));
    assert_eq!((cluster.epochs("t"), &cluster.mirrored("t").ended_epochs), (vec![1, 1, 1, 0], &vec![1, 1, 1]));
    assert!(dead_letter_topic(&cluster.image, &configured, "t").is_ok());
}

#[test]
fn values_from_a_hostile_source_fail_only_their_own_step() {
    let mut cluster = with_mirrored_topic();
    let id = |number: u128| Uuid::from_u128(1000 + number);
    let steps = vec![
        create_step("__consumer_offsets", id(0), 1, &[]),
        create_step("_.consumer_offsets", id(1), 1, &[]),
        create_step("a b", id(2), 1, &[]),
        create_step("a", id(3), -1, &[]),
        create_step("a", id(4), i32::MAX, &[]),
        create_step("a", id(5), 1, &[("retention.ms", "soon")]),
        create_step("a", id(6), 1, &[("min.insync.replicas", "1")]),
        create_step("a", id(7), 1, &[("min.compaction.lag.ms", "9"), ("max.compaction.lag.ms", "8")]),
        create_step("a", cluster.key("t", 0).topic.0, 1, &[]),
        create_step("t", id(8), 1, &[]),
        create_step("a.b", id(9), 1, &[]),
        create_step("a_b", id(10), 1, &[]),
    ];
    let outcomes = cluster.advance(steps);
    let accepted: Vec<_> = (0..outcomes.len()).filter(|at| outcomes[*at].is_ok()).collect();
    assert_eq!((accepted, cluster.image.topic_count()), (vec![10], 2), "{outcomes:?}");
}

#[test]
fn a_flood_of_topics_at_the_source_leaves_capacity_for_local_clients() {
    let mut cluster = Cluster::empty();
    let capacity = BrokerCapacity { max_replicas: 20, max_metadata_bytes: 0 };
    cluster.register(&RegisterBroker { capacity, ..start_of(1) }).expect("registers");
    cluster.set(1, BrokerState::Unfenced);
    cluster.create_mirror(&[]);
    let steps = (0..20).map(|at| create_step(&format!("t{at}"), Uuid::from_u128(1000 + at), 1, &[]));
    assert_eq!(cluster.advance(steps.collect()).iter().filter(|outcome| outcome.is_ok()).count(), 10);
    assert_eq!(cluster.image.topic("t0").unwrap().account, mirror_account("m"));
    cluster.topic("local", &[&[1]], &[]);

    let topics = (0..10).map(|at| TopicReference::Name(format!("t{at}"))).collect();
    cluster.decide_for_mirror(DeleteTopics { topics });
    assert_eq!(cluster.image.account_totals(&mirror_account("m")).size, 0);
}

#[test]
fn copied_settings_lie_between_those_of_the_topic_and_of_the_brokers() {
    let mut cluster = with_mirrored_topic();
    let configured = settings(&[("log.retention.ms", "7")]);
    let described = |cluster: &Cluster| {
        let (layers, topic) = (BrokerLayers::new(&cluster.image, BrokerId(1), &configured), cluster.image.topic("t"));
        let value = layers.setting_of_topic(TopicSettings::description("retention.ms").unwrap(), topic.unwrap(), "0");
        assert_eq!(value.value.as_deref(), cluster.retention("t"));
        (value.source(), value.value.unwrap())
    };
    assert_eq!(described(&cluster), (Source::Default, "-1".to_owned()));
    cluster.alter("t", "retention.ms", Some("-1")).expect("a valid setting");
    let topic = cluster.key("t", 0).topic;
    let copied = settings(&[("retention.ms", "5"), ("max.compaction.lag.ms", "8")]);
    cluster.step(MirrorStep::SetSettings { topic, settings: copied }).expect("valid settings");
    assert_eq!(described(&cluster), (Source::Topic, "-1".to_owned()));
    assert!(cluster.alter("t", "min.compaction.lag.ms", Some("9")).is_err());
    cluster.alter("t", "min.compaction.lag.ms", Some("8")).expect("it suits the copied maximum");
    let conflicting = settings(&[("max.compaction.lag.ms", "7")]);
    assert!(cluster.step(MirrorStep::SetSettings { topic, settings: conflicting }).is_err());

    assert!(cluster.changes(failover(&[])));
    let resources =
        vec![ResourceChanges { resource: SettingsResource::Topic("t".into()), changes: Vec::new(), replace_all: true }];
    cluster.decide_for_mirror(AlterSettings { resources, validate_only: false });
    assert_eq!(described(&cluster), (Source::Default, "5".to_owned()));
    assert!(cluster.image.topic("t").unwrap().own_overrides().is_empty());
}

#[test]
fn a_refused_topic_is_writable_and_is_checked_again_only_after_a_change_of_the_mirror() {
    let mut cluster = Cluster::of(1);
    cluster.topic("t", &[&[1]], &[]);
    cluster.create_mirror(&[]);
    let copied = [("retention.ms", "5")];
    cluster.adopt("t", &copied).expect("the check begins");
    assert_eq!((cluster.state("t"), cluster.epochs("t"), cluster.retention("t")), (Checking(Empty), vec![1], None));
    cluster.end_check("t", false).expect("the check ends");
    assert_eq!((cluster.state("t"), cluster.epochs("t"), cluster.retention("t")), (Refused, vec![2], None));
    assert!(cluster.adopt("t", &copied).is_err());

    assert!(cluster.changes(update(spec(&["*"], &["t"]))));
    cluster.adopt("t", &copied).expect("the check begins again");
    assert_eq!(cluster.state("t"), Checking(Reuse));
    cluster.end_check("t", true).expect("the check ends");
    assert_eq!((cluster.state("t"), cluster.epochs("t"), cluster.retention("t")), (Copying, vec![3], Some("5")));
}

#[test]
fn an_ended_topic_is_copied_again_only_if_another_mirror_reuses_it() {
    let mut cluster = with_mirrored_topic();
    assert!(cluster.changes(failover(&[])) && cluster.changes(update(spec(&["*"], &["t"]))));
    assert!(cluster.adopt("t", &[]).unwrap_err().contains("never"));
    assert!(cluster.changes(MirrorChange::Delete));
    cluster.create_mirror(&[]);
    assert!(cluster.adopt("t", &[]).unwrap_err().contains("reuse"));

    assert!(cluster.changes(update(spec(&["*"], &["t"]))));
    cluster.adopt("t", &[("retention.ms", "5")]).expect("the check begins");
    cluster.end_check("t", false).expect("the check ends");
    assert_eq!(cluster.retention("t"), Some("-1"), "the first mirror's settings still protect the records");
    assert_eq!((cluster.epochs("t"), &cluster.mirrored("t").ended_epochs), (vec![3, 3], &vec![1, 1]));
}

#[test]
fn a_promotion_can_be_cancelled_until_it_ends_with_new_leader_epochs() {
    for bug in [None, Some(PlantedBug::MirrorEndKeepsEpoch)] {
        let mut cluster = with_mirrored_topic();
        cluster.settings.planted.bug = bug;
        let cancel = MirrorChange::CancelPromotion { topics: owned(&["t"]) };
        assert!(cluster.changes(promote(&["t", "t"])) && !cluster.changes(promote(&[])));
        assert!(cluster.changes(cancel.clone()) && cluster.step(cluster.end_of_promotion("t")).is_err());
        cluster.catch_up("t");
        assert!(cluster.changes(promote(&[])));
        cluster.step(cluster.end_of_promotion("t")).expect("promoted");
        assert_eq!((cluster.state("t"), &cluster.mirrored("t").ends), (Ended(Promoted), &vec![5, 6]));
        assert_eq!(cluster.mirrored("t").ended_epochs, cluster.epochs("t"));
        assert_eq!(cluster.epochs("t") == [1, 1], bug.is_none());
        assert!(!cluster.changes(promote(&["t"])) && !cluster.changes(failover(&["t"])));
        assert!(cluster.rejection(cancel).contains("already writable"));
    }
}

#[test]
fn the_report_of_a_former_leader_ends_no_promotion() {
    for bug in [None, Some(PlantedBug::OutdatedMirrorReportAccepted)] {
        let mut cluster = with_mirrored_topic();
        cluster.settings.planted.bug = bug;
        assert!(cluster.changes(promote(&[])));
        let report = cluster.end_of_promotion("t");
        cluster.set(cluster.partition("t", 1).leader.unwrap().0, BrokerState::ShuttingDown);
        assert_eq!(cluster.step(report).is_ok(), bug.is_some());
    }
}

#[test]
fn a_warning_outlasts_the_end_of_mirroring_and_only_a_pause_clears_it() {
    let mut cluster = with_mirrored_topic();
    let topic = cluster.image.topic("t").unwrap().id;
    for partition in [1, 0] {
        cluster.step(MirrorStep::StoreWarnings { topic, partitions: [partition].into() }).unwrap();
    }
    assert!(cluster.changes(update(spec(&["t", "other"], &[]))));
    assert!(cluster.changes(failover(&[])));
    assert_eq!(cluster.mirrored("t").may_miss_deletions, [0, 1].into());
    assert!(cluster.changes(MirrorChange::SetPaused(true)));
    assert!(cluster.mirrored("t").may_miss_deletions.is_empty());
}

#[test]
fn no_topic_is_promoted_unless_all_of_them_can_be() {
    let mut cluster = with_mirrored_topic();
    cluster.topic("local", &[&[1]], &[]);
    cluster.topic("u", &[&[1]], &[]);
    cluster.adopt("u", &[]).expect("the check begins");
    assert!(cluster.rejection(promote(&["t", "local"])).contains("no topic local"));
    assert!(cluster.rejection(promote(&[])).contains("check"));
    assert!(cluster.changes(MirrorChange::SetPaused(true)));
    assert!(cluster.rejection(promote(&["t"])).contains("paused"));
    assert!(cluster.changes(update(spec(&["u"], &[]))));
    assert!(cluster.rejection(promote(&["t"])).contains("patterns"));
}

#[test]
fn narrowing_or_deleting_a_mirror_makes_no_copy_writable() {
    let planted = Some(PlantedBug::DeletedMirrorEndsTopics);
    for (change, bug) in
        [(update(spec(&["x"], &[])), None), (MirrorChange::Delete, None), (MirrorChange::Delete, planted)]
    {
        let mut cluster = with_mirrored_topic();
        cluster.settings.planted.bug = bug;
        cluster.copy_topic("promoting", &[]).expect("created");
        cluster.topic("checked", &[&[1]], &[]);
        cluster.adopt("checked", &[]).expect("the check begins");
        cluster.catch_up("t");
        assert!(cluster.changes(promote(&["promoting"])) && cluster.changes(change));
        let states = ["t", "promoting", "checked"].map(|name| cluster.state(name));
        assert_eq!(states == [Mirroring, Copying, Refused], bug.is_none(), "{states:?}");
    }
}

#[test]
fn a_new_mirror_continues_or_fails_over_the_topics_of_a_deleted_one() {
    let mut cluster = with_mirrored_topic();
    let old_id = cluster.mirrored("t").mirror_id;
    for name in ["u", "v"] {
        cluster.copy_topic(name, &[]).expect("created");
    }
    assert!(cluster.changes(MirrorChange::Delete));
    let with_id = |id, change| AlterMirror { expected_id: Some(id), ..command(change) };
    assert!(cluster.decide_for_mirror(with_id(MirrorId(Uuid::nil()), failover(&[]))).is_err());
    cluster.decide_for_mirror(with_id(old_id, failover(&["v"]))).expect("a failover needs no mirror");

    let new_id = cluster.create_mirror(&[]);
    let (topic, source_topic_id) = (cluster.key("t", 0).topic, TopicId(Uuid::from_u128(0x51)));
    assert!(cluster.step(MirrorStep::Adopt { topic, source_topic_id, settings: settings(&[]) }).is_err());
    cluster.adopt("t", &[]).expect("the source is the same");
    assert_eq!(
        (cluster.state("t"), cluster.mirrored("t").mirror_id, cluster.epochs("t")),
        (Copying, new_id, vec![1, 1])
    );
    assert!(cluster.decide_for_mirror(with_id(old_id, failover(&[]))).is_err());
    cluster.decide_for_mirror(with_id(new_id, failover(&[]))).expect("the id is the new mirror's");
    assert_eq!(["t", "u", "v"].map(|name| cluster.state(name)), [Ended(FailedOver); 3]);
    assert_eq!(
        cluster.mirrored("u").mirror_id,
        new_id,
        "the new mirror must never copy a topic that it has failed over"
    );
}

#[test]
fn the_failover_of_compacted_topics_needs_a_complete_copy_and_skips_producer_ids_once() {
    let mut cluster = with_mirrored_topic();
    for name in ["a", "b", "c"] {
        cluster.copy_topic(name, &[COMPACT]).expect("created");
    }
    cluster.topic("checked", &[&[1]], &[COMPACT]);
    cluster.adopt("checked", &[]).expect("the check begins");
    assert!(cluster.rejection(failover(&[])).contains("--force"));
    assert!(cluster.changes(failover(&["t", "checked"])) && !cluster.changes(failover(&["t", "checked"])));
    assert_eq!((cluster.state("checked"), cluster.image.producer_id_jumps()), (Refused, 0));

    cluster.catch_up("a");
    assert!(cluster.changes(failover(&["a"])));
    let forced = MirrorChange::Failover { topics: Vec::new(), is_forced: true };
    assert!(cluster.changes(forced.clone()) && !cluster.changes(forced));
    assert_eq!((cluster.state("c"), cluster.image.producer_id_jumps()), (Ended(FailedOver), 2));
}

#[test]
fn a_promotion_does_not_hide_an_incomplete_copy_from_a_failover() {
    let mut cluster = with_mirrored_topic();
    for name in ["complete", "incomplete"] {
        cluster.copy_topic(name, &[COMPACT]).expect("created");
    }
    cluster.catch_up("complete");
    assert!(cluster.changes(promote(&[])));
    assert!(cluster.rejection(failover(&["incomplete"])).contains("--force"));
    assert!(cluster.changes(failover(&["complete"])));
}

#[test]
fn two_mirrors_do_not_check_a_topic_in_turns() {
    for (first_reuses, second_reuses, is_checked) in
        [(&[][..], &[][..], false), (&["t"], &[], false), (&["t"], &["t"], false), (&[], &["t"], true)]
    {
        let mut cluster = Cluster::of(1);
        cluster.topic("t", &[&[1]], &[]);
        cluster.create_mirror(first_reuses);
        cluster.adopt("t", &[]).expect("the check begins");
        cluster.end_check("t", false).expect("the check ends");
        let mirror_id = MirrorId(cluster.new_id());
        let change =
            MirrorChange::Create { id: mirror_id, spec: spec(&["*"], second_reuses), credentials: Bytes::new() };
        cluster.decide_for_mirror(AlterMirror { name: "second".into(), ..command(change) }).expect("created");
        let adopt = MirrorStep::Adopt {
            topic: cluster.key("t", 0).topic,
            source_topic_id: SOURCE_TOPIC,
            settings: settings(&[]),
        };
        let steps = vec![MirrorStep::SetSourceCluster("other".into()), adopt];
        let outcomes = cluster.decide_for_mirror(AdvanceMirror { mirror_id, revision: 1, steps });
        assert_eq!((outcomes[0].is_ok(), outcomes[1].is_ok()), (true, is_checked), "{outcomes:?}");
    }
}

#[test]
fn a_deleted_topic_is_copied_again_only_if_it_had_not_ended() {
    let mut cluster = with_mirrored_topic();
    let delete = |cluster: &mut Cluster| {
        let topics = vec![TopicReference::Id(cluster.key("t", 0).topic)];
        assert!(cluster.decide_for_mirror(DeleteTopics { topics })[0].1.is_ok());
    };
    delete(&mut cluster);
    cluster.copy_topic("t", &[]).expect("created again");
    cluster.alter_mirror(failover(&[])).expect("failed over");
    delete(&mut cluster);
    assert!(cluster.copy_topic("t", &[]).unwrap_err().contains("never copies it again"));
    cluster.topic("t", &[&[1]], &[]);
    assert!(cluster.adopt("t", &[]).unwrap_err().contains("never copies it again"));
}

#[test]
fn many_partitions_are_created_and_failed_over_in_several_batches() {
    let mut cluster = Cluster::of(1);
    let mirror_id = cluster.create_mirror(&[]);
    let partitions = MAX_MIRRORED_PARTITIONS as i32;
    let steps = (0..5).map(|at| create_step(&format!("t{at}"), Uuid::from_u128(1000 + at), partitions, &[]));
    // The checks of `Cluster::decide` would take seconds with this many partitions.
    let mut execute = |command: ControllerCommand| {
        let Decision { records, reply } = decide(&cluster.image, &cluster.settings, &command, 0);
        for record in &records {
            cluster.image.apply_mut(1, record).expect("a valid record");
        }
        (reply, cluster.image.clone())
    };
    let steps: Vec<_> = steps.collect();
    let (_, image) = execute(AdvanceMirror { mirror_id, revision: 1, steps: steps.clone() }.into());
    assert!((1..5).contains(&image.topic_count()));
    execute(AdvanceMirror { mirror_id, revision: 1, steps }.into());
    for (progress, has_read_only_topics) in [(CommandProgress::Incomplete, true), (CommandProgress::Complete, false)] {
        let (reply, image) = execute(command(failover(&[])).into());
        assert_eq!(reply, ControllerReply::AlterMirror(Ok(progress)));
        assert_eq!((image.topic_count(), image.topics().any(|topic| topic.is_mirrored())), (5, has_read_only_topics));
    }
}

#[test]
fn an_exclusion_of_voters_has_the_copies_checked_again() {
    let mut cluster = with_mirrored_topic();
    for name in ["ended", "promoting"] {
        cluster.copy_topic(name, &[]).expect("created");
    }
    assert!(cluster.changes(failover(&["ended"])) && cluster.changes(promote(&["promoting"])));
    cluster.store_sync_point(9, &["t", "ended", "promoting"]);
    let synced = |cluster: &Cluster| ["t", "ended", "promoting"].map(|name| cluster.mirrored(name).synced_ms);
    assert_eq!((synced(&cluster), cluster.state("promoting")), ([Some(9), None, Some(9)], Promoting));

    let (before, excluded_voters) = (cluster.image.clone(), owned(&["2:x"]));
    let record = ControllerChangeRecord { controller_epoch: 2, broker_id: 1, incarnation: "a".into(), excluded_voters };
    cluster.apply(&[record.into()]).expect("a valid record");
    cluster.check_mirrors_since(&before);
    let states = ["t", "ended", "promoting"].map(|name| cluster.state(name));
    assert_eq!(states, [Checking(Restored), Ended(FailedOver), Checking(Restored)]);
    assert_eq!((synced(&cluster), cluster.image.mirror("m").unwrap().sync_point_ms), ([None; 3], None));
    assert!(cluster.end_check("t", false).is_err() && cluster.image.topic("t").unwrap().is_mirrored());
    assert_eq!(cluster.retention("t"), Some("-1"));
}
