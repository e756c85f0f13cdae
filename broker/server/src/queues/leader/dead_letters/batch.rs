// SPDX-License-Identifier: Apache-2.0
//! Builds a batch of dead letters. If a failed record can never be copied, its dead letter has no content and states
//! the reason, so that the record does not hold up the others. A record that tiered storage does not supply may still
//! be copied later, so its letter is postponed instead.
use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;
use odradek_log::AbortedTransaction;
use odradek_model::{Offset, Timestamp};
use odradek_partition::{Isolation, PartitionView, ReadError};
use odradek_records::{
    Batch, BatchBuilder, BatchError, BatchHeader, BatchOptions, Compression, DecompressError, MAX_DECOMPRESSED_BYTES,
    Record, RecordHeader,
};
use odradek_replication_tasks::Replica;
use odradek_share::{Letter, LetterProgress, is_aborted};
use odradek_tiering_tasks::reads::ReadPattern;

use crate::queues::MAX_LETTER_BYTES;
use crate::queues::batch_cache::{BatchCache, OpenedBatch};
use crate::tiered_reader::{ReadRequest, TieredRead, TieredReader};

/// A batch with several letters stays at about half of the default `max.message.bytes`, before compression.
const FULL_BATCH_BYTES: usize = 512 << 10;
/// No read starts after this much was read or decompressed: some milliseconds, after which others have their turn.
const MAX_SCANNED_BYTES: usize = 4 << 20;
/// What a read counts for at least: a page.
const MIN_READ_BYTES: usize = 4 << 10;
/// A letter that has failed in this many groups stays in its dead letter topic: groups can form a circle.
const MAX_FORWARDS: usize = 8;
const GROUP_HEADER: &str = "__dlq.errors.group";
const DELETED: &str = "the record was deleted from its topic";
const CORRUPT: &str = "the record's batch is corrupt";

/// The share partition whose jobs have failed.
pub(super) struct Origin {
    pub(super) replica: Arc<Replica>,
    pub(super) reader: TieredReader,
    pub(super) group: Arc<str>,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub(super) copies: bool,
    /// Whether the partition has another replica, from which a corrupt batch can be repaired.
    pub(super) is_replicated: bool,
    /// Whether the dead letter topic is compacted, and so rejects a letter without a key.
    pub(super) needs_keys: bool,
    /// The timestamp of the letters. With that of an old job, retention could delete its letter at once.
    pub(super) now_ms: Timestamp,
}

pub(super) struct Built {
    /// `None` if no offset needs a letter.
    pub(super) batch: Option<Bytes>,
    pub(super) count: usize,
    pub(super) progress: LetterProgress,
    /// The size of the letters before compression.
    pub(super) letter_bytes: usize,
    scanned_bytes: usize,
}

impl Built {
    pub(super) fn work_bytes(&self) -> usize {
        self.scanned_bytes + self.letter_bytes
    }
}

/// Why no letter was built.
pub(super) enum Obstacle {
    /// The first job or its batch exceeds the limit of this turn.
    TooLarge,
    /// A limit applies that ends by itself.
    Postponed,
    Failed(String),
}

impl From<String> for Obstacle {
    fn from(error: String) -> Self {
        Self::Failed(error)
    }
}

