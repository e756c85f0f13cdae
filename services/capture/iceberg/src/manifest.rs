// SPDX-License-Identifier: Apache-2.0
//! Manifests, which list data files, and manifest lists. The numbers are the field ids of Iceberg's specification.
use std::ops::RangeInclusive;

use bytes::Bytes;
use odradek_capture_columns::{PARTITION_FIELD, ParquetFile};
use serde_json::{Value as Json, json};

use crate::avro::{Encoder, Invalid, Reader, Value, Writer};
use crate::error::{Error, ErrorKind};
use crate::metadata::{FORMAT_VERSION, Snapshot, TableMetadata};

/// The maps from a column's id to a number: the name and id of each, and the id of its keys. Its values have the next id.
const COUNTS: [(&str, i64, i64); 4] = [
    ("column_sizes", 108, 117),
    ("value_counts", 109, 119),
    ("null_value_counts", 110, 121),
    ("nan_value_counts", 137, 138),
];
/// The maps from a column's id to a value of that column.
const BOUNDS: [(&str, i64, i64); 2] = [("lower_bounds", 125, 126), ("upper_bounds", 128, 129)];
/// Keeps sums of counts from overflowing, even in a manifest list of the largest size.
const MAX_COUNT: i64 = 1 << 42;

/// What a snapshot has done with a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    /// An earlier snapshot has added the file.
    Existing = 0,
    /// The manifest's snapshot has added the file.
    Added = 1,
    /// The manifest's snapshot has removed the file. Readers ignore the entry.
    Deleted = 2,
}

/// What the rows of a file are.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Content {
    /// Rows of the table.
    #[default]
    Data = 0,
    /// Each names a data file, and the position of a deleted row in it.
    PositionDeletes = 1,
    /// Each deletes the older rows with certain values. The capture never writes such a file.
    EqualityDeletes = 2,
}

/// A line of a manifest.
#[derive(Clone, PartialEq, Debug)]
pub struct Entry {
    /// Whether the file belongs to the table.
    pub status: Status,
    /// The snapshot that has added or removed the file.
    pub snapshot_id: i64,
    /// The age of the file's rows. Delete files with a lower number do not apply to them.
    pub sequence_number: i64,
    /// The sequence number of the snapshot that has added the file. Older programs omit it.
    pub file_sequence_number: Option<i64>,
    /// The file.
    pub file: DataFile,
}

/// A data file, or a delete file in a manifest of deletes.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct DataFile {
    /// What its rows are.
    pub content: Content,
    /// Its URL.
    pub path: String,
    /// The first value of its partition. In our partitioning, this is the number of days since 1970.
    pub day: Option<i32>,
    /// The number of its rows.
    pub record_count: i64,
    /// Its size in bytes.
    pub size: i64,
    format: String,
    /// In the order of [`COUNTS`].
    counts: [Vec<(i64, i64)>; 4],
    /// In the order of [`BOUNDS`].
    bounds: [Vec<(i64, Vec<u8>)>; 2],
    key_metadata: Option<Vec<u8>>,
    split_offsets: Vec<i64>,
    sort_order_id: Option<i64>,
}

/// A line of a manifest list.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Manifest {
    /// Its URL.
    pub path: String,
    /// Its size in bytes.
    pub size: i64,
    /// The partitioning of its files.
    pub spec_id: i64,
    /// Whether it lists delete files instead of data files.
    pub has_deletes: bool,
    /// The sequence number of the snapshot that has added it. None of its entries has a higher one.
    pub sequence_number: i64,
    /// The snapshot that has added it.
    pub snapshot_id: i64,
    min_sequence_number: i64,
    /// By [`Status`].
    files: [i64; 3],
    /// By [`Status`].
    rows: [i64; 3],
    partitions: Vec<PartitionSummary>,
    key_metadata: Option<Vec<u8>>,
}

#[derive(Clone, PartialEq, Debug)]
struct PartitionSummary {
    contains_null: bool,
    contains_nan: Option<bool>,
    lower_bound: Option<Vec<u8>>,
    upper_bound: Option<Vec<u8>>,
}

