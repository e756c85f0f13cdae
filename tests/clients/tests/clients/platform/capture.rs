// SPDX-License-Identifier: Apache-2.0
//! The reader that writes Iceberg tables. It runs through all rounds, and DuckDB reads its tables at the end.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use odradek_client_tests::native;
use odradek_harness::CaptureProcess;
use serde_json::Value;

use super::history::{Batch, Origin, Reading};
use super::orders::{TOPICS, Topic};
use super::round::number;
use crate::tables::readers::{read_tables, wait_for_offsets};

const GROUP: &str = "capture";

/// Starts the capture of all topics with the account in `command_config`.
pub(super) fn start(command_config: &str, storage: &Path) -> Result<CaptureProcess> {
    let storage = storage.to_string_lossy();
    let mut arguments =
        vec!["--command-config", command_config, "--storage", &storage, "--group", GROUP, "--interval=3s"];
    arguments.extend(TOPICS.iter().map(|topic| topic.name));
    CaptureProcess::start(&arguments)
}

/// Waits until the tables have all records, and returns their rows.
pub(super) fn read(bootstrap: &str, storage: &Path) -> Result<Vec<Reading>> {
    let (mut ends, mut sources) = (Vec::new(), Vec::new());
    for topic in TOPICS {
        let (_, end) = native::offsets(bootstrap, topic.name, 0)?;
        wait_for_offsets(bootstrap, GROUP, topic.name, &[end])?;
        ends.push(end as usize);
        sources.push(format!("iceberg_scan:{}", storage.join(topic.name).display()));
    }
    let mut readings = Vec::new();
    for ((topic, end), rows) in TOPICS.iter().zip(ends).zip(read_tables(&sources, &[])?) {
        let (mut batch, count) = (Batch { passed: 0..end, ..Batch::default() }, rows.len());
        for row in rows {
            add(&mut batch, topic, row).with_context(|| format!("the table of {}", topic.name))?;
        }
        ensure!(batch.offsets().len() == count, "the table of {} repeats an offset", topic.name);
        let origin = Origin { round: 0, caller: "reader Capture".to_owned() };
        readings.push(Reading { origin, topic, has_filter: false, batch });
    }
    Ok(readings)
}

fn add(batch: &mut Batch, topic: &Topic, mut row: Value) -> Result<()> {
    let origin = row["_kafka"].take();
    let offset = number(&origin, "offset")?;
    if origin["error"].is_string() {
        // A capture cannot go back, so it must wait for each schema that exists.
        ensure!(offset == 0, "a valid record is stored as a bad one: {origin}");
        batch.reported.insert(offset);
    } else if let Some(raw) = origin["raw"].as_str() {
        // These JSON Schemas declare only some of the properties.
        let bytes = BASE64_STANDARD.decode(raw)?;
        batch.values.push((offset, serde_json::from_slice(bytes.get(5..).context("no value behind the id")?)?));
    } else {
        // The columns of the other versions are null.
        let columns = row.as_object_mut().context("no row")?;
        columns.retain(|_, value| !value.is_null());
        if topic.v2_format() == "protobuf" {
            // A column follows the number of its field, and keeps the name of the first version.
            let name = columns.remove(&topic.name_field(1)).unwrap_or_default();
            columns.insert(topic.name_field(number(&origin, "schema_id")? as u32 - 1), name);
        }
        batch.values.push((offset, row));
    }
    Ok(())
}
