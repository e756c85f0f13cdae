// SPDX-License-Identifier: Apache-2.0
//! Serves the HTTP port of a broker. While startup waits for the broker Lease, the port answers only probes. Afterwards
//! it also serves metrics and the state of the cluster.
use std::sync::Arc;

use odradek_net::budget::Budget;
use odradek_platform::health::Health;
use odradek_server::broker::Broker;
use odradek_server::collector::Collector;
use odradek_server::http::{self, BrokerState, Scrapes};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::process::Process;

/// Waits for `work`, which may take longer than the kubelet waits for a probe, and answers probes meanwhile.
pub(super) async fn with_probes<T>(
    http: Option<&TcpListener>,
    health: &Arc<Health>,
    work: impl Future<Output = T>,
) -> T {
    let Some(socket) = http else { return work.await };
    let ended = CancellationToken::new();
    let _end_connections = ended.clone().drop_guard();
    tokio::select! {
        done = work => done,
        () = http::serve(socket, health, None, ended) => unreachable!("it serves until this function returns"),
    }
}

/// Serves the port until the broker has stopped, and starts the measurements for its metrics. `requests` is the memory for
/// requests of clients.
pub(super) fn start(socket: TcpListener, process: &Process, broker: &Arc<Broker>, requests: &Arc<Budget>) {
    let collector = Arc::new(Collector::new(
        broker.metric_sources(),
        Arc::clone(requests),
        &process.client_runtime,
        process.config.version,
    ));
    let (measuring, stopping) = (Arc::clone(&collector), process.stopping.clone());
    process.spawn("measurements for metrics", async move {
        stopping
            .run_until_cancelled(async { tokio::join!(measuring.measure_lag(), measuring.measure_storage()) })
            .await;
    });
    let state = BrokerState { scrapes: Scrapes::new(collector), broker: Arc::clone(broker) };
    let (health, stopped) = (Arc::clone(&process.health), process.stopped.clone());
    process.spawn("HTTP", async move { http::serve(&socket, &health, Some(Arc::new(state)), stopped).await });
}
