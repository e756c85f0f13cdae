// SPDX-License-Identifier: Apache-2.0
//! Buffers the lines of a stream between the thread that reads records and the HTTP connection. Each stream gets its
//! own buffer, so a slow browser does not delay other browsers.
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::limits::STREAM_BUFFER_BYTES;

/// The connection takes lines up to this size at a time.
const CHUNK_BYTES: usize = 64 << 10;
/// How long a writer waits for a browser that is behind, until the buffer is empty again. The writer holds memory that
/// all readers share meanwhile. A burst can be larger than the buffer, and a browser that keeps up gets all of it.
const PUSH_PATIENCE: Duration = Duration::from_secs(1);
/// How long a search waits for a browser that takes nothing. Other visitors may wait for its permit.
const SEARCH_PATIENCE: Duration = Duration::from_secs(30);

/// What happens to a line for a buffer that stays full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Overflow {
    /// The oldest lines are dropped, and their records are counted.
    DropOldest,
    /// The line is added, and the writer is told to pause.
    Pause,
}

#[derive(Debug)]
pub(super) struct Buffer {
    overflow: Overflow,
    state: Mutex<State>,
    has_space: Condvar,
    has_lines: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Each with whether it is a record.
    lines: VecDeque<(Box<[u8]>, bool)>,
    bytes: usize,
    /// Records that were dropped since the last chunk.
    dropped: u64,
    /// When the buffer became full, until it is empty again.
    behind_since: Option<Instant>,
    is_closed: bool,
}

impl State {
    fn is_full(&self, further_bytes: usize) -> bool {
        !self.is_closed && !self.lines.is_empty() && self.bytes + further_bytes > STREAM_BUFFER_BYTES
    }

    fn pop(&mut self) -> Option<(Box<[u8]>, bool)> {
        self.lines.pop_front().inspect(|(line, _)| self.bytes -= line.len())
    }
}

impl Buffer {
    pub(super) fn new(overflow: Overflow) -> Self {
        Self { overflow, state: Mutex::default(), has_space: Condvar::new(), has_lines: Notify::new() }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Adds a line, and may block the thread. Returns false if the buffer is full or closed.
    pub(super) fn push(&self, line: Box<[u8]>, is_record: bool) -> bool {
        let mut state = self.lock();
        if state.is_full(line.len()) {
            let patience = PUSH_PATIENCE.saturating_sub(state.behind_since.get_or_insert_with(Instant::now).elapsed());
            self.has_space.wait_while_for(&mut state, |state| state.is_full(line.len()), patience);
        }
        while self.overflow == Overflow::DropOldest && state.is_full(line.len()) {
            state.dropped += state.pop().map_or(0, |(_, is_record)| u64::from(is_record));
        }
        let goes_on = !state.is_closed && !state.is_full(line.len());
        state.bytes += line.len();
        state.lines.push_back((line, is_record));
        self.has_lines.notify_one();
        goes_on
    }

    /// Blocks the thread until the receiver has taken all lines. Returns false if it takes none for a long time, or if
    /// the buffer is closed.
    pub(super) fn wait_for_receiver(&self) -> bool {
        let mut state = self.lock();
        while !state.is_closed && !state.lines.is_empty() {
            let before = state.bytes;
            let is_unchanged = |state: &mut State| !state.is_closed && state.bytes == before;
            self.has_space.wait_while_for(&mut state, is_unchanged, SEARCH_PATIENCE);
            if state.bytes == before {
                return false;
            }
        }
        !state.is_closed
    }

    /// Adds the last line without waiting, and closes the buffer.
    pub(super) fn finish(&self, line: Box<[u8]>) {
        let mut state = self.lock();
        state.bytes += line.len();
        state.lines.push_back((line, false));
        drop(state);
        self.close();
    }

    /// The writer ends, and [`Self::take`] ends after the remaining lines.
    pub(super) fn close(&self) {
        self.lock().is_closed = true;
        self.has_space.notify_one();
        self.has_lines.notify_one();
    }

    /// Waits for lines. Returns the number of records that were dropped before them, and the lines.
    pub(super) async fn take(&self) -> Option<(u64, Vec<u8>)> {
        loop {
            {
                let mut state = self.lock();
                let mut chunk = Vec::with_capacity(state.bytes.min(CHUNK_BYTES));
                while state
                    .lines
                    .front()
                    .is_some_and(|(line, _)| chunk.is_empty() || chunk.len() + line.len() <= CHUNK_BYTES)
                    && let Some((line, _)) = state.pop()
                {
                    chunk.extend_from_slice(&line);
                }
                if state.lines.is_empty() {
                    state.behind_since = None;
                }
                if !chunk.is_empty() {
                    self.has_space.notify_one();
                    return Some((std::mem::take(&mut state.dropped), chunk));
                }
                if state.is_closed {
                    return None;
                }
            }
            self.has_lines.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const LINES: usize = 3000;

    fn line(number: usize) -> Box<[u8]> {
        format!("{number:1023}\n").into_bytes().into()
    }

    async fn take_all(buffer: &Buffer) -> (usize, Vec<usize>) {
        let (mut dropped, mut numbers) = (0, Vec::new());
        while let Some((count, chunk)) = buffer.take().await {
            dropped += count as usize;
            numbers.extend(str::from_utf8(&chunk).unwrap().lines().map(|line| line.trim().parse::<usize>().unwrap()));
        }
        (dropped, numbers)
    }

    #[tokio::test]
    async fn a_tail_without_a_reader_keeps_the_newest_mebibyte_and_counts_the_rest() {
        let buffer = Buffer::new(Overflow::DropOldest);
        assert!(buffer.push(line(0), false));
        assert!((0..LINES).all(|number| buffer.push(line(number), true)));
        buffer.close();
        assert_eq!(take_all(&buffer).await, (LINES - 1024, (LINES - 1024..LINES).collect()));
    }

    #[tokio::test]
    async fn a_search_waits_for_its_reader() {
        let buffer = Arc::new(Buffer::new(Overflow::Pause));
        let writer = Arc::clone(&buffer);
        std::thread::spawn(move || {
            let push = |number| writer.push(line(number), true) || writer.wait_for_receiver();
            (0..LINES).all(|number| push(number) && writer.lock().bytes <= STREAM_BUFFER_BYTES);
            writer.finish(line(LINES));
        });
        assert_eq!(take_all(&buffer).await, (0, (0..=LINES).collect()));
    }

    #[test]
    fn a_closed_connection_ends_a_waiting_search() {
        let (buffer, begun) = (Buffer::new(Overflow::Pause), Instant::now());
        assert!((0..1024).all(|number| buffer.push(line(number), true)));
        assert!(!buffer.push(line(0), true));
        std::thread::scope(|scope| {
            scope.spawn(|| buffer.close());
            assert!(!buffer.wait_for_receiver());
        });
        assert!(begun.elapsed() < SEARCH_PATIENCE);
    }
}
