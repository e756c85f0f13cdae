// SPDX-License-Identifier: Apache-2.0
//! The HTTP client with which a replica forwards requests to the others. The service decides which addresses it trusts.
use std::time::Duration;

use odradek_client::Tls;
use odradek_http::HttpClient;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::sync::watch;

/// How a replica verifies the certificates of the others.
#[derive(Clone, Debug)]
pub struct PeerTls {
    /// The trusted authorities.
    pub trust: watch::Receiver<Tls>,
    /// The name in the certificates, if it is not the host of the replica.
    pub name: Option<String>,
}

/// Follows changes of the trusted authorities.
#[derive(Debug)]
pub struct PeerClient {
    timeout: Duration,
    current: Mutex<(Option<PeerTls>, HttpClient)>,
}

impl PeerClient {
    /// `timeout` is for one request with its response.
    pub fn new(mut tls: Option<PeerTls>, timeout: Duration) -> Self {
        let client = new_client(tls.as_mut(), timeout);
        Self { timeout, current: Mutex::new((tls, client)) }
    }

    /// A client that reuses idle connections.
    pub fn pooled(&self) -> HttpClient {
        let (tls, client) = &mut *self.current.lock();
        if tls.as_ref().is_some_and(|tls| tls.trust.has_changed().unwrap_or(false)) {
            *client = new_client(tls.as_mut(), self.timeout);
        }
        client.clone()
    }

    /// A client that opens a new connection.
    pub fn unconnected(&self) -> HttpClient {
        let mut tls = self.current.lock().0.clone();
        new_client(tls.as_mut(), self.timeout)
    }
}

fn new_client(tls: Option<&mut PeerTls>, timeout: Duration) -> HttpClient {
    let config = tls.and_then(|tls| {
        let trust = tls.trust.borrow_and_update().clone();
        let Some(name) = &tls.name else { return Some(trust.client_config()) };
        // No certificate is valid for a malformed name, so the client then trusts no server.
        let name = ServerName::try_from(name.trim_matches(['[', ']']).to_owned()).ok()?;
        Some(trust.with_server_name(name).client_config())
    });
    HttpClient::direct(config, timeout)
}
