// SPDX-License-Identifier: Apache-2.0
//! The format of the metadata snapshots in the bucket. They contain SCRAM verifiers, so the bucket has to be secret.
//!
//! ```text
//!  0 magic "ODTS"
//!  4 CRC32C of the rest  u32, big endian as all numbers
//!  8 format version u32, feature level u32
//! 16 number u64, id u64, time i64
//! 40 end offset i64, controller epoch i64, highest broker epoch i64
//! 64 recovery point i64 (0 if unknown), flags u64 (1 during a bucket conflict, 2 with backups, 4 with a cut, 8 with a name)
//! 80 with a name: the name, and the id of the cluster's source, each after its length u8
//!       the source's newest snapshot u64, whether this is the plan of a restore u8
//!       CRC32C of the bytes from position 8 up to here, so that the name can be trusted without the rest
//!    with a cut: its size u64, and then
//!       end offset i64, controller epoch i64, highest broker epoch i64
//!       number of ends u64, each with topic id, partition i32, end i64 and last stable offset i64
//!       number of incomplete topics u64, each with its id
//!       records of the cut's metadata
//!    records of the newest metadata, up to the end
//! ```
//!
//! The first twelve bytes mean the same in all formats, so that each version can tell another format from damage.

use std::collections::BTreeMap;
use std::slice::ChunksExact;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use crc_fast::CrcAlgorithm;
use odradek_metadata::records::RecordBody;
use odradek_metadata::{Image, MAX_METADATA_BYTES, Record, SUPPORTED_FEATURE_LEVEL};
use odradek_model::{
    BrokerId, ClusterId, FORMAT_VERSION, SnapshotName, Timestamp, TopicId, TopicIdPartition, check_format,
};
use uuid::Uuid;

use super::cuts::{Cut, CutEnd};
use super::lineage::{Lineage, MAX_CLUSTER_NAME_BYTES};

const MAGIC: [u8; 4] = *b"ODTS";
const CHECKED_FROM: usize = 8;
/// The position of the end offset, which the two epochs follow.
const END_OFFSET_AT: usize = 40;
const RECOVERY_POINT_AT: usize = 64;
const FLAGS_AT: usize = 72;
const CONFLICT_FLAG: u64 = 1;
const BACKUP_FLAG: u64 = 2;
const CUT_FLAG: u64 = 4;
const NAME_FLAG: u64 = 8;
const CUT_END_BYTES: usize = 36;
const TRUNCATED_CUT: &str = "its cut is truncated";
const NO_HEADER: &str = "it does not begin with the header of a metadata snapshot";

/// The size of the header.
pub const SNAPSHOT_HEADER_BYTES: usize = 80;
/// The number of bytes at the beginning of a snapshot that contain any lineage: two texts with their lengths, and 13 further bytes.
pub const MAX_LINEAGE_END: usize = SNAPSHOT_HEADER_BYTES + 2 * (1 + MAX_CLUSTER_NAME_BYTES) + 13;

/// What the first bytes of a snapshot say about it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotHeader {
    /// The name under which the snapshot was uploaded.
    pub name: SnapshotName,
    /// The feature level of the cluster.
    pub feature_level: u32,
    /// When the controller took the snapshot.
    pub created_ms: Timestamp,
    /// The time of the cut. It contains all records of protected topics that were acknowledged before this time.
    pub recovery_point_ms: Option<Timestamp>,
    /// Whether the cluster had a bucket conflict.
    pub has_conflict: bool,
    /// Whether the snapshot contains a cut.
    pub kind: SnapshotKind,
}

/// What a snapshot contains besides the newest metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SnapshotKind {
    /// The cluster had no backups, so it took no cuts.
    #[default]
    WithoutBackups,
    /// The cluster had backups, but its controller had no complete cut. An earlier snapshot may contain one.
    WithoutCut,
    /// The controller's latest cut.
    WithCut,
}

/// The size of the largest snapshot that a broker reads. The newest metadata and the cut are each about as large as the
/// metadata that the broker can hold, plus the registrations and the ids of deleted topics, which that limit does not count.
pub fn max_snapshot_bytes(image: &Image, broker: BrokerId) -> u64 {
    let capacity = image.broker(broker).map(|broker| u64::from(broker.capacity.max_metadata_bytes));
    2 * (capacity.filter(|bytes| *bytes > 0).unwrap_or(MAX_METADATA_BYTES as u64).max(image.size() as u64) + (4 << 20))
}

