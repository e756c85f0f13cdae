// SPDX-License-Identifier: Apache-2.0
//! What each kind of `Kind::ALL` needs, checked on what users install: a definition, permissions, a reconciler, health for
//! GitOps, and `odradek status`.

use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use kube::api::{ListParams, PostParams};
use kube::{Api, Client, ResourceExt};
use odradek_crds::{GROUP, Kind};
use odradek_e2e::control_plane::ControlPlane;
use odradek_harness::{OperatorProcess, checkout};
use serde_json::{Value, json};

use super::Shell;
use crate::support::plain_install::install;
use crate::support::{api_of, until};

const NAMESPACE: &str = "kinds";
const ACCOUNT: &str = "system:serviceaccount:odradek-system:odradek-operator";

async fn is_allowed(client: &Client, attributes: &Value) -> bool {
    let review = serde_json::from_value(json!({"spec": {"user": ACCOUNT, "resourceAttributes": attributes}})).unwrap();
    let api = Api::<SubjectAccessReview>::all(client.clone());
    api.create(&PostParams::default(), &review).await.unwrap().status.unwrap().allowed
}

#[test]
fn each_kind_is_in_the_files_that_list_kinds() {
    let mut missing = Vec::new();
    for kind in Kind::ALL {
        for (part, file, text) in [
            ("definition", "manifests/install.yaml", format!("name: {}\n", kind.resource())),
            ("health check", "manifests/gitops/argocd/argocd-cm.yaml", format!("health.{GROUP}_{kind}:")),
            ("documented permission", "docs/reference/rights.md", format!("`{}/status`", kind.plural())),
            ("backup", "docs/guides/recovery.md", kind.short_name().to_owned()),
        ] {
            if !std::fs::read_to_string(checkout().join(file)).unwrap().contains(&text) {
                missing.push(format!("{kind} has no {part}: {file} lacks {text:?}"));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn each_kind_has_permissions_a_reconciler_and_a_status() {
    let plane = ControlPlane::start().await.unwrap();
    let (client, shell) = (plane.client().await.unwrap(), Shell::new(&plane, NAMESPACE));
    install(&client).await;
    // As after an upgrade without the definitions: the other kinds work, and these once they are installed.
    shell.kubectl("delete crd connects.odradek.dev connectors.odradek.dev").await.succeeded();
    shell.kubectl(&format!("create namespace {NAMESPACE}")).await.succeeded();
    let samples: Vec<Value> = serde_yaml::from_multiple(include_str!("../gitops/all_fields.yaml")).unwrap();
    let kubeconfig = plane.kubeconfig_for(ACCOUNT, None).unwrap();
    let _operator = OperatorProcess::start(env!("CARGO_BIN_EXE_odradek-operator"), &kubeconfig, "kinds").unwrap();
    for kind in Kind::ALL {
        if kind == Kind::Connect {
            install(&client).await;
        }
        let api = api_of(&client, NAMESPACE, kind);
        until(&format!("{kind} has a definition"), async || api.list(&ListParams::default()).await.ok()).await;
        let sample = samples.iter().find(|sample| sample["kind"] == kind.name());
        let sample = sample.unwrap_or_else(|| panic!("all_fields.yaml has no {kind}")).clone();
        let name =
            api.create(&PostParams::default(), &serde_json::from_value(sample).unwrap()).await.unwrap().name_any();
        for (verb, subresource) in [("get", ""), ("list", ""), ("watch", ""), ("patch", "status")] {
            let attributes =
                json!({"group": GROUP, "resource": kind.plural(), "subresource": subresource, "verb": verb});
            assert!(is_allowed(&client, &attributes).await, "the chart lacks the permission {attributes}");
        }
        let resource = until(&format!("a reconciler has written the status of a {kind}"), async || {
            let resource = api.get(&name).await.unwrap();
            (resource.data["status"]["observedGeneration"] == json!(resource.metadata.generation)).then_some(resource)
        })
        .await;
        let conditions = resource.data["status"]["conditions"].as_array().unwrap();
        for type_ in ["Ready", "Reconciling", "Stalled"] {
            let is_present = conditions.iter().any(|condition| condition["type"] == type_);
            assert!(is_present, "{kind} lacks the condition {type_}, which GitOps tools read");
        }
        let shown = shell.kubectl(&format!("odradek status {kind}/{name}")).await.succeeded().stdout;
        assert!(shown.starts_with(&format!("{kind} {name} in namespace {NAMESPACE}")), "{shown}");
        assert!(!shown.contains("NotReconciled"), "{shown}");
    }
}
