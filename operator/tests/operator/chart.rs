// SPDX-License-Identifier: Apache-2.0
//! Tests of the operator's Helm chart.

use std::process::Command;

use odradek_crds::{Kind, names};
use odradek_e2e::command::output_blocking;
use odradek_e2e::tools;
use odradek_harness::{TIMEOUT, checkout};
use serde_json::{Value, json};

/// The latest tested Kubernetes version. Helm needs it, since a build from source has no default.
const KUBERNETES: &str = "1.34.0";
const LINT: [&str; 4] = ["lint", "--strict", "charts/odradek-crds", "charts/odradek-operator"];

/// `tool` is a name for `tools/setup/tool`.
fn helm(tool: &str, arguments: &[&str]) -> Result<String, String> {
    let mut helm = Command::new(tools::built(tool).unwrap());
    helm.args(arguments).current_dir(checkout());
    // The first line is the command, which has every word that a test looks for in the error.
    output_blocking(helm, TIMEOUT).map_err(|error| {
        let text = format!("{error:#}");
        text.split_once('\n').unwrap_or_else(|| panic!("{text}")).1.to_owned()
    })
}

fn rendered(settings: &[&str]) -> Result<Vec<Value>, String> {
    rendered_by("helm", settings)
}

fn rendered_by(tool: &str, settings: &[&str]) -> Result<Vec<Value>, String> {
    let mut arguments = vec![
        "template",
        "odradek-operator",
        "charts/odradek-operator",
        "-n",
        "odradek-system",
        "--kube-version",
        KUBERNETES,
    ];
    for setting in settings {
        arguments.extend(["--set", setting]);
    }
    helm(tool, &arguments).map(|yaml| documents(&yaml))
}