impl DataFile {
    /// Describes a file whose rows all belong to `day`, which is `None` in a table without partitions.
    pub fn parquet(path: String, day: impl Into<Option<i32>>, file: &ParquetFile) -> Self {
        let (record_count, size) = (file.statistics.record_count, file.bytes.len() as i64);
        let mut result =
            Self { path, day: day.into(), record_count, size, format: "PARQUET".to_owned(), ..Self::default() };
        let ([_, values, nulls, _], [lower, upper]) = (&mut result.counts, &mut result.bounds);
        for column in &file.statistics.columns {
            let id = i64::from(column.field_id);
            values.push((id, column.value_count));
            nulls.push((id, column.null_count));
            lower.push((id, column.lower_bound.clone()));
            upper.push((id, column.upper_bound.clone()));
        }
        result
    }

    pub(crate) fn is_parquet(&self) -> bool {
        self.format.eq_ignore_ascii_case("parquet")
    }

    fn decode(file: &Value) -> Result<Self, Invalid> {
        fn map<T>(file: &Value, (_, id, key): (&str, i64, i64), value: fn(&Value) -> Option<T>) -> Vec<(i64, T)> {
            let items = file.field(id).items().iter();
            items.filter_map(|item| item.field(key).long().zip(value(item.field(key + 1)))).collect()
        }
        let Value::Record(partition) = file.field(102) else { return Err("a file has no partition".to_owned()) };
        let content = match file.field(134).long() {
            None | Some(0) => Content::Data,
            Some(1) => Content::PositionDeletes,
            Some(2) => Content::EqualityDeletes,
            Some(_) => return Err("a file has an unknown content".to_owned()),
        };
        Ok(Self {
            content,
            path: file.required_text(100)?,
            day: partition.first().and_then(|(_, value)| value.long()?.try_into().ok()),
            record_count: count(file, 103)?,
            size: count(file, 104)?,
            format: file.required_text(101)?,
            counts: COUNTS.map(|ids| map(file, ids, Value::long)),
            bounds: BOUNDS.map(|ids| map(file, ids, Value::bytes)),
            key_metadata: file.field(131).bytes(),
            split_offsets: file.field(132).items().iter().filter_map(Value::long).collect(),
            sort_order_id: file.field(140).long(),
        })
    }

    fn encode(&self, out: &mut Encoder, is_partitioned: bool) {
        out.long(self.content as i64);
        out.bytes(&self.path);
        out.bytes(&self.format);
        if is_partitioned {
            out.optional(self.day, Encoder::long);
        }
        out.long(self.record_count);
        out.long(self.size);
        for counts in &self.counts {
            out.optional_array(counts, |out, (id, count)| {
                out.long(*id);
                out.long(*count);
            });
        }
        for bounds in &self.bounds {
            out.optional_array(bounds, |out, (id, bound)| {
                out.long(*id);
                out.bytes(bound);
            });
        }
        out.optional(self.key_metadata.as_ref(), Encoder::bytes);
        out.optional_array(&self.split_offsets, |out, offset| out.long(*offset));
        out.optional(self.sort_order_id, Encoder::long);
    }
}

impl Entry {
    /// Whether the file belongs to the snapshots that list the manifest.
    pub fn is_live(&self) -> bool {
        self.status != Status::Deleted
    }

    fn decode(entry: &Value, manifest: &Manifest) -> Result<Self, Invalid> {
        let status = match entry.required_long(0)? {
            0 => Status::Existing,
            1 => Status::Added,
            2 => Status::Deleted,
            _ => return Err("an entry has an unknown status".to_owned()),
        };
        let inherited = (status == Status::Added).then_some(manifest.sequence_number);
        // Early programs omitted the number in the entries of removed files, where it has no effect.
        let sequence_number = entry.field(3).long().or(inherited).or((status == Status::Deleted).then_some(0));
        Ok(Self {
            status,
            snapshot_id: entry.field(1).long().unwrap_or(manifest.snapshot_id),
            sequence_number: sequence_number.ok_or("an existing file has no sequence number")?,
            file_sequence_number: entry.field(4).long().or(inherited),
            file: DataFile::decode(entry.field(2))?,
        })
    }
}

