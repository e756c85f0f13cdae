// SPDX-License-Identifier: Apache-2.0
//! Tests of the certificates of Clusters with a real API server and garbage collection.

use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use odradek_crds::Cluster;
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_operator::cluster::certificates::forget;
use odradek_plan::certificates::{Certificate, CertificateRequest, sign};
use odradek_plan::cluster::certificates::{authority_identity, tls_identity};
use serde_json::json;

use crate::scenario::scenario;
use crate::support::{TestEnvironment, cluster_condition, key, small_cluster, start_api_server, until};

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn certificates() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default().with_garbage_collection()).await;
    scenario!(a_certificate_is_renewed_before_it_expires(TestEnvironment::new(&client, "renewed").await));
    scenario!(a_foreign_secret_is_not_taken_over(TestEnvironment::new(&client, "strangers").await));
    scenario!(the_keys_are_deleted_with_the_data(TestEnvironment::new(&client, "deleted").await));
    scenario!(an_invalid_step_of_a_replacement_is_reported(TestEnvironment::new(&client, "invalid").await));
}

/// The end of the validity of a broker's certificate.
fn expiry(secret: &Secret) -> Timestamp {
    let identity = tls_identity(secret).unwrap();
    Certificate::parse_all(&identity.certificate).unwrap()[0].not_after
}

/// Reconciles the Cluster, which reads its Secrets again.
async fn reconcile_now(test: &TestEnvironment) {
    forget(&key(&test.namespace, "c"), &test.context);
    test.reconcile("c").await;
}

async fn a_certificate_is_renewed_before_it_expires(test: TestEnvironment) {
    let secure = small_cluster("c").replace("type: internal", "type: internal, tls: true");
    test.create::<Cluster>(&secure).await;
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "CertificatesValid"), "True/Valid");
    let secrets = test.api::<Secret>();
    let authority = secrets.get("c-cluster-ca").await.unwrap();
    let trusted = secrets.get("c-cluster-ca-cert").await.unwrap().data.unwrap()["ca.crt"].0.clone();
    let listener = &cluster.status.unwrap().listeners[0];
    assert_eq!(listener.certificates, [String::from_utf8(trusted).unwrap()]);

    // A certificate with the same names that expires in nine days.
    let mut old = secrets.get("c-0-tls").await.unwrap();
    let hosts = Certificate::parse_all(&tls_identity(&old).unwrap().certificate).unwrap().remove(0).hosts;
    let day = Duration::from_hours(24);
    let request = CertificateRequest { name: "c-0".into(), hosts, validity: day * 9, renewal: day };
    let identity = sign(&authority_identity(&authority).unwrap(), &request, Timestamp::now()).unwrap();
    old.data = None;
    old.string_data = Some([("tls.crt".to_owned(), identity.certificate), ("tls.key".to_owned(), identity.key)].into());
    let old = secrets.replace("c-0-tls", &PostParams::default(), &old).await.unwrap();
    reconcile_now(&test).await;
    let new = secrets.get("c-0-tls").await.unwrap();
    assert!(expiry(&new).duration_since(expiry(&old)).as_hours() > 300 * 24);
    assert_eq!(secrets.get("c-cluster-ca").await.unwrap().resource_version(), authority.resource_version());
    let metrics = test.context.metrics.render();
    let series = "certificate_expiry_timestamp_seconds{namespace=\"renewed\",cluster=\"c\",certificate=\"brokers\"}";
    assert!(metrics.contains(&format!("{series} {}", expiry(&new).as_second())), "{metrics}");
    let events = test.api::<Event>().list(&ListParams::default()).await.unwrap();
    let renewed = |event: &Event| event.note.as_deref() == Some("updated Secret c-0-tls");
    assert!(events.iter().any(renewed), "{events:?}");
    reconcile_now(&test).await;
    assert_eq!(secrets.get("c-0-tls").await.unwrap().resource_version(), new.resource_version(), "renewed only once");
}

async fn a_foreign_secret_is_not_taken_over(test: TestEnvironment) {
    let mut strangers = Vec::new();
    for name in ["c-cluster-ca", "c-0-tls"] {
        let yaml = format!("{{apiVersion: v1, kind: Secret, metadata: {{name: {name}}}, stringData: {{a: b}}}}");
        strangers.push(test.create::<Secret>(&yaml).await);
    }
    test.create::<Cluster>(&small_cluster("c")).await;
    test.reconcile("c").await;
    let cluster = test.reconciled("c").await;
    for condition in ["Stalled", "CertificatesValid", "ConfigurationApplied"] {
        assert!(cluster_condition(&cluster, condition).ends_with("/NameTaken"), "{condition}");
    }
    let message = &crate::support::condition(&cluster.status.as_ref().unwrap().conditions, "Stalled").message;
    assert!(message.contains("Secret c-cluster-ca exists"), "{message}");
    for stranger in &strangers {
        let live = test.api::<Secret>().get(&stranger.name_any()).await.unwrap();
        assert_eq!(live.resource_version(), stranger.resource_version());
        assert!(test.api::<StatefulSet>().get_opt("c-0").await.unwrap().is_none(), "a broker has no certificate");
        test.api::<Secret>().delete(&stranger.name_any(), &DeleteParams::default()).await.unwrap();
        test.reconcile("c").await;
    }
    let cluster = test.cluster("c").await;
    assert_eq!(cluster_condition(&cluster, "CertificatesValid"), "True/Valid");
    assert!(test.api::<StatefulSet>().get_opt("c-0").await.unwrap().is_some());
}

async fn the_keys_are_deleted_with_the_data(test: TestEnvironment) {
    let exists = async |name: &str| test.api::<Secret>().get_opt(name).await.unwrap().is_some();
    for (policy, is_kept) in [("Retain", true), ("Delete", false)] {
        let yaml = small_cluster("c").replace("  replicas: 1", &format!("  deletionPolicy: {policy}\n  replicas: 1"));
        test.create::<Cluster>(&yaml).await;
        test.reconcile("c").await;
        test.reconcile("c").await;
        assert!(exists("c-cluster-ca").await && exists("c-0-tls").await);
        test.api::<Cluster>().delete("c", &DeleteParams::default()).await.unwrap();
        until("the Secret of the broker is deleted", async || {
            if test.api::<Cluster>().get_opt("c").await.unwrap().is_some() {
                test.reconcile("c").await;
            }
            (!exists("c-0-tls").await).then_some(())
        })
        .await;
        if is_kept {
            assert!(exists("c-cluster-ca").await && exists("c-clients-ca-cert").await);
        } else {
            until("the keys are deleted", async || (!exists("c-cluster-ca").await).then_some(())).await;
        }
    }
}

async fn an_invalid_step_of_a_replacement_is_reported(test: TestEnvironment) {
    test.create::<Cluster>(&small_cluster("c")).await;
    let annotate = Patch::Merge(json!({"metadata": {"annotations": {"odradek.dev/replace-cluster-ca": "now"}}}));
    test.api::<Cluster>().patch("c", &PatchParams::default(), &annotate).await.unwrap();
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "ConfigurationApplied"), "False/InvalidAnnotation");
}
