// SPDX-License-Identifier: Apache-2.0
//! The state that the log's tasks publish, and the way in which a request waits until all acknowledged writes have been
//! replayed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_registry::{Error, ErrorCode, Store};
use tokio::sync::watch;
use tokio::time::timeout;

/// The header of a leader's NOOP records with its URL. Only accounts that may write the topic can set it.
pub(crate) const LEADER_HEADER: &[u8] = b"odradek.leader";
/// The header with the name of the account that pays for a record. Other registries ignore it.
pub(crate) const ACCOUNT_HEADER: &[u8] = b"odradek.account";
/// How long a request waits for the end of the log: for one stalled broker, and then for another broker.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(6);

/// Why the end of the log is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Problem {
    /// The brokers may recover by themselves.
    Unavailable(String),
    /// A person must repair the topic or the registry's account.
    Unusable(String),
}

/// The last lookup of the end.
#[derive(Debug)]
pub(super) struct Probe {
    /// The value of [`Log::requests`] before the lookup began.
    pub(super) request: u64,
    /// 0 before the topic is created.
    pub(super) end: Result<Offset, Problem>,
}

pub(crate) struct Log {
    pub(crate) partition: TopicPartition,
    /// Its next offset never decreases.
    pub(crate) store: watch::Sender<Store>,
    /// The newest [`LEADER_HEADER`].
    pub(crate) announced_leader: watch::Sender<Option<Arc<str>>>,
    /// The id that the topic had when this instance first saw it.
    pub(crate) topic_id: OnceLock<u128>,
    pub(crate) cluster_id: OnceLock<String>,
    /// Counts the calls of [`Self::catch_up`]. One lookup serves all calls before it.
    pub(super) requests: watch::Sender<u64>,
    pub(super) probe: watch::Sender<Probe>,
    /// Why the topic no longer matches the store. This lasts until a restart.
    pub(super) loss: OnceLock<String>,
    /// The id of the cluster from which a mirror copies the topic. Each lookup of the end checks it again while it is set.
    pub(super) mirror_source: watch::Sender<Option<String>>,
    /// Makes the next lookup of the end read the topic's settings.
    pub(super) are_settings_stale: AtomicBool,
    is_loaded: AtomicBool,
}

impl Log {
    pub(super) fn new(topic: TopicName) -> Self {
        Self {
            partition: TopicPartition { topic, partition: 0 },
            store: watch::Sender::default(),
            announced_leader: watch::Sender::default(),
            topic_id: OnceLock::new(),
            cluster_id: OnceLock::new(),
            requests: watch::Sender::default(),
            probe: watch::Sender::new(Probe { request: 0, end: Ok(0) }),
            loss: OnceLock::new(),
            mirror_source: watch::Sender::default(),
            are_settings_stale: AtomicBool::new(false),
            is_loaded: AtomicBool::new(false),
        }
    }

    /// The records that were replayed so far.
    pub(crate) fn snapshot(&self) -> Store {
        self.store.borrow().clone()
    }

    /// A store with each write that any instance has acknowledged before this call.
    pub(crate) async fn catch_up(&self) -> Result<Store, Error> {
        self.requests.send_modify(|requests| *requests += 1);
        let request = *self.requests.borrow();
        let (mut probes, mut stores) = (self.probe.subscribe(), self.store.subscribe());
        let caught_up = timeout(CATCH_UP_TIMEOUT, async {
            let is_final =
                |probe: &Probe| probe.request >= request && !matches!(probe.end, Err(Problem::Unavailable(_)));
            let end = probes.wait_for(is_final).await.ok()?.end.clone().ok()?;
            Some(stores.wait_for(|store| store.next_offset() >= end).await.ok()?.clone())
        });
        let Ok(Some(store)) = caught_up.await else {
            let late = || format!("The registry has not reached the end of topic {} yet.", self.partition.topic);
            return Err(self.problem().unwrap_or_else(|| Error::new(ErrorCode::Timeout, late())));
        };
        self.is_loaded.store(true, Ordering::Release);
        Ok(store)
    }

    /// Whether the store has reached the end of the log at least once.
    pub(crate) fn is_loaded(&self) -> bool {
        self.is_loaded.load(Ordering::Acquire)
    }

    /// Why the last lookup of the end has failed.
    pub(crate) fn problem(&self) -> Option<Error> {
        let (Problem::Unavailable(reason) | Problem::Unusable(reason)) = self.probe.borrow().end.clone().err()?;
        Some(Error::new(ErrorCode::Store, format!("The registry cannot use topic {}: {reason}", self.partition.topic)))
    }

    /// Fails while the topic is mirrored, since only the source's registry may assign ids.
    pub(crate) fn check_writable(&self) -> Result<(), Error> {
        let Some(source) = self.mirror_source.borrow().clone() else { return Ok(()) };
        let message = format!(
            "The registry is read-only, because a mirror copies topic {} from cluster {source}. Make the change in the \
             registry of that cluster, or find the mirror with `odradek mirror list` and end it with `odradek mirror \
             promote` or `odradek mirror failover`.",
            self.partition.topic
        );
        Err(Error::new(ErrorCode::NotPermitted, message))
    }

    /// Reports that the brokers have rejected a write as they do for a mirrored topic.
    pub(crate) fn mark_settings_stale(&self) {
        self.are_settings_stale.store(true, Ordering::Relaxed);
    }

    /// Whether a person must act before the registry can write again.
    pub(crate) fn is_unusable(&self) -> bool {
        matches!(self.probe.borrow().end, Err(Problem::Unusable(_)))
    }

    /// The offsets between the store and the last known end.
    pub(crate) fn lag(&self) -> i64 {
        let end = self.probe.borrow().end.clone().unwrap_or(0);
        (end - self.store.borrow().next_offset()).max(0)
    }
}
