// SPDX-License-Identifier: Apache-2.0
//! The sample repositories for Argo CD and Flux, and the OpenAPI file for Kustomize.

use std::collections::BTreeSet;

use odradek_e2e::control_plane::ControlPlane;
use odradek_e2e::workspace::Workspace;
use odradek_e2e::{command, tools};
use odradek_harness::checkout;
use serde_json::{Value, json};
use tokio::process::Command;

use super::kubectl::{PROGRAM_TIMEOUT, elements, gitops, kubectl, kustomize, read, wait_for_definitions};
use crate::support::install_definitions;

/// The folders that both samples install after the operator, in this order.
const RESOURCES: [&str; 3] = ["resources/cluster/production", "resources/topics-and-users", "resources/consumer"];

#[tokio::test]
#[ignore = "needs kubectl: make test-all"]
async fn kustomize_merges_lists_by_their_keys_only_with_the_openapi_file() {
    let base = json!({"apiVersion": "odradek.dev/v1alpha1", "kind": "Cluster", "metadata": {"name": "c"}, "spec": {
        "listeners": [
            {"name": "kept", "port": 9092},
            {"name": "changed", "port": 9093, "configuration": {"brokers": [{"broker": 0, "nodePort": 1}, {"broker": 1}]}},
            {"name": "removed", "port": 9094},
        ],
        "rack": {"zones": ["a", "b"]},
    }});
    let mut patch = base.clone();
    patch["spec"] = json!({
        "listeners": [
            {"name": "changed", "tls": true, "configuration": {"brokers": [{"broker": 1, "nodePort": 2}]}},
            {"name": "added", "port": 9095},
            {"name": "removed", "$patch": "delete"},
        ],
        "rack": {"zones": ["c"]},
    });
    let workspace = Workspace::create("kustomize").unwrap();
    workspace.write("base.json", base.to_string()).unwrap();
    workspace.write("openapi.json", std::fs::read_to_string(gitops("kustomize/openapi.json")).unwrap()).unwrap();
    let mut kustomization = json!({"resources": ["base.json"], "patches": [{"patch": patch.to_string()}]});
    let build = async |kustomization: &Value| {
        workspace.write("kustomization.yaml", kustomization.to_string()).unwrap();
        kustomize(workspace.path()).await.remove(0)["spec"].take()
    };
    assert!(elements(&build(&kustomization).await["listeners"]).all(|listener| listener["name"] != "kept"));

    kustomization["openapi"] = json!({"path": "openapi.json"});
    let brokers = json!([{"broker": 1, "nodePort": 2}, {"broker": 0, "nodePort": 1}]);
    let expected = json!({
        "listeners": [
            {"name": "changed", "port": 9093, "tls": true, "configuration": {"brokers": brokers}},
            {"name": "added", "port": 9095},
            {"name": "kept", "port": 9092},
        ],
        "rack": {"zones": ["c"]},
    });
    assert_eq!(build(&kustomization).await, expected);
}

#[tokio::test]
#[ignore = "needs kubectl: make test-all"]
async fn the_patch_for_production_keeps_the_security_of_the_listener() {
    let built = kustomize(&gitops(RESOURCES[0])).await;
    let cluster = built.iter().find(|object| object["kind"] == "Cluster").unwrap();
    let mut expected = read(&gitops("resources/cluster/base/cluster.yaml")).remove(0)["spec"]["listeners"].take();
    expected[0]["networkPolicyPeers"] = json!([{"podSelector": {}}]);
    assert_eq!(cluster["spec"]["listeners"], expected);
    let autoscaler = built.iter().find(|object| object["kind"] == "HorizontalPodAutoscaler").unwrap();
    let target = json!({"apiVersion": cluster["apiVersion"], "kind": "Cluster", "name": cluster["metadata"]["name"]});
    assert_eq!(autoscaler["spec"]["scaleTargetRef"], target);
}

/// Checks that a chart of the repository has this version, and accepts the values.
async fn check_chart(name: &str, version: &Value, values: &Value) {
    let folder = checkout().join("charts").join(name);
    assert_eq!(*version, read(&folder.join("Chart.yaml"))[0]["version"], "the version of {name} in the sample");
    let workspace = Workspace::create("values").unwrap();
    let mut helm = Command::new(tools::built("helm").unwrap());
    // A Helm that is built from source has no default version.
    helm.args(["template", "--kube-version", "1.34.0"]).arg(folder);
    helm.arg("--values").arg(workspace.write("values.json", values.to_string()).unwrap());
    command::output(helm, PROGRAM_TIMEOUT).await.unwrap();
}

