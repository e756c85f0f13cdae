// SPDX-License-Identifier: Apache-2.0
//! The HTTP server: its threads, its connections with their limits, and the order of the checks around the handlers.
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use axum::body::{Body, HttpBody as _, to_bytes};
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_DISPOSITION;
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use odradek_client::ClientConfig;
use thiserror::Error;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::ServiceExt as _;

use crate::limits::{
    LARGE_RESPONSE, Limit, LimitKey, MAX_BODIES, MAX_BODY, MAX_CONNECTIONS, MAX_HEAD, Peer, Permit, Size,
};
use crate::login::{Login, LoginOptions};
use crate::options::Options;
use crate::problem::Problem;
use crate::routes::Routes;
use crate::state::Console;
use crate::{assets, guard, render};

/// Threads for requests. Two keep pages fast while one of them is busy, and leave the other cores to the brokers of
/// `odradek dev`. Searches and tails have threads of their own.
const THREADS: usize = 2;
/// Time for the head of a request, also for the next one on an idle connection. Pages that refresh themselves send
/// requests more often than this.
const HEAD_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for the body of a request: [`MAX_BODY`] at about 1 Mbit/s.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a peer may accept no byte of a response. A tail has no other end if the browser has disappeared.
#[cfg(target_os = "linux")]
const WRITE_TIMEOUT_MS: u32 = 120_000;
/// How long requests may go on after the stop. Pages and changes take milliseconds, and streams do not end by waiting.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause after a failed `accept`, which usually means that no descriptor is free.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Why the console did not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The address is not loopback, there is no login, and anonymous visitors are not allowed.
    #[error(
        "each visitor who reaches {0} could use the cluster without a login; listen on 127.0.0.1, use a listener with \
         SASL, or accept that with --allow-anonymous"
    )]
    Anonymous(String),
    /// The system refused a socket or a thread.
    #[error("cannot start the console: {0}")]
    Io(#[from] io::Error),
}

/// A running console. It stops when this is dropped.
#[derive(Debug)]
pub struct Server {
    stop: DropGuard,
    /// Is cancelled when the thread ends.
    ended: CancellationToken,
}

impl Server {
    /// Serves the console on these sockets, on threads of its own. Returns at once, and does not need the cluster to be
    /// reachable. Without `login`, all visitors use the account of `cluster`.
    pub fn start(
        sockets: Vec<std::net::TcpListener>,
        options: Options,
        cluster: watch::Receiver<ClientConfig>,
        login: Option<LoginOptions>,
    ) -> Result<Self, StartError> {
        if login.is_none() && !options.allow_anonymous {
            require_loopback(&sockets, &options)?;
        }
        let console = Console::new(options);
        let server = Self { stop: console.stopping().clone().drop_guard(), ended: CancellationToken::new() };
        let running = server.ended.clone().drop_guard();
        std::thread::Builder::new().name("console".to_owned()).spawn(move || {
            if let Err(error) = run(sockets, &console, cluster, login) {
                tracing::error!(%error, "console failed to start; no pages are served");
            }
            drop(running);
        })?;
        Ok(server)
    }

    /// Waits until the console has ended by itself. Its log has the reason.
    pub async fn failed(&self) {
        self.ended.cancelled().await;
    }

    /// Stops the console. Running requests get a second.
    pub async fn stop(self) {
        drop(self.stop);
        self.ended.cancelled().await;
    }
}

/// Refuses what other machines can reach: directly, or through a proxy.
fn require_loopback(sockets: &[std::net::TcpListener], options: &Options) -> Result<(), StartError> {
    for socket in sockets {
        let address = socket.local_addr()?;
        if !address.ip().is_loopback() {
            return Err(StartError::Anonymous(address.to_string()));
        }
    }
    let public = options.public_urls.iter().find(|url| !url.is_loopback());
    public.map_or(Ok(()), |url| Err(StartError::Anonymous(url.to_string())))
}

/// Runs the console until it is stopped.
fn run(
    sockets: Vec<std::net::TcpListener>,
    console: &Console,
    cluster: watch::Receiver<ClientConfig>,
    login: Option<LoginOptions>,
) -> io::Result<()> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(THREADS).thread_name("console").enable_all().build()?;
    let served = runtime.block_on(async {
        let listen = |socket: std::net::TcpListener| socket.set_nonblocking(true).and(TcpListener::from_std(socket));
        let listeners = sockets.into_iter().map(listen).collect::<io::Result<_>>()?;
        // A file for single sign-on has no credentials.
        let own_account = (login.is_none() || cluster.borrow().sasl.is_some()).then(|| cluster.clone());
        let router = router(console, &Login::start(console, cluster, login), own_account);
        accept(listeners, router, MAX_CONNECTIONS, console.stopping()).await;
        Ok(())
    });
    // A search on a blocking thread must not delay the end of the process.
    runtime.shutdown_background();
    served
}

