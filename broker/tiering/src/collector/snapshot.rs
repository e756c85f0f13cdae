// SPDX-License-Identifier: Apache-2.0
//! The format of the metadata snapshots in the bucket. They contain SCRAM verifiers, so the bucket has to be secret.
//!
//! ```text
//!  0 magic "ODTS"
//!  4 CRC32C of the rest  u32, big endian as all numbers
//!  8 format version u32, feature level u32
//! 16 number u64, id u64, time i64
//! 40 end offset i64, controller epoch i64, highest broker epoch i64
//! 64 records of the metadata log, up to the end
//! ```

use bytes::{Buf, BufMut, Bytes};
use crc_fast::CrcAlgorithm;
use odradek_metadata::records::RecordBody;
use odradek_metadata::{Image, MAX_METADATA_BYTES, Record, SUPPORTED_FEATURE_LEVEL};
use odradek_model::{BrokerId, SnapshotName, Timestamp};

const MAGIC: [u8; 4] = *b"ODTS";
const VERSION: u32 = 1;
const CHECKED_FROM: usize = 8;
const HEADER_BYTES: usize = 64;

/// The size of the largest snapshot that a broker reads. A snapshot is about as large as the metadata that the broker can
/// hold, plus the registrations and the ids of deleted topics, which that limit does not count.
pub fn max_snapshot_bytes(image: &Image, broker: BrokerId) -> u64 {
    let capacity = image.broker(broker).map(|broker| u64::from(broker.capacity.max_metadata_bytes));
    capacity.filter(|bytes| *bytes > 0).unwrap_or(MAX_METADATA_BYTES as u64).max(image.size() as u64) + (4 << 20)
}

/// Encodes all metadata of the cluster.
pub fn encode_snapshot(image: &Image, name: SnapshotName, now_ms: Timestamp) -> Bytes {
    let mut bytes = MAGIC.to_vec();
    bytes.put_u32(0);
    bytes.put_u32(VERSION);
    bytes.put_u32(image.feature_level());
    bytes.put_u64(name.number);
    bytes.put_u64(name.id);
    for number in [now_ms, image.end_offset(), image.epoch(), image.highest_broker_epoch()] {
        bytes.put_i64(number);
    }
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
/// Returns the reason if the snapshot is damaged, or was written by a newer version.
pub fn decode_snapshot(bytes: &[u8]) -> Result<Image, String> {
    let Some(mut rest) = bytes.strip_prefix(&MAGIC).filter(|_| bytes.len() >= HEADER_BYTES) else {
        return Err("it does not begin with the header of a metadata snapshot".to_owned());
    };
    if rest.get_u32() != checksum(&bytes[CHECKED_FROM..]) {
        return Err("its checksum is wrong".to_owned());
    }
    let (version, level) = (rest.get_u32(), rest.get_u32());
    if version != VERSION || level > SUPPORTED_FEATURE_LEVEL {
        return Err(format!("its format {version} and feature level {level} need a newer version of the brokers"));
    }
    // The image contains neither the name nor the time.
    rest.advance(3 * size_of::<u64>());
    let (end_offset, epoch, highest_broker_epoch) = (rest.get_i64(), rest.get_i64(), rest.get_i64());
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
