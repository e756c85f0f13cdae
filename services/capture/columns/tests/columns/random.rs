// SPDX-License-Identifier: Apache-2.0
//! Random schemas and values come back equal: from both kinds of files, between bad records, and after merges.

use bytes::Bytes;
use odradek_capture_columns::{merge_parquet_without, read_origins};
use odradek_harness::Random;
use odradek_registry_formats::Format;
use serde_json::json;

use crate::samples::Sample;
use crate::table::{Table, assert_rows, read_parquet, source};

const SEEDS: u64 = 15;
const VERSIONS: usize = 4;
const RECORDS: usize = 10;

/// Each file has records of all versions so far, and is written before the next version widens the table.
fn check(format: Format, seed: u64) {
    let (mut sample, mut table) = (Sample::new(format, seed), Table::new());
    let (mut files, mut all_rows, mut bad, mut earlier) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for _ in 0..VERSIONS {
        let mut expected = Vec::new();
        for (plan, payload, row) in &earlier {
            table.append(plan, Vec::as_slice(payload)).unwrap();
            expected.push(serde_json::Value::clone(row));
        }
        let plan = table.plan(&source(format, &sample.text()));
        for _ in 0..RECORDS {
            let (payload, row) = sample.value();
            // No format allows this at the end. Avro has stored the whole value when it finds out.
            table.append(&plan, &[&payload[..], &[0xff]].concat()).unwrap_err();
            bad.push((all_rows.len() + expected.len()) as i64);
            table.append(&plan, &payload).unwrap();
            expected.extend([json!({}), row]);
        }
        let (payload, row) = sample.value();
        earlier.push((plan, payload, row));
        table.assert_rows(&expected);
        let is_kept_raw = |row: &serde_json::Value| row["_kafka"]["error"].is_null() != row["_kafka"]["raw"].is_null();
        assert!(!table.read_json_lines().iter().any(is_kept_raw), "the columns hold all of a good record");
        files.push(table.flush());
        all_rows.extend(expected);
        if files.len() == 2 {
            files = vec![table.merge(&files).unwrap().bytes];
        }
        sample.evolve();
    }
    // The last merge also reads files that all lack the newest columns.
    table.plan(&source(format, &sample.text()));
    let merged = table.merge(&files).unwrap().bytes;
    assert_rows(&all_rows, read_parquet(&merged, &table.columns));
    let origins = read_origins(&merged).unwrap();
    assert!(origins.iter().map(|origin| origin.offset).eq(0..all_rows.len() as i64));
    assert!(origins.iter().filter(|origin| origin.error.is_some()).map(|origin| origin.offset).eq(bad));

    let (mut random, mut is_kept) = (Random::new(seed), Vec::new());
    let without_some = |file: Bytes| {
        let first = is_kept.len();
        is_kept.extend(read_origins(&file).unwrap().iter().map(|_| !random.one_in(3)));
        (file, (0..).zip(&is_kept[first..]).filter(|(_, is_kept)| !**is_kept).map(|(row, _)| row).collect())
    };
    let inputs = Vec::from_iter(files.into_iter().map(without_some));
    let merged = merge_parquet_without(table.columns.schema(), table.columns.last_column_id(), &inputs).unwrap();
    let kept = Vec::from_iter(all_rows.into_iter().zip(is_kept).filter(|(_, is_kept)| *is_kept).map(|(row, _)| row));
    assert_rows(&kept, read_parquet(&merged.bytes, &table.columns));
}

fn check_seeds(format: Format) {
    let failed: Vec<_> = (0..SEEDS).filter(|seed| std::panic::catch_unwind(|| check(format, *seed)).is_err()).collect();
    assert!(failed.is_empty(), "{format} fails with the seeds {failed:?}");
}

#[test]
fn avro_comes_back_equal() {
    check_seeds(Format::Avro);
}

#[test]
fn protobuf_comes_back_equal() {
    check_seeds(Format::Protobuf);
}

#[test]
fn json_comes_back_equal() {
    check_seeds(Format::Json);
}

#[test]
fn an_avro_record_that_ends_halfway_leaves_no_value() {
    for seed in 0..SEEDS {
        let (mut sample, mut table) = (Sample::new(Format::Avro, seed), Table::new());
        let plan = table.plan(&source(Format::Avro, &sample.text()));
        let (payload, row) = sample.value();
        let mut expected = Vec::new();
        for length in (0..payload.len()).step_by(1 + payload.len() / 30) {
            table.append(&plan, &payload[..length]).unwrap_err();
            table.append(&plan, &payload).unwrap();
            expected.extend([json!({}), row.clone()]);
        }
        table.assert_rows(&expected);
    }
}
