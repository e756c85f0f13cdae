// SPDX-License-Identifier: Apache-2.0
//! The records of the metadata log, encoded as protobuf; one file per kind.
//!
//! A record is framed as its kind (varint), its length (varint) and its payload. Unknown fields are kept with the
//! record, and snapshots write them back. An unknown *kind* is an error, since records of a newer feature level must
//! not be skipped. This module must not depend on the log or the image.
//!
//! To keep versions compatible, the numbers of kinds and fields are never reused. A new field needs a default that
//! keeps the old meaning. A new kind, or a field that older versions must not ignore, needs a new feature level.

mod acl;
mod broker_change;
mod broker_setting;
mod client_quota;
mod cluster;
mod cluster_restore;
mod controller_change;
mod deleted_tiered_topic;
mod feature_level;
mod group_setting;
mod mirror;
mod partition;
mod producer_ids;
mod register_broker;
mod remove_topic;
mod scram_credential;
mod tiered_cluster;
mod tiered_partition;
mod tiered_topic;
mod topic;
mod topic_restore;
mod topic_setting;
mod unregister_broker;

pub use acl::AclRecord;
pub use broker_change::BrokerChangeRecord;
pub use broker_setting::BrokerSettingRecord;
use bytes::{Buf, BufMut, Bytes};
pub use client_quota::{ClientQuotaRecord, QuotaEntityRecord};
pub use cluster::ClusterRecord;
pub use cluster_restore::ClusterRestoreRecord;
pub use controller_change::ControllerChangeRecord;
pub use deleted_tiered_topic::{DeletedTieredTopicRecord, KeptTopicRecord};
pub use feature_level::FeatureLevelRecord;
pub use group_setting::GroupSettingRecord;
pub use mirror::{MirrorRecord, MirrorSyncPointRecord, MirroredTopicRecord, RecheckMirrorsRecord, RemoveMirrorRecord};
pub use partition::{DoubtedReplicaRecord, LastKnownReplicaRecord, PartitionRecord};
pub use producer_ids::ProducerIdsRecord;
use prost::Message;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};
pub use register_broker::{EndpointRecord, RegisterBrokerRecord};
pub use remove_topic::RemoveTopicRecord;
pub use scram_credential::{RemoveScramCredentialRecord, ScramCredentialRecord};
use thiserror::Error;
pub use tiered_cluster::{SnapshotNameRecord, TieredClusterRecord};
pub use tiered_partition::{ObjectEntryRecord, TieredPartitionRecord};
pub use tiered_topic::TieredTopicRecord;
pub use topic::TopicRecord;
pub use topic_restore::{LiftedRetention, PastMomentRecord, TopicRestoreRecord};
pub use topic_setting::TopicSettingRecord;
pub use unregister_broker::UnregisterBrokerRecord;

/// Why a record cannot be decoded.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum RecordError {
    /// A newer version wrote the record.
    #[error("metadata record kind {0} is not supported by this version")]
    UnknownKind(u64),
    /// The frame or the payload is malformed.
    #[error("malformed metadata record: {0}")]
    Malformed(String),
}

/// A kind of record.
trait Kind: Message + Default {
    /// The number in the frame; never changes.
    const ID: u64;
    /// The name in log lines and errors.
    const NAME: &'static str;
    /// Numbers of the fields that this version knows.
    const FIELDS: &'static [u32];
}

macro_rules! kinds {
    ($($variant:ident($record:ty) = $id:literal, fields $fields:expr;)*) => {
        /// The content of a record.
        #[derive(Clone, PartialEq, Debug)]
        pub enum RecordBody {
            $(
                #[doc = concat!("Kind ", stringify!($id), ".")]
                $variant($record),
            )*
        }

        $(
            impl Kind for $record {
                const ID: u64 = $id;
                const NAME: &'static str = stringify!($variant);
                const FIELDS: &'static [u32] = &$fields;
            }

            impl From<$record> for Record {
                fn from(body: $record) -> Self {
                    Self { body: RecordBody::$variant(body), unknown: Bytes::new() }
                }
            }
        )*

        impl RecordBody {
            /// The name of the kind, for log lines and errors.
            pub fn name(&self) -> &'static str {
                match self {
                    $(Self::$variant(_) => <$record as Kind>::NAME,)*
                }
            }

            fn parts(&self) -> (u64, Vec<u8>) {
                match self {
                    $(Self::$variant(record) => (<$record as Kind>::ID, record.encode_to_vec()),)*
                }
            }

            fn decode(kind: u64, payload: &[u8]) -> Result<(Self, Bytes), RecordError> {
                match kind {
                    $($id => decode_kind::<$record>(payload).map(|(r, unknown)| (Self::$variant(r), unknown)),)*
                    other => Err(RecordError::UnknownKind(other)),
                }
            }
        }
    };
}

