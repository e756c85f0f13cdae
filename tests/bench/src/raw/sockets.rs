// SPDX-License-Identifier: Apache-2.0
//! Blocking sockets that receive frames, and a wait for many of them.

use super::messages::TIMEOUT;
use anyhow::{Result, ensure};
use rustix::buffer::spare_capacity;
use rustix::event::{PollFd, PollFlags, Timespec, epoll, poll};
use rustix::io::retry_on_intr;
use std::io::Read;
use std::net::TcpStream;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

/// A connection with a receive buffer.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(crate) stream: TcpStream,
    buffer: Vec<u8>,
    /// The frames that the last read has completed.
    complete: Range<usize>,
    filled: usize,
}

impl Socket {
    /// A frame may have `capacity` bytes. If that is a multiple of the size of all frames, no byte is copied.
    pub(crate) fn new(stream: TcpStream, capacity: usize) -> Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self { stream, buffer: vec![0; capacity], complete: 0..0, filled: 0 })
    }

    /// Reads once. Returns false if the peer has closed the connection.
    pub(crate) fn receive(&mut self) -> Result<bool> {
        let mut start = self.complete.end;
        if start == self.filled || self.filled == self.buffer.len() {
            self.buffer.copy_within(start..self.filled, 0);
            (start, self.filled) = (0, self.filled - start);
        }
        ensure!(self.filled < self.buffer.len(), "a frame has more than {} bytes", self.filled);
        let count = self.stream.read(&mut self.buffer[self.filled..])?;
        self.filled += count;
        self.complete = start..start + split_frames(&self.buffer[start..self.filled]).map(<[u8]>::len).sum::<usize>();
        Ok(count > 0)
    }

    /// The frames that the last read has completed.
    pub(crate) fn frames(&self) -> impl Iterator<Item = &[u8]> {
        split_frames(&self.buffer[self.complete.clone()])
    }

    /// Reads once from a peer that must not close the connection, and returns the completed frames.
    pub(crate) fn receive_responses(&mut self) -> Result<impl Iterator<Item = &[u8]>> {
        ensure!(self.receive()?, "the server closed the connection");
        Ok(self.frames())
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

fn split_frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let size = u32::from_be_bytes(*bytes.first_chunk()?);
        bytes.split_off(..4 + size as usize)
    })
}

/// Finds the sockets that can be read without blocking.
pub(crate) struct Poller {
    epoll: OwnedFd,
    events: Vec<epoll::Event>,
}

impl Poller {
    pub(crate) fn new(sockets: impl ExactSizeIterator<Item = impl AsFd>) -> Result<Self> {
        let (epoll, events) = (epoll::create(epoll::CreateFlags::CLOEXEC)?, Vec::with_capacity(sockets.len()));
        for (index, socket) in (0..).zip(sockets) {
            epoll::add(&epoll, socket, epoll::EventData::new_u64(index), epoll::EventFlags::IN)?;
        }
        Ok(Self { epoll, events })
    }

    /// The indexes of the readable sockets. Fails if there is none within [`TIMEOUT`].
    pub(crate) fn wait(&mut self) -> Result<impl Iterator<Item = usize>> {
        let timeout = Timespec::try_from(TIMEOUT)?;
        self.events.clear();
        retry_on_intr(|| epoll::wait(&self.epoll, spare_capacity(&mut self.events), Some(&timeout)))?;
        ensure!(!self.events.is_empty(), "nothing was received within {TIMEOUT:?}");
        Ok(self.events.iter().map(|event| event.data.u64() as usize))
    }

    /// Waits until a socket is readable. Unlike epoll, poll does not round its timeout to milliseconds.
    pub(super) fn is_readable_within(&self, timeout: Duration) -> Result<bool> {
        let timeout = Timespec::try_from(timeout)?;
        Ok(retry_on_intr(|| poll(&mut [PollFd::new(&self.epoll, PollFlags::IN)], Some(&timeout)))? > 0)
    }
}
