// SPDX-License-Identifier: Apache-2.0
//! Writes a response to a socket: bytes with vectored writes and file regions with sendfile, or both through TLS
//! ([`encrypted`]).
//!
//! The kernel sends the bytes that precede a file region together with the region, since each packet may wake the
//! client.
//!
//! The threads that serve sockets never wait for the disk. A file region that is not in the page cache is read on a
//! blocking thread, [`READ_BYTES`] at a time, and written from memory. No part of the region stays in memory while the
//! socket is full, so it costs no memory if the client does not read its response.
mod encrypted;

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use odradek_disk::FileRegion;
use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Flow;
use super::budget::Budget;
use super::shared_limit::LimitPermit;
use super::transport::Transport;
use super::turns::Turns;

/// A part of a response.
#[derive(Debug)]
pub enum ResponsePart {
    /// Bytes in memory.
    Bytes(Bytes),
    /// A region of a file.
    File(FileRegion),
}

impl ResponsePart {
    /// Number of bytes not yet written.
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::File(region) => region.len(),
        }
    }

    /// Whether all bytes are written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl From<Bytes> for ResponsePart {
    fn from(bytes: Bytes) -> Self {
        Self::Bytes(bytes)
    }
}

/// Slices per system call. A Fetch response has two parts per partition.
const SLICES: usize = 64;
/// Maximum bytes of a file per system call: the default of consumers' `max.partition.fetch.bytes`. One call then
/// occupies the thread for about 0.1 ms.
const SEND_BYTES: usize = 1 << 20;
/// Bytes per read of a file that is not in the page cache: about as much as a socket's buffer takes.
const READ_BYTES: usize = 256 << 10;

/// Result of an attempt to write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WriteProgress {
    /// The whole response is written.
    Done,
    /// The socket's buffer is full.
    SocketFull,
    /// The next part is a file region that is not in the page cache.
    NotCached,
}

/// A response, or the rest of it.
#[derive(Debug)]
pub(super) struct ResponseWriter {
    parts: VecDeque<ResponsePart>,
    /// The permission to encrypt large chunks.
    large_chunks: Option<LimitPermit>,
}

impl ResponseWriter {
    pub(super) fn new(parts: Vec<ResponsePart>) -> Self {
        Self { parts: parts.into(), large_chunks: None }
    }

    /// Number of bytes not yet written.
    pub(super) fn len(&self) -> usize {
        self.parts.iter().map(ResponsePart::len).sum()
    }

    /// Number of those that are in memory.
    pub(super) fn bytes_in_memory(&self) -> usize {
        self.parts.iter().filter(|part| matches!(part, ResponsePart::Bytes(_))).map(ResponsePart::len).sum()
    }

