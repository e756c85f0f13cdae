// SPDX-License-Identifier: Apache-2.0
//! Argo CD's health script and kstatus judge the life cycles of `life_cycles.yaml` and `connect_life_cycle.yaml`.
//! The operator, the API server and the
//! controllers for StatefulSets, disruption budgets and garbage are real; nodes, volumes and brokers are fake.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::Client;
use odradek_crds::Kind;
use serde::Deserialize;
use serde_json::Value;

use super::evaluation::{ArgoSettings, evaluate};
use super::kubectl::{elements, objects};
use super::recording::{Expectation, Manifests, Recording, Step, Versions, describe, is_observed};
use super::scripts;
use crate::scenario;
use crate::support::{nodes, start_api_server};

/// Life cycles that run at the same time. They mostly wait.
const CONCURRENT: usize = 5;

/// The health in Argo CD, and the result of kstatus.
type Results<'a> = [&'a str; 2];

const PROGRESSING: Results = ["Progressing", "InProgress"];
const TERMINATING: Results = ["Progressing", "Terminating"];
/// Stands for a deleted resource, which neither the script nor `status.Compute` ever gets.
const DELETED: Results = ["Missing", "NotFound"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    manifests: Manifests,
    /// The first step of all life cycles that do not create the resources themselves.
    start: Step,
    cycles: BTreeMap<String, Vec<Step>>,
}

fn table(yaml: &str) -> Table {
    let version = |later: u64| {
        let minor: u64 = env!("CARGO_PKG_VERSION_MINOR").parse().unwrap();
        format!("{}.{}.0", env!("CARGO_PKG_VERSION_MAJOR"), minor + later)
    };
    let yaml = yaml.replace("$VERSION", env!("CARGO_PKG_VERSION"));
    let yaml = yaml.replace("$NEXT_MINOR", &version(1)).replace("$SECOND_NEXT_MINOR", &version(2));
    let [start, end] = [12, 13].map(|hours| (Timestamp::now() + SignedDuration::from_hours(hours)).strftime("%H:%M"));
    let yaml = yaml.replace("$CLOSED_WINDOW", &format!("{{start: '{start}', end: '{end}'}}"));
    serde_json::from_value(objects(&yaml).remove(0)).unwrap()
}

#[tokio::test]
#[ignore = "needs the libraries of Argo CD and Flux; make check-gitops runs it"]
async fn argo_cd_and_kstatus_report_the_expected_results_in_eleven_life_cycles() {
    let table = table(include_str!("life_cycles.yaml"));
    assert_eq!(table.cycles.len(), 11);
    scripts::check_health_testdata(&judge(&table).await);
}

// The operator and the nodes share a thread of their own, since the start of the worker blocks.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs the libraries of Argo CD and Flux; make check-gitops runs it"]
async fn argo_cd_and_kstatus_report_the_expected_results_for_connect_and_connector() {
    judge(&table(include_str!("connect_life_cycle.yaml"))).await;
}

/// Runs and checks the life cycles. Returns the test data for the health script.
async fn judge(table: &Table) -> BTreeMap<String, Value> {
    let (_plane, client) = start_api_server(nodes::control_plane_options()).await;
    let cycles = table.cycles.keys().map(|name| scenario::run(name, Box::pin(record(&client, table, name))));
    let recorded: Vec<_> = futures::stream::iter(cycles).buffer_unordered(CONCURRENT).collect().await;

    let settings = ArgoSettings::read("argocd-cm.yaml");
    let (mut faults, mut testdata) = (Vec::new(), BTreeMap::new());
    for (name, steps) in &recorded {
        let mut expected = BTreeMap::new();
        for (step, versions) in steps {
            let before = expected.clone();
            for (kind, Expectation(health, kstatus, _)) in &step.expect {
                expected.insert(*kind, [health.as_str(), kstatus.as_str()]);
            }
            println!("{name}: {}", step.name);
            for (kind, versions) in versions {
                if let Err(fault) = check(&settings, *kind, versions, before.get(kind).copied(), expected[kind]) {
                    faults.push(format!("{name}, {} ({}): {fault}", step.name, step.reason));
                }
                if let Some(file) = step.testdata.get(kind) {
                    testdata.insert(file.clone(), versions.last().unwrap().clone().unwrap());
                }
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
    testdata
}

async fn record<'a>(client: &Client, table: &'a Table, name: &'a str) -> (&'a str, Vec<(&'a Step, Versions)>) {
    let mut recording = Recording::start(client, name, table.manifests.clone()).await;
    let start = (name != "creation").then_some(&table.start);
    let mut steps = Vec::new();
    for step in start.into_iter().chain(&table.cycles[name]) {
        steps.push((step, recording.take(step).await));
    }
    // During a pause, and while a change waits for a maintenance window, Ready does not say that the brokers have the spec.
    if name != "pause" {
        recording.history.check().unwrap_or_else(|error| panic!("{name}: {error:#}"));
    }
    (name, steps)
}

/// Checks all versions of a resource in a step. They may have the results of the previous step until the spec changes,
/// then those of a change in progress, and then only the expected ones.
fn check(
    settings: &ArgoSettings,
    kind: Kind,
    versions: &[Option<Value>],
    mut before: Option<Results>,
    expected: Results,
) -> Result<(), String> {
    let evaluations = evaluate(versions.iter().flatten().map(|object| (object, settings.of("health", object))));
    let mut evaluations = evaluations.iter();
    let (mut generation, mut is_reached, mut seen) = (None, false, Vec::new());
    for version in versions {
        let mut results = DELETED;
        let mut is_allowed = expected == DELETED || before == Some(DELETED);
        if let Some(object) = version {
            let evaluation = evaluations.next().unwrap();
            results = [evaluation.returned["status"].as_str().unwrap(), evaluation.kstatus.as_str()];
            let present = &object["metadata"]["generation"];
            if generation.replace(present).is_some_and(|former| former != present) {
                (before, is_reached) = (None, false);
            }
            before = before.filter(|before| *before == results);
            let in_progress = if object["metadata"]["deletionTimestamp"].is_null() { PROGRESSING } else { TERMINATING };
            let is_final = results == expected || before.is_some();
            is_allowed = if results == in_progress { is_final || !is_reached } else { is_final && is_observed(object) };
            let message = &evaluation.returned["message"];
            let is_explained = elements(&object["status"]["conditions"]).any(|found| found["message"] == *message);
            if is_observed(object) && results != TERMINATING && (!is_explained || message == "") {
                return Err(format!("the {kind:?} has the message {message} with\n{}", describe(object)));
            }
        }
        if !is_allowed {
            let conditions = version.as_ref().map_or_default(describe);
            return Err(format!("the {kind:?} is {results:?} after {seen:?}; expected {expected:?}\n{conditions}"));
        }
        is_reached |= results == expected;
        seen.push(results);
    }
    seen.dedup();
    let path: Vec<String> = seen.iter().map(|results| results.join("/")).collect();
    println!("  {kind:?}, {} versions: {}", versions.len(), path.join(" -> "));
    if seen.last() == Some(&expected) {
        Ok(())
    } else {
        Err(format!("the {kind:?} is {seen:?}; expected {expected:?}"))
    }
}
