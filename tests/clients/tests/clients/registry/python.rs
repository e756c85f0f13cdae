// SPDX-License-Identifier: Apache-2.0
//! Runs the scripts of `tests/clients/python` that use the formats' reference libraries.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use odradek_harness::{Process, checkout, jars};

/// What the script prints. Paths among the arguments may be relative to the checkout.
pub(super) fn run_script(name: &str, arguments: &[&str]) -> Result<String> {
    let (output, log) = (tempfile::NamedTempFile::new()?, tempfile::NamedTempFile::new()?);
    let mut command = Command::new(jars::registry_python()?);
    command.current_dir(checkout()).arg(format!("tests/clients/python/{name}")).args(arguments);
    command.stdout(output.reopen()?).stderr(log.reopen()?);
    let mut python = Process::spawn(name, command, log.path())?;
    ensure!(python.wait(Duration::from_mins(10))?.success(), "{}", std::fs::read_to_string(log.path())?);
    Ok(std::fs::read_to_string(output.path())?)
}