impl Origin {
    /// Builds or postpones the letter for at least the first offset. Stops before a job or a batch of more than `max_bytes`.
    /// Blocks on the disk.
    pub(super) fn build(&self, letters: &[Letter], batches: &BatchCache, max_bytes: usize) -> Result<Built, Obstacle> {
        let view = self.replica.view(None).map_err(|error| error.to_string())?;
        let offsets = letters.iter().flat_map(|letter| (letter.first..=letter.last).map(|offset| (offset, *letter)));
        let mut draft = Draft {
            origin: self,
            batches,
            max_bytes,
            offsets: offsets.peekable(),
            builder: None,
            transaction: None,
            is_full: false,
            last: None,
            postponed_below: 0,
        };
        let mut scanned = 0;
        while scanned < MAX_SCANNED_BYTES
            && let Some(offset) = draft.next_below(view.high_watermark())
        {
            scanned += draft.add_from_log(&view, offset)?.max(MIN_READ_BYTES);
        }
        let postponed_below = draft.postponed_below;
        let (last, letter) = match draft.last {
            Some(last) => last,
            None if draft.is_full => return Err(Obstacle::TooLarge),
            None if postponed_below > 0 => {
                let progress = LetterProgress { postponed_below, done_below: postponed_below };
                return Ok(Built { batch: None, count: 0, progress, letter_bytes: 0, scanned_bytes: scanned });
            }
            None => return Err("the new leader does not know yet that the jobs are committed".to_owned().into()),
        };
        let letter_bytes = draft.builder.as_ref().map_or(0, BatchBuilder::size_bytes);
        let count = draft.builder.as_ref().map_or(0, BatchBuilder::len);
        let batch = draft.builder.map(|builder| {
            let batch = (builder.size_bytes() <= MAX_DECOMPRESSED_BYTES).then(|| builder.build());
            // Such a large letter is alone in its batch.
            batch.filter(|batch| batch.len() <= MAX_LETTER_BYTES).unwrap_or_else(|| {
                let mut builder = BatchBuilder::new(BatchOptions::default());
                self.append(&mut builder, (last, letter), Err("the record is too large"), None);
                builder.build()
            })
        });
        let progress = LetterProgress { postponed_below, done_below: last + 1 };
        Ok(Built { batch, count, progress, letter_bytes, scanned_bytes: scanned })
    }

    fn append(
        &self,
        builder: &mut BatchBuilder,
        (offset, letter): (Offset, Letter),
        job: Result<Record<'_>, &str>,
        transaction: Option<&TransactionMark>,
    ) {
        let content = if self.copies { job } else { Err("errors.deadletterqueue.copy.record.enable is false") };
        let [partition, offset, count] =
            [self.replica.index.into(), offset, letter.delivery_count.into()].map(|number: i64| number.to_string());
        let (key, value) = content.map_or((None, None), |job| (job.key, job.value));
        let generated_key = (self.needs_keys && key.is_none())
            .then(|| format!("{}:{}:{partition}:{offset}", self.group, self.replica.topic.as_str()));
        let added = [
            ("__dlq.errors.topic", self.replica.topic.as_str()),
            ("__dlq.errors.partition", &partition),
            ("__dlq.errors.offset", &offset),
            (GROUP_HEADER, &self.group),
            ("__dlq.errors.delivery.count", &count),
            (
                "__dlq.errors.message",
                if letter.is_rejected { "rejected by a worker" } else { "the delivery limit was reached" },
            ),
        ];
        let added = added.into_iter().chain(content.err().map(|reason| ("__dlq.errors.content.omitted", reason)));
        let added = added.chain(generated_key.is_some().then_some(("__dlq.errors.key.generated", "true")));
        let added = added.chain(transaction.map(|mark| ("__dlq.errors.transaction", mark.state)));
        let added = added.chain(transaction.map(|mark| ("__dlq.errors.batch", mark.batch.as_str())));
        let added = added.map(|(key, value)| RecordHeader { key: key.as_bytes(), value: Some(value.as_bytes()) });
        let own = job.iter().flat_map(|job| job.headers.iter()).filter(|header| self.copies || names_group(header));
        let key = key.or(generated_key.as_deref().map(str::as_bytes));
        builder.append(self.now_ms, key, value, &own.chain(added).collect::<Vec<_>>());
    }

    /// Asks for a repair of the batch at `offset`. Fails if its letters must wait for that: a job whose letter has no
    /// content can never be redriven.
    fn report_corruption(&self, view: &PartitionView, offset: Offset) -> Result<(), String> {
        self.replica.suspect_batch(offset);
        let is_uploaded = view.tiered().is_some_and(|state| offset < state.tiered_end());
        if self.copies && (self.is_replicated || is_uploaded) {
            return Err(format!("the batch at offset {offset} is corrupt, and waits for its repair"));
        }
        Ok(())
    }

    fn is_in_circle(&self, job: &Record<'_>) -> bool {
        job.headers.iter().filter(names_group).count() >= MAX_FORWARDS && self.replica.settings().accepts_dead_letters
    }
}

