// SPDX-License-Identifier: Apache-2.0
//! The cloud adapter with scripted servers that differ from Amazon's.
use odradek_objects::StoreErrorKind::{InvalidConfig, Unavailable};
use odradek_objects::{ObjectInfo, ObjectStore as _, StoreConfig, UploadChecksum};
use odradek_objects_cloud::CloudStore;

use crate::contract::{assert_fails, chunks};
use crate::responses::error;
use crate::scripted_server::{ScriptedServer, response};

const ETAG: &str = "etag: \"1\"\r\n";
const CRC: &str = "x-amz-checksum-crc64nvme: ";
/// The header with the hash of the text `abc`.
const SHA256: &str = "x-amz-content-sha256: ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

/// For each request so far, whether it has the CRC, and whether it has the hash.
async fn checksums(server: &ScriptedServer) -> Vec<(bool, bool)> {
    server.requests().await.iter().map(|request| (request.contains(CRC), request.contains(SHA256))).collect()
}

#[tokio::test]
async fn a_server_that_rejects_checksum_headers_gets_signed_uploads_and_single_deletions() {
    for (status, code) in [(400, "InvalidArgument"), (501, "NotImplemented")] {
        let server = ScriptedServer::start(move |head| {
            if head.contains("x-amz-checksum-") { error(status, code, "") } else { response(200, ETAG, "") }
        })
        .await;
        let store = server.store("s3");
        for key in ["a", "b"] {
            store.put(key, chunks("abc")).await.unwrap();
        }
        assert_eq!(checksums(&server).await, [(true, false), (false, true), (false, true)]);
        for key in ["a", "b"] {
            store.delete(&[key.to_owned()]).await.unwrap();
        }
        let requests = server.requests().await;
        let lines: Vec<&str> = requests[3..].iter().map(|request| request.split(" HTTP").next().unwrap()).collect();
        assert_eq!(lines, ["POST /records?delete", "DELETE /records/a", "DELETE /records/b"]);
        assert_eq!(store.workarounds().len(), 2);
    }
}

#[tokio::test]
async fn the_crc_is_used_only_while_the_server_confirms_it() {
    for (is_confirmed, second) in [(true, (true, false)), (false, (false, true))] {
        let server = ScriptedServer::start(move |head| {
            let crc = head.lines().find(|line| is_confirmed && line.starts_with(CRC));
            response(200, &crc.map_or_else(|| ETAG.to_owned(), |crc| format!("{ETAG}{crc}\r\n")), "")
        })
        .await;
        let store = server.store("s3");
        for key in ["a", "b"] {
            store.put(key, chunks("abc")).await.unwrap();
        }
        assert_eq!(checksums(&server).await, [(true, false), second]);
    }
}

#[tokio::test]
async fn an_upload_is_repeated_with_a_signature_if_the_server_responds_with_another_crc() {
    let server = ScriptedServer::start(|_| response(200, &format!("{ETAG}{CRC}AAAAAAAAAAA=\r\n"), "")).await;
    let store = server.store("s3");
    store.put("a", chunks("abc")).await.unwrap();
    assert_eq!(checksums(&server).await, [(true, false), (false, true)]);
}

#[tokio::test]
async fn an_upload_fails_if_the_server_names_another_kms_key_than_the_requested_arn() {
    let server = ScriptedServer::start(|_| {
        let encryption = "x-amz-server-side-encryption";
        let headers = format!("{ETAG}{encryption}: aws:kms\r\n{encryption}-aws-kms-key-id: arn:aws:kms:eu:1:key/a\r\n");
        response(200, &headers, "")
    })
    .await;
    let store = |key: &str| CloudStore::new(StoreConfig { kms_key_id: Some(key.into()), ..server.config("s3") });
    for key in ["a", "alias/b", "arn:aws:kms:eu:1:alias/b", "arn:aws:kms:eu:1:key/a"] {
        store(key).put("a", chunks("abc")).await.unwrap();
    }
    assert_fails(store("arn:aws:kms:eu:1:key/b").put("a", chunks("abc")).await, InvalidConfig, "another KMS key");
}

