// SPDX-License-Identifier: Apache-2.0
//! Tests of Clusters with a real API server and garbage collection. There are no nodes; the tests write the status
//! of pods.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret, Service, ServiceAccount};
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams, PropagationPolicy};
use kube::runtime::controller::Action;
use kube::{Client, Config, ResourceExt};
use odradek_crds::{Cluster, names};
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_operator::context::Context;
use odradek_operator::controllers::{self, Scope};
use odradek_operator::metrics::Metrics;
use odradek_operator::unreadable;
use serde_json::json;

use crate::scenario::scenario;
use crate::support::{
    Namespaced, Requests, TestEnvironment, assert_idle, cluster_condition, small_cluster, start_api_server, until,
};
use crate::{bucket, findings, volume_growth};

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn clusters() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default().with_garbage_collection()).await;
    scenario!(a_cluster_becomes_ready_and_is_then_not_written_again(TestEnvironment::new(&client, "reached").await));
    scenario!(a_foreign_object_is_not_taken_over(TestEnvironment::new(&client, "foreign").await));
    scenario!(volumes_without_a_cluster_id_are_reused_at_request(TestEnvironment::new(&client, "unidentified").await));
    scenario!(objects_that_have_lost_their_owner_are_taken_over(TestEnvironment::new(&client, "orphaned").await));
    scenario!(deleting_keeps_the_volume_and_creating_again_reuses_it(TestEnvironment::new(&client, "reused").await));
    scenario!(volumes_of_a_larger_cluster_block_the_reconciliation(TestEnvironment::new(&client, "larger").await));
    scenario!(a_new_configuration_restarts_the_pod_and_removed_fields_are_removed(
        TestEnvironment::new(&client, "rolled").await,
    ));
    scenario!(the_delete_policy_deletes_the_volume_only_once_no_pod_mounts_it(
        TestEnvironment::new(&client, "deleted").await
    ));
    scenario!(a_lost_volume_is_not_replaced_by_an_empty_one(TestEnvironment::new(&client, "lost").await));
    scenario!(a_wrong_volume_can_be_corrected(TestEnvironment::new(&client, "corrected").await));
    scenario!(volume_growth::a_volume_grows_step_by_step(TestEnvironment::new(&client, "growth").await));
    scenario!(findings::the_status_shows_damage_until_its_broker_reports_the_repair(
        TestEnvironment::new(&client, "damaged").await
    ));
    scenario!(bucket::a_failing_store_leaves_the_cluster_ready(TestEnvironment::new(&client, "bucket").await));
    scenario!(an_unreadable_cluster_keeps_its_status(TestEnvironment::new(&client, "unreadable").await));
    scenario!(an_invalid_cluster_reports_all_errors_and_starts_no_broker(
        TestEnvironment::new(&client, "refused").await
    ));
    scenario!(a_paused_cluster_is_not_changed(TestEnvironment::new(&client, "paused").await));
    scenario!(a_pause_keeps_brokers_but_renews_certificates(TestEnvironment::new(&client, "renewed").await));
    scenario!(watches_trigger_reconciliations_until_the_cluster_is_ready(
        TestEnvironment::new(&client, "watched").await
    ));
}

/// Resource versions of all objects in the namespace that the operator may write.
async fn versions(test: &TestEnvironment) -> BTreeMap<String, String> {
    async fn of<K: Namespaced>(test: &TestEnvironment, all: &mut BTreeMap<String, String>) {
        for object in test.api::<K>().list(&ListParams::default()).await.unwrap() {
            all.insert(format!("{} {}", K::kind(&()), object.name_any()), object.resource_version().unwrap());
        }
    }
    let mut all = BTreeMap::new();
    of::<Cluster>(test, &mut all).await;
    of::<StatefulSet>(test, &mut all).await;
    of::<Service>(test, &mut all).await;
    of::<ConfigMap>(test, &mut all).await;
    of::<ServiceAccount>(test, &mut all).await;
    of::<PersistentVolumeClaim>(test, &mut all).await;
    of::<PodDisruptionBudget>(test, &mut all).await;
    of::<Pod>(test, &mut all).await;
    of::<Event>(test, &mut all).await;
    all
}

