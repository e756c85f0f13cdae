// SPDX-License-Identifier: Apache-2.0
//! Tests with a real broker: it accepts the configuration file and the requests of the operator.

use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use odradek_assembly::config::Config;
use odradek_crds::Cluster;
use odradek_harness::checkout;
use odradek_plan::cluster::reference::{ClusterState, ReferencedCluster};
use odradek_plan::cluster::{ObservedCluster, build};
use odradek_plan::kafka::users::KafkaUsers as _;
use odradek_plan::kafka::wire::{Addresses, TlsClient, TlsFiles, WireKafka};
use odradek_plan::kafka::{ClusterKey, Kafka, KafkaError, KafkaGroups as _, NewTopic};
use odradek_plan::managed::outcome::Outcome;
use odradek_plan::placement::Move;
use odradek_plan::topic;

use crate::local_broker::LocalBroker;
use crate::planned::{validated, yaml};

fn key() -> ClusterKey {
    ClusterKey { namespace: "shop".into(), name: "events".into() }
}

const CLUSTER: &str = "
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata: {name: events, namespace: shop, uid: 6f0f9d3c-8a55-4f2e-9f0b-1b1d8f3c2a10}
spec:
  version: 0.1.0
  replicas: 1
  listeners: [{name: plain, port: 9092, type: internal}]
  config: {num.partitions: 6}
  storage: {type: ephemeral}
";

/// The addresses of one broker. While `is_stalled`, its private listener seems not to respond.
struct OneBroker {
    private: SocketAddr,
    files: TlsFiles,
    unresponsive: TcpListener,
    is_stalled: std::sync::Arc<AtomicBool>,
}

impl OneBroker {
    fn new(broker: &LocalBroker) -> Self {
        Self {
            private: broker.private(),
            files: broker.files_of_operator(),
            // Accepts connections and never responds.
            unresponsive: TcpListener::bind("127.0.0.1:0").unwrap(),
            is_stalled: std::sync::Arc::default(),
        }
    }
}

impl Addresses for OneBroker {
    fn bootstrap(&self, _: &ClusterKey) -> String {
        let is_stalled = self.is_stalled.load(Ordering::Relaxed);
        if is_stalled { self.unresponsive.local_addr().unwrap() } else { self.private }.to_string()
    }

    fn private(&self, _: &ClusterKey, broker: i32) -> String {
        if broker == 0 { self.private } else { self.unresponsive.local_addr().unwrap() }.to_string()
    }

    fn certificate<'a>(&'a self, _: &'a ClusterKey) -> BoxFuture<'a, Result<TlsClient, String>> {
        Box::pin(async { Ok(TlsClient::checking_names(&self.files).unwrap()) })
    }
}

