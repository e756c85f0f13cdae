// SPDX-License-Identifier: Apache-2.0
//! `spec.restProxy` with a real API server. The test of the schema registry runs this scenario, with its Cluster and console.

use odradek_plan::cluster::http_service::ServiceKind::RestProxy;
use serde_json::json;

use crate::http_services::{assert_converged, assert_pod_can_start, edit, file, kinds, make_available, reconcile_user};
use crate::support::TestEnvironment;

const NAME: &str = "c-rest-proxy";
const PEERS: &str = "c-rest-proxy-peers";
/// Stands for any other User.
const USER: &str = "c-console";

pub(crate) async fn a_proxy_comes_and_goes_with_its_field(test: &TestEnvironment) {
    assert_eq!(edit(test, RestProxy, json!({"restProxy": {}})).await.unwrap(), "False/WaitingForUser");
    reconcile_user(test, NAME).await;
    assert_eq!(edit(test, RestProxy, json!({})).await.unwrap(), "False/Starting");
    assert_eq!(kinds(test, NAME).await, "Service ServiceAccount NetworkPolicy PodDisruptionBudget User Deployment");
    assert_eq!(kinds(test, PEERS).await, "Service");
    assert_pod_can_start(test, NAME).await;
    make_available(test, NAME).await;
    assert_eq!(edit(test, RestProxy, json!({})).await.unwrap(), "True/Available");
    assert_user_has_files(test, true).await;
    assert_converged(test).await;

    assert_eq!(edit(test, RestProxy, json!({"restProxy": null})).await, None);
    assert_eq!([kinds(test, NAME).await, kinds(test, PEERS).await], ["", ""]);
    assert_eq!(file(test, "c-rest-proxy-server-tls", "tls.crt").await, None);
    assert_user_has_files(test, false).await;
}

async fn assert_user_has_files(test: &TestEnvironment, expected: bool) {
    reconcile_user(test, USER).await;
    for key in ["rest-proxy-url", "rest-proxy-ca.crt", "curl.conf"] {
        assert_eq!(file(test, USER, key).await.is_some(), expected, "{key}");
    }
}
