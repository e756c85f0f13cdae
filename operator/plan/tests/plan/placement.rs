// SPDX-License-Identifier: Apache-2.0
//! Tests of the nodes and zones of brokers, and of the user's additions to their pods.

use k8s_openapi::api::core::v1::{Node, PodSpec};
use odradek_crds::Cluster;
use odradek_plan::cluster::nodes::NodeFilter;
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::cluster::{ObservedCluster, brokers, build};
use serde_json::{Value, json};

use crate::planned::{cluster, condition, created, status_of, validated, yaml};

fn with_pod(pod: &str) -> Cluster {
    cluster(&format!("{{rack: {{zones: [a, b, c]}}, template: {{pod: {pod}}}}}"))
}

fn pod_of(cluster: &Cluster, observed: &ObservedCluster, broker: usize) -> PodSpec {
    let valid = validated(cluster, observed);
    build::broker(&valid, &valid.brokers[broker]).workload.unwrap().stateful_set.spec.unwrap().template.spec.unwrap()
}

fn zones(cluster: &Cluster, observed: &ObservedCluster) -> Vec<String> {
    validated(cluster, observed).brokers.into_iter().map(|broker| broker.zone.unwrap()).collect()
}

#[test]
fn each_term_of_the_users_node_affinity_requires_the_zone() {
    let cluster = with_pod(
        "{affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [
            {matchExpressions: [{key: pool, operator: Exists}]},
            {matchFields: [{key: metadata.name, operator: In, values: [n1]}]}]}}}}",
    );
    let affinity = json!(pod_of(&cluster, &ObservedCluster::default(), 1).affinity);
    let terms = &affinity["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"];
    let zone = json!({"key": "topology.kubernetes.io/zone", "operator": "In", "values": ["b"]});
    assert_eq!(terms[0]["matchExpressions"], json!([{"key": "pool", "operator": "Exists"}, zone]));
    assert_eq!(terms[1]["matchExpressions"], json!([zone]));
    assert_eq!(terms[1]["matchFields"][0]["values"], json!(["n1"]));
}

