// SPDX-License-Identifier: Apache-2.0
//! Measures on one core how fast Avro records of 500 bytes and 20 fields become files, and how fast those are merged.
//! Run it with `cargo run --release -p odradek-capture-columns --example capture_speed`.
#![allow(clippy::print_stdout, reason = "prints a measurement")]

use std::error::Error;
use std::sync::Arc;
use std::time::Instant;

use odradek_capture_columns::{Columns, Record, Rows, Source, merge_parquet};
use odradek_harness::Random;
use odradek_registry_formats::{Budget, Format, Json, Schema};
use serde_json::{Value, json};

/// 16 MB, which is a typical buffer of a busy table.
const RECORDS: usize = 32_000;
/// The fastest round counts, because other programs may share the core.
const ROUNDS: usize = 8;

fn main() -> Result<(), Box<dyn Error>> {
    let types = [json!("string"), json!("long"), json!(["null", "string"]), json!("double")];
    let fields: Value = (0..20).map(|index| json!({"name": format!("f{index}"), "type": types[index % 4]})).collect();
    let text = json!({"type": "record", "name": "Order", "fields": fields}).to_string();
    let schema = Arc::new(Schema::parse(Format::Avro, &text, &[], &mut Budget::default())?);
    let mut random = Random::new(1);
    let payloads = (0..RECORDS).map(|_| schema.encode(&order(&mut random), None, &mut Budget::default()));
    let payloads: Vec<_> = payloads.collect::<Result<_, _>>()?;
    let bytes: usize = payloads.iter().map(Vec::len).sum();
    let planned = Columns::for_files().plan(&Source::Schema { schema, message: 0 })?;
    let columns = planned.wider.ok_or("a new table has no columns")?;

    let (decoding, rows) = fastest(|| {
        let mut rows = Rows::new(&columns);
        for (offset, payload) in (0..).zip(&payloads) {
            let record = Record { offset, timestamp_ms: offset, key: Some(&payload[..16]), ..Record::default() };
            rows.append(&record, &planned.plan, payload)?;
        }
        Ok(rows)
    })?;
    let (parquet, file) = fastest(|| Ok(rows.to_parquet(&columns)?.bytes))?;
    let (json, lines) = fastest(|| Ok(rows.to_json_lines(&columns)?))?;
    let (merging, _) =
        fastest(|| Ok(merge_parquet(columns.schema(), columns.last_column_id(), std::slice::from_ref(&file))?))?;

    let (memory, file, lines) = (rows.memory() / RECORDS, file.len() / RECORDS, lines.len() / RECORDS);
    println!(
        "bytes a record: {} in Avro, {memory} buffered, {file} in Parquet, {lines} in JSON lines",
        bytes / RECORDS
    );
    for (step, seconds) in [
        ("decoding", decoding),
        ("decoding and Parquet", decoding + parquet),
        ("decoding and JSON lines", decoding + json),
        ("merging", merging),
    ] {
        println!("{step:24} {:4.0} MB/s of Avro", bytes as f64 / seconds / 1e6);
    }
    Ok(())
}

/// Half of the strings are unique, and the others have a hundred values.
fn order(random: &mut Random) -> Json {
    let field = |index| {
        let value = match index % 4 {
            0 => Json::String(format!(
                "{:016x}-{:016x}-{:016x}",
                random.next_u64(),
                random.next_u64(),
                random.next_u64()
            )),
            1 => random.within(0, 1 << 40).into(),
            2 => Json::String(format!("a text of the catalogue, number {:02}", random.within(0, 99))),
            _ => Json::Number(format!("{}.99", random.within(0, 1000))),
        };
        (format!("f{index}"), value)
    };
    Json::Object((0..20).map(field).collect())
}

fn fastest<T>(step: impl Fn() -> Result<T, Box<dyn Error>>) -> Result<(f64, T), Box<dyn Error>> {
    let mut seconds = f64::INFINITY;
    for _ in 0..ROUNDS {
        let start = Instant::now();
        step()?;
        seconds = seconds.min(start.elapsed().as_secs_f64());
    }
    Ok((seconds, step()?))
}
