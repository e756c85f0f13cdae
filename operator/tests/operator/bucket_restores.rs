// SPDX-License-Identifier: Apache-2.0
//! A Cluster with `restoreFrom`, and the Topics and Users that follow it, with a real API server and fake brokers.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use kube::api::{ListParams, Patch, PatchParams};
use odradek_crds::{Cluster, Topic, User, names};
use odradek_operator::controllers::{self, Scope};
use odradek_operator::user::known_users::revoke_deleted;
use odradek_plan::kafka::{RestoreView, TopicView};
use serde_json::{Value, json};

use crate::scenario::scenario;
use crate::support::nodes::{self, Fault};
use crate::support::{
    TestEnvironment, cluster_condition, deletion_confirmation, small_cluster, start_api_server, until,
};
use crate::topics::{self, topic};
use crate::users::{self, DONE, in_kafka, password, scram};

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn bucket_restores() {
    let (_plane, client) = start_api_server(nodes::control_plane_options()).await;
    let test = TestEnvironment::new(&client, "restored").await;
    scenario!(a_correction_replaces_all_pods_and_the_end_replaces_none(&test));

    let controllers =
        tokio::spawn(controllers::run(Scope::Namespace(test.namespace.clone()), Arc::clone(&test.context)));
    scenario!(a_topic_takes_over_and_deletes_nothing(&test));
    scenario!(users_take_over_and_revoke_nothing(&test));
    controllers.abort();
}

/// Reconciles the Cluster while its brokers run, are not ready, and report a blocked restore. Returns the uids of the pods, if
/// there are three.
async fn reconcile_blocked(test: &TestEnvironment) -> Option<BTreeSet<String>> {
    nodes::play(test, "c", Some(Fault::RestoreBlocked)).await.ok()?;
    let pods = test.api::<Pod>().list(&ListParams::default()).await.unwrap();
    let uids: BTreeSet<String> =
        pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()).filter_map(ResourceExt::uid).collect();
    test.reconcile("c").await;
    (uids.len() == 3).then_some(uids)
}

async fn set_source(test: &TestEnvironment, source: Value) {
    let patch = Patch::Merge(json!({"spec": {"restoreFrom": source}}));
    test.api::<Cluster>().patch("c", &PatchParams::default(), &patch).await.unwrap();
}

async fn a_correction_replaces_all_pods_and_the_end_replaces_none(test: &TestEnvironment) {
    let listener = "type: internal, tls: true, authentication: {type: scram-sha-512}";
    let cluster = small_cluster("c").replace("replicas: 1", "replicas: 3").replace("type: internal", listener)
        + "  config: {log.retention.ms: 1000}\n"
        + "  bucket: {url: 's3://new'}\n  restoreFrom: {url: 's3://typo', credentialsSecret: reader}\n";
    test.create::<Cluster>(&cluster).await;
    test.reconcile("c").await;
    nodes::form_cluster(test, "c").await;
    let state = async |type_: &str| cluster_condition(&test.cluster("c").await, type_);
    let has_settings = || test.kafka.with_view(&test.namespace, "c", |view| !view.operator_settings.is_empty());
    let first = until("the restore runs", async || {
        let uids = reconcile_blocked(test).await?;
        (state("Restored").await == "False/Blocked").then_some(uids)
    })
    .await;
    assert_eq!(state("Stalled").await, "True/BucketSecretMissing");
    assert_eq!(state("BucketReady").await, "False/SecretMissing");
    assert!(!has_settings());
    assert_eq!(test.cluster("c").await.status.unwrap().rebalance, None);

    set_source(test, json!({"url": "s3://old"})).await;
    let corrected =
        until("all pods are replaced", async || reconcile_blocked(test).await.filter(|uids| uids.is_disjoint(&first)))
            .await;

    for id in 0..3 {
        test.report_fake_pod_ready(&names::pod("c", id)).await.unwrap();
    }
    test.kafka.serve_brokers(&test.namespace, "c", &[(0, true), (1, true), (2, true)]);
    let done = RestoreView { stage: "Done".into(), ..RestoreView::default() };
    test.kafka.with_view(&test.namespace, "c", |view| view.restore = Some(done));
    set_source(test, Value::Null).await;
    until("the shorter default retention is refused", async || {
        test.reconcile("c").await;
        (state("Stalled").await == "True/WouldDeleteRecords").then_some(())
    })
    .await;
    test.reconcile("c").await;
    assert!(!has_settings());
    let confirmation = Patch::Merge(deletion_confirmation(&test.cluster("c").await.status.unwrap().conditions));
    test.api::<Cluster>().patch("c", &PatchParams::default(), &confirmation).await.unwrap();
    until("the Cluster is ready", async || {
        test.reconcile("c").await;
        (state("Ready").await == "True/Reconciled").then_some(())
    })
    .await;
    assert_eq!(state("Restored").await, "True/Done");
    assert!(has_settings());
    let pods = test.api::<Pod>().list(&ListParams::default()).await.unwrap();
    assert_eq!(pods.iter().filter_map(ResourceExt::uid).collect::<BTreeSet<_>>(), corrected);
}

