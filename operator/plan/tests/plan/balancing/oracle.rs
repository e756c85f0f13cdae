// SPDX-License-Identifier: Apache-2.0
//! Checks each move against the rules of balancing. It computes its own averages from the simulated cluster and keeps its own
//! record of moves. Must share no code and no constant with the planner.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use odradek_model::OFFSETS_TOPIC;
use odradek_plan::placement::{Layout, Move, MoveReason, Plan, Policy, Rule, Step, Totals, Verdict, Wish};

use super::cluster::{Cluster, DAILY, DAY, HOUR, HOURLY, MEGABYTE, Meter, Partition, SHORT, costs, positions};

/// Reports contain whole numbers, so a share of the mean or of a volume may differ from the planner's by this much.
const ROUNDING: f64 = 1e-4;
const FORECAST_SECONDS: f64 = 6.0 * 3600.0;
const WEEK_SECONDS: f64 = 7.0 * 86_400.0;
/// The load that keeps one core busy. In docs/performance.md, a small request costs three replicas 207 µs, and its load is
/// eight times 16 KiB.
const LOAD_OF_A_CORE: f64 = 630.0 * MEGABYTE;

/// The load by which a broker may exceed the mean without any consequence. Whatever the default is, it must ignore a twentieth
/// of a core.
fn floor(cluster: &Cluster) -> f64 {
    cluster.min_load.unwrap_or(LOAD_OF_A_CORE / 20.0) * (1.0 - ROUNDING)
}

/// An automatic move that has passed the checks.
pub(super) struct CheckedMove {
    pub(super) at: u32,
    pub(super) rule: Rule,
    pub(super) bytes: f64,
    /// Whether a leader returns to a broker that it has left within the last three hours.
    pub(super) is_return: bool,
}

#[derive(Default)]
pub(super) struct Oracle {
    pub(super) moves: Vec<CheckedMove>,
    /// The brokers that have triggered a rule, and that the planner has not finished since.
    triggered: BTreeSet<(Rule, usize)>,
    /// When the leader of a partition last left a broker.
    departures: BTreeMap<(String, usize), u32>,
}

/// The average of a figure over all the time for which any broker remembers leading the partition.
fn average(partition: &Partition, window: usize, sum: impl Fn(&Meter) -> f64) -> f64 {
    let reported = partition.meters.iter().filter(|meter| meter.is_reported());
    let (total, weight) =
        reported.fold((0.0, 0.0), |(total, weight), meter| (total + sum(meter), weight + meter.weight[window]));
    if weight > 0.0 { total / weight } else { 0.0 }
}

/// The brokers' loads and volumes when all moves so far are complete.
#[derive(Clone)]
struct Planned<'a> {
    cluster: &'a Cluster,
    loads: Vec<[f64; 3]>,
    bytes: Vec<f64>,
    uploaded: Vec<f64>,
    growth: Vec<f64>,
}

