// SPDX-License-Identifier: Apache-2.0
//! Writes the log lines to stderr on a thread of its own, because a full pipe can block its writers for any time.
//!
//! A thread that logs normally waits until its line is written, so that a crash loses no line. After one such wait has timed
//! out, no thread waits until the output has caught up. The process therefore keeps serving, and can stop.
use std::collections::VecDeque;
use std::io::{self, Write};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// How long a thread waits for its line. A working output takes less than a millisecond, and a tenth of the interval of
/// heartbeats endangers no session.
const LINE_TIMEOUT: Duration = Duration::from_millis(200);
/// Memory for the lines that wait for the output, some 4,000 usual ones. Further lines are dropped.
const MAX_QUEUED_BYTES: usize = 1 << 20;

static QUEUE: Mutex<Queue> =
    Mutex::new(Queue { lines: VecDeque::new(), bytes: 0, pushed: 0, written: 0, dropped: 0, is_behind: false });
static LINE_PUSHED: Condvar = Condvar::new();
static LINE_WRITTEN: Condvar = Condvar::new();

struct Queue {
    lines: VecDeque<Vec<u8>>,
    /// The size of `lines`.
    bytes: usize,
    /// The number of lines that have entered the queue so far.
    pushed: u64,
    /// The number of lines that have been passed to the output so far.
    written: u64,
    /// The lines that were dropped since the last warning about that.
    dropped: u64,
    /// Whether a wait has timed out since the queue was last empty.
    is_behind: bool,
}

/// Passes each write to the queue, as one line.
pub(super) struct QueueWriter;

impl Write for QueueWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = QUEUE.lock();
        if queue.bytes >= MAX_QUEUED_BYTES {
            queue.dropped += 1;
            return Ok(line.len());
        }
        let position = queue.push(line);
        let must_wait = |queue: &mut Queue| queue.written < position && !queue.is_behind;
        if LINE_WRITTEN.wait_while_for(&mut queue, must_wait, LINE_TIMEOUT).timed_out() {
            queue.is_behind |= queue.written < position;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Queue {
    /// Returns the value that `written` has once this line is written.
    fn push(&mut self, line: &[u8]) -> u64 {
        self.lines.push_back(line.to_vec());
        self.bytes += line.len();
        self.pushed += 1;
        LINE_PUSHED.notify_one();
        self.pushed
    }
}

/// Starts the thread, which lives as long as the process.
#[expect(clippy::disallowed_methods, reason = "the thread serves all brokers of the process")]
pub(super) fn start() -> io::Result<()> {
    std::thread::Builder::new().name("log".to_owned()).spawn(write_lines).map(drop)
}

/// Queues `last_line` even if the queue is full, and waits at most `timeout` until all lines are written.
pub(super) fn finish(last_line: Option<&str>, timeout: Duration) {
    let mut queue = QUEUE.lock();
    if let Some(line) = last_line {
        queue.push(line.as_bytes());
    }
    LINE_WRITTEN.wait_while_for(&mut queue, |queue| queue.written < queue.pushed, timeout);
}

fn write_lines() {
    loop {
        let mut queue = QUEUE.lock();
        if let Some(line) = queue.lines.pop_front() {
            queue.bytes -= line.len();
            drop(queue);
            // A line that cannot be written is lost, since the report of that error would go to stderr too.
            _ = io::stderr().write_all(&line);
            QUEUE.lock().written += 1;
            LINE_WRITTEN.notify_all();
        } else if queue.dropped > 0 {
            let lines = std::mem::take(&mut queue.dropped);
            // This thread must not wait for its own line.
            queue.is_behind = true;
            drop(queue);
            tracing::warn!(lines, "dropped log lines while the standard error was blocked; it works again");
        } else {
            queue.is_behind = false;
            LINE_PUSHED.wait(&mut queue);
        }
    }
}
