// SPDX-License-Identifier: Apache-2.0
//! Finds the moves that take load off a broker. Scaling and automatic balancing share this search, so that neither
//! undoes the other.
//!
//! The search takes the move that most reduces the sum of the squared loads, for copies in relation to their size.
//! While it works on one broker, that broker's load only falls, and the other loads only rise. A partition that does
//! not fit anywhere will therefore not fit later, and one pass over the broker's partitions is enough.

use std::cmp::Reverse;
use std::time::Duration;

use super::{Broker, Planner, Transfer};
use crate::placement::MoveReason;
use crate::placement::load::{HOURLY, Load, exceeds, percent};
use crate::placement::policy::{HIGH_PERCENT, LOW_PERCENT};
use crate::planted::PlantedBug;

/// The partitions that are compared for one move. They are the most promising ones that still fit somewhere, so a
/// higher number would mostly cost time.
const MAX_COMPARED: usize = 32;
/// Scaling ends a comparison at a load below the mean divided by this number. It may plan tens of thousands of such
/// moves, and their order hardly matters.
const SMALL_DIVISOR: i128 = 500;
/// The target ends at least this percentage of the mean below the source's previous load, so that noise does not
/// reverse the move.
const MARGIN_PERCENT: i128 = 10;
/// A plan that gains less than this percentage of the mean is not worth disturbing clients.
pub(super) const MIN_GAIN_PERCENT: i128 = 2;
/// Scaling takes up no further broker after this number of transfers, and leaves the rest to the next plan. A step starts
/// at most 50 copies for each broker, so this covers two steps of 100 brokers.
const MAX_SPREAD_TRANSFERS: usize = 10_000;
/// A leader with locks leaves only a broker above this percentage of the mean, since its jobs then run twice.
const LOCKED_PERCENT: i128 = 150;
/// A copy must be smaller than the load that it moves within this period.
const PAYBACK_PERIOD: Duration = Duration::from_hours(7 * 24);

/// What a search is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Automatic balancing. Each move keeps the margin.
    Relief,
    /// The question whether such moves would help. The search takes any move that fits, until it has gained enough.
    Probe,
    /// Scaling, or a request. Each move brings the loads closer to the band around the mean.
    Spread,
}

/// The parameters of a search.
#[derive(Clone, Copy)]
pub(super) struct Search {
    pub(super) purpose: Purpose,
    /// Whether replicas move. Otherwise only leaders do.
    pub(super) copies: bool,
    /// The averages, all of which must justify a move.
    pub(super) windows: &'static [usize],
    /// The search ends when the source is at this percentage of the mean in one of these averages.
    pub(super) goal_percent: i128,
    /// A load that takes the place of the mean in the thresholds, if it is higher.
    pub(super) min_baseline: Load,
    /// The percentage of the mean that a proposal must gain.
    pub(super) min_gain_percent: i128,
}

/// A leadership or a replica that could leave the source.
struct Candidate {
    partition: usize,
    load: Load,
    /// The bytes to copy; 1 for a leadership.
    price: f64,
    ends_locks: bool,
}

impl Search {
    /// Whether the broker is above this percentage of the mean in all averages of the search.
    pub(super) fn is_above(self, planner: &Planner<'_>, broker: Broker, percent: i128) -> bool {
        self.windows.iter().all(|at| {
            exceeds(planner.brokers[broker].load[*at], percent, planner.mean[*at].max(self.min_baseline[*at]))
        })
    }

    /// The transfers of these partitions that relieve the broker, or none if they gain too little in total. The
    /// planned placement does not change.
    pub(super) fn propose(self, planner: &mut Planner<'_>, from: Broker, partitions: &[usize]) -> Vec<Transfer> {
        let before = planner.brokers[from].load[HOURLY];
        let transfers = self.run(planner, from, partitions);
        let gain = before - planner.brokers[from].load[HOURLY];
        planner.undo(&transfers);
        if is_worthwhile(planner, self.min_gain_percent, gain) { transfers } else { Vec::new() }
    }

