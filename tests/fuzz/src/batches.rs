// SPDX-License-Identifier: Apache-2.0
//! Record batches. A batch that Produce accepts is readable when it is stored: it has a valid checksum and the client's
//! records, with successive offsets. Compaction keeps exactly the selected records of it, with their timestamps.
//! What a mirror accepts is readable too, and its offsets have no gap.

use arbitrary::{Result, Unstructured};
use odradek_model::{Offset, Timestamp, TimestampType, TopicSettings};
use odradek_records::{
    Batch, BatchBuilder, BatchOptions, Batches, Compression, HEADER_BYTES, LENGTH_PREFIX_BYTES, MirroredBatches,
    ProduceRules, RecordHeader, RetainedBatch, compress, validate_produced,
};

use crate::edits::{BOUNDARIES, checksum, edit, short_bytes};

const NOW_MS: Timestamp = 1_800_000_000_000;
const BASE_OFFSET: Offset = 1_000;
/// Positions in the header of a batch (`DefaultRecordBatch`). The checksum covers everything after itself.
const CHECKSUM_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let rules = rules(input)?;
    let sent = batch(input)?;
    // Followers and recovery read batches that this broker has not validated.
    let sent_records = records(&sent);
    check_mirrored(&sent);
    let Ok(mut accepted) = validate_produced(&sent.into(), &rules, NOW_MS, &mut 0) else { return Ok(()) };
    accepted.assign(BASE_OFFSET, 7, (rules.timestamp_type == TimestampType::LogAppendTime).then_some(NOW_MS));
    let stored = accepted.to_vec();
    let all = records(&stored).expect("an accepted batch is readable");
    let contents = |records: &[StoredRecord]| records.iter().map(|record| record.content.clone()).collect::<Vec<_>>();
    assert_eq!(Some(contents(&all)), sent_records.as_deref().map(contents));

    let batch = Batch::parse(&stored).expect("it was parsed before");
    assert!(all.iter().map(|record| record.offset).eq(BASE_OFFSET..batch.header.next_offset()), "{all:?}");
    assert!(all.iter().all(|record| record.timestamp <= batch.header.max_timestamp.max(-1)), "{all:?}");

    let selection: u8 = input.arbitrary()?;
    let is_kept = |offset: Offset| selection >> (offset % 8) & 1 == 0;
    let delete_horizon_ms = input.arbitrary::<bool>()?.then_some(NOW_MS);
    let compacted = match batch.retain(delete_horizon_ms, |offset, _| is_kept(offset)).expect("it is readable") {
        RetainedBatch::Unchanged => stored.clone(),
        RetainedBatch::Rewritten(bytes) => bytes,
        RetainedBatch::Empty => batch.without_records().to_vec(),
    };
    assert_eq!(records(&compacted), Some(all.into_iter().filter(|record| is_kept(record.offset)).collect()));
    Ok(())
}

fn check_mirrored(response: &[u8]) {
    let Ok(Some(copied)) = MirroredBatches::from_response(response, Offset::MAX, 0, 7) else { return };
    let mut next = 0;
    for batch in Batches::new(copied.bytes()) {
        let Batch { header, bytes } = batch.expect("only whole batches are copied");
        assert_eq!((header.base_offset, header.partition_leader_epoch), (next, 7));
        let all = records(bytes).expect("a copied batch is readable");
        assert!(all.is_sorted_by(|earlier, later| earlier.offset < later.offset), "{all:?}");
        assert!(all.iter().all(|record| (next..header.next_offset()).contains(&record.offset)), "{all:?}");
        assert!(all.iter().all(|record| record.timestamp <= header.max_timestamp), "{all:?}");
        next = header.next_offset();
    }
    assert_eq!(copied.offsets(), 0..next);
}