impl<'a> Planned<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        let zeros = || vec![0.0; cluster.brokers.len()];
        let loads = cluster.rack_reads().into_iter().map(|reads| [reads; 3]).collect();
        let mut planned = Self { cluster, loads, bytes: zeros(), uploaded: zeros(), growth: zeros() };
        for partition in &cluster.partitions {
            planned.add(partition, &partition.replicas, 1.0);
        }
        planned
    }

    fn add(&mut self, partition: &Partition, replicas: &[usize], sign: f64) {
        for window in [SHORT, HOURLY, DAILY] {
            let written = average(partition, window, |meter| meter.written[window]);
            let read = average(partition, window, |meter| meter.read[window]);
            costs(replicas, written, read).for_each(|(id, cost)| self.loads[id][window] += sign * cost);
        }
        let growth = average(partition, HOURLY, |meter| meter.growth).round();
        let growth = growth.min(partition.max_growth().unwrap_or(f64::INFINITY) / FORECAST_SECONDS);
        for id in replicas {
            self.bytes[*id] += sign * partition.bytes;
            self.uploaded[*id] += sign * partition.uploaded;
            self.growth[*id] += sign * growth;
        }
    }

    fn apply(&mut self, partition: &Partition, replicas: &[usize]) {
        self.add(partition, &partition.replicas, -1.0);
        self.add(partition, replicas, 1.0);
    }

    /// A broker's load as a multiple of the mean.
    fn load(&self, broker: usize, window: usize) -> f64 {
        let total: f64 = self.loads.iter().map(|load| load[window]).sum();
        self.loads[broker][window] * self.loads.len() as f64 / total
    }

    /// The load by which a broker exceeds the mean.
    fn surplus(&self, broker: usize, window: usize) -> f64 {
        self.loads[broker][window] - self.loads.iter().map(|load| load[window]).sum::<f64>() / self.loads.len() as f64
    }

    /// The used share of a volume, without the bytes that the broker can delete because they are in the bucket.
    fn used(&self, broker: usize) -> f64 {
        (self.bytes[broker] - self.uploaded[broker]) / self.cluster.brokers[broker].capacity
    }

    fn forecast(&self, broker: usize) -> f64 {
        self.used(broker) + FORECAST_SECONDS * self.growth[broker].max(0.0) / self.cluster.brokers[broker].capacity
    }

    fn is_triggered(&self, rule: Rule, broker: usize) -> bool {
        if rule == Rule::Volume {
            return self.used(broker) > 0.5 - ROUNDING && self.forecast(broker) > 0.8 - ROUNDING;
        }
        let floor = floor(self.cluster);
        windows(rule).iter().all(|at| self.load(broker, *at) > 1.2 - ROUNDING && self.surplus(broker, *at) > floor)
    }

    /// Whether leader moves can take a broker from above the trigger to 1.15 without taking another one above 1.1. The slack
    /// allows for a search that chooses other moves.
    fn would_leaders_suffice(&self, source: usize) -> bool {
        let (cluster, mut planned) = (self.cluster, self.clone());
        for partition in cluster.partitions.iter().filter(|partition| partition.replicas[0] == source) {
            if partition.is_pinned
                || partition.has_locks
                || partition.zone.is_some()
                || &*partition.topic == OFFSETS_TOPIC
            {
                continue;
            }
            for slot in 1..partition.replicas.len() {
                let (mut replicas, mut after) = (partition.replicas.clone(), planned.clone());
                replicas.swap(0, slot);
                after.apply(partition, &replicas);
                let highest = (planned.load(source, HOURLY) - 0.1).min(1.1);
                if after.load(replicas[0], HOURLY) < highest && !cluster.brokers[replicas[0]].is_cordoned {
                    planned = after;
                    break;
                }
            }
        }
        self.load(source, HOURLY) > 1.2 + ROUNDING && planned.load(source, HOURLY) < 1.15
    }

    /// The sum of the brokers' distances from the band between 0.9 and 1.1 times the hourly mean.
    fn excess(&self) -> f64 {
        (0..self.loads.len()).map(|id| ((self.load(id, HOURLY) - 1.0).abs() - 0.1).max(0.0)).sum()
    }
}

fn windows(rule: Rule) -> [usize; 2] {
    if rule == Rule::Replicas { [HOURLY, DAILY] } else { [SHORT, HOURLY] }
}

fn is_in_zone(cluster: &Cluster, partition: &Partition, broker: usize) -> bool {
    partition.zone == Some(cluster.brokers[broker].rack)
}

/// A move of one leader or one replica.
struct Change<'a> {
    partition: &'a Partition,
    replicas: Vec<usize>,
    rule: Rule,
    source: usize,
    target: usize,
}

impl<'a> Change<'a> {
    fn of(cluster: &'a Cluster, next: &Move) -> Result<Self> {
        let (partition, replicas) = check_placement(cluster, next)?;
        let missing =
            |of: &[usize], among: &[usize]| of.iter().copied().filter(|id| !among.contains(id)).collect::<Vec<_>>();
        let (removed, added) = (missing(&partition.replicas, &replicas), missing(&replicas, &partition.replicas));
        let (rule, source, target) = match (&next.reason, &removed[..], &added[..]) {
            (MoveReason::Volume { .. }, [source], [target]) => (Rule::Volume, *source, *target),
            (MoveReason::Load { .. }, [source], [target]) => (Rule::Replicas, *source, *target),
            (MoveReason::Load { .. }, [], []) => (Rule::Leaders, partition.replicas[0], replicas[0]),
            (MoveReason::Zone { .. }, [], []) => (Rule::Zone, partition.replicas[0], replicas[0]),
            _ => bail!("no rule makes such a move"),
        };
        ensure!(source != target, "the move changes nothing");
        if let MoveReason::Load { broker, .. } | MoveReason::Volume { broker, .. } = next.reason {
            ensure!(broker == source as i32, "the reason names another broker");
        }
        Ok(Self { partition, replicas, rule, source, target })
    }

    fn is_copy(&self) -> bool {
        matches!(self.rule, Rule::Volume | Rule::Replicas)
    }

