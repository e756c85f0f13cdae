// SPDX-License-Identifier: Apache-2.0
//! Waits for a capture, and reads its tables with DuckDB and pyiceberg.

use std::fs::{File, read_to_string};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{Process, TestFolder, checkout, eventually, jars};
use serde_json::Value;

use super::RECOVERY_TIMEOUT;

/// The wide tables of a long run take half a minute of CPU, of which an overloaded machine gives little.
const READ_TIMEOUT: Duration = Duration::from_mins(15);

/// Waits until the group of a capture shows that the table has the offsets before `ends`, which has one for each partition.
pub(crate) fn wait_for_offsets(bootstrap: &str, group: &str, topic: &str, ends: &[i64]) -> Result<()> {
    eventually(RECOVERY_TIMEOUT, || {
        let offsets = native::committed_offsets(bootstrap, group, topic, ends.len() as i32)?;
        let has_all = offsets.iter().zip(ends).all(|(offset, end)| offset.unwrap_or_default() >= *end);
        ensure!(has_all, "the capture {group} is at {offsets:?} of topic {topic}, which ends at {ends:?}");
        Ok(())
    })
}

/// The rows of each source, by partition and offset. `readers.py` describes the sources and the environment.
pub(crate) fn read_tables(sources: &[String], environment: &[(&str, String)]) -> Result<Vec<Vec<Value>>> {
    let folder = TestFolder::create()?;
    let (output, log) = (folder.path().join("rows"), folder.path().join("readers.log"));
    let mut command = Command::new(jars::tables_python()?);
    command.arg(checkout().join("cli/tests/cli/capture/readers.py")).arg("--rows").args(sources);
    // DuckDB installs its extensions below the home directory.
    command.env("HOME", folder.path()).envs(environment.iter().cloned());
    command.stdin(Stdio::null()).stdout(File::create(&output)?).stderr(File::create(&log)?);
    let mut process = Process::spawn("readers.py", command, &log)?;
    let status = process.wait(READ_TIMEOUT)?;
    let tables = read_to_string(output)?.lines().map(serde_json::from_str).collect::<Result<Vec<_>, _>>()?;
    let unread = sources.get(tables.len());
    ensure!(status.success() && unread.is_none(), "reading {unread:?}: {status}\n{}", process.log_tail());
    Ok(tables)
}
