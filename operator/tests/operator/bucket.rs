// SPDX-License-Identifier: Apache-2.0
//! Tests of `spec.bucket`: its schema, and its condition and events with a real API server.

use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::events::v1::Event;
use kube::api::ListParams;
use odradek_assembly::config::StoreConfig;
use odradek_convert::validate::refusals;
use odradek_crds::Cluster;
use odradek_harness::checkout;
use odradek_plan::kafka::TieredStorageReport;
use serde_json::{Value, json};

use crate::support::{TestEnvironment, cluster_condition, small_cluster};

pub(crate) async fn a_failing_store_leaves_the_cluster_ready(test: TestEnvironment) {
    let bucket = "  bucket: {url: 's3://records', credentialsSecret: keys}\n";
    test.create::<Cluster>(&(small_cluster("c") + bucket)).await;
    test.reconcile("c").await;
    test.kafka.serve(&test.namespace, "c");
    test.start_fake_pod("c").await;
    let check = async |error: &str, expected: &str| {
        let report = TieredStorageReport {
            is_configured: true,
            is_probed: true,
            store_error: error.into(),
            ..TieredStorageReport::default()
        };
        test.kafka.report_bucket(&test.namespace, "c", report);
        let cluster = test.reconciled("c").await;
        assert_eq!(cluster_condition(&cluster, "BucketReady"), expected);
        let is_stalled = expected == "False/SecretMissing";
        assert_eq!(
            cluster_condition(&cluster, "Ready"),
            if is_stalled { "False/BucketSecretMissing" } else { "True/Reconciled" }
        );
        cluster.status
    };

    check("no credentials", "False/SecretMissing").await;
    test.create::<Secret>("{apiVersion: v1, kind: Secret, metadata: {name: keys}}").await;
    let first = check("AccessDenied (request 1A2B)", "False/StoreError").await;
    assert_eq!(check("AccessDenied (request 3C4D)", "False/StoreError").await, first);
    check("", "True/Available").await;

    let events = test.api::<Event>().list(&ListParams::default()).await.unwrap();
    let warning = events.iter().find(|event| event.reason.as_deref() == Some("StoreError")).unwrap();
    assert_eq!(warning.type_.as_deref(), Some("Warning"));
    assert!(warning.note.as_ref().unwrap().contains("AccessDenied"), "{warning:?}");
}

/// A broker does not start with a value that it rejects, which would block every rollout.
#[test]
fn the_brokers_accept_each_value_that_the_schema_admits() {
    let mut cluster: Value = serde_yaml::from_str(&small_cluster("c")).unwrap();
    let mut is_admitted = |field: &str, value: &str| {
        let mut bucket = json!({"url": "s3://records"});
        bucket[field] = json!(value);
        cluster["spec"]["bucket"] = bucket.clone();
        let is_valid = serde_json::from_value::<StoreConfig>(bucket).is_ok_and(|store| store.validate().is_ok());
        let is_admitted = refusals(&cluster).is_empty();
        assert!(is_valid || !is_admitted, "{field}: {value:?}");
        is_admitted
    };
    let long = "a".repeat(230);
    for (field, valid) in [
        ("url", "s3://a/b/"),
        ("url", "gs://a_b.c"),
        ("endpoint", "https://a:9/b"),
        ("endpoint", "http://[::1]"),
        ("region", "eu-1"),
        ("kmsKeyId", "alias/a"),
        ("proxy", "http://a:9"),
    ] {
        assert!(is_admitted(field, valid), "{valid}");
        for at in 0..=valid.len() {
            let with = |part: &str| [&valid[..at], part, &valid[at..]].concat();
            for part in [".", "/", "/..", "-", "=", ":", "%", "é", long.as_str()] {
                is_admitted(field, &with(part));
            }
            for part in ["user:password@", "?token=a", "\n", "${VARIABLE}"] {
                assert!(!is_admitted(field, &with(part)), "{:?}", with(part));
            }
        }
    }
}

#[test]
fn the_samples_are_valid() {
    let read = |name: &str| std::fs::read_to_string(checkout().join("manifests").join(name)).unwrap();
    let job: Value = serde_yaml::from_str(&read("backup-verify.yaml")).unwrap();
    assert_eq!(json!(serde_json::from_value::<CronJob>(job.clone()).unwrap()), job, "a field is unknown");
    let samples = ["tiered-storage.yaml", "backup.yaml", "restore.yaml"].map(read);
    for document in samples.iter().flat_map(|sample| sample.split("---\n")) {
        assert_eq!(refusals(&serde_yaml::from_str::<Value>(document).unwrap()), [""; 0]);
    }
}
