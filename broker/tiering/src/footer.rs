// SPDX-License-Identifier: Apache-2.0
//! The footer of an object: its header, and the state of the partition at the object's end.

use std::ops::Range;

use bytes::{BufMut as _, Bytes};
use crc_fast::crc32_iscsi;
use odradek_log::{AbortedTransaction, EpochEntry};
use odradek_model::{
    FORMAT_VERSION, LeaderEpoch, LogStart, MAX_TOPIC_NAME_LENGTH, ObjectEntry, ObjectName, TopicId, TopicIdPartition,
    check_format,
};

use crate::codec::{Decoder, ENTRY_BYTES, put_bytes, put_entry};
use crate::error::{FormatError, ensure};
use crate::index::{MAX_INDEX_BYTES, ObjectIndex};
use crate::list::{MAX_LIST_BYTES, ObjectList};
use crate::packing::{put_packed, unpack};

/// The size of an encoded [`FooterHeader`], and therefore of the trailer.
pub const TRAILER_BYTES: usize = 32 + ENTRY_BYTES + 28;
/// How much of a footer a reader requests before it knows the sizes of the parts. The index of an object with 64 blocks
/// (2 kB) and any list in a chain of a million objects (9 kB, or 60 kB with the largest groups) fit into it together.
pub const FOOTER_READ_BYTES: u64 = 64 << 10;

const MAGIC: [u8; 4] = *b"ODRT";
/// Marks the object of a backup.
const BACKUP_FLAG: u32 = 1;
/// The position of the topic id in a header, after the magic number, the version and the flags.
const TOPIC_ID_RANGE: Range<usize> = 12..28;
/// Twice the largest producer snapshot that a log reads.
const MAX_STATE_BYTES: usize = 128 << 20;
const EPOCH_ENTRY_BYTES: usize = 12;

/// What a replica needs to continue the log at the end of an object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FooterState {
    /// The name of the topic, which the key lacks.
    pub topic_name: String,
    /// The log start when the object was built.
    pub log_start: LogStart,
    /// The leader epoch of the record before the object's end, or -1 if it is unknown.
    pub end_epoch: LeaderEpoch,
    /// The encoded producer snapshot at the object's end.
    pub producers: Bytes,
    /// The leader epochs that start below the object's end, oldest first.
    pub epochs: Vec<EpochEntry>,
    /// The aborted transactions that overlap the object, even if their markers come later.
    pub aborted: Vec<AbortedTransaction>,
}

impl FooterState {
    /// Encodes everything except the aborted transactions, which are stored in the index.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_bytes(&mut out, self.topic_name.as_bytes());
        out.put_i64(self.log_start.0);
        out.put_i32(self.end_epoch);
        out.put_u32(self.epochs.len() as u32);
        for entry in &self.epochs {
            out.put_i32(entry.epoch);
            out.put_i64(entry.start_offset);
        }
        put_packed(&mut out, &self.producers);
        out
    }

    fn decode(mut input: Decoder<'_>, index: ObjectIndex) -> Result<Self, FormatError> {
        let name = input.bytes()?;
        ensure(name.len() <= MAX_TOPIC_NAME_LENGTH && name.is_ascii(), "the topic name is invalid")?;
        let (log_start, end_epoch) = (LogStart(input.i64()?), input.i32()?);
        ensure(log_start.0 >= 0 && end_epoch >= -1, "the log start or the last leader epoch is negative")?;
        let epochs = input
            .sequence(EPOCH_ENTRY_BYTES, |input| Ok(EpochEntry { epoch: input.i32()?, start_offset: input.i64()? }))?;
        let is_inside =
            |entry: &EpochEntry| entry.epoch >= 0 && (0..index.entry.name.end).contains(&entry.start_offset);
        ensure(epochs.iter().all(is_inside), "a leader epoch is negative, or does not start below the object's end")?;
        let is_rising = epochs.is_sorted_by(|old, new| old.epoch < new.epoch && old.start_offset <= new.start_offset);
        ensure(is_rising, "the leader epochs are out of order")?;
        let producers = Bytes::from(unpack(&mut input, MAX_STATE_BYTES)?);
        input.finish()?;
        let topic_name = String::from_utf8_lossy(name).into_owned();
        Ok(Self { topic_name, log_start, end_epoch, producers, epochs, aborted: index.aborted })
    }
}

