// SPDX-License-Identifier: Apache-2.0
//! The cloud adapter with a scripted server: wrong responses, secrets, private CAs and proxies.
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;
use odradek_harness::certificates::Ca;
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_objects::StoreErrorKind::{Denied, InvalidConfig, NotFound, TooLarge, Unavailable};
use odradek_objects::{ObjectStore as _, StoreConfig, probe_conditional_writes};
use odradek_objects_cloud::CloudStore;

use crate::contract::{assert_fails, check_failure, chunks};
use crate::scripted_server::{HOST, SECRET, ScriptedServer, response};

const SCHEMES: [&str; 3] = ["s3", "gs", "az"];

pub(crate) fn error(status: u16, code: &str, message: &str) -> String {
    response(status, "", &format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>"))
}

#[tokio::test]
async fn only_the_store_can_report_a_missing_object() {
    let missing_object = ScriptedServer::start(|_| error(404, "NoSuchKey", "")).await;
    let missing_bucket = ScriptedServer::start(|_| error(404, "NoSuchBucket", "")).await;
    let other_server = ScriptedServer::start(|_| response(404, "", "<html>Not Found</html>")).await;
    for scheme in SCHEMES {
        assert_fails(missing_object.store(scheme).get("a", 1).await, NotFound, "://records/a");
        assert_fails(missing_object.store(scheme).list("", None, 1).await, InvalidConfig, "endpoint");
        check_failure(&missing_bucket.store(scheme), InvalidConfig).await;
        check_failure(&other_server.store(scheme), InvalidConfig).await;
    }
    missing_object.store("gs").delete(&["a".to_owned()]).await.unwrap();
}

#[tokio::test]
async fn the_probe_rejects_a_store_that_ignores_conditions() {
    let server = ScriptedServer::start(|_| response(200, "etag: \"1\"\r\n", "")).await;
    assert_fails(probe_conditional_writes(&server.store("gs"), "probe").await, InvalidConfig, "conditional writes");
    assert!(server.requests().await[1].contains("x-goog-if-generation-match: 0\r\n"));
}

#[tokio::test]
async fn a_refused_creation_is_compared_even_if_the_server_closes_its_connection_each_time() {
    let is_closed = AtomicBool::new(false);
    let server = ScriptedServer::start(move |head| match is_closed.swap(head.starts_with("PUT"), Ordering::Relaxed) {
        _ if head.starts_with("PUT") => error(412, "PreconditionFailed", ""),
        true => String::new(),
        false => response(200, "", "b"),
    })
    .await;
    assert!(!server.store("s3").create("a", "a".into()).await.unwrap());
}

#[tokio::test]
async fn a_copy_from_another_bucket_is_sent_to_the_own_bucket() {
    let server = ScriptedServer::start(|_| response(200, "", "<CopyObjectResult></CopyObjectResult>")).await;
    let store = server.store("s3");
    for bucket in ["old", "older"] {
        store.copy(&format!("s3://{bucket}/prefix").parse().unwrap(), "a", "b").await.unwrap();
        let request = server.requests().await.pop().unwrap();
        assert!(request.starts_with("PUT /records/b "), "{request}");
        assert!(request.contains(&format!("x-amz-copy-source: {bucket}/prefix/a\r\n")), "{request}");
    }
}

#[tokio::test]
async fn a_web_page_is_neither_a_listing_nor_a_confirmation() {
    let server = ScriptedServer::start(|_| response(200, "", "<html><p>Please log in</p></html>")).await;
    let checks =
        SCHEMES.map(|scheme| (server.store(scheme), server.config(scheme).url)).map(|(store, url)| async move {
            assert_fails(store.list("", None, 1).await, Unavailable, "listing");
            assert_fails(store.put("a", chunks("a")).await, Unavailable, "records/a");
            assert_fails(store.copy(&url, "a", "b").await, Unavailable, "confirm");
            assert_fails(store.get_range("a", 0..100).await, Unavailable, "range");
        });
    join_all(checks).await;
}

#[tokio::test]
async fn responses_are_bounded_and_a_cut_one_is_no_short_object() {
    for oversized in ["HTTP/1.1 200 X\r\ncontent-length: 1000000000000\r\n\r\n", "HTTP/1.1 200 X\r\n\r\nno length"] {
        let server = ScriptedServer::start(move |_| oversized.to_owned()).await;
        assert_fails(server.store("s3").get("a", 4).await, TooLarge, "4 bytes");
    }
    let cut = "HTTP/1.1 206 X\r\ncontent-range: bytes 0-3/4\r\ncontent-length: 4\r\n\r\nab";
    let server = ScriptedServer::start(move |_| cut.to_owned()).await;
    assert_fails(server.store("s3").get_range("a", 0..4).await, Unavailable, "records/a");
    assert_eq!(server.requests().await.len(), 3);
}

#[tokio::test]
async fn a_deletion_fails_if_one_of_its_keys_does() {
    for (key, code, kind) in [("a", "AccessDenied", Denied), ("never-requested", "NoSuchKey", Unavailable)] {
        let error = format!("<Error><Key>{key}</Key><Code>{code}</Code><Message>No</Message></Error>");
        let server =
            ScriptedServer::start(move |_| response(200, "", &format!("<DeleteResult>{error}</DeleteResult>"))).await;
        assert_fails(server.store("s3").delete(&["a".to_owned()]).await, kind, "records/a");
    }
}

#[tokio::test]
async fn a_locked_object_does_not_keep_the_later_ones() {
    let server = ScriptedServer::start(|head| {
        if head.contains("locked") { error(403, "AccessDenied", "a legal hold") } else { response(200, "", "") }
    })
    .await;
    let keys: Vec<String> =
        ["locked".to_owned()].into_iter().chain((0..50).map(|number| format!("a{number}"))).collect();
    assert_fails(server.store("gs").delete(&keys).await, Denied, "a legal hold");
    assert_eq!(server.requests().await.len(), keys.len());
}

#[tokio::test]
async fn an_upload_has_a_checksum_but_no_hash() {
    let server = ScriptedServer::start(|_| response(200, "etag: \"1\"\r\n", "")).await;
    server.store("s3").put("a", [chunks("one"), chunks("two")].concat()).await.unwrap();
    let request = server.requests().await.concat();
    for part in ["UNSIGNED-PAYLOAD", "x-amz-checksum-crc64nvme: ", "content-length: 6\r\n", "\r\n\r\nonetwo"] {
        assert!(request.contains(part), "{request}");
    }
}

#[tokio::test]
async fn errors_quote_the_store_but_no_credentials() {
    let server = ScriptedServer::start(|head| {
        let with_secrets: Vec<&str> = head.lines().filter(|line| line.contains("hunter2")).collect();
        error(403, "Rejected", &format!("You sent {}", with_secrets.join(" ").replace('&', "&amp;")))
    })
    .await;
    for scheme in ["s3", "az"] {
        let store = server.store(scheme);
        for error in check_failure(&store, Denied).await {
            assert!(error.reason.contains("403: Rejected: You sent") && error.reason.contains("***"), "{error}");
            assert!(!format!("{error:?} {store:?}").contains("hunter2"), "{error}");
        }
    }
    let unreachable = StoreConfig { endpoint: Some("http://127.0.0.1:1".into()), ..server.config("az") };
    let error = CloudStore::new(unreachable).get("a", 1).await.unwrap_err();
    assert!(error.kind == Unavailable && !error.reason.contains("hunter2"), "{error}");

    server.mount(&[("key.json", r#"{"disable_oauth": "hunter2"}"#), ("AWS_ACCESS_KEY_ID", "hunter2\nhunter2")]);
    for scheme in SCHEMES {
        let error = server.store(scheme).get("a", 1).await.unwrap_err();
        assert!(error.kind == InvalidConfig && !error.reason.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn a_secret_is_read_again_and_never_replaced_by_another_identity() {
    let server = ScriptedServer::start(|head| {
        let is_new = head.contains("Credential=new-id/") && !head.contains("x-amz-security-token");
        if is_new { response(200, "", "content") } else { error(403, "InvalidAccessKeyId", "") }
    })
    .await;
    let store = server.store("s3");
    server.mount(&[("accessKey", "a")]);
    assert_fails(store.get("a", 7).await, InvalidConfig, "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
    server.mount(&SECRET);
    assert_fails(store.get("a", 7).await, Denied, "InvalidAccessKeyId");
    server.mount(&[("AWS_ACCESS_KEY_ID", "new-id"), ("AWS_SECRET_ACCESS_KEY", "new-key")]);
    eventually_async(TIMEOUT, async || Ok(store.get("a", 7).await?)).await.unwrap();
}

#[tokio::test]
async fn a_store_with_a_private_ca_is_reached_through_a_proxy() {
    let server = ScriptedServer::start(|_| response(200, "", "content")).await;
    let ca_file = server.directory.path().join("ca.crt");
    let store = CloudStore::new(StoreConfig {
        endpoint: Some(format!("https://{HOST}")),
        ca_file: Some(ca_file.clone()),
        proxy: Some(server.url.replace("//", "//alice:hunter2@")),
        ..server.config("s3")
    });
    assert_fails(store.get("a", 7).await, InvalidConfig, "ca.crt is missing");
    std::fs::write(&ca_file, "text").unwrap();
    assert_fails(store.get("a", 7).await, InvalidConfig, "no PEM certificate");
    std::fs::write(&ca_file, Ca::new("other").unwrap().pem()).unwrap();
    let reason = store.get("a", 7).await.unwrap_err().reason;
    assert!(
        reason.contains("certificate") && reason.contains("through the proxy") && !reason.contains("hunter2"),
        "{reason}"
    );

    std::fs::write(&ca_file, server.ca.pem()).unwrap();
    assert_eq!(eventually_async(TIMEOUT, async || Ok(store.get("a", 7).await?)).await.unwrap(), "content");
    let tunnel = server.requests().await[0].to_ascii_lowercase();
    assert!(
        tunnel.starts_with("connect store.invalid:443 ") && tunnel.contains("proxy-authorization: basic"),
        "{tunnel}"
    );
}
