// SPDX-License-Identifier: Apache-2.0
//! Checks the conclusions that a leader draws from its followers' fetches.
//!
//! Only fetches in the leader's own epoch count (KIP-320), and a follower joins the ISR with the broker epoch that its
//! fetch carried (KIP-903).
//!
//! A wrong conclusion loses records only if further faults follow at just the right moment, which happens in one of
//! thousands of histories. The checker therefore reports the wrong conclusion itself, without waiting for a loss.

use std::collections::BTreeMap;

use odradek_model::{BrokerId, TopicIdPartition};
use odradek_partition::FollowerFetch;

use super::{Violation, name};
use crate::cluster::process::AcceptedFetch;

#[derive(Debug, Default)]
pub(super) struct Fetches {
    /// Of the accepted fetches the one that was sent last, by partition, leader and follower. They may arrive in any order.
    last: BTreeMap<(TopicIdPartition, BrokerId, BrokerId), FollowerFetch>,
}

impl Fetches {
    pub(super) fn check(&mut self, broker: usize, accepted: &AcceptedFetch) -> Result<(), Violation> {
        let AcceptedFetch { key, fetch, leader_epoch, committed, proposed } = accepted;
        let leader = BrokerId(broker as i32);
        let violation =
            |what: String| Err(Violation(format!("{}: in epoch {leader_epoch}, leader {broker} {what}", name(*key))));
        if fetch.leader_epoch != *leader_epoch {
            return violation(format!("accepts {fetch:?}"));
        }
        let last = self.last.entry((*key, leader, fetch.replica)).or_insert(*fetch);
        *last = std::cmp::max_by_key(*last, *fetch, |sent| (sent.leader_epoch, sent.broker_epoch, sent.fetch_offset));
        let last_of =
            |follower| self.last.get(&(*key, leader, follower)).filter(|last| last.leader_epoch == *leader_epoch);
        if let Some((high_watermark, in_sync)) = committed {
            let lacks_records = |follower| last_of(follower).is_none_or(|last| last.fetch_offset < *high_watermark);
            if let Some(follower) = in_sync.iter().find(|member| **member != leader && lacks_records(**member)) {
                return violation(format!("commits up to {high_watermark}, which {follower} has not fetched"));
            }
        }
        let members = proposed.iter().flat_map(|change| &change.in_sync);
        for member in members.filter(|member| member.broker != leader) {
            let last = last_of(member.broker);
            if member.broker_epoch != last.map(|last| last.broker_epoch) {
                return violation(format!("proposes {member:?}, whose last fetch was {last:?}"));
            }
        }
        Ok(())
    }
}
