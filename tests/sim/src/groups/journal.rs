// SPDX-License-Identifier: Apache-2.0
//! The committed records of a coordinator, in memory.

use std::collections::{BTreeMap, BTreeSet};

use odradek_coordinator_runtime::{CoordinatorMachine, JournalRecord};
use odradek_groups::{GroupCoordinator, PlantedBug};

use super::member::settings;
use crate::Random;

#[derive(Debug, Default)]
pub(super) struct Journal(Vec<JournalRecord>);

impl Journal {
    pub(super) fn append(&mut self, records: Vec<JournalRecord>) {
        self.0.extend(records);
    }

    /// Removes any of the replaced records, and of the tombstones that delete nothing. A coordinator that loads during a
    /// compaction sees such gaps.
    pub(super) fn compact(&mut self, random: &mut Random) {
        let latest: BTreeMap<_, _> =
            self.0.iter().enumerate().map(|(index, record)| (record.key.clone(), index)).collect();
        let (chance, mut kept) = (random.pick(&[300, 800, 1_000]), BTreeSet::new());
        for (index, record) in std::mem::take(&mut self.0).into_iter().enumerate() {
            let is_obsolete = index < latest[&record.key] || (record.value.is_none() && !kept.contains(&record.key));
            if !(is_obsolete && random.per_mille(chance)) {
                kept.insert(record.key.clone());
                self.0.push(record);
            }
        }
    }

    /// A coordinator that has all records, and does not serve yet.
    pub(super) fn replay(&self, planted: Option<PlantedBug>) -> GroupCoordinator {
        let mut coordinator = GroupCoordinator::new(settings());
        if let Some(bug) = planted {
            coordinator.plant(bug);
        }
        for record in &self.0 {
            coordinator.replay(None, &record.key, record.value.as_deref()).expect("a coordinator wrote the record");
        }
        coordinator
    }
}
