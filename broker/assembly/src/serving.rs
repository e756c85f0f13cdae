// SPDX-License-Identifier: Apache-2.0
//! The last steps of a broker's start and the first steps of its stop. They need no sockets, so the simulation runs them too.
use std::sync::Arc;
use std::time::Duration;

use odradek_platform::failure::catch_panic;
use odradek_platform::health::Phase;
use odradek_platform::threads::on_blocking_thread;
use odradek_server::broker::Broker;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::lifecycle::task::LifecycleHandle;

/// How long a stop waits for requests in flight. Connections close after 10 s themselves.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);

/// Starts the background tasks of a broker that may serve clients. They run until `stopping`.
pub fn begin(broker: &Arc<Broker>, runtime: &Handle, tasks: &TaskTracker, stopping: &CancellationToken) {
    broker.spawn_tasks(tasks, stopping);
    broker.transactions.spawn_tasks(runtime, tasks, stopping);
    broker.queues.spawn_tasks(runtime, tasks, stopping);
    broker.schemas.spawn_task(runtime, tasks, stopping);
    broker.platform.health.enter(Phase::Serving);
}

/// Waits for the requests on the clients' `connections`, stops the metadata node and closes the logs. With `hand_over`, other
/// brokers first take over the leaderships and the role of the controller.
pub async fn end(
    broker: &Arc<Broker>,
    lifecycle: &LifecycleHandle,
    connections: &TaskTracker,
    stopping: &CancellationToken,
    hand_over: bool,
) {
    broker.platform.health.enter(Phase::Stopping);
    // After a fatal error the process has to end soon, so that the cluster fails over.
    let is_clean = broker.platform.failure.reason().is_none();
    if hand_over && is_clean {
        lifecycle.stop().await;
    }
    // The way to the audit topic ends with the other tasks.
    broker.clients.audit.flush().await;
    stopping.cancel();
    if is_clean {
        // Ends the requests of group members that wait for a rebalance, which would keep their connections open.
        let broker = Arc::clone(broker);
        let unload = move || broker.all_coordinators().for_each(|(_, coordinators)| coordinators.unload());
        let _ = catch_panic(on_blocking_thread(unload)).await;
    }
    connections.close();
    if is_clean && tokio::time::timeout(DRAIN_TIMEOUT, connections.wait()).await.is_err() {
        tracing::warn!("timed out while waiting for requests in flight; closing their connections");
    }
    broker.cluster.controller.stop(hand_over).await;
    if broker.platform.failure.reason().is_none() {
        let broker = Arc::clone(broker);
        if let Err(error) = catch_panic(on_blocking_thread(move || broker.replica_manager.close())).await {
            tracing::error!(%error, "cannot close the logs cleanly");
        }
    }
}
