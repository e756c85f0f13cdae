// SPDX-License-Identifier: Apache-2.0
//! A small model of the coordination protocol (docs/protocol/coordination.md), and a search that visits every reachable
//! state of it.
//!
//! Each of these actions is one atomic step: a broker acquires the Lease (possibly without learning that its write
//! succeeded), makes a promise, starts an epoch, appends, replicates with truncation, commits, sends a change of voters
//! or a renewal, reads the Lease, or restarts. The API server applies a request at any later time, or never.
//! Acknowledgements count whenever they arrive.
//!
//! The [`Bounds`] can enable further cases: the Lease names no voters yet; data directories are lost; or the Lease is
//! deleted or restored from a backup, possibly with an epoch raised by other software, and is then repaired. As in the
//! product, logs are matched by epochs alone, although the model's records also name their writers.
//!
//! The search checks two properties: no two controllers commit different records at the same offset, and no two
//! controllers lead the same epoch.
//!
//! Several simplifications reduce the number of states. Fetching the tail of a log and making a promise take one step
//! each, and the fsync is part of the step. A broker that asks all members of the voter sets gets all responses in one
//! step. The set of known brokers is the set of all brokers. States that differ only in the names of brokers are
//! searched once (`symmetry`).
//!
//! The model leaves out timeouts and contact between brokers, snapshots, logs that are not fsynced, decisions that a
//! controller makes before its epoch record is committed, and committed reads. The simulation covers these. A
//! controller that fails to step down violates no property of the model, because promises and compare-and-set prevent a
//! violation.
//!
//! The bounds are set in `tests/sim/model.rs`. For each search, `make model` prints the number of states and whether
//! the search was exhaustive. If it was not, it prints the number of steps up to which all states were visited.

mod state;
mod steps;
mod symmetry;

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasherDefault, Hash, Hasher};

use state::State;

use crate::Violation;

/// The bounds of a search.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bounds {
    /// Brokers, at most [`MAX_BROKERS`].
    pub brokers: usize,
    /// Number of voters at the start, which are the first brokers. With 0 the cluster is new.
    pub voters: usize,
    /// The highest epoch.
    pub max_epoch: u8,
    /// The longest log, at most [`MAX_LOG`].
    pub log: usize,
    /// Writes of the Lease.
    pub writes: u8,
    /// Whether voters change.
    pub changes: bool,
    /// Data folders that are lost.
    pub lost_folders: u8,
    /// How often the Lease is deleted or restored from a backup.
    pub lease_losses: u8,
    /// Brokers that are dead from the start, as a bit mask.
    pub dead: u16,
    /// States after which the search ends.
    pub states: usize,
}

impl Bounds {
    /// Bounds with changes of voters, and without other special cases.
    pub fn of(brokers: usize, voters: usize, max_epoch: u8, log: usize, writes: u8) -> Self {
        Self {
            brokers,
            voters,
            max_epoch,
            log,
            writes,
            changes: true,
            lost_folders: 0,
            lease_losses: 0,
            dead: 0,
            states: usize::MAX,
        }
    }
}

/// The most brokers.
pub const MAX_BROKERS: usize = 5;
/// The most records of a log.
pub const MAX_LOG: usize = 5;
/// The highest epoch.
pub const MAX_EPOCH: usize = 6;

/// A planted bug in the protocol, which a search must find. `tests/sim/model.rs` has the section that each contradicts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedBug {
    /// A broker that is no voter acquires the Lease.
    NonVoterAcquiresLease,
    /// A restart forgets the promise.
    PromiseForgotten,
    /// A voter follows the controller of a lower epoch than it has promised.
    FollowsLowerEpoch,
    /// The sole voter promises to other brokers, and follows them.
    SoleVoterPromises,
    /// One promise suffices with three voters or more.
    PromiseQuorumOfOne,
    /// The candidate does not catch up with the most advanced log.
    NoCatchUp,
    /// Records of earlier epochs are counted.
    OlderEpochsCounted,
    /// An acknowledgement counts before the logs were found to match.
    UnmatchedAcknowledged,
    /// An acknowledgement counts for other epochs than the one in which it was given.
    AcknowledgedForAnyEpoch,
    /// Voters change although a commit quorum of the new set has not acknowledged the log.
    ChangeWithoutCheck,
    /// A commit does not need a quorum of the pending set.
    CommitWithoutPendingSet,
    /// While a change is pending, a commit does not need a quorum of the old set.
    CommitWithoutOldSet,
    /// A second change begins while one is pending.
    SecondChangeWhilePending,
    /// A pending change is forgotten after an observation with the same sequence.
    PendingForgottenAfterRead,
    /// The Lease is written without compare-and-set.
    LeaseWithoutCompareAndSet,
    /// A lost folder keeps its directory id.
    LostFolderKeepsIdentity,
    /// A missing Lease starts a new cluster.
    LostLeaseIsBootstrap,
    /// Recovery of the Lease goes on before all members have answered.
    RecoveryWithoutAll,
    /// Recovery of the Lease counts status responses as promises.
    RecoveryWithoutPromises,
    /// A controller that repairs the Lease needs a promise quorum only, not more than half of the voters.
    RepairWithPromiseQuorum,
    /// A controller repairs the Lease before its epoch record is committed.
    RepairBeforeCommit,
    /// A Lease with a higher epoch counts as newer, also if only other software has raised the epoch.
    RaisedEpochIsNewer,
    /// A broker acquires a Lease with two voters or fewer without asking all brokers for a higher epoch.
    AcquisitionWithoutEpochCheck,
    /// The same with four voters.
    AcquisitionOfFourWithoutEpochCheck,
}

