// SPDX-License-Identifier: Apache-2.0
//! The parts of a bundle that come from Kubernetes: the objects of one Cluster and of the operator, their events, and the
//! logs and metrics of their pods. It never asks for a Secret.
use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use futures::future::join_all;
use odradek_crds::{Kind, names};
use serde_json::{Value, json};

use super::allow_list;
use super::collector::{Collector, Content};
use super::metrics;
use crate::kubectl::KubectlOptions;

/// Selects what the operator has created.
const CREATED_BY_OPERATOR: &str = "--selector=app.kubernetes.io/managed-by=odradek-operator";
/// Selects the operator's own objects.
const OPERATOR_ITSELF: &str = "--selector=app.kubernetes.io/name=odradek-operator";
/// The kinds that the operator creates, apart from pods, Secrets and permissions.
const CREATED_KINDS: [&str; 7] = [
    "statefulsets",
    "deployments",
    "services",
    "persistentvolumeclaims",
    "configmaps",
    "poddisruptionbudgets",
    "networkpolicies",
];
const BROKER_CONTAINER: &str = "kafka";
const CAPTURE_CONTAINER: &str = "capture";
const OPERATOR_CONTAINER: &str = "operator";
/// The containers that run Odradek's own programs, which log no records. Sidecars and the plugins of Kafka Connect may
/// log anything, so their logs are not collected. Neither is the log of a capture, which can quote a bad record.
const OWN_CONTAINERS: [&str; 6] =
    [BROKER_CONTAINER, OPERATOR_CONTAINER, CAPTURE_CONTAINER, "console", "schema-registry", "rest-proxy"];
/// The port of the operator's metrics.
const OPERATOR_PORT: i32 = 8080;
/// Size of one log: the default number of lines with 1.6 KB each, four times the usual length.
const MAX_LOG_BYTES: usize = 16 << 20;

/// What to collect.
pub(super) struct Kubernetes<'a> {
    pub(super) collector: &'a Collector,
    pub(super) kubectl: &'a KubectlOptions,
    /// The name of the Cluster.
    pub(super) cluster: &'a str,
    pub(super) operator_namespace: Option<&'a str>,
    pub(super) log_lines: u32,
}

/// The text at a JSON pointer; empty if there is none.
fn text_at<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn name_of(object: &Value) -> &str {
    text_at(object, "/metadata/name")
}

fn items_at<'a>(object: &'a Value, pointer: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    object.pointer(pointer).and_then(Value::as_array).into_iter().flatten()
}

