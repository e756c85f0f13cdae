// SPDX-License-Identifier: Apache-2.0
//! Shared by the tests with a real API server: installs the definitions, creates namespaces, fakes Kafka, and
//! writes the status that StatefulSet controller, kubelet and volume provisioner would write.

mod groups;
pub(crate) mod nodes;
pub(crate) mod plain_install;
pub(crate) mod users;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::anyhow;
use futures::future::BoxFuture;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Pod};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, OwnerReference};
use kube::api::{Api, ObjectMeta, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Client, ResourceExt};
use odradek_crds::{Cluster, Kind, Topic, User, names};
use odradek_harness::eventually_async;
use odradek_operator::caches::Cache;
use odradek_operator::context::Context;
use odradek_operator::metrics::Metrics;
use odradek_operator::planted::Planted;
use odradek_operator::{api_client, cluster};
use odradek_plan::cluster::omitted::OmittedKinds;
use odradek_plan::cluster::operator_settings::OperatorSettings;
use odradek_plan::fingerprint;
use odradek_plan::kafka::{
    BrokerView, ClusterKey, ClusterView, Kafka, KafkaError, KafkaFuture, LogDirFindings, NewTopic, StopCheck, TopicView,
};
use odradek_plan::placement::{Layout, LayoutBroker, LayoutPartition, Move, Space};
use serde_json::json;

/// Timeout of all waits. The garbage collector discovers new kinds only every 30 s, so this is twice that, plus
/// the delay of a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_mins(3);

/// Installs the definitions and waits until the API server serves them.
pub(crate) async fn install_definitions(client: &Client) {
    let api: Api<CustomResourceDefinition> = Api::all(client.clone());
    for definition in odradek_crds::definitions() {
        let name = definition.name_any();
        api.patch(&name, &PatchParams::apply("test").force(), &Patch::Apply(&definition)).await.unwrap();
        until(&format!("{name} is established"), async || {
            let conditions = api.get(&name).await.unwrap().status?.conditions?;
            conditions.into_iter().find(|condition| condition.type_ == "Established" && condition.status == "True")
        })
        .await;
    }
    // The condition becomes true shortly before the API server serves requests.
    for kind in Kind::ALL {
        let (api, all) = (api_of(client, "default", kind), kube::api::ListParams::default());
        until(&format!("{kind} is served"), async || api.list(&all).await.ok()).await;
    }
}

/// The resources of a kind in a namespace.
pub(crate) fn api_of(client: &Client, namespace: &str, kind: Kind) -> Api<DynamicObject> {
    let names = GroupVersionKind::gvk(odradek_crds::GROUP, odradek_crds::VERSION, kind.name());
    Api::namespaced_with(client.clone(), namespace, &ApiResource::from_gvk_with_plural(&names, kind.plural()))
}

