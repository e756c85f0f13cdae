// SPDX-License-Identifier: Apache-2.0
//! Measures transactions of one record, with librdkafka and with Java's client, and how long the transactional ids of a killed
//! coordinator have none.

use super::{MetadataWatch, REPLICAS, create, start};
use crate::figures::{Goal, Measure};
use crate::warm_up::{self, WarmUp};
use crate::{load, say};
use anyhow::{Context, Result, anyhow, bail, ensure};
use odradek_client_tests::transactional::TransactionalProducer;
use odradek_harness::{BrokerProcesses, Flavor, JavaTools, init_producers};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const TOPIC: &str = "payments";
const PARTITIONS: i32 = 12;
const JOURNAL: &str = "__transaction_state";
/// The numbers of producers.
const PRODUCERS: [u32; 2] = [1, 50];
/// Enough to keep the brokers busy, and few enough to connect in a small part of a round.
const WARM_UP_PRODUCERS: u32 = 10;
/// Connections to each coordinator, since Apache Kafka handles the requests of each connection one after another.
const CONNECTIONS: usize = 16;
/// Timeout until all ids have a coordinator again.
const SERVED_TIMEOUT: Duration = Duration::from_mins(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// The attempts are a second apart, which leaves a new coordinator half a minute to load its journal.
const REGISTER_ATTEMPTS: u32 = 30;
/// COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR and CONCURRENT_TRANSACTIONS. Apache Kafka also
/// returns the first of these while it waits for its next block of producer ids.
const RETRIABLE_CODES: [i16; 4] = [14, 15, 16, 51];

/// The duration of each load, and the number of transactional ids.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct TransactionsPlan {
    pub(crate) runs: u32,
    pub(crate) seconds: u64,
    /// Of each load before it is measured, while its clients connect.
    lead_seconds: u64,
    quick: bool,
    pub(crate) ids: usize,
}

