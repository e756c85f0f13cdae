// SPDX-License-Identifier: Apache-2.0
//! The conversion of message sets in format 0 and 1. `tests/clients` checks it with the bytes of real clients.

use odradek_model::{StoredCompression, Timestamp, TopicSettings};
use odradek_records::{
    Batch, BatchBuilder, BatchOptions, Compression, HEADER_BYTES, LegacyMessage, ProduceError, ProduceRules, compress,
    decompress, validate_produced,
};
use proptest::prelude::*;

const NOW: Timestamp = 1_700_000_000_000;
const CODECS: [Compression; 4] = [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4];
/// Positions in a message.
const SIZE_AT: usize = 8;
const CHECKSUM_AT: usize = 12;
const MAGIC_AT: usize = 16;

fn rules() -> ProduceRules {
    ProduceRules::new(&TopicSettings::default(), 2)
}

fn convert(set: &[u8], rules: &ProduceRules) -> Result<Vec<u8>, ProduceError> {
    validate_produced(&set.to_vec().into(), rules, NOW, &mut 0).map(|batch| batch.to_vec())
}

fn message(timestamp: Option<Timestamp>) -> LegacyMessage<'static> {
    LegacyMessage::new(timestamp, Some(b"key"), Some(b"value"))
}

fn wrapper(timestamp: Option<Timestamp>, codec: Compression, value: &[u8]) -> Vec<u8> {
    LegacyMessage { timestamp, codec, key: None, value: Some(value) }.encode()
}

/// Corrects the size and the checksum of one message.
fn seal(mut message: Vec<u8>) -> Vec<u8> {
    let size = (message.len() - CHECKSUM_AT) as u32;
    message[SIZE_AT..CHECKSUM_AT].copy_from_slice(&size.to_be_bytes());
    let checksum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, &message[MAGIC_AT..]) as u32;
    message[CHECKSUM_AT..MAGIC_AT].copy_from_slice(&checksum.to_be_bytes());
    message
}

