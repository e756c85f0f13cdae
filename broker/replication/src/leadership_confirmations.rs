// SPDX-License-Identifier: Apache-2.0
//! Tracks the reads that wait until other replicas have confirmed that no later leader can have committed records.
//!
//! This module decides which brokers to ask, about which partitions, and which reads may proceed
//! ([`ReadQuorum::is_met`]). It must neither send requests nor depend on what is read.
//!
//! A response confirms only the reads that began before its request was sent. At most one request is in flight to each
//! broker, and all reads that begin in the meantime share the next request. So the number of requests does not grow
//! with the number of reads.

use std::collections::{BTreeMap, VecDeque};

use odradek_model::{BrokerId, LeaderEpoch, MonotonicTime, TopicIdPartition};
use odradek_partition::ReadQuorum;

/// How long a read waits for confirmation. A response takes a round trip; beyond this a broker is dead or cut off.
/// Heartbeats of group members on the same connection wait behind the read and must be answered within
/// `group.min.session.timeout.ms`, 6 s: this is a third of it.
pub const READ_WAIT_MS: i64 = 2_000;

/// Back-off after a broker gave no response: short beside the wait of a read, long enough for a broker that refuses
/// connections at once.
const RETRY_BACKOFF_MS: i64 = 100;

/// Identifies a waiting read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReadToken(pub u64);

/// How a read's wait ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeadershipCheck {
    /// This broker is still the leader: its log holds every record acknowledged before the read began.
    Confirmed,
    /// Another broker leads, or too few replicas responded in time.
    Unconfirmed,
}

/// A request to one broker, for all waiting reads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfirmationRequest {
    /// The receiver.
    pub to: BrokerId,
    /// Request number, returned with the response.
    pub number: u64,
    /// The partitions, with the epoch in which this broker leads each.
    pub partitions: Vec<(TopicIdPartition, LeaderEpoch)>,
}

/// What to do now.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConfirmationActions {
    /// Reads whose wait ended.
    pub finished: Vec<(ReadToken, LeadershipCheck)>,
    /// Requests to send.
    pub requests: Vec<ConfirmationRequest>,
    /// When to call [`LeadershipConfirmations::next_actions`] again at the latest; `None` if no read waits.
    pub due: Option<MonotonicTime>,
}

#[derive(Debug)]
struct Read {
    token: ReadToken,
    /// Number of the last request sent before the read began.
    since: u64,
    deadline: MonotonicTime,
}

/// The reads of one partition in one leader epoch, oldest first.
#[derive(Debug, Default)]
struct Reads {
    waiting: VecDeque<Read>,
    /// Number of the last request that each broker confirmed.
    confirmed: BTreeMap<BrokerId, u64>,
    /// Whether a replica has a later leader epoch.
    is_superseded: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum BrokerState {
    /// This request is in flight.
    InFlight(u64),
    /// The last request failed; the next may be sent at this time.
    Backoff(MonotonicTime),
}

/// The waiting reads of one broker. Bounded by the requests of open connections, each of which waits for at most
/// [`READ_WAIT_MS`], and by the brokers in the metadata.
///
/// To drive it, call [`Self::add_read`], then [`Self::next_actions`]. Pass each response to
/// [`Self::handle_response`] or [`Self::handle_failure`]. Call [`Self::next_actions`] again after each of them,
/// when it is due, and when the metadata has changed.
#[derive(Debug, Default)]
pub struct LeadershipConfirmations {
    reads: BTreeMap<(TopicIdPartition, LeaderEpoch), Reads>,
    brokers: BTreeMap<BrokerId, BrokerState>,
    /// Number of the last request.
    number: u64,
    tokens: u64,
}

impl LeadershipConfirmations {
    /// Adds a read that waits for confirmation that this broker still leads in that epoch.
    pub fn add_read(&mut self, key: TopicIdPartition, leader_epoch: LeaderEpoch, now: MonotonicTime) -> ReadToken {
        self.tokens += 1;
        let token = ReadToken(self.tokens);
        let deadline = MonotonicTime(now.0.saturating_add(READ_WAIT_MS));
        let reads = self.reads.entry((key, leader_epoch)).or_default();
        reads.waiting.push_back(Read { token, since: self.number, deadline });
        token
    }

