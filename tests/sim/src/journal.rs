// SPDX-License-Identifier: Apache-2.0
//! The committed records of a coordinator, in memory.

use std::collections::{BTreeMap, BTreeSet};

use odradek_coordinator::{CoordinatorMachine, JournalRecord};

use crate::Random;

#[derive(Debug, Default)]
pub(crate) struct Journal(Vec<JournalRecord>);

impl Journal {
    pub(crate) fn append(&mut self, records: Vec<JournalRecord>) {
        self.0.extend(records);
    }

    /// Removes any of the replaced records, and of the tombstones that delete nothing. A coordinator that loads during a
    /// compaction sees such gaps.
    pub(crate) fn compact(&mut self, random: &mut Random) {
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

    /// Gives a new coordinator all records. It does not serve yet.
    pub(crate) fn replay<M: CoordinatorMachine>(&self, mut coordinator: M) -> M {
        for record in &self.0 {
            coordinator.replay(None, &record.key, record.value.as_deref()).expect("a coordinator wrote the record");
        }
        coordinator
    }
}
