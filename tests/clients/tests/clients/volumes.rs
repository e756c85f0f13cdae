// SPDX-License-Identifier: Apache-2.0
//! The damage sweep: the data directories of stopped and running brokers are damaged or restored, and everything that they had
//! acknowledged is read back. `docs/design/testing-storage.md` describes the allowed outcomes and the variables.

mod audit;
mod backups;
mod bucket;
mod case;
pub(crate) mod client;
mod cluster;
mod damage;
mod damaged_object;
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
const KNOWN_FAULTS: [&str; 9] = [
    // The complete replicas truncated their logs to match a restored volume.
    "brokers=3 start=first ./:Backup",
    "brokers=3 stop=kill ./:Snapshot",
    // Consumers skipped a lost segment, and the followers dropped a first segment that their leader had lost.
    "brokers=3 stop=kill scrubber=false plain.isr2-0/first.log:Delete plain.isr1-0/first.log:Empty",
    "brokers=3 stop=kill queue.isr2-0/first.log:FlipBit transactional.isr2-0/first.txnindex:Empty seed=1",
    "scrubber=false plain.isr1-0/middle.log:Delete plain.isr2-0/middle.log:Empty compacted.isr1-0/middle.log:Delete",
    // Aborted and deleted records became visible.
    "transactional.isr1-0/middle.txnindex:Empty trimmed.isr1-0/partition.metadata:Delete",
    // A log without its topic id reused the offsets of its lost end.
    "plain.isr1-0/last.log:PartialCopy",
    // A single broker deleted the topics that its metadata log had lost.
    "__metadata/last.log:ZeroEnd",
    "__metadata/last.log:Empty",
];

/// Damage of tiered partitions. Both cases use the same single broker, which has no other copy of its records than the bucket.
const TIERED_FAULTS: [&str; 2] = [
    "bucket=true plain.isr1-0/first.object:Delete plain.isr2-0/last.object:Empty queue.isr1-0/middle.object:FlipBit \
     transactional.isr1-0/middle.object:Truncate trimmed.isr1-0/middle.object:Older",
    "bucket=true plain.isr1-0/middle.log:Delete transactional.isr1-0/first.log:FlipBit \
     trimmed.isr1-0/leader-epoch-checkpoint:Delete",
];

/// Damage of running brokers and of several replicas, with which earlier versions did not cope.
const ATTENDED_FAULTS: [&str; 3] = [
    // A deleted directory was never repaired. Two damaged replicas took turns as leader, and called intact records lost.
    "brokers=3 stop=kill start=running victims=2 places=different plain.isr2-0/:Delete compacted.isr2-0/first.log:ZeroEnd",
    // A lost first segment stopped retention, and nothing said why a follower could not catch up.
    "brokers=3 stop=kill victims=3 places=same plain.isr1-0/first.log:Delete plain.isr2-0/middle.log:Delete",
    // Each replica cut its log at its own damage, although every record had an intact copy.
    "brokers=3 stop=kill victims=3 places=different plain.isr2-0/last.log:FlipBit transactional.isr2-0/last.log:FlipBit",
];

fn run_cases(cases: Vec<Case>) -> Result<()> {
    let needed = cases.iter().map(|case| (case.brokers, case.has_bucket, case.stop)).collect();
    in_directory(|directory| Sweep::prepare(directory, &needed)?.run(cases))
}

#[test]
fn damage_that_once_lost_records_is_repaired_or_reported() -> Result<()> {
    run_cases(ATTENDED_FAULTS.iter().chain(&KNOWN_FAULTS).map(|case| case.parse()).collect::<Result<_>>()?)
}

#[test]
fn damaged_objects_are_reported_and_segments_are_repaired_from_the_bucket() -> Result<()> {
    run_cases(TIERED_FAULTS.iter().map(|case| case.parse()).collect::<Result<_>>()?)
}

#[test]
#[ignore = "takes more than ten minutes; run by `make check-volumes`"]
fn every_file_with_every_damage_is_repaired_or_reported() -> Result<()> {
    if let Some(cases) = variable::<String>("CASE")? {
        return run_cases(cases.split(';').map(str::parse).collect::<Result<_>>()?);
    }
    let sizes = variable("BROKERS")?.map_or(vec![1, 3], |brokers| vec![brokers]);
    let (seed, filter) = (variable("SEED")?.unwrap_or(1), variable::<String>("KIND")?.unwrap_or_default());
    let buckets = variable("BUCKET")?.map_or(vec![false, true], |has_bucket| vec![has_bucket]);
    let clusters: Vec<(usize, bool)> =
        sizes.into_iter().flat_map(|brokers| buckets.iter().map(move |has_bucket| (brokers, *has_bucket))).collect();
    let needed =
        clusters.iter().flat_map(|&(brokers, has_bucket)| Stop::ALL.map(|stop| (brokers, has_bucket, stop))).collect();
    in_directory(|directory| {
        let sweep = Sweep::prepare(directory, &needed)?;
        let cases = clusters.iter().map(|&(brokers, has_bucket)| sweep.plan(brokers, has_bucket, seed, &filter));
        sweep.run(cases.collect::<Result<Vec<_>>>()?.concat())
    })
}

#[test]
#[ignore = "takes about ten minutes; run by `make check-volumes`"]
fn running_brokers_and_several_replicas_survive_damage() -> Result<()> {
    let sizes = variable("BROKERS")?.map_or(vec![1, 3], |brokers| vec![brokers]);
    let (seed, filter) = (variable("SEED")?.unwrap_or(1), variable::<String>("KIND")?.unwrap_or_default());
    let needed = sizes.iter().flat_map(|brokers| Stop::ALL.map(|stop| (*brokers, false, stop))).collect();
    in_directory(|directory| {
        let sweep = Sweep::prepare(directory, &needed)?;
        let cases = sizes.iter().map(|brokers| sweep.plan_attended(*brokers, seed, &filter));
        sweep.run(cases.collect::<Result<Vec<_>>>()?.concat())
    })
}
