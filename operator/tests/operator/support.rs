// SPDX-License-Identifier: Apache-2.0
//! Shared by the tests with a real API server: installs the definitions, creates namespaces, fakes Kafka, and
//! writes the status that StatefulSet controller, kubelet and volume provisioner would write.

mod kafka;
pub(crate) mod nodes;
pub(crate) mod plain_install;
pub(crate) mod writes;

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Pod};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, OwnerReference};
use kube::api::{Api, ObjectMeta, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Client, ResourceExt};
use odradek_crds::{Cluster, Kind, Topic, User, names};
use odradek_e2e::control_plane::{ControlPlane, ControlPlaneOptions};
use odradek_harness::eventually_async;
use odradek_operator::caches::Cache;
use odradek_operator::context::Context;
use odradek_operator::metrics::Metrics;
use odradek_operator::planted::Planted;
use odradek_operator::{api_client, cluster};
use odradek_plan::cluster::omitted::OmittedKinds;
use odradek_plan::cluster::operator_settings::OperatorSettings;
use odradek_plan::fingerprint;
use odradek_plan::kafka::Kafka;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

pub(crate) use self::kafka::{FakeKafka, WriteHook, key, loads, users};

/// Timeout of all waits. The garbage collector discovers new kinds only every 30 s, so this is twice that, plus
/// the delay of a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_mins(3);

/// Starts an API server that serves the definitions. It stops when the [`ControlPlane`] is dropped.
pub(crate) async fn start_api_server(options: ControlPlaneOptions) -> (ControlPlane, Client) {
    let plane = ControlPlane::start_with(options).await.unwrap();
    let client = plane.client().await.unwrap();
    install_definitions(&client).await;
    (plane, client)
}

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

/// A kind of object in a namespace, which tests read and write.
pub(crate) trait Namespaced:
    kube::Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned
{
}

impl<K> Namespaced for K where
    K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned
{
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
        K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Creates an object from YAML.
    pub(crate) async fn create<K: Namespaced>(&self, yaml: &str) -> K {
        let object: K = serde_yaml::from_str(yaml).unwrap();
        self.api::<K>().create(&PostParams::default(), &object).await.unwrap()
    }

    /// Reconciles the Cluster once.
    pub(crate) async fn reconcile(&self, name: &str) {
        let cluster = self.api::<Cluster>().get(name).await.unwrap();
        Box::pin(cluster::reconcile(Arc::new(cluster), Arc::clone(&self.context))).await.unwrap();
    }

    /// Reconciles the Cluster once, and returns it with its new status.
    pub(crate) async fn reconciled(&self, name: &str) -> Cluster {
        self.reconcile(name).await;
        self.cluster(name).await
    }

    /// Waits until an object no longer exists.
    pub(crate) async fn until_deleted<K: Namespaced>(&self, name: &str) {
        let what = format!("{} {name} is deleted", K::kind(&()));
        until(&what, async || self.api::<K>().get_opt(name).await.unwrap().is_none().then_some(())).await;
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

/// The patch that sets the annotation at the end of the message of `Stalled/WouldDeleteRecords`.
pub(crate) fn deletion_confirmation(conditions: &[Condition]) -> serde_json::Value {
    let message = &condition(conditions, "Stalled").message;
    let (name, code) = message.rsplit(' ').next().and_then(|last| last.split_once('=')).expect(message);
    serde_json::json!({"metadata": {"annotations": {name: code}}})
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
pub(crate) async fn until_cached<K: Namespaced>(test: &TestEnvironment, cache: &Cache<K>, name: &str) {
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
