// SPDX-License-Identifier: Apache-2.0
//! Follows backups and restores from outside, through the command line and the brokers' status pages.

use anyhow::{Result, ensure};
use odradek_harness::{BrokerProcesses, TIMEOUT, eventually, http, program, wait_with_deadline};
use serde_json::Value;
use std::process::{Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};
use tempfile::NamedTempFile;

/// The pause before each poll that starts a process.
pub const COMMAND_POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The result of a command.
#[derive(Debug)]
pub struct CommandOutput {
    /// The exit code.
    pub code: Option<i32>,
    /// The standard output, or null if it is not JSON.
    pub json: Value,
    /// The standard error.
    pub stderr: String,
}

impl CommandOutput {
    /// Fails if the command has ended with another exit code.
    pub fn expect_code(self, code: i32) -> Result<Self> {
        ensure!(self.code == Some(code), "exit code {:?} instead of {code}: {} {}", self.code, self.json, self.stderr);
        Ok(self)
    }
}

/// Runs `odradek` with JSON output.
pub fn run_odradek(arguments: &[&str]) -> Result<CommandOutput> {
    let (stdout, stderr) = (NamedTempFile::new()?, NamedTempFile::new()?);
    let mut command = Command::new(program("odradek", "ODRADEK_BIN")?);
    command.args(arguments).arg("--output=json").stdin(Stdio::null()).stdout(stdout.reopen()?).stderr(stderr.reopen()?);
    let status = wait_with_deadline(&mut command.spawn()?, TIMEOUT, &arguments.join(" "))?;
    Ok(CommandOutput {
        code: status.code(),
        json: serde_json::from_slice(&std::fs::read(stdout.path())?).unwrap_or_default(),
        stderr: std::fs::read_to_string(stderr.path())?,
    })
}

/// Waits until the reported recovery point covers everything that the brokers have acknowledged so far.
pub fn wait_until_backed_up(brokers: &BrokerProcesses, timeout: Duration) -> Result<()> {
    let now_ms = UNIX_EPOCH.elapsed()?.as_millis() as i64;
    eventually(timeout, || {
        std::thread::sleep(COMMAND_POLL_INTERVAL);
        let status = run_odradek(&["backup", "status", "-b", &brokers.bootstrap()])?;
        let backup = &status.json["backup"];
        ensure!(backup["recoveryPointMs"].as_i64() > Some(now_ms), "the backup is behind: {backup} {}", status.stderr);
        Ok(())
    })
}

/// The restore as one broker shows it. It is null if the cluster has begun without a restore.
pub fn restore_status(brokers: &BrokerProcesses, id: i32) -> Result<Value> {
    let response = http::get(brokers.host(id)?.http, "/cluster")?;
    ensure!(response.status == 200, "broker {id} shows no status: {}", response.body);
    Ok(response.json()["restore"].clone())
}

/// Waits until each broker shows the end of the restore, and returns that status. Fails at once if a broker exits.
pub fn wait_until_restored(brokers: &mut BrokerProcesses, timeout: Duration) -> Result<Value> {
    eventually(timeout, || {
        if let Err(exit) = brokers.check_running() {
            return Ok(Err(exit));
        }
        let mut all = brokers.ids().into_iter().map(|id| restore_status(brokers, id)).collect::<Result<Vec<_>>>()?;
        ensure!(all.iter().all(|status| status["stage"] == "Done"), "the restore has not ended: {all:?}");
        Ok(Ok(all.swap_remove(0)))
    })?
}