kinds! {
    ControllerChange(ControllerChangeRecord) = 1, fields [1, 2, 3, 4];
    Cluster(ClusterRecord) = 2, fields [1, 2];
    FeatureLevel(FeatureLevelRecord) = 3, fields [1];
    RegisterBroker(RegisterBrokerRecord) = 4, fields [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17];
    UnregisterBroker(UnregisterBrokerRecord) = 5, fields [1, 2];
    Topic(TopicRecord) = 6, fields [1, 2, 3, 4];
    RemoveTopic(RemoveTopicRecord) = 7, fields [1];
    Partition(PartitionRecord) = 8, fields [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18];
    TopicSetting(TopicSettingRecord) = 9, fields [1, 2, 3];
    ProducerIds(ProducerIdsRecord) = 10, fields [1, 2, 3];
    BrokerChange(BrokerChangeRecord) = 11, fields [1, 2, 3, 4, 5];
    BrokerSetting(BrokerSettingRecord) = 12, fields [1, 2, 3];
    Acl(AclRecord) = 13, fields [1, 2, 3, 4, 5, 6, 7, 8];
    ScramCredential(ScramCredentialRecord) = 20, fields [1, 2, 3, 4, 5, 6];
    RemoveScramCredential(RemoveScramCredentialRecord) = 21, fields [1, 2];
    ClientQuota(ClientQuotaRecord) = 22, fields [1, 2, 3];
    GroupSetting(GroupSettingRecord) = 23, fields [1, 2, 3, 4];
    TieredPartition(TieredPartitionRecord) = 24, fields [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11];
    TieredTopic(TieredTopicRecord) = 25, fields [1, 2];
    DeletedTieredTopic(DeletedTieredTopicRecord) = 26, fields [1, 2, 3, 4, 5, 6];
    TieredCluster(TieredClusterRecord) = 27, fields [1, 2, 3, 4, 5, 6, 7, 8];
    ClusterRestore(ClusterRestoreRecord) = 28, fields [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 15];
    TopicRestore(TopicRestoreRecord) = 29, fields [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13];
    Mirror(MirrorRecord) = 30, fields [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17];
    RemoveMirror(RemoveMirrorRecord) = 31, fields [1];
    MirroredTopic(MirroredTopicRecord) = 32, fields [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15];
    MirrorSyncPoint(MirrorSyncPointRecord) = 33, fields [1, 2, 3];
    RecheckMirrors(RecheckMirrorsRecord) = 34, fields [1];
}

/// One record, with the fields that this version does not know.
#[derive(Clone, PartialEq, Debug)]
pub struct Record {
    /// The content.
    pub body: RecordBody,
    /// Encoded unknown fields; empty for records created by this version.
    pub unknown: Bytes,
}

impl Record {
    /// Appends the framed record.
    pub fn encode(&self, buffer: &mut Vec<u8>) {
        let (kind, payload) = self.body.parts();
        encode_varint(kind, buffer);
        encode_varint((payload.len() + self.unknown.len()) as u64, buffer);
        buffer.put_slice(&payload);
        buffer.put_slice(&self.unknown);
    }

    /// Bytes of the framed record.
    pub fn encoded_len(&self) -> usize {
        let (kind, payload) = self.body.parts();
        let len = payload.len() + self.unknown.len();
        encoded_len_varint(kind) + encoded_len_varint(len as u64) + len
    }

    /// Decodes one framed record from the front of `buffer`. Lengths are checked against the remaining bytes.
    ///
    /// # Errors
    /// Returns [`RecordError::Malformed`] if the record is truncated or invalid, and [`RecordError::UnknownKind`] if
    /// this version does not know its kind. The position of `buffer` is then undefined.
    pub fn decode(buffer: &mut &[u8]) -> Result<Self, RecordError> {
        let malformed = |error: prost::DecodeError| RecordError::Malformed(error.to_string());
        let kind = decode_varint(buffer).map_err(malformed)?;
        let len = decode_varint(buffer).map_err(malformed)?;
        if len > buffer.remaining() as u64 {
            return Err(RecordError::Malformed(format!(
                "length is {len}, but only {} bytes remain",
                buffer.remaining()
            )));
        }
        let (payload, rest) = buffer.split_at(len as usize);
        *buffer = rest;
        let (body, unknown) = RecordBody::decode(kind, payload)?;
        Ok(Self { body, unknown })
    }
}

fn decode_kind<T: Kind>(payload: &[u8]) -> Result<(T, Bytes), RecordError> {
    let record =
        T::decode(payload).map_err(|error| RecordError::Malformed(format!("{}: {error}", <T as Kind>::NAME)))?;
    Ok((record, unknown_fields(payload, T::FIELDS)?))
}

/// The encoded fields of `payload` whose numbers are not in `known`, in order.
fn unknown_fields(payload: &[u8], known: &[u32]) -> Result<Bytes, RecordError> {
    let malformed = || RecordError::Malformed("field".to_owned());
    let mut rest = payload;
    let mut unknown = Vec::new();
    while !rest.is_empty() {
        let field = rest;
        let key = decode_varint(&mut rest).map_err(|_| malformed())?;
        let skip = match key & 7 {
            0 => {
                decode_varint(&mut rest).map_err(|_| malformed())?;
                0
            }
            1 => 8,
            2 => decode_varint(&mut rest).map_err(|_| malformed())?,
            5 => 4,
            _ => return Err(malformed()),
        };
        if skip > rest.len() as u64 {
            return Err(malformed());
        }
        rest = &rest[skip as usize..];
        if !known.iter().any(|number| u64::from(*number) == key >> 3) {
            unknown.extend_from_slice(&field[..field.len() - rest.len()]);
        }
    }
    Ok(Bytes::from(unknown))
}

#[cfg(test)]
mod tests;
