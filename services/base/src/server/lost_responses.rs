// SPDX-License-Identifier: Apache-2.0
//! Tells a service that a response may not have reached its caller.
//!
//! hyper reports a reset after the last write as a regular end of the connection, although the whole response may still
//! have been in the buffers of the two sockets. The errors are therefore taken from the stream itself.
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::http::{HeaderValue, header::CONNECTION};
use axum::response::Response;
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;

/// How long a reset may follow the peer's regular close: a round trip between continents.
const RESET_TIMEOUT: Duration = Duration::from_millis(250);

/// A socket with or without TLS. As an object it lets the code of HTTP be compiled once.
pub(super) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {
    fn socket(&self) -> &TcpStream;
}

impl Transport for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }
}

impl Transport for TlsStream<TcpStream> {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0
    }
}

/// What the server knows about a response whose connection has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The response was written completely. Some peers reset a connection after they have read everything.
    Possible,
    /// The end of the response was never written.
    Certain,
}

/// In the extensions of a response. It is called if the connection fails before its next request, or ends before the
/// response is written. A load balancer may hide the failures of its own connections.
#[derive(Clone)]
pub struct LossHandler {
    handle: Arc<dyn Fn(Loss) + Send + Sync>,
    is_probe: bool,
}

impl LossHandler {
    /// `handle` is called at most once, and must not block.
    pub fn new(handle: impl Fn(Loss) + Send + Sync + 'static) -> Self {
        Self { handle: Arc::new(handle), is_probe: false }
    }

    /// Uses `response` to find out how the peer ends a healthy connection. The response asks the peer to close, and the
    /// server lets it close first, because HAProxy resets only a connection that is still open.
    pub fn probe(self, response: &mut Response) {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        response.extensions_mut().insert(Self { is_probe: true, ..self });
    }
}

/// The handler of a connection's last response, until the next request arrives.
#[derive(Clone, Default)]
pub(super) struct LastResponse(Arc<Mutex<Option<LossHandler>>>);

impl LastResponse {
    pub(super) fn set(&self, handler: Option<LossHandler>) {
        *self.0.lock() = handler;
    }

    pub(super) fn watch(&self, stream: Box<dyn Transport>, has_tls: bool) -> WatchedStream {
        WatchedStream { stream, last: self.clone(), has_tls, is_flushed: true, has_peer_closed: false }
    }
}

/// A stream that reports its failure to a [`LastResponse`].
pub(super) struct WatchedStream {
    stream: Box<dyn Transport>,
    last: LastResponse,
    has_tls: bool,
    /// Whether the socket has accepted all bytes. Stays false after a failed write.
    is_flushed: bool,
    has_peer_closed: bool,
}

impl WatchedStream {
    /// Follows the last response. See [`LossHandler::probe`].
    pub(super) async fn finish_probe(&mut self) {
        if self.is_probing() && timeout(RESET_TIMEOUT, self.read(&mut [0])).await.is_err() {
            // This peer reads until the connection ends.
            self.last.set(None);
            let _ = self.shutdown().now_or_never();
        }
    }

    fn is_probing(&self) -> bool {
        self.is_flushed && self.last.0.lock().as_ref().is_some_and(|handler| handler.is_probe)
    }

    /// Ends the connection. Java's sockets and most TLS clients first close in the regular way, and only then reset the
    /// connection because of unread bytes. A response that was still on its way also causes such a late reset.
    pub(super) async fn close(mut self) {
        if self.awaits_reset() {
            let socket = self.stream.socket();
            let _ = timeout(RESET_TIMEOUT, socket.ready(Interest::ERROR)).await;
            if matches!(socket.take_error(), Ok(Some(_))) {
                self.report_loss();
            }
            let _ = self.stream.shutdown().now_or_never();
        }
    }

    fn awaits_reset(&self) -> bool {
        self.has_peer_closed && self.is_flushed && self.last.0.lock().is_some()
    }

    fn report_loss(&self) {
        let handler = self.last.0.lock().take();
        if let Some(LossHandler { handle, .. }) = handler {
            handle(if self.is_flushed { Loss::Possible } else { Loss::Certain });
        }
    }
}

impl Drop for WatchedStream {
    fn drop(&mut self) {
        if !self.is_flushed {
            self.report_loss();
        }
    }
}

impl AsyncRead for WatchedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let space = buffer.remaining();
        let result = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        match &result {
            Ok(()) => self.has_peer_closed |= space > 0 && buffer.remaining() == space,
            // Many clients close a healthy connection without TLS's `close_notify`.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => self.has_peer_closed = true,
            Err(_) => self.report_loss(),
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.is_flushed = false;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.is_flushed = false;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.is_flushed = true;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.awaits_reset() || self.is_probing() {
            // A connection that both sides have closed can no longer be reset, so it is shut down later.
            return Poll::Ready(Ok(()));
        }
        if !self.is_flushed {
            self.report_loss();
        } else if self.has_tls {
            // A client that reads the whole response, but not the `close_notify` after it, resets the connection too.
            self.last.set(None);
        }
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
