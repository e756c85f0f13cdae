// SPDX-License-Identifier: Apache-2.0
//! How people and pods log in with their tokens.

use crate::connection::{Connection, connect};
use anyhow::{Result, ensure};
use rustls::ClientConfig;
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Where the clients with tokens connect, and their tokens.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TokenEndpoints {
    /// Without TLS, so that attackers need little processor time.
    pub(crate) people: SocketAddr,
    pub(crate) pods: SocketAddr,
    pub(crate) victim_person: String,
    pub(crate) victim_pod: String,
    /// Each attack chooses its own tokens.
    pub(crate) attackers: Vec<String>,
}

impl TokenEndpoints {
    pub(crate) fn log_in_person(&self, token: &str, limit: Duration) -> Result<Connection> {
        Connection::plain(connect(Ipv4Addr::LOCALHOST, self.people, limit)?).with_bearer_token(token)
    }

    pub(crate) fn log_in_pod(&self, token: &str, tls: &Arc<ClientConfig>, limit: Duration) -> Result<Connection> {
        self.connect_pod(tls, limit)?.with_bearer_token(token)
    }

    /// Completes only the TLS handshake.
    pub(crate) fn connect_pod(&self, tls: &Arc<ClientConfig>, limit: Duration) -> Result<Connection> {
        Connection::encrypted(connect(Ipv4Addr::LOCALHOST, self.pods, limit)?, tls)
    }

    /// Posts the token to `/token`, as librdkafka does before each login.
    pub(crate) fn post_token(&self, token: &str, tls: &Arc<ClientConfig>, limit: Duration) -> Result<()> {
        let mut connection = self.connect_pod(tls, limit)?;
        connection.write_bytes(token_post(token).as_bytes())?;
        let response = connection.read_until_closed();
        ensure!(response.starts_with("HTTP/1.1 200") && response.contains(token), "POST /token: {response:?}");
        Ok(())
    }
}

/// The HTTP request of the grant `jwt-bearer`.
pub(crate) fn token_post(token: &str) -> String {
    let form = format!("grant_type=urn:ietf:params:oauth:grant-type:jwt-bearer&assertion={token}");
    format!("POST /token HTTP/1.1\r\nHost: broker\r\nContent-Length: {}\r\n\r\n{form}", form.len())
}