    /// Checks that the partition may move at this time.
    fn check_permitted(&self, before: &Planned<'_>, policy: &Policy) -> Result<()> {
        let (Self { partition, rule, source, target, .. }, cluster) = (self, before.cluster);
        let (is_enabled, uptime) = match rule {
            Rule::Volume => (policy.relieves_volumes && !policy.growable.contains(&(*source as i32)), 15),
            Rule::Zone => (true, HOUR),
            Rule::Leaders => (policy.moves_leaders, HOUR),
            Rule::Replicas => (policy.moves_replicas, 6 * HOUR),
        };
        let has_passed = |since: Option<u32>, minutes: u32| since.is_none_or(|since| cluster.now - since >= minutes);
        ensure!(is_enabled, "the policy forbids the move");
        ensure!(*rule != Rule::Replicas || policy.awaited_window.is_none(), "no maintenance window is open");
        ensure!(cluster.brokers.iter().all(|broker| has_passed(Some(broker.started_at), uptime)), "too little uptime");
        ensure!(cluster.brokers.iter().all(|broker| !broker.is_fenced), "a broker is fenced");
        ensure!(!partition.is_pinned, "the partition is pinned");
        ensure!(!partition.is_out_of_sync(&cluster.brokers), "the partition is out of sync");
        let must_wait = *rule == Rule::Replicas && cluster.partitions.iter().any(Partition::is_moving);
        ensure!(!partition.is_moving() && !must_wait, "a reassignment is in progress");
        let (former, leader) = (partition.replicas[0], self.replicas[0]);
        let is_cordoned = |id: usize| cluster.brokers[id].is_cordoned;
        ensure!(!is_cordoned(*target) && (leader == former || !is_cordoned(leader)), "the target is cordoned");
        let leaves_zone = is_in_zone(cluster, partition, former) && !is_in_zone(cluster, partition, leader);
        ensure!(!leaves_zone, "the leader leaves its zone");
        let is_small = before.surplus(*source, HOURLY) <= floor(cluster) / 2.0;
        ensure!(!is_small || matches!(rule, Rule::Volume | Rule::Zone), "the load is too small for a move");
        if *rule != Rule::Volume {
            ensure!(&*partition.topic != OFFSETS_TOPIC, "the partition is internal");
            ensure!(has_passed(partition.moved_at, HOUR), "the cooldown after a move has not ended");
            let is_in_sync = cluster.partitions.iter().all(|other| !other.is_out_of_sync(&cluster.brokers));
            ensure!(is_in_sync, "another partition is out of sync");
        }
        // Restarts may shorten this cooldown, so only a copy that a broker remembers counts.
        let copied_at = partition.seen_moves.values().filter_map(|seen| seen.copied_at).max();
        let cooldown = if *rule == Rule::Volume && before.used(*source) > 0.8 - ROUNDING { HOUR } else { DAY };
        ensure!(!self.is_copy() || has_passed(copied_at, cooldown), "the cooldown after a copy has not ended");
        Ok(())
    }

    /// Checks that the move is needed, and that it helps.
    fn check_effect(&self, before: &Planned<'_>, after: &Planned<'_>) -> Result<()> {
        let Self { partition, rule, source, target, .. } = *self;
        let taken = after.forecast(target) + after.uploaded[target] / after.cluster.brokers[target].capacity;
        if rule == Rule::Replicas {
            let written = average(partition, HOURLY, |meter| meter.written[HOURLY]);
            ensure!(partition.rack_reads <= 2.0 * (written + 1.0), "the partition is mostly read within racks");
            ensure!(!before.would_leaders_suffice(source), "leader moves would suffice");
        }
        ensure!(!self.is_copy() || taken < 0.75 + ROUNDING, "the target's volume becomes too full");
        match rule {
            Rule::Volume => ensure!(before.forecast(source) > 0.7 - ROUNDING, "the volume is already at its goal"),
            Rule::Zone => {
                let [was_inside, is_inside] = [source, target].map(|id| is_in_zone(before.cluster, partition, id));
                ensure!(is_inside && !was_inside, "the leader does not enter its zone");
            }
            Rule::Leaders | Rule::Replicas => {
                let ends_locks = partition.has_locks && partition.replicas[0] != self.replicas[0];
                for window in windows(rule) {
                    let load = before.load(source, window);
                    ensure!(load > 1.1 - ROUNDING, "the source is already at its goal");
                    ensure!(!ends_locks || load > 1.5 - ROUNDING, "the move ends locks without need");
                    ensure!(load - after.load(target, window) > 0.1 - ROUNDING, "the target ends within the margin");
                    let payback = WEEK_SECONDS * (before.loads[source][window] - after.loads[source][window]);
                    ensure!(
                        !self.is_copy() || partition.bytes - partition.uploaded < payback * 1.001,
                        "the copy is too large for its load"
                    );
                }
            }
        }
        Ok(())
    }
}

