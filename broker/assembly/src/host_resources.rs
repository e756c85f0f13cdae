// SPDX-License-Identifier: Apache-2.0
//! Resources that the process passes to its broker: the disk, bound sockets, and threads for clients.
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;

use odradek_disk::{Disk, Gate, RealDisk};
use tokio::runtime::Handle;

/// Connections that may wait to be accepted: Linux's default of `net.core.somaxconn`, which is also the upper limit. If the
/// queue is full, the kernel drops a new connection's first packet, and its client waits for a second. A flood of connections
/// fills the usual 128 within milliseconds.
const LISTEN_BACKLOG: i32 = 4096;

/// The default is for a broker with a process of its own.
#[derive(Debug)]
pub struct HostResources {
    /// The disk for all data.
    pub disk: Arc<dyn Disk>,
    /// Pauses and ends threads that do not call the disk in each step.
    pub gate: Arc<Gate>,
    /// Sockets that the caller has bound, to know their ports before the broker starts. The broker binds the other
    /// addresses of its configuration itself.
    pub sockets: BoundSockets,
    /// Threads that serve only clients. Then clients that saturate the processors do not delay heartbeats and
    /// replication, whose threads sleep often and so get a processor soon. `None`: the broker's threads serve them too.
    pub clients: Option<Handle>,
    /// The number of other brokers in this process, with which the broker shares open files and memory.
    pub other_brokers: u16,
}

impl Default for HostResources {
    fn default() -> Self {
        Self {
            disk: Arc::new(RealDisk),
            gate: Arc::default(),
            sockets: BoundSockets::default(),
            clients: None,
            other_brokers: 0,
        }
    }
}

/// Listening sockets by address.
#[derive(Debug, Default)]
pub struct BoundSockets(BTreeMap<SocketAddr, TcpListener>);

impl BoundSockets {
    /// Adds the socket that is bound to `address`.
    pub fn insert(&mut self, address: SocketAddr, socket: TcpListener) {
        self.0.insert(address, socket);
    }

    /// Removes and returns the socket of `address`, or else binds one.
    pub(crate) async fn take(&mut self, address: SocketAddr) -> io::Result<tokio::net::TcpListener> {
        let socket = match self.0.remove(&address) {
            Some(socket) => {
                socket.set_nonblocking(true)?;
                tokio::net::TcpListener::from_std(socket)?
            }
            None => bind(address).await?,
        };
        // For a socket that listens already, this only changes the backlog.
        rustix::net::listen(&socket, LISTEN_BACKLOG)?;
        Ok(socket)
    }
}

/// Binds a socket. `0.0.0.0` stands for all addresses, also those of IPv6 if the host has any: on some Kubernetes
/// clusters pods have no other.
async fn bind(address: SocketAddr) -> io::Result<tokio::net::TcpListener> {
    if address.ip() == Ipv4Addr::UNSPECIFIED
        && let Ok(socket) = tokio::net::TcpListener::bind((Ipv6Addr::UNSPECIFIED, address.port())).await
    {
        return Ok(socket);
    }
    tokio::net::TcpListener::bind(address).await
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::TcpStream;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn hundreds_of_connections_can_wait_to_be_accepted() {
        let socket = BoundSockets::default().take((Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
        let address = socket.local_addr().unwrap();
        for number in 0..500 {
            // The connection stays in the queue after the client has closed it.
            let connected = TcpStream::connect_timeout(&address, Duration::from_secs(5));
            assert!(connected.is_ok(), "connection {number}: {connected:?}");
        }
    }
}
