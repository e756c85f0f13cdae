// SPDX-License-Identifier: Apache-2.0
//! The format of the metadata snapshots in the bucket. They contain SCRAM verifiers, so the bucket has to be secret.
//!
//! ```text
//!  0 magic "ODTS"
//!  4 CRC32C of the rest  u32, big endian as all numbers
//!  8 format version u32, feature level u32
//! 16 number u64, id u64, time i64
//! 40 end offset i64, controller epoch i64, highest broker epoch i64
//! 64 recovery point i64 (0 if unknown), flags u64 (1 during a bucket conflict)
//! 80 records of the metadata log, up to the end
//! ```
//!
//! The first twelve bytes mean the same in all formats, so that each version can tell another format from damage.

use bytes::{Buf, BufMut, Bytes};
use crc_fast::CrcAlgorithm;
use odradek_metadata::records::RecordBody;
use odradek_metadata::{Image, MAX_METADATA_BYTES, Record, SUPPORTED_FEATURE_LEVEL};
use odradek_model::{BrokerId, FORMAT_VERSION, SnapshotName, Timestamp, check_format};

const MAGIC: [u8; 4] = *b"ODTS";
const CHECKED_FROM: usize = 8;
/// The position of the end offset, which the two epochs follow.
const END_OFFSET_AT: usize = 40;
const RECOVERY_POINT_AT: usize = 64;
const CONFLICT_FLAG: u64 = 1;
const NO_HEADER: &str = "it does not begin with the header of a metadata snapshot";

/// The size of the header.
pub const SNAPSHOT_HEADER_BYTES: usize = 80;

/// What the first bytes of a snapshot say about it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotHeader {
    /// The name under which the snapshot was uploaded.
    pub name: SnapshotName,
    /// The feature level of the cluster.
    pub feature_level: u32,
    /// When the controller took the snapshot.
    pub created_ms: Timestamp,
    /// A restore brings back all records of protected topics that were acknowledged before this time.
    pub recovery_point_ms: Option<Timestamp>,
    /// Whether the cluster had a bucket conflict.
    pub has_conflict: bool,
}

/// The size of the largest snapshot that a broker reads. A snapshot is about as large as the metadata that the broker can
/// hold, plus the registrations and the ids of deleted topics, which that limit does not count.
pub fn max_snapshot_bytes(image: &Image, broker: BrokerId) -> u64 {
    let capacity = image.broker(broker).map(|broker| u64::from(broker.capacity.max_metadata_bytes));
    capacity.filter(|bytes| *bytes > 0).unwrap_or(MAX_METADATA_BYTES as u64).max(image.size() as u64) + (4 << 20)
}

/// Encodes all metadata of the cluster.
pub fn encode_snapshot(
    image: &Image,
    name: SnapshotName,
    now_ms: Timestamp,
    recovery_point_ms: Option<Timestamp>,
) -> Bytes {
    let mut bytes = MAGIC.to_vec();
    bytes.put_u32(0);
    bytes.put_u32(FORMAT_VERSION);
    bytes.put_u32(image.feature_level());
    bytes.put_u64(name.number);
    bytes.put_u64(name.id);
    for number in [now_ms, image.end_offset(), image.epoch(), image.highest_broker_epoch()] {
        bytes.put_i64(number);
    }
    bytes.put_i64(recovery_point_ms.unwrap_or(0));
    bytes.put_u64(if image.bucket_conflict().is_some() { CONFLICT_FLAG } else { 0 });
    for record in image.to_records() {
        record.encode(&mut bytes);
    }
    let crc = checksum(&bytes[CHECKED_FROM..]);
    bytes[MAGIC.len()..CHECKED_FROM].copy_from_slice(&crc.to_be_bytes());
    Bytes::from(bytes)
}

/// The metadata in a snapshot.
///
/// # Errors
/// Returns the reason if the snapshot is damaged, or was written by another version.
pub fn decode_snapshot(bytes: &[u8]) -> Result<Image, String> {
    if !bytes.starts_with(&MAGIC) {
        return Err(NO_HEADER.to_owned());
    }
    if snapshot_format(bytes).is_none() {
        return Err("its checksum is wrong".to_owned());
    }
    let (_, mut rest) = split_header(bytes)?;
    let mut numbers = &bytes[END_OFFSET_AT..];
    let (end_offset, epoch, highest_broker_epoch) = (numbers.get_i64(), numbers.get_i64(), numbers.get_i64());
    // Records are applied one by one, since a list of them could be a hundred times as large as their bytes.
    let mut failure = None;
    let records = std::iter::from_fn(|| {
        next_record(&mut rest).unwrap_or_else(|reason| {
            failure = Some(reason);
            None
        })
    });
    let image =
        Image::from_records(records, end_offset, epoch, highest_broker_epoch).map_err(|error| error.to_string())?;
    failure.map_or(Ok(image), Err)
}

/// Decodes the header from the first [`SNAPSHOT_HEADER_BYTES`] of a snapshot, without verifying the checksum.
///
/// # Errors
/// Returns the reason if the bytes are no header, or were written by another version.
pub fn decode_snapshot_header(bytes: &[u8]) -> Result<SnapshotHeader, String> {
    split_header(bytes).map(|(header, _)| header)
}

/// The format version of a whole snapshot in any format; `None` if the snapshot is damaged.
pub fn snapshot_format(bytes: &[u8]) -> Option<u32> {
    let mut rest = bytes.strip_prefix(&MAGIC).filter(|rest| rest.len() >= 8)?;
    (rest.get_u32() == checksum(&bytes[CHECKED_FROM..])).then(|| rest.get_u32())
}

/// Returns the header and the bytes after it.
fn split_header(bytes: &[u8]) -> Result<(SnapshotHeader, &[u8]), String> {
    let mut rest = bytes.strip_prefix(&MAGIC).filter(|_| bytes.len() >= SNAPSHOT_HEADER_BYTES).ok_or(NO_HEADER)?;
    let (_checksum, version, level) = (rest.get_u32(), rest.get_u32(), rest.get_u32());
    check_format(version.into()).map_err(|format| format.to_string())?;
    if level > SUPPORTED_FEATURE_LEVEL {
        return Err(format!("its feature level {level} needs a newer version of the brokers"));
    }
    let name = SnapshotName { number: rest.get_u64(), id: rest.get_u64() };
    let created_ms = rest.get_i64();
    rest = &bytes[RECOVERY_POINT_AT..];
    let (point_ms, flags) = (rest.get_i64(), rest.get_u64());
    let (recovery_point_ms, has_conflict) = ((point_ms > 0).then_some(point_ms), flags & CONFLICT_FLAG != 0);
    Ok((SnapshotHeader { name, feature_level: level, created_ms, recovery_point_ms, has_conflict }, rest))
}

fn next_record(rest: &mut &[u8]) -> Result<Option<Record>, String> {
    if rest.is_empty() {
        return Ok(None);
    }
    let record = Record::decode(rest).map_err(|error| error.to_string())?;
    // No snapshot contains these records, each of which would change any number of partitions.
    let changes_many = match &record.body {
        RecordBody::ControllerChange(change) => !change.excluded_voters.is_empty(),
        body => matches!(body, RecordBody::TieredTopic(_)),
    };
    if changes_many {
        Err(format!("it contains an unexpected record {}", record.body.name()))
    } else {
        Ok(Some(record))
    }
}

fn checksum(bytes: &[u8]) -> u32 {
    crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes) as u32
}
