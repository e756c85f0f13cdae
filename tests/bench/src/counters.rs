// SPDX-License-Identifier: Apache-2.0
//! Measures the cases in which counting the traffic of each partition costs the most: the smallest writes and reads, and
//! many idle partitions. It runs only Odradek, and serves to compare two builds.

use crate::figures::Measure;
use crate::raw::batch::{Batch, Codec};
use crate::raw::consumer::Rereader;
use crate::raw::topic::Topic;
use crate::removal;
use anyhow::Result;
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor};
use std::time::{Duration, Instant};

/// One tick of the broker's load meter.
const ROUND: Duration = Duration::from_secs(5);
/// The broker computes the totals of its load once in this time.
const IDLE_ROUND: Duration = Duration::from_secs(30);
const PARTITIONS_PER_TOPIC: i32 = 1_000;

/// Returns the settings and the measures.
pub(crate) fn measure(runs: u32, quick: bool) -> Result<(Vec<String>, Vec<Measure>)> {
    let broker = BrokerProcesses::start_local_brokers(Flavor::Odradek, 1, ClusterOptions::default())?;
    let (batch, round) = (Batch::new(1, 100, Codec::None)?, if quick { ROUND / 10 } else { ROUND });
    let mut measures = Vec::new();
    for partitions in [1, PARTITIONS_PER_TOPIC] {
        let topic = Topic::create(&broker, format!("counted-{partitions}"), partitions, &[])?;
        let (mut producer, mut reader) = (topic.start_producer(0..partitions, &batch)?, Rereader::new(&topic)?);
        // The reads come first, while each partition holds a single record.
        let reads = cpu_per_request(&broker, runs, round, || reader.read())?;
        let writes = cpu_per_request(&broker, runs, round, || producer.produce())?;
        for (api, seconds) in [("Fetch", reads), ("Produce", writes)] {
            let name = format!("{api} of {partitions} × one record of 100 B: CPU per request");
            measures.push(Measure::new(name, "µs").of(&seconds, &[], |seconds| seconds * 1e6));
        }
    }
    removal::remove_cluster(broker)?;
    measures.extend(measure_idle(&batch, quick)?);
    let settings = "counters: one broker and one connection; each request names all partitions of its topic";
    Ok((vec![settings.to_owned()], measures))
}

/// Returns the broker's seconds of processor time for one request, for each run.
fn cpu_per_request(
    broker: &BrokerProcesses,
    runs: u32,
    round: Duration,
    mut request: impl FnMut() -> Result<()>,
) -> Result<Vec<f64>> {
    let mut results = Vec::new();
    for _ in 0..runs {
        let (before, begun, mut requests) = (broker.usage(0)?.cpu_seconds, Instant::now(), 0_u32);
        while begun.elapsed() < round {
            request()?;
            requests += 1;
        }
        results.push((broker.usage(0)?.cpu_seconds - before) / f64::from(requests));
    }
    Ok(results)
}

#[allow(clippy::disallowed_methods, reason = "an idle broker is measured for a fixed time")]
fn measure_idle(batch: &Batch, quick: bool) -> Result<Vec<Measure>> {
    let (topic_count, round) = if quick { (1, IDLE_ROUND / 30) } else { (10, IDLE_ROUND) };
    let broker = BrokerProcesses::start_local_brokers(Flavor::Odradek, 1, ClusterOptions::default())?;
    let create = |number| Topic::create(&broker, format!("idle-{number}"), PARTITIONS_PER_TOPIC, &[]);
    let topics = (0..topic_count).map(create).collect::<Result<Vec<_>>>()?;
    let observe = |state: &str| -> Result<[Measure; 2]> {
        // The periodic tasks first visit the replicas that have changed.
        std::thread::sleep(round / 3);
        let before = broker.usage(0)?.cpu_seconds;
        std::thread::sleep(round);
        let after = broker.usage(0)?;
        let measure = |name: &str, unit, value: f64| {
            let name = format!("{} idle partitions, {state}: {name}", topic_count * PARTITIONS_PER_TOPIC);
            Measure::new(name, unit).of(&[value], &[], |value| *value)
        };
        Ok([
            measure("CPU", "ms/s", (after.cpu_seconds - before) * 1e3 / round.as_secs_f64()),
            measure("resident memory", "MB", after.resident_bytes as f64 / 1e6),
        ])
    };
    let mut measures = Vec::from(observe("unused")?);
    topics.iter().try_for_each(|topic| topic.start_producer(0..PARTITIONS_PER_TOPIC, batch).map(drop))?;
    measures.extend(observe("written once")?);
    removal::remove_cluster(broker)?;
    Ok(measures)
}
