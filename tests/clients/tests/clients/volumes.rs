// SPDX-License-Identifier: Apache-2.0
//! The damage sweep: real brokers start on damaged or restored data directories, and everything that they had
//! acknowledged is read back. `docs/design/testing.md` describes the allowed outcomes and the variables.

mod audit;
mod case;
mod client;
mod cluster;
mod damage;
mod files;
mod fixture;
mod ledger;
mod plan;
mod reading;
mod sweep;
mod trial;
mod under_load;
mod wire;

use anyhow::Result;
use case::{Case, Stop};
use sweep::{Sweep, in_directory, variable};

/// Damage that has lost records in earlier versions.
const KNOWN_FAULTS: [&str; 8] = [
    // The complete replicas truncated their logs to match a restored volume.
    "brokers=3 start=first ./:Backup",
    "brokers=3 stop=kill ./:Snapshot",
    // Consumers skipped a lost segment, and the followers dropped a first segment that their leader had lost.
    "brokers=3 stop=kill scrubber=false plain.isr2-0/first.log:Delete plain.isr1-0/first.log:Empty",
    "brokers=3 stop=kill queue.isr2-0/first.log:FlipBit transactional.isr2-0/first.txnindex:Empty seed=1",
    "scrubber=false plain.isr1-0/middle.log:Delete plain.isr2-0/middle.log:Empty compacted.isr1-0/middle.log:Delete",
    // Aborted and deleted records became visible.
    "transactional.isr1-0/middle.txnindex:Empty trimmed.isr1-0/partition.metadata:Delete",
    // A single broker deleted the topics that its metadata log had lost.
    "__metadata/last.log:ZeroEnd",
    "__metadata/last.log:Empty",
];

fn run_cases(cases: Vec<Case>) -> Result<()> {
    let needed = cases.iter().map(|case| (case.brokers, case.stop)).collect();
    in_directory(|directory| Sweep::prepare(directory, &needed)?.run(cases))
}

#[test]
fn damage_that_once_lost_records_is_repaired_or_reported() -> Result<()> {
    run_cases(KNOWN_FAULTS.iter().map(|case| case.parse()).collect::<Result<_>>()?)
}

#[test]
#[ignore = "takes ten minutes; run by `make check-volumes`"]
fn every_file_with_every_damage_is_repaired_or_reported() -> Result<()> {
    if let Some(cases) = variable::<String>("CASE")? {
        return run_cases(cases.split(';').map(str::parse).collect::<Result<_>>()?);
    }
    let sizes = variable("BROKERS")?.map_or(vec![1, 3], |brokers| vec![brokers]);
    let (seed, filter) = (variable("SEED")?.unwrap_or(1), variable::<String>("KIND")?.unwrap_or_default());
    let needed = sizes.iter().flat_map(|brokers| Stop::ALL.map(|stop| (*brokers, stop))).collect();
    in_directory(|directory| {
        let sweep = Sweep::prepare(directory, &needed)?;
        let cases = sizes.iter().map(|brokers| sweep.plan(*brokers, seed, &filter)).collect::<Result<Vec<_>>>()?;
        sweep.run(cases.concat())
    })
}
