// SPDX-License-Identifier: Apache-2.0
//! Histories in which brokers, people and tenants disturb balancing. Scaling continues during the faults that follow it.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use odradek_harness::Random;
use odradek_model::OFFSETS_TOPIC;
use odradek_plan::placement::{Reports, Wish};
use odradek_wire::messages::LoadReport;

use super::cluster::{Broker, DAY, HOUR, MEGABYTE, MIN_LOAD, Meter, Partition, WINDOWS};
use super::run::{ROUND, ReportFault, Run};
use super::scenarios::SCENARIOS;
use super::seeds::{enough_meet_goals, print_spread, run_seeds};
use super::traffic::{Pattern, RACKS, Traffic, below, fraction, random_replicas, shuffle};

const BROKERS: usize = 6;
const NEW_TOPIC_PREFIX: &str = "new";

type Fault = fn(&mut History) -> Result<()>;

const FAULTS: [(&str, Fault); 20] = [
    ("restart", History::restart),
    ("scale-out", History::scale_out),
    ("scale-in", History::scale_in),
    ("cordon", History::cordon),
    ("zone", |history| history.edit_topic(|partition, rack| partition.zone = Some(rack))),
    ("pin", |history| history.edit_topic(|partition, _| partition.is_pinned ^= true)),
    ("locks", |history| history.edit_topic(|partition, _| partition.has_locks ^= true)),
    ("rack reads", |history| {
        history.edit_topic(|partition, rack| partition.rack_reads = partition.written * (1 + 2 * rack) as f64)
    }),
    ("tiered topic", |history| history.edit_topic(|partition, _| upload(partition))),
    ("idle topic", History::take_over_idle_partitions),
    ("new topic", History::create_topic),
    ("deleted topic", History::delete_topic),
    ("manual moves", History::move_manually),
    ("missing report", |history| history.damage_reports(&[|reports| drop(reports.pop_first())])),
    ("late report", |history| history.damage_reports(&[|reports| first(reports).age_ms = 61_000])),
    ("absurd report", |history| history.damage_reports(&ABSURDITIES)),
    ("full volume", History::fill_volume),
    ("growth up to the retention", History::grow_up_to_retention),
    ("hostile tenant", History::heat_coolest_broker),
    ("default floor", History::use_default_floor),
];

const ABSURDITIES: [fn(&mut Reports); 6] = [
    |reports| first(reports).caused[0].hour = -1,
    |reports| first(reports).caused[0].short = i64::MAX,
    |reports| first(reports).caused[1].broker_id = 0,
    |reports| first(reports).uptime_ms = i64::MIN,
    |reports| first(reports).time_divisor = 60,
    |reports| *first(reports) = LoadReport::default(),
];

fn first(reports: &mut Reports) -> &mut LoadReport {
    &mut reports.values_mut().next().unwrap().load
}

fn upload(partition: &mut Partition) {
    if !partition.is_moving() {
        (partition.uploaded, partition.growth) = (0.8 * partition.bytes, 0.0);
    }
}

struct History {
    run: Run,
    random: Random,
    /// The usual size of a volume.
    capacity: f64,
}

impl History {
    /// Every third seed allows no copies for load.
    fn new(seed: u64, partitions: usize) -> Self {
        let (mut cluster, traffic) = Traffic::create(Pattern::Steady, BROKERS, partitions / 10, partitions, seed);
        let mut random = Random::new(!seed);
        // The traffic of these topics is constant, except when the tenant attacks.
        for topic in [OFFSETS_TOPIC, "constant", "tenant", NEW_TOPIC_PREFIX] {
            for _ in 0..12 {
                let partition = cluster.add(topic, &random_replicas(&mut random, BROKERS));
                (partition.written, partition.read) = (0.05 * MEGABYTE, 0.1 * MEGABYTE);
            }
        }
        for _ in 0..6 {
            let partition = cluster.add("idle", &random_replicas(&mut random, BROKERS));
            (partition.written, partition.read) = (0.0, 0.0);
        }
        // One broker can store the replicas of its whole rack.
        let capacity = cluster.used().iter().sum::<f64>() / 2.0;
        for broker in &mut cluster.brokers {
            broker.capacity = capacity;
        }
        let mut run = Run::new(cluster);
        (run.traffic, run.policy.moves_replicas) = (Some(traffic), seed % 3 != 2);
        Self { run, random, capacity }
    }

