// SPDX-License-Identifier: Apache-2.0
//! Malformed requests over real sockets: the broker responds like Kafka or closes the connection, counts the
//! reason, and keeps serving other clients.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

use crate::support::{batch, connect, create, now_ms, produce, start};
use bytes::{BufMut, BytesMut};
use odradek_harness::http::get_async;
use odradek_harness::{TIMEOUT, eventually_async};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A request frame: size, API key, version, correlation id, null client id, body.
fn frame(key: i16, version: i16, body: &[u8]) -> Vec<u8> {
    let mut frame = BytesMut::new();
    frame.put_i32(10 + body.len() as i32);
    frame.put_i16(key);
    frame.put_i16(version);
    frame.put_i32(7);
    frame.put_i16(-1);
    frame.put_slice(body);
    frame.to_vec()
}

/// Reads everything until the broker closes the connection.
async fn answer_until_close(address: std::net::SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut answer = Vec::new();
    // A reset counts as closed.
    let _ = timeout(TIMEOUT, stream.read_to_end(&mut answer)).await.expect("the broker closes");
    answer
}

async fn metric(http: std::net::SocketAddr, name: &str) -> u64 {
    let text = get_async(http, "/metrics").await.unwrap().body;
    let line = text.lines().find(|line| line.starts_with(name)).unwrap_or_else(|| panic!("no {name} in {text}"));
    line.rsplit_once(' ').unwrap().1.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_keep_no_probe_out() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, _) = start(folder.path()).await;
    let http = broker.http().unwrap();
    let (mut idle, begun) = (Vec::new(), std::time::Instant::now());
    for _ in 0..100 {
        idle.push(TcpStream::connect(http).await.unwrap());
    }
    // A probe that waited for idle connections to time out would get its response after these 10 s.
    let probe = timeout(std::time::Duration::from_secs(10).saturating_sub(begun.elapsed()), get_async(http, "/livez"));
    assert_eq!(probe.await.unwrap().unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_requests_close_their_connection_and_are_counted() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(folder.path()).await;
    let mut good = connect(address).await;
    create(&mut good, "t", 1, &[]).await;
    let sizes = [-1, 0, 7, 104_857_601, i32::MAX, i32::MIN];
    for size in sizes {
        let mut bytes = size.to_be_bytes().to_vec();
        bytes.extend([0; 64]);
        assert!(answer_until_close(address, &bytes).await.is_empty(), "size {size}");
    }
    assert!(answer_until_close(address, b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.is_empty());
    assert!(answer_until_close(address, b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03").await.is_empty());
    let http = broker.http().unwrap();
    let reason = |name: &str| format!("odradek_connections_closed_total{{reason=\"{name}\"}}");
    assert_eq!(metric(http, &reason("bad_size")).await, sizes.len() as u64 + 2);

    for (key, version) in [(999, 0), (-1, 0), (0, -1), (0, 99), (1, 3), (3, 14), (i16::MAX, i16::MAX)] {
        assert!(answer_until_close(address, &frame(key, version, &[0; 8])).await.is_empty(), "key {key} v{version}");
    }
    assert_eq!(metric(http, &reason("unknown_request")).await, 7);

    // Metadata with an impossible array length, a truncated body, and a name that exceeds the body.
    for body in [&[0x7f, 0xff, 0xff, 0xff][..], &[0, 0], &[0, 0, 0, 1, 0, 3, 1, 2]] {
        assert!(answer_until_close(address, &frame(3, 1, body)).await.is_empty(), "{body:?}");
    }
    assert_eq!(metric(http, &reason("malformed")).await, 3);

    // An incomplete frame.
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&[0, 0, 0, 100, 0, 18]).await.unwrap();
    drop(stream);
    let is_counted = async || {
        let text = get_async(http, "/metrics").await?.body;
        anyhow::ensure!(text.contains(&format!("{} 1\n", reason("truncated"))), "{text}");
        Ok(())
    };
    eventually_async(TIMEOUT, is_counted).await.unwrap();

    assert_eq!(produce(&mut good, "t", batch(&[b"still here"], now_ms())).await.error_code, 0);
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_version_of_api_versions_gets_version_0_with_error_35() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(folder.path()).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&frame(18, 99, &[0, 1, 2, 3])).await.unwrap();
    let size = timeout(TIMEOUT, stream.read_i32()).await.unwrap().unwrap();
    let mut answer = vec![0; size as usize];
    stream.read_exact(&mut answer).await.unwrap();
    // Correlation id; error 35; one API: 18 from 0 to 5.
    assert_eq!(answer, [0, 0, 0, 7, 0, 35, 0, 0, 0, 1, 0, 18, 0, 0, 0, 5]);
    // The connection stays open, so that the client can retry with a supported version.
    stream.write_all(&frame(18, 0, &[])).await.unwrap();
    assert!(timeout(TIMEOUT, stream.read_i32()).await.unwrap().unwrap() > 16);
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn trailing_bytes_after_a_request_are_ignored_like_in_kafka() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(folder.path()).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    // Metadata 13 for all topics as librdkafka 2.12 sends it: header's tags, null, two flags, tags, three bytes more.
    stream.write_all(&frame(3, 13, &[0, 0, 1, 0, 0, 0, 0, 0])).await.unwrap();
    let size = timeout(TIMEOUT, stream.read_i32()).await.expect("an answer").expect("not closed");
    assert!(size > 8, "an answer of {size} bytes");
    assert_eq!(stream.read_i32().await.unwrap(), 7);
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acks_0_gets_no_response_and_a_failure_closes_the_connection() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(folder.path()).await;
    let mut client = connect(address).await;
    create(&mut client, "t", 1, &[]).await;
    let mut sender = connect(address).await;
    let request = crate::support::produce_request("t", batch(&[b"a"], now_ms()), 0);
    let mut encoder = odradek_wire::Encoder::framed();
    let header = odradek_wire::RequestHeader {
        key: odradek_wire::ApiKey::Produce,
        version: crate::support::BY_NAME,
        correlation_id: 5,
        client_id: None,
        via: None,
    };
    header.encode(&mut encoder).unwrap();
    odradek_wire::Message::encode(&request, &mut encoder, crate::support::BY_NAME).unwrap();
    let bytes: Vec<u8> = encoder.finish().unwrap().concat();
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&bytes).await.unwrap();
    stream.write_all(&frame(18, 0, &[])).await.unwrap();
    // The first response belongs to the second request.
    let size = timeout(TIMEOUT, stream.read_i32()).await.unwrap().unwrap();
    assert!(size > 0);
    assert_eq!(stream.read_i32().await.unwrap(), 7);
    let fetched =
        sender.call_version(&crate::support::fetch_request("t", 0, 0, 1 << 20), crate::support::BY_NAME).await.unwrap();
    assert_eq!(fetched.responses[0].partitions[0].high_watermark, 1);

    let missing = crate::support::produce_request("missing", batch(&[b"a"], now_ms()), 0);
    let mut encoder = odradek_wire::Encoder::framed();
    header.encode(&mut encoder).unwrap();
    odradek_wire::Message::encode(&missing, &mut encoder, crate::support::BY_NAME).unwrap();
    assert!(answer_until_close(address, &encoder.finish().unwrap().concat()).await.is_empty());
    broker.shutdown().await;
}

