// SPDX-License-Identifier: Apache-2.0
//! Tests which restarts can wait for a maintenance window, and what Users learn while the brokers lag behind the spec.

use k8s_openapi::api::core::v1::Pod;
use odradek_crds::{Cluster, User, names};
use odradek_plan::cluster::reference::{ClusterState, ReferencedCluster};
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::cluster::{ObservedCluster, build, rollout};
use odradek_plan::user::validate::check_name;
use serde_json::json;

use crate::planned::{cluster, created, status_of, validated, yaml};

/// The fields of a spec, before and after a change that can wait.
const DEFERRABLE: [(&str, &str); 8] = [
    ("", "image: 'registry.example/broker:1'"),
    ("", "resources: {limits: {memory: 1Gi}}"),
    ("", "config: {num.partitions: 3, group.initial.rebalance.delay.ms: 0}"),
    ("", "hostSpread: Required"),
    ("", "template: {pod: {metadata: {labels: {team: a}, annotations: {team: a}}, imagePullSecrets: [{name: a}]}}"),
    ("", "template: {pod: {nodeSelector: {pool: a}, tolerations: [{key: a}], priorityClassName: high}}"),
    ("", "template: {pod: {volumes: [{name: a, emptyDir: {}}], sidecars: [{name: a, image: a}]}}"),
    ("bucket: {url: 's3://a'}", "bucket: {url: 's3://a'}, resources: {}"),
];

/// The same for changes that other resources, clients or the backup depend on.
const URGENT: [(&str, &str); 17] = [
    ("", "authorization: {type: simple}"),
    ("authorization: {type: simple, superUsers: [a]}", "authorization: {type: simple, superUsers: [b]}"),
    ("", "config: {allow.everyone.if.no.acl.found: true}"),
    ("", "config: {default.replication.factor: 3}"),
    ("", "config: {group.consumer.max.session.timeout.ms: 90000}"),
    ("", "listeners: [{name: plain, port: 9092, type: internal, authentication: {type: scram-sha-512}}]"),
    ("", "listeners: [{name: plain, port: 9092, type: internal}, {name: other, port: 9093, type: internal}]"),
    ("", "listeners: [{name: plain, port: 9092, type: loadbalancer}]"),
    (
        "listeners: [{name: a, port: 9093, type: internal, tls: true}]",
        "listeners: [{name: a, port: 9093, type: internal, tls: true,
                      configuration: {brokerCertChainAndKey: {secretName: a}}}]",
    ),
    ("", "bucket: {url: 's3://a'}"),
    ("bucket: {url: 's3://a'}", "bucket: {url: 's3://a'}, backup: {}"),
    ("bucket: {url: 's3://a'}", "bucket: {url: 's3://a', endpoint: 'https://store.example'}"),
    ("bucket: {url: 's3://a', credentialsSecret: a}", "bucket: {url: 's3://a', credentialsSecret: b}"),
    ("bucket: {url: 's3://a', caSecret: a}", "bucket: {url: 's3://a', caSecret: b}"),
    (
        "bucket: {url: 's3://a'}",
        "bucket: {url: 's3://a'}, template: {serviceAccount: {metadata: {annotations: {role: a}}}}",
    ),
    ("", "template: {pod: {env: [{name: AWS_PROFILE, value: a}]}}"),
    ("", "template: {pod: {volumes: [{name: a, secret: {secretName: a}}], volumeMounts: [{name: a, mountPath: /a}]}}"),
];

/// A Cluster with these fields. Its window is closed at the default time of [`ObservedCluster`], which is midnight.
fn with_window(fields: &str) -> Cluster {
    cluster(&format!("{{maintenance: {{windows: [{{start: '02:00', end: '04:00'}}]}}, {fields}}}"))
}

/// How far the rollout has come with a broker.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Step {
    ConfigMap,
    StatefulSet,
    Pod,
}

