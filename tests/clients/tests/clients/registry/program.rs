// SPDX-License-Identifier: Apache-2.0
//! Programs in other languages that answer requests. Their last two arguments are the files of the requests and of the
//! responses, with one JSON value a line.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use odradek_harness::{Process, jars, programs};
use serde_json::Value;

/// Only a program that hangs takes this long.
const RUN_TIMEOUT: Duration = Duration::from_mins(10);

/// The command of a class in `tests/clients/java`. The first call compiles the class into `folder`.
pub(super) fn java(class: &str, folder: &Path) -> Result<Command> {
    let mut classpath = jars::registry_classpath()?;
    if !folder.join(class).with_extension("class").exists() {
        jars::compile_classes(&classpath, &[class], folder)?;
    }
    classpath.push(folder.to_owned());
    programs::command(&classpath, class, &[])
}

/// Runs a program to its end, which must be a success.
pub(crate) fn run(name: &str, command: Command) -> Result<()> {
    let log = tempfile::NamedTempFile::new()?;
    let mut process = Process::start(name, command, log.path())?;
    ensure!(process.wait(RUN_TIMEOUT)?.success(), "{name} failed: {}", process.log_tail());
    Ok(())
}

/// Returns one response for each request.
pub(crate) fn ask(name: &str, mut command: Command, requests: &[Value]) -> Result<Vec<Value>> {
    let folder = tempfile::tempdir()?;
    let [input, output] = ["requests", "responses"].map(|file| folder.path().join(file));
    std::fs::write(&input, requests.iter().map(|request| request.to_string() + "\n").collect::<String>())?;
    command.arg(input).arg(&output);
    run(name, command)?;
    let responses: Vec<Value> = std::fs::read_to_string(output)?.lines().map(str::parse).collect::<Result<_, _>>()?;
    ensure!(responses.len() == requests.len(), "{name} answered {} of {} requests", responses.len(), requests.len());
    Ok(responses)
}