#[test]
fn only_brokers_with_a_required_host_spread_exclude_each_other() {
    let template = |spec: &str| {
        let existing = created(&cluster(spec));
        json!(existing.stateful_sets[&0].spec.as_ref().unwrap().template)
    };
    let (required, preferred) = (template("{hostSpread: Required}"), template("{hostSpread: Preferred}"));
    assert_eq!(preferred, template("{}"), "the default restarts no broker");
    let term = &required["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][0];
    assert_eq!(term["topologyKey"], "kubernetes.io/hostname");
    let selector = term["labelSelector"]["matchLabels"].as_object().unwrap();
    let selects = |pod: &Value| selector.iter().all(|(name, value)| pod["metadata"]["labels"][name] == *value);
    assert!(selects(&required) && !selects(&preferred), "{selector:?}");
}

#[test]
fn conflicts_and_typing_errors_are_refused_with_their_field() {
    let mount = |path: &str| format!("{{volumes: [{{name: v}}], volumeMounts: [{{name: v, mountPath: {path}}}]}}");
    let sidecar = |fields: &str| format!("{{sidecars: [{{name: s, image: i, {fields}}}]}}");
    for (pod, expected) in [
        ("{affinity: {nodeAffinities: {}}}".into(), "affinity.nodeAffinities: unknown field"),
        ("{env: [{name: A, value: 1}]}".into(), "env[0]: invalid type: integer `1`, expected a string"),
        ("{env: [{name: A}, {name: POD_UID}]}".into(), "env[1].name: POD_UID is reserved"),
        ("{volumes: [{name: config}]}".into(), "volumes[0].name: config is reserved"),
        (
            "{volumes: [{name: v, persistentVolumeClaim: {claimName: data-c-1}}]}".into(),
            "volumes[0].persistentVolumeClaim.claimName: this is the volume of broker 1",
        ),
        ("{volumeMounts: [{name: v, mountPath: /mnt}]}".into(), "volumeMounts[0].name: \"v\" is not in"),
        (
            mount("/var/lib//odradek/t-0"),
            "volumeMounts[0].mountPath: \"/var/lib//odradek/t-0\" overlaps /var/lib/odradek",
        ),
        (mount("/etc"), "volumeMounts[0].mountPath: \"/etc\" overlaps /etc/odradek"),
        (mount("/mnt/../etc"), "volumeMounts[0].mountPath: \"/mnt/../etc\" is not an absolute path"),
        ("{sidecars: [{name: kafka, image: i}]}".into(), "sidecars[0].name: kafka is reserved"),
        ("{sidecars: [{name: s}]}".into(), "sidecars[0].image: required"),
        (sidecar("ports: [{containerPort: 9092}]"), "sidecars[0].ports: the broker listens on 9092"),
        (sidecar("ports: [{port: 1}]"), "sidecars[0].ports[0].port: unknown field"),
        (
            sidecar("volumeMounts: [{name: data, mountPath: /d}]"),
            "sidecars[0].volumeMounts[0]: only the broker may write",
        ),
        (
            sidecar("volumeMounts: [{name: secret, mountPath: /d}]"),
            "sidecars[0].volumeMounts[0]: only the broker may mount",
        ),
    ] {
        let valid = validated(&with_pod(&pod), &ObservedCluster::default());
        let [error] = &valid.errors[..] else { panic!("{pod}: {:?}", valid.errors) };
        assert!(error.message.starts_with(&format!("spec.template.pod.{expected}")), "{pod}: {}", error.message);
        assert!(!valid.may_create && error.reason == "InvalidPodTemplate");
    }
    let numbers = sidecar("resources: {limits: {cpu: 1}}, readinessProbe: {tcpSocket: {port: 80}}");
    for pod in [mount("/etc/odradek-extra"), numbers] {
        assert_eq!(validated(&with_pod(&pod), &ObservedCluster::default()).errors, [], "{pod}");
    }
}

#[test]
fn all_volumes_variables_and_mounts_of_the_operator_are_reserved() {
    let with_bucket = cluster("{bucket: {url: 's3://records', credentialsSecret: a, caSecret: b}}");
    let own = pod_of(&with_bucket, &ObservedCluster::default(), 0);
    let container = &own.containers[0];
    let volumes = own.volumes.iter().flatten().map(|volume| json!({"volumes": [volume]}));
    let variables = container.env.iter().flatten().map(|variable| json!({"env": [variable]}));
    let mounts = container.volume_mounts.iter().flatten().map(
        |mount| json!({"volumes": [{"name": "v"}], "volumeMounts": [{"name": "v", "mountPath": mount.mount_path}]}),
    );
    for pod in volumes.chain(variables).chain(mounts) {
        assert_eq!(validated(&with_pod(&pod.to_string()), &ObservedCluster::default()).errors.len(), 1, "{pod}");
    }
}

#[test]
fn brokers_keep_their_additions_while_others_are_refused() {
    for present in ["{}", "{env: [{name: A, value: b}], sidecars: [{name: s, image: i}]}"] {
        let existing = created(&with_pod(present));
        let mut expected = pod_of(&with_pod(present), &existing, 0);
        expected.priority_class_name = Some("high".into());
        let refused = with_pod("{priorityClassName: high, env: [{name: POD_NAME}]}");
        assert_eq!(pod_of(&refused, &existing, 0), expected);
        assert!(validated(&refused, &existing).may_create);
    }
}

#[test]
fn a_node_counts_only_if_a_broker_can_run_on_it() {
    let requires = |expression: &str| {
        let terms = format!("{{nodeSelectorTerms: [{{}}, {{matchExpressions: [{expression}]}}]}}");
        format!("{{affinity: {{nodeAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: {terms}}}}}}}")
    };
    let tainted = "{taints: [{key: pool, value: db, effect: NoSchedule}]}";
    for (pod, spec, expected) in [
        ("{}".into(), "{}", true),
        ("{}".into(), "{unschedulable: true}", false),
        ("{}".into(), tainted, false),
        ("{}".into(), "{taints: [{key: pool, effect: PreferNoSchedule}]}", true),
        ("{tolerations: [{key: pool, value: db}]}".into(), tainted, true),
        ("{tolerations: [{key: pool, value: kafka}]}".into(), tainted, false),
        ("{tolerations: [{key: pool, operator: Exists, effect: NoExecute}]}".into(), tainted, false),
        ("{tolerations: [{operator: Exists}]}".into(), tainted, true),
        ("{nodeSelector: {disk: fast}}".into(), "{}", true),
        ("{nodeSelector: {disk: slow}}".into(), "{}", false),
        (requires("{key: disk, operator: In, values: [fast]}"), "{}", true),
        (requires("{key: disk, operator: NotIn, values: [fast]}"), "{}", false),
        (requires("{key: gpu, operator: NotIn, values: [large]}"), "{}", true),
        (requires("{key: gpu, operator: Exists}"), "{}", false),
        (requires("{key: gpu, operator: DoesNotExist}"), "{}", true),
        (requires("{key: cores, operator: Gt, values: ['8']}"), "{}", true),
        (requires("{key: cores, operator: Lt, values: ['8']}"), "{}", false),
    ] {
        let node: Node = yaml(&format!("{{metadata: {{labels: {{disk: fast, cores: '16'}}}}, spec: {spec}}}"));
        assert_eq!(NodeFilter::of(&with_pod(&pod)).admits(&node), expected, "{pod} on {spec}");
    }
}

#[test]
fn only_a_broker_that_never_started_changes_its_zone() {
    let existing = created(&cluster("{rack: {zones: [a, x, b]}}"));
    let corrected = cluster("{rack: {zones: [a, b, c]}}");
    assert_eq!(zones(&corrected, &existing), ["a", "c", "b"]);

    let mut started = [(); 4].map(|()| existing.clone());
    started[0].volume_claims.get_mut(&1).unwrap().status = Some(yaml("{phase: Bound}"));
    started[1].volume_claims.get_mut(&1).unwrap().spec = Some(yaml("{dataSource: {kind: VolumeSnapshot, name: s}}"));
    started[2].pods.insert(1, yaml("{spec: {nodeName: n1, containers: []}}"));
    started[3].broker_leases.insert(1, yaml("{metadata: {annotations: {odradek.dev/pod-uid: u}}}"));
    for observed in &started {
        assert_eq!(zones(&corrected, observed), ["a", "x", "b"]);
    }
    // A broker that gets an empty volume has replicas in its zone.
    let mut refilled = corrected;
    refilled.status = Some(yaml("{brokers: [{id: 1, ready: false, volume: data-c-1}]}"));
    assert_eq!(zones(&refilled, &existing), ["a", "x", "b"]);
}

#[test]
fn nodes_are_read_while_a_broker_has_not_started() {
    let (cluster, mut existing) = (cluster("{rack: {}}"), created(&cluster("{rack: {zones: [a, x, b]}}")));
    assert!(brokers::needs_node_zones(&cluster, &existing));
    assert_eq!(zones(&cluster, &existing), ["a", "x", "b"], "no other zone is known");
    existing.node_zones = ["a".into(), "b".into()].into();
    assert_eq!(zones(&cluster, &existing), ["a", "a", "b"]);
    existing.volume_claims.values_mut().for_each(|claim| claim.status = Some(yaml("{phase: Bound}")));
    assert!(!brokers::needs_node_zones(&cluster, &existing));
}

#[test]
fn the_status_names_shared_nodes_missing_requests_and_the_zone_of_an_unschedulable_broker() {
    let cluster = with_pod("{}");
    let status = |nodes: [&str; 2], requests: &str| {
        let mut observed = created(&cluster);
        let container = format!("{{name: kafka, resources: {{requests: {requests}}}}}");
        let pod = |node| yaml(&format!("{{spec: {{nodeName: {node}, containers: [{container}]}}}}"));
        observed.pods = (0..).zip(nodes.map(pod)).collect();
        let waiting = "{status: {conditions: [{type: PodScheduled, status: 'False', message: no nodes}]}}";
        observed.pods.insert(2, yaml(waiting));
        status_of(&cluster, &ReconcileReport { observed, ..ReconcileReport::default() })
    };
    let good = status(["n1", "n2"], "{memory: 1Gi}");
    assert_eq!((condition(&good, "NodeShared"), condition(&good, "EvictionRisk")), (None, None));
    assert_eq!(good.brokers[2].blocked_by.as_deref(), Some("it needs a node in zone c: no nodes"));
    let bad = status(["n1", "n1"], "{cpu: 100m}");
    assert!(condition(&bad, "NodeShared").unwrap().starts_with("True/BrokersShareNode: brokers 0, 1 run on node n1;"));
    assert!(condition(&bad, "EvictionRisk").unwrap().ends_with("set spec.resources.requests.memory"));
}
