// SPDX-License-Identifier: Apache-2.0
//! Copies the dead letters of a share group (KIP-1191) back to the partitions that their jobs came from. Each letter is
//! copied at least once.
//!
//! Any producer that can write to the dead letter topic can forge a letter, and the copy is written with the caller's
//! permissions. A redrive therefore writes only to the group's own partitions.
//!
//! The position in the dead letter topic is stored as the start offsets of a share group that has no members. Unlike
//! committed offsets, start offsets do not expire, and they do not carry over to a recreated topic. The module `trail` finds the
//! position again in a restored topic.
//!
//! The position never passes a letter that a later redrive may want to send, such as one that the filter does not select.
//! The module `sent` remembers the letters that were sent from beyond such a letter.

mod backlog;
mod sent;
mod trail;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU32;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use odradek_client::{Acks, Client, ConsumedRecord, NewRecord, Producer, ProducerOptions, Write};
use odradek_model::{Offset, TopicPartition};
use odradek_records::{BatchBuilder, BatchOptions, Compression, RecordHeader};
use odradek_wire::ErrorCode;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

use crate::command::Command;
use crate::error::Error;
use crate::letter_marks::{JobTransaction, TransactionLookup, key_of_job};
use crate::overview::REDRIVE_SUFFIX;
use crate::position::now_ms;
use crate::records::{Cursor, Filter, RecordId, TopicMask, Verdict};
pub use backlog::{Backlog, source_topic};
pub(crate) use backlog::{HEADER_PREFIX, letter_header};
pub(crate) use sent::SENT_LETTERS_SUFFIX;
use trail::Fingerprint;
pub(crate) use trail::fingerprint;

/// After a crash, the letters of about this time are copied again.
const STORE_INTERVAL: Duration = Duration::from_secs(1);
/// Memory for decompressed letters, besides one of any size. Four batches of the default size.
const MAX_BUFFERED_BYTES: usize = 4 << 20;
/// A larger job is compressed at the first attempt. The default of `max.message.bytes`.
const MAX_UNCOMPRESSED_BYTES: usize = 1 << 20;

/// Which dead letters to copy, and how fast.
#[derive(Clone, Debug)]
pub struct RedriveRequest {
    /// Selects the letters. The others are kept for a later redrive.
    pub filter: Filter,
    /// Decodes and masks the letters for the filter. The copies always contain the stored bytes.
    pub mask: TopicMask,
    /// Gives up the letters that name no partition of the group or whose transaction has an unknown outcome, instead of
    /// keeping them.
    pub skips_unknown: bool,
    /// For a process that others use: keeps larger letters, and letters for which the filter could take too long.
    pub max_letter_bytes: Option<usize>,
    /// Most jobs a second.
    pub rate: NonZeroU32,
    /// Most jobs in all.
    pub limit: Option<u64>,
    /// Only counts the letters.
    pub dry_run: bool,
}

/// What a redrive has done so far.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "RedriveProgress")]
pub struct Progress {
    pub group: String,
    pub dead_letter_topic: String,
    /// The topics of the group. No other topic is written.
    pub topics: BTreeSet<String>,
    /// False for a dry run.
    pub changed: bool,
    /// Jobs that were written, or would be in a dry run.
    pub redriven: u64,
    /// Skipped records that are no letters of this group.
    pub of_other_groups: u64,
    /// Letters that name no partition of the group. They are kept, unless the request says to skip them.
    pub of_other_topics: u64,
    /// Skipped letters without the key, value and headers of their job.
    pub without_content: u64,
    /// Offsets that existed at the start, and are not handled yet.
    pub remaining: i64,
    /// Letters that are kept because they do not match the filter.
    pub not_selected: u64,
    /// Letters that are kept because they cannot be decoded, so that the filter cannot read them.
    pub unchecked: u64,
    /// Letters that are kept because they exceed the limits of the console.
    pub too_large: u64,
    /// Skipped letters whose job belongs to an aborted transaction.
    pub aborted: u64,
    /// Letters that are kept because the transaction of their job is still open.
    pub in_open_transactions: u64,
    /// Letters that are not sent because their job is no longer in its topic, and may have been aborted.
    pub in_unknown_transactions: u64,
    /// What this redrive could not take into account, and why.
    pub missing: Vec<String>,
}

