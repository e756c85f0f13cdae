// SPDX-License-Identifier: Apache-2.0
//! Tests of Mirrors with a real API server and fake brokers. The histories promote and fail over real mirrors.

use std::sync::Arc;

use anyhow::ensure;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, Patch, PatchParams};
use odradek_crds::{Cluster, Mirror};
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_harness::eventually_async;
use odradek_operator::context::Context;
use odradek_operator::controllers::{self, Scope};
use odradek_operator::metrics::Metrics;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::support::{Namespaced, PATIENCE, TestEnvironment, small_cluster, start_api_server, until};

const HOME: &str = "mirrors";
const NAME: &str = "old";
const READY: &str = "Ready/Reconciled";

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn a_mirror_follows_its_secret_but_not_a_restart_of_the_operator() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default()).await;
    let test = TestEnvironment::new(&client, HOME).await;
    let passwords = || test.kafka.with_mirror(HOME, "c", NAME, |mirror| mirror.passwords.clone());
    let stored = || test.kafka.with_mirror(HOME, "c", NAME, |mirror| mirror.spec.clone());
    let operator = start_operator(&test);
    test.create::<Cluster>(&small_cluster("c")).await;
    let source = json!({"bootstrapServers": "kafka:9092", "authentication": {"type": "plain"}, "secretName": NAME});
    let spec = json!({"clusterRef": {"name": "c"}, "source": source, "topics": {"include": ["*"]}});
    let mirror =
        json!({"apiVersion": "odradek.dev/v1alpha1", "kind": "Mirror", "metadata": {"name": NAME}, "spec": spec});
    test.create::<Mirror>(&mirror.to_string()).await;
    wait(&test, "Reconciling/ClusterNotAvailable").await;
    test.kafka.serve(HOME, "c");
    until("the broker has a StatefulSet", async || test.api::<StatefulSet>().get_opt("c-0").await.unwrap()).await;
    test.start_fake_pod("c").await;
    wait(&test, "Stalled/SecretUnusable").await;
    assert_eq!(stored(), None);

    let secret = json!({"metadata": {"name": NAME}, "stringData": {"username": "u", "password": "first"}});
    test.create::<Secret>(&secret.to_string()).await;
    wait(&test, READY).await;
    edit::<Secret>(&test, NAME, json!({"stringData": {"password": "second"}})).await;
    let first = until("the second password is sent", async || (passwords().len() == 2).then(passwords)).await;
    edit::<Mirror>(&test, NAME, json!({"spec": {"groups": {"include": []}}})).await;
    wait(&test, READY).await;

    operator.abort();
    let operator = start_operator(&test);
    edit::<Mirror>(&test, NAME, json!({"spec": {"groups": null}})).await;
    wait(&test, READY).await;
    assert_eq!(first, ["first", "second"]);
    assert_eq!(passwords(), first);

    // Without its Secret, the mirror keeps running, and can still be paused.
    test.api::<Secret>().delete(NAME, &DeleteParams::default()).await.unwrap();
    edit::<Mirror>(&test, NAME, json!({"spec": {"state": "Paused"}})).await;
    wait(&test, "Stalled/SecretUnusable").await;
    assert!(stored().unwrap().is_paused);

    edit::<Cluster>(&test, "c", json!({"spec": {"paused": true}})).await;
    test.api::<Mirror>().delete(NAME, &DeleteParams::default()).await.unwrap();
    wait(&test, "Stalled/DeletionPaused").await;
    assert!(stored().is_some());
    edit::<Cluster>(&test, "c", json!({"spec": {"paused": null}})).await;
    test.until_deleted::<Mirror>(NAME).await;
    assert_eq!(stored(), None);
    operator.abort();
}

/// Starts an operator that remembers nothing of an earlier one.
fn start_operator(test: &TestEnvironment) -> JoinHandle<()> {
    let (kafka, settings) = (Arc::clone(&test.context.kafka), test.context.settings.clone());
    let context = Context::new(test.client.clone(), kafka, settings, Metrics::default(), "test");
    tokio::spawn(controllers::run(Scope::All, Arc::new(context)))
}

async fn edit<K: Namespaced>(test: &TestEnvironment, name: &str, patch: Value) {
    test.api::<K>().patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.unwrap();
}

/// Waits until the current generation has a true condition with this `type/reason`.
async fn wait(test: &TestEnvironment, expected: &str) {
    let found = eventually_async(PATIENCE, async || {
        let Mirror { metadata, status, .. } = test.api::<Mirror>().get(NAME).await?;
        let all = status.unwrap_or_default().conditions;
        let mut current = all.iter().filter(|of| of.status == "True" && of.observed_generation == metadata.generation);
        ensure!(current.any(|of| format!("{}/{}", of.type_, of.reason) == expected), "not {expected}: {all:?}");
        Ok(())
    });
    found.await.unwrap();
}
