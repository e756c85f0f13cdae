// SPDX-License-Identifier: Apache-2.0
//! The elementary move from one broker to another: what it does to the loads, and which constraints it must obey.

use super::{Broker, Planner, Stage, Transfer};
use crate::placement::MoveReason;
use crate::placement::load::{HOURLY, Load, percent};
use crate::placement::policy::{HIGH_PERCENT, LOW_PERCENT};
use crate::planted::PlantedBug;

/// A copy counts as at least this size, so that the daily bounds also limit the moves of empty partitions.
pub(super) const MIN_COPY_BYTES: u64 = 1024 * 1024;

impl Planner<'_> {
    /// Changes the planned placement without recording a reason. [`Planner::undo`] takes the change back.
    pub(super) fn try_out(&mut self, Transfer { partition, from, to }: Transfer) {
        if let (Some(one), Some(other)) = (self.slot(partition, from), self.slot(partition, to)) {
            self.change_replicas(partition, |replicas| replicas.swap(one, other));
        } else {
            self.relocate(partition, from, to);
        }
    }

    /// Takes back the latest transfers.
    pub(super) fn undo(&mut self, transfers: &[Transfer]) {
        for transfer in transfers.iter().rev() {
            self.try_out(Transfer { partition: transfer.partition, from: transfer.to, to: transfer.from });
        }
    }

    /// Changes the planned placement. A partition that changes several times keeps the reason of its first copy.
    pub(super) fn commit(&mut self, transfer: Transfer, reason: MoveReason) {
        let partition = transfer.partition;
        let replicas = &self.replicas[partition];
        if replicas.len() == self.layout.partitions[partition].replicas.len()
            && replicas.iter().all(|broker| self.has_bytes(partition, *broker))
        {
            self.reasons[partition] = reason;
        }
        self.try_out(transfer);
        if let Some(mut stages) = self.stages.take() {
            let (sources, targets) = (vec![self.brokers[transfer.from].id], vec![self.brokers[transfer.to].id]);
            stages.push(Stage { result: self.planned_move(partition), sources, targets });
            self.stages = Some(stages);
        }
    }

    /// The position of the broker among the partition's replicas.
    pub(super) fn slot(&self, partition: usize, broker: Broker) -> Option<usize> {
        self.replicas[partition].iter().position(|replica| *replica == broker)
    }

    /// The partitions with a replica on each broker.
    pub(super) fn partitions_by_broker(&self) -> Vec<Vec<usize>> {
        let mut on = vec![Vec::new(); self.brokers.len()];
        for (partition, replicas) in self.replicas.iter().enumerate() {
            for broker in replicas {
                on[*broker].push(partition);
            }
        }
        on
    }

    /// The load that the source loses and the target gains.
    pub(super) fn moved_load(&self, Transfer { partition, from, to }: Transfer) -> Load {
        let (load, replicas) = (&self.layout.partitions[partition].load, &self.replicas[partition]);
        if replicas.contains(&to) {
            load.leadership_cost(replicas.len())
        } else {
            self.slot(partition, from).map_or([0; 3], |slot| load.replica_cost(slot, replicas.len()))
        }
    }

    /// What a copy of the partition counts against a daily bound.
    pub(super) fn copy_charge(&self, partition: usize) -> u64 {
        self.layout.partitions[partition].pending_bytes().max(MIN_COPY_BYTES)
    }

    /// Computes the mean and the band of even loads. Returns whether a broker is above the floor.
    ///
    /// Otherwise every load up to the floor is even. Evening out bytes must not take a broker above the floor, or the
    /// next plan would weigh the load and take these moves back.
    pub(super) fn update_band(&mut self) -> bool {
        let staying = self.brokers.iter().filter(|broker| broker.is_staying).count().max(1) as i128;
        let total = |window: usize| self.brokers.iter().map(|broker| broker.load[window]).sum::<i128>();
        self.mean = std::array::from_fn(|window| total(window) / staying);
        let measurement = self.layout.measurement.filter(|_| !self.planted.has(PlantedBug::SpreadIgnoresLoad));
        let floor = measurement.map_or(i128::MAX, |measurement| measurement.min_load.into());
        let is_busy = self.brokers.iter().any(|broker| broker.load[HOURLY] > floor);
        let mean = self.mean[HOURLY];
        self.band = if is_busy { mean * LOW_PERCENT / 100..=mean * HIGH_PERCENT / 100 } else { 0..=floor };
        is_busy
    }

    /// The distance of the broker from the band, if its hourly load changed by this amount.
    pub(super) fn excess(&self, broker: Broker, change: i128) -> i128 {
        let broker = &self.brokers[broker];
        let load = broker.load[HOURLY] + change;
        if broker.is_staying { (load - load.clamp(*self.band.start(), *self.band.end())).abs() } else { 0 }
    }

    /// How the sum of these distances changes if an hourly load moves between two brokers.
    pub(super) fn excess_change(&self, from: Broker, to: Broker, load: i128) -> i128 {
        self.excess(from, -load) + self.excess(to, load) - self.excess(from, 0) - self.excess(to, 0)
    }

    pub(super) fn is_pinned(&self, partition: usize) -> bool {
        self.layout.partitions[partition].is_pinned && !self.planted.has(PlantedBug::PinIgnored)
    }

    /// Whether the partition may move for a load, a volume or a zone.
    pub(super) fn is_movable(&self, partition: usize) -> bool {
        let state = &self.layout.partitions[partition];
        state.has_leader && !state.is_out_of_sync && !state.is_moving() && !self.is_pinned(partition)
    }

    /// Whether share groups lose their locks if the partition leaves this broker.
    pub(super) fn ends_locks(&self, partition: usize, from: Broker) -> bool {
        self.layout.partitions[partition].load.has_locks && self.slot(partition, from) == Some(0)
    }

    /// Whether the broker may get further leaders and replicas now.
    pub(super) fn is_available(&self, broker: Broker) -> bool {
        let broker = &self.brokers[broker];
        broker.is_staying && broker.is_alive && !broker.is_avoided
    }

    /// Whether the broker is in the preferred zone of the partition's leader.
    pub(super) fn is_in_zone(&self, partition: usize, broker: Broker) -> bool {
        self.zones[partition] == Some(self.brokers[broker].rack)
    }

    /// Whether the transfer takes neither the leader nor the last replica out of the preferred zone.
    pub(super) fn keeps_zone(&self, Transfer { partition, from, to }: Transfer) -> bool {
        !self.is_in_zone(partition, from)
            || self.is_in_zone(partition, to)
            || (self.slot(partition, from) != Some(0) && self.count_in_rack(partition, self.brokers[from].rack) > 1)
    }

    /// The bytes that a replica of the partition would add to the broker's volume.
    pub(super) fn new_bytes(&self, partition: usize, broker: Broker) -> u64 {
        if self.has_bytes(partition, broker) { 0 } else { self.layout.partitions[partition].bytes }
    }

    /// Whether the replicas are spread over racks at least as evenly if one moves from this broker to that rack.
    pub(super) fn keeps_racks(&self, partition: usize, from: Broker, to_rack: usize) -> bool {
        let from_rack = self.brokers[from].rack;
        from_rack == to_rack || self.count_in_rack(partition, to_rack) < self.count_in_rack(partition, from_rack)
    }

    /// Whether racks, the zone and the target's volume allow this copy.
    pub(super) fn may_copy(&self, transfer: Transfer) -> bool {
        let Transfer { partition, from, to } = transfer;
        self.keeps_racks(partition, from, self.brokers[to].rack)
            && self.may_add(partition, to)
            && self.keeps_zone(transfer)
            && self.brokers[to].volume.can_take(self.new_bytes(partition, to), self.growth[partition])
    }

    /// Whether a transfer that evens out bytes or counts respects pins and zones, and undoes no automatic balancing.
    pub(super) fn may_even_out(&self, transfer: Transfer) -> bool {
        let keeps_balance = || {
            self.excess_change(transfer.from, transfer.to, self.moved_load(transfer)[HOURLY]) <= 0
                && !self.overfills_target(transfer)
        };
        !self.is_pinned(transfer.partition)
            && self.keeps_zone(transfer)
            && (self.layout.measurement.is_none() || keeps_balance())
    }

    /// Whether the transfer copies to a volume that would then be nearly full, and fuller than the source.
    fn overfills_target(&self, Transfer { partition, from, to }: Transfer) -> bool {
        let (source, target) = (&self.brokers[from].volume, &self.brokers[to].volume);
        let (bytes, growth) = (self.new_bytes(partition, to), self.growth[partition]);
        !self.replicas[partition].contains(&to)
            && !target.can_take(bytes, growth)
            && percent(target.forecast_with(bytes, growth), target.capacity)
                > percent(source.forecast_with(0, 0), source.capacity)
    }
}
