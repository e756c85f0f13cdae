// SPDX-License-Identifier: Apache-2.0
//! Reads the footer of an untrusted file.
//!
//! The crate `parquet` builds the schema by recursion without a limit, and a stack overflow ends the process. So the
//! depth is checked first, in the bytes of Thrift's compact protocol.

use odradek_registry_formats::read_varint;
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataOptions, ParquetMetaDataReader};

use crate::error::Error;

/// A footer takes about 150 bytes for each chunk, so this is enough for 1,000 columns in 25 row groups.
const MAX_FOOTER_BYTES: usize = 4 << 20;

/// The end of a file that contains any acceptable footer, with its length and the magic number.
pub const MAX_TAIL_BYTES: usize = MAX_FOOTER_BYTES + 8;

/// The levels of a schema: a list takes two, and other programs may add some.
const MAX_DEPTH: usize = 4 * odradek_registry_formats::MAX_SHAPE_DEPTH;

/// The names on the way to each leaf together. The crate keeps a copy of them for every leaf.
const MAX_PATH_BYTES: u64 = 32 << 20;

/// The types of Thrift that `SchemaElement` uses.
const TRUE: u8 = 1;
const FALSE: u8 = 2;
const BYTE: u8 = 3;
const I32: u8 = 5;
const BINARY: u8 = 8;
const LIST: u8 = 9;
const STRUCT: u8 = 12;

/// The fields of `SchemaElement`.
const NAME: u8 = 4;
const NUM_CHILDREN: u8 = 5;

pub(super) fn read(file: &[u8]) -> Result<ParquetMetaData, Error> {
    let footer = find(file).ok_or_else(|| Error::file("the footer is missing or too large"))?;
    check_schema(footer).ok_or_else(|| Error::file("the schema is invalid, or nested too deeply"))?;
    // With a given schema, the crate skips all schemas in the footer, including a second one that was not checked.
    let options = ParquetMetaDataOptions::new().with_schema(ParquetMetaDataReader::decode_schema(footer)?);
    Ok(ParquetMetaDataReader::decode_metadata_with_options(footer, Some(&options))?)
}

fn find(file: &[u8]) -> Option<&[u8]> {
    let (rest, length) = file.strip_suffix(b"PAR1")?.split_last_chunk()?;
    let length = Some(u32::from_le_bytes(*length) as usize).filter(|length| *length <= MAX_FOOTER_BYTES)?;
    rest.get(rest.len().checked_sub(length)?..)
}

/// A footer begins with its version, and then lists the elements of the schema in pre-order.
fn check_schema(footer: &[u8]) -> Option<()> {
    let mut input = footer.strip_prefix(&[1 << 4 | I32])?;
    varint(&mut input)?;
    input = input.strip_prefix(&[1 << 4 | LIST])?;
    let count = match *input.split_off_first()? >> 4 {
        15 => varint(&mut input)?,
        short => short.into(),
    };
    // For each open group: its remaining children, and the bytes of its path.
    let (mut groups, mut all_paths) = (Vec::<(u64, u64)>::new(), 0);
    for _ in 0..count {
        let (name_bytes, children) = read_struct(&mut input, 0)?;
        let mut path = name_bytes + size_of::<String>() as u64;
        if let Some((remaining, outer_path)) = groups.last_mut() {
            *remaining -= 1;
            path += *outer_path;
        }
        groups.push((children, path));
        all_paths += path;
        if groups.len() > MAX_DEPTH || all_paths > MAX_PATH_BYTES {
            return None;
        }
        while groups.pop_if(|(remaining, _)| *remaining == 0).is_some() {}
    }
    Some(())
}

/// Skips a struct. For a `SchemaElement`, returns the length of its name and the number of its children.
fn read_struct(input: &mut &[u8], depth: usize) -> Option<(u64, u64)> {
    let (mut field, mut name_bytes, mut children) = (0_u8, 0, 0);
    loop {
        let header = *input.split_off_first()?;
        if header == 0 {
            return Some((name_bytes, children));
        }
        // No field of these structs needs the long form of an id.
        field = field.checked_add(Some(header >> 4).filter(|delta| *delta > 0)?)?;
        match (depth, field, header & 0xf) {
            (0, NAME, BINARY) => {
                name_bytes = varint(input).filter(|length| input.split_off(..*length as usize).is_some())?;
            }
            (0, NUM_CHILDREN, I32) => children = varint(input).filter(|zigzag| zigzag % 2 == 0)? / 2,
            (0, NAME | NUM_CHILDREN, _) => return None,
            (_, _, I32) => _ = varint(input)?,
            (1.., _, TRUE | FALSE) => {}
            (1.., _, BYTE) => _ = input.split_off_first()?,
            // The deepest one is the unit of a timestamp.
            (..4, _, STRUCT) => _ = read_struct(input, depth + 1)?,
            _ => return None,
        }
    }
}

/// A varint of at most 32 bits.
fn varint(input: &mut &[u8]) -> Option<u64> {
    let before = input.len();
    read_varint(input).ok().filter(|bits| before - input.len() <= 5 && u32::try_from(*bits).is_ok())
}