async fn a_cluster_becomes_ready_and_is_then_not_written_again(test: TestEnvironment) {
    // Quantities that the API server normalizes.
    let yaml = small_cluster("c").replace("size: 1Gi", "size: 1024Mi").replace(
        "  replicas: 1",
        "  resources: {requests: {cpu: '0.5', memory: 1024Mi}, limits: {memory: 1.5Gi}}\n  replicas: 1",
    );
    test.create::<Cluster>(&yaml).await;
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "Ready"), "False/Pending");
    assert_eq!(cluster_condition(&cluster, "Reconciling"), "True/Pending");
    assert_eq!(cluster_condition(&cluster, "Stalled"), "False/Progressing");
    for service in ["c-bootstrap", "c-brokers", "c-0"] {
        test.api::<Service>().get(service).await.unwrap();
    }
    let claim = test.api::<PersistentVolumeClaim>().get("data-c-0").await.unwrap();
    assert!(claim.owner_references().is_empty(), "a volume is never owned");
    let stateful_set = test.api::<StatefulSet>().get("c-0").await.unwrap();
    assert!(
        stateful_set.owner_references().iter().any(|owner| owner.kind == "Cluster" && owner.controller == Some(true))
    );

    test.start_fake_pod("c").await;
    test.reconcile("c").await;
    // The pod is ready, but the brokers do not respond, so the Cluster is not ready.
    let cluster = test.cluster("c").await;
    assert_eq!(cluster_condition(&cluster, "Ready"), "False/Unreachable");
    assert_eq!(cluster_condition(&cluster, "BrokersReady"), "True/Ready");

    test.kafka.serve(&test.namespace, "c");
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "Ready"), "True/Reconciled");
    assert_eq!(cluster_condition(&cluster, "Available"), "True/PartitionsOnline");
    assert_eq!(cluster_condition(&cluster, "Reconciling"), "False/Reconciled");
    let status = cluster.status.as_ref().unwrap();
    assert_eq!(status.observed_generation, cluster.metadata.generation);
    assert!(status.conditions.iter().all(|condition| condition.observed_generation == cluster.metadata.generation));
    assert_eq!(status.listeners[0].bootstrap_servers, "c-bootstrap.reached.svc:9092");
    assert_eq!(status.ready_replicas, Some(1));

    // Reconciling again changes no object, status, event or write counter.
    let before = versions(&test).await;
    let writes = test.context.metrics.write_count("Cluster");
    let requests = Requests::so_far(&test.client).await;
    test.reconcile("c").await;
    test.reconcile("c").await;
    let requests_after = Requests::so_far(&test.client).await;
    assert_eq!(versions(&test).await, before);
    assert_eq!(test.context.metrics.write_count("Cluster"), writes);
    assert_eq!(requests_after.writes, requests.writes, "no-op writes were sent");
    let reads = requests_after.reads - requests.reads;
    assert!(reads <= 2 * 15, "{reads} reads in two reconciliations");

    // Additional fields of others are kept; changes of the operator's fields are reverted.
    let services = test.api::<Service>();
    let stray = json!({"metadata": {"annotations": {"someone/else": "yes"}}, "spec": {"ports": [{"port": 9092, "protocol": "TCP", "name": "renamed", "targetPort": 1}]}});
    services.patch("c-bootstrap", &PatchParams::default(), &Patch::Merge(&stray)).await.unwrap();
    test.reconcile("c").await;
    let service = services.get("c-bootstrap").await.unwrap();
    assert_eq!(service.annotations()["someone/else"], "yes");
    let ports = service.spec.unwrap().ports.unwrap();
    assert!(ports.iter().any(|port| port.name.as_deref() == Some("plain") && port.port == 9092), "{ports:?}");
    assert!(ports.iter().any(|port| port.port == 9090), "{ports:?}");
}

async fn a_foreign_object_is_not_taken_over(test: TestEnvironment) {
    let stranger: Service = test
        .create("{apiVersion: v1, kind: Service, metadata: {name: c-bootstrap}, spec: {selector: {a: b}, ports: [{port: 80}]}}")
        .await;
    let config_map = "{apiVersion: v1, kind: ConfigMap, metadata: {name: c-0}, data: {a: b}}";
    test.create::<ConfigMap>(config_map).await;
    test.create::<Cluster>(&small_cluster("c")).await;
    test.reconcile("c").await;
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "Stalled"), "True/NameTaken");
    assert_eq!(cluster_condition(&cluster, "ConfigurationApplied"), "False/NameTaken");
    let message =
        &crate::support::condition(&cluster.status.as_ref().unwrap().conditions, "ConfigurationApplied").message;
    for object in ["Service c-bootstrap", "ConfigMap c-0"] {
        assert!(message.contains(&format!("{object} exists and has no controller")), "{message}");
    }
    let after = test.api::<Service>().get("c-bootstrap").await.unwrap();
    assert_eq!(after.resource_version(), stranger.resource_version());

    // After the conflicting objects are deleted, the reconciliation succeeds.
    test.api::<Service>().delete("c-bootstrap", &DeleteParams::default()).await.unwrap();
    test.api::<ConfigMap>().delete("c-0", &DeleteParams::default()).await.unwrap();
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "ConfigurationApplied"), "True/Applied");
    assert_eq!(cluster_condition(&cluster, "Stalled"), "False/Progressing");
}

