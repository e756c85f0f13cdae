// SPDX-License-Identifier: Apache-2.0
//! The cloud adapter with real servers.
use bytes::Bytes;
use odradek_harness::{StoreProgram, StoreProxy, StoreProxyFaults, StoreServer, TIMEOUT, eventually_async};
use odradek_objects::StoreErrorKind::{Denied, InvalidConfig, Unavailable};
use odradek_objects::{ObjectStore as _, StoreConfig, StoreFuture};
use odradek_objects_cloud::CloudStore;

use crate::contract::{self, assert_fails, chunks};

fn config(server: &StoreServer, url_suffix: &str) -> StoreConfig {
    StoreConfig {
        endpoint: Some(server.endpoint()),
        credentials_directory: Some(server.credentials_directory()),
        ..StoreConfig::new(format!("{}{url_suffix}", server.url()).parse().unwrap())
    }
}

async fn check(program: StoreProgram) {
    let server = StoreServer::start(program).unwrap();
    let bucket = CloudStore::new(config(&server, ""));
    // The volume server of SeaweedFS may still be starting.
    retry(|| bucket.put("one/two2", chunks("neighbour"))).await;
    let own = config(&server, "/one/two");
    let store = CloudStore::new(own.clone());
    contract::check(&store, &own.url).await;
    server.create_bucket(&format!("{}-old", StoreServer::BUCKET)).unwrap();
    for source in [config(&server, "/one/three"), config(&server, "-old/four")] {
        if own.can_copy_from(&source) {
            contract::check_copy_from(&store, &CloudStore::new(source.clone()), &source.url).await;
        }
    }
    assert_eq!(bucket.list_prefixes("", None, 10).await.unwrap().items, ["one/"]);
    assert_eq!(bucket.get("one/two2", 10).await.unwrap(), "neighbour");
    contract::check_failure(&CloudStore::new(config(&server, "-missing")), InvalidConfig).await;
    server.write_credentials(StoreServer::ACCESS_KEY, "wrong0secret").unwrap();
    contract::check_failure(&CloudStore::new(config(&server, "")), Denied).await;
}

/// Repeats an operation that may only fail as unavailable.
async fn retry<'a, T>(operation: impl Fn() -> StoreFuture<'a, T>) -> T {
    let result = eventually_async(TIMEOUT, async || {
        Ok(operation().await.inspect_err(|error| assert_eq!(error.kind, Unavailable, "{error}"))?)
    });
    result.await.unwrap()
}

#[tokio::test]
#[ignore = "needs MinIO: make test-all"]
async fn minio_keeps_the_contract() {
    check(StoreProgram::Minio).await;
}

#[tokio::test]
#[ignore = "needs SeaweedFS: make check-stores"]
async fn seaweedfs_keeps_the_contract() {
    check(StoreProgram::SeaweedFs).await;
}

#[tokio::test]
#[ignore = "needs Azurite: make check-stores"]
async fn azurite_keeps_the_contract() {
    check(StoreProgram::Azurite).await;
}

#[tokio::test]
#[ignore = "needs MinIO: make test-all"]
async fn revoked_credentials_are_replaced_without_a_restart() {
    let server = StoreServer::start(StoreProgram::Minio).unwrap();
    let store = CloudStore::new(config(&server, ""));
    for user in ["alice", "bobby"] {
        server.set_user(user, &user.repeat(2)).unwrap();
        server.write_credentials(user, &user.repeat(2)).unwrap();
        eventually_async(TIMEOUT, async || Ok(store.put("a", chunks(user)).await?)).await.unwrap();
        assert_eq!(server.get(StoreServer::BUCKET, "a").unwrap(), user.as_bytes());
        server.remove_user(user).unwrap();
        assert_fails(store.get("a", 10).await, Denied, "InvalidAccessKeyId");
    }
}

#[tokio::test]
#[ignore = "needs MinIO: make test-all"]
async fn cut_and_rejected_requests_never_give_wrong_results() {
    let server = StoreServer::start(StoreProgram::Minio).unwrap();
    let proxy = StoreProxy::start(server.address(), 1).unwrap();
    let store = CloudStore::new(StoreConfig { endpoint: Some(proxy.endpoint()), ..config(&server, "") });
    proxy.set_faults(StoreProxyFaults { reject_per_mille: 1000, ..StoreProxyFaults::default() });
    assert_fails(store.put("rejected", chunks("a")).await, Unavailable, "SlowDown");
    assert_eq!(proxy.requests().puts, 3);

    proxy.set_faults(StoreProxyFaults { reject_per_mille: 100, cut_per_mille: 300, ..StoreProxyFaults::default() });
    for number in 1..=10_u8 {
        let (key, content) = (number.to_string(), Bytes::from(vec![number; 100_000]));
        if number % 2 == 0 {
            retry(|| store.put(&key, vec![content.clone()])).await;
        } else {
            assert!(retry(|| store.create(&key, content.clone())).await);
        }
        assert_eq!(retry(|| store.get(&key, 100_000)).await, content);
        assert_eq!(retry(|| store.get_range(&key, 1..100_000)).await, content.slice(1..));
        assert_eq!(retry(|| store.list("", None, 100)).await.items.len(), usize::from(number));
    }
    assert!(proxy.requests().cut > 0);
    assert_eq!(server.list(StoreServer::BUCKET).unwrap().into_values().collect::<Vec<u64>>(), [100_000; 10]);
}
