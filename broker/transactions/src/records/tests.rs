// SPDX-License-Identifier: Apache-2.0
//! Compares encoded records with bytes written by hand from Kafka's schemas.

use proptest::prelude::*;

use super::*;

fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(|b| !b.is_ascii_whitespace()).collect();
    let digit = |b: u8| char::from(b).to_digit(16).expect("hex") as u8;
    digits.chunks(2).map(|pair| digit(pair[0]) << 4 | digit(pair[1])).collect()
}

#[test]
fn keys_have_kafkas_format_and_other_types_are_ignored() {
    assert_eq!(encode_key("ab"), hex("0000 0002 6162"));
    assert_eq!(decode_key(&hex("0000 0002 6162")), Ok(Some("ab")));
    assert_eq!(decode_key(&hex("0001 ffff")), Ok(None));
    assert!(decode_key(&hex("0000 0005 61")).is_err());
}

fn metadata() -> TransactionMetadata {
    TransactionMetadata {
        producer: ProducerIdAndEpoch { id: 7, epoch: 32_767 },
        previous_producer_id: 6,
        next_producer_id: 8,
        partitions: [(Arc::from("t"), BTreeSet::from([1, 3]))].into(),
        started_ms: 10,
        updated_ms: 11,
        timeout_ms: 60,
        last_epoch: NO_PRODUCER_EPOCH,
        state: TransactionState::PrepareCommit,
        version: TransactionVersion::V2,
        account: Account::COMMON,
    }
}

#[test]
fn values_are_written_as_version_1_and_versions_0_and_1_are_read() {
    // Producer id and epoch, timeout, state, one topic with two partitions, last update, start. Then three tagged fields:
    // the previous and the next producer id with 8 bytes each, the client's version with 2.
    let v1 = hex("0001 0000000000000007 7fff 0000003c 02 02 02 74 03 00000001 00000003 00
         000000000000000b 000000000000000a
         03 00 08 0000000000000006 01 08 0000000000000008 02 02 0002");
    assert_eq!(encode_value(&metadata()), v1);
    assert_eq!(decode_value(&v1), Ok(metadata()));
    let v0 = hex("0000 0000000000000007 7fff 0000003c 02 00000001 0001 74 00000002 00000001 00000003
         000000000000000b 000000000000000a");
    let older = TransactionMetadata {
        previous_producer_id: -1,
        next_producer_id: -1,
        version: TransactionVersion::V1,
        ..metadata()
    };
    assert_eq!(decode_value(&v0), Ok(older));
    // An id without a transaction: no partitions (null), no start.
    let empty = TransactionMetadata::new(7, 60, 11);
    let v1 = hex("0001 0000000000000007 0000 0000003c 00 00 000000000000000b ffffffffffffffff 00");
    assert_eq!(encode_value(&empty), v1);
    assert_eq!(decode_value(&v1), Ok(empty.clone()));
    let v0 = hex("0000 0000000000000007 0000 0000003c 00 ffffffff 000000000000000b ffffffffffffffff");
    assert_eq!(decode_value(&v0), Ok(empty.clone()));
    // An unknown tag is skipped; tag 3 is defined but unused.
    let tagged =
        hex("0001 0000000000000007 0000 0000003c 00 00 000000000000000b ffffffffffffffff 02 03 02 0001 09 01 ff");
    assert_eq!(decode_value(&tagged), Ok(empty));
}

#[test]
fn unknown_versions_and_malformed_values_are_errors() {
    assert_eq!(decode_value(&hex("0002")), Err(RecordError::Version { version: 2 }));
    let value = encode_value(&metadata());
    for cut in 0..value.len() {
        assert!(decode_value(&value[..cut]).is_err(), "{cut}");
    }
    // States 6 and 7 are never written. A count of four billion topics.
    assert!(decode_value(&hex("0001 0000000000000007 0000 0000003c 06 00")).is_err());
    assert!(decode_value(&hex("0001 0000000000000007 0000 0000003c 01 ffffffff0f")).is_err());
}

proptest! {
    #[test]
    fn values_survive_encoding_and_decoding(
        ids in [-1i64.., -1i64.., -1i64..],
        epoch in 0i16..,
        last_epoch in -1i16..,
        times in [any::<i64>(), any::<i64>()],
        state in 1..6i8,
        is_v2: bool,
        partitions in prop::collection::btree_map("[a-z]{1,200}", prop::collection::btree_set(any::<i32>(), 1..200), 0..5),
    ) {
        let metadata = TransactionMetadata {
            producer: ProducerIdAndEpoch { id: ids[0], epoch },
            previous_producer_id: ids[1],
            next_producer_id: ids[2],
            partitions: partitions.into_iter().map(|(topic, indexes)| (Arc::from(topic), indexes)).collect(),
            started_ms: times[0],
            updated_ms: times[1],
            last_epoch,
            state: TransactionState::from_number(state).expect("a state"),
            version: if is_v2 { TransactionVersion::V2 } else { TransactionVersion::V1 },
            ..metadata()
        };
        let value = encode_value(&metadata);
        prop_assert!(value.len() <= partitions_bytes(&metadata.partitions) + 100);
        prop_assert_eq!(decode_value(&value), Ok(metadata));
    }
}