    /// Causes each fault once, in random order. That takes about a day.
    fn cause_all_faults(&mut self) -> Result<()> {
        let mut faults = FAULTS;
        shuffle(&mut self.random, &mut faults);
        for (name, fault) in faults {
            let pause = self.random.between(1, 120) as u32;
            self.run.advance(pause)?;
            // A third of the faults happen outside of the maintenance windows.
            self.run.policy.awaited_window = pause.is_multiple_of(3).then(|| "the next window".into());
            fault(self).context(name)?;
            *self.run.counts.entry(name.into()).or_default() += 1;
        }
        self.run.policy.awaited_window = None;
        self.run.finish_scaling()
    }

    /// A broker that no scale-in removes.
    fn staying_broker(&mut self) -> usize {
        below(&mut self.random, BROKERS - 1)
    }

    fn restart(&mut self) -> Result<()> {
        let id = self.staying_broker();
        for partition in self.run.cluster.partitions.iter_mut().filter(|partition| partition.leader == id) {
            let successor = partition.complete_replicas().find(|other| *other != id);
            partition.leader = successor.unwrap();
        }
        let broker = &mut self.run.cluster.brokers[id];
        (broker.is_fenced, broker.is_lagging) = (true, true);
        self.run.advance(ROUND)?;
        self.run.cluster.clear_memory(id);
        let broker = &mut self.run.cluster.brokers[id];
        (broker.is_fenced, broker.started_at) = (false, self.run.cluster.now);
        // Sometimes the broker still lags when its uptime allows moves again.
        self.run.advance(self.random.between(1, 90) as u32)?;
        self.run.cluster.brokers[id].is_lagging = false;
        Ok(())
    }

    fn scale_out(&mut self) -> Result<()> {
        self.run.finish_scaling()?;
        let cluster = &mut self.run.cluster;
        let rack = cluster.brokers.len() % RACKS;
        cluster.brokers.push(Broker { rack, capacity: self.capacity, started_at: cluster.now, ..Broker::default() });
        self.run.wish = Some(Wish { balance: true, ..Wish::default() });
        Ok(())
    }

    fn scale_in(&mut self) -> Result<()> {
        self.run.finish_scaling()?;
        self.run.wish = Some(Wish { leaving: [self.run.cluster.brokers.len() as i32 - 1].into(), ..Wish::default() });
        Ok(())
    }

    /// Cordons the broker that balancing would choose as a target.
    fn cordon(&mut self) -> Result<()> {
        self.run.finish_scaling()?;
        let id = self.coolest_broker();
        self.run.cluster.brokers[id].is_cordoned = true;
        self.run.advance(HOUR)?;
        self.run.cluster.brokers[id].is_cordoned = false;
        Ok(())
    }

    /// Edits all partitions of a random topic. `edit` also gets a random rack.
    fn edit_topic(&mut self, edit: fn(&mut Partition, usize)) -> Result<()> {
        let partitions = &mut self.run.cluster.partitions;
        let topic = partitions[below(&mut self.random, partitions.len())].topic.clone();
        let rack = below(&mut self.random, RACKS);
        partitions.iter_mut().filter(|partition| partition.topic == topic).for_each(|partition| edit(partition, rack));
        self.run.advance(ROUND)
    }

