// SPDX-License-Identifier: Apache-2.0
//! Tests of a Mirror between two real brokers.

use std::time::Duration;

use anyhow::ensure;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use odradek_crds::Mirror;
use odradek_harness::eventually_async;
use odradek_plan::conditions;
use odradek_plan::kafka::wire::WireKafka;
use odradek_plan::kafka::{Kafka, KafkaMirrors, NewTopic};
use odradek_plan::mirror::validate::{HashedCredentials, cluster_key};
use odradek_plan::mirror::{reconcile, status};
use odradek_security::sasl::ScramMechanism;
use serde_json::json;

use crate::local_broker::LocalBroker;

const CLUSTER: &str = "
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata: {name: events, namespace: kafka, uid: 6f0f9d3c-8a55-4f2e-9f0b-1b1d8f3c2a10}
spec:
  version: 0.1.0
  replicas: 1
  listeners: [{name: scram, port: 9092, type: internal, authentication: {type: scram-sha-512}}]
  storage: {type: ephemeral}
";

/// Reconciles until the status has this reason in the condition. Returns the reasons of all changes.
async fn reconcile_until(
    mirror: &mut Mirror,
    password: Option<&str>,
    kafka: &WireKafka,
    (type_, reason): (&str, &str),
) -> Vec<&'static str> {
    let secret = password.map(|password| json!({"stringData": {"username": "mirror", "password": password}}));
    let secret: Option<Secret> = secret.map(|secret| serde_json::from_value(secret).unwrap());
    let mut changes = Vec::new();
    let reached = eventually_async(Duration::from_mins(1), async || {
        let (credentials, now) = (HashedCredentials::read(mirror, secret.as_ref()), Time(Timestamp::now()));
        let outcome = reconcile::reconcile(mirror, credentials, &now, kafka, &mut changes).await;
        let status = status::status(mirror, &outcome, &now);
        let status = mirror.status.insert(status);
        assert!(!format!("{status:?}").contains("hunter"), "{status:?}");
        ensure!(conditions::find(&status.conditions, type_).is_some_and(|found| found.reason == reason), "{status:?}");
        Ok(())
    });
    Box::pin(reached).await.unwrap();
    changes.iter().map(|change| change.reason).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_gets_new_credentials_and_is_failed_over_without_secret_source_and_valid_spec() {
    let source = LocalBroker::start(CLUSTER, &["127.0.0.1"]).await;
    let target = LocalBroker::start(&CLUSTER.replace("6f0f9d3c", "7a1a0e4d"), &["127.0.0.1"]).await;
    let address = source.running.address("scram").unwrap().to_string();
    let from = json!({"bootstrapServers": address, "authentication": {"type": "scram-sha-512"}, "secretName": "login"});
    let spec = json!({"clusterRef": {"name": "events"}, "source": from, "topics": {"include": ["*"]}});
    let mut mirror: Mirror =
        serde_json::from_value(json!({"metadata": {"name": "old", "namespace": "kafka"}, "spec": spec})).unwrap();
    let (key, kafka) = (cluster_key(&mirror), target.operator());
    source.running.set_password("mirror", "hunter2", ScramMechanism::Sha512).await.unwrap();
    for name in ["carts", "orders"] {
        let config = [("retention.ms".to_owned(), "1234000".to_owned())].into();
        let topic = NewTopic { name: name.into(), partitions: Some(1), replicas: None, config };
        source.operator().create_topic(&key, &topic).await.unwrap();
    }

    let changes = reconcile_until(&mut mirror, Some("hunter1"), &kafka, ("Stalled", "AuthenticationFailed")).await;
    assert_eq!(changes, ["Created"]);
    let changes = reconcile_until(&mut mirror, Some("hunter2"), &kafka, ("CaughtUp", "CaughtUp")).await;
    assert_eq!(changes, ["SentCredentials"]);
    // A Topic must not take the copied retention for a setting that it has to remove.
    let copy = kafka.topic(&key, "orders").await.unwrap().unwrap();
    assert!(copy.is_mirrored && copy.config.is_empty(), "{copy:?}");

    source.running.shutdown().await;
    let failover = json!({"mirrorId": mirror.status.as_ref().unwrap().mirror_id, "topics": ["orders"]});
    mirror.spec.failover = serde_json::from_value(failover).unwrap();
    mirror.spec.topics.include.clear();
    assert_eq!(reconcile_until(&mut mirror, None, &kafka, ("Stalled", "InvalidSpec")).await, ["FailedOver"]);

    for expected in [1, 0] {
        let mut changes = Vec::new();
        reconcile::delete(&mirror, &kafka, &mut changes).await.unwrap();
        assert_eq!(changes.len(), expected);
    }
    let settled = eventually_async(Duration::from_mins(1), async || {
        ensure!(kafka.mirror(&key, "old").await?.is_none(), "the mirror exists");
        Ok(())
    });
    settled.await.unwrap();
    for (name, is_mirrored) in [("carts", true), ("orders", false)] {
        assert_eq!(kafka.topic(&key, name).await.unwrap().unwrap().is_mirrored, is_mirrored, "{name}");
    }
    target.running.shutdown().await;
}