impl Manifest {
    /// The number of its files that belong to the table.
    pub fn live_files(&self) -> i64 {
        self.files[Status::Added as usize] + self.files[Status::Existing as usize]
    }

    /// The number of rows in those files.
    pub fn live_rows(&self) -> i64 {
        self.rows[Status::Added as usize] + self.rows[Status::Existing as usize]
    }

    pub(crate) fn has_removed_files(&self) -> bool {
        self.files[Status::Deleted as usize] > 0
    }

    /// The first and last day of its files, if its partitioning is ours and its writer has noted them.
    pub(crate) fn days(&self, own_spec_id: i32) -> Option<RangeInclusive<i32>> {
        let summary = self.partitions.first().filter(|_| self.spec_id == i64::from(own_spec_id))?;
        let day = |bound: &Option<Vec<u8>>| Some(i32::from_le_bytes(bound.as_deref()?.try_into().ok()?));
        Some(day(&summary.lower_bound)?..=day(&summary.upper_bound)?)
    }

    fn decode(line: &Value) -> Result<Self, Invalid> {
        let partitions = line.field(507).items().iter().map(|summary| PartitionSummary {
            contains_null: summary.field(509).long() != Some(0),
            contains_nan: summary.field(518).long().map(|flag| flag != 0),
            lower_bound: summary.field(510).bytes(),
            upper_bound: summary.field(511).bytes(),
        });
        Ok(Self {
            path: line.required_text(500)?,
            size: count(line, 501)?,
            spec_id: line.required_long(502)?,
            has_deletes: line.required_long(517)? != 0,
            sequence_number: line.required_long(515)?,
            min_sequence_number: line.required_long(516)?,
            snapshot_id: line.required_long(503)?,
            files: [count(line, 505)?, count(line, 504)?, count(line, 506)?],
            rows: [count(line, 513)?, count(line, 512)?, count(line, 514)?],
            partitions: partitions.collect(),
            key_metadata: line.field(519).bytes(),
        })
    }

    fn encode(&self, out: &mut Encoder) {
        out.bytes(&self.path);
        let content = i64::from(self.has_deletes);
        for number in
            [self.size, self.spec_id, content, self.sequence_number, self.min_sequence_number, self.snapshot_id]
        {
            out.long(number);
        }
        for [existing, added, deleted] in [self.files, self.rows] {
            for number in [added, existing, deleted] {
                out.long(number);
            }
        }
        out.optional_array(&self.partitions, |out, summary| {
            out.boolean(summary.contains_null);
            out.optional(summary.contains_nan, Encoder::boolean);
            out.optional(summary.lower_bound.as_ref(), Encoder::bytes);
            out.optional(summary.upper_bound.as_ref(), Encoder::bytes);
        });
        out.optional(self.key_metadata.as_ref(), Encoder::bytes);
    }
}

/// The number of rows in the data files of a snapshot. Delete files may hide some of them.
pub(crate) fn stored_rows(manifests: &[Manifest]) -> i64 {
    manifests.iter().filter(|manifest| !manifest.has_deletes).map(Manifest::live_rows).sum()
}

fn count(record: &Value, id: i64) -> Result<i64, Invalid> {
    let count = record.required_long(id)?;
    if (0..MAX_COUNT).contains(&count) { Ok(count) } else { Err(format!("the field with the id {id} is out of range")) }
}

fn unreadable(path: &str, reason: &str) -> Error {
    ErrorKind::Stopped.because(format!("cannot read {path}: {reason}; restore the file, or roll the table back"))
}

/// Decodes the manifest list from the URL `path`.
///
/// # Errors
/// Fails if the file is invalid.
pub fn parse_manifest_list(path: &str, file: Bytes) -> Result<Vec<Manifest>, Error> {
    /// About 40 MB of memory. A table with this many full manifests has hundreds of millions of files.
    const MAX_MANIFESTS: usize = 100_000;
    let lines = Reader::new(file).map_err(|reason| unreadable(path, &reason))?.take(MAX_MANIFESTS + 1);
    match lines.map(|line| Manifest::decode(&line?)).collect::<Result<Vec<_>, _>>() {
        Ok(manifests) if manifests.len() > MAX_MANIFESTS => Err(unreadable(path, "it lists too many manifests")),
        result => result.map_err(|reason| unreadable(path, &reason)),
    }
}

