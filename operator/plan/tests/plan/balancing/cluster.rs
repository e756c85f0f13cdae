// SPDX-License-Identifier: Apache-2.0
//! Simulated brokers. They average the traffic of the partitions that they lead, copy replicas and elect leaders. Time passes in
//! whole minutes, and a broker's id is its position.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_plan::placement::{Layout, LayoutBroker, LayoutPartition, Space};

pub(super) const HOUR: u32 = 60;
pub(super) const DAY: u32 = 24 * HOUR;
/// The time constants of the three averages.
pub(super) const WINDOWS: [u32; 3] = [5, HOUR, DAY];
/// Positions in [`WINDOWS`].
pub(super) const SHORT: usize = 0;
pub(super) const HOURLY: usize = 1;
pub(super) const DAILY: usize = 2;
pub(super) const MEGABYTE: f64 = 1e6;
/// The usual `balance.min.load`. It is so low that the model's traffic matters.
pub(super) const MIN_LOAD: f64 = 0.1 * MEGABYTE;
const COPIED_BYTES_PER_MINUTE: f64 = 60.0 * 500.0 * MEGABYTE;

#[derive(Clone, Default)]
pub(super) struct Broker {
    pub(super) rack: usize,
    pub(super) capacity: f64,
    pub(super) started_at: u32,
    pub(super) is_fenced: bool,
    /// Whether its replicas are outside the ISR. This is also true while it is fenced.
    pub(super) is_lagging: bool,
    pub(super) is_cordoned: bool,
}

/// What one broker has measured as the leader of a partition. All figures are decayed sums.
#[derive(Clone, Default)]
pub(super) struct Meter {
    pub(super) broker: usize,
    pub(super) led_at: u32,
    /// Whether another broker has led the partition before.
    pub(super) is_taken_over: bool,
    pub(super) weight: [f64; 3],
    pub(super) written: [f64; 3],
    pub(super) read: [f64; 3],
    pub(super) growth: f64,
}

impl Meter {
    /// An idle partition is reported only after a change of its leader, so that the former leader's rate fades.
    pub(super) fn is_reported(&self) -> bool {
        self.is_taken_over || self.written[DAILY] + self.read[DAILY] > 0.0
    }
}

/// What one broker remembers about the moves of a partition.
#[derive(Clone, Default)]
pub(super) struct SeenMove {
    pub(super) moved_at: u32,
    pub(super) copied_at: Option<u32>,
}

#[derive(Clone, Default)]
pub(super) struct Partition {
    pub(super) topic: Arc<str>,
    pub(super) index: i32,
    /// During a reassignment, the replicas that it leads to.
    pub(super) replicas: Vec<usize>,
    pub(super) adding: Vec<usize>,
    pub(super) removing: Vec<usize>,
    pub(super) leader: usize,
    pub(super) bytes: f64,
    /// The part of `bytes` that is in the bucket too. A new replica does not copy it, but takes that space afterwards.
    pub(super) uploaded: f64,
    /// Bytes a second that each complete replica serves to the consumers of its rack. The model does not average them.
    pub(super) rack_reads: f64,
    /// The bytes that each replica in `adding` has copied.
    pub(super) copied: f64,
    pub(super) zone: Option<usize>,
    pub(super) is_pinned: bool,
    pub(super) has_locks: bool,
    /// Bytes a second, like `read` and `growth`.
    pub(super) written: f64,
    pub(super) read: f64,
    pub(super) growth: f64,
    /// The size at which the growth ends.
    pub(super) retention_bytes: Option<f64>,
    /// The share by which this minute's traffic differs from `written` and `read`.
    pub(super) noise: f64,
    /// Whether the traffic has ever been different.
    pub(super) has_varied: bool,
    pub(super) meters: Vec<Meter>,
    pub(super) seen_moves: BTreeMap<usize, SeenMove>,
    /// The time of the last move, even if no broker remembers it.
    pub(super) moved_at: Option<u32>,
}

