// SPDX-License-Identifier: Apache-2.0
//! What TLS 1.3 and SCRAM cost a single broker, with Java clients. Each run starts a broker for plaintext clients and
//! one for secured clients.

use crate::figures::{Goal, Measure};
use crate::warm_up::{self, WarmUp};
use anyhow::{Context, Result};
use odradek_harness::tools::TOPICS;
use odradek_harness::{Broker, Flavor, JavaTools, StartOptions, TLS_AND_SCRAM};
use serde::Serialize;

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
    /// Written and read in each round of the warm-up, in which also a tenth of the clients connect.
    warm_up_megabytes: u32,
    connections: u32,
    quick: bool,
}

impl SecuredPlan {
    pub(crate) fn new(quick: bool) -> Self {
        if quick {
            Self { runs: 1, megabytes: 100, warm_up_megabytes: 20, connections: 100, quick }
        } else {
            Self { runs: 1, megabytes: 500, warm_up_megabytes: 100, connections: 2_000, quick }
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
    warm: Cost,
    cold: Cost,
    warm_up: WarmUp,
}

pub(crate) fn measure(plan: &SecuredPlan, alone: bool) -> Result<Vec<Measure>> {
    let mut measures = Vec::new();
    for (is_secured, clients, key) in
        [(true, "TLS 1.3 and SCRAM", "tls"), (false, "the same clients with plaintext", "plaintext")]
    {
        let (odradek, kafka) = crate::runs_of_both(plan.runs, alone, |flavor| one(plan, flavor, is_secured))?;
        let measure = |name: &str, unit, figure: fn(&Cost) -> f64| {
            let measure = Measure::new(format!("{clients}: {name}"), unit)
                .of(&odradek, &kafka, |run| figure(&run.warm))
                .warmed(&odradek, &kafka, |run| WarmUp { cold: figure(&run.cold), ..run.warm_up });
            if is_secured { measure.with_goal(Goal::MedianAtMostOfKafka(1.0)) } else { measure }
        };
        measures.extend([
            measure("CPU per GB produced", "s/GB", |cost| cost.produce_seconds).with_key(key),
            measure("CPU per GB consumed", "s/GB", |cost| cost.consume_seconds),
            measure("CPU per new client", "ms", |cost| cost.connection_milliseconds),
        ]);
    }
    Ok(measures)
}

pub(crate) fn settings(plan: &SecuredPlan) -> Vec<String> {
    vec![format!(
        "TLS 1.3 and SCRAM: one broker with a certificate for P-256, SCRAM-SHA-512, {PARTITIONS} partitions, Java's \
         clients with {}; {} runs of each in alternating order, each with a new process; {} MB written and read after a \
         warm-up in rounds of {} MB; {} clients connect, {CONCURRENCY} at a time, and each sends a request",
        PRODUCER.trim_end().replace('\n', " "),
        plan.runs,
        plan.megabytes,
        plan.warm_up_megabytes,
        plan.connections
    )]
}

fn one(plan: &SecuredPlan, flavor: Flavor, is_secured: bool) -> Result<Run> {
    let security = if is_secured { TLS_AND_SCRAM.map(str::to_owned).to_vec() } else { Vec::new() };
    let broker = Broker::start_with(
        flavor,
        StartOptions { security, settings: warm_up::BROKER_SETTINGS, ..StartOptions::default() },
    )?;
    let mut clients = Clients::start(&broker, is_secured)?;
    let mut rounds = Vec::new();
    let warm_up = warm_up::until_stable(flavor, plan.quick, |round| {
        let (topic, before) = (format!("warm-up-{round}"), broker.usage()?.cpu_seconds);
        rounds.push(measure_cost(&broker, &mut clients, &topic, plan.warm_up_megabytes, plan.connections / 10)?);
        clients.run(TOPICS, &["--delete", "--topic", &topic])?;
        Ok(broker.usage()?.cpu_seconds - before)
    })?;
    std::thread::sleep(warm_up::DELETION_DURATION);
    let warm = measure_cost(&broker, &mut clients, "measured", plan.megabytes, plan.connections)?;
    Ok(Run { warm, cold: rounds[0], warm_up })
}

fn measure_cost(broker: &Broker, clients: &mut Clients, topic: &str, megabytes: u32, connections: u32) -> Result<Cost> {
    clients.run(TOPICS, &["--create", "--topic", topic, "--partitions", PARTITIONS])?;
    let cpu_seconds = || Ok::<_, anyhow::Error>(broker.usage()?.cpu_seconds);
    let start = cpu_seconds()?;
    clients.produce(topic, megabytes)?;
    let produced = cpu_seconds()?;
    clients.consume(topic, megabytes)?;
    let consumed = cpu_seconds()?;
    clients.connect(connections)?;
    let connected = cpu_seconds()?;
    let gigabytes = f64::from(megabytes) / 1e3;
    Ok(Cost {
        produce_seconds: (produced - start) / gigabytes,
        consume_seconds: (consumed - produced) / gigabytes,
        connection_milliseconds: (connected - consumed) * 1e3 / f64::from(connections),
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

    fn produce(&mut self, topic: &str, megabytes: u32) -> Result<()> {
        let (records, size) = (records(megabytes), VALUE_BYTES.to_string());
        let amount = ["--num-records", &records, "--record-size", &size, "--throughput", "-1"];
        self.run("org.apache.kafka.tools.ProducerPerformance", &[&["--topic", topic][..], &amount].concat())
    }

    fn consume(&mut self, topic: &str, megabytes: u32) -> Result<()> {
        let records = records(megabytes);
        self.run("org.apache.kafka.tools.ConsumerPerformance", &["--topic", topic, "--num-records", &records])
    }

    fn connect(&mut self, count: u32) -> Result<()> {
        let arguments = [&self.bootstrap, &self.settings, &count.to_string(), CONCURRENCY];
        self.tools.expect_success("Connections", &arguments, "").map(drop)
    }
}

fn records(megabytes: u32) -> String {
    (megabytes * (1_000_000 / VALUE_BYTES)).to_string()
}
