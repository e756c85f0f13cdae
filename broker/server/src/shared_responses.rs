// SPDX-License-Identifier: Apache-2.0
//! Runs requests that carry parts for many transactions or share partitions at once. Each part runs in its own task, and
//! [`SharedResponses`] decides when to respond, so that a slow part does not hold up the rest.
use std::sync::Arc;
use std::time::Duration;

use odradek_platform::clock::Clock;
use odradek_platform::threads::spawn_detached;
use odradek_transactions::{PART_TIMEOUT_MS, SharedResponses};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;

type Machine<O> = SharedResponses<oneshot::Sender<Vec<Option<O>>>, O>;

/// The requests of one kind. `O` is the outcome of a part.
#[derive(Debug)]
pub(crate) struct SharedRequests<O> {
    machine: Mutex<Machine<O>>,
    clock: Arc<dyn Clock>,
}

impl<O: Send + 'static> SharedRequests<O> {
    pub(crate) fn new(machine: Machine<O>, clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { machine: Mutex::new(machine), clock })
    }

    /// Runs a request whose parts wait for these partitions. `start` starts the part at a position, which then reports its
    /// outcome and whether that is a success. Returns the outcomes, with `None` for a part that the sender has to retry.
    pub(crate) async fn run<F>(
        self: &Arc<Self>,
        partitions: Vec<(Arc<str>, i32)>,
        mut start: impl FnMut(usize) -> F,
    ) -> Vec<Option<O>>
    where
        F: Future<Output = (O, bool)> + Send + 'static,
    {
        let (client, mut response) = oneshot::channel();
        let count = partitions.len();
        let begun = self.lock().begin(client, partitions, self.clock.monotonic());
        // Also if this future is dropped, as when the sender disconnects.
        let expiry = Expiry { requests: self, number: begun.number };
        let has_parts = !begun.parts.is_empty();
        for part in begun.parts {
            let (requests, running) = (Arc::clone(self), start(part.index));
            // A panic fails only this part, which the sender retries.
            spawn_detached(&Handle::current(), async move {
                if let Ok((outcome, is_success)) = timeout(millis(PART_TIMEOUT_MS), running).await {
                    respond(requests.lock().complete(&part, outcome, is_success, requests.clock.monotonic()));
                }
            });
        }
        if has_parts && let Ok(Ok(outcomes)) = timeout(millis(begun.wait_ms), &mut response).await {
            return outcomes;
        }
        drop(expiry);
        response.try_recv().unwrap_or_else(|_| (0..count).map(|_| None).collect())
    }
}

impl<O> SharedRequests<O> {
    fn lock(&self) -> MutexGuard<'_, Machine<O>> {
        self.machine.lock()
    }
}

/// Ends the wait of a request when it is dropped.
struct Expiry<'a, O> {
    requests: &'a SharedRequests<O>,
    number: u64,
}

impl<O> Drop for Expiry<'_, O> {
    fn drop(&mut self) {
        respond(self.requests.lock().expire(self.number, self.requests.clock.monotonic()));
    }
}

fn respond<T>(response: Option<(oneshot::Sender<T>, T)>) {
    if let Some((client, outcomes)) = response {
        // The sender of the request may have disconnected.
        let _ = client.send(outcomes);
    }
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(ms.unsigned_abs())
}
