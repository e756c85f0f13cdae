// SPDX-License-Identifier: Apache-2.0
//! A producer that writes to all partitions of a topic at a fixed rate, and measures the gaps between
//! acknowledgements and their latency. Must not depend on the measured events.

use crate::load;
use anyhow::{Result, ensure};
use odradek_harness::Random;
use parking_lot::{Mutex, MutexGuard};
use rdkafka::ClientContext;
use rdkafka::message::{DeliveryResult, Message};
use rdkafka::producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Settings of the producer. Records are sent without delay, since latency is measured.
pub(crate) const SETTINGS: [(&str, &str); 2] = [("enable.idempotence", "true"), ("linger.ms", "0")];
/// Timeout until all records are acknowledged at the end.
const FLUSH_TIMEOUT: Duration = Duration::from_mins(2);

/// The records and their rate.
#[derive(Clone, Debug)]
pub(crate) struct SteadyLoad {
    pub(crate) topic: String,
    pub(crate) partitions: i32,
    /// Time between two records. They are written to one partition after another.
    pub(crate) interval: Duration,
    pub(crate) value_bytes: usize,
}

#[derive(Debug)]
struct Deliveries {
    /// The last acknowledgement of each partition.
    last: Vec<Instant>,
    /// The longest gap of each partition in the present window.
    longest_gaps: Vec<Duration>,
    /// From the scheduled time of each record to its acknowledgement, with its partition.
    latencies: Vec<(Duration, usize)>,
    acknowledged: u64,
    failed: Vec<String>,
    /// Records that were not sent because the producer's queue was full.
    skipped: u64,
}

#[derive(Clone, Debug)]
struct Recorder {
    begun: Instant,
    deliveries: Arc<Mutex<Deliveries>>,
}

impl Recorder {
    fn deliveries(&self) -> MutexGuard<'_, Deliveries> {
        self.deliveries.lock()
    }
}

impl ClientContext for Recorder {}

impl ProducerContext for Recorder {
    /// The scheduled time of the record, in microseconds since `begun`.
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, due: usize) {
        let now = Instant::now();
        let mut deliveries = self.deliveries();
        match result {
            Ok(message) => {
                let partition = message.partition() as usize;
                let gap = now.duration_since(deliveries.last[partition]);
                deliveries.longest_gaps[partition] = deliveries.longest_gaps[partition].max(gap);
                deliveries.last[partition] = now;
                deliveries.acknowledged += 1;
                let due = self.begun + Duration::from_micros(due as u64);
                deliveries.latencies.push((now.saturating_duration_since(due), partition));
            }
            Err((error, message)) => {
                let partition = message.partition();
                deliveries.failed.push(format!("partition {partition}: {error}"));
            }
        }
    }
}

/// Writes until it is finished or dropped.
pub(crate) struct SteadyProducer {
    producer: Arc<ThreadedProducer<Recorder>>,
    recorder: Recorder,
    stop: Arc<AtomicBool>,
    sender: Option<JoinHandle<()>>,
}

/// The measurements since the last [`SteadyProducer::begin_window`].
#[derive(Debug)]
pub(crate) struct Window {
    /// The longest gap of each partition, including gaps that have not ended.
    pub(crate) gaps: Vec<Duration>,
    /// Sorted, each with its partition.
    pub(crate) latencies: Vec<(Duration, usize)>,
    pub(crate) failed: Vec<String>,
}

impl Window {
    /// The latency at this quantile, between 0 and 1.
    pub(crate) fn latency(&self, share: f64) -> Result<Duration> {
        self.latency_of(share, |_| true)
    }

    /// The same for the selected partitions.
    pub(crate) fn latency_of(&self, share: f64, is_selected: impl Fn(usize) -> bool) -> Result<Duration> {
        let selected = self.latencies.iter().filter(|(_, partition)| is_selected(*partition));
        let selected: Vec<Duration> = selected.map(|(latency, _)| *latency).collect();
        ensure!(!selected.is_empty(), "no record was acknowledged");
        let rank = (selected.len() as f64 * share).ceil() as usize;
        Ok(selected[rank.clamp(1, selected.len()) - 1])
    }
}

impl SteadyProducer {
    /// Starts to write, with `acks=all`.
    pub(crate) fn start(bootstrap: &str, load: SteadyLoad) -> Result<Self> {
        Self::start_with(bootstrap, load, &[])
    }

