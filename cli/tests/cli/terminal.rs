// SPDX-License-Identifier: Apache-2.0
//! Runs commands as people copy them into a shell. Only the ports differ, since other programs may use the default ones.
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use anyhow::{Result, ensure};
use odradek_harness::{Process, TIMEOUT, checkout, ports};
use tempfile::TempDir;

use crate::process::BINARY;

/// The folder in which `make run` leaves the program, below the home folder.
pub(crate) const PROGRAMS: &str = ".cache/odradek/target/debug";

/// Gives servers a free port, and ends a consumer that would wait for new records.
const ODRADEK: &str = r#"case "$* " in
  "dev broker "* | *" --listen "* | *" -e "* | *" --exit-at-end "* | *" --queue "*" --max-messages "*) ;;
  "dev "* | "console "*) set -- "$1" --listen 127.0.0.1:0 "${@:2}" ;;
  "consume "*) set -- "$@" -e ;;
esac
exec "$PROGRAM" "$@""#;

/// A shell with an empty home folder, in which `$CHECKOUT` is the repository.
pub(crate) struct Terminal {
    /// The last `odradek dev` or `odradek console`.
    server: Option<Process>,
    /// Takes the place of `localhost:9092`.
    pub(crate) bootstrap: String,
    exports: Vec<String>,
    home: TempDir,
}

impl Terminal {
    pub(crate) fn open() -> Result<Self> {
        let home = tempfile::tempdir()?;
        let terminal = Self { server: None, bootstrap: "127.0.0.1:1".into(), exports: Vec::new(), home };
        fs::create_dir_all(terminal.home.path().join(PROGRAMS))?;
        terminal.write_script(&format!("{PROGRAMS}/odradek"), ODRADEK)?;
        Ok(terminal)
    }

    pub(crate) fn write_script(&self, path: &str, script: &str) -> Result<()> {
        let path = self.home.path().join(path);
        fs::write(&path, format!("#!/usr/bin/env bash\n{script}\n"))?;
        Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o755))?)
    }

    /// Runs commands to their end, and returns their output. Exported variables stay for later commands.
    pub(crate) fn run(&mut self, commands: &str) -> Result<String> {
        let output = self.command(&commands.replace("localhost:9092", &self.bootstrap)).output()?;
        ensure!(output.status.success(), "{commands}: {}: {}", output.status, String::from_utf8_lossy(&output.stderr));
        self.exports.extend(commands.lines().filter(|line| line.starts_with("export ")).map(str::to_owned));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Stops the last server, starts this one, and waits for its ready message.
    pub(crate) fn serve(&mut self, command: &str) -> Result<()> {
        self.stop_server()?;
        let mut command = command.to_owned();
        // The target of `odradek queue push` must not be a program of the developer.
        command = command.replace("localhost:3000", "127.0.0.1:1");
        for (usual, free) in [":9080", ":9092", ":19092", ":8081", ":8082"].into_iter().zip(ports::free::<5>()?) {
            command = command.replace(usual, &format!(":{free}"));
        }
        let log = tempfile::tempdir_in(&self.home)?.keep().join("server.log");
        let server = Process::start(&command, self.command(&command), &log)?;
        let printed = self.server.insert(server).eventually(TIMEOUT, || {
            let printed = fs::read_to_string(&log)?;
            ensure!(printed.contains(" is ready: ") || printed.contains("\"bootstrapServers\""), "no ready message");
            Ok(printed)
        })?;
        if let Some(addresses) = printed.split_whitespace().find_map(|word| word.strip_prefix("BOOTSTRAP_SERVERS=")) {
            addresses.clone_into(&mut self.bootstrap);
        }
        Ok(())
    }

    pub(crate) fn stop_server(&mut self) -> Result<()> {
        self.server.take().map_or(Ok(()), |mut server| server.terminate(TIMEOUT).map(drop))
    }

    fn command(&self, commands: &str) -> Command {
        // `timeout` also passes SIGTERM on to all programs of a pipeline.
        let mut command = Command::new("timeout");
        command.args(["10m", "bash", "-euo", "pipefail", "-c", &format!("{}\n{commands}", self.exports.join("\n"))]);
        command
            .current_dir(&self.home)
            .envs(["HOME", "TMPDIR", "XDG_RUNTIME_DIR"].map(|name| (name, self.home.path())));
        command.env_remove("XDG_CONFIG_HOME");
        command.env("PROGRAM", BINARY).env("CHECKOUT", checkout()).env("ODRADEK_BOOTSTRAP_SERVER", &self.bootstrap);
        command
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // An error means that the server has exited or was killed.
        self.stop_server().ok();
    }
}
