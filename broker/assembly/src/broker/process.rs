// SPDX-License-Identifier: Apache-2.0
//! What all parts of a broker share: its configuration, its resources, the clock, its tasks, and the tokens that cancel
//! them.
use std::sync::Arc;

use odradek_disk::{Disk, Gate};
use odradek_metadata::BrokerCapacity;
use odradek_platform::clock::{Clock, Random};
use odradek_platform::failure::FatalFailure;
use odradek_platform::health::Health;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::capacity::{self, OpenFilePlan};
use crate::config::Config;
use crate::error::StartError;
use crate::memory::{self, MemoryPlan};
use crate::system::{SystemClock, SystemRandom, pod_uid};
use crate::threads::raise_open_files;

#[derive(Debug)]
pub(super) struct Process {
    pub(super) config: Arc<Config>,
    pub(super) disk: Arc<dyn Disk>,
    /// Pauses and ends threads that do not call the disk in each step.
    pub(super) gate: Arc<Gate>,
    pub(super) memory: MemoryPlan,
    pub(super) open_files: OpenFilePlan,
    pub(super) capacity: BrokerCapacity,
    /// Uid of the pod, on Kubernetes.
    pub(super) pod_uid: Option<String>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) random: Arc<dyn Random>,
    pub(super) health: Arc<Health>,
    pub(super) failure: Arc<FatalFailure>,
    /// Threads for the broker's own tasks and for other brokers.
    pub(super) runtime: Handle,
    /// Threads for clients.
    pub(super) client_runtime: Handle,
    pub(super) tasks: TaskTracker,
    /// Cancelled if the start has to end.
    pub(super) stop_request: CancellationToken,
    /// Cancelled at the beginning of a stop: ends the listeners for clients and the periodic tasks.
    pub(super) stopping: CancellationToken,
    /// Cancelled at the end of a stop: ends all other tasks.
    pub(super) stopped: CancellationToken,
}

impl Process {
    /// The process of the calling task. Raises its limit of open files.
    pub(super) fn new(
        config: Config,
        disk: Arc<dyn Disk>,
        gate: Arc<Gate>,
        clients: Option<Handle>,
        other_brokers: u16,
        stop_request: CancellationToken,
    ) -> Self {
        let runtime = Handle::current();
        let (open_files, memory) = (raise_open_files(), config.memory_limit_bytes.unwrap_or_else(memory::limit));
        let brokers = u64::from(other_brokers) + 1;
        // The state of all brokers of a process is loaded at the same time.
        let MemoryPlan { waiting_fetches, coordinators, tiering, fetchers, .. } =
            MemoryPlan::from_limit(memory / brokers);
        Self {
            open_files: OpenFilePlan::new(open_files, brokers),
            capacity: capacity::of_broker(memory / brokers),
            memory: MemoryPlan { waiting_fetches, coordinators, tiering, fetchers, ..MemoryPlan::from_limit(memory) },
            config: Arc::new(config),
            disk,
            gate,
            pod_uid: pod_uid(),
            clock: Arc::new(SystemClock),
            random: Arc::new(SystemRandom),
            health: Arc::default(),
            failure: Arc::default(),
            client_runtime: clients.unwrap_or_else(|| runtime.clone()),
            runtime,
            tasks: TaskTracker::new(),
            stop_request,
            stopping: CancellationToken::new(),
            stopped: CancellationToken::new(),
        }
    }

    /// One replica fetcher for each thread, or fewer if their responses would need too much memory.
    pub(super) fn fetcher_budget(&self) -> usize {
        // An ordinary response, a supplementary one, and one for busy partitions.
        const RESPONSES_PER_FETCHER: usize = 3;
        // A response contains at least one batch, which may have a mebibyte by default.
        let response_bytes = self.config.settings.number("replica.fetch.response.max.bytes").max(1 << 20) as usize;
        self.runtime.metrics().num_workers().min(self.memory.fetchers / RESPONSES_PER_FETCHER / response_bytes)
    }

    /// Spawns a task without which the broker does not work. A stop waits for it.
    pub(super) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.failure.spawn(&self.runtime, name, self.tasks.track_future(task));
    }
}

/// Runs `work`, which blocks, on a thread of its own.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StartError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| StartError::Thread(error.to_string()))
}
