// SPDX-License-Identifier: Apache-2.0
//! `odradek dev` in place of `odradek-broker`: the same attacks on the program of developers.

use crate::accounts::Endpoints;
use crate::cluster::{Cluster, MEMORY_LIMIT, ending_with_this_process, silent_collector};
use crate::connection::TlsFiles;
use anyhow::{Context, Result};
use odradek_harness::{DevBuilder, DevCluster, TestFolder, ports};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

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
        let folder = TestFolder::create()?;
        let file = folder.path().join("cluster.yaml");
        std::fs::write(&file, RESOURCES)?;
        let [http] = ports::free()?.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let dev = DevBuilder::default().launcher(ending_with_this_process()?);
        let dev = dev.args(["--no-console", "--http", &http.to_string(), "--file"]).args([file]);
        let dev = dev.args([format!("--set=client.metrics.otlp.endpoint={}", silent_collector())]);
        let DevCluster { process, ready, folder } = dev.start_in(folder)?;
        let ready: Ready = serde_json::from_value(ready)?;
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
            tokens: None,
        };
        Ok(Self { process, endpoints, memory_limit: MEMORY_LIMIT, folder, builder: None, administrator: None })
    }
}
