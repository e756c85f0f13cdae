// SPDX-License-Identifier: Apache-2.0
//! Remembers, for the lifetime of a connection, which broker has authenticated itself on it. This module only stores
//! the state and must not verify proofs.
use std::sync::OnceLock;

use odradek_model::{BrokerId, BrokerIncarnation, DirectoryId};
use odradek_wire::client::tls::ChannelBinding;
use parking_lot::Mutex;
use uuid::Uuid;

/// A broker of this cluster that has proved to know the cluster secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthenticatedPeer {
    /// The broker and its process.
    pub broker: BrokerIncarnation,
    /// The id of its data folder.
    pub directory_id: DirectoryId,
}

/// The authentication state of a connection. Each challenge is valid for one attempt.
#[derive(Debug, Default)]
pub struct PeerAuth {
    challenge: Mutex<Option<Uuid>>,
    peer: OnceLock<AuthenticatedPeer>,
    channel: OnceLock<ChannelBinding>,
}

impl PeerAuth {
    /// Stores the challenge that was sent to the peer, in place of an earlier one.
    pub fn set_challenge(&self, challenge: Uuid) {
        *self.challenge.lock() = Some(challenge);
    }

    /// Removes and returns the challenge.
    pub fn take_challenge(&self) -> Option<Uuid> {
        self.challenge.lock().take()
    }

    /// Stores the peer after its proof was verified; false if the connection was authenticated before.
    pub fn set_peer(&self, peer: AuthenticatedPeer) -> bool {
        self.peer.set(peer).is_ok()
    }

    /// Proofs are for a connection with TLS.
    pub(super) fn set_channel(&self, channel: ChannelBinding) {
        let _ = self.channel.set(channel);
    }

    /// The connection that a proof must be for; empty without TLS.
    pub fn channel(&self) -> &[u8] {
        self.channel.get().map_or(&[], |channel| channel)
    }

    /// The broker at the other end, if it has authenticated itself.
    pub fn peer(&self) -> Option<&AuthenticatedPeer> {
        self.peer.get()
    }

    /// The follower that sent a request with this replica id; `None` for a consumer. Some consumers send the id of a
    /// broker, so the id counts only if the connection is authenticated as that broker.
    pub fn follower(&self, replica_id: i32) -> Option<BrokerId> {
        self.peer().map(|peer| peer.broker.broker_id).filter(|broker| broker.0 == replica_id)
    }
}
