// SPDX-License-Identifier: Apache-2.0
//! Checks the conclusions that a leader draws from its followers' fetches.
//!
//! Only fetches in the leader's own epoch count (KIP-320), and a follower joins the ISR with the broker epoch that its
//! fetch carried (KIP-903).
//!
//! A wrong conclusion loses records only if further faults follow at just the right moment, which happens in one of
//! thousands of histories. The checker therefore reports the wrong conclusion itself, without waiting for a loss.
//!
//! A follower that has fetched at the log end stays in the ISR for `replica.lag.time.max.ms`. That holds even if the
//! leader did not read the partition for that request, because it was idle in the follower's fetch session.

use std::collections::BTreeMap;

use odradek_model::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, TopicIdPartition};
use odradek_partition::FollowerFetch;

use super::{Violation, ViolationKind, name};
use crate::cluster::observation::AcceptedFetch;

#[derive(Debug, Default)]
pub(super) struct Fetches {
    /// Of the accepted fetches the one that was sent last, by partition, leader and follower. They may arrive in any order.
    last: BTreeMap<(TopicIdPartition, BrokerId, BrokerId), FollowerFetch>,
    /// The leader epoch and broker epoch of the last fetch at the log end, and until when it keeps the follower in the ISR.
    caught_up: BTreeMap<(TopicIdPartition, BrokerId, BrokerId), (LeaderEpoch, BrokerEpoch, u64)>,
    /// The epochs in which a leader last decided to remove a follower.
    removed: BTreeMap<(TopicIdPartition, BrokerId, BrokerId), (LeaderEpoch, PartitionEpoch)>,
}

impl Fetches {
    pub(super) fn check(&mut self, broker: usize, accepted: &AcceptedFetch) -> Result<(), Violation> {
        let AcceptedFetch { key, fetch, leader_epoch, committed, proposed } = accepted;
        let leader = BrokerId(broker as i32);
        let violation = |kind, what: String| {
            Err(Violation::new(kind, format!("{}: in epoch {leader_epoch}, leader {broker} {what}", name(*key))))
        };
        if fetch.leader_epoch != *leader_epoch {
            return violation(ViolationKind::StaleFetchAccepted, format!("accepts {fetch:?}"));
        }
        let last = self.last.entry((*key, leader, fetch.replica)).or_insert(*fetch);
        *last = std::cmp::max_by_key(*last, *fetch, |sent| (sent.leader_epoch, sent.broker_epoch, sent.fetch_offset));
        let last_of =
            |follower| self.last.get(&(*key, leader, follower)).filter(|last| last.leader_epoch == *leader_epoch);
        if let Some((high_watermark, in_sync)) = committed {
            let lacks_records = |follower| last_of(follower).is_none_or(|last| last.fetch_offset < *high_watermark);
            if let Some(follower) = in_sync.iter().find(|member| **member != leader && lacks_records(**member)) {
                return violation(
                    ViolationKind::UnfetchedRecordsCommitted,
                    format!("commits up to {high_watermark}, which {follower} has not fetched"),
                );
            }
        }
        let members = proposed.iter().flat_map(|change| &change.in_sync);
        for member in members.filter(|member| member.broker != leader) {
            let last = last_of(member.broker);
            if member.broker_epoch != last.map(|last| last.broker_epoch) {
                return violation(
                    ViolationKind::WrongBrokerEpochProposed,
                    format!("proposes {member:?}, whose last fetch was {last:?}"),
                );
            }
        }
        Ok(())
    }

    pub(super) fn note_caught_up(&mut self, broker: usize, key: TopicIdPartition, fetch: &FollowerFetch, until: u64) {
        let pair = (key, BrokerId(broker as i32), fetch.replica);
        self.caught_up.insert(pair, (fetch.leader_epoch, fetch.broker_epoch, until));
    }

    pub(super) fn check_shrink(
        &mut self,
        broker: usize,
        key: TopicIdPartition,
        epochs: (LeaderEpoch, PartitionEpoch),
        leaving: &[BrokerId],
        at: u64,
    ) -> Result<(), Violation> {
        for follower in leaving {
            let pair = (key, BrokerId(broker as i32), *follower);
            // A leader repeats a proposal whose outcome is unknown, even if the follower has caught up since.
            let is_repeated = self.removed.insert(pair, epochs) == Some(epochs);
            let Some(&(leader_epoch, broker_epoch, until)) = self.caught_up.get(&pair) else { continue };
            // The fetch of a follower's earlier process no longer counts once a later process has fetched.
            let has_restarted = self.last.get(&pair).is_some_and(|last| last.broker_epoch > broker_epoch);
            if leader_epoch == epochs.0 && at <= until && !is_repeated && !has_restarted {
                return Err(Violation::new(
                    ViolationKind::CaughtUpFollowerRemoved,
                    format!(
                        "{}: leader {broker} removes {follower} from the ISR at {at}, although it is caught up until {until}",
                        name(key)
                    ),
                ));
            }
        }
        Ok(())
    }
}
