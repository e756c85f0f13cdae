// SPDX-License-Identifier: Apache-2.0
//! Passes all records of a batch to the [`RecordValidator`]: uncompressed ones in place, compressed ones in steps
//! while they are decompressed.

use odradek_model::TimestampType;

use super::{ProduceError, RecordValidator};
use crate::codec::{Compression, DecompressError, Decompressor, OutputBuffer, with_state};
use crate::record::{MalformedRecord, Record};
use crate::schema_id::RecordPart;
use crate::varint::{Cursor, MAX_VARINT_BYTES, NextByte, read_varint, read_varlong};

/// Records up to this size are decompressed completely and parsed in place. Larger ones are skipped piece by
/// piece, so that the buffer does not grow to a size that a client chooses. Codecs have blocks of 64 KiB (LZ4 of
/// Java) to 128 KiB (zstd).
const MAX_WHOLE_RECORD_BYTES: usize = 128 * 1024;

/// Scans uncompressed records in place. Returns their size.
pub(super) fn scan_uncompressed(
    payload: &[u8],
    count: i32,
    validator: &mut RecordValidator<'_>,
) -> Result<u64, ProduceError> {
    let mut rest = payload;
    loop {
        rest = scan_ordinary_records(rest, count, validator);
        if validator.next_index() == count {
            break;
        }
        let (record, after) = Record::parse(rest).map_err(|error| malformed(validator, error))?;
        check_whole_record(&record, validator);
        rest = after;
    }
    if rest.is_empty() { Ok(payload.len() as u64) } else { Err(malformed(validator, MalformedRecord::Count)) }
}

/// Scans compressed records while decompressing at most `limit` bytes. Returns their uncompressed size, and adds what it
/// has decompressed to `scanned_bytes`.
pub(super) fn scan_compressed(
    codec: Compression,
    payload: &[u8],
    count: i32,
    limit: usize,
    validator: &mut RecordValidator<'_>,
    scanned_bytes: &mut u64,
) -> Result<u64, ProduceError> {
    with_state(|state, buffer| {
        let decompressor = state.start(codec, payload, limit).map_err(|error| produce_error(error, limit))?;
        let mut stream = Stream::new(decompressor, buffer);
        let result = scan_stream(&mut stream, count, validator);
        *scanned_bytes += stream.decompressed_bytes().min(limit) as u64;
        // A codec error looks like truncated input to the scan, so it has precedence.
        match stream.error {
            Some(error) => Err(produce_error(error, limit)),
            None => result.map(|()| stream.read),
        }
    })
}

/// Accepts the records at the start of `bytes` that are complete and pass every check of
/// [`RecordValidator::check_record`], until the batch has `count`. Returns the rest. The caller handles the next record,
/// and all errors: without them this loop calls no function, and keeps its state in registers.
fn scan_ordinary_records<'a>(mut bytes: &'a [u8], count: i32, validator: &mut RecordValidator<'_>) -> &'a [u8] {
    if validator.schemas.is_some() || validator.header.timestamp_type() == TimestampType::LogAppendTime {
        return bytes;
    }
    let (base_timestamp, needs_key) = (validator.header.base_timestamp, validator.rules.compacted);
    let valid_timestamps = validator.earliest_ms..=validator.latest_ms;
    let (mut index, mut max_timestamp) = (validator.next_index, validator.max_timestamp);
    while index < count
        && let Ok((record, rest)) = Record::parse(bytes)
        && let timestamp = base_timestamp.wrapping_add(record.timestamp_delta)
        && record.offset_delta == index
        && (record.key.is_some() || !needs_key)
        && valid_timestamps.contains(&timestamp)
    {
        max_timestamp = max_timestamp.max(timestamp);
        index += 1;
        bytes = rest;
    }
    (validator.next_index, validator.max_timestamp) = (index, max_timestamp);
    bytes
}

