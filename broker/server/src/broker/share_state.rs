// SPDX-License-Identifier: Apache-2.0
//! Holds the share coordinators of this broker and its queue of calls to other brokers. [`crate::queues::calls`] sends
//! the queued calls.
use std::net::Ipv4Addr;
use std::sync::Arc;

use odradek_coordinator_tasks::ShareCoordinators;
use odradek_groups::Job;
use odradek_model::BrokerId;
use odradek_net::Flow;
use odradek_platform::clock::Clock;
use odradek_platform::threads::on_blocking_thread;
use odradek_share_state::ShareStateSettings;
use odradek_transactions::SharedResponses;
use odradek_wire::private::{ShareAnswer, ShareCall};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use super::Broker;
use super::shared_responses::SharedRequests;

/// How long a call may take with its retries. Longer than the election after a broker's end, and far below the 30 s for
/// which clients wait.
pub(crate) const SHARE_CALL_TIMEOUT_MS: i64 = 5_000;
/// The length of each queue of calls: one write for each of as many share partitions, 4 MB without their ranges.
pub(crate) const MAX_QUEUED_CALLS: usize = 16_384;
/// The largest batch of dead letters after compression: 32 times the default `max.message.bytes`, and a third of the
/// largest request.
pub(crate) const MAX_LETTER_BYTES: usize = 32 << 20;

/// A call that waits for its lane. Dropping it fails it.
#[derive(Debug)]
pub(crate) struct QueuedCall {
    pub(crate) to: BrokerId,
    pub(crate) call: ShareCall,
    pub(crate) answer: oneshot::Sender<ShareAnswer>,
}

type Queues = (mpsc::Receiver<QueuedCall>, mpsc::UnboundedReceiver<Job>);

#[derive(Debug)]
pub(crate) struct ShareStateParts {
    pub(crate) coordinators: Arc<ShareCoordinators>,
    pub(crate) outgoing: mpsc::Sender<QueuedCall>,
    /// The calls that other brokers send to this one.
    pub(crate) incoming: Arc<SharedRequests<ShareAnswer>>,
    /// When the last attempt to create the topic began. Held during an attempt.
    pub(crate) topic_creation: tokio::sync::Mutex<Option<Instant>>,
    /// Bytes for dead letters that wait for their partitions: the largest batch, and as much for all others.
    pub(crate) letter_bytes: Semaphore,
    /// What groups ask of share coordinators. A group waits for at most one such job.
    pub(super) jobs: mpsc::UnboundedSender<Job>,
    queues: Mutex<Option<Queues>>,
}

impl ShareStateParts {
    pub(super) fn new(memory_bytes: usize, clock: Arc<dyn Clock>, runtime: Handle) -> Self {
        let incoming = SharedRequests::new(SharedResponses::new(SHARE_CALL_TIMEOUT_MS), Arc::clone(&clock));
        let (coordinators, _no_actions) = ShareCoordinators::new(ShareStateSettings::new(memory_bytes), clock, runtime);
        let (outgoing, queue) = mpsc::channel(MAX_QUEUED_CALLS);
        let (jobs, queued_jobs) = mpsc::unbounded_channel();
        let queues = Mutex::new(Some((queue, queued_jobs)));
        Self {
            coordinators,
            outgoing,
            incoming,
            topic_creation: None.into(),
            letter_bytes: Semaphore::new(2 * MAX_LETTER_BYTES),
            jobs,
            queues,
        }
    }

    /// The other ends of `outgoing` and `jobs`, for the first caller.
    pub(crate) fn take_queues(&self) -> Option<Queues> {
        self.queues.lock().take()
    }
}

impl Broker {
    /// Runs work of share groups that reads and decompresses batches. It needs as much memory as a lookup by timestamp, so
    /// it takes turns with the clients of ListOffsets.
    pub(crate) async fn open_batches<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let turn = self.time_lookups.acquire(&Flow::new(None, Ipv4Addr::UNSPECIFIED.into())).await;
        on_blocking_thread(move || {
            let _turn = turn;
            work()
        })
        .await
    }
}