#[tokio::test]
#[ignore = "needs kubectl and Helm: make test-all"]
async fn the_waves_of_argo_cd_install_charts_and_folders_in_order() {
    let root = read(&gitops("argocd/root.yaml")).remove(0);
    let mut applications = kustomize(&gitops(root["spec"]["source"]["path"].as_str().unwrap())).await;
    let wave = |application: &Value| -> i32 {
        application["metadata"]["annotations"]["argocd.argoproj.io/sync-wave"].as_str().unwrap().parse().unwrap()
    };
    assert_eq!(applications.iter().map(wave).collect::<BTreeSet<_>>().len(), applications.len());
    applications.sort_by_key(wave);
    let mut installed = Vec::new();
    for source in applications.iter().map(|application| &application["spec"]["source"]) {
        if let Some(chart) = source["chart"].as_str() {
            check_chart(chart, &source["targetRevision"], &source["helm"]["valuesObject"]).await;
        }
        installed.push(source["chart"].as_str().or(source["path"].as_str()).unwrap());
    }
    assert_eq!(installed, [&["odradek-crds", "odradek-operator"][..], &RESOURCES].concat());
}

#[tokio::test]
#[ignore = "needs kubectl: make test-all"]
async fn each_kustomization_of_flux_waits_for_the_previous_one() {
    let kustomizations = read(&gitops("flux/production/kustomizations.yaml"));
    for pair in kustomizations.windows(2) {
        assert_eq!(pair[1]["spec"]["dependsOn"], json!([{"name": pair[0]["metadata"]["name"]}]));
        assert_eq!(pair[0]["spec"]["wait"], true);
    }
    let paths: Vec<&str> =
        kustomizations.iter().map(|found| found["spec"]["path"].as_str().unwrap().trim_start_matches("./")).collect();
    assert_eq!(paths[1..], RESOURCES);
    let built = kustomize(&gitops(paths[0])).await;
    let mut charts = Vec::new();
    for release in built.iter().filter(|object| object["kind"] == "HelmRelease") {
        let reference = &release["spec"]["chartRef"];
        let is_source =
            |found: &&Value| found["kind"] == reference["kind"] && found["metadata"]["name"] == reference["name"];
        let source = &built.iter().find(is_source).unwrap()["spec"];
        let chart = source["url"].as_str().unwrap().rsplit('/').next().unwrap();
        check_chart(chart, &source["ref"]["tag"], &release["spec"]["values"]).await;
        charts.push(chart);
    }
    assert_eq!(charts, ["odradek-crds", "odradek-operator"]);
}

#[tokio::test]
#[ignore = "needs the definitions of Argo CD and Flux; make check-gitops runs it"]
async fn the_published_definitions_of_the_tools_accept_the_samples() {
    let published = tools::built("gitops-definitions").unwrap();
    let plane = ControlPlane::start().await.unwrap();
    install_definitions(&plane.client().await.unwrap()).await;
    kubectl(&plane, &format!("apply --server-side -f {}", published.display())).await.unwrap();
    wait_for_definitions(&plane).await;
    for line in ["namespace argocd", "namespace flux-system", "namespace kafka", "-n argocd configmap argocd-cm"] {
        kubectl(&plane, &format!("create {line}")).await.unwrap();
    }
    // The published definitions of this check lack HelmRelease.
    let mut operator = kustomize(&gitops("flux/operator")).await;
    operator.retain(|object| object["kind"] != "HelmRelease");
    let workspace = Workspace::create("flux").unwrap();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": operator});
    for (option, path) in [
        ("-f", gitops("argocd/root.yaml")),
        ("-k", gitops("argocd/applications")),
        ("-f", gitops("flux/production")),
        ("-f", workspace.write("operator.json", list.to_string()).unwrap()),
        ("-k", gitops("resources/own-password")),
    ] {
        // Unknown fields are errors.
        let line = format!("apply --server-side --validate=strict {option} {}", path.display());
        kubectl(&plane, &line).await.unwrap();
    }
    for file in ["argocd-cm.yaml", "application-health.yaml"] {
        let line = format!("patch configmap argocd-cm --namespace argocd --patch-file manifests/gitops/argocd/{file}");
        kubectl(&plane, &line).await.unwrap();
    }
}
