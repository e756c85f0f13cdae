// SPDX-License-Identifier: Apache-2.0
//! The records of `__share_group_state`, in Kafka's formats (`ShareSnapshotKey`, `ShareSnapshotValue`,
//! `ShareUpdateKey`, `ShareUpdateValue`).
//!
//! Data that Kafka's formats do not provide for is stored in tagged fields numbered from 10,000, which Kafka's tools
//! ignore.

use bytes::Bytes;
use odradek_coordinator::{ACCOUNT_TAG, MalformedRecord, RecordReader, RecordWriter};
use odradek_model::{Account, Timestamp, TopicId, TopicIdPartition};
use uuid::Uuid;

use crate::messages::{EpochOffset, ShareKey, Writer};
use crate::payer::Payer;
use crate::state::{RangeState, StateChange, StoredRange};

/// Kafka's `DeliveryCompleteCount`.
const FINISHED_TAG: u32 = 0;
const LARGEST_TIMESTAMP_TAG: u32 = 10_000;
const DEAD_TAG: u32 = 10_001;
const LOAD_ID_TAG: u32 = 10_002;
const SEQUENCE_TAG: u32 = 10_003;
const REMOVED_TAG: u32 = 10_009;
const HISTORY_TAG: u32 = 10_010;
const PAYER_TAG: u32 = 10_020;
/// In a range.
const NOT_BEFORE_TAG: u32 = 10_000;
/// The start offset of a deletion's marker; for Kafka, a state without a start.
const DELETED: i64 = -1;

/// The first field of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RecordType {
    Snapshot = 0,
    Update = 1,
}

/// A snapshot or an update.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Value {
    pub(crate) snapshot_epoch: i32,
    /// An update has no state epoch.
    pub(crate) writer: Writer,
    pub(crate) sequence: i64,
    /// `None` in the marker of a deletion.
    pub(crate) change: Option<StateChange>,
    /// Only snapshots store it.
    pub(crate) account: Account,
    /// Empty in an update, and if the log is unknown.
    pub(crate) history: Vec<EpochOffset>,
}

pub(crate) fn encode_key(record_type: RecordType, key: &ShareKey) -> Bytes {
    let mut out = RecordWriter::default();
    out.i16(record_type as i16);
    out.plain_text(&key.group);
    out.raw(key.partition.topic.0.as_bytes());
    out.i32(key.partition.partition);
    out.finish()
}

pub(crate) fn decode_key(bytes: &[u8]) -> Result<(RecordType, ShareKey), MalformedRecord> {
    let mut reader = RecordReader::new("key of a share partition", bytes);
    let record_type = match reader.i16()? {
        0 => RecordType::Snapshot,
        1 => RecordType::Update,
        _ => return Err(reader.malformed()),
    };
    let group = reader.text(false)?.into();
    let partition = TopicIdPartition { topic: TopicId(Uuid::from_bytes(reader.uuid()?)), partition: reader.i32()? };
    Ok((record_type, ShareKey { group, partition }))
}

fn tagged(out: &mut RecordWriter, tag: u32, bytes: &[u8]) {
    out.unsigned_varint(tag);
    out.unsigned_varint(bytes.len() as u32);
    out.raw(bytes);
}

