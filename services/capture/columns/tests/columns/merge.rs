// SPDX-License-Identifier: Apache-2.0
//! The statistics of files, and merges of files that are old, damaged or hostile.

use bytes::Bytes;
use odradek_capture_columns::{
    ColumnStatistics, Error, Origin, Record, Statistics, merge_parquet_without, read_origins,
};
use odradek_harness::Random;
use odradek_registry_formats::Format;
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use serde_json::json;

use crate::samples::{Sample, avro_long, varint};
use crate::table::{Table, assert_rows, avro, avro_record, read_parquet, source};

fn list_of(fields: &serde_json::Value) -> odradek_capture_columns::Source {
    avro(&json!({"a": {"type": "array", "items": ["null", avro_record("Item", fields)]}}))
}

#[test]
fn statistics_have_the_bounds_of_all_rows() {
    let mut table = Table::new();
    let mut files = Vec::new();
    for rows in [&[(7, 5, 2000), (-1, 300, -3)][..], &[], &[(2, 1 << 33, 9)]] {
        for &(partition, offset, timestamp_ms) in rows {
            table.rows.append_tombstone(&Record { partition, offset, timestamp_ms, ..Record::default() });
        }
        let statistics = table.rows.to_parquet(&table.columns).unwrap().statistics;
        assert_eq!((statistics.record_count, statistics.columns.len()), (rows.len() as i64, 3 * rows.len().min(1)));
        files.push(table.flush());
    }
    let merged = table.merge(&files).unwrap();
    let column = |field_id, lower: &[u8], upper: &[u8]| ColumnStatistics {
        field_id,
        value_count: 3,
        null_count: 0,
        lower_bound: lower.to_vec(),
        upper_bound: upper.to_vec(),
    };
    let columns = vec![
        column(2, &(-1_i32).to_le_bytes(), &7_i32.to_le_bytes()),
        column(3, &5_i64.to_le_bytes(), &(1_i64 << 33).to_le_bytes()),
        column(5, &(-3000_i64).to_le_bytes(), &2_000_000_i64.to_le_bytes()),
    ];
    assert_eq!(merged.statistics, Statistics { record_count: 3, columns });
    let origin = |partition, offset| Origin { partition, offset, error: None };
    assert_eq!(read_origins(&merged.bytes).unwrap(), [origin(7, 5), origin(-1, 300), origin(2, 1 << 33)]);
}

#[test]
fn items_survive_when_all_of_their_old_fields_were_dropped() {
    let mut table = Table::new();
    table.add(&list_of(&json!({"old": {"type": "array", "items": "int"}})), &[4, 2, 4, 2, 4, 0, 0, 0]);
    let old = table.flush();
    table.add(&list_of(&json!({"new": "int"})), &[2, 2, 6, 0]);
    table.alter(|columns| drop(columns[1]["type"]["element"]["fields"].as_array_mut().unwrap().remove(0)));
    let files = [old, table.flush()];
    let rows = read_parquet(&table.merge(&files).unwrap().bytes, &table.columns);
    assert_rows(&[json!({"a": [{}, null]}), json!({"a": [{"new": 3}]})], rows);
}

#[test]
fn rows_that_span_batches_and_pages_are_merged() {
    let mut table = Table::new();
    let plan = table.plan(&list_of(&json!({"x": "int"})));
    // A page has at most 20,000 rows.
    for row in 0..21_000 {
        table.append(&plan, &[vec![4, 0, 2], avro_long(row), vec![0]].concat()).unwrap();
    }
    let file = table.flush();
    table.plan(&list_of(&json!({"x": "long", "y": "int"})));
    let merged = table.merge(&[file]).unwrap().bytes;
    let expected: Vec<_> = (0..21_000).map(|row| json!({"a": [null, {"x": row}]})).collect();
    assert_rows(&expected, read_parquet(&merged, &table.columns));
    // Whole batches are left out too.
    let inputs = [(merged, (1..20_999).collect())];
    let ends = merge_parquet_without(table.columns.schema(), table.columns.last_column_id(), &inputs).unwrap();
    assert_rows(&[expected[0].clone(), expected[20_999].clone()], read_parquet(&ends.bytes, &table.columns));
}

#[test]
fn a_merge_with_an_older_schema_than_its_files_fails() {
    let (mut table, initial) = (Table::new(), Table::new());
    table.add(&avro(&json!({"a": "int"})), &[2]);
    let narrow = Table::with(table.columns.clone());
    table.add(&avro(&json!({"a": "long"})), &[2]);
    let files = [table.flush()];
    assert_eq!(initial.merge(&files), Err(Error::Column(14)));
    assert_eq!(narrow.merge(&files), Err(Error::Column(14)));
}

#[test]
fn a_merge_fails_instead_of_leaving_out_a_column_that_became_required() {
    let mut table = Table::new();
    table.add(&list_of(&json!({"x": "int"})), &[2, 2, 6, 0]);
    let files = [table.flush()];
    table.alter(|columns| columns[1]["type"]["element-required"] = json!(true));
    assert_eq!(table.merge(&files), Err(Error::Column(14)));
}

#[test]
fn a_damaged_file_is_an_error_or_keeps_its_number_of_rows() {
    let (mut sample, mut table, mut random) = (Sample::new(Format::Avro, 1), Table::new(), Random::new(1));
    let plan = table.plan(&source(Format::Avro, &sample.text()));
    for _ in 0..10 {
        table.append(&plan, &sample.value().0).unwrap();
    }
    let (file, mut errors) = (table.flush(), 0);
    for _ in 0..200 {
        let mut damaged = file.to_vec();
        damaged[random.between(0, file.len() as u64) as usize] ^= random.between(1, 256) as u8;
        match table.merge(&[damaged.into()]) {
            Ok(merged) => assert_eq!(read_origins(&merged.bytes).unwrap().len(), 10),
            Err(_) => errors += 1,
        }
    }
    assert!(errors > 50, "{errors}");
    for length in [0, 4, 8, file.len() - 1] {
        table.merge(&[file.slice(..length)]).unwrap_err();
    }
}

#[test]
fn a_schema_that_would_overflow_the_stack_is_rejected() {
    // The version, and a list of optional groups named `a`, each with one child.
    let group = [0x35, 2, 0x18, 1, b'a', 0x15, 2, 0];
    let footer = [vec![0x15, 2, 0x19, 0xfc], varint(200_000), group.repeat(200_000)].concat();
    let file = Bytes::from([b"PAR1", &footer[..], &(footer.len() as u32).to_le_bytes(), b"PAR1"].concat());
    assert!(Table::new().merge(&[file]).unwrap_err().to_string().contains("nested too deeply"));
}

#[test]
fn a_page_that_claims_a_huge_size_is_rejected() {
    let mut table = Table::new();
    table.add(&odradek_capture_columns::Source::Bytes, b"some bytes");
    let file = table.flush();
    let start = SerializedFileReader::new(file.clone()).unwrap().metadata().row_group(0).column(10).byte_range().0;
    let magic = [0x28, 0xb5, 0x2f, 0xfd];
    let frame = start as usize + file[start as usize..].windows(4).position(|bytes| bytes == magic).unwrap();
    // The header of the zstd frame now has a size of eight bytes, which says 1 PiB.
    let mut hostile = file.to_vec();
    hostile[frame + 4..frame + 14].copy_from_slice(&[0xc0, 0, 0, 0, 0, 0, 0, 0, 4, 0]);
    assert!(table.merge(&[hostile.into()]).unwrap_err().to_string().contains("too large"));
}
