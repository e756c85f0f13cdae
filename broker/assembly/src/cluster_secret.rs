// SPDX-License-Identifier: Apache-2.0
//! Reads the secret that authenticates brokers to each other. The file is read again while the broker runs, so that
//! brokers can reconnect without a restart after the secret has been replaced.
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use odradek_disk::Disk;
use odradek_peers::ClusterSecret;
use odradek_security::sasl::PasswordChecker;
use tokio_util::sync::CancellationToken;

use crate::config::{Config, ConfigError};
use crate::followed_files::{self, follow};

/// Maximum size of the file. A larger file is probably not the secret.
const MAX_BYTES: usize = 4096;
/// Interval between reads. Kubernetes updates the files of a Secret about once a minute.
const INTERVAL: Duration = Duration::from_secs(10);

/// The configured secret, if there is one.
pub(crate) fn load(config: &Config, disk: &dyn Disk) -> Result<Option<ClusterSecret>, ConfigError> {
    match (&config.cluster_secret, &config.cluster_secret_file) {
        (Some(secret), _) => Ok(Some(secret.clone())),
        (None, Some(path)) => ClusterSecret::new(&read(disk, path)?).map(Some).map_err(|error| invalid(path, &error)),
        (None, None) => Ok(None),
    }
}

/// The secret for [`PasswordChecker`]: the same on all brokers, so that unknown users look like others.
pub(crate) fn for_unknown_users(secret: &ClusterSecret) -> Vec<u8> {
    secret.derive("unknown users")
}

/// Replaces the secret whenever the file changes, until `stopped`.
pub(crate) async fn keep_current(
    secret: ClusterSecret,
    passwords: Arc<PasswordChecker>,
    disk: Arc<dyn Disk>,
    path: PathBuf,
    stopped: CancellationToken,
) {
    let read = move |disk: &dyn Disk| read(disk, &path);
    let replace = |bytes: &Vec<u8>| {
        secret.replace(bytes).map_err(|error| error.to_string())?;
        passwords.replace_secret(&for_unknown_users(&secret));
        Ok(())
    };
    tokio::select! {
        () = follow("cluster secret", INTERVAL, &disk, read, replace) => {}
        () = stopped.cancelled() => {}
    }
}

fn read(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>, ConfigError> {
    let bytes = followed_files::read(path, MAX_BYTES, disk).map_err(|problem| invalid(path, &problem))?;
    // Editors add a line feed at the end, which is not part of the secret.
    Ok(bytes.trim_ascii_end().to_vec())
}

fn invalid(path: &Path, problem: &dyn std::fmt::Display) -> ConfigError {
    ConfigError::Value { key: format!("clusterSecretFile {}", path.display()), problem: problem.to_string() }
}
