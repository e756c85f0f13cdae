// SPDX-License-Identifier: Apache-2.0
//! The state that the HTTP probes report: whether the broker is starting, serving or stopping.
//!
//! While the broker starts, the state includes the progress of recovery. This module must not depend on HTTP or on what
//! is being recovered.
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A start without progress for this long is stuck. 60 s are six times the slowest known step (reading a 1 GiB
/// segment at 100 MB/s), and six probe periods of 10 s.
pub const STUCK_AFTER: Duration = Duration::from_mins(1);

/// A thread of a serving broker that takes longer for one step hangs. The slowest known step is an fsync of 1 GiB,
/// which takes 10 s at 100 MB/s.
const HANGS_AFTER: Duration = Duration::from_secs(30);

/// A thread without which a broker is of no use, although it could still send heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VitalThread {
    /// Takes part in the quorum of the metadata log.
    MetadataNode,
    /// Applies metadata images to the replicas.
    MetadataPublisher,
}

/// The phase of the broker's life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Opening and recovering the logs.
    Starting,
    /// Serving clients.
    Serving,
    /// Finishing requests in flight.
    Stopping,
}

/// The phase and the progress, written by the start and read by the probes.
#[derive(Debug)]
pub struct Health {
    phase: AtomicU8,
    /// Whether all replicas have been in sync since the start.
    in_sync: AtomicBool,
    is_restoring: AtomicBool,
    bytes_done: AtomicU64,
    bytes_total: AtomicU64,
    logs_done: AtomicU64,
    logs_total: AtomicU64,
    last_progress: Mutex<Instant>,
    /// The action of other brokers that this one waits for, if any.
    waits_for: Mutex<Option<&'static str>>,
    /// When each [`VitalThread`] began its current step; `None` while it has nothing to do.
    steps: [Mutex<Option<Instant>>; 2],
}

impl Default for Health {
    fn default() -> Self {
        Self {
            phase: AtomicU8::new(0),
            in_sync: AtomicBool::new(false),
            is_restoring: AtomicBool::new(false),
            bytes_done: AtomicU64::new(0),
            bytes_total: AtomicU64::new(0),
            logs_done: AtomicU64::new(0),
            logs_total: AtomicU64::new(0),
            last_progress: Mutex::new(Instant::now()),
            waits_for: Mutex::new(None),
            steps: Default::default(),
        }
    }
}

impl Health {
    /// Sets the number and size of the logs to recover.
    pub fn expect(&self, logs: u64, bytes: u64) {
        self.logs_total.store(logs, Ordering::Relaxed);
        self.bytes_total.store(bytes, Ordering::Relaxed);
        self.touch();
    }

    /// Starts to count the recovery of one log of `bytes`.
    pub fn recovery(&self, bytes: u64) -> LogRecovery<'_> {
        LogRecovery { health: self, bytes, counted: 0 }
    }

    /// Number of bytes recovered so far.
    pub fn bytes_recovered(&self) -> u64 {
        self.bytes_done.load(Ordering::Relaxed)
    }

    /// Enters a phase.
    pub fn enter(&self, phase: Phase) {
        let number = match phase {
            Phase::Starting => 0,
            Phase::Serving => 1,
            Phase::Stopping => 2,
        };
        self.phase.store(number, Ordering::Release);
        self.touch();
    }

    /// The current phase.
    pub fn phase(&self) -> Phase {
        match self.phase.load(Ordering::Acquire) {
            0 => Phase::Starting,
            1 => Phase::Serving,
            _ => Phase::Stopping,
        }
    }

    /// Reports that all replicas are in sync. Later lag does not revoke it.
    pub fn set_in_sync(&self) {
        self.in_sync.store(true, Ordering::Release);
    }

    /// Reports whether the cluster may be in the middle of a restore from a backup.
    pub fn set_restoring(&self, is_restoring: bool) {
        self.is_restoring.store(is_restoring, Ordering::Release);
    }

    /// The last value of [`Self::set_restoring`]. It is cheap enough to be read for each request.
    pub fn is_restoring(&self) -> bool {
        self.is_restoring.load(Ordering::Acquire)
    }

    /// Whether the broker is ready: `Ok`, or the reason why it is not.
    ///
    /// # Errors
    /// Returns the reason while the broker is starting, restoring or stopping, or while its replicas are catching up.
    pub fn readiness(&self) -> Result<(), &'static str> {
        match self.phase() {
            Phase::Starting => Err("starting"),
            Phase::Serving if self.is_restoring() => Err("restoring"),
            Phase::Serving if !self.in_sync.load(Ordering::Acquire) => Err("replicas are catching up"),
            Phase::Serving => Ok(()),
            Phase::Stopping => Err("stopping"),
        }
    }

    /// Sets the action of other brokers that this one waits for, such as the election of a controller, or `None`.
    /// Then the start is not stuck, as a restart would not help.
    pub fn wait_for(&self, what: Option<&'static str>) {
        *self.waits_for.lock() = what;
        self.touch();
    }

    /// Reports that a thread begins a step of its work.
    pub fn begin_step(&self, thread: VitalThread) {
        self.set_step(thread, Some(Instant::now()));
        if thread == VitalThread::MetadataPublisher {
            // During a start this thread recovers the logs.
            self.touch();
        }
    }

    /// Reports that a thread has nothing to do.
    pub fn end_steps(&self, thread: VitalThread) {
        self.set_step(thread, None);
    }

    fn set_step(&self, thread: VitalThread, begun: Option<Instant>) {
        *self.steps[thread as usize].lock() = begun;
    }

    /// Whether the start makes no progress, or a [`VitalThread`] of a serving broker hangs. Then the broker sends no
    /// heartbeats, so that the controller fences it.
    pub fn is_stuck(&self) -> bool {
        if self.phase() == Phase::Starting {
            return self.waits_for().is_none() && self.since_progress() >= STUCK_AFTER;
        }
        self.steps.iter().any(|step| {
            let begun = *step.lock();
            begun.is_some_and(|begun| begun.elapsed() >= HANGS_AFTER)
        })
    }

    fn waits_for(&self) -> Option<&'static str> {
        *self.waits_for.lock()
    }

    /// The body of `/startupz`.
    pub fn progress_json(&self) -> String {
        let phase = match self.phase() {
            Phase::Starting => "starting",
            Phase::Serving => "serving",
            Phase::Stopping => "stopping",
        };
        let waits_for = self.waits_for().map_or_default(|what| format!(",\"waitsFor\":\"{what}\""));
        format!(
            "{{\"phase\":\"{phase}\"{waits_for},\"logsRecovered\":{},\"logs\":{},\"bytesRecovered\":{},\"bytes\":{},\"secondsSinceProgress\":{}}}\n",
            self.logs_done.load(Ordering::Relaxed),
            self.logs_total.load(Ordering::Relaxed),
            self.bytes_done.load(Ordering::Relaxed),
            self.bytes_total.load(Ordering::Relaxed),
            self.since_progress().as_secs()
        )
    }

    fn since_progress(&self) -> Duration {
        self.last_progress.lock().elapsed()
    }

    fn touch(&self) {
        *self.last_progress.lock() = Instant::now();
    }
}

