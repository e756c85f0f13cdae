// SPDX-License-Identifier: Apache-2.0
//! Checks the timeouts of the hand-overs that are in progress on this broker. Their other steps follow from fetches and from
//! the metadata, and need no timer.
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use odradek_model::TopicIdPartition;
use odradek_partition::Partition;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Replication, TaskContext};
use crate::replica::Replica;

/// A tenth of the shortest timeout.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The leaders that have begun a hand-over; at most one entry for each partition.
#[derive(Debug, Default)]
pub(super) struct HandOvers {
    leaders: Mutex<BTreeMap<TopicIdPartition, Weak<Replica>>>,
    added: Notify,
}

impl HandOvers {
    pub(super) fn add(&self, replica: &Arc<Replica>) {
        self.leaders.lock().insert(replica.key(), Arc::downgrade(replica));
        self.added.notify_one();
    }

    fn check(&self) {
        let leaders = std::mem::take(&mut *self.leaders.lock());
        for replica in leaders.values().filter_map(Weak::upgrade) {
            if replica.inspect(Partition::is_handing_over) {
                replica.tick();
                self.add(&replica);
            }
        }
    }
}

pub(super) async fn run(replication: Arc<Replication>, context: TaskContext) {
    let checks = async {
        loop {
            replication.hand_overs.added.notified().await;
            tokio::time::sleep(CHECK_INTERVAL).await;
            replication.hand_overs.check();
        }
    };
    context.stopping.run_until_cancelled(checks).await;
}
