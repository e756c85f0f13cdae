// SPDX-License-Identifier: Apache-2.0
//! Rounds of a workload, against brokers and against the floor.

use super::workloads::{Figure, Workload};
use crate::cluster::TOPIC_SETTINGS;
use crate::figures::percentile_milliseconds;
use crate::floor::{ProduceFloor, connect_pairs};
use crate::raw::batch::Batch;
use crate::raw::messages::TIMEOUT;
use crate::raw::producers::{self, Producer};
use crate::raw::topic::Topic;
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{BrokerProcesses, Flavor, TestFolder, eventually};
use std::ops::Range;
use std::time::{Duration, Instant};

/// A round ends after this many bytes of batches, and a topic with half as many is replaced before the next round. So three
/// replicas have at most 2.25 GB, and the speed of the disk hardly matters.
pub(super) const MAX_ROUND_BYTES: usize = 500_000_000;

/// The sum of some rounds.
#[derive(Default)]
pub(super) struct Sample {
    /// One for each request.
    latencies: Vec<Duration>,
    seconds: f64,
    cpu_seconds: f64,
}

/// The figures of a [`Sample`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Figures {
    /// [`Figure::CpuPerGigabyte`] if that is the figure of the workload, otherwise [`Figure::CpuPerBatch`].
    pub(super) cpu: f64,
    pub(super) requests_per_second: f64,
    pub(super) p50_milliseconds: f64,
    pub(super) p99_milliseconds: f64,
}

impl Sample {
    pub(super) fn add(&mut self, round: Self) {
        self.latencies.extend(round.latencies);
        self.seconds += round.seconds;
        self.cpu_seconds += round.cpu_seconds;
    }

    pub(super) fn into_figures(mut self, workload: &Workload) -> Result<Figures> {
        let requests = self.latencies.len();
        ensure!(requests > 0, "no request was sent");
        self.latencies.sort_unstable();
        let percentile = |percent| percentile_milliseconds(&self.latencies, percent);
        let scale = match workload.figure {
            Figure::CpuPerGigabyte => 1e9 / (workload.records * workload.value_bytes) as f64,
            _ => 1e6,
        };
        Ok(Figures {
            cpu: self.cpu_seconds / (requests * workload.batches_per_request()) as f64 * scale,
            requests_per_second: requests as f64 / self.seconds,
            p50_milliseconds: percentile(50),
            p99_milliseconds: percentile(99),
        })
    }
}

/// A workload with its batch, which is encoded once for both products and the floor.
pub(super) struct Load {
    pub(super) workload: Workload,
    batch: Batch,
}

impl Load {
    pub(super) fn new(workload: Workload) -> Result<Self> {
        Ok(Self { workload, batch: Batch::new(workload.records, workload.value_bytes, workload.codec)? })
    }

    fn topic_name(&self, number: u32) -> String {
        format!("{}-{number:04}", self.workload.key)
    }

    fn max_round_requests(&self) -> usize {
        MAX_ROUND_BYTES / (self.batch.bytes.len() * self.workload.batches_per_request())
    }

    /// The sample has no processor time yet.
    fn send(&self, producers: &mut [Producer], duration: Duration) -> Result<Sample> {
        let begun = Instant::now();
        let latencies = producers::run(producers, self.workload.pace, duration, self.max_round_requests())?;
        Ok(Sample { latencies, seconds: begun.elapsed().as_secs_f64(), cpu_seconds: 0.0 })
    }