/// What a record in the dead letter topic means for this redrive.
#[derive(Clone, Debug)]
enum Letter {
    Job(TopicPartition, NewRecord, JobTransaction),
    OfOtherGroup,
    OfOtherTopic,
    WithoutContent,
    AlreadySent,
    NotSelected,
    Unchecked,
    /// The redrive fails at this letter, with the given reason.
    SchemaUnavailable(String),
    TooLarge,
}

/// A running redrive. It ends at the letters that existed at its start, so a job that fails again does not loop.
#[derive(Debug)]
pub struct Redrive {
    progress: Progress,
    request: RedriveRequest,
    backlog: Backlog,
    pace: Interval,
    targets: BTreeSet<TopicPartition>,
    producer: Producer,
    cursor: Cursor,
    transactions: TransactionLookup,
    /// The letters that are read but not handled yet. All belong to one partition.
    letters: VecDeque<(RecordId, Fingerprint, Letter)>,
    /// The first letter in each partition that is kept for a later redrive.
    first_kept: BTreeMap<i32, Offset>,
    /// The positions that were stored last, and when.
    stored: Option<(BTreeMap<TopicPartition, Offset>, Instant)>,
}

/// The command that redrives the dead letters of a group, after a confirmation.
pub fn command(group: &str) -> Command {
    Command::new("queue redrive").argument(group)
}

