// SPDX-License-Identifier: Apache-2.0
//! Tests of the client against servers that write their responses byte by byte.
use std::net::SocketAddr;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(30);

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

fn request(method: Method, url: &str) -> Request<Bytes> {
    Request::builder().method(method).uri(url).body(Bytes::new()).unwrap()
}

async fn read_head(stream: &mut BufReader<TcpStream>) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert!(stream.read_line(&mut head).await.unwrap() > 0, "{head}");
    }
    head
}

/// Answers one request. The task returns the request, and keeps the connection open.
async fn respond_once(response: &'static str) -> (SocketAddr, JoinHandle<(String, TcpStream)>) {
    let (listener, address) = listen().await;
    let task = tokio::spawn(async move {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let head = read_head(&mut stream).await;
        stream.write_all(response.as_bytes()).await.unwrap();
        (head, stream.into_inner())
    });
    (address, task)
}

#[tokio::test]
async fn connections_are_reused_and_only_safe_requests_are_repeated() {
    let (listener, address) = listen().await;
    // Each connection gets two responses with its number, and is closed after its third request.
    tokio::spawn(async move {
        for number in 0..u32::MAX {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            tokio::spawn(async move {
                for _ in 0..2 {
                    read_head(&mut stream).await;
                    let response = format!("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{number}");
                    stream.write_all(response.as_bytes()).await.unwrap();
                }
                read_head(&mut stream).await;
            });
        }
    });
    let (client, url) = (HttpClient::direct(None, TIMEOUT), format!("http://{address}/"));
    // The third request fails on connection 0, and is repeated on connection 1, which is not kept.
    for connection in ["0", "0", "1", "2", "2"] {
        assert_eq!(client.send(request(Method::GET, &url), 1).await.unwrap().body(), connection);
    }
    let error = client.send(request(Method::DELETE, &url), 1).await.unwrap_err();
    assert!(error.was_sent() && error.reason.contains("closed"), "{error}");
}

#[tokio::test]
async fn an_error_names_the_url_and_the_cause_but_no_secret() {
    let url = "http://alice:hunter2@127.0.0.1:1/keys?key=hunter2";
    let error = HttpClient::direct(None, TIMEOUT).send(request(Method::POST, url), 1).await.unwrap_err();
    let text = error.to_string();
    assert!(text.starts_with("request to http://127.0.0.1:1/keys failed: ") && text.contains("refused"), "{text}");
    assert!(!error.was_sent() && !format!("{error:?}").contains("hunter2"), "{error:?}");
}

#[tokio::test]
async fn redirects_are_not_followed_and_the_account_in_a_url_is_not_sent() {
    for response in [
        "HTTP/1.1 307 X\r\nlocation: http://127.0.0.1:1/\r\ncontent-length: 0\r\n\r\n",
        "HTTP/1.1 307 X\r\nlocation: file:///a\r\ncontent-length: 0\r\n\r\n",
    ] {
        let (address, server) = respond_once(response).await;
        let request = request(Method::GET, &format!("http://alice:hunter2@{address}/a"));
        assert_eq!(HttpClient::direct(None, TIMEOUT).send(request, 1).await.unwrap().status(), 307);
        assert_eq!(server.await.unwrap().0, format!("GET /a HTTP/1.1\r\naccept: */*\r\nhost: {address}\r\n\r\n"));
    }
}

#[tokio::test]
async fn a_path_never_changes_its_meaning() {
    let client = HttpClient::direct(None, TIMEOUT);
    let (address, server) = respond_once("HTTP/1.1 204 X\r\n\r\n").await;
    for path in ["/config/.", "/subjects/../config", "/subjects/%2E%2e/config"] {
        let error = client.send(request(Method::DELETE, &format!("http://{address}{path}")), 1).await.unwrap_err();
        assert!(!error.was_sent() && error.reason.contains("segment"), "{error}");
    }
    let too_long_once_escaped = format!("http://{address}/?{}", "'".repeat(30_000));
    assert!(client.check_url(&too_long_once_escaped.parse().unwrap()).is_err());
    client.send(request(Method::DELETE, &format!(r"http://{address}/a\..\b%2Fc/...?d=../e")), 1).await.unwrap();
    let head = server.await.unwrap().0;
    assert!(head.starts_with("DELETE /a%5C..%5Cb%2Fc/...?d=../e "), "{head}");
}

#[tokio::test]
async fn a_response_is_limited_in_size_and_time() {
    let short = Duration::from_secs(1);
    for (response, timeout, expected) in [
        ("HTTP/1.1 200 OK\r\n\r\nlarge", TIMEOUT, "length limit"),
        ("HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nsl", short, "within 1s"),
        ("HTTP/1.1 200", short, "within 1s"),
    ] {
        let (address, _server) = respond_once(response).await;
        let request = request(Method::GET, &format!("http://{address}/"));
        let error = HttpClient::direct(None, timeout).send(request, 4).await.unwrap_err();
        assert!(error.was_sent() && error.reason.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_request_was_not_sent_if_the_handshake_times_out() {
    let (_silent, address) = listen().await;
    let client = HttpClient::direct(Some(trusting(RootCertStore::empty())), Duration::from_millis(100));
    let (url, deadline) = (format!("https://{address}/"), Instant::now() + TIMEOUT);
    // On a busy machine the deadline can expire first, and the client then has to assume the worst.
    while client.send(request(Method::POST, &url), 1).await.unwrap_err().was_sent() {
        assert!(Instant::now() < deadline);
    }
    assert!(client.probe(&url.parse().unwrap()).await.unwrap_err().reason.contains("timed out"));
}

#[tokio::test]
async fn a_probe_connects_and_sends_nothing() {
    let ((listener, address), client) = (listen().await, HttpClient::direct(None, TIMEOUT));
    client.probe(&format!("http://{address}/").parse().unwrap()).await.unwrap();
    assert_eq!(listener.accept().await.unwrap().0.read(&mut [0]).await.unwrap(), 0);
    let error = client.probe(&Uri::from_static("http://127.0.0.1:1/")).await.unwrap_err();
    assert!(error.reason.contains("refused"), "{error}");
}
