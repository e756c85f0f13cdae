// SPDX-License-Identifier: Apache-2.0
//! Reads and writes the fields of record values that use version 0 with the flexible encoding.

use bytes::Bytes;
use odradek_coordinator::{MalformedRecord, RecordReader, RecordWriter};

use super::{RecordError, version};

const WHAT: &str = "group value";

pub(crate) fn encode<T>(value: Option<T>, write: impl FnOnce(&mut RecordWriter, T)) -> Option<Bytes> {
    let (value, mut writer) = (value?, RecordWriter::default());
    writer.i16(0);
    write(&mut writer, value);
    Some(writer.finish())
}

pub(crate) type Read<T> = Result<T, MalformedRecord>;

pub(crate) fn decode<T>(
    value: Option<&[u8]>,
    read: fn(&mut RecordReader<'_>) -> Read<T>,
) -> Result<Option<T>, RecordError> {
    let Some(bytes) = value else { return Ok(None) };
    let mut reader = RecordReader::new(WHAT, bytes);
    version(&mut reader, WHAT, 0)?;
    Ok(Some(read(&mut reader)?))
}

pub(crate) fn write_no_tags(writer: &mut RecordWriter) {
    writer.unsigned_varint(0);
}

pub(crate) fn skip_tags(reader: &mut RecordReader<'_>) -> Read<()> {
    reader.tags(|_, _| Ok(()))
}

/// Ends a struct whose only tagged field has the tag 0.
pub(crate) fn write_first_tag<T>(
    writer: &mut RecordWriter,
    value: Option<T>,
    write: impl FnOnce(&mut RecordWriter, T),
) {
    let Some(value) = value else { return write_no_tags(writer) };
    write_tag(writer, 0, |field| write(field, value));
}

/// Ends a struct with one tagged field.
pub(crate) fn write_tag(writer: &mut RecordWriter, tag: u32, write: impl FnOnce(&mut RecordWriter)) {
    let mut field = RecordWriter::default();
    write(&mut field);
    let field = field.finish();
    for number in [1, tag, u32::try_from(field.len()).expect("records are far below 4 GiB")] {
        writer.unsigned_varint(number);
    }
    writer.raw(&field);
}

pub(crate) fn read_first_tag<'a, T>(
    reader: &mut RecordReader<'a>,
    read: fn(&mut RecordReader<'a>) -> Read<T>,
) -> Read<Option<T>> {
    read_tag(reader, 0, read)
}

pub(crate) fn read_tag<'a, T>(
    reader: &mut RecordReader<'a>,
    wanted: u32,
    read: fn(&mut RecordReader<'a>) -> Read<T>,
) -> Read<Option<T>> {
    let mut value = None;
    reader.tags(|tag, field| {
        if tag == wanted {
            value = Some(read(field)?);
        }
        Ok(())
    })?;
    Ok(value)
}

pub(crate) fn write_nullable_text(writer: &mut RecordWriter, text: Option<&str>) {
    match text {
        Some(text) => writer.compact_text(text),
        None => writer.unsigned_varint(0),
    }
}

pub(crate) fn write_numbers(writer: &mut RecordWriter, numbers: impl ExactSizeIterator<Item = i32>) {
    writer.compact_count(numbers.len());
    numbers.for_each(|number| writer.i32(number));
}

pub(crate) fn read_numbers(reader: &mut RecordReader<'_>) -> Read<Vec<i32>> {
    (0..reader.nullable_count(true)?.unwrap_or(0)).map(|_| reader.i32()).collect()
}

pub(crate) fn write_epoch(writer: &mut RecordWriter, (epoch, tagged): (i32, i64)) {
    writer.i32(epoch);
    write_first_tag(writer, (tagged != 0).then_some(tagged), RecordWriter::i64);
}

pub(crate) fn read_epoch(reader: &mut RecordReader<'_>) -> Read<(i32, i64)> {
    Ok((reader.i32()?, read_first_tag(reader, RecordReader::i64)?.unwrap_or(0)))
}

pub(crate) fn write_list<T>(writer: &mut RecordWriter, list: &[T], mut write: impl FnMut(&mut RecordWriter, &T)) {
    writer.compact_count(list.len());
    for element in list {
        write(writer, element);
    }
}

pub(crate) fn read_list<'a, T>(
    reader: &mut RecordReader<'a>,
    read: fn(&mut RecordReader<'a>) -> Read<T>,
) -> Read<Vec<T>> {
    (0..reader.count(true)?).map(|_| read(reader)).collect()
}

/// `name` is a member id or a regex.
pub(crate) fn encode_key(record_type: i16, group: &str, name: Option<&str>) -> Bytes {
    let mut key = RecordWriter::default();
    key.i16(record_type);
    key.plain_text(group);
    if let Some(name) = name {
        key.plain_text(name);
    }
    key.finish()
}