/// Checks what applies to the moves of scaling too. Returns the partition and its new replicas.
fn check_placement<'a>(cluster: &'a Cluster, next: &Move) -> Result<(&'a Partition, Vec<usize>)> {
    let (partition, replicas) =
        (&cluster.partitions[cluster.position(&next.topic, next.index)], positions(&next.replicas));
    let racks = |ids: &[usize]| ids.iter().map(|id| cluster.brokers[*id].rack).collect::<BTreeSet<_>>().len();
    let counts = [replicas.len(), replicas.iter().collect::<BTreeSet<_>>().len()];
    ensure!(positions(&next.from) == partition.replicas, "the move expects other replicas");
    ensure!(counts == [partition.replicas.len(); 2], "the number of replicas changes");
    ensure!(racks(&replicas) >= racks(&partition.replicas), "the partition loses a rack");
    Ok((partition, replicas))
}

impl Oracle {
    /// Checks and records a step that has not started yet. Each move must be justified after those before it.
    pub(super) fn check_step(&mut self, cluster: &Cluster, policy: &Policy, step: &Step) -> Result<()> {
        check_complaint(cluster, policy, &step.verdict)?;
        if step.moves.is_empty() && step.unfinished.is_empty() {
            self.triggered.clear();
            return check_elections(cluster, step, &[]);
        }
        let start = Planned::new(cluster);
        for rule in [Rule::Volume, Rule::Leaders, Rule::Replicas] {
            let brokers = (0..cluster.brokers.len()).filter(|id| start.is_triggered(rule, *id));
            self.triggered.extend(brokers.map(|id| (rule, id)));
        }
        let (mut planned, mut changes, mut gains) = (start.clone(), Vec::new(), BTreeMap::<usize, f64>::new());
        for next in &step.moves {
            let (change, before) = (Change::of(cluster, next).with_context(|| next.describe())?, planned.clone());
            let is_triggered = change.rule == Rule::Zone || self.triggered.contains(&(change.rule, change.source));
            ensure!(is_triggered, "{}: the source has not reached the trigger", next.describe());
            change.check_permitted(&start, policy).with_context(|| next.describe())?;
            planned.apply(change.partition, &change.replicas);
            change.check_effect(&before, &planned).with_context(|| next.describe())?;
            if change.rule == Rule::Leaders {
                *gains.entry(change.source).or_default() +=
                    before.load(change.source, HOURLY) - planned.load(change.source, HOURLY);
            }
            self.record(cluster.now, &change);
            changes.push(change);
        }
        self.triggered.retain(|(rule, id)| step.unfinished.contains(&(*rule, *id as i32)));
        for (source, gain) in gains {
            let is_cut = self.triggered.contains(&(Rule::Leaders, source));
            ensure!(is_cut || gain > 0.02 - ROUNDING, "the moves gain too little for broker {source}");
        }
        check_elections(cluster, step, &changes)?;
        let Some(&Change { rule, .. }) = changes.first() else { return Ok(()) };
        let names: BTreeSet<String> = changes.iter().map(|change| change.partition.name()).collect();
        ensure!(names.len() == changes.len(), "a partition moves twice in one step");
        ensure!(changes.iter().all(|change| change.rule == rule), "the step mixes rules");
        let most = if rule == Rule::Replicas { 1 } else { 200 };
        ensure!(rule == Rule::Volume || changes.len() <= most, "the step has too many moves");
        ensure!(matches!(step.verdict, Verdict::Moving(_)), "partitions move, but the verdict is {:?}", step.verdict);
        self.check_daily_bound(&start, rule)
    }

    fn record(&mut self, now: u32, change: &Change<'_>) {
        let (name, mut is_return) = (change.partition.name(), false);
        if change.rule == Rule::Leaders {
            is_return = self.departures.get(&(name.clone(), change.target)).is_some_and(|at| now - at < 3 * HOUR);
            self.departures.insert((name, change.source), now);
        }
        let bytes = if change.is_copy() { change.partition.bytes - change.partition.uploaded } else { 0.0 };
        self.moves.push(CheckedMove { at: now, rule: change.rule, bytes, is_return });
    }

