// SPDX-License-Identifier: Apache-2.0
//! Iterates over the batches of a segment file, reading only headers or whole batches.

use crate::batch_order::BatchOrder;
use crate::damage::{ChecksumMatch, MAX_BATCH_BYTES, find_batch_end};
use crate::planted::Planted;
use odradek_disk::{DiskError, DiskFile};
use odradek_model::{NO_SEQUENCE, Offset, Timestamp};
use odradek_records::{Batch, BatchError, BatchHeader, ControlRecord, HEADER_BYTES};

/// Read size for headers: small batches share a read, and a large batch wastes little.
const HEADER_CHUNK_BYTES: usize = 16 << 10;
/// Copying a batch of this size costs about as much as a further read.
const LARGE_BATCH_BYTES: usize = 2 << 10;
/// Read size for whole batches.
const WHOLE_CHUNK_BYTES: usize = 1 << 20;
/// Size of a transaction marker: its one record has a key of 4 bytes, a value of 6, and 7 other bytes.
const MARKER_BYTES: usize = HEADER_BYTES + 17;

/// Why a scan failed.
#[derive(Debug)]
pub(crate) enum ScanError {
    /// No valid batch at this position.
    Batch(BatchError),
    Disk(DiskError),
}

impl From<DiskError> for ScanError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

impl From<BatchError> for ScanError {
    fn from(error: BatchError) -> Self {
        Self::Batch(error)
    }
}

/// The buffer of a scan that continues later.
#[derive(Debug, Default)]
pub(crate) struct ScanBuffer {
    chunk: Vec<u8>,
    position: u64,
}

impl ScanBuffer {
    /// To be called before the scan of another file.
    pub(crate) fn clear(&mut self) {
        self.chunk.clear();
    }
}

/// A cursor over the batches of a file. Buffers one chunk, or one batch if that is larger; a batch is never larger
/// than the rest of the file.
pub(crate) struct BatchScanner<'a> {
    file: &'a dyn DiskFile,
    position: u64,
    end: u64,
    chunk: Vec<u8>,
    chunk_position: u64,
    chunk_bytes: usize,
    /// Whether reads may add to the page cache.
    is_caching: bool,
}

impl<'a> BatchScanner<'a> {
    /// Scans headers, skipping most of the data.
    pub(crate) fn headers(file: &'a dyn DiskFile, position: u64, end: u64) -> Self {
        Self {
            file,
            position,
            end,
            chunk: Vec::new(),
            chunk_position: 0,
            chunk_bytes: HEADER_CHUNK_BYTES,
            is_caching: true,
        }
    }

    /// Scans whole batches, to verify checksums.
    pub(crate) fn whole(file: &'a dyn DiskFile, position: u64, end: u64) -> Self {
        Self { chunk_bytes: WHOLE_CHUNK_BYTES, ..Self::headers(file, position, end) }
    }

    /// Scans whole batches with the buffer of an earlier scan of the same file.
    pub(crate) fn resume(file: &'a dyn DiskFile, position: u64, end: u64, buffer: ScanBuffer) -> Self {
        Self { chunk: buffer.chunk, chunk_position: buffer.position, ..Self::whole(file, position, end) }
    }

    /// Reads with [`DiskFile::read_without_caching`].
    pub(crate) fn without_caching(self) -> Self {
        Self { is_caching: false, ..self }
    }

    /// The buffer, for [`Self::resume`].
    pub(crate) fn into_buffer(self) -> ScanBuffer {
        ScanBuffer { chunk: self.chunk, position: self.chunk_position }
    }

    /// Position of the next batch.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Continues at the batch at `position`. Keeps the buffer.
    pub(crate) fn seek(&mut self, position: u64) {
        self.position = position;
    }

    /// The next `wanted` bytes, or fewer at the end.
    fn bytes(&mut self, wanted: usize) -> Result<&[u8], DiskError> {
        let left = usize::try_from(self.end.saturating_sub(self.position)).unwrap_or(usize::MAX);
        let wanted = wanted.min(left);
        let chunk_end = self.chunk_position + self.chunk.len() as u64;
        if self.position < self.chunk_position || self.position + wanted as u64 > chunk_end {
            self.chunk.clear();
            self.chunk_position = self.position;
            let len = wanted.max(self.chunk_bytes).min(left);
            if self.is_caching {
                self.file.read_append(&mut self.chunk, len, self.position)?;
            } else {
                self.file.read_without_caching(&mut self.chunk, len, self.position)?;
            }
        }
        let from = (self.position - self.chunk_position) as usize;
        Ok(&self.chunk[from..(from + wanted).min(self.chunk.len())])
    }

    /// The header of the next batch, without advancing; `None` at the end. The whole batch must lie before the
    /// end.
    pub(crate) fn peek(&mut self) -> Result<Option<BatchHeader>, ScanError> {
        self.peek_with(BatchHeader::parse)
    }

    /// As [`Self::peek`], but with this base offset instead of the stored one, which may be negative.
    pub(crate) fn peek_at_offset(&mut self, base_offset: Offset) -> Result<Option<BatchHeader>, ScanError> {
        self.peek_with(|stored| {
            BatchHeader::parse(
                &[&base_offset.to_be_bytes(), stored.get(size_of::<Offset>()..).unwrap_or_default()].concat(),
            )
        })
    }

    fn peek_with(
        &mut self,
        parse: impl FnOnce(&[u8]) -> Result<BatchHeader, BatchError>,
    ) -> Result<Option<BatchHeader>, ScanError> {
        if self.position >= self.end {
            return Ok(None);
        }
        let left = self.end - self.position;
        let header = parse(self.bytes(HEADER_BYTES)?)?;
        if header.size_bytes() as u64 > left {
            let available = left as usize;
            return Err(ScanError::Batch(BatchError::Incomplete { needed: header.size_bytes(), available }));
        }
        Ok(Some(header))
    }

