// SPDX-License-Identifier: Apache-2.0
//! The coordinator's log in a test. It contains plain and transactional records, and the ends of transactions.

use std::collections::BTreeMap;

use bytes::Bytes;
use odradek_coordinator::{AppendToken, CoordinatorMachine, JournalRecord};
use odradek_model::ProducerId;

use crate::GroupEffect;
use crate::GroupSettings;
use crate::coordinator::GroupCoordinator;

#[derive(Clone, Debug)]
pub(super) enum Entry {
    Record { producer: Option<ProducerId>, record: JournalRecord },
    Marker { producer: ProducerId, is_commit: bool },
}

/// What the effect appends.
pub(super) fn appended(effect: &GroupEffect) -> Option<(AppendToken, Vec<Entry>)> {
    match effect {
        GroupEffect::Append { token, producer, records } => {
            let producer = producer.map(|producer| producer.id);
            let entries = records.iter().map(|record| Entry::Record { producer, record: record.clone() });
            Some((*token, entries.collect()))
        }
        GroupEffect::AppendMarker { token, marker } => {
            Some((*token, vec![Entry::Marker { producer: marker.producer.id, is_commit: marker.is_commit }]))
        }
        GroupEffect::Reply { .. } | GroupEffect::Act(_) => None,
    }
}

/// A coordinator that has replayed the journal and does not serve yet.
pub(super) fn replay(journal: &[Entry], settings: GroupSettings) -> GroupCoordinator {
    let mut coordinator = GroupCoordinator::new(settings);
    for entry in journal {
        match entry {
            Entry::Record { producer, record } => {
                coordinator.replay(*producer, &record.key, record.value.as_deref()).expect("our own records");
            }
            Entry::Marker { producer, is_commit } => coordinator.replay_marker(*producer, *is_commit),
        }
    }
    coordinator
}

/// What the log cleaner leaves: before the first record of an open transaction, only the last record of each key that is
/// not in an aborted transaction.
pub(super) fn compacted(journal: &[Entry]) -> Vec<Entry> {
    let mut next_marker = BTreeMap::new();
    let mut is_committed = vec![None; journal.len()];
    for (at, entry) in journal.iter().enumerate().rev() {
        is_committed[at] = match entry {
            Entry::Record { producer: Some(producer), .. } => next_marker.get(producer).copied(),
            Entry::Record { producer: None, .. } => Some(true),
            Entry::Marker { producer, is_commit } => {
                next_marker.insert(*producer, *is_commit);
                Some(true)
            }
        };
    }
    let end = is_committed.iter().position(Option::is_none).unwrap_or(journal.len());
    let mut last: BTreeMap<&Bytes, usize> = BTreeMap::new();
    for (at, entry) in journal[..end].iter().enumerate() {
        if let Entry::Record { record, .. } = entry
            && is_committed[at] == Some(true)
        {
            last.insert(&record.key, at);
        }
    }
    let stays = |at: usize, entry: &Entry| match entry {
        Entry::Record { record, .. } => at >= end || last.get(&record.key) == Some(&at),
        Entry::Marker { .. } => true,
    };
    journal.iter().enumerate().filter(|(at, entry)| stays(*at, entry)).map(|(_, entry)| entry.clone()).collect()
}