/// Encodes all metadata of the cluster, its latest cut if it has one, and its lineage if it has a name.
///
/// # Panics
/// If the name is longer than [`MAX_CLUSTER_NAME_BYTES`].
pub fn encode_snapshot(
    image: &Image,
    name: SnapshotName,
    now_ms: Timestamp,
    has_backups: bool,
    cut: Option<&Cut>,
    lineage: Option<&Lineage>,
) -> Bytes {
    let mut bytes = MAGIC.to_vec();
    bytes.put_u32(0);
    bytes.put_u32(FORMAT_VERSION);
    bytes.put_u32(image.feature_level());
    bytes.put_u64(name.number);
    bytes.put_u64(name.id);
    bytes.put_i64(now_ms);
    put_position(&mut bytes, image);
    bytes.put_i64(cut.map_or(0, |cut| cut.time_ms));
    let flags = [
        (image.bucket_conflict().is_some(), CONFLICT_FLAG),
        (has_backups, BACKUP_FLAG),
        (cut.is_some(), CUT_FLAG),
        (lineage.is_some(), NAME_FLAG),
    ];
    bytes.put_u64(flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum());
    if let Some(lineage) = lineage {
        put_lineage(&mut bytes, lineage);
    }
    if let Some(cut) = cut {
        let size_at = bytes.len();
        bytes.put_u64(0);
        put_cut(&mut bytes, cut);
        let size = (bytes.len() - size_at - 8) as u64;
        bytes[size_at..][..8].copy_from_slice(&size.to_be_bytes());
    }
    for record in image.to_records() {
        record.encode(&mut bytes);
    }
    let crc = checksum(&bytes[CHECKED_FROM..]);
    bytes[MAGIC.len()..CHECKED_FROM].copy_from_slice(&crc.to_be_bytes());
    Bytes::from(bytes)
}

fn put_position(bytes: &mut Vec<u8>, image: &Image) {
    for number in [image.end_offset(), image.epoch(), image.highest_broker_epoch()] {
        bytes.put_i64(number);
    }
}

fn put_lineage(bytes: &mut Vec<u8>, lineage: &Lineage) {
    let (source, newest) = lineage.source.as_ref().map_or(("", 0), |(id, newest)| (id.as_str(), *newest));
    for text in [lineage.name.as_str(), source] {
        bytes.put_u8(u8::try_from(text.len()).expect("the configuration limits the length of names and ids"));
        bytes.put_slice(text.as_bytes());
    }
    bytes.put_u64(newest);
    bytes.put_u8(lineage.is_plan.into());
    bytes.put_u32(checksum(&bytes[CHECKED_FROM..]));
}

/// Decodes the lineage from the first [`MAX_LINEAGE_END`] bytes of a snapshot. Only the checksum of the whole snapshot can confirm
/// the result `None`, which means that the cluster has no name.
///
/// # Errors
/// Returns the reason if the bytes are damaged, or were written by another version.
pub fn decode_lineage(bytes: &[u8]) -> Result<Option<Lineage>, String> {
    let (_, mut rest) = split_header(bytes)?;
    take_lineage(bytes, &mut rest)
}

/// Takes the lineage from `rest`, which are the `bytes` after the header.
fn take_lineage(bytes: &[u8], rest: &mut &[u8]) -> Result<Option<Lineage>, String> {
    if (&bytes[FLAGS_AT..]).get_u64() & NAME_FLAG == 0 {
        return Ok(None);
    }
    let mut take = || {
        let mut text = || {
            let length = rest.try_get_u8().ok()?;
            str::from_utf8(rest.split_off(..usize::from(length))?).ok()
        };
        let (name, source) = (text()?.to_owned(), ClusterId::new(text()?).ok());
        let (newest, is_plan) = (rest.try_get_u64().ok()?, rest.try_get_u8().ok()? != 0);
        let expected = checksum(&bytes[CHECKED_FROM..bytes.len() - rest.len()]);
        (rest.try_get_u32().ok()? == expected).then(|| Lineage { name, source: source.map(|id| (id, newest)), is_plan })
    };
    take().map(Some).ok_or_else(|| "the name of its cluster is damaged".to_owned())
}

fn put_cut(bytes: &mut Vec<u8>, cut: &Cut) {
    put_position(bytes, &cut.image);
    bytes.put_u64(cut.ends.len() as u64);
    for (key, CutEnd { end, stable }) in &cut.ends {
        bytes.put_slice(key.topic.0.as_bytes());
        bytes.put_i32(key.partition);
        bytes.put_i64(*end);
        bytes.put_i64(*stable);
    }
    bytes.put_u64(cut.incomplete.len() as u64);
    cut.incomplete.iter().for_each(|id| bytes.put_slice(id.0.as_bytes()));
    for record in cut.image.to_records() {
        record.encode(bytes);
    }
}