/// All routes inside of their checks; the last layer runs first. Starts the tasks of the modules.
fn router(console: &Console, login: &Login, own_account: Option<watch::Receiver<ClientConfig>>) -> Router {
    let mut routes = Routes::new(console.clone());
    crate::history::register(&mut routes, own_account, console.memory().clone());
    crate::register(&mut routes);
    let (routes, tasks) = routes.finish();
    for task in tasks {
        tokio::spawn(task);
    }
    // Only visitors with a session can send large bodies.
    let bodies = Arc::new(Limit::new("large requests", Size::Bytes(MAX_BODIES)));
    let read_up_to = |size_max: usize| from_fn_with_state((Arc::clone(&bodies), size_max), read_body);
    login
        .protect(routes.layer(read_up_to(MAX_BODY)).layer(from_fn(render::note_account)))
        .merge(login.routes().layer(read_up_to(MAX_HEAD)))
        .route(assets::PATH, get(assets::serve))
        .layer(DefaultBodyLimit::max(MAX_BODY))
        .layer(from_fn(crate::routes::remove_trailing_slash))
        .layer(from_fn_with_state(console.clone(), guard::check_origin))
        .layer(from_fn_with_state((console.clone(), Arc::default()), render::render))
        .layer(from_fn_with_state(console.clone(), limit_response))
        .layer(from_fn_with_state(console.clone(), guard::check_host))
        // The kubelet names the address of the pod as the host.
        .route("/livez", get(async || "ok\n"))
        .layer(map_response(guard::add_headers))
        .with_state(console.clone())
}

/// Reads the body of a request within its limits of size and time.
async fn read_body(
    State((bodies, size_max)): State<(Arc<Limit>, usize)>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let too_large = || {
        let detail = format!("the request is incomplete, or larger than {} KiB", size_max >> 10);
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
    };
    let size = body.size_hint().upper().unwrap_or(size_max as u64);
    if size > size_max as u64 {
        return Err(too_large());
    }
    let is_large = size > MAX_HEAD as u64;
    let _permit =
        if is_large { Some(bodies.acquire(&peer.limit_key(), size as usize, BODY_TIMEOUT).await?) } else { None };
    let body = timeout(BODY_TIMEOUT, to_bytes(body, size_max)).await.map_err(|_| {
        let detail = format!("the request did not arrive within {} s; send it again", BODY_TIMEOUT.as_secs());
        Problem::new(StatusCode::REQUEST_TIMEOUT, detail)
    })?;
    Ok(next.run(Request::from_parts(head, Body::from(body.map_err(|_| too_large())?))).await)
}

/// Bytes that count in a budget until they are sent.
struct Counted {
    bytes: Bytes,
    _permit: Permit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

async fn limit_response(
    State(console): State<Console>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let response = next.run(request).await;
    count_response(&console, &peer.limit_key(), response).await
}

/// Bounds the memory that peers occupy by not reading. Streams have buffers of their own, and downloads count already.
async fn count_response(console: &Console, limit_key: &LimitKey, response: Response) -> Response {
    let size = response.body().size_hint().exact().unwrap_or(0);
    if size <= LARGE_RESPONSE as u64 || response.headers().contains_key(CONTENT_DISPOSITION) {
        return response;
    }
    let (head, body) = response.into_parts();
    let permit = match console.reserve_result(limit_key, size as usize) {
        Ok(permit) => permit,
        Err(problem) => {
            let detail = format!(
                "The console has handled the request, but cannot send the response: {problem}. Check whether a change \
                 has taken effect before you repeat it.\n"
            );
            return (StatusCode::SERVICE_UNAVAILABLE, detail).into_response();
        }
    };
    // A body with an exact size is in memory.
    let Ok(bytes) = to_bytes(body, usize::MAX).await else { return StatusCode::INTERNAL_SERVER_ERROR.into_response() };
    Response::from_parts(head, Body::from(Bytes::from_owner(Counted { bytes, _permit: permit })))
}

/// Serves connections until the stop. A new one above `connections_max` displaces another one.
async fn accept(listeners: Vec<TcpListener>, router: Router, connections_max: usize, stop: &CancellationToken) {
    let (mut connections, mut peers) = (JoinSet::new(), HashMap::<Id, (Peer, AbortHandle)>::new());
    loop {
        let next = poll_fn(|context| {
            listeners.iter().map(|listener| listener.poll_accept(context)).find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        tokio::select! {
            () = stop.cancelled() => break,
            Some(ended) = connections.join_next_with_id() => {
                peers.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
            }
            // A displaced connection counts until its task has ended.
            accepted = next, if connections.len() <= connections_max => match accepted {
                Ok((stream, address)) => {
                    if peers.len() >= connections_max
                        && let Some(id) = choose_displaced(peers.iter().map(|(id, (peer, _))| (*id, peer)))
                        && let Some((_, task)) = peers.remove(&id)
                    {
                        task.abort();
                    }
                    let peer = Peer::new(address.ip());
                    let task = connections.spawn(serve(stream, peer.clone(), router.clone(), stop.clone()));
                    peers.insert(task.id(), (peer, task));
                }
                Err(error) => {
                    tracing::debug!(%error, "console cannot accept a connection; backing off");
                    sleep(ACCEPT_BACKOFF).await;
                }
            },
        }
    }
    drop(listeners);
    let _ = timeout(STOP_TIMEOUT, async { while connections.join_next().await.is_some() {} }).await;
}

/// The connection with the oldest request of the visitor that has most. Against accounts, all connections without one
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
async fn serve(stream: TcpStream, peer: Peer, router: Router, stop: CancellationToken) {
    let _ = stream.set_nodelay(true);
    #[cfg(target_os = "linux")]
    let _ = rustix::net::sockopt::set_tcp_user_timeout(&stream, WRITE_TIMEOUT_MS);
    let service = service_fn(move |mut request: Request<Incoming>| {
        peer.note_request(None);
        request.extensions_mut().insert(peer.clone());
        router.clone().oneshot(request)
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(MAX_HEAD);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        _ = connection.as_mut() => return,
        () = stop.cancelled() => connection.as_mut().graceful_shutdown(),
    }
    let _ = connection.await;
}
