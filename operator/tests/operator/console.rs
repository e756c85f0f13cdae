// SPDX-License-Identifier: Apache-2.0
//! Tests of `spec.console` with a real API server and fake brokers. The operator has the permissions of the plain install.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, Secret, ServiceAccount};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use odradek_crds::{Cluster, Topic, User};
use odradek_e2e::control_plane::ControlPlane;
use odradek_plan::cluster::certificates::text_of;
use odradek_plan::cluster::http_service::ServiceKind;
use serde_json::{Value, json};

use crate::http_services::{self, assert_converged, client_of, kinds, make_available, reconcile_user};
use crate::scenario::scenario;
use crate::support::{Requests, TestEnvironment, condition, until};

const NAME: &str = "c-console";
/// The resources that only a console needs in the reconciliation of a Cluster.
const OWN_RESOURCES: [&str; 2] = ["deployments", "users"];

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn console() {
    let plane = ControlPlane::start().await.unwrap();
    let test = http_services::environment(&plane).await;

    scenario!(a_cluster_without_the_field_costs_no_request(&test));
    scenario!(the_field_creates_a_console(&test));
    scenario!(the_pod_may_read_only_its_resources(&test, client_of(&plane, "shop:c-console").await));
    scenario!(changes_reach_the_console_unless_they_are_refused_or_paused(&test));
    scenario!(no_object_is_left_after_the_removal(&test));
    scenario!(objects_of_others_are_neither_used_nor_deleted(&test));
}

async fn edit(test: &TestEnvironment, spec: Value) -> Option<String> {
    http_services::edit(test, ServiceKind::Console, spec).await
}

async fn arguments(test: &TestEnvironment) -> String {
    let spec = test.api::<Deployment>().get(NAME).await.unwrap().spec.unwrap().template.spec.unwrap();
    spec.containers[0].args.as_ref().unwrap().join(" ")
}

async fn a_cluster_without_the_field_costs_no_request(test: &TestEnvironment) {
    test.create::<Cluster>(&http_services::cluster()).await;
    let before = Requests::of(&test.client, &["deployments"]).await;
    test.kafka.serve(&test.namespace, "c");
    test.reconcile("c").await;
    test.start_fake_pod("c").await;
    assert_eq!(edit(test, json!({})).await, None);
    assert_eq!(Requests::of(&test.client, &["deployments"]).await.reads, before.reads);
}

async fn the_field_creates_a_console(test: &TestEnvironment) {
    assert_eq!(edit(test, json!({"console": {}})).await.unwrap(), "False/WaitingForUser");
    assert_eq!(kinds(test, NAME).await, "Service ServiceAccount Role RoleBinding User");
    reconcile_user(test, NAME).await;
    let properties = text_of(&test.api::<Secret>().get(NAME).await.unwrap(), "client.properties").unwrap();
    assert!(properties.starts_with("bootstrap.servers=c-bootstrap.shop.svc:9094\nsecurity.protocol=SASL_SSL\n"));
    assert_eq!(test.kafka.user_of(&test.namespace, "c", NAME).unwrap().acls.len(), 3);
    assert_eq!(edit(test, json!({})).await.unwrap(), "False/Starting");

    // As the controllers of Kubernetes and the kubelet do. The namespace admits only restricted pods.
    let template = test.api::<Deployment>().get(NAME).await.unwrap().spec.unwrap().template;
    let mut pod = Pod { metadata: template.metadata.unwrap(), spec: template.spec, status: None };
    pod.metadata.name = Some("c-console-a".into());
    test.api::<Pod>().create(&PostParams::default(), &pod).await.unwrap();
    let waiting = json!({"status": {"containerStatuses": [{"name": "console", "ready": false, "restartCount": 0,
        "image": "i", "imageID": "", "state": {"waiting": {"reason": "ErrImagePull", "message": "not found"}}}]}});
    test.api::<Pod>().patch_status("c-console-a", &PatchParams::default(), &Patch::Merge(waiting)).await.unwrap();
    assert_eq!(edit(test, json!({})).await.unwrap(), "False/PodNotReady");
    let status = test.cluster("c").await.status.unwrap();
    assert_eq!(condition(&status.conditions, "ConsoleReady").message, "pod c-console-a is ErrImagePull: not found");
    assert_eq!(status.replicas, Some(1));
    test.api::<Pod>().delete("c-console-a", &DeleteParams::default()).await.unwrap();
    make_available(test, NAME).await;
    assert_eq!(edit(test, json!({})).await.unwrap(), "True/Available");
    assert_converged(test).await;
}