/// Called before and after each request that changes something.
pub(crate) type WriteHook = Arc<dyn Fn(&'static str, bool) -> BoxFuture<'static, ()> + Send + Sync>;

/// Fake brokers. They are reachable after [`FakeKafka::serve`]. Reassignments complete at once.
#[derive(Default)]
pub(crate) struct FakeKafka {
    state: Arc<Mutex<FakeState>>,
    hook: Option<WriteHook>,
}

#[derive(Default)]
struct FakeState {
    serving: HashMap<ClusterKey, ClusterView>,
    topics: HashMap<(ClusterKey, String), TopicView>,
    layouts: HashMap<ClusterKey, Layout>,
    findings: HashMap<ClusterKey, LogDirFindings>,
    users: HashMap<(ClusterKey, String), users::FakeUser>,
    groups: HashMap<(ClusterKey, String), groups::FakeGroup>,
    creations: u32,
    deletions: u32,
}

impl FakeKafka {
    pub(crate) fn serve(&self, namespace: &str, name: &str) {
        self.serve_brokers(namespace, name, &[(0, true)]);
    }

    /// The same brokers, for an operator whose writes are observed.
    pub(crate) fn with_hook(&self, hook: WriteHook) -> Self {
        Self { state: Arc::clone(&self.state), hook: Some(hook) }
    }

    /// Adds partitions of a topic with these replicas, 1 MB each.
    pub(crate) fn put_partitions(&self, namespace: &str, name: &str, topic: &str, replicas: &[&[i32]]) {
        let partition = |(index, replicas): (usize, &&[i32])| LayoutPartition {
            topic: topic.into(),
            index: index as i32,
            replicas: replicas.to_vec(),
            has_leader: true,
            bytes: 1_000_000,
            ..LayoutPartition::default()
        };
        let mut state = self.state.lock().unwrap();
        let layout = state.layouts.entry(key(namespace, name)).or_default();
        layout.partitions.extend(replicas.iter().enumerate().map(partition));
    }

    pub(crate) fn layout_of(&self, namespace: &str, name: &str) -> Layout {
        self.state.lock().unwrap().layouts.get(&key(namespace, name)).cloned().unwrap_or_default()
    }

    pub(crate) fn with_layout(&self, namespace: &str, name: &str, f: impl FnOnce(&mut Layout)) {
        f(self.state.lock().unwrap().layouts.get_mut(&key(namespace, name)).unwrap());
    }

    /// As [`Self::serve`], with these brokers, and whether each is in sync. Others stay registered.
    pub(crate) fn serve_brokers(&self, namespace: &str, name: &str, brokers: &[(i32, bool)]) {
        let mut state = self.state.lock().unwrap();
        let layout = state.layouts.entry(key(namespace, name)).or_default();
        for broker in &mut layout.brokers {
            broker.is_alive = brokers.iter().any(|(id, _)| *id == broker.id);
        }
        for (id, _) in brokers {
            if layout.brokers.iter().all(|broker| broker.id != *id) {
                layout.brokers.push(LayoutBroker { id: *id, is_alive: true, ..LayoutBroker::default() });
            }
        }
        layout.brokers.sort_by_key(|broker| broker.id);
        let brokers = brokers.iter().map(|(id, in_sync)| BrokerView {
            id: *id,
            in_sync: *in_sync,
            version: env!("CARGO_PKG_VERSION").into(),
            ..BrokerView::default()
        });
        let view = ClusterView { cluster_id: "played".into(), brokers: brokers.collect(), ..ClusterView::default() };
        state.serving.insert(key(namespace, name), view);
    }

    /// Reads or changes what the brokers say about their cluster.
    pub(crate) fn with_view<T>(&self, namespace: &str, name: &str, f: impl FnOnce(&mut ClusterView) -> T) -> T {
        f(self.state.lock().unwrap().serving.get_mut(&key(namespace, name)).unwrap())
    }

    /// Sets what each broker reports about its volume.
    pub(crate) fn report_findings(&self, namespace: &str, name: &str, findings: LogDirFindings) {
        self.state.lock().unwrap().findings.insert(key(namespace, name), findings);
    }

    /// Makes the brokers unreachable.
    pub(crate) fn disconnect(&self, namespace: &str, name: &str) {
        self.state.lock().unwrap().serving.remove(&key(namespace, name));
    }

    /// Sets the partitions without a leader.
    pub(crate) fn lose_leaders(&self, namespace: &str, name: &str, partitions: &[&str]) {
        let mut state = self.state.lock().unwrap();
        let view = state.serving.get_mut(&key(namespace, name)).unwrap();
        view.leaderless_partitions = partitions.iter().map(ToString::to_string).collect();
        view.partitions.leaderless = partitions.len() as u32;
    }

    pub(crate) fn put_topic(&self, namespace: &str, cluster: &str, name: &str, view: TopicView) {
        self.state.lock().unwrap().topics.insert((key(namespace, cluster), name.into()), view);
    }

    pub(crate) fn topic_of(&self, namespace: &str, cluster: &str, name: &str) -> Option<TopicView> {
        self.state.lock().unwrap().topics.get(&(key(namespace, cluster), name.into())).cloned()
    }

    pub(crate) fn creations(&self) -> u32 {
        self.state.lock().unwrap().creations
    }

    fn reached<T>(&self, cluster: &ClusterKey, f: impl FnOnce(&mut FakeState) -> T) -> Result<T, KafkaError> {
        let mut state = self.state.lock().unwrap();
        if !state.serving.contains_key(cluster) {
            return Err(KafkaError::Unreachable { address: "played:9090".into(), reason: "connection refused".into() });
        }
        Ok(f(&mut state))
    }

    /// A request that changes the layout.
    fn change<'a, T: Send + 'a>(
        &'a self,
        what: &'static str,
        cluster: &'a ClusterKey,
        f: impl FnOnce(&mut Layout) -> T + Send + 'a,
    ) -> KafkaFuture<'a, T> {
        Box::pin(async move {
            if let Some(hook) = &self.hook {
                hook(what, false).await;
            }
            let result = self.reached(cluster, |state| f(state.layouts.entry(cluster.clone()).or_default()));
            if let Some(hook) = &self.hook {
                hook(what, true).await;
            }
            result
        })
    }
}