/// The additional headers for a job that is not known to be committed.
struct TransactionMark {
    state: &'static str,
    /// Identifies the job's batch. After a truncation or in a recreated topic, another batch can have its offsets.
    batch: String,
}

/// Tells a redrive that the batch read at `offset` is not known to be committed. "open" also stands for an outcome that
/// cannot be read yet; the redrive then looks it up. `remote_aborted` comes with a batch from tiered storage.
fn transaction_state(
    view: &PartitionView,
    header: &BatchHeader,
    offset: Offset,
    remote_aborted: Option<Vec<AbortedTransaction>>,
) -> Option<&'static str> {
    if !header.is_transactional() {
        return None;
    }
    if header.last_offset() >= view.last_stable_offset() {
        return Some("open");
    }
    let aborted = remote_aborted.or_else(|| view.aborted_transactions(offset..header.next_offset()).ok());
    let Some(aborted) = aborted else { return Some("open") };
    let aborted = aborted.iter().map(|one| (one.producer_id, one.first_offset, one.last_offset));
    is_aborted(header, aborted).then_some("aborted")
}

fn names_group(header: &RecordHeader<'_>) -> bool {
    header.key == GROUP_HEADER.as_bytes()
}

/// A batch that is being filled.
struct Draft<'a, I: Iterator> {
    origin: &'a Origin,
    batches: &'a BatchCache,
    max_bytes: usize,
    offsets: Peekable<I>,
    /// Has the codec of its first job.
    builder: Option<BatchBuilder>,
    /// The mark of the batch that is being read.
    transaction: Option<TransactionMark>,
    is_full: bool,
    /// The last offset that is done.
    last: Option<(Offset, Letter)>,
    /// The letters below this offset wait for tiered storage. They all precede the letters that are done.
    postponed_below: Offset,
}

