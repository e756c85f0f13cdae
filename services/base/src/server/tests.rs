// SPDX-License-Identifier: Apache-2.0
//! A small service on real sockets.
use std::net::SocketAddr;

use axum::middleware::from_fn_with_state;
use bytes::Bytes;
use odradek_client::Tls;
use odradek_harness::certificates::{Ca, Validity};
use odradek_harness::http::get_async;
use odradek_harness::{TIMEOUT, wait_until_async};
use schemars::SchemaGenerator;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::*;
use crate::{Api, BodyLimit, Limit, MAX_HEAD, Operation, RouteTable, ServerCertificate, Size, read_body};

const SETTINGS: Settings = Settings { name: "test", threads: 1, max_connections: 4, stop_timeout: TIMEOUT };
const MAX_BODY: usize = 2 * MAX_HEAD;

struct Running {
    server: Server,
    address: SocketAddr,
    metrics: SocketAddr,
    readiness: watch::Sender<Result<(), String>>,
    /// Is cancelled by [`Service::shutdown`].
    shut_down: CancellationToken,
}

/// `PUT /echo/{name}` returns its body.
fn start(tls: Option<watch::Receiver<ServerCertificate>>) -> Running {
    let (media_type, error) = ("application/json", SchemaGenerator::subschema_for::<String>);
    let mut table = RouteTable::new(Api { title: "Test", prefix: "", media_type, error_media_type: media_type, error });
    table.operation(Operation::put("/echo/{name}", "echo", "Returns the body."), async |body: Bytes| body);
    let limit = Arc::new(Limit::new("test", "bodies", Size::Bytes(2 * MAX_BODY)));
    let router = table.finish().layer(from_fn_with_state(BodyLimit { max_bytes: MAX_BODY, limit }, read_body));
    let ((readiness, state), shut_down) = (watch::channel(Ok(())), CancellationToken::new());
    let token = shut_down.clone();
    let service = Service {
        readiness: Box::new(move || state.borrow().clone()),
        shutdown: Box::pin(async move { token.cancel() }),
        ..Service::new(router)
    };
    let [socket, second] = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let (address, metrics) = (socket.local_addr().unwrap(), second.local_addr().unwrap());
    let endpoints = Endpoints { sockets: vec![socket], tls, metrics: Some(second) };
    Running { server: Server::start(SETTINGS, endpoints, |_| service).unwrap(), address, metrics, readiness, shut_down }
}

async fn status(address: SocketAddr, path: &str) -> u16 {
    get_async(address, path).await.unwrap().status
}

/// Returns the first piece of the response.
async fn exchange(stream: &mut TcpStream, text: &str) -> String {
    stream.write_all(text.as_bytes()).await.unwrap();
    let mut response = Vec::with_capacity(1024);
    timeout(TIMEOUT, stream.read_buf(&mut response)).await.unwrap().unwrap();
    String::from_utf8(response).unwrap()
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_loss_is_reported_even_if_the_peer_first_closes_in_the_regular_way() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for (read_bytes, is_flushed, expected) in
        [(2, true, None), (1, true, Some(Loss::Possible)), (2, false, Some(Loss::Certain))]
    {
        let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        let (last, (sender, reported)) = (lost_responses::LastResponse::default(), watch::channel(None));
        last.set(Some(LossHandler::new(move |loss| sender.send(Some(loss)).unwrap())));
        let mut stream = last.watch(Box::new(socket), false);
        stream.write_all(b"ab").await.unwrap();
        if is_flushed {
            stream.flush().await.unwrap();
        }
        let mut buffer = [0_u8; 2];
        peer.read_exact(&mut buffer[..read_bytes]).await.unwrap();
        peer.shutdown().await.unwrap();
        assert_eq!(stream.read(&mut buffer).await.unwrap(), 0);
        stream.shutdown().await.unwrap();
        drop(peer);
        stream.close().await;
        assert_eq!(*reported.borrow(), expected);
    }
}

#[tokio::test]
async fn both_ports_have_probes_and_nothing_else_in_common() {
    let running = start(None);
    let on_both = async |path| [status(running.address, path).await, status(running.metrics, path).await];
    assert_eq!(on_both("/readyz").await, [200, 200]);
    running.readiness.send(Err("loading".to_owned())).unwrap();
    assert_eq!(on_both("/readyz").await, [503, 503]);
    assert_eq!(on_both("/livez").await, [200, 200]);
    assert_eq!(on_both("/metrics").await, [404, 200]);
    assert_eq!(on_both("/openapi.json").await, [200, 404]);
}

