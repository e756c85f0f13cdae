// SPDX-License-Identifier: Apache-2.0
//! Writes a response through TLS. File regions are read, encrypted and written one chunk at a time. The next
//! chunk is read only when the socket has accepted the whole previous chunk.
use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::Bytes;
use tokio::io::AsyncWriteExt;
use tokio::task::yield_now;

use super::{ResponsePart, ResponseWriter, SLICES, Stalled, read_from_disk};
use crate::Flow;
use crate::direct_wake::on_own_runtime;
use crate::shared_limit::SharedLimit;
use crate::transport::TlsStream;
use crate::turns::Turns;

/// Bytes that are encrypted and written at a time: four records of the maximum size. A client that does not read costs this
/// much, until its response is late.
const CHUNK_BYTES: usize = 64 * 1024;
/// Eight records, which is as many buffers as the allocator caches for a thread. This exceeds the memory of a connection, so
/// only a limited number of responses use it.
const LARGE_CHUNK_BYTES: usize = 128 * 1024;
/// After this many bytes a response lets other connections run. That is half a quantum of the fair queue.
const BYTES_IN_A_ROW: usize = 256 * 1024;

impl ResponseWriter {
    /// Switches to large chunks if the response is long enough and the client's allowance of `limit` permits it.
    pub(crate) fn request_large_chunks(&mut self, limit: &Arc<SharedLimit>, flow: &Flow) {
        if self.len() > CHUNK_BYTES {
            self.large_chunks = limit.try_take(flow, 1);
        }
    }

    fn chunk_bytes(&self) -> usize {
        if self.large_chunks.is_some() { LARGE_CHUNK_BYTES } else { CHUNK_BYTES }
    }

    /// Writes the rest of the response.
    pub(super) async fn write_encrypted(
        &mut self,
        stream: &mut TlsStream,
        stalled: Stalled<'_>,
        disk_reads: &Arc<Turns<Flow>>,
    ) -> io::Result<()> {
        stream.get_mut().1.set_buffer_limit(Some(self.chunk_bytes()));
        self.discard_empty();
        let mut in_a_row = 0;
        while !self.parts.is_empty() {
            self.read_chunk(disk_reads, stalled.flow).await?;
            let mut slices = [IoSlice::new(&[]); SLICES];
            let count = self.leading_bytes(&mut slices);
            let written = stalled.check(stream.write_vectored(&slices[..count])).await?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.advance_bytes(written);
            // Frees the plaintext, so that only the encrypted copy waits for a slow client.
            self.discard_empty();
            stalled.check(stream.flush()).await?;
            in_a_row += written;
            if in_a_row >= BYTES_IN_A_ROW && !self.parts.is_empty() {
                in_a_row = 0;
                on_own_runtime(yield_now()).await;
            }
        }
        Ok(())
    }

    /// Reads file regions until the response starts with a chunk of bytes in memory.
    async fn read_chunk(&mut self, disk_reads: &Arc<Turns<Flow>>, flow: &Flow) -> io::Result<()> {
        let (mut at, mut ready, chunk_bytes) = (0, 0, self.chunk_bytes());
        while at < SLICES && ready < chunk_bytes {
            match self.parts.get_mut(at) {
                None => return Ok(()),
                Some(ResponsePart::File(region)) if !region.is_empty() => {
                    let wanted = chunk_bytes - ready;
                    let cached = region.read_cached(wanted).map_err(io::Error::other)?;
                    let bytes = if let Some(bytes) = cached {
                        bytes
                    } else {
                        let bytes = read_from_disk(region.clone(), wanted, disk_reads, flow).await?;
                        region.advance(bytes.len());
                        bytes
                    };
                    if bytes.is_empty() {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    self.parts.insert(at, ResponsePart::Bytes(Bytes::from(bytes)));
                }
                Some(ResponsePart::File(_)) => {
                    self.parts.remove(at);
                }
                Some(ResponsePart::Bytes(bytes)) => {
                    ready += bytes.len();
                    at += 1;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_responses_get_large_chunks_only_within_their_clients_allowance() {
        let limit = SharedLimit::new(4);
        let start = |host| {
            let mut writer = ResponseWriter::new(vec![Bytes::from(vec![0; LARGE_CHUNK_BYTES]).into()]);
            writer.request_large_chunks(&limit, &Flow::new(None, [10, 0, 0, host].into()));
            writer
        };
        let unread = [1, 1, 1, 2].map(start);
        assert_eq!(unread.each_ref().map(|writer| writer.chunk_bytes() >> 10), [128, 128, 64, 128]);
        drop(unread);
        assert_eq!(start(1).chunk_bytes(), LARGE_CHUNK_BYTES);
    }
}
