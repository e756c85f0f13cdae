// SPDX-License-Identifier: Apache-2.0
//! The operator is stopped before and after each write of a rollout or a scale-in, and another one continues. The API
//! server and the controllers for StatefulSets and disruption budgets are real; kubelet, volumes and brokers are fake.
//! `make test-all` stops it at every third write, and `make check-operator` at all of them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service as ServiceObject};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Client, Config, ResourceExt};
use odradek_crds::{Cluster, names};
use odradek_e2e::cluster_history::ClusterHistory;
use odradek_e2e::control_plane::ControlPlane;
use odradek_operator::cluster;
use odradek_operator::context::Context;
use serde_json::{Value, json};

use crate::histories::balancing;
use crate::scenario;
use crate::support::writes::{Stop, Writes};
use crate::support::{
    Namespaced, PATIENCE, TestEnvironment, cluster_condition, install_definitions, nodes, small_cluster,
};

pub(crate) const BROKERS: usize = 3;
/// Rollouts that run at the same time, each in its namespace. They mostly wait for the controllers.
const CONCURRENT: usize = 4;

/// Returns the context of a new operator process.
fn start_operator(test: &TestEnvironment, config: &Config, stop: Option<Stop>) -> (Arc<Context>, Arc<Writes>) {
    let writes = Writes::new(stop);
    (Arc::new(writes.context(test, config, writes.hook())), writes)
}

pub(crate) async fn start_kubernetes() -> (ControlPlane, Client, Config) {
    let plane = ControlPlane::start_with(nodes::control_plane_options()).await.unwrap();
    let mut config = odradek_e2e::kubeconfig::config(plane.kubeconfig()).await.unwrap();
    // As in the operator's `run`.
    config.default_retry = false;
    let client = odradek_e2e::kubeconfig::client_with(&config).unwrap();
    install_definitions(&client).await;
    (plane, client, config)
}

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn an_operator_that_is_stopped_before_any_write_of_a_rollout_is_replaced_without_harm() {
    stop_at_each_write(Change::Setting, Stop::Before).await;
}

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn an_operator_that_is_stopped_after_any_write_of_a_rollout_is_replaced_without_harm() {
    stop_at_each_write(Change::Setting, Stop::After).await;
}

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn an_operator_that_is_stopped_before_any_write_of_a_scale_in_is_replaced_without_harm() {
    stop_at_each_write(Change::ScaleIn, Stop::Before).await;
}

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn an_operator_that_is_stopped_after_any_write_of_a_scale_in_is_replaced_without_harm() {
    stop_at_each_write(Change::ScaleIn, Stop::After).await;
}

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn rebalances() {
    let (_plane, client, config) = start_kubernetes().await;
    scenario::scenario!(a_rebalance_keeps_what_an_administrator_has_set(&client, &config));
    scenario::scenario!(balancing::a_short_history_is_clean(&client, &config));
}

async fn a_rebalance_keeps_what_an_administrator_has_set(client: &Client, config: &Config) {
    let test = TestEnvironment::new(client, "by-hand").await;
    test.create::<Cluster>(&small_cluster("c").replace("replicas: 1", "replicas: 3")).await;
    let (operator, writes) = start_operator(&test, config, None);
    converge(&test, Arc::clone(&operator), &writes, 1).await;
    test.kafka.put_partitions("by-hand", "c", "t", &[&[0][..]; 6]);
    test.kafka.with_layout("by-hand", "c", |layout| layout.brokers[2].is_cordoned = true);
    let request = json!({"metadata": {"annotations": {names::REBALANCE_ANNOTATION: "1"}}, "spec": {"rebalance": {}}});
    test.api::<Cluster>().patch("c", &PatchParams::default(), &Patch::Merge(request)).await.unwrap();
    converge(&test, operator, &writes, 2).await;
    let layout = test.kafka.layout_of("by-hand", "c");
    assert!(layout.replicas_on(1) > 0 && layout.replicas_on(2) == 0 && layout.brokers[2].is_cordoned, "{layout:?}");
    assert!(!writes.requests.lock().unwrap().contains(&"limit copying".to_owned()), "it would remove a throttle");
}

/// What changes in the spec of a Cluster with three brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    /// A setting, which restarts all brokers.
    Setting,
    /// Broker 1 has to go.
    ScaleIn,
}