/// The result of a search.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SearchResult {
    /// States visited.
    pub states: usize,
    /// Whether these are all states within the bounds.
    pub complete: bool,
    /// All histories of this length were checked.
    pub depth: usize,
    /// The longest committed log.
    pub longest_commit: usize,
    /// The highest epoch with a committed record.
    pub highest_epoch: u8,
    /// Two controllers that disagree, and the state.
    pub violation: Option<Violation>,
}

/// Visits states breadth first until there are no more, the bound is reached, or a property is broken.
pub fn search(bounds: &Bounds, bug: Option<PlantedBug>) -> SearchResult {
    assert!(bounds.brokers <= MAX_BROKERS && bounds.log <= MAX_LOG && usize::from(bounds.max_epoch) <= MAX_EPOCH);
    let start = symmetry::canonical(State::new(bounds), bounds);
    let mut seen: HashSet<u128, BuildHasherDefault<Fingerprinted>> = HashSet::default();
    let mut queue = VecDeque::from([start.clone()]);
    seen.insert(fingerprint(&start));
    let mut found =
        SearchResult { states: 0, complete: true, depth: 0, longest_commit: 0, highest_epoch: 0, violation: None };
    let mut next = Vec::new();
    let mut left_at_depth = 1;
    while let Some(state) = queue.pop_front() {
        found.states += 1;
        found.longest_commit = found.longest_commit.max(state.committed.len());
        found.highest_epoch = found.highest_epoch.max(state.committed.last_epoch());
        if found.states >= bounds.states {
            found.complete = false;
            return found;
        }
        next.clear();
        if let Err(violation) = steps::all(&state, bounds, bug, &mut next) {
            found.violation = Some(violation);
            return found;
        }
        for state in next.drain(..) {
            let state = symmetry::canonical(state, bounds);
            if seen.insert(fingerprint(&state)) {
                queue.push_back(state);
            }
        }
        left_at_depth -= 1;
        if left_at_depth == 0 && !queue.is_empty() {
            found.depth += 1;
            left_at_depth = queue.len();
        }
    }
    found
}

/// A 128-bit hash. Among a hundred million states two different ones have the same with a probability of 2^-70.
fn fingerprint(state: &State) -> u128 {
    let mut low = Mixer(0x9e37_79b9_7f4a_7c15);
    let mut high = Mixer(0xc2b2_ae3d_27d4_eb4f);
    state.hash(&mut low);
    state.hash(&mut high);
    (u128::from(high.finish()) << 64) | u128::from(low.finish())
}

struct Mixer(u64);

impl Mixer {
    fn mix(&mut self, word: u64) {
        let product = u128::from(self.0 ^ word).wrapping_mul(0x9fb2_1c65_1e98_df25_a076_1d64_78bd_642f);
        self.0 = (product as u64) ^ ((product >> 64) as u64) ^ word.rotate_left(23);
    }
}

impl Hasher for Mixer {
    fn finish(&self) -> u64 {
        let mixed = (self.0 ^ (self.0 >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93);
        mixed ^ (mixed >> 32)
    }

    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.mix(u64::from_le_bytes(word) ^ ((chunk.len() as u64) << 56));
        }
    }

    fn write_u8(&mut self, number: u8) {
        self.mix(u64::from(number));
    }

    fn write_u16(&mut self, number: u16) {
        self.mix(u64::from(number));
    }

    fn write_usize(&mut self, number: usize) {
        self.mix(number as u64);
    }

    fn write_isize(&mut self, number: isize) {
        self.mix(number as u64);
    }
}

/// A set of fingerprints needs no further hashing.
#[derive(Default)]
struct Fingerprinted(u64);

impl Hasher for Fingerprinted {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("only whole fingerprints")
    }

    fn write_u128(&mut self, fingerprint: u128) {
        self.0 = fingerprint as u64;
    }
}