    /// One round against the floor, which runs on `processors` if there are any.
    pub(super) fn run_floor(&self, processors: Option<Range<usize>>, duration: Duration) -> Result<Sample> {
        let Workload { brokers, partitions, connections, records, codec, flushes, .. } = self.workload;
        let (streams, accepted) = connect_pairs(connections)?;
        let producers = streams.into_iter().enumerate().map(|(index, stream)| {
            Producer::new(stream, &self.topic_name(0), self.workload.partitions_of(index), &self.batch)
        });
        let mut producers = producers.collect::<Result<Vec<_>>>()?;
        let request_bytes = producers[0].request_bytes();
        let floor = ProduceFloor { replicas: brokers, partitions, request_bytes, records, codec, flushes, processors };
        let (sample, cpu_seconds) = floor.serve(TestFolder::create()?.path(), accepted, move || {
            // As with brokers, the first request of a connection has no latency in the sample.
            producers.iter_mut().try_for_each(Producer::produce)?;
            self.send(&mut producers, duration)
        })?;
        Ok(Sample { cpu_seconds, ..sample })
    }
}

/// Producers that are connected to brokers, with their topic.
pub(super) struct Session<'a> {
    brokers: &'a BrokerProcesses,
    load: &'a Load,
    topic: Topic,
    topic_number: u32,
    producers: Vec<Producer>,
    /// Acknowledged requests to the topic.
    requests: usize,
}

impl<'a> Session<'a> {
    pub(super) fn start(brokers: &'a BrokerProcesses, load: &'a Load, topic_number: u32) -> Result<Self> {
        let workload = &load.workload;
        let mut settings = if workload.brokers > 1 { TOPIC_SETTINGS.to_vec() } else { Vec::new() };
        if workload.flushes && brokers.flavor() == Flavor::Odradek {
            settings.push(("flush.messages", "1"));
        }
        let topic = Topic::create(brokers, load.topic_name(topic_number), workload.partitions, &settings)?;
        brokers.wait_until_in_sync(TIMEOUT)?;
        let producers =
            (0..workload.connections).map(|index| topic.start_producer(workload.partitions_of(index), &load.batch));
        let producers = producers.collect::<Result<_>>()?;
        Ok(Self { brokers, load, topic, topic_number, producers, requests: workload.connections })
    }

    pub(super) fn run_round(&mut self, duration: Duration) -> Result<Sample> {
        if self.requests > self.load.max_round_requests() / 2 {
            self.verify_and_delete_topic()?;
            *self = Self::start(self.brokers, self.load, self.topic_number + 1)?;
        }
        let before = self.brokers.cpu_seconds()?;
        let sample = self.load.send(&mut self.producers, duration)?;
        self.requests += sample.latencies.len();
        Ok(Sample { cpu_seconds: self.brokers.cpu_seconds()? - before, ..sample })
    }

    /// Fails unless the topic has exactly the acknowledged records, and all replicas are in sync. Waits until the files are
    /// removed, so that their removal counts in no round.
    pub(super) fn verify_and_delete_topic(&self) -> Result<()> {
        let workload = &self.load.workload;
        self.topic.verify_records(self.requests * workload.batches_per_request() * workload.records)?;
        self.brokers.wait_until_in_sync(Duration::ZERO).context("a replica has not done its share of the work")?;
        native::delete_topic(&self.brokers.bootstrap(), &self.topic.name)?;
        eventually(TIMEOUT, || {
            for id in self.brokers.ids() {
                for entry in std::fs::read_dir(self.brokers.data_dir(id))? {
                    let name = entry?.file_name().to_string_lossy().into_owned();
                    ensure!(!name.starts_with(&self.topic.name), "broker {id} has not removed {name}");
                }
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::workloads::ALL;

    #[test]
    fn figures_have_the_unit_of_their_workload() {
        for (key, cpu) in [("small-3", 30_000), ("wide-1", 200), ("connections-p99", 30_000), ("zstd", 500)] {
            let latencies = (1..=100).rev().map(Duration::from_secs).collect();
            let workload = ALL.iter().find(|workload| workload.key == key).unwrap();
            let figures = Sample { latencies, seconds: 2.0, cpu_seconds: 3.0 }.into_figures(workload).unwrap();
            let values = [figures.cpu, figures.requests_per_second, figures.p50_milliseconds, figures.p99_milliseconds];
            assert_eq!(values.map(|value| value.round() as u32), [cpu, 50, 50_000, 99_000], "{key}");
        }
    }
}
