// SPDX-License-Identifier: Apache-2.0
//! Copies the dead letters of a share group (KIP-1191) back to the partitions that their jobs came from. Each letter is
//! copied at least once.
//!
//! Any producer that can write to the dead letter topic can forge a letter, and the copy is written with the caller's
//! permissions. A redrive therefore writes only to the group's own partitions.
//!
//! The position in the dead letter topic is stored as the start offsets of a share group that has no members. Unlike
//! committed offsets, start offsets do not expire, and they do not carry over to a recreated topic.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU32;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use odradek_client::{
    Acks, Client, ConsumedRecord, Consumer, Fetched, NewRecord, Position, Producer, ProducerOptions, Write,
};
use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_records::{BatchBuilder, BatchOptions, Compression, RecordHeader};
use odradek_wire::ErrorCode;
use serde::Serialize;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

use crate::command::Command;
use crate::error::{Error, topic_name};
use crate::group;
use crate::letter_marks::{JobTransaction, TransactionLookup, key_of_job};
use crate::overview::REDRIVE_SUFFIX;
use crate::position::now_ms;
use crate::settings::{self, dead_letter_topic};

/// The start of the names of the headers that a broker adds to a dead letter.
const HEADER_PREFIX: &[u8] = b"__dlq.errors.";
/// After a crash, the letters of about this time are copied again.
const STORE_INTERVAL: Duration = Duration::from_secs(1);
/// Memory for decompressed letters, besides one of any size. Four batches of the default size.
const MAX_BUFFERED_BYTES: usize = 4 << 20;
/// A larger job is compressed at the first attempt. The default of `max.message.bytes`.
const MAX_UNCOMPRESSED_BYTES: usize = 1 << 20;

/// Which dead letters to copy, and how fast.
#[derive(Clone, Debug)]
pub struct RedriveRequest {
    /// Name of the share group.
    pub group: String,
    /// Most jobs a second.
    pub rate: NonZeroU32,
    /// Most jobs in all.
    pub limit: Option<u64>,
    /// Only counts the letters.
    pub dry_run: bool,
}

/// What a redrive has done so far.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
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
    /// Skipped letters that name no partition of the group.
    pub of_other_topics: u64,
    /// Skipped letters without the key, value and headers of their job.
    pub without_content: u64,
    /// Skipped letters whose job belongs to an aborted transaction.
    pub aborted: u64,
    /// Letters that are kept because the transaction of their job is still open.
    pub in_open_transactions: u64,
    /// Offsets that existed at the start, and are not handled yet.
    pub remaining: i64,
}

/// What the offsets up to a position in the dead letter topic have.
#[derive(Debug)]
enum Letter {
    Job(TopicPartition, NewRecord, JobTransaction),
    OfOtherGroup,
    OfOtherTopic,
    WithoutContent,
    /// Offsets without a record.
    Gap,
}

/// A running redrive. It ends at the letters that existed at its start, so a job that fails again does not loop.
#[derive(Debug)]
pub struct Redrive {
    progress: Progress,
    limit: Option<u64>,
    pace: Interval,
    targets: BTreeSet<TopicPartition>,
    producer: Producer,
    transactions: TransactionLookup,
    consumer: Consumer,
    /// The unread part of the last response.
    fetched: Vec<Fetched>,
    /// Letters with their partitions and the offsets behind them.
    letters: VecDeque<(TopicPartition, Offset, Letter)>,
    ends: BTreeMap<TopicPartition, Offset>,
    /// All letters before these offsets are handled.
    positions: BTreeMap<TopicPartition, Offset>,
    /// The positions that were stored last, and when.
    stored: Option<(BTreeMap<TopicPartition, Offset>, Instant)>,
}

/// The command that redrives the dead letters of a group, after a confirmation.
pub fn command(group: &str) -> Command {
    Command::new("group redrive").argument(group)
}

