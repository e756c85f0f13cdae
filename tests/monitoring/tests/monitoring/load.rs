// SPDX-License-Identifier: Apache-2.0
//! Clients that write and read one topic in the background.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, ensure};
use odradek_client_tests::native::{self, RecordingProducer};
use odradek_harness::{eventually, program};
use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};

use crate::{PATIENCE, sources};

pub(crate) const TOPIC: &str = "orders";
pub(crate) const PARTITIONS: i32 = 6;
/// The group of [`consumer`].
pub(crate) const GROUP: &str = "billing";
const RECORD_INTERVAL: Duration = Duration::from_millis(20);

/// A thread that repeats a step until this is dropped.
pub(crate) struct Client {
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Client {
    fn repeat(mut step: impl FnMut() + Send + 'static) -> Self {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&is_stopped);
        let thread = std::thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                step();
            }
        });
        Self { is_stopped, thread: Some(thread) }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        let has_panicked = self.thread.take().is_some_and(|thread| thread.join().is_err());
        assert!(!has_panicked || std::thread::panicking(), "a client has failed");
    }
}

pub(crate) fn create_topic(bootstrap: &str, replicas: i32, settings: &[(&str, &str)]) -> Result<()> {
    native::create_replicated_topic(bootstrap, TOPIC, PARTITIONS, replicas, settings)
}

/// Writes 50 records a second, to all partitions.
pub(crate) fn producer(bootstrap: &str) -> Result<Client> {
    let producer = RecordingProducer::new(bootstrap, &[])?;
    let mut number = 0_u32;
    Ok(Client::repeat(move || {
        number += 1;
        producer.send(TOPIC, number, &number.to_be_bytes(), &[b'x'; 100]).expect("the queue has space");
        std::thread::sleep(RECORD_INTERVAL);
    }))
}

/// Reads as the only member of [`GROUP`]. Returns once the group has an offset for each partition.
pub(crate) fn consumer(bootstrap: &str) -> Result<Client> {
    let settings =
        [("enable.auto.commit", "true"), ("auto.commit.interval.ms", "200"), ("session.timeout.ms", "10000")];
    let consumer = native::consumer(bootstrap, GROUP, &settings)?;
    consumer.subscribe(&[TOPIC])?;
    // Errors are those of stopped brokers; the client retries.
    let client = Client::repeat(move || drop(consumer.poll(Duration::from_millis(100))));
    eventually(PATIENCE, || {
        let offsets = native::committed_offsets(bootstrap, GROUP, TOPIC, PARTITIONS)?;
        ensure!(offsets.iter().all(Option::is_some), "{GROUP} has committed {offsets:?}");
        Ok(())
    })?;
    Ok(client)
}

/// Creates a group without members that has read one record of each partition.
pub(crate) fn create_idle_group(bootstrap: &str, group: &str) -> Result<()> {
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_range(TOPIC, 0, PARTITIONS - 1);
    offsets.set_all_offsets(Offset::Offset(1))?;
    let consumer = native::consumer(bootstrap, group, &[])?;
    eventually(PATIENCE, || Ok(consumer.commit(&offsets, CommitMode::Sync)?))
}

/// Creates a share group whose only worker has taken one record of [`producer`], and left.
pub(crate) fn create_idle_queue(bootstrap: &str) -> Result<()> {
    let arguments = ["consume", TOPIC, "--queue", "shipping", "--max-messages", "1", "--bootstrap-server", bootstrap];
    sources::run(program("odradek", "ODRADEK_BIN")?, &arguments).map(drop)
}
