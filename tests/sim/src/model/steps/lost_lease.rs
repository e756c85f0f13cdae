// SPDX-License-Identifier: Apache-2.0
//! A lost Lease: missing, replaced or restored from a backup (docs/protocol/coordination.md, "Lease recovery").

use super::super::state::{Broker, Lease, Needs, Role, State, Voters};
use super::super::{MAX_BROKERS, PlantedBug};
use super::Steps;

impl Steps<'_> {
    /// Whether the Lease is missing, or contradicts what this broker knows of it.
    pub(super) fn is_lease_lost(&self, broker: &Broker) -> bool {
        let Some(lease) = self.state.lease else { return true };
        let is_older_than = |seen: Lease| {
            let counts_as_newer = lease.epoch > seen.epoch && self.has(PlantedBug::RaisedEpochIsNewer);
            lease.epoch < seen.epoch || (lease.order() < seen.order() && !counts_as_newer)
        };
        lease.epoch < broker.promised.0 || broker.seen.is_some_and(is_older_than)
    }

    /// The Lease is deleted or restored from a backup, while every broker knows its voters and no change of them is
    /// pending. Other software may take the restored Lease at once, and raises its epoch.
    pub(super) fn lose_lease(&mut self) {
        let Some(lease) = self.state.lease else { return };
        if self.bounds.lease_losses == 0 {
            return;
        }
        if self.state.backup.is_none() {
            self.step(|next| next.backup = Some(lease));
        }
        let brokers = (0..self.bounds.brokers).filter(|broker| self.is_alive(*broker));
        let known = brokers
            .map(|broker| self.state.brokers[broker])
            .all(|broker| broker.pending.is_none() && broker.seen.is_some_and(|seen| seen.voters == lease.voters));
        if self.state.lease_losses >= self.bounds.lease_losses || !known {
            return;
        }
        self.step(|next| {
            next.lease = None;
            next.lease_losses += 1;
        });
        let Some(backup) = self.state.backup.filter(|backup| *backup != lease && backup.voters != 0) else { return };
        for restored in [backup, Lease { epoch: lease.epoch + 1, holder: None, ..backup }] {
            self.step(|next| {
                next.lease = Some(restored);
                next.requests = [None; 2]; // they ended with the API server
                next.lease_losses += 1;
            });
        }
    }

    /// A controller repairs the Lease with a higher epoch and its voters, or does so without learning that its write
    /// succeeded. Its epoch record must be committed: after a repair there may be two controllers, and one has
    /// committed none.
    pub(super) fn repair(&mut self, broker: usize, epoch: u8, commit_end: usize) {
        if commit_end == 0 && !self.has(PlantedBug::RepairBeforeCommit) {
            return;
        }
        let me = self.state.brokers[broker];
        let epoch = epoch.max(self.state.lease.map_or(0, |lease| lease.epoch)) + 1;
        if epoch > self.bounds.max_epoch || self.state.writes >= self.bounds.writes || !self.is_lease_lost(&me) {
            return;
        }
        let Some(seen) = me.seen else { return };
        let needs = if self.has(PlantedBug::RepairWithPromiseQuorum) { Needs::PromiseQuorum } else { Needs::Majority };
        self.step(|next| {
            next.overwrite_lease(broker, epoch, seen.voters);
            next.brokers[broker].seen = me.seen;
            next.brokers[broker].pending = me.pending;
        });
        self.step(|next| {
            next.overwrite_lease(broker, epoch, seen.voters);
            let lease = next.lease.expect("it was put back");
            next.become_candidate(broker, lease, needs);
        });
    }

    /// Without a controller the broker asks all members of all voter sets that it and they know.
    pub(super) fn recover(&mut self, broker: usize) {
        let me = self.state.brokers[broker];
        let Some(seen) = me.seen else { return };
        // A broker that learns of a higher epoch than the Lease's knows that the Lease is lost.
        let promised = (0..MAX_BROKERS).filter(|other| self.is_alive(*other));
        let highest_promised = promised.map(|other| self.state.brokers[other].promised.0).max().unwrap_or(0);
        let is_lost_to_broker = self.is_lease_lost(&me);
        let is_lost_to_others = highest_promised > self.state.lease.map_or(0, |lease| lease.epoch);
        if self.bounds.lease_losses == 0 || !(is_lost_to_broker || is_lost_to_others) {
            return;
        }
        if self.has(PlantedBug::LostLeaseIsBootstrap)
            && self.state.lease.is_none()
            && me.promised.0 < self.bounds.max_epoch
        {
            let (bit, epoch) = (self.state.bit(broker), me.promised.0 + 1);
            self.step(|next| {
                next.overwrite_lease(broker, epoch, bit);
                let lease = next.lease.expect("it was put back");
                next.become_candidate(broker, lease, Needs::PromiseQuorum);
            });
            return;
        }
        let answer = |folder: usize| {
            let broker = self.state.broker_of(folder).filter(|broker| self.is_alive(*broker))?;
            Some(self.state.brokers[broker])
        };
        let mut members = seen.voters | me.pending.map_or(0, |(_, voters)| voters);
        let mut newest = seen;
        let mut best = me.log;
        let mut epoch = me.promised.0.max(seen.epoch).max(self.state.lease.map_or(0, |lease| lease.epoch));
        loop {
            let before = members;
            for folder in (0..2 * MAX_BROKERS).filter(|folder| before & (1 << folder) != 0) {
                let Some(theirs) = answer(folder) else {
                    if self.has(PlantedBug::RecoveryWithoutAll) {
                        members &= !(1 << folder);
                        continue;
                    }
                    return; // it waits for this member
                };
                if matches!(theirs.role, Role::Controller { .. }) {
                    return; // that controller repairs the Lease
                }
                epoch = epoch.max(theirs.promised.0);
                best = if theirs.log.position() > best.position() { theirs.log } else { best };
                if let Some(theirs_seen) = theirs.seen.filter(|theirs| theirs.order() >= seen.order()) {
                    members |= theirs_seen.voters | theirs.pending.map_or(0, |(_, voters)| voters);
                    newest = if theirs_seen.order() > newest.order() { theirs_seen } else { newest };
                }
            }
            if members == before || self.has(PlantedBug::RecoveryWithoutAll) {
                break;
            }
        }
        let bit = self.state.bit(broker);
        epoch = if is_lost_to_broker { epoch } else { epoch.max(highest_promised) } + 1;
        if newest.voters & bit == 0 || epoch > self.bounds.max_epoch {
            return;
        }
        if self.has(PlantedBug::RecoveryWithoutAll) {
            members = bit;
        }
        let counts_responses_as_promises = self.has(PlantedBug::RecoveryWithoutPromises);
        self.step(|next| {
            let me = &mut next.brokers[broker];
            me.promised = (epoch, broker as u8);
            let needs = Needs::All(members | bit);
            // Status responses are no promises: the logs may grow after them.
            let (promised, best) = if counts_responses_as_promises { (members | bit, best) } else { (bit, me.log) };
            me.role = Role::Candidate { epoch, voters: newest.voters, needs, promised, best };
        });
    }
}

impl State {
    /// Creates the Lease, or overwrites whatever it contains.
    pub(super) fn overwrite_lease(&mut self, broker: usize, epoch: u8, voters: Voters) {
        let (uid, sequence) = if let Some(lease) = self.lease {
            (lease.uid, lease.sequence + 1)
        } else {
            self.uids += 1;
            (self.uids - 1, 0)
        };
        let lease = Lease { uid, epoch, written_epoch: epoch, sequence, holder: Some(broker as u8), voters };
        self.lease = Some(lease);
        self.writes += 1;
        self.brokers[broker].seen = Some(lease);
        self.brokers[broker].pending = None;
    }
}
