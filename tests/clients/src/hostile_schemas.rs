// SPDX-License-Identifier: Apache-2.0
//! Sends a registry many hostile schemas at once, and observes the requests of another client meanwhile.

mod catalogue;

use anyhow::{Context, Result, anyhow, ensure};
use catalogue::{CATALOGUE, Hostile};
use odradek_harness::{RegistryApi, RegistryProcess};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Barrier;
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

/// Kinds of hostile schemas. An attack of this size has one of each.
pub const KINDS: usize = CATALOGUE.len();
/// Time until each schema has a verdict. A registry without optimisation needs about a second for each.
const ATTACK_TIMEOUT: Duration = Duration::from_mins(15);
/// Pause before an attacker retries after the status 429.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Pause between the requests of the other client: short enough to notice each stall of 50 ms.
const PROBE_PAUSE: Duration = Duration::from_millis(10);

/// What an attack has caused.
#[derive(Debug, Default)]
pub struct Outcome {
    /// For each kind, the status and the start of one response.
    pub verdicts: BTreeMap<&'static str, String>,
    /// Rounds of the other client: a lookup by id, and a compatibility check of a small new schema.
    pub rounds: u32,
    /// The slowest of these lookups.
    pub slowest_lookup: Duration,
    /// The slowest of these checks.
    pub slowest_check: Duration,
    /// The highest resident memory of the registry since its start.
    pub peak_resident_bytes: u64,
}

/// Registers `count` different hostile schemas at once, each on its own connection. Attackers and the other client have
/// the same address and no account, so the registry cannot tell them apart.
///
/// # Errors
/// The process ends, a hostile schema gets no verdict, or a request of the other client fails.
pub fn attack(registry: &mut RegistryProcess, count: usize) -> Result<Outcome> {
    let api = &registry.api.clone().with_timeout(ATTACK_TIMEOUT);
    let id = api.register("ordinary", "AVRO", &ordinary(0))?;
    let mut bodies = Vec::new();
    for (number, hostile) in CATALOGUE.iter().cycle().take(count).enumerate() {
        if hostile.is_compared {
            let first = (hostile.text)(count + number);
            api.register(&format!("hostile-{number}"), hostile.format, &first).context(hostile.name)?;
        }
        bodies.push((hostile, json!({"schemaType": hostile.format, "schema": (hostile.text)(number)}).to_string()));
    }
    let start = &Barrier::new(count + 1);
    let outcome = std::thread::scope(|scope| {
        let attackers = bodies.iter().enumerate().map(|(number, (hostile, body))| {
            scope.spawn(move || {
                start.wait();
                send(api, number, hostile, body).context(hostile.name)
            })
        });
        let attackers: Vec<_> = attackers.collect();
        let mut outcome = Outcome::default();
        start.wait();
        while !attackers.iter().all(ScopedJoinHandle::is_finished) {
            probe(api, id, &mut outcome).context("the other client")?;
            std::thread::sleep(PROBE_PAUSE);
        }
        for attacker in attackers {
            outcome.verdicts.extend([attacker.join().map_err(|_| anyhow!("an attacker panicked"))??]);
        }
        anyhow::Ok(outcome)
    });
    registry.process.check_running()?;
    let outcome = outcome?;
    api.register("ordinary", "AVRO", &ordinary(1)).context("after the attack")?;
    ensure!(!std::fs::read_to_string(registry.process.log())?.contains("panicked"), registry.process.log_tail());
    Ok(Outcome { peak_resident_bytes: registry.process.usage()?.peak_resident_bytes, ..outcome })
}

/// Each one is compatible with each other one.
fn ordinary(number: u32) -> String {
    let field = json!({"name": format!("field{number}"), "type": "long", "default": 0});
    json!({"type": "record", "name": "Order", "fields": [field]}).to_string()
}

fn probe(api: &RegistryApi, id: i64, outcome: &mut Outcome) -> Result<()> {
    outcome.rounds += 1;
    let begun = Instant::now();
    api.get(&format!("/schemas/ids/{id}"))?;
    outcome.slowest_lookup = outcome.slowest_lookup.max(begun.elapsed());
    let (body, begun) = (json!({"schema": ordinary(outcome.rounds)}), Instant::now());
    let (status, reply) = api.call("POST /compatibility/subjects/ordinary/versions/latest", &body)?;
    outcome.slowest_check = outcome.slowest_check.max(begun.elapsed());
    ensure!(reply["is_compatible"] == true, "{status} {reply}");
    Ok(())
}

/// Retries while the registry is busy, so that each schema reaches a parser.
fn send(api: &RegistryApi, number: usize, hostile: &Hostile, body: &str) -> Result<(&'static str, String)> {
    let (path, begun) = (format!("/subjects/hostile-{number}/versions"), Instant::now());
    loop {
        let response = odradek_harness::http::request(api.address, ATTACK_TIMEOUT, "POST", &path, body)?;
        let verdict = format!("{} {:.150}", response.status, response.body);
        if response.status != 429 {
            let is_refused = matches!(response.status, 409 | 422) && response.body.contains("\"error_code\":");
            ensure!(is_refused || (response.status == 200 && hostile.may_pass), verdict);
            return Ok((hostile.name, verdict));
        }
        ensure!(begun.elapsed() < ATTACK_TIMEOUT, verdict);
        std::thread::sleep(RETRY_PAUSE);
    }
}
