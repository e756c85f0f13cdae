// SPDX-License-Identifier: Apache-2.0
//! Determines which replicas must confirm a leader's leadership before a read that has to return everything that was
//! acknowledged.
//!
//! This *read barrier* proves that no later leader can have committed records. Kafka has no equivalent. This module
//! must not send the requests itself.
//!
//! A replica confirms if its own leader epoch is not higher than the one in the request. A replica's leader epoch never
//! decreases, so a confirmation shows that it had neither been the leader nor acknowledged records in a later epoch
//! when the request was sent. The read may proceed if either of these conditions holds:
//! - All other members of the maximal ISR confirm, and the ISR has at least its minimum size, so that there are no
//!   eligible leader replicas outside it. A clean election would choose the next leader from these members.
//! - Fewer than `min.insync.replicas` replicas, not counting this leader, have failed to confirm. They are too few to
//!   have raised a high watermark on their own. This condition can be met even while the controller and the API server
//!   are unavailable and a member of the ISR is dead. It assumes that neither the set of replicas nor the minimum has
//!   changed without this leader's knowledge.

use odradek_model::{BrokerId, LeaderEpoch};

use super::{Partition, PlantedBug};
use crate::error::LeadershipError;

/// The replicas that have to confirm a leadership.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadQuorum {
    /// All other replicas. Each can be asked.
    pub followers: Vec<BrokerId>,
    /// The other members of the maximal ISR, if their confirmations suffice.
    pub in_sync: Option<Vec<BrokerId>>,
    /// Confirmations that suffice from any of the followers.
    pub count: usize,
}

impl ReadQuorum {
    /// Whether the confirmations suffice. `confirms` tells whether a broker has confirmed after the read began.
    pub fn is_met(&self, confirms: impl Fn(BrokerId) -> bool) -> bool {
        let count = self.followers.iter().filter(|broker| confirms(**broker)).count();
        count >= self.count
            || self.in_sync.as_ref().is_some_and(|in_sync| in_sync.iter().all(|broker| confirms(*broker)))
    }
}

impl Partition {
    /// The read quorum of this leader. To be called again when responses arrive, since the ISR may have changed.
    ///
    /// # Errors
    /// Fails if this replica is closed, does not lead, or is not in the requested leader epoch.
    pub fn read_quorum(&self, requested_epoch: Option<LeaderEpoch>) -> Result<ReadQuorum, LeadershipError> {
        let leader = self.leader(requested_epoch)?;
        let minimum = self.settings.min_insync_replicas;
        let followers: Vec<BrokerId> = leader.followers.keys().copied().collect();
        let in_sync = || followers.iter().copied().filter(|id| leader.is_in_maximal_isr(*id, self.planted)).collect();
        let in_sync = leader.has_enough_in_sync(minimum).then(in_sync);
        let mut count = leader.leadership.replicas.len().saturating_sub(leader.min_in_sync(minimum));
        if self.planted.has(PlantedBug::ReadQuorumOfOne) {
            count = count.min(1);
        }
        Ok(ReadQuorum { followers, in_sync, count })
    }
}
