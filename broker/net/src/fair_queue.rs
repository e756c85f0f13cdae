// SPDX-License-Identifier: Apache-2.0
//! Keeps busy connections out of the runtime's run queue, which is first in, first out, so that quiet connections do
//! not wait behind all of them.
//!
//! As in FQ-CoDel (RFC 8290, section 3), each connection may cause one [`QUANTUM`] of work per round. A connection that
//! has used up its quantum waits for its turn before it reads another request. A round ends when all connections that
//! were waiting at its start have had their turns. So no connection starves, and a connection that needs less than its
//! share never waits, unless it sends a burst of large requests (`begins_burst`).
//!
//! Work is counted in bytes instead of being timed, because on an overloaded machine a clock would charge a quiet
//! client for each preemption.
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::timeout;

/// Work of a connection in one round, in bytes. Appending as much takes 0.4 ms, and a turn some microseconds. The last
/// request may exceed it.
pub const QUANTUM: u64 = 512 * 1024;
/// Work for a request besides its bytes: about 10 µs.
pub const REQUEST_BYTES: u64 = 16 * 1024;
/// Connections that the queue releases at a time for each thread: one to run, and one that an idle thread can steal.
const RELEASED_PER_THREAD: usize = 2;
/// A connection stops waiting if none has had a turn for this time. The released ones may all be on a thread that waits for
/// a slow disk. Five times the longest validation of a request.
const STALL_TIME: Duration = Duration::from_millis(50);
/// Requests behind a large one that make it a burst, in bytes: more than the other four of five batches with Java's default size.
const BURST_BYTES: usize = 68 * 1024;

/// Whether a connection that was waiting for its client needs a turn before it starts this request. `unread_bytes` asks the socket.
///
/// A producer with five requests in flight sends less than a quantum, and then waits for their acknowledgements. One fetch of a
/// follower acknowledges many such producers, so their next requests arrive together. Without a turn, all would run before
/// a quiet client.
pub(super) fn begins_burst(request_bytes: usize, unread_bytes: impl FnOnce() -> usize) -> bool {
    request_bytes as u64 >= REQUEST_BYTES && unread_bytes() >= BURST_BYTES
}

/// The work that a connection has caused in a round.
#[derive(Debug, Default)]
pub struct ConnectionWork {
    bytes: AtomicU64,
    round: AtomicU64,
}

impl ConnectionWork {
    /// Counts as much work as for receiving and appending `bytes`. The sizes of requests and responses are counted already.
    pub fn add(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// A connection that `has_deferred_writes` may use half a quantum more, so that a turn rarely splits a joined write.
    pub(super) fn has_used_quantum(&self, has_deferred_writes: bool) -> bool {
        self.bytes.load(Ordering::Relaxed) >= if has_deferred_writes { QUANTUM + QUANTUM / 2 } else { QUANTUM }
    }
}

/// The busy connections of listeners that share threads. Bounded by the number of connections.
#[derive(Debug)]
pub struct FairQueue {
    /// No permit is held during I/O or a request, so a client cannot keep one.
    released: Semaphore,
    round: AtomicU64,
    turns: AtomicU64,
    stall_time: Duration,
}

impl FairQueue {
    /// A queue for connections that are served by `threads`, at least 1.
    pub fn new(threads: usize) -> Self {
        let released = Semaphore::new(threads * RELEASED_PER_THREAD);
        Self { released, round: AtomicU64::new(0), turns: AtomicU64::new(0), stall_time: STALL_TIME }
    }

    /// Sets how long connections wait while none has a turn. For tests of the order, which a pause of the machine would change.
    #[must_use]
    pub fn with_stall_time(self, stall_time: Duration) -> Self {
        Self { stall_time, ..self }
    }

    /// Counts a received request, and forgets the work of earlier rounds.
    pub(super) fn count_request(&self, work: &ConnectionWork, bytes: usize) {
        let round = self.round.load(Ordering::Relaxed);
        if work.round.swap(round, Ordering::Relaxed) != round {
            work.bytes.store(0, Ordering::Relaxed);
        }
        work.add(REQUEST_BYTES + bytes as u64);
    }

    /// Waits for the next quantum. The caller must poll this to its end, or drop it.
    pub(super) async fn wait_for_turn(&self, work: &ConnectionWork) {
        let round = self.round.load(Ordering::Relaxed);
        let mut release = pin!(self.released.acquire());
        let _permit = loop {
            let turns = self.turns.load(Ordering::Relaxed);
            match timeout(self.stall_time, &mut release).await {
                Ok(permit) => break permit,
                Err(_) if self.turns.load(Ordering::Relaxed) == turns => return work.bytes.store(0, Ordering::Relaxed),
                Err(_) => {}
            }
        };
        // The runtime first looks for readable sockets, and runs their tasks.
        yield_now().await;
        self.turns.fetch_add(1, Ordering::Relaxed);
        self.round.fetch_max(round + 1, Ordering::Relaxed);
        work.bytes.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_blocked_thread_does_not_stop_the_queue() {
        let (queue, work) = (FairQueue::new(1), ConnectionWork::default());
        let _blocked = queue.released.acquire_many(RELEASED_PER_THREAD as u32).await.unwrap();
        work.add(QUANTUM);
        timeout(Duration::from_mins(1), queue.wait_for_turn(&work)).await.unwrap();
        assert!(!work.has_used_quantum(false));
    }
}
