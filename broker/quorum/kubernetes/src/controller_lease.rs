// SPDX-License-Identifier: Apache-2.0
//! The controller Lease, `Lease/<cluster>-controller`: read, compare-and-set, create and watch.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use odradek_model::ClusterId;
use odradek_quorum::{LeaseChange, LeaseError, LeaseView, WriteOutcome};
use parking_lot::Mutex;

use crate::controller_object::{change, view};
use crate::settings::LeaseSettings;
use crate::store::{LeaseStore, PutOutcome, deadline_in, wall_clock};
use crate::watch::LeaseWatch;

/// The controller Lease of one cluster.
#[derive(Debug)]
pub struct KubernetesLease {
    store: LeaseStore,
    name: String,
    cluster_id: ClusterId,
    settings: LeaseSettings,
    /// The object last read or written. An update must preserve fields of other clients, such as labels and
    /// owners, which a view does not have. A write that is based on another view reads the object first.
    last: Mutex<Option<Lease>>,
}

impl KubernetesLease {
    /// The controller Lease with this name (`<cluster>-controller`).
    pub fn new(store: LeaseStore, name: &str, cluster_id: ClusterId, settings: LeaseSettings) -> Self {
        Self { store, name: name.to_owned(), cluster_id, settings, last: Mutex::new(None) }
    }

    /// Reads the Lease. `None` means that it is lost; it never starts a new cluster (coordination.md, "Lease
    /// recovery").
    ///
    /// # Errors
    /// Returns [`LeaseError::Unavailable`] if the API server cannot be reached or fails, and [`LeaseError::Malformed`]
    /// if a field of the Lease is invalid.
    pub async fn read(&self) -> Result<Option<LeaseView>, LeaseError> {
        let found = self.store.get(&self.name, deadline_in(self.settings.call_deadline)).await?;
        found.map(|lease| self.remember(lease)).transpose()
    }

    /// Writes the Lease if it still has the state of the view.
    ///
    /// # Errors
    /// Fails only if the write was certainly not made, for example because the Lease's store is unavailable. A conflict
    /// is reported as an outcome, not as an error.
    ///
    /// # Panics
    /// If the change's epoch is below the view's.
    pub async fn compare_and_set(&self, base: &LeaseView, wanted: &LeaseChange) -> Result<WriteOutcome, LeaseError> {
        assert!(wanted.epoch >= base.epoch, "epoch {} after {}", wanted.epoch, base.epoch);
        let deadline = deadline_in(self.settings.call_deadline);
        let object = match self.last_object(base) {
            Some(object) => object,
            None => match self.store.get(&self.name, deadline).await? {
                Some(found) if is_of(&found, base) => found,
                // The Lease has changed since the view. No resourceVersion is used twice.
                _ => return Ok(WriteOutcome::Conflict),
            },
        };
        // Never overwrite a malformed object or the Lease of another cluster.
        view(&object, &self.cluster_id)?;
        let object = change(object, base.sequence + 1, wanted, &self.cluster_id, &self.settings, &wall_clock())?;
        self.put(&object, deadline).await
    }

    /// Creates the Lease, if there is none.
    ///
    /// # Errors
    /// Fails only if the write was certainly not made, for example because the Lease's store is unavailable. A conflict
    /// is reported as an outcome, not as an error.
    pub async fn create(&self, wanted: &LeaseChange) -> Result<WriteOutcome, LeaseError> {
        let deadline = deadline_in(self.settings.call_deadline);
        let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
        let empty = Lease { metadata, spec: None };
        let object = change(empty, 0, wanted, &self.cluster_id, &self.settings, &wall_clock())?;
        self.put(&object, deadline).await
    }

    /// Watches the Lease from now on.
    pub fn watch(&self) -> LeaseWatch {
        LeaseWatch::new(self.store.clone(), self.name.clone(), self.cluster_id.clone(), self.settings)
    }

    async fn put(&self, object: &Lease, deadline: tokio::time::Instant) -> Result<WriteOutcome, LeaseError> {
        Ok(match self.store.put(&self.name, object, deadline).await? {
            PutOutcome::Written(lease) => match self.remember(*lease) {
                Ok(view) => WriteOutcome::Written(view),
                Err(error) => WriteOutcome::Unknown(format!("the response is malformed: {error}")),
            },
            PutOutcome::Conflict => WriteOutcome::Conflict,
            PutOutcome::Unknown(reason) => WriteOutcome::Unknown(reason),
        })
    }

    fn remember(&self, lease: Lease) -> Result<LeaseView, LeaseError> {
        let view = view(&lease, &self.cluster_id)?;
        *self.last.lock() = Some(lease);
        Ok(view)
    }

    fn last_object(&self, base: &LeaseView) -> Option<Lease> {
        let last = self.last.lock();
        last.as_ref().filter(|lease| is_of(lease, base)).cloned()
    }
}

fn is_of(lease: &Lease, view: &LeaseView) -> bool {
    let metadata = &lease.metadata;
    metadata.uid.as_ref() == Some(&view.uid) && metadata.resource_version.as_ref() == Some(&view.version)
}
