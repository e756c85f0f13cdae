// SPDX-License-Identifier: Apache-2.0
//! Measures three brokers as production runs them: with TLS, SCRAM, ACLs, idempotent producers and three consumer groups, and
//! then with a further consumer that reads from the disk. Both workloads share the brokers and their warm-up.

mod account;
mod brokers;
mod clients;
mod floor;
pub(crate) mod identities;
mod member;
mod session;

use crate::cluster::results_of_kafka;
use crate::figures::{Goal, Measure, percentile_milliseconds};
use crate::raw::batch::{Batch, Codec};
use crate::raw::connection::{Connection, Tls};
use crate::raw::topic::Topic;
use crate::warm_up::{self, WarmUp};
use crate::{disk, say};
use anyhow::{Context, Result, ensure};
use brokers::SecuredBrokers;
use clients::{GROUPS, INTERVAL, LAGGING_RATE, PARTITIONS, Reader, Round};
use odradek_harness::{Flavor, TestFolder};
use session::{Session, topic_names};
use std::path::Path;
use std::time::{Duration, Instant};

/// Its names in `--workloads`. The second includes the first, with which it is compared.
pub(crate) const WORKLOADS: [&str; 2] = ["production", "lagging-reader"];
/// A full batch of `batch.size=65536`.
const RECORDS: usize = 62;
const VALUE_BYTES: usize = 1_024;
/// 1,800 batches, so that 18 lie above the 99th percentile.
const ROUND: Duration = Duration::from_secs(15);
const SHORT_ROUND: Duration = Duration::from_secs(2);
/// A JVM optimises a method only after thousands of calls, which the measured load would take many minutes to make. So in each
/// round of its warm-up, Apache Kafka also gets small batches at a high rate for this time.
const BURST_DURATION: Duration = Duration::from_secs(6);
const BURST_INTERVAL: Duration = Duration::from_millis(2);

/// The workloads and the number of runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProductionPlan {
    pub(crate) runs: u32,
    pub(crate) quick: bool,
    pub(crate) alone: bool,
    pub(crate) has_lagging_reader: bool,
}

/// The lagging reader of a round. Brokers use `sendfile` only without TLS, so both ways to read are measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lagging {
    Absent,
    Tls,
    Plaintext,
}

/// The figures of a round. Latencies are in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
struct Figures {
    cpu_seconds_per_gigabyte: f64,
    cores: f64,
    produce_p99: f64,
    delivery_p50: f64,
    delivery_p99: f64,
    lagging_megabytes_per_second: f64,
}

impl Figures {
    fn of((round, cpu_seconds): &(Round, f64), duration: Duration) -> Self {
        Self {
            cpu_seconds_per_gigabyte: cpu_seconds * 1e9 / (round.acknowledged.len() * RECORDS * VALUE_BYTES) as f64,
            cores: cpu_seconds / round.seconds,
            produce_p99: percentile_milliseconds(&round.acknowledged, 99),
            delivery_p50: percentile_milliseconds(&round.delivered, 50),
            delivery_p99: percentile_milliseconds(&round.delivered, 99),
            lagging_megabytes_per_second: round.lagging_bytes as f64 / 1e6 / duration.as_secs_f64(),
        }
    }
}

/// The arrays contain a round for each variant of [`Lagging`].
#[derive(Debug, Default)]
struct Run {
    brokers: [Figures; 3],
    floor: [Figures; 3],
    warm_up: WarmUp,
}

