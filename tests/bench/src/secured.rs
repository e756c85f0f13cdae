// SPDX-License-Identifier: Apache-2.0
//! What TLS 1.3 and SCRAM cost a single broker, with Java clients. Each run starts a broker for plaintext clients and
//! one for secured clients.

use crate::figures::{Goal, Measure};
use anyhow::{Context, Result};
use odradek_harness::tools::TOPICS;
use odradek_harness::{Broker, Flavor, JavaTools, StartOptions, TLS_AND_SCRAM};
use serde::Serialize;

const TOPIC: &str = "secured";
const PARTITIONS: &str = "4";
const VALUE_BYTES: u32 = 1_000;
/// The same batches as in the part `single`.
const PRODUCER: &str = "batch.size=65536\nlinger.ms=5\n";
/// How many clients connect at the same time.
const CONCURRENCY: &str = "16";

/// The amount of data and the number of runs.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SecuredPlan {
    pub(crate) runs: u32,
    megabytes: u32,
    /// Written, read and connected before the measurement, so that a JVM has compiled its hot code.
    warm_up_megabytes: u32,
    connections: u32,
}

impl SecuredPlan {
    pub(crate) fn new(quick: bool) -> Self {
        if quick {
            Self { runs: 1, megabytes: 100, warm_up_megabytes: 20, connections: 100 }
        } else {
            Self { runs: 1, megabytes: 500, warm_up_megabytes: 200, connections: 2_000 }
        }
    }
}

/// Processor time of the broker.
#[derive(Clone, Copy, Debug)]
struct Cost {
    /// For 10^9 bytes of values.
    produce_seconds: f64,
    consume_seconds: f64,
    /// For each client that connects and sends a request.
    connection_milliseconds: f64,
}

#[derive(Clone, Copy, Debug)]
struct Run {
    plaintext: Cost,
    secured: Cost,
}

pub(crate) fn measure(plan: &SecuredPlan, alone: bool) -> Result<Vec<Measure>> {
    let (odradek, kafka) = crate::runs_of_both(plan.runs, alone, |flavor| {
        Ok(Run { plaintext: one(plan, flavor, false)?, secured: one(plan, flavor, true)? })
    })?;
    Ok(measures(&odradek, &kafka))
}

fn measures(odradek: &[Run], kafka: &[Run]) -> Vec<Measure> {
    let measure = |name: &str, unit, figure: fn(&Run) -> f64| Measure::new(name, unit).of(odradek, kafka, figure);
    let goal = Goal::MedianAtMostOfKafka(1.0);
    vec![
        measure("TLS 1.3 and SCRAM: CPU per GB produced", "s", |run| run.secured.produce_seconds).with_goal(goal),
        measure("TLS 1.3 and SCRAM: CPU per GB consumed", "s", |run| run.secured.consume_seconds).with_goal(goal),
        measure("TLS 1.3 and SCRAM: CPU per new client", "ms", |run| run.secured.connection_milliseconds)
            .with_goal(goal),
        measure("the same clients with plaintext: CPU per GB produced", "s", |run| run.plaintext.produce_seconds),
        measure("the same clients with plaintext: CPU per GB consumed", "s", |run| run.plaintext.consume_seconds),
        measure("the same clients with plaintext: CPU per new client", "ms", |run| {
            run.plaintext.connection_milliseconds
        }),
    ]
}

pub(crate) fn settings(plan: &SecuredPlan) -> Vec<String> {
    vec![format!(
        "TLS 1.3 and SCRAM: one broker with a certificate for P-256, SCRAM-SHA-512, {PARTITIONS} partitions, Java's \
         clients with {}; {} runs of each in alternating order, each with a new process; {} MB written and read after a \
         warm-up of {} MB; {} clients connect, {CONCURRENCY} at a time, and each sends a request",
        PRODUCER.trim_end().replace('\n', " "),
        plan.runs,
        plan.megabytes,
        plan.warm_up_megabytes,
        plan.connections
    )]
}

fn one(plan: &SecuredPlan, flavor: Flavor, is_secured: bool) -> Result<Cost> {
    let security = if is_secured { TLS_AND_SCRAM.map(str::to_owned).to_vec() } else { Vec::new() };
    let broker = Broker::start_with(flavor, StartOptions { security, ..StartOptions::default() })?;
    let mut clients = Clients::start(&broker, is_secured)?;
    clients.run(TOPICS, &["--create", "--topic", TOPIC, "--partitions", PARTITIONS])?;
    clients.produce(plan.warm_up_megabytes)?;
    clients.consume(plan.warm_up_megabytes)?;
    clients.connect(plan.connections / 4)?;
    let cpu_seconds = || Ok::<_, anyhow::Error>(broker.usage()?.cpu_seconds);
    let start = cpu_seconds()?;
    clients.produce(plan.megabytes)?;
    let produced = cpu_seconds()?;
    clients.consume(plan.megabytes)?;
    let consumed = cpu_seconds()?;
    clients.connect(plan.connections)?;
    let connected = cpu_seconds()?;
    let gigabytes = f64::from(plan.megabytes) / 1e3;
    Ok(Cost {
        produce_seconds: (produced - start) / gigabytes,
        consume_seconds: (consumed - produced) / gigabytes,
        connection_milliseconds: (connected - consumed) * 1e3 / f64::from(plan.connections),
    })
}

/// Java's clients in one JVM, with its optimising compiler.
struct Clients {
    tools: JavaTools,
    bootstrap: String,
    /// The file with their settings.
    settings: String,
}

impl Clients {
    fn start(broker: &Broker, is_secured: bool) -> Result<Self> {
        let secured = if is_secured { std::fs::read_to_string(broker.client_properties())? } else { String::new() };
        let settings = broker.data_dir().with_file_name("clients.properties");
        std::fs::write(&settings, format!("{secured}{PRODUCER}"))?;
        let settings = settings.to_str().context("the name of a temporary folder")?.to_owned();
        Ok(Self {
            tools: JavaTools::start_with(&["-XX:TieredStopAtLevel=4"])?,
            bootstrap: broker.bootstrap(),
            settings,
        })
    }

    fn run(&mut self, tool: &str, arguments: &[&str]) -> Result<()> {
        let common = ["--bootstrap-server", &self.bootstrap, "--command-config", &self.settings];
        self.tools.expect_success(tool, &[&common, arguments].concat(), "").map(drop)
    }

    fn produce(&mut self, megabytes: u32) -> Result<()> {
        let (records, size) = (records(megabytes), VALUE_BYTES.to_string());
        let amount = ["--num-records", &records, "--record-size", &size, "--throughput", "-1"];
        self.run("org.apache.kafka.tools.ProducerPerformance", &[&["--topic", TOPIC][..], &amount].concat())
    }

    fn consume(&mut self, megabytes: u32) -> Result<()> {
        let records = records(megabytes);
        self.run("org.apache.kafka.tools.ConsumerPerformance", &["--topic", TOPIC, "--num-records", &records])
    }

    fn connect(&mut self, count: u32) -> Result<()> {
        let arguments = [&self.bootstrap, &self.settings, &count.to_string(), CONCURRENCY];
        self.tools.expect_success("Connections", &arguments, "").map(drop)
    }
}

fn records(megabytes: u32) -> String {
    (megabytes * (1_000_000 / VALUE_BYTES)).to_string()
}
