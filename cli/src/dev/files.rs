// SPDX-License-Identifier: Apache-2.0
//! `odradek dev --file`: runs brokers as described by the `Cluster`, `Topic`, `Group`, `User` and `Mirror` resources in
//! YAML files. It uses the operator's code, but no Kubernetes.
//!
//! This module reads the files, and `reconciler` applies them.
mod cluster;
pub(super) mod resources;
pub(super) mod secrets;

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;

pub(super) use cluster::LocalCluster;

use super::security::beside;
use resources::Resources;
use secrets::SecretFolder;

/// The files of users are beside the data directory, if the user chooses no other folder. Its name is followed by this.
const USERS_SUFFIX: &str = "-users";

#[derive(Debug, Args)]
pub(super) struct FileOptions {
    /// Directory or YAML file with Cluster, Topic, Group, User and Mirror resources; may be repeated. Brokers, topics and
    /// users follow changes to the files. A Cluster sets the ports, unless --listen has port 0.
    #[arg(
        short = 'f',
        long = "file",
        value_name = "PATH",
        conflicts_with_all = [
            "advertise", "extra_listener", "security_protocol", "client_certificate", "sasl_mechanism", "user"
        ]
    )]
    files: Vec<PathBuf>,
    /// Directory for each user's client configuration, the equivalent of the user's Secret on Kubernetes; by default
    /// next to the data directory.
    #[arg(long, value_name = "DIR", requires = "files")]
    users_dir: Option<PathBuf>,
}

/// The resources of the files, and what the command line says about them.
pub(super) struct Files {
    pub(super) paths: Vec<PathBuf>,
    /// The content from which the resources were read.
    pub(super) texts: Vec<(PathBuf, String)>,
    pub(super) resources: Resources,
    pub(super) cluster: LocalCluster,
    /// The Secrets of Users.
    pub(super) users: SecretFolder,
    pub(super) overrides: Overrides,
}

/// Options of the command line that take precedence over the Cluster.
#[derive(Debug, Default)]
pub(super) struct Overrides {
    /// Number of brokers.
    pub(super) brokers: Option<u16>,
    /// Broker settings.
    pub(super) settings: Vec<(String, String)>,
    /// Port of the listener, if the files have no Cluster.
    pub(super) port: u16,
    /// Whether `--rebalance` is given, without which `spec.rebalance` has no effect.
    pub(super) rebalances: bool,
}

impl FileOptions {
    /// Whether there are files.
    pub(super) fn is_used(&self) -> bool {
        !self.files.is_empty()
    }

    /// Reads the files. `data` is the data directory.
    pub(super) fn read(&self, data: &Path, overrides: Overrides) -> Result<Files> {
        let texts = resources::read_files(&self.files)?;
        let resources = Resources::parse(&texts)?;
        let mut notes = Vec::new();
        let cluster = LocalCluster::new(&resources, &overrides, &mut notes)?;
        notes.extend(resources.notes());
        for note in &notes {
            print(note);
        }
        let users = match &self.users_dir {
            Some(folder) => std::path::absolute(folder)?,
            None => beside(data, USERS_SUFFIX)?,
        };
        Ok(Files { paths: self.files.clone(), texts, resources, cluster, users: SecretFolder(users), overrides })
    }
}

/// Prints a line for the user. The standard output has only the ready message.
pub(super) fn print(line: &str) {
    let _ = writeln!(std::io::stderr(), "odradek dev: {}", line.replace('\n', " "));
}
