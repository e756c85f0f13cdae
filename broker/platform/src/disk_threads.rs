// SPDX-License-Identifier: Apache-2.0
//! Separate thread pools for appends and for fsyncs.
//!
//! The runtime's own threads read cold data and do the remaining work. The pools are kept apart because a slow disk can
//! tie up many threads with one kind of work, and the other kinds must still make progress.
//!
//! An append usually takes a few microseconds, which is less than it costs to hand the work to another thread. The
//! threads that serve sockets therefore append directly, unless the disk is slow or too many of them are already
//! appending. A watchdog keeps the sockets served if such an append blocks. See
//! docs/decisions/0008-appends-run-without-the-lock.md.
mod watchdog;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use odradek_model::MonotonicTime;
use tokio::runtime::Handle;

pub use self::watchdog::InPlaceAppend;
use self::watchdog::Watchdog;
use crate::clock::Clock;
use crate::simulation::WorkKind;
use crate::threads::{RunningWork, ThreadPool, finished, start_task};

/// Maximum threads of each kind. Each partition has one append and one fsync at a time; more threads would only queue
/// at the disk.
pub const THREADS: usize = 16;

/// An append that takes longer means that the disk is slow. A thread that the kernel preempts while the processors are
/// overloaded loses 10 to 30 ms, and hand-overs would add to the load.
const SLOW_APPEND: Duration = Duration::from_millis(50);

/// How long after a slow append no thread that serves sockets appends.
const SLOW_PERIOD_MS: i64 = 1_000;

/// Stands for no slow append within [`SLOW_PERIOD_MS`], so that appends need not read the clock.
const NOT_SLOW: i64 = i64::MIN;

/// The threads of a broker that append and fsync.
#[derive(Debug)]
pub struct DiskThreads {
    appends: ThreadPool,
    fsyncs: ThreadPool,
    watchdog: Arc<Watchdog>,
    /// When the last slow append ended, a [`MonotonicTime`].
    last_slow: AtomicI64,
}

impl DiskThreads {
    /// The threads beside those of `runtime`, which serves the sockets. They start when they are needed.
    pub fn new(runtime: &Handle) -> Self {
        Self {
            appends: ThreadPool::new("append", THREADS),
            fsyncs: ThreadPool::new("fsync", THREADS),
            watchdog: Arc::new(Watchdog::new(runtime)),
            last_slow: AtomicI64::new(NOT_SLOW),
        }
    }

    /// Runs an append on a thread that may wait for the disk.
    pub fn append<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> RunningWork<T> {
        self.appends.run_as(WorkKind::Append, work)
    }

    /// Runs an fsync on a thread that may wait for the disk.
    pub fn fsync<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> RunningWork<T> {
        self.fsyncs.run_as(WorkKind::Fsync, work)
    }

    /// Whether the calling thread, which serves sockets, may append. `None` if it must use [`Self::append`].
    pub fn append_in_place(&self, clock: &dyn Clock) -> Option<InPlaceAppend<'_>> {
        let last_slow = self.last_slow.load(Ordering::Relaxed);
        if last_slow != NOT_SLOW {
            if clock.monotonic().millis_since(MonotonicTime(last_slow)) < SLOW_PERIOD_MS {
                return None;
            }
            self.last_slow.compare_exchange(last_slow, NOT_SLOW, Ordering::Relaxed, Ordering::Relaxed).ok()?;
        }
        self.watchdog.begin_append()
    }

    /// Runs `appends`, which uses [`Self::append_in_place`], and waits for its end. If the watchdog finds an append running, the
    /// wait ends at most `timeout` later, while `appends` continues.
    ///
    /// `appends` gets a task of its own, so that the caller can continue on another thread. Tokio runs a new task next on the same
    /// thread, so this needs no system call. A timer that started at once would need one.
    pub async fn run_in_place(&self, timeout: Duration, appends: impl FnOnce() + Send + 'static) {
        if !self.watchdog.is_enabled() {
            return appends();
        }
        let overdue = async {
            self.watchdog.found_append.notified().await;
            tokio::time::sleep(timeout).await;
        };
        tokio::select! {
            biased;
            () = finished(start_task(appends)) => {}
            () = overdue => {}
        }
    }

    /// How many threads of a runtime may append at the same time.
    pub fn max_in_place(&self) -> usize {
        self.watchdog.max_appends
    }

    /// Notes how long an append has taken.
    pub fn record_append(&self, duration: Duration, clock: &dyn Clock) {
        if duration > SLOW_APPEND {
            self.last_slow.fetch_max(clock.monotonic().0, Ordering::Relaxed);
        }
    }
}