/// Decodes the entries of a manifest, one at a time.
///
/// # Errors
/// Fails if the file's header is invalid. The iterator reports invalid entries.
pub fn parse_manifest(
    manifest: &Manifest,
    file: Bytes,
) -> Result<impl Iterator<Item = Result<Entry, Error>> + Send, Error> {
    // Avro does not mark its last block, and missing entries would look like unused files.
    if (file.len() as i64) < manifest.size {
        return Err(unreadable(&manifest.path, "it is shorter than the manifest list says"));
    }
    let entries = Reader::new(file).map_err(|reason| unreadable(&manifest.path, &reason))?;
    Ok(entries.map(move |entry| {
        entry.and_then(|entry| Entry::decode(&entry, manifest)).map_err(|reason| unreadable(&manifest.path, &reason))
    }))
}

fn required(name: &str, id: i64, schema: impl Into<Json>) -> Json {
    json!({"name": name, "type": schema.into(), "field-id": id})
}

fn optional(name: &str, id: i64, schema: impl Into<Json>) -> Json {
    json!({"name": name, "type": ["null", schema.into()], "default": null, "field-id": id})
}

fn record(name: &str, fields: &[Json]) -> Json {
    json!({"type": "record", "name": name, "fields": fields})
}

fn entry_schema(partition_field_id: Option<i32>) -> Json {
    let map = |(name, id, key): (&str, i64, i64), value: &str| {
        let pair =
            record(&format!("k{key}_v{}", key + 1), &[required("key", key, "int"), required("value", key + 1, value)]);
        optional(name, id, json!({"type": "array", "logicalType": "map", "items": pair}))
    };
    let day = partition_field_id
        .map(|id| optional(PARTITION_FIELD, id.into(), json!({"type": "int", "logicalType": "date"})));
    let mut file = vec![
        required("content", 134, "int"),
        required("file_path", 100, "string"),
        required("file_format", 101, "string"),
        required("partition", 102, record("r102", day.as_slice())),
        required("record_count", 103, "long"),
        required("file_size_in_bytes", 104, "long"),
    ];
    file.extend(COUNTS.map(|ids| map(ids, "long")));
    file.extend(BOUNDS.map(|ids| map(ids, "bytes")));
    file.extend([
        optional("key_metadata", 131, "bytes"),
        optional("split_offsets", 132, json!({"type": "array", "items": "long", "element-id": 133})),
        optional("sort_order_id", 140, "int"),
    ]);
    let entry = [
        required("status", 0, "int"),
        optional("snapshot_id", 1, "long"),
        optional("sequence_number", 3, "long"),
        optional("file_sequence_number", 4, "long"),
        required("data_file", 2, record("r2", &file)),
    ];
    record("manifest_entry", &entry)
}

fn list_schema() -> Json {
    let summary = [
        required("contains_null", 509, "boolean"),
        optional("contains_nan", 518, "boolean"),
        optional("lower_bound", 510, "bytes"),
        optional("upper_bound", 511, "bytes"),
    ];
    let line = [
        required("manifest_path", 500, "string"),
        required("manifest_length", 501, "long"),
        required("partition_spec_id", 502, "int"),
        required("content", 517, "int"),
        required("sequence_number", 515, "long"),
        required("min_sequence_number", 516, "long"),
        required("added_snapshot_id", 503, "long"),
        required("added_files_count", 504, "int"),
        required("existing_files_count", 505, "int"),
        required("deleted_files_count", 506, "int"),
        required("added_rows_count", 512, "long"),
        required("existing_rows_count", 513, "long"),
        required("deleted_rows_count", 514, "long"),
        optional("partitions", 507, json!({"type": "array", "items": record("r508", &summary), "element-id": 508})),
        optional("key_metadata", 519, "bytes"),
    ];
    record("manifest_file", &line)
}

