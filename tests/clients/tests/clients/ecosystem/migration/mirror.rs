// SPDX-License-Identifier: Apache-2.0
//! Takes the place of the operator for the samples of MirrorMaker: runs their Connect as a process, and their Connectors on it.

use super::shell::{Shell, wait};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::connect::{ConnectWorker, WorkerOptions};
use serde_json::{Value, json};
use std::fmt::Write as _;

/// The name of the workers' User.
pub(super) const USER: &str = "mirror-connect";

/// What the operator sets, and [`ConnectWorker`] does not.
const WORKER_SETTINGS: &str = "group.id=events.mirror
config.storage.topic=events.mirror.configs
offset.storage.topic=events.mirror.offsets
status.storage.topic=events.mirror.status
config.providers=secret
config.providers.secret.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
";

/// The worker of the Connect `mirror`.
pub(super) struct Mirror<'a> {
    shell: &'a Shell,
    worker: ConnectWorker,
}

/// The resources of a kind in a file, with the shell's folder of Secrets.
fn resources(shell: &Shell, file: &str, kind: &str) -> Result<Vec<Value>> {
    let text = shell.read(file)?.replace("/secrets", &shell.path("secrets").to_string_lossy());
    let all: Vec<Value> = serde_yaml::from_multiple(&text)?;
    Ok(all.into_iter().filter(|resource| resource["kind"] == kind).collect())
}

/// The workers' User, with the ACLs of the sample.
pub(super) fn user(shell: &Shell) -> Result<Value> {
    let connect = resources(shell, "manifests/connect/mirror-maker.yaml", "Connect")?.pop().context("no Connect")?;
    Ok(json!({
        "apiVersion": connect["apiVersion"], "kind": "User", "metadata": {"name": USER, "namespace": "events"},
        "spec": {
            "clusterRef": {"name": "main"},
            "authentication": {"type": "scram-sha-512"},
            "authorization": {"type": "simple", "acls": connect["spec"]["acls"]},
        },
    }))
}

/// The settings of a client of Odradek with the workers' User.
fn client_settings(shell: &Shell, prefix: &str) -> [(String, String); 6] {
    let secret = |key| format!("${{secret:{}:{key}}}", shell.path("users").join(USER).display());
    [
        ("bootstrap.servers", secret("bootstrap-servers")),
        ("security.protocol", "SASL_SSL".to_owned()),
        ("sasl.mechanism", "SCRAM-SHA-512".to_owned()),
        ("sasl.jaas.config", secret("sasl.jaas.config")),
        ("ssl.truststore.type", "PEM".to_owned()),
        ("ssl.truststore.certificates", secret("ca.crt")),
    ]
    .map(|(key, value)| (format!("{prefix}{key}"), value))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl<'a> Mirror<'a> {
    pub(super) fn start(shell: &'a Shell) -> Result<Self> {
        let mut settings = WORKER_SETTINGS.to_owned();
        for (key, value) in
            ["", "producer.", "consumer.", "admin."].iter().flat_map(|prefix| client_settings(shell, prefix))
        {
            writeln!(settings, "{key}={value}")?;
        }
        let options = WorkerOptions { replicas: 1, ..WorkerOptions::default() };
        let worker = ConnectWorker::start_with("", options, &settings, &shell.path(""))?;
        shell.write("worker", &worker.rest().to_string())?;
        Ok(Self { shell, worker })
    }

    /// Retries while the worker rebalances.
    fn request(&self, method: &str, path: &str, body: &str) -> Result<String> {
        let response = wait(path, || {
            let response = self.worker.request(method, &format!("/connectors{path}"), body)?;
            ensure!(response.status < 404, "{}", response.body);
            Ok(response)
        })?;
        ensure!(response.status < 300, "{method} {path}: {}", response.body);
        Ok(response.body)
    }

    /// Creates or changes the Connectors of a file, and waits until they have their state.
    pub(super) fn apply(&self, file: &str) -> Result<()> {
        for connector in resources(self.shell, file, "Connector")? {
            let (name, spec) = (text(&connector["metadata"]["name"]), &connector["spec"]);
            let mut config = spec["config"].clone();
            config["connector.class"] = spec["class"].clone();
            for (key, value) in client_settings(self.shell, text(&spec["clientPrefixes"][0])) {
                config[key] = value.into();
            }
            let state = text(&spec["state"]).to_uppercase();
            let is_stopped = state == "STOPPED";
            if self.request("GET", "", "")?.contains(name) {
                self.request("PUT", &format!("/{name}/config"), &config.to_string())?;
                self.request("PUT", &format!("/{name}/{}", if is_stopped { "stop" } else { "resume" }), "")?;
            } else {
                self.request("POST", "", &json!({"name": name, "config": config, "initial_state": state}).to_string())?;
            }
            wait(&format!("{name} is {state}"), || {
                let status: Value = serde_json::from_str(&self.request("GET", &format!("/{name}/status"), "")?)?;
                let mut parts = status["tasks"].as_array().into_iter().flatten().chain([&status["connector"]]);
                ensure!(parts.all(|part| part["state"] == state), "{status}");
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Deletes the Connectors of a file.
    pub(super) fn delete(&self, file: &str) -> Result<()> {
        for connector in resources(self.shell, file, "Connector")? {
            self.request("DELETE", &format!("/{}", text(&connector["metadata"]["name"])), "")?;
        }
        Ok(())
    }

    /// The settings of a connector's tasks, which list their partitions.
    pub(super) fn tasks(&self, name: &str) -> Result<String> {
        self.request("GET", &format!("/{name}/tasks"), "")
    }

    pub(super) fn stop(self) -> Result<()> {
        self.worker.stop()
    }
}