/// The body of the next response, without the correlation id.
async fn next_answer(stream: &mut TcpStream) -> Vec<u8> {
    let size = timeout(TIMEOUT, stream.read_i32()).await.expect("an answer").expect("not closed");
    assert_eq!(stream.read_i32().await.unwrap(), 7);
    let mut answer = vec![0; size as usize - 4];
    stream.read_exact(&mut answer).await.unwrap();
    answer
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_utf8_is_decoded_like_in_java() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(folder.path()).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    // ApiVersions 0 with a client id in Latin-1.
    stream.write_all(&[0, 0, 0, 13, 0, 18, 0, 0, 0, 0, 0, 7, 0, 3, b'm', 0xfc, b'l']).await.unwrap();
    assert_eq!(next_answer(&mut stream).await[..2], [0, 0]);
    // Metadata 1: the invalid name is returned with the replacement character.
    stream.write_all(&frame(3, 1, &[0, 0, 0, 1, 0, 2, b'x', 0xff])).await.unwrap();
    let answer = next_answer(&mut stream).await;
    let topic = &[0, 0, 0, 1, 0, 17, 0, 4, b'x', 0xef, 0xbf, 0xbd, 0, 0, 0, 0, 0][..];
    assert!(answer.ends_with(topic), "{answer:?}");
    // DeleteTopics 1: the topic is unknown.
    stream.write_all(&frame(20, 1, &[0, 0, 0, 1, 0, 2, b'x', 0xff, 0, 0, 0, 9])).await.unwrap();
    let answer = next_answer(&mut stream).await;
    assert!(answer.ends_with(&[0, 4, b'x', 0xef, 0xbf, 0xbd, 0, 3]), "{answer:?}");
    broker.shutdown().await;
}
