// SPDX-License-Identifier: Apache-2.0
//! Writes a response through TLS. File regions are read, encrypted and written [`CHUNK_BYTES`] at a time. The next
//! chunk is read only when the socket has accepted the whole previous chunk.
use std::io::{self, IoSlice};

use bytes::Bytes;
use tokio::io::AsyncWriteExt;

use super::{ResponsePart, ResponseWriter, SLICES, Stalled};
use crate::transport::TlsStream;

/// Bytes that are encrypted and written at a time: four records of the maximum size, and as much as rustls buffers. A
/// client that does not read costs this much, until its response is late.
const CHUNK_BYTES: usize = 64 * 1024;

impl ResponseWriter {
    /// Writes the rest of the response.
    pub(super) async fn write_encrypted(&mut self, stream: &mut TlsStream, stalled: Stalled<'_>) -> io::Result<()> {
        loop {
            self.discard_empty();
            if self.parts.is_empty() {
                return Ok(());
            }
            self.read_chunk().await?;
            let mut slices = [IoSlice::new(&[]); SLICES];
            let count = self.leading_bytes(&mut slices);
            let written = stalled.check(stream.write_vectored(&slices[..count])).await?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.advance_bytes(written);
            stalled.check(stream.flush()).await?;
        }
    }

    /// Reads file regions until the response starts with a chunk of bytes in memory.
    async fn read_chunk(&mut self) -> io::Result<()> {
        let (mut at, mut ready) = (0, 0);
        while at < SLICES && ready < CHUNK_BYTES {
            match self.parts.get_mut(at) {
                None => return Ok(()),
                Some(ResponsePart::File(region)) if !region.is_empty() => {
                    let wanted = CHUNK_BYTES - ready;
                    let bytes = if let Some(read) = region.read_cached(wanted).transpose() {
                        read
                    } else {
                        let mut next = region.clone();
                        let read = tokio::task::spawn_blocking(move || next.read(wanted)).await?;
                        read.inspect(|bytes| region.advance(bytes.len()))
                    };
                    let bytes = bytes.map_err(io::Error::other)?;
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
