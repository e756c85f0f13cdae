// SPDX-License-Identifier: Apache-2.0
//! Decisions about registrations, topics and producer ids. The records of each decision are applied before the next one.

use odradek_model::{BrokerId, SettingError, TopicId};
use uuid::Uuid;

use super::*;

struct TestCluster {
    image: Image,
    settings: ControllerSettings,
}

impl TestCluster {
    /// A cluster with these unfenced brokers.
    fn new(brokers: &[i32]) -> Self {
        let mut cluster = Self { image: Image::empty(), settings: ControllerSettings::default() };
        let cluster_id = ClusterId::new("c").expect("valid id");
        for record in bootstrap(&cluster.image, &cluster_id) {
            cluster.image.apply_mut(1, &record).expect("record is valid");
        }
        for broker in brokers {
            let (broker_id, broker_epoch) = (BrokerId(*broker), cluster.register(*broker, 1).expect("registers"));
            let unfence =
                ChangeBrokerState { broker_id, broker_epoch, state: BrokerState::Unfenced, never_heard: false };
            cluster.decide(&ControllerCommand::ChangeBrokerState(unfence));
        }
        cluster
    }

    fn decide(&mut self, command: &ControllerCommand) -> ControllerReply {
        let Decision { records, reply } = decide(&self.image, &self.settings, command, 0);
        for record in records {
            self.image.apply_mut(1, &record).expect("the image accepts the records of a decision");
        }
        reply
    }

