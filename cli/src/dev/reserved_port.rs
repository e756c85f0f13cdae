// SPDX-License-Identifier: Apache-2.0
//! Reserves the port of a broker, so that no other program takes it while the broker is stopped.
use std::io;
use std::net::{SocketAddr, TcpListener};

use tokio::net::TcpSocket;

/// An address that stays bound from one listener to the next. While there is no listener, connections are refused.
///
/// Linux lets a socket listen on an address only if all other sockets that are bound to it have `SO_REUSEADDR` and do not
/// listen (see `socket(7)`). Other systems do not let two such sockets share an address, so nothing is reserved there.
#[derive(Debug)]
pub(super) struct ReservedPort {
    pub(super) address: SocketAddr,
    /// A socket that is bound to the address, but never listens.
    placeholder: Option<TcpSocket>,
}

impl ReservedPort {
    /// Reserves an address and listens on it. Its port must not be 0.
    pub(super) async fn bind(address: SocketAddr) -> io::Result<(Self, TcpListener)> {
        let mut port = Self { address, placeholder: None };
        if cfg!(target_os = "linux") {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            // The connections of an earlier run may still be in TIME_WAIT.
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            port.placeholder = Some(socket);
        }
        let listener = port.listen().await?;
        Ok((port, listener))
    }

    /// Opens a new listener. Fails if the previous one is still open.
    ///
    /// The reservation is suspended during this call, so a program that tries to take the port in a loop may succeed.
    pub(super) async fn listen(&self) -> io::Result<TcpListener> {
        let share = |is_shared| self.placeholder.as_ref().map_or(Ok(()), |socket| socket.set_reuseaddr(is_shared));
        share(true)?;
        let listener = tokio::net::TcpListener::bind(self.address).await;
        share(false)?;
        listener?.into_std()
    }
}