impl Redrive {
    /// Finds the letters behind those of the last redrive. Changes nothing.
    ///
    /// # Errors
    /// Fails if the group is not a share group, has no dead letter topic or has no topic that the account may describe,
    /// or if its settings or the offsets cannot be read.
    pub async fn plan(client: &mut Client, request: RedriveRequest) -> Result<Self, Error> {
        let RedriveRequest { group, rate, limit, dry_run } = request;
        group::check_is_queue(client, &group).await?;
        let settings = settings::group_settings(client, &group).await?;
        let source = topic_name(dead_letter_topic(&settings).ok_or_else(|| {
            Error::Conflict(format!("group {group} has no dead letter topic; see `odradek group alter --help`"))
        })?)?;
        let mut targets: BTreeSet<_> = client.share_start_offsets(&group).await?.into_keys().collect();
        targets.retain(|target| target.topic != source);
        if targets.is_empty() {
            let message = format!("group {group} has no topic that this account may describe; start a worker first");
            return Err(Error::Conflict(message));
        }
        let partitions = client.leaders(std::slice::from_ref(&source)).await?.into_keys().collect();
        let earlier = client.share_start_offsets(&format!("{group}{REDRIVE_SUFFIX}")).await?;
        let mut positions = client.offsets(&partitions, Position::Beginning).await?;
        let ends = client.offsets(&partitions, Position::End).await?;
        for (partition, position) in &mut positions {
            *position = earlier.get(partition).copied().unwrap_or(0).max(*position).min(ends[partition]);
        }
        let unread = positions.clone().into_iter().filter(|(partition, position)| *position < ends[partition]);
        let mut pace = interval((Duration::from_secs(1) / rate.get()).max(Duration::from_nanos(1)));
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let progress = Progress {
            group,
            dead_letter_topic: source.to_string(),
            topics: targets.iter().map(|target| target.topic.to_string()).collect(),
            changed: !dry_run,
            remaining: positions.iter().map(|(partition, position)| ends[partition] - position).sum(),
            ..Progress::default()
        };
        Ok(Self {
            progress,
            limit,
            pace,
            targets,
            producer: Producer::new(client.config().clone(), ProducerOptions::for_command(Acks::All)),
            transactions: TransactionLookup::default(),
            consumer: Consumer::new(unread.collect()),
            fetched: Vec::new(),
            letters: VecDeque::new(),
            ends,
            positions,
            stored: None,
        })
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Whether all letters are handled, or the limit or the letter of an open transaction is reached.
    pub fn is_done(&self) -> bool {
        self.progress.remaining <= 0
            || self.progress.in_open_transactions > 0
            || self.limit == Some(self.progress.redriven)
    }

    /// Handles at most one letter. The caller calls [`Self::store_position`] at the end, and after a step that failed or was
    /// cancelled, which must be the last one.
    ///
    /// # Errors
    /// Fails if the dead letters cannot be read, a job cannot be written to its topic, or the position cannot be
    /// stored.
    pub async fn step(&mut self, client: &mut Client) -> Result<(), Error> {
        // The first step finds a missing permission for the position before any job is written.
        if self.stored.as_ref().is_none_or(|(_, time)| time.elapsed() >= STORE_INTERVAL) {
            self.store_position(client).await?;
        }
        let Some((partition, next, mut letter)) = self.letters.pop_front() else { return self.read(client).await };
        if let Letter::Job(target, _, transaction) = &mut letter {
            *transaction = Box::pin(self.transactions.update(client.config(), target, *transaction)).await?;
        }
        match letter {
            Letter::Job(_, _, JobTransaction::Aborted) => self.progress.aborted += 1,
            Letter::Job(_, _, JobTransaction::Open(_)) => {
                // The position stays before this letter, so that the next redrive looks at it again.
                self.progress.in_open_transactions += 1;
                return Ok(());
            }
            Letter::Job(target, job, JobTransaction::Committed) => {
                if self.progress.changed {
                    self.pace.tick().await;
                    self.write(target, job).await.map_err(|error| {
                        let error = Error::from(error);
                        Error::Conflict(format!("cannot redrive offset {} of {partition}: {error}", next - 1))
                    })?;
                }
                self.progress.redriven += 1;
            }
            Letter::OfOtherGroup => self.progress.of_other_groups += 1,
            Letter::OfOtherTopic => self.progress.of_other_topics += 1,
            Letter::WithoutContent => self.progress.without_content += 1,
            Letter::Gap => {}
        }
        self.progress.remaining -= next - self.positions.insert(partition, next).unwrap_or(next);
        Ok(())
    }

    /// Lets the next redrive continue behind the handled letters. Does nothing in a dry run.
    ///
    /// # Errors
    /// Fails if the coordinator of the redrive's own group is unavailable or rejects the offsets.
    pub async fn store_position(&mut self, client: &mut Client) -> Result<(), Error> {
        let mut changed = self.positions.clone();
        if let Some((stored, _)) = &self.stored {
            changed.retain(|partition, position| stored.get(partition) != Some(position));
        }
        if self.progress.changed && !changed.is_empty() {
            client.reset_share_offsets(&format!("{}{REDRIVE_SUFFIX}", self.progress.group), &changed).await?;
        }
        self.stored = Some((self.positions.clone(), Instant::now()));
        Ok(())
    }

    async fn read(&mut self, client: &mut Client) -> Result<(), Error> {
        let Some(mut fetched) = self.fetched.pop() else {
            self.fetched = self.consumer.next(client).await?;
            for skipped in self.consumer.take_skipped() {
                // A truncated log would never reach the planned end.
                if skipped.to < skipped.from {
                    return Err(Error::Conflict(format!(
                        "partition {} has lost records; try again",
                        skipped.partition
                    )));
                }
                self.advance(skipped.partition, skipped.to);
            }
            return Ok(());
        };
        let (end, mut bytes) = (self.ends[&fetched.partition], 0);
        fetched.offset = fetched.for_each(|record| {
            if record.offset >= end {
                return Ok::<_, Error>(ControlFlow::Break(()));
            }
            let letter = self.parse(&record);
            bytes += size_of::<Letter>() + if let Letter::Job(_, job, _) = &letter { size_in_memory(job) } else { 0 };
            self.letters.push_back((fetched.partition.clone(), record.offset + 1, letter));
            Ok(if bytes < MAX_BUFFERED_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        self.advance(fetched.partition.clone(), fetched.offset);
        if bytes >= MAX_BUFFERED_BYTES {
            self.fetched.push(fetched);
        }
        Ok(())
    }

    fn advance(&mut self, partition: TopicPartition, offset: Offset) {
        let end = self.ends[&partition];
        if offset < end {
            self.consumer.advance(&partition, offset);
        } else {
            self.consumer.remove(&partition);
        }
        self.letters.push_back((partition, offset.min(end), Letter::Gap));
    }

    fn parse(&self, record: &ConsumedRecord<'_>) -> Letter {
        // The broker's headers follow those of the job, which can have the same names.
        let header = |name: &[u8]| {
            let last = record.headers.iter().filter(|one| one.key.strip_prefix(HEADER_PREFIX) == Some(name)).last()?;
            str::from_utf8(last.value?).ok()
        };
        if header(b"group") != Some(&self.progress.group) {
            return Letter::OfOtherGroup;
        }
        let named = || {
            let topic = TopicName::new(header(b"topic")?).ok()?;
            Some(TopicPartition { topic, partition: header(b"partition")?.parse().ok()? })
        };
        let Some(target) = named().filter(|target| self.targets.contains(target)) else { return Letter::OfOtherTopic };
        let (copy, own) =
            (Bytes::copy_from_slice, record.headers.iter().filter(|one| !one.key.starts_with(HEADER_PREFIX)));
        let headers: Vec<_> = own.map(|one| (copy(one.key), one.value.map(copy))).collect();
        if key_of_job(record).is_none() && record.value.is_none() && headers.is_empty() {
            return Letter::WithoutContent;
        }
        let (key, value) = (key_of_job(record).map(copy), record.value.map(copy));
        Letter::Job(target, NewRecord { key, value, headers, timestamp: record.timestamp }, JobTransaction::of(record))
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