/// The content of a footer, without the positions of the blocks.
#[derive(Clone, Debug)]
pub struct Footer {
    /// The object itself.
    pub entry: ObjectEntry,
    /// The chain up to and including this object.
    pub list: ObjectList,
    /// The state of the partition at the object's end.
    pub state: FooterState,
    /// Whether the object was uploaded for a backup, so that no replica has deleted records because of it.
    pub is_backup: bool,
}

/// The size and the checksum of one part of a footer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Part {
    length: usize,
    crc: u32,
}

impl Part {
    fn decode(input: &mut Decoder<'_>, max_bytes: usize) -> Result<Self, FormatError> {
        let part = Self { length: input.u32()? as usize, crc: input.u32()? };
        ensure(part.length <= max_bytes, "a part of the footer is too large")?;
        Ok(part)
    }

    fn verify<'a>(self, bytes: &'a [u8], name: &str) -> Result<Decoder<'a>, FormatError> {
        if bytes.len() != self.length || crc32_iscsi(bytes) != self.crc {
            return Err(FormatError(format!("the {name} in the footer has a wrong checksum")));
        }
        Ok(Decoder(bytes))
    }
}

/// Identifies an object, and locates the parts of its footer.
///
/// ```text
/// object:  batches | header | index | list | state | trailer
/// header:  magic, version, flags, topic id, partition, entry, size and CRC32C of each part, CRC32C of the header
/// ```
///
/// The trailer is a copy of the header. A reader that has the object's entry gets header, index and list with one request.
/// A reader that only has the size from a listing begins with the trailer. Neither contains the cluster id, so an object
/// stays valid when it is copied to another cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FooterHeader {
    entry: ObjectEntry,
    index: Part,
    list: Part,
    state: Part,
    is_backup: bool,
}

