// SPDX-License-Identifier: Apache-2.0
//! What the controller learns about each follower from its fetches (Kafka's `LeaderState.ReplicaState`).
//!
//! The controller tracks how much of the log the follower holds, whether the follower is making progress, and whether
//! responses reach it.

use odradek_model::{BrokerId, Offset, Timestamp, Voter};

use super::member::{QuorumMember, Role};
use super::message::{FetchRequest, FlowControl, SnapshotRequest};
use super::planted::PlantedBug;
use super::storage::QuorumStorage;

/// How far a broker follows the controller.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerProgress {
    /// The end of the records that the broker has, and knows to be committed.
    pub commit_end: Offset,
    /// Whether its fetches have arrived for a session timeout, and none of the responses has reached it.
    pub gets_no_responses: bool,
}

/// A replica of the metadata log, as the controller describes it to administrators. The offset and the times are `None` if
/// the controller has not learned them in its epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaDescription {
    pub id: Voter,
    pub is_voter: bool,
    pub log_end: Option<Offset>,
    pub last_fetch_at: Option<Timestamp>,
    /// When the replica last had all committed records.
    pub caught_up_at: Option<Timestamp>,
}

/// State of a follower.
#[derive(Debug)]
pub(super) struct ReplicaState {
    /// The follower has fsynced all records below this offset, and they match the controller's log in this epoch.
    pub(super) acknowledged_end: Offset,
    pub(super) last_fetch_at: u64,
    /// See [`ReplicaDescription::caught_up_at`].
    caught_up_at: Option<u64>,
    /// When the follower last had the whole log, or more of it than before.
    last_progress_at: u64,
    /// The furthest part that the follower has requested since its log last grew: the offset of the batch or the
    /// snapshot, and the byte in it. A transfer that begins again is no progress before it gets further.
    furthest_part: (Offset, u64),
    /// See [`FollowerProgress::commit_end`].
    commit_end: Offset,
    /// How long the follower has sent nothing but retries.
    retrying_for_ms: u64,
}

impl ReplicaState {
    pub(super) fn new(now: u64) -> Self {
        Self {
            acknowledged_end: 0,
            last_fetch_at: now,
            caught_up_at: None,
            last_progress_at: now,
            furthest_part: (0, 0),
            commit_end: 0,
            retrying_for_ms: 0,
        }
    }

    /// When the follower was last known to work. One that is behind has to make progress: with a full disk it fetches
    /// the same records again and again.
    pub(super) fn last_alive_at(&self, log_end: Offset) -> u64 {
        if self.acknowledged_end < log_end { self.last_progress_at } else { self.last_fetch_at }
    }
}

impl<S: QuorumStorage> QuorumMember<S> {
    /// How far the broker follows this controller, by its newest fetch. `None` if it has not fetched in this epoch,
    /// and on other brokers than the controller.
    pub fn follower_progress(&self, broker: BrokerId) -> Option<FollowerProgress> {
        let Role::Controller(state) = &self.role else { return None };
        let current = FollowerProgress { commit_end: self.commit_end, gets_no_responses: false };
        if broker == self.me.broker_id {
            return Some(current);
        }
        let folders = state.followers.iter().filter(|(voter, _)| voter.broker_id == broker);
        let (_, replica) = folders.max_by_key(|(_, replica)| replica.last_fetch_at)?;
        if self.planted.has(PlantedBug::StalledBrokerNotFenced) {
            return Some(current);
        }
        let gets_no_responses = replica.retrying_for_ms >= self.settings.session_timeout_ms;
        Some(FollowerProgress { commit_end: replica.commit_end, gets_no_responses })
    }

    /// The voters, and the other brokers that have fetched in this epoch. Empty on other brokers than the controller.
    /// `origin` is the time of the wall clock at which this member's time was 0.
    pub fn describe_replicas(&self, origin: Timestamp) -> Vec<ReplicaDescription> {
        let Role::Controller(state) = &self.role else { return Vec::new() };
        let observers = state.followers.keys().chain([&self.voter]).filter(|id| !state.voters.contains(*id));
        let describe = |id: &Voter| {
            let (log_end, last_fetch_at, caught_up_at) = match state.followers.get(id) {
                _ if *id == self.voter => (Some(self.storage.position().end), Some(self.now), Some(self.now)),
                Some(replica) => (Some(replica.acknowledged_end), Some(replica.last_fetch_at), replica.caught_up_at),
                None => (None, None, None),
            };
            ReplicaDescription {
                id: *id,
                is_voter: state.voters.contains(id),
                log_end,
                last_fetch_at: last_fetch_at.map(|at| origin.saturating_add_unsigned(at)),
                caught_up_at: caught_up_at.map(|at| origin.saturating_add_unsigned(at)),
            }
        };
        state.voters.iter().chain(observers).map(describe).collect()
    }

    /// Records a fetch of this epoch. It acknowledges its position if the logs match.
    pub(super) fn record_fetch(&mut self, voter: Voter, fetch: &FetchRequest, is_match: bool) {
        let (now, log_end, end) = (self.now, self.storage.position().end, fetch.position.end);
        let is_caught_up = is_match && end >= self.commit_end;
        let Some(replica) = self.record_request(voter, fetch.flow, (end, fetch.at)) else { return };
        replica.commit_end = fetch.commit_end;
        if is_caught_up {
            replica.caught_up_at = Some(now);
        }
        if is_match && (end > replica.acknowledged_end || end == log_end) {
            replica.last_progress_at = now;
            replica.acknowledged_end = replica.acknowledged_end.max(end);
            replica.furthest_part = (0, 0);
        }
    }

    /// Records a request of this epoch for a part of the snapshot.
    pub(super) fn record_snapshot_fetch(&mut self, voter: Voter, fetch: &SnapshotRequest) {
        self.record_request(voter, fetch.flow, (fetch.position.end, fetch.at));
    }

    /// Returns the follower's state; `None` if it is neither a known broker nor a voter.
    fn record_request(&mut self, voter: Voter, flow: FlowControl, part: (Offset, u64)) -> Option<&mut ReplicaState> {
        let (now, log_fails, timeout_ms) = (self.now, self.log_fails, self.settings.request_timeout_ms);
        let is_known = self.brokers.contains_key(&voter.broker_id);
        let has_parts = part.1 > 0;
        let has_parts = has_parts && !self.planted.has(PlantedBug::PartsAreNoProgress);
        let pending = self.pending_sets();
        let Role::Controller(state) = &mut self.role else { return None };
        let voters = &state.voters;
        let is_voter = |voter: &Voter| voters.contains(voter) || pending.iter().any(|set| set.contains(voter));
        if !is_known && !is_voter(&voter) {
            return None;
        }
        // The same broker's earlier data folder no longer matters, unless it is a voter.
        state.followers.retain(|other, _| other.broker_id != voter.broker_id || *other == voter || is_voter(other));
        let replica = state.followers.entry(voter).or_insert_with(|| ReplicaState::new(now));
        // A pause of this process, after which the retries arrive at once, counts as one timeout.
        let waited_ms = (now - replica.last_fetch_at).min(timeout_ms);
        replica.retrying_for_ms = if flow.is_retry { replica.retrying_for_ms + waited_ms } else { 0 };
        replica.last_fetch_at = now;
        if has_parts && part > replica.furthest_part {
            (replica.furthest_part, replica.last_progress_at) = (part, now);
        }
        // Without the controller's log a follower cannot make progress.
        if log_fails {
            replica.last_progress_at = now;
        }
        Some(replica)
    }
}
