// SPDX-License-Identifier: Apache-2.0
//! Connections with TLS: certificates of clients, a replaced certificate, and handshakes that fail or stall.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_disk::{Disk, DiskFile, FileRegion, OpenMode, SimulatedDisk};
use odradek_harness::wait_until_async;
use odradek_net::budget::Budget;
use odradek_net::connection::ConnectionLimits;
use odradek_net::tls::{ClientAuth, TlsFiles, TlsServer};
use odradek_net::{
    CloseReason, ConnectionContext, EncodedResponse, RequestOutcome, ResponsePart, Service, StartedRequest,
};
use odradek_security::principal_mapping::PrincipalMapping;
use odradek_wire::RequestEffect;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, HandshakeKind, RootCertStore, SupportedProtocolVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::support::certificates::Authority;
use crate::support::listeners::{Seen, listener, serve};

/// Responds with the client's principal, and a file after it. A request that begins with `a` appends and is echoed.
struct Identify(Arc<dyn DiskFile>);

const FILE_BYTES: usize = 3_000_000;

fn file_bytes() -> Vec<u8> {
    (0..FILE_BYTES).map(|at| (at % 253) as u8).collect()
}

impl Service for Identify {
    fn effect(&self, frame: &[u8]) -> RequestEffect {
        if frame[0] == b'a' { RequestEffect::Appends } else { RequestEffect::Reads }
    }

    fn start(&self, frame: Bytes, connection: &ConnectionContext) -> StartedRequest {
        if frame[0] == b'a' {
            let echo = RequestOutcome::Reply(EncodedResponse { parts: vec![frame.into()], charge: None });
            return if connection.writes.try_defer(|| Some(1)) {
                StartedRequest::Pending(Box::pin(std::future::ready(echo)))
            } else {
                StartedRequest::Complete(echo)
            };
        }
        let principal = Bytes::from(connection.principal().to_string());
        let size = Bytes::copy_from_slice(&((principal.len() + FILE_BYTES) as u32).to_be_bytes());
        let middle = FILE_BYTES / 2;
        let parts = vec![
            size.into(),
            principal.into(),
            ResponsePart::File(FileRegion::new(Arc::clone(&self.0), 0, middle)),
            ResponsePart::File(FileRegion::new(Arc::clone(&self.0), 0, 0)),
            ResponsePart::File(FileRegion::new(Arc::clone(&self.0), middle as u64, FILE_BYTES - middle)),
        ];
        StartedRequest::Complete(RequestOutcome::Reply(EncodedResponse { parts, charge: None }))
    }
}

struct Server {
    address: SocketAddr,
    tls: Arc<TlsServer>,
    seen: Arc<Seen>,
}

impl Server {
    async fn start(files: &TlsFiles, client_auth: ClientAuth) -> Self {
        Self::start_with(files, client_auth, PrincipalMapping::default()).await
    }

    async fn start_with(files: &TlsFiles, client_auth: ClientAuth, mapping: PrincipalMapping) -> Self {
        let disk = SimulatedDisk::new(1);
        disk.create_dir_all(Path::new("/d")).unwrap();
        let file = disk.open(Path::new("/d/f"), OpenMode::CreateNew).unwrap();
        file.write_at(&file_bytes(), 0).unwrap();
        let (tls, seen) = (Arc::new(TlsServer::new(files, client_auth, mapping).unwrap()), Arc::new(Seen::default()));
        let limits = ConnectionLimits::new(Budget::new(32 << 20));
        let mut listener = listener(Arc::new(Identify(file)), limits, 1000, Arc::clone(&seen) as _);
        listener.security.tls = Some(Arc::clone(&tls));
        Self { address: serve(listener).await, tls, seen }
    }

    async fn wait_for(&self, reason: CloseReason) {
        let expectation = format!("a connection is closed with {reason:?}");
        wait_until_async(&expectation, || self.seen.0.lock().unwrap().contains(&reason)).await;
    }
}

struct Client {
    authority: CertificateDer<'static>,
    identity: Option<(Vec<u8>, Vec<u8>)>,
    version: &'static SupportedProtocolVersion,
}

impl Client {
    fn new(authority: &Authority) -> Self {
        Self { authority: authority.der(), identity: None, version: &TLS13 }
    }

    async fn connect(&self, server: &Server) -> std::io::Result<TlsStream<TcpStream>> {
        connect_with(self.config(), server).await
    }

    fn config(&self) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.authority.clone()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[self.version]).unwrap();
        let builder = builder.with_root_certificates(roots);
        let config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => {
                let chain = vec![CertificateDer::from_pem_slice(certificate).unwrap()];
                builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(key).unwrap()).unwrap()
            }
        };
        Arc::new(config)
    }
}

async fn connect_with(config: Arc<ClientConfig>, server: &Server) -> std::io::Result<TlsStream<TcpStream>> {
    let socket = TcpStream::connect(server.address).await?;
    TlsConnector::from(config).connect(ServerName::try_from("localhost").unwrap(), socket).await
}

/// Sends a request and checks the file in the response. Returns the principal.
async fn identify(stream: &mut TlsStream<TcpStream>) -> std::io::Result<String> {
    stream.write_all(&[0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, 0]).await?;
    stream.flush().await?;
    let mut response = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut response).await?;
    let file = response.split_off(response.len() - FILE_BYTES);
    assert!(file == file_bytes(), "the file was altered");
    Ok(String::from_utf8(response).unwrap())
}