async fn stop_at_each_write(change: Change, stop_at: fn(usize) -> Stop) {
    let (_plane, client, config) = &start_kubernetes().await;
    let begun = Instant::now();
    let undisturbed = format!("{change:?}-undisturbed").to_lowercase();
    let expected = scenario::run(&undisturbed, Box::pin(rollout(client, config, &undisturbed, change, None))).await;
    println!("{} writes in {:.1?}:\n{}", expected.writes.len(), begun.elapsed(), expected.writes.join("\n"));
    let step = if crate::histories::is_long_run() { 1 } else { 3 };
    let stops = (1..=expected.writes.len()).step_by(step).map(stop_at);
    let rollouts = stops.map(|stop| {
        let expected = &expected;
        async move {
            let namespace = format!("{change:?}-{stop:?}").to_lowercase().replace('(', "-").replace(')', "");
            let outcome =
                scenario::run(&namespace, Box::pin(rollout(client, config, &namespace, change, Some(stop)))).await;
            let other = difference(&outcome.objects, &expected.objects);
            assert!(other.is_none(), "scenario {namespace} has another end state: {other:#?}");
            outcome.was_stopped
        }
    });
    let stopped: Vec<bool> = futures::stream::iter(rollouts).buffer_unordered(CONCURRENT).collect().await;
    let count = stopped.iter().filter(|was_stopped| **was_stopped).count();
    println!("{count} of {} rollouts had another operator, in {:.1?}", stopped.len(), begun.elapsed());
    // Pods that become ready sooner save writes of the status, so a rollout may end before the last numbers.
    assert!(
        count >= (expected.writes.len() * 3).div_ceil(4).div_ceil(step),
        "{change:?}: only {count} of {} operators were stopped",
        stopped.len()
    );
}

/// The first lines that differ, found and expected.
fn difference(found: &[Value], expected: &[Value]) -> Option<(String, String)> {
    let lines = |objects: &[Value]| serde_json::to_string_pretty(objects).unwrap();
    let (found, expected) = (lines(found), lines(expected));
    let at = found.lines().zip(expected.lines()).position(|(one, other)| one != other);
    let at =
        at.or_else(|| (found.len() != expected.len()).then(|| found.lines().count().min(expected.lines().count())))?;
    let around = |text: &str| text.lines().skip(at.saturating_sub(5)).take(12).collect::<Vec<_>>().join("\n");
    Some((around(&found), around(&expected)))
}

/// The end of a rollout.
struct Outcome {
    /// Whether the operator was stopped during the rollout.
    was_stopped: bool,
    /// The writes of the first operator process.
    writes: Vec<String>,
    /// The Cluster and its objects, without names and numbers that differ between namespaces.
    objects: Vec<Value>,
}

/// Creates a Cluster with three brokers in its own namespace, and changes its spec. The operator is stopped once
/// during the rollout.
async fn rollout(client: &Client, config: &Config, namespace: &str, change: Change, stop: Option<Stop>) -> Outcome {
    let test = TestEnvironment::new(client, namespace).await;
    let history = ClusterHistory::start(client, namespace, "c").await.unwrap();
    test.create::<Cluster>(&small_cluster("c").replace("replicas: 1", "replicas: 3")).await;
    let (operator, writes) = start_operator(&test, config, None);
    converge(&test, operator, &writes, 1).await;
    history.wait_until_ready(1, PATIENCE).await.unwrap();
    let volumes = uids::<PersistentVolumeClaim>(&test).await;
    assert_eq!(volumes.len(), BROKERS);
    nodes::form_cluster(&test, "c").await;

    test.kafka.put_partitions(namespace, "c", "t", &[&[0, 1], &[1, 2], &[2, 0], &[1]]);

    let begun = Instant::now();
    let edit = match change {
        Change::Setting => json!({"spec": {"config": {"num.partitions": 3}}}),
        Change::ScaleIn => json!({"spec": {"replicas": 2, "decommission": [1]}}),
    };
    test.api::<Cluster>().patch("c", &PatchParams::default(), &Patch::Merge(edit)).await.unwrap();
    let (operator, writes) = start_operator(&test, config, stop);
    converge(&test, operator, &writes, 2).await;
    history.wait_until_ready(2, PATIENCE).await.unwrap();
    history.check().unwrap();
    if change == Change::Setting {
        assert_eq!(history.created_since(begun), BROKERS, "pods were created; {stop:?}");
    } else {
        assert_eq!(history.created_since(begun), 0, "pods were created; {stop:?}");
        let pods = test.api::<Pod>().list(&ListParams::default()).await.unwrap();
        assert_eq!(pods.iter().map(ResourceExt::name_any).collect::<Vec<_>>(), ["c-0-0", "c-2-0"], "{stop:?}");
        let layout = test.kafka.layout_of(namespace, "c");
        assert_eq!(layout.broker_ids(), [0, 2].into(), "{stop:?}");
    }
    // The pod that ends may be seen as one that is not ready.
    assert!(history.most_unavailable_since(begun) <= 1, "brokers were down at the same time; {stop:?}");
    assert_eq!(uids::<PersistentVolumeClaim>(&test).await, volumes, "{stop:?}");
    let requests = writes.requests.lock().unwrap().clone();
    let was_stopped = writes.has_stopped.load(Ordering::SeqCst);
    Outcome { was_stopped, writes: requests, objects: objects(&test).await }
}

