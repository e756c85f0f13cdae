// SPDX-License-Identifier: Apache-2.0
//! The memory for requests stays within its bound while many clients produce, and requests that wait for their records
//! to be committed need none of it.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use odradek_harness::TIMEOUT;
use odradek_net::budget::Budget;
use odradek_net::connection::ConnectionLimits;
use odradek_net::{ConnectionContext, Service, StartedRequest};
use odradek_records::BatchOptions;
use odradek_server::dispatch::Dispatcher;
use odradek_wire::messages::ProduceResponse;
use odradek_wire::{ApiKey, RequestEffect, RequestHeader, frame};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::listeners::{listener, serve};
use crate::support::requests::{batch_of, produce_by_name};
use crate::support::{Folder, ManualClock, add_topic};

const BUDGET: usize = 1 << 20;
const RECORD_BYTES: usize = 100_000;
const CLIENTS: usize = 40;
const REQUESTS_OF_EACH: usize = 5;
/// The last version with topic names.
const BY_NAME: i16 = 12;

/// Remembers how much memory was charged at most when a request started.
struct Measured {
    dispatcher: Dispatcher,
    requests: Arc<Budget>,
    most: AtomicUsize,
}

impl Service for Measured {
    fn effect(&self, frame: &[u8]) -> RequestEffect {
        self.dispatcher.effect(frame)
    }

    fn start(&self, frame: Bytes, connection: &ConnectionContext) -> StartedRequest {
        self.most.fetch_max(self.requests.used(), Ordering::SeqCst);
        self.dispatcher.start(frame, connection)
    }
}

fn produce_frame() -> Vec<u8> {
    let request = produce_by_name(batch_of(BatchOptions::default(), &vec![7; RECORD_BYTES]), -1);
    let header =
        RequestHeader { key: ApiKey::Produce, version: BY_NAME, correlation_id: 1, client_id: None, via: None };
    frame::encode_request(&header, &request).unwrap().concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn produces_of_many_clients_stay_within_the_memory_for_requests() {
    let folder = Folder::new();
    let broker = folder.broker(ManualClock::new());
    add_topic(&broker, "t", vec![Some(folder.replica("t", &[("flush.messages", "1")]))]);
    let requests = Budget::new(BUDGET);
    let dispatcher = Dispatcher::new(Arc::clone(&broker));
    let service = Arc::new(Measured { dispatcher, requests: Arc::clone(&requests), most: AtomicUsize::new(0) });
    let limits = ConnectionLimits::new(Arc::clone(&requests));
    let address = serve(listener(Arc::clone(&service), limits, CLIENTS, Arc::clone(&broker.metrics) as _)).await;

    // No record is committed while the fsync is blocked.
    folder.gate.set(false);
    let request = produce_frame();
    let frame_bytes = request.len() - frame::SIZE_LENGTH;
    let all: Bytes = request.repeat(REQUESTS_OF_EACH).into();
    let clients: Vec<_> = (0..CLIENTS)
        .map(|_| {
            let all = all.clone();
            tokio::spawn(async move {
                let mut stream = TcpStream::connect(address).await.unwrap();
                stream.write_all(&all).await.unwrap();
                for _ in 0..REQUESTS_OF_EACH {
                    let mut response = vec![0; stream.read_u32().await.unwrap() as usize];
                    stream.read_exact(&mut response).await.unwrap();
                    let (_, response) =
                        frame::decode_response::<ProduceResponse>(response.into(), ApiKey::Produce, BY_NAME).unwrap();
                    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
                }
            })
        })
        .collect();
    // Until all records are appended.
    let waiting = &broker.metrics.waiting_produces;
    let begun = Instant::now();
    while waiting.get() < (CLIENTS * REQUESTS_OF_EACH) as i64 || requests.used() > 0 {
        let state = format!("{} requests wait, {} bytes are charged", waiting.get(), requests.used());
        assert!(begun.elapsed() < TIMEOUT, "{state}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let most = service.most.load(Ordering::SeqCst);
    assert!(most <= BUDGET + frame_bytes, "{most} bytes were charged");

    folder.gate.set(true);
    for client in clients {
        client.await.unwrap();
    }
}