/// Asserts that a batch has this codec, and one record for each message.
fn assert_contains(batch: &[u8], codec: Compression, messages: &[LegacyMessage<'_>]) {
    let batch = Batch::parse(batch).expect("a batch");
    batch.verify().expect("the checksum is right");
    assert_eq!(batch.header.compression(), Ok(codec));
    let records = batch.records().expect("the records can be decompressed");
    let read = records.iter().map(|record| record.expect("a valid record"));
    let read =
        read.map(|one| (one.offset_delta, batch.header.record_timestamp(one.timestamp_delta), one.key, one.value));
    let sent = (0..).zip(messages).map(|(index, one)| (index, one.timestamp.unwrap_or(NOW), one.key, one.value));
    assert!(read.eq(sent), "the records differ from the messages");
}

#[test]
fn messages_become_the_batch_that_a_modern_client_would_send() {
    let messages = [
        LegacyMessage::new(Some(NOW - 5), Some(b"key"), Some(b"value")),
        LegacyMessage::new(Some(NOW - 900), None, Some(b"")),
        LegacyMessage::new(Some(NOW), Some(b""), None),
    ];
    let mut modern = BatchBuilder::new(BatchOptions::default());
    for message in messages {
        modern.append(message.timestamp.unwrap_or(NOW), message.key, message.value, &[]);
    }
    let set = LegacyMessage::encode_set(&messages, Compression::None);
    assert_eq!(convert(&set, &rules()), Ok(modern.build().to_vec()));
    let modern_version = ProduceRules { produce_version: 3, ..rules() };
    assert_eq!(convert(&set, &modern_version), Err(ProduceError::UnsupportedMagic(1)));
}

#[test]
fn a_legacy_version_may_contain_a_modern_batch() {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(NOW, None, Some(b"value"), &[]);
    let batch = batch.build();
    assert_eq!(convert(&batch, &rules()), Ok(batch.to_vec()));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn keys_values_and_timestamps_survive(
        codec in prop::sample::select(&CODECS[..]),
        has_timestamps: bool,
        lengths in prop::collection::vec((prop::option::of(0..200_usize), prop::option::of(0..70_000_usize), -1..NOW), 1..6),
    ) {
        let bytes: Vec<u8> = (0..70_000_u32).map(|index| (index % 251) as u8).collect();
        let messages: Vec<_> = lengths.iter().map(|&(key, value, timestamp)| {
            let (key, value) = (key.map(|length| &bytes[1..=length]), value.map(|length| &bytes[..length]));
            LegacyMessage::new(has_timestamps.then_some(timestamp), key, value)
        }).collect();
        let converted = convert(&LegacyMessage::encode_set(&messages, codec), &rules()).expect("accepted");
        assert_contains(&converted, codec, &messages);
    }
}

#[test]
fn offsets_are_ignored_and_several_wrappers_become_one_batch() {
    let mut inner = message(Some(NOW)).encode();
    inner[..SIZE_AT].copy_from_slice(&77_i64.to_be_bytes());
    let mut one = wrapper(Some(0), Compression::Gzip, &compress(Compression::Gzip, &inner.repeat(2)));
    one[..SIZE_AT].copy_from_slice(&(-1_i64).to_be_bytes());
    assert_contains(&convert(&one.repeat(2), &rules()).expect("accepted"), Compression::Gzip, &[message(Some(NOW)); 4]);
}

#[test]
fn snappy_needs_no_framing() {
    let raw = snap::raw::Encoder::new().compress_vec(&message(None).encode()).expect("compresses");
    let converted = convert(&wrapper(None, Compression::Snappy, &raw), &rules()).expect("accepted");
    assert_contains(&converted, Compression::Snappy, &[message(None)]);
}

#[test]
fn only_format_0_may_have_a_wrong_lz4_header_checksum() {
    let with_wrong_checksum = |timestamp| {
        let mut frame = compress(Compression::Lz4, &message(timestamp).encode());
        frame[6] ^= 0xff;
        convert(&wrapper(timestamp, Compression::Lz4, &frame), &rules())
    };
    assert_contains(&with_wrong_checksum(None).expect("accepted"), Compression::Lz4, &[message(None)]);
    assert!(matches!(with_wrong_checksum(Some(NOW)), Err(ProduceError::Decompress(_))));
}

#[test]
fn the_checksums_of_wrappers_and_of_their_messages_are_verified() {
    let mut damaged = message(None).encode();
    *damaged.last_mut().expect("a value") ^= 1;
    let inside = wrapper(None, Compression::Gzip, &compress(Compression::Gzip, &damaged));
    let mut outside = LegacyMessage::encode_set(&[message(None)], Compression::Gzip);
    outside[CHECKSUM_AT] ^= 1;
    for set in [damaged, inside, outside] {
        assert!(matches!(convert(&set, &rules()), Err(ProduceError::Checksum { .. })));
    }
}

#[test]
fn invalid_structures_are_rejected() {
    let gzip = |timestamp, set: &[u8]| wrapper(timestamp, Compression::Gzip, &compress(Compression::Gzip, set));
    let (old, new) = (message(None).encode(), message(Some(NOW)).encode());
    for (set, reason) in [
        (gzip(None, &gzip(None, &old)), "contains a compressed message"),
        (gzip(None, &new), "another format"),
        (gzip(None, &[]), "no messages"),
        (gzip(None, &old[..old.len() - 1]), "incomplete"),
        (LegacyMessage { codec: Compression::Gzip, ..LegacyMessage::new(None, None, None) }.encode(), "no value"),
        ([&old[..], &new].concat(), "differ"),
        ([old.clone(), gzip(None, &old)].concat(), "differ"),
        ([&old[..], &old[..20]].concat(), "incomplete"),
        (seal([&old[..], b"padding"].concat()), "do not fill"),
        (seal(old[..old.len() - 1].to_vec()), "do not fill"),
        (wrapper(None, Compression::Gzip, b"not gzip"), "cannot decompress"),
        (LegacyMessage::encode_set(&[message(None)], Compression::Zstd), "zstd needs"),
    ] {
        let error = convert(&set, &rules()).expect_err(reason).to_string();
        assert!(error.contains(reason), "{reason}: {error}");
    }
}

#[test]
fn the_rules_of_the_topic_apply_to_converted_records() {
    let set = |message| LegacyMessage::encode_set(&[message], Compression::Lz4);
    let compacted = ProduceRules { compacted: true, ..rules() };
    let keyless = convert(&set(LegacyMessage::new(None, None, Some(b"value"))), &compacted);
    assert!(matches!(keyless, Err(ProduceError::InvalidRecords { timestamps: false, .. })));

    let punctual = ProduceRules { timestamp_before_max_ms: 0, timestamp_after_max_ms: 0, ..rules() };
    let late = convert(&set(message(Some(NOW - 1))), &punctual);
    assert!(matches!(late, Err(ProduceError::InvalidRecords { timestamps: true, .. })));
    assert_contains(&convert(&set(message(None)), &punctual).expect("accepted"), Compression::Lz4, &[message(None)]);

    let zstd = ProduceRules { compression: StoredCompression::Zstd(3), ..rules() };
    assert_contains(&convert(&set(message(None)), &zstd).expect("accepted"), Compression::Zstd, &[message(None)]);

    let small_records = ProduceRules { max_decompressed_message_bytes: 5, ..rules() };
    assert!(matches!(convert(&set(message(None)), &small_records), Err(ProduceError::RecordTooLarge { .. })));
}

#[test]
fn the_size_is_limited_before_and_after_the_conversion() {
    let limited = ProduceRules { max_message_bytes: 1000, ..rules() };
    let of_size = |size: usize| LegacyMessage::new(None, None, Some(&vec![0; size - 26])).encode();
    assert_eq!(convert(&of_size(1001), &limited), Err(ProduceError::TooLarge { size: 1001, max: 1000 }));
    assert_eq!(convert(&of_size(1000), &limited), Err(ProduceError::ConvertedTooLarge { max: 1000 }));
    // Records are smaller than messages.
    assert!(convert(&of_size(26).repeat(100), &limited).is_ok());
    assert_eq!(convert(&of_size(26).repeat(10_000), &limited), Err(ProduceError::ConvertedTooLarge { max: 1000 }));
}

#[test]
fn all_wrappers_share_the_limit_of_decompression_and_count_as_scanned() {
    let value = vec![0; 400_000];
    let message = LegacyMessage::new(None, None, Some(&value));
    let limited = ProduceRules { decompressed_bytes_max: 1_000_000, ..rules() };
    for codec in &CODECS[1..] {
        let (one, mut scanned) = (LegacyMessage::encode_set(&[message], *codec), 0);
        assert!(validate_produced(&one.repeat(2).into(), &limited, NOW, &mut scanned).is_ok());
        assert_eq!(scanned, 2 * message.encode().len() as u64);
        scanned = 0;
        let error = validate_produced(&one.repeat(3).into(), &limited, NOW, &mut scanned).expect_err("too large");
        assert_eq!(error, ProduceError::DecompressedTooLarge { max: 1_000_000 });
        assert!((900_000..=1_000_000).contains(&scanned), "{codec:?}: {scanned}");
    }
}

/// An LZ4 frame that allows blocks of 4 MiB, with one block.
fn lz4_frame(block: &[u8]) -> Vec<u8> {
    [&[0x04, 0x22, 0x4d, 0x18, 0x60, 0x70, 0x73][..], &(block.len() as u32).to_le_bytes(), block, &[0; 4]].concat()
}

/// The error for a wrapper with this value, and the scanned bytes. A record batch with this payload must count as many.
fn reject(codec: Compression, payload: &[u8]) -> (ProduceError, u64) {
    let (mut scanned, mut scanned_in_batch) = (0, 0);
    let result = validate_produced(&wrapper(None, codec, payload).into(), &rules(), NOW, &mut scanned);

    let mut batch = convert(&LegacyMessage::encode_set(&[message(None)], codec), &rules()).expect("a valid set");
    batch.truncate(HEADER_BYTES);
    batch.extend_from_slice(payload);
    let size = (batch.len() - CHECKSUM_AT) as u32;
    batch[SIZE_AT..CHECKSUM_AT].copy_from_slice(&size.to_be_bytes());
    let (head, covered) = batch.split_at_mut(MAGIC_AT + 1 + size_of::<u32>());
    let checksum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, covered) as u32;
    head[MAGIC_AT + 1..].copy_from_slice(&checksum.to_be_bytes());
    assert!(validate_produced(&batch.into(), &rules(), NOW, &mut scanned_in_batch).is_err());
    assert_eq!(scanned_in_batch, scanned, "{codec:?}");
    (result.expect_err("an invalid set"), scanned)
}

