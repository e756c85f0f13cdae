// SPDX-License-Identifier: Apache-2.0
//! Reads Kafka's frames (a four-byte size, then that many bytes) from a socket.
//!
//! The announced size of a frame is checked first. The frame's buffer and its memory charge then grow with the bytes
//! that have actually been *received*, including bytes that are still in the socket. The buffer is at most four times
//! as large as the received bytes, and at least [`FIRST_BUFFER`]. So a client that announces 90 MB and sends 1 KB costs
//! 16 KiB. There is one exception, because producers send one batch after another: a frame that is at most twice as
//! long as the previous frame gets its whole buffer at once, up to [`KNOWN_BUFFER`].
//!
//! Small frames that arrive together share a buffer and are not copied. A frame that fits into its first buffer is not
//! copied either. A larger frame is copied whenever its buffer grows, but no longer after its first 1 MiB
//! (`large_frame.rs`).
//!
//! The client must keep sending: the deadline of a frame depends on how much has been received, not on the announced
//! size. While other requests wait for memory, the budget demands faster progress (`budget.rs`).
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::time::{Instant, timeout_at};

use super::budget::{BudgetConnection, Charge};
use super::direct_wake::on_own_runtime;
use super::large_frame::LargeFrame;
use super::transport::Transport;

/// Buffer of a frame before any of it is received. 200 malicious connections cost 3.2 MB, and nearly all requests
/// except Produce fit.
pub const FIRST_BUFFER: usize = 16 * 1024;
/// Maximum buffer of a frame because of the one before: 200 malicious connections cost 26 MB, all of it charged.
pub const KNOWN_BUFFER: usize = 128 * 1024;
const SIZE_PREFIX: usize = 4;
/// Buffer for the first read of an idle connection.
const IDLE_BUFFER: usize = 4 * 1024;
/// Maximum step by which a charge grows: two of the usual socket buffers. A frame with such a charge becomes a
/// [`LargeFrame`].
const LARGEST_STEP: usize = 4 * 1024 * 1024;
/// Smaller frames are not charged: all unanswered ones of a connection have at most 64 KiB. Nor are those that arrive with
/// their size prefix, in a buffer of [`IDLE_BUFFER`].
const FREE_FRAME: usize = 1024;
/// Within this time, a frame must be complete ...
const PROGRESS_TIME: Duration = Duration::from_secs(30);
/// ... or this much more of it received: 280 kbit/s, a bad mobile link.
const PROGRESS_BYTES: usize = 1024 * 1024;

/// Why the next frame cannot be read. Each error closes the connection.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The client closed the connection between two frames: the usual end.
    #[error("closed by the client")]
    Closed,
    /// The client closed the connection within a frame.
    #[error("closed by the client within a frame: received {received} of {size} bytes")]
    Truncated {
        /// Number of received bytes.
        received: usize,
        /// The announced size.
        size: usize,
    },
    /// The size is negative, smaller than any request header, or too large.
    #[error("frame size {size} is outside {min}..={max}")]
    Size {
        /// The announced size.
        size: i32,
        /// The smallest allowed size.
        min: usize,
        /// The largest allowed size: `socket.request.max.bytes`, or less before the client is authenticated.
        max: usize,
    },
    /// The client sent too little of the frame in time.
    #[error("the client sends too slowly: received {received} of {size} bytes")]
    Deadline {
        /// Number of received bytes.
        received: usize,
        /// The announced size.
        size: usize,
    },
    /// A socket error.
    #[error("cannot read from the socket: {0}")]
    Io(#[from] io::Error),
}

/// The memory of a complete frame, released with its charge when the last slice of the frame is dropped.
struct ChargedBytes<B> {
    bytes: B,
    _charge: Charge,
}

impl<B: AsRef<[u8]>> AsRef<[u8]> for ChargedBytes<B> {
    fn as_ref(&self) -> &[u8] {
        self.bytes.as_ref()
    }
}

impl<B: AsRef<[u8]> + Send + 'static> ChargedBytes<B> {
    /// The bytes of a complete frame.
    fn complete(bytes: B, mut charge: Charge) -> Bytes {
        charge.stop_growing();
        charge.shrink_to(bytes.as_ref().len());
        Bytes::from_owner(Self { bytes, _charge: charge })
    }
}

