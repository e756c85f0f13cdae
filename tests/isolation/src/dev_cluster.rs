// SPDX-License-Identifier: Apache-2.0
//! `odradek dev` in place of `odradek-broker`: the same attacks on the program of developers.

use crate::accounts::Endpoints;
use crate::cluster::{Cluster, MEMORY_LIMIT, START_TIMEOUT, ending_with_this_process};
use crate::connection::TlsFiles;
use anyhow::{Context, Result, ensure};
use odradek_client_tests::{Process, ports, program};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Instant;

const RESOURCES: &str = include_str!("dev_cluster.yaml");
/// The user with a certificate.
const CERTIFIED: &str = "certified";

/// What `odradek dev --output json` prints when the broker serves.
#[derive(Debug, Deserialize)]
struct Ready {
    listeners: BTreeMap<String, SocketAddr>,
    /// The folders with the users' files.
    users: BTreeMap<String, PathBuf>,
}

impl Cluster {
    /// Starts `odradek dev` with [`RESOURCES`].
    ///
    /// # Errors
    /// The binary cannot be built, or is not ready in time; with the end of its log.
    pub(crate) fn start_dev() -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("odradek-isolation-").tempdir()?;
        let file = folder.path().join("cluster.yaml");
        std::fs::write(&file, RESOURCES)?;
        let [http] = ports::free()?.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let mut command = ending_with_this_process(&program("odradek", "ODRADEK_BIN")?)?;
        command.args(["dev", "--no-console", "--listen", "127.0.0.1:0"]);
        command.args(["--output", "json", "--http", &http.to_string(), "--file"]);
        command.arg(file).arg("--data-dir").arg(folder.path().join("data"));
        command.arg("--control").arg(folder.path().join("control"));
        let mut process = Process::start("odradek dev", command, &folder.path().join("dev.log"))?;
        let deadline = Instant::now() + START_TIMEOUT;
        let ready: Ready = loop {
            // The log has the line among others.
            let log = std::fs::read_to_string(process.log())?;
            if let Some(line) = log.split_inclusive('\n').find(|line| line.starts_with('{') && line.ends_with('\n')) {
                break serde_json::from_str(line).with_context(|| line.to_owned())?;
            }
            process.check_running()?;
            ensure!(Instant::now() < deadline, "not ready within {START_TIMEOUT:?}: {}", process.log_tail());
            std::thread::sleep(std::time::Duration::from_millis(20));
        };
        let listener = |name: &str| ready.listeners.get(name).copied().with_context(|| format!("{ready:?}"));
        let user = ready.users.get(CERTIFIED).with_context(|| format!("{ready:?}"))?;
        let files =
            TlsFiles { authority: user.join("ca.crt"), identity: Some((user.join("user.crt"), user.join("user.key"))) };
        let endpoints = Endpoints {
            scram: listener("scram")?,
            plain: listener("plain")?,
            certificates: listener("certs")?,
            http,
            files,
        };
        Ok(Self { process, endpoints, memory_limit: MEMORY_LIMIT, folder })
    }
}
