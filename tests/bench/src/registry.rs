// SPDX-License-Identifier: Apache-2.0
//! The schema registry as a process of its own, and what the validation of schema ids costs a broker. Apache Kafka has
//! neither, so only Odradek is measured.

mod lookups;
mod validation;

use crate::figures::{Goal, Measure};
use crate::machine::{on_processors, pin_this_thread};
use anyhow::{Result, ensure};
use odradek_client_tests::hostile_schemas;
use odradek_harness::{DevCluster, RegistryProcess};
use serde_json::json;
use std::time::{Duration, Instant};

/// Fields of a schema, which then has a little more than 2,000 bytes.
const FIELDS: u32 = 32;

/// The amount of data and the number of runs.
#[derive(Clone, Debug)]
pub(crate) struct RegistryPlan {
    pub(crate) runs: u32,
    schemas: u32,
    lookup_time: Duration,
    hostile_schemas: usize,
    /// Written to each of the two topics in a run.
    megabytes: u64,
}

impl RegistryPlan {
    pub(crate) fn new(quick: bool) -> Self {
        if quick {
            let hostile_schemas = hostile_schemas::KINDS;
            Self { runs: 1, schemas: 500, lookup_time: Duration::from_secs(1), hostile_schemas, megabytes: 100 }
        } else {
            Self {
                runs: 3,
                schemas: 10_000,
                lookup_time: Duration::from_secs(10),
                hostile_schemas: 100,
                megabytes: 2_000,
            }
        }
    }
}

#[derive(Debug)]
struct Run {
    serving: Serving,
    attack: hostile_schemas::Outcome,
    validation: validation::Cost,
}

#[derive(Debug)]
struct Serving {
    registrations_per_second: f64,
    /// The highest resident memory of the process that has registered the schemas.
    writer_bytes: u64,
    ready: Duration,
    /// The highest resident memory of the next process, after the lookups.
    reader_bytes: u64,
    lookups_per_second: f64,
}

pub(crate) fn settings(plan: &RegistryPlan) -> Vec<String> {
    vec![format!(
        "registry: one broker and one `odradek registry`, without TLS and login; {} runs, each with new processes; {} Avro \
         schemas of {} bytes, each in its own subject; lookups of random ids for {:?} on {} connections; {} hostile schemas \
         at once; {} MB written with and without validation",
        plan.runs,
        plan.schemas,
        schema(0).len(),
        plan.lookup_time,
        lookups::CONNECTIONS,
        plan.hostile_schemas,
        plan.megabytes
    )]
}

pub(crate) fn measure(plan: &RegistryPlan) -> Result<Vec<Measure>> {
    let (runs, _) = crate::runs_of_both(plan.runs, true, |_| {
        Ok(Run { serving: serve(plan)?, attack: attack(plan)?, validation: validation::measure(plan.megabytes)? })
    })?;
    let measure = |name: &str, unit, figure: fn(&Run) -> f64| Measure::new(name, unit).of(&runs, &[], figure);
    Ok(vec![
        measure("registry: process start to ready", "s", |run| run.serving.ready.as_secs_f64())
            .with_goal(Goal::MedianAtMost(1.0)),
        measure("registry: memory after start and lookups", "MB", |run| run.serving.reader_bytes as f64 / 1e6)
            .with_goal(Goal::MedianAtMost(60.0)),
        measure("registry: memory after registering all schemas", "MB", |run| run.serving.writer_bytes as f64 / 1e6),
        measure("registry: registrations by one client", "1/s", |run| run.serving.registrations_per_second),
        measure("registry: lookups by id on one core", "1/s", |run| run.serving.lookups_per_second)
            .with_goal(Goal::MedianAtLeast(20_000.0)),
        measure("hostile schemas: slowest lookup", "ms", |run| run.attack.slowest_lookup.as_secs_f64() * 1e3)
            .with_goal(Goal::MedianAtMost(50.0)),
        measure("hostile schemas: slowest small check", "ms", |run| run.attack.slowest_check.as_secs_f64() * 1e3)
            .with_goal(Goal::MedianAtMost(50.0)),
        measure("hostile schemas: memory", "MB", |run| run.attack.peak_resident_bytes as f64 / 1e6)
            .with_goal(Goal::EveryAtMost(200.0)),
        measure("topic without validation: CPU per GB produced", "s", |run| run.validation.plain),
        measure("topic with validation: CPU per GB produced", "s", |run| run.validation.validated),
        measure("validation: additional CPU", "%", |run| (run.validation.validated / run.validation.plain - 1.0) * 1e2)
            .with_goal(Goal::MedianAtMost(10.0)),
    ])
}

fn schema(number: u32) -> String {
    let field = |index| json!({"name": format!("column_{index:03}"), "type": ["null", "string"], "default": null});
    let fields: Vec<_> = (0..FIELDS).map(field).collect();
    json!({"type": "record", "name": format!("Event{number:05}"), "fields": fields}).to_string()
}

fn serve(plan: &RegistryPlan) -> Result<Serving> {
    let cluster = DevCluster::start(1, &[])?;
    let arguments = ["-b", &cluster.bootstrap()];
    let writer = RegistryProcess::start(&arguments)?;
    let register = |number| writer.api.register(&format!("topic-{number}-value"), "AVRO", &schema(number));
    // The first one waits for the election.
    let mut ids = vec![register(0)?];
    let begun = Instant::now();
    for number in 1..plan.schemas {
        ids.push(register(number)?);
    }
    let registrations_per_second = f64::from(plan.schemas - 1) / begun.elapsed().as_secs_f64();
    let writer_bytes = writer.process.usage()?.peak_resident_bytes;
    drop(writer);

    let processors = std::thread::available_parallelism()?.get();
    // A process inherits the processors of the thread that starts it.
    on_processors(&(0..1), || {
        let begun = Instant::now();
        let reader = RegistryProcess::start(&arguments)?;
        let last = reader.api.get(&format!("/subjects/topic-{}-value/versions/1", plan.schemas - 1))?;
        let ready = begun.elapsed();
        ensure!(last["id"].as_i64().as_ref() == ids.last(), "another id after the restart: {last}");
        pin_this_thread(&(usize::from(processors > 1)..processors))?;
        let lookups_per_second = lookups::rate(reader.api.address, &ids, plan.lookup_time)?;
        let reader_bytes = reader.process.usage()?.peak_resident_bytes;
        Ok(Serving { registrations_per_second, writer_bytes, ready, reader_bytes, lookups_per_second })
    })
}

fn attack(plan: &RegistryPlan) -> Result<hostile_schemas::Outcome> {
    let cluster = DevCluster::start(1, &[])?;
    hostile_schemas::attack(&mut RegistryProcess::start(&["-b", &cluster.bootstrap()])?, plan.hostile_schemas)
}