#[tokio::test]
async fn metrics_name_the_route_and_nothing_that_a_caller_chooses() {
    let running = start(None);
    let mut stream = TcpStream::connect(running.address).await.unwrap();
    for request in ["PUT /echo/secret-1", "PUT /echo/secret-2", "secret /secret"] {
        exchange(&mut stream, &format!("{request} HTTP/1.1\r\n\r\n")).await;
    }
    let text = get_async(running.metrics, "/metrics").await.unwrap().body;
    for line in [
        r#"odradek_test_http_requests_total{method="PUT",route="/echo/{name}",code="200"} 2"#,
        r#"odradek_test_http_requests_total{method="other",route="other",code="404"} 1"#,
        r#"odradek_test_http_request_duration_seconds_count{method="PUT",route="/echo/{name}"} 2"#,
    ] {
        assert!(text.contains(line) && !text.contains("secret"), "{line} in {text}");
    }
}

#[tokio::test]
async fn a_body_without_a_length_is_bounded_too() {
    let running = start(None);
    for (size, end, status) in [(MAX_BODY, "\r\n0\r\n\r\n", "HTTP/1.1 200"), (MAX_BODY + 1, "", "HTTP/1.1 413")] {
        let body = "x".repeat(size);
        let request = format!("PUT /echo/a HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n{size:x}\r\n{body}{end}");
        let response = exchange(&mut TcpStream::connect(running.address).await.unwrap(), &request).await;
        assert!(response.starts_with(status), "{response}");
    }
}

#[tokio::test]
async fn a_caller_that_first_writes_its_whole_body_gets_the_refusal() {
    let running = start(None);
    // More than the buffers of the sockets hold.
    let body = "x".repeat(16 << 20);
    let request = format!("PUT /echo/a HTTP/1.1\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let response = exchange(&mut TcpStream::connect(running.address).await.unwrap(), &request).await;
    assert!(response.starts_with("HTTP/1.1 413"), "{response}");
}

#[tokio::test]
async fn the_stop_ends_readiness_then_finishes_requests_then_shuts_the_service_down() {
    let Running { server, address, metrics, shut_down, .. } = start(None);
    let mut stream = TcpStream::connect(address).await.unwrap();
    let head = "PUT /echo/a HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: 4\r\n\r\n";
    assert!(exchange(&mut stream, head).await.starts_with("HTTP/1.1 100"));
    let stopped = tokio::spawn(server.stop());
    wait_until_async("the probe reports the stop", || {
        odradek_harness::http::get(metrics, "/readyz").unwrap().status == 503
    })
    .await;
    assert!(!shut_down.is_cancelled());
    assert!(exchange(&mut stream, "late").await.starts_with("HTTP/1.1 200"));
    stopped.await.unwrap();
    assert!(shut_down.is_cancelled());
}

/// Returns the connections, which send nothing.
async fn crowd(address: SocketAddr) -> Vec<TcpStream> {
    let connections = (0..2 * SETTINGS.max_connections).map(|_| TcpStream::connect(address));
    futures::future::try_join_all(connections).await.unwrap()
}

#[tokio::test]
async fn idle_connections_keep_no_caller_out() {
    let running = start(None);
    let mut idle = crowd(running.address).await;
    assert_eq!(status(running.address, "/openapi.json").await, 200);
    assert_eq!(idle[0].read(&mut [0]).await.unwrap(), 0);
    let newest = exchange(idle.last_mut().unwrap(), "GET /livez HTTP/1.1\r\n\r\n").await;
    assert!(newest.starts_with("HTTP/1.1 200"), "the oldest one was not displaced, but all have timed out");
}

#[tokio::test]
async fn new_connections_get_the_new_certificate_also_among_stalled_handshakes() {
    let [old, new] = ["old", "new"].map(|name| Ca::new(name).unwrap());
    let sign = |ca: &Ca| {
        let identity = ca.sign("test", &["127.0.0.1"], Validity::Always).unwrap();
        ServerCertificate::from_pem(identity.certificate.into(), identity.key.into()).unwrap()
    };
    let (certificates, receiver) = watch::channel(sign(&old));
    let running = start(Some(receiver));
    let _stalled = crowd(running.address).await;
    let is_trusted = async |ca: &Ca| {
        // Larger than the buffers of TLS.
        let body = Bytes::from(vec![7; MAX_BODY]);
        let request = Request::put(format!("https://{}/echo/a", running.address)).body(body.clone()).unwrap();
        let tls = Tls::from_pem(ca.pem().as_bytes()).unwrap();
        let client = odradek_http::HttpClient::direct(Some(tls.client_config()), Duration::from_secs(10));
        client.send(request, MAX_BODY).await.is_ok_and(|response| *response.body() == body)
    };
    assert_eq!([is_trusted(&old).await, is_trusted(&new).await], [true, false]);
    certificates.send_replace(sign(&new));
    assert_eq!([is_trusted(&old).await, is_trusted(&new).await], [false, true]);
    let line = format!("odradek_test_certificate_expiry_timestamp_seconds {}\n", certificates.borrow().expires_at);
    assert!(get_async(running.metrics, "/metrics").await.unwrap().body.contains(&line));
}