impl Value {
    /// `finished` and `wall_ms` are only for Kafka's tools.
    pub(crate) fn encode(&self, record_type: RecordType, finished: i64, wall_ms: Timestamp) -> Bytes {
        let deleted = StateChange { start_offset: DELETED, ..StateChange::default() };
        let change = self.change.as_ref().unwrap_or(&deleted);
        let mut out = RecordWriter::default();
        out.i16(0);
        out.i32(self.snapshot_epoch);
        if record_type == RecordType::Snapshot {
            out.i32(self.writer.state_epoch);
        }
        out.i32(self.writer.leader_epoch);
        out.i64(change.start_offset);
        if record_type == RecordType::Snapshot {
            // Created and written. They differ in Kafka when it repeats an idle snapshot.
            out.i64(wall_ms);
            out.i64(wall_ms);
        }
        out.compact_count(change.ranges.len());
        for range in &change.ranges {
            out.i64(range.first);
            out.i64(range.last);
            out.i8(range.state.code());
            out.i16(range.delivery_count);
            out.unsigned_varint(u32::from(range.not_before != 0));
            if range.not_before != 0 {
                tagged(&mut out, NOT_BEFORE_TAG, &range.not_before.to_be_bytes());
            }
        }
        let own = [
            (LARGEST_TIMESTAMP_TAG, change.largest_timestamp),
            (DEAD_TAG, change.dead),
            (LOAD_ID_TAG, self.writer.load_id),
            (SEQUENCE_TAG, self.sequence),
            (REMOVED_TAG, change.removed),
        ];
        let own = own.iter().filter(|(_, number)| *number != 0);
        let has_payer = change.payer != Payer::default();
        let optional =
            u32::from(!self.history.is_empty()) + u32::from(has_payer) + u32::from(!self.account.is_common());
        out.unsigned_varint(1 + own.clone().count() as u32 + optional);
        tagged(&mut out, FINISHED_TAG, &i32::try_from(finished).unwrap_or(i32::MAX).to_be_bytes());
        own.for_each(|(tag, number)| tagged(&mut out, *tag, &number.to_be_bytes()));
        if !self.history.is_empty() {
            tagged(&mut out, HISTORY_TAG, &encode_history(&self.history));
        }
        if has_payer {
            let mut payer = RecordWriter::default();
            payer.plain_text(change.payer.user());
            payer.plain_text(&change.payer.client_id);
            tagged(&mut out, PAYER_TAG, &payer.finish());
        }
        out.account_tag(&self.account);
        out.finish()
    }

    pub(crate) fn decode(record_type: RecordType, bytes: &[u8]) -> Result<Self, MalformedRecord> {
        let is_snapshot = record_type == RecordType::Snapshot;
        let mut reader = RecordReader::new("state of a share partition", bytes);
        if reader.i16()? != 0 {
            return Err(reader.malformed());
        }
        let snapshot_epoch = reader.i32()?;
        let state_epoch = if is_snapshot { reader.i32()? } else { 0 };
        let mut writer = Writer { state_epoch, leader_epoch: reader.i32()?, load_id: 0 };
        let mut change = StateChange { start_offset: reader.i64()?, ..StateChange::default() };
        if is_snapshot {
            reader.take(2 * size_of::<Timestamp>())?;
        }
        for _ in 0..reader.count(true)? {
            change.ranges.push(decode_range(&mut reader)?);
        }
        let mut sequence = 0;
        let mut account = Account::COMMON;
        let mut history = Vec::new();
        reader.tags(|tag, field| {
            match tag {
                LARGEST_TIMESTAMP_TAG => change.largest_timestamp = field.i64()?,
                DEAD_TAG => change.dead = field.i64()?,
                LOAD_ID_TAG => writer.load_id = field.i64()?,
                SEQUENCE_TAG => sequence = field.i64()?,
                REMOVED_TAG => change.removed = field.i64()?,
                HISTORY_TAG => history = decode_history(field)?,
                PAYER_TAG => change.payer = Payer::new(field.text(false)?, field.text(false)?),
                ACCOUNT_TAG => account = field.account(),
                _ => {}
            }
            Ok(())
        })?;
        let is_marker = is_snapshot && change.start_offset == DELETED;
        if !is_marker && !change.is_valid() {
            return Err(reader.malformed());
        }
        Ok(Self { snapshot_epoch, writer, sequence, change: (!is_marker).then_some(change), account, history })
    }
}

fn encode_history(history: &[EpochOffset]) -> Bytes {
    let mut out = RecordWriter::default();
    out.compact_count(history.len());
    for end in history {
        out.i32(end.leader_epoch);
        out.i64(end.offset);
    }
    out.finish()
}

fn decode_history(reader: &mut RecordReader<'_>) -> Result<Vec<EpochOffset>, MalformedRecord> {
    let mut history = Vec::new();
    for _ in 0..reader.count(true)? {
        history.push(EpochOffset { leader_epoch: reader.i32()?, offset: reader.i64()? });
    }
    Ok(history)
}

fn decode_range(reader: &mut RecordReader<'_>) -> Result<StoredRange, MalformedRecord> {
    let (first, last) = (reader.i64()?, reader.i64()?);
    let state = RangeState::from_code(reader.i8()?).ok_or_else(|| reader.malformed())?;
    let mut range = StoredRange { first, last, state, delivery_count: reader.i16()?, not_before: 0 };
    reader.tags(|tag, field| {
        if tag == NOT_BEFORE_TAG {
            range.not_before = field.i64()?;
        }
        Ok(())
    })?;
    Ok(range)
}
