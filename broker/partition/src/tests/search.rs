// SPDX-License-Identifier: Apache-2.0
//! Searches for histories that violate a property, by trying either all histories up to a given length or long random
//! ones generated from a seed.
//!
//! A violation is reported together with the steps that led to it.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, DefaultHasher};

use odradek_harness::Random;

use super::cluster::{Action, Cluster, Setup};
use super::properties::{check_healed, check_step};

/// A history that violates a property.
#[derive(Debug)]
pub(super) struct Violation {
    pub(super) what: String,
    pub(super) history: Vec<Action>,
}

/// Result of a search.
#[derive(Debug, Default)]
pub(super) struct SearchResult {
    pub(super) violation: Option<Violation>,
    /// Number of distinct states.
    pub(super) states: usize,
    /// Number of steps.
    pub(super) steps: usize,
    /// Whether all histories up to the length were searched.
    pub(super) complete: bool,
}

struct Search {
    /// For each state, the number of steps that were searched from it.
    seen: HashMap<u64, u8, BuildHasherDefault<DefaultHasher>>,
    history: Vec<Action>,
    steps: usize,
    steps_max: usize,
}

/// Searches all histories of up to `length` steps after `prefix`, with at most `steps_max` steps in total.
pub(super) fn search_all(setup: &Setup, prefix: &[Action], length: u8, steps_max: usize) -> SearchResult {
    let mut search = Search { seen: HashMap::default(), history: Vec::new(), steps: 0, steps_max };
    let mut cluster = Cluster::new(setup);
    let mut violation = None;
    for action in prefix {
        search.history.push(*action);
        assert!(cluster.actions().contains(action), "{action:?} cannot happen after {:?}", search.history);
        match step(&cluster, *action) {
            Ok(next) => cluster = next,
            Err(what) => {
                violation = Some(what);
                break;
            }
        }
    }
    // By increasing length, so that the shortest violation is found first.
    for length in 1..=length {
        if violation.is_some() || search.steps >= steps_max {
            break;
        }
        search.seen.clear();
        violation = search.from(&cluster, length).err();
    }
    let violation = violation.map(|what| Violation { what, history: search.history.clone() });
    let complete = search.steps < steps_max;
    SearchResult { violation, states: search.seen.len(), steps: search.steps, complete }
}

fn step(cluster: &Cluster, action: Action) -> Result<Cluster, String> {
    let mut next = cluster.clone();
    next.apply(action);
    check_step(cluster, &mut next)?;
    Ok(next)
}

impl Search {
    fn from(&mut self, cluster: &Cluster, length: u8) -> Result<(), String> {
        let searched_length = self.seen.entry(cluster.fingerprint()).or_insert(0);
        if *searched_length >= length {
            return Ok(());
        }
        *searched_length = length;
        for action in cluster.actions() {
            if self.steps >= self.steps_max {
                return Ok(());
            }
            self.steps += 1;
            self.history.push(action);
            let next = step(cluster, action)?;
            if length > 1 {
                self.from(&next, length - 1)?;
            }
            self.history.pop();
        }
        Ok(())
    }
}

/// Weight of an action in a random choice: most of the time there are no faults.
fn weight(action: Action) -> usize {
    match action {
        Action::ServeFetch(_) | Action::DeliverResponse(_) | Action::SendFetch(_) => 12,
        Action::ApplyMetadata(_)
        | Action::ApplyNewestMetadata(_)
        | Action::ServeIsrChange(_)
        | Action::DeliverIsrOutcome(_)
        | Action::DeliverSourceResponse(_)
        | Action::Unfence(_) => 8,
        Action::Append(_) | Action::Restart(_) | Action::CompleteWrite(_) => 6,
        Action::AppendSlowly(_)
        | Action::DeliverResponseSlowly(_)
        | Action::RequestHandOver(_)
        | Action::FetchFromSource { .. } => 4,
        Action::Tick(_) | Action::DeliverLateResponse(_) | Action::ServeOldFetch(_) => 3,
        Action::LagTimePasses
        | Action::RepeatMetadata(_)
        | Action::LoseResponse(_)
        | Action::DelayResponse(_)
        | Action::TimeOutIsrChange(_)
        | Action::LoseIsrOutcome(_)
        | Action::FailWrite(_)
        | Action::KillAfterWrite(_)
        | Action::Kill(_)
        | Action::RestartAfterPowerLoss(_)
        | Action::Fence(_)
        | Action::RequireHandOver
        | Action::WithdrawHandOver
        | Action::HandOverTimePasses
        | Action::Compact(_)
        | Action::MoveLeader(_) => 2,
        Action::EndMirror => 1,
    }
}

/// One random history: `prefix`, then `length` steps by seed. Then all faults end, and the cluster has to recover.
pub(super) fn walk(setup: &Setup, prefix: &[Action], seed: u64, length: usize) -> SearchResult {
    let mut random = Random::new(seed);
    let mut cluster = Cluster::new(setup);
    let mut history = prefix.to_vec();
    let mut steps = 0;
    for action in prefix {
        cluster = step(&cluster, *action).expect("the prefix violates nothing");
    }
    let violation = loop {
        if steps == length {
            cluster.heal();
            break check_healed(&cluster).err();
        }
        let actions = cluster.actions();
        let total: usize = actions.iter().map(|action| weight(*action)).sum();
        let mut at = random.between(0, total as u64) as usize;
        let chosen = actions.into_iter().find(|action| {
            let chosen = at < weight(*action);
            at = at.saturating_sub(weight(*action));
            chosen
        });
        let action = chosen.expect("the number is below the sum of weights");
        history.push(action);
        steps += 1;
        match step(&cluster, action) {
            Ok(next) => cluster = next,
            Err(what) => break Some(what),
        }
    };
    let violation = violation.map(|what| Violation { what: format!("seed {seed}: {what}"), history });
    SearchResult { violation, states: steps, steps, complete: false }
}