/// Reads the frames of one connection.
#[derive(Debug)]
pub struct FrameReader {
    buffer: BytesMut,
    connection: Arc<BudgetConnection>,
    /// The frame that is being received.
    current: Option<Current>,
    /// Size of the last complete frame.
    last_size: usize,
}

#[derive(Debug)]
struct Current {
    size: usize,
    /// The part of `size` that has memory.
    capacity: usize,
    charge: Option<Charge>,
    /// What is received of a large frame. Otherwise that is in [`FrameReader::buffer`].
    large: Option<LargeFrame>,
    /// Until then the frame must be complete, or have `progress` bytes.
    deadline: Instant,
    progress: usize,
}

impl Current {
    /// The capacity for the next read, at least `minimum`. `unread` returns what else has arrived.
    fn next_capacity(&self, received: usize, minimum: usize, unread: impl FnOnce() -> usize) -> usize {
        let minimum = minimum.max(self.capacity);
        if minimum >= self.size {
            return self.size;
        }
        let allowed = (received + unread()).saturating_mul(4).min(received + LARGEST_STEP).clamp(minimum, self.size);
        // Each step copies the received bytes.
        let is_worth_a_copy = allowed >= (2 * self.capacity).min(self.size).min(LARGEST_STEP);
        if is_worth_a_copy { allowed } else { self.capacity }
    }

    /// Extends the deadline if the client has sent enough.
    fn record_progress(&mut self, received: usize) {
        if received >= self.progress {
            self.progress = received + PROGRESS_BYTES;
            self.deadline = Instant::now() + PROGRESS_TIME;
        }
    }
}

impl FrameReader {
    /// Charges frames to the budget of `connection`.
    pub fn new(connection: Arc<BudgetConnection>) -> Self {
        Self { buffer: BytesMut::new(), connection, current: None, last_size: 0 }
    }

    /// Charges later frames to the budget of `connection`.
    pub fn charge_to(&mut self, connection: Arc<BudgetConnection>) {
        self.connection = connection;
    }

    /// Notes whether the broker reads from the connection at the moment.
    pub fn set_read(&self, is_read: bool) {
        if self.current.is_some() {
            self.connection.set_read(is_read);
        }
    }

    /// Whether a frame is partially received.
    pub fn in_frame(&self) -> bool {
        // An incomplete size prefix has no deadline, so the idle timeout applies.
        self.current.is_some()
    }

    /// Whether bytes were received that belong to no complete frame yet, or to one that was not returned.
    pub(super) fn has_received(&self) -> bool {
        self.in_frame() || !self.buffer.is_empty()
    }

