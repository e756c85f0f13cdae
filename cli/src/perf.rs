// SPDX-License-Identifier: Apache-2.0
//! `odradek perf`: measures the throughput and the latency of any Kafka-compatible cluster. This file defines the
//! options, and owns the temporary topic. `session.rs` runs the tests.
mod histogram;
mod readers;
mod report;
mod session;
mod tally;
mod writers;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use odradek_admin::topic::{self, NewTopic};
use odradek_assembly::signals::StopSignals;
use odradek_client::Client;
use odradek_model::TopicName;
use odradek_wire::ErrorCode;

use crate::connection::ClusterOptions;
use crate::next_steps::{self, suggest_name};
use crate::output::{self, Output, UsageError};
use crate::produce::{AcksOption, CompressionOption};
use report::{Report, Test};
use session::Session;

/// The `client.id`, by which a quota can limit the load, and the beginning of the temporary topic's name.
const NAME: &str = "odradek-perf";
/// Partitions of the temporary topic. One, two, three or six brokers lead equal numbers of them.
const DEFAULT_PARTITIONS: i32 = 6;
/// Replicas of the temporary topic, as is usual in production. Kafka's default of 1 would flatter the cluster.
const DEFAULT_REPLICAS: usize = 3;
/// Retention of the temporary topic, so that it empties itself if this process is killed.
const RETENTION: Duration = Duration::from_hours(1);
/// Size of a record: the brokers' limit of a request is 100 MiB.
const MAX_RECORD_BYTES: u64 = 64 << 20;
/// The exit code of a shell's command after Ctrl-C.
const INTERRUPTED: u8 = 130;

const EXAMPLES: &str = "\
Examples:
  Run all three tests in a temporary topic, which takes about half a minute:
    odradek perf

  Measure the latency from producer to consumer at 5,000 records a second:
    odradek perf latency --rate 5000 --duration 1m

  Measure how fast small records are written with compression:
    odradek perf produce --record-size 100 --compression lz4 --output json

  Measure how fast an existing topic is read; this writes nothing, and uses no group:
    odradek perf consume --topic orders

Without --rate, the tests load the cluster as far as they can, which slows other clients down.";

/// Measure the throughput and the latency of any Kafka-compatible cluster.
///
/// The command creates a temporary topic, runs its tests there, and deletes the topic. Ctrl-C ends the tests early, and
/// prints the results so far.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The test to run; by default all three, one after the other.
    #[arg(value_enum)]
    test: Option<Test>,
    /// How long each test runs.
    #[arg(short, long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    duration: Duration,
    /// Records per second. By default the test produce has no limit, and the test latency writes 1000.
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Size of the value of each record. Records have no key.
    #[arg(short = 's', long, value_name = "SIZE", default_value = "1KiB", value_parser = parse_size)]
    record_size: u64,
    /// End a test when it has written this amount, so that it does not fill the brokers' volumes.
    #[arg(long, value_name = "SIZE", default_value = "2GiB", value_parser = parse_size)]
    max_bytes: u64,
    /// Replicas that must acknowledge a record: all in-sync replicas, the leader (1) or none (0).
    #[arg(long, value_enum, default_value_t = AcksOption::All)]
    acks: AcksOption,
    /// Compression of the batches. The values are random letters.
    #[arg(short = 'z', long, value_enum, default_value_t = CompressionOption::None)]
    compression: CompressionOption,
    /// Number of producers, and of consumers. Each has its own connections.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=64))]
    clients: u8,
    /// Use this existing topic, and leave the written records in it.
    #[arg(short, long, value_parser = TopicName::new, conflicts_with_all = ["partitions", "replicas", "set"])]
    topic: Option<TopicName>,
    /// Do not ask before writing to the --topic.
    #[arg(short, long, requires = "topic")]
    yes: bool,
    /// Partitions of the temporary topic.
    #[arg(short, long, value_name = "N", default_value_t = DEFAULT_PARTITIONS)]
    #[arg(value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    /// Replicas of the temporary topic; by default 3, or fewer if there are fewer brokers.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// A setting of the temporary topic; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = crate::produce::parse_assignment)]
    set: Vec<(String, String)>,
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Format of the result.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

impl Arguments {
    fn tests(&self) -> Vec<Test> {
        match self.test {
            None => Test::value_variants().to_vec(),
            // A temporary topic has nothing to read yet.
            Some(Test::Consume) if self.topic.is_none() => vec![Test::Produce, Test::Consume],
            Some(test) => vec![test],
        }
    }