impl Redrive {
    /// Prepares to send the letters of a backlog. Changes nothing.
    ///
    /// # Errors
    /// Fails if the group has no topic that the account may describe, or if its offsets or the notes of earlier
    /// redrives cannot be read.
    pub async fn plan(client: &mut Client, backlog: Backlog, mut request: RedriveRequest) -> Result<Self, Error> {
        backlog.sent.check_is_readable()?;
        let group = backlog.group.clone();
        let mut targets: BTreeSet<_> = client.share_start_offsets(&group).await?.into_keys().collect();
        targets.retain(|target| target.topic != backlog.topic);
        if targets.is_empty() {
            let message = format!("group {group} has no topic that this account may describe; start a worker first");
            return Err(Error::Conflict(message));
        }
        if request.filter.is_empty() {
            // Only a filter needs the schemas.
            request.mask = TopicMask::default();
        }
        let cursor = Cursor::open(client, &backlog.topic, backlog.ranges.clone()).await?;
        let mut pace = interval((Duration::from_secs(1) / request.rate.get()).max(Duration::from_nanos(1)));
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let progress = Progress {
            group,
            dead_letter_topic: backlog.topic.to_string(),
            topics: targets.iter().map(|target| target.topic.to_string()).collect(),
            changed: !request.dry_run,
            remaining: backlog.ranges.offsets(),
            missing: backlog.missing().into_iter().collect(),
            ..Progress::default()
        };
        Ok(Self {
            progress,
            request,
            backlog,
            pace,
            targets,
            producer: Producer::new(client.config().clone(), ProducerOptions::for_command(Acks::All)),
            cursor,
            transactions: TransactionLookup::default(),
            letters: VecDeque::new(),
            first_kept: BTreeMap::new(),
            stored: None,
        })
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Whether all letters are handled, or the limit is reached.
    pub fn is_done(&self) -> bool {
        self.progress.remaining <= 0 || self.request.limit == Some(self.progress.redriven)
    }

    /// Handles at most one letter. The caller calls [`Self::store_position`] at the end, and after a step that failed or was
    /// cancelled, which must be the last one.
    ///
    /// # Errors
    /// Fails if the dead letters cannot be read, the filter needs a schema that is unavailable, a job cannot be written
    /// to its topic, or the position cannot be stored.
    pub async fn step(&mut self, client: &mut Client) -> Result<(), Error> {
        // The first step finds a missing permission for the position before any job is written.
        if self.stored.as_ref().is_none_or(|(_, time)| time.elapsed() >= STORE_INTERVAL) {
            self.store_position(client).await?;
        }
        if let Some((id, fingerprint, letter)) = self.letters.front().cloned() {
            Box::pin(self.handle(client, id, fingerprint, letter)).await?;
            self.letters.pop_front();
            if !self.first_kept.contains_key(&id.partition) {
                self.backlog.sent.trail(id.partition).push(id.offset, fingerprint);
            }
        } else {
            self.read().await?;
        }
        let ranges = self.backlog.ranges.iter();
        self.progress.remaining = ranges.map(|(index, range)| range.end - self.next_offset(index, range.end)).sum();
        Ok(())
    }

    /// The first offset in a partition that is not handled yet.
    fn next_offset(&self, partition: i32, end: Offset) -> Offset {
        match self.letters.front() {
            Some((id, ..)) if id.partition == partition => id.offset,
            _ => self.cursor.unread().get(partition).map_or(end, |unread| unread.start),
        }
    }

    async fn handle(
        &mut self,
        client: &mut Client,
        id: RecordId,
        fingerprint: Fingerprint,
        mut letter: Letter,
    ) -> Result<(), Error> {
        if let Letter::Job(target, _, transaction) = &mut letter {
            *transaction = Box::pin(self.transactions.update(client.config(), target, *transaction)).await?;
        }
        let (counter, is_kept) = match letter {
            Letter::Job(_, _, JobTransaction::Aborted) => (&mut self.progress.aborted, false),
            Letter::Job(_, _, JobTransaction::Open(..)) => (&mut self.progress.in_open_transactions, true),
            Letter::Job(_, _, JobTransaction::Unknown) => {
                (&mut self.progress.in_unknown_transactions, !self.request.skips_unknown)
            }
            Letter::Job(target, job, JobTransaction::Committed) => {
                if self.progress.changed {
                    self.send(client, id, fingerprint, target, job).await?;
                }
                (&mut self.progress.redriven, false)
            }
            Letter::AlreadySent => return Ok(()),
            Letter::OfOtherGroup => (&mut self.progress.of_other_groups, false),
            Letter::WithoutContent => (&mut self.progress.without_content, false),
            // The group may read that partition later, or another account may be allowed to see it.
            Letter::OfOtherTopic => (&mut self.progress.of_other_topics, !self.request.skips_unknown),
            Letter::NotSelected => (&mut self.progress.not_selected, true),
            Letter::Unchecked => (&mut self.progress.unchecked, true),
            Letter::SchemaUnavailable(reason) => {
                let partition = TopicPartition { topic: self.backlog.topic.clone(), partition: id.partition };
                return Err(Error::SchemaUnavailable { partition, offset: id.offset, reason });
            }
            Letter::TooLarge => (&mut self.progress.too_large, true),
        };
        *counter += 1;
        if is_kept {
            self.first_kept.entry(id.partition).or_insert(id.offset);
        }
        Ok(())
    }

    async fn send(
        &mut self,
        client: &mut Client,
        id: RecordId,
        fingerprint: Fingerprint,
        target: TopicPartition,
        job: NewRecord,
    ) -> Result<(), Error> {
        let is_ahead = self.first_kept.contains_key(&id.partition);
        if is_ahead {
            self.backlog.sent.prepare_insert(client).await?;
        }
        self.pace.tick().await;
        if let Err(error) = self.write(target, job).await {
            let (error, topic) = (Error::from(error), &self.backlog.topic);
            let RecordId { partition, offset } = id;
            return Err(Error::Conflict(format!("cannot redrive offset {offset} of {topic}-{partition}: {error}")));
        }
        if is_ahead {
            self.backlog.sent.insert(id, fingerprint);
        }
        Ok(())
    }

    /// Lets the next redrive continue with the letters that are kept or not handled yet. Does nothing in a dry run.
    ///
    /// # Errors
    /// Fails if the coordinator of the redrive's own group is unavailable or rejects the offsets, or if the letters that
    /// were sent ahead of the position cannot be recorded.
    pub async fn store_position(&mut self, client: &mut Client) -> Result<(), Error> {
        if !self.progress.changed {
            return Ok(());
        }
        let (topic, mut positions) = (self.backlog.topic.clone(), self.backlog.starts.clone());
        let name = |partition: i32| TopicPartition { topic: topic.clone(), partition };
        for (index, range) in self.backlog.ranges.iter() {
            let next = self.next_offset(index, range.end);
            positions.insert(name(index), self.first_kept.get(&index).map_or(next, |kept| next.min(*kept)));
        }
        let mut changed = positions.clone();
        if let Some((stored, _)) = &self.stored {
            changed.retain(|partition, position| stored.get(partition) != Some(position));
        }
        if !changed.is_empty() {
            client.reset_share_offsets(&format!("{}{REDRIVE_SUFFIX}", self.progress.group), &changed).await?;
        }
        let is_ahead = |id: RecordId| positions.get(&name(id.partition)).is_some_and(|position| id.offset >= *position);
        self.backlog.sent.store(client, is_ahead).await?;
        let warning = Box::pin(self.backlog.sent.store_trails(client)).await;
        self.progress.missing.extend(warning);
        self.stored = Some((positions, Instant::now()));
        Ok(())
    }

    async fn read(&mut self) -> Result<(), Error> {
        let mut bytes = 0;
        let step = self.cursor.step(&self.request.mask, |partition, record| {
            let (id, fingerprint) = (RecordId { partition, offset: record.offset }, fingerprint(&record));
            let letter = if letter_header(&record, b"group") != Some(self.backlog.group.as_str()) {
                Letter::OfOtherGroup
            } else if self.backlog.sent.contains(id, fingerprint) {
                Letter::AlreadySent
            } else {
                parse(&record, &self.request, &self.targets)
            };
            bytes += size_of::<Letter>() + if let Letter::Job(_, job, _) = &letter { size_in_memory(job) } else { 0 };
            let is_last = matches!(letter, Letter::SchemaUnavailable(_));
            self.letters.push_back((id, fingerprint, letter));
            if bytes < MAX_BUFFERED_BYTES && !is_last { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        step.await
    }

    async fn write(&mut self, target: TopicPartition, mut job: NewRecord) -> Result<(), odradek_client::Error> {
        // With the original time, retention could delete the copy at once.
        job.timestamp = now_ms();
        let send = |compression, job| {
            let write = Write::new(target.topic.clone(), vec![(Some(target.partition), job)]);
            let delivery = self.producer.send(Write { compression, ..write });
            async {
                delivery.await?.into_iter().try_for_each(|result| result.map(drop).map_err(odradek_client::Error::from))
            }
        };
        if size_in_memory(&job) <= MAX_UNCOMPRESSED_BYTES {
            match send(Compression::None, job.clone()).await {
                // The job's producer may have compressed it.
                Err(error)
                    if matches!(error.code(), Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge)) => {}
                outcome => return outcome,
            }
        }
        send(best_compression(&job), job).await
    }
}

/// Decides about an unsent letter of the group.
fn parse(record: &ConsumedRecord<'_>, request: &RedriveRequest, targets: &BTreeSet<TopicPartition>) -> Letter {
    let masked = request.mask.apply(*record);
    if request.max_letter_bytes.is_some_and(|max| size_of_copy(record) > max || request.filter.exceeds_budget(&masked))
    {
        return Letter::TooLarge;
    }
    match request.filter.evaluate(&masked) {
        Verdict::Match => {}
        Verdict::Mismatch => return Letter::NotSelected,
        Verdict::Retry(reason) => return Letter::SchemaUnavailable(reason),
        Verdict::Undecodable(_) => return Letter::Unchecked,
    }
    let (copy, own) = (Bytes::copy_from_slice, record.headers.iter().filter(|one| !one.key.starts_with(HEADER_PREFIX)));
    let headers: Vec<_> = own.map(|one| (copy(one.key), one.value.map(copy))).collect();
    if key_of_job(record).is_none() && record.value.is_none() && headers.is_empty() {
        return Letter::WithoutContent;
    }
    let named = || {
        let topic = source_topic(record)?;
        Some(TopicPartition { topic, partition: letter_header(record, b"partition")?.parse().ok()? })
    };
    let Some(target) = named().filter(|target| targets.contains(target)) else { return Letter::OfOtherTopic };
    let (key, value) = (key_of_job(record).map(copy), record.value.map(copy));
    Letter::Job(target, NewRecord { key, value, headers, timestamp: record.timestamp }, JobTransaction::of(record))
}

/// As [`size_in_memory`], before the record is copied.
fn size_of_copy(record: &ConsumedRecord<'_>) -> usize {
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers =
        record.headers.iter().map(|one| size_of::<(Bytes, Option<Bytes>)>() + one.key.len() + length(one.value));
    length(record.key) + length(record.value) + headers.sum::<usize>()
}

fn size_in_memory(job: &NewRecord) -> usize {
    let headers = job.headers.iter().flat_map(|(name, value)| value.iter().chain([name]));
    job.key.iter().chain(&job.value).chain(headers).map(Bytes::len).sum::<usize>() + size_of_val(&*job.headers)
}

fn best_compression(job: &NewRecord) -> Compression {
    let headers: Vec<_> =
        job.headers.iter().map(|(key, value)| RecordHeader { key, value: value.as_deref() }).collect();
    let batch_bytes = |compression: &Compression| {
        let mut batch = BatchBuilder::new(BatchOptions { compression: *compression, ..BatchOptions::default() });
        batch.append(job.timestamp, job.key.as_deref(), job.value.as_deref(), &headers);
        batch.build().len()
    };
    Compression::ALL.into_iter().min_by_key(batch_bytes).unwrap_or(Compression::None)
}
