// SPDX-License-Identifier: Apache-2.0
//! Turns the batches of a response into buffered rows, without I/O. It stops before a record for which I/O is needed first.

use std::ops::ControlFlow;

use odradek_capture_columns::{BadRecord, Columns, Record, stored_timestamp_ms};
use odradek_capture_iceberg::{Environment, KeyChanges, PartitionPosition, Recognition, ScanState, Version};
use odradek_client::{ConsumedRecord, Fetched};
use odradek_records::SchemaId;

use super::events::Events;
use crate::buffers::{Buffers, Period};
use crate::decoder::{Decision, Decoder, MAX_LOOKUPS, Wanted};
use crate::errors::with_quotation;
use crate::options::{BadRecordPolicy, TableOptions};
use crate::planted::{Planted, PlantedBug};
use crate::probe::seen;
use crate::read_quota::ReadQuota;

/// A table decodes records for this long without a pause. An ordinary response takes a tenth of it.
const SLICE_MS: i64 = 100;

/// The headers that a row keeps. An empty one takes two bytes in a record, and about a hundred while it becomes a row.
const MAX_HEADERS: usize = 10_000;

/// What has to happen before the next record.
pub(super) enum Need {
    /// Its schema must be looked up.
    Schema,
    /// The table must get these columns.
    Columns(Box<Columns>),
    /// The largest buffer must be written.
    Memory,
    /// The table must commit: all buffers are in use for other days or hours, or many keys have changed.
    Commit,
    /// The other tables must get the thread.
    Pause,
    /// The user must say whether the table contains it, since it may be a lost record that has returned.
    Resume,
    /// The table must stop, for this reason.
    Stop(String),
}

impl From<odradek_client::Error> for Need {
    fn from(error: odradek_client::Error) -> Self {
        Self::Stop(error.to_string())
    }
}

pub(super) struct Intake<'a> {
    pub(super) options: &'a TableOptions,
    pub(super) environment: &'a dyn Environment,
    pub(super) buffer_bytes: usize,
    pub(super) columns: &'a Columns,
    /// Only if the table has one row for each key.
    pub(super) keys: Option<&'a mut KeyChanges>,
    pub(super) scan: &'a mut ScanState,
    pub(super) decoder: &'a mut Decoder,
    pub(super) buffers: &'a mut Buffers,
    pub(super) events: &'a mut Events,
    /// Always directly behind the rows in the buffers.
    pub(super) position: &'a mut PartitionPosition,
    pub(super) planted: Planted,
}

