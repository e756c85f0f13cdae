// SPDX-License-Identifier: Apache-2.0
//! Writes a response through TLS. File regions are read, encrypted and written [`CHUNK_BYTES`] at a time. The next
//! chunk is read only when the socket has accepted the whole previous chunk.
use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::Bytes;
use tokio::io::AsyncWriteExt;

use super::{ResponsePart, ResponseWriter, SLICES, Stalled, read_from_disk};
use crate::Flow;
use crate::transport::TlsStream;
use crate::turns::Turns;

/// Bytes that are encrypted and written at a time: eight records of the maximum size, which is as many buffers as the
/// allocator caches for a thread. A client that does not read costs this much, until its response is late.
const CHUNK_BYTES: usize = 128 * 1024;

impl ResponseWriter {
    /// Writes the rest of the response.
    pub(super) async fn write_encrypted(
        &mut self,
        stream: &mut TlsStream,
        stalled: Stalled<'_>,
        disk_reads: &Arc<Turns<Flow>>,
    ) -> io::Result<()> {
        stream.get_mut().1.set_buffer_limit(Some(CHUNK_BYTES));
        self.discard_empty();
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
        }
        Ok(())
    }

    /// Reads file regions until the response starts with a chunk of bytes in memory.
    async fn read_chunk(&mut self, disk_reads: &Arc<Turns<Flow>>, flow: &Flow) -> io::Result<()> {
        let (mut at, mut ready) = (0, 0);
        while at < SLICES && ready < CHUNK_BYTES {
            match self.parts.get_mut(at) {
                None => return Ok(()),
                Some(ResponsePart::File(region)) if !region.is_empty() => {
                    let wanted = CHUNK_BYTES - ready;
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