#[inline]
fn check_whole_record(record: &Record<'_>, validator: &mut RecordValidator<'_>) {
    validator.check_record(record.timestamp_delta, record.offset_delta, record.key.is_some());
    validator.check_schema_ids(|part| {
        let data = if part == RecordPart::Key { record.key } else { record.value }?;
        let header = record.headers.iter().filter(|header| header.key == part.header()).last();
        Some(header.and_then(|header| header.value).unwrap_or(data))
    });
}

pub(super) fn produce_error(error: DecompressError, limit: usize) -> ProduceError {
    match error {
        DecompressError::TooLarge { .. } => ProduceError::DecompressedTooLarge { max: limit },
        error @ DecompressError::Corrupt { .. } => ProduceError::Decompress(error),
    }
}

fn malformed(validator: &RecordValidator<'_>, error: MalformedRecord) -> ProduceError {
    ProduceError::Malformed { batch_index: validator.next_index(), error }
}

/// Decompressed data.
pub(super) struct Stream<'s, 'i> {
    decompressor: Decompressor<'s, 'i>,
    pub(super) buffer: &'s mut OutputBuffer,
    /// Bytes consumed so far.
    read: u64,
    pub(super) error: Option<DecompressError>,
}

impl<'s, 'i> Stream<'s, 'i> {
    pub(super) fn new(decompressor: Decompressor<'s, 'i>, buffer: &'s mut OutputBuffer) -> Self {
        Self { decompressor, buffer, read: 0, error: None }
    }

    /// The output of the codec so far, including what was not consumed, and a block that has failed. Otherwise an invalid batch
    /// would cost its sender nothing, although one block can have megabytes. It can exceed the limit by one block.
    pub(super) fn decompressed_bytes(&self) -> usize {
        let failed = if self.error.is_some() { self.buffer.reserved() } else { 0 };
        self.read as usize + self.buffer.available() + failed
    }

    /// Decompresses until the buffer has `wanted` bytes; fewer only at the end, or after an error.
    #[inline]
    pub(super) fn ensure(&mut self, wanted: usize) {
        while self.buffer.available() < wanted {
            if !self.decompress_more() {
                return;
            }
        }
    }

    #[cold]
    fn decompress_more(&mut self) -> bool {
        if self.error.is_some() {
            return false;
        }
        match self.decompressor.fill(self.buffer) {
            Ok(more) => more,
            Err(error) => {
                self.error = Some(error);
                false
            }
        }
    }

    #[inline]
    pub(super) fn consume(&mut self, count: usize) {
        self.buffer.consume(count);
        self.read += count as u64;
    }

    /// Skips `count` bytes; `None` if there are fewer.
    fn skip(&mut self, count: usize) -> Option<()> {
        let mut left = count;
        while left > 0 {
            self.ensure(1);
            let step = left.min(self.buffer.available());
            if step == 0 {
                return None;
            }
            self.consume(step);
            left -= step;
        }
        Some(())
    }
}

impl NextByte for Stream<'_, '_> {
    fn next_byte(&mut self) -> Option<u8> {
        self.ensure(1);
        let byte = *self.buffer.bytes().first()?;
        self.consume(1);
        Some(byte)
    }
}