    /// As [`Self::start`], with settings that override [`SETTINGS`].
    pub(crate) fn start_with(bootstrap: &str, load: SteadyLoad, overrides: &[(&str, &str)]) -> Result<Self> {
        let begun = Instant::now();
        let partitions = load.partitions as usize;
        let deliveries = Deliveries {
            last: vec![begun; partitions],
            longest_gaps: vec![Duration::ZERO; partitions],
            latencies: Vec::new(),
            acknowledged: 0,
            failed: Vec::new(),
            skipped: 0,
        };
        let recorder = Recorder { begun, deliveries: Arc::new(Mutex::new(deliveries)) };
        let mut configuration = load::configuration(bootstrap);
        configuration.set("acks", "all");
        for (name, value) in SETTINGS.iter().chain(overrides) {
            configuration.set(*name, *value);
        }
        let producer: Arc<ThreadedProducer<Recorder>> = Arc::new(configuration.create_with_context(recorder.clone())?);
        let stop = Arc::new(AtomicBool::new(false));
        let sender = {
            let (producer, recorder, stop) = (Arc::clone(&producer), recorder.clone(), Arc::clone(&stop));
            std::thread::spawn(move || send(&producer, &recorder, &stop, &load))
        };
        Ok(Self { producer, recorder, stop, sender: Some(sender) })
    }

    /// Resets the measurements, except gaps that have not ended.
    pub(crate) fn begin_window(&self) {
        let mut deliveries = self.recorder.deliveries();
        deliveries.longest_gaps.fill(Duration::ZERO);
        deliveries.latencies.clear();
        deliveries.failed.clear();
    }

    /// The measurements of the present window.
    pub(crate) fn window(&self) -> Window {
        let now = Instant::now();
        let deliveries = self.recorder.deliveries();
        let gaps = deliveries.last.iter().zip(&deliveries.longest_gaps).map(|(last, gap)| *gap.max(&(now - *last)));
        let mut latencies = deliveries.latencies.clone();
        latencies.sort_unstable();
        Window { gaps: gaps.collect(), latencies, failed: deliveries.failed.clone() }
    }

    /// Whether each partition has had an acknowledgement after `time`.
    pub(crate) fn all_acknowledged_after(&self, time: Instant) -> bool {
        self.recorder.deliveries().last.iter().all(|last| *last > time)
    }

    /// Stops writing, waits until all records are acknowledged, and returns their number.
    ///
    /// # Errors
    /// A record failed or was not sent, or the timeout is over.
    pub(crate) fn finish(mut self) -> Result<u64> {
        self.stop_sending();
        self.producer.flush(FLUSH_TIMEOUT)?;
        let deliveries = self.recorder.deliveries();
        let failed = &deliveries.failed;
        ensure!(failed.is_empty(), "{} records failed, the first: {}", failed.len(), failed[0]);
        ensure!(deliveries.skipped == 0, "{} records not sent: the producer's queue was full", deliveries.skipped);
        Ok(deliveries.acknowledged)
    }

    fn stop_sending(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(sender) = self.sender.take() {
            // The thread exits after its present pause. A panic of it has been printed already.
            let _ = sender.join();
        }
    }
}

impl Drop for SteadyProducer {
    fn drop(&mut self) {
        self.stop_sending();
    }
}

fn send(producer: &ThreadedProducer<Recorder>, recorder: &Recorder, stop: &AtomicBool, load: &SteadyLoad) {
    let mut random = Random::new(2);
    let value: Vec<u8> = (0..load.value_bytes).map(|_| random.next_u64() as u8).collect();
    let mut due = recorder.begun;
    let mut partition = 0;
    while !stop.load(Ordering::Relaxed) {
        due += load.interval;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        let microseconds = due.duration_since(recorder.begun).as_micros() as usize;
        let record: BaseRecord<'_, (), [u8], usize> =
            BaseRecord::with_opaque_to(&load.topic, microseconds).partition(partition).payload(&value);
        if producer.send(record).is_err() {
            // The queue is full. The gap is measured nevertheless.
            recorder.deliveries().skipped += 1;
        }
        partition = (partition + 1) % load.partitions;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_those_of_the_selected_partitions() {
        let latencies = (1..=100).map(|milliseconds| (Duration::from_millis(milliseconds), milliseconds as usize % 2));
        let window = Window { gaps: Vec::new(), latencies: latencies.collect(), failed: Vec::new() };
        assert_eq!(window.latency(0.99).unwrap(), Duration::from_millis(99));
        assert_eq!(window.latency_of(0.5, |partition| partition == 0).unwrap(), Duration::from_millis(50));
        assert!(window.latency_of(0.5, |partition| partition == 2).is_err());
    }
}
