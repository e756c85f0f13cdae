// SPDX-License-Identifier: Apache-2.0
//! The byte stream of a connection: either a plain socket or TLS over a socket.
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use rustix::net::sockopt;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, Interest, ReadBuf, Ready};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Bytes that one system call reads from a socket with TLS: two records of the maximum size.
const READ_AHEAD: usize = 32 * 1024;

/// Length of the longest message that ends TLS. Requests with an effect are longer.
const TLS_END: usize = 31;

/// With keepalive, a connection fails after three of these intervals without a packet from the client's machine. That is
/// 45 s, the default session timeout of groups.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Enough for a few retransmissions of the last responses.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// TLS over a socket.
pub(super) type TlsStream = tokio_rustls::server::TlsStream<ReadAhead>;

#[derive(Debug)]
pub(super) enum Transport {
    Plain(TcpStream),
    Tls(Box<TlsStream>),
}

impl Transport {
    /// Waits until a read returns something. Needs no buffer, unlike a read.
    pub(super) async fn readable(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(socket) => poll_fn(|context| socket.poll_read_ready(context)).await,
            Self::Tls(stream) => ignore_missing_end(stream.fill_buf().await.map(<[u8]>::len)).map(drop),
        }
    }

    /// Appends what is received to `buffer`, as far as it has space. Returns 0 at the end. Cancel safe.
    pub(super) async fn read(&mut self, buffer: &mut impl BufMut) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.read_buf(buffer).await,
            Self::Tls(stream) => ignore_missing_end(stream.read_buf(buffer).await),
        }
    }

    /// Makes the connection fail if the client's machine disappears without closing it.
    pub(super) fn enable_keepalive(&self) -> io::Result<()> {
        let socket = self.socket();
        sockopt::set_tcp_keepidle(socket, KEEPALIVE_INTERVAL)?;
        sockopt::set_tcp_keepintvl(socket, KEEPALIVE_INTERVAL)?;
        sockopt::set_tcp_keepcnt(socket, 2)?;
        // The kernel sends no probes while a response is unacknowledged.
        #[cfg(target_os = "linux")]
        sockopt::set_tcp_user_timeout(socket, 3 * KEEPALIVE_INTERVAL.as_millis() as u32)?;
        Ok(sockopt::set_socket_keepalive(socket, true)?)
    }

    /// Bytes that the kernel has received and the broker has not read; 0 if unknown.
    pub(super) fn unread_bytes(&self) -> usize {
        rustix::io::ioctl_fionread(self.socket()).map_or(0, |bytes| bytes as usize)
    }

    pub(super) fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => &stream.get_ref().0.socket,
        }
    }

    /// Whether TLS has taken bytes from the socket that no read has returned yet.
    pub(super) fn has_buffered(&self) -> bool {
        let Self::Tls(stream) = self else { return false };
        let (socket, session) = stream.get_ref();
        !socket.received.is_empty() || !session.wants_read()
    }

    /// Whether the client has closed the connection and sent no request before that is still unread. Does not wait.
    pub(super) async fn is_closed_by_client(&self) -> bool {
        if self.has_buffered() {
            return false;
        }
        let is_closed = async {
            let mut unread = [0; TLS_END + 1];
            let socket = self.socket();
            io::Result::Ok(
                socket.ready(Interest::READABLE).await?.is_read_closed() && socket.peek(&mut unread).await? <= TLS_END,
            )
        };
        // Pending if nothing was received.
        timeout(Duration::ZERO, is_closed).await.is_ok_and(|is_closed| is_closed.unwrap_or(true))
    }

    /// Whether the client has closed the connection, even if some of its requests are still unread. Does not wait.
    pub(super) async fn has_client_left(&self) -> bool {
        let ready = timeout(Duration::ZERO, self.socket().ready(Interest::READABLE)).await;
        ready.is_ok_and(|ready| ready.map_or(true, Ready::is_read_closed))
    }

    /// Ends the stream, as far as that is possible without waiting.
    pub(super) async fn close(&mut self) {
        poll_fn(|context| {
            let _ = match self {
                Self::Plain(socket) => Pin::new(socket).poll_shutdown(context),
                Self::Tls(stream) => Pin::new(stream).poll_shutdown(context),
            };
            Poll::Ready(())
        })
        .await;
    }

    /// If requests are unread, discards them until the client closes the connection too, for at most [`LINGER_TIMEOUT`]. Dropping the
    /// socket would reset the connection, and the kernel would then discard the responses that it has not delivered yet.
    pub(super) async fn linger(&self) {
        if self.unread_bytes() == 0 {
            return;
        }
        let socket = self.socket();
        let discard = async {
            while socket.readable().await.is_ok() {
                let read = socket.try_read(&mut [0; READ_AHEAD / 2]);
                if read.map_or_else(|error| error.kind() != io::ErrorKind::WouldBlock, |count| count == 0) {
                    return;
                }
                // A client that keeps sending must not keep the thread.
                tokio::task::coop::consume_budget().await;
            }
        };
        _ = timeout(LINGER_TIMEOUT, discard).await;
    }
}

/// Many clients close the socket without the message that ends TLS. A truncated request is detected by its size.
fn ignore_missing_end(read: io::Result<usize>) -> io::Result<usize> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
        read => read,
    }
}

/// A socket that is read in large pieces, since rustls asks for 4 KiB at a time. Has no buffer while nothing is
/// received.
#[derive(Debug)]
pub(super) struct ReadAhead {
    socket: TcpStream,
    received: BytesMut,
}

impl ReadAhead {
    pub(super) fn new(socket: TcpStream) -> Self {
        Self { socket, received: BytesMut::new() }
    }
}

impl AsyncRead for ReadAhead {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.received.is_empty() {
            let mut received = BytesMut::with_capacity(READ_AHEAD);
            ready!(pin!(this.socket.read_buf(&mut received)).poll(context))?;
            this.received = received;
        }
        let count = buffer.remaining().min(this.received.len());
        buffer.put_slice(&this.received[..count]);
        this.received.advance(count);
        if this.received.is_empty() {
            this.received = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReadAhead {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().socket).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_shutdown(context)
    }
}
