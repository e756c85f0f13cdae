// SPDX-License-Identifier: Apache-2.0
//! Snapshots of producer state in Kafka's format: the version (1), a CRC32C, the number of entries, and one entry for
//! each batch.
//!
//! Kafka writes only the last batch of each producer. After a restart, it therefore mistakes the retry of an earlier
//! in-flight batch for a sequence gap. This implementation also writes entries for the earlier batches, ahead of the
//! entry for the last one, so a reader that expects one entry for each producer ends up with the last batch. The
//! timestamp in that last entry is the time of the producer's last append.

use crc_fast::CrcAlgorithm;
use odradek_model::NO_SEQUENCE;
use std::collections::BTreeMap;

use super::ProducerStateManager;
use super::entry::{BatchMetadata, ProducerStateEntry};

const SNAPSHOT_VERSION: i16 = 1;
/// Version, checksum and entry count.
const SNAPSHOT_HEADER_BYTES: usize = 10;
const SNAPSHOT_ENTRY_BYTES: usize = 46;
/// Start of the part that the checksum covers.
const SNAPSHOT_CHECKED_FROM: usize = 6;
/// With more producers, a snapshot has only their last batches. Five entries for each of these are 23 MB, a third of what
/// a reader accepts.
const MAX_PRODUCERS_WITH_ALL_BATCHES: usize = 100_000;

impl ProducerStateManager {
    /// An upper bound of the size of a snapshot.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        let entries: usize = self.states.values().map(|state| state.batches().len().max(1)).sum();
        (SNAPSHOT_HEADER_BYTES + entries * SNAPSHOT_ENTRY_BYTES) as u64
    }

    /// Encodes a snapshot.
    pub(crate) fn encode_snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(SNAPSHOT_HEADER_BYTES + self.states.len() * SNAPSHOT_ENTRY_BYTES);
        bytes.extend_from_slice(&SNAPSHOT_VERSION.to_be_bytes());
        bytes.resize(SNAPSHOT_HEADER_BYTES, 0);
        let has_all_batches = self.states.len() <= MAX_PRODUCERS_WITH_ALL_BATCHES;
        for (producer_id, state) in &self.states {
            let (last, earlier) = state.batches().split_last().unwrap_or((&BatchMetadata::NONE, &[]));
            let earlier = earlier.iter().copied().filter(|_| has_all_batches);
            for batch in earlier.chain([BatchMetadata { timestamp: state.last_append_ms, ..*last }]) {
                bytes.extend_from_slice(&producer_id.to_be_bytes());
                bytes.extend_from_slice(&state.epoch.to_be_bytes());
                bytes.extend_from_slice(&batch.last_sequence.to_be_bytes());
                bytes.extend_from_slice(&batch.last_offset.to_be_bytes());
                bytes.extend_from_slice(&batch.offset_delta.to_be_bytes());
                bytes.extend_from_slice(&batch.timestamp.to_be_bytes());
                bytes.extend_from_slice(&state.coordinator_epoch.to_be_bytes());
                bytes.extend_from_slice(&state.transaction_first_offset.to_be_bytes());
            }
        }
        let count = (bytes.len() - SNAPSHOT_HEADER_BYTES) / SNAPSHOT_ENTRY_BYTES;
        bytes[SNAPSHOT_CHECKED_FROM..SNAPSHOT_HEADER_BYTES].copy_from_slice(&(count as i32).to_be_bytes());
        let crc = crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &bytes[SNAPSHOT_CHECKED_FROM..]) as u32;
        bytes[2..SNAPSHOT_CHECKED_FROM].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    /// Decodes a snapshot; `None` if it is corrupt.
    pub(crate) fn decode_snapshot(bytes: &[u8]) -> Option<Self> {
        let header = bytes.first_chunk::<SNAPSHOT_HEADER_BYTES>()?;
        let [v0, v1, c0, c1, c2, c3, n0, n1, n2, n3] = *header;
        let crc = crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &bytes[SNAPSHOT_CHECKED_FROM..]) as u32;
        let (entries, rest) = bytes[SNAPSHOT_HEADER_BYTES..].as_chunks::<SNAPSHOT_ENTRY_BYTES>();
        if i16::from_be_bytes([v0, v1]) != SNAPSHOT_VERSION
            || u32::from_be_bytes([c0, c1, c2, c3]) != crc
            || usize::try_from(i32::from_be_bytes([n0, n1, n2, n3])).ok()? != entries.len()
            || !rest.is_empty()
        {
            return None;
        }
        let mut states = BTreeMap::new();
        for entry in entries {
            let long = |at: usize| i64::from_be_bytes(entry[at..at + 8].try_into().expect("8 bytes"));
            let int = |at: usize| i32::from_be_bytes(entry[at..at + 4].try_into().expect("4 bytes"));
            let epoch = i16::from_be_bytes([entry[8], entry[9]]);
            let state = states.entry(long(0)).or_insert_with(|| Box::new(ProducerStateEntry::new(epoch)));
            state.set_epoch(epoch);
            let batch = BatchMetadata {
                last_sequence: int(10),
                last_offset: long(14),
                offset_delta: int(22),
                timestamp: long(26),
                checksum: None,
            };
            // Kafka also stores batches of coordinators, which have no sequence numbers.
            if batch.last_offset >= 0 && batch.last_sequence != NO_SEQUENCE {
                if batch.last_sequence < 0
                    || batch.offset_delta < 0
                    || i64::from(batch.offset_delta) > batch.last_offset
                {
                    return None;
                }
                state.push(batch);
            }
            state.last_append_ms = long(26);
            state.coordinator_epoch = int(34);
            state.transaction_first_offset = long(38);
        }
        Some(Self::from_states(states))
    }
}
