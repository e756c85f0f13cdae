// SPDX-License-Identifier: Apache-2.0
//! Plays scheduler, kubelets, volume provisioner and brokers for the pods that the real StatefulSet controller creates.

use std::collections::BTreeMap;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Binding, ObjectReference, PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams, ObjectMeta, Patch, PatchParams, PostParams};
use odradek_crds::names;
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_plan::kafka::RestoreView;
use serde::Deserialize;
use serde_json::json;

use super::TestEnvironment;

/// A failure of nodes or brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(crate) enum Fault {
    /// New pods stay pending.
    PodsDoNotStart,
    /// Deleted pods stay.
    PodsDoNotEnd,
    /// The node of this broker does not respond: the controller fences the broker, and its pod never ends.
    LostNode(i32),
    /// A partition has no leader.
    PartitionOffline,
    /// The pods are ready, but the operator cannot connect to them.
    BrokersUnreachable,
    /// New pods run without becoming ready, and their brokers wait for a decision about a backup.
    RestoreBlocked,
    /// The same while the brokers copy a backup.
    RestoreRunning,
}

/// A control plane with the controllers that [`play`] needs.
pub(crate) fn control_plane_options() -> ControlPlaneOptions {
    let mut options = ControlPlaneOptions::default().with_garbage_collection();
    options.controllers.extend(["statefulset-controller", "disruption-controller"].map(str::to_owned));
    options
}

/// Records that the brokers have formed a cluster. Until then the operator may restart all of them at once.
pub(crate) async fn form_cluster(test: &TestEnvironment, cluster: &str) {
    let formed = json!({"metadata": {"annotations": {"odradek.dev/voters": "0:a,2:c"}}});
    let lease = names::controller_lease(cluster);
    test.api::<Lease>().patch(&lease, &PatchParams::default(), &Patch::Merge(&formed)).await.unwrap();
}

/// Binds the volumes, starts and stops the pods, and puts the brokers in sync. Fails if a pod is deleted meanwhile.
pub(crate) async fn play(test: &TestEnvironment, cluster: &str, fault: Option<Fault>) -> kube::Result<()> {
    for claim in test.api::<PersistentVolumeClaim>().list(&ListParams::default()).await? {
        if claim.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Bound") {
            test.bind_fake_volume(&claim).await;
        }
    }
    let pods = test.api::<Pod>();
    let present = pods.list(&ListParams::default().labels(&format!("!{}", names::CONNECT_LABEL))).await?;
    // Read after the pods, so that it has the evictions of all pods that are being deleted.
    let budget = test.api::<PodDisruptionBudget>().get_opt(&names::disruption_budget(cluster)).await?;
    let evicted = budget.and_then(|budget| budget.status?.disrupted_pods).unwrap_or_default();
    let (mut brokers, mut versions, mut to_start, mut restoring) =
        (Vec::new(), BTreeMap::new(), Vec::new(), Vec::new());
    for pod in present {
        let name = pod.name_any();
        let id = names::broker_of_pod(cluster, &name).unwrap();
        let is_running = pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Running"));
        let is_stopping = pod.metadata.deletion_timestamp.is_some();
        brokers.push((id, is_running && !is_stopping));
        let image = pod.spec.unwrap().containers[0].image.clone().unwrap();
        versions.insert(id, image.rsplit(':').next().unwrap().to_owned());
        if is_stopping {
            let is_stuck = fault == Some(Fault::PodsDoNotEnd) || fault == Some(Fault::LostNode(id));
            // A kubelet takes longer than the disruption controller needs to see the deletion. If that missed it, it
            // would count the next pod of this name as evicted for 2 minutes.
            if !is_stuck && !evicted.contains_key(&name) {
                pods.delete(&name, &DeleteParams::default().grace_period(0)).await?;
            }
        } else if matches!(fault, Some(Fault::RestoreBlocked | Fault::RestoreRunning)) {
            restoring.push(name);
        } else if !is_running && fault != Some(Fault::PodsDoNotStart) {
            to_start.push((name, id));
        }
    }
    // First, since a broker registers with its version before its pod is ready.
    serve(test, cluster, &brokers, &versions, fault);
    for name in restoring {
        let state = json!({"name": "kafka", "started": true, "ready": false, "restartCount": 0, "image": "i", "imageID": "i", "state": {"running": {}}});
        pods.patch_status(
            &name,
            &PatchParams::default(),
            &Patch::Merge(json!({"status": {"containerStatuses": [state]}})),
        )
        .await?;
    }
    for (name, id) in to_start {
        let node = ObjectReference { name: Some(format!("node-{id}")), ..ObjectReference::default() };
        let metadata = ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() };
        let binding = Binding { metadata, target: node };
        pods.create_subresource::<_, Status>("binding", &name, &PostParams::default(), &binding).await?;
        test.report_fake_pod_ready(&name).await?;
    }
    Ok(())
}

/// Sets what the brokers say about their cluster. An operator in the same thread sees no intermediate state.
fn serve(
    test: &TestEnvironment,
    cluster: &str,
    brokers: &[(i32, bool)],
    versions: &BTreeMap<i32, String>,
    fault: Option<Fault>,
) {
    let (kafka, namespace) = (&test.kafka, &test.namespace);
    kafka.serve_brokers(namespace, cluster, brokers);
    kafka.with_view(namespace, cluster, |view| {
        for broker in &mut view.brokers {
            broker.version.clone_from(&versions[&broker.id]);
            broker.fenced = fault == Some(Fault::LostNode(broker.id));
        }
    });
    match fault {
        Some(Fault::PartitionOffline) => kafka.lose_leaders(namespace, cluster, &["orders-0"]),
        Some(Fault::BrokersUnreachable) => kafka.disconnect(namespace, cluster),
        Some(fault @ (Fault::RestoreBlocked | Fault::RestoreRunning)) => kafka.with_view(namespace, cluster, |view| {
            let problem =
                (fault == Fault::RestoreBlocked).then(|| "the bucket contains a backup of this name".to_owned());
            view.restore = Some(RestoreView { stage: "Copying".into(), problem, ..RestoreView::default() });
        }),
        _ => {}
    }
}
