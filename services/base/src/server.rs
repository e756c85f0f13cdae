// SPDX-License-Identifier: Apache-2.0
//! The HTTP server: its threads, its two ports, the probes, and the shutdown sequence.
mod connections;
mod lost_responses;
mod streams;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::header::CONNECTION;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use futures::future::BoxFuture;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::ServiceExt as _;

use crate::endpoints::{Endpoints, StartError};
use crate::metrics::Metrics;
use connections::{HEAD_TIMEOUT, Port, accept};
pub use lost_responses::{Loss, LossHandler};

/// Connections of the port for metrics. The kubelet's probes and a few scrapers need ten.
const MAX_METRICS_CONNECTIONS: usize = 32;
/// Connections that wait to be accepted, as in Tokio.
const MIN_BACKLOG: usize = 1024;

/// The error says why the service should get no requests.
type Readiness = Box<dyn Fn() -> Result<(), String> + Send + Sync>;

/// The constants of a service.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// In lower case, with `_` between words. Names the threads, and the metrics `odradek_NAME_*`.
    pub name: &'static str,
    /// Threads for requests, at least 1.
    pub threads: usize,
    /// Open connections of callers. A further one displaces one of the caller that has most.
    pub max_connections: usize,
    /// How long requests may go on after the stop. [`Service::shutdown`] then gets the same time.
    pub stop_timeout: Duration,
}

/// What a [`Server`] serves.
pub struct Service {
    /// Gets all requests but `/livez` and `/readyz`, each with a [`crate::Peer`] in its extensions.
    pub router: Router,
    /// Decides `/readyz`, and must not block. The reason in the error is shown without a login.
    pub readiness: Readiness,
    /// The service's own metrics, with their full names.
    pub metrics: Registry,
    /// Time for the head of a request, and so how long an idle connection stays open.
    pub head_timeout: Duration,
    /// Runs during the stop, after the last request. The service's tasks run until it has ended.
    pub shutdown: BoxFuture<'static, ()>,
}

impl Service {
    /// A service that is ready at once, has no metrics of its own, and has nothing to finish.
    pub fn new(router: Router) -> Self {
        Self {
            router,
            readiness: Box::new(|| Ok(())),
            metrics: Registry::default(),
            head_timeout: HEAD_TIMEOUT,
            shutdown: Box::pin(async {}),
        }
    }
}

/// A running service. It stops when this is dropped.
#[derive(Debug)]
pub struct Server {
    stop: DropGuard,
    /// Is cancelled by [`Self::drain`], and by the stop.
    draining: CancellationToken,
    /// Is cancelled when the thread ends.
    ended: CancellationToken,
}

impl Server {
    /// Serves on threads of its own, and returns at once. `build` runs inside of their runtime. Its token is cancelled
    /// when the stop begins, and streams must end then. A service that cannot go on logs the reason, and cancels it.
    ///
    /// # Errors
    /// Fails if the server's thread cannot be started. A later failure to start serving is only logged.
    pub fn start(
        settings: Settings,
        endpoints: Endpoints,
        build: impl FnOnce(CancellationToken) -> Service + Send + 'static,
    ) -> Result<Self, StartError> {
        let stop = CancellationToken::new();
        let draining = stop.child_token();
        let server =
            Self { stop: stop.clone().drop_guard(), draining: draining.clone(), ended: CancellationToken::new() };
        let running = server.ended.clone().drop_guard();
        std::thread::Builder::new().name(settings.name.to_owned()).spawn(move || {
            if let Err(error) = run(settings, endpoints, Box::new(build), stop, draining) {
                tracing::error!(service = settings.name, %error, "HTTP server failed to start; no requests are served");
            }
            drop(running);
        })?;
        Ok(server)
    }

    /// Waits until the service has ended by itself. Its log has the reason.
    pub async fn failed(&self) {
        self.ended.cancelled().await;
    }

    /// Goes on serving, but sends callers elsewhere: `/readyz` fails, and each response closes its connection.
    pub fn drain(&self) {
        self.draining.cancel();
    }

