// SPDX-License-Identifier: Apache-2.0
//! Writes the lines of the audit log to its output, on a thread of its own, because the output may block for any time.
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use odradek_audit::{AuditLog, Batch};
use odradek_platform::threads::{ThreadPool, finished};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{ActiveLog, Audit, BEGIN_TIMEOUT, TopicCopy};

/// A pipe keeps a write of this size together (`PIPE_BUF`), even if the broker's log goes to the same pipe.
const WRITE_BYTES: usize = 4096;
/// The pause after a failed write.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long a stop waits for the summaries. A pipe takes the largest table in less.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// How long the end of a stop waits for the few lines since then.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

impl Audit {
    /// Writes all summaries, because the broker is stopping.
    pub async fn flush(&self) {
        let Some(active) = &self.active else { return };
        active.update(AuditLog::flush);
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        while !active.is_flushed() && Instant::now() < deadline {
            sleep(FLUSH_CHECK_INTERVAL).await;
        }
        if active.copy.as_ref().is_some_and(|copy| !copy.is_complete()) {
            tracing::warn!(
                "stopping before the audit topic has accepted the last lines; only the standard output has them"
            );
        }
    }

    /// Writes the lines until `stop`, and then the summaries and the line `stop`.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let Some(active) = &self.active else { return };
        let mut writing = pin!(active.write_until(&stop));
        let given_up = async {
            stop.cancelled().await;
            sleep(STOP_TIMEOUT).await;
        };
        tokio::select! {
            () = &mut writing => {}
            () = given_up => tracing::warn!("the output of the audit log is blocked; stopping without its last lines"),
            () = active.tick() => {}
        }
    }
}

impl ActiveLog {
    fn is_flushed(&self) -> bool {
        let log = self.log.lock();
        !log.has_lines() && self.copy.as_ref().is_none_or(TopicCopy::is_complete)
    }

    /// Takes the next lines for the output, and copies them for the topic.
    fn take(&self) -> Option<Batch> {
        let mut log = self.log.lock();
        let batch = log.take(WRITE_BYTES, self.clock.now_ms())?;
        if let Some(copy) = &self.copy {
            self.metrics.audit.lost_events.inc_by(copy.push(batch.clone()));
        }
        Some(batch)
    }

    /// Never returns.
    async fn tick(&self) {
        loop {
            let pause_ms = self.update(|log, now| log.tick(now).millis_since(now.monotonic));
            sleep(Duration::from_millis(pause_ms.max(1).unsigned_abs())).await;
        }
    }

    async fn write_until(&self, stop: &CancellationToken) {
        let thread = ThreadPool::new("audit", 1);
        let mut is_stopped = false;
        loop {
            if !is_stopped && stop.is_cancelled() {
                self.update(AuditLog::stop);
                is_stopped = true;
            }
            match self.take() {
                Some(batch) => self.write(&thread, batch).await,
                None if is_stopped => return,
                None => drop(stop.run_until_cancelled(self.has_lines.notified()).await),
            }
        }
    }

    /// Returns once the output has accepted all lines, and reports it as blocked while that takes long.
    async fn write(&self, thread: &ThreadPool, batch: Batch) {
        let (lines, is_blocked) = (Bytes::from(batch.text), &self.metrics.audit.is_blocked);
        let mut writing = pin!(self.write_all(thread, lines));
        if timeout(BEGIN_TIMEOUT, &mut writing).await.is_err() {
            is_blocked.set(1);
            writing.await;
            is_blocked.set(0);
            tracing::warn!(
                "the output of the audit log was blocked, and changes were rejected meanwhile; it works again"
            );
        }
        self.changes_written.send_replace(batch.changes_end);
    }

    async fn write_all(&self, thread: &ThreadPool, mut lines: Bytes) {
        let mut has_failed = false;
        while !lines.is_empty() {
            let (output, rest) = (Arc::clone(&self.options.output), lines.clone());
            match finished(thread.run(move || output.write(&rest))).await {
                Ok(written @ 1..) => lines.advance(written),
                failed => {
                    if !std::mem::replace(&mut has_failed, true) {
                        let error = failed.err().map(|error| error.to_string());
                        tracing::error!(error, "cannot write the audit log; rejecting changes until it works");
                    }
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}