/// The documents of a YAML stream, sorted by kind and name.
fn documents(yaml: &str) -> Vec<Value> {
    let mut all: Vec<Value> = serde_yaml::from_multiple(yaml).unwrap();
    all.retain(|object| !object.is_null());
    all.sort_by_key(|object| {
        (
            object["kind"].to_string(),
            object["metadata"]["namespace"].to_string(),
            object["metadata"]["name"].to_string(),
        )
    });
    all
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn the_plain_install_equals_the_rendered_chart() {
    let plain = std::fs::read_to_string(checkout().join("manifests/operator.yaml")).unwrap();
    let mut plain = documents(&plain);
    plain.retain(|object| object["kind"] != "Namespace");
    assert_eq!(plain, rendered(&[]).unwrap(), "manifests/operator.yaml is not what the chart renders");
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn charts_pass_the_linter() {
    helm("helm", &LINT).unwrap();
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn helm_3_accepts_the_charts_and_renders_the_same_objects() {
    let version = helm("helm3", &["version", "--short"]).unwrap();
    assert!(version.starts_with("v3."), "{version}");
    helm("helm3", &LINT).unwrap();
    let optional = [
        "watchNamespaces={team-a,team-b}",
        "monitoring.podMonitor.enabled=true",
        "monitoring.rules.enabled=true",
        "monitoring.dashboards.enabled=true",
    ];
    for settings in [&optional[..], &[]] {
        assert_eq!(rendered_by("helm3", settings).unwrap(), rendered(settings).unwrap(), "{settings:?}");
    }
    let error = rendered_by("helm3", &["logFormat=xml"]).unwrap_err();
    assert!(error.contains("logFormat"), "{error}");
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn the_namespaced_mode_needs_no_cluster_role() {
    let objects = rendered(&["watchNamespaces={team-a,team-b}"]).unwrap();
    assert!(objects.iter().all(|object| !object["kind"].as_str().unwrap().starts_with("ClusterRole")));
    for namespace in ["team-a", "team-b"] {
        for kind in ["Role", "RoleBinding"] {
            assert!(
                objects.iter().any(|object| object["kind"] == kind && object["metadata"]["namespace"] == namespace),
                "no {kind} in {namespace}"
            );
        }
    }
    let deployment = objects.iter().find(|object| object["kind"] == "Deployment").unwrap();
    let env = deployment["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap();
    let watched = env.iter().find(|entry| entry["name"] == "ODRADEK_WATCH_NAMESPACES").unwrap();
    assert_eq!(watched["value"], "team-a,team-b");
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn images_have_the_registry_and_the_tag_of_the_values() {
    let objects = rendered(&["image.registry=", "image.tag=x", "replicaCount=2"]).unwrap();
    let deployment = objects.iter().find(|object| object["kind"] == "Deployment").unwrap();
    assert_eq!(deployment["spec"]["replicas"], 2);
    assert_eq!(deployment["spec"]["template"]["spec"]["containers"][0]["image"], "odradek-operator:x");
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn all_values_are_used() {
    let objects = rendered(&[
        "image.registry=registry.example/team",
        "image.repository=my-operator",
        "image.pullPolicy=Always",
        "logFormat=text",
        "resources.limits.memory=64Mi",
        "brokerImage.repository=my-broker",
        "consoleImage.repository=my-console",
        "imagePullSecrets[0].name=registry",
        "extraEnv[0].name=RUST_LOG",
        "extraEnv[0].value=debug",
        "serviceAccount.annotations.role=arn",
        "podAnnotations.scrape=yes",
        r"podLabels.team=a,podLabels.app\.kubernetes\.io/name=other",
        "podSecurityContext.runAsUser=1000",
        "securityContext.readOnlyRootFilesystem=false",
        "priorityClassName=system-cluster-critical",
        "nodeSelector.pool=system",
        "tolerations[0].key=system",
        "affinity.podAntiAffinity.x=y",
        "enabled=true",
    ])
    .unwrap();
    let deployment = objects.iter().find(|object| object["kind"] == "Deployment").unwrap();
    let container = &deployment["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(container["image"], concat!("registry.example/team/my-operator:", env!("CARGO_PKG_VERSION")));
    assert_eq!(container["imagePullPolicy"], "Always");
    assert_eq!(container["resources"]["limits"]["memory"], "64Mi");
    let env = |name: &str| {
        let all = container["env"].as_array().unwrap();
        all.iter().find(|entry| entry["name"] == name).unwrap()["value"].clone()
    };
    assert_eq!(env("ODRADEK_BROKER_IMAGE"), "registry.example/team/my-broker");
    assert_eq!(env("ODRADEK_CONSOLE_IMAGE"), "registry.example/team/my-console");
    assert_eq!(env("ODRADEK_CONNECT_IMAGE"), "registry.example/team/apache/kafka");
    assert_eq!(env("RUST_LOG"), "debug");
    let pod = &deployment["spec"]["template"];
    assert_eq!(pod["metadata"]["annotations"]["scrape"], "yes");
    assert_eq!(pod["metadata"]["labels"]["team"], "a");
    assert_eq!(pod["metadata"]["labels"]["app.kubernetes.io/name"], "odradek-operator");
    assert_eq!(pod["spec"]["securityContext"]["runAsUser"], 1000);
    assert_eq!(pod["spec"]["securityContext"]["runAsNonRoot"], true);
    assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], false);
    assert_eq!(container["securityContext"]["allowPrivilegeEscalation"], false);
    assert_eq!(pod["spec"]["imagePullSecrets"][0]["name"], "registry");
    assert_eq!(pod["spec"]["priorityClassName"], "system-cluster-critical");
    assert_eq!(pod["spec"]["nodeSelector"]["pool"], "system");
    assert_eq!(pod["spec"]["tolerations"][0]["key"], "system");
    assert_eq!(pod["spec"]["affinity"]["podAntiAffinity"]["x"], "y");
    let account = objects.iter().find(|object| object["kind"] == "ServiceAccount").unwrap();
    assert_eq!(account["metadata"]["annotations"]["role"], "arn");
    assert_eq!(env("ODRADEK_BROKER_IMAGE_PULL_POLICY"), "Always");
    assert_eq!(env("ODRADEK_LOG_FORMAT"), "text");
    assert_eq!(env("ODRADEK_WATCH_NAMESPACES"), Value::Null);
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn the_permissions_for_secrets_are_the_documented_ones_and_there_are_no_wildcards() {
    let objects = rendered(&[]).unwrap();
    for rule in objects
        .iter()
        .filter(|object| object["kind"] == "ClusterRole")
        .flat_map(|role| role["rules"].as_array().unwrap().clone())
    {
        let text = rule.to_string();
        assert!(!text.contains('*') && !text.contains("deletecollection"), "{text}");
        if text.contains("secrets") {
            assert_eq!(rule["verbs"], json!(["get", "list", "watch", "create", "update", "patch", "delete"]), "{text}");
        }
    }
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn a_kind_that_is_switched_off_has_no_rights() {
    let kinds = [
        ("networkPolicies.enabled=false", "networkpolicies", "ODRADEK_NETWORK_POLICIES"),
        ("podDisruptionBudgets.enabled=false", "poddisruptionbudgets", "ODRADEK_POD_DISRUPTION_BUDGETS"),
    ];
    for (setting, ..) in kinds {
        for mode in ["logFormat=json", "watchNamespaces={team-a}"] {
            let text = Value::from(rendered(&[setting, mode]).unwrap()).to_string();
            for (other, resource, variable) in kinds {
                let is_off = other == setting;
                assert_eq!(text.contains(resource), !is_off, "{resource} with {setting}, {mode}");
                let entry = json!({"name": variable, "value": "false"}).to_string();
                assert_eq!(text.contains(&entry), is_off, "{variable} with {setting}, {mode}");
            }
        }
    }
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn invalid_values_are_refused() {
    for (setting, word) in [
        ("logFormat=xml", "logFormat"),
        ("replicaCount=two", "replicaCount"),
        ("image.pullPolicy=Sometimes", "pullPolicy"),
        ("watchNamespaces={Team_A}", "watchNamespaces"),
        ("networkPolicies.enabled=no", "networkPolicies"),
        ("imagee.tag=1", "imagee"),
    ] {
        let error = rendered(&[setting]).unwrap_err();
        assert!(error.contains(word), "{setting}: {error}");
    }
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn each_image_can_have_a_digest() {
    let objects = rendered(&[
        "image.registry=r,image.tag=x,image.digest=sha256:a",
        "brokerImage.digest=sha256:b",
        "consoleImage.digest=sha256:c",
        "connectImage.registry=docker.io,connectImage.digest=sha256:d",
    ]);
    let text = Value::from(objects.unwrap()).to_string();
    for image in [
        "r/odradek-operator:x@sha256:a",
        "r/odradek-broker@sha256:b",
        "r/odradek@sha256:c",
        "docker.io/apache/kafka@sha256:d",
    ] {
        assert!(text.contains(&format!("{image:?}")), "{image}");
    }
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn the_network_policy_lets_the_operator_reach_brokers_and_workers() {
    let policy =
        |settings: &[&str]| rendered(settings).unwrap().into_iter().find(|object| object["kind"] == "NetworkPolicy");
    assert_eq!(policy(&["networkPolicies.enabled=false"]), None);
    assert_eq!(policy(&["operatorNetworkPolicy.enabled=false"]), None);
    let restricted = policy(&[
        "operatorNetworkPolicy.metricsPeers[0].ipBlock.cidr=10.1.0.0/16",
        "operatorNetworkPolicy.apiServerPeers[0].ipBlock.cidr=10.0.0.1/32",
    ])
    .unwrap();
    let spec = &restricted["spec"];
    assert_eq!(spec["policyTypes"], json!(["Ingress", "Egress"]));
    assert_eq!(spec["ingress"][0]["from"][0]["ipBlock"]["cidr"], "10.1.0.0/16");
    assert_eq!(spec["egress"][0]["to"][0]["ipBlock"]["cidr"], "10.0.0.1/32");
    let ports = [names::PRIVATE_PORT, names::HTTP_PORT, names::CONNECT_PORT, names::CAPTURE_PORT]
        .map(|port| json!({"port": port, "protocol": "TCP"}));
    assert_eq!(spec["egress"][2]["ports"], json!(ports));
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn tenants_write_neither_a_cluster_nor_a_status_and_viewers_write_nothing() {
    for (mode, is_aggregated) in
        [("logFormat=json", true), ("userRoles.aggregate=false", false), ("watchNamespaces={a}", false)]
    {
        let objects = rendered(&[mode]).unwrap();
        for (name, extended) in [("tenant", "edit"), ("viewer", "view")] {
            let role =
                objects.iter().find(|object| object["metadata"]["name"].as_str().unwrap().ends_with(name)).unwrap();
            let label = format!("rbac.authorization.k8s.io/aggregate-to-{extended}");
            assert_eq!(role["metadata"]["labels"][label] == "true", is_aggregated, "{name} with {mode}");
            assert!(!role["rules"].to_string().contains("status"), "{role}");
            let lists = |list: &Value, word: &str| list.as_array().unwrap().contains(&json!(word));
            let rules = role["rules"].as_array().unwrap();
            for kind in Kind::ALL {
                let allows = |verb: &str| {
                    rules.iter().any(|rule| lists(&rule["verbs"], verb) && lists(&rule["resources"], kind.plural()))
                };
                assert!(allows("list"), "{name}: {kind}");
                let may_write = name == "tenant" && ![Kind::Cluster, Kind::Mirror].contains(&kind);
                assert_eq!(["create", "update", "patch", "delete"].map(allows), [may_write; 4], "{name}: {kind}");
            }
        }
    }
}