/// Gives a broker the objects of this spec, up to the `last` one.
fn update(cluster: &Cluster, observed: &mut ObservedCluster, id: i32, last: Step) {
    let valid = validated(cluster, observed);
    assert_eq!(valid.errors, []);
    let workload = build::broker(&valid, &valid.brokers[id as usize]).workload.unwrap();
    if last == Step::Pod {
        let template = workload.stateful_set.spec.clone().unwrap().template;
        observed.pods.insert(id, Pod { metadata: template.metadata.unwrap(), spec: template.spec, status: None });
    }
    if last >= Step::StatefulSet {
        observed.stateful_sets.insert(id, workload.stateful_set);
    }
    observed.config_maps.insert(id, workload.config_map);
}

fn running(cluster: &Cluster) -> ObservedCluster {
    let mut observed = created(cluster);
    (0..3).for_each(|id| update(cluster, &mut observed, id, Step::Pod));
    // Lets a later spec remove the bucket.
    observed.volume_claims.values_mut().for_each(|claim| {
        claim.metadata.annotations.get_or_insert_default().remove(names::BUCKET_ANNOTATION);
    });
    observed
}

/// Stores the status, as a reconciliation does.
fn publish(cluster: &mut Cluster, observed: &ObservedCluster) {
    cluster.status = Some(status_of(cluster, &ReconcileReport { observed: observed.clone(), ..Default::default() }));
}

fn can_wait(cluster: &Cluster, observed: &ObservedCluster) -> Vec<i32> {
    Vec::from_iter(rollout::brokers_that_can_wait(&validated(cluster, observed), observed))
}

fn in_both_directions<const N: usize>(
    changes: [(&'static str, &'static str); N],
) -> impl Iterator<Item = (&'static str, &'static str)> {
    changes.into_iter().flat_map(|(before, after)| [(before, after), (after, before)])
}

#[test]
fn a_harmless_change_waits_even_if_one_broker_already_has_it() {
    for (before, after) in in_both_directions(DEFERRABLE) {
        let (mut observed, cluster) = (running(&with_window(before)), with_window(after));
        let former = observed.pods[&0].clone();
        update(&cluster, &mut observed, 0, Step::Pod);
        assert_ne!(observed.pods[&0], former, "{after} needs no restart");
        assert_eq!(can_wait(&cluster, &observed), [0, 1, 2], "{before} -> {after}");
    }
}

#[test]
fn any_other_change_and_its_revert_reach_all_objects_of_each_broker_without_a_window() {
    for (before, after) in in_both_directions(URGENT) {
        let (former, cluster) = (with_window(before), with_window(after));
        let mut observed = running(&former);
        assert!(can_wait(&cluster, &observed).is_empty(), "{before} -> {after}");
        update(&cluster, &mut observed, 0, Step::Pod);
        update(&cluster, &mut observed, 1, Step::StatefulSet);
        assert_eq!(can_wait(&cluster, &observed), [0], "{before} -> {after}");
        assert_eq!(can_wait(&former, &observed), [2], "the revert of {before} -> {after}");

        let file = observed.config_maps[&2].clone();
        update(&cluster, &mut observed, 2, Step::ConfigMap);
        let has_same_file = observed.config_maps[&2].data == file.data;
        assert_eq!(can_wait(&former, &observed) == [2], has_same_file, "the revert of {before} -> {after}");
    }
}

#[test]
fn a_finished_restore_does_not_make_a_harmless_change_urgent() {
    let bucket = "bucket: {url: 's3://a'}, backup: {restore: Automatic}, restoreFrom: {url: 's3://b'}";
    let mut observed = running(&with_window(bucket));
    assert!(build::restore_of(&observed.stateful_sets[&0]).is_some());
    let other_source = with_window(&bucket.replace("s3://b", "s3://c"));
    assert!(can_wait(&other_source, &observed).is_empty());

    let mut cluster = with_window(&format!("{bucket}, resources: {{}}"));
    cluster.status = yaml("{featureLevel: 1}");
    assert_eq!(can_wait(&cluster, &observed), [0, 1, 2]);
    update(&cluster, &mut observed, 0, Step::Pod);
    assert_eq!(build::restore_of(&observed.stateful_sets[&0]).unwrap().request, None);
    assert_eq!(can_wait(&cluster, &observed), [0, 1, 2]);
}