/// Counts the recovery of one log, so that a single large one shows progress.
#[derive(Debug)]
pub struct LogRecovery<'a> {
    health: &'a Health,
    bytes: u64,
    counted: u64,
}

/// Minimum step in which progress within a log is reported, so that a log of many small batches does not spend its
/// recovery on reports. At 1 MB/s, slower than any disk, that is still once a second.
const STEP_BYTES: u64 = 1 << 20;

impl LogRecovery<'_> {
    /// Reports that `done` bytes of the log were scanned in total. Bytes beyond the log's expected size are not
    /// counted, but show that the start is not stuck.
    pub fn advance(&mut self, done: u64) {
        if done > self.bytes {
            self.health.touch();
        }
        let done = done.min(self.bytes);
        if done >= self.counted + STEP_BYTES {
            self.count_to(done);
        }
    }

    /// Reports that the log is recovered, even if not all of its bytes had to be scanned.
    pub fn finish(mut self) {
        self.count_to(self.bytes);
        self.health.logs_done.fetch_add(1, Ordering::Relaxed);
    }

    fn count_to(&mut self, done: u64) {
        self.health.bytes_done.fetch_add(done - self.counted, Ordering::Relaxed);
        self.counted = done;
        self.health.touch();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_that_waits_for_other_brokers_is_not_stuck() {
        let health = Health::default();
        *health.last_progress.lock() = Instant::now().checked_sub(STUCK_AFTER).unwrap();
        assert!(health.is_stuck());
        health.wait_for(Some("a controller"));
        *health.last_progress.lock() = Instant::now().checked_sub(STUCK_AFTER).unwrap();
        assert!(!health.is_stuck());
        assert!(health.progress_json().contains("\"waitsFor\":\"a controller\""), "{}", health.progress_json());
        health.wait_for(None);
        assert!(!health.progress_json().contains("waitsFor"));
    }

    #[test]
    fn a_broker_is_ready_once_it_serves_and_is_in_sync_until_it_stops() {
        let health = Health::default();
        assert_eq!(health.readiness(), Err("starting"));
        health.enter(Phase::Serving);
        assert_eq!(health.readiness(), Err("replicas are catching up"));
        health.set_in_sync();
        health.set_restoring(true);
        assert_eq!((health.readiness(), health.is_stuck()), (Err("restoring"), false));
        health.set_restoring(false);
        assert_eq!(health.readiness(), Ok(()));
        health.enter(Phase::Stopping);
        assert_eq!(health.readiness(), Err("stopping"));
    }

    #[test]
    fn a_serving_broker_is_stuck_while_a_vital_thread_hangs() {
        let health = Health::default();
        health.enter(Phase::Serving);
        for thread in [VitalThread::MetadataNode, VitalThread::MetadataPublisher] {
            health.begin_step(thread);
            assert!(!health.is_stuck());
            health.set_step(thread, Instant::now().checked_sub(HANGS_AFTER));
            assert!(health.is_stuck());
            health.end_steps(thread);
            assert!(!health.is_stuck());
        }
    }
}
