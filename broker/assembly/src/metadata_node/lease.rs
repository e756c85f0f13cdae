// SPDX-License-Identifier: Apache-2.0
//! Reads and writes the controller Lease for the metadata node. Every call completes exactly once, and fails with an
//! error only if it certainly had no effect. Does not decide when to acquire the Lease.
use std::fmt::Debug;
use std::sync::Arc;

use odradek_model::ClusterId;
use odradek_platform::clock::Random;
use odradek_quorum::{ControllerLease, LeaseChange, LeaseError, LeaseView, WriteOutcome};

/// Receives the result of a call.
pub type LeaseCallback<T> = Box<dyn FnOnce(Result<T, String>) + Send>;

/// Accesses the controller Lease.
pub trait LeaseClient: Send + Debug {
    /// Reads the Lease.
    fn read(&self, done: LeaseCallback<Option<LeaseView>>);

    /// Changes the Lease if it has not changed since `base`. Without `base`, creates it if it does not exist.
    fn write(&self, base: Option<LeaseView>, change: LeaseChange, done: LeaseCallback<WriteOutcome>);
}

/// A Lease in memory or in a file. Calls run in the caller's thread, since the node's thread may block on the disk
/// anyway.
#[derive(Debug)]
pub(crate) struct LocalLeaseClient {
    pub(crate) lease: Arc<dyn ControllerLease>,
    pub(crate) cluster_id: ClusterId,
    pub(crate) random: Arc<dyn Random>,
}

impl LeaseClient for LocalLeaseClient {
    fn read(&self, done: LeaseCallback<Option<LeaseView>>) {
        let found =
            self.lease.read().and_then(|found| found.map(|view| check_cluster(view, &self.cluster_id)).transpose());
        done(found.map_err(|error| error.to_string()));
    }

    fn write(&self, base: Option<LeaseView>, change: LeaseChange, done: LeaseCallback<WriteOutcome>) {
        let outcome = match &base {
            Some(view) => self.lease.compare_and_set(view, &change),
            None => self.lease.create(&self.random.uuid().to_string(), &self.cluster_id, &change),
        };
        done(outcome.map_err(|error| error.to_string()));
    }
}

/// Returns the view if it belongs to this cluster, since clusters may share a file by mistake.
///
/// # Errors
/// [`LeaseError::Malformed`] for a Lease of another cluster.
pub(crate) fn check_cluster(view: LeaseView, ours: &ClusterId) -> Result<LeaseView, LeaseError> {
    if view.cluster_id == *ours {
        return Ok(view);
    }
    Err(LeaseError::Malformed(format!("it belongs to cluster {}, not to {ours}", view.cluster_id)))
}