    fn check_daily_bound(&self, planned: &Planned<'_>, rule: Rule) -> Result<()> {
        let cluster = planned.cluster;
        let recent = self.moves.iter().filter(|done| done.rule == rule && cluster.now - done.at < DAY);
        let (count, bytes) = recent.fold((0, 0.0), |(count, bytes), done| (count + 1, bytes + done.bytes));
        let is_within = match rule {
            Rule::Volume => {
                let sizes = || cluster.brokers.iter().map(|broker| broker.capacity);
                bytes <= sizes().sum::<f64>() / 10.0 || sizes().any(|size| bytes <= 0.75 * size)
            }
            Rule::Zone => count <= 1000,
            Rule::Leaders => count <= (100 * cluster.brokers.len()).max(cluster.partitions.len() / 10),
            Rule::Replicas => bytes <= planned.bytes.iter().sum::<f64>() / 10.0,
        };
        ensure!(is_within, "{count} moves with {bytes:.0} bytes exceed the daily bound of {rule:?}");
        Ok(())
    }
}

/// Checks that no verdict calls a small load uneven. A complaint may last until the load is at half of the floor.
fn check_complaint(cluster: &Cluster, policy: &Policy, verdict: &Verdict) -> Result<()> {
    let is_complaint = match verdict {
        Verdict::HotPartition(_) | Verdict::NeedsReplicaMoves(_) => true,
        Verdict::Moving(_) => false,
        _ => verdict.message().contains("busier"),
    };
    if is_complaint {
        let (planned, is_new) = (Planned::new(cluster), !policy.was_uneven && policy.unfinished.is_empty());
        let least = if is_new { floor(cluster) } else { floor(cluster) / 2.0 };
        let matters = (0..cluster.brokers.len()).any(|id| planned.surplus(id, HOURLY) > least);
        ensure!(matters, "the load is too small for the verdict {verdict:?}");
    }
    Ok(())
}

/// Checks that a small load does not raise the figure that the alert watches.
pub(super) fn check_imbalance(cluster: &Cluster, totals: &Totals) -> Result<()> {
    let loads = || totals.brokers.iter().map(|broker| broker.load as f64);
    let surplus = loads().fold(0.0, f64::max) - loads().sum::<f64>() / totals.brokers.len() as f64;
    let percent = totals.imbalance_percent;
    ensure!(percent == 100 || surplus > floor(cluster), "the load is too small for an imbalance of {percent} %");
    Ok(())
}

fn check_elections(cluster: &Cluster, step: &Step, changes: &[Change<'_>]) -> Result<()> {
    let reordered = changes.iter().filter(|change| !change.is_copy());
    let mut reordered: BTreeSet<String> = reordered.map(|change| change.partition.name()).collect();
    for (topic, index) in &step.elections {
        let partition = &cluster.partitions[cluster.position(topic, *index)];
        let has_effect = reordered.remove(&partition.name()) || partition.awaits_election(&cluster.brokers);
        ensure!(has_effect, "the election of {} cannot change its leader", partition.name());
    }
    ensure!(reordered.is_empty(), "{reordered:?} are reordered without an election");
    Ok(())
}

/// Checks a plan for scaling. Only a drain or a preferred zone may make the load less even.
pub(super) fn check_plan(cluster: &Cluster, wish: &Wish, plan: &Plan) -> Result<()> {
    let mut planned = Planned::new(cluster);
    let (before, mut is_forced) = (planned.excess(), !wish.leaving.is_empty());
    for next in &plan.moves {
        let (partition, replicas) = check_placement(cluster, next).with_context(|| next.describe())?;
        let is_drained = next.from.iter().any(|id| wish.leaving.contains(id));
        ensure!(!partition.is_pinned || is_drained, "{}: the partition is pinned", next.describe());
        is_forced |=
            is_in_zone(cluster, partition, replicas[0]) && !is_in_zone(cluster, partition, partition.replicas[0]);
        planned.apply(partition, &replicas);
    }
    ensure!(is_forced || planned.excess() < before + ROUNDING, "the plan makes the load less even");
    Ok(())
}

/// Checks that moves and restarts do not distort the estimate of constant traffic by more than 5 %.
pub(super) fn check_estimates(cluster: &Cluster, layout: &Layout) -> Result<()> {
    for (partition, seen) in cluster.partitions.iter().zip(&layout.partitions).filter(|(real, _)| !real.has_varied) {
        for (real, rates) in [(partition.written, seen.load.written), (partition.read, seen.load.read)] {
            let is_close =
                [rates.short, rates.hour, rates.day].iter().all(|rate| (*rate as f64 - real).abs() <= 0.05 * real);
            ensure!(is_close, "{}: a constant rate of {real:.0} is estimated as {rates:?}", partition.name());
        }
    }
    Ok(())
}
