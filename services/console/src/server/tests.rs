// SPDX-License-Identifier: Apache-2.0
//! Tests the whole console over a socket, configured for a cluster that is unreachable.
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::*;

struct Running {
    server: Server,
    address: std::net::SocketAddr,
}

fn start(address: &str, options: Options) -> Result<Running, StartError> {
    let cluster = watch::channel(ClientConfig::plaintext(vec!["127.0.0.1:1".to_owned()])).1;
    let socket = std::net::TcpListener::bind(address).unwrap();
    Ok(Running {
        address: socket.local_addr()?,
        server: super::start(Endpoints::plain(vec![socket]), options, cluster, None)?,
    })
}

fn local() -> Running {
    start("127.0.0.1:0", Options { cluster_name: "secret-name".to_owned(), ..Options::default() }).unwrap()
}

/// Returns the head and the body of the response.
async fn send(server: &Running, method_and_path: &str, host: &str, headers: &str) -> (String, String) {
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let request = format!("{method_and_path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    let response = String::from_utf8_lossy(&response);
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), body.to_owned())
}

async fn document(server: &Running) -> Value {
    serde_json::from_str(&send(server, "GET /api/v1/openapi.json", "localhost", "").await.1).unwrap()
}

#[test]
fn other_machines_need_a_login_or_an_explicit_option() {
    assert!(matches!(start("0.0.0.0:0", Options::default()), Err(StartError::Anonymous(_))));
    assert!(start("0.0.0.0:0", Options { allow_anonymous: true, ..Options::default() }).is_ok());
    let proxied = Options { public_urls: vec!["https://kafka.example.com".parse().unwrap()], ..Options::default() };
    assert!(matches!(start("127.0.0.1:0", proxied), Err(StartError::Anonymous(_))));
}

#[tokio::test]
async fn each_response_has_the_policy_and_errors_have_the_format_of_their_path() {
    let server = local();
    for (request, host, headers, status, media_type) in [
        ("GET /", "evil.test", "", 403, "text/plain"),
        ("GET /nothing", "evil.test", "", 403, "text/plain"),
        ("GET /nothing", "localhost", "", 404, "text/html"),
        ("GET /api/v1/nothing", "localhost", "", 404, "application/problem+json"),
        ("GET /api/v1/topics", "localhost", "", 503, "application/problem+json"),
        ("GET /topics", "localhost", "sec-fetch-site: same-site\r\n", 403, "text/html"),
        ("POST /topics", "localhost", "sec-fetch-site: same-origin\r\n", 405, "text/html"),
        ("POST /topics", "localhost", "sec-fetch-site: same-origin\r\ncontent-length: 5000000\r\n", 413, "text/html"),
    ] {
        let (head, body) = send(&server, request, host, headers).await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{request}: {head}");
        let expected = ["content-security-policy: default-src 'none';", "options: nosniff", "cache-control: no-store"];
        assert!(expected.iter().all(|line| head.contains(line)) && head.contains(media_type), "{request}: {head}");
        assert_eq!(body.contains("secret-name"), media_type == "text/html", "{request}");
    }
}

#[tokio::test]
async fn assets_are_compressed_and_kept_by_browsers() {
    let server = local();
    let request = format!("GET {}", assets::url("console.css"));
    let (head, _) = send(&server, &request, "localhost", "accept-encoding: br, gzip\r\n").await;
    assert!(head.contains("content-encoding: gzip") && head.contains("immutable"), "{head}");
    assert_eq!(send(&server, &request, "localhost", "").await.1, include_str!("../../assets/console.css"));
}

#[tokio::test]
async fn each_change_of_the_api_is_refused_by_default() {
    let server = local();
    let document = document(&server).await;
    let paths = document["paths"].as_object().unwrap();
    // A new POST counts as a change, unless it is named here.
    let changes: Vec<_> =
        paths.iter().filter(|(path, methods)| methods["post"].is_object() && *path != "/reset-preview").collect();
    assert!(changes.len() > 10);
    for (path, _) in changes {
        let request = format!("POST /api/v1{}", path.replace(['{', '}'], ""));
        let (head, body) = send(&server, &request, "localhost", "content-type: application/json\r\n").await;
        assert!(head.starts_with("HTTP/1.1 403") && body.contains("--allow-changes"), "{path}: {body}");
    }
}

#[tokio::test]
async fn the_openapi_document_has_each_schema_that_it_refers_to() {
    let document = document(&local()).await;
    let text = document.to_string();
    let references: Vec<_> = text.split("\"$ref\":\"#").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert!(references.len() > 20);
    for reference in references {
        assert!(document.pointer(reference).is_some(), "{reference}");
    }
}

#[tokio::test]
async fn the_stop_does_not_wait_for_an_incomplete_request() {
    let server = local();
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let request =
        "POST /topics HTTP/1.1\r\nhost: localhost\r\nsec-fetch-site: same-origin\r\ncontent-length: 9\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    send(&server, "GET /livez", "localhost", "").await;
    assert_eq!(timeout(15 * STOP_TIMEOUT, server.server.stop()).await, Ok(()));
}

#[tokio::test]
async fn a_large_body_without_a_session_is_refused_before_it_is_read() {
    let cluster = watch::channel(ClientConfig::plaintext(vec!["127.0.0.1:1".to_owned()])).1;
    let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    let server =
        super::start(Endpoints::plain(vec![socket]), Options::default(), cluster, Some(LoginOptions::default()))
            .unwrap();
    let server = Running { server, address };
    for (request, status) in [("POST /login", 413), ("POST /create-topic", 303)] {
        let (head, _) =
            send(&server, request, "localhost", "sec-fetch-site: same-origin\r\ncontent-length: 99999\r\n").await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{request}: {head}");
    }
}
