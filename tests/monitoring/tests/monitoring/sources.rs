// SPDX-License-Identifier: Apache-2.0
//! Reads files of the repository, and runs programs in it.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use odradek_e2e::command::output_blocking;
use serde_json::Value;

/// The folder of the chart with rules, PodMonitors and dashboards.
pub(crate) const CHART_FILES: &str = "charts/odradek-operator/files";
/// Timeout of a program. Go builds controller-gen in about three minutes on two cores.
const PROGRAM_TIMEOUT: Duration = Duration::from_mins(20);

/// Root of the checkout in which the test runs. It may differ from the one in which it was built.
pub(crate) fn root() -> PathBuf {
    Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it")).join("../..")
}

pub(crate) fn read(path: &str) -> Result<String> {
    std::fs::read_to_string(root().join(path)).with_context(|| format!("reading {path}"))
}

pub(crate) fn dashboard_path(name: &str) -> String {
    format!("{CHART_FILES}/dashboards/odradek-{name}.json")
}

pub(crate) fn rules_path() -> String {
    format!("{CHART_FILES}/rules.yaml")
}

/// The elements of a JSON array; none for other values.
pub(crate) fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// A JSON string; empty for other values.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The documents of a YAML stream, sorted by kind and name.
pub(crate) fn objects(yaml: &str) -> Result<Vec<Value>> {
    let mut objects: Vec<Value> = serde_yaml::from_multiple(yaml)?;
    objects.retain(|object| !object.is_null());
    objects.sort_by_key(|object| (object["kind"].to_string(), object["metadata"]["name"].to_string()));
    Ok(objects)
}

/// Runs a program in the root of the repository, and returns its output.
pub(crate) fn run(program: impl AsRef<OsStr>, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(root());
    output_blocking(command, PROGRAM_TIMEOUT)
}
