// SPDX-License-Identifier: Apache-2.0
//! `odradek-operator` as a process outside of the Kubernetes cluster that it manages.

use crate::ports;
use crate::process::Process;
use crate::test_folder::TestFolder;
use anyhow::Result;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

/// A started operator. Dropping it kills the process.
#[derive(Debug)]
pub struct OperatorProcess {
    /// Its log has all output.
    pub process: Process,
    /// The address of probes and metrics.
    pub http: SocketAddr,
    _folder: TestFolder,
}

impl OperatorProcess {
    /// Starts `program`, and does not wait until it is ready. `identity` is its name in the leader election.
    pub fn start(program: impl AsRef<Path>, kubeconfig: &Path, identity: &str) -> Result<Self> {
        let folder = TestFolder::create()?;
        let [port] = ports::free()?;
        let http = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let mut command = Command::new(program.as_ref());
        command.args(["run", "--identity", identity, "--http", &http.to_string()]).env("KUBECONFIG", kubeconfig);
        // The tests may run in a pod of another cluster.
        command.env_remove("POD_NAME").env_remove("POD_NAMESPACE").env_remove("KUBERNETES_SERVICE_HOST");
        let process = Process::start("odradek-operator", command, &folder.path().join(format!("{identity}.log")))?;
        Ok(Self { process, http, _folder: folder })
    }
}
