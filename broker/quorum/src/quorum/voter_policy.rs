// SPDX-License-Identifier: Apache-2.0
//! Chooses the next change to the voter set, one voter at a time (docs/protocol/coordination.md, "Changing voters").
//! This is a pure function; the controller checks whether the change is safe.
//!
//! Clusters of one to four brokers get 1, 2, 3 and 3 voters respectively, and larger clusters get five. The voters are
//! spread over racks.
//!
//! If one of two voters dies, it is removed at once. If one of three to five voters dies, it is replaced after a while,
//! or removed if no broker can replace it. There is no wait if its data directory is permanently lost. A cordoned voter
//! is replaced too, or removed if there are enough other voters. Only a cordoned controller stays a voter, until
//! another broker has taken over as controller.

use std::collections::BTreeMap;

use odradek_model::Voter;

use super::{MAX_VOTERS, VoterSet};

/// A voter or another broker, as the controller knows it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is there or not, whatever the others")]
pub(super) struct ReplicaHealth {
    /// The broker and its current data folder.
    pub(super) voter: Voter,
    /// Its rack. Brokers without a rack do not share one.
    pub(super) rack: Option<String>,
    /// Whether it is in contact with the controller.
    pub(super) alive: bool,
    /// Whether it has been dead for too long, or its data folder is permanently lost.
    pub(super) must_replace: bool,
    /// Whether its log has all committed records.
    pub(super) caught_up: bool,
    /// Whether it is cordoned, and is to have no vote.
    pub(super) cordoned: bool,
}

/// If every broker that can be a voter is cordoned, they are treated as if none was: some have to vote.
pub(super) fn ignore_cordons_of_all(replicas: &mut [ReplicaHealth]) {
    if replicas.iter().all(|replica| replica.cordoned || replica.must_replace) {
        for replica in replicas {
            replica.cordoned = false;
        }
    }
}

/// A change of one voter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum VoterChange {
    /// Adds the voter.
    Add(Voter),
    /// Removes the voter.
    Remove(Voter),
}

impl VoterChange {
    /// The set after the change.
    pub(super) fn applied(self, voters: &VoterSet) -> VoterSet {
        let mut voters = voters.clone();
        match self {
            Self::Add(voter) => voters.insert(voter),
            Self::Remove(voter) => voters.remove(&voter),
        };
        voters
    }
}

/// The number of voters for this number of brokers.
fn target_voter_count(brokers: usize) -> usize {
    match brokers {
        0..=2 => brokers.max(1),
        3 | 4 => 3,
        _ => MAX_VOTERS,
    }
}

/// The next change, if one is needed. `replicas` has all known brokers and voters, including this broker (`me`). A
/// voter that is missing there must be replaced.
pub(super) fn next_change(me: Voter, voters: &VoterSet, replicas: &[ReplicaHealth]) -> Option<VoterChange> {
    let replica = |voter: &Voter| replicas.iter().find(|replica| replica.voter == *voter);
    let others = || voters.iter().filter(|voter| **voter != me);
    if voters.len() == 2
        && let Some(dead) = others().find(|voter| replica(voter).is_none_or(|replica| !replica.alive))
    {
        return Some(VoterChange::Remove(*dead));
    }
    let counts = |replica: &&ReplicaHealth| !replica.must_replace && (!replica.cordoned || replica.voter == me);
    let target = target_voter_count(replicas.iter().filter(counts).count());
    let racks = Racks::of(voters, replicas);
    let addable = racks.first_to_add(voters, replicas);
    if let Some(lost) = others().find(|voter| replica(voter).is_none_or(|replica| replica.must_replace)) {
        return Some(match addable {
            Some(addable) if voters.len() <= target && voters.len() < MAX_VOTERS => VoterChange::Add(addable.voter),
            _ => VoterChange::Remove(*lost),
        });
    }
    if let Some(cordoned) = cordoned_voter(me, voters, replicas) {
        return match addable {
            Some(addable) if voters.len() <= target && voters.len() < MAX_VOTERS => {
                Some(VoterChange::Add(addable.voter))
            }
            // The broker that will replace it has not caught up yet.
            None if voters.len() <= target => None,
            _ => Some(VoterChange::Remove(cordoned)),
        };
    }
    if voters.len() < target {
        return addable.map(|addable| VoterChange::Add(addable.voter));
    }
    let removable = racks.first_to_remove(me, voters, replicas);
    if voters.len() > target {
        return removable.map(|(voter, _)| VoterChange::Remove(voter));
    }
    // A voter in a rack without voters is better than a second one in another rack.
    let all_alive = voters.iter().all(|voter| replica(voter).is_some_and(|replica| replica.alive));
    match (addable, removable) {
        (Some(addable), Some((voter, in_rack)))
            if all_alive && in_rack > 1 && racks.count(addable.rack.as_deref()) == 0 =>
        {
            Some(if voters.len() < MAX_VOTERS { VoterChange::Add(addable.voter) } else { VoterChange::Remove(voter) })
        }
        _ => None,
    }
}