/// Reconciles the Cluster until it is ready, with another operator once this one has stopped.
async fn converge(test: &TestEnvironment, mut operator: Arc<Context>, writes: &Writes, generation: i64) {
    let begun = Instant::now();
    loop {
        let cluster = test.cluster("c").await;
        let observed = cluster.status.as_ref().and_then(|status| status.observed_generation);
        // Balancing still waits in the reconciliation that deletes a broker's last object, and must resume in the next.
        let is_waiting = || json!(cluster.status).to_string().contains("automatic balancing is waiting for");
        if observed == Some(generation) && cluster_condition(&cluster, "Ready") == "True/Reconciled" && !is_waiting() {
            return;
        }
        assert!(begun.elapsed() < PATIENCE, "{}: {:#?}", test.namespace, cluster.status);
        tokio::select! {
            outcome = Box::pin(cluster::reconcile(Arc::new(cluster), Arc::clone(&operator))) => drop(outcome.unwrap()),
            () = writes.stopped.notified() => {
                operator = Arc::clone(&test.context);
                // The other operator comes before kubelets and brokers notice anything.
                continue;
            }
        }
        nodes::play(test, "c", None).await.unwrap();
        check_no_data_is_lost(test).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// No StatefulSet may stay without a pod while its broker has replicas.
async fn check_no_data_is_lost(test: &TestEnvironment) {
    let layout = test.kafka.layout_of(&test.namespace, "c");
    let present = test.api::<StatefulSet>().list(&ListParams::default()).await.unwrap();
    let runs = |id: i32| {
        let live = present.iter().find(|live| live.name_any() == names::broker("c", id));
        live.and_then(|live| live.spec.as_ref()?.replicas) == Some(1)
    };
    for broker in layout.broker_ids() {
        assert!(runs(broker) || layout.replicas_on(broker) == 0, "{}: broker {broker} has data", test.namespace);
    }
}

pub(crate) async fn uids<K: Namespaced>(test: &TestEnvironment) -> BTreeSet<String> {
    test.api::<K>().list(&ListParams::default()).await.unwrap().iter().filter_map(ResourceExt::uid).collect()
}

/// The Cluster and its objects, without what differs between namespaces and times.
async fn objects(test: &TestEnvironment) -> Vec<Value> {
    async fn list<K: Namespaced>(test: &TestEnvironment) -> Vec<Value> {
        let objects = test.api::<K>().list(&ListParams::default()).await.unwrap();
        objects.iter().map(|object| serde_json::to_value(object).unwrap()).collect()
    }
    let cluster = test.cluster("c").await;
    let uid = cluster.uid().unwrap();
    let status = cluster.status.unwrap();
    // It says when the certificates expire.
    let expiry = crate::support::condition(&status.conditions, "CertificatesValid").message.clone();
    let cluster_id = status.cluster_id.unwrap();
    let lists = [
        list::<Cluster>(test).await,
        list::<StatefulSet>(test).await,
        list::<ConfigMap>(test).await,
        list::<ServiceObject>(test).await,
        list::<PersistentVolumeClaim>(test).await,
        list::<PodDisruptionBudget>(test).await,
    ];
    lists
        .concat()
        .into_iter()
        .map(|mut object| {
            // The status of other kinds is that of controllers, which may be at work still.
            if object["kind"] != "Cluster" {
                object.as_object_mut().unwrap().remove("status");
            }
            remove_differences(&mut object);
            let names = [(&cluster_id, "CLUSTER"), (&uid, "UID"), (&test.namespace, "NAMESPACE"), (&expiry, "EXPIRY")];
            let text = names.iter().fold(object.to_string(), |text, (name, general)| text.replace(*name, general));
            serde_json::from_str(&text).unwrap()
        })
        .collect()
}

/// Removes times, uids, versions, addresses, and hashes of what contains them.
fn remove_differences(value: &mut Value) {
    const FIELDS: [&str; 20] = [
        "uid",
        "resourceVersion",
        "generation",
        "observedGeneration",
        "creationTimestamp",
        "managedFields",
        "lastTransitionTime",
        "blockedSince",
        "clusterIP",
        "clusterIPs",
        "currentRevision",
        "updateRevision",
        "revision",
        "collisionCount",
        "leaseUid",
        "odradek.dev/applied",
        "odradek.dev/config",
        "odradek.dev/created-by",
        "odradek.dev/spec",
        "odradek.dev/urgent-spec",
    ];
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !FIELDS.contains(&name.as_str()));
            fields.values_mut().for_each(remove_differences);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_differences),
        _ => {}
    }
}
