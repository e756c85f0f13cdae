// SPDX-License-Identifier: Apache-2.0
//! Keeps the records that a cut needs on this broker's leaders, until they are uploaded (docs/protocol/backup.md, "Taking a cut").
//!
//! Compaction must not remove a value for a successor that the cut lacks, and a trim must not delete records that a consumer in the
//! cut has yet to read. Neither waits for the store without a bound. So a hold may end early, which the bucket manager then notices:
//! from the answer to its release, or from the log start.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_model::{LeaderEpoch, Offset, Planted, TopicIdPartition};
use odradek_platform::simulation;
use odradek_platform::threads::on_blocking_thread;
use odradek_replication_tasks::{Replica, Replicas};
use odradek_tiering::PlantedBug;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The longest wait of a trim. Clients give a request up after 30 seconds.
const MAX_TRIM_WAIT: Duration = Duration::from_secs(20);
/// The holds of a cut end after this time, so that an outage of the store does not let compacted logs grow without a bound.
const MAX_HOLD: Duration = Duration::from_mins(30);

/// The longest wait of a trim, as a type that a simulation can shorten.
#[derive(Debug)]
pub struct TrimWait(pub Duration);

#[derive(Debug)]
struct Hold {
    leader_epoch: LeaderEpoch,
    /// The offset up to which the log may be compacted; `None` until the cut's end is noted.
    compaction_limit: Option<Offset>,
    /// A released hold keeps its entry, so that the release can be repeated.
    is_released: bool,
}

/// The holds for the latest cut, with at most one entry for each replica.
#[derive(Debug, Default)]
struct Latest {
    cut_id: i64,
    partitions: BTreeMap<TopicIdPartition, Hold>,
}

/// The holds of one broker.
#[derive(Debug)]
pub(crate) struct Holds {
    replicas: Arc<Replicas>,
    latest: Mutex<Latest>,
    /// The id of the latest cut. It is also sent after each release.
    changes: watch::Sender<i64>,
    planted: Planted<PlantedBug>,
}

impl Holds {
    pub(crate) fn new(replicas: Arc<Replicas>) -> Self {
        Self { replicas, latest: Mutex::default(), changes: watch::Sender::new(0), planted: Planted::default() }
    }

    /// Whether the leader of this epoch holds its records for the cut.
    pub(crate) fn contains(&self, cut_id: i64, key: TopicIdPartition, leader_epoch: LeaderEpoch) -> bool {
        let latest = self.latest.lock();
        latest.cut_id == cut_id && latest.partitions.get(&key).is_some_and(|hold| hold.leader_epoch == leader_epoch)
    }

    /// Lets the trims of a partition wait. The holds for any other cut end. Blocks.
    pub(crate) fn begin(&self, cut_id: i64, key: TopicIdPartition, leader_epoch: LeaderEpoch) {
        let mut latest = self.latest.lock();
        if latest.cut_id != cut_id {
            self.release_all(&mut latest);
            *latest = Latest { cut_id, partitions: BTreeMap::new() };
            self.changes.send_replace(cut_id);
        }
        // A repeated request may arrive late, and must not undo the later steps.
        if latest.partitions.get(&key).is_none_or(|hold| hold.leader_epoch < leader_epoch) {
            latest.partitions.insert(key, Hold { leader_epoch, compaction_limit: None, is_released: false });
        }
    }

    /// Keeps compaction below the last stable offset of the cut. If the request is repeated, the first and lowest limit stays. Blocks.
    pub(crate) fn limit_compaction(&self, cut_id: i64, replica: &Replica, limit: Offset) {
        let mut latest = self.latest.lock();
        let is_latest = latest.cut_id == cut_id;
        if let Some(hold) = latest.partitions.get_mut(&replica.key()).filter(|hold| is_latest && !hold.is_released) {
            let limit = *hold.compaction_limit.get_or_insert(limit);
            if replica.settings().cleanup.compact && !self.planted.has(PlantedBug::CutIgnoresCompaction) {
                replica.limit_compaction(hold.leader_epoch, Some(limit));
            }
        }
    }

    /// Ends the hold of a partition. Returns whether compaction has stayed below the limit. Blocks.
    pub(crate) fn release(&self, cut_id: i64, key: TopicIdPartition) -> bool {
        let mut latest = self.latest.lock();
        let is_latest = latest.cut_id == cut_id;
        let Some(hold) = latest.partitions.get_mut(&key).filter(|_| is_latest) else { return false };
        let compacted_end = self.replicas.replica(key).map(|replica| replica.compacted_end());
        let has_kept_values = compacted_end.zip(hold.compaction_limit).is_some_and(|(end, limit)| end <= limit);
        self.release_one(key, hold);
        has_kept_values || self.planted.has(PlantedBug::CutIgnoresCompaction)
    }

    fn release_one(&self, key: TopicIdPartition, hold: &mut Hold) {
        if !std::mem::replace(&mut hold.is_released, true) {
            if let Some(replica) = self.replicas.replica(key) {
                replica.limit_compaction(hold.leader_epoch, None);
            }
            self.changes.send_modify(|_| {});
        }
    }

    fn release_all(&self, latest: &mut Latest) {
        for (key, hold) in &mut latest.partitions {
            self.release_one(*key, hold);
        }
    }

    /// Waits until no cut needs the records of these partitions, but at most for [`MAX_TRIM_WAIT`].
    pub(crate) async fn wait_before_trim(&self, keys: &[TopicIdPartition]) {
        let mut changes = self.changes.subscribe();
        let is_held = || {
            let latest = self.latest.lock();
            keys.iter().any(|key| latest.partitions.get(key).is_some_and(|hold| !hold.is_released))
        };
        let released = async { while is_held() && changes.changed().await.is_ok() {} };
        if timeout(simulation::adjusted(TrimWait(MAX_TRIM_WAIT)).0, released).await.is_err() {
            // The next trim does not wait again.
            let mut latest = self.latest.lock();
            for key in keys {
                if let Some(hold) = latest.partitions.get_mut(key) {
                    self.release_one(*key, hold);
                }
            }
        }
    }

    /// Ends the holds that the bucket manager has not released in time. Never returns, and needs no timer without a cut.
    pub(crate) async fn expire(self: Arc<Self>) {
        let (mut changes, mut cut_id) = (self.changes.subscribe(), 0);
        loop {
            let ended = cut_id;
            cut_id = *changes.wait_for(|id| *id != ended).await.expect("the holds own the sender");
            let deadline = Instant::now() + MAX_HOLD;
            if tokio::time::timeout_at(deadline, changes.wait_for(|id| *id != cut_id)).await.is_err() {
                let holds = Arc::clone(&self);
                on_blocking_thread(move || {
                    let mut latest = holds.latest.lock();
                    if latest.cut_id == cut_id {
                        holds.release_all(&mut latest);
                    }
                })
                .await;
            }
        }
    }
}
