// SPDX-License-Identifier: Apache-2.0
//! The schema registry of `odradek dev` and of `odradek registry`, through HTTP.
mod api;
mod instances;
mod parameters;
mod permissions;
mod topic;

use odradek_harness::{RegistryApi, RegistryProcess};
use serde_json::{Value, json};

use crate::ONE_OFFSETS_PARTITION;
use crate::process::Dev;

fn start_dev() -> Dev {
    Dev::start(&[
        "--no-console",
        ONE_OFFSETS_PARTITION,
        "--set=transaction.state.log.num.partitions=1",
        "--set=log.cleaner.backoff.ms=200",
    ])
}

fn is_set(registry: &RegistryProcess, gauge: &str) -> bool {
    registry.metric(&format!("odradek_registry_{gauge}")).unwrap() > 0.0
}

/// An Avro schema that differs for each number.
fn numbered(number: usize) -> String {
    format!(r#"{{"type":"record","name":"R","doc":"{number}","fields":[]}}"#)
}

/// Runs lines of `METHOD PATH [BODY] -> EXPECTED`. `EXPECTED` is the whole JSON of a success, `ok` for any success, or `!`
/// and the code of an error. `$NAME` stands for a schema.
#[track_caller]
fn run_script(api: &RegistryApi, script: &str) {
    let schemas = [("$INT", r#""int""#), ("$LONG", r#""long""#), ("$BYTES", r#""bytes""#), ("$RECORD", &numbered(0))];
    let script =
        schemas.iter().fold(script.to_owned(), |script, (name, text)| script.replace(name, &json!(text).to_string()));
    let mut differences = Vec::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (request, expected) = line.split_once(" -> ").unwrap();
        let words: Vec<&str> = request.splitn(3, ' ').collect();
        let body = words.get(2).map_or(Value::Null, |body| serde_json::from_str(body).unwrap());
        let (status, response) = api.call(&words[..2].join(" "), &body).unwrap();
        let matches = match expected.strip_prefix('!') {
            Some(code) => {
                code.starts_with(&status.to_string())
                    && response["error_code"] == code.parse::<u32>().unwrap()
                    && response["message"].is_string()
            }
            None => status == 200 && (expected == "ok" || response == serde_json::from_str::<Value>(expected).unwrap()),
        };
        if !matches {
            differences.push(format!("{line}\n    but: {status} {response}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