    /// Writes as much as possible without waiting; nothing if that needs TLS. Returns whether the response is complete.
    pub(super) fn try_write(&mut self, transport: &Transport) -> io::Result<bool> {
        let Transport::Plain(socket) = transport else { return Ok(false) };
        // Most responses have one part, and need no vectored write.
        if let ([ResponsePart::Bytes(bytes)], []) = self.parts.as_mut_slices() {
            match socket.try_write(bytes) {
                Ok(written) => bytes.advance(written),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            return Ok(bytes.is_empty());
        }
        self.advance(socket).map(|progress| progress == WriteProgress::Done)
    }

    /// Writes the rest of the response.
    pub(super) async fn write(
        &mut self,
        transport: &mut Transport,
        stalled: Stalled<'_>,
        disk_reads: &Arc<Turns<Flow>>,
    ) -> io::Result<()> {
        let socket = match transport {
            Transport::Plain(socket) => socket,
            Transport::Tls(stream) => return self.write_encrypted(stream, stalled, disk_reads).await,
        };
        loop {
            match self.advance(socket)? {
                WriteProgress::Done => return Ok(()),
                WriteProgress::SocketFull => stalled.check(socket.writable()).await?,
                WriteProgress::NotCached => self.write_uncached(socket, stalled, disk_reads).await?,
            }
        }
    }

    fn advance(&mut self, socket: &TcpStream) -> io::Result<WriteProgress> {
        loop {
            self.discard_empty();
            let written = match self.parts.front_mut() {
                None => return Ok(WriteProgress::Done),
                Some(ResponsePart::File(region)) if !region.is_cached(SEND_BYTES) => {
                    return Ok(WriteProgress::NotCached);
                }
                Some(ResponsePart::File(region)) => {
                    socket.try_io(Interest::WRITABLE, || region.send(socket.as_fd(), SEND_BYTES))
                }
                Some(ResponsePart::Bytes(_)) => self.write_bytes(socket),
            };
            match written {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(WriteProgress::SocketFull),
                Err(error) if error.kind() == io::ErrorKind::Unsupported => return Ok(WriteProgress::NotCached),
                Err(error) => return Err(error),
            }
        }
    }

    fn discard_empty(&mut self) {
        while self.parts.front().is_some_and(ResponsePart::is_empty) {
            self.parts.pop_front();
        }
    }

    /// Stores the leading byte parts in `slices`. Returns their number.
    fn leading_bytes<'a>(&'a self, slices: &mut [IoSlice<'a>; SLICES]) -> usize {
        let mut count = 0;
        for (slice, segment) in slices.iter_mut().zip(&self.parts) {
            let ResponsePart::Bytes(bytes) = segment else { break };
            *slice = IoSlice::new(bytes);
            count += 1;
        }
        count
    }

    /// Skips bytes of the leading byte parts.
    fn advance_bytes(&mut self, mut written: usize) {
        for segment in &mut self.parts {
            let ResponsePart::Bytes(bytes) = segment else { break };
            let part = written.min(bytes.len());
            bytes.advance(part);
            written -= part;
        }
    }

    /// Writes the leading byte parts with one system call.
    fn write_bytes(&mut self, socket: &TcpStream) -> io::Result<()> {
        let mut slices = [IoSlice::new(&[]); SLICES];
        let count = self.leading_bytes(&mut slices);
        let is_last = self.parts.iter().skip(count).all(ResponsePart::is_empty);
        let written = socket.try_io(Interest::WRITABLE, || send(socket, &slices[..count], is_last))?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        self.advance_bytes(written);
        Ok(())
    }

    /// Reads the start of the leading file region on a blocking thread, once the socket takes bytes. Discards what the
    /// socket does not take; it is in the page cache now.
    async fn write_uncached(
        &mut self,
        socket: &TcpStream,
        stalled: Stalled<'_>,
        disk_reads: &Arc<Turns<Flow>>,
    ) -> io::Result<()> {
        stalled.check(socket.writable()).await?;
        let Some(ResponsePart::File(region)) = self.parts.front_mut() else { return Ok(()) };
        let bytes = read_from_disk(region.clone(), READ_BYTES, disk_reads, stalled.flow).await?;
        if bytes.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match socket.try_write(&bytes) {
            Ok(written) => region.advance(written),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Reads the start of a region on a blocking thread when it is the client's turn.
async fn read_from_disk(
    mut region: FileRegion,
    max_bytes: usize,
    turns: &Arc<Turns<Flow>>,
    flow: &Flow,
) -> io::Result<Vec<u8>> {
    let turn = turns.acquire(flow).await;
    let reading = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        region.read(max_bytes)
    });
    reading.await?.map_err(io::Error::other)
}

/// When a client is given up that reads nothing.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stalled<'a> {
    /// The client has read nothing for this time.
    pub(super) after: Duration,
    /// And the budget for responses is exceeded, or its flow gets no more records.
    pub(super) memory: &'a Budget,
    pub(super) flow: &'a Flow,
}

impl Stalled<'_> {
    /// Waits for a part of the response to be written. Fails with `TimedOut` if the client is given up.
    async fn check<T>(self, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let mut step = pin!(step);
        loop {
            match timeout(self.after, step.as_mut()).await {
                Ok(written) => return written,
                Err(_) if self.memory.is_exceeded() || self.memory.read_allowance(self.flow).is_none() => {
                    return Err(io::ErrorKind::TimedOut.into());
                }
                Err(_) => {}
            }
        }
    }
}

