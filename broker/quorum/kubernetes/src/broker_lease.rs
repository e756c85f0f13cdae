// SPDX-License-Identifier: Apache-2.0
//! The broker Lease, `Lease/<cluster>-broker-<id>`: prevents two processes with one broker id
//! (docs/protocol/coordination.md, "Broker Lease"). Fencing does not depend on it, but on the broker epoch.
//!
//! A starting process acquires the Lease at once if it is missing, released, expired, or held by an earlier
//! incarnation in the same pod. The Lease has expired by `renewTime` and this machine's wall clock, or if this
//! process has seen no change for its whole duration.
//!
//! A running process stops only when it sees another holder; a failed renewal stops nothing. Two holders do not
//! count as another process: one from before its own acquisition, which a rollback of etcd shows, and, for a
//! process that had to start without the Lease, an earlier incarnation in the same pod.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::SignedDuration;
use odradek_model::{BrokerIncarnation, ClusterId, DirectoryId};
use odradek_quorum::LeaseError;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::fields::{
    CLUSTER_ID_ANNOTATION, DIRECTORY_ID_ANNOTATION, POD_UID_ANNOTATION, annotation, check_cluster, holder, identity,
    malformed,
};
use crate::settings::LeaseSettings;
use crate::store::{LeaseStore, PutOutcome, deadline_in, wall_clock};

/// The outcome of an attempt to acquire or renew the Lease.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BrokerLeaseOutcome {
    /// This process holds the Lease.
    Held,
    /// Another process holds the Lease.
    HeldByOther(BrokerIncarnation),
    /// There was a conflict, or the outcome of the write is unknown: try again. With the reason.
    Unknown(String),
}

/// Why a call of the broker Lease failed. A write that fails with this error was not made. The error names the
/// object, since a process uses two Leases.
#[derive(Debug, Error)]
pub enum BrokerLeaseError {
    /// The API server could not be reached or failed.
    #[error("Lease/{name} is unavailable: {reason}")]
    Unavailable {
        /// The object's name.
        name: String,
        /// The error.
        reason: String,
    },
    /// The object is not a broker Lease of this cluster.
    #[error("Lease/{name} is malformed: {reason}")]
    Malformed {
        /// The object's name.
        name: String,
        /// The field and its error.
        reason: String,
    },
}

/// The broker Lease, for one process.
#[derive(Debug)]
pub struct BrokerLease {
    store: LeaseStore,
    name: String,
    cluster_id: ClusterId,
    holder: BrokerIncarnation,
    directory_id: DirectoryId,
    pod_uid: String,
    settings: LeaseSettings,
    /// The uid and resourceVersion last seen, and since when.
    unchanged: Mutex<Option<(String, String, Instant)>>,
    /// The uid and `leaseTransitions` that this process wrote last.
    last_written: Mutex<Option<(String, i32)>>,
}

/// What an attempt does with the Lease that it found.
#[derive(Clone, PartialEq, Eq, Debug)]
enum LeaseAction {
    Renew,
    /// With the reason.
    Acquire(&'static str),
    HeldByOther(BrokerIncarnation),
}

impl BrokerLease {
    /// The Lease with this name (`<cluster>-broker-<id>`), for the process `holder` with this data folder, in this pod.
    pub fn new(
        store: LeaseStore,
        name: &str,
        cluster_id: ClusterId,
        holder: BrokerIncarnation,
        directory_id: DirectoryId,
        pod_uid: &str,
        settings: LeaseSettings,
    ) -> Self {
        let (name, pod_uid) = (name.to_owned(), pod_uid.to_owned());
        Self {
            store,
            name,
            cluster_id,
            holder,
            directory_id,
            pod_uid,
            settings,
            unchanged: Mutex::new(None),
            last_written: Mutex::new(None),
        }
    }

    /// Makes one attempt to acquire the Lease. If another process holds it, the caller may try again: the Lease of
    /// a dead process expires.
    ///
    /// # Errors
    /// Returns [`BrokerLeaseError::Unavailable`] if the API server cannot be reached or fails, and
    /// [`BrokerLeaseError::Malformed`] if the object is not a broker Lease of this cluster.
    pub async fn acquire(&self) -> Result<BrokerLeaseOutcome, BrokerLeaseError> {
        self.attempt(true).await.map_err(|error| self.with_name(error))
    }

