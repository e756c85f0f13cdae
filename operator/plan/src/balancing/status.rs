// SPDX-License-Identifier: Apache-2.0
//! Derives `status.rebalance.automatic` from a round, and reads it back for the next round. Does no I/O.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use odradek_crds::cluster::{AutomaticRebalance, BrokerLoadStatus, RecentMove};

use super::budget;
use crate::conditions::{ConditionStatus, MAX_MESSAGE_LENGTH};
use crate::placement::{MoveReason, Rule, Step, Totals, Verdict};

/// The reason of [`Verdict::Moving`].
const MOVING: &str = "Moving";
/// The reason of [`Verdict::NoSpace`].
pub const NO_SPACE: &str = "NoSpace";

/// All rules of automatic balancing.
pub const RULES: [Rule; 4] = [Rule::Volume, Rule::Zone, Rule::Leaders, Rule::Replicas];

/// Maximum number of moves in the schema of the status.
const MAX_MOVES: usize = 10;
/// Loads are rounded to a multiple of this percentage.
const LOAD_ROUNDING: u32 = 5;
/// The stored loads stay until one is wrong by this percentage, so that noise causes no writes.
const LOAD_TOLERANCE: u64 = 10;

/// The name of a rule in the status and in metrics.
pub fn rule_name(rule: Rule) -> &'static str {
    match rule {
        Rule::Volume => "Volume",
        Rule::Zone => "Zone",
        Rule::Leaders => "Leaders",
        Rule::Replicas => "Replicas",
    }
}

/// The status of the condition `Balanced` for a verdict's reason; `None` if no verdict has this reason.
pub fn condition_status(reason: &str) -> Option<ConditionStatus> {
    match reason {
        "Complete" => Some(ConditionStatus::True),
        "Waiting" => Some(ConditionStatus::Unknown),
        MOVING | "Uneven" | NO_SPACE => Some(ConditionStatus::False),
        _ => None,
    }
}

/// Whether a person should look at a verdict with this reason.
pub fn needs_attention(reason: &str) -> bool {
    matches!(reason, "Uneven" | NO_SPACE)
}

/// The rules and brokers that have not reached their goal. Skips entries that cannot be parsed.
pub(super) fn unfinished(previous: &AutomaticRebalance) -> BTreeSet<(Rule, i32)> {
    let parsed = previous.unfinished.iter().filter_map(|entry| {
        let (name, broker) = entry.split_once('/')?;
        Some((RULES.into_iter().find(|rule| rule_name(*rule) == name)?, broker.parse::<i32>().ok()?))
    });
    parsed.collect()
}

/// Whether moves may be in progress. A copy continues while balancing waits, for example during a pause or a rollout.
pub(super) fn may_be_moving(status: &AutomaticRebalance) -> bool {
    let has_copies = || unfinished(status).iter().any(|(rule, _)| matches!(rule, Rule::Volume | Rule::Replicas));
    status.reason == MOVING || (condition_status(&status.reason) == Some(ConditionStatus::Unknown) && has_copies())
}

/// The previous status with another verdict.
pub(super) fn with_verdict(previous: &AutomaticRebalance, verdict: &Verdict) -> AutomaticRebalance {
    let message: String = verdict.message().chars().take(MAX_MESSAGE_LENGTH).collect();
    AutomaticRebalance {
        reason: verdict.reason().into(),
        message: (!message.is_empty()).then_some(message),
        uneven: verdict.is_uneven(previous.uneven),
        ..previous.clone()
    }
}

/// The status while the last step is too recent for another one. A pause or a problem since that step has ended by now.
pub(super) fn between_steps(previous: &AutomaticRebalance) -> AutomaticRebalance {
    if condition_status(&previous.reason) == Some(ConditionStatus::Unknown) {
        with_verdict(previous, &Verdict::Waiting("automatic balancing is waiting for its next round".into()))
    } else {
        previous.clone()
    }
}

/// The status that records a step, which may have no moves.
pub(super) fn after_step(
    previous: &AutomaticRebalance,
    step: &Step,
    totals: &Totals,
    now_ms: i64,
) -> AutomaticRebalance {
    let mut status = with_verdict(previous, &step.verdict);
    // The planner counts its leader moves as done, but the controller may refuse some, and elections can fail. The next round
    // therefore checks their source again, even if its load is below the trigger by then.
    let mut unfinished = step.unfinished.clone();
    unfinished.extend(step.moves.iter().filter_map(|next| match next.reason {
        MoveReason::Load { broker, .. } if next.added().next().is_none() => Some((Rule::Leaders, broker)),
        _ => None,
    }));
    status.unfinished = unfinished.iter().map(|(rule, broker)| format!("{}/{broker}", rule_name(*rule))).collect();
    let has_moves = !step.moves.is_empty();
    status.loads = loads(&previous.loads, totals, has_moves);
    if has_moves {
        let time = Timestamp::from_second(now_ms / 1000).ok().map(Time);
        let moves = step.moves.iter().map(|next| RecentMove { time: time.clone(), description: next.describe() });
        status.moves = moves.chain(previous.moves.iter().cloned()).take(MAX_MOVES).collect();
        status.spent = budget::charge(&previous.spent, step.charge, now_ms, totals.measurement);
    }
    status
}

