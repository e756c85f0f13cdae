// SPDX-License-Identifier: Apache-2.0
//! Binds the sockets of a broker, and determines the addresses that it advertises. Accepts no connections.
use std::net::SocketAddr;

use odradek_metadata::Endpoint;
use tokio::net::TcpListener;

use crate::config::{Config, ListenerConfig};
use crate::error::StartError;
use crate::host_resources::BoundSockets;

/// Connections that may wait to be accepted: the default of Linux's limit, `net.core.somaxconn`. Beyond it a client waits a
/// second for TCP's retry. The default of 128 is too little when all clients of a failed broker connect at once.
const LISTEN_BACKLOG: i32 = 4_096;

/// The bound sockets.
pub(super) struct Sockets {
    pub(super) listeners: Vec<ListenerSocket>,
    /// For probes and metrics.
    pub(super) http: Option<TcpListener>,
    pub(super) addresses: Addresses,
}

/// A socket of a listener. A listener with several addresses has one for each.
pub(super) struct ListenerSocket {
    pub(super) name: String,
    pub(super) address: SocketAddr,
    pub(super) socket: TcpListener,
}

/// The addresses of a broker.
#[derive(Debug)]
pub(super) struct Addresses {
    /// The bound addresses, by listener name.
    pub(super) listeners: Vec<(String, SocketAddr)>,
    /// One endpoint for each listener.
    pub(super) advertised: Vec<Endpoint>,
    /// For probes and metrics.
    pub(super) http: Option<SocketAddr>,
}

impl Sockets {
    /// Binds all configured addresses that `bound` does not have.
    pub(super) async fn bind(config: &Config, mut bound: BoundSockets) -> Result<Self, StartError> {
        let mut listeners = Vec::new();
        for listener in &config.listeners {
            for address in &listener.bind {
                let (address, socket) = listen(&mut bound, &listener.name, *address).await?;
                listeners.push(ListenerSocket { name: listener.name.clone(), address, socket });
            }
        }
        let (http_address, http) = match config.http {
            Some(address) => Some(listen(&mut bound, "http", address).await?).unzip(),
            None => (None, None),
        };
        let addresses: Vec<_> = listeners.iter().map(|bound| (bound.name.clone(), bound.address)).collect();
        let advertised = advertised(&config.listeners, &addresses);
        let addresses = Addresses { listeners: addresses, advertised, http: http_address };
        Ok(Self { listeners, http, addresses })
    }
}

/// Binds an address, or takes its socket from `sockets`. Returns the bound address.
async fn listen(
    sockets: &mut BoundSockets,
    name: &str,
    address: SocketAddr,
) -> Result<(SocketAddr, TcpListener), StartError> {
    let bound = sockets.take(address).await.and_then(|socket| {
        rustix::net::listen(&socket, LISTEN_BACKLOG)?;
        Ok((socket.local_addr()?, socket))
    });
    bound.map_err(|error| StartError::Listen { name: name.to_owned(), address, error })
}

/// The endpoint of each listener. `addresses` are the bound ones, by listener name.
fn advertised(listeners: &[ListenerConfig], addresses: &[(String, SocketAddr)]) -> Vec<Endpoint> {
    let endpoints = listeners.iter().filter_map(|listener| {
        let (_, own) = addresses.iter().find(|(name, _)| *name == listener.name)?;
        let (host, port) = listener.advertised.clone().unwrap_or_else(|| (own.ip().to_string(), own.port()));
        // For port 0 the system has chosen the port.
        let port = if port == 0 { own.port() } else { port };
        Some(Endpoint { listener: listener.name.clone(), host, port, security_protocol: listener.security_protocol() })
    });
    endpoints.collect()
}
