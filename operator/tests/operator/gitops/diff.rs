// SPDX-License-Identifier: Apache-2.0
//! After `kubectl apply` and a reconciliation, `kubectl diff` shows nothing. Otherwise GitOps tools would report a drift,
//! and sync again and again.

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_e2e::control_plane::ControlPlane;
use odradek_harness::checkout;
use serde_json::{Value, json};

use super::kubectl::{elements, kubectl, objects, read, wait_for_definitions};
use super::operator::{Nodes, start_operator};
use super::recording::is_observed;
use crate::scenario;
use crate::support::{PATIENCE, TestEnvironment, nodes, until};

const ALL_FIELDS: &str = "operator/tests/operator/gitops/all_fields.yaml";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Collects the paths of the fields in a schema that none of the values has.
fn find_unused(path: &str, schema: &Value, values: &[&Value], unused: &mut BTreeSet<String>) {
    if values.is_empty() {
        unused.insert(path.to_owned());
        return;
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let values: Vec<&Value> = values.iter().filter_map(|value| value.get(name)).collect();
        find_unused(&format!("{path}.{name}"), field, &values, unused);
    }
    if let Some(items) = schema.get("items") {
        let values: Vec<&Value> = values.iter().flat_map(|value| elements(value)).collect();
        find_unused(&format!("{path}[]"), items, &values, unused);
    }
    if let Some(entries) = schema.get("additionalProperties") {
        let maps = values.iter().filter_map(|value| value.as_object());
        find_unused(&format!("{path}.*"), entries, &maps.flat_map(serde_json::Map::values).collect::<Vec<_>>(), unused);
    }
}

#[test]
fn the_manifest_with_all_fields_has_each_field_of_the_schemas() {
    let manifests = read(&checkout().join(ALL_FIELDS));
    let mut unused = BTreeSet::new();
    for definition in odradek_crds::definitions() {
        let kind = &definition.spec.names.kind;
        let schema = &json!(definition.spec.versions[0].schema)["openAPIV3Schema"]["properties"]["spec"];
        let of_kind = manifests.iter().filter(|manifest| manifest["kind"] == *kind);
        let specs: Vec<&Value> = of_kind.map(|manifest| &manifest["spec"]).collect();
        find_unused(&format!("{kind}.spec"), schema, &specs, &mut unused);
    }
    assert!(unused.is_empty(), "add these fields to {ALL_FIELDS}: {unused:#?}");
}

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn kubectl_diff_shows_nothing_after_a_reconciliation() {
    let plane = ControlPlane::start_with(nodes::control_plane_options()).await.unwrap();
    scenario::run("definitions", Box::pin(definitions(&plane))).await;
    tokio::join!(
        scenario::run("client-side apply", Box::pin(resources(&plane, "client-side", ""))),
        scenario::run("server-side apply", Box::pin(resources(&plane, "server-side", "--server-side"))),
        scenario::run("gitops_sample", Box::pin(gitops_sample(&plane))),
    );
}

async fn definitions(plane: &ControlPlane) {
    let files = "-f manifests/install.yaml";
    for mode in ["", "--server-side"] {
        kubectl(plane, &format!("apply {mode} {files}")).await.unwrap();
        wait_for_definitions(plane).await;
        assert_no_difference(plane, mode, files).await;
    }
    // Argo CD compares without the API server by default, so this must not drop or rewrite anything either.
    for live in get(plane, "crd").await {
        let name = live["metadata"]["name"].as_str().unwrap();
        let applied = read(&checkout().join(format!("crds/generated/{name}.yaml"))).remove(0);
        assert!(live["spec"]["versions"] == applied["spec"]["versions"], "the API server has changed {name}");
    }
}

