// SPDX-License-Identifier: Apache-2.0
//! What all tasks of all mirrors on one broker share.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::MirrorImage;
use odradek_mirroring::{Planted, Problem, Reason};
use odradek_model::{BrokerId, ClusterId, MirrorId, MonotonicTime};
use odradek_peers::Peers;
use odradek_peers::controller::ControllerHandle;
use odradek_platform::clock::{Clock, Random};
use odradek_platform::failure::FatalFailure;
use odradek_platform::threads::on_blocking_thread;
use odradek_replication_tasks::Replicas;
use odradek_security::source_credentials::{CredentialKey, SourceCredentials};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::ports::{MirroredGroups, MirroredLogs, SourceNetwork};
use crate::source::Source;

/// The intervals of a mirror. Only the simulation changes them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MirrorTimings {
    /// Between two listings of the source's topics. A source with many partitions is listed up to three times as rarely.
    pub discovery: Duration,
    /// Between two copies of the topics' settings.
    pub settings: Duration,
    /// Between two copies of the groups' offsets.
    pub groups: Duration,
    /// Between two copies of the start offsets of share groups, each of which is a reset, and of unchanged offsets.
    pub share_groups: Duration,
    /// How long records stay after the source has deleted them, since the copied groups may still need them.
    pub deletion_delay: Duration,
    /// How long a topic or a group that the source no longer lists holds back the sync point or a promotion.
    pub unlisted: Duration,
    /// How long a topic has to be unchanged before its promotion ends.
    pub quiet: Duration,
    /// Between two sync points that the metadata stores.
    pub store_sync_point: Duration,
}

impl Default for MirrorTimings {
    fn default() -> Self {
        Self {
            discovery: Duration::from_secs(5),
            settings: Duration::from_mins(5),
            groups: Duration::from_secs(5),
            share_groups: Duration::from_mins(1),
            deletion_delay: Duration::from_mins(5),
            unlisted: Duration::from_mins(5),
            quiet: Duration::from_secs(10),
            store_sync_point: Duration::from_mins(10),
        }
    }
}

/// What a broker needs from its process to run mirrors.
#[derive(Clone)]
pub struct MirrorOptions {
    pub network: Arc<dyn SourceNetwork>,
    /// Returns the key that encrypts the credentials in the metadata, or why there is none. It may block.
    pub key: Arc<dyn Fn() -> Result<CredentialKey, String> + Send + Sync>,
    pub timings: MirrorTimings,
}

impl fmt::Debug for MirrorOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MirrorOptions").field("timings", &self.timings).finish_non_exhaustive()
    }
}

/// The parts of [`Mirrors`](crate::Mirrors).
#[derive(Debug)]
pub struct MirrorParts {
    pub options: MirrorOptions,
    pub broker_id: BrokerId,
    pub cluster_id: ClusterId,
    pub replicas: Arc<Replicas>,
    pub logs: Arc<dyn MirroredLogs>,
    pub groups: Arc<dyn MirroredGroups>,
    pub peers: Arc<Peers>,
    pub controller: ControllerHandle,
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn Random>,
    pub failure: Arc<FatalFailure>,
    pub runtime: Handle,
}

/// What one broker has done for one mirror since its start.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MirrorCounters {
    /// The mirror's name.
    pub name: String,
    /// The size of the appended batches.
    pub copied_bytes: u64,
    /// The offsets that the source had deleted before they were copied, including those below its log start at the first fetch.
    pub skipped_offsets: u64,
}

#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) parts: MirrorParts,
    /// One entry for each existing mirror.
    pub(crate) counters: Mutex<BTreeMap<MirrorId, MirrorCounters>>,
    pub(crate) planted: Planted,
}

impl Context {
    pub(crate) fn now(&self) -> MonotonicTime {
        self.parts.clock.monotonic()
    }

    pub(crate) fn timings(&self) -> MirrorTimings {
        self.parts.options.timings
    }

    pub(crate) async fn key(&self) -> Result<CredentialKey, String> {
        let key = Arc::clone(&self.parts.options.key);
        on_blocking_thread(move || key()).await
    }

    /// The source of a mirror, with its decrypted credentials.
    pub(crate) async fn source_of(&self, mirror: &MirrorImage) -> Result<Source, Problem> {
        let credentials = if mirror.credentials.is_empty() {
            SourceCredentials::default()
        } else {
            let key = self.key().await.map_err(|reason| Problem::new(Reason::Blocked, reason))?;
            key.open(&mirror.credentials, &mirror.spec.source).ok_or_else(|| {
                let cause = "the stored credentials cannot be decrypted, because the cluster's secret has changed";
                let name = &mirror.name;
                Problem::new(
                    Reason::CredentialsNeeded,
                    format!("{cause}; give them again with `odradek mirror alter {name}`"),
                )
            })?
        };
        Ok(Source::new(Arc::clone(&self.parts.options.network), mirror.spec.source.clone(), credentials))
    }
}

pub(crate) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