async fn the_pod_may_read_only_its_resources(test: &TestEnvironment, pod: Client) {
    let clusters: Api<Cluster> = Api::namespaced(pod.clone(), &test.namespace);
    until("the pod may get its Cluster", async || clusters.get("c").await.ok()).await;
    Api::<Topic>::namespaced(pod.clone(), &test.namespace).list(&ListParams::default()).await.unwrap();
    Api::<User>::namespaced(pod.clone(), &test.namespace).list(&ListParams::default()).await.unwrap();
    let refusals = [
        clusters.get("other").await.unwrap_err(),
        Api::<User>::all(pod.clone()).list(&ListParams::default()).await.unwrap_err(),
        Api::<Secret>::namespaced(pod, &test.namespace).get(NAME).await.unwrap_err(),
    ];
    for refusal in refusals {
        assert!(matches!(&refusal, kube::Error::Api(status) if status.code == 403), "{refusal}");
    }
}

async fn changes_reach_the_console_unless_they_are_refused_or_paused(test: &TestEnvironment) {
    let masked = json!({"console": {"masks": ["a:key"], "resources": {"limits": {"memory": "1024Mi"}}}});
    assert_eq!(edit(test, masked).await.unwrap(), "False/Starting");
    let before = arguments(test).await;
    assert!(before.ends_with("--login --cluster=c --namespace=shop --mask=a:key"), "{before}");
    assert_converged(test).await;

    let refused = json!({"console": {"listener": "none", "masks": null}});
    assert_eq!(edit(test, refused).await.unwrap(), "False/UnknownListener");
    let paused = json!({"paused": true, "console": {"listener": "plain"}});
    assert_eq!(edit(test, paused).await.unwrap(), "Unknown/Paused");
    assert_eq!(arguments(test).await, before);

    assert_eq!(edit(test, json!({"paused": null})).await.unwrap(), "False/Starting");
    assert_eq!(kinds(test, NAME).await, "Service ServiceAccount Role RoleBinding ConfigMap Deployment");
    let spec = test.api::<Deployment>().get(NAME).await.unwrap().spec.unwrap().template.spec.unwrap();
    assert!(spec.volumes.unwrap().iter().all(|volume| volume.secret.is_none()));
    assert_converged(test).await;

    // As garbage collection does.
    test.api::<Secret>().delete(NAME, &DeleteParams::default()).await.unwrap();
    edit(test, json!({"console": {"listener": "people"}})).await;
    reconcile_user(test, NAME).await;
    edit(test, json!({})).await;
    assert_eq!(kinds(test, NAME).await, "Service ServiceAccount Role RoleBinding User Deployment");
}

async fn no_object_is_left_after_the_removal(test: &TestEnvironment) {
    let user = test.api::<User>().get(NAME).await.unwrap();
    assert_eq!(edit(test, json!({"paused": true, "console": null})).await.unwrap(), "Unknown/Paused");
    assert_eq!(kinds(test, NAME).await, "Service ServiceAccount Role RoleBinding User Deployment");
    assert_eq!(edit(test, json!({"paused": null})).await, None);
    let before = Requests::of(&test.client, &OWN_RESOURCES).await;
    test.reconcile("c").await;
    assert_eq!(Requests::of(&test.client, &OWN_RESOURCES).await.reads, before.reads);
    assert_eq!(kinds(test, NAME).await, "");
    // This control plane has no garbage collection.
    let secret = test.api::<Secret>().get(NAME).await.unwrap();
    assert_eq!(Some(secret.owner_references()[0].uid.clone()), user.uid());
    test.api::<Secret>().delete(NAME, &DeleteParams::default()).await.unwrap();
}

async fn objects_of_others_are_neither_used_nor_deleted(test: &TestEnvironment) {
    let account = test.create::<ServiceAccount>("{metadata: {name: c-console}}").await;
    assert_eq!(edit(test, json!({"console": {}})).await.unwrap(), "False/NameTaken");
    assert_eq!(kinds(test, NAME).await, "Service ServiceAccount");
    assert_eq!(edit(test, json!({"console": null})).await, None);
    assert_eq!(kinds(test, NAME).await, "ServiceAccount");
    assert_eq!(test.api::<ServiceAccount>().get(NAME).await.unwrap(), account);
    test.api::<ServiceAccount>().delete(NAME, &DeleteParams::default()).await.unwrap();

    test.create::<Secret>("{metadata: {name: c-console}, stringData: {client.properties: of others}}").await;
    edit(test, json!({"console": {}})).await;
    reconcile_user(test, NAME).await;
    assert_eq!(edit(test, json!({})).await.unwrap(), "False/UserStalled");
    assert_eq!(kinds(test, NAME).await, "Service ServiceAccount Role RoleBinding User", "no pod mounts the Secret");
}