/// Returns the settings and the measures.
pub(crate) fn measure(plan: ProductionPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let (tls, batch) = (Tls::new()?, Batch::new(RECORDS, VALUE_BYTES, Codec::Lz4)?);
    let mut settings = vec![format!(
        "production: each of three brokers leads {PARTITIONS} partitions with three replicas; TLS 1.3 to clients and between \
         brokers, {}, ACLs for the user and {} others; for each partition an idempotent producer sends {RECORDS} × \
         {VALUE_BYTES} B ({} B with lz4) every {INTERVAL:?}, acks=all; {GROUPS} groups read everything; the lagging reader \
         reads up to {} MB/s of stored batches from the disk of one broker; brokers and clients share all processors",
        account::MECHANISM,
        account::OTHER_ACLS,
        batch.bytes.len(),
        LAGGING_RATE / 1e6,
    )];
    let runs = |flavor| measure_product(plan, flavor, &tls, &batch);
    let odradek = runs(Flavor::Odradek)?;
    let kafka = if plan.alone { Vec::new() } else { results_of_kafka(runs(Flavor::ApacheKafka), &mut settings) };
    Ok((settings, measures_of(plan, &odradek, &kafka)))
}

fn measure_product(plan: ProductionPlan, flavor: Flavor, tls: &Tls, batch: &Batch) -> Result<Vec<Run>> {
    let duration = if plan.quick { SHORT_ROUND } else { ROUND };
    let brokers = SecuredBrokers::start(flavor, tls)?;
    let (processes, mut session) = (&brokers.processes, Session::start(&brokers, "live", batch, INTERVAL)?);
    let (history, folder) = (format!("{}history", account::PREFIX), TestFolder::create()?);
    let (mut readers, mut floor_logs) = (vec![Lagging::Absent], Vec::new());
    if plan.has_lagging_reader {
        readers.extend([Lagging::Tls, Lagging::Plaintext]);
        // A second more than a round reads.
        let count = (LAGGING_RATE * (duration.as_secs_f64() + 1.0)) as usize / batch.bytes.len() / PARTITIONS as usize;
        let topic = Topic::create_on(processes, &[0], history.clone(), PARTITIONS, &[])?;
        let mut producer = topic.start_producer(0..PARTITIONS, batch)?;
        (1..count).try_for_each(|_| producer.produce())?;
        floor_logs = floor::create_logs(&folder.path().join(&history), batch, count)?;
        // Otherwise the kernel would write these files during a round.
        disk::evict_topic(folder.path(), &history)?;
    }
    let mut on_brokers = |lagging, duration| {
        let connection = match lagging {
            Lagging::Absent => return session.run_round(None, duration),
            Lagging::Tls => brokers.connect(0)?,
            Lagging::Plaintext => Connection::connect(processes.host(0)?.client, None)?,
        };
        let round = || session.run_round(Some(Reader::new(connection, &history)), duration);
        read_from_disk(&brokers.process_id(0)?, &processes.data_dir(0), &history, round)
    };
    let on_floor = |lagging| {
        let round = |history| floor::run(&topic_names("live"), tls, history, batch, duration);
        if lagging == Lagging::Absent {
            return round(None);
        }
        let logs = (floor_logs.as_slice(), (lagging == Lagging::Tls).then_some(tls));
        read_from_disk("self", folder.path(), &history, || round(Some(logs)))
    };
    let mut warm_up_round = || -> Result<f64> {
        let figures = Figures::of(&on_brokers(Lagging::Absent, SHORT_ROUND)?, SHORT_ROUND);
        readers[1..].iter().try_for_each(|lagging| on_brokers(*lagging, SHORT_ROUND / 4).map(drop))?;
        Ok(figures.cpu_seconds_per_gigabyte)
    };
    let mut with_bursts = None;
    if flavor == Flavor::ApacheKafka && !plan.quick {
        let small = Batch::new(2, VALUE_BYTES, Codec::Lz4)?;
        let mut bursts = Session::start(&brokers, "warm-up", &small, BURST_INTERVAL)?;
        with_bursts = Some(warm_up::until_stable(flavor, false, |_| {
            let (cost, begun) = (warm_up_round()?, Instant::now());
            while begun.elapsed() < BURST_DURATION {
                bursts.run_round(None, BURST_INTERVAL * 100)?;
            }
            Ok(cost)
        })?);
    }
    // Between the bursts, the compilers of three JVMs can saturate the processors, and that cost looks stable too.
    let mut warm_up = warm_up::until_stable(flavor, plan.quick, |_| warm_up_round())?;
    if let Some(first) = with_bursts {
        warm_up = WarmUp { cold: first.cold, seconds: first.seconds + warm_up.seconds, ..warm_up };
    }
    let mut runs = Vec::new();
    for _ in 0..plan.runs {
        let mut run = Run { warm_up, ..Run::default() };
        for (index, lagging) in readers.iter().enumerate() {
            run.brokers[index] = Figures::of(&on_brokers(*lagging, duration)?, duration);
            say(&format!("{flavor:?}, lagging reader {lagging:?}: {:.2?}", run.brokers[index]));
        }
        for (index, lagging) in readers.iter().enumerate().filter(|_| flavor == Flavor::Odradek) {
            run.floor[index] = Figures::of(&on_floor(*lagging).context("the floor")?, duration);
            say(&format!("floor, lagging reader {lagging:?}: {:.2?}", run.floor[index]));
        }
        runs.push(run);
    }
    Ok(runs)
}