    /// Waits for the next complete frame, returned without its size prefix. `sizes` are allowed for a frame that has
    /// not begun. Cancel safe.
    pub(super) async fn next(
        &mut self,
        transport: &mut Transport,
        sizes: RangeInclusive<usize>,
    ) -> Result<Bytes, FrameError> {
        loop {
            if self.current.is_none()
                && let Some(frame) = self.begin_frame(&sizes)?
            {
                return Ok(frame);
            }
            let Some(current) = &mut self.current else {
                if self.buffer.is_empty() {
                    // An idle connection has no buffer.
                    self.buffer = BytesMut::new();
                    transport.readable().await?;
                    self.buffer = BytesMut::with_capacity(IDLE_BUFFER);
                }
                self.buffer.reserve(IDLE_BUFFER);
                let received = self.buffer.len();
                // After a partial read tokio knows that the socket is empty, and waits without another system call.
                match transport.read(&mut self.buffer).await? {
                    0 if received == 0 => return Err(FrameError::Closed),
                    0 => return Err(FrameError::Truncated { received, size: SIZE_PREFIX }),
                    _ => continue,
                }
            };
            let received = current.large.as_ref().map_or(self.buffer.len(), LargeFrame::received);
            if received >= current.size {
                return Ok(self.complete_frame());
            }
            // A guest would copy and decrypt megabytes.
            on_own_runtime(std::future::ready(())).await;
            // The memory is charged before it is allocated.
            let minimum = (2 * self.last_size).clamp(FIRST_BUFFER, KNOWN_BUFFER);
            let capacity = current.next_capacity(received, minimum, || transport.unread_bytes());
            let size = current.size;
            if let Some(charge) = current.charge.as_mut().filter(|charge| charge.bytes() < capacity) {
                // The client cannot go on meanwhile, so the time does not count.
                charge.grow(capacity - charge.bytes()).await;
                current.deadline = Instant::now() + PROGRESS_TIME;
            }
            current.capacity = capacity;
            if capacity >= LARGEST_STEP && current.large.is_none() {
                current.large = Some(LargeFrame::new(size, &self.buffer)?);
                self.buffer = BytesMut::new();
            }
            let read = if let Some(large) = &mut current.large {
                let mut charged = large.space(capacity);
                let read = timeout_at(current.deadline, transport.read(&mut charged)).await;
                if let Ok(Ok(more)) = read {
                    large.advance(more);
                }
                read
            } else {
                if self.buffer.capacity() < capacity {
                    // As large as its charge; `reserve` would at least double the buffer. The frame does not fill it, so
                    // tokio knows after the last read that the socket is empty. Otherwise that read brings the next size.
                    let mut larger = BytesMut::with_capacity((capacity + SIZE_PREFIX).max(IDLE_BUFFER));
                    larger.extend_from_slice(&self.buffer);
                    self.buffer = larger;
                }
                timeout_at(current.deadline, transport.read(&mut self.buffer)).await
            };
            match read.map_err(|_| FrameError::Deadline { received, size })?? {
                0 => return Err(FrameError::Truncated { received, size }),
                more => {
                    self.connection.record_received(more);
                    current.record_progress(received + more);
                }
            }
        }
    }

    /// Takes the current frame, which is complete.
    fn complete_frame(&mut self) -> Bytes {
        let Current { size, charge, large, .. } = self.current.take().expect("there is a frame");
        self.last_size = size;
        if let Some(large) = large {
            return ChargedBytes::complete(large, charge.expect("a large frame is charged"));
        }
        let bytes = self.buffer.split_to(size);
        if size > FIRST_BUFFER {
            // At most the next size, which must not keep the memory of the frame.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        match charge {
            Some(charge) => ChargedBytes::complete(bytes, charge),
            None => bytes.freeze(),
        }
    }

    /// Starts the next frame if its size prefix is received. Returns it if it is complete, and so needs no deadline.
    fn begin_frame(&mut self, sizes: &RangeInclusive<usize>) -> Result<Option<Bytes>, FrameError> {
        if self.buffer.len() < SIZE_PREFIX {
            return Ok(None);
        }
        let size = self.buffer.get_i32();
        let Some(valid) = usize::try_from(size).ok().filter(|size| sizes.contains(size)) else {
            return Err(FrameError::Size { size, min: *sizes.start(), max: *sizes.end() });
        };
        if valid <= self.buffer.len() {
            self.last_size = valid;
            return Ok(Some(self.buffer.split_to(valid).freeze()));
        }
        let charge = (valid > FREE_FRAME).then(|| self.connection.start_charge());
        let deadline = Instant::now() + PROGRESS_TIME;
        self.current =
            Some(Current { size: valid, capacity: 0, charge, large: None, deadline, progress: PROGRESS_BYTES });
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes of the buffers of a frame of 1 MB that is read in packets, while the socket has `unread` further bytes.
    fn buffers(unread: usize) -> Vec<usize> {
        let mut frame =
            Current { size: 1_000_000, capacity: 0, charge: None, large: None, deadline: Instant::now(), progress: 0 };
        let mut buffers = Vec::new();
        for received in (0..frame.size).step_by(1_460) {
            frame.capacity = frame.next_capacity(received, FIRST_BUFFER, || unread);
            assert!(received < frame.capacity && frame.capacity <= FIRST_BUFFER.max(4 * (received + unread)));
            buffers.push(frame.capacity);
        }
        buffers.dedup();
        buffers
    }

    #[test]
    fn a_frame_is_not_copied_for_each_packet() {
        assert_eq!(buffers(0).len(), 7);
        assert_eq!(buffers(250_000), [1_000_000]);
    }
}
