// SPDX-License-Identifier: Apache-2.0
//! The task beside the active controller that uploads snapshots of the metadata and deletes objects.
//!
//! [`odradek_tiering::collector`] explains what may be deleted. The task works in *terms*. A term ends when the controller
//! steps down, and when a stall begins or ends. All work and all evidence are dropped then, so the next term waits for the
//! whole `remote.log.delete.delay.ms` again.
//!
//! Two loops run during a term, so that neither delays the other. One uploads the `snapshots`. The other runs rounds of
//! `deletions` or, during a stall, waits until a person approves the `adoption` of the bucket.
mod adoption;
mod deletions;
mod orphans;
mod requests;
mod snapshots;

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_metadata::{BrokerSettings, TieringStall};
use odradek_model::{ADOPT_STALL_ID, BrokerId, ControllerEpoch, MonotonicTime, Planted, RESUME_STALL_ID};
use odradek_peers::controller::{ControllerError, ControllerHandle};
use odradek_platform::clock::{Clock, Random};
use odradek_replication_tasks::MetadataCache;
use odradek_tiering::PlantedBug;
use odradek_tiering::collector::{Findings, Rounds};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::bucket::{Bucket, RemoteError};

/// Maximum number of problems in the status, as in a broker's report.
const MAX_PROBLEMS: usize = 10;

/// What the collector needs from the rest of the broker.
#[derive(Debug)]
pub struct CollectorParts {
    /// This broker.
    pub id: BrokerId,
    /// The cluster's part of the object store.
    pub bucket: Arc<Bucket>,
    /// The settings with the intervals and the delay.
    pub settings: Arc<BrokerSettings>,
    /// The committed metadata.
    pub metadata: Arc<MetadataCache>,
    /// The metadata node of this process.
    pub controller: ControllerHandle,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// The source of the ids of snapshots and stalls.
    pub random: Arc<dyn Random>,
}

/// The state of the collector, for metrics and people. It is the default while the collector is not active.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CollectorStatus {
    /// Whether this broker is the active controller of a cluster with tiered topics.
    pub is_active: bool,
    /// The time since the last upload of a snapshot, or since the collector became active.
    pub snapshot_age_ms: i64,
    /// An estimate of the bytes that have expired, but are still in the bucket.
    pub delete_lag_bytes: u64,
    /// The number of uncommitted objects that are kept, because they may hold the only copy of records.
    pub kept_objects: u64,
    /// The number of prefixes in the bucket that the metadata does not know.
    pub unknown_prefixes: u64,
    /// Descriptions of at most ten failures and findings.
    pub problems: Vec<String>,
}

/// Uploads snapshots and deletes objects while this broker is the active controller.
#[derive(Debug)]
pub struct ObjectCollector {
    parts: CollectorParts,
    progress: Mutex<Progress>,
    planted: Planted<PlantedBug>,
}

/// The conditions under which the collector works.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Term {
    epoch: ControllerEpoch,
    stall: Option<TieringStall>,
}

/// What the collector has done and found in the current term.
#[derive(Debug, Default)]
struct Progress {
    /// The time of the last snapshot, or of the term's start; `None` between terms.
    snapshot_at: Option<MonotonicTime>,
    rounds: Rounds,
    findings: Findings,
    delete_lag_bytes: u64,
    /// The last error of each loop whose latest attempt has failed, by the description of its work.
    failures: BTreeMap<&'static str, String>,
}

/// Why a piece of work has to be repeated.
#[derive(Debug, thiserror::Error)]
enum CollectorError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Controller(#[from] ControllerError),
    #[error("{0}")]
    Other(String),
}

impl ObjectCollector {
    /// Creates the collector. It does nothing before [`Self::run`].
    pub fn new(parts: CollectorParts) -> Arc<Self> {
        Arc::new(Self { parts, progress: Mutex::default(), planted: Planted::default() })
    }

    /// Works until `stopping`, without waiting for requests in progress.
    pub async fn run(self: Arc<Self>, stopping: CancellationToken) {
        while !stopping.is_cancelled() {
            let term = self.term();
            tokio::select! {
                biased;
                () = stopping.cancelled() => {}
                () = self.end_of(term) => {}
                () = Box::pin(self.work(term)) => {}
            }
            *self.progress.lock() = Progress::default();
        }
    }

