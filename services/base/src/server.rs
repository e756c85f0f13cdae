// SPDX-License-Identifier: Apache-2.0
//! The HTTP server: its threads, its two ports, the probes, and the order of its stop.
mod connections;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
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
use connections::{Port, accept};

/// Connections of the port for metrics. The kubelet's probes and a few scrapers need ten.
const MAX_METRICS_CONNECTIONS: usize = 32;

/// The error says why the service should get no requests.
type Readiness = Box<dyn Fn() -> Result<(), String> + Send + Sync>;

/// The constants of a service.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// One word in lower case. Names the threads, and the metrics `odradek_NAME_*`.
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
    /// Runs during the stop, after the last request. The service's tasks run until it has ended.
    pub shutdown: BoxFuture<'static, ()>,
}

impl Service {
    /// A service that is ready at once, has no metrics of its own, and has nothing to finish.
    pub fn new(router: Router) -> Self {
        Self { router, readiness: Box::new(|| Ok(())), metrics: Registry::default(), shutdown: Box::pin(async {}) }
    }
}

/// A running service. It stops when this is dropped.
#[derive(Debug)]
pub struct Server {
    stop: DropGuard,
    /// Is cancelled when the thread ends.
    ended: CancellationToken,
}

impl Server {
    /// Serves on threads of its own, and returns at once. `build` runs inside of their runtime. Its token is cancelled
    /// when the stop begins, and streams must end then. A service that cannot go on logs the reason, and cancels it.
    pub fn start(
        settings: Settings,
        endpoints: Endpoints,
        build: impl FnOnce(CancellationToken) -> Service + Send + 'static,
    ) -> Result<Self, StartError> {
        let stop = CancellationToken::new();
        let server = Self { stop: stop.clone().drop_guard(), ended: CancellationToken::new() };
        let running = server.ended.clone().drop_guard();
        std::thread::Builder::new().name(settings.name.to_owned()).spawn(move || {
            if let Err(error) = run(settings, endpoints, Box::new(build), stop) {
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
) -> io::Result<()> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(settings.threads).thread_name(settings.name).enable_all().build()?;
    let served = runtime.block_on(async { serve(settings, endpoints, build(stop.clone()), stop).await });
    // Work on a blocking thread must not delay the end of the process.
    runtime.shutdown_background();
    served
}

async fn serve(settings: Settings, endpoints: Endpoints, service: Service, stop: CancellationToken) -> io::Result<()> {
    let listen =
        |socket: std::net::TcpListener| socket.set_nonblocking(true).and_then(|()| TcpListener::from_std(socket));
    let listeners = endpoints.sockets.into_iter().map(listen).collect::<io::Result<_>>()?;
    let responder = Arc::new(Responder {
        // Otherwise axum builds the layers of a handler again for each request.
        router: service.router.with_state(()),
        readiness: service.readiness,
        metrics: Metrics::new(settings.name, service.metrics, endpoints.tls.clone()),
        stop: stop.clone(),
    });
    if let Some(socket) = endpoints.metrics {
        let responder = Arc::clone(&responder);
        let port = Port {
            respond: Box::new(move |request| Box::pin(std::future::ready(responder.monitor(request.uri().path())))),
            tls: None,
            max_connections: MAX_METRICS_CONNECTIONS,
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
    stop: CancellationToken,
}

impl Responder {
    /// Probes pass no check of the service: the kubelet has no account, and names the address of the pod as the host.
    fn probe(&self, path: &str) -> Option<Response> {
        let state = match path {
            "/livez" => Ok(()),
            "/readyz" if self.stop.is_cancelled() => Err("stopping".to_owned()),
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
        let Ok(response) = self.router.clone().oneshot(request).await;
        self.metrics.record(&method, &response, started.elapsed());
        response
    }
}
