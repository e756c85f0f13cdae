// SPDX-License-Identifier: Apache-2.0
//! Tests of zones, of additions to the pod template, and of kinds that are switched off, with a real API server.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolumeClaim, PodSpec};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use kube::api::{Api, Patch, PatchParams, PostParams};
use odradek_crds::{Cluster, names};
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_plan::cluster::omitted::OmittedKinds;
use serde_json::{Value, json};

use crate::scenario::scenario;
use crate::support::{TestEnvironment, cluster_condition, condition, small_cluster, start_api_server};

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn placement_of_brokers() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default()).await;
    let test = TestEnvironment::new(&client, "placement").await;
    scenario!(a_broker_that_never_started_follows_the_nodes_that_admit_it(&test));
    scenario!(additions_stay_while_others_are_refused_and_can_be_removed(&test));
    scenario!(omitted_kinds_are_not_written_and_the_status_says_so(test));
}

async fn edit(test: &TestEnvironment, name: &str, spec: Value) {
    test.api::<Cluster>().patch(name, &PatchParams::default(), &Patch::Merge(json!({"spec": spec}))).await.unwrap();
    test.reconcile(name).await;
}

async fn a_broker_that_never_started_follows_the_nodes_that_admit_it(test: &TestEnvironment) {
    let nodes: Api<Node> = Api::all(test.client.clone());
    for (zone, pool, is_cordoned) in [("a", "kafka", true), ("b", "other", false), ("c", "kafka", false)] {
        let labels = json!({"topology.kubernetes.io/zone": zone, "pool": pool});
        let node = json!({"metadata": {"name": zone, "labels": labels}, "spec": {"unschedulable": is_cordoned}});
        nodes.create(&PostParams::default(), &serde_json::from_value(node).unwrap()).await.unwrap();
        // The API server taints a new node until it is ready.
        nodes.patch(zone, &PatchParams::default(), &Patch::Merge(json!({"spec": {"taints": null}}))).await.unwrap();
    }
    let in_pool = |pool: &str| json!({"rack": {}, "template": {"pod": {"nodeSelector": {"pool": pool}}}});
    let has_zone = async |zone: &str| {
        let claim = test.api::<PersistentVolumeClaim>().get("data-z-0").await.unwrap();
        assert_eq!(claim.annotations()[names::ZONE_ANNOTATION], zone);
        let file = test.api::<ConfigMap>().get("z-0").await.unwrap().data.unwrap().remove("broker.yaml").unwrap();
        assert!(file.contains(&format!("rack: {zone}\n")), "{file}");
        let affinity = json!(pod_template(test, "z-0").await.affinity).to_string();
        assert!(affinity.contains(&format!("\"values\":[\"{zone}\"]")), "{affinity}");
    };
    test.create::<Cluster>(&small_cluster("z")).await;
    edit(test, "z", in_pool("none")).await;
    assert_eq!(cluster_condition(&test.cluster("z").await, "Stalled"), "True/NoZones");
    edit(test, "z", in_pool("other")).await;
    has_zone("b").await;
    edit(test, "z", in_pool("kafka")).await;
    has_zone("c").await;
    test.bind_fake_volume(&test.api::<PersistentVolumeClaim>().get("data-z-0").await.unwrap()).await;
    edit(test, "z", in_pool("other")).await;
    has_zone("c").await;
}

async fn pod_template(test: &TestEnvironment, name: &str) -> PodSpec {
    test.api::<StatefulSet>().get(name).await.unwrap().spec.unwrap().template.spec.unwrap()
}

async fn additions_stay_while_others_are_refused_and_can_be_removed(test: &TestEnvironment) {
    test.create::<Cluster>(&small_cluster("c")).await;
    test.reconcile("c").await;
    let plain = pod_template(test, "c-0").await;
    let pod = json!({
        "affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "pool"}]}},
        "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "pool", "whenUnsatisfiable": "DoNotSchedule"}],
        "securityContext": {"supplementalGroups": [4000]},
        "env": [{"name": "EMPTY", "value": ""}],
        "volumes": [{"name": "scratch", "emptyDir": {}}],
        "volumeMounts": [{"name": "scratch", "mountPath": "/mnt", "readOnly": false}],
        "sidecars": [{"name": "agent", "image": "agent:1", "resources": {"limits": {"cpu": 1}}}],
    });
    edit(test, "c", json!({"hostSpread": "Required", "template": {"pod": pod}})).await;
    let added = pod_template(test, "c-0").await;
    assert_eq!(added.containers.iter().map(|container| &container.name).collect::<Vec<_>>(), ["kafka", "agent"]);
    // The namespace enforces the restricted Pod Security Standard.
    test.start_fake_pod("c").await;
    test.kafka.serve(&test.namespace, "c");
    assert_eq!(cluster_condition(&test.reconciled("c").await, "Ready"), "True/Reconciled");
    let writes = test.context.metrics.write_count("Cluster");
    test.reconcile("c").await;
    assert_eq!(test.context.metrics.write_count("Cluster"), writes, "nothing is written again");

    edit(test, "c", json!({"template": {"pod": {"volumes": [{"name": "data", "emptyDir": {}}]}}})).await;
    assert_eq!(cluster_condition(&test.cluster("c").await, "Stalled"), "True/InvalidPodTemplate");
    assert_eq!(pod_template(test, "c-0").await, added);
    edit(test, "c", json!({"hostSpread": null, "template": null})).await;
    assert_eq!(pod_template(test, "c-0").await, plain);
}

async fn omitted_kinds_are_not_written_and_the_status_says_so(mut test: TestEnvironment) {
    for (name, network_policies, disruption_budgets) in [("no-budget", false, true), ("no-policy", true, false)] {
        Arc::get_mut(&mut test.context).unwrap().settings.omitted =
            OmittedKinds { network_policies, disruption_budgets };
        test.create::<Cluster>(&small_cluster(name)).await;
        test.reconcile(name).await;
        let policy = test.api::<NetworkPolicy>().get_opt(&names::network_policy(name)).await.unwrap();
        let budget = test.api::<PodDisruptionBudget>().get_opt(&names::disruption_budget(name)).await.unwrap();
        assert_eq!((policy.is_none(), budget.is_none()), (network_policies, disruption_budgets));
        let status = test.cluster(name).await.status.unwrap();
        let message = &condition(&status.conditions, "ConfigurationApplied").message;
        let named = (message.contains("kubectl delete networkpolicy"), message.contains("kubectl delete pdb"));
        assert_eq!(named, (network_policies, disruption_budgets), "{message}");
    }
    edit(&test, "no-policy", json!({"metricsNetworkPolicyPeers": [{"podSelector": {}}]})).await;
    assert_eq!(cluster_condition(&test.cluster("no-policy").await, "ConfigurationApplied"), "False/NoNetworkPolicy");
}
