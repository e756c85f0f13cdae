// SPDX-License-Identifier: Apache-2.0
//! Reads the rows of a data file without the product's code.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flate2::read::GzDecoder;
use jiff::civil::{DateTime, date};
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::{Field, RowAccessor as _};
use serde_json::{Value as Json, json};

const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

#[derive(Clone, Debug)]
pub(super) struct Row {
    /// The id of its record.
    pub(super) id: usize,
    pub(super) partition: i64,
    pub(super) offset: i64,
    pub(super) timestamp_ms: i64,
    pub(super) key: Option<String>,
    pub(super) error: Option<String>,
    pub(super) raw: Option<Vec<u8>>,
    /// The field id, the name and the value of each column of the record's value that is not null.
    pub(super) columns: Vec<(i32, String, Json)>,
}

pub(super) fn milliseconds(time: &str) -> i64 {
    let time: DateTime = time.trim_end_matches('Z').parse().expect("a time");
    time.duration_since(EPOCH).as_millis() as i64
}

fn to_row(columns: impl Iterator<Item = (i32, String, Json)>) -> Row {
    let (kafka, columns): (Vec<_>, Vec<_>) =
        columns.filter(|(.., value)| !value.is_null()).partition(|(_, name, _)| name == "_kafka");
    let kafka = &kafka[0].2;
    let bytes = |name: &str| kafka[name].as_str().map(|text| STANDARD.decode(text).expect("Base64"));
    let timestamp = &kafka["timestamp"];
    Row {
        id: kafka["headers"][0]["key"].as_str().and_then(|id| id.parse().ok()).expect("a header with the id"),
        partition: kafka["partition"].as_i64().expect("a partition"),
        offset: kafka["offset"].as_i64().expect("an offset"),
        timestamp_ms: timestamp.as_i64().or(timestamp.as_str().map(milliseconds)).expect("a timestamp"),
        key: bytes("key").map(|key| String::from_utf8_lossy(&key).into_owned()),
        error: kafka["error"].as_str().map(str::to_owned),
        raw: bytes("raw"),
        columns,
    }
}

fn to_json(field: &Field) -> Json {
    match field {
        Field::Null => Json::Null,
        Field::ListInternal(list) => list.elements().iter().map(to_json).collect(),
        Field::Int(number) => json!(number),
        Field::Long(number) => json!(number),
        Field::TimestampMicros(micros) => json!(micros / 1000),
        Field::Str(text) => json!(text),
        Field::Bytes(bytes) => json!(STANDARD.encode(bytes.data())),
        Field::Group(row) => row.get_column_iter().map(|(name, field)| (name.clone(), to_json(field))).collect(),
        _ => panic!("no schema has a field such as {field:?}"),
    }
}

/// The URL of the data file and the position of each row in a delete file.
pub(super) fn read_deletes(content: &Bytes) -> Vec<(String, u32)> {
    let reader = SerializedFileReader::new(content.clone()).expect("Parquet");
    let rows = reader.get_row_iter(None).expect("a schema").map(|row| {
        let row = row.expect("a row");
        (row.get_string(0).expect("a URL").clone(), row.get_long(1).expect("a position") as u32)
    });
    let rows: Vec<_> = rows.collect();
    assert!(rows.is_sorted(), "the specification demands that order: {rows:?}");
    rows
}

pub(super) fn read(name: &str, content: &Bytes) -> Vec<Row> {
    if name.ends_with(".jsonl.gz") {
        let text = std::io::read_to_string(GzDecoder::new(&content[..])).expect("gzip");
        let objects = text.lines().map(|line| serde_json::from_str::<serde_json::Map<_, _>>(line).expect("JSON"));
        return objects.map(|object| to_row(object.into_iter().map(|(name, value)| (0, name, value)))).collect();
    }
    let reader = SerializedFileReader::new(content.clone()).expect("Parquet");
    let fields = reader.metadata().file_metadata().schema().get_fields();
    let rows = reader.get_row_iter(None).expect("a schema").map(|row| {
        let row = row.expect("a row");
        let columns = fields.iter().zip(row.get_column_iter());
        to_row(columns.map(|(field, (name, value))| (field.get_basic_info().id(), name.clone(), to_json(value))))
    });
    rows.collect()
}