async fn volumes_without_a_cluster_id_are_reused_at_request(test: TestEnvironment) {
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-c-0}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 5Gi}}}}";
    let claim = test.create::<PersistentVolumeClaim>(claim).await;
    test.create::<Cluster>(&small_cluster("c")).await;
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "Stalled"), "True/VolumesFound");
    let message = &crate::support::condition(&cluster.status.as_ref().unwrap().conditions, "Stalled").message;
    assert!(message.contains("data-c-0") && message.contains("kubectl annotate odc c"), "{message}");
    let after = test.api::<PersistentVolumeClaim>().get("data-c-0").await.unwrap();
    assert_eq!(after.resource_version(), claim.resource_version());

    let annotate = Patch::Merge(json!({"metadata": {"annotations": {names::REUSE_VOLUMES_ANNOTATION: "true"}}}));
    test.api::<Cluster>().patch("c", &PatchParams::default(), &annotate).await.unwrap();
    assert_eq!(cluster_condition(&test.reconciled("c").await, "Reconciling"), "True/ReadingVolume");
    // What the kubelet reports.
    let read = json!({"exitCode": 0, "message": r#"{"clusterId":"earlier","brokerId":0,"directoryId":"d"}"#});
    let status = json!({"status": {"phase": "Succeeded", "containerStatuses": [{
        "name": "reader", "ready": false, "restartCount": 0, "image": "i", "imageID": "i", "state": {"terminated": read},
    }]}});
    let reader = names::volume_reader("c");
    test.api::<Pod>().patch_status(&reader, &PatchParams::default(), &Patch::Merge(&status)).await.unwrap();
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster.status.unwrap().cluster_id.as_deref(), Some("earlier"));
    let reused = test.api::<PersistentVolumeClaim>().get("data-c-0").await.unwrap();
    assert_eq!(reused.annotations()[names::CLUSTER_ID_ANNOTATION], "earlier");
    let config = test.api::<ConfigMap>().get("c-0").await.unwrap().data.unwrap();
    assert!(config["broker.yaml"].contains("clusterId: earlier"), "{config:?}");
    test.until_deleted::<Pod>(&reader).await;
}

async fn objects_that_have_lost_their_owner_are_taken_over(test: TestEnvironment) {
    test.create::<Cluster>(&small_cluster("c")).await;
    test.kafka.serve(&test.namespace, "c");
    test.reconcile("c").await;
    test.start_fake_pod("c").await;
    assert_eq!(cluster_condition(&test.reconciled("c").await, "Ready"), "True/Reconciled");
    let first = test.api::<StatefulSet>().get("c-0").await.unwrap();
    let pod = test.api::<Pod>().get("c-0-0").await.unwrap();

    let orphan = DeleteParams { propagation_policy: Some(PropagationPolicy::Orphan), ..DeleteParams::default() };
    test.api::<Cluster>().delete("c", &orphan).await.unwrap();
    test.until_deleted::<Cluster>("c").await;
    assert!(test.api::<Service>().get("c-0").await.unwrap().owner_references().is_empty());
    let again: Cluster = test.create(&small_cluster("c")).await;
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "Ready"), "True/Reconciled");
    assert_eq!(cluster_condition(&cluster, "CertificatesValid"), "True/Valid");
    let taken_over = test.api::<StatefulSet>().get("c-0").await.unwrap();
    assert_eq!(taken_over.spec.unwrap().template, first.spec.unwrap().template);
    assert_eq!(test.api::<Pod>().get("c-0-0").await.unwrap().uid(), pod.uid());
    let owner = |references: &[OwnerReference]| references.iter().map(|owner| owner.uid.clone()).collect::<Vec<_>>();
    let secrets = test.api::<Secret>().list_metadata(&ListParams::default()).await.unwrap();
    let of_data = ["c-cluster-ca", "c-cluster-ca-cert", "c-clients-ca", "c-clients-ca-cert"];
    for secret in secrets.iter().filter(|secret| !of_data.contains(&&*secret.name_any())) {
        assert_eq!(owner(secret.owner_references()), [again.uid().unwrap()], "{}", secret.name_any());
    }
}

