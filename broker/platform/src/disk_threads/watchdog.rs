// SPDX-License-Identifier: Apache-2.0
//! Counts the appends of the threads that serve sockets, and keeps the sockets served while such an append blocks.
//!
//! A free thread is not enough for that. Only one thread of a tokio runtime waits for sockets and timers, and the other idle
//! threads sleep. If that thread receives a single request, it serves the request without waking another thread. So while its
//! append blocks, the runtime notices no socket and no timer, however many threads are idle.
//!
//! Waking a thread before each append would cost more than the append. Instead, a watchdog thread checks every [`INTERVAL`]
//! whether an append is running, and then wakes an idle thread. The watchdog runs only while there are appends.
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU8, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;

use crate::threads::{ThreadPool, spawn_detached};

/// The longest time for which a blocked append keeps a runtime from noticing its sockets. Each check costs a system call.
const INTERVAL: Duration = Duration::from_millis(20);

/// A bit of [`RuntimeAppends::running`] that prevents further appends until the running ones have ended. Without it, a stalled
/// volume would block each thread that the watchdog wakes.
const DRAINING: usize = 1 << (usize::BITS - 1);

/// The watchdog thread is not running.
const STOPPED: u8 = 0;
/// No append has begun since the last check.
const QUIET: u8 = 1;
/// An append has begun since the last check.
const ACTIVE: u8 = 2;

/// The appends of one runtime's threads.
#[derive(Debug)]
struct RuntimeAppends {
    runtime: Handle,
    /// The number of running appends, and [`DRAINING`].
    running: AtomicUsize,
}

impl RuntimeAppends {
    fn new(runtime: Handle) -> Self {
        Self { runtime, running: AtomicUsize::new(0) }
    }
}

/// Limits and watches the appends of both runtimes of a broker.
#[derive(Debug)]
pub(super) struct Watchdog {
    own: RuntimeAppends,
    /// The runtime that serves clients, from its first append on. It has as many threads as the broker's own runtime.
    clients: OnceLock<RuntimeAppends>,
    /// Maximum running appends of each runtime: one thread always serves, unless there is only one.
    pub(super) max_appends: usize,
    /// `None` if each runtime has a single thread, as in the simulation. Then there is no thread to wake.
    thread: Option<ThreadPool>,
    /// [`STOPPED`], [`QUIET`] or [`ACTIVE`].
    state: AtomicU8,
    /// Notified by each check that finds a running append.
    pub(super) found_append: Notify,
}

impl Watchdog {
    pub(super) fn new(runtime: &Handle) -> Self {
        let workers = runtime.metrics().num_workers();
        Self {
            own: RuntimeAppends::new(runtime.clone()),
            clients: OnceLock::new(),
            max_appends: workers.saturating_sub(1).max(1),
            thread: (workers > 1).then(|| ThreadPool::new("watchdog", 1)),
            state: AtomicU8::new(STOPPED),
            found_append: Notify::new(),
        }
    }

    /// Whether a runtime has another thread that can take over from a blocked one.
    pub(super) fn is_enabled(&self) -> bool {
        self.thread.is_some()
    }

    /// Counts an append of the calling thread. `None` if its runtime cannot spare the thread.
    pub(super) fn begin_append(self: &Arc<Self>) -> Option<InPlaceAppend<'_>> {
        let appends = match Handle::try_current() {
            Ok(current) if current.id() != self.own.runtime.id() => {
                self.clients.get_or_init(|| RuntimeAppends::new(current))
            }
            _ => &self.own,
        };
        let before = appends.running.fetch_add(1, SeqCst);
        let append = InPlaceAppend(&appends.running);
        if before >= self.max_appends {
            return None;
        }
        // The append is counted first. So a watchdog that is about to stop finds either the count or the changed state.
        if let Some(thread) = &self.thread
            && self.state.load(SeqCst) != ACTIVE
            && self.state.swap(ACTIVE, SeqCst) == STOPPED
        {
            let watchdog = Arc::clone(self);
            thread.run(move || watchdog.watch());
        }
        Some(append)
    }

    /// Checks both runtimes until an interval passes without an append. Blocks.
    fn watch(&self) {
        loop {
            #[expect(clippy::disallowed_methods, reason = "the runtime's timers stop while an append blocks")]
            std::thread::sleep(INTERVAL);
            let mut is_needed = self.state.swap(QUIET, SeqCst) == ACTIVE;
            for appends in std::iter::once(&self.own).chain(self.clients.get()) {
                // The append may be a fast one that has just begun. Treating it as blocked costs only a needless wake-up.
                if appends.running.try_update(SeqCst, SeqCst, |count| (count > 0).then_some(count | DRAINING)).is_ok() {
                    is_needed = true;
                    // The woken thread runs this task, and then waits for the sockets and timers.
                    spawn_detached(&appends.runtime, async {});
                    self.found_append.notify_waiters();
                }
            }
            if !is_needed && self.state.compare_exchange(QUIET, STOPPED, SeqCst, SeqCst).is_ok() {
                return;
            }
        }
    }
}

/// An append of a thread that serves sockets.
#[derive(Debug)]
pub struct InPlaceAppend<'a>(&'a AtomicUsize);

impl Drop for InPlaceAppend<'_> {
    fn drop(&mut self) {
        if self.0.fetch_sub(1, SeqCst) == DRAINING + 1 {
            // This fails only if another thread has been counted meanwhile, and that thread then clears the bit.
            _ = self.0.compare_exchange(DRAINING, 0, SeqCst, SeqCst);
        }
    }
}
