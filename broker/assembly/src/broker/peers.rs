// SPDX-License-Identifier: Apache-2.0
//! Builds the client with which this broker calls the other brokers, from its own identity and certificates and the
//! addresses of the others.
use std::sync::Arc;

use odradek_model::BrokerId;
use odradek_peers::controller::ControllerHandle;
use odradek_peers::{PeerIdentity, Peers, PeersSettings};

use super::process::Process;
use crate::error::StartError;
use crate::storage::Storage;
use crate::{cluster_secret, listener_security};

/// Connections to the other brokers. Without a secret there are none. `node` learns which are lost.
pub(super) fn new(process: &Process, storage: &Storage, node: ControllerHandle) -> Result<Arc<Peers>, StartError> {
    let config = &process.config;
    let others = config.brokers.iter().filter(|broker| broker.id != config.broker_id);
    Ok(Peers::new(PeersSettings {
        identity: PeerIdentity {
            cluster_id: storage.folder.identity().cluster_id.clone(),
            broker: storage.holder(),
            directory_id: storage.folder.identity().directory_id,
            secret: cluster_secret::load(config, process.disk.as_ref())?,
        },
        tls: listener_security::load_tls_client(config, process.disk.as_ref())?,
        addresses: others.map(|broker| (BrokerId(broker.id), (broker.host.clone(), broker.port))).collect(),
        random: Arc::clone(&process.random),
        runtime: process.runtime.clone(),
        failure: Arc::clone(&process.failure),
        on_connection_lost: Arc::new(move |broker| node.connection_lost(broker)),
    }))
}