async fn deleting_keeps_the_volume_and_creating_again_reuses_it(test: TestEnvironment) {
    test.create::<Cluster>(&small_cluster("c")).await;
    test.kafka.serve(&test.namespace, "c");
    test.reconcile("c").await;
    test.start_fake_pod("c").await;
    let first = test.reconciled("c").await;
    let cluster_id = first.status.as_ref().unwrap().cluster_id.clone().unwrap();
    let claim = test.api::<PersistentVolumeClaim>().get("data-c-0").await.unwrap();
    assert!(first.finalizers().is_empty(), "Retain needs no finalizer");

    test.api::<Cluster>().delete("c", &DeleteParams::default()).await.unwrap();
    // A new Cluster may be created while the objects of the previous one are being deleted.
    let again: Cluster = test.create(&small_cluster("c")).await;
    assert_ne!(again.uid(), first.uid());
    until("the objects have been deleted and re-created", async || {
        let cluster = test.reconciled("c").await;
        (cluster_condition(&cluster, "ConfigurationApplied") == "True/Applied").then_some(())
    })
    .await;
    let cluster = test.cluster("c").await;
    assert_eq!(cluster.status.as_ref().unwrap().cluster_id.as_deref(), Some(cluster_id.as_str()));
    let kept = test.api::<PersistentVolumeClaim>().get("data-c-0").await.unwrap();
    assert_eq!(kept.uid(), claim.uid());
    assert_eq!(kept.annotations()[names::CLUSTER_ID_ANNOTATION], cluster_id);
    let config = test.api::<ConfigMap>().get("c-0").await.unwrap();
    assert!(config.data.unwrap()["broker.yaml"].contains(&cluster_id));
}

async fn volumes_of_a_larger_cluster_block_the_reconciliation(test: TestEnvironment) {
    for id in 0..3 {
        test.create::<PersistentVolumeClaim>(&format!(
            "apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-c-{id}
  labels: {{odradek.dev/cluster: c}}
  annotations: {{odradek.dev/cluster-id: earlier, odradek.dev/broker-id: '{id}', odradek.dev/broker-state: active}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}"
        ))
        .await;
    }
    test.create::<Cluster>(&small_cluster("c")).await;
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "Stalled"), "True/VolumesFound");
    let message = &crate::support::condition(&cluster.status.as_ref().unwrap().conditions, "Stalled").message;
    assert!(message.contains("set spec.replicas to 3"), "{message}");
    assert!(test.api::<StatefulSet>().get_opt("c-0").await.unwrap().is_none(), "a broker was started");
}

async fn a_new_configuration_restarts_the_pod_and_removed_fields_are_removed(test: TestEnvironment) {
    test.create::<Cluster>(&small_cluster("c")).await;
    test.kafka.serve(&test.namespace, "c");
    test.reconcile("c").await;
    test.start_fake_pod("c").await;
    assert_eq!(cluster_condition(&test.reconciled("c").await, "Ready"), "True/Reconciled");
    let first = test.api::<Pod>().get("c-0-0").await.unwrap();

    let clusters = test.api::<Cluster>();
    let edit = json!({"spec": {"config": {"num.partitions": 3}, "template": {"pod": {"metadata": {"annotations": {"team": "a"}}}}}});
    clusters.patch("c", &PatchParams::default(), &Patch::Merge(&edit)).await.unwrap();
    test.reconcile("c").await;
    assert!(test.api::<ConfigMap>().get("c-0").await.unwrap().data.unwrap()["broker.yaml"].contains("num.partitions"));
    // The pod is kept until the StatefulSet controller has processed the new template.
    assert_eq!(test.api::<Pod>().get("c-0-0").await.unwrap().uid(), first.uid());
    assert_eq!(cluster_condition(&test.cluster("c").await, "Ready"), "False/Rolling");

    test.update_fake_stateful_set_status("c").await;
    test.reconcile("c").await;
    test.until_deleted::<Pod>("c-0-0").await;
    test.reconcile("c").await;
    assert_eq!(test.cluster("c").await.status.unwrap().rollout.unwrap().reason, "Rolling");
    test.start_fake_pod("c").await;
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "Ready"), "True/Reconciled");
    assert_eq!(cluster.status.unwrap().rollout.unwrap().updated, 1);

    // A field removed from the spec is removed from the object.
    let edit = json!({"spec": {"template": null}});
    clusters.patch("c", &PatchParams::default(), &Patch::Merge(&edit)).await.unwrap();
    test.reconcile("c").await;
    let stateful_set = test.api::<StatefulSet>().get("c-0").await.unwrap();
    let annotations = stateful_set.spec.unwrap().template.metadata.unwrap().annotations.unwrap();
    assert!(!annotations.contains_key("team"), "{annotations:?}");
}

