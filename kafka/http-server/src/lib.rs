// SPDX-License-Identifier: Apache-2.0
//! Accepts connections and serves HTTP/1.1 on them, for the HTTP ports of the broker, the operator and the services.
//!
//! A server calls [`accept`] for its next connection, and runs [`serve_connection`] in a task. Between these two calls
//! it must limit the number of its connections. That is left to the server, because each one chooses differently which
//! connection to close: the broker spares those that wait for a response, and a service counts them by account.
//!
//! The broker depends on this crate, so it must not depend on a web framework such as axum.

use std::error::Error;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::HttpService;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

/// Pause after a failed `accept`, which usually means that no file descriptor is free.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Waits for the next connection on any of the listeners, and retries after errors. Cancel safe. Only one task at a
/// time may wait on a listener.
pub async fn accept(listeners: &[&TcpListener]) -> (TcpStream, SocketAddr) {
    loop {
        let next = poll_fn(|context| {
            listeners.iter().map(|listener| listener.poll_accept(context)).find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        match next.await {
            Ok(accepted) => return accepted,
            Err(error) => tracing::debug!(%error, "cannot accept an HTTP connection; backing off"),
        }
        tokio::time::sleep(ACCEPT_BACKOFF).await;
    }
}

/// Limits on the head of a request, which consists of its request line and its headers.
#[derive(Clone, Copy, Debug)]
pub struct HeadLimits {
    /// Time to receive a head. This is also how long an idle connection stays open.
    pub timeout: Duration,
    /// Size of the connection's buffers, into which a head must fit. hyper panics if this is less than 8 KiB.
    pub max_bytes: usize,
}

/// Returns a future that answers the requests on `stream` with `service`. It ends when either side closes the
/// connection, or when a request exceeds the limits.
pub fn serve_connection<T, S>(stream: T, limits: HeadLimits, service: S) -> http1::Connection<TokioIo<T>, S>
where
    T: AsyncRead + AsyncWrite + Unpin,
    S: HttpService<Incoming>,
    S::ResBody: 'static,
    <S::ResBody as Body>::Error: Into<Box<dyn Error + Send + Sync>>,
{
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.timeout)
        .max_buf_size(limits.max_bytes)
        .serve_connection(TokioIo::new(stream), service)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use hyper::Response;
    use hyper::service::service_fn;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
    use tokio::time::timeout;

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(20);
    const LIMITS: HeadLimits = HeadLimits { timeout: Duration::from_millis(50), max_bytes: 8192 };

    /// Sends `request`, and waits until the server closes the connection. Returns the status of the response, if any.
    async fn status(request: &str) -> Option<String> {
        let (mut client, server) = duplex(4 * LIMITS.max_bytes);
        client.write_all(request.as_bytes()).await.unwrap();
        let service = service_fn(|_| async { Ok::<_, Infallible>(Response::new(String::new())) });
        let _ = timeout(DEADLINE, serve_connection(server, LIMITS, service)).await.expect("the connection is closed");
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response.split(' ').nth(1).map(str::to_owned)
    }

    #[tokio::test]
    async fn idle_connections_and_unfinished_heads_time_out() {
        assert_eq!(status("").await, None);
        assert_eq!(status("GET / HTTP/1.1\r\n").await, None);
        assert_eq!(status("GET / HTTP/1.1\r\n\r\n").await.as_deref(), Some("200"));
    }

    #[tokio::test]
    async fn a_large_head_is_rejected() {
        let request = format!("GET / HTTP/1.1\r\nlong: {}\r\n\r\n", "a".repeat(3 * LIMITS.max_bytes));
        assert_eq!(status(&request).await.as_deref(), Some("431"));
    }

    #[tokio::test]
    async fn every_listener_accepts_connections() {
        let bind = || TcpListener::bind("127.0.0.1:0");
        let listeners = [&bind().await.unwrap(), &bind().await.unwrap()];
        for listener in listeners {
            let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (_, address) = timeout(DEADLINE, accept(&listeners)).await.unwrap();
            assert_eq!(address, client.local_addr().unwrap());
        }
    }
}
