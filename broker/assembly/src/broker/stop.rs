// SPDX-License-Identifier: Apache-2.0
//! Stops a broker, in the order that lets its clients and the other brokers continue without it.
use std::time::Duration;

use super::running::RunningBroker;
use crate::serving;

impl RunningBroker {
    /// Controlled shutdown: moves leaderships to other brokers, finishes requests in flight, releases the Leases,
    /// flushes the logs and writes the clean-shutdown marker.
    pub async fn shutdown(self) {
        self.stop(true).await;
    }

    /// Like [`shutdown`](Self::shutdown), but without moving leaderships and the controller. Used when all brokers
    /// stop at once, since the last one has no broker to move them to.
    pub async fn shutdown_without_hand_over(self) {
        self.stop(false).await;
    }

    async fn stop(self, hand_over: bool) {
        serving::end(&self.broker, &self.lifecycle, &self.connections, &self.process.stopping, hand_over).await;
        self.leases.release().await;
        self.end().await;
        tracing::info!("broker stopped");
    }

    /// Ends like a killed process, as far as possible within a process: without a hand-over, flush or clean-shutdown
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