pub(crate) fn key(namespace: &str, name: &str) -> ClusterKey {
    ClusterKey { namespace: namespace.into(), name: name.into() }
}

fn alter(settings: &mut BTreeMap<String, String>, changes: &BTreeMap<String, Option<String>>) {
    for (name, value) in changes {
        match value {
            Some(value) => settings.insert(name.clone(), value.clone()),
            None => settings.remove(name),
        };
    }
}

impl Kafka for FakeKafka {
    fn view<'a>(&'a self, cluster: &'a ClusterKey, _: &'a [i32]) -> KafkaFuture<'a, ClusterView> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                let mut view = state.serving[cluster].clone();
                let layout = &state.layouts[cluster];
                for broker in &mut view.brokers {
                    broker.replicas = layout.replicas_on(broker.id) as u32;
                    broker.cordoned = layout.brokers.iter().any(|found| found.id == broker.id && found.is_cordoned);
                }
                view
            })
        })
    }

    fn may_stop<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        _: &'a [i32],
        broker: i32,
    ) -> KafkaFuture<'a, Option<StopCheck>> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                let brokers = &state.serving[cluster].brokers;
                let others_in_sync = brokers.iter().all(|other| other.id == broker || other.in_sync);
                let layout = &state.layouts[cluster];
                let registered = layout.brokers.iter().find(|found| found.id == broker)?;
                Some(StopCheck {
                    may_stop: others_in_sync,
                    cordoned: registered.is_cordoned,
                    replicas: Some(layout.replicas_on(broker) as u32),
                    ..StopCheck::default()
                })
            })
        })
    }

    fn bootstrap<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, Vec<i32>> {
        Box::pin(async move {
            self.reached(cluster, |state| state.serving[cluster].brokers.iter().map(|broker| broker.id).collect())
        })
    }

    fn elect_preferred_leaders<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, ()> {
        Box::pin(async move { self.reached(cluster, |_| ()) })
    }

    fn alter_operator_settings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        _: i32,
        changes: &'a BTreeMap<String, Option<String>>,
    ) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                alter(&mut state.serving.get_mut(cluster).unwrap().operator_settings, changes);
            })
        })
    }

    fn topic<'a>(&'a self, cluster: &'a ClusterKey, name: &'a str) -> KafkaFuture<'a, Option<TopicView>> {
        Box::pin(async move {
            self.reached(cluster, |state| state.topics.get(&(cluster.clone(), name.to_owned())).cloned())
        })
    }

    fn partition_counts<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, BTreeMap<String, i32>> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                let topics = state.topics.iter().filter(|((of, _), _)| of == cluster);
                topics.map(|((_, name), topic)| (name.clone(), topic.partitions)).collect()
            })
        })
    }

    fn create_topic<'a>(&'a self, cluster: &'a ClusterKey, topic: &'a NewTopic) -> KafkaFuture<'a, TopicView> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                state.creations += 1;
                let view = TopicView {
                    uneven_partitions: 0,
                    id: format!("id{}", state.creations),
                    partitions: topic.partitions.unwrap_or(1),
                    replicas: topic.replicas.unwrap_or(1),
                    config: topic.config.clone(),
                };
                state.topics.insert((cluster.clone(), topic.name.clone()), view.clone());
                view
            })
        })
    }

    fn add_partitions<'a>(&'a self, cluster: &'a ClusterKey, topic: &'a str, partitions: i32) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                state.topics.get_mut(&(cluster.clone(), topic.to_owned())).unwrap().partitions = partitions;
            })
        })
    }

    fn alter_settings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        topic: &'a str,
        changes: &'a BTreeMap<String, Option<String>>,
    ) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                alter(&mut state.topics.get_mut(&(cluster.clone(), topic.to_owned())).unwrap().config, changes);
            })
        })
    }

    fn delete_topic<'a>(&'a self, cluster: &'a ClusterKey, id: &'a str) -> KafkaFuture<'a, bool> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                state.deletions += 1;
                let before = state.topics.len();
                state.topics.retain(|(of, _), topic| of != cluster || topic.id != id);
                state.topics.len() < before
            })
        })
    }

    fn layout<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, Layout> {
        Box::pin(async move { self.reached(cluster, |state| state.layouts[cluster].clone()) })
    }

    fn space<'a>(&'a self, cluster: &'a ClusterKey, _: &'a [i32]) -> KafkaFuture<'a, BTreeMap<i32, Space>> {
        let brokers = self.state.lock().unwrap().layouts.get(cluster).cloned().unwrap_or_default().brokers;
        Box::pin(async move { Ok(brokers.iter().filter_map(|broker| Some((broker.id, broker.space?))).collect()) })
    }

    fn findings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        brokers: &'a [i32],
    ) -> BoxFuture<'a, BTreeMap<i32, LogDirFindings>> {
        let found = self.state.lock().unwrap().findings.get(cluster).cloned().unwrap_or_default();
        Box::pin(async move { brokers.iter().map(|id| (*id, found.clone())).collect() })
    }

    fn reassign<'a>(&'a self, cluster: &'a ClusterKey, moves: &'a [Move], _: bool) -> KafkaFuture<'a, Vec<String>> {
        self.change("reassign", cluster, move |layout| {
            for next in moves {
                layout.apply(next);
            }
            Vec::new()
        })
    }

    fn cordon<'a>(&'a self, cluster: &'a ClusterKey, broker: i32, cordoned: bool) -> KafkaFuture<'a, ()> {
        self.change("cordon", cluster, move |layout| {
            layout.brokers.iter_mut().filter(|found| found.id == broker).for_each(|found| found.is_cordoned = cordoned);
        })
    }

    fn limit_copying<'a>(&'a self, cluster: &'a ClusterKey, _: Option<i64>) -> KafkaFuture<'a, ()> {
        self.change("limit copying", cluster, |_| ())
    }

    fn unregister<'a>(&'a self, cluster: &'a ClusterKey, broker: i32) -> KafkaFuture<'a, ()> {
        self.change("unregister", cluster, move |layout| layout.brokers.retain(|found| found.id != broker))
    }

    fn forget(&self, _: &ClusterKey) {}
}

