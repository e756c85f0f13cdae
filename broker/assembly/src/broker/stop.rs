// SPDX-License-Identifier: Apache-2.0
//! Stops a broker, in the order that lets its clients and the other brokers continue without it.
use std::sync::Arc;
use std::time::Duration;

use odradek_platform::health::Phase;

use super::process::blocking;
use super::running::RunningBroker;

/// How long a stop waits for requests in flight. Connections close after 10 s themselves.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);

impl RunningBroker {
    /// Controlled shutdown: moves leaderships to other brokers, finishes requests in flight, releases the Leases,
    /// flushes the logs and writes the clean-shutdown marker.
    pub async fn shutdown(self) {
        self.stop(true).await;
    }

    /// Like [`shutdown`](Self::shutdown), but without moving leaderships and the controller. Used when all brokers
    /// stop at once, since the last one has no broker to move them to.
    pub async fn shutdown_without_handover(self) {
        self.stop(false).await;
    }

    async fn stop(self, hand_over: bool) {
        self.process.health.enter(Phase::Stopping);
        // After a fatal error the process has to end soon, so that the cluster fails over.
        let clean = self.process.failure.reason().is_none();
        if hand_over && clean {
            self.lifecycle.stop().await;
        }
        self.process.stopping.cancel();
        // Ends the requests of group members that wait for a rebalance, which would keep their connections open.
        let broker = Arc::clone(&self.broker);
        if clean {
            let _ = blocking(move || {
                broker.all_coordinators().for_each(|(_, coordinators)| coordinators.unload());
            })
            .await;
        }
        self.connections.close();
        if clean && tokio::time::timeout(DRAIN_TIMEOUT, self.connections.wait()).await.is_err() {
            tracing::warn!("timed out while waiting for requests in flight; closing their connections");
        }
        self.broker.cluster.controller.stop(hand_over).await;
        let clean = self.process.failure.reason().is_none();
        let broker = Arc::clone(&self.broker);
        let closed = blocking(move || {
            if clean {
                broker.replica_manager.close();
            }
        })
        .await;
        if let Err(error) = closed {
            tracing::error!(%error, "cannot close the logs cleanly");
        }
        self.leases.release().await;
        self.end().await;
        tracing::info!("broker stopped");
    }

    /// Ends like a killed process, as far as possible within a process: without handover, flush or clean-shutdown
    /// marker. For tests.
    pub async fn kill(self) {
        self.process.stopping.cancel();
        self.broker.cluster.controller.stop(false).await;
        self.end().await;
    }

    async fn end(self) {
        self.process.stopped.cancel();
        self.private_connections.close();
        self.process.tasks.close();
        let private = self.private_connections.wait();
        let _ =
            tokio::time::timeout(Duration::from_secs(1), async { tokio::join!(private, self.process.tasks.wait()) })
                .await;
        // Releases the locks of the data folder and the broker id last.
        drop(self.storage);
    }
}
