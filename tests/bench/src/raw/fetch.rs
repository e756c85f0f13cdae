// SPDX-License-Identifier: Apache-2.0
//! Fetch of version 4 for one topic, as the floors serve it (FetchRequest.json, FetchResponse.json).

use super::batch::Batch;
use super::messages::CORRELATION_ID;
use anyhow::{Context, Result};
use odradek_harness::codec::{FrameReader, FrameWriter};
use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// A file whose batches all have the same size, so that it needs no index.
pub(crate) struct FloorLog {
    pub(crate) file: File,
    batch_bytes: u64,
    batch_records: i64,
    end: i64,
}

impl FloorLog {
    /// Creates a log with `count` copies of the batch.
    pub(crate) fn create(path: &Path, batch: &Batch, count: usize) -> Result<Self> {
        let (batch_bytes, batch_records) = (batch.bytes.len() as u64, batch.records as i64);
        let mut log = Self { file: File::create_new(path)?, batch_bytes, batch_records, end: 0 };
        let mut bytes = batch.bytes.clone();
        for _ in 0..count {
            log.append(&mut bytes)?;
        }
        Ok(log)
    }

    pub(crate) fn end(&self) -> i64 {
        self.end
    }

    /// Sets the base offset of the batch, and writes it.
    pub(crate) fn append(&mut self, batch: &mut [u8]) -> Result<()> {
        batch[..8].copy_from_slice(&self.end.to_be_bytes());
        self.end += self.batch_records;
        Ok(self.file.write_all(batch)?)
    }

    fn position(&self, offset: i64) -> u64 {
        (offset.clamp(0, self.end) / self.batch_records) as u64 * self.batch_bytes
    }
}

/// The response to a request, without the bytes of its batches.
pub(crate) struct FetchResponse<'a> {
    /// For each partition: the bytes that precede its batches, its file, and the batches' place in that file.
    pub(crate) parts: Vec<(Vec<u8>, &'a File, Range<u64>)>,
}

impl<'a> FetchResponse<'a> {
    pub(crate) fn new(request: &[u8], logs: &'a [FloorLog]) -> Result<Self> {
        let mut request = FrameReader(request);
        request.take(CORRELATION_ID.start)?;
        // The replica id, the wait, both sizes and the isolation level are ignored.
        let (correlation_id, _client_id, _ignored) = (request.int32()?, request.string()?, request.take(17)?);
        let (topic, count) = (request.topic()?, request.int32()?);
        let mut header = FrameWriter::response(correlation_id).int32(0).topic(topic).int32(count);
        let (mut parts, mut size) = (Vec::new(), 0);
        for _ in 0..count {
            let (partition, offset, max_bytes) = (request.int32()?, request.int64()?, request.int32()? as u64);
            let log = logs.get(partition as usize).context("no such partition")?;
            let start = log.position(offset);
            let length = (log.position(log.end) - start).min(max_bytes - max_bytes % log.batch_bytes);
            let fields = std::mem::take(&mut header).int32(partition).int16(0).int64(log.end).int64(log.end);
            let fields = fields.int32(0).int32(length as i32).0;
            size += fields.len() as u32 + length as u32;
            parts.push((fields, &log.file, start..start + length));
        }
        let first = parts.first_mut().context("a Fetch without a partition")?;
        first.0[..4].copy_from_slice(&(size - 4).to_be_bytes());
        Ok(Self { parts })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.iter().all(|(_, _, range)| range.is_empty())
    }

    /// Replaces `frame` with the whole response.
    pub(crate) fn read_into(&self, frame: &mut Vec<u8>) -> Result<()> {
        let length = |range: &Range<u64>| (range.end - range.start) as usize;
        frame.resize(self.parts.iter().map(|(header, _, range)| header.len() + length(range)).sum(), 0);
        let mut rest = frame.as_mut_slice();
        for (header, file, range) in &self.parts {
            rest.write_all(header)?;
            file.read_exact_at(rest.split_off_mut(..length(range)).expect("the frame fits all parts"), range.start)?;
        }
        Ok(())
    }
}