impl TransactionsPlan {
    pub(crate) fn new(quick: bool) -> Self {
        if quick {
            Self { runs: 1, seconds: 3, lead_seconds: 1, quick, ids: 2_000 }
        } else {
            Self { runs: 3, seconds: 10, lead_seconds: 2, quick, ids: 100_000 }
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Load {
    transactions_per_second: f64,
    /// From the begin to the acknowledged commit.
    p99_milliseconds: f64,
}

#[derive(Debug)]
struct Run {
    /// For each of [`PRODUCERS`].
    librdkafka: [Load; 2],
    java: [Load; 2],
    /// From the kill of a coordinator until the ids of all journals are served.
    served_seconds: f64,
    warm_up: WarmUp,
}

pub(crate) fn settings(plan: &TransactionsPlan) -> Vec<String> {
    vec![format!(
        "transactions: {PARTITIONS} partitions with {REPLICAS} replicas, min.insync.replicas=2; {} runs of each in alternating \
         order, transactions of one record of {} bytes during {} s; then {} transactional ids, and a \
         kill (SIGKILL) of a coordinator",
        plan.runs,
        load::VALUE_BYTES,
        plan.seconds,
        plan.ids,
    )]
}

pub(crate) fn measure(plan: &TransactionsPlan, alone: bool) -> Result<Vec<Measure>> {
    let (odradek, kafka) = crate::runs_of_both(plan.runs, alone, |flavor| one(plan, flavor))?;
    let mut measures = Vec::new();
    let librdkafka: fn(&Run) -> &[Load; 2] = |run| &run.librdkafka;
    for (client, loads) in [("librdkafka", librdkafka), ("Java", |run| &run.java)] {
        for (load, producers) in PRODUCERS.into_iter().enumerate() {
            let name = |what: &str| format!("transactions, {client}, {producers} producers: {what}");
            let rate = Measure::new(name("per second"), "1/s").after(&odradek, &kafka, |run| run.warm_up);
            measures.push(
                rate.of(&odradek, &kafka, |run| loads(run)[load].transactions_per_second)
                    .with_goal(Goal::MedianAtLeastOfKafka(3.0)),
            );
            let latency = Measure::new(name("99th percentile"), "ms").after(&odradek, &kafka, |run| run.warm_up);
            measures.push(
                latency
                    .of(&odradek, &kafka, |run| loads(run)[load].p99_milliseconds)
                    .with_goal(Goal::MedianAtMostOfKafka(0.334)),
            );
        }
    }
    let served = Measure::new(format!("a coordinator is killed: {} ids are served again", plan.ids), "s");
    measures.push(served.of(&odradek, &kafka, |run| run.served_seconds).with_goal(Goal::MedianAtMost(1.0)));
    Ok(measures)
}

fn one(plan: &TransactionsPlan, flavor: Flavor) -> Result<Run> {
    let mut brokers = start(flavor)?;
    let bootstrap = brokers.bootstrap();
    create(&brokers, TOPIC, PARTITIONS)?;
    // Creates `__transaction_state`.
    TransactionalProducer::start(&bootstrap, "first")?;
    let mut tools = JavaTools::start_with(&["-XX:TieredStopAtLevel=4"])?;
    // Both clients, since they use different versions of the transaction protocol.
    let round = TransactionsPlan { seconds: 3, lead_seconds: 0, ..*plan };
    let warm_up = warm_up::until_stable(flavor, plan.quick, |_| {
        let before = brokers.cpu_seconds()?;
        let rates = run_java(&round, &bootstrap, &mut tools, WARM_UP_PRODUCERS)?.transactions_per_second
            + run_librdkafka(&round, &bootstrap, WARM_UP_PRODUCERS)?.transactions_per_second;
        Ok((brokers.cpu_seconds()? - before) * 1e3 / (rates * round.seconds as f64))
    })?;
    let mut run = Run {
        librdkafka: [run_librdkafka(plan, &bootstrap, PRODUCERS[0])?, run_librdkafka(plan, &bootstrap, PRODUCERS[1])?],
        java: [
            run_java(plan, &bootstrap, &mut tools, PRODUCERS[0])?,
            run_java(plan, &bootstrap, &mut tools, PRODUCERS[1])?,
        ],
        served_seconds: 0.0,
        warm_up,
    };
    drop(tools);
    run.served_seconds = kill_a_coordinator(plan, &mut brokers)?.as_secs_f64();
    Ok(run)
}

fn run_librdkafka(plan: &TransactionsPlan, bootstrap: &str, producers: u32) -> Result<Load> {
    let begin = Instant::now() + Duration::from_secs(plan.lead_seconds);
    let end = begin + Duration::from_secs(plan.seconds);
    let value = "v".repeat(load::VALUE_BYTES);
    let commit = |number: u32| -> Result<Vec<Duration>> {
        let producer = TransactionalProducer::start(bootstrap, &format!("librdkafka-{producers}-{number}"))?;
        let mut durations = Vec::new();
        for partition in (0..PARTITIONS).cycle().skip(number as usize) {
            let begun = Instant::now();
            if begun >= end && !durations.is_empty() {
                break;
            }
            producer.begin()?;
            producer.send(TOPIC, partition, &value)?;
            producer.commit()?;
            if begun >= begin {
                durations.push(begun.elapsed());
            }
        }
        Ok(durations)
    };
    let mut durations = in_threads(0..producers, commit)?.concat();
    durations.sort_unstable();
    let p99 = durations.get((durations.len() * 99).div_ceil(100).saturating_sub(1)).context("no transaction")?;
    Ok(Load {
        transactions_per_second: durations.len() as f64 / plan.seconds as f64,
        p99_milliseconds: p99.as_secs_f64() * 1e3,
    })
}

fn run_java(plan: &TransactionsPlan, bootstrap: &str, tools: &mut JavaTools, producers: u32) -> Result<Load> {
    let [partitions, producers] = [PARTITIONS.to_string(), producers.to_string()];
    let [lead, seconds] = [plan.lead_seconds.to_string(), plan.seconds.to_string()];
    let arguments = [bootstrap, TOPIC, &partitions, &producers, &lead, &seconds];
    let run = tools.expect_success("TransactionalLoad", &arguments, "")?;
    let line = run.stdout.lines().last().context("no output")?;
    let (transactions, p99) = line.split_once(' ').with_context(|| format!("unexpected output: {line}"))?;
    Ok(Load {
        transactions_per_second: transactions.parse::<f64>()? / plan.seconds as f64,
        p99_milliseconds: p99.parse::<f64>()? / 1e3,
    })
}

/// Runs the work in a thread for each item.
fn in_threads<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    std::thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        threads.into_iter().map(|thread| thread.join().map_err(|_| anyhow!("a client panicked"))?).collect()
    })
}

