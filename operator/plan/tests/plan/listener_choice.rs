// SPDX-License-Identifier: Apache-2.0
//! Tests of the listener in the Secret of a User while the listeners of its Cluster change.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube_core::ResourceExt;
use odradek_crds::{Cluster, User, names};
use odradek_plan::cluster::reference::ClusterState;
use odradek_plan::user::client_files::{self, Login, Proof};
use odradek_plan::user::listener_choice::choose;
use odradek_security::sasl::ScramMechanism;

use crate::http_services::{CLEAR, OUTSIDE, SCRAM, running};
use crate::planned::yaml;

/// The Secret of a User with a password after a reconciliation.
fn reconcile(cluster: &Cluster, live: Option<&Secret>) -> Secret {
    let user = User::new("shop", yaml("{clusterRef: {name: c}, authentication: {type: scram-sha-512}}"));
    let ClusterState::Exists(cluster) = ClusterState::of(cluster) else { panic!("the Cluster is being deleted") };
    let proof = Proof::Password("secret", ScramMechanism::Sha512);
    let choice = choose(&user, &proof, &cluster, live);
    let files = client_files::files(&Login { username: "shop", proof }, choice.listener.as_ref());
    let data = files.into_iter().map(|(name, text)| (name.to_owned(), ByteString(text.into_bytes())));
    let mut secret = Secret { data: Some(data.collect()), ..Secret::default() };
    secret.annotations_mut().insert(names::LISTENER_ANNOTATION.into(), choice.record);
    secret
}

#[test]
fn a_user_keeps_its_listener_until_it_is_removed() {
    let first = reconcile(&running(&[SCRAM], ""), None);
    assert_eq!(reconcile(&running(&[CLEAR, SCRAM], ""), Some(&first)), first);
    assert_eq!(reconcile(&running(&[CLEAR], ""), Some(&first)), first, "it must not lose TLS");
    assert_eq!(reconcile(&running(&[CLEAR, OUTSIDE], ""), Some(&first)), reconcile(&running(&[OUTSIDE], ""), None));
}

#[test]
fn an_edit_reaches_the_secret_only_when_the_status_confirms_it() {
    let (before, after) = (running(&[SCRAM], ""), running(&[&SCRAM.replace("tls: true", "tls: false")], ""));
    let first = reconcile(&before, None);
    assert_eq!(reconcile(&Cluster { spec: after.spec.clone(), ..before }, Some(&first)), first);
    assert_eq!(reconcile(&after, Some(&first)), reconcile(&after, None));
}

#[test]
fn a_listener_loses_no_user_while_it_waits_for_its_address() {
    let complete = running(&[OUTSIDE, SCRAM], "");
    let mut waiting = complete.clone();
    waiting.status.as_mut().unwrap().listeners[0].bootstrap_servers.clear();
    let (outside, provisional) = (reconcile(&complete, None), reconcile(&waiting, None));
    assert_eq!(reconcile(&waiting, Some(&outside)), outside);
    assert_eq!(reconcile(&complete, Some(&provisional)), outside);
}

#[test]
fn a_secret_that_waits_for_a_rollout_gets_a_new_ca() {
    let with_cas = |names: &[&str]| {
        let mut cluster = running(&[SCRAM], "");
        cluster.status.as_mut().unwrap().listeners[0].certificates =
            names.iter().map(|name| format!("{name}\n-----END CERTIFICATE-----\n")).collect();
        cluster
    };
    let first = reconcile(&with_cas(&["old"]), None);
    let spec = running(&[&SCRAM.replace("scram-sha-512", "plain")], "").spec;
    let waiting = |names: &[&str]| reconcile(&Cluster { spec: spec.clone(), ..with_cas(names) }, Some(&first));
    assert_eq!(waiting(&["old", "new"]), reconcile(&with_cas(&["old", "new"]), None));
    assert_eq!(waiting(&["unrelated"]), first);
}
