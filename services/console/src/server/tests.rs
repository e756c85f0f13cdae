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

fn unreachable_cluster(options: Options) -> Cluster {
    Cluster { options, config: watch::channel(ClientConfig::plaintext(vec!["127.0.0.1:1".to_owned()])).1, login: None }
}

fn run(address: &str, start: impl FnOnce(Endpoints) -> Result<Server, StartError>) -> Result<Running, StartError> {
    let socket = std::net::TcpListener::bind(address).unwrap();
    Ok(Running { address: socket.local_addr()?, server: start(Endpoints::plain(vec![socket]))? })
}

fn start(address: &str, options: Options) -> Result<Running, StartError> {
    run(address, |endpoints| super::start(endpoints, Site::default(), unreachable_cluster(options)))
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
    let proxied = Site { public_urls: vec!["https://kafka.example.com".parse().unwrap()], ..Site::default() };
    let started =
        run("127.0.0.1:0", |endpoints| super::start(endpoints, proxied, unreachable_cluster(Options::default())));
    assert!(matches!(started, Err(StartError::Anonymous(_))));

    let clusters = [("open", true), ("other", false)].map(|(name, allow_anonymous)| {
        unreachable_cluster(Options { cluster_name: name.to_owned(), allow_anonymous, ..Options::default() })
    });
    let started = run("0.0.0.0:0", |endpoints| start_several(endpoints, Site::default(), clusters.into()));
    assert!(matches!(started, Err(StartError::Anonymous(_))), "the option of one cluster must not open another");
}

#[tokio::test]
async fn nothing_but_the_probes_is_served_outside_of_the_path() {
    let public_urls = vec!["https://tools.test".parse().unwrap()];
    let site = Site { public_urls, base_path: "/kafka".parse().unwrap() };
    let cluster = unreachable_cluster(Options { allow_anonymous: true, ..Options::default() });
    let server = run("127.0.0.1:0", |endpoints| super::start(endpoints, site, cluster)).unwrap();
    for (path, host, status, text) in [
        ("/", "localhost", 303, "location: /kafka/\r"),
        // A redirect would never end behind a proxy that removes the path.
        ("/", "tools.test", 404, "below /kafka/"),
        ("/api/v1/openapi.json", "localhost", 404, "below /kafka/"),
        ("/kafkaesque", "localhost", 404, "below /kafka/"),
        ("/", "evil.test", 403, "--public-url"),
        ("/kafka/topics", "evil.test", 403, "--public-url"),
        ("/kafka/topics/?q=a", "tools.test", 303, "location: /kafka/topics?q=a\r"),
        ("/kafka/nothing", "tools.test", 404, "href=\"/kafka/topics\""),
        ("/kafka/api/v1/nothing", "tools.test", 404, "application/problem+json"),
        ("/kafka/api/v1/openapi.json", "tools.test", 200, r#""servers":[{"url":"/kafka/api/v1"}]"#),
        ("/readyz", "10.0.0.1", 200, "ok"),
        ("/kafka/readyz", "10.0.0.1", 200, "ok"),
        ("/kafka/livez", "10.0.0.1", 200, "ok"),
    ] {
        let (head, body) = send(&server, &format!("GET {path}"), host, "").await;
        let response = format!("{head}\r\n{body}");
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(text), "{path}: {response}");
    }
    // The checks that tell pages from the API see the path without its beginning.
    let link = "sec-fetch-site: cross-site\r\nsec-fetch-dest: document\r\n";
    assert!(send(&server, "GET /kafka/api/v1/openapi.json", "tools.test", link).await.0.starts_with("HTTP/1.1 403"));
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
    let cluster = Cluster { login: Some(LoginOptions::default()), ..unreachable_cluster(Options::default()) };
    let server = run("127.0.0.1:0", |endpoints| super::start(endpoints, Site::default(), cluster)).unwrap();
    for (request, status) in [("POST /login", 413), ("POST /create-topic", 303)] {
        let (head, _) =
            send(&server, request, "localhost", "sec-fetch-site: same-origin\r\ncontent-length: 99999\r\n").await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{request}: {head}");
    }
}