/// The samples and the resources with all fields, each in a namespace with an operator.
async fn resources(plane: &ControlPlane, name: &str, mode: &str) {
    let client = plane.client().await.unwrap();
    let samples = Arc::new(TestEnvironment::new(&client, &format!("samples-{name}")).await);
    let all = TestEnvironment::new(&client, &format!("all-fields-{name}")).await;
    let running = (start_operator(&samples, VERSION), Nodes::start(&samples, "demo"), start_operator(&all, VERSION));
    let sample_files = format!("-n {} -f manifests/samples -f manifests/queue.yaml", samples.namespace);
    let all_files = format!("-n {} -f {ALL_FIELDS}", all.namespace);
    for files in [&sample_files, &all_files] {
        kubectl(plane, &format!("apply {mode} {files}")).await.unwrap();
    }
    kubectl(plane, &format!("wait --for=condition=Ready --timeout={PATIENCE:?} {sample_files}")).await.unwrap();
    // They refer to Secrets and load balancers that do not exist, and so never become ready.
    let reconciled = until("the operator has written all statuses", async || {
        let live = get(plane, &all_files).await;
        live.iter().all(is_observed).then_some(live)
    })
    .await;
    // `kubectl diff` would show a status that changes between its two requests.
    drop(running);
    for (live, applied) in reconciled.iter().zip(read(&checkout().join(ALL_FIELDS))) {
        assert_eq!(live["spec"], applied["spec"]);
        assert_eq!(live["metadata"]["finalizers"].is_array(), applied["spec"]["deletionPolicy"] == "Delete");
    }
    for files in [&sample_files, &all_files] {
        assert_no_difference(plane, mode, files).await;
    }
}

/// The Cluster of the sample repositories differs from Git only in the field that both tools ignore.
async fn gitops_sample(plane: &ControlPlane) {
    let test = Arc::new(TestEnvironment::of_existing(&plane.client().await.unwrap(), "kafka"));
    let running = (start_operator(&test, VERSION), Nodes::start(&test, "events"));
    let folders = ["cluster/production", "topics-and-users", "consumer"]
        .map(|name| format!("-k manifests/gitops/resources/{name}"));
    for folder in &folders {
        kubectl(plane, &format!("apply --server-side {folder}")).await.unwrap();
    }
    let wait = format!("wait --for=condition=Ready --timeout={PATIENCE:?} -n kafka odc,odt,odu --all");
    kubectl(plane, &wait).await.unwrap();
    drop(running);
    for folder in &folders {
        assert_no_difference(plane, "--server-side", folder).await;
    }
    // The autoscaler finds the pods by the selector of the subresource, and writes there.
    let scale =
        objects(&kubectl(plane, "get -n kafka odc/events --subresource=scale -o json").await.unwrap()).remove(0);
    let selector = scale["status"]["selector"].as_str().unwrap();
    assert_eq!(get(plane, &format!("-n kafka pods -l {selector}")).await.len(), 3);
    kubectl(plane, "scale -n kafka odc/events --replicas=4").await.unwrap();
    let mut lines = changed_lines(plane, &format!("--server-side --force-conflicts {}", folders[0])).await;
    lines.retain(|line| !line.contains("generation:"));
    assert_eq!(lines, ["-  replicas: 4", "+  replicas: 3"]);
}

async fn get(plane: &ControlPlane, what: &str) -> Vec<Value> {
    let list: Value = serde_json::from_str(&kubectl(plane, &format!("get -o json {what}")).await.unwrap()).unwrap();
    list["items"].as_array().unwrap().clone()
}

async fn assert_no_difference(plane: &ControlPlane, mode: &str, files: &str) {
    // After a client-side apply, the API server rewrites the annotation `last-applied-configuration` for the field manager
    // `kubectl`, in objects of any kind. GitOps tools have other field managers.
    for diff_mode in [mode, "--server-side --field-manager=gitops"] {
        let lines = changed_lines(plane, &format!("{diff_mode} {files}")).await;
        assert!(lines.is_empty(), "apply {mode}, diff {diff_mode} {files}:\n{}", lines.join("\n"));
    }
}

/// The lines that `kubectl diff` shows as removed or added.
async fn changed_lines(plane: &ControlPlane, arguments: &str) -> Vec<String> {
    let Err(error) = kubectl(plane, &format!("diff {arguments}")).await else { return Vec::new() };
    let output = error.to_string();
    assert!(output.contains("exit status: 1\n"), "{output}");
    let lines: Vec<String> =
        output.lines().filter(|line| line.starts_with("- ") || line.starts_with("+ ")).map(str::to_owned).collect();
    assert!(!lines.is_empty(), "{output}");
    lines
}
