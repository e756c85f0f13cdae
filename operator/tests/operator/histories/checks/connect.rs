// SPDX-License-Identifier: Apache-2.0
//! Checks that a ready Connect can use its topics, and that a ready sink delivers new records without starting over.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::histories::advice;
use crate::histories::features::Feature;
use crate::histories::inventory;
use crate::histories::kubelet::{Kubelet, volumes};
use crate::histories::logins::{Credential, call};
use crate::histories::resources::{
    CONNECT, Kind, LINES, Namespace, Namespaces, SINKS, WORKERS, describe, is_true, items, name, state, text,
};
use crate::histories::snapshot::Snapshot;

/// The records in the topic [`LINES`], which are the numbers from 0, and what the sinks have done with them.
#[derive(Default)]
pub(in crate::histories) struct Deliveries {
    records: usize,
    /// Whether the next check has to write a record first.
    pub(in crate::histories) needs_record: bool,
    /// How often each sink had delivered the first record when it committed it. Until then, repetitions are normal.
    copies: BTreeMap<String, usize>,
}

fn count(record: usize, sink: &str, kubelet: &Kubelet) -> usize {
    let delivered = std::fs::read_to_string(kubelet.path(sink)).unwrap_or_default();
    delivered.lines().filter(|line| line.parse() == Ok(record)).count()
}

/// Calls the worker as a person would.
pub(in crate::histories) async fn call_worker(kubelet: &Kubelet, request: &str, body: &str) -> Result<Value> {
    let worker = kubelet.endpoints(WORKERS).await.pop().context("no worker is ready")?;
    let response = call((worker.address, 8083), request, None, body).await?;
    ensure!(response.status < 300, "{request}: {}", response.body);
    Ok(response.json())
}

impl Deliveries {
    pub(in crate::histories) fn check_no_repetition(&self, kubelet: &Kubelet) -> Result<()> {
        for (sink, copies) in &self.copies {
            ensure!(count(0, sink, kubelet) == *copies, "{sink} has delivered its records again");
        }
        Ok(())
    }

    pub(in crate::histories) async fn check(&mut self, now: &Snapshot, kubelet: &Kubelet) -> Result<()> {
        let of = |kind| now.namespaces.of(kind, Namespace::Tenant);
        let connect = of(Kind::Connect).get(CONNECT).await?.context("no Connect")?;
        check_connect(&connect, now).await.with_context(|| describe(&connect))?;
        let (has_worker, is_paused) = (now.namespaces.has(Feature::Worker), connect["spec"]["paused"] == true);
        let connectors = of(Kind::Connector).list().await?;
        connectors.iter().chain([&connect]).try_for_each(advice::check)?;
        for connector in &connectors {
            let expected = match () {
                () if is_paused || connector["spec"]["paused"] == true => "Paused",
                () if has_worker => "Ready",
                () => "WorkersUnavailable",
            };
            ensure!(state(connector) == expected, "expected {expected}: {}", describe(connector));
            ensure!(has_worker || !is_true(connector, "Ready"), "ready without a worker: {}", describe(connector));
        }
        if !has_worker {
            return Ok(());
        }
        if self.needs_record {
            inventory::run_command(&now.namespaces, &["produce", LINES], self.records.to_string()).await?;
            (self.records, self.needs_record) = (self.records + 1, false);
        }
        let running = call_worker(kubelet, "GET /connectors?expand=status", "").await?;
        for sink in SINKS {
            let status = &running[sink]["status"];
            let Some(connector) = connectors.iter().find(|connector| name(connector) == sink) else {
                ensure!(is_paused || status.is_null(), "the worker still has the deleted {sink}");
                continue;
            };
            if is_true(connector, "Ready") {
                let found = text(&status["connector"]["state"]);
                let is_wanted =
                    state(connector) == "Paused" || found.eq_ignore_ascii_case(text(&connector["spec"]["state"]));
                let works = !found.is_empty() && items(&status["tasks"]).all(|task| task["state"] == found);
                ensure!(is_wanted && works, "{}: the worker reports {status}", describe(connector));
                if found == "RUNNING" {
                    self.check_delivered(sink, &now.namespaces, kubelet).await?;
                }
            }
        }
        Ok(())
    }

    /// Checks that a sink has delivered all records, and has committed at least the first one.
    pub(in crate::histories) async fn check_delivered(
        &mut self,
        sink: &str,
        namespaces: &Namespaces,
        kubelet: &Kubelet,
    ) -> Result<()> {
        let missing = (0..self.records).find(|record| count(*record, sink, kubelet) == 0);
        ensure!(missing.is_none(), "{sink} has not delivered the record {missing:?}");
        if !self.copies.contains_key(sink) {
            let config = call_worker(kubelet, &format!("GET /connectors/{sink}/config"), "").await?;
            let mut client = inventory::connect(namespaces, Namespace::Home).await?;
            let offsets = client.committed_offsets(text(&config["consumer.override.group.id"])).await?;
            ensure!(offsets.values().any(|offset| *offset > 0), "{sink} has committed nothing");
            self.copies.insert(sink.to_owned(), count(0, sink, kubelet));
        }
        Ok(())
    }
}

async fn check_connect(connect: &Value, now: &Snapshot) -> Result<()> {
    let expected = match () {
        () if connect["spec"]["paused"] == true => Some("Paused"),
        () if !now.resources.admits_tenants() => Some("NamespaceNotAllowed"),
        () => now.resources.is_healthy().then_some("Ready"),
    };
    ensure!(expected.map_or(state(connect) != "Outdated", |of| state(connect) == of), "expected {expected:?}");
    if !is_true(connect, "Ready") {
        return Ok(());
    }
    // Logs in as a worker would if it started now.
    let mut workers =
        now.namespaces.of(Kind::StatefulSet, Namespace::Tenant).get(WORKERS).await?.context("no StatefulSet")?;
    let mut pod = workers["spec"]["template"].take();
    pod["metadata"]["namespace"] = json!(now.namespaces.name(Namespace::Tenant));
    let files = volumes::files(&pod, &now.secrets, &[])?;
    let read = |path: &str| files.get(path).map_or_default(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let login = Credential::of_files(|file| read(&format!("/secrets/{WORKERS}/{file}")));
    let protocol = match () {
        () if !login.certificate.is_empty() => "SSL",
        () if !login.password.is_empty() => "SASL_PLAINTEXT",
        () => "PLAINTEXT",
    };
    let fits = read("/etc/odradek/worker.properties").contains(&format!("\nsecurity.protocol={protocol}\n"));
    ensure!(fits, "its workers have files for {protocol}, but use another protocol");
    let topics = [LINES, &format!("{CONNECT}.configs")];
    let permitted = login.permitted_topics(&now.namespaces.resolve(&login.bootstrap), &topics).await;
    ensure!(
        permitted.context("its workers cannot log in")?.len() == topics.len(),
        "its workers are denied their topics"
    );
    Ok(())
}