impl Intake<'_> {
    /// Reads from the position on, which `fetched` must contain.
    pub(super) fn absorb(&mut self, fetched: &mut Fetched) -> Result<(), Need> {
        fetched.offset = self.position.next_offset;
        let mut started_ms = None;
        let next = fetched.for_each(|record| {
            // The slice begins with its first record, so that even a batch that is slow to decompress makes progress.
            let now_ms = self.environment.now_ms();
            if now_ms - *started_ms.get_or_insert(now_ms) >= SLICE_MS {
                return Err(Need::Pause);
            }
            let seen = seen(&record);
            match self.position.recognise(seen) {
                Recognition::Returned if !self.planted.has(PlantedBug::ReturnedRecordIsNew) => {}
                Recognition::Uncertain if self.planted.has(PlantedBug::UncertainRecordHasReturned) => {}
                Recognition::Uncertain if !self.planted.has(PlantedBug::UncertainRecordIsNew) => {
                    return Err(Need::Resume);
                }
                _ => {
                    self.append(fetched.partition.partition, &record)?;
                    self.position.lost.may_follow = false;
                }
            }
            self.position.advance(seen);
            self.position.keep_epochs(self.options.limits.kept_epochs);
            Ok::<_, Need>(ControlFlow::Continue(()))
        })?;
        // Markers and aborted batches move the position too.
        if next > self.position.next_offset {
            self.position.next_offset = next;
            self.position.leader_epoch = fetched.leader_epoch_before(next).filter(|epoch| *epoch >= 0);
        }
        Ok(())
    }

    fn append(&mut self, partition: i32, record: &ConsumedRecord<'_>) -> Result<(), Need> {
        let period = self.buffers.period_of(record.timestamp);
        if self.buffers.is_full(self.buffer_bytes) {
            return Err(Need::Memory);
        }
        let has_many_keys = self.keys.as_ref().is_some_and(|keys| keys.entries() >= self.options.limits.commit_keys);
        if has_many_keys || self.buffers.lacks_buffer(period, self.options.limits.open_buffers) {
            return Err(Need::Commit);
        }
        let mut remaining = record.headers.iter().map(|header| (header.key, header.value));
        let headers: Vec<_> = remaining.by_ref().take(MAX_HEADERS).collect();
        let row = Record {
            partition,
            offset: record.offset,
            leader_epoch: Some(record.leader_epoch).filter(|epoch| *epoch >= 0),
            timestamp_ms: record.timestamp,
            key: record.key,
            headers: &headers,
            schema_id: match self.decoder.frame(record).map(|frame| frame.id) {
                Some(SchemaId::Number(id)) => Some(id),
                Some(SchemaId::Guid(_)) | None => None,
            },
            value: record.value,
        };
        let decision = if remaining.next().is_some() {
            Decision::Bad(BadRecord(format!(
                "the record has more than {MAX_HEADERS} headers; a row keeps only that many"
            )))
        } else if self.keys.is_some() && record.key.is_none() {
            Decision::Bad(BadRecord("the record has no key".to_owned()))
        } else {
            self.decoder.decide(partition, record, self.columns)
        };
        let outcome = match decision {
            Decision::LookUp => return Err(Need::Schema),
            Decision::Widen(wider) => return Err(Need::Columns(wider)),
            Decision::Bad(reason) => Err(reason),
            Decision::Tombstone if self.keys.is_some() => Ok(false),
            Decision::Tombstone => {
                self.buffers.append(period, self.columns, |rows| rows.append_tombstone(&row));
                Ok(true)
            }
            Decision::Decode(plan, payload) => {
                self.buffers.append(period, self.columns, |rows| rows.append(&row, plan, &payload)).map(|()| true)
            }
        };
        let has_row = outcome.or_else(|BadRecord(reason)| self.append_bad(period, &row, &reason))?;
        self.change_key(&row, has_row);
        Ok(())
    }

    /// A record without a row removes the row of its key. That includes a skipped bad record, because the earlier value is
    /// outdated, and compaction removes it from the topic too.
    fn change_key(&mut self, row: &Record<'_>, has_row: bool) {
        let Some(keys) = &mut self.keys else { return };
        let timestamp_ms = stored_timestamp_ms(row.timestamp_ms);
        let version = Version { partition: row.partition, offset: row.offset, timestamp_ms };
        if has_row {
            keys.add_row(row.key, version);
            self.scan.newest_ms = self.scan.newest_ms.max(timestamp_ms);
        } else if let Some(key) = row.key {
            keys.add_tombstone(key, version);
        }
    }

    /// Returns whether the record has got a row.
    fn append_bad(&mut self, period: Period, row: &Record<'_>, reason: &str) -> Result<bool, Need> {
        let place = format!("partition {}, offset {}", row.partition, row.offset);
        match self.options.on_bad_record {
            BadRecordPolicy::Keep => self.buffers.append(period, self.columns, |rows| rows.append_bad(row, reason)),
            BadRecordPolicy::Skip => {}
            BadRecordPolicy::Stop => {
                let advice = "to continue behind it, pass --on-bad-record=keep or --on-bad-record=skip";
                return Err(Need::Stop(with_quotation(&format!("bad record at {place}; {advice}"), reason)));
            }
        }
        self.events.bad_records += 1;
        self.events.last_bad_record = Some(format!("{place}: {reason}"));
        Ok(self.options.on_bad_record == BadRecordPolicy::Keep)
    }

    /// After [`Need::Schema`]: adds the ids that the remaining records need.
    pub(super) fn collect_ids(&self, fetched: &mut Fetched, wanted: &mut Wanted) {
        fetched.offset = self.position.next_offset;
        let (mut is_first, mut quota) = (true, ReadQuota::default());
        // A damaged batch is reported when the position has reached it.
        _ = fetched.for_each(|record| {
            let id = self.decoder.frame(&record).map(|frame| frame.id);
            wanted.epochs.insert(fetched.partition.partition, record.leader_epoch);
            if let Some(id) = id.filter(|id| self.decoder.needs_lookup(*id, fetched.partition.partition, &record)) {
                if std::mem::take(&mut is_first) { &mut wanted.first } else { &mut wanted.later }.insert(id);
            }
            Ok::<_, Need>(if wanted.later.len() < MAX_LOOKUPS { quota.spend(&record) } else { ControlFlow::Break(()) })
        });
    }
}
