// SPDX-License-Identifier: Apache-2.0
//! The connections of one port, with their limits.
use std::cmp::Reverse;
use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::response::Response;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::service::service_fn;
use odradek_http_server::{HeadLimits, serve_connection};
use prometheus_client::metrics::gauge::Gauge;
use tokio::io::{copy, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinSet};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::lost_responses::LastResponse;
use super::streams::limit_to_session;
use crate::bodies::MAX_HEAD;
use crate::limits::{LimitKey, Peer};
use crate::tls::ServerCertificate;

/// Time for a TLS handshake, and the usual [`crate::Service::head_timeout`]. Pages that refresh themselves send requests
/// more often than this.
pub(super) const HEAD_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a peer may accept no byte of a response. A stream has no other end if the peer has disappeared.
#[cfg(target_os = "linux")]
const WRITE_TIMEOUT_MS: u32 = 120_000;
/// How long input is discarded after the last response, as in nginx. A socket that is closed with the unread body of a
/// refused request is reset, and the peer would not see the reason (RFC 9112, section 9.6).
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

/// What the connections of a port share.
pub(super) struct Port {
    pub(super) respond: Box<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>,
    pub(super) tls: Option<watch::Receiver<ServerCertificate>>,
    pub(super) max_connections: usize,
    pub(super) head_timeout: Duration,
    pub(super) open_connections: Gauge,
    pub(super) stop: CancellationToken,
}

/// Serves connections until the stop. A new one above the maximum displaces another one. Returns the open connections,
/// which end after their current request.
pub(super) async fn accept(listeners: Vec<TcpListener>, port: Arc<Port>) -> JoinSet<()> {
    let (mut connections, mut peers) = (JoinSet::new(), HashMap::<Id, (Peer, AbortHandle)>::new());
    let listeners: Vec<_> = listeners.iter().collect();
    loop {
        port.open_connections.set(peers.len() as i64);
        let next = odradek_http_server::accept(&listeners);
        tokio::select! {
            () = port.stop.cancelled() => return connections,
            Some(ended) = connections.join_next_with_id() => {
                peers.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
            }
            // A displaced connection counts until its task has ended.
            (stream, address) = next, if connections.len() <= port.max_connections => {
                if peers.len() >= port.max_connections
                    && let Some(id) = choose_displaced(peers.iter().map(|(id, (peer, _))| (*id, peer)))
                    && let Some((_, task)) = peers.remove(&id)
                {
                    task.abort();
                }
                let peer = Peer::new(address.ip());
                let task = connections.spawn(serve(stream, peer.clone(), Arc::clone(&port)));
                peers.insert(task.id(), (peer, task));
            }
        }
    }
}

/// The connection with the oldest request of the caller that has most. Against accounts, all connections without one
/// count together: an attacker can have many addresses.
fn choose_displaced<'a, K>(peers: impl Iterator<Item = (K, &'a Peer)>) -> Option<K> {
    let peers: Vec<_> = peers.map(|(key, peer)| (key, peer.limit_key(), peer.last_request())).collect();
    let mut counts = HashMap::<LimitKey, usize>::new();
    for (_, limit_key, _) in &peers {
        *counts.entry(limit_key.clone()).or_default() += 1;
    }
    let is_address = |limit_key: &LimitKey| matches!(limit_key, LimitKey::Address(_));
    let without_account = peers.iter().filter(|(_, limit_key, _)| is_address(limit_key)).count();
    let chosen = peers.into_iter().max_by_key(|(_, limit_key, time)| {
        (if is_address(limit_key) { without_account } else { counts[limit_key] }, counts[limit_key], Reverse(*time))
    });
    chosen.map(|(key, ..)| key)
}

/// Serves one connection. Its errors are the peer's, and are not logged.
async fn serve(stream: TcpStream, peer: Peer, port: Arc<Port>) {
    let _ = stream.set_nodelay(true);
    #[cfg(target_os = "linux")]
    let _ = rustix::net::sockopt::set_tcp_user_timeout(&stream, WRITE_TIMEOUT_MS);
    let certificate = port.tls.as_ref().map(|tls| tls.borrow().clone());
    let last_response = LastResponse::default();
    let stream = match certificate {
        None => last_response.watch(Box::new(stream), false),
        Some(certificate) => {
            let handshake = Box::pin(timeout(HEAD_TIMEOUT, certificate.accept(stream)));
            let Some(Ok(Ok(stream))) = port.stop.run_until_cancelled(handshake).await else { return };
            last_response.watch(Box::new(stream), true)
        }
    };
    let has_long_body = AtomicBool::new(false);
    let service = service_fn(|mut request: Request<Incoming>| {
        peer.note_request(None);
        let length = request.body().size_hint().exact();
        has_long_body.store(length.is_none_or(|length| length > MAX_HEAD as u64), Ordering::Relaxed);
        request.extensions_mut().insert(peer.clone());
        let peer = peer.clone();
        let last_response = last_response.clone();
        last_response.set(None);
        (port.respond)(request.map(Body::new)).map(move |mut response: Response| {
            last_response.set(response.extensions_mut().remove());
            Ok::<_, Infallible>(limit_to_session(&peer, response))
        })
    });
    let limits = HeadLimits { timeout: port.head_timeout, max_bytes: MAX_HEAD };
    let mut connection = serve_connection(stream, limits, service);
    // The connection is polled first, so that a request that arrives together with the stop is read.
    let lingers = tokio::select! {
        biased;
        served = &mut connection => served.is_ok(),
        () = port.stop.cancelled() => {
            std::pin::Pin::new(&mut connection).graceful_shutdown();
            // An idle connection ends at once.
            let is_idle = (&mut connection).now_or_never().is_some();
            !is_idle && (&mut connection).await.is_ok()
        }
    };
    let mut stream = connection.into_parts().io.into_inner();
    if lingers {
        stream.finish_probe().await;
        let mut discarded = sink();
        tokio::select! {
            _ = timeout(LINGER_TIMEOUT, copy(&mut stream, &mut discarded)) => {}
            // The stop waits only for peers that may still be sending.
            () = port.stop.cancelled(), if !has_long_body.load(Ordering::Relaxed) => {}
        }
    }
    stream.close().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_caller_with_most_connections_loses_one() {
        let displaced = |connections: &[(u8, Option<&str>)]| {
            let connect = |(host, account): &(u8, Option<&str>)| {
                let peer = Peer::new([10, 0, 0, *host].into());
                peer.note_request(*account);
                peer
            };
            let peers: Vec<_> = connections.iter().map(connect).collect();
            peers[choose_displaced(peers.iter().enumerate()).unwrap()].limit_key()
        };
        let (alice, mallory) = ((1, Some("alice")), (1, Some("mallory")));
        assert_eq!(displaced(&[alice, (1, None), mallory, mallory]), LimitKey::Account("mallory".into()));
        let many_addresses = [alice, alice, alice, (2, None), (3, None), (4, None), (4, None)];
        assert_eq!(displaced(&many_addresses), LimitKey::Address([10, 0, 0, 4].into()));
    }
}
