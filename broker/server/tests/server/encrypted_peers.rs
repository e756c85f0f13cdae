// SPDX-License-Identifier: Apache-2.0
//! Connections between brokers with TLS: invalid certificates, clear text, and an attacker with a valid certificate.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use odradek_harness::TIMEOUT;
use odradek_model::{BrokerId, ProbeOutcome};
use odradek_net::listener::ListenerSecurity;
use odradek_net::tls::{TlsFiles, TlsServer};
use odradek_peers::controller::QuorumNetwork as _;
use odradek_peers::{PeerError, PeerLane, Peers};
use odradek_wire::ErrorCode;
use odradek_wire::client::ClientError;
use odradek_wire::client::tls::TlsClient;
use odradek_wire::messages::{MetadataRequest, MetadataResponse};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::support::certificates::Authority;
use crate::support::test_brokers::{SECRET, TestBroker, identity, peers_with};

async fn broker_with(files: &TlsFiles, allows_plaintext: bool) -> TestBroker {
    let tls = Some(Arc::new(TlsServer::private(files).unwrap()));
    let security = ListenerSecurity { tls, allows_plaintext, ..ListenerSecurity::default() };
    TestBroker::start_with(2, security).await
}

/// The connections of broker 1 to broker 2 at an address.
fn peers_to(address: SocketAddr, files: Option<&TlsFiles>, allows_plaintext: bool) -> Arc<Peers> {
    let tls = files.map(|files| Arc::new(TlsClient::new(files, allows_plaintext).unwrap()));
    let (peers, _) = peers_with(identity(1, "test", SECRET), tls);
    peers.set_addresses(BTreeMap::from([(BrokerId(2), (address.ip().to_string(), address.port()))]));
    peers
}

