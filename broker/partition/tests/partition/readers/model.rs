// SPDX-License-Identifier: Apache-2.0
//! All records that a log has had since its last truncation, and what a reader may get of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use odradek_log::AbortedTransaction;
use odradek_model::{Offset, ProducerId, Timestamp};
use odradek_records::Batches;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Content {
    /// The number at the start of its value, and whether no other record has its key.
    Data {
        number: i64,
        has_own_key: bool,
    },
    Marker {
        is_commit: bool,
    },
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Record {
    pub(crate) content: Content,
    pub(crate) timestamp: Timestamp,
    /// The producer of its transaction.
    pub(crate) producer: Option<ProducerId>,
    pub(crate) starts_batch: bool,
}

/// The records by their offsets.
#[derive(Clone, Default, Debug)]
pub(crate) struct Model(pub(crate) BTreeMap<Offset, Record>);

impl Model {
    /// The offset of the marker that ends the transaction of a record, and whether it commits.
    fn marker_of(&self, offset: Offset) -> Option<(Offset, bool)> {
        let producer = self.0[&offset].producer?;
        self.0.range(offset..).find_map(|(at, record)| match record.content {
            Content::Marker { is_commit } if record.producer == Some(producer) => Some((*at, is_commit)),
            _ => None,
        })
    }

    /// The records in a range that compaction never removes. An open transaction may still be aborted.
    fn permanent(&self, range: Range<Offset>) -> impl Iterator<Item = (Offset, &Record)> {
        let records = self.0.range(range.start..range.end.max(range.start)).map(|(offset, record)| (*offset, record));
        records.filter(|(offset, record)| {
            matches!(record.content, Content::Data { has_own_key: true, .. })
                && (record.producer.is_none() || self.marker_of(*offset).is_some_and(|(_, is_commit)| is_commit))
        })
    }

    /// Checks that batches have the records of this range, and no others. Returns the offsets of their data records.
    pub(crate) fn check_batches(&self, bytes: &[u8], range: Range<Offset>) -> Result<BTreeSet<Offset>, String> {
        let mut found = BTreeSet::new();
        for batch in Batches::new(bytes) {
            let batch = batch.and_then(|batch| batch.verify().map(|()| batch)).map_err(|error| error.to_string())?;
            for record in batch.records().expect("uncompressed").iter() {
                let record = record.expect("it has its checksum");
                let offset = batch.header.base_offset + i64::from(record.offset_delta);
                let expected = self.0.get(&offset).filter(|_| offset < range.end).map(|record| record.content);
                let is_expected = match expected {
                    Some(Content::Data { number, .. }) => {
                        found.insert(offset)
                            && record.value.is_some_and(|value| value.starts_with(&number.to_be_bytes()))
                    }
                    Some(Content::Marker { .. }) => batch.header.is_control(),
                    None => false,
                };
                if !is_expected {
                    return Err(format!("a read of {range:?} has another record at {offset} than {expected:?}"));
                }
            }
        }
        match self.permanent(range.clone()).find(|(offset, _)| !found.contains(offset)) {
            Some((offset, _)) => Err(format!("a read of {range:?} lacks the record at {offset}")),
            None => Ok(found),
        }
    }

    /// Checks that the transactions of these records have a committed end, and that exactly the aborted ones are listed.
    pub(crate) fn check_aborted(
        &self,
        offsets: &BTreeSet<Offset>,
        listed: &[AbortedTransaction],
        high_watermark: Offset,
    ) -> Result<(), String> {
        for offset in offsets.iter().filter(|offset| self.0[*offset].producer.is_some()) {
            let Some((_, is_commit)) = self.marker_of(*offset).filter(|(at, _)| *at < high_watermark) else {
                return Err(format!("the transaction of the record at {offset} is open"));
            };
            let is_listed = listed.iter().any(|aborted| {
                Some(aborted.producer_id) == self.0[offset].producer
                    && (aborted.first_offset..aborted.last_offset).contains(offset)
            });
            if is_listed == is_commit {
                return Err(format!("the record at {offset} is committed: {is_commit}, but aborted are {listed:?}"));
            }
        }
        Ok(())
    }

    /// Checks the result of a search by time: it is a record in `visible`, and no record from `start` on is a better one.
    pub(crate) fn check_search(
        &self,
        found: Option<(Offset, Timestamp)>,
        (visible, start): (Range<Offset>, Offset),
        is_better: impl Fn(Offset, Timestamp) -> bool,
    ) -> Result<(), String> {
        if let Some((offset, timestamp)) = found
            && !(visible.contains(&offset) && self.0.get(&offset).is_some_and(|record| record.timestamp == timestamp))
        {
            return Err(format!("a search found {found:?}, which is no record in {visible:?}"));
        }
        match self.permanent(start..visible.end).find(|(offset, record)| is_better(*offset, record.timestamp)) {
            Some(better) => Err(format!("a search found {found:?} instead of {better:?}")),
            None => Ok(()),
        }
    }
}