#[test]
fn a_request_restarts_each_broker_once_without_a_window() {
    let mut cluster = with_window("");
    let mut observed = running(&cluster);
    assert_eq!(can_wait(&cluster, &observed), [0, 1, 2]);
    cluster.metadata.annotations = Some([(names::RESTART_ANNOTATION.into(), "1".into())].into());
    assert!(can_wait(&cluster, &observed).is_empty());
    update(&cluster, &mut observed, 0, Step::Pod);
    update(&cluster, &mut observed, 1, Step::StatefulSet);
    // A GitOps tool has removed the annotation.
    cluster.metadata.annotations = None;
    assert_eq!(can_wait(&cluster, &observed), [0]);
}

fn assign_address(observed: &mut ObservedCluster, id: i32, ip: &str) {
    let service = json!({"status": {"loadBalancer": {"ingress": [{"ip": ip}]}}});
    observed.services.insert(names::external_service("c", "plain", id), serde_json::from_value(service).unwrap());
}

#[test]
fn each_address_of_a_load_balancer_reaches_the_broker_at_once_and_is_not_offered_earlier() {
    let mut observed = running(&with_window(""));
    let mut cluster = with_window("listeners: [{name: plain, port: 9092, type: loadbalancer}]");
    (0..3).for_each(|id| assign_address(&mut observed, id, &format!("192.0.2.{id}")));
    for id in 0..3 {
        assert_eq!(can_wait(&cluster, &observed), (0..id).collect::<Vec<_>>());
        publish(&mut cluster, &observed);
        let blocked_by = cluster.status.as_ref().unwrap().listeners[0].blocked_by.clone();
        assert!(blocked_by.is_some(), "broker {id} advertises its internal address");
        update(&cluster, &mut observed, id, Step::Pod);
    }
    assert_eq!(can_wait(&cluster, &observed), [0, 1, 2]);
    assign_address(&mut observed, 1, "192.0.2.99");
    assert_eq!(can_wait(&cluster, &observed), [0, 2]);
}

/// A rollout can be paused or blocked after any step.
#[test]
fn users_follow_the_authorization_of_the_brokers_after_each_step_of_a_rollout() {
    let specs = ["", "authorization: {type: simple}", "authorization: {type: simple, superUsers: [admin]}"];
    let user: User = yaml(
        "{metadata: {name: admin, namespace: shop}, spec: {clusterRef: {name: c}, authentication: {type: scram-sha-512}}}",
    );
    for (before, after) in specs.into_iter().flat_map(|before| specs.map(|after| (before, after))) {
        let mut cluster = with_window(before);
        let mut observed = running(&cluster);
        publish(&mut cluster, &observed);
        cluster.spec = with_window(after).spec;
        let check = |cluster: &Cluster, is_complete: bool| {
            let state = ClusterState::of(cluster);
            let is_super_user = after.contains("admin") || (before.contains("admin") && !is_complete);
            assert_eq!(check_name(&user, &[], &state).is_err(), is_super_user, "{before} -> {after}");
            let is_mixed = before.is_empty() != after.is_empty() && !is_complete;
            let awaits = matches!(state, ClusterState::Exists(ReferencedCluster { awaits_authorization: true, .. }));
            assert_eq!(awaits, is_mixed, "{before} -> {after}");
        };
        check(&cluster, false);
        for id in 0..3 {
            for step in [Step::ConfigMap, Step::StatefulSet, Step::Pod] {
                update(&cluster, &mut observed, id, step);
                // A GitOps tool or a restore may have removed the status.
                cluster.status = None;
                publish(&mut cluster, &observed);
                check(&cluster, (id, step) == (2, Step::Pod));
            }
        }
    }
}
