// SPDX-License-Identifier: Apache-2.0
//! The interface to the controller Lease, through which a broker reads the Lease and changes it by compare-and-set.
//! This module must not decide when to acquire the Lease.

mod file;
mod in_process;

use std::cmp::Ordering;
use std::fmt::Debug;

pub use file::FileLease;
pub use in_process::InProcessLease;
use odradek_disk::DiskError;
use odradek_model::{BrokerIncarnation, ClusterId, ControllerEpoch, LogPosition, Voter};
use thiserror::Error;

/// The state of the Lease at one moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaseView {
    /// The uid of the Lease object. A re-created Lease has another one.
    pub uid: String,
    /// `leaseTransitions`: each acquisition raises it.
    pub epoch: ControllerEpoch,
    /// Each write of a broker raises it, and other software does not know it (coordination.md, "Stored state").
    pub sequence: i64,
    /// `None` if the Lease was never held, or is released.
    pub holder: Option<BrokerIncarnation>,
    /// The voters of the metadata quorum; empty before the first controller.
    pub voters: Vec<Voter>,
    /// A position up to which the metadata log is committed; zero if no controller has recorded one (coordination.md,
    /// "Older copies of a voter").
    pub committed: LogPosition,
    /// The cluster.
    pub cluster_id: ClusterId,
    /// `resourceVersion` in Kubernetes: compared by compare-and-set, but not ordered.
    pub version: String,
}

/// The order of two views.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ViewOrder {
    /// The view is older than the other one.
    Older,
    /// Both views show the same state. This does not settle a write of unknown outcome: it may still take effect.
    Same,
    /// The view is newer than the other one.
    Newer,
    /// The epoch of one view is higher, the sequence of the other. Brokers raise both, so the Lease was rolled back or
    /// replaced (coordination.md, "Lease recovery").
    Unordered,
}

impl LeaseView {
    /// Orders this view relative to `other`, by epoch and sequence.
    pub fn order(&self, other: &Self) -> ViewOrder {
        match (self.epoch.cmp(&other.epoch), self.sequence.cmp(&other.sequence)) {
            (Ordering::Equal, Ordering::Equal) => ViewOrder::Same,
            (Ordering::Less | Ordering::Equal, Ordering::Less | Ordering::Equal) => ViewOrder::Older,
            (Ordering::Greater | Ordering::Equal, Ordering::Greater | Ordering::Equal) => ViewOrder::Newer,
            _ => ViewOrder::Unordered,
        }
    }
}

/// The new content of the Lease. Each write raises the sequence.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaseChange {
    /// The new epoch, at least that of the view.
    pub epoch: ControllerEpoch,
    /// The new holder; `None` releases.
    pub holder: Option<BrokerIncarnation>,
    /// The new voters.
    pub voters: Vec<Voter>,
    /// The new value of [`LeaseView::committed`].
    pub committed: LogPosition,
}

/// The outcome of a write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WriteOutcome {
    /// The Lease was written; its new state.
    Written(LeaseView),
    /// The Lease was not written: it had changed since the view.
    Conflict,
    /// The write may have taken effect, or may still do so (coordination.md, "Unknown outcomes"). With the error.
    Unknown(String),
}

/// Why a call of the Lease failed. A write that fails with this error was not made.
#[derive(Debug, Error)]
pub enum LeaseError {
    /// The store could not be reached, or failed.
    #[error("the controller Lease is unavailable: {0}")]
    Unavailable(String),
    /// Another process is changing the Lease; try again.
    #[error("the controller Lease is being changed by another process")]
    Busy,
    /// The object is not a Lease of Odradek.
    #[error("the controller Lease is malformed: {0}")]
    Malformed(String),
    /// The Lease exists already.
    #[error("the controller Lease exists already")]
    Exists,
    /// The disk of a local Lease.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// The controller Lease of a cluster.
pub trait ControllerLease: Send + Sync + Debug {
    /// Reads the Lease. `None` means that it is lost; it never starts a new cluster (coordination.md, "Lease
    /// recovery").
    ///
    /// # Errors
    /// Fails if the Lease's store cannot be read, or if the Lease is malformed.
    fn read(&self) -> Result<Option<LeaseView>, LeaseError>;

    /// Writes the Lease if it still has the state of the view.
    ///
    /// # Errors
    /// Fails only if the write was certainly not made, for example because the Lease's store is unavailable. A conflict
    /// is reported as an outcome, not as an error.
    ///
    /// # Panics
    /// If the change's epoch is below the view's.
    fn compare_and_set(&self, view: &LeaseView, change: &LeaseChange) -> Result<WriteOutcome, LeaseError>;

    /// Creates the Lease with sequence 0, if there is none. `uid` must be random.
    ///
    /// # Errors
    /// Fails only if the write was certainly not made, for example because the Lease's store is unavailable. A conflict
    /// is reported as an outcome, not as an error.
    fn create(&self, uid: &str, cluster_id: &ClusterId, change: &LeaseChange) -> Result<WriteOutcome, LeaseError>;
}

/// The view after the change, for local Leases.
fn changed(view: &LeaseView, change: &LeaseChange) -> LeaseView {
    assert!(change.epoch >= view.epoch, "epoch {} after {}", change.epoch, view.epoch);
    let sequence = view.sequence + 1;
    LeaseView {
        uid: view.uid.clone(),
        epoch: change.epoch,
        sequence,
        holder: change.holder.clone(),
        voters: change.voters.clone(),
        committed: change.committed,
        cluster_id: view.cluster_id.clone(),
        version: sequence.to_string(),
    }
}

/// The first view of a local Lease: epoch 0, no holder, no voters.
fn created(uid: &str, cluster_id: &ClusterId) -> LeaseView {
    LeaseView {
        uid: uid.to_owned(),
        epoch: 0,
        sequence: 0,
        holder: None,
        voters: Vec::new(),
        committed: LogPosition::default(),
        cluster_id: cluster_id.clone(),
        version: "0".to_owned(),
    }
}

#[cfg(test)]
mod tests;
