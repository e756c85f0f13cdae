// SPDX-License-Identifier: Apache-2.0
//! Compares the codec with the `kafka-protocol` crate, for every API, version and direction that both support:
//! each must decode what the other encodes, and encode it to the same bytes. The crate supports Kafka 4.1; what it
//! lacks is printed here and compared with Kafka's own classes in `java_differential.rs`.
#![allow(clippy::print_stdout, reason = "the list of what was compared is this test's report")]

use crate::bodies::{Body, DIRECTIONS, hex, versions};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey as TheirKey, RequestKind, ResponseKind};
use odradek_wire::ApiKey;
use odradek_wire::generate::Source;

/// Number of random messages per API, version and direction.
const VALUES: u64 = 30;

/// Number of (key, version, direction) triples that were compared when this test was written. Must not decrease.
const COVERED: usize = 470;

/// Decodes and encodes the bytes with the other crate.
fn through_theirs(key: ApiKey, version: i16, direction: &str, ours: Bytes) -> Result<Bytes, String> {
    let their_key = TheirKey::try_from(key.code()).map_err(|()| "unknown key".to_owned())?;
    let mut rest = ours;
    let mut written = BytesMut::new();
    if direction == "request" {
        RequestKind::decode(their_key, &mut rest, version).and_then(|value| value.encode(&mut written, version))
    } else {
        ResponseKind::decode(their_key, &mut rest, version).and_then(|value| value.encode(&mut written, version))
    }
    .map_err(|error| format!("{error:#}"))?;
    if rest.is_empty() { Ok(written.freeze()) } else { Err(format!("{} bytes left", rest.len())) }
}

/// Whether the types of the other crate support this version. Its `valid_versions` include unsupported ones.
fn both_have(key: ApiKey, version: i16, direction: &str) -> bool {
    let probe = Body::generate(&mut Source::new(1), key, version, direction).encode(version);
    through_theirs(key, version, direction, probe).is_ok()
}

#[test]
fn the_other_crate_decodes_and_encodes_the_same_messages() {
    let mut covered = 0;
    let mut lacking = Vec::new();
    for &key in ApiKey::ALL {
        for direction in DIRECTIONS {
            let mut shared = Vec::new();
            for version in versions(key) {
                if !both_have(key, version, direction) {
                    lacking.push(format!("{} v{version} {direction}", key.name()));
                    continue;
                }
                for value in 0..VALUES {
                    let seed = (value << 32) | ((version as u64) << 16) | key.code() as u64;
                    let body = Body::generate(&mut Source::new(seed), key, version, direction);
                    let ours = body.encode(version);
                    let what = format!("{} v{version} {direction}, seed {seed}", key.name());
                    let theirs = through_theirs(key, version, direction, ours.clone())
                        .unwrap_or_else(|error| panic!("{what}: {error}"));
                    assert_eq!(hex(&theirs), hex(&ours), "{what}: encoded by the other crate");
                    assert_eq!(
                        Body::decode(theirs, key, version, direction).as_ref(),
                        Ok(&body),
                        "{what}: decoded again"
                    );
                }
                shared.push(version);
                covered += 1;
            }
            println!("{:>2} {} {direction}: {shared:?}", key.code(), key.name());
        }
    }
    println!("{covered} triples of (key, version, direction) compared with kafka-protocol, {VALUES} values each");
    println!("the crate lacks: {}", lacking.join(", "));
    assert!(covered >= COVERED, "{covered} triples are compared, {COVERED} were before");
}

/// The reverse: default values of the other crate.
#[test]
fn messages_of_the_other_crate_are_decoded_and_encoded() {
    let mut compared = 0;
    for &key in ApiKey::ALL {
        for direction in DIRECTIONS {
            for version in versions(key).filter(|&version| both_have(key, version, direction)) {
                let Some(theirs) = their_default(key, version, direction) else { continue };
                let what = format!("{} v{version} {direction}", key.name());
                let body = Body::decode(theirs.clone(), key, version, direction)
                    .unwrap_or_else(|error| panic!("{what}: {error}"));
                assert_eq!(hex(&body.encode(version)), hex(&theirs), "{what}");
                compared += 1;
            }
        }
    }
    println!("{compared} messages of kafka-protocol compared");
    assert!(compared > 100, "{compared}");
}

/// The other crate's encoding of its default value; `None` if it does not support that.
fn their_default(key: ApiKey, version: i16, direction: &str) -> Option<Bytes> {
    macro_rules! defaults {
        ($($name:ident),*) => {
            match (key, direction) {
                $(
                    (ApiKey::$name, "request") => RequestKind::$name(Default::default()).encode_with(version),
                    (ApiKey::$name, _) => ResponseKind::$name(Default::default()).encode_with(version),
                )*
                (ApiKey::StreamsGroupHeartbeat | ApiKey::StreamsGroupDescribe, _) => None,
            }
        };
    }
    trait EncodeWith {
        fn encode_with(&self, version: i16) -> Option<Bytes>;
    }
    impl EncodeWith for RequestKind {
        fn encode_with(&self, version: i16) -> Option<Bytes> {
            let mut written = BytesMut::new();
            self.encode(&mut written, version).ok().map(|()| written.freeze())
        }
    }
    impl EncodeWith for ResponseKind {
        fn encode_with(&self, version: i16) -> Option<Bytes> {
            let mut written = BytesMut::new();
            self.encode(&mut written, version).ok().map(|()| written.freeze())
        }
    }
    defaults!(
        Produce,
        Fetch,
        ListOffsets,
        Metadata,
        OffsetCommit,
        OffsetFetch,
        FindCoordinator,
        JoinGroup,
        Heartbeat,
        LeaveGroup,
        SyncGroup,
        DescribeGroups,
        ListGroups,
        ApiVersions,
        CreateTopics,
        DeleteTopics,
        DeleteRecords,
        DescribeAcls,
        CreateAcls,
        DeleteAcls,
        AlterReplicaLogDirs,
        DeleteGroups,
        OffsetDelete,
        InitProducerId,
        OffsetForLeaderEpoch,
        AddPartitionsToTxn,
        AddOffsetsToTxn,
        EndTxn,
        WriteTxnMarkers,
        TxnOffsetCommit,
        DescribeProducers,
        DescribeTransactions,
        ListTransactions,
        DescribeConfigs,
        AlterConfigs,
        DescribeLogDirs,
        CreatePartitions,
        ElectLeaders,
        IncrementalAlterConfigs,
        AlterPartitionReassignments,
        ListPartitionReassignments,
        SaslHandshake,
        SaslAuthenticate,
        DescribeClientQuotas,
        AlterClientQuotas,
        DescribeUserScramCredentials,
        AlterUserScramCredentials,
        DescribeQuorum,
        UpdateFeatures,
        DescribeCluster,
        UnregisterBroker,
        GetTelemetrySubscriptions,
        PushTelemetry,
        ListConfigResources,
        DescribeTopicPartitions,
        ConsumerGroupHeartbeat,
        ConsumerGroupDescribe,
        ShareGroupHeartbeat,
        ShareGroupDescribe,
        ShareFetch,
        ShareAcknowledge,
        DescribeShareGroupOffsets,
        AlterShareGroupOffsets,
        DeleteShareGroupOffsets
    )
}