#[tokio::test]
async fn a_server_that_needs_the_crc_without_confirming_it_still_gets_its_uploads() {
    let server = ScriptedServer::start(|head| {
        if head.contains(CRC) { response(200, ETAG, "") } else { error(400, "InvalidRequest", "") }
    })
    .await;
    let store = server.store("s3");
    for key in ["a", "b"] {
        store.put(key, chunks("abc")).await.unwrap();
    }
    assert_eq!(checksums(&server).await, [(true, false), (false, true), (true, false)]);
}

#[tokio::test]
async fn a_configured_checksum_is_never_replaced() {
    for (checksum, expected) in [(UploadChecksum::Crc64Nvme, (true, false)), (UploadChecksum::Sha256, (false, true))] {
        let server = ScriptedServer::start(|_| error(501, "NotImplemented", "")).await;
        let store = CloudStore::new(StoreConfig { checksum: Some(checksum), ..server.config("s3") });
        assert_fails(store.put("a", chunks("abc")).await, InvalidConfig, "NotImplemented");
        assert_eq!(checksums(&server).await, [expected]);
    }
}

#[tokio::test]
async fn an_upload_with_a_kms_key_succeeds_only_if_the_server_confirms_the_encryption() {
    let server = ScriptedServer::start(|head| {
        let is_ignored = head.starts_with("PUT /records/ignored ");
        let encryption = if is_ignored { "" } else { "x-amz-server-side-encryption: aws:kms\r\n" };
        response(200, &format!("{ETAG}{encryption}"), "<CopyObjectResult></CopyObjectResult>")
    })
    .await;
    let config = StoreConfig { kms_key_id: Some("alias/records".into()), ..server.config("s3") };
    let store = CloudStore::new(config.clone());
    // The second upload uses the other checksum.
    for key in ["a", "b"] {
        store.put(key, chunks("abc")).await.unwrap();
    }
    store.copy(&config.url, "a", "c").await.unwrap();
    store.copy(&"s3://old".parse().unwrap(), "a", "d").await.unwrap();
    assert_fails(store.put("ignored", chunks("abc")).await, InvalidConfig, "does not confirm");
    let requests = server.requests().await;
    assert_eq!(requests.iter().filter(|request| request.contains("-aws-kms-key-id: alias/records\r\n")).count(), 5);
}

#[tokio::test]
async fn a_rejection_with_another_cause_changes_no_later_request() {
    let server = ScriptedServer::start(|_| error(400, "AuthorizationHeaderMalformed", "")).await;
    let store = server.store("s3");
    assert_fails(store.put("a", chunks("abc")).await, InvalidConfig, "region");
    assert_fails(store.delete(&["a".to_owned()]).await, InvalidConfig, "region");
    assert!(store.workarounds().is_empty());
}

#[tokio::test]
async fn a_listing_continues_after_a_page_of_directories_and_keeps_empty_objects() {
    let server = ScriptedServer::start(|head| {
        let (keys, end) = if head.contains("continuation-token=next") {
            (["a/b/", "a/b/empty"], "<IsTruncated>false</IsTruncated>")
        } else {
            (["a/", "a//foreign"], "<NextContinuationToken>next</NextContinuationToken>")
        };
        let rest = "<Size>0</Size><LastModified>2026-01-01T00:00:00Z</LastModified>";
        let entries = keys.map(|key| format!("<Contents><Key>{key}</Key>{rest}</Contents>")).concat();
        response(200, "", &format!("<ListBucketResult>{entries}{end}</ListBucketResult>"))
    })
    .await;
    for scheme in ["s3", "gs"] {
        let page = server.store(scheme).list("", None, 2).await.unwrap();
        assert_eq!(page.items, [ObjectInfo { key: "a/b/empty".to_owned(), size: 0 }]);
        assert!(!page.has_more);
    }
}

#[tokio::test]
async fn errors_say_what_to_change() {
    let old_listing = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
    for (reply, kind, advice) in [
        (response(301, "x-amz-bucket-region: eu-west-1\r\n", ""), InvalidConfig, "is in the region eu-west-1"),
        (error(403, "SecondLevelDomainForbidden", ""), InvalidConfig, "virtual-hosted"),
        (response(413, "", "<html></html>"), InvalidConfig, "accept larger requests"),
        (response(200, "", old_listing), Unavailable, "ListObjectsV2"),
    ] {
        let server = ScriptedServer::start(move |_| reply.clone()).await;
        assert_fails(server.store("s3").list("", None, 1).await, kind, advice);
    }
}