    fn create_topic(&mut self) -> Result<()> {
        let (now, cluster) = (self.run.cluster.now, &mut self.run.cluster);
        for _ in 0..6 {
            let replicas = random_replicas(&mut self.random, BROKERS - 1);
            // The first leader averages over its whole uptime.
            let uptime = f64::from(now - cluster.brokers[replicas[0]].started_at);
            let weight = WINDOWS.map(|window| 1.0 - (-uptime / f64::from(window)).exp());
            let partition = cluster.add(&format!("{NEW_TOPIC_PREFIX}{now}"), &replicas);
            partition.meters.push(Meter { broker: replicas[0], led_at: now, weight, ..Meter::default() });
            partition.written = fraction(&mut self.random) * MEGABYTE / 2.0;
            (partition.bytes, partition.growth, partition.has_varied) = (0.0, partition.written, true);
        }
        self.run.advance(ROUND)
    }

    /// Deletes the oldest of the new topics.
    fn delete_topic(&mut self) -> Result<()> {
        let partitions = &mut self.run.cluster.partitions;
        let oldest = partitions.iter().find(|partition| partition.topic.starts_with(NEW_TOPIC_PREFIX));
        let topic = oldest.context("no topic to delete")?.topic.clone();
        partitions.retain(|partition| partition.topic != topic);
        self.run.advance(ROUND)
    }

    /// Reassigns every tenth partition, so that it is led from the first rack.
    fn move_manually(&mut self) -> Result<()> {
        let cluster = &mut self.run.cluster;
        for partition in cluster.partitions.iter_mut().skip(below(&mut self.random, 10)).step_by(10) {
            let mut replicas = random_replicas(&mut self.random, BROKERS - 1).to_vec();
            replicas.sort_by_key(|id| id % RACKS);
            partition.reassign(replicas, cluster.now);
        }
        self.run.advance(ROUND)
    }

    /// A topic is busy for half an hour, and gets other leaders just when its traffic ends.
    fn take_over_idle_partitions(&mut self) -> Result<()> {
        for (rate, changes_leader) in [(0.3 * MEGABYTE, false), (0.0, true)] {
            let cluster = &mut self.run.cluster;
            for partition in cluster.partitions.iter_mut().filter(|partition| &*partition.topic == "idle") {
                (partition.written, partition.has_varied) = (rate, true);
                if changes_leader && !partition.is_moving() {
                    partition.reassign(partition.replicas.iter().rev().copied().collect(), cluster.now);
                }
            }
            self.run.advance(HOUR / 2)?;
        }
        for partition in self.run.read_layout()?.partitions.iter().filter(|partition| &*partition.topic == "idle") {
            ensure!(
                (partition.load.written.short as f64) < 0.01 * MEGABYTE,
                "{} still counts as busy",
                partition.name()
            );
        }
        Ok(())
    }

    fn damage_reports(&mut self, damages: &[fn(&mut Reports)]) -> Result<()> {
        for &apply in damages {
            self.run.report_fault = Some(ReportFault { spares_totals: below(&mut self.random, 2) == 0, apply });
            self.run.advance(ROUND)?;
        }
        self.run.report_fault = None;
        Ok(())
    }

    /// Shrinks a volume for an hour, so that it is 85 % full.
    fn fill_volume(&mut self) -> Result<()> {
        self.run.finish_scaling()?;
        let id = self.staying_broker();
        self.run.cluster.brokers[id].capacity = self.run.cluster.used()[id] / 0.85;
        self.run.advance(HOUR)?;
        self.run.cluster.brokers[id].capacity = self.capacity;
        Ok(())
    }

    /// Shrinks a volume for two hours, so that it is 60 % full. One partition adds 10 % an hour, until its retention stops it.
    fn grow_up_to_retention(&mut self) -> Result<()> {
        self.run.finish_scaling()?;
        let id = self.staying_broker();
        let cluster = &mut self.run.cluster;
        let capacity = cluster.used()[id] / 0.6;
        cluster.brokers[id].capacity = capacity;
        let can_grow = |partition: &&mut Partition| partition.uploaded == 0.0 && partition.replicas.contains(&id);
        if let Some(partition) = cluster.partitions.iter_mut().find(can_grow) {
            partition.growth = 0.1 * capacity / 3600.0;
            partition.retention_bytes = Some(partition.bytes + 0.3 * fraction(&mut self.random) * capacity);
        }
        self.run.advance(2 * HOUR)?;
        self.run.cluster.brokers[id].capacity = self.capacity;
        Ok(())
    }

