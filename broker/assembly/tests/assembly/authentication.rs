// SPDX-License-Identifier: Apache-2.0
//! SASL on a listener: order of the requests, refusals, and sessions that expire.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use odradek_assembly::RunningBroker;
use odradek_assembly::config::{SaslConfig, SaslMechanism, ScramMechanism};
use odradek_harness::TIMEOUT;
use odradek_wire::ErrorCode;
use odradek_wire::client::{ClientError, Connection};
use odradek_wire::messages::{
    AlterUserScramCredentialsRequest, ApiVersionsRequest, MetadataRequest, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse, ScramCredentialDeletion,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::{config, connect, frame_of, response_to, try_start};

const REFUSAL_DELAY: Duration = Duration::from_millis(100);

/// A broker with the users `alice` and `bob`, whose passwords are `secret`.
async fn start(folder: &tempfile::TempDir, settings: &[(&str, &str)]) -> (RunningBroker, SocketAddr) {
    let mut config = config(folder.path(), settings);
    let mechanisms = vec![SaslMechanism::Plain, SaslMechanism::ScramSha256];
    config.listeners[0].sasl = Some(SaslConfig { mechanisms, tokens: None });
    let broker = try_start(config).await.unwrap();
    for user in ["alice", "bob"] {
        broker.set_password(user, "secret", ScramMechanism::Sha256).await.unwrap();
    }
    let address = broker.address("plain").unwrap();
    (broker, address)
}

async fn choose(connection: &mut Connection, mechanism: &str) -> Result<SaslHandshakeResponse, ClientError> {
    connection.call(SaslHandshakeRequest { mechanism: mechanism.to_owned().into() }).await
}

async fn send_password(
    connection: &mut Connection,
    user: &str,
    password: &str,
) -> Result<SaslAuthenticateResponse, ClientError> {
    let auth_bytes = format!("\0{user}\0{password}").into_bytes().into();
    connection.call(SaslAuthenticateRequest { auth_bytes }).await
}

async fn authenticate(connection: &mut Connection, user: &str) -> SaslAuthenticateResponse {
    assert_eq!(choose(connection, "PLAIN").await.unwrap().error_code, 0);
    send_password(connection, user, "secret").await.unwrap()
}

async fn may_send_requests(connection: &mut Connection) -> bool {
    connection.call(MetadataRequest::default()).await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_authenticate_themselves_before_other_requests() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(&folder, &[]).await;
    let mut connection = connect(address).await;
    assert!(!may_send_requests(&mut connection).await);
    let mut connection = connect(address).await;
    assert!(send_password(&mut connection, "alice", "secret").await.is_err(), "without a mechanism");

    let mut connection = connect(address).await;
    let response = authenticate(&mut connection, "alice").await;
    assert_eq!((response.error_code, response.session_lifetime_ms), (0, 0));
    assert!(may_send_requests(&mut connection).await);
    // Without a limit of the session there is no second authentication.
    let illegal = ErrorCode::IllegalSaslState.code();
    assert_eq!(choose(&mut connection, "PLAIN").await.unwrap().error_code, illegal);
    assert_eq!(send_password(&mut connection, "alice", "secret").await.unwrap().error_code, illegal);
    assert!(may_send_requests(&mut connection).await);
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_clients_learn_no_reason_and_wait_for_it() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(&folder, &[]).await;
    let mut connection = connect(address).await;
    let begun = Instant::now();
    let response = choose(&mut connection, "GSSAPI").await.unwrap();
    assert_eq!(response.error_code, ErrorCode::UnsupportedSaslMechanism.code());
    assert_eq!(response.mechanisms, ["PLAIN", "SCRAM-SHA-256"].map(odradek_wire::Text::from));
    assert!(begun.elapsed() >= REFUSAL_DELAY);
    assert!(choose(&mut connection, "PLAIN").await.is_err(), "the connection is closed");

    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&frame_of(&SaslHandshakeRequest { mechanism: "PLAIN".into() }, 1)).await.unwrap();
    assert_eq!(response_to::<SaslHandshakeRequest>(&mut stream, 1).await.error_code, 0);
    stream.write_all(&frame_of(&ApiVersionsRequest::default(), 0)).await.unwrap();
    assert_eq!(response_to::<ApiVersionsRequest>(&mut stream, 0).await.error_code, ErrorCode::IllegalSaslState.code());

    let mut messages = Vec::new();
    for (user, password) in [("alice", "wrong"), ("nobody", "secret")] {
        let mut connection = connect(address).await;
        choose(&mut connection, "PLAIN").await.unwrap();
        let begun = Instant::now();
        let response = send_password(&mut connection, user, password).await.unwrap();
        assert_eq!(response.error_code, ErrorCode::SaslAuthenticationFailed.code());
        assert!(begun.elapsed() >= REFUSAL_DELAY);
        messages.push(response.error_message);
        assert!(!may_send_requests(&mut connection).await);
    }
    assert_eq!(messages[0], messages[1]);
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_clients_send_tokens_without_headers() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(&folder, &[]).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&frame_of(&SaslHandshakeRequest { mechanism: "PLAIN".into() }, 0)).await.unwrap();
    assert_eq!(response_to::<SaslHandshakeRequest>(&mut stream, 0).await.error_code, 0);
    let token = b"\0bob\0secret";
    stream.write_all(&[&(token.len() as u32).to_be_bytes()[..], token].concat()).await.unwrap();
    assert_eq!(stream.read_u32().await.unwrap(), 0, "PLAIN has an empty response");
    stream.write_all(&frame_of(&MetadataRequest::default(), 1)).await.unwrap();
    assert_eq!(response_to::<MetadataRequest>(&mut stream, 1).await.brokers.len(), 1);
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_clients_send_little() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(&folder, &[]).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&(64 * 1024 + 1_u32).to_be_bytes()).await.unwrap();
    assert_eq!(stream.read(&mut [0; 8]).await.unwrap(), 0);
    let begun = Instant::now();
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&frame_of(&ApiVersionsRequest::default(), 0)).await.unwrap();
    response_to::<ApiVersionsRequest>(&mut stream, 0).await;
    assert_eq!(tokio::time::timeout(TIMEOUT, stream.read(&mut [0; 8])).await.unwrap().unwrap(), 0);
    assert!(begun.elapsed().as_secs() >= 9, "closed after {:?}", begun.elapsed());
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_are_prolonged_or_expire() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(&folder, &[("connections.max.reauth.ms", "20000")]).await;
    let mut kept = connect(address).await;
    assert_eq!(authenticate(&mut kept, "alice").await.session_lifetime_ms, 20_000);
    let mut changed = connect(address).await;
    authenticate(&mut changed, "alice").await;
    let mut expired = connect(address).await;
    authenticate(&mut expired, "alice").await;

    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(authenticate(&mut kept, "alice").await.error_code, 0);
    let refused = authenticate(&mut changed, "bob").await;
    assert_eq!(refused.error_code, ErrorCode::SaslAuthenticationFailed.code(), "the principal cannot change");

    tokio::time::sleep(Duration::from_millis(10_300)).await;
    assert!(may_send_requests(&mut kept).await);
    assert!(!may_send_requests(&mut expired).await);
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_reauthentication_may_follow_the_login_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(&folder, &[("connections.max.reauth.ms", "600000")]).await;
    let mut connection = connect(address).await;
    assert_eq!(authenticate(&mut connection, "alice").await.error_code, 0);
    let begun = Instant::now();
    assert_eq!(authenticate(&mut connection, "alice").await.error_code, 0);
    let second = choose(&mut connection, "PLAIN").await.unwrap().error_code;
    assert!(second == ErrorCode::IllegalSaslState.code() || begun.elapsed() >= Duration::from_secs(1), "{second}");
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_user_loses_its_connections() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(&folder, &[]).await;
    let mut removed = connect(address).await;
    authenticate(&mut removed, "alice").await;
    let mut other = connect(address).await;
    authenticate(&mut other, "bob").await;
    assert!(may_send_requests(&mut removed).await);

    let deletion = ScramCredentialDeletion { name: "alice".into(), mechanism: ScramMechanism::Sha256.id() };
    let request = AlterUserScramCredentialsRequest { deletions: vec![deletion], upsertions: Vec::new() };
    assert_eq!(other.call(request).await.unwrap().results[0].error_code, 0);
    assert!(!may_send_requests(&mut removed).await);
    assert!(may_send_requests(&mut other).await);
    broker.shutdown().await;
}