async fn the_delete_policy_deletes_the_volume_only_once_no_pod_mounts_it(test: TestEnvironment) {
    let yaml = small_cluster("c").replace("  replicas: 1", "  deletionPolicy: Delete\n  replicas: 1");
    test.create::<Cluster>(&yaml).await;
    test.reconcile("c").await;
    test.reconcile("c").await;
    assert_eq!(test.cluster("c").await.finalizers(), [names::FINALIZER]);
    test.create::<Pod>(
        "{apiVersion: v1, kind: Pod, metadata: {name: backup}, spec: {securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}, containers: [{name: a, image: b, securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}}], volumes: [{name: v, persistentVolumeClaim: {claimName: data-c-0}}]}}",
    )
    .await;
    test.api::<Cluster>().delete("c", &DeleteParams::default()).await.unwrap();
    test.reconcile("c").await;
    test.until_deleted::<StatefulSet>("c-0").await;
    test.reconcile("c").await;
    let claim = test.api::<PersistentVolumeClaim>().get("data-c-0").await.unwrap();
    assert!(claim.metadata.deletion_timestamp.is_none(), "a mounted volume is not deleted");
    let cluster = test.cluster("c").await;
    assert_eq!(cluster_condition(&cluster, "Reconciling"), "True/VolumeMounted");
    assert_eq!(cluster_condition(&cluster, "Ready"), "False/Deleting");
    let message = &crate::support::condition(&cluster.status.as_ref().unwrap().conditions, "Reconciling").message;
    assert!(message.contains("pod backup mounts PersistentVolumeClaim data-c-0"), "{message}");
    let events = test.api::<Event>().list(&ListParams::default()).await.unwrap();
    assert!(events.iter().any(|event| event.reason.as_deref() == Some("VolumeMounted")), "{events:?}");
    let before = versions(&test).await;
    test.reconcile("c").await;
    assert_eq!(versions(&test).await, before, "written only once");
    test.api::<Pod>().delete("backup", &DeleteParams::default().grace_period(0)).await.unwrap();
    test.until_deleted::<Pod>("backup").await;
    test.reconcile("c").await;
    let claim = test.api::<PersistentVolumeClaim>().get_opt("data-c-0").await.unwrap();
    assert!(claim.is_none_or(|claim| claim.metadata.deletion_timestamp.is_some()));
    test.until_deleted::<Cluster>("c").await;
}