    /// Tries out transfers until the broker is at its goal or no transfer is left, and returns them.
    fn run(self, planner: &mut Planner<'_>, from: Broker, partitions: &[usize]) -> Vec<Transfer> {
        if !self.is_above(planner, from, self.goal_percent) {
            return Vec::new();
        }
        let before = planner.brokers[from].load[HOURLY];
        let mut candidates: Vec<_> = partitions.iter().filter_map(|at| self.candidate(planner, from, *at)).collect();
        // A broker with one hot partition stays busy permanently, and must not cost a whole search in every round.
        if self.purpose != Purpose::Spread {
            let lowest = planner.brokers.iter().map(|broker| broker.load[HOURLY]).min().unwrap_or(0);
            let loads = candidates.iter().map(|candidate| candidate.load[HOURLY]);
            if !is_worthwhile(planner, self.min_gain_percent, loads.filter(|load| lowest + load < before).sum()) {
                return Vec::new();
            }
        }
        let promise = |candidate: &Candidate| candidate.load[HOURLY] as f64 / candidate.price;
        // The bits of floats that are not negative have the order of their values.
        candidates.sort_by_cached_key(|candidate| (!candidate.ends_locks, promise(candidate).to_bits()));
        let mut targets: Vec<Broker> = (0..planner.brokers.len()).filter(|to| planner.is_available(*to)).collect();
        let width = if self.purpose == Purpose::Probe { 1 } else { MAX_COMPARED };
        let (mut transfers, mut compared) = (Vec::new(), Vec::new());
        while self.is_above(planner, from, self.goal_percent) {
            if self.copies {
                targets.sort_by_key(|to| planner.brokers[*to].load[HOURLY]);
            }
            while compared.len() < width
                && let Some(candidate) = candidates.pop()
            {
                if let Some(to) = self.best_target(planner, from, &candidate, &targets) {
                    let rank = (!candidate.ends_locks, self.gain(planner, from, to, &candidate).to_bits());
                    let is_small = candidate.load[HOURLY] * SMALL_DIVISOR < planner.mean[HOURLY];
                    compared.push((rank, candidate, to));
                    if is_small && self.purpose == Purpose::Spread {
                        break;
                    }
                }
            }
            let Some(best) = (0..compared.len()).max_by_key(|at| compared[*at].0) else { break };
            let (_, candidate, to) = compared.remove(best);
            candidates.extend(compared.drain(..).rev().map(|(_, candidate, _)| candidate));
            let transfer = Transfer { partition: candidate.partition, from, to };
            planner.try_out(transfer);
            transfers.push(transfer);
            if self.purpose == Purpose::Probe
                && is_worthwhile(planner, self.min_gain_percent, before - planner.brokers[from].load[HOURLY])
            {
                break;
            }
        }
        transfers
    }

    fn candidate(self, planner: &Planner<'_>, from: Broker, partition: usize) -> Option<Candidate> {
        let state = &planner.layout.partitions[partition];
        let slot = planner.slot(partition, from).filter(|slot| self.copies || *slot == 0)?;
        let replicas = planner.replicas[partition].len();
        let load =
            if self.copies { state.load.replica_cost(slot, replicas) } else { state.load.leadership_cost(replicas) };
        let lowest = self.windows.iter().map(|at| load[*at]).min()?;
        // The new leader of an internal partition would have to load the coordinator's state.
        if lowest == 0 || !planner.is_movable(partition) || state.is_internal() {
            return None;
        }
        if self.copies {
            let payback = planner.layout.measurement?.bytes_within(PAYBACK_PERIOD, lowest);
            // It is unknown which replica the consumers of a rack would read from afterwards.
            let is_read_in_rack = state.load.rack_reads > state.load.written.hour.saturating_mul(2);
            if is_read_in_rack || i128::from(state.pending_bytes()) >= payback {
                return None;
            }
        }
        let price = if self.copies { planner.copy_charge(partition) as f64 } else { 1.0 };
        Some(Candidate { partition, load, price, ends_locks: planner.ends_locks(partition, from) })
    }

    /// The least loaded broker that may take the candidate. For copies, `targets` are sorted by their hourly load.
    fn best_target(
        self,
        planner: &Planner<'_>,
        from: Broker,
        candidate: &Candidate,
        targets: &[Broker],
    ) -> Option<Broker> {
        if candidate.ends_locks && !self.is_above(planner, from, LOCKED_PERCENT) {
            return None;
        }
        let margin = if planner.planted.has(PlantedBug::NoMargin) { 0 } else { MARGIN_PERCENT };
        let helps_in = |to: Broker, window: usize| {
            if self.purpose == Purpose::Spread {
                return planner.excess_change(from, to, candidate.load[HOURLY]) < 0;
            }
            let gap = gap_after(planner, from, to, candidate, window);
            gap > 0 && gap * 100 >= planner.mean[window] * margin
        };
        let helps = |to: Broker| self.windows.iter().all(|window| helps_in(to, *window));
        let transfer = |to: Broker| Transfer { partition: candidate.partition, from, to };
        if self.copies {
            // The racks of the other replicas usually rule out most targets, so they are checked first.
            let racks = planner.replicas[candidate.partition].iter().map(|broker| planner.brokers[*broker].rack);
            let closed: Vec<usize> =
                racks.filter(|rack| !planner.keeps_racks(candidate.partition, from, *rack)).collect();
            let open =
                targets.iter().copied().filter(|to| closed.iter().all(|rack| *rack != planner.brokers[*to].rack));
            return open
                .take_while(|to| helps_in(*to, HOURLY))
                .find(|to| planner.may_copy(transfer(*to)) && helps(*to));
        }
        let followers = planner.replicas[candidate.partition].iter().copied().skip(1);
        let possible =
            followers.filter(|to| planner.is_available(*to) && helps(*to) && planner.keeps_zone(transfer(*to)));
        possible.min_by_key(|to| self.windows.iter().map(|at| planner.brokers[*to].load[*at]).sum::<i128>())
    }