#[test]
fn a_large_block_counts_as_scanned_even_if_it_is_invalid() {
    let zeros = vec![0; 4_000_000];
    let lz4 = lz4_flex::block::compress(&zeros);
    let snappy = snap::raw::Encoder::new().compress_vec(&zeros).expect("a block");
    for (codec, whole, cut) in [
        (Compression::Lz4, lz4_frame(&lz4), lz4_frame(&lz4[..lz4.len() - 1])),
        (Compression::Snappy, snappy.clone(), snappy[..snappy.len() - 1].to_vec()),
    ] {
        assert_eq!(reject(codec, &whole), (ProduceError::Corrupt("invalid length"), 4_000_000));
        let (error, scanned) = reject(codec, &cut);
        assert!(matches!(error, ProduceError::Decompress(_)), "{error}");
        assert!((4_000_000..=4 << 20).contains(&scanned), "{codec:?}: {scanned}");
    }
}

#[test]
fn an_lz4_block_gets_only_the_space_that_it_needs() {
    // A block of this size could decompress to 4 MiB. If it fails, the scanned bytes are the space that it got.
    let noise: Vec<u8> = (0..5_000_u32).flat_map(|number| number.wrapping_mul(0x9e37_79b9).to_le_bytes()).collect();
    let block = lz4_flex::block::compress(&noise);
    assert!(block.len() > 16 << 10);
    assert_eq!(reject(Compression::Lz4, &lz4_frame(&block[..block.len() - 1])).1, 256 << 10);
    for repeats in [1, 13, 14, 52, 53, 209] {
        let data = noise.repeat(repeats);
        let frame = lz4_frame(&lz4_flex::block::compress(&data));
        assert!(decompress(Compression::Lz4, &frame, usize::MAX) == Ok(data), "{repeats} repeats");
    }
}