impl Kubernetes<'_> {
    /// Collects the small parts first, so that the limits of time and size cut off logs rather than resources.
    pub(super) async fn collect(&self) {
        // If the API server cannot be reached, each further part would only repeat this error.
        let Some(versions) = self.collector.run("kubernetes", self.versions()).await else { return };
        self.collector.add("kubernetes/versions.json", Content::json(&versions));

        let resources = self.resources().await;
        let exists =
            |kind: Kind, name: &str| resources.iter().any(|of| of["kind"] == kind.name() && name_of(of) == name);
        let is_own = |object: &Value| {
            let label = |name: &str| object["metadata"]["labels"][name].as_str();
            match (label(names::CONNECT_LABEL), label(names::CAPTURE_LABEL)) {
                (Some(connect), _) => exists(Kind::Connect, connect),
                (None, Some(capture)) => exists(Kind::Capture, capture),
                (None, None) => {
                    label(names::CLUSTER_LABEL).or(label("app.kubernetes.io/instance")) == Some(self.cluster)
                }
            }
        };
        let is_own_lease = |lease: &Value| {
            name_of(lease) == names::controller_lease(self.cluster)
                || names::broker_of_lease(self.cluster, name_of(lease)).is_some()
        };
        let (pods, created, operators, _) = tokio::join!(
            self.list("pods", self.kubectl, &["pods", CREATED_BY_OPERATOR], is_own),
            join_all(
                CREATED_KINDS
                    .map(async |kind| { self.list(kind, self.kubectl, &[kind, CREATED_BY_OPERATOR], is_own).await })
            ),
            self.operator_pods(),
            self.list("leases", self.kubectl, &["leases"], is_own_lease),
        );
        tokio::join!(self.events(resources.iter().chain(&pods).chain(created.iter().flatten())), self.nodes(&pods));
        join_all(pods.iter().chain(&operators).map(|pod| self.pod(pod))).await;
    }

    async fn versions(&self) -> Result<Value> {
        let versions: Value = serde_json::from_slice(&self.kubectl.output(&["version", "--output=json"]).await?)?;
        Ok(json!({
            "kubectl": text_at(&versions, "/clientVersion/gitVersion"),
            "kubernetes": text_at(&versions, "/serverVersion/gitVersion"),
        }))
    }

    /// Collects the objects of `kubectl get` that are wanted, and returns them as they are in the bundle.
    async fn list(
        &self,
        file: &str,
        kubectl: &KubectlOptions,
        arguments: &[&str],
        is_wanted: impl Fn(&Value) -> bool,
    ) -> Vec<Value> {
        let path = format!("kubernetes/{file}.json");
        let read = async {
            let output = kubectl.output(&[&["get", "--output=json"], arguments].concat()).await?;
            let mut list: Value = serde_json::from_slice(&output).context("unexpected output of kubectl")?;
            Ok(match list.get_mut("items").map(Value::take) {
                Some(Value::Array(items)) => items,
                // kubectl prints a single named object without a list.
                _ => vec![list],
            })
        };
        let Some(mut objects) = self.collector.run(&path, read).await else { return Vec::new() };
        objects.retain(is_wanted);
        for object in &mut objects {
            allow_list::filter(object, &mut self.collector.secrets.borrow_mut());
        }
        self.collector.add(&path, Content::json(&json!(objects)));
        objects
    }

    /// Collects the Cluster, and the resources of its namespace that belong to it.
    async fn resources(&self) -> Vec<Value> {
        let mut found: Vec<Value> = Vec::new();
        // Connects precede Connectors in this list.
        for kind in Kind::ALL {
            let is_own = |resource: &Value| match kind {
                Kind::Cluster => true,
                Kind::Connector => found.iter().any(|connect| {
                    connect["kind"] == Kind::Connect.name()
                        && name_of(connect) == text_at(resource, "/spec/connectRef/name")
                }),
                Kind::Topic | Kind::Group | Kind::User | Kind::Team | Kind::Connect | Kind::Capture | Kind::Mirror => {
                    let namespace = text_at(resource, "/spec/clusterRef/namespace");
                    text_at(resource, "/spec/clusterRef/name") == self.cluster
                        && (namespace.is_empty() || namespace == text_at(resource, "/metadata/namespace"))
                }
            };
            let name = (kind == Kind::Cluster).then_some(self.cluster);
            let arguments: Vec<&str> = std::iter::once(kind.resource()).chain(name).collect();
            let listed = self.list(kind.plural(), self.kubectl, &arguments, is_own).await;
            found.extend(listed);
        }
        found
    }

    async fn operator_pods(&self) -> Vec<Value> {
        let mut arguments = vec!["pods", OPERATOR_ITSELF];
        arguments.extend(self.operator_namespace.is_none().then_some("--all-namespaces"));
        let kubectl =
            self.operator_namespace.map_or_else(|| self.kubectl.clone(), |name| self.kubectl.in_namespace(name));
        let pods = self.list("operator-pods", &kubectl, &arguments, |_| true).await;
        if pods.is_empty() {
            let reason = "no pod of the operator was found; if it runs, name its namespace with --operator-namespace";
            self.collector.note_missing("kubernetes/operator-pods.json", reason);
        }
        pods
    }

    /// Collects the events of these objects, and of broker pods that no longer exist.
    async fn events(&self, objects: impl Iterator<Item = &Value>) {
        let known: BTreeSet<(&str, &str)> = objects.map(|object| (text_at(object, "/kind"), name_of(object))).collect();
        let is_own = |event: &Value| {
            let (kind, name) = (text_at(event, "/involvedObject/kind"), text_at(event, "/involvedObject/name"));
            known.contains(&(kind, name)) || kind == "Pod" && names::broker_of_pod(self.cluster, name).is_some()
        };
        self.list("events", self.kubectl, &["events"], is_own).await;
    }

    async fn nodes(&self, pods: &[Value]) {
        let nodes: BTreeSet<&str> = pods.iter().filter_map(|pod| pod["spec"]["nodeName"].as_str()).collect();
        if !nodes.is_empty() {
            let arguments: Vec<&str> = std::iter::once("nodes").chain(nodes).collect();
            self.list("nodes", self.kubectl, &arguments, |_| true).await;
        }
    }

    /// Collects the metrics and the logs of a pod that runs one of Odradek's programs.
    async fn pod(&self, pod: &Value) {
        let mut containers = items_at(pod, "/spec/containers").map(|container| text_at(container, "/name"));
        let own = containers.find(|name| OWN_CONTAINERS.contains(name));
        let Some(container) = own.filter(|_| pod["metadata"]["labels"][names::CONNECT_LABEL].is_null()) else { return };
        let (namespace, name) = (text_at(pod, "/metadata/namespace"), name_of(pod));
        let (kubectl, directory) =
            (self.kubectl.in_namespace(namespace), format!("kubernetes/pods/{namespace}/{name}"));
        self.http_pages(&kubectl, pod, container, &directory).await;
        if container == CAPTURE_CONTAINER {
            return;
        }

        let has_restarted = items_at(pod, "/status/containerStatuses")
            .any(|status| status["name"] == container && status["restartCount"].as_i64() > Some(0));
        for (file, is_previous) in [("log.txt", false), ("previous-log.txt", true)] {
            if !is_previous || has_restarted {
                let path = format!("{directory}/{file}");
                self.collector.file(&path, self.log(&kubectl, name, container, is_previous, &path)).await;
            }
        }
    }

    /// Collects the metrics of a pod, and what a broker knows about its start and its cluster.
    async fn http_pages(&self, kubectl: &KubectlOptions, pod: &Value, container: &str, directory: &str) {
        let pages: &[&str] =
            if container == BROKER_CONTAINER { &["startupz", "cluster", "metrics"] } else { &["metrics"] };
        let port = if container == OPERATOR_CONTAINER { OPERATOR_PORT } else { names::HTTP_PORT };
        let read = async {
            let forward = kubectl.port_forward(name_of(pod), port).await?;
            for page in pages {
                let response = metrics::get(&format!("http://{}/{page}", forward.address).parse()?).await?;
                let path = format!("{directory}/{page}.{}", if *page == "metrics" { "txt" } else { "json" });
                match metrics::successful(&response) {
                    Ok(body) => self.collector.add(
                        &path,
                        match serde_json::from_str(&body) {
                            Ok(json) => Content::json(&json),
                            Err(_) => Content::Text(body),
                        },
                    ),
                    Err(error) => self.collector.note_missing(&path, &error.to_string()),
                }
            }
            Ok(())
        };
        self.collector.run(&format!("{directory}/metrics.txt"), read).await;
    }

    async fn log(
        &self,
        kubectl: &KubectlOptions,
        pod: &str,
        container: &str,
        is_previous: bool,
        path: &str,
    ) -> Result<Content> {
        let arguments = [
            "logs",
            &format!("pod/{pod}"),
            &format!("--container={container}"),
            &format!("--previous={is_previous}"),
            &format!("--tail={}", self.log_lines),
            &format!("--limit-bytes={MAX_LOG_BYTES}"),
        ];
        let mut log = kubectl.output(&arguments).await?;
        if log.len() >= MAX_LOG_BYTES {
            // The redactor would not recognise half of a secret in the last line.
            log.truncate(log.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
            self.collector.note_missing(path, "the log is too large, so its end is missing; try fewer --log-lines");
        }
        let log = String::from_utf8_lossy(&log);
        if container != OPERATOR_CONTAINER {
            return Ok(Content::Text(log.into_owned()));
        }
        // The operator quotes the errors of connectors, which may contain records.
        let redact =
            |line| if str::contains(line, "onnector") { "[removed: a line about a connector]\n" } else { line };
        Ok(Content::Text(log.split_inclusive('\n').map(redact).collect()))
    }
}