/// Encodes the manifest list of a snapshot.
pub fn encode_manifest_list(snapshot: &Snapshot, manifests: &[Manifest]) -> Bytes {
    let metadata = [
        ("snapshot-id", snapshot.snapshot_id.to_string()),
        ("parent-snapshot-id", json!(snapshot.parent_snapshot_id).to_string()),
        ("sequence-number", snapshot.sequence_number.to_string()),
        ("format-version", FORMAT_VERSION.to_string()),
    ];
    let mut writer = Writer::new(&list_schema(), &metadata);
    for manifest in manifests {
        manifest.encode(writer.record());
    }
    writer.finish()
}

/// Builds a manifest for a table that is partitioned by day, or not at all.
pub struct ManifestWriter {
    writer: Writer,
    line: Manifest,
    is_partitioned: bool,
    days: Option<(i32, i32)>,
    contains_null: bool,
}

impl ManifestWriter {
    /// An empty manifest of data files for a new snapshot of `table`.
    pub fn new(table: &TableMetadata, snapshot: &Snapshot) -> Self {
        Self::with_content(table, snapshot, false)
    }

    /// An empty manifest of delete files if `has_deletes` is true, and of data files otherwise.
    pub fn with_content(table: &TableMetadata, snapshot: &Snapshot, has_deletes: bool) -> Self {
        let spec = table.spec();
        assert!(spec.fields.len() <= 1, "the caller has checked the partitioning");
        let day = spec.fields.first().map(|field| field.field_id);
        let metadata = [
            ("schema", json!(table.schema()).to_string()),
            ("schema-id", table.current_schema_id.to_string()),
            ("partition-spec", json!(spec.fields).to_string()),
            ("partition-spec-id", spec.spec_id.to_string()),
            ("format-version", FORMAT_VERSION.to_string()),
            ("content", if has_deletes { "deletes" } else { "data" }.to_owned()),
        ];
        let line = Manifest {
            spec_id: spec.spec_id.into(),
            has_deletes,
            sequence_number: snapshot.sequence_number,
            min_sequence_number: snapshot.sequence_number,
            snapshot_id: snapshot.snapshot_id,
            ..Manifest::default()
        };
        let writer = Writer::new(&entry_schema(day), &metadata);
        Self { writer, line, is_partitioned: day.is_some(), days: None, contains_null: false }
    }

    /// Adds an entry.
    pub fn push(&mut self, entry: &Entry) {
        let out = self.writer.record();
        out.long(entry.status as i64);
        for number in [Some(entry.snapshot_id), Some(entry.sequence_number), entry.file_sequence_number] {
            out.optional(number, Encoder::long);
        }
        entry.file.encode(out, self.is_partitioned);
        self.line.files[entry.status as usize] += 1;
        self.line.rows[entry.status as usize] += entry.file.record_count;
        if entry.is_live() {
            self.line.min_sequence_number = self.line.min_sequence_number.min(entry.sequence_number);
        }
        match entry.file.day {
            Some(day) => {
                self.days = Some(self.days.map_or((day, day), |(first, last)| (first.min(day), last.max(day))));
            }
            None => self.contains_null = true,
        }
    }

    pub(crate) fn entries(&self) -> i64 {
        self.line.files.iter().sum()
    }

    pub(crate) fn size(&self) -> usize {
        self.writer.size()
    }

    /// Returns the line for the manifest list, and the content that the caller has to store at the URL `path`.
    pub fn finish(self, path: String) -> (Manifest, Bytes) {
        let content = self.writer.finish();
        let summary = PartitionSummary {
            contains_null: self.contains_null,
            contains_nan: Some(false),
            lower_bound: self.days.map(|(first, _)| first.to_le_bytes().to_vec()),
            upper_bound: self.days.map(|(_, last)| last.to_le_bytes().to_vec()),
        };
        let partitions = Vec::from_iter(self.is_partitioned.then_some(summary));
        (Manifest { path, size: content.len() as i64, partitions, ..self.line }, content)
    }
}
