// SPDX-License-Identifier: Apache-2.0
//! Avro's container files, as far as manifests need them.
//!
//! Iceberg identifies a field by the attribute `field-id` of its schema, and not by its name or position. So the reader decodes
//! each record with the schema in the file's header, and keeps the ids.
use std::collections::BTreeMap;
use std::io::{Read, Write as _};

use bytes::{Buf as _, Bytes};
use flate2::Compression;
use odradek_registry_formats::{read_varint, write_varint};
use serde_json::Value as Json;

const MAGIC: &[u8] = b"Obj\x01";
/// Separates blocks. Only readers that split a file search for it, and they do not read manifests, so it need not be random.
const SYNC_MARKER: &[u8; 16] = b"odradek.manifest";
/// The size at which the writer ends a block. Avro's Java library uses the same.
const BLOCK_BYTES: usize = 64_000;
/// The largest block after decompression. pyiceberg writes a whole manifest of up to 8 MB as one block.
const MAX_BLOCK_BYTES: usize = 64 << 20;
/// An entry with all metrics of 10,000 columns has 180,000 values.
const MAX_RECORD_VALUES: usize = 1 << 18;
/// Nulls and records take no bytes, so a hostile schema could give any number of them. Manifests have under 2 values a byte.
const MAX_VALUES_PER_BYTE: usize = 8;

/// The reason why a file cannot be decoded.
pub(crate) type Invalid = String;

/// The types that have different encodings.
enum Schema {
    Null,
    Boolean,
    Long,
    Bytes,
    Fixed(usize),
    Record(Vec<(Option<i64>, Schema)>),
    Array(Box<Schema>),
    Union(Vec<Schema>),
}

impl Schema {
    /// Only `fixed` types can be used again by name, so the parser of JSON limits the depth.
    fn parse(json: &Json, fixed_sizes: &mut BTreeMap<String, usize>) -> Result<Self, Invalid> {
        if let Json::Array(branches) = json {
            let branches = branches.iter().map(|branch| Self::parse(branch, fixed_sizes));
            return branches.collect::<Result<_, _>>().map(Self::Union);
        }
        Ok(match json.as_str().or(json["type"].as_str()).ok_or("its schema has a type without a name")? {
            "null" => Self::Null,
            "boolean" => Self::Boolean,
            "int" | "long" | "enum" => Self::Long,
            "bytes" | "string" => Self::Bytes,
            "float" => Self::Fixed(4),
            "double" => Self::Fixed(8),
            "fixed" => {
                let size = json["size"].as_u64().ok_or("its schema has a fixed type without a size")? as usize;
                fixed_sizes.insert(json["name"].as_str().unwrap_or_default().to_owned(), size);
                Self::Fixed(size)
            }
            "array" => Self::Array(Box::new(Self::parse(&json["items"], fixed_sizes)?)),
            "map" => {
                let entry = vec![(None, Self::Bytes), (None, Self::parse(&json["values"], fixed_sizes)?)];
                Self::Array(Box::new(Self::Record(entry)))
            }
            "record" => {
                let fields = json["fields"].as_array().ok_or("its schema has a record without fields")?.iter();
                let fields =
                    fields.map(|field| Ok((field["field-id"].as_i64(), Self::parse(&field["type"], fixed_sizes)?)));
                Self::Record(fields.collect::<Result<_, Invalid>>()?)
            }
            name => Self::Fixed(*fixed_sizes.get(name).ok_or("its schema has an unknown or recursive type")?),
        })
    }

    fn decode(&self, input: &mut Bytes, budget: &mut usize) -> Result<Value, Invalid> {
        *budget = budget.checked_sub(1).ok_or("a record has too many values")?;
        Ok(match self {
            Self::Null => Value::Null,
            Self::Boolean => Value::Long(take(input, 1)?[0].into()),
            Self::Long => Value::Long(read_long(input)?),
            Self::Bytes => Value::Bytes(read_bytes(input)?),
            Self::Fixed(size) => Value::Bytes(take(input, *size)?),
            Self::Record(fields) => {
                let values = fields.iter().map(|(id, schema)| Ok((*id, schema.decode(input, budget)?)));
                Value::Record(values.collect::<Result<_, Invalid>>()?)
            }
            Self::Array(item) => {
                let mut items = Vec::new();
                while let count @ 1.. = read_count(input)? {
                    for _ in 0..count {
                        items.push(item.decode(input, budget)?);
                    }
                }
                Value::Array(items)
            }
            Self::Union(branches) => {
                let branch = usize::try_from(read_long(input)?).ok().and_then(|index| branches.get(index));
                branch.ok_or("a union has no such branch")?.decode(input, budget)?
            }
        })
    }
}

/// A decoded value. A boolean is the number 0 or 1.
pub(crate) enum Value {
    Null,
    Long(i64),
    Bytes(Bytes),
    Record(Vec<(Option<i64>, Value)>),
    Array(Vec<Value>),
}

