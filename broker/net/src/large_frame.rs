// SPDX-License-Identifier: Apache-2.0
//! Allocates the buffer of a frame of several megabytes directly from the operating system, and returns it as soon as
//! the frame is dropped.
//!
//! The allocator would keep the memory for another second, so a client that sends one such frame after another would
//! use many times the memory that it is charged for.
use std::io;

use memmap2::MmapMut;

/// A frame that is being received. It has address space for all of its bytes, but takes memory only for the received ones.
#[derive(Debug)]
pub(super) struct LargeFrame {
    bytes: MmapMut,
    received: usize,
}

impl LargeFrame {
    /// A frame of `size` bytes that begins with `received`.
    ///
    /// # Errors
    /// Fails if the system has no address space, or the process has too many mappings (usually 65,530).
    ///
    /// # Panics
    /// If `received` is longer than the frame.
    pub(super) fn new(size: usize, received: &[u8]) -> io::Result<Self> {
        let mut bytes = MmapMut::map_anon(size)?;
        bytes[..received.len()].copy_from_slice(received);
        Ok(Self { bytes, received: received.len() })
    }

    /// Number of received bytes.
    pub(super) fn received(&self) -> usize {
        self.received
    }

    /// Where the next bytes belong, up to the position `end`.
    pub(super) fn space(&mut self, end: usize) -> &mut [u8] {
        &mut self.bytes[self.received..end]
    }

    /// Notes that the first `count` bytes of [`Self::space`] were written.
    pub(super) fn advance(&mut self, count: usize) {
        self.received += count;
    }
}

impl AsRef<[u8]> for LargeFrame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.received]
    }
}
