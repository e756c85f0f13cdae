// SPDX-License-Identifier: Apache-2.0
//! Readers wait for a disk that does not respond, while the broker's only thread serves a producer and a consumer.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;

use odradek_disk::{DiskCall, SimulatedDisk};
use odradek_harness::{TIMEOUT, wait_until_async};
use odradek_records::{Batches, Compression};
use odradek_wire::Records;
use odradek_wire::messages::{FetchRequest, FetchResponse, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use tokio::runtime::Builder;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::share_fetch::Queue;
use crate::support::replicated_cluster::{Cluster, answered, fetch};
use crate::support::{later, start};

/// Empties the page cache, and blocks the reads of the partition `t-0` until it is dropped.
struct StalledReads {
    started: Arc<AtomicUsize>,
    _release: mpsc::Sender<()>,
}

impl StalledReads {
    /// To be called on the thread that serves requests.
    fn new(disk: &SimulatedDisk) -> Self {
        let (started, (release, released)) = (Arc::new(AtomicUsize::new(0)), mpsc::channel());
        let (count, released, serving) = (Arc::clone(&started), Mutex::new(released), thread::current().id());
        disk.before_calls(move |call| {
            if matches!(call, DiskCall::UncachedRead(path) if path.starts_with("/data/t-0")) {
                assert_ne!(thread::current().id(), serving, "the thread that serves requests waits for the disk");
                count.fetch_add(1, Ordering::SeqCst);
                let waited = released.lock().unwrap().recv_timeout(TIMEOUT);
                assert_eq!(waited, Err(mpsc::RecvTimeoutError::Disconnected), "another client waits for this read");
            }
        });
        disk.evict_page_cache();
        Self { started, _release: release }
    }

    async fn wait_for(&self, reads: usize) {
        wait_until_async("the reads wait for the disk", || self.started.load(Ordering::SeqCst) >= reads).await;
    }
}

fn fetch_from(queue: &Queue, offset: i64, isolation_level: i8) -> FetchRequest {
    let mut request = FetchRequest { isolation_level, ..fetch(offset, "") };
    request.topics[0].topic_id = queue.key.partition.topic.0;
    request
}

fn first_offset(response: &FetchResponse) -> i64 {
    let Some(Records::Bytes(bytes)) = &response.responses[0].partitions[0].records else { panic!("no records") };
    Batches::new(bytes).next().unwrap().unwrap().header.base_offset
}

#[tokio::test]
async fn a_partition_is_served_while_its_readers_wait_for_the_disk() {
    // The small batch is copied into responses, and the large one is sent from the file.
    for value_bytes in [10, 200_000] {
        let queue = Queue::new(&[]).await;
        queue.add_batch(&vec![7; value_bytes], &[0], Compression::None).await;
        let stalled = StalledReads::new(&queue.served.cluster.folder.disk);
        let consumers = [0, 1].map(|isolation| {
            tokio::spawn(answered::<FetchRequest>(start(&queue.broker, &fetch_from(&queue, 0, isolation), 18)))
        });
        let mut worker = queue.worker("a");
        let jobs = tokio::spawn(async move { worker.take().await });
        let partitions = vec![ListOffsetsPartition { partition_index: 0, current_leader_epoch: -1, timestamp: 0 }];
        let topics = vec![ListOffsetsTopic { name: "t".into(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() };
        let search = tokio::spawn(answered::<ListOffsetsRequest>(start(&queue.broker, &request, 11)));
        stalled.wait_for(4).await;

        queue.add(1).await;
        let at_end = later(&queue.broker, &fetch_from(&queue, 2, 0), 18).await;
        assert_eq!(at_end.responses[0].partitions[0].high_watermark, 2);

        drop(stalled);
        for consumer in consumers {
            assert_eq!(first_offset(&consumer.await.unwrap()), 0);
        }
        assert_eq!(jobs.await.unwrap()[0].0, 0);
        assert_eq!(search.await.unwrap().topics[0].partitions[0].offset, 0);
    }
}

#[tokio::test]
async fn a_leader_appends_while_its_follower_waits_for_the_disk() {
    let cluster = Cluster::with(&[0, 1], &[("replica.lag.time.max.ms", "1200000")], &[]);
    assert_eq!(cluster.produce(0, "first", -1).await, 0);
    let stalled = StalledReads::new(&cluster.folders[0].disk);
    // The leader keeps only small batches in memory.
    assert_eq!(cluster.produce(0, &"x".repeat(500_000), 1).await, 0);
    stalled.wait_for(1).await;
    assert_eq!(cluster.produce(0, "last", 1).await, 0);
    assert_eq!(cluster.log_end(1), Some(1));
    drop(stalled);
    wait_until_async("the follower catches up", || cluster.log_end(1) == Some(3)).await;
    cluster.stop().await;
}

#[test]
fn lagging_consumers_leave_blocking_threads_for_other_work() {
    const CONSUMERS: u64 = 20;
    Builder::new_current_thread().max_blocking_threads(16).enable_all().build().unwrap().block_on(async {
        let queue = Queue::new(&[]).await;
        queue.add(1).await;
        let stalled = StalledReads::new(&queue.served.cluster.folder.disk);
        let consume = |_| tokio::spawn(answered::<FetchRequest>(start(&queue.broker, &fetch_from(&queue, 0, 0), 18)));
        let consumers: Vec<_> = (0..CONSUMERS).map(consume).collect();
        wait_until_async("all fetches need the disk", || queue.broker.metrics.cold_fetches.get() >= CONSUMERS).await;
        timeout(TIMEOUT, spawn_blocking(|| ())).await.expect("a blocking thread is free").unwrap();
        drop(stalled);
        for consumer in consumers {
            assert_eq!(first_offset(&consumer.await.unwrap()), 0);
        }
    });
}
