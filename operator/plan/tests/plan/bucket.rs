// SPDX-License-Identifier: Apache-2.0
//! The objects of a Cluster with `spec.bucket`.

use odradek_assembly::config::{Config, TieredStorage};
use odradek_crds::names::{BUCKET_ANNOTATION, CLUSTER_ID_ANNOTATION, CLUSTER_LABEL};
use odradek_model::UPLOADS_PAUSED;
use odradek_plan::cluster::pod_layout::file_of;
use odradek_plan::cluster::{ObservedCluster, build};
use odradek_plan::kafka::ClusterView;
use serde_json::{Value, json};

use crate::planned::{cluster, created, validated};

const BUCKET: &str = "{bucket: {url: 's3://records/kafka'}}";

/// The store in the first broker's configuration file, as the broker reads it.
fn store(observed: &ObservedCluster) -> Value {
    let config = Config::parse(file_of(&observed.config_maps[&0]).unwrap()).unwrap();
    let Some(TieredStorage::Configured(store)) = &config.tiered_storage else { return Value::Null };
    json!(store)
}

#[test]
fn the_broker_finds_its_credentials_and_its_ca_in_optional_mounts() {
    assert_eq!(store(&created(&cluster("{}"))), Value::Null);
    assert_eq!(store(&created(&cluster(BUCKET))), json!({"url": "s3://records/kafka"}));

    let observed = created(&cluster(
        "{bucket: {url: 's3://records', endpoint: 'https://minio:9000', region: eu, credentialsSecret: keys,
                          caSecret: company, proxy: 'http://proxy:3128'}}",
    ));
    let pod = observed.stateful_sets[&0].spec.clone().unwrap().template.spec.unwrap();
    let mount_path = |secret: Value| {
        let volume = pod.volumes.iter().flatten().find(|volume| json!(volume.secret) == secret).unwrap();
        let mount = pod.containers[0].volume_mounts.iter().flatten().find(|mount| mount.name == volume.name).unwrap();
        // The kubelet would never update a mount with a sub-path.
        assert!(mount.read_only == Some(true) && mount.sub_path.is_none());
        mount.mount_path.clone()
    };
    let credentials = mount_path(json!({"secretName": "keys", "optional": true}));
    let ca =
        mount_path(json!({"secretName": "company", "optional": true, "items": [{"key": "ca.crt", "path": "ca.crt"}]}));
    let expected = json!({
        "url": "s3://records", "endpoint": "https://minio:9000", "region": "eu", "proxy": "http://proxy:3128",
        "credentialsDirectory": credentials, "caFile": format!("{ca}/ca.crt"),
    });
    assert_eq!(store(&observed), expected);
}

#[test]
fn additions_to_the_service_account_do_not_replace_the_operators_metadata() {
    let metadata =
        json!({"labels": {CLUSTER_LABEL: "other"}, "annotations": {"role": "a", CLUSTER_ID_ANNOTATION: "other"}});
    let spec = json!({"template": {"serviceAccount": {"metadata": metadata}}}).to_string();
    let objects = |spec: &str| build::cluster(&validated(&cluster(spec), &ObservedCluster::default()));
    let mut expected = objects("{}");
    expected.service_account.metadata.annotations.get_or_insert_default().insert("role".into(), "a".into());
    assert_eq!(objects(&spec), expected);
}

#[test]
fn another_role_restarts_only_brokers_that_use_workload_identity() {
    for (bucket, restarts) in [
        (Value::Null, false),
        (json!({"url": "s3://records", "credentialsSecret": "keys"}), false),
        (json!({"url": "s3://records"}), true),
    ] {
        let [before, after] = ["a", "b"].map(|role| {
            let template = json!({"serviceAccount": {"metadata": {"annotations": {"role": role}}}});
            created(&cluster(&json!({"bucket": bucket, "template": template}).to_string())).stateful_sets
        });
        assert_eq!(before != after, restarts, "{bucket}");
    }
}

#[test]
fn a_new_cluster_on_the_same_volumes_needs_the_same_bucket() {
    assert_eq!(validated(&cluster(BUCKET), &created(&cluster("{}"))).errors, []);
    let mut observed = created(&cluster(BUCKET));
    assert_eq!(validated(&cluster(&BUCKET.replace("kafka", "kafka/")), &observed).errors, []);
    let other = BUCKET.replace("kafka", "other");
    assert_eq!(validated(&cluster(&other), &observed).errors, [], "no broker has ever started");
    for claim in observed.volume_claims.values_mut() {
        claim.spec.get_or_insert_default().volume_name = Some("volume".into());
    }
    let unused = validated(&cluster(&other), &ObservedCluster { is_bucket_unused: true, ..observed.clone() });
    assert_eq!((unused.errors.clone(), unused.brokers[0].bucket.as_deref()), (vec![], Some("s3://records/other")));
    let pause = [(UPLOADS_PAUSED.to_owned(), Some("true".to_owned()))].into();
    assert_eq!(unused.settings.changes(&ClusterView::default()), pause, "the StatefulSets have the former URL");
    assert_eq!(
        validated(&cluster(&other), &created(&cluster(&other))).settings.changes(&ClusterView::default()).len(),
        0
    );
    for spec in ["{}", other.as_str()] {
        let valid = validated(&cluster(spec), &observed);
        assert_eq!((valid.errors[0].reason, valid.may_create), ("BucketChanged", false));
        assert!(valid.errors[0].message.contains("records in s3://records/kafka;"), "{:?}", valid.errors);
        let objects = build::broker(&valid, &valid.brokers[0]);
        assert_eq!(objects.workload, None);
        assert_eq!(
            objects.volume_claim.unwrap().metadata.annotations.unwrap()[BUCKET_ANNOTATION],
            "s3://records/kafka"
        );
    }
    for claim in observed.volume_claims.values_mut() {
        claim.metadata.annotations.get_or_insert_default().remove(BUCKET_ANNOTATION);
    }
    assert_eq!(validated(&cluster(&other), &observed).errors, []);
}

#[test]
fn a_setting_cannot_switch_tiered_storage_on() {
    let valid = validated(&cluster("{config: {remote.log.storage.system.enable: true}}"), &ObservedCluster::default());
    assert!(valid.errors[0].message.contains("set by spec.bucket"), "{:?}", valid.errors);
}