/// Writes to a socket. Unless these are the last bytes of a response, the kernel waits for the next ones to fill a
/// packet.
fn send(socket: &TcpStream, bytes: &[IoSlice<'_>], is_last: bool) -> io::Result<usize> {
    #[cfg(target_os = "linux")]
    let more = if is_last { SendFlags::empty() } else { SendFlags::MORE };
    #[cfg(not(target_os = "linux"))]
    let more = SendFlags::empty();
    Ok(sendmsg(socket, bytes, &mut SendAncillaryBuffer::default(), more)?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a panic fails the test")]
    use super::*;
    use odradek_disk::{Disk, DiskFile, OpenMode, SimulatedDisk};
    use std::path::Path;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    async fn pair() -> (Transport, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (Transport::Plain(listener.accept().await.unwrap().0), client)
    }

    /// A file that does not support sendfile, so its bytes have to be read.
    fn file(bytes: &[u8]) -> Arc<dyn DiskFile> {
        let disk = SimulatedDisk::new(1);
        disk.create_dir_all(Path::new("/d")).unwrap();
        let file = disk.open(Path::new("/d/f"), OpenMode::CreateNew).unwrap();
        file.write_at(bytes, 0).unwrap();
        file
    }

    #[tokio::test]
    async fn parts_are_written_in_order() {
        let (memory, flow) = (Budget::new(0), Flow::new(None, [127, 0, 0, 1].into()));
        let stalled = Stalled { after: Duration::from_secs(5), memory: &memory, flow: &flow };
        let stored: Vec<u8> = (0..3_000_000u32).map(|at| (at % 253) as u8).collect();
        let file = file(&stored);
        let part = |from: usize, len| ResponsePart::File(FileRegion::new(Arc::clone(&file), from as u64, len));
        let mut parts = vec![ResponsePart::Bytes(Bytes::from_static(b"head"))];
        parts.extend((0..100).map(|_| ResponsePart::Bytes(Bytes::from_static(b"-"))));
        parts.extend([
            part(7, 2_900_000),
            part(0, 0),
            part(1_000, 5),
            ResponsePart::Bytes(Bytes::from_static(b"tail")),
        ]);
        let wanted = [b"head", &b"-".repeat(100)[..], &stored[7..2_900_007], &stored[1_000..1_005], b"tail"].concat();
        let (mut socket, mut client) = pair().await;
        let mut writer = ResponseWriter::new(parts);
        assert_eq!(writer.len(), wanted.len());
        let writing = async {
            assert!(!writer.try_write(&socket).unwrap(), "the file has to be read first");
            writer.write(&mut socket, stalled, &Turns::new(1)).await.unwrap();
            assert_eq!(writer.len(), 0);
            drop(socket);
        };
        let reading = async {
            let mut received = Vec::new();
            client.read_to_end(&mut received).await.unwrap();
            received
        };
        let ((), received) = tokio::join!(writing, reading);
        assert!(received == wanted, "{} bytes of {}", received.len(), wanted.len());
    }

    #[tokio::test]
    async fn truncated_file_fails_the_response() {
        let (memory, flow) = (Budget::new(0), Flow::new(None, [127, 0, 0, 1].into()));
        let stalled = Stalled { after: Duration::from_secs(5), memory: &memory, flow: &flow };
        let (mut socket, _client) = pair().await;
        let mut writer = ResponseWriter::new(vec![ResponsePart::File(FileRegion::new(file(b"short"), 3, 10))]);
        let error = writer.write(&mut socket, stalled, &Turns::new(1)).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}