    /// The current state, from memory.
    pub fn status(&self) -> CollectorStatus {
        let progress = self.progress.lock();
        let Some(snapshot_at) = progress.snapshot_at else { return CollectorStatus::default() };
        let mut problems: Vec<_> =
            progress.failures.iter().map(|(work, error)| format!("The controller cannot {work}: {error}")).collect();
        let (image, prefix) = (self.parts.metadata.image(), self.parts.bucket.full_key(""));
        problems.extend(progress.findings.sentences(&image, &prefix, MAX_PROBLEMS - problems.len()));
        CollectorStatus {
            is_active: true,
            snapshot_age_ms: self.parts.clock.monotonic().millis_since(snapshot_at),
            delete_lag_bytes: progress.delete_lag_bytes,
            kept_objects: progress.findings.kept_objects(),
            unknown_prefixes: progress.findings.unknown_prefixes(),
            problems,
        }
    }

    /// The term that should be running now.
    fn term(&self) -> Option<Term> {
        let (image, status) = (self.parts.metadata.image(), self.parts.controller.status());
        let status = status.borrow();
        // An image of the controller's own epoch contains everything that earlier controllers have committed.
        let is_active = status.is_controller && image.epoch() == status.epoch && image.uses_tiering();
        is_active.then(|| Term { epoch: status.epoch, stall: image.tiering_stall() })
    }

    async fn end_of(&self, term: Option<Term>) {
        let (mut applied, mut status) = (self.parts.metadata.applied(), self.parts.controller.status());
        while self.term() == term {
            tokio::select! {
                biased;
                // An error means that the metadata node has stopped.
                Ok(()) = status.changed() => {}
                // The cache owns the sender, so this wait cannot fail.
                _ = applied.changed() => {}
            }
        }
    }

    /// Does the work of a term, and never completes.
    async fn work(&self, term: Option<Term>) {
        let Some(term) = term else { return std::future::pending().await };
        let (snapshot_at, rounds) = (Some(self.parts.clock.monotonic()), Rounds::new(&self.parts.metadata.image()));
        *self.progress.lock() = Progress { snapshot_at, rounds, ..Progress::default() };
        let (uploaded, newest) = watch::channel(None);
        let objects = async {
            if let Some(TieringStall { id, reason }) = term.stall {
                warn!(
                    stall_id = id, %reason,
                    "tiered storage is stalled, so uploads and deletions stop; once no other cluster uses the bucket, set \
                     {ADOPT_STALL_ID} to this id to adopt its records, which gives up any other records that this \
                     cluster has written at their offsets; if this cluster is the original and has lost nothing, set \
                     {RESUME_STALL_ID} instead"
                );
                adoption::run(self, id).await;
            } else {
                info!(epoch = term.epoch, "collector of tiered storage started");
                deletions::run(self, term, newest).await;
            }
        };
        tokio::join!(biased; snapshots::run(self, term, &uploaded), objects);
    }

    /// Fails if the term has ended, although [`Self::run`] has not noticed that yet.
    fn check_term(&self, term: Term) -> Result<(), CollectorError> {
        if self.term() == Some(term) {
            return Ok(());
        }
        Err(CollectorError::Other("the controller has stepped down, or a stall has begun or ended".to_owned()))
    }

    /// Shows the outcome of an attempt in the status, and logs the first of consecutive failures.
    fn record_outcome<T>(&self, work: &'static str, outcome: Result<T, CollectorError>) -> Option<T> {
        let mut progress = self.progress.lock();
        if let Err(error) = &outcome {
            if progress.failures.insert(work, error.to_string().chars().take(1000).collect()).is_none() {
                warn!(%error, "cannot {work}; retrying later");
            }
        } else {
            progress.failures.remove(work);
        }
        outcome.ok()
    }

    /// Updates the parts of the status that depend on the current metadata.
    fn refresh_status(&self) {
        let image = self.parts.metadata.image();
        let mut progress = self.progress.lock();
        progress.delete_lag_bytes = progress.rounds.delete_lag_bytes(&image);
        progress.findings.drop_obsolete(&image);
    }
}

#[cfg(test)]
mod tests;
