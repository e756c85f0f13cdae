// SPDX-License-Identifier: Apache-2.0
//! The faults of the object store, and changes of the tiered topic's settings. They are all within the budget, so they also happen
//! while the cluster recovers from a loss of data.

use bytes::Bytes;
use odradek_disk::Outage;
use odradek_metadata::{AlterSettings, ControllerCommand, ResourceChanges, SettingOperation, SettingsResource};
use odradek_objects::{StoreErrorKind, StoreFaults};

use super::Fault;
use crate::Happening;
use crate::cluster::message::Request;
use crate::cluster::process::Input;
use crate::cluster::profile::{PartialFault, TieredProfile, TieredWorkload};
use crate::cluster::store::describe_key;
use crate::cluster::workload::TRANSACTIONAL;
use crate::cluster::workload::queue::JOBS;
use crate::cluster::world::World;
use crate::network::Endpoint;

/// The shortest and the longest outage of the store, and time between two outages.
const OUTAGE_MS: (u64, u64) = (200, 1_800);
const BETWEEN_OUTAGES_MS: (u64, u64) = (500, 3_500);

impl World {
    pub(super) fn begin_tiered_faults(&mut self) {
        let Some(tiered) = self.profile.tiered else { return };
        let duration_ms = self.profile.faults_ms;
        self.tiered.bucket.set_faults(tiered.store_faults());
        match self.profile.backup.and_then(|backup| backup.long_outage_ms) {
            Some((after_ms, outage_ms)) => self.schedule_fault((after_ms, after_ms), Fault::BreakStoreFor(outage_ms)),
            None => self.schedule_fault(BETWEEN_OUTAGES_MS, Fault::BreakStore),
        }
        if tiered.loses_all_power {
            self.schedule_fault((1_000, 4_000), Fault::LoseUnsyncedWrites);
        }
        match tiered.workload {
            TieredWorkload::Switches => self.schedule_fault((500, 3_000), Fault::SwitchTiering),
            // By then, the replicas have had time for the two passes that remove a tombstone.
            TieredWorkload::Compacted => {
                self.schedule_fault((duration_ms * 3 / 8, duration_ms * 5 / 8), Fault::SwitchTiering);
            }
            TieredWorkload::Records | TieredWorkload::Transactions | TieredWorkload::Queue => {}
        }
    }

    pub(super) fn end_tiered_faults(&mut self) {
        if self.profile.tiered.is_some() {
            self.tiered.bucket.set_faults(StoreFaults::default());
            self.repair_store();
        }
    }

    fn schedule_repair_and_next_outage(&mut self, outage_ms: u64) {
        self.schedule_fault((outage_ms, outage_ms), Fault::RepairStore);
        self.schedule_fault((outage_ms + BETWEEN_OUTAGES_MS.0, outage_ms + BETWEEN_OUTAGES_MS.1), Fault::BreakStore);
    }

    pub(super) fn break_store_for(&mut self, outage_ms: u64) {
        self.schedule_repair_and_next_outage(outage_ms);
        self.sim.tally.note(Happening::StoreOutage);
        self.sim.trace(|| format!("store: all requests fail for {outage_ms} ms"));
        self.tiered.bucket.set_outage(Some(StoreErrorKind::Unavailable));
    }

    /// Begins an outage of the store, and schedules its end and the next outage.
    pub(super) fn break_store(&mut self) {
        let outage_ms = self.sim.random.between(OUTAGE_MS.0, OUTAGE_MS.1);
        self.schedule_repair_and_next_outage(outage_ms);
        if self.profile.tiered.is_some_and(|tiered| tiered.damages_objects) && self.sim.random.per_mille(600) {
            return self.damage_object();
        }
        if self.sim.random.per_mille(300) {
            let fault = self.sim.random.pick(&PartialFault::ALL);
            self.begin_partial_fault(fault);
            return;
        }
        if self.profile.tiered.is_some_and(|tiered| tiered.loses_objects) && !self.backup.has_had_disaster {
            self.lose_objects();
            if self.sim.random.per_mille(600) {
                return;
            }
        }
        self.sim.tally.note(Happening::StoreOutage);
        let kind =
            self.sim.random.pick(&[StoreErrorKind::Unavailable, StoreErrorKind::Denied, StoreErrorKind::InvalidConfig]);
        match self.sim.random.between(0, 2) {
            0 => {
                self.sim.trace(|| format!("store: all requests fail with {kind:?}"));
                self.tiered.bucket.set_outage(Some(kind));
            }
            1 => {
                self.sim.trace(|| format!("store: all reads fail with {kind:?}"));
                for machine in &self.machines {
                    machine.store.reads.set_client_outage(Some(kind));
                }
            }
            _ => {
                let id = self.sim.random.between(0, self.machines.len() as u64 - 1) as usize;
                self.sim.trace(|| format!("store: the requests of {id} fail with {kind:?}"));
                self.machines[id].store.set_outage(Some(kind));
            }
        }
    }

