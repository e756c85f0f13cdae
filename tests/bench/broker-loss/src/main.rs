// SPDX-License-Identifier: Apache-2.0
//! Measures the failover after one of many brokers was killed, step by step. The controller, its log, the images and
//! the replicas are real. The network between machines is a model with options. Prints one JSON object. Must not use
//! sockets, async tasks or the quorum.

mod brokers;
mod replicas;
mod routine;
mod steps;

use anyhow::Result;
use clap::Parser;
use serde::Serialize;

const EXAMPLES: &str = "\
Examples:
  odradek-broker-loss                                        100,000 partitions on 30 brokers, three runs
  odradek-broker-loss --partitions 10000 --brokers 3 --runs 1
  odradek-broker-loss --network-megabytes-per-second 1250    a network with 10 Gbit/s instead of one";

/// Measures the failover after one of many brokers was killed, step by step.
#[derive(Clone, Copy, Debug, Parser, Serialize)]
#[command(after_help = EXAMPLES)]
struct Options {
    /// Partitions of the cluster, in topics with a thousand each.
    #[arg(long, default_value_t = 100_000)]
    partitions: u32,
    /// Brokers before the failure.
    #[arg(long, default_value_t = 30)]
    brokers: i32,
    /// Replicas of each partition.
    #[arg(long, default_value_t = 3)]
    replicas: i16,
    /// Runs. Each creates a new cluster and kills another broker.
    #[arg(long, default_value_t = 3)]
    runs: u32,
    /// Model: round trip between two brokers.
    #[arg(long, default_value_t = 1.0)]
    round_trip_milliseconds: f64,
    /// Model: bandwidth of the controller's machine, for all other brokers together.
    #[arg(long, default_value_t = 125.0)]
    network_megabytes_per_second: f64,
}

#[derive(Debug, Serialize)]
struct Report {
    options: Options,
    runs: Vec<steps::BrokerLoss>,
}

fn main() -> Result<()> {
    let options = Options::parse();
    let runs = (0..options.runs).map(|number| steps::kill_one(&options, number)).collect::<Result<Vec<_>>>()?;
    #[expect(clippy::print_stdout, reason = "the product of this program")]
    {
        println!("{}", serde_json::to_string_pretty(&Report { options, runs })?);
    }
    Ok(())
}