pub(crate) fn operator_settings() -> OperatorSettings {
    OperatorSettings {
        version: env!("CARGO_PKG_VERSION").into(),
        repository: "localhost/odradek-broker".into(),
        console_repository: "localhost/odradek".into(),
        connect_repository: "apache/kafka".into(),
        pull_policy: None,
        namespace: "odradek-system".into(),
        assigns_users: false,
        omitted: OmittedKinds::default(),
    }
}

/// A namespace for a test, with the operator's context.
pub(crate) struct TestEnvironment {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    pub(crate) kafka: Arc<FakeKafka>,
    pub(crate) context: Arc<Context>,
}

impl TestEnvironment {
    pub(crate) async fn new(client: &Client, namespace: &str) -> Self {
        create_namespace(client, namespace).await;
        Self::of_existing(client, namespace)
    }

    /// For a namespace that others create.
    pub(crate) fn of_existing(client: &Client, namespace: &str) -> Self {
        let kafka = Arc::new(FakeKafka::default());
        let port: Arc<dyn Kafka> = Arc::<FakeKafka>::clone(&kafka);
        let guarded = api_client::guard(client.clone(), Planted::default());
        let context = Arc::new(Context::new(guarded, port, operator_settings(), Metrics::default(), "test"));
        Self { client: client.clone(), namespace: namespace.into(), kafka, context }
    }