    fn writes(&self) -> bool {
        self.tests() != [Test::Consume]
    }
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = Duration::from_millis(crate::duration::parse_ms(text)?.unsigned_abs());
    let is_valid = !duration.is_zero() && duration <= Duration::from_hours(365 * 24);
    is_valid.then_some(duration).ok_or_else(|| "expected a duration between 1ms and 365d".to_owned())
}

fn parse_size(text: &str) -> Result<u64, String> {
    let bytes = u64::try_from(odradek_admin::parse_bytes(text)?).ok().filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| "expected a size above zero, such as 100, 16KiB or 2GiB".to_owned())
}

pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode> {
    if arguments.record_size > MAX_RECORD_BYTES.min(arguments.max_bytes) {
        let limit = output::size(MAX_RECORD_BYTES as i64);
        return Err(UsageError(format!("--record-size must not exceed {limit}, or --max-bytes")).into());
    }
    // On the single thread of the other commands, compression and TLS would limit the throughput.
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let report = runtime.block_on(Box::pin(measure(arguments)));
    runtime.shutdown_background();
    let report = report?;
    output::print_result(arguments.output, &report, Report::text)?;
    if !report.errors.is_empty() {
        bail!("{}", report.errors.join("; "));
    }
    Ok(if report.interrupted { ExitCode::from(INTERRUPTED) } else { ExitCode::SUCCESS })
}

async fn measure(arguments: &Arguments) -> Result<Report> {
    let config = arguments.cluster.connect().await?.config().clone().with_client_id(NAME);
    let mut client = Client::connect(config).await?;
    if let Some(name) = &arguments.topic {
        let described = topic::describe(&mut client, name).await;
        suggest_name(&mut client, described.map_err(Into::into)).await?;
        // An empty topic can have consumers too.
        if arguments.writes() {
            let question = format!("Add random records to topic {name}, which its consumers will receive?");
            output::confirm(&question, arguments.yes)?;
        }
        return Session::run(arguments, &mut client, name, &mut StopSignals::listen()?).await;
    }

    // From here on, a signal must not end the process before the topic is deleted.
    let mut stop = StopSignals::listen()?;
    let name = create_topic(arguments, &mut client).await?;
    let outcome = Session::run(arguments, &mut client, &name, &mut stop).await;
    let Err(error) = delete_topic(&client, &name, &mut stop).await else { return outcome };
    let left =
        format!("the temporary topic is left, so run `odradek topic delete {name}`: {}", next_steps::message(&error));
    match outcome {
        Ok(mut report) => {
            report.errors.push(left);
            Ok(report)
        }
        Err(error) => bail!("{}; {left}", next_steps::message(&error)),
    }
}

/// Creates a topic with a random name. Creating fails for a name that exists, so no other topic is ever deleted.
async fn create_topic(arguments: &Arguments, client: &mut Client) -> Result<TopicName> {
    let name = TopicName::new(&format!("{NAME}-{:016x}", getrandom::u64()?))?;
    let replicas = arguments.replicas.unwrap_or(client.brokers().count().clamp(1, DEFAULT_REPLICAS) as i16);
    let mut settings = BTreeMap::from([("retention.ms".to_owned(), RETENTION.as_millis().to_string())]);
    settings.extend(arguments.set.iter().cloned());
    let new =
        NewTopic { name: name.to_string(), partitions: Some(arguments.partitions), replicas: Some(replicas), settings };
    // If the response is lost or this process is killed, this line is the only trace of the topic.
    output::note(&format!("Creating the temporary topic {name}"));
    match topic::create(client, &new, false).await {
        Ok(_) => Ok(name),
        Err(error) if error.is_denied() => bail!(
            "this account may not create topic {name}; allow it all operations on topics with the prefix {NAME}-, or \
             name an existing topic with --topic"
        ),
        Err(error) => Err(error.into()),
    }
}

async fn delete_topic(client: &Client, name: &TopicName, stop: &mut StopSignals) -> Result<()> {
    // An interrupted test may have left a request open on the old connections.
    let delete = async { Client::connect(client.config().clone()).await?.delete_topic(name).await };
    tokio::select! {
        deleted = Box::pin(delete) => match deleted {
            Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => Err(error.into()),
            Ok(()) | Err(_) => Ok(()),
        },
        _ = stop.requested() => bail!("its deletion was interrupted"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_an_optional_unit() {
        assert_eq!(["100", "100B", "16 KiB", "2gib"].map(parse_size), [100, 100, 16 << 10, 2 << 30].map(Ok));
        assert!(["", "0", "KiB", "1K", "-1", "99999999TiB"].into_iter().all(|text| parse_size(text).is_err()));
    }
}
