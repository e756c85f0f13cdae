// SPDX-License-Identifier: Apache-2.0
//! Compares the objects built for `fixtures/<name>.yaml` with `fixtures/<name>.expected.yaml`. A changed pod
//! template restarts all brokers after an update of the operator. `UPDATE_EXPECTED=1 cargo test -p
//! odradek-plan --test plan build_expected` updates the expected files.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use odradek_crds::{Cluster, names};
use odradek_harness::checkout;
use odradek_plan::cluster::build::{self, BrokerObjects, Workload};
use odradek_plan::cluster::operator_settings::OperatorSettings;
use odradek_plan::cluster::validated::ValidatedCluster;
use odradek_plan::cluster::{ObservedCluster, validate, volume};
use serde::Serialize;

fn settings() -> OperatorSettings {
    OperatorSettings {
        repository: "registry.example/odradek-broker".into(),
        console_repository: "localhost/odradek".into(),
        pull_policy: Some("IfNotPresent".into()),
        ..crate::planned::settings()
    }
}

fn validated(cluster: &Cluster, observed: &ObservedCluster) -> ValidatedCluster {
    let valid = validate::validate(cluster, observed, &settings());
    assert!(valid.errors.is_empty(), "the fixture is invalid: {:#?}", valid.errors);
    valid
}

/// The objects of the first broker.
fn built(cluster: &Cluster, observed: &ObservedCluster) -> BrokerObjects {
    let valid = validated(cluster, observed);
    build::broker(&valid, &valid.brokers[0])
}

fn workload(cluster: &Cluster, observed: &ObservedCluster) -> Workload {
    built(cluster, observed).workload.unwrap()
}

/// What exists after the first reconciliation.
fn observed(objects: BrokerObjects) -> ObservedCluster {
    let workload = objects.workload.unwrap();
    ObservedCluster {
        volume_claims: objects.volume_claim.into_iter().map(|claim| (0, claim)).collect(),
        config_maps: [(0, workload.config_map)].into(),
        stateful_sets: [(0, workload.stateful_set)].into(),
        ..ObservedCluster::default()
    }
}

pub(crate) fn documents(objects: &[serde_json::Value]) -> String {
    let documents: Vec<String> = objects.iter().map(odradek_crds::render::definition_yaml).collect();
    format!("# SPDX-License-Identifier: Apache-2.0\n{}", documents.join("---\n"))
}

fn json(object: &impl Serialize) -> serde_json::Value {
    serde_json::to_value(object).unwrap()
}

/// All objects: those of the Cluster, and those of its last broker.
fn yaml(cluster: &Cluster) -> String {
    let valid = validated(cluster, &ObservedCluster::default());
    let shared = build::cluster(&valid);
    let last = build::broker(&valid, valid.brokers.last().unwrap());
    let workload = last.workload.unwrap();
    let mut all = vec![
        json(&shared.service_account),
        json(&shared.role),
        json(&shared.role_binding),
        json(&shared.network_policy),
        json(&build::disruption_budget(&valid, 1)),
    ];
    all.extend(shared.services.iter().map(json));
    all.extend([json(&last.service), json(&last.lease)]);
    all.extend(last.volume_claim.iter().map(json));
    all.extend([json(&workload.config_map), json(&workload.stateful_set)]);
    documents(&all)
}

fn fixture(name: &str) -> Cluster {
    let path = checkout().join("operator/plan/tests/fixtures").join(name);
    serde_yaml::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

#[test]
fn fixtures_build_the_expected_objects() {
    let folder = checkout().join("operator/plan/tests/fixtures");
    let mut inputs: Vec<String> = std::fs::read_dir(&folder)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| name.strip_suffix(".yaml").is_some_and(|stem| !stem.ends_with(".expected")))
        .collect();
    inputs.sort();
    assert!(inputs.len() >= 2, "fixtures are missing");
    for input in inputs {
        assert_expected(input.trim_end_matches(".yaml"), &yaml(&fixture(&input)));
    }
}

