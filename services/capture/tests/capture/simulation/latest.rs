// SPDX-License-Identifier: Apache-2.0
//! The checks of a table with one row for each key. The ids of a key's records ascend in the order in which they replace each other.

use std::collections::BTreeMap;

use odradek_capture::BadRecordPolicy;

use super::checker::{Checker, Content, contains};
use super::journal::Violation;
use super::topic::{Record, Removal};
use super::values::Value;

impl Checker<'_> {
    /// The committed records that replace this one, with their ids. No record replaces another one in a table that only appends.
    fn successors(&self, id: usize) -> impl Iterator<Item = (usize, &Record)> {
        let key = self.topic.records[id].key.as_ref().filter(|_| self.profile.mode.is_latest());
        let later = self.topic.records.iter().enumerate().skip(id + 1);
        later.filter(move |(_, record)| record.is_committed && key.is_some() && record.key.as_ref() == key)
    }

    /// Whether a record needs no row, because it is a tombstone, or because of a later record of its key.
    pub(super) fn is_superseded(&self, content: &Content, id: usize) -> bool {
        let record = &self.topic.records[id];
        let mut is_compacted = record.removal == Some(Removal::Compaction);
        let skips = self.profile.on_bad_record == BadRecordPolicy::Skip;
        let mut supersedes = |(id, later): (usize, &Record)| {
            is_compacted |= later.removal == Some(Removal::Compaction);
            content.ids.contains(&id)
                || content.deleted.contains(&id)
                || later.value == Value::Tombstone
                || (skips && !matches!(later.value, Value::Valid(_)))
                // The topic then lacks the key, as it does after a tombstone.
                || (is_compacted && later.removal == Some(Removal::Truncation))
        };
        self.profile.mode.is_latest() && (record.value == Value::Tombstone || self.successors(id).any(&mut supersedes))
    }

    /// The records that are still in the log, and should have replaced or removed a row. Each comes with that row's record.
    pub(super) fn unapplied<'a>(&'a self, content: &'a Content) -> impl Iterator<Item = (&'a Record, &'a Record)> {
        content.ids.iter().flat_map(move |id| {
            let later = self.successors(*id).map(|(_, record)| record);
            let due = later.filter(move |record| record.removal.is_none() && !contains(&content.accepted, record));
            due.map(move |record| (record, &self.topic.records[*id]))
        })
    }

    /// Checks a commit of the capture.
    pub(super) fn check_keys(&mut self, parent: &Content, content: &Content) {
        let records = &self.topic.records;
        let mut rows = BTreeMap::new();
        for (id, key) in content.ids.iter().filter_map(|id| Some((*id, records[*id].key.as_ref()?))) {
            if rows.insert(key, id).is_some() || records[id].value == Value::Tombstone {
                self.journal
                    .fail(Violation::Repeated, format!("{:?} has a row that its key must not have", records[id]));
            }
        }
        for record in content.ids.difference(&parent.ids).map(|id| &records[*id]) {
            if contains(&parent.read, record) && !record.reuses_offset {
                self.journal.fail(Violation::Repeated, format!("the row of {record:?} has returned"));
            }
        }
        for &id in parent.ids.difference(&content.ids) {
            match records[id].key.as_ref().and_then(|key| rows.get(key)) {
                Some(&new) if new < id => {
                    self.journal.fail(Violation::Stale, format!("{:?} has replaced {:?}", records[new], records[id]));
                }
                Some(&new) if records[new].partition != records[id].partition => {
                    self.journal.count("row replaced from another partition", id);
                }
                None if parent.read == content.read => self.journal.count("row removed after a missed tombstone", id),
                _ => {}
            }
        }
        // Between partitions, only the end of the history shows the right row.
        let is_read = |(later, row): &(&Record, &Record)| {
            later.partition == row.partition && !later.reuses_offset && contains(&content.read, later)
        };
        let stale = self.unapplied(content).find(is_read).map(|(later, row)| format!("{row:?} outlives {later:?}"));
        let missed = content.ids.iter().filter(|_| !content.is_scan_due).find_map(|id| {
            let (row, (_, last)) = (&records[*id], self.successors(*id).last()?);
            let is_passed = is_read(&(last, row)) && !contains(&content.accepted, last);
            (is_passed && self.must_be_found(content, row, last))
                .then(|| format!("{row:?} outlives {last:?}, and no scan is due"))
        });
        if let Some(details) = stale.or(missed) {
            self.journal.fail(Violation::Stale, details);
        }
    }

    /// Whether a scan has to notice that compaction has removed this row's record and the tombstone after it.
    fn must_be_found(&self, content: &Content, row: &Record, tombstone: &Record) -> bool {
        // The rows of other logs are exempt, and so are later rows with the same offsets and timestamps.
        let may_be_exempt = self.topic.generation > 0 || content.divergences.contains(&(0, row.partition));
        tombstone.value == Value::Tombstone
            && tombstone.partition == row.partition
            && tombstone.removal == Some(Removal::Compaction)
            && !may_be_exempt
            && row.offset >= self.topic.logs[row.partition as usize].offsets.start
    }

    /// Describes a row that should be gone if no further commit follows.
    pub(super) fn find_stale_row(&self, content: &Content) -> Option<(Violation, String)> {
        let is_current = |(_, record): &(usize, &Record)| {
            record.generation == self.topic.generation && record.removal != Some(Removal::Truncation)
        };
        let stale = content.ids.iter().find_map(|id| {
            let (row, (last_id, last)) = (&self.topic.records[*id], self.successors(*id).filter(is_current).last()?);
            let is_due = match last.removal {
                // Otherwise the row may come from a partition that was read after another program had deleted the later one.
                None => !content.deleted.contains(&last_id),
                Some(Removal::Compaction) => self.must_be_found(content, row, last),
                Some(Removal::Retention | Removal::GiveUp | Removal::Truncation) => false,
            };
            (is_due && !contains(&content.accepted, last))
                .then(|| (Violation::Stale, format!("{row:?} outlives {last:?}")))
        });
        let has_keys = content.ids.iter().any(|id| self.topic.records[*id].key.is_some());
        stale.or_else(|| (content.is_scan_due && has_keys).then(|| (Violation::Behind, "a scan is due".to_owned())))
    }
}