async fn a_lost_volume_is_not_replaced_by_an_empty_one(test: TestEnvironment) {
    test.create::<Cluster>(&small_cluster("c")).await;
    test.kafka.serve(&test.namespace, "c");
    test.reconcile("c").await;
    test.start_fake_pod_on("c", Some("node")).await;
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "Ready"), "True/Reconciled");
    let cluster_id = cluster.status.unwrap().cluster_id.unwrap();
    let claims = test.api::<PersistentVolumeClaim>();
    let pods = test.api::<Pod>();
    let pod = pods.get("c-0-0").await.unwrap();

    // Kubernetes keeps a deleted claim while a pod uses it. A new configuration must not restart that pod.
    claims.delete("data-c-0", &DeleteParams::default()).await.unwrap();
    assert!(claims.get("data-c-0").await.unwrap().metadata.deletion_timestamp.is_some(), "the claim is protected");
    let edit = Patch::Merge(json!({"spec": {"config": {"num.partitions": 3}}}));
    test.api::<Cluster>().patch("c", &PatchParams::default(), &edit).await.unwrap();
    test.reconcile("c").await;
    test.update_fake_stateful_set_status("c").await;
    test.reconcile("c").await;
    test.reconcile("c").await;
    let kept = pods.get("c-0-0").await.unwrap();
    assert_eq!((kept.uid(), kept.metadata.deletion_timestamp), (pod.uid(), None));
    let cluster = test.cluster("c").await;
    assert_eq!(cluster_condition(&cluster, "StorageReady"), "False/VolumeBeingDeleted");
    assert_eq!(cluster_condition(&cluster, "Stalled"), "True/VolumeBeingDeleted");
    assert_eq!(cluster_condition(&cluster, "Reconciling"), "False/Stalled");
    assert_eq!(cluster_condition(&cluster, "Available"), "True/PartitionsOnline", "the broker still serves");
    assert_eq!(cluster.status.unwrap().rollout.unwrap().reason, "VolumeBeingDeleted");
    assert_eq!(test.api::<StatefulSet>().get("c-0").await.unwrap().spec.unwrap().replicas, Some(1));

    // The claim is lost. The operator creates no empty one, and starts no broker without it.
    let unprotect = Patch::Merge(json!({"metadata": {"finalizers": null}}));
    claims.patch("data-c-0", &PatchParams::default(), &unprotect).await.unwrap();
    test.until_deleted::<PersistentVolumeClaim>("data-c-0").await;
    test.reconcile("c").await;
    assert_eq!(pods.get("c-0-0").await.unwrap().uid(), pod.uid(), "the running pod was restarted");
    pods.delete("c-0-0", &DeleteParams::default().grace_period(0)).await.unwrap();
    test.until_deleted::<Pod>("c-0-0").await;
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "Stalled"), "True/VolumeMissing");
    assert_eq!(cluster.status.as_ref().unwrap().cluster_id.as_ref(), Some(&cluster_id));
    let message = &crate::support::condition(&cluster.status.as_ref().unwrap().conditions, "Stalled").message;
    assert!(message.contains(&format!("odradek.dev/cluster-id: {cluster_id}")), "{message}");
    assert!(claims.get_opt("data-c-0").await.unwrap().is_none());
    assert_eq!(test.api::<StatefulSet>().get("c-0").await.unwrap().spec.unwrap().replicas, Some(0));
    let events = test.api::<Event>().list(&ListParams::default()).await.unwrap();
    assert!(events.iter().any(|event| event.reason.as_deref() == Some("VolumeMissing")), "{events:?}");
    let before = versions(&test).await;
    test.reconcile("c").await;
    assert_eq!(versions(&test).await, before, "written only once");

    // The StatefulSet is lost too, as after "kubectl delete sts,pvc --all". The status still has the cluster id.
    test.api::<StatefulSet>().delete("c-0", &DeleteParams::default()).await.unwrap();
    test.until_deleted::<StatefulSet>("c-0").await;
    assert_eq!(cluster_condition(&test.reconciled("c").await, "Stalled"), "True/VolumeMissing");
    assert!(claims.get_opt("data-c-0").await.unwrap().is_none());
    assert!(test.api::<StatefulSet>().get_opt("c-0").await.unwrap().is_none());

    // The claim is restored from a backup, first without the annotation, then with it.
    test.create::<PersistentVolumeClaim>(
        "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-c-0}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}",
    )
    .await;
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "Stalled"), "True/NameTaken");
    let message = &crate::support::condition(&cluster.status.as_ref().unwrap().conditions, "Stalled").message;
    assert!(message.contains("if it has the records of broker 0, annotate it"), "{message}");
    assert!(test.api::<StatefulSet>().get_opt("c-0").await.unwrap().is_none());
    let annotate = Patch::Merge(json!({"metadata": {"annotations": {names::CLUSTER_ID_ANNOTATION: cluster_id}}}));
    claims.patch("data-c-0", &PatchParams::default(), &annotate).await.unwrap();
    test.reconcile("c").await;
    test.start_fake_pod("c").await;
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "Ready"), "True/Reconciled");
    assert_eq!(cluster.status.unwrap().cluster_id, Some(cluster_id));
}

