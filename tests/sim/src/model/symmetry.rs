// SPDX-License-Identifier: Apache-2.0
//! Ensures that states which differ only in the names of brokers are searched once. This is sound because no step
//! depends on a name, so the successors of such states also differ only in names.
//!
//! Brokers are sorted by a signature that does not depend on names. Brokers with equal signatures keep their order, so
//! two states that differ only in names may still both be searched. That costs time, but misses no state.

use super::state::{Lease, Log, Names, Needs, Role, State, Voters};
use super::{Bounds, MAX_BROKERS};

/// The state with its brokers in an order that does not depend on their names.
pub(super) fn canonical(state: State, bounds: &Bounds) -> State {
    if bounds.dead != 0 {
        return state; // dead brokers are given by name
    }
    let mut signatures = [0; MAX_BROKERS];
    let own: [u64; MAX_BROKERS] = std::array::from_fn(|broker| signature_alone(&state, broker));
    for (broker, signature) in signatures[..bounds.brokers].iter_mut().enumerate() {
        *signature = own[broker];
        // A sum, as the order of the other brokers must not matter.
        let of_others = (0..bounds.brokers).filter(|other| *other != broker);
        *signature = mix(
            *signature,
            of_others.fold(0, |sum: u64, other| sum.wrapping_add(signature_to(&state, other, broker, own[other]))),
        );
    }
    let mut order: [usize; MAX_BROKERS] = std::array::from_fn(|broker| broker);
    order[..bounds.brokers].sort_by_key(|broker| signatures[*broker]);
    let mut names: Names = [0; MAX_BROKERS];
    for (name, broker) in order.into_iter().enumerate() {
        names[broker] = name as u8;
    }
    state.renamed(names)
}

fn mix(hash: u64, word: u64) -> u64 {
    let product = u128::from(hash ^ word).wrapping_mul(0x9fb2_1c65_1e98_df25_a076_1d64_78bd_642f);
    (product as u64) ^ ((product >> 64) as u64) ^ hash.rotate_left(23)
}

/// Whether the name is the broker's. Of epoch or end 0 there is no broker.
fn is(epoch_or_end: u8, name: u8, broker: usize) -> u64 {
    u64::from(epoch_or_end > 0 && usize::from(name) == broker)
}

/// A voter set without names: which folders of this broker it has, and how many folders in all.
fn voters(set: Voters, broker: usize) -> u64 {
    let own = (set >> broker) & 1 | ((set >> (broker + MAX_BROKERS)) & 1) << 1;
    u64::from(own) << 8 | u64::from(set.count_ones())
}

fn log(log: Log, broker: usize) -> u64 {
    let records = log.records().iter();
    records.fold(log.len() as u64, |hash, record| {
        hash << 6 | u64::from(record.epoch()) << 1 | u64::from(record.writer() == broker)
    })
}

fn lease(lease: Option<Lease>, broker: usize) -> u64 {
    let Some(lease) = lease else { return 1 };
    let holder = match lease.holder {
        None => 0,
        Some(holder) if usize::from(holder) == broker => 1,
        Some(_) => 2,
    };
    let stamp = u64::from(lease.uid) << 16 | u64::from(lease.epoch) << 8 | u64::from(lease.sequence);
    stamp << 32 | holder << 16 | voters(lease.voters, broker) | 1 << 60
}

/// The signature of a broker if all other brokers were equal.
fn signature_alone(state: &State, broker: usize) -> u64 {
    let me = &state.brokers[broker];
    let mut signature = mix(log(me.log, broker), log(state.committed, broker));
    let (epoch, holder) = me.promised;
    signature =
        mix(signature, u64::from(epoch) << 2 | is(epoch, holder, broker) << 1 | u64::from(me.has_second_folder));
    signature = mix(signature, lease(me.seen, broker));
    signature = mix(signature, lease(state.lease, broker));
    signature = mix(signature, lease(state.backup, broker));
    let pending = me.pending.map_or(1, |(sequence, set)| u64::from(sequence) << 32 | voters(set, broker) << 1);
    signature = mix(signature, pending);
    signature = match me.role {
        Role::Follower => mix(signature, 1),
        Role::Controller { epoch, commit_end } => {
            mix(signature, 2 | u64::from(epoch) << 8 | u64::from(commit_end) << 16)
        }
        Role::Candidate { epoch, voters: set, needs, promised, best } => {
            let needs = match needs {
                Needs::PromiseQuorum => 0,
                Needs::Majority => 1,
                Needs::All(members) => 2 | voters(members, broker) << 2,
            };
            let sets = voters(set, broker) << 16 | voters(promised, broker);
            mix(mix(signature, 3 | u64::from(epoch) << 8 | needs << 32), mix(sets, log(best, broker)))
        }
    };
    let requests = state.requests.iter().flatten().fold(0, |sum: u64, request| {
        let stamp = u64::from(request.uid) << 16 | u64::from(request.epoch) << 8 | u64::from(request.sequence);
        let own = u64::from(usize::from(request.holder) == broker);
        sum.wrapping_add(mix(stamp, own << 32 | voters(request.voters, broker)))
    });
    signature = mix(signature, requests);
    for folder in [broker, broker + MAX_BROKERS] {
        for (to, end) in state.acknowledged[folder] {
            signature = mix(signature, u64::from(end) << 1 | is(end, to, broker));
        }
    }
    signature
}

