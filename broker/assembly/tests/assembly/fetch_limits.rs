// SPDX-License-Identifier: Apache-2.0
//! What a consumer sees at the limits of Fetch. `make check-isolation` measures what other clients see.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests may panic")]

use odradek_harness::TIMEOUT;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{FetchPartition, FetchRequest, FetchResponse};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::support::{
    BY_NAME, batch, config, connect, create, fetch_request, frame_of, now_ms, produce, produce_request, response_to,
    start, try_start,
};

/// Longer than any test.
const WAIT_MS: i32 = 300_000;

async fn next_response(stream: &mut TcpStream) -> FetchResponse {
    tokio::time::timeout(TIMEOUT, response_to::<FetchRequest>(stream, BY_NAME)).await.unwrap()
}

fn has_records(response: &FetchResponse) -> bool {
    response.responses[0].partitions[0].records.as_ref().is_some_and(|records| !records.is_empty())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_request_of_a_fetch_session_ends_the_waiting_one() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(folder.path()).await;
    let mut client = connect(address).await;
    create(&mut client, "t", 1, &[]).await;
    let opening = FetchRequest { session_epoch: 0, ..fetch_request("t", 0, 0, 1 << 20) };
    let session_id = client.call_version(&opening, BY_NAME).await.unwrap().session_id;
    let request = |session_epoch| FetchRequest { session_id, session_epoch, ..fetch_request("t", 0, WAIT_MS, 1 << 20) };
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&[1, 2].map(|epoch| frame_of(&request(epoch), BY_NAME)).concat()).await.unwrap();
    assert_eq!(next_response(&mut stream).await.error_code, ErrorCode::InvalidFetchSessionEpoch.code());
    produce(&mut client, "t", batch(&[b"record"], now_ms())).await;
    assert!(has_records(&next_response(&mut stream).await));
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn beyond_its_allowance_a_client_is_throttled_but_its_small_consumers_still_wait() {
    const PARTITIONS: i32 = 100;
    let folder = tempfile::tempdir().unwrap();
    let mut small = config(folder.path(), &[]);
    // The allowance of one client is 2 MiB, or 38 of these requests.
    small.memory_limit_bytes = Some(64 << 20);
    let broker = try_start(small).await.unwrap();
    let address = broker.address("plain").unwrap();
    let mut client = connect(address).await;
    create(&mut client, "t", PARTITIONS, &[]).await;
    let mut wide = fetch_request("t", 0, WAIT_MS, 1 << 20);
    let first = wide.topics[0].partitions[0].clone();
    wide.topics[0].partitions =
        (0..PARTITIONS).map(|partition| FetchPartition { partition, ..first.clone() }).collect();
    let mut greedy = TcpStream::connect(address).await.unwrap();
    // The broker starts requests in order, so this record shows that it has started all of the fetches.
    create(&mut client, "started", 1, &[]).await;
    let last = frame_of(&produce_request("started", batch(&[b"record"], now_ms()), 1), BY_NAME);
    greedy.write_all(&[frame_of(&wide, BY_NAME).repeat(40), last].concat()).await.unwrap();
    assert!(has_records(&client.call_version(&fetch_request("started", 0, WAIT_MS, 1 << 20), BY_NAME).await.unwrap()));
    assert!(client.call_version(&wide, BY_NAME).await.unwrap().throttle_time_ms > 0);

    let mut other = connect(address).await;
    let waited = other.call_version(&fetch_request("t", 0, 50, 1 << 20), BY_NAME).await.unwrap();
    assert_eq!(waited.throttle_time_ms, 0);
    produce(&mut other, "t", batch(&[b"record"], now_ms())).await;
    assert!(has_records(&client.call_version(&wide, BY_NAME).await.unwrap()));
    assert!(has_records(&next_response(&mut greedy).await));
    drop(greedy);
    broker.shutdown().await;
}