    /// Removes, truncates or corrupts a live object, often the head, until [`Self::repair_store`] brings it back.
    fn damage_object(&mut self) {
        let keys = self.partitions_of(&[TieredProfile::TOPIC, TRANSACTIONAL, JOBS]);
        let Some(partition) = keys.first().and_then(|key| self.oracle.tiered.partitions.get(key)) else { return };
        let (live, bucket, random) = (partition.live_objects(), &self.tiered.bucket, &mut self.sim.random);
        let Some(head) = live.last() else { return };
        let (key, content) = if random.per_mille(400) { *head } else { random.pick(&live) };
        let position = random.between(0, content.len() as u64 - 1) as usize;
        let harm = match random.between(0, 2) {
            0 => {
                bucket.remove(key);
                "missing"
            }
            1 => {
                bucket.insert(key, content.slice(..position));
                "truncated"
            }
            _ => {
                let mut flipped = content.to_vec();
                flipped[position] ^= 1;
                bucket.insert(key, Bytes::from(flipped));
                "corrupt"
            }
        };
        self.sim.trace(|| format!("store: {} is {harm}", describe_key(key)));
        self.sim.tally.note(Happening::ObjectDamaged);
        self.tiered.damaged_object = Some((key.to_owned(), content.clone()));
    }

    pub(in crate::cluster) fn repair_store(&mut self) {
        self.sim.trace(|| "store: the outage ends".to_owned());
        self.tiered.bucket.set_outage(None);
        for machine in &self.machines {
            machine.store.set_outage(None);
            machine.store.lift_limits();
        }
        if let Some((key, content)) = self.tiered.damaged_object.take() {
            self.tiered.bucket.insert(&key, content);
        }
    }

    /// Leaders upload records before any replica has fsynced them, so the next leader often ends below the tiered end. Unlike
    /// the faults of the store, this one is beyond the budget.
    pub(super) fn lose_unsynced_writes(&mut self) {
        self.note_fault_after_damage();
        self.lose_all_power(&[Outage::PowerLossOfAllUnsynced]);
        self.schedule_fault((5_000, 9_000), Fault::LoseUnsyncedWrites);
    }

    /// Whether uploads still have to be switched on before the run can end.
    pub(in crate::cluster) fn awaits_last_switch(&self) -> bool {
        self.is_topic_setting_true(TieredProfile::COPY_DISABLE)
            || (self.has_workload(TieredWorkload::Compacted) && !self.is_topic_setting_true(TieredProfile::ENABLE))
    }

    pub(super) fn is_topic_setting_true(&self, name: &str) -> bool {
        let value = self.newest_image.topic(self.switched_topic()).and_then(|topic| topic.overrides.get(name));
        value.is_some_and(|value| value == "true")
    }

    pub(in crate::cluster) fn alter_tiered_topic(&mut self, settings: Vec<(String, Option<String>)>) {
        self.alter_settings(SettingsResource::Topic(self.switched_topic().to_owned()), settings);
    }

    /// Sends the settings to the active controller, if there is one. No client waits for the response.
    pub(in crate::cluster) fn alter_settings(
        &mut self,
        resource: SettingsResource,
        settings: Vec<(String, Option<String>)>,
    ) {
        self.sim.trace(|| format!("{resource:?} is to get {settings:?}"));
        let changes = settings.into_iter().map(|(name, value)| (name, SettingOperation::Set(value))).collect();
        let resources = vec![ResourceChanges { resource, changes, replace_all: false }];
        self.send_to_controller(ControllerCommand::AlterSettings(AlterSettings { resources, validate_only: false }));
    }

    pub(super) fn send_to_controller(&mut self, command: ControllerCommand) {
        let Some(controller) = self.controller() else { return };
        let input = Input::Requested(Endpoint::Client(0), u64::MAX, Request::Admin(command));
        self.sim.schedule_input(0, self.sim.process(controller), input);
    }
}