    /// Another namespace of the same operator.
    pub(crate) async fn beside(&self, namespace: &str) -> Self {
        create_namespace(&self.client, namespace).await;
        Self {
            client: self.client.clone(),
            namespace: namespace.into(),
            kafka: Arc::clone(&self.kafka),
            context: Arc::clone(&self.context),
        }
    }

    pub(crate) fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Creates an object from YAML.
    pub(crate) async fn create<K>(&self, yaml: &str) -> K
    where
        K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
            + Clone
            + std::fmt::Debug
            + serde::Serialize
            + serde::de::DeserializeOwned,
    {
        let object: K = serde_yaml::from_str(yaml).unwrap();
        self.api::<K>().create(&PostParams::default(), &object).await.unwrap()
    }

    /// Reconciles the Cluster once.
    pub(crate) async fn reconcile(&self, name: &str) {
        let cluster = self.api::<Cluster>().get(name).await.unwrap();
        Box::pin(cluster::reconcile(Arc::new(cluster), Arc::clone(&self.context))).await.unwrap();
    }

    pub(crate) async fn cluster(&self, name: &str) -> Cluster {
        self.api::<Cluster>().get(name).await.unwrap()
    }

    /// Binds the volume, and creates a ready pod. The pod has no node, so a deletion removes it without delay.
    pub(crate) async fn start_fake_pod(&self, cluster: &str) {
        self.start_fake_pod_on(cluster, None).await;
    }