impl FooterHeader {
    /// Encodes the header for the encoded index, list and state.
    pub(crate) fn encode(key: TopicIdPartition, entry: &ObjectEntry, parts: &[Vec<u8>; 3], is_backup: bool) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.put_u32(FORMAT_VERSION);
        out.put_u32(if is_backup { BACKUP_FLAG } else { 0 });
        out.put_slice(key.topic.0.as_bytes());
        out.put_i32(key.partition);
        put_entry(&mut out, entry);
        for part in parts {
            out.put_u32(part.len() as u32);
            out.put_u32(crc32_iscsi(part));
        }
        let crc = crc32_iscsi(&out);
        out.put_u32(crc);
        out
    }

    /// Replaces the topic id and the checksum of the verified header with which `bytes` begins.
    pub(crate) fn set_topic_id(bytes: &mut [u8], topic: TopicId) {
        let (checked, crc) = bytes[..TRAILER_BYTES].split_at_mut(TRAILER_BYTES - 4);
        checked[TOPIC_ID_RANGE].copy_from_slice(topic.0.as_bytes());
        crc.copy_from_slice(&crc32_iscsi(checked).to_be_bytes());
    }

    /// Decodes the header from bytes that begin where the batches end.
    ///
    /// # Errors
    /// Fails if the header is damaged, has an unknown version, or differs from `entry`.
    pub fn from_start(key: TopicIdPartition, entry: &ObjectEntry, bytes: &[u8]) -> Result<Self, FormatError> {
        let header = Self::decode(key, &entry.name, entry.size, bytes)?;
        ensure(header.entry == *entry, "the footer differs from the entry that refers to the object")?;
        Ok(header)
    }

    /// Decodes the trailer from the last bytes of an object of `size` bytes.
    ///
    /// # Errors
    /// Fails if the trailer is damaged, has an unknown version, or belongs to another object.
    pub fn from_end(key: TopicIdPartition, name: &ObjectName, size: u64, bytes: &[u8]) -> Result<Self, FormatError> {
        Self::decode(key, name, size, &bytes[bytes.len().saturating_sub(TRAILER_BYTES)..])
    }

    /// The format version in the trailer of an object, whose last [`TRAILER_BYTES`] are given; `None` if they are damaged.
    pub fn format_of(trailer: &[u8]) -> Option<u32> {
        let (checked, crc) = trailer.split_last_chunk::<4>()?;
        let version = checked.strip_prefix(&MAGIC)?.first_chunk::<4>()?;
        (crc32_iscsi(checked).to_be_bytes() == *crc).then_some(u32::from_be_bytes(*version))
    }

    fn decode(key: TopicIdPartition, name: &ObjectName, size: u64, bytes: &[u8]) -> Result<Self, FormatError> {
        let mut input = Decoder(bytes);
        ensure(
            bytes.len() >= TRAILER_BYTES && input.array::<4>()? == MAGIC,
            "the footer is not at its expected position",
        )?;
        let (checked, crc) = bytes[..TRAILER_BYTES].split_at(TRAILER_BYTES - 4);
        ensure(crc32_iscsi(checked).to_be_bytes() == crc, "the header of the footer has a wrong checksum")?;
        let (version, flags) = (input.u32()?, input.u32()?);
        check_format(version.into()).map_err(|format| FormatError(format.to_string()))?;
        if flags & !BACKUP_FLAG != 0 {
            return Err(FormatError(format!("the flags {flags:#x} need a newer broker")));
        }
        let partition = (input.array::<16>()?, input.i32()?);
        ensure(partition == (key.topic.0.into_bytes(), key.partition), "the footer belongs to another partition")?;
        let header = Self {
            entry: input.entry()?,
            index: Part::decode(&mut input, MAX_INDEX_BYTES)?,
            list: Part::decode(&mut input, MAX_LIST_BYTES)?,
            state: Part::decode(&mut input, MAX_STATE_BYTES)?,
            is_backup: flags & BACKUP_FLAG != 0,
        };
        ensure(header.entry.name == *name, "the footer belongs to another object")?;
        let end = header.list_range().end + (header.state.length + TRAILER_BYTES) as u64;
        ensure(header.entry.size == size && end == size, "the footer contradicts the size of the object")?;
        Ok(header)
    }

    /// The position of the whole footer in the object.
    pub fn footer_range(&self) -> Range<u64> {
        self.entry.record_bytes..self.entry.size
    }

    /// The position of the index in the object.
    pub fn index_range(&self) -> Range<u64> {
        let start = self.entry.record_bytes + TRAILER_BYTES as u64;
        start..start + self.index.length as u64
    }

    /// The position of the list in the object.
    pub fn list_range(&self) -> Range<u64> {
        let start = self.index_range().end;
        start..start + self.list.length as u64
    }

    /// The object that the header describes.
    pub fn entry(&self) -> &ObjectEntry {
        &self.entry
    }

    /// Decodes the bytes of [`Self::index_range`].
    ///
    /// # Errors
    /// Fails if the index is damaged.
    pub fn decode_index(&self, bytes: &[u8]) -> Result<ObjectIndex, FormatError> {
        ObjectIndex::decode(self.index.verify(bytes, "index")?, &self.entry)
    }

    /// Decodes the bytes of [`Self::list_range`].
    ///
    /// # Errors
    /// Fails if the list is damaged.
    pub fn decode_list(&self, bytes: &[u8]) -> Result<ObjectList, FormatError> {
        ObjectList::decode(self.list.verify(bytes, "list")?, &self.entry)
    }

    /// Decodes the bytes of [`Self::footer_range`].
    ///
    /// # Errors
    /// Fails if any part of the footer is damaged.
    pub fn decode_footer(&self, bytes: &[u8]) -> Result<Footer, FormatError> {
        ensure(bytes.len() as u64 == self.entry.size - self.entry.record_bytes, "the footer is truncated")?;
        let (header, rest) = bytes.split_at(TRAILER_BYTES);
        let (index, rest) = rest.split_at(self.index.length);
        let (list, rest) = rest.split_at(self.list.length);
        let (state, trailer) = rest.split_at(self.state.length);
        ensure(header == trailer, "the header of the footer differs from the trailer")?;
        let state = FooterState::decode(self.state.verify(state, "state")?, self.decode_index(index)?)?;
        Ok(Footer { entry: self.entry, list: self.decode_list(list)?, state, is_backup: self.is_backup })
    }
}
