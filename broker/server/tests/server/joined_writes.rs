// SPDX-License-Identifier: Apache-2.0
//! Produce requests that defer their writes, in order to share them with the next requests of their connection.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
use std::sync::Arc;
use std::time::Duration;

use odradek_disk::{DiskOperation, Fault, SimulatedDisk};
use odradek_harness::{TIMEOUT, wait_until_async};
use odradek_net::{ConnectionContext, StartedRequest};
use odradek_records::BatchOptions;
use odradek_replication_tasks::Replica;
use odradek_server::broker::Broker;
use odradek_wire::ErrorCode;
use odradek_wire::messages::ProduceRequest;
use tokio::time::timeout;

use crate::support::requests::{batch_of, produce_by_name};
use crate::support::{Folder, ManualClock, add_topic, connection_from, decode, start_from};

const VERSION: i16 = 9;
const LARGE_VOLUME: u64 = 10 << 30;

/// An idempotent producer that has already written the sequence numbers 0 and 1.
struct Producer {
    folder: Folder,
    broker: Arc<Broker>,
    replica: Arc<Replica>,
    connection: ConnectionContext,
}

impl Producer {
    async fn new(volume_bytes: u64, settings: &[(&str, &str)]) -> Self {
        let disk = SimulatedDisk::new(1);
        disk.set_capacity(Some(volume_bytes));
        let folder = Folder::open(disk);
        let (broker, replica) = (folder.broker(ManualClock::new()), folder.replica("t", settings));
        add_topic(&broker, "t", vec![Some(Arc::clone(&replica))]);
        let connection = connection_from("127.0.0.1:1");
        let producer = Self { folder, broker, replica, connection };
        for sequence in 0..2 {
            assert_eq!(results([producer.start(sequence, -1).0]).await, [Ok(i64::from(sequence))]);
        }
        producer
    }

    /// Starts a request as if another one were arriving. Also returns whether the request has deferred its write.
    fn start(&self, base_sequence: i32, acks: i16) -> (StartedRequest, bool) {
        let options = BatchOptions::idempotent(7, 0, base_sequence);
        let request = produce_by_name(batch_of(options, b"value"), acks);
        self.connection.writes.start_request(true, || start_from(&self.broker, &request, VERSION, &self.connection))
    }

    fn defer(&self, sequence: i32) -> StartedRequest {
        let (started, has_deferred) = self.start(sequence, -1);
        assert!(has_deferred, "sequence {sequence}");
        started
    }
}

/// Waits for the offset or the error of each request.
async fn results<const N: usize>(requests: [StartedRequest; N]) -> Vec<Result<i64, ErrorCode>> {
    let mut results = Vec::new();
    for started in requests {
        let response = decode::<ProduceRequest>(timeout(TIMEOUT, started.outcome()).await.unwrap(), VERSION);
        let partition = &response.responses[0].partition_responses[0];
        results.push(match ErrorCode::from_code(partition.error_code).unwrap() {
            ErrorCode::None => Ok(partition.base_offset),
            error => Err(error),
        });
    }
    results
}

#[tokio::test]
async fn requests_share_one_write_but_have_their_own_results() {
    let producer = Producer::new(LARGE_VOLUME, &[]).await;
    let before = producer.folder.disk.counts().writes;
    let requests = [2, 3, 2, 9, 4].map(|sequence| producer.defer(sequence));
    assert_eq!(results(requests).await, [Ok(2), Ok(3), Ok(2), Err(ErrorCode::OutOfOrderSequenceNumber), Ok(4)]);
    assert_eq!((producer.folder.disk.counts().writes - before, producer.replica.log_end()), (1, 5));
}

#[tokio::test]
async fn all_requests_of_a_failed_write_can_be_retried() {
    let producer = Producer::new(LARGE_VOLUME, &[]).await;
    let send = || [2, 3].map(|sequence| producer.defer(sequence));
    let fault = Fault { operation: DiskOperation::Write, path_suffix: ".log".into(), after: 0, times: 1 };
    producer.folder.disk.inject(fault);
    assert_eq!(results(send()).await, [Err(ErrorCode::KafkaStorageError); 2]);
    assert_eq!(producer.replica.log_end(), 2);
    assert_eq!(results(send()).await, [Ok(2), Ok(3)]);
}

#[tokio::test]
async fn the_batch_of_a_closed_connection_is_still_written() {
    let producer = Producer::new(LARGE_VOLUME, &[]).await;
    drop(producer.defer(2));
    wait_until_async("the batch is written", || producer.replica.log_end() == 3).await;
}

#[tokio::test]
async fn a_deferred_write_is_acknowledged_only_after_its_fsync() {
    let producer = Producer::new(LARGE_VOLUME, &[("flush.messages", "1")]).await;
    producer.folder.gate.set(false);
    let mut waiting = Box::pin(results([producer.defer(2), producer.defer(3)]));
    assert!(timeout(Duration::from_millis(50), &mut waiting).await.is_err());
    producer.folder.gate.set(true);
    assert_eq!(waiting.await, [Ok(2), Ok(3)]);
}

#[tokio::test]
async fn nothing_is_deferred_without_acks_or_on_a_nearly_full_volume() {
    assert!(!Producer::new(LARGE_VOLUME, &[]).await.start(2, 0).1);
    assert!(!Producer::new(3 << 20, &[]).await.start(2, -1).1);
}