impl Partition {
    pub(super) fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }

    /// The bytes that retention lets the partition gain.
    pub(super) fn max_growth(&self) -> Option<f64> {
        self.retention_bytes.map(|limit| (limit - self.bytes).max(0.0))
    }

    pub(super) fn is_moving(&self) -> bool {
        !self.adding.is_empty()
    }

    /// The replicas that store all records.
    pub(super) fn complete_replicas(&self) -> impl Iterator<Item = usize> {
        self.replicas.iter().chain(&self.removing).copied().filter(|id| self.adding.iter().all(|new| new != id))
    }

    pub(super) fn is_out_of_sync(&self, brokers: &[Broker]) -> bool {
        self.complete_replicas().any(|id| brokers[id].is_lagging)
    }

    pub(super) fn awaits_election(&self, brokers: &[Broker]) -> bool {
        let first = self.replicas[0];
        first != self.leader && !self.adding.contains(&first) && !brokers[first].is_lagging
    }

    pub(super) fn elect_preferred_leader(&mut self, brokers: &[Broker]) {
        if self.awaits_election(brokers) {
            self.leader = self.replicas[0];
        }
    }

    pub(super) fn reassign(&mut self, replicas: Vec<usize>, now: u32) {
        let complete: Vec<usize> = self.complete_replicas().collect();
        let adding: Vec<usize> = replicas.iter().copied().filter(|id| !complete.contains(id)).collect();
        let is_copy = adding != self.adding;
        if is_copy {
            self.copied = 0.0;
        }
        self.removing = complete.into_iter().filter(|id| !replicas.contains(id)).collect();
        (self.replicas, self.adding) = (replicas, adding);
        self.record_move(now, is_copy);
    }

    fn record_move(&mut self, now: u32, is_copy: bool) {
        self.moved_at = Some(now);
        for id in self.replicas.iter().chain(&self.removing) {
            let seen = self.seen_moves.entry(*id).or_default();
            *seen = SeenMove { moved_at: now, copied_at: is_copy.then_some(now).or(seen.copied_at) };
        }
    }

    fn copy(&mut self, brokers: &[Broker], now: u32) {
        if !self.is_moving() || self.replicas.iter().any(|id| brokers[*id].is_lagging) {
            return;
        }
        self.copied += COPIED_BYTES_PER_MINUTE;
        if self.copied >= self.bytes - self.uploaded {
            self.record_move(now, true);
            if self.removing.contains(&self.leader) {
                self.leader = self.replicas[0];
            }
            (self.adding, self.removing) = (Vec::new(), Vec::new());
        }
    }

    /// Adds one minute to the averages, of which the shares `kept` remain.
    fn measure(&mut self, kept: [f64; 3], now: u32) {
        if now.is_multiple_of(HOUR) {
            self.meters.retain(|meter| now - meter.led_at < 2 * DAY);
        }
        // The leader's meter is the first one.
        if self.meters.first().is_none_or(|meter| meter.broker != self.leader) {
            let known = self.meters.iter().position(|meter| meter.broker == self.leader);
            let meter = known.map_or_default(|at| self.meters.remove(at));
            self.meters.insert(0, Meter { broker: self.leader, is_taken_over: !self.meters.is_empty(), ..meter });
        }
        let (written, read) = (self.written * (1.0 + self.noise), self.read * (1.0 + self.noise));
        let mut added = [1.0 - kept[SHORT], 1.0 - kept[HOURLY], 1.0 - kept[DAILY]];
        self.meters[0].led_at = now;
        for meter in &mut self.meters {
            let add = |sums: &mut [f64; 3], value: f64| {
                let next = |window: usize| sums[window] * kept[window] + value * added[window];
                *sums = [next(SHORT), next(HOURLY), next(DAILY)];
            };
            add(&mut meter.weight, 1.0);
            add(&mut meter.written, written);
            add(&mut meter.read, read);
            meter.growth = meter.growth * kept[HOURLY] + self.growth * added[HOURLY];
            added = [0.0; 3];
        }
    }
}

/// What this traffic costs each of the replicas, if the first one leads.
pub(super) fn costs(replicas: &[usize], written: f64, read: f64) -> impl Iterator<Item = (usize, f64)> {
    let leading = (replicas.len() - 1) as f64 * written + read;
    replicas.iter().enumerate().map(move |(at, id)| (*id, 2.0 * written + if at == 0 { leading } else { 0.0 }))
}

pub(super) fn rack_name(rack: usize) -> String {
    format!("zone-{rack}")
}

pub(super) fn positions(ids: &[i32]) -> Vec<usize> {
    ids.iter().map(|id| usize::try_from(*id).unwrap()).collect()
}

#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) now: u32,
    /// `balance.min.load`; `None` leaves it at the brokers' default.
    pub(super) min_load: Option<f64>,
    pub(super) brokers: Vec<Broker>,
    /// The partitions of a topic are next to each other.
    pub(super) partitions: Vec<Partition>,
}

impl Cluster {
    /// Brokers that have just started, with ample space.
    pub(super) fn new(brokers: usize, racks: usize) -> Self {
        let broker = |id| Broker { rack: id % racks, capacity: 1e15, ..Broker::default() };
        Self { now: 0, min_load: Some(MIN_LOAD), brokers: (0..brokers).map(broker).collect(), partitions: Vec::new() }
    }

    /// Adds a partition of 1 GB, to which clients write 1 MB a second for one reader.
    pub(super) fn add(&mut self, topic: &str, replicas: &[usize]) -> &mut Partition {
        let previous = self.partitions.last().filter(|last| &*last.topic == topic);
        let (topic, index) =
            previous.map_or_else(|| (topic.into(), 0), |last| (Arc::clone(&last.topic), last.index + 1));
        self.partitions.push(Partition {
            topic,
            index,
            replicas: replicas.to_vec(),
            leader: replicas[0],
            bytes: 1000.0 * MEGABYTE,
            written: MEGABYTE,
            read: MEGABYTE,
            ..Partition::default()
        });
        self.partitions.last_mut().unwrap()
    }