/// A cordoned voter to remove, a dead one first; never `me`. `None` while another voter is dead: a quorum may need the
/// cordoned one.
fn cordoned_voter(me: Voter, voters: &VoterSet, replicas: &[ReplicaHealth]) -> Option<Voter> {
    let voting = || replicas.iter().filter(|replica| voters.contains(&replica.voter));
    if voting().any(|replica| !replica.cordoned && !replica.alive) {
        return None;
    }
    let cordoned = voting().filter(|replica| replica.cordoned && replica.voter != me);
    cordoned.max_by_key(|replica| (!replica.alive, replica.voter)).map(|replica| replica.voter)
}

/// The number of voters in each rack, without cordoned ones.
struct Racks(BTreeMap<String, usize>);

impl Racks {
    fn of(voters: &VoterSet, replicas: &[ReplicaHealth]) -> Self {
        let mut counts = BTreeMap::new();
        for replica in replicas.iter().filter(|replica| voters.contains(&replica.voter) && !replica.cordoned) {
            if let Some(rack) = &replica.rack {
                *counts.entry(rack.clone()).or_default() += 1;
            }
        }
        Self(counts)
    }

    /// The number of voters in the rack. 1 for a broker without a rack: it neither shares a rack nor adds one.
    fn count(&self, rack: Option<&str>) -> usize {
        rack.map_or(1, |rack| self.0.get(rack).copied().unwrap_or(0))
    }

    /// The broker whose rack has the fewest voters, then the one with the lowest id; none that is cordoned. A broker
    /// whose earlier data folder is still a voter cannot be added before that one is removed.
    fn first_to_add<'a>(&self, voters: &VoterSet, replicas: &'a [ReplicaHealth]) -> Option<&'a ReplicaHealth> {
        replicas
            .iter()
            .filter(|replica| replica.alive && !replica.must_replace && replica.caught_up && !replica.cordoned)
            .filter(|replica| voters.iter().all(|voter| voter.broker_id != replica.voter.broker_id))
            .min_by_key(|replica| (self.count(replica.rack.as_deref()), replica.voter))
    }

    /// A dead voter, else the voter whose rack has the most voters, then the one with the highest id; never `me`. Also
    /// returns the number of voters in its rack.
    fn first_to_remove(&self, me: Voter, voters: &VoterSet, replicas: &[ReplicaHealth]) -> Option<(Voter, usize)> {
        replicas
            .iter()
            .filter(|replica| replica.voter != me && voters.contains(&replica.voter))
            .max_by_key(|replica| (!replica.alive, self.count(replica.rack.as_deref()), replica.voter))
            .map(|replica| (replica.voter, self.count(replica.rack.as_deref())))
    }
}

#[cfg(test)]
#[path = "voter_policy/tests.rs"]
mod tests;