    /// Like [`Self::start_fake_pod`], with a node. Such a pod is removed only by a deletion without a grace period.
    pub(crate) async fn start_fake_pod_on(&self, cluster: &str, node: Option<&str>) {
        let claims = self.api::<PersistentVolumeClaim>();
        if let Some(claim) = claims.get_opt(&names::volume_claim(cluster, 0)).await.unwrap() {
            self.bind_fake_volume(&claim).await;
        }
        let stateful_set = self.update_fake_stateful_set_status(cluster).await;
        let pod = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": names::pod(cluster, 0)},
        });
        let mut pod: Pod = serde_json::from_value(pod).unwrap();
        let template = stateful_set.spec.as_ref().unwrap().template.clone();
        let mut metadata = template.metadata.unwrap();
        let revision = stateful_set.status.as_ref().unwrap().update_revision.clone().unwrap();
        metadata.labels.as_mut().unwrap().insert("controller-revision-hash".into(), revision);
        metadata.name = Some(names::pod(cluster, 0));
        metadata.owner_references = Some(vec![OwnerReference {
            api_version: "apps/v1".into(),
            kind: "StatefulSet".into(),
            name: stateful_set.name_any(),
            uid: stateful_set.uid().unwrap(),
            controller: Some(true),
            block_owner_deletion: Some(true),
        }]);
        pod.metadata = metadata;
        pod.spec = template.spec;
        pod.spec.as_mut().unwrap().node_name = node.map(str::to_owned);
        self.api::<Pod>().create(&PostParams::default(), &pod).await.unwrap();
        self.report_fake_pod_ready(&names::pod(cluster, 0)).await.unwrap();
    }

    /// Reports a volume of the requested size, like its provisioner.
    pub(crate) async fn bind_fake_volume(&self, claim: &PersistentVolumeClaim) {
        let requests = claim.spec.as_ref().unwrap().resources.as_ref().unwrap().requests.as_ref().unwrap();
        let bound = json!({"status": {"phase": "Bound", "capacity": {"storage": requests["storage"]}}});
        let claims = self.api::<PersistentVolumeClaim>();
        claims.patch_status(&claim.name_any(), &PatchParams::default(), &Patch::Merge(&bound)).await.unwrap();
    }

    /// Reports that the pod runs and is ready, like its kubelet.
    pub(crate) async fn report_fake_pod_ready(&self, name: &str) -> kube::Result<Pod> {
        let ready = json!({"status": {
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [{"name": "kafka", "ready": true, "restartCount": 0, "image": "i", "imageID": "i", "state": {"running": {}}}],
        }});
        self.api::<Pod>().patch_status(name, &PatchParams::default(), &Patch::Merge(&ready)).await
    }

    /// Writes the current revision into the StatefulSet's status, like its controller.
    pub(crate) async fn update_fake_stateful_set_status(&self, cluster: &str) -> StatefulSet {
        let stateful_sets = self.api::<StatefulSet>();
        let name = names::broker(cluster, 0);
        let live = stateful_sets.get(&name).await.unwrap();
        let template = serde_json::to_value(&live.spec.as_ref().unwrap().template).unwrap();
        let patch = json!({"status": {
            "replicas": 1,
            "observedGeneration": live.metadata.generation,
            "updateRevision": format!("{name}-{}", fingerprint::of(&template)),
        }});
        stateful_sets.patch_status(&name, &PatchParams::default(), &Patch::Merge(&patch)).await.unwrap()
    }
}

pub(crate) async fn create_namespace(client: &Client, namespace: &str) {
    let namespaces: Api<Namespace> = Api::all(client.clone());
    // Also checks that the restricted pod security standard admits the operator's pods.
    let labels = [("pod-security.kubernetes.io/enforce".to_owned(), "restricted".to_owned())].into();
    let object = Namespace {
        metadata: ObjectMeta { name: Some(namespace.into()), labels: Some(labels), ..ObjectMeta::default() },
        ..Namespace::default()
    };
    namespaces.create(&PostParams::default(), &object).await.unwrap();
}

/// Number of requests for the operator's kinds, from the API server's metrics.
pub(crate) struct Requests {
    pub(crate) reads: u64,
    pub(crate) writes: u64,
}

impl Requests {
    pub(crate) async fn so_far(client: &Client) -> Self {
        let resources = [
            "clusters",
            "topics",
            "statefulsets",
            "services",
            "configmaps",
            "serviceaccounts",
            "persistentvolumeclaims",
            "pods",
            "poddisruptionbudgets",
            "secrets",
            "events",
        ];
        Self::of(client, &resources).await
    }

    /// Number of requests for these resources.
    pub(crate) async fn of(client: &Client, resources: &[&str]) -> Self {
        let request = kube::core::Request::new("/metrics").list(&kube::api::ListParams::default()).unwrap();
        let metrics = client.request_text(request).await.unwrap();
        let mut sum = Self { reads: 0, writes: 0 };
        for line in metrics.lines().filter(|line| line.starts_with("apiserver_request_total{")) {
            let label = |name: &str| {
                let from = line.find(&format!("{name}=\""))? + name.len() + 2;
                line[from..].split('"').next()
            };
            if !resources.contains(&label("resource").unwrap_or_default()) {
                continue;
            }
            let count = line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() as u64;
            match label("verb").unwrap() {
                "GET" | "LIST" => sum.reads += count,
                "WATCH" => {}
                _ => sum.writes += count,
            }
        }
        sum
    }
}