    /// Closes the port for callers, and waits for running requests and then for [`Service::shutdown`].
    pub async fn stop(self) {
        drop(self.stop);
        self.ended.cancelled().await;
    }
}

fn run(
    settings: Settings,
    endpoints: Endpoints,
    build: Box<dyn FnOnce(CancellationToken) -> Service>,
    stop: CancellationToken,
    draining: CancellationToken,
) -> io::Result<()> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(settings.threads).thread_name(settings.name).enable_all().build()?;
    let served = runtime.block_on(async { serve(settings, endpoints, build(stop.clone()), stop, draining).await });
    // Work on a blocking thread must not delay the end of the process.
    runtime.shutdown_background();
    served
}

async fn serve(
    settings: Settings,
    endpoints: Endpoints,
    service: Service,
    stop: CancellationToken,
    draining: CancellationToken,
) -> io::Result<()> {
    let listen = |socket: std::net::TcpListener| {
        // All callers of a stopped replica connect at once, and the standard library queues only 128.
        rustix::net::listen(&socket, settings.max_connections.max(MIN_BACKLOG) as i32)?;
        socket.set_nonblocking(true).and_then(|()| TcpListener::from_std(socket))
    };
    let listeners = endpoints.sockets.into_iter().map(listen).collect::<io::Result<_>>()?;
    let responder = Arc::new(Responder {
        // Otherwise axum builds the layers of a handler again for each request.
        router: service.router.with_state(()),
        readiness: service.readiness,
        metrics: Metrics::new(settings.name, service.metrics, endpoints.tls.clone()),
        draining,
    });
    if let Some(socket) = endpoints.metrics {
        let responder = Arc::clone(&responder);
        let port = Port {
            respond: Box::new(move |request| Box::pin(std::future::ready(responder.monitor(request.uri().path())))),
            tls: None,
            max_connections: MAX_METRICS_CONNECTIONS,
            head_timeout: HEAD_TIMEOUT,
            open_connections: Gauge::default(),
            // Probes are answered during the stop.
            stop: CancellationToken::new(),
        };
        tokio::spawn(accept(vec![listen(socket)?], Arc::new(port)));
    }
    let port = Port {
        open_connections: responder.metrics.connections.clone(),
        respond: Box::new(move |request| Box::pin(Arc::clone(&responder).respond(request))),
        tls: endpoints.tls,
        max_connections: settings.max_connections,
        head_timeout: service.head_timeout,
        stop,
    };
    let mut connections = accept(listeners, Arc::new(port)).await;
    let _ = timeout(settings.stop_timeout, async { while connections.join_next().await.is_some() {} }).await;
    drop(connections);
    let _ = timeout(settings.stop_timeout, service.shutdown).await;
    Ok(())
}

struct Responder {
    router: Router,
    readiness: Readiness,
    metrics: Metrics,
    draining: CancellationToken,
}

impl Responder {
    /// Probes pass no check of the service: the kubelet has no account, and names the address of the pod as the host.
    fn probe(&self, path: &str) -> Option<Response> {
        let state = match path {
            "/livez" => Ok(()),
            "/readyz" if self.draining.is_cancelled() => Err("stopping".to_owned()),
            "/readyz" => (self.readiness)(),
            _ => return None,
        };
        Some(state.map(|()| "ok\n").map_err(|reason| (StatusCode::SERVICE_UNAVAILABLE, reason + "\n")).into_response())
    }

    /// Answers on the port for metrics.
    fn monitor(&self, path: &str) -> Response {
        if path == "/metrics" {
            return self.metrics.render();
        }
        self.probe(path).unwrap_or_else(|| (StatusCode::NOT_FOUND, "GET /livez /readyz /metrics\n").into_response())
    }

    /// Answers on the port for callers.
    async fn respond(self: Arc<Self>, request: Request) -> Response {
        if let Some(response) = self.probe(request.uri().path()) {
            return response;
        }
        let (method, started) = (request.method().clone(), Instant::now());
        let Ok(mut response) = self.router.clone().oneshot(request).await;
        if self.draining.is_cancelled() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        self.metrics.record(&method, &response, started.elapsed());
        response
    }
}