    pub(super) fn position(&self, topic: &str, index: i32) -> usize {
        let found = self.partitions.iter().position(|found| found.index == index && &*found.topic == topic);
        found.unwrap_or_else(|| panic!("{topic}-{index} does not exist"))
    }

    pub(super) fn pass_minute(&mut self) {
        self.now += 1;
        let kept = WINDOWS.map(|window| (-1.0 / f64::from(window)).exp());
        for partition in &mut self.partitions {
            partition.growth = partition.growth.min(partition.max_growth().unwrap_or(f64::INFINITY) / 60.0);
            partition.bytes += 60.0 * partition.growth;
            partition.copy(&self.brokers, self.now);
            // The controller's own elections fall between two rounds.
            if self.now % 5 == 2 {
                partition.elect_preferred_leader(&self.brokers);
            }
            partition.measure(kept, self.now);
        }
    }

    /// Drops what a broker keeps in memory.
    pub(super) fn clear_memory(&mut self, broker: usize) {
        for partition in &mut self.partitions {
            partition.meters.retain(|meter| meter.broker != broker);
            partition.seen_moves.remove(&broker);
        }
    }

    /// The bytes on each volume.
    pub(super) fn used(&self) -> Vec<f64> {
        let mut used = vec![0.0; self.brokers.len()];
        for partition in &self.partitions {
            partition.replicas.iter().chain(&partition.removing).for_each(|id| used[*id] += partition.bytes);
            partition.adding.iter().for_each(|id| used[*id] -= partition.bytes - partition.copied);
        }
        used
    }

    pub(super) fn spaces(&self) -> Vec<Space> {
        let volumes = self.brokers.iter().map(|broker| broker.capacity).zip(self.used());
        volumes.map(|(total, used)| Space { total: total as u64, free: (total - used) as u64 }).collect()
    }

    /// The bytes a second that each broker serves to the consumers of its rack.
    pub(super) fn rack_reads(&self) -> Vec<f64> {
        let mut reads = vec![0.0; self.brokers.len()];
        for partition in self.partitions.iter().filter(|partition| partition.rack_reads > 0.0) {
            partition.complete_replicas().for_each(|id| reads[id] += partition.rack_reads);
        }
        reads
    }

    /// The real load of each broker, with the current leaders and without this minute's noise.
    pub(super) fn loads(&self) -> Vec<f64> {
        let mut loads = self.rack_reads();
        for partition in &self.partitions {
            partition.complete_replicas().for_each(|id| loads[id] += 2.0 * partition.written);
            loads[partition.leader] += (partition.replicas.len() - 1) as f64 * partition.written + partition.read;
        }
        loads
    }

    /// The highest load divided by the mean, or by the cost of the busiest partition for its leader if that is more.
    pub(super) fn imbalance(&self) -> f64 {
        let loads = self.loads();
        let mean = loads.iter().sum::<f64>() / loads.len() as f64;
        let all = self.partitions.iter().filter_map(|found| costs(&found.replicas, found.written, found.read).next());
        loads.into_iter().fold(0.0, f64::max) / all.map(|(_, cost)| cost).fold(mean, f64::max)
    }

    /// The layout as the operator reads it, still without loads.
    pub(super) fn layout(&self) -> Layout {
        let ids = |positions: &[usize]| positions.iter().map(|id| *id as i32).collect::<Vec<_>>();
        let brokers = (0..).zip(&self.brokers).zip(self.spaces()).map(|((id, broker), space)| LayoutBroker {
            id,
            rack: Some(rack_name(broker.rack)),
            is_alive: !broker.is_fenced,
            is_cordoned: broker.is_cordoned,
            space: (!broker.is_fenced).then_some(space),
            ..LayoutBroker::default()
        });
        let partitions = self.partitions.iter().map(|partition| LayoutPartition {
            topic: Arc::clone(&partition.topic),
            index: partition.index,
            replicas: ids(&partition.replicas),
            adding: ids(&partition.adding),
            removing: ids(&partition.removing),
            has_leader: true,
            bytes: partition.bytes as u64,
            uploaded_bytes: partition.uploaded as u64,
            bytes_to_copy: (partition.bytes - partition.uploaded - partition.copied) as u64
                * partition.adding.len() as u64,
            is_out_of_sync: partition.is_out_of_sync(&self.brokers),
            awaits_election: partition.awaits_election(&self.brokers),
            ..LayoutPartition::default()
        });
        Layout { brokers: brokers.collect(), partitions: partitions.collect(), ..Layout::default() }
    }
}
