// SPDX-License-Identifier: Apache-2.0
//! Long-running processes of the test environment. They run in a network namespace if asked to, and the kernel
//! kills them when the test process dies, even if that is killed. Must not depend on the purpose of the processes.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use odradek_harness::Process;

use crate::tools;

/// How a daemon is started.
#[derive(Debug, Clone)]
pub struct DaemonCommand {
    name: String,
    program: PathBuf,
    arguments: Vec<OsString>,
    network: Option<PathBuf>,
}

impl DaemonCommand {
    /// Errors and the log file have the daemon's `name`.
    pub fn new<A: Into<OsString>>(
        name: &str,
        program: impl Into<PathBuf>,
        arguments: impl IntoIterator<Item = A>,
    ) -> Self {
        let arguments = arguments.into_iter().map(Into::into).collect();
        Self { name: name.to_owned(), program: program.into(), arguments, network: None }
    }

    /// Runs the daemon in the network namespace at this path.
    #[must_use]
    pub fn in_network(mut self, namespace: &Path) -> Self {
        self.network = Some(namespace.to_owned());
        self
    }

    /// Starts the daemon. Its output is appended to `<logs>/<name>.log`.
    pub fn start(&self, logs: &Path) -> Result<Process> {
        let launcher = launcher(self.network.as_deref())?;
        let mut command = Command::new(&launcher[0]);
        command.args(&launcher[1..]).arg(&self.program).args(&self.arguments);
        Process::start(&self.name, command, &logs.join(format!("{}.log", self.name)))
    }
}

/// The beginning of a command line that runs the rest in a network namespace, and kills it when this process dies. Each
/// program in it replaces itself with the next, so the child's process id is that of the last.
pub(crate) fn launcher(network: Option<&Path>) -> Result<Vec<OsString>> {
    let mut launcher = Vec::new();
    if let Some(network) = network {
        let mut option = OsString::from("--net=");
        option.push(network);
        launcher.extend([tools::system("nsenter")?.into(), option, "--".into()]);
    }
    launcher.push(tools::system("setpriv")?.into());
    launcher.extend(["--pdeathsig", "KILL", "--"].map(Into::into));
    Ok(launcher)
}
