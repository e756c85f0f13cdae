// SPDX-License-Identifier: Apache-2.0
//! A quiet connection among busy ones, for each way to keep a broker busy. Counts the requests that start before those of the
//! quiet one. Broker and clients share one thread, so the order does not depend on the speed of the machine.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
use std::collections::BTreeSet;
use std::io::Write;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use odradek_harness::{TIMEOUT, wait_until_async};
use odradek_net::budget::Budget;
use odradek_net::connection::ConnectionLimits;
use odradek_net::fair_queue::{FairQueue, QUANTUM, REQUEST_BYTES};
use odradek_net::{ConnectionContext, EncodedResponse, RequestOutcome, Service, StartedRequest};
use odradek_wire::RequestEffect;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::listeners::{Seen, listener};

const BUSY_CLIENTS: u8 = 60;
const QUIET_CLIENT: u8 = u8::MAX;
const ROUNDS: usize = 8;

/// The cost of each request of a busy client, in bytes.
#[derive(Clone, Copy)]
struct Load {
    request: usize,
    response: usize,
    decompressed: u64,
    /// After this number of requests the client waits for their responses.
    in_flight: Option<usize>,
}

const SMALL: Load = Load { request: 8, response: 8, decompressed: 0, in_flight: None };

fn frame(client: u8, size: usize) -> Vec<u8> {
    [(size as u32).to_be_bytes().to_vec(), vec![client; size]].concat()
}

/// Also acts as the quiet client, which sends a request when the first busy request after its last one starts.
struct Recorder {
    load: Load,
    quiet: std::net::TcpStream,
    /// The client of each started request.
    started: Mutex<Vec<u8>>,
}

impl Service for Recorder {
    fn effect(&self, _frame: &[u8]) -> RequestEffect {
        RequestEffect::Appends
    }

    fn start(&self, request: Bytes, connection: &ConnectionContext) -> StartedRequest {
        let mut started = self.started.lock().unwrap();
        if started.last().is_none_or(|last| *last == QUIET_CLIENT) {
            (&self.quiet).write_all(&frame(QUIET_CLIENT, SMALL.request)).unwrap();
        }
        started.push(request[0]);
        if request[0] == QUIET_CLIENT {
            return StartedRequest::Complete(RequestOutcome::NoResponse);
        }
        connection.work.add(self.load.decompressed);
        let parts = vec![Bytes::from(vec![0; self.load.response]).into()];
        StartedRequest::Complete(RequestOutcome::Reply(EncodedResponse { parts, charge: None }))
    }
}

async fn check_fairness(load: Load) {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    let quiet = std::net::TcpStream::connect(address).unwrap();
    quiet.set_nodelay(true).unwrap();
    let work = REQUEST_BYTES + (load.request + load.response) as u64 + load.decompressed;
    let in_a_turn = load.in_flight.unwrap_or(QUANTUM.div_ceil(work) as usize);
    for client in 0..BUSY_CLIENTS {
        let (mut reader, mut writer) = TcpStream::connect(address).await.unwrap().into_split();
        let requests = frame(client, load.request).repeat(in_a_turn);
        if load.in_flight.is_some() {
            tokio::spawn(async move {
                for _ in 0..ROUNDS {
                    writer.write_all(&requests).await.unwrap();
                    reader.read_exact(&mut vec![0; in_a_turn * load.response]).await.unwrap();
                }
            });
            continue;
        }
        tokio::spawn(async move {
            for _ in 0..ROUNDS {
                writer.write_all(&requests).await.unwrap();
            }
            writer.forget();
        });
        tokio::spawn(async move { tokio::io::copy(&mut reader, &mut tokio::io::sink()).await });
    }
    let recorder = Arc::new(Recorder { load, quiet, started: Mutex::default() });
    let fair_queue = FairQueue::new(1).with_stall_time(TIMEOUT);
    let limits = ConnectionLimits { fair_queue, ..ConnectionLimits::new(Budget::new(128 << 20)) };
    tokio::spawn(listener(Arc::clone(&recorder), limits, 1000, Arc::new(Seen::default())).run(socket));
    let in_a_round = in_a_turn * usize::from(BUSY_CLIENTS);
    let busy = || recorder.started.lock().unwrap().iter().filter(|client| **client != QUIET_CLIENT).count();
    wait_until_async("all requests have started", || busy() == ROUNDS * in_a_round).await;

    // At first all connections count as quiet, and at the end few are busy.
    let started = recorder.started.lock().unwrap();
    let middle = &started[started.len() / 4..started.len() * 3 / 4];
    let served = middle.iter().collect::<BTreeSet<_>>().len();
    assert_eq!(served, usize::from(BUSY_CLIENTS) + 1, "no client starves");
    let waits = middle.split(|client| *client == QUIET_CLIENT);
    let longest = waits.map(|before| before.iter().collect::<BTreeSet<_>>().len()).max().unwrap();
    assert!(longest <= usize::from(BUSY_CLIENTS) / 3, "a quiet request has waited for {longest} busy clients");
}

#[tokio::test]
async fn a_quiet_client_overtakes_many_small_requests() {
    check_fairness(SMALL).await;
}

#[tokio::test]
async fn a_quiet_client_overtakes_large_requests() {
    check_fairness(Load { request: 64 << 10, ..SMALL }).await;
}

#[tokio::test]
async fn a_quiet_client_overtakes_bursts_of_less_than_a_quantum() {
    check_fairness(Load { request: 32 << 10, in_flight: Some(5), ..SMALL }).await;
}

#[tokio::test]
async fn a_quiet_client_overtakes_large_responses() {
    check_fairness(Load { response: 64 << 10, ..SMALL }).await;
}

#[tokio::test]
async fn a_quiet_client_overtakes_compressed_requests() {
    check_fairness(Load { decompressed: 1 << 20, ..SMALL }).await;
}