fn rules(input: &mut Unstructured<'_>) -> Result<ProduceRules> {
    let mut settings = TopicSettings::default();
    let choices: [(&str, &[&str]); 4] = [
        ("compression.type", &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
        ("message.timestamp.type", &["CreateTime", "LogAppendTime"]),
        ("cleanup.policy", &["delete", "compact"]),
        ("message.timestamp.after.max.ms", &["3600000", "9223372036854775807"]),
    ];
    for (name, values) in choices {
        settings.set(name, input.choose(values)?).expect("a valid setting");
    }
    let rules = ProduceRules::new(&settings, input.int_in_range(3..=13)?);
    Ok(ProduceRules { decompressed_bytes_max: 1 << 20, ..rules })
}

/// A valid batch that is edited before and after its compression. Its length and its checksum are correct.
fn batch(input: &mut Unstructured<'_>) -> Result<Vec<u8>> {
    let idempotent = BatchOptions::idempotent(1, 0, 0);
    let options = [BatchOptions::default(), idempotent, BatchOptions { transactional: true, ..idempotent }];
    let mut builder = BatchBuilder::new(*input.choose(&options)?);
    for _ in 0..input.int_in_range(1..=4)? {
        let timestamp = if input.ratio(3, 4)? { NOW_MS } else { (*input.choose(&BOUNDARIES)?).max(0) };
        let mut nullable = || -> Result<_> { Ok(Some(short_bytes(input, 8)?).filter(|bytes| bytes.len() != 1)) };
        let (key, value, header) = (nullable()?, nullable()?, nullable()?);
        let headers = header.map(|value| RecordHeader { key: b"h", value: Some(value) });
        builder.append(timestamp, key, value, headers.as_slice());
    }
    let mut bytes = builder.build().to_vec();
    let mut records = bytes.split_off(HEADER_BYTES);
    edit(input, &mut records)?;
    let codec = Compression::from_id(input.int_in_range(0..=4)?).expect("Kafka has five codecs");
    bytes[ATTRIBUTES_AT + 1] |= codec.id();
    bytes.extend(if codec == Compression::None { records } else { compress(codec, &records) });
    edit(input, &mut bytes)?;
    if bytes.len() >= HEADER_BYTES {
        let length = (bytes.len() - LENGTH_PREFIX_BYTES) as u32;
        bytes[LENGTH_PREFIX_BYTES - 4..LENGTH_PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
        repair_checksums(&mut bytes);
    }
    Ok(bytes)
}

/// Corrects the checksums of successive batches, up to the first one with an impossible length.
pub(crate) fn repair_checksums(mut batches: &mut [u8]) {
    while let Some(prefix) = batches.first_chunk::<LENGTH_PREFIX_BYTES>() {
        let size = LENGTH_PREFIX_BYTES + u32::from_be_bytes([prefix[8], prefix[9], prefix[10], prefix[11]]) as usize;
        if !(HEADER_BYTES..=batches.len()).contains(&size) {
            return;
        }
        let (batch, rest) = batches.split_at_mut(size);
        let checksum = checksum(&batch[ATTRIBUTES_AT..]);
        batch[CHECKSUM_AT..ATTRIBUTES_AT].copy_from_slice(&checksum);
        batches = rest;
    }
}

#[derive(PartialEq, Eq, Debug)]
struct StoredRecord {
    offset: Offset,
    timestamp: Timestamp,
    /// Key, value and headers, as text.
    content: String,
}

/// The records that a consumer gets; `None` if the batch is invalid.
fn records(bytes: &[u8]) -> Option<Vec<StoredRecord>> {
    let batch = Batch::parse(bytes).ok()?;
    batch.verify().ok()?;
    let records = batch.records().ok()?;
    let stored = records.iter().map(|record| {
        let record = record.ok()?;
        Some(StoredRecord {
            offset: batch.header.base_offset.wrapping_add(record.offset_delta.into()),
            timestamp: batch.header.record_timestamp(record.timestamp_delta),
            content: format!("{:?}", (record.key, record.value, record.headers.iter().collect::<Vec<_>>())),
        })
    });
    stored.collect()
}
