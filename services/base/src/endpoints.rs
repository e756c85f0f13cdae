// SPDX-License-Identifier: Apache-2.0
//! The sockets of a service. The program binds them, so it knows their ports before the service starts.
use std::io;
use std::net::TcpListener;

use thiserror::Error;
use tokio::sync::watch;

use crate::public_url::PublicUrl;
use crate::tls::ServerCertificate;

/// Why a service did not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The address is not loopback, there is no login, and anonymous callers are not allowed.
    #[error(
        "each caller that reaches {0} could use the cluster without a login; listen on 127.0.0.1, use a listener with \
         SASL, or accept that with --allow-anonymous"
    )]
    Anonymous(String),
    /// The system refused a socket or a thread.
    #[error("cannot start the HTTP server: {0}")]
    Io(#[from] io::Error),
}

/// Where a service listens.
#[derive(Debug)]
pub struct Endpoints {
    /// For callers: one socket, or one for each address of a name.
    pub sockets: Vec<TcpListener>,
    /// The certificate of `sockets`. A new value applies to new connections. `None` for plain HTTP.
    pub tls: Option<watch::Receiver<ServerCertificate>>,
    /// For `/metrics` and the probes, without TLS and without a login. Callers cannot use up its connections.
    pub metrics: Option<TcpListener>,
}

impl Endpoints {
    /// Without TLS and metrics.
    pub fn plain(sockets: Vec<TcpListener>) -> Self {
        Self { sockets, tls: None, metrics: None }
    }

    /// `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    /// For a service without a login. Refuses what other machines can reach: directly, or through a proxy.
    ///
    /// # Errors
    /// Returns [`StartError::Anonymous`] if a socket or a public URL is not on loopback. Also fails if a socket's
    /// address cannot be read.
    pub fn require_loopback(&self, public_urls: &[PublicUrl]) -> Result<(), StartError> {
        for socket in &self.sockets {
            let address = socket.local_addr()?;
            if !address.ip().is_loopback() {
                return Err(StartError::Anonymous(address.to_string()));
            }
        }
        let public = public_urls.iter().find(|url| !url.is_loopback());
        public.map_or(Ok(()), |url| Err(StartError::Anonymous(url.to_string())))
    }
}