/// Which partition of `__transaction_state` has the id, if there are `count` (`Utils.abs(id.hashCode())` in Kafka).
fn journal(id: &str, count: usize) -> usize {
    let hash = id.bytes().fold(0_i32, |hash, byte| hash.wrapping_mul(31).wrapping_add(i32::from(byte)));
    hash.checked_abs().unwrap_or(0) as usize % count
}

/// Sends InitProducerId for each id to its coordinator, and retries after the same errors as a client would.
fn register(brokers: &BrokerProcesses, watch: &MetadataWatch, ids: &[String]) -> Result<()> {
    let addresses = brokers.ids().iter().map(|id| Ok(brokers.host(*id)?.client)).collect::<Result<Vec<_>>>()?;
    let mut pending: Vec<&str> = ids.iter().map(String::as_str).collect();
    for _ in 0..REGISTER_ATTEMPTS {
        let journals = watch.partitions(JOURNAL)?;
        let mut shares = vec![Vec::new(); addresses.len() * CONNECTIONS];
        for (number, id) in pending.drain(..).enumerate() {
            let leader = journals[journal(id, journals.len())].leader;
            let broker = brokers.ids().iter().position(|id| *id == leader).context("no leader")?;
            shares[broker * CONNECTIONS + number % CONNECTIONS].push(id);
        }
        let codes = in_threads(shares.iter().enumerate(), |(share, ids)| {
            init_producers(addresses[share / CONNECTIONS], ids, SERVED_TIMEOUT)
        })?;
        let mut refused: BTreeMap<i16, usize> = BTreeMap::new();
        for (id, code) in shares.concat().into_iter().zip(codes.concat()).filter(|(_, code)| *code != 0) {
            ensure!(RETRIABLE_CODES.contains(&code), "the transactional id {id} was refused with error code {code}");
            *refused.entry(code).or_default() += 1;
            pending.push(id);
        }
        if pending.is_empty() {
            return Ok(());
        }
        say(&format!("refused transactional ids by error code: {refused:?}"));
        std::thread::sleep(Duration::from_secs(1));
    }
    bail!("{} transactional ids were refused {REGISTER_ATTEMPTS} times", pending.len())
}

/// Starts producers with many transactional ids, and kills the coordinator of a third of them. Returns the time until one id
/// of each journal is served again, which takes the whole journal.
fn kill_a_coordinator(plan: &TransactionsPlan, brokers: &mut BrokerProcesses) -> Result<Duration> {
    let watch = MetadataWatch::new(&brokers.bootstrap())?;
    let count = watch.partitions(JOURNAL)?.len();
    let ids: Vec<String> = (0..plan.ids).map(|number| format!("id-{number}")).collect();
    register(brokers, &watch, &ids)?;
    let mut waiting: BTreeMap<usize, &str> = ids.iter().map(|id| (journal(id, count), id.as_str())).collect();

    let killed = brokers.ids()[0];
    brokers.kill(killed)?;
    let begun = Instant::now();
    while !waiting.is_empty() {
        ensure!(
            begun.elapsed() < SERVED_TIMEOUT,
            "{} journals are not served within {SERVED_TIMEOUT:?}",
            waiting.len()
        );
        for (journal, partition) in watch.partitions(JOURNAL).unwrap_or_default().iter().enumerate() {
            let Some(id) = waiting.get(&journal) else { continue };
            if partition.leader < 0 || partition.leader == killed {
                continue;
            }
            let codes = init_producers(brokers.host(partition.leader)?.client, &[*id], Duration::from_secs(5));
            if codes.is_ok_and(|codes| codes == [0]) {
                waiting.remove(&journal);
            }
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
    Ok(begun.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journals_are_those_of_java() {
        // "id-0".hashCode() is 3225598, and "polygenelubricants" has the smallest possible hash.
        assert_eq!(journal("id-0", 50), 3_225_598 % 50);
        assert_eq!(journal("zz-top", 50), 688_085_688 % 50, "the hash is negative");
        assert_eq!(journal("polygenelubricants", 50), 0);
    }
}