/// The newest metadata in a snapshot.
///
/// # Errors
/// Returns the reason if the snapshot is damaged, or was written by another version.
pub fn decode_snapshot(bytes: &[u8]) -> Result<Image, String> {
    let (_, _, records) = split_checked(bytes)?;
    decode_image(&bytes[END_OFFSET_AT..], records)
}

/// The cut in a snapshot, if it has one.
///
/// # Errors
/// Returns the reason if the snapshot is damaged, or was written by another version.
pub fn decode_cut(bytes: &[u8]) -> Result<Option<Cut>, String> {
    let (header, section, _) = split_checked(bytes)?;
    if header.kind != SnapshotKind::WithCut {
        return Ok(None);
    }
    let (position, mut rest) = section.split_at_checked(24).ok_or(TRUNCATED_CUT)?;
    let (entries, ids) = (take_list(&mut rest, CUT_END_BYTES)?, take_list(&mut rest, size_of::<Uuid>())?);
    let incomplete = ids.map(|mut id| TopicId(Uuid::from_u128(id.get_u128()))).collect();
    let (image, mut ends) = (decode_image(position, rest)?, BTreeMap::new());
    for mut entry in entries {
        let key = TopicIdPartition { topic: TopicId(Uuid::from_u128(entry.get_u128())), partition: entry.get_i32() };
        let (end, stable) = (entry.get_i64(), entry.get_i64());
        let state = image.bucket_state(key).filter(|state| state.log_start.0 < end && end <= state.tiered_end());
        if state.is_none() || !(0..=end).contains(&stable) {
            return Err(format!(
                "its cut ends outside the objects of partition {} of topic {}",
                key.partition, key.topic
            ));
        }
        ends.insert(key, CutEnd { end, stable });
    }
    Ok(Some(Cut { time_ms: header.recovery_point_ms.unwrap_or(0), image: Arc::new(image), ends, incomplete }))
}

/// Takes a count, and that many entries of `size` bytes.
fn take_list<'a>(rest: &mut &'a [u8], size: usize) -> Result<ChunksExact<'a, u8>, String> {
    let count = usize::try_from(rest.try_get_u64().map_err(|_| TRUNCATED_CUT)?).unwrap_or(usize::MAX);
    Ok(rest.split_off(..count.saturating_mul(size)).ok_or(TRUNCATED_CUT)?.chunks_exact(size))
}

/// Verifies the checksum, and returns the header, the cut and the records of the newest metadata.
fn split_checked(bytes: &[u8]) -> Result<(SnapshotHeader, &[u8], &[u8]), String> {
    if !bytes.starts_with(&MAGIC) {
        return Err(NO_HEADER.to_owned());
    }
    if snapshot_format(bytes).is_none() {
        return Err("its checksum is wrong".to_owned());
    }
    let (header, mut rest) = split_header(bytes)?;
    take_lineage(bytes, &mut rest)?;
    let size = if header.kind == SnapshotKind::WithCut { rest.try_get_u64().map_err(|_| TRUNCATED_CUT)? } else { 0 };
    let (cut, records) = rest.split_at_checked(usize::try_from(size).unwrap_or(usize::MAX)).ok_or(TRUNCATED_CUT)?;
    Ok((header, cut, records))
}

fn decode_image(mut numbers: &[u8], mut rest: &[u8]) -> Result<Image, String> {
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
    let kind = match (flags & CUT_FLAG != 0, flags & BACKUP_FLAG != 0) {
        (true, _) => SnapshotKind::WithCut,
        (false, true) => SnapshotKind::WithoutCut,
        (false, false) => SnapshotKind::WithoutBackups,
    };
    Ok((SnapshotHeader { name, feature_level: level, created_ms, recovery_point_ms, has_conflict, kind }, rest))
}

fn next_record(rest: &mut &[u8]) -> Result<Option<Record>, String> {
    if rest.is_empty() {
        return Ok(None);
    }
    let record = Record::decode(rest).map_err(|error| error.to_string())?;
    // No snapshot contains these records, each of which would change any number of partitions.
    let changes_many = match &record.body {
        RecordBody::ControllerChange(change) => !change.excluded_voters.is_empty(),
        RecordBody::TieredTopic(_) | RecordBody::MirrorSyncPoint(_) | RecordBody::RecheckMirrors(_) => true,
        _ => false,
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
