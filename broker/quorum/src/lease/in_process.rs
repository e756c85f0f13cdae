// SPDX-License-Identifier: Apache-2.0
//! The controller Lease for brokers that all run in one process.

use odradek_model::ClusterId;
use parking_lot::Mutex;

use super::{ControllerLease, LeaseChange, LeaseError, LeaseView, WriteOutcome, changed, created};

/// A Lease in memory.
#[derive(Debug)]
pub struct InProcessLease {
    lease: Mutex<LeaseView>,
}

impl InProcessLease {
    /// Creates a Lease. `uid` must be random.
    pub fn new(uid: &str, cluster_id: &ClusterId) -> Self {
        Self { lease: Mutex::new(created(uid, cluster_id)) }
    }
}

impl ControllerLease for InProcessLease {
    fn read(&self) -> Result<Option<LeaseView>, LeaseError> {
        Ok(Some(self.lease.lock().clone()))
    }

    fn compare_and_set(&self, view: &LeaseView, change: &LeaseChange) -> Result<WriteOutcome, LeaseError> {
        let mut lease = self.lease.lock();
        if (&lease.uid, &lease.version) != (&view.uid, &view.version) {
            return Ok(WriteOutcome::Conflict);
        }
        *lease = changed(&lease, change);
        Ok(WriteOutcome::Written(lease.clone()))
    }

    /// Always a conflict: the Lease exists as long as the process.
    fn create(&self, _: &str, _: &ClusterId, _: &LeaseChange) -> Result<WriteOutcome, LeaseError> {
        Ok(WriteOutcome::Conflict)
    }
}
