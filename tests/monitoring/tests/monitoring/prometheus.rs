// SPDX-License-Identifier: Apache-2.0
//! A real Prometheus, configured from our PodMonitors as prometheus-operator would do it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use odradek_harness::{Process, eventually, http, ports};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::PATIENCE;
use crate::sources::{self, elements, text};

const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// A series with its value.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) value: f64,
}

/// What the discovery of Prometheus knows about a pod.
pub(crate) struct Pod<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) name: String,
    /// The template of a StatefulSet or Deployment.
    pub(crate) template: &'a Value,
    pub(crate) address: SocketAddr,
}

/// The scrape configuration for the PodMonitor with this name in `manifests/monitoring.yaml`. Fails unless the PodMonitor
/// selects all `pods`, and names a port that they have.
pub(crate) fn pod_monitor_job(name: &str, pods: &[Pod]) -> Result<Value> {
    let objects = sources::objects(&sources::read("manifests/monitoring.yaml")?)?;
    let monitor = objects.iter().find(|object| object["kind"] == "PodMonitor" && object["metadata"]["name"] == name);
    let spec = &monitor.with_context(|| format!("no PodMonitor {name}"))?["spec"];
    let endpoint = &spec["podMetricsEndpoints"][0];
    let mut targets = Vec::new();
    for pod in pods {
        let pod_labels = &pod.template["metadata"]["labels"];
        for (label, value) in spec["selector"]["matchLabels"].as_object().context("no selector")? {
            ensure!(pod_labels[label] == *value, "pod {} does not have the label {label}={value}", pod.name);
        }
        for rule in elements(&spec["selector"]["matchExpressions"]) {
            let is_listed = elements(&rule["values"]).any(|value| pod_labels[text(&rule["key"])] == *value);
            ensure!(rule["operator"] == "In" && is_listed, "pod {} does not match {rule}", pod.name);
        }
        let container = elements(&pod.template["spec"]["containers"])
            .find(|container| elements(&container["ports"]).any(|port| port["name"] == endpoint["port"]))
            .with_context(|| format!("pod {} has no port {}", pod.name, endpoint["port"]))?;
        let mut labels = json!({
            "namespace": pod.namespace,
            "pod": pod.name,
            "container": container["name"],
            "__meta_kubernetes_pod_name": pod.name,
            "__meta_kubernetes_pod_node_name": "node",
        });
        for (label, value) in pod_labels.as_object().into_iter().flatten() {
            labels[format!("__meta_kubernetes_pod_label_{}", label.replace(['.', '/', '-'], "_"))] = value.clone();
        }
        targets.push(json!({"targets": [pod.address], "labels": labels}));
    }
    // The fields have the same names, but for the case.
    let relabelings = elements(&endpoint["relabelings"]).cloned().collect::<Value>().to_string();
    let relabelings = relabelings.replace("sourceLabels", "source_labels").replace("targetLabel", "target_label");
    Ok(json!({
        "job_name": name,
        "metrics_path": endpoint["path"],
        "honor_labels": endpoint["honorLabels"] == true,
        "static_configs": targets,
        "relabel_configs": serde_json::from_str::<Value>(&relabelings)?,
    }))
}

/// A running Prometheus. Dropping it kills the process.
pub(crate) struct Prometheus {
    // Dropped before the folder.
    process: Process,
    address: SocketAddr,
    _folder: TempDir,
}

impl Prometheus {
    /// Starts a Prometheus that scrapes and evaluates the rule file each second, and waits until all targets are up.
    pub(crate) fn start(job: &Value, rule_file: &str) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["rules.yaml"],
            "scrape_configs": [job],
        });
        // JSON is YAML.
        std::fs::write(folder.path().join("prometheus.yaml"), config.to_string())?;
        std::fs::write(folder.path().join("rules.yaml"), rule_file)?;
        let [port] = ports::free()?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let mut command = Command::new("prometheus");
        command.args(["--config.file=prometheus.yaml", "--storage.tsdb.path=data", "--log.level=warn"]);
        command.arg(format!("--web.listen-address={address}")).current_dir(folder.path());
        let process = Process::start("prometheus", command, &folder.path().join("prometheus.log"))
            .context("`tools/setup/install monitoring` installs Prometheus")?;
        let prometheus = Self { process, address, _folder: folder };
        let targets = elements(&job["static_configs"]).flat_map(|config| elements(&config["targets"])).count();
        eventually(PATIENCE, || {
            let is_up = prometheus.query("up == 1")?.len() == targets;
            ensure!(is_up, "not all targets are up: {}", prometheus.get("/api/v1/targets")?);
            Ok(())
        })
        .with_context(|| prometheus.process.log_tail())?;
        Ok(prometheus)
    }

    fn get(&self, path: &str) -> Result<Value> {
        let response = http::request(self.address, QUERY_TIMEOUT, "GET", path, "")?;
        ensure!(response.status == 200, "status {}: {}", response.status, response.body);
        Ok(serde_json::from_str::<Value>(&response.body)?["data"].take())
    }

    /// The present result of an expression.
    pub(crate) fn query(&self, expression: &str) -> Result<Vec<Sample>> {
        let encoded: Vec<String> = expression.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let data = self.get(&format!("/api/v1/query?query={}", encoded.concat())).context(expression.to_owned())?;
        let sample = |series: &Value| {
            let labels = serde_json::from_value(series["metric"].clone())?;
            Ok(Sample { labels, value: text(&series["value"][1]).parse()? })
        };
        elements(&data["result"]).map(sample).collect()
    }

    /// The values of a label in the result of an expression.
    pub(crate) fn label_values(&self, expression: &str, label: &str) -> Result<BTreeSet<String>> {
        Ok(self.query(expression)?.into_iter().filter_map(|mut sample| sample.labels.remove(label)).collect())
    }

    /// Fails unless the result of the expression has a number.
    pub(crate) fn expect_data(&self, expression: &str) -> Result<()> {
        ensure!(self.query(expression)?.iter().any(|sample| sample.value.is_finite()), "no data: {expression}");
        Ok(())
    }

    /// Fails if the last evaluation of a rule has failed.
    pub(crate) fn check_rules(&self) -> Result<()> {
        let rules = self.get("/api/v1/rules")?;
        for rule in elements(&rules["groups"]).flat_map(|group| elements(&group["rules"])) {
            ensure!(rule["health"] != "err", "{}: {}", rule["name"], rule["lastError"]);
        }
        Ok(())
    }
}
