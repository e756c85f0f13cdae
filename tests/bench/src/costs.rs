// SPDX-License-Identifier: Apache-2.0
//! `make check-costs`: counts what the main paths of a broker cost, and compares the counts with `tests/bench/costs.json`.
//! See "Counted costs" in docs/design/benchmark.md.

mod brokers;
mod workloads;

use crate::name_of;
use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use odradek_harness::checkout;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use workloads::Group;

const TABLE: &str = "tests/bench/costs.json";
/// The limit for allocations and system calls, in each unit of work. A whole one more exceeds it, and noise does not.
const MAX_ADDED_CALLS: f64 = 0.5;
/// The limit for all other figures.
const MAX_GROWTH: f64 = 0.05;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Groups of workloads, separated by commas [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Group>,
    /// Write the counts to tests/bench/costs.json instead of failing.
    #[arg(long)]
    update: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Quantity {
    Instructions,
    Allocations,
    SystemCalls,
    AnonymousKilobytes,
}

type Costs = BTreeMap<Quantity, f64>;
/// The costs of each workload.
type Table = BTreeMap<String, Costs>;

/// Whether `higher` exceeds `lower` by the limit or more.
fn exceeds(workload: &str, quantity: Quantity, lower: f64, higher: f64) -> bool {
    // An idle minute has thousands of calls, and no requests to divide them by.
    let is_calls =
        matches!(quantity, Quantity::Allocations | Quantity::SystemCalls) && workload != workloads::IDLE_MINUTE;
    higher - lower >= if is_calls { MAX_ADDED_CALLS } else { lower * MAX_GROWTH }
}

/// Returns the report, and the number of figures that are too high or not recorded.
fn compare(recorded: &Table, measured: &Table) -> Result<(String, usize)> {
    let mut report =
        format!("{:<26}{:<20}{:>15}{:>15}{:>10}\n", "workload", "for each unit", "recorded", "now", "change");
    let mut failures = 0;
    for (workload, costs) in measured {
        for (&quantity, &now) in costs {
            let before = recorded.get(workload).and_then(|costs| costs.get(&quantity).copied());
            let (verdict, has_failed) = match before {
                None => ("  NOT RECORDED", true),
                Some(before) if exceeds(workload, quantity, before, now) => ("  TOO HIGH", true),
                Some(before) if exceeds(workload, quantity, now, before) => {
                    ("  lower; keep the gain with --update", false)
                }
                Some(_) => ("", false),
            };
            failures += usize::from(has_failed);
            let (quantity, before) = (format!("{quantity:?}"), before.unwrap_or(f64::NAN));
            let change = (now / before - 1.0) * 100.0;
            writeln!(report, "{workload:<26}{quantity:<20}{before:>15}{now:>15}{change:>+8.1} %{verdict}")?;
        }
    }
    Ok((report, failures))
}

#[expect(clippy::print_stdout, reason = "the product of this command")]
pub(crate) fn check(arguments: &Arguments) -> Result<()> {
    ensure!(cfg!(target_arch = "x86_64"), "{TABLE} contains the counts of x86-64");
    let path = checkout().join(TABLE);
    let mut recorded: Table = serde_json::from_slice(&std::fs::read(&path)?).context(TABLE)?;
    let mut measured = Table::new();
    for group in
        Group::value_variants().iter().filter(|group| arguments.only.is_empty() || arguments.only.contains(group))
    {
        measured.extend(group.measure().with_context(|| name_of(group))?);
    }
    let (report, failures) = compare(&recorded, &measured)?;
    print!("{report}");
    if arguments.update {
        recorded.retain(|_, _| !arguments.only.is_empty());
        recorded.extend(measured);
        return Ok(std::fs::write(path, serde_json::to_string_pretty(&recorded)? + "\n")?);
    }
    ensure!(
        failures == 0,
        "{failures} figures are too high or not recorded. \"Counted costs\" in docs/design/benchmark.md says how to find the \
         cause. If the cost is intended, run `make check-costs ARGS=--update`."
    );
    println!("no cost has grown beyond its limit");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_fails_from_its_limit_on_or_without_a_record() {
        let fails = |workload: &str, quantity, now| {
            let table = |name: &str, value| Table::from([(name.to_owned(), Costs::from([(quantity, value)]))]);
            let recorded =
                [table("fetch", 100.0), table(workloads::IDLE_MINUTE, 100.0)].into_iter().flatten().collect();
            compare(&recorded, &table(workload, now)).unwrap().1 > 0
        };
        for (workload, quantity, limit) in [
            ("fetch", Quantity::Instructions, 105.0),
            ("fetch", Quantity::AnonymousKilobytes, 105.0),
            ("fetch", Quantity::Allocations, 100.5),
            ("fetch", Quantity::SystemCalls, 100.5),
            (workloads::IDLE_MINUTE, Quantity::SystemCalls, 105.0),
        ] {
            let verdicts = [50.0, limit - 0.1, limit].map(|now| fails(workload, quantity, now));
            assert_eq!(verdicts, [false, false, true], "{workload}, {quantity:?}");
        }
        assert!(fails("new", Quantity::Instructions, 1.0));
    }
}
