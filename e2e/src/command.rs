// SPDX-License-Identifier: Apache-2.0
//! Runs short-lived programs with a timeout. Errors contain what the program printed.

use std::ffi::OsStr;
use std::io::{Read as _, Seek as _};
use std::process::{Command as StdCommand, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use odradek_harness::wait_with_deadline;
use tokio::process::Command;

use crate::tools;

/// For programs that only make system calls, which take milliseconds.
const SYSTEM_TIMEOUT: Duration = Duration::from_secs(30);

/// The standard output of a program. If the program fails, the error contains its standard error.
pub async fn output(command: Command, limit: Duration) -> Result<String> {
    output_with_input(command, Stdio::null(), limit).await
}

/// As [`output`], with this standard input.
pub async fn output_with_input(mut command: Command, input: Stdio, limit: Duration) -> Result<String> {
    command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let shown = shown(command.as_std());
    let output = tokio::time::timeout(limit, command.output())
        .await
        .with_context(|| format!("`{shown}` did not exit within {limit:?}"))?
        .with_context(|| format!("starting `{shown}`"))?;
    stdout(&shown, &output)
}

/// Runs a program of the operating system, such as `ip`.
pub async fn system<A: AsRef<OsStr>>(program: &str, arguments: impl IntoIterator<Item = A>) -> Result<String> {
    let mut command = Command::new(tools::system(program)?);
    command.args(arguments);
    output(command, SYSTEM_TIMEOUT).await
}

/// As [`system`], for tear-down in `drop`, which cannot await.
pub fn system_blocking<A: AsRef<OsStr>>(program: &str, arguments: impl IntoIterator<Item = A>) -> Result<String> {
    let mut command = StdCommand::new(tools::system(program)?);
    command.args(arguments);
    output_blocking(command, SYSTEM_TIMEOUT)
}

/// As [`output`], for code that cannot await.
pub fn output_blocking(mut command: StdCommand, limit: Duration) -> Result<String> {
    // Files, because a full pipe would block the program.
    let (mut stdout_file, mut stderr_file) = (tempfile::tempfile()?, tempfile::tempfile()?);
    command.stdin(Stdio::null()).stdout(stdout_file.try_clone()?).stderr(stderr_file.try_clone()?);
    let shown = shown(&command);
    let mut child = command.spawn().with_context(|| format!("starting `{shown}`"))?;
    let status = wait_with_deadline(&mut child, limit, &format!("`{shown}`"))?;
    let mut output = Output { status, stdout: Vec::new(), stderr: Vec::new() };
    for (file, text) in [(&mut stdout_file, &mut output.stdout), (&mut stderr_file, &mut output.stderr)] {
        file.rewind()?;
        file.read_to_end(text)?;
    }
    stdout(&shown, &output)
}

/// The command line.
fn shown(command: &StdCommand) -> String {
    let mut line = command.get_program().to_string_lossy().into_owned();
    for argument in command.get_args() {
        line.push(' ');
        line.push_str(&argument.to_string_lossy());
    }
    line
}

fn stdout(shown: &str, output: &Output) -> Result<String> {
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        bail!("`{shown}`: {}\n{}{text}", output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    #[test]
    fn a_program_is_killed_at_its_timeout() {
        let started = Instant::now();
        let mut sleep = StdCommand::new("sleep");
        sleep.arg("60");
        let error = output_blocking(sleep, Duration::from_millis(50)).unwrap_err().to_string();
        assert!(error.contains("`sleep 60` did not exit"), "{error}");
        assert!(started.elapsed() < Duration::from_secs(30));
    }

    #[test]
    fn output_larger_than_a_pipe_is_read_and_a_failure_has_the_standard_error() {
        let mut large = StdCommand::new("sh");
        large.args(["-c", "head -c 1000000 /dev/zero | tr '\\0' x"]);
        assert_eq!(output_blocking(large, SYSTEM_TIMEOUT).unwrap().len(), 1_000_000);
        let mut failing = StdCommand::new("sh");
        failing.args(["-c", "echo the reason >&2; exit 3"]);
        let error = output_blocking(failing, SYSTEM_TIMEOUT).unwrap_err().to_string();
        assert!(error.contains("the reason") && error.contains('3'), "{error}");
    }
}
