// SPDX-License-Identifier: Apache-2.0
//! The steps that the tests of console, schema registry and REST proxy share, for the Cluster `c`.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::Client;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use odradek_crds::{Cluster, Topic, User};
use odradek_e2e::control_plane::ControlPlane;
use odradek_e2e::kubeconfig;
use odradek_operator::context::Context;
use odradek_operator::metrics::Metrics;
use odradek_operator::user;
use odradek_plan::cluster::certificates::text_of;
use odradek_plan::cluster::http_service::ServiceKind;
use odradek_plan::cluster::reference::ClusterState;
use serde_json::{Value, json};

use crate::support::plain_install::install;
use crate::support::{Requests, TestEnvironment, cluster_condition, small_cluster, until};

/// The resources that the operator writes for a service, a Connect or a Capture.
const WRITTEN_RESOURCES: [&str; 16] = [
    "captures",
    "connects",
    "statefulsets",
    "pods",
    "secrets",
    "networkpolicies",
    "poddisruptionbudgets",
    "deployments",
    "users",
    "services",
    "configmaps",
    "serviceaccounts",
    "roles",
    "rolebindings",
    "clusters",
    "events",
];

/// The namespace `shop`, and an operator with the permissions of the plain install.
pub(crate) async fn environment(plane: &ControlPlane) -> TestEnvironment {
    let client = plane.client().await.unwrap();
    install(&client).await;
    let operator = client_of(plane, "odradek-system:odradek-operator").await;
    until("the operator may list its resources", async || {
        Api::<Topic>::all(operator.clone()).list(&ListParams::default()).await.ok()?;
        Api::<User>::all(operator.clone()).list(&ListParams::default()).await.ok()?;
        Api::<Cluster>::all(operator.clone()).list(&ListParams::default()).await.ok()
    })
    .await;
    let mut test = TestEnvironment::new(&client, "shop").await;
    let (kafka, settings) = (Arc::clone(&test.context.kafka), test.context.settings.clone());
    test.context = Arc::new(Context::new(operator, kafka, settings, Metrics::default(), "test"));
    test
}

pub(crate) fn cluster() -> String {
    let listeners = "{name: plain, port: 9092, type: internal},
    {name: first, port: 9093, type: internal, authentication: {type: scram-sha-512}},
    {name: people, port: 9094, type: internal, tls: true, authentication: {type: scram-sha-512}}]
  authorization: {type: simple}";
    small_cluster("c").replace("{name: plain, port: 9092, type: internal}]", listeners)
}

pub(crate) async fn client_of(plane: &ControlPlane, account: &str) -> Client {
    let file = plane.kubeconfig_for(&format!("system:serviceaccount:{account}"), None).unwrap();
    kubeconfig::client(&file).await.unwrap()
}

/// Changes the spec and reconciles. Returns the service's condition, and checks that the brokers are not affected.
pub(crate) async fn edit(test: &TestEnvironment, kind: ServiceKind, spec: Value) -> Option<String> {
    test.api::<Cluster>().patch("c", &PatchParams::default(), &Patch::Merge(json!({"spec": spec}))).await.unwrap();
    // The API server refuses a RoleBinding until its cache has the new Role.
    until("the API server knows the Role", async || {
        let cluster = test.reconciled("c").await;
        assert_eq!(cluster_condition(&cluster, "Ready"), "True/Reconciled");
        let conditions = cluster.status.unwrap().conditions;
        let found = conditions.iter().find(|condition| condition.type_ == kind.condition());
        let is_early = conditions.iter().any(|found| found.message.contains("the new Role"));
        (!is_early).then(|| found.map(|found| format!("{}/{}", found.status, found.reason)))
    })
    .await
}

pub(crate) async fn reconcile_user(test: &TestEnvironment, name: &str) {
    let (live, cluster) = (test.api::<User>().get(name).await.unwrap(), ClusterState::of(&test.cluster("c").await));
    Box::pin(user::reconcile(&live, &cluster, &test.context)).await.unwrap();
}

/// The kinds of which an object has this name.
pub(crate) async fn kinds(test: &TestEnvironment, name: &str) -> String {
    let found = [
        ("Service", test.api::<Service>().get_opt(name).await.unwrap().is_some()),
        ("ServiceAccount", test.api::<ServiceAccount>().get_opt(name).await.unwrap().is_some()),
        ("Role", test.api::<Role>().get_opt(name).await.unwrap().is_some()),
        ("RoleBinding", test.api::<RoleBinding>().get_opt(name).await.unwrap().is_some()),
        ("NetworkPolicy", test.api::<NetworkPolicy>().get_opt(name).await.unwrap().is_some()),
        ("PodDisruptionBudget", test.api::<PodDisruptionBudget>().get_opt(name).await.unwrap().is_some()),
        ("User", test.api::<User>().get_opt(name).await.unwrap().is_some()),
        ("ConfigMap", test.api::<ConfigMap>().get_opt(name).await.unwrap().is_some()),
        ("Deployment", test.api::<Deployment>().get_opt(name).await.unwrap().is_some()),
    ];
    found.iter().filter(|(_, exists)| *exists).map(|(kind, _)| *kind).collect::<Vec<_>>().join(" ")
}

pub(crate) async fn assert_converged(test: &TestEnvironment) {
    assert_no_write(test, test.reconcile("c")).await;
}

pub(crate) async fn assert_no_write<T>(test: &TestEnvironment, reconciliation: impl Future<Output = T>) -> T {
    let before = Requests::of(&test.client, &WRITTEN_RESOURCES).await;
    let result = reconciliation.await;
    assert_eq!(Requests::of(&test.client, &WRITTEN_RESOURCES).await.writes, before.writes, "no-op writes were sent");
    result
}

/// Reports the end of a rollout, as the controller of Deployments does.
pub(crate) async fn make_available(test: &TestEnvironment, name: &str) {
    let live = test.api::<Deployment>().get(name).await.unwrap();
    let all = live.spec.unwrap().replicas;
    let available = json!({"status": {"observedGeneration": live.metadata.generation,
        "replicas": all, "updatedReplicas": all, "readyReplicas": all, "availableReplicas": all}});
    test.api::<Deployment>().patch_status(name, &PatchParams::default(), &Patch::Merge(available)).await.unwrap();
}

pub(crate) async fn file(test: &TestEnvironment, secret: &str, key: &str) -> Option<String> {
    text_of(&test.api::<Secret>().get_opt(secret).await.unwrap()?, key)
}

/// The namespace admits only restricted pods, and a kubelet would find each file.
pub(crate) async fn assert_pod_can_start(test: &TestEnvironment, name: &str) {
    let template = test.api::<Deployment>().get(name).await.unwrap().spec.unwrap().template;
    let mut pod = Pod { metadata: template.metadata.unwrap(), spec: template.spec, status: None };
    pod.metadata.name = Some(format!("{name}-a"));
    test.api::<Pod>().create(&PostParams { dry_run: true, field_manager: None }, &pod).await.unwrap();
    for source in pod.spec.unwrap().volumes.unwrap().into_iter().map(|volume| volume.secret.unwrap()) {
        for item in source.items.unwrap() {
            assert!(file(test, source.secret_name.as_ref().unwrap(), &item.key).await.is_some(), "{}", item.key);
        }
    }
}
