// SPDX-License-Identifier: Apache-2.0
//! The private listener once clients of other listeners need accounts: it answers the operator, which it knows by its
//! public key, and brokers.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_harness::TIMEOUT;
use odradek_model::BrokerId;
use odradek_net::listener::ListenerSecurity;
use odradek_net::tls::{TlsFiles, TlsServer};
use odradek_peers::PeerLane;
use odradek_wire::Request;
use odradek_wire::client::tls::TlsClient;
use odradek_wire::client::{ClientError, ClientOptions, Connection};
use odradek_wire::messages::{DeleteTopicsRequest, MetadataRequest};
use odradek_wire::private::ClusterStatusRequest;
use rcgen::KeyPair;

use crate::support::certificates::Authority;
use crate::support::test_brokers::{SECRET, TestBroker, connect, identity, peers_with};

fn public_key(files: &TlsFiles) -> String {
    KeyPair::from_pem(std::str::from_utf8(&files.key).unwrap()).unwrap().public_key_pem()
}

async fn connect_as(files: &TlsFiles, broker: &TestBroker) -> Result<Connection, ClientError> {
    let tls = TlsClient::new(files, false).unwrap();
    Connection::connect_encrypted(&broker.private.to_string(), &tls, ClientOptions::default()).await
}

async fn ask(connected: Result<Connection, ClientError>, request: impl Request) -> Result<(), ClientError> {
    connected?.call(request).await.map(drop)
}

/// Asks as another broker, which proves the cluster secret.
async fn ask_as_broker(broker: &TestBroker, files: Option<&TlsFiles>) {
    let tls = files.map(|files| Arc::new(TlsClient::new(files, false).unwrap()));
    let (peers, _losses) = peers_with(identity(1, "test", SECRET), tls);
    peers.set_addresses(BTreeMap::from([broker.entry()]));
    peers.call(BrokerId(2), PeerLane::Control, &MetadataRequest::default(), TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_is_known_by_its_key_and_not_by_its_name() {
    let authority = Authority::new();
    let tls = Arc::new(TlsServer::private(&authority.files("two")).unwrap());
    let security =
        ListenerSecurity { tls: Some(Arc::clone(&tls)), requires_cluster_secret: true, ..ListenerSecurity::default() };
    let broker = TestBroker::start_with(2, security).await;
    let [old, new, forged] = ["odradek-operator"; 3].map(|name| authority.files(name));
    let accepted = async || {
        let mut accepted = Vec::new();
        for files in [&old, &new, &forged] {
            accepted.push(ask(connect_as(files, &broker).await, MetadataRequest::default()).await.is_ok());
        }
        accepted
    };
    assert_eq!(accepted().await, [false, false, false], "no key is known yet");
    tls.set_operator_keys(public_key(&old).as_bytes()).unwrap();
    assert_eq!(accepted().await, [true, false, false]);

    // The operator changes to another key, while the broker runs.
    let mut open = connect_as(&old, &broker).await.unwrap();
    tls.set_operator_keys([public_key(&old), public_key(&new)].concat().as_bytes()).unwrap();
    assert_eq!(accepted().await, [true, true, false]);
    tls.set_operator_keys(public_key(&new).as_bytes()).unwrap();
    assert_eq!(accepted().await, [false, true, false]);
    open.call(MetadataRequest::default()).await.expect("open connections continue");
    for invalid in [&b"no key"[..], &old.certificate] {
        assert!(tls.set_operator_keys(invalid).is_err());
    }
    assert_eq!(accepted().await, [false, true, false], "the keys stay after an error");
    ask_as_broker(&broker, Some(&authority.files("one"))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_tls_only_brokers_get_responses() {
    let security = ListenerSecurity { requires_cluster_secret: true, ..ListenerSecurity::default() };
    let broker = TestBroker::start_with(2, security).await;
    // ApiVersions is answered, which this client sends first.
    assert!(ask(Ok(connect(broker.private).await), MetadataRequest::default()).await.is_err());
    assert!(ask(Ok(connect(broker.private).await), DeleteTopicsRequest::default()).await.is_err());
    let status = ClusterStatusRequest { path: "/cluster".into() };
    assert!(connect(broker.private).await.call_peer(&status, TIMEOUT, 1 << 20).await.is_err());
    ask_as_broker(&broker, None).await;
    ask(Ok(connect(broker.plain).await), MetadataRequest::default()).await.unwrap();
}