    /// Half of the fall of the sum of squared loads, divided by the price. It is positive for a move that helps.
    fn gain(self, planner: &Planner<'_>, from: Broker, to: Broker, candidate: &Candidate) -> f64 {
        let fall = |at: &usize| candidate.load[*at] as f64 * gap_after(planner, from, to, candidate, *at) as f64;
        self.windows.iter().map(fall).sum::<f64>() / candidate.price
    }
}

/// How far the target would stay below the source's present load.
fn gap_after(planner: &Planner<'_>, from: Broker, to: Broker, candidate: &Candidate, window: usize) -> i128 {
    planner.brokers[from].load[window] - planner.brokers[to].load[window] - candidate.load[window]
}

fn is_worthwhile(planner: &Planner<'_>, percent: i128, gain: i128) -> bool {
    gain > 0 && gain * 100 >= planner.mean[HOURLY] * percent
}

/// The staying brokers, the busiest first.
pub(super) fn busiest_first(planner: &Planner<'_>) -> Vec<Broker> {
    let mut brokers: Vec<Broker> = (0..planner.brokers.len()).filter(|at| planner.brokers[*at].is_staying).collect();
    brokers.sort_by_key(|broker| Reverse(planner.brokers[*broker].load[HOURLY]));
    brokers
}

/// Explains a transfer that is about to be committed by its effect on `broker`, which is its source or its target.
pub(super) fn load_reason(planner: &Planner<'_>, transfer: Transfer, broker: Broker) -> MoveReason {
    let (moved, mean) = (planner.moved_load(transfer)[HOURLY], planner.mean[HOURLY]);
    let before = planner.brokers[broker].load[HOURLY];
    let after = if broker == transfer.from { before - moved } else { before + moved };
    MoveReason::Load { broker: planner.brokers[broker].id, before: percent(before, mean), after: percent(after, mean) }
}

/// Brings the hourly loads closer to the band around the mean, with leaders before copies. Returns whether anything
/// has moved.
pub(super) fn spread_load(planner: &mut Planner<'_>) -> bool {
    let total_excess = |planner: &Planner<'_>| (0..planner.brokers.len()).map(|at| planner.excess(at, 0)).sum::<i128>();
    let before = total_excess(planner);
    if !is_worthwhile(planner, MIN_GAIN_PERCENT, before) {
        return false;
    }
    let mut transfers = Vec::new();
    for copies in [false, true] {
        let on = planner.partitions_by_broker();
        // A broker goes below the mean only for a target that the busier brokers could not fill.
        for goal_percent in [100, LOW_PERCENT] {
            let search = Search {
                purpose: Purpose::Spread,
                copies,
                windows: &[HOURLY],
                goal_percent,
                min_baseline: [0; 3],
                min_gain_percent: MIN_GAIN_PERCENT,
            };
            for from in busiest_first(planner) {
                if transfers.len() >= MAX_SPREAD_TRANSFERS
                    && is_worthwhile(planner, MIN_GAIN_PERCENT, before - total_excess(planner))
                {
                    break;
                }
                let helps = |to: Broker| planner.is_available(to) && planner.excess_change(from, to, 1) < 0;
                if search.is_above(planner, from, goal_percent) && (0..planner.brokers.len()).any(helps) {
                    transfers.extend(search.run(planner, from, &on[from]));
                }
            }
        }
    }
    let gain = before - total_excess(planner);
    planner.undo(&transfers);
    if !is_worthwhile(planner, MIN_GAIN_PERCENT, gain) {
        return false;
    }
    for transfer in transfers {
        let is_busy = exceeds(planner.brokers[transfer.from].load[HOURLY], HIGH_PERCENT, planner.mean[HOURLY]);
        let reason = load_reason(planner, transfer, if is_busy { transfer.from } else { transfer.to });
        planner.commit(transfer, reason);
    }
    true
}