impl Value {
    /// The field of a record with this id, or else null.
    pub(crate) fn field(&self, id: i64) -> &Self {
        let Self::Record(fields) = self else { return &Self::Null };
        fields.iter().find(|field| field.0 == Some(id)).map_or(&Self::Null, |field| &field.1)
    }

    pub(crate) fn long(&self) -> Option<i64> {
        if let Self::Long(number) = self { Some(*number) } else { None }
    }

    /// A copy, which does not keep the whole block in memory.
    pub(crate) fn bytes(&self) -> Option<Vec<u8>> {
        if let Self::Bytes(bytes) = self { Some(bytes.to_vec()) } else { None }
    }

    /// The items of an array. Null has none.
    pub(crate) fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    pub(crate) fn required_long(&self, id: i64) -> Result<i64, Invalid> {
        self.field(id).long().ok_or_else(|| format!("the number with the field id {id} is missing"))
    }

    pub(crate) fn required_text(&self, id: i64) -> Result<String, Invalid> {
        let text = self.field(id).bytes().and_then(|bytes| String::from_utf8(bytes).ok());
        text.ok_or_else(|| format!("the string with the field id {id} is missing"))
    }
}

fn take(input: &mut Bytes, length: usize) -> Result<Bytes, Invalid> {
    if length <= input.len() { Ok(input.split_to(length)) } else { Err("it ends too early".to_owned()) }
}

fn read_long(input: &mut Bytes) -> Result<i64, Invalid> {
    let mut rest = &input[..];
    let zigzag = read_varint(&mut rest).map_err(|_| "a number is incomplete or too long")?;
    input.advance(input.len() - rest.len());
    Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
}

fn read_bytes(input: &mut Bytes) -> Result<Bytes, Invalid> {
    let length = usize::try_from(read_long(input)?).map_err(|_| "a length is negative")?;
    take(input, length)
}

/// The number of items in the next block of an array or a map. A negative count is followed by the size of the block.
fn read_count(input: &mut Bytes) -> Result<u64, Invalid> {
    let count = read_long(input)?;
    if count < 0 {
        read_long(input)?;
    }
    Ok(count.unsigned_abs())
}

fn decompress(codec: &[u8], block: Bytes) -> Result<Bytes, Invalid> {
    const TOO_LARGE: &str = "a block is too large";
    fn damaged(error: impl std::fmt::Display) -> Invalid {
        format!("a block is damaged: {error}")
    }
    fn read_all(reader: impl Read) -> Result<Bytes, Invalid> {
        let mut bytes = Vec::new();
        reader.take(MAX_BLOCK_BYTES as u64 + 1).read_to_end(&mut bytes).map_err(damaged)?;
        if bytes.len() > MAX_BLOCK_BYTES { Err(TOO_LARGE.to_owned()) } else { Ok(bytes.into()) }
    }
    match codec {
        b"null" => Ok(block),
        b"deflate" => read_all(flate2::bufread::DeflateDecoder::new(&block[..])),
        b"zstandard" => read_all(zstd::stream::read::Decoder::with_buffer(&block[..]).map_err(damaged)?),
        b"snappy" => {
            let (compressed, checksum) = block.split_last_chunk::<4>().ok_or("a block has no checksum")?;
            if snap::raw::decompress_len(compressed).map_err(damaged)? > MAX_BLOCK_BYTES {
                return Err(TOO_LARGE.to_owned());
            }
            let bytes = snap::raw::Decoder::new().decompress_vec(compressed).map_err(damaged)?;
            let mut crc = flate2::Crc::new();
            crc.update(&bytes);
            if crc.sum().to_be_bytes() == *checksum { Ok(bytes.into()) } else { Err(damaged("wrong checksum")) }
        }
        _ => Err("its codec is none of null, deflate, snappy and zstandard".to_owned()),
    }
}

/// The records of a file. It holds one decompressed block at a time, and ends after an error.
pub(crate) struct Reader {
    schema: Schema,
    codec: Bytes,
    sync_marker: Bytes,
    rest: Bytes,
    block: Bytes,
    records_in_block: u64,
    block_budget: usize,
}

impl Reader {
    pub(crate) fn new(mut file: Bytes) -> Result<Self, Invalid> {
        if take(&mut file, MAGIC.len())? != MAGIC {
            return Err("it is not an Avro file".to_owned());
        }
        let (mut schema, mut codec) = (Bytes::new(), Bytes::from_static(b"null"));
        while let count @ 1.. = read_count(&mut file)? {
            for _ in 0..count {
                let (key, value) = (read_bytes(&mut file)?, read_bytes(&mut file)?);
                match &key[..] {
                    b"avro.schema" => schema = value,
                    b"avro.codec" => codec = value,
                    _ => {}
                }
            }
        }
        // The schema of a manifest has about 4 KB.
        if schema.len() > 1 << 20 {
            return Err("its schema is too large".to_owned());
        }
        let json = serde_json::from_slice(&schema).map_err(|error| format!("its schema is invalid: {error}"))?;
        let (schema, sync_marker) = (Schema::parse(&json, &mut BTreeMap::new())?, take(&mut file, SYNC_MARKER.len())?);
        Ok(Self { schema, codec, sync_marker, rest: file, block: Bytes::new(), records_in_block: 0, block_budget: 0 })
    }