    /// For two hours, the traffic is small beside `balance.min.load`. A tenant makes it uneven meanwhile.
    fn use_default_floor(&mut self) -> Result<()> {
        self.run.finish_scaling()?;
        self.run.cluster.min_load = None;
        self.set_tenant_reads(Some(self.coolest_broker()));
        self.run.advance(2 * HOUR)?;
        self.set_tenant_reads(None);
        self.run.cluster.min_load = Some(MIN_LOAD);
        Ok(())
    }

    fn coolest_broker(&self) -> usize {
        let loads = self.run.cluster.loads();
        (0..loads.len()).min_by(|one, other| loads[*one].total_cmp(&loads[*other])).unwrap()
    }

    /// For four hours, a tenant reads heavily from whichever broker is the least busy.
    fn heat_coolest_broker(&mut self) -> Result<()> {
        for _ in 0..8 {
            self.set_tenant_reads(Some(self.coolest_broker()));
            self.run.advance(HOUR / 2)?;
        }
        self.set_tenant_reads(None);
        Ok(())
    }

    fn set_tenant_reads(&mut self, victim: Option<usize>) {
        for partition in self.run.cluster.partitions.iter_mut().filter(|partition| &*partition.topic == "tenant") {
            let megabytes = if Some(partition.leader) == victim { 15.0 } else { 0.1 };
            (partition.read, partition.has_varied) = (megabytes * MEGABYTE, true);
        }
    }
}

#[test]
fn each_move_obeys_the_rules_during_all_faults() {
    let mut history = History::new(0, 120);
    history.cause_all_faults().unwrap();
    assert!(!history.run.oracle.moves.is_empty());
}

#[test]
#[ignore = "takes minutes; make check-balancing runs it"]
fn balancing_long_faults_break_no_rule() {
    let results = run_seeds(100, |seed| {
        let mut history = History::new(seed, 120);
        for _ in 0..2 {
            history.cause_all_faults()?;
        }
        history.run.advance(2 * DAY)?;
        Ok(history.run)
    });
    print_spread("imbalance at the end", &results, |run| run.cluster.imbalance());
    print_spread("automatic moves", &results, |run| run.oracle.moves.len() as f64);
    print_spread("percent of the bytes copied", &results, |run| {
        100.0 * run.copied_bytes() / run.cluster.used().iter().sum::<f64>()
    });
    let is_calm = enough_meet_goals(&results, |run| {
        let returns = run.oracle.moves.iter().filter(|done| done.is_return && run.cluster.now - done.at < DAY).count();
        ensure!(returns == 0, "{returns} leaders have returned within three hours, over a day after the last fault");
        Ok(())
    });

    // Some verdicts are rare in random clusters, so the scenarios count too.
    let scenarios = SCENARIOS.iter().map(|(_, scenario, _)| scenario().unwrap());
    let mut counts = BTreeMap::<String, usize>::new();
    let is_full_run = results.len() >= 100;
    for run in results.into_iter().map(|(_, run)| run).chain(scenarios) {
        for (name, count) in run.oracle.moves.iter().map(|done| (format!("{:?}", done.rule), 1)).chain(run.counts) {
            *counts.entry(name).or_default() += count;
        }
    }
    println!("{counts:?}");
    let rules = ["Volume", "Zone", "Leaders", "Replicas"];
    let verdicts = [
        "Complete",
        "Measuring",
        "Waiting",
        "Moving",
        "HotPartition",
        "NeedsReplicaMoves",
        "NoSpace",
        "LimitReached",
        "Constrained",
    ];
    for name in rules.into_iter().chain(verdicts).chain(FAULTS.map(|(name, _)| name)) {
        assert!(!is_full_run || counts.contains_key(name), "{name} has never occurred");
    }
    assert!(is_calm, "leaders flap in too many seeds");
}
