// SPDX-License-Identifier: Apache-2.0
//! Limits, deadlines and response order of connections, with a test service.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use odradek_harness::{TIMEOUT, wait_until_async};
use odradek_net::budget::Budget;
use odradek_net::connection::{ConnectionLimits, IN_FLIGHT_REQUESTS};
use odradek_net::direct_wake::wake_directly;
use odradek_net::frame::{FIRST_BUFFER, KNOWN_BUFFER};
use odradek_net::{CloseReason, ConnectionContext, EncodedResponse, Flow, RequestOutcome, Service, StartedRequest};
use odradek_wire::RequestEffect;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::support::listeners::{Seen, listener, serve};

/// Responds according to the first byte of a request: `e` echoes it, `w` echoes it after 300 ms, `b` responds with 64
/// MiB, `h` never responds, `x` panics, `t` echoes it and throttles the connection for its second byte in tenths of a
/// second, `T` for longer than any test. `r`, `p` and `m` read, append and modify; they are echoed after
/// [`Self::finish`]. `R` is like `r`, with a response of 64 MiB. `a` appends and is echoed at once, in one part.
/// `d` appends, but starts only after 300 ms. `f` finishes all unfinished requests, and `s` stops the broker.
/// `j` defers its write if it may. Its response contains the number of requests that had started at its first poll.
#[derive(Default)]
struct ByFirstByte {
    started: Arc<AtomicUsize>,
    /// Number of the requests that have continued after [`Self::finish`].
    finished: Arc<AtomicUsize>,
    /// The second bytes of the started requests that read, append or modify.
    order: Mutex<Vec<u8>>,
    unfinished: Mutex<HashMap<u8, oneshot::Sender<()>>>,
    /// The client that sends `a`, and the bytes that it had received at the start of each.
    client: Mutex<Option<std::net::TcpStream>>,
    written_before: Mutex<Vec<usize>>,
}

impl ByFirstByte {
    fn order(&self) -> Vec<u8> {
        self.order.lock().unwrap().clone()
    }

    fn finish(&self, number: u8) {
        self.unfinished.lock().unwrap().remove(&number).unwrap().send(()).unwrap();
    }
}

impl Service for ByFirstByte {
    fn effect(&self, frame: &[u8]) -> RequestEffect {
        match frame[0] {
            b'p' | b'a' | b'd' | b'j' => RequestEffect::Appends,
            b'm' => RequestEffect::Modifies,
            _ => RequestEffect::Reads,
        }
    }

    fn start(&self, bytes: Bytes, peer: &ConnectionContext) -> StartedRequest {
        self.started.fetch_add(1, Ordering::SeqCst);
        let reply = |bytes: Bytes| {
            let size = Bytes::copy_from_slice(&(bytes.len() as u32).to_be_bytes());
            RequestOutcome::Reply(EncodedResponse { parts: vec![size.into(), bytes.into()], charge: None })
        };
        match bytes[0] {
            b'e' => StartedRequest::Complete(reply(bytes)),
            b'a' => {
                let client = self.client.lock().unwrap();
                let written = client.as_ref().unwrap().peek(&mut [0; 1_000]).unwrap_or(0);
                self.written_before.lock().unwrap().push(written);
                let parts = vec![Bytes::from(frame(b'a', bytes[1], bytes.len())).into()];
                StartedRequest::Complete(RequestOutcome::Reply(EncodedResponse { parts, charge: None }))
            }
            b'j' => {
                peer.writes.try_defer(|| Some(1));
                let started = Arc::clone(&self.started);
                StartedRequest::Pending(Box::pin(
                    async move { reply(vec![started.load(Ordering::SeqCst) as u8].into()) },
                ))
            }
            b'w' => StartedRequest::Pending(Box::pin(async move {
                tokio::time::sleep(Duration::from_millis(300)).await;
                reply(bytes)
            })),
            b'd' => {
                let count = Arc::clone(&self.finished);
                StartedRequest::Starting(Box::pin(async move {
                    tokio::time::sleep(Duration::from_millis(300)).await;
                    count.fetch_add(1, Ordering::SeqCst);
                    StartedRequest::Complete(RequestOutcome::NoResponse)
                }))
            }
            b'b' => StartedRequest::Complete(reply(Bytes::from(vec![0; 64 << 20]))),
            b't' => {
                peer.throttle.throttle(i64::from(bytes[1]) * 100);
                StartedRequest::Complete(reply(bytes))
            }
            b'T' => {
                peer.throttle.throttle(600_000);
                StartedRequest::Complete(reply(bytes))
            }
            b'f' => {
                self.unfinished.lock().unwrap().drain().for_each(|(_, finish)| finish.send(()).unwrap());
                StartedRequest::Complete(reply(bytes))
            }
            b's' => {
                peer.stopping.cancel();
                StartedRequest::Complete(reply(bytes))
            }
            b'x' => panic!("panic of the test"),
            b'r' | b'R' | b'p' | b'm' => {
                let (finish, finished) = oneshot::channel();
                self.unfinished.lock().unwrap().insert(bytes[1], finish);
                self.order.lock().unwrap().push(bytes[1]);
                let count = Arc::clone(&self.finished);
                StartedRequest::Pending(Box::pin(async move {
                    wake_directly(finished).await.unwrap();
                    count.fetch_add(1, Ordering::SeqCst);
                    reply(if bytes[0] == b'R' { Bytes::from(vec![0; 64 << 20]) } else { bytes })
                }))
            }
            _ => StartedRequest::Pending(Box::pin(std::future::pending())),
        }
    }
}