impl<I: Iterator<Item = (Offset, Letter)>> Draft<'_, I> {
    fn next_below(&mut self, end: Offset) -> Option<Offset> {
        self.offsets.peek().map(|(offset, _)| *offset).filter(|offset| *offset < end && !self.is_full)
    }

    /// Adds the letters of the batch at the next offset. Returns the bytes that it has looked at.
    fn add_from_log(&mut self, view: &PartitionView, offset: Offset) -> Result<usize, String> {
        let request = ReadRequest {
            key: self.origin.replica.key(),
            offset,
            max_bytes: 1,
            isolation: Isolation::ReadUncommitted,
            first_batch_always: true,
            pattern: ReadPattern::SingleBlock,
        };
        match self.origin.reader.read(view, request) {
            Ok(TieredRead::Local(fetched)) if fetched.records.is_empty() => self.omit_below(offset + 1, DELETED),
            Ok(TieredRead::Local(fetched)) => return self.add_bytes(view, offset, &fetched.records, None),
            Ok(TieredRead::Remote(read)) => return self.add_bytes(view, offset, &read.records, Some(read.aborted)),
            Ok(TieredRead::Gap { next_offset }) => self.omit_below(next_offset, DELETED),
            Ok(TieredRead::Pending | TieredRead::Unreadable(_)) => self.postpone_next(),
            Ok(TieredRead::Deleted) => self.omit_below(offset + 1, DELETED),
            // Retention has overtaken the view. In a tiered log, the local start would prove nothing.
            Err(ReadError::Log(odradek_log::ReadError::OffsetOutOfRange { start, .. }))
                if offset < start && view.tiered().is_none() =>
            {
                self.omit_below(offset + 1, DELETED);
            }
            Err(ReadError::Log(odradek_log::ReadError::CorruptBatch { .. } | odradek_log::ReadError::Damaged(_))) => {
                self.add_corrupt(view, offset)?;
            }
            Err(error) => return Err(format!("cannot read offset {offset}: {error}")),
        }
        Ok(0)
    }

    /// Postpones the letter for the next offset. If letters are done already, the batch ends here instead, and the next
    /// attempt begins with this letter.
    fn postpone_next(&mut self) {
        if self.last.is_some() {
            self.is_full = true;
        } else if let Some((offset, _)) = self.offsets.next() {
            self.postponed_below = offset + 1;
        }
    }

    fn add_corrupt(&mut self, view: &PartitionView, offset: Offset) -> Result<(), String> {
        self.origin.report_corruption(view, offset)?;
        self.omit_below(offset + 1, CORRUPT);
        Ok(())
    }

    fn add_bytes(
        &mut self,
        view: &PartitionView,
        offset: Offset,
        bytes: &[u8],
        remote_aborted: Option<Vec<AbortedTransaction>>,
    ) -> Result<usize, String> {
        let Ok(batch) = Batch::parse(bytes) else { return self.add_corrupt(view, offset).map(|()| 0) };
        let BatchHeader { producer_id, producer_epoch, base_sequence, .. } = batch.header;
        self.transaction = transaction_state(view, &batch.header, offset, remote_aborted)
            .map(|state| TransactionMark { state, batch: format!("{producer_id}:{producer_epoch}:{base_sequence}") });
        self.add_batch(view, &batch, offset)
    }

    fn add_batch(&mut self, view: &PartitionView, batch: &Batch<'_>, read_at: Offset) -> Result<usize, String> {
        let header = batch.header;
        if batch.bytes.len() > self.max_bytes {
            self.is_full = true;
            return Ok(0);
        }
        let verified = batch.verify();
        if verified.is_err() {
            self.origin.report_corruption(view, read_at)?;
        }
        let opened = verified.and_then(|()| self.batches.open(self.origin.replica.key(), batch, self.max_bytes));
        if matches!(opened, Err(BatchError::Decompress(DecompressError::TooLarge { .. })))
            && self.max_bytes < MAX_DECOMPRESSED_BYTES
        {
            self.is_full = true;
            return Ok(0);
        }
        let (Ok(OpenedBatch { records, cost_bytes }), Ok(compression)) = (opened, header.compression()) else {
            // The header may be wrong too, so it does not decide about further offsets.
            self.add(Err(CORRUPT), Compression::None);
            return Ok(batch.bytes.len());
        };
        for job in records.iter().map_while(Result::ok) {
            let offset = header.base_offset.saturating_add(job.offset_delta.into());
            self.omit_below(offset, DELETED);
            match self.next_below(header.next_offset()) {
                None => break,
                Some(next) if next != offset => {}
                Some(_) if header.is_control() || self.origin.is_in_circle(&job) => self.last = self.offsets.next(),
                // Each header needs 32 bytes while its letter is built, and as few as two in the batch.
                Some(_) if job.headers.len() > MAX_LETTER_BYTES / size_of::<RecordHeader<'_>>() => {
                    self.add(Err("the record has too many headers"), compression);
                }
                Some(_) => self.add(Ok(job), compression),
            }
        }
        self.omit_below(header.next_offset(), DELETED);
        Ok(cost_bytes.max(batch.bytes.len()))
    }

    fn omit_below(&mut self, end: Offset, reason: &str) {
        while self.next_below(end).is_some() {
            self.add(Err(reason), Compression::None);
        }
    }

    /// Adds the letter for the next offset, unless it has to wait for the next batch.
    fn add(&mut self, job: Result<Record<'_>, &str>, compression: Compression) {
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let bytes = job.map_or(0, |job| {
            let headers = job.headers.iter().map(|header| 2 + header.key.len() + length(header.value));
            length(job.key) + length(job.value) + headers.sum::<usize>()
        });
        if self.origin.copies && bytes > self.max_bytes {
            self.is_full = true;
            return;
        }
        let options = BatchOptions { compression, ..BatchOptions::default() };
        let builder = self.builder.get_or_insert_with(|| BatchBuilder::new(options));
        let fits = builder.is_empty() || builder.size_bytes() + bytes <= FULL_BATCH_BYTES;
        if let Some(next) = self.offsets.next_if(|_| fits) {
            self.origin.append(builder, next, job, self.transaction.as_ref().filter(|_| job.is_ok()));
            self.last = Some(next);
        }
        self.is_full = !fits || builder.size_bytes() >= FULL_BATCH_BYTES;
    }
}
