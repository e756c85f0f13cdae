// SPDX-License-Identifier: Apache-2.0
//! What members of a classic consumer group exchange through the coordinator: subscriptions in JoinGroup, assignments
//! in SyncGroup (`ConsumerProtocolSubscription.json`, `ConsumerProtocolAssignment.json`). Brokers do not interpret
//! them.
//!
//! Each message starts with its version. Later versions only append fields, so the fields of version 0 can be read from
//! all versions, and all consumers can read version 0.

use bytes::Bytes;
use odradek_wire_derive::Wire;

use crate::decode::{DecodeError, Decoder};
use crate::encode::{EncodeError, Encoder};
use crate::message::Message;
use crate::text::Text;

/// The `protocol_type` of consumer groups.
pub const PROTOCOL_TYPE: &str = "consumer";

/// The topics that a member wants to consume.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", kafka_name = "ConsumerProtocolSubscription")]
pub struct Subscription {
    /// Names of the topics.
    pub topics: Vec<Text>,
    /// Data for the assignor, or null.
    #[wire(nullable = "0+", default = None)]
    pub user_data: Option<Bytes>,
}

/// The partitions that the group's leader assigned to a member.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", kafka_name = "ConsumerProtocolAssignment")]
pub struct Assignment {
    /// The partitions by topic.
    pub assigned_partitions: Vec<AssignedPartitions>,
    /// Data of the assignor, or null.
    #[wire(nullable = "0+", default = None)]
    pub user_data: Option<Bytes>,
}

/// Assigned partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "TopicPartition")]
pub struct AssignedPartitions {
    /// Name of the topic.
    pub topic: Text,
    /// Partition indexes.
    pub partitions: Vec<i32>,
}

/// Encodes a subscription or an assignment, with its version.
///
/// # Errors
/// Fails if a field is too long, or is not allowed in the newest version.
pub fn encode<M: Message>(message: &M) -> Result<Bytes, EncodeError> {
    let mut encoder = Encoder::new();
    encoder.put_i16(M::MAX_VERSION);
    message.encode(&mut encoder, M::MAX_VERSION)?;
    encoder.finish_contiguous()
}

/// Decodes a subscription or an assignment of any version.
///
/// # Errors
/// Fails if the version is negative, or if the message is truncated, malformed or beyond the decoder's limits.
pub fn decode<M: Message>(bytes: Bytes) -> Result<M, DecodeError> {
    let mut decoder = Decoder::new(bytes);
    let version = decoder.read_i16()?;
    M::decode(&mut decoder, version.min(M::MAX_VERSION))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscriptions_of_later_versions_are_readable() {
        let topics = vec![Text::from_static("orders"), Text::from_static("returns")];
        let subscription = Subscription { topics, user_data: None };
        let mut bytes = encode(&subscription).unwrap().to_vec();
        assert_eq!(bytes, b"\0\0\0\0\0\x02\0\x06orders\0\x07returns\xff\xff\xff\xff");
        // Version 3 appends owned partitions, generation and rack.
        bytes[1] = 3;
        bytes.extend([0, 0, 0, 0, 0, 0, 0, 1, 0xff, 0xff]);
        assert_eq!(decode::<Subscription>(bytes.into()), Ok(subscription));
    }

    #[test]
    fn malformed_assignments_are_errors() {
        let assigned = AssignedPartitions { topic: Text::from_static("t"), partitions: vec![0, 2] };
        let assignment = Assignment { assigned_partitions: vec![assigned], user_data: None };
        let bytes = encode(&assignment).unwrap();
        assert_eq!(decode::<Assignment>(bytes.clone()), Ok(assignment));
        for length in 0..bytes.len() {
            assert!(decode::<Assignment>(bytes.slice(..length)).is_err(), "{length}");
        }
        assert!(decode::<Assignment>(Bytes::from_static(&[0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 0])).is_err());
    }
}