    /// Renews the Lease until another process holds it, which is returned: this process must stop.
    pub async fn renew_until_lost(&self) -> BrokerIncarnation {
        let mut wait = self.settings.renew_interval;
        loop {
            tokio::time::sleep(wait).await;
            wait = self.settings.renew_interval;
            match self.attempt(false).await.map_err(|error| self.with_name(error)) {
                Ok(BrokerLeaseOutcome::Held) => {}
                Ok(BrokerLeaseOutcome::HeldByOther(holder)) => return holder,
                Ok(BrokerLeaseOutcome::Unknown(reason)) => {
                    warn!(
                        lease = self.name, cluster = %self.cluster_id, broker = %self.holder.broker_id, reason,
                        "broker Lease renewal has an unknown outcome; retrying"
                    );
                    wait = self.settings.renew_interval / 4;
                }
                // The Lease only prevents a second process of this broker: no reason to stop.
                Err(error) => warn!(
                    lease = self.name, cluster = %self.cluster_id, broker = %self.holder.broker_id, %error,
                    "broker Lease renewal failed; retrying"
                ),
            }
        }
    }

    /// Releases the Lease, if this process holds it, so that the next process need not wait.
    ///
    /// # Errors
    /// Returns [`BrokerLeaseError::Unavailable`] if the API server cannot be reached or fails, and
    /// [`BrokerLeaseError::Malformed`] if the object is not a broker Lease of this cluster.
    pub async fn release(&self) -> Result<(), BrokerLeaseError> {
        self.try_release().await.map_err(|error| self.with_name(error))
    }

    fn with_name(&self, error: LeaseError) -> BrokerLeaseError {
        let name = self.name.clone();
        match error {
            LeaseError::Malformed(reason) => BrokerLeaseError::Malformed { name, reason },
            LeaseError::Unavailable(reason) => BrokerLeaseError::Unavailable { name, reason },
            // Errors of local Leases.
            other @ (LeaseError::Busy | LeaseError::Exists | LeaseError::Disk(_)) => {
                BrokerLeaseError::Unavailable { name, reason: other.to_string() }
            }
        }
    }

    async fn try_release(&self) -> Result<(), LeaseError> {
        let deadline = deadline_in(self.settings.call_deadline);
        let Some(mut lease) = self.store.get(&self.name, deadline).await? else { return Ok(()) };
        check_cluster(&lease, &self.cluster_id)?;
        if holder(&lease)?.as_ref() != Some(&self.holder) {
            return Ok(());
        }
        let spec = lease.spec.get_or_insert_default();
        (spec.holder_identity, spec.acquire_time, spec.renew_time) = (None, None, Some(wall_clock()));
        match self.store.put(&self.name, &lease, deadline).await? {
            PutOutcome::Written(_) | PutOutcome::Conflict => Ok(()),
            PutOutcome::Unknown(reason) => Err(LeaseError::Unavailable(reason)),
        }
    }

    async fn attempt(&self, starting: bool) -> Result<BrokerLeaseOutcome, LeaseError> {
        let deadline = deadline_in(self.settings.call_deadline);
        let now = wall_clock();
        let object = match self.store.get(&self.name, deadline).await? {
            None => {
                info!(lease = self.name, "creating the broker Lease");
                let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
                self.with_holder(Lease { metadata, spec: None }, &now)
            }
            Some(found) => {
                let unchanged = self.is_unchanged(&found)?;
                match self.choose_action(&found, starting, unchanged, &now)? {
                    LeaseAction::HeldByOther(holder) => return Ok(BrokerLeaseOutcome::HeldByOther(holder)),
                    LeaseAction::Acquire(reason) => info!(lease = self.name, reason, "acquiring the broker Lease"),
                    LeaseAction::Renew => {}
                }
                self.with_holder(found, &now)
            }
        };
        Ok(match self.store.put(&self.name, &object, deadline).await? {
            PutOutcome::Written(lease) => {
                *self.last_written.lock() = Some(uid_and_transitions(&lease)?);
                BrokerLeaseOutcome::Held
            }
            PutOutcome::Conflict => BrokerLeaseOutcome::Unknown("conflict with another write".to_owned()),
            PutOutcome::Unknown(reason) => BrokerLeaseOutcome::Unknown(reason),
        })
    }

