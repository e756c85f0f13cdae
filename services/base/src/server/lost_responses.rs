// SPDX-License-Identifier: Apache-2.0
//! Tells a service that a response may not have reached its caller.
//!
//! hyper reports a reset after the last write as a regular end of the connection, although the whole response may still
//! have been in the buffers of the two sockets. The errors are therefore taken from the stream itself.
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// In the extensions of a response. It is called if the connection fails before its next request, or ends before the
/// response is written. That is only a hint: some peers reset a connection after they have read everything, and a load
/// balancer hides the failures of its own connections.
#[derive(Clone)]
pub struct LossHandler(Arc<dyn Fn() + Send + Sync>);

impl LossHandler {
    /// `handle` is called at most once, and must not block.
    pub fn new(handle: impl Fn() + Send + Sync + 'static) -> Self {
        Self(Arc::new(handle))
    }
}

/// The handler of a connection's last response, until the next request arrives.
#[derive(Clone, Default)]
pub(super) struct LastResponse(Arc<Mutex<Option<LossHandler>>>);

impl LastResponse {
    pub(super) fn set(&self, handler: Option<LossHandler>) {
        *self.0.lock() = handler;
    }

    pub(super) fn watch<T>(&self, stream: T, has_tls: bool) -> WatchedStream<T> {
        WatchedStream { stream, last: self.clone(), has_tls, is_flushed: true }
    }

    fn report_loss(&self) {
        let handler = self.0.lock().take();
        if let Some(LossHandler(handle)) = handler {
            handle();
        }
    }
}

/// A stream that reports its failure to a [`LastResponse`].
pub(super) struct WatchedStream<T> {
    stream: T,
    last: LastResponse,
    has_tls: bool,
    /// Whether the socket has accepted all bytes. Stays false after a failed write.
    is_flushed: bool,
}

impl<T> Drop for WatchedStream<T> {
    fn drop(&mut self) {
        if !self.is_flushed {
            self.last.report_loss();
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for WatchedStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        // Many clients close a healthy connection without TLS's `close_notify`.
        if result.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::UnexpectedEof) {
            self.last.report_loss();
        }
        Poll::Ready(result)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for WatchedStream<T> {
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
        if !self.is_flushed {
            self.last.report_loss();
        } else if self.has_tls {
            // A client that reads the whole response, but not the `close_notify` after it, resets the connection too.
            self.last.set(None);
        }
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
