// SPDX-License-Identifier: Apache-2.0
//! Takes the steps of a life cycle, and records each version of its resources with a watch.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::Client;
use kube::api::{Api, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt as _, watcher};
use odradek_crds::{Kind, names};
use odradek_e2e::cluster_history::ClusterHistory;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::kubectl::elements;
use super::operator::{Nodes, start_operator};
use super::workers;
use crate::support::nodes::{self, Fault};
use crate::support::{PATIENCE, TestEnvironment, api_of, until};

/// Name of the Cluster of each life cycle.
const CLUSTER: &str = "events";
/// How long the end of a step has to last. The operator reacts to a change within 50 ms.
const OBSERVATION: Duration = Duration::from_secs(1);

/// The resources of a life cycle, as Git has them.
pub(crate) type Manifests = BTreeMap<Kind, Value>;

/// A row of the table.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Step {
    #[serde(rename = "step")]
    pub(crate) name: String,
    #[serde(rename = "do")]
    actions: Vec<Action>,
    /// Kinds without an entry keep the result of the previous step.
    pub(crate) expect: BTreeMap<Kind, Expectation>,
    pub(crate) reason: String,
    /// Names for the last versions in the test data of the health script.
    #[serde(default)]
    pub(crate) testdata: BTreeMap<Kind, String>,
}

/// The health in Argo CD, the result of kstatus, and a part of a condition that marks the end of the step.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Expectation(pub(crate) String, pub(crate) String, pub(crate) String);

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Action {
    /// Replaces the operator by one of this version.
    StartOperator(String),
    StopOperator,
    Fault(Fault),
    EndFault,
    FormCluster,
    /// From now on the pods of the Connect start.
    StartWorkers,
    Create(Vec<Kind>),
    /// Merges these fields into the specs.
    Change(BTreeMap<Kind, Value>),
    Delete(Vec<Kind>),
    /// Creates the resources from their last versions, status included, with these fields in the specs.
    Restore(BTreeMap<Kind, Value>),
    DeletePods(Vec<i32>),
    WaitUntilPodsAreGone,
    AllowExpansion,
    CompleteExpansion,
}

/// The versions of each resource in one step; `None` is its deletion.
pub(crate) type Versions = BTreeMap<Kind, Vec<Option<Value>>>;

/// A life cycle in its own namespace.
pub(crate) struct Recording {
    test: Arc<TestEnvironment>,
    manifests: Manifests,
    nodes: Nodes,
    operator: Option<JoinSet<()>>,
    /// The versions since the end of the previous step.
    versions: Arc<Mutex<Versions>>,
    /// The last version of each resource that has existed.
    backup: BTreeMap<Kind, Value>,
    pub(crate) history: ClusterHistory,
    /// The watches, and the workers of the Connect.
    tasks: JoinSet<()>,
}

impl Recording {
    pub(crate) async fn start(client: &Client, namespace: &str, mut manifests: Manifests) -> Self {
        let test = Arc::new(TestEnvironment::new(client, namespace).await);
        let class = json!({"metadata": {"name": namespace}, "provisioner": "example.com/none"});
        let classes: Api<StorageClass> = Api::all(client.clone());
        classes.create(&PostParams::default(), &serde_json::from_value(class).unwrap()).await.unwrap();
        manifests.get_mut(&Kind::Cluster).unwrap()["spec"]["storage"]["volumes"][0]["class"] = json!(namespace);

        let versions = Arc::<Mutex<Versions>>::default();
        let mut watches = JoinSet::new();
        for kind in manifests.keys().copied() {
            let mut events = watcher(api(&test, kind), watcher::Config::default()).default_backoff().boxed();
            while !matches!(events.next().await.unwrap().unwrap(), watcher::Event::InitDone) {}
            let versions = Arc::clone(&versions);
            watches.spawn(async move {
                while let Some(event) = events.next().await {
                    let version = match event {
                        Ok(watcher::Event::Apply(object) | watcher::Event::InitApply(object)) => Some(json!(object)),
                        Ok(watcher::Event::Delete(_)) => None,
                        _ => continue,
                    };
                    versions.lock().unwrap().entry(kind).or_default().push(version);
                }
            });
        }
        let history = ClusterHistory::start(client, namespace, CLUSTER).await.unwrap();
        let nodes = Nodes::start(&test, CLUSTER);
        Self { test, manifests, nodes, operator: None, versions, backup: BTreeMap::new(), history, tasks: watches }
    }

    /// Takes a step and waits for its end. Returns the versions, which begin with the last ones of the previous step.
    pub(crate) async fn take(&mut self, step: &Step) -> Versions {
        for action in &step.actions {
            self.act(action).await;
        }
        let begun = Instant::now();
        let mut reached: Option<Instant> = None;
        while reached.is_none_or(|reached| reached.elapsed() < OBSERVATION) {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let missing = self.find_missing(step).await;
            reached = missing.is_none().then(|| reached.unwrap_or_else(Instant::now));
            if let Some(missing) = missing {
                assert!(begun.elapsed() < PATIENCE, "{}, {}: {missing}", self.test.namespace, step.name);
            }
        }
        let mut versions = self.versions.lock().unwrap();
        let recorded = versions.clone();
        for (kind, all) in versions.iter_mut() {
            all.drain(..all.len() - 1);
            self.backup.extend(all[0].clone().map(|last| (*kind, last)));
        }
        recorded
    }