/// What another broker's state says about this one.
fn signature_to(state: &State, other: usize, broker: usize, signature_of_other: u64) -> u64 {
    let them = &state.brokers[other];
    let mut signature = mix(signature_of_other, is(them.promised.0, them.promised.1, broker));
    signature = mix(signature, log(them.log, broker));
    signature = mix(
        signature,
        them.seen.map_or(0, |seen| {
            seen.holder.map_or(0, |holder| is(1, holder, broker)) << 32 | voters(seen.voters, broker)
        }),
    );
    signature = mix(signature, them.pending.map_or(0, |(_, set)| voters(set, broker)));
    if let Role::Candidate { voters: set, needs, promised, best, .. } = them.role {
        let members = if let Needs::All(members) = needs { voters(members, broker) } else { 0 };
        let sets = voters(set, broker) << 16 | voters(promised, broker) | members << 32;
        signature = mix(mix(signature, sets), log(best, broker));
    }
    for folder in [other, other + MAX_BROKERS] {
        for (to, end) in state.acknowledged[folder] {
            signature = mix(signature, u64::from(end > 0) << 1 | is(end, to, broker));
        }
    }
    signature
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::{PlantedBug, fingerprint, steps};
    use super::*;
    use crate::Random;

    fn successors(state: &State, bounds: &Bounds, names: Option<Names>) -> BTreeSet<u128> {
        let mut next = Vec::new();
        steps::all(state, bounds, None::<PlantedBug>, &mut next).expect("nothing is broken");
        let renamed = |state: State| names.map_or(state.clone(), |names| state.renamed(names));
        next.into_iter().map(|state| fingerprint(&renamed(state))).collect()
    }

    #[test]
    fn successors_do_not_depend_on_names() {
        let all = [
            Bounds { lease_losses: 1, lost_folders: 1, ..Bounds::of(3, 3, 4, 4, 6) },
            Bounds { lease_losses: 1, lost_folders: 1, ..Bounds::of(5, 2, 4, 4, 6) },
            Bounds { lost_folders: 1, ..Bounds::of(4, 0, 4, 4, 6) },
        ];
        let mut random = Random::new(11);
        let (mut pairs, mut found_equal) = (0, 0);
        for bounds in all {
            for _ in 0..60 {
                let mut state = State::new(&bounds);
                for _ in 0..40 {
                    let mut names: Names = std::array::from_fn(|name| name as u8);
                    for at in (1..bounds.brokers).rev() {
                        names.swap(at, random.between(0, at as u64) as usize);
                    }
                    let other = state.renamed(names);
                    assert_eq!(
                        successors(&state, &bounds, Some(names)),
                        successors(&other, &bounds, None),
                        "{state:?}"
                    );
                    let canonical = [&state, &other].map(|state| canonical(state.clone(), &bounds));
                    pairs += 1;
                    found_equal += usize::from(canonical[0] == canonical[1]);
                    let mut next = Vec::new();
                    steps::all(&state, &bounds, None, &mut next).expect("nothing is broken");
                    if next.is_empty() {
                        break;
                    }
                    let at = random.between(0, next.len() as u64 - 1) as usize;
                    state = next.swap_remove(at);
                }
            }
        }
        assert!(found_equal > pairs * 9 / 10, "{found_equal} of {pairs} pairs have the same canonical state");
    }
}