fn scan_stream(
    stream: &mut Stream<'_, '_>,
    count: i32,
    validator: &mut RecordValidator<'_>,
) -> Result<(), ProduceError> {
    let max = validator.rules.max_decompressed_message_bytes;
    loop {
        // A record above the limit does not fit into this window, so the fast loop needs no check of its own.
        let window = stream.buffer.available().min(max as usize);
        let rest = scan_ordinary_records(&stream.buffer.bytes()[..window], count, validator).len();
        stream.consume(window - rest);
        if validator.next_index() == count {
            break;
        }
        stream.ensure(MAX_VARINT_BYTES);
        let mut cursor = Cursor::new(stream.buffer.bytes());
        let length = read_varint(&mut cursor).ok_or_else(|| malformed(validator, MalformedRecord::Truncated))?;
        let prefix = stream.buffer.available() - cursor.rest().len();
        let length = usize::try_from(length).map_err(|_| malformed(validator, MalformedRecord::Number("length")))?;
        if length > max as usize {
            return Err(ProduceError::RecordTooLarge { batch_index: validator.next_index(), size: length, max });
        }
        stream.consume(prefix);
        if length <= MAX_WHOLE_RECORD_BYTES {
            stream.ensure(length);
            let body = stream.buffer.bytes().get(..length);
            let body = body.ok_or_else(|| malformed(validator, MalformedRecord::Truncated))?;
            let record = Record::parse_body(body).map_err(|error| malformed(validator, error))?;
            check_whole_record(&record, validator);
            stream.consume(length);
        } else {
            skip_record(stream, length, validator).map_err(|error| malformed(validator, error))?;
        }
    }
    stream.ensure(1);
    if stream.buffer.available() == 0 { Ok(()) } else { Err(malformed(validator, MalformedRecord::Count)) }
}

/// The first bytes of a skipped field: one more than the longest schema id, and than the longest name of its header.
#[derive(Default)]
struct FieldStart {
    buffer: [u8; 18],
    length: usize,
}

impl FieldStart {
    fn bytes(&self) -> &[u8] {
        &self.buffer[..self.length]
    }
}

/// Skips the body of a large record, and validates it. Same checks as `Record::parse_body`.
fn skip_record(
    stream: &mut Stream<'_, '_>,
    length: usize,
    validator: &mut RecordValidator<'_>,
) -> Result<(), MalformedRecord> {
    let end = stream.read + length as u64;
    let _attributes = stream.next_byte().ok_or(MalformedRecord::Truncated)?;
    let timestamp_delta = read_varlong(stream).ok_or(MalformedRecord::Truncated)?;
    let offset_delta = read_varint(stream).ok_or(MalformedRecord::Truncated)?;
    let parts = [skip_nullable(stream, end)?, skip_nullable(stream, end)?];
    let mut id_headers = [None, None];
    let headers = read_varint(stream).ok_or(MalformedRecord::Truncated)?;
    if headers < 0 {
        return Err(MalformedRecord::Number("number of headers"));
    }
    for _ in 0..headers {
        let key = skip_nullable(stream, end)?.ok_or(MalformedRecord::Number("header key length"))?;
        let value = skip_nullable(stream, end)?;
        if let Some(at) = RecordPart::ALL.iter().position(|part| part.header() == key.bytes()) {
            id_headers[at] = value;
        }
    }
    match end.checked_sub(stream.read) {
        Some(0) => {
            validator.check_record(timestamp_delta, offset_delta, parts[0].is_some());
            validator.check_schema_ids(|part| {
                let data = parts[part as usize].as_ref()?;
                Some(id_headers[part as usize].as_ref().unwrap_or(data).bytes())
            });
            Ok(())
        }
        Some(rest) => Err(MalformedRecord::Length { declared: length, difference: rest as usize }),
        None => Err(MalformedRecord::Truncated),
    }
}

/// Skips a nullable field, which must end by `end`. Returns `None` for null.
fn skip_nullable(stream: &mut Stream<'_, '_>, end: u64) -> Result<Option<FieldStart>, MalformedRecord> {
    match usize::try_from(read_varint(stream).ok_or(MalformedRecord::Truncated)?) {
        Ok(length) if stream.read + length as u64 > end => Err(MalformedRecord::Truncated),
        Ok(length) => {
            let mut start = FieldStart::default();
            start.length = length.min(start.buffer.len());
            stream.ensure(start.length);
            let first = stream.buffer.bytes().get(..start.length).ok_or(MalformedRecord::Truncated)?;
            start.buffer[..first.len()].copy_from_slice(first);
            stream.skip(length).map(|()| Some(start)).ok_or(MalformedRecord::Truncated)
        }
        Err(_) => Ok(None),
    }
}