    /// What to do now. `quorum` returns the read quorum of a partition that this broker leads in that epoch, `None`
    /// if it does not lead.
    pub fn next_actions(
        &mut self,
        now: MonotonicTime,
        quorum: impl Fn(TopicIdPartition, LeaderEpoch) -> Option<ReadQuorum>,
    ) -> ConfirmationActions {
        let mut actions = ConfirmationActions::default();
        let mut wanted: BTreeMap<BrokerId, Vec<(TopicIdPartition, LeaderEpoch)>> = BTreeMap::new();
        self.reads.retain(|(key, leader_epoch), reads| {
            let quorum = quorum(*key, *leader_epoch).filter(|_| !reads.is_superseded);
            reads.finish_reads(quorum.as_ref(), now, &mut actions.finished);
            let (Some(oldest), Some(newest), Some(quorum)) = (reads.waiting.front(), reads.waiting.back(), quorum)
            else {
                return false;
            };
            actions.due = actions.due.into_iter().chain([oldest.deadline]).min();
            for broker in &quorum.followers {
                if !reads.has_confirmed(*broker, newest.since) {
                    wanted.entry(*broker).or_default().push((*key, *leader_epoch));
                }
            }
            true
        });
        self.brokers.retain(|_, state| !matches!(state, BrokerState::Backoff(deadline) if *deadline <= now));
        for (to, partitions) in wanted {
            match self.brokers.get(&to) {
                None => {
                    self.number += 1;
                    self.brokers.insert(to, BrokerState::InFlight(self.number));
                    actions.requests.push(ConfirmationRequest { to, number: self.number, partitions });
                }
                Some(BrokerState::InFlight(_)) => {}
                Some(BrokerState::Backoff(deadline)) => actions.due = actions.due.into_iter().chain([*deadline]).min(),
            }
        }
        actions
    }

    /// Handles a response: the leader epoch of each partition of which the broker has a replica. The broker is
    /// asked again about the others after a back-off.
    pub fn handle_response(
        &mut self,
        request: &ConfirmationRequest,
        epochs: &BTreeMap<TopicIdPartition, LeaderEpoch>,
        now: MonotonicTime,
    ) {
        if self.brokers.get(&request.to) != Some(&BrokerState::InFlight(request.number)) {
            return;
        }
        if request.partitions.iter().all(|(key, _)| epochs.contains_key(key)) {
            self.brokers.remove(&request.to);
        } else {
            self.handle_failure(request, now);
        }
        for (key, leader_epoch) in &request.partitions {
            let (Some(reads), Some(known)) = (self.reads.get_mut(&(*key, *leader_epoch)), epochs.get(key)) else {
                continue;
            };
            if known > leader_epoch {
                reads.is_superseded = true;
            } else {
                reads.confirmed.insert(request.to, request.number);
            }
        }
    }

    /// A request got no usable response: the broker is asked again after a back-off.
    pub fn handle_failure(&mut self, request: &ConfirmationRequest, now: MonotonicTime) {
        if self.brokers.get(&request.to) == Some(&BrokerState::InFlight(request.number)) {
            self.brokers
                .insert(request.to, BrokerState::Backoff(MonotonicTime(now.0.saturating_add(RETRY_BACKOFF_MS))));
        }
    }
}

impl Reads {
    /// Ends the reads that are confirmed or timed out, and all of them if this broker no longer leads.
    fn finish_reads(
        &mut self,
        quorum: Option<&ReadQuorum>,
        now: MonotonicTime,
        finished: &mut Vec<(ReadToken, LeadershipCheck)>,
    ) {
        while let Some(read) = self.waiting.front() {
            let is_met = |quorum: &ReadQuorum| quorum.is_met(|id| self.has_confirmed(id, read.since));
            let outcome = match quorum {
                Some(quorum) if is_met(quorum) => LeadershipCheck::Confirmed,
                Some(_) if read.deadline > now => return,
                Some(_) | None => LeadershipCheck::Unconfirmed,
            };
            finished.push((read.token, outcome));
            self.waiting.pop_front();
        }
    }

    /// Whether the broker confirmed a request after the one with this number.
    fn has_confirmed(&self, broker: BrokerId, number: u64) -> bool {
        self.confirmed.get(&broker).is_some_and(|confirmed| *confirmed > number)
    }
}

#[cfg(test)]
mod tests;
