// SPDX-License-Identifier: Apache-2.0
//! Buffer for decompressed data. Grows only with actual output.

/// Decompressed bytes that have not been consumed yet.
pub(crate) struct OutputBuffer {
    /// Always initialised, so that codecs can write to the spare part as a plain slice.
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    /// See [`Self::reserved`].
    reserved: usize,
}

impl OutputBuffer {
    /// Memory kept per thread between batches: two 1-MiB LZ4 blocks, the largest common size.
    pub(crate) const MAX_RETAINED_BYTES: usize = 2 * 1024 * 1024;

    pub(crate) fn new() -> Self {
        Self { buffer: Vec::new(), start: 0, end: 0, reserved: 0 }
    }

    /// The available bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    /// Number of available bytes.
    #[inline]
    pub(crate) fn available(&self) -> usize {
        self.end - self.start
    }

    /// The space that a codec has requested since it last added bytes. After an error, it may have written that much in vain.
    pub(crate) fn reserved(&self) -> usize {
        self.reserved
    }

    /// Removes bytes from the front.
    #[inline]
    pub(crate) fn consume(&mut self, count: usize) {
        self.start += count;
        assert!(self.start <= self.end, "cannot consume more than is available");
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) {
        self.spare(bytes.len())[..bytes.len()].copy_from_slice(bytes);
        self.advance(bytes.len());
    }

    /// Spare space of at least `count` bytes after the available ones.
    pub(crate) fn spare(&mut self, count: usize) -> &mut [u8] {
        self.reserved = count;
        if self.buffer.len() - self.end < count && self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        if self.buffer.len() - self.end < count {
            let needed = (self.end + count).max(self.buffer.len() * 2);
            self.buffer.resize(needed, 0);
        }
        &mut self.buffer[self.end..]
    }

    /// Adds `count` bytes, which a codec has written to the spare space.
    pub(crate) fn advance(&mut self, count: usize) {
        self.end += count;
        self.reserved = 0;
        assert!(self.end <= self.buffer.len(), "cannot add more than the spare space");
    }

    pub(crate) fn clear(&mut self) {
        self.start = 0;
        self.end = 0;
        self.reserved = 0;
    }

    /// Frees the memory of an unusually large batch.
    pub(crate) fn shrink(&mut self) {
        if self.buffer.len() > Self::MAX_RETAINED_BYTES {
            *self = Self::new();
        }
    }

    pub(crate) fn into_vec(mut self) -> Vec<u8> {
        self.buffer.truncate(self.end);
        self.buffer.drain(..self.start);
        self.buffer
    }
}