struct Server {
    address: SocketAddr,
    service: Arc<ByFirstByte>,
    seen: Arc<Seen>,
    requests: Arc<Budget>,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl Server {
    async fn start(change: impl FnOnce(&mut ConnectionLimits), connections: usize) -> Self {
        let requests = Budget::new(32 << 20);
        let mut limits = ConnectionLimits::new(Arc::clone(&requests));
        change(&mut limits);
        let (service, seen) = (Arc::new(ByFirstByte::default()), Arc::new(Seen::default()));
        let listener = listener(Arc::clone(&service), limits, connections, Arc::clone(&seen) as _);
        let (tasks, stopping) = (listener.tasks.clone(), listener.stopping.clone());
        Self { address: serve(listener).await, service, seen, requests, tasks, stopping }
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    async fn wait_for(&self, reason: CloseReason) {
        let expectation = format!("a connection is closed with {reason:?}");
        wait_until_async(&expectation, || self.seen.0.lock().unwrap().contains(&reason)).await;
    }
}

fn frame(kind: u8, number: u8, size: usize) -> Vec<u8> {
    let mut bytes = (size as u32).to_be_bytes().to_vec();
    bytes.resize(4 + size, number);
    bytes[4] = kind;
    bytes
}

async fn answer(stream: &mut TcpStream) -> Vec<u8> {
    let size = stream.read_u32().await.unwrap();
    let mut bytes = vec![0; size as usize];
    stream.read_exact(&mut bytes).await.unwrap();
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_have_the_order_of_the_requests() {
    let server = Server::start(|_| {}, 100).await;
    let mut stream = server.connect().await;
    let sizes = [8, 20_000, 9, 300_000, 16_384, 1_000_000, 8];
    for (number, size) in sizes.into_iter().enumerate() {
        // Every second request waits until all have started, and they finish in reverse order.
        let kind = if number % 2 == 0 { b'r' } else { b'e' };
        stream.write_all(&frame(kind, number as u8, size)).await.unwrap();
    }
    wait_until_async("the requests run concurrently", || server.service.order().len() == 4).await;
    for number in [6, 4, 2, 0] {
        server.service.finish(number);
    }
    for (number, size) in sizes.into_iter().enumerate() {
        let bytes = answer(&mut stream).await;
        assert_eq!((bytes.len(), bytes[size - 1]), (size, number as u8));
    }
    drop(stream);
    server.wait_for(CloseReason::Client).await;
    assert_eq!(server.requests.used(), 0);
}

#[tokio::test]
async fn acknowledgements_share_a_write_but_wait_for_no_incomplete_request() {
    let server = Server::start(|_| {}, 100).await;
    let client = server.connect().await.into_std().unwrap();
    *server.service.client.lock().unwrap() = Some(client.try_clone().unwrap());
    let mut stream = TcpStream::from_std(client).unwrap();
    let requests: Vec<u8> = (0..6).flat_map(|number| frame(b'a', number, 8)).collect();
    stream.write_all(&requests[..requests.len() - 1]).await.unwrap();
    for number in 0..5 {
        assert_eq!(tokio::time::timeout(Duration::from_secs(20), answer(&mut stream)).await.unwrap()[1], number);
    }
    assert_eq!(*server.service.written_before.lock().unwrap(), [0; 5]);
}

#[tokio::test]
async fn up_to_eight_requests_join_a_write_which_waits_for_no_incomplete_request() {
    let server = Server::start(|_| {}, 100).await;
    let mut stream = server.connect().await;
    let requests = frame(b'j', 0, 8).repeat(12);
    stream.write_all(&requests[..requests.len() - 1]).await.unwrap();
    // The first request only shows the destination.
    for started in [1_u8, 9, 9, 9, 9, 9, 9, 9, 9, 11, 11] {
        assert_eq!(tokio::time::timeout(TIMEOUT, answer(&mut stream)).await.unwrap(), [started]);
    }
}

/// On one thread, so that the connection has started all that it may when the test continues.
#[tokio::test]
async fn a_request_starts_when_those_that_it_depends_on_have_finished() {
    let server = Server::start(|_| {}, 100).await;
    let service = &server.service;
    let until_started = async |numbers: &[u8]| {
        let started = async {
            while !numbers.iter().all(|number| service.order().contains(number)) {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, started).await.unwrap();
    };
    let mut stream = server.connect().await;
    let send = |requests: &[(u8, u8)]| requests.iter().flat_map(|(kind, number)| frame(*kind, *number, 8)).collect();

    let requests: Vec<u8> = send(&[(b'r', 1), (b'm', 2), (b'r', 3), (b'm', 4)]);
    stream.write_all(&requests).await.unwrap();
    until_started(&[2]).await;
    assert_eq!(service.order(), [1, 2], "the first read holds up nothing, the change holds up the second read");
    service.finish(2);
    until_started(&[4]).await;
    assert_eq!(service.order(), [1, 2, 3, 4], "while the first read is unfinished");
    for number in [3, 4, 1] {
        service.finish(number);
    }
    for number in 1..=4 {
        assert_eq!(answer(&mut stream).await[1], number);
    }

    let requests: Vec<u8> = send(&[(b'p', 5), (b'p', 6), (b'r', 7), (b'p', 8), (b'm', 9)]);
    stream.write_all(&requests).await.unwrap();
    until_started(&[6]).await;
    assert_eq!(service.order()[4..], [5, 6], "appends run concurrently");
    service.finish(5);
    assert_eq!(answer(&mut stream).await[1], 5);
    assert_eq!(service.order()[4..], [5, 6], "a read waits for all of them");
    service.finish(6);
    until_started(&[8]).await;
    assert_eq!(service.order()[4..], [5, 6, 7, 8]);
    service.finish(7);
    service.finish(8);
    until_started(&[9]).await;
    service.finish(9);
    for number in 6..=9 {
        assert_eq!(answer(&mut stream).await[1], number);
    }
}

/// On one thread, so that the connections have received all that they may when the test continues.
#[tokio::test]
async fn unfinished_requests_exceed_their_memory_by_one_at_most() {
    const BUDGET: usize = 1 << 20;
    const SIZE: usize = 200_000;
    let requests = Budget::new(BUDGET);
    let limited = Arc::clone(&requests);
    let server = Server::start(|limits| limits.requests = limited, 100).await;
    let clients: Vec<_> = (0..50)
        .map(|number| {
            let address = server.address;
            tokio::spawn(async move {
                let mut stream = TcpStream::connect(address).await.unwrap();
                stream.write_all(&frame(b'r', number, SIZE)).await.unwrap();
                assert_eq!(answer(&mut stream).await.len(), SIZE);
            })
        })
        .collect();
    let mut finished = 0;
    while finished < clients.len() {
        // Until nothing more is received.
        let mut received = (0, 0);
        while received != (requests.used(), server.service.order().len()) || received.1 == finished {
            received = (requests.used(), server.service.order().len());
            for _ in 0..1000 {
                tokio::task::yield_now().await;
            }
        }
        assert!(requests.used() <= BUDGET + SIZE, "{} bytes for {} requests", requests.used(), received.1 - finished);
        let unfinished = server.service.order()[finished..].to_vec();
        finished += unfinished.len();
        for number in unfinished {
            server.service.finish(number);
        }
    }
    for client in clients {
        client.await.unwrap();
    }
    assert_eq!(requests.used(), 0);
}

#[tokio::test]
async fn a_panic_in_a_handler_closes_and_counts_only_its_connection() {
    let server = Server::start(|_| {}, 2).await;
    let mut other = server.connect().await;
    for _ in 0..3 {
        let mut stream = server.connect().await;
        stream.write_all(&frame(b'x', 0, 8)).await.unwrap();
        assert_eq!(stream.read(&mut [0]).await.unwrap_or(0), 0);
        server.wait_for(CloseReason::Panic).await;
        server.seen.0.lock().unwrap().clear();
    }
    other.write_all(&frame(b'e', 7, 8)).await.unwrap();
    assert_eq!(answer(&mut other).await[1], 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frame_can_arrive_byte_by_byte() {
    let server = Server::start(|_| {}, 100).await;
    let mut stream = server.connect().await;
    for byte in frame(b'e', 5, 40) {
        stream.write_all(&[byte]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(answer(&mut stream).await.len(), 40);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_announced_frame_gets_a_larger_buffer_only_after_a_frame_of_that_size() {
    let server = Server::start(|_| {}, 100).await;
    let mut stream = server.connect().await;
    let bytes = frame(b'e', 5, 1_000_000);
    for buffer in [FIRST_BUFFER, KNOWN_BUFFER] {
        stream.write_all(&bytes[..10]).await.unwrap();
        wait_until_async(&format!("a buffer of {buffer} bytes"), || server.requests.used() == buffer).await;
        stream.write_all(&bytes[10..]).await.unwrap();
        assert_eq!(answer(&mut stream).await.len(), 1_000_000);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unanswered_requests_are_limited() {
    let server = Server::start(|_| {}, 100).await;
    let mut stream = server.connect().await;
    for _ in 0..IN_FLIGHT_REQUESTS + 20 {
        stream.write_all(&frame(b'h', 0, 8)).await.unwrap();
    }
    wait_until_async("the requests start", || server.service.started.load(Ordering::SeqCst) >= IN_FLIGHT_REQUESTS)
        .await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(server.service.started.load(Ordering::SeqCst), IN_FLIGHT_REQUESTS);
    // Other connections are not affected.
    let mut other = server.connect().await;
    other.write_all(&frame(b'e', 1, 8)).await.unwrap();
    assert_eq!(answer(&mut other).await.len(), 8);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_reader_is_closed_and_its_memory_released() {
    let responses = Budget::new(usize::MAX);
    let server = Server::start(
        |limits| {
            limits.write_time = Duration::from_millis(200);
            limits.slowest_bytes_per_second = u64::MAX;
            limits.responses = Arc::clone(&responses);
        },
        100,
    )
    .await;
    let mut stream = server.connect().await;
    stream.write_all(&frame(b'b', 0, 8)).await.unwrap();
    server.wait_for(CloseReason::SlowReader).await;
    assert_eq!((server.requests.used(), responses.used()), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_leaves_behind_a_full_pipeline_of_waiting_requests_is_noticed() {
    let server = Server::start(|_| {}, 100).await;
    let mut stream = server.connect().await;
    stream.write_all(&frame(b'h', 0, 8).repeat(2 * IN_FLIGHT_REQUESTS)).await.unwrap();
    let is_full = || server.service.started.load(Ordering::SeqCst) == IN_FLIGHT_REQUESTS;
    wait_until_async("the pipeline is full", is_full).await;
    drop(stream);
    server.wait_for(CloseReason::Client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_with_a_slow_start_are_not_dropped_when_their_client_leaves() {
    let server = Server::start(|_| {}, 100).await;
    let mut stream = server.connect().await;
    stream.write_all(&frame(b'd', 0, 8).repeat(2)).await.unwrap();
    drop(stream);
    server.wait_for(CloseReason::Client).await;
    assert_eq!(server.service.finished.load(Ordering::SeqCst), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_continue_while_a_write_is_blocked() {
    let server = Server::start(|_| {}, 100).await;
    let mut stream = server.connect().await;
    stream.write_all(&[frame(b'R', 1, 8), frame(b'r', 2, 8)].concat()).await.unwrap();
    wait_until_async("both requests start", || server.service.order().len() == 2).await;
    server.service.finish(1);
    assert_eq!(stream.read_u32().await.unwrap(), 64 << 20);
    server.service.finish(2);
    wait_until_async("the second request continues", || server.service.finished.load(Ordering::SeqCst) == 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_behind_a_waiting_request_count_as_unread() {
    let responses = Budget::new(200 << 20);
    let limit = |limits: &mut ConnectionLimits| {
        limits.write_time = Duration::ZERO;
        limits.responses = Arc::clone(&responses);
    };
    let server = Server::start(limit, 100).await;
    let flow = Flow::Address(server.address.ip());
    let requests = [frame(b'h', 0, 8), frame(b'b', 1, 8)].concat();
    let mut first = server.connect().await;
    first.write_all(&requests).await.unwrap();
    wait_until_async("the response is charged", || responses.unread_of(&flow) == 4 + (64 << 20)).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(server.seen.0.lock().unwrap().is_empty());
    // Two of them are more than half of the budget.
    let mut second = server.connect().await;
    second.write_all(&requests).await.unwrap();
    server.wait_for(CloseReason::SlowReader).await;
    wait_until_async("the closed connection is released", || !responses.has_too_much_unread(&flow)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_response_has_more_time() {
    let server = Server::start(|limits| limits.write_time = Duration::ZERO, 100).await;
    // The deadline for 64 MiB at 256 KiB/s is 256 s, so the connection is still open after 300 ms.
    let mut stream = server.connect().await;
    stream.write_all(&frame(b'b', 0, 8)).await.unwrap();
    tokio::time::timeout(TIMEOUT, stream.peek(&mut [0])).await.unwrap().unwrap();
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(server.seen.0.lock().unwrap().is_empty());
    let mut other = server.connect().await;
    other.write_all(&frame(b'e', 1, 8)).await.unwrap();
    assert_eq!(answer(&mut other).await.len(), 8);
    drop(stream);
    server.wait_for(CloseReason::Io).await;
    drop(other);
    server.wait_for(CloseReason::Client).await;
    assert_eq!(server.requests.used(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_nothing_is_closed_if_others_need_the_memory() {
    let responses = Budget::new(100 << 20);
    let server = Server::start(
        |limits| {
            limits.write_time = Duration::ZERO;
            limits.responses = Arc::clone(&responses);
        },
        100,
    )
    .await;
    let mut first = server.connect().await;
    first.write_all(&frame(b'b', 0, 8)).await.unwrap();
    wait_until_async("the response is charged", || responses.used() > 50 << 20).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(server.seen.0.lock().unwrap().is_empty());
    let flow = Flow::Address(server.address.ip());
    assert!(responses.used() > 50 << 20);
    assert_eq!(responses.unread_of(&flow), responses.used());
    // Two of them are more than the budget has.
    let mut second = server.connect().await;
    second.write_all(&frame(b'b', 0, 8)).await.unwrap();
    server.wait_for(CloseReason::SlowReader).await;
    drop((first, second));
    wait_until_async("the responses are released", || responses.used() == 0).await;
    assert_eq!(responses.unread_of(&flow), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_are_closed_unless_a_request_is_pending() {
    let server = Server::start(|limits| limits.idle = Duration::from_secs(3), 100).await;
    let mut waiting = server.connect().await;
    waiting.write_all(&frame(b'h', 0, 8)).await.unwrap();
    let mut idle = server.connect().await;
    assert_eq!(idle.read(&mut [0; 8]).await.unwrap(), 0);
    server.wait_for(CloseReason::Idle).await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(server.seen.0.lock().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_above_the_maximum_displace_idle_ones_or_are_closed() {
    let server = Server::start(|_| {}, 2).await;
    let echo = async |stream: &mut TcpStream| {
        stream.write_all(&frame(b'e', 0, 8)).await.unwrap();
        assert_eq!(answer(stream).await.len(), 8);
    };
    let (mut first, mut idle) = (server.connect().await, server.connect().await);
    echo(&mut first).await;
    let mut third = server.connect().await;
    assert_eq!(idle.read(&mut [0; 8]).await.unwrap_or(0), 0);
    server.wait_for(CloseReason::Displaced).await;
    echo(&mut third).await;
    let mut fourth = server.connect().await;
    assert_eq!(fourth.read(&mut [0; 8]).await.unwrap_or(0), 0);
    server.wait_for(CloseReason::TooManyConnections).await;
    drop(first);
    server.wait_for(CloseReason::Client).await;
    echo(&mut server.connect().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_connection_gets_its_response_at_once_and_then_waits() {
    let server = Server::start(|_| {}, 100).await;
    let (mut stream, mut other) = (server.connect().await, server.connect().await);
    stream.write_all(&frame(b'T', 0, 8)).await.unwrap();
    tokio::time::timeout(TIMEOUT, answer(&mut stream)).await.unwrap();
    stream.write_all(&frame(b'e', 1, 100_000)).await.unwrap();
    other.write_all(&frame(b'e', 1, 8)).await.unwrap();
    tokio::time::timeout(TIMEOUT, answer(&mut other)).await.unwrap();
    wait_until_async("the second request is not read", || server.requests.used() == 0).await;
    assert_eq!(server.service.started.load(Ordering::SeqCst), 2);

    let begun = Instant::now();
    other.write_all(&frame(b't', 5, 8)).await.unwrap();
    answer(&mut other).await;
    other.write_all(&frame(b'e', 1, 100_000)).await.unwrap();
    assert_eq!(answer(&mut other).await.len(), 100_000);
    assert!(begun.elapsed() >= Duration::from_millis(490), "{:?}", begun.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_connection_notices_its_end() {
    let server = Server::start(|_| {}, 100).await;
    let mut stream = server.connect().await;
    stream.write_all(&frame(b'T', 0, 8)).await.unwrap();
    answer(&mut stream).await;
    drop(stream);
    server.wait_for(CloseReason::Client).await;

    // What the client sent before it closed the connection is not lost.
    let mut stream = server.connect().await;
    stream.write_all(&frame(b't', 15, 8)).await.unwrap();
    answer(&mut stream).await;
    let started = server.service.started.load(Ordering::SeqCst);
    stream.write_all(&frame(b'e', 0, 100)).await.unwrap();
    drop(stream);
    wait_until_async("the request starts", || server.service.started.load(Ordering::SeqCst) > started).await;

    let mut stream = server.connect().await;
    stream.write_all(&frame(b'T', 0, 8)).await.unwrap();
    answer(&mut stream).await;
    server.stopping.cancel();
    assert_eq!(tokio::time::timeout(TIMEOUT, stream.read(&mut [0; 8])).await.unwrap().unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_requests_complete_before_a_shutdown() {
    let server = Server::start(|_| {}, 100).await;
    let mut stream = server.connect().await;
    stream.write_all(&frame(b'w', 3, 8)).await.unwrap();
    wait_until_async("the request starts", || server.service.started.load(Ordering::SeqCst) == 1).await;
    server.stopping.cancel();
    assert_eq!(answer(&mut stream).await[7], 3);
    assert_eq!(stream.read(&mut [0; 8]).await.unwrap(), 0);
    server.tasks.close();
    tokio::time::timeout(TIMEOUT, server.tasks.wait()).await.unwrap();
    assert!(TcpStream::connect(server.address).await.is_err());
}

#[tokio::test]
async fn a_connection_that_always_has_a_request_notices_a_shutdown() {
    let server = Server::start(|_| {}, 100).await;
    let mut stream = server.connect().await;
    stream.write_all(&frame(b's', 0, 8).repeat(300)).await.unwrap();
    answer(&mut stream).await;
    server.wait_for(CloseReason::Stopping).await;
    assert_eq!(server.service.started.load(Ordering::SeqCst), 1);
}

/// Each runtime runs only within its `block_on`.
#[test]
fn another_runtime_continues_only_appends_or_a_single_request() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    for (kinds, by_guest) in [("pp", 2), ("r", 1), ("rp", 0), ("rr", 0)] {
        let (own, other) = (runtime(), runtime());
        let server = own.block_on(Server::start(|_| {}, 100));
        let mut stream = own.block_on(server.connect());
        let requests: Vec<u8> = kinds.bytes().zip(0..).flat_map(|(kind, number)| frame(kind, number, 8)).collect();
        own.block_on(stream.write_all(&requests)).unwrap();
        own.block_on(wait_until_async("the requests start", || server.service.order().len() == kinds.len()));
        other.block_on(async {
            let waking = Server::start(|_| {}, 100).await;
            waking.service.unfinished.lock().unwrap().extend(server.service.unfinished.lock().unwrap().drain());
            let mut stream = waking.connect().await;
            stream.write_all(&frame(b'f', 0, 8)).await.unwrap();
            answer(&mut stream).await;
        });
        assert_eq!(server.service.finished.load(Ordering::SeqCst), by_guest, "{kinds}");
        for _ in kinds.bytes() {
            own.block_on(async { tokio::time::timeout(TIMEOUT, answer(&mut stream)).await }).unwrap();
        }
    }
}
