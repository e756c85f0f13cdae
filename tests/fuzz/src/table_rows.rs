// SPDX-License-Identifier: Apache-2.0
//! The columns of a capture, with edited schemas and records. A table that was widened for a schema needs no further
//! change. A bad record leaves no trace, and each good one is a row of its file and of the merged file.

use std::sync::Arc;

use arbitrary::{Result, Unstructured};
use odradek_capture_columns::{Columns, Record, Rows, Source, merge_parquet, read_origins};
use odradek_registry_formats::Json;

use crate::edits::edit;
use crate::schemas::samples::SAMPLES;
use crate::schemas::{budget, edited_schema, parse};

/// The versions of the schema. Each gets one file.
const VERSIONS: i64 = 3;

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let sample = input.choose(&SAMPLES)?;
    let writer = parse(sample.format, sample.text, sample.other).expect("the sample is valid");
    let value = Json::parse(sample.value, &mut budget()).expect("the value is JSON");
    let valid = writer.encode(&value, None, &mut budget()).expect("the value matches its sample");
    let (mut columns, mut files, mut offsets) = (Columns::for_files(), Vec::new(), Vec::new());
    for version in 0..VERSIONS {
        let Ok((schema, _)) = edited_schema(input, sample) else { continue };
        let Ok(message) = schema.message_of(&valid) else { continue };
        let source = Source::Schema { schema: Arc::new(schema), message };
        let Ok(planned) = columns.plan(&source) else { continue };
        columns = planned.wider.unwrap_or(columns);
        assert_eq!(columns.plan(&source).expect("the schema fits").wider, None, "{source:?}");

        let mut edited = valid.clone();
        edit(input, &mut edited)?;
        let (mut all, mut only_good) = (Rows::new(&columns), Rows::new(&columns));
        for (offset, payload) in (3 * version..).zip([&valid, &edited, &valid]) {
            let record = Record { offset, ..Record::default() };
            if all.append(&record, &planned.plan, payload).is_ok() {
                only_good.append(&record, &planned.plan, payload).expect("the result depends only on the record");
                offsets.push(offset);
            }
        }
        assert_eq!(all.to_json_lines(&columns), only_good.to_json_lines(&columns), "{source:?}");
        assert_eq!(all.to_parquet(&columns), only_good.to_parquet(&columns), "{source:?}");
        files.push(all.to_parquet(&columns).expect("the columns are the newest").bytes);
    }
    let merged = merge_parquet(columns.schema(), columns.last_column_id(), &files).expect("the files are intact");
    let origins = read_origins(&merged.bytes).expect("the merged file is intact");
    assert!(origins.iter().map(|origin| origin.offset).eq(offsets));
    Ok(())
}