async fn a_wrong_volume_can_be_corrected(test: TestEnvironment) {
    // Only volumes of such a class can grow.
    let class = "{metadata: {name: fast}, provisioner: example.com/none, allowVolumeExpansion: true}";
    let classes: Api<StorageClass> = Api::all(test.client.clone());
    classes.create(&PostParams::default(), &serde_yaml::from_str(class).unwrap()).await.unwrap();
    test.create::<Cluster>(&small_cluster("c").replace("size: 1Gi", "size: 1Gi, class: fsat")).await;
    test.reconcile("c").await;
    let claims = test.api::<PersistentVolumeClaim>();
    let class = async || claims.get("data-c-0").await.unwrap().spec.unwrap().storage_class_name;
    assert_eq!(class().await.as_deref(), Some("fsat"));
    let edit = async |volume: serde_json::Value| {
        let spec = Patch::Merge(json!({"spec": {"storage": {"volumes": [volume]}}}));
        test.api::<Cluster>().patch("c", &PatchParams::default(), &spec).await.unwrap();
        test.reconcile("c").await;
        test.cluster("c").await
    };
    // The claim never had a volume, so it is replaced.
    let cluster = edit(json!({"id": 0, "size": "1Gi", "class": "fast"})).await;
    assert_eq!(cluster_condition(&cluster, "StorageReady"), "False/RecreatingVolume");
    let unprotect = Patch::Merge(json!({"metadata": {"finalizers": null}}));
    claims.patch("data-c-0", &PatchParams::default(), &unprotect).await.unwrap();
    test.until_deleted::<PersistentVolumeClaim>("data-c-0").await;
    test.until_deleted::<StatefulSet>("c-0").await;
    test.reconcile("c").await;
    assert_eq!(class().await.as_deref(), Some("fast"));

    // A growth that does not end can be taken back, and another class holds for new volumes.
    test.kafka.serve(&test.namespace, "c");
    test.start_fake_pod("c").await;
    assert_eq!(cluster_condition(&test.reconciled("c").await, "Ready"), "True/Reconciled");
    let growing = edit(json!({"id": 0, "size": "2Gi", "class": "fast"})).await;
    assert_eq!(cluster_condition(&growing, "StorageReady"), "False/Resizing");
    let reverted = edit(json!({"id": 0, "size": "1Gi", "class": "cheap"})).await;
    assert_eq!(cluster_condition(&reverted, "StorageReady"), "True/DiffersFromSpec");
    assert_eq!(cluster_condition(&reverted, "Ready"), "True/Reconciled");
    let message = &crate::support::condition(&reverted.status.as_ref().unwrap().conditions, "StorageReady").message;
    assert!(message.contains("data-c-0 has 2Gi instead of 1Gi and fast instead of cheap"), "{message}");
}

async fn an_unreadable_cluster_keeps_its_status(test: TestEnvironment) {
    test.create::<Cluster>(&small_cluster("c")).await;
    let before = test.reconciled("c").await;
    let report = async |context| unreadable::report::<Cluster>(&before.metadata, "missing field `x`", context).await;
    let unreachable = Client::try_from(Config::new("http://127.0.0.1:1".parse().unwrap())).unwrap();
    let (kafka, settings) = (Arc::clone(&test.context.kafka), test.context.settings.clone());
    let disconnected = Context::new(unreachable, kafka, settings, Metrics::default(), "test");
    assert_ne!(report(&disconnected).await, Action::await_change(), "a report that fails is repeated");
    assert_eq!(report(&test.context).await, Action::await_change());
    let after = test.cluster("c").await;
    assert_eq!(cluster_condition(&after, "Stalled"), "True/Unreadable");
    assert_eq!(cluster_condition(&after, "Reconciling"), "False/Stalled");
    assert_eq!(cluster_condition(&after, "StorageReady"), cluster_condition(&before, "StorageReady"));
    let (before, after) = (before.status.unwrap(), after.status.unwrap());
    assert!(before.cluster_id.is_some());
    assert_eq!((after.cluster_id, after.brokers), (before.cluster_id, before.brokers));
    assert_eq!(after.rollout, before.rollout);
}

async fn an_invalid_cluster_reports_all_errors_and_starts_no_broker(test: TestEnvironment) {
    let yaml = small_cluster("c")
        .replace("replicas: 1", "replicas: 1\n  config: {listeners: x, 'no.such.setting': 1}")
        .replace(env!("CARGO_PKG_VERSION"), "9.9.9");
    test.create::<Cluster>(&yaml).await;
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "Ready"), "False/UnknownVersion");
    assert_eq!(cluster_condition(&cluster, "Stalled"), "True/UnknownVersion");
    assert_eq!(cluster_condition(&cluster, "Reconciling"), "False/Stalled");
    let message = &crate::support::condition(&cluster.status.as_ref().unwrap().conditions, "Stalled").message;
    for expected in ["spec.version: \"9.9.9\" is unknown", "set by spec.listeners", "no.such.setting"] {
        assert!(message.contains(expected), "{expected:?} is not in {message}");
    }
    assert!(test.api::<StatefulSet>().list(&ListParams::default()).await.unwrap().items.is_empty());
    assert!(test.api::<PersistentVolumeClaim>().list(&ListParams::default()).await.unwrap().items.is_empty());
    let events = test.api::<Event>().list(&ListParams::default()).await.unwrap();
    assert!(events.iter().any(|event| event.reason.as_deref() == Some("UnknownVersion")), "{events:?}");
}