/// On one thread, so that the broker receives the requests together with the end of TLS.
#[tokio::test]
async fn completed_appends_are_acknowledged_after_a_half_close() {
    let authority = Authority::new();
    let server = Server::start(&authority.files("broker"), ClientAuth::None).await;
    for requests in [1, 3, 12] {
        let mut stream = Client::new(&authority).connect(&server).await.unwrap();
        stream.write_all(&b"\0\0\0\x08appended".repeat(requests)).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut responses = vec![0; 8 * requests];
        stream.read_exact(&mut responses).await.unwrap();
        assert_eq!(responses, b"appended".repeat(requests));
    }
    server.wait_for(CloseReason::Client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_are_known_by_their_certificate() {
    let authority = Authority::new();
    let server = Server::start(&authority.files("broker"), ClientAuth::Requested).await;
    let mut client = Client::new(&authority);
    for version in [&TLS12, &TLS13] {
        client.version = version;
        client.identity = None;
        let mut stream = client.connect(&server).await.unwrap();
        assert_eq!(identify(&mut stream).await.unwrap(), "User:ANONYMOUS");
        client.identity = Some(authority.sign("orders, Inc."));
        let mut stream = client.connect(&server).await.unwrap();
        for _ in 0..3 {
            assert_eq!(identify(&mut stream).await.unwrap(), "User:CN=orders\\, Inc.");
        }
    }
}

/// Expects that the server refuses the handshake. With TLS 1.3 the client learns that only when it reads.
async fn assert_refused(connected: std::io::Result<TlsStream<TcpStream>>, server: &Server) {
    if let Ok(mut stream) = connected {
        assert!(identify(&mut stream).await.is_err());
    }
    server.wait_for(CloseReason::TlsFailed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_without_a_valid_certificate_are_refused() {
    let authority = Authority::new();
    let server = Server::start(&authority.files("broker"), ClientAuth::Required).await;
    let mut client = Client::new(&authority);
    for identity in [None, Some(Authority::new().sign("foreign"))] {
        client.identity = identity;
        assert_refused(client.connect(&server).await, &server).await;
        server.seen.0.lock().unwrap().clear();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_with_its_certificate() {
    let authority = Authority::new();
    let server = Server::start(&authority.files("broker"), ClientAuth::Required).await;
    let mut client = Client::new(&authority);
    client.identity = Some(authority.sign_for("client", Duration::from_secs(10)));
    // Clients with the same configuration resume a session, and send no certificate then.
    let config = client.config();
    for resumed in [false, true] {
        let mut stream = connect_with(Arc::clone(&config), &server).await.unwrap();
        identify(&mut stream).await.unwrap();
        let kind = stream.get_ref().1.handshake_kind().unwrap();
        assert_eq!(kind == HandshakeKind::Resumed, resumed);
    }
    tokio::time::sleep(Duration::from_secs(12)).await;
    assert_refused(connect_with(config, &server).await, &server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mapping_rules_find_the_user_in_the_certificate() {
    let authority = Authority::new();
    let mapping = PrincipalMapping::parse("RULE:^CN=(.*)-client$/$1/U").unwrap();
    let server = Server::start_with(&authority.files("broker"), ClientAuth::Required, mapping).await;
    let mut client = Client::new(&authority);
    client.identity = Some(authority.sign("orders-client"));
    let mut stream = client.connect(&server).await.unwrap();
    assert_eq!(identify(&mut stream).await.unwrap(), "User:ORDERS");
    client.identity = Some(authority.sign("orders"));
    assert_refused(client.connect(&server).await, &server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_certificate_interrupts_no_client() {
    let (first, second) = (Authority::new(), Authority::new());
    let server = Server::start(&first.files("one"), ClientAuth::None).await;
    let mut open = Client::new(&first).connect(&server).await.unwrap();
    identify(&mut open).await.unwrap();
    let invalid = TlsFiles { key: second.files("other").key, ..second.files("two") };
    assert!(server.tls.replace(&invalid).is_err());
    Client::new(&first).connect(&server).await.expect("the former certificate is in use");

    server.tls.replace(&second.files("two")).unwrap();
    identify(&mut open).await.expect("the connection is open");
    assert!(Client::new(&first).connect(&server).await.is_err());
    Client::new(&second).connect(&server).await.expect("the new certificate is in use");
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_handshakes_delay_no_client() {
    let authority = Authority::new();
    let server = Server::start(&authority.files("broker"), ClientAuth::None).await;
    let mut stalled = Vec::new();
    for number in 0..200 {
        let mut socket = TcpStream::connect(server.address).await.unwrap();
        // The start of a ClientHello.
        socket.write_all(&[0x16, 3, 1, 0, 200, 1, 0, 0, 196, 3, 3][..number % 12]).await.unwrap();
        stalled.push(socket);
    }
    let mut stream = Client::new(&authority).connect(&server).await.unwrap();
    identify(&mut stream).await.unwrap();
    let mut unencrypted = TcpStream::connect(server.address).await.unwrap();
    unencrypted.write_all(&[0, 0, 0, 8, 0, 18, 0, 0, 0, 0, 0, 0]).await.unwrap();
    server.wait_for(CloseReason::TlsFailed).await;
}