    fn register(&mut self, id: i32, incarnation: u128) -> Result<BrokerEpoch, RegisterBrokerError> {
        match self.decide(&ControllerCommand::RegisterBroker(registration(id, incarnation))) {
            ControllerReply::RegisterBroker(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn create(&mut self, topics: Vec<NewTopic>) -> Vec<(String, Result<CreatedTopic, CreateTopicError>)> {
        let command = CreateTopics { topics, validate_only: false, placement_seed: 0 };
        match self.decide(&ControllerCommand::CreateTopics(command)) {
            ControllerReply::CreateTopics(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn create_one(&mut self, topic: NewTopic) -> Result<CreatedTopic, CreateTopicError> {
        self.create(vec![topic]).pop().expect("one answer").1
    }

    fn delete(&mut self, topics: Vec<TopicReference>) -> Vec<(TopicReference, Result<DeletedTopic, DeleteTopicError>)> {
        match self.decide(&ControllerCommand::DeleteTopics(DeleteTopics { topics })) {
            ControllerReply::DeleteTopics(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn producer_ids(&mut self, broker: i32, epoch: i64) -> Result<ProducerIdBlock, AllocateProducerIdsError> {
        let command = AllocateProducerIds { broker_id: BrokerId(broker), broker_epoch: epoch };
        match self.decide(&ControllerCommand::AllocateProducerIds(command)) {
            ControllerReply::AllocateProducerIds(reply) => reply,
            other => panic!("{other:?}"),
        }
    }
}

fn registration(id: i32, incarnation: u128) -> RegisterBroker {
    let (incarnation, boot_id, log_dir) = (Uuid::from_u128(incarnation), String::new(), String::new());
    RegisterBroker { incarnation, boot_id, log_dir, ..scenarios::start_of(id) }
}

fn topic(name: &str, partitions: i32, replication_factor: i16) -> NewTopic {
    let sum = name.bytes().fold(7, |sum: u128, byte| sum * 31 + u128::from(byte));
    NewTopic {
        name: name.into(),
        id: TopicId(Uuid::from_u128(sum)),
        partitions,
        replication_factor,
        assignments: vec![],
        settings: vec![],
    }
}

fn by_name(name: &str) -> TopicReference {
    TopicReference::Name(name.into())
}

#[test]
fn broker_epochs_rise_and_a_repeated_registration_changes_nothing() {
    let mut cluster = TestCluster::new(&[]);
    let first = cluster.register(1, 1).expect("registers");
    assert_eq!(first, 2, "the offset of the record");
    let end = cluster.image.end_offset();
    assert_eq!(cluster.register(1, 1), Ok(first));
    assert_eq!(cluster.image.end_offset(), end, "nothing was appended");
    let second = cluster.register(1, 2).expect("registers");
    let other = cluster.register(2, 1).expect("registers");
    assert!(first < second && second < other);
    assert_eq!(cluster.image.broker(BrokerId(1)).map(|broker| broker.epoch), Some(second));
}

#[test]
fn invalid_registrations_are_refused() {
    let mut cluster = TestCluster::new(&[]);
    let mut refuse = |change: fn(&mut RegisterBroker)| {
        let mut command = registration(1, 1);
        change(&mut command);
        match cluster.decide(&ControllerCommand::RegisterBroker(command)) {
            ControllerReply::RegisterBroker(Err(error)) => error.to_string(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(
        refuse(|r| r.cluster_id = ClusterId::new("d").expect("valid id")),
        "the broker belongs to cluster d, this is c"
    );
    assert!(refuse(|r| r.broker_id = BrokerId(-1)).contains("-1"));
    assert!(refuse(|r| r.endpoints.clear()).contains("0 given"));
    assert!(refuse(|r| r.endpoints[0].host.clear()).contains("no host"));
    assert!(refuse(|r| r.endpoints.push(r.endpoints[0].clone())).contains("PLAIN is given twice"));
}

#[test]
fn topics_get_defaults_ids_and_partitions() {
    let mut cluster = TestCluster::new(&[1]);
    cluster.settings.default_partitions = 3;
    let created = cluster.create_one(topic("a", -1, -1)).expect("created");
    assert_eq!((created.partitions, created.replication_factor), (3, 1));
    let image = cluster.image.topic("a").expect("exists");
    assert_eq!(image.id, created.id);
    assert!(image.partitions.iter().all(|p| p.leader == Some(BrokerId(1)) && p.leader_epoch == 0));
    // The default replication factor is min(3, brokers).
    let mut cluster = TestCluster::new(&[1, 2, 3, 4]);
    assert_eq!(cluster.create_one(topic("a", 2, -1)).map(|c| c.replication_factor), Ok(3));
    cluster.settings.default_replication_factor = Some(2);
    assert_eq!(cluster.create_one(topic("b", 2, -1)).map(|c| c.replication_factor), Ok(2));
}

#[test]
fn validate_only_appends_no_records() {
    let mut cluster = TestCluster::new(&[1]);
    let command = CreateTopics { topics: vec![topic("a", 1, 1)], validate_only: true, placement_seed: 0 };
    let decision = decide(&cluster.image, &cluster.settings, &ControllerCommand::CreateTopics(command), 0);
    assert!(decision.records.is_empty());
    let ControllerReply::CreateTopics(reply) = decision.reply else { panic!("another reply") };
    assert!(reply[0].1.is_ok());
    assert!(cluster.create_one(topic("a", 1, 1)).is_ok(), "the topic was not created before");
}

#[test]
fn each_invalid_topic_is_refused_with_its_own_error() {
    use CreateTopicError as E;
    let mut cluster = TestCluster::new(&[1]);
    cluster.create_one(topic("a.b", 1, 1)).expect("created");
    let mut refuse = |topic: NewTopic| {
        let error = cluster.create_one(topic).expect_err("refused");
        let text = error.to_string();
        (error, text)
    };
    assert!(matches!(refuse(topic("a.b", 1, 1)).0, E::AlreadyExists(_)));
    let (error, text) = refuse(topic("a_b", 1, 1));
    assert!(matches!(error, E::Collides { .. }) && text.contains("a.b"), "{text}");
    assert!(matches!(refuse(topic("bad name", 1, 1)).0, E::InvalidName(_)));
    assert!(matches!(refuse(topic("", 1, 1)).0, E::InvalidName(_)));
    assert!(matches!(refuse(topic("__cluster_metadata", 1, 1)).0, E::InvalidRequest(_)));
    for partitions in [0, -2] {
        assert!(matches!(refuse(topic("x", partitions, 1)).0, E::InvalidPartitions(_)));
    }
    for factor in [0, -2, 2] {
        assert!(matches!(refuse(topic("x", 1, factor)).0, E::InvalidReplicationFactor(_)));
    }
    assert_eq!(refuse(topic("x", 10_001, 1)).0, E::TooManyPartitions);
    let with = |name: &str, value: Option<&str>| NewTopic {
        settings: vec![(name.into(), value.map(Into::into))],
        ..topic("x", 1, 1)
    };
    let (error, text) = refuse(with("retention.msec", Some("1")));
    assert!(matches!(error, E::InvalidSetting(SettingError::Unknown { .. })) && text.contains("retention.msec"));
    let (error, text) = refuse(with("retention.ms", Some("soon")));
    assert!(matches!(error, E::InvalidSetting(SettingError::Value { .. })) && text.contains("retention.ms"));
    assert_eq!(refuse(with("retention.ms", None)).0, E::NullSetting("retention.ms".into()));
    assert_eq!(cluster.image.topic_count(), 1, "no refused topic was created");
}

#[test]
fn the_settings_in_a_request_fit_into_one_batch_of_the_log() {
    let cluster = TestCluster::new(&[1]);
    let long = vec!["0:1"; 8_000].join(",");
    let settings = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
    let settings: Vec<_> = settings.iter().map(|name| ((*name).to_owned(), Some(long.clone()))).collect();
    let topics = (0..300).map(|n| NewTopic { settings: settings.clone(), ..topic(&format!("t{n}"), 1, 1) }).collect();
    let command = CreateTopics { topics, validate_only: false, placement_seed: 0 };
    let decision = decide(&cluster.image, &cluster.settings, &ControllerCommand::CreateTopics(command), 0);
    let ControllerReply::CreateTopics(reply) = decision.reply else { panic!("another reply") };
    let created = reply.iter().filter(|(_, outcome)| outcome.is_ok()).count();
    assert!((200..300).contains(&created), "{created} topics");
    let bytes: usize = decision.records.iter().map(Record::encoded_len).sum();
    assert!(bytes < crate::MAX_BATCH_BYTES, "{bytes} bytes");
}

#[test]
fn manual_assignments_are_validated() {
    use CreateTopicError as E;
    let mut cluster = TestCluster::new(&[1, 2]);
    let manual = |assignments: &[(i32, &[i32])]| NewTopic {
        assignments: assignments.iter().map(|(partition, brokers)| (*partition, brokers.to_vec())).collect(),
        ..topic("m", -1, -1)
    };
    let mut refuse = |topic: NewTopic| cluster.create_one(topic).expect_err("refused");
    for bad in [
        manual(&[(0, &[])]),
        manual(&[(0, &[1, 1])]),
        manual(&[(0, &[9])]),
        manual(&[(0, &[1]), (0, &[2])]),
        manual(&[(1, &[1])]),
        manual(&[(0, &[1]), (1, &[1, 2])]),
    ] {
        assert!(matches!(refuse(bad), E::InvalidAssignment(_)));
    }
    assert!(matches!(refuse(NewTopic { partitions: 1, ..manual(&[(0, &[1])]) }), E::InvalidRequest(_)));
    assert!(matches!(refuse(NewTopic { replication_factor: 1, ..manual(&[(0, &[1])]) }), E::InvalidRequest(_)));
    let created = cluster.create_one(manual(&[(1, &[1, 2]), (0, &[2, 1])])).expect("created");
    assert_eq!((created.partitions, created.replication_factor), (2, 2));
    let partitions = &cluster.image.topic("m").expect("exists").partitions;
    assert_eq!(partitions[0].replicas, [BrokerId(2), BrokerId(1)]);
    assert_eq!(partitions[1].leader, Some(BrokerId(1)));
}

#[test]
fn duplicates_in_a_request_are_refused_and_the_other_topics_are_created() {
    let mut cluster = TestCluster::new(&[1]);
    let reply = cluster.create(vec![
        topic("a", 1, 1),
        topic("b", 1, 1),
        topic("a", 1, 1),
        topic("c.d", 1, 1),
        topic("c_d", 1, 1),
    ]);
    let names: Vec<&str> = reply.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["a", "b", "c.d", "c_d"]);
    assert!(matches!(reply[0].1, Err(CreateTopicError::InvalidRequest(_))));
    assert!(reply[1].1.is_ok() && reply[2].1.is_ok());
    assert!(matches!(reply[3].1, Err(CreateTopicError::Collides { .. })), "collides with a topic of the same request");
}

#[test]
fn topics_are_deleted_by_name_or_id() {
    let mut cluster = TestCluster::new(&[1]);
    let ids: Vec<TopicId> =
        ["a", "b", "c", "d"].map(|name| cluster.create_one(topic(name, 1, 1)).expect("created").id).to_vec();
    let unknown = TopicReference::Id(TopicId(Uuid::from_u128(99)));
    let zero = TopicReference::Id(TopicId::ZERO);
    let request = vec![
        by_name("a"),
        TopicReference::Id(ids[1]),
        by_name("none"),
        unknown.clone(),
        zero.clone(),
        by_name("c"),
        TopicReference::Id(ids[2]),
        by_name("d"),
        by_name("d"),
    ];
    let reply = cluster.delete(request);
    let outcomes: Vec<_> = reply.iter().map(|(_, outcome)| outcome.clone().map(|deleted| deleted.id)).collect();
    assert_eq!(
        outcomes,
        [
            Ok(ids[0]),
            Ok(ids[1]),
            Err(DeleteTopicError::UnknownName),
            Err(DeleteTopicError::UnknownId),
            Err(DeleteTopicError::NoReference),
            Err(DeleteTopicError::Duplicate),
            Err(DeleteTopicError::Duplicate),
            Err(DeleteTopicError::Duplicate),
        ]
    );
    let left: Vec<&str> = cluster.image.topics().map(|topic| topic.name.as_str()).collect();
    assert_eq!(left, ["c", "d"]);
}

#[test]
fn producer_ids_are_allocated_in_blocks_once() {
    let mut cluster = TestCluster::new(&[1, 2]);
    let epoch = |cluster: &TestCluster, id| cluster.image.broker(BrokerId(id)).expect("exists").epoch;
    let (one, two) = (epoch(&cluster, 1), epoch(&cluster, 2));
    assert_eq!(cluster.producer_ids(1, one), Ok(ProducerIdBlock { first: 0, len: 1000 }));
    assert_eq!(cluster.producer_ids(2, two), Ok(ProducerIdBlock { first: 1000, len: 1000 }));
    assert_eq!(cluster.producer_ids(1, one), Ok(ProducerIdBlock { first: 2000, len: 1000 }));
    assert_eq!(cluster.producer_ids(3, 1), Err(AllocateProducerIdsError::UnknownBroker(BrokerId(3))));
    let (given, present) = (one - 1, one);
    assert_eq!(cluster.producer_ids(1, given), Err(AllocateProducerIdsError::StaleBrokerEpoch { given, present }));
}
