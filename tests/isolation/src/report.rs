// SPDX-License-Identifier: Apache-2.0
//! Formats outcomes for people. Pure functions.

use crate::check::Outcome;
use crate::costs::Cost;
use crate::victim::Measured;
use std::fmt::Write as _;

/// An outcome in one line, for the progress.
pub(crate) fn line(outcome: &Outcome) -> String {
    let verdict = if outcome.failures.is_empty() { "ok".to_owned() } else { outcome.failures.join("; ") };
    format!("{}: {verdict}", outcome.name)
}

/// All outcomes. Cases with the same operations share a table.
pub(crate) fn table(outcomes: &[Outcome]) -> String {
    let width = outcomes.iter().map(|outcome| outcome.name.len()).max().unwrap_or_default();
    let mut text = "Milliseconds: 99th percentile / maximum\n".to_owned();
    let mut columns = Vec::new();
    for outcome in outcomes {
        let names: Vec<&str> = outcome.victims.iter().map(|victim| victim.operation.name()).collect();
        if names != columns {
            let _ = write!(text, "\n{:width$}", "attack");
            for name in &names {
                let _ = write!(text, "{name:>15}");
            }
            let _ = writeln!(text, "{:>8}{:>10}{:>10}", "MiB", "requests", "responses");
            columns = names;
        }
        let latencies: String = outcome.victims.iter().map(latency).collect();
        let (memory, attack) = (outcome.memory_mib, outcome.attack);
        let _ = writeln!(
            text,
            "{:width$}{latencies}{memory:>8}{:>10}{:>10}{}",
            outcome.name,
            attack.requests,
            attack.responses,
            if outcome.failures.is_empty() { "" } else { "  FAILED" }
        );
        for failure in &outcome.failures {
            let _ = writeln!(text, "  {failure}");
        }
    }
    text
}

fn latency(victim: &Measured) -> String {
    format!("{:>15}", format!("{:.0} / {:.0}", victim.p99_ms, victim.max_ms))
}

/// What a request costs, in one line.
pub(crate) fn cost(cost: &Cost) -> String {
    let Cost { name, cpu_seconds, memory_mib, .. } = cost;
    let (request, response) = (cost.request_bytes as f64 / 1e6, cost.response_bytes as f64 / 1e6);
    let failure = cost.failure.as_deref().unwrap_or_default();
    format!(
        "{cpu_seconds:6.2} s CPU, {memory_mib:5} MiB, request {request:7.3} MB, response {response:7.3} MB  {name} {failure}"
    )
}