/// The loads to store. They appear above `balance.min.load`, and disappear at half of it.
fn loads(previous: &[BrokerLoadStatus], totals: &Totals, has_moves: bool) -> Vec<BrokerLoadStatus> {
    let min_load = totals.measurement.min_load;
    let threshold = if previous.is_empty() { min_load } else { min_load / 2 };
    if totals.brokers.iter().all(|broker| broker.load <= threshold) {
        return Vec::new();
    }
    let is_close = previous.len() == totals.brokers.len()
        && previous.iter().zip(&totals.brokers).all(|(stored, broker)| {
            let error = stored.load_percent.map(|percent| i64::from(percent).abs_diff(i64::from(broker.load_percent)));
            stored.id == broker.id && error.is_some_and(|error| error < LOAD_TOLERANCE)
        });
    if is_close && !has_moves {
        return previous.to_vec();
    }
    let rounded = totals.brokers.iter().map(|broker| {
        let percent = broker.load_percent.saturating_add(LOAD_ROUNDING / 2) / LOAD_ROUNDING * LOAD_ROUNDING;
        BrokerLoadStatus { id: broker.id, load_percent: i32::try_from(percent).ok(), volume_percent: None }
    });
    rounded.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::{BrokerLoad, Measurement, Move, Spent};

    /// The totals of one broker, with a minimum load of 100.
    fn totals(load: u64, load_percent: u32) -> Totals {
        Totals {
            measurement: Measurement { min_load: 100, ..Measurement::default() },
            brokers: vec![BrokerLoad { load, load_percent, ..BrokerLoad::default() }],
            ..Totals::default()
        }
    }

    #[test]
    fn noise_does_not_change_the_stored_loads() {
        let mut status = AutomaticRebalance::default();
        let stored = [(100, 103), (101, 103), (60, 96), (200, 114), (200, 116), (49, 116)].map(|(load, percent)| {
            status = after_step(&status, &Step::default(), &totals(load, percent), 0);
            status.loads.first().and_then(|broker| broker.load_percent)
        });
        assert_eq!(stored, [None, Some(105), Some(105), Some(105), Some(115), None]);
    }

    #[test]
    fn a_step_is_recorded_and_outlasts_a_wait() {
        let reordering = |index| Move {
            topic: "t".into(),
            index,
            from: vec![0, 1],
            replicas: vec![1, 0],
            partition_bytes: 0,
            reason: MoveReason::Load { broker: 0, before: 150, after: 120 },
        };
        let step = |first: i32| Step {
            moves: (first..first + 6).map(reordering).collect(),
            charge: Spent { leader_moves: 6, ..Spent::default() },
            unfinished: RULES.into_iter().zip(0..).collect(),
            ..Step::default()
        };
        let first = after_step(&AutomaticRebalance::default(), &step(0), &totals(200, 150), 0);
        let second = after_step(&first, &step(6), &totals(200, 150), 300_000);
        let mut waiting = with_verdict(&second, &Verdict::Waiting("a rollout".into()));
        assert_eq!((waiting.moves.len(), waiting.spent[0].leader_moves), (MAX_MOVES, 12));
        assert_eq!(waiting.moves[0].description, reordering(6).describe());
        waiting.unfinished.extend(["Volume", "Volume/x", "Other/1"].map(String::from));
        let source_of_moves = BTreeSet::from([(Rule::Leaders, 0)]);
        assert_eq!(unfinished(&waiting), &step(6).unfinished | &source_of_moves);
    }

    #[test]
    fn a_copy_may_be_in_progress_while_balancing_waits() {
        let may_move = |entry: &str, verdict: fn(String) -> Verdict| {
            let previous = AutomaticRebalance { unfinished: vec![entry.into()], ..AutomaticRebalance::default() };
            may_be_moving(&with_verdict(&previous, &verdict(String::new())))
        };
        assert!(may_move("Volume/0", Verdict::Waiting));
        assert!(may_move("Replicas/0", Verdict::Measuring));
        assert!(!may_move("Leaders/0", Verdict::Waiting));
        assert!(!may_move("Volume/0", Verdict::LimitReached));
    }

    #[test]
    fn a_pause_that_ends_between_steps_is_no_longer_reported() {
        let moving = with_verdict(&AutomaticRebalance::default(), &Verdict::Moving("leaders move".into()));
        assert_eq!(between_steps(&moving), moving);
        let resumed = between_steps(&with_verdict(&moving, &Verdict::Waiting("paused".into())));
        assert_eq!(between_steps(&resumed), resumed);
        assert!(resumed.message.unwrap().contains("next round"));
    }

    #[test]
    fn an_uneven_load_is_remembered_during_a_wait() {
        let mut status = AutomaticRebalance::default();
        let verdicts =
            [Verdict::Waiting, Verdict::HotPartition, Verdict::Waiting, Verdict::Measuring, |_| Verdict::Even];
        let remembered = verdicts.map(|verdict| {
            status = with_verdict(&status, &verdict(String::new()));
            status.uneven
        });
        assert_eq!(remembered, [false, true, true, true, false]);
    }

    #[test]
    fn each_verdict_has_a_condition_status() {
        let status_of = |verdict: fn(String) -> Verdict| condition_status(verdict(String::new()).reason());
        assert_eq!(condition_status(Verdict::Even.reason()), Some(ConditionStatus::True));
        for verdict in [Verdict::Measuring, Verdict::Waiting] {
            assert_eq!(status_of(verdict), Some(ConditionStatus::Unknown));
        }
        for verdict in [
            Verdict::Moving,
            Verdict::HotPartition,
            Verdict::NeedsReplicaMoves,
            Verdict::NoSpace,
            Verdict::LimitReached,
            Verdict::Constrained,
        ] {
            assert_eq!(status_of(verdict), Some(ConditionStatus::False));
        }
        assert_eq!(condition_status("forged reason"), None);
    }
}
