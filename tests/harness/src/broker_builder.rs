// SPDX-License-Identifier: Apache-2.0
//! The configuration file and the command line of an `odradek-broker` process.

use crate::binary;
use crate::process::{Process, launched_by};
use anyhow::Result;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

/// Starts `odradek-broker` with any configuration, and again with the same data. [`crate::BrokerProcesses`] configures
/// whole clusters.
#[derive(Clone, Debug)]
pub struct BrokerBuilder {
    data_folder: PathBuf,
    program: Option<PathBuf>,
    launcher: Vec<OsString>,
}

impl BrokerBuilder {
    /// The configuration and the log are beside the data folder, with its name and the extensions `yaml` and `log`.
    pub fn new(data_folder: PathBuf) -> Self {
        Self { data_folder, program: None, launcher: Vec::new() }
    }

    /// Runs this binary instead of the one that [`crate::program`] finds.
    #[must_use]
    pub fn program(mut self, path: impl Into<PathBuf>) -> Self {
        self.program = Some(path.into());
        self
    }

    /// Runs the binary through another program; see [`launched_by`].
    #[must_use]
    pub fn launcher(mut self, launcher: Vec<OsString>) -> Self {
        self.launcher = launcher;
        self
    }

    /// The file that [`Self::configure`] writes.
    pub fn config_file(&self) -> PathBuf {
        self.data_folder.with_extension("yaml")
    }

    /// Writes `config` with the key `dataFolder` added.
    pub fn configure(&self, mut config: Value) -> Result<()> {
        config["dataFolder"] = json!(self.data_folder);
        // JSON is YAML.
        Ok(std::fs::write(self.config_file(), serde_json::to_vec_pretty(&config)?)?)
    }

    /// The command line of `run` or `recover`. The log levels are those of the configuration.
    pub fn command(&self, subcommand: &str) -> Result<Command> {
        let program = self.program.clone().map_or_else(binary::odradek_broker, Ok)?;
        let mut command = launched_by(&self.launcher, Command::new(program));
        command.args([subcommand, "--config"]).arg(self.config_file()).env_remove("RUST_LOG");
        Ok(command)
    }

    /// Does not wait until the broker is ready.
    pub fn start(&self) -> Result<Process> {
        Process::start("odradek-broker", self.command("run")?, &self.data_folder.with_extension("log"))
    }
}
