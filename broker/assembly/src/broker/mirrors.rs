// SPDX-License-Identifier: Apache-2.0
//! Gives a broker's mirrors their network, and the key for their credentials (docs/protocol/mirrors.md).
use std::sync::Arc;

use odradek_mirroring_tasks::{MirrorOptions, MirrorTimings};
use odradek_peers::Peers;
use odradek_security::source_credentials::CredentialKey;
use parking_lot::Mutex;

use super::process::Process;
use crate::secret_file;
use crate::source_network::TcpSourceNetwork;

/// The file in the data directory from which a broker without a cluster secret derives the key.
const KEY_FILE: &str = "mirror-credentials.key";

/// Reads no file, and opens no connection.
pub(super) fn options(process: &Process, peers: &Peers) -> MirrorOptions {
    let key: Arc<dyn Fn() -> Result<CredentialKey, String> + Send + Sync> =
        if let Some(secret) = peers.identity().secret.clone() {
            // The secret may be replaced while the broker runs, so the key is not kept.
            Arc::new(move || Ok(CredentialKey::derive(&secret.derive("mirror credentials"))))
        } else {
            let (disk, random) = (Arc::clone(&process.disk), Arc::clone(&process.random));
            let path = process.config.data_folder.join(KEY_FILE);
            // The lock also keeps two callers from creating different files.
            let loaded = Mutex::new(None::<CredentialKey>);
            Arc::new(move || {
                let mut loaded = loaded.lock();
                if let Some(key) = &*loaded {
                    return Ok(key.clone());
                }
                let secret = secret_file::load_or_create(disk.as_ref(), &path, random.as_ref()).map_err(|error| {
                    format!("cannot use the key for the credentials of mirrors: {error}; check the broker's volume")
                })?;
                Ok(loaded.insert(CredentialKey::derive(&secret)).clone())
            })
        };
    MirrorOptions { network: Arc::new(TcpSourceNetwork::default()), key, timings: MirrorTimings::default() }
}
