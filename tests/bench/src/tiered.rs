// SPDX-License-Identifier: Apache-2.0
//! Measures tiered storage with MinIO. Each row starts its own brokers and its own store, so a failed row affects no other
//! row, and the disk holds the records of only one row at a time.

mod cpu;
mod cut;
mod flush;
mod idle_memory;
mod idle_partitions;
mod new_replica;
mod replay;
mod restore;
mod restore_week;
mod servers;
mod wide_fetch;
mod writer;

use crate::figures::{self, Measure};
use crate::say;
use anyhow::Result;
use clap::ValueEnum;

/// The rows of the part, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Row {
    /// A consumer reads from a store with 50 ms for each request; the latency of a producer meanwhile.
    Replay,
    /// Memory with 1,000 remote partitions in one Fetch.
    WideFetch,
    /// A partition of 10 GB gets a new replica.
    NewReplica,
    /// Requests to the store for 10,000 idle partitions.
    IdlePartitions,
    /// Memory of an idle broker without a store.
    IdleMemory,
    /// CPU per GB with three replicas and uploads, beside Apache Kafka, whose warm-up takes 2 to 6 minutes.
    Cpu,
    /// A cluster with 1,000 partitions and 10 GB of mostly tiered records is restored; needs 20 GB on the disk.
    Restore,
    /// The same records without `remote.storage.enable`, so that the brokers download them; needs 30 GB on the disk.
    RestoreUntiered,
    /// A cluster with 1,000 slow partitions and a week of backups is restored.
    RestoreWeek,
    /// The cost of flushing a backup, for 10,000 idle partitions and for a producer.
    Flush,
    /// The cost of a backup's cuts with 1,000 partitions, for transactions and for another producer.
    Cut,
}

/// The options of the command line that affect the rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TieredPlan {
    pub(crate) runs: u32,
    pub(crate) quick: bool,
    pub(crate) alone: bool,
    /// Replaces the 10 GB of the rows `restore` and `restore-untiered`.
    pub(crate) megabytes: Option<u32>,
}

/// Measures one row. Returns its settings and the measures.
pub(crate) fn measure(row: Row, plan: TieredPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let (mut settings, measures) = match row {
        Row::Replay => replay::measure(plan),
        Row::WideFetch => wide_fetch::measure(plan),
        Row::NewReplica => new_replica::measure(plan),
        Row::IdlePartitions => idle_partitions::measure(plan),
        Row::IdleMemory => idle_memory::measure(plan),
        Row::Cpu => cpu::measure(plan),
        Row::Restore => restore::measure(plan, restore::Storage::Tiered),
        Row::RestoreUntiered => restore::measure(plan, restore::Storage::Backup),
        Row::RestoreWeek => restore_week::measure(plan),
        Row::Flush => flush::measure(plan),
        Row::Cut => cut::measure(plan),
    }?;
    if cfg!(debug_assertions) {
        settings.push("the benchmark program itself was a development build".to_owned());
    }
    say(&figures::table(&measures));
    Ok((settings, measures))
}