async fn ask(peers: &Peers) -> Result<MetadataResponse, PeerError> {
    peers.call(BrokerId(2), PeerLane::Control, &MetadataRequest::default(), TIMEOUT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_connect_with_certificates_of_their_authority() {
    let authority = Authority::new();
    let broker = broker_with(&authority.files("two"), false).await;
    let peers = peers_to(broker.private, Some(&authority.files("one")), false);
    for _ in 0..3 {
        ask(&peers).await.unwrap();
    }
    assert_eq!(peers.discover([broker.private]).await, [BrokerId(2)].into());
    let (done, outcome) = tokio::sync::oneshot::channel();
    peers.probe(BrokerId(2), Box::new(|outcome| done.send(outcome).unwrap()));
    assert_eq!(outcome.await.unwrap(), ProbeOutcome::Alive);

    let foreign = Authority::new();
    for files in [&foreign.files("one"), &authority.expired_files("one")] {
        // Whether the certificate of this broker or of the other one is refused first.
        let ours = TlsFiles { client_ca: authority.files("").client_ca, ..files.clone() };
        for files in [files, &ours] {
            let error = ask(&peers_to(broker.private, Some(files), false)).await.unwrap_err();
            let PeerError::Connect(ClientError::Io(error)) = error else { panic!("{error:?}") };
            assert!(error.to_string().contains("certificate") || error.to_string().contains("alert"), "{error}");
        }
    }
    let error = ask(&peers_to(broker.private, None, false)).await.unwrap_err();
    assert!(matches!(error, PeerError::TlsRequired(BrokerId(2))), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_can_change_to_tls_broker_by_broker() {
    let authority = Authority::new();
    let (one, two) = (authority.files("one"), authority.files("two"));
    let (without, changing, changed) =
        (TestBroker::start(2).await, broker_with(&two, true).await, broker_with(&two, false).await);
    // Before the first rolling restart, during it, and during the second one.
    for (files, allows_plaintext, to) in [
        (None, false, &changing),
        (Some(&one), true, &without),
        (Some(&one), true, &changing),
        (Some(&one), true, &changed),
        (Some(&one), false, &changing),
        (Some(&one), false, &changed),
    ] {
        let peers = peers_to(to.private, files, allows_plaintext);
        ask(&peers).await.unwrap();
        assert_eq!(peers.discover([to.private]).await, [BrokerId(2)].into());
    }
    assert!(ask(&peers_to(without.private, Some(&one), false)).await.is_err());
    // Certificates that do not work are found before they are needed.
    let expired = authority.expired_files("one");
    ask(&peers_to(changing.private, Some(&expired), true)).await.unwrap();
    assert!(ask(&peers_to(changed.private, Some(&expired), true)).await.is_err());
}

/// The root is that of a company, and other teams have authorities below it.
#[tokio::test(flavor = "multi_thread")]
async fn brokers_trust_the_authority_that_signs_for_them_and_no_other_one_below_the_same_root() {
    let root = Authority::new();
    let (ours, other) = (root.sign_authority("brokers"), root.sign_authority("others"));
    let broker = broker_with(&ours.files_with_chain("two"), false).await;
    let ask_as = async |files: &TlsFiles| ask(&peers_to(broker.private, Some(files), false)).await;
    ask_as(&ours.files_with_chain("one")).await.unwrap();
    ask_as(&ours.files("one")).await.unwrap();
    let foreign = TlsFiles { client_ca: ours.files("").client_ca, ..other.files_with_chain("one") };
    assert!(matches!(ask_as(&foreign).await, Err(PeerError::Connect(ClientError::Io(_)))));
    // Neither does a broker accept the others' certificates when it connects.
    let broker = broker_with(&foreign, false).await;
    let error = ask(&peers_to(broker.private, Some(&ours.files_with_chain("one")), false)).await.unwrap_err();
    assert!(matches!(error, PeerError::Connect(ClientError::Io(_))), "{error:?}");

    // While the authority is replaced, all brokers trust both.
    let new = root.sign_authority("brokers");
    let both = [&ours, &new].map(|authority| authority.files("").client_ca.unwrap()).concat();
    let during = |authority: &Authority, name: &str| TlsFiles {
        client_ca: Some(both.clone()),
        ..authority.files_with_chain(name)
    };
    for (two, one) in [(&ours, &new), (&new, &ours), (&new, &new)] {
        let broker = broker_with(&during(two, "two"), false).await;
        ask(&peers_to(broker.private, Some(&during(one, "one")), false)).await.unwrap();
    }
}

/// A client with a certificate of the brokers' authority can encrypt to both brokers, but not relay their proofs.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_with_a_certificate_cannot_be_between_two_brokers() {
    let authority = Authority::new();
    let broker = broker_with(&authority.files("two"), false).await;
    let (certificate, key) = authority.sign("client");
    let chain = || vec![CertificateDer::from_pem_slice(&certificate).unwrap()];
    let key = || PrivateKeyDer::from_pem_slice(&key).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut roots = RootCertStore::empty();
    roots.add(authority.der()).unwrap();
    let near = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
    let near = near.unwrap().with_no_client_auth().with_single_cert(chain(), key()).unwrap();
    let far = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let far = far.with_root_certificates(roots).with_client_auth_cert(chain(), key()).unwrap();
    let (acceptor, connector) = (TlsAcceptor::from(Arc::new(near)), TlsConnector::from(Arc::new(far)));
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let relay = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut near = acceptor.accept(socket.accept().await.unwrap().0).await.unwrap();
        let far = TcpStream::connect(broker.private).await.unwrap();
        let mut far = connector.connect(ServerName::try_from("localhost").unwrap(), far).await.unwrap();
        let _ = tokio::io::copy_bidirectional(&mut near, &mut far).await;
    });
    match ask(&peers_to(relay, Some(&authority.files("one")), false)).await {
        Err(PeerError::AuthenticationFailed { code: ErrorCode::SaslAuthenticationFailed, .. }) => {}
        other => panic!("{other:?}"),
    }
}
