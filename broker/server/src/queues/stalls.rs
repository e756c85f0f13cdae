// SPDX-License-Identifier: Apache-2.0
//! Holds jobs back after this broker has stalled, until other replicas confirm that it still leads their partition.
//!
//! A new leader may have finished the jobs during the stall, and the broker can read the requests of workers before the
//! metadata that tells it so. The read barrier counts only responses to new requests, and needs no controller.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use odradek_model::{LeaderEpoch, Planted, TopicIdPartition};
use odradek_replication::LeadershipCheck;
use odradek_replication_tasks::{Replica, Replicas};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::planted::PlantedBug;

/// How often the broker notes that it runs.
const TICK: Duration = Duration::from_millis(250);
/// Three ticks. After a longer silence, the other brokers may have had this one fenced.
const STALL_MS: i64 = 750;
/// The longest hold: time for two read barriers, or to reconnect to the controller and apply its metadata.
const MAX_HOLD_MS: i64 = 5_000;

/// Notices stalls of this broker. All times are monotonic.
#[derive(Debug)]
pub(crate) struct Stalls {
    replicas: Arc<Replicas>,
    /// No jobs are held before this time. It passes by itself, so a request that runs before the tick notices a stall too.
    trusted_until: AtomicI64,
    state: Mutex<State>,
    planted: Planted<PlantedBug>,
}

#[derive(Debug, Default)]
struct State {
    last_run: Option<i64>,
    held_until: Option<i64>,
    /// One entry for each leadership whose jobs were requested during the current hold.
    checks: BTreeMap<(TopicIdPartition, LeaderEpoch), Check>,
}

#[derive(Debug)]
enum Check {
    Asked(oneshot::Receiver<LeadershipCheck>),
    Confirmed,
}

impl Stalls {
    pub(super) fn new(replicas: Arc<Replicas>) -> Self {
        Self { replicas, trusted_until: AtomicI64::new(i64::MIN), state: Mutex::default(), planted: Planted::default() }
    }

    /// Ticks until it is dropped.
    pub(super) async fn run(self: Arc<Self>) {
        loop {
            drop(self.note_running());
            tokio::time::sleep(TICK).await;
        }
    }

    /// Begins or ends a hold if that is due.
    fn note_running(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        let now = self.replicas.clock.monotonic().0;
        let gap = state.last_run.replace(now).map_or(0, |last| now - last);
        if gap >= STALL_MS {
            // If each short stall renewed the whole hold, a series of them would starve partitions with dead followers.
            let extended = state.held_until.map(|until| until.max(now + gap.min(MAX_HOLD_MS)));
            state.held_until = Some(extended.unwrap_or(now + MAX_HOLD_MS));
            state.checks.clear();
        } else if state.held_until.is_none_or(|until| now >= until) {
            state.held_until = None;
            state.checks.clear();
            self.trusted_until.store(now + STALL_MS, Ordering::Relaxed);
        }
        state
    }

    /// Whether the leader may hand out jobs now. If not, the caller asks again after a pause.
    pub(crate) fn may_deliver(&self, replica: &Arc<Replica>, leader_epoch: LeaderEpoch) -> bool {
        if self.trusted_until.load(Ordering::Relaxed) > self.replicas.clock.monotonic().0 {
            return true;
        }
        let (mut state, key) = (self.note_running(), (replica.key(), leader_epoch));
        if state.held_until.is_none() || self.planted.has(PlantedBug::StallIgnored) {
            return true;
        }
        match state.checks.get_mut(&key) {
            Some(Check::Confirmed) => return true,
            Some(Check::Asked(outcome)) => match outcome.try_recv() {
                Ok(LeadershipCheck::Confirmed) => {
                    state.checks.insert(key, Check::Confirmed);
                    return true;
                }
                Err(TryRecvError::Empty) => return false,
                Ok(LeadershipCheck::Unconfirmed) | Err(TryRecvError::Closed) => {}
            },
            None => {}
        }
        let Ok(quorum) = replica.read_quorum(leader_epoch) else { return false };
        let is_only_candidate = quorum.followers.is_empty() || quorum.in_sync.as_ref().is_some_and(Vec::is_empty);
        if !is_only_candidate {
            // Even a successor that cannot commit records can deliver jobs.
            state.checks.insert(key, Check::Asked(replica.ask_followers(leader_epoch)));
        }
        is_only_candidate
    }
}
