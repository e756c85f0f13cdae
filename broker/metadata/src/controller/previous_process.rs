// SPDX-License-Identifier: Apache-2.0
//! What the controller knows about the previous process of a restarted broker (replication.md, "Loss of power").
//!
//! This covers whether the process left complete logs behind, and what the broker's metadata log proves about the last
//! known ISR.

use odradek_model::LogPosition;

use super::partition_change::has_missed_an_earlier_leader;
use crate::{BrokerImage, LastKnownReplica, PartitionImage};

/// What the controller knows about the logs of a broker that registers again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LogsAfterRestart {
    /// All records are there: the clean-shutdown marker names the previous registration.
    Complete,
    /// All records are there, unless the data directory is a snapshot from the previous run, which looks the same. Either the
    /// kernel's boot id is unchanged, and a killed process loses nothing that it has written; or the broker stopped cleanly, and
    /// the starts since then were interrupted before they opened a log.
    Unconfirmed,
    /// The data folder is the same, but records that were not fsynced may be lost. Topics that fsync each record
    /// (`flush.messages=1`) are complete.
    MaybeIncomplete,
    /// The data directory was restored from a copy that is older than the broker's last run.
    OlderCopy,
    /// The data folder is another one, or the broker was not registered before.
    Lost,
}

/// The process of a broker that ended without proof of a clean stop.
#[derive(Debug)]
pub(super) struct PreviousProcess<'a> {
    /// Its registration.
    pub(super) before: &'a BrokerImage,
    /// It has applied no metadata above this position.
    pub(super) applied: LogPosition,
}

impl PreviousProcess<'_> {
    /// Returns the last known ISR without the replicas that may lack committed records; `None` if nothing changes.
    ///
    /// When several brokers lose power, the controller notices one after another, and the remaining ones still count as
    /// the ISR, with a leader. That they have committed records is possible only if one of them has applied the
    /// metadata by which the others left.
    pub(super) fn correct_last_known_isr(&self, partition: &PartitionImage) -> Option<Vec<LastKnownReplica>> {
        let members = &partition.last_known_isr;
        let earlier = match members.iter().position(|member| member.broker == self.before.id) {
            // It had left before this process was registered.
            Some(index) if members[index].left_at.end <= self.before.registered_at => return None,
            Some(index) => index,
            None if partition.isr.contains(&self.before.id) => members.len(),
            None => return None,
        };
        let is_outdated = |member: &LastKnownReplica| member.left_at <= self.applied;
        let has_led = !has_missed_an_earlier_leader(&members[..earlier], Some(self.applied));
        let correct = |(index, member): (usize, &LastKnownReplica)| match is_outdated(member) && index < earlier {
            false => {
                Some(LastKnownReplica { was_leader: member.was_leader && (index != earlier || has_led), ..*member })
            }
            // Nothing was committed without a member of the ELR, but there was a later leader.
            true if partition.elr.contains(&member.broker) => Some(LastKnownReplica { was_leader: false, ..*member }),
            true => None,
        };
        let corrected: Vec<LastKnownReplica> = members.iter().enumerate().filter_map(correct).collect();
        (corrected != *members).then_some(corrected)
    }
}