pub(crate) fn assert_expected(name: &str, actual: &str) {
    let path = checkout().join(format!("operator/plan/tests/fixtures/{name}.expected.yaml"));
    if std::env::var_os("UPDATE_EXPECTED").is_some() {
        std::fs::write(&path, actual).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(actual == expected, "{name} differs from {}:\n{actual}", path.display());
}

/// Update this file only for a version that has not been released: a changed pod template restarts the brokers of all
/// Clusters when the operator is updated. A change for a later version depends on `valid.version`.
#[test]
fn the_pod_template_of_a_version_never_changes() {
    let cluster = fixture("full.yaml");
    let version = cluster.spec.version.clone().unwrap();
    let template_of = |operator: &str| {
        let settings = OperatorSettings { version: operator.into(), ..settings() };
        let valid = validate::validate(&cluster, &ObservedCluster::default(), &settings);
        assert_eq!(valid.errors, []);
        let workload = build::broker(&valid, &valid.brokers[0]).workload.unwrap();
        let template = workload.stateful_set.spec.unwrap().template;
        documents(&[json(&workload.config_map.data), json(&template)])
    };
    let actual = template_of(&version);
    let minor: u64 = env!("CARGO_PKG_VERSION_MINOR").parse().unwrap();
    let next = format!("{}.{}.0", env!("CARGO_PKG_VERSION_MAJOR"), minor + 1);
    assert_eq!(template_of(&next), actual, "an update of the operator restarts brokers");
    let name = format!("tests/fixtures/pod-template-{version}.golden");
    let path = checkout().join("operator/plan").join(name);
    if std::env::var_os("UPDATE_EXPECTED").is_some() {
        std::fs::write(&path, &actual).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(actual == expected, "all brokers would restart; the template differs from {}:\n{actual}", path.display());
}

#[test]
fn another_operator_does_not_restart_brokers() {
    let cluster = fixture("small.yaml");
    let first = built(&cluster, &ObservedCluster::default());
    let before = first.workload.clone().unwrap().stateful_set;
    let existing = observed(first);
    let moved = OperatorSettings {
        repository: "elsewhere/odradek-broker".into(),
        pull_policy: Some("Always".into()),
        namespace: "elsewhere".into(),
        ..settings()
    };
    let stateful_set = |cluster: &Cluster, observed: &ObservedCluster| {
        let valid = validate::validate(cluster, observed, &moved);
        build::broker(&valid, &valid.brokers[0]).workload.unwrap().stateful_set
    };
    assert_eq!(stateful_set(&cluster, &existing), before);

    // Setting and removing spec.image changes the image.
    let mut with_image = cluster.clone();
    with_image.spec.image = Some("mine/broker:1".into());
    let existing = ObservedCluster { stateful_sets: [(0, stateful_set(&with_image, &existing))].into(), ..existing };
    let after = stateful_set(&cluster, &existing).spec.unwrap().template.spec.unwrap();
    assert!(after.containers[0].image.as_ref().unwrap().starts_with("elsewhere/odradek-broker:"));
}

#[test]
fn an_image_that_was_set_by_hand_is_put_back() {
    let cluster = fixture("small.yaml");
    let mut existing = observed(built(&cluster, &ObservedCluster::default()));
    let before = existing.stateful_sets[&0].clone();
    let spec = existing.stateful_sets.get_mut(&0).unwrap().spec.as_mut().unwrap();
    let container = &mut spec.template.spec.as_mut().unwrap().containers[0];
    (container.image, container.image_pull_policy) = (Some("other:1".into()), Some("Never".into()));
    assert_eq!(workload(&cluster, &existing).stateful_set, before);
}

#[test]
fn another_broker_changes_no_existing_one() {
    let mut cluster = fixture("full.yaml");
    let first = built(&cluster, &ObservedCluster::default());
    let before = first.workload.clone().unwrap();
    cluster.spec.replicas += 2;
    assert_eq!(workload(&cluster, &observed(first)), before);
}

#[test]
fn brokers_that_are_taken_over_keep_the_secret_that_they_share() {
    let mut cluster = fixture("small.yaml");
    let existing = observed(built(&cluster, &ObservedCluster::default()));
    let before = existing.stateful_sets[&0].clone();
    // As after a restore: another uid, and no status.
    cluster.metadata.uid = Some("00000000-0000-4000-8000-000000000001".into());
    let after = workload(&cluster, &existing).stateful_set;
    assert_eq!(build::secret_of(&after), build::secret_of(&before));
    assert_eq!(after.spec, before.spec, "the broker would restart");
    assert_ne!(after.metadata.owner_references, before.metadata.owner_references);
}

#[test]
fn a_refused_field_keeps_its_present_value_and_all_others_are_applied() {
    let mut cluster = fixture("small.yaml");
    cluster.spec.config.insert("num.partitions".into(), serde_json::json!(3));
    let existing = observed(built(&cluster, &ObservedCluster::default()));
    cluster.spec.config.insert("num.partitions".into(), serde_json::json!([]));
    cluster.spec.version = Some("9.9.9".into());
    cluster.spec.listeners[0].port = 9999;
    let valid = validate::validate(&cluster, &existing, &settings());
    let reasons: Vec<_> = valid.errors.iter().map(|error| error.reason).collect();
    assert_eq!(reasons, ["UnknownVersion", "InvalidConfig"]);
    let after = build::broker(&valid, &valid.brokers[0]).workload.unwrap();
    let file = &after.config_map.data.unwrap()["broker.yaml"];
    assert!(file.contains("num.partitions: '3'") || file.contains("num.partitions: \"3\""), "{file}");
    assert!(file.contains("0.0.0.0:9999"), "{file}");
    let image = after.stateful_set.spec.unwrap().template.spec.unwrap().containers[0].image.clone().unwrap();
    assert!(image.ends_with(":0.1.0"), "{image}");
    // Without brokers there is no present value.
    let valid = validate::validate(&cluster, &ObservedCluster::default(), &settings());
    assert!(build::broker(&valid, &valid.brokers[0]).workload.is_none());
}

#[test]
fn a_manually_resized_claim_keeps_its_size() {
    let cluster = fixture("small.yaml");
    let mut existing = observed(built(&cluster, &ObservedCluster::default()));
    let claim = existing.volume_claims.get_mut(&0).unwrap();
    let requests = claim.spec.as_mut().unwrap().resources.as_mut().unwrap().requests.as_mut().unwrap();
    requests.get_mut("storage").unwrap().0 = "20Gi".into();
    let claim = built(&cluster, &existing).volume_claim.unwrap();
    assert_eq!(claim.spec.unwrap().resources.unwrap().requests.unwrap()["storage"].0, "20Gi");
}

#[test]
fn a_restored_claim_is_not_the_clusters_own_and_keeps_its_spec() {
    let mut cluster = fixture("small.yaml");
    let mut existing = observed(built(&cluster, &ObservedCluster::default()));
    existing.volume_claims.get_mut(&0).unwrap().metadata.uid = Some("original".into());
    let mut claim = built(&cluster, &existing).volume_claim.unwrap();
    claim.metadata.uid = Some("original".into());
    assert!(volume::is_created_by(&cluster, &claim));
    let mut successor = cluster.clone();
    successor.metadata.uid = Some("00000000-0000-4000-8000-000000000001".into());
    assert!(!volume::is_created_by(&successor, &claim));

    claim.metadata.uid = Some("copy".into());
    assert!(!volume::is_created_by(&cluster, &claim));
    existing.volume_claims.insert(0, claim.clone());
    cluster.spec.storage.volumes[0].size = Some("1Ti".into());
    cluster.spec.storage.volumes[0].class = Some("other".into());
    let mut written = built(&cluster, &existing).volume_claim.unwrap();
    written.metadata.uid = Some("copy".into());
    assert!(!volume::is_created_by(&cluster, &written));
    assert_eq!(written.spec, claim.spec);
}

#[test]
fn a_claim_has_no_label_that_makes_gitops_tools_prune_it() {
    let claim = built(&fixture("small.yaml"), &ObservedCluster::default()).volume_claim.unwrap();
    assert!(!claim.metadata.labels.unwrap().contains_key("app.kubernetes.io/instance"));
}

#[test]
fn the_cluster_id_survives_the_loss_of_volume_and_status() {
    let cluster = fixture("small.yaml");
    let mut existing = observed(built(&cluster, &ObservedCluster::default()));
    existing.volume_claims.clear();
    let annotations = existing.stateful_sets.get_mut(&0).unwrap().metadata.annotations.as_mut().unwrap();
    annotations.insert(names::CLUSTER_ID_ANNOTATION.into(), "reused".into());
    let valid = validated(&cluster, &existing);
    assert_eq!(valid.cluster_id, "reused");
    assert_eq!(valid.brokers[0].volume_fault.as_ref().unwrap().reason, "VolumeMissing");
    let stateful_set = workload(&cluster, &existing).stateful_set;
    assert_eq!(stateful_set.spec.unwrap().replicas, Some(0), "a broker would be started");
}

#[test]
fn the_cluster_id_of_a_terminating_volume_is_not_reused() {
    let cluster = fixture("small.yaml");
    let own = validated(&cluster, &ObservedCluster::default()).cluster_id;
    let mut claim = built(&cluster, &ObservedCluster::default()).volume_claim.unwrap();
    let annotations = claim.metadata.annotations.as_mut().unwrap();
    annotations.insert(names::CLUSTER_ID_ANNOTATION.into(), "earlier".into());
    let with = |claim| ObservedCluster { volume_claims: [(0, claim)].into(), ..ObservedCluster::default() };
    assert_eq!(validated(&cluster, &with(claim.clone())).cluster_id, "earlier");
    claim.metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
    let valid = validated(&cluster, &with(claim));
    assert_eq!(valid.cluster_id, own);
    assert_eq!(valid.brokers[0].volume_fault.as_ref().unwrap().reason, "WaitingForDeletion");
}

#[test]
fn changed_settings_and_requested_restarts_change_only_the_pod_template() {
    let cluster = fixture("small.yaml");
    let before = built(&cluster, &ObservedCluster::default());
    let mut changed = cluster.clone();
    changed.spec.config.insert("num.partitions".into(), serde_json::json!(3));
    let mut restarted = cluster.clone();
    restarted.metadata.annotations = Some([(names::RESTART_ANNOTATION.to_owned(), "today".to_owned())].into());
    for cluster in [changed, restarted] {
        let after = built(&cluster, &ObservedCluster::default());
        assert_eq!((&before.service, &before.volume_claim), (&after.service, &after.volume_claim));
        let hashes = [&before, &after]
            .map(|objects| build::spec_hash(&objects.workload.as_ref().unwrap().stateful_set).map(str::to_owned));
        assert_ne!(hashes[0], hashes[1]);
    }
}

#[test]
fn the_removal_of_a_request_restarts_no_broker() {
    let mut cluster = fixture("small.yaml");
    cluster.metadata.annotations = Some([(names::RESTART_ANNOTATION.to_owned(), "today".to_owned())].into());
    let existing = observed(built(&cluster, &ObservedCluster::default()));
    let before = existing.stateful_sets[&0].clone();
    cluster.metadata.annotations = None;
    assert_eq!(workload(&cluster, &existing).stateful_set.spec, before.spec);
}

#[test]
fn a_reverted_request_restarts_no_broker_again() {
    let requesting = |value: &str| {
        let mut cluster = fixture("small.yaml");
        cluster.metadata.annotations = Some([(names::RESTART_ANNOTATION.to_owned(), value.to_owned())].into());
        cluster
    };
    let mut existing = observed(built(&requesting("1"), &ObservedCluster::default()));
    let restarted = workload(&requesting("2"), &existing).stateful_set;
    assert_ne!(restarted.spec, existing.stateful_sets[&0].spec);
    // The rollout reaches another broker first.
    for id in [1, 0] {
        existing.stateful_sets.insert(id, restarted.clone());
        assert_eq!(workload(&requesting("1"), &existing).stateful_set, restarted);
    }
}

#[test]
fn dynamic_settings_and_log_levels_restart_no_broker() {
    let mut cluster = fixture("small.yaml");
    let existing = observed(built(&cluster, &ObservedCluster::default()));
    cluster.spec.config.insert("log.retention.hours".into(), serde_json::json!(3));
    cluster.spec.logging = serde_yaml::from_str("level: debug").unwrap();
    let after = workload(&cluster, &existing);
    assert_eq!(after.stateful_set, existing.stateful_sets[&0]);
    assert_eq!(after.config_map.data.unwrap()["log-level"], "debug");
}

#[test]
fn empty_resources_replace_the_default_requests() {
    let resources =
        |built: &Workload| json(&built.stateful_set)["spec"]["template"]["spec"]["containers"][0]["resources"].clone();
    let mut cluster = fixture("small.yaml");
    let existing = observed(built(&cluster, &ObservedCluster::default()));
    assert_eq!(resources(&workload(&cluster, &existing))["requests"]["memory"], "256Mi");

    cluster.spec.resources = serde_json::from_str("{}").unwrap();
    assert_eq!(resources(&workload(&cluster, &existing)), serde_json::json!({}));
}