    fn read_record(&mut self) -> Result<Option<Value>, Invalid> {
        while self.records_in_block == 0 {
            // Skipped entries would look like unused files.
            if !self.block.is_empty() {
                return Err("a block has bytes after its last record".to_owned());
            }
            if self.rest.is_empty() {
                return Ok(None);
            }
            self.records_in_block = read_long(&mut self.rest)?.try_into().map_err(|_| "a count is negative")?;
            self.block = decompress(&self.codec, read_bytes(&mut self.rest)?)?;
            self.block_budget = self.block.len() * MAX_VALUES_PER_BYTE;
            if take(&mut self.rest, SYNC_MARKER.len())? != self.sync_marker {
                return Err("a block does not end with the sync marker".to_owned());
            }
        }
        self.records_in_block -= 1;
        let granted = self.block_budget.min(MAX_RECORD_VALUES);
        let mut budget = granted;
        let record = self.schema.decode(&mut self.block, &mut budget)?;
        self.block_budget -= granted - budget;
        Ok(Some(record))
    }
}

impl Iterator for Reader {
    type Item = Result<Value, Invalid>;

    fn next(&mut self) -> Option<Self::Item> {
        let record = self.read_record();
        if record.is_err() {
            (self.rest, self.block, self.records_in_block) = (Bytes::new(), Bytes::new(), 0);
        }
        record.transpose()
    }
}

/// Encodes values in the order of their calls.
#[derive(Default)]
pub(crate) struct Encoder(Vec<u8>);

impl Encoder {
    /// Also encodes an int, and the index of a union's branch.
    pub(crate) fn long(&mut self, number: impl Into<i64>) {
        let number: i64 = number.into();
        write_varint(&mut self.0, ((number << 1) ^ (number >> 63)) as u64);
    }

    pub(crate) fn boolean(&mut self, value: bool) {
        self.0.push(value.into());
    }

    /// Also encodes a string.
    pub(crate) fn bytes(&mut self, bytes: impl AsRef<[u8]>) {
        self.long(bytes.as_ref().len() as i64);
        self.0.extend_from_slice(bytes.as_ref());
    }

    /// Encodes a union of null and another type.
    pub(crate) fn optional<T>(&mut self, value: Option<T>, encode: impl FnOnce(&mut Self, T)) {
        self.long(value.is_some());
        if let Some(value) = value {
            encode(self, value);
        }
    }

    /// Encodes a union of null and an array, with null for no items.
    pub(crate) fn optional_array<T>(&mut self, items: &[T], encode: impl Fn(&mut Self, &T)) {
        self.optional(Some(items).filter(|items| !items.is_empty()), |encoder, items| {
            encoder.long(items.len() as i64);
            for item in items {
                encode(encoder, item);
            }
            encoder.long(0);
        });
    }
}

/// Builds a file with the codec deflate.
pub(crate) struct Writer {
    file: Encoder,
    block: Encoder,
    records_in_block: i64,
}

impl Writer {
    pub(crate) fn new(schema: &Json, metadata: &[(&str, String)]) -> Self {
        let own = [("avro.schema", schema.to_string()), ("avro.codec", "deflate".to_owned())];
        let mut file = Encoder(MAGIC.to_vec());
        file.long((own.len() + metadata.len()) as i64);
        for (key, value) in own.iter().chain(metadata) {
            file.bytes(key);
            file.bytes(value);
        }
        file.long(0);
        file.0.extend_from_slice(SYNC_MARKER);
        Self { file, block: Encoder::default(), records_in_block: 0 }
    }

    /// Begins the next record, whose fields the caller encodes.
    pub(crate) fn record(&mut self) -> &mut Encoder {
        if self.block.0.len() >= BLOCK_BYTES {
            self.end_block();
        }
        self.records_in_block += 1;
        &mut self.block
    }

    /// The size of the file without its last block.
    pub(crate) fn size(&self) -> usize {
        self.file.0.len()
    }

    pub(crate) fn finish(mut self) -> Bytes {
        if self.records_in_block > 0 {
            self.end_block();
        }
        self.file.0.into()
    }

    fn end_block(&mut self) {
        let mut deflate = flate2::write::DeflateEncoder::new(Vec::new(), Compression::default());
        let compressed = deflate.write_all(&self.block.0).and_then(|()| deflate.finish());
        self.file.long(std::mem::take(&mut self.records_in_block));
        self.file.bytes(compressed.expect("writing to memory cannot fail"));
        self.file.0.extend_from_slice(SYNC_MARKER);
        self.block.0.clear();
    }
}