/// Evicts a topic and runs a round. Fails unless `process` has read nine tenths of the lagging reader's bytes from the disk.
fn read_from_disk(
    process: &str,
    data: &Path,
    topic: &str,
    round: impl FnOnce() -> Result<(Round, f64)>,
) -> Result<(Round, f64)> {
    disk::evict_topic(data, topic)?;
    let before = disk::bytes_read_by(process)?;
    let result = round()?;
    let (read, received) = (disk::bytes_read_by(process)? - before, result.0.lagging_bytes);
    ensure!(
        read >= received / 10 * 9,
        "only {read} of the lagging reader's {received} bytes came from the disk; set TMPDIR to a folder on a block device"
    );
    Ok(result)
}

fn measures_of(plan: ProductionPlan, odradek: &[Run], kafka: &[Run]) -> Vec<Measure> {
    let measure = |name: &str, unit, figure: &dyn Fn(&[Figures; 3]) -> f64| {
        Measure::new(name, unit)
            .of(odradek, kafka, |run| figure(&run.brokers))
            .with_floor(odradek, |run| figure(&run.floor))
            .after(odradek, kafka, |run| run.warm_up)
    };
    let mut measures = vec![
        measure("production: CPU per GB written", "s/GB", &|rounds| rounds[0].cpu_seconds_per_gigabyte)
            .warmed(odradek, kafka, |run| run.warm_up)
            .with_key("production")
            .with_goal(Goal::MedianAtMostOfEither { kafka: 0.3, floor: 1.4 }),
        measure("production: write to read, 99th percentile", "ms", &|rounds| rounds[0].delivery_p99)
            .with_key("production-p99")
            .with_goal(Goal::MedianAtMostOfKafka(0.25)),
        measure("production: write to read, median", "ms", &|rounds| rounds[0].delivery_p50),
        measure("production: producers' 99th percentile", "ms", &|rounds| rounds[0].produce_p99),
        measure("production: CPU of the brokers", "cores", &|rounds| rounds[0].cores),
    ];
    let readers = [(1, "lagging reader", "lagging-p99"), (2, "lagging reader without TLS", "lagging-plaintext-p99")];
    for (index, name, key) in readers.into_iter().filter(|_| plan.has_lagging_reader) {
        measures.extend([
            measure(&format!("{name}: producers' 99th percentile"), "ms", &|rounds| rounds[index].produce_p99)
                .with_key(key)
                .with_goal(Goal::MedianAtMostOfKafka(0.5)),
            measure(&format!("{name}: producers' 99th percentile, relative to no such reader"), "×", &|rounds| {
                rounds[index].produce_p99 / rounds[0].produce_p99
            })
            .with_goal(Goal::MedianAtMost(1.5)),
            measure(&format!("{name}: others' write to read, 99th percentile"), "ms", &|rounds| {
                rounds[index].delivery_p99
            }),
            measure(&format!("{name}: rate"), "MB/s", &|rounds| rounds[index].lagging_megabytes_per_second),
        ]);
    }
    measures
}