    /// As [`Self::peek`], but fails if the offsets of the batch overlap with those of a neighbour.
    pub(crate) fn peek_in_order(&mut self, order: &BatchOrder) -> Result<Option<BatchHeader>, ScanError> {
        let Some(header) = self.peek()? else { return Ok(None) };
        let position = self.position;
        let checked = order.check(&header, position, |after| {
            self.position = after;
            Ok::<_, ScanError>(BatchHeader::parse(self.bytes(HEADER_BYTES)?).ok())
        });
        self.position = position;
        checked.map(|()| Some(header))
    }

    /// The next batch. Call [`peek`](Self::peek) first.
    pub(crate) fn batch(&mut self, header: &BatchHeader) -> Result<Batch<'_>, ScanError> {
        let needed = header.size_bytes();
        match self.bytes(needed)? {
            bytes if bytes.len() == needed => Ok(Batch { header: *header, bytes }),
            bytes => Err(BatchError::Incomplete { needed, available: bytes.len() }.into()),
        }
    }

    /// The largest timestamp of the next batch, for a time index that is being rebuilt. Call [`peek`](Self::peek) first.
    ///
    /// A batch that fails its checksum may have had any timestamp, so it gets the highest possible one. No search by time skips
    /// it then, and retention by time keeps its segment.
    pub(crate) fn verified_timestamp(&mut self, header: &BatchHeader) -> Result<Timestamp, DiskError> {
        match self.batch(header) {
            Ok(batch) if batch.verify().is_ok() => Ok(header.max_timestamp),
            Ok(_) | Err(ScanError::Batch(_)) => Ok(Timestamp::MAX),
            Err(ScanError::Disk(error)) => Err(error),
        }
    }

    /// The control record of the next batch; `None` for data, and for a control batch that compaction has emptied. Call
    /// [`peek`](Self::peek) first.
    pub(crate) fn control(&mut self, header: &BatchHeader) -> Result<Option<ControlRecord>, ScanError> {
        if !header.is_control() {
            return Ok(None);
        }
        Ok(control_record(&self.batch(header)?)?)
    }

    /// As [`Self::control`], for a replay of headers in a segment that ends at `end_offset`. Verifies the checksum where corruption
    /// would change the outcome of other batches: in what may be a marker, and before a gap or an overlap, which a corrupt length
    /// or last offset causes. A corrupt length that leads to no valid header is an error too.
    pub(crate) fn verified_control(
        &mut self,
        header: &BatchHeader,
        end_offset: Offset,
    ) -> Result<Option<ControlRecord>, ScanError> {
        // A flipped flag leaves the other fields of a marker or a clearing record. A zeroed block also clears the number of records, and a batch
        // of data with this size has room for one or two.
        let has_fields_of_marker =
            (header.producer_id >= 0 || header.max_timestamp == -1) && header.base_sequence == NO_SEQUENCE;
        let is_unlike_data = has_fields_of_marker || !(1..=2).contains(&header.record_count);
        let may_be_marker = header.is_control() || (header.size_bytes() == MARKER_BYTES && is_unlike_data);
        if may_be_marker || self.precedes_gap_or_overlap(header, end_offset)? {
            self.batch(header)?.verify()?;
        }
        self.control(header)
    }

    fn precedes_gap_or_overlap(&mut self, header: &BatchHeader, end_offset: Offset) -> Result<bool, DiskError> {
        let position = self.position;
        self.skip(header);
        let successor = self.peek();
        self.position = position;
        match successor {
            Ok(successor) => {
                Ok(successor.map_or(end_offset, |successor| successor.base_offset) != header.next_offset())
            }
            // The scan fails at the successor. After a corrupt length, a cut there would fall into the middle of a batch.
            Err(ScanError::Batch(_)) => self.is_valid_with_other_length(header),
            Err(ScanError::Disk(error)) => Err(error),
        }
    }

    fn is_valid_with_other_length(&mut self, header: &BatchHeader) -> Result<bool, DiskError> {
        match self.batch(header) {
            Ok(batch) if batch.verify().is_ok() => return Ok(false),
            Ok(_) | Err(ScanError::Batch(_)) => {}
            Err(ScanError::Disk(error)) => return Err(error),
        }
        let searched = self.position..self.end.min(self.position + MAX_BATCH_BYTES);
        Ok(matches!(find_batch_end(self.file, *header, searched, Planted::default())?, ChecksumMatch::End(_)))
    }

    /// For a scan of headers: behind a large batch, reads only enough for a marker and the next header.
    pub(crate) fn adapt_read_size(&mut self, header: &BatchHeader) {
        if !header.is_control() {
            let is_large = header.size_bytes() >= LARGE_BATCH_BYTES;
            self.chunk_bytes = if is_large { MARKER_BYTES + HEADER_BYTES } else { HEADER_CHUNK_BYTES };
        }
    }

    /// Advances past the batch with this header.
    pub(crate) fn skip(&mut self, header: &BatchHeader) {
        self.position += header.size_bytes() as u64;
    }
}

/// The control record of a batch, if it has one.
pub(crate) fn control_record(batch: &Batch<'_>) -> Result<Option<ControlRecord>, BatchError> {
    if !batch.header.is_control() {
        return Ok(None);
    }
    let records = batch.records()?;
    let first = records.iter().next().transpose()?;
    Ok(first.map(|record| ControlRecord::parse(record.key, record.value)).transpose()?)
}
