// SPDX-License-Identifier: Apache-2.0
//! The REST client with a scripted server: its requests, and what it concludes from each response.
use std::sync::Arc;
use std::time::Duration;

use odradek_capture_iceberg::ErrorKind::{Conflict, Stopped, Unavailable};
use odradek_capture_iceberg::{BoxFuture, Catalog as _, Error, RestCatalog, RestConfig, TokenSource};
use odradek_http::HttpClient;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::world::{Clock, NAME, World, append, assert_fails};

struct Token;

impl TokenSource for Token {
    fn token(&self) -> BoxFuture<'_, Result<String, Error>> {
        Box::pin(async { Ok("hunter2".to_owned()) })
    }
}

fn config(url: String) -> RestConfig {
    let http = HttpClient::direct(None, Duration::from_mins(1));
    let (warehouse, namespace) = (Some("s3://lake".to_owned()), "eu.web shop".to_owned());
    RestConfig { http, url, warehouse, namespace, tokens: Some(Arc::new(Token)) }
}

fn problem(status: u16, kind: &str) -> (u16, Value) {
    (status, json!({"error": {"type": kind, "message": "the token hunter2 was sent\nat line 1", "code": status}}))
}

/// Sends the configuration and then these responses. The task returns the first line and the body of each request.
async fn serve(responses: Vec<(u16, Value)>) -> (RestCatalog, JoinHandle<Vec<(String, Value)>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let catalog = RestCatalog::new(config(format!("http://{}/api/", listener.local_addr().unwrap()))).unwrap();
    let settings = json!({"defaults": {"prefix": "unused"}, "overrides": {"prefix": "catalogs/a%7Cb"}});
    let server = tokio::spawn(async move {
        let mut requests = Vec::new();
        for (status, response) in [(200, settings)].into_iter().chain(responses) {
            let (mut stream, mut head) = (listener.accept().await.unwrap().0, String::new());
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap().into());
            }
            assert!(head.contains("authorization: Bearer hunter2\r\n"), "{head}");
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut body = vec![0; length.unwrap_or_default()];
            stream.read_exact(&mut body).await.unwrap();
            let line = head.split(" HTTP/").next().unwrap().to_owned();
            requests.push((line, serde_json::from_slice(&body).unwrap_or_default()));
            let response = format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{response}");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
        requests
    });
    (catalog, server)
}

#[tokio::test]
async fn a_table_is_created_with_its_namespace_and_then_written() {
    let (model, _) = World::new();
    let mut table = model.open().await;
    let created = (200, json!({"metadata": table.metadata()}));
    append(&mut table, 1).await;
    let (catalog, server) = serve(vec![
        problem(404, "NoSuchNamespaceException"),
        problem(404, "NoSuchNamespaceException"),
        problem(403, "ForbiddenException"),
        (200, json!({})),
        created.clone(),
        created,
        (200, json!({"metadata": table.metadata()})),
    ])
    .await;
    let world = World::with_catalog(model.storage.clone(), Clock::new(), Arc::new(catalog));
    world.clock.counter.store(1000, std::sync::atomic::Ordering::Relaxed);
    append(&mut world.open().await, 1).await;

    let (lines, bodies): (Vec<String>, Vec<Value>) = server.await.unwrap().into_iter().unzip();
    let namespaces = "/api/v1/catalogs/a%7Cb/namespaces";
    let tables = format!("{namespaces}/eu%1Fweb%20shop/tables");
    let (load, create) = (format!("GET {tables}/orders?snapshots=all"), format!("POST {tables}"));
    let (add, commit) = (format!("POST {namespaces}"), format!("POST {tables}/orders"));
    assert_eq!(
        lines,
        ["GET /api/v1/config?warehouse=s3%3A%2F%2Flake", &load, &create, &add, &add, &create, &load, &commit]
    );
    assert_eq!(bodies[4]["namespace"], json!(["eu", "web shop"]));
    assert_eq!(bodies[5]["location"], "s3://lake/shop/orders");
    let requirements = json!([
        {"type": "assert-table-uuid", "uuid": table.metadata().table_uuid},
        {"type": "assert-current-schema-id", "current-schema-id": 0},
        {"type": "assert-last-assigned-field-id", "last-assigned-field-id": table.metadata().last_column_id},
        {"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": null},
    ]);
    assert_eq!(bodies[7]["requirements"], requirements);
    let id = &bodies[7]["updates"][0]["snapshot"]["snapshot-id"];
    assert_eq!(
        bodies[7]["updates"][1],
        json!({"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": id})
    );
}

#[tokio::test]
async fn a_failed_commit_is_classified_and_not_repeated() {
    for (response, kind, part) in [
        (problem(409, "CommitFailedException"), Conflict, "CommitFailedException: the token *** was sent"),
        (problem(404, "NoSuchTableException"), Conflict, "dropped"),
        (problem(500, "CommitStateUnknownException"), Unavailable, "status 500"),
        ((503, json!("try later")), Unavailable, "status 503"),
        ((200, json!("please log in")), Unavailable, "not with JSON"),
        (problem(401, "NotAuthorizedException"), Stopped, "credentials"),
        ((404, json!("not found")), Stopped, "check the catalog's URL"),
    ] {
        let (catalog, server) = serve(vec![response]).await;
        let result = catalog.commit(NAME, &[], &[]).await;
        assert!(!format!("{result:?}").contains("hunter2"));
        assert_fails(result, kind, part);
        assert_eq!(server.await.unwrap().len(), 2);
    }
}

#[tokio::test]
async fn only_the_catalog_can_report_a_missing_table() {
    let (catalog, server) = serve(vec![problem(404, "NoSuchTableException"), (404, json!("not found"))]).await;
    assert_eq!(catalog.load(NAME).await, Ok(None));
    assert_fails(catalog.load(NAME).await, Stopped, "status 404");
    server.await.unwrap();
}

#[test]
fn an_invalid_url_is_rejected_without_showing_it() {
    for url in ["http://user:hunter2@catalog", "http://catalog?token=hunter2", "hunter2", "ftp://hunter2"] {
        let error = RestCatalog::new(config(url.to_owned())).map(drop).unwrap_err();
        assert!(error.kind == Stopped && !error.message.contains("hunter2"), "{error}");
    }
}
