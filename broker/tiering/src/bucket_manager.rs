// SPDX-License-Identifier: Apache-2.0
//! The decisions of the bucket manager, which is the only part of a cluster that deletes objects.
//!
//! The bucket manager judges by a snapshot of the metadata that has been in the bucket for a while. So slow readers can
//! finish, and that snapshot and all newer ones can be restored. By this [`Evidence`], an object may be deleted in two cases:
//!
//! - It has *expired*: its topic is deleted and no longer kept, its generation is older, or it ends at or below the log start.
//! - It is an *orphan*, an upload that was never committed and never can be, and the chain contains each of its batches.
//!   Leader epochs would not prove that, because a cluster whose metadata went back uses the same epochs again. The orphan of a
//!   backup needs no such proof, since the logs contain all records. An object that a merge has replaced is judged like an orphan.
//!
//! Everything else is kept. [`Rounds`] decides what to list, [`FullScan`] finds possible orphans and missing objects in a
//! listing, and [`ChainFinder`] finds the chains that a cluster with a bucket conflict can adopt. None of them stores a
//! whole listing. In a cluster with backups, the [`History`] decides which snapshots are the evidence.

mod chain_finder;
mod comparisons;
mod cuts;
mod duplicates;
mod evidence;
mod findings;
mod full_scan;
mod history;
mod history_cost;
mod lineage;
mod rounds;
mod snapshot;

pub use chain_finder::{ChainFinder, ListedChain, TooManyChains};
pub use comparisons::Comparisons;
pub use cuts::{Cut, CutEnd, FlushStage, NotedPartition, OpenCut, flushed_end, partition_name};
pub use duplicates::{duplicated_until, is_duplicate};
pub use evidence::{Evidence, is_expired};
pub use findings::{Findings, Problem};
pub use full_scan::{FullScan, ScanStep};
pub use history::{AgedSnapshot, History, HistorySettings, KeptSnapshots, MAX_HISTORY_SNAPSHOTS};
pub use history_cost::HistoryCost;
pub use lineage::{Lineage, MAX_CLUSTER_NAME_BYTES, NamedBackup};
pub use rounds::{RoundPlan, Rounds};
pub use snapshot::{
    MAX_LINEAGE_END, SNAPSHOT_HEADER_BYTES, SnapshotHeader, SnapshotKind, decode_cut, decode_lineage, decode_snapshot,
    decode_snapshot_header, encode_snapshot, max_snapshot_bytes, snapshot_format,
};

#[cfg(test)]
mod tests;