/// Number of reconciliations of a kind so far.
fn reconciliations(test: &TestEnvironment, kind: &str) -> u32 {
    let text = test.context.metrics.render();
    let series = format!("odradek_operator_reconciles_total{{kind=\"{kind}\"}}");
    text.lines()
        .find_map(|line| line.strip_prefix(&series))
        .map_or(0, |count| count.trim().parse::<f64>().unwrap() as u32)
}

/// Finds a condition by type.
pub(crate) fn condition<'a>(conditions: &'a [Condition], type_: &str) -> &'a Condition {
    conditions
        .iter()
        .find(|condition| condition.type_ == type_)
        .unwrap_or_else(|| panic!("no condition {type_} in {conditions:#?}"))
}

/// `status/reason` of a Cluster's condition.
pub(crate) fn cluster_condition(cluster: &Cluster, type_: &str) -> String {
    let condition = condition(&cluster.status.as_ref().unwrap().conditions, type_);
    format!("{}/{}", condition.status, condition.reason)
}

/// `status/reason` of a Topic's condition.
pub(crate) fn topic_condition(topic: &Topic, type_: &str) -> String {
    let condition = condition(&topic.status.as_ref().unwrap().conditions, type_);
    format!("{}/{}", condition.status, condition.reason)
}

/// `status/reason` of a User's condition.
pub(crate) fn user_condition(user: &User, type_: &str) -> String {
    let condition = condition(&user.status.as_ref().unwrap().conditions, type_);
    format!("{}/{}", condition.status, condition.reason)
}

/// Waits until `look` returns a value.
pub(crate) async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let found = eventually_async(PATIENCE, async || look().await.ok_or_else(|| anyhow!("{what}"))).await;
    found.unwrap_or_else(|error| panic!("{error:#}"))
}

/// Waits until the operator's watch has received the latest version of a resource.
pub(crate) async fn until_cached<K>(test: &TestEnvironment, cache: &Cache<K>, name: &str)
where
    K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + std::fmt::Debug
        + serde::de::DeserializeOwned,
{
    until(&format!("the operator has the latest version of {name}"), async || {
        let live = test.api::<K>().get(name).await.unwrap().resource_version();
        cache.select(|cached| cached.resource_version() == live).pop()
    })
    .await;
}

/// Waits until `count` returns `total`, for as long as it grows.
pub(crate) async fn until_all(what: &str, total: usize, mut count: impl AsyncFnMut() -> usize) {
    let mut done = 0;
    while done < total {
        done = until(&format!("{what}: more than {done} of {total}"), async || {
            // Long lists take the thread from the controllers.
            tokio::time::sleep(Duration::from_secs(2)).await;
            Some(count().await).filter(|now| *now > done)
        })
        .await;
    }
}

/// Checks that the operator reconciles a kind at most `allowed` times in `period`. On a busy machine, a first period
/// can still have reconciliations for earlier changes.
pub(crate) async fn assert_idle(test: &TestEnvironment, kind: &str, period: Duration, allowed: u32) {
    let count = async || {
        let before = reconciliations(test, kind);
        tokio::time::sleep(period).await;
        reconciliations(test, kind) - before
    };
    if count().await > allowed {
        let more = count().await;
        assert!(more <= allowed, "{more} reconciliations of a {kind} in {period:?}");
    }
}

/// A Cluster with only the required fields.
pub(crate) fn small_cluster(name: &str) -> String {
    format!(
        "apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata: {{name: {name}}}
spec:
  version: {}
  replicas: 1
  listeners: [{{name: plain, port: 9092, type: internal}}]
  storage: {{type: persistent-claim, volumes: [{{id: 0, size: 1Gi}}]}}
",
        env!("CARGO_PKG_VERSION")
    )
}
