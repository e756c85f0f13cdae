// SPDX-License-Identifier: Apache-2.0
//! The state that all requests to one replica of the proxy share.
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use odradek_client::RecordMemory;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::account::Parts;
use crate::limits::MAX_BATCH_BYTES;
use crate::metrics::Metrics;
use crate::options::Options;
use crate::replicas::Replicas;

/// Time for tasks after the last request: a few requests to brokers that respond.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Proxy {
    pub(crate) options: Options,
    /// `http` or `https`.
    pub(crate) scheme: &'static str,
    /// All accounts share it, so its permits are never held during a wait for a caller.
    pub(crate) memory: RecordMemory,
    pub(crate) metrics: Metrics,
    pub(crate) replicas: Replicas,
    pub(crate) cluster_id: OnceLock<Arc<str>>,
    /// Is cancelled when the port is closed. Polls and streams end then.
    pub(crate) stopping: CancellationToken,
    /// Is cancelled after the last request.
    pub(crate) closed: CancellationToken,
    parts: Parts,
    /// Each task of [`Self::spawn`] has a receiver.
    tasks: watch::Sender<()>,
}

impl Proxy {
    /// Needs a runtime. Connects to nothing.
    pub(crate) fn new(options: Options, scheme: &'static str, stopping: CancellationToken) -> Self {
        Self {
            replicas: Replicas::start(&options),
            options,
            scheme,
            memory: RecordMemory::new(MAX_BATCH_BYTES),
            metrics: Metrics::default(),
            cluster_id: OnceLock::new(),
            stopping,
            closed: CancellationToken::new(),
            parts: Parts::default(),
            tasks: watch::Sender::default(),
        }
    }

    /// The replica's value of this type.
    pub(crate) fn part<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        self.parts.get()
    }

    /// Starts a task that the stop waits for. It must end soon after [`Self::closed`].
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let (running, task) = (self.tasks.subscribe(), Box::pin(task));
        tokio::spawn(async move {
            task.await;
            drop(running);
        });
    }

    pub(crate) async fn close(self: Arc<Self>) {
        self.closed.cancel();
        if timeout(CLOSE_TIMEOUT, self.tasks.closed()).await.is_err() {
            tracing::info!(tasks = self.tasks.receiver_count(), "tasks did not end in time; stopping without them");
        }
    }
}