fn settings_of(pairs: &[(&str, &str)]) -> std::collections::BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_serves_the_requests_of_the_operator() {
    let broker = LocalBroker::start(CLUSTER, &["127.0.0.1"]).await;
    let kafka = WireKafka::new(Box::new(OneBroker::new(&broker)));

    // Brokers 7 and 8 do not respond.
    let view = kafka.view(&key(), &[7, 8, 0]).await.unwrap();
    assert_eq!(view.cluster_id, broker.valid.cluster_id);
    assert_eq!((view.brokers.len(), view.brokers[0].id, view.brokers[0].fenced), (1, 0, false));
    assert!(view.leaderless_partitions.is_empty());
    assert_eq!(kafka.bootstrap(&key()).await.unwrap(), [0]);

    assert_eq!(kafka.topic(&key(), "orders").await.unwrap(), None);
    let orders = NewTopic {
        name: "orders".into(),
        partitions: Some(3),
        replicas: Some(1),
        config: settings_of(&[("retention.ms", "60000")]),
    };
    let created = kafka.create_topic(&key(), &orders).await.unwrap();
    assert_eq!((created.partitions, created.replicas, created.id.len()), (3, 1, 22));
    assert_eq!(kafka.topic(&key(), "orders").await.unwrap().as_ref(), Some(&created));

    let plain = NewTopic { name: "plain".into(), ..NewTopic::default() };
    assert_eq!(kafka.create_topic(&key(), &plain).await.unwrap().partitions, 6);

    // The broker has no bucket, which a rollout repairs only if the Cluster has one.
    let topic =
        yaml("{metadata: {name: t}, spec: {clusterRef: {name: events}, config: {remote.storage.enable: true}}}");
    let valid = topic::validate::validate(&topic, &[], &ClusterState::NotFound).unwrap();
    for has_bucket in [false, true] {
        let cluster = ReferencedCluster { has_bucket, has_started: true, brokers: 1, ..ReferencedCluster::default() };
        let outcome = topic::reconcile::reconcile(&topic, &valid, &cluster, &kafka, &mut Vec::new()).await;
        let is_waiting = matches!(outcome, Ok(Outcome::Retrying { reason: "WaitingForBucket", .. }));
        assert_eq!((is_waiting, outcome.is_ok()), (has_bucket, has_bucket), "{outcome:?}");
    }
    assert_eq!(kafka.partition_counts(&key()).await.unwrap()["orders"], 3);

    kafka.add_partitions(&key(), "orders", 5).await.unwrap();
    let changes = [("retention.ms".to_owned(), None), ("segment.ms".to_owned(), Some("7000".to_owned()))].into();
    kafka.alter_settings(&key(), "orders", &changes).await.unwrap();
    let changed = kafka.topic(&key(), "orders").await.unwrap().unwrap();
    assert_eq!((changed.partitions, changed.config), (5, settings_of(&[("segment.ms", "7000")])));
    kafka.elect_preferred_leaders(&key()).await.unwrap();

    // All partitions have one replica, so the stop has to wait for none of them.
    let check = kafka.may_stop(&key(), &[0], 0).await.unwrap().unwrap();
    assert_eq!((check.may_stop, check.blocking_count, check.waived_count), (true, 0, 11));
    assert_eq!(kafka.may_stop(&key(), &[0], 5).await.unwrap(), None);

    let layout = kafka.layout(&key()).await.unwrap();
    assert_eq!((layout.partitions.len(), layout.replicas_on(0)), (11, 11));
    assert!(layout.partitions.iter().all(|partition| partition.replicas == [0] && partition.has_leader));
    assert!(layout.brokers[0].is_alive && layout.brokers[0].space.is_some_and(|space| space.total > space.free));
    assert_eq!(kafka.space(&key(), &[0, 7]).await.unwrap().into_keys().collect::<Vec<_>>(), [0]);
    let mut healthy = odradek_plan::kafka::BrokerFindings::default();
    healthy.volume.replica_count = 11;
    assert_eq!(kafka.findings(&key(), &[0, 7]).await, [(0, healthy)].into());
    let to_nowhere = Move { topic: "orders".into(), index: 0, from: vec![0], replicas: vec![5], ..Move::default() };
    let refused = kafka.reassign(&key(), &[to_nowhere], false).await.unwrap();
    assert!(refused[0].starts_with("orders-0: the broker returned INVALID_REPLICA_ASSIGNMENT"), "{refused:?}");
    kafka.limit_copying(&key(), Some(1_000_000)).await.unwrap();
    kafka.limit_copying(&key(), None).await.unwrap();
    kafka.unregister(&key(), 5).await.unwrap();

    let again = kafka.create_topic(&key(), &orders).await.unwrap_err();
    assert!(matches!(again, KafkaError::Refused { ref code, .. } if code == "TOPIC_ALREADY_EXISTS"), "{again}");
    assert!(kafka.delete_topic(&key(), &created.id).await.unwrap());
    assert!(!kafka.delete_topic(&key(), &created.id).await.unwrap(), "deleted already");
    assert_eq!(kafka.topic(&key(), "orders").await.unwrap(), None);
    // A new topic with the same name has another id.
    kafka.create_topic(&key(), &orders).await.unwrap();
    assert!(!kafka.delete_topic(&key(), &created.id).await.unwrap());
    assert!(!kafka.delete_topic(&key(), "orders").await.unwrap(), "a name is no id");
    assert!(kafka.topic(&key(), "orders").await.unwrap().is_some());

    broker.running.shutdown().await;
    assert!(matches!(kafka.view(&key(), &[0]).await, Err(KafkaError::Unreachable { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_without_a_response_delays_no_other_one() {
    let broker = LocalBroker::start(CLUSTER, &["127.0.0.1"]).await;
    let addresses = OneBroker::new(&broker);
    let is_stalled = std::sync::Arc::clone(&addresses.is_stalled);
    let kafka = WireKafka::new(Box::new(addresses));
    is_stalled.store(true, Ordering::Relaxed);
    let key = key();
    let mut stalled = Box::pin(kafka.topic(&key, "first"));
    assert!(tokio::time::timeout(Duration::from_millis(200), &mut stalled).await.is_err());

    is_stalled.store(false, Ordering::Relaxed);
    // The first request is not polled meanwhile, so it cannot time out and release what it holds.
    let second = tokio::time::timeout(Duration::from_mins(1), kafka.topic(&key, "second")).await;
    assert_eq!(second.expect("the second request waits for the first").unwrap(), None);
    drop(stalled);
    broker.running.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_cannot_be_encoded_fails_alone() {
    let broker = LocalBroker::start(CLUSTER, &["127.0.0.1"]).await;
    let (kafka, long) = (broker.operator(), "a".repeat(40_000));
    let topic = NewTopic { name: "long".into(), config: [("x".into(), long.clone())].into(), ..NewTopic::default() };
    let errors = [
        kafka.create_topic(&key(), &topic).await.err(),
        kafka.group_settings(&key(), &long).await.err(),
        kafka.user(&key(), &long).await.err(),
    ];
    assert!(errors.iter().all(|error| matches!(error, Some(KafkaError::TooLarge(_)))), "{errors:?}");
    assert_eq!(kafka.topic(&key(), "orders").await, Ok(None));
    broker.running.shutdown().await;
}

#[test]
fn a_broker_accepts_the_configuration_file_of_the_operator() {
    let fixture = checkout().join("operator/plan/tests/fixtures/full.yaml");
    let cluster: Cluster = serde_yaml::from_str(&std::fs::read_to_string(fixture).unwrap()).unwrap();
    let valid = validated(&cluster, &ObservedCluster::default());
    let workload = build::broker(&valid, &valid.brokers[0]).workload.unwrap();
    Config::parse(&workload.config_map.data.unwrap()["broker.yaml"]).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_gets_the_settings_that_need_no_restart() {
    let config = "logging: {level: debug}\n  config: {log.retention.hours: 2, follower.replication.throttled.rate: 9}";
    let broker = LocalBroker::start(&CLUSTER.replace("config: {num.partitions: 6}", config), &["127.0.0.1"]).await;
    let (kafka, settings) = (broker.operator(), &broker.valid.settings);
    let changes = settings.changes(&kafka.view(&key(), &[0]).await.unwrap());
    assert_eq!(changes.len(), 3);
    kafka.alter_operator_settings(&key(), 0, &changes).await.unwrap();
    kafka.limit_copying(&key(), Some(5)).await.unwrap();
    let view = kafka.view(&key(), &[0]).await.unwrap();
    assert!(settings.changes(&view).is_empty(), "{view:?}");
    let dynamic: Vec<_> = view.dynamic_settings.iter().map(|(name, of)| (name.as_str(), of.all_brokers)).collect();
    assert_eq!(dynamic, [("follower.replication.throttled.rate", true)]);

    let unknown = [("num.partitions".to_owned(), Some("3".to_owned()))].into();
    let refused = kafka.alter_operator_settings(&key(), 0, &unknown).await;
    assert!(matches!(refused, Err(KafkaError::Refused { retriable: false, .. })), "{refused:?}");
    broker.running.shutdown().await;
}
