// SPDX-License-Identifier: Apache-2.0
//! The operator's HTTP server, with `/livez`, `/readyz` and `/metrics`.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use odradek_http_server::{HeadLimits, accept, serve_connection};
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tracing::{debug, info};

use crate::metrics::Metrics;

/// Maximum number of connections. The kubelet's probes and a few scrapers need ten. Each may hold a response with all metrics.
const MAX_CONNECTIONS: usize = 64;
const HEAD_LIMITS: HeadLimits = HeadLimits { timeout: Duration::from_secs(5), max_bytes: 16 * 1024 };
/// Maximum lifetime of a connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_mins(2);

/// State for the probes.
#[derive(Clone, Debug, Default)]
pub struct Health {
    ready: Arc<AtomicBool>,
    /// At most one for each watch.
    problems: Arc<parking_lot::Mutex<Vec<Weak<str>>>>,
}

impl Health {
    /// The operator is ready once it has connected to the API server, also if it is not the leader.
    pub fn set_ready(&self, ready: bool) {
        self.ready.store(ready, Ordering::Relaxed);
    }

    /// Makes the operator unready until the result is dropped.
    pub(crate) fn report(&self, problem: String) -> Arc<str> {
        let (problem, mut problems) = (Arc::from(problem), self.problems.lock());
        problems.retain(|other| other.strong_count() > 0);
        problems.push(Arc::downgrade(&problem));
        problem
    }

    /// Why the operator is not ready.
    fn problem(&self) -> Option<Arc<str>> {
        if self.ready.load(Ordering::Relaxed) {
            self.problems.lock().iter().find_map(Weak::upgrade)
        } else {
            Some("starting".into())
        }
    }
}

/// Binds the port. `[::]` stands for all addresses, also on a host without IPv6.
///
/// # Errors
/// Fails if the port is in use or not permitted, or if the address is not local.
pub async fn bind(address: SocketAddr) -> anyhow::Result<TcpListener> {
    use anyhow::Context as _;
    let bound = match TcpListener::bind(address).await {
        Err(_) if address.ip() == Ipv6Addr::UNSPECIFIED => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        bound => bound,
    };
    let listener = bound.with_context(|| format!("cannot listen on http://{address}"))?;
    info!(address = %listener.local_addr()?, "serving probes and metrics");
    Ok(listener)
}

/// Serves requests. Never returns. If there are too many connections, the address with the most loses its oldest one, so that no
/// client can keep the probes out.
pub async fn serve(listener: TcpListener, health: Health, metrics: Metrics) {
    let metrics = Arc::new(Mutex::new(metrics));
    // The oldest first.
    let mut connections: Vec<(IpAddr, JoinHandle<()>)> = Vec::new();
    loop {
        let (stream, client) = accept(&[&listener]).await;
        connections.retain(|(_, task)| !task.is_finished());
        if connections.len() == MAX_CONNECTIONS {
            let held = |at: &usize| connections.iter().filter(|(address, _)| *address == connections[*at].0).count();
            let displaced = (0..MAX_CONNECTIONS).rev().max_by_key(held).unwrap_or_default();
            connections.remove(displaced).1.abort();
        }
        let (health, metrics) = (health.clone(), Arc::clone(&metrics));
        let task = tokio::spawn(async move {
            let service = service_fn(move |request: Request<Incoming>| {
                let (health, metrics) = (health.clone(), Arc::clone(&metrics));
                async move { Ok::<_, Infallible>(respond(&request, &health, metrics).await) }
            });
            let connection = serve_connection(stream, HEAD_LIMITS, service);
            if let Ok(Err(error)) = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await {
                debug!(%error, "HTTP connection failed");
            }
        });
        connections.push((client.ip(), task));
    }
}

/// Renders for one request at a time, and not on the threads that serve probes and reconcile.
async fn render(metrics: Arc<Mutex<Metrics>>) -> (StatusCode, String) {
    let metrics = metrics.lock_owned().await;
    match tokio::task::spawn_blocking(move || metrics.render()).await {
        Ok(text) => (StatusCode::OK, text),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

async fn respond(request: &Request<Incoming>, health: &Health, metrics: Arc<Mutex<Metrics>>) -> Response<Full<Bytes>> {
    let (status, body) = match (request.method(), request.uri().path()) {
        (&Method::GET, "/livez") => (StatusCode::OK, "ok\n".to_owned()),
        (&Method::GET, "/readyz") => match health.problem() {
            None => (StatusCode::OK, "ok\n".to_owned()),
            Some(problem) => (StatusCode::SERVICE_UNAVAILABLE, format!("{problem}\n")),
        },
        (&Method::GET, "/metrics") => render(metrics).await,
        _ => (StatusCode::NOT_FOUND, "GET /livez /readyz /metrics\n".to_owned()),
    };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    if request.uri().path() == "/metrics" {
        response.headers_mut().insert(
            hyper::header::CONTENT_TYPE,
            hyper::header::HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8"),
        );
    }
    response
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    async fn is_served(stream: &mut TcpStream) -> bool {
        stream.write_all(b"GET /livez HTTP/1.1\r\nhost: operator\r\n\r\n").await.is_ok()
            && stream.read(&mut [0; 512]).await.is_ok_and(|bytes| bytes > 0)
    }

    #[tokio::test]
    async fn a_new_connection_displaces_the_oldest_one() {
        let listener = bind((Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, Health::default(), Metrics::default()));
        let mut held = Vec::new();
        for _ in 0..=MAX_CONNECTIONS {
            let mut stream = TcpStream::connect(address).await.unwrap();
            assert!(is_served(&mut stream).await);
            held.push(stream);
        }
        assert!(!is_served(&mut held[0]).await);
        assert!(is_served(&mut held[MAX_CONNECTIONS - 1]).await, "it has waited until all others timed out");
    }
}