    /// Whether this process has seen no change for the Lease's duration.
    fn is_unchanged(&self, found: &Lease) -> Result<bool, LeaseError> {
        let (uid, version) = identity(found)?;
        let mut unchanged = self.unchanged.lock();
        if let Some((_, _, since)) = unchanged.as_ref().filter(|seen| seen.0 == uid && seen.1 == version) {
            return Ok(since.elapsed() >= self.settings.duration);
        }
        *unchanged = Some((uid.to_owned(), version.to_owned(), Instant::now()));
        Ok(false)
    }

    /// Whether the holder is from before this process's own acquisition, which a rollback of etcd shows.
    fn is_rolled_back(&self, found: &Lease) -> Result<bool, LeaseError> {
        let (uid, transitions) = uid_and_transitions(found)?;
        let last_written = self.last_written.lock();
        Ok(last_written.as_ref().is_some_and(|own| own.0 == uid && transitions < own.1))
    }

    fn has_never_written(&self) -> bool {
        self.last_written.lock().is_none()
    }

    fn choose_action(
        &self,
        found: &Lease,
        starting: bool,
        unchanged: bool,
        now: &MicroTime,
    ) -> Result<LeaseAction, LeaseError> {
        check_cluster(found, &self.cluster_id)?;
        let other = match holder(found)? {
            None => return Ok(LeaseAction::Acquire("released")),
            Some(holder) if holder == self.holder => return Ok(LeaseAction::Renew),
            Some(holder) => holder,
        };
        if other.broker_id != self.holder.broker_id {
            return Err(malformed("spec.holderIdentity", format!("{other} is another broker")));
        }
        let is_of_this_pod = annotation(found, POD_UID_ANNOTATION).is_ok_and(|uid| uid == self.pod_uid);
        // Also for a running process that never held the Lease, since the API server was unavailable when it
        // started. The lock of the data folder proves that the earlier incarnation has ended.
        if is_of_this_pod && (starting || self.has_never_written()) {
            return Ok(LeaseAction::Acquire("an earlier incarnation in this pod"));
        }
        // A running process does not acquire the Lease from another process: it stops. Each acquisition raises
        // `leaseTransitions`, so a lower number in the same object is from before its own acquisition.
        if !starting {
            return Ok(if self.is_rolled_back(found)? {
                LeaseAction::Acquire("rolled back")
            } else {
                LeaseAction::HeldByOther(other)
            });
        }
        let spec = found.spec.as_ref();
        let duration = spec.and_then(|spec| spec.lease_duration_seconds).unwrap_or(self.settings.duration_seconds());
        let renewed = spec.and_then(|spec| spec.renew_time.as_ref());
        let expired =
            renewed.is_none_or(|time| now.0.duration_since(time.0) > SignedDuration::from_secs(i64::from(duration)));
        if expired || unchanged { Ok(LeaseAction::Acquire("expired")) } else { Ok(LeaseAction::HeldByOther(other)) }
    }

    fn with_holder(&self, mut object: Lease, now: &MicroTime) -> Lease {
        let annotations = object.metadata.annotations.get_or_insert_default();
        annotations.insert(CLUSTER_ID_ANNOTATION.to_owned(), self.cluster_id.as_str().to_owned());
        annotations.insert(POD_UID_ANNOTATION.to_owned(), self.pod_uid.clone());
        annotations.insert(DIRECTORY_ID_ANNOTATION.to_owned(), self.directory_id.to_string());
        let spec = object.spec.get_or_insert_default();
        let identity = Some(self.holder.to_string());
        if spec.holder_identity != identity {
            spec.acquire_time = Some(now.clone());
            spec.lease_transitions = Some(spec.lease_transitions.map_or(0, |count| count.saturating_add(1)));
        }
        spec.holder_identity = identity;
        spec.lease_duration_seconds = Some(self.settings.duration_seconds());
        spec.renew_time = Some(now.clone());
        object
    }
}

/// The uid of the object and its `leaseTransitions`: the number of acquisitions after the first.
fn uid_and_transitions(lease: &Lease) -> Result<(String, i32), LeaseError> {
    let transitions = lease.spec.as_ref().and_then(|spec| spec.lease_transitions).unwrap_or(0);
    Ok((identity(lease)?.0.to_owned(), transitions))
}
