// SPDX-License-Identifier: Apache-2.0
//! Control records, which are the transaction markers of KIP-98 (`ControlRecordType`, `EndTransactionMarker` in Kafka),
//! and Odradek's clearing record.
//!
//! The key contains a version and the type of the marker. The value contains a version and the coordinator epoch.

use odradek_model::{ProducerIdAndEpoch, TransactionVersion};
use thiserror::Error;

/// The type of [`ControlRecord::ClearProducers`], which spells "OD". Kafka counts its types from 0.
const CLEAR_PRODUCERS: i16 = 0x4f44;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ControlRecord {
    /// Aborts the transaction.
    Abort {
        /// Epoch of the transaction coordinator.
        coordinator_epoch: i32,
    },
    /// Commits the transaction.
    Commit {
        /// Epoch of the transaction coordinator.
        coordinator_epoch: i32,
    },
    /// The *clearing record*: the log forgets all producers here, with their open transactions. It separates the batches of two
    /// clusters, which use the same producer ids (docs/protocol/log.md, "The clearing record"). Clients skip it.
    ClearProducers,
    /// Any other type. Readers ignore it.
    Other {
        /// Type in the key.
        kind: i16,
    },
}

/// Why a control record is invalid.
#[derive(Debug, Error, PartialEq, Eq, Clone, Copy)]
pub enum ControlRecordError {
    /// The key is shorter than 4 bytes.
    #[error("control record key is shorter than 4 bytes")]
    Key,
    /// The value is shorter than 6 bytes.
    #[error("transaction marker value is shorter than 6 bytes")]
    Value,
    /// The version is negative.
    #[error("invalid control record version {0}")]
    Version(i16),
}

impl ControlRecord {
    /// Parses key and value of a control record. Higher versions are compatible with version 0.
    ///
    /// # Errors
    /// Fails if the key, or the value of a transaction marker, is missing, is too short or has a negative version.
    pub fn parse(key: Option<&[u8]>, value: Option<&[u8]>) -> Result<Self, ControlRecordError> {
        let key = key.and_then(|key| key.first_chunk::<4>()).ok_or(ControlRecordError::Key)?;
        let version = i16::from_be_bytes([key[0], key[1]]);
        if version < 0 {
            return Err(ControlRecordError::Version(version));
        }
        let kind = i16::from_be_bytes([key[2], key[3]]);
        match kind {
            0 | 1 => {}
            CLEAR_PRODUCERS => return Ok(Self::ClearProducers),
            _ => return Ok(Self::Other { kind }),
        }
        let value = value.and_then(|value| value.first_chunk::<6>()).ok_or(ControlRecordError::Value)?;
        let version = i16::from_be_bytes([value[0], value[1]]);
        if version < 0 {
            return Err(ControlRecordError::Version(version));
        }
        let coordinator_epoch = i32::from_be_bytes([value[2], value[3], value[4], value[5]]);
        Ok(if kind == 0 { Self::Abort { coordinator_epoch } } else { Self::Commit { coordinator_epoch } })
    }

    /// Encodes key and value; `None` for [`ControlRecord::Other`].
    pub fn to_key_value(self) -> Option<([u8; 4], [u8; 6])> {
        let (kind, epoch) = match self {
            Self::Abort { coordinator_epoch } => (0, coordinator_epoch),
            Self::Commit { coordinator_epoch } => (1, coordinator_epoch),
            // With the size of a marker, it is verified like one during a replay.
            Self::ClearProducers => (CLEAR_PRODUCERS, 0),
            Self::Other { .. } => return None,
        };
        let mut value = [0; 6];
        value[2..].copy_from_slice(&epoch.to_be_bytes());
        let [high, low] = kind.to_be_bytes();
        Some(([0, 0, high, low], value))
    }
}

/// The end of a producer's transaction in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct TransactionMarker {
    /// The producer. With [`TransactionVersion::V2`] the epoch is that of its next transaction.
    pub producer: ProducerIdAndEpoch,
    /// Epoch of the transaction coordinator, which fences earlier coordinators.
    pub coordinator_epoch: i32,
    /// Whether the transaction is committed.
    pub is_commit: bool,
    /// The protocol by which the transaction ended. It is not stored.
    pub version: TransactionVersion,
}

impl TransactionMarker {
    /// The control record of this marker.
    pub fn record(self) -> ControlRecord {
        let Self { coordinator_epoch, is_commit, .. } = self;
        if is_commit { ControlRecord::Commit { coordinator_epoch } } else { ControlRecord::Abort { coordinator_epoch } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_round_trip_and_invalid_ones_are_rejected() {
        for mark in [ControlRecord::Abort { coordinator_epoch: 7 }, ControlRecord::Commit { coordinator_epoch: -1 }] {
            let (key, value) = mark.to_key_value().expect("a marker");
            assert_eq!(ControlRecord::parse(Some(&key), Some(&value)), Ok(mark));
            assert_eq!(ControlRecord::parse(Some(&key), Some(&value[..5])), Err(ControlRecordError::Value));
            assert_eq!(ControlRecord::parse(Some(&key[..3]), Some(&value)), Err(ControlRecordError::Key));
        }
        assert_eq!(ControlRecord::ClearProducers.to_key_value(), Some((*b"\0\0OD", [0; 6])));
        assert_eq!(ControlRecord::parse(Some(b"\0\0OD"), None), Ok(ControlRecord::ClearProducers));
        assert_eq!(ControlRecord::parse(Some(&[0, 0, 0, 2]), None), Ok(ControlRecord::Other { kind: 2 }));
        assert_eq!(ControlRecord::parse(Some(&[0x80, 0, 0, 1]), None), Err(ControlRecordError::Version(-32768)));
        assert_eq!(ControlRecord::parse(None, None), Err(ControlRecordError::Key));
    }
}
