// SPDX-License-Identifier: Apache-2.0
//! Runs the command of `odradek dev --exec`, and passes signals on to it.
use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use anyhow::{Context as _, bail};
use odradek_assembly::signals::StopSignals;
use rustix::process::{Pid, Signal, getpgrp, kill_process};
use rustix::termios::tcgetpgrp;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::control::{CONTROL_VARIABLE, ControlSocket};
use crate::connection::registry::REGISTRY_VARIABLE;
use crate::connection::{BOOTSTRAP_VARIABLE, CONFIG_VARIABLE, PROFILE_VARIABLE};

/// How long the command may take to end after a signal. Then it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a command to end after Ctrl-C. If it still runs, it did not get the terminal's signal, so the signal is
/// forwarded.
const TERMINAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Shells add the number of the signal that has ended a command.
const SIGNAL_CODE: i32 = 128;

/// The addresses of the services that run.
pub(super) struct ServiceUrls<'a> {
    pub(super) registry: Option<&'a str>,
    pub(super) proxy: Option<&'a str>,
}

/// Runs the command until it exits, and returns its exit code. It is killed if the brokers stop first.
pub(super) async fn run(
    command: &[OsString],
    bootstrap: &str,
    urls: ServiceUrls<'_>,
    client_properties: Option<&Path>,
    folder: &Path,
    control: Option<&ControlSocket>,
    stop: &mut StopSignals,
) -> anyhow::Result<ExitCode> {
    let Some((program, arguments)) = command.split_first() else {
        bail!("--exec needs a command after --");
    };
    let mut command = Command::new(program);
    command.args(arguments).env("BOOTSTRAP_SERVERS", bootstrap).env(BOOTSTRAP_VARIABLE, bootstrap);
    command.env_remove(PROFILE_VARIABLE).env_remove(REGISTRY_VARIABLE);
    command.env("ODRADEK_DATA_DIR", folder).kill_on_drop(true);
    // An inherited file has the account of another cluster.
    match client_properties {
        Some(path) => command.env(CONFIG_VARIABLE, path),
        None => command.env_remove(CONFIG_VARIABLE),
    };
    command.envs(urls.proxy.map(|url| ("REST_PROXY_URL", url)));
    if let Some(url) = urls.registry {
        command.env("SCHEMA_REGISTRY_URL", url).env(REGISTRY_VARIABLE, url);
    }
    if let Some(control) = control {
        command.env(CONTROL_VARIABLE, control.path());
    }
    let mut child = command.spawn().with_context(|| format!("cannot run {}", program.to_string_lossy()))?;
    let (status, signal) = tokio::select! {
        status = child.wait() => (status.context("cannot wait for the command")?, None),
        signal = stop.requested() => (interrupt(&mut child, signal).await?, Some(signal)),
    };
    let code = exit_code(status, signal);
    Ok(ExitCode::from(u8::try_from(code).unwrap_or(1)))
}

/// The exit code of a command that a signal has ended.
pub(super) fn signal_code(signal: Signal) -> ExitCode {
    ExitCode::from(u8::try_from(SIGNAL_CODE + signal.as_raw()).unwrap_or(1))
}

/// Passes a signal on to the command, and waits until it ends.
async fn interrupt(child: &mut Child, signal: Signal) -> anyhow::Result<ExitStatus> {
    // The terminal sends Ctrl-C to all processes in the foreground. A second signal would abort their cleanup.
    if signal == Signal::INT
        && is_in_foreground()
        && let Ok(status) = timeout(TERMINAL_TIMEOUT, child.wait()).await
    {
        return status.context("cannot wait for the command");
    }
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)) {
        // It may have ended just now.
        let _ = kill_process(pid, signal);
    }
    if let Ok(status) = timeout(STOP_TIMEOUT, child.wait()).await {
        return status.context("cannot wait for the command");
    }
    child.kill().await.context("cannot kill the command")?;
    child.wait().await.context("cannot wait for the command")
}

/// Whether a terminal sends the signals of its keys to this process.
fn is_in_foreground() -> bool {
    let Ok(terminal) = std::fs::File::open("/dev/tty") else { return false };
    tcgetpgrp(&terminal).is_ok_and(|group| group == getpgrp())
}

/// The exit code, which is never 0 after a signal to this process: the command may not have done all its work.
fn exit_code(status: ExitStatus, signal: Option<Signal>) -> i32 {
    let ended_by = status.signal().or(signal.map(Signal::as_raw));
    match (status.code(), ended_by) {
        (Some(code), None) => code,
        (Some(code), Some(_)) if code != 0 => code,
        (_, Some(signal)) => SIGNAL_CODE + signal,
        (None, None) => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_command_never_has_code_0() {
        let exited = |code: i32| ExitStatus::from_raw(code << 8);
        assert_eq!(exit_code(exited(0), None), 0);
        assert_eq!(exit_code(exited(3), None), 3);
        assert_eq!(exit_code(exited(0), Some(Signal::TERM)), 143);
        assert_eq!(exit_code(exited(3), Some(Signal::TERM)), 3);
        assert_eq!(exit_code(ExitStatus::from_raw(9), None), 137);
    }
}