async fn a_topic_takes_over_and_deletes_nothing(test: &TestEnvironment) {
    let (kafka, namespace) = (&test.kafka, &test.namespace);
    let edit = async |patch: Value| {
        test.api::<Topic>().patch("orders", &PatchParams::default(), &Patch::Merge(patch)).await.unwrap();
    };
    let config = [("retention.ms".to_owned(), "9000".to_owned())].into();
    let restored = TopicView { id: "old".into(), partitions: 2, replicas: 1, config, ..TopicView::default() };
    kafka.put_topic(namespace, "c", "orders", restored.clone());
    kafka.put_partitions(namespace, "c", "orders", &[&[0], &[1]]);
    test.create::<Topic>(&topic("orders", "  partitions: 1\n  replicas: 2\n  config: {retention.ms: 10}\n")).await;
    topics::wait(test, "orders", "Stalled", "True/WouldDeleteRecords").await;
    // The second refusal finds the label of the first one.
    edit(json!({"spec": {"config": {"retention.ms": 11}}})).await;
    let status = until("the Topic is refused again", async || {
        let status = json!(test.api::<Topic>().get("orders").await.unwrap().status).to_string();
        status.contains("from 9000 to 11").then_some(status)
    })
    .await;
    assert!(status.contains("the restored cluster already contains"), "{status}");
    assert_eq!(kafka.topic_of(namespace, "c", "orders").as_ref(), Some(&restored));

    edit(json!({"spec": {"config": {"retention.ms": 9000}}})).await;
    topics::wait(test, "orders", "MorePartitions", "True/CannotBeRemoved").await;
    until("the partitions have a second replica", async || {
        kafka.layout_of(namespace, "c").partitions.iter().all(|partition| partition.replicas.len() == 2).then_some(())
    })
    .await;

    // `odradek topic restore` brings a deleted topic back with a new id.
    let returned = TopicView { id: "new".into(), replicas: 2, ..restored };
    kafka.put_topic(namespace, "c", "orders", returned.clone());
    edit(json!({"spec": {"partitions": 2}})).await;
    until("the Topic has the new id", async || {
        test.api::<Topic>().get("orders").await.unwrap().status?.topic_id.filter(|id| id == "new")
    })
    .await;
    assert_eq!((kafka.topic_of(namespace, "c", "orders"), kafka.creations()), (Some(returned), 0));
}

async fn users_take_over_and_revoke_nothing(test: &TestEnvironment) {
    let metadata = json!({"name": "saved", "labels": {"app.kubernetes.io/managed-by": odradek_plan::OPERATOR}});
    let secret = json!({"metadata": metadata, "type": "servicebinding.io/kafka", "stringData": {"password": "former"}});
    test.create::<Secret>(&secret.to_string()).await;
    test.create::<User>(&scram("saved", "")).await;
    users::wait(test, "saved", DONE).await;
    let restored = in_kafka(test, "saved").unwrap();
    assert_eq!(restored.password(), "former");

    for name in ["unsaved", "unmanaged"] {
        test.kafka.put_user(&test.namespace, "c", name, restored.clone());
    }
    test.create::<User>(&scram("unsaved", "")).await;
    users::wait(test, "unsaved", DONE).await;
    let new = password(test, "unsaved").await;
    assert_ne!(new, "former");
    assert_eq!(in_kafka(test, "unsaved").unwrap().password(), new);

    Box::pin(revoke_deleted(&test.cluster("c").await, &test.context)).await;
    assert_eq!(in_kafka(test, "unmanaged"), Some(restored));
}