async fn a_paused_cluster_is_not_changed(test: TestEnvironment) {
    test.create::<Cluster>(&small_cluster("c").replace("  replicas: 1", "  paused: true\n  replicas: 1")).await;
    let controllers =
        tokio::spawn(controllers::run(Scope::Namespace(test.namespace.clone()), Arc::clone(&test.context)));
    until("the status says that the Cluster is paused", async || {
        let cluster = test.cluster("c").await;
        (cluster_condition(&cluster, "Ready") != "Unknown/NotReconciled").then_some(())
    })
    .await;
    let cluster = test.cluster("c").await;
    assert_eq!(cluster_condition(&cluster, "Reconciling"), "False/Paused");
    assert_eq!(cluster_condition(&cluster, "Paused"), "True/SpecPaused");
    assert!(cluster_condition(&cluster, "Ready").starts_with("False/"));
    assert!(test.api::<StatefulSet>().get_opt("c-0").await.unwrap().is_none());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_idle(&test, "Cluster", Duration::from_secs(5), 0).await;
    controllers.abort();
}

async fn a_pause_keeps_brokers_but_renews_certificates(test: TestEnvironment) {
    test.create::<Cluster>(&small_cluster("c")).await;
    test.kafka.serve(&test.namespace, "c");
    test.reconcile("c").await;
    test.start_fake_pod("c").await;
    test.reconcile("c").await;
    let clusters = test.api::<Cluster>();
    let pause = json!({"spec": {"paused": true, "replicas": 2, "config": {"num.partitions": 3}}});
    clusters.patch("c", &PatchParams::default(), &Patch::Merge(&pause)).await.unwrap();
    let (secrets, budgets) = (test.api::<Secret>(), test.api::<PodDisruptionBudget>());
    let config = test.api::<ConfigMap>().get("c-0").await.unwrap();
    // Another operator starts, and finds neither a certificate nor a disruption budget.
    test.context.certificate_checks.forget(&crate::support::key(&test.namespace, "c"));
    secrets.delete("c-0-tls", &DeleteParams::default()).await.unwrap();
    budgets.delete("c-brokers", &DeleteParams::default()).await.unwrap();
    test.reconcile("c").await;
    assert!(
        secrets.get_opt("c-0-tls").await.unwrap().is_some() && budgets.get_opt("c-brokers").await.unwrap().is_some()
    );
    assert_eq!(test.api::<ConfigMap>().get("c-0").await.unwrap().resource_version(), config.resource_version());
    assert!(test.api::<StatefulSet>().get_opt("c-1").await.unwrap().is_none());
    let cluster = test.cluster("c").await;
    for (condition, expected) in
        [("Ready", "True/Reconciled"), ("Paused", "True/SpecPaused"), ("CertificatesValid", "True/Valid")]
    {
        assert_eq!(cluster_condition(&cluster, condition), expected);
    }
    let message = &crate::support::condition(&cluster.status.as_ref().unwrap().conditions, "Paused").message;
    assert!(message.contains("the brokers have generation 1 of the spec"), "{message}");

    clusters.patch("c", &PatchParams::default(), &Patch::Merge(&json!({"spec": {"paused": null}}))).await.unwrap();
    test.reconcile("c").await;
    assert!(test.api::<StatefulSet>().get_opt("c-1").await.unwrap().is_some());
    assert!(!test.cluster("c").await.status.unwrap().conditions.iter().any(|condition| condition.type_ == "Paused"));
}

async fn watches_trigger_reconciliations_until_the_cluster_is_ready(test: TestEnvironment) {
    let controllers =
        tokio::spawn(controllers::run(Scope::Namespace(test.namespace.clone()), Arc::clone(&test.context)));
    test.kafka.serve(&test.namespace, "c");
    test.create::<Cluster>(&small_cluster("c")).await;
    until("the StatefulSet is created", async || test.api::<StatefulSet>().get_opt("c-0").await.unwrap()).await;
    test.start_fake_pod("c").await;
    until("the Cluster is Ready", async || {
        let cluster = test.cluster("c").await;
        (cluster_condition(&cluster, "Ready") == "True/Reconciled").then_some(())
    })
    .await;
    // Without changes there are no further reconciliations.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_idle(&test, "Cluster", Duration::from_secs(3), 1).await;
    controllers.abort();
}