    /// Why the step has not ended yet.
    async fn find_missing(&self, step: &Step) -> Option<String> {
        for (kind, Expectation(_, _, awaited)) in &step.expect {
            let live = api(&self.test, *kind).get_opt(self.name(*kind)).await.unwrap().map(|live| json!(live));
            let recorded = self.versions.lock().unwrap().get(kind).and_then(|all| all.last().cloned());
            if recorded.as_ref() != Some(&live) {
                return Some(format!("the watch has not delivered {live:?}"));
            }
            let found = live.as_ref().map_or_else(|| "(deleted)".to_owned(), describe);
            let is_behind = self.operator.is_some() && live.as_ref().is_some_and(|live| !is_observed(live));
            if is_behind || !found.contains(awaited) {
                return Some(format!("the {kind:?} has no {awaited:?} for its generation:\n{found}"));
            }
        }
        None
    }

    fn name(&self, kind: Kind) -> &str {
        self.manifests[&kind]["metadata"]["name"].as_str().unwrap()
    }

    async fn create(&self, kind: Kind, object: Value) {
        api(&self.test, kind).create(&PostParams::default(), &serde_json::from_value(object).unwrap()).await.unwrap();
    }

    async fn act(&mut self, action: &Action) {
        let test = Arc::clone(&self.test);
        match action {
            Action::StartOperator(version) => self.operator = Some(start_operator(&test, version)),
            Action::StopOperator => self.operator.take().unwrap().shutdown().await,
            Action::Fault(fault) => self.nodes.set_fault(Some(*fault)).await,
            Action::EndFault => self.nodes.set_fault(None).await,
            Action::FormCluster => nodes::form_cluster(&test, CLUSTER).await,
            Action::StartWorkers => {
                self.tasks.spawn(Box::pin(workers::start(test)).await);
            }
            Action::Create(kinds) => {
                for kind in kinds {
                    self.create(*kind, self.manifests[kind].clone()).await;
                }
            }
            Action::Change(changes) => {
                for (kind, fields) in changes {
                    let mut fields = fields.clone();
                    if let Some(volume) = fields.pointer_mut("/storage/volumes/0") {
                        volume["class"] = json!(test.namespace);
                    }
                    let patch = Patch::Merge(json!({"spec": fields}));
                    api(&test, *kind).patch(self.name(*kind), &PatchParams::default(), &patch).await.unwrap();
                }
            }
            Action::Delete(kinds) => {
                for kind in kinds {
                    api(&test, *kind).delete(self.name(*kind), &DeleteParams::default()).await.unwrap();
                }
            }
            Action::Restore(changes) => {
                for (kind, fields) in changes {
                    let mut object = self.backup[kind].clone();
                    object["metadata"] = json!({"name": self.name(*kind)});
                    object["spec"].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
                    self.create(*kind, object).await;
                }
            }
            Action::DeletePods(brokers) => {
                for id in brokers {
                    test.api::<Pod>().delete(&names::pod(CLUSTER, *id), &DeleteParams::default()).await.unwrap();
                }
            }
            Action::WaitUntilPodsAreGone => {
                let pods = async || test.api::<Pod>().list(&ListParams::default()).await.unwrap().items;
                until("the pods are gone", async || pods().await.is_empty().then_some(())).await;
            }
            Action::AllowExpansion => {
                let classes: Api<StorageClass> = Api::all(test.client.clone());
                let patch = Patch::Merge(json!({"allowVolumeExpansion": true}));
                classes.patch(&test.namespace, &PatchParams::default(), &patch).await.unwrap();
            }
            Action::CompleteExpansion => {
                for claim in test.api::<PersistentVolumeClaim>().list(&ListParams::default()).await.unwrap() {
                    test.bind_fake_volume(&claim).await;
                }
            }
        }
    }
}

/// Whether the status is about the present generation.
pub(crate) fn is_observed(object: &Value) -> bool {
    object["status"]["observedGeneration"] == object["metadata"]["generation"]
}

/// The conditions, each in a line of the form `Type=Status/Reason: message`.
pub(crate) fn describe(object: &Value) -> String {
    let lines = elements(&object["status"]["conditions"]).map(|condition| {
        let text = |field: &str| condition[field].as_str().unwrap();
        format!("{}={}/{}: {}", text("type"), text("status"), text("reason"), text("message"))
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn api(test: &TestEnvironment, kind: Kind) -> Api<DynamicObject> {
    api_of(&test.client, &test.namespace, kind)
}
