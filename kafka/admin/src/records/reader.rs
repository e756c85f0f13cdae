// SPDX-License-Identifier: Apache-2.0
//! Lists, searches and follows the records of a topic.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use odradek_client::{Client, Fetched, Position, Subject, partition_of};
use odradek_model::{Offset, Timestamp, TopicName};
use odradek_wire::ErrorCode;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::{Instant, timeout, timeout_at};

use super::backward::Backward;
use super::columns::Columns;
use super::filter::{Filter, Verdict};
use super::mask::TopicMask;
use super::newest::Newest;
use super::ranges::Ranges;
use super::record::Record;
use super::scan::Scan;
use crate::Error;

/// Time between two reports of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// A response that takes longer counts as waiting for a leader. A leader responds within 500 ms also without records.
const WAITING_AFTER: Duration = Duration::from_secs(2);
/// How long a list or a search waits for a leader. An election takes at most 18 s in Kafka.
const PATIENCE: Duration = Duration::from_secs(25);
/// How long a search goes on without any new offset. Longer than the consumer's retries, whose error has the cause.
const STALL_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a search or a tail works on one response. Then it requests the rest again, so that other readers get the
/// memory of the response.
const HOLD_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a tail looks for further partitions.
const PARTITIONS_INTERVAL: Duration = Duration::from_secs(10);
/// Size of the matches that a search holds to order them: as much as the buffer of the console's stream.
const HELD_BYTES: usize = 1 << 20;
/// What a held match takes besides its three previews: the structure, the name of the topic, and the fields.
const MATCH_OVERHEAD_BYTES: usize = 768;
/// What a record takes in a batch besides its key and value, roughly.
const RECORD_OVERHEAD_BYTES: usize = 16;

/// Which records to read.
#[derive(Clone, Debug)]
pub struct Query {
    pub topic: TopicName,
    /// The only partition to read.
    pub partition: Option<i32>,
    /// The first record. By default the beginning, and for a tail the end.
    pub from: Option<Position>,
    /// What an earlier reader has left. Replaces `from`.
    pub unread: Option<Ranges>,
    /// Selects the records of a search or a tail.
    pub filter: Filter,
    /// Whether a search for an exact key reads all partitions, and not only the one that Kafka's Java client chooses.
    pub all_partitions: bool,
    /// What is hidden, also from the filter.
    pub mask: TopicMask,
    /// See [`Record::new`].
    pub preview_bytes: usize,
}

/// Which partitions a reader leaves out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Scope {
    /// Number of the topic's partitions.
    pub partitions: usize,
    /// The only partition that is read because the filter has an exact key. Other partitioners choose other partitions.
    pub key_partition: Option<i32>,
    /// Partitions that are not read because they had no leader at the start.
    pub leaderless: Vec<i32>,
}

/// How far a search or a tail is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "independent facts of the JSON API")]
pub struct Progress {
    /// Number of records that were read.
    pub read: u64,
    /// Number of records that matched.
    pub matched: u64,
    /// Number of offsets that retention has removed before they were read.
    pub skipped: i64,
    /// The part of the offsets that was read, from 0 to 1. Always 0 in a tail.
    pub fraction: f64,
    /// Whether a leader does not respond, or a partition has none.
    pub waiting: bool,
    /// Whether the reader waits because the memory that it shares with others is in use.
    pub waiting_for_memory: bool,
    /// Whether the next records of a partition are only in the bucket, and the object store has not delivered them.
    pub waiting_for_bucket: bool,
    /// Whether a key or a value with a schema was not decoded, so that the filter could not read its fields.
    pub undecoded: bool,
    /// Number of records that may match, but were left out because they cannot be decoded.
    pub unchecked: u64,
}

/// What a search or a tail reports.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "events are passed on, and never stored")]
pub enum Event<'a> {
    /// A record that matches.
    Record(Record),
    /// The progress, at the start and then four times a second, and the offsets that are not read yet.
    Progress(Progress, &'a Ranges),
}

/// Reads committed records. Its methods filter and decompress on the thread that polls them.
#[derive(Debug)]
pub struct Reader {
    scan: Scan,
    query: Query,
    scope: Scope,
    is_tail: bool,
    columns: Columns,
    /// Set if the search reports the newest match first. `scan` then has only the current windows.
    backward: Option<Backward<Record>>,
    progress: Progress,
    /// Number of unread offsets at the start.
    offsets: i64,
    next_report: Instant,
}

impl Reader {
    /// Prepares to read up to the current ends of the partitions.
    ///
    /// # Errors
    /// Fails if the topic or the requested partition does not exist, the account may not describe the topic, or the
    /// offsets cannot be listed.
    pub async fn open(client: Client, query: Query) -> Result<Self, Error> {
        let (mut reader, mut partitions) = Self::choose_partitions(client, query, false).await?;
        let unread = reader.query.unread.take();
        if let Some(unread) = &unread {
            // The rest of a partition that has lost its leader would be in no later `unread`, so this waits for one.
            partitions.extend(reader.scope.leaderless.extract_if(.., |index| unread.get(*index).is_some()));
        }
        let from = reader.query.from.filter(|_| unread.is_none()).unwrap_or(Position::Beginning);
        let mut ranges = reader.scan.ranges(&partitions, from).await?;
        if let Some(unread) = unread {
            for (index, wanted) in unread.iter().filter(|(index, _)| partitions.contains(index)) {
                let first = ranges.get(index).map_or(wanted.end, |stored| stored.start.clamp(wanted.start, wanted.end));
                reader.progress.skipped = reader.progress.skipped.saturating_add(first - wanted.start);
            }
            // An end behind that of the partition would wait for new records.
            let stored = ranges.iter().filter_map(|(index, stored)| {
                unread.get(index).map(|wanted| (index, wanted.start.max(stored.start)..wanted.end.min(stored.end)))
            });
            ranges = stored.collect();
        }
        reader.offsets = ranges.offsets();
        reader.scan.assign(ranges);
        Ok(reader)
    }

    /// Prepares to follow the topic: [`Self::search`] then goes on until its caller stops it. A tail reads all
    /// partitions also for an exact key, and those that are added later.
    ///
    /// # Errors
    /// Fails if the topic or the requested partition does not exist, the account may not describe the topic, or the
    /// offsets cannot be listed.
    pub async fn open_tail(client: Client, query: Query) -> Result<Self, Error> {
        let (mut reader, partitions) = Self::choose_partitions(client, query, true).await?;
        let starts = reader.scan.offsets(&partitions, reader.query.from.unwrap_or(Position::End)).await?;
        reader.scan.assign(starts.into_iter().map(|(index, start)| (index, start..Offset::MAX)).collect());
        Ok(reader)
    }

    async fn choose_partitions(client: Client, query: Query, is_tail: bool) -> Result<(Self, Vec<i32>), Error> {
        let mut scan = Scan::new(client, query.topic.clone());
        let mut partitions = scan.partitions().await?;
        let count = partitions.len();
        if let Some(index) = query.partition.filter(|index| !partitions.contains_key(index)) {
            let message =
                format!("topic {} has no partition {index}; its last one is {}", query.topic, count.max(1) - 1);
            return Err(Error::invalid("partition", message));
        }
        let reads_all = is_tail || query.all_partitions || query.partition.is_some() || count == 1;
        let reads_all = reads_all || (query.filter.exact_key().is_some() && query.mask.may_decode_keys().await);
        let key_partition = query.filter.exact_key().filter(|_| !reads_all).map(|key| partition_of(key, count as i32));
        partitions.retain(|index, _| query.partition.or(key_partition).is_none_or(|only| only == *index));
        let (led, leaderless) = partitions.keys().copied().partition(|index| partitions[index]);
        let scope = Scope { partitions: count, key_partition, leaderless };
        let (progress, next_report) = (Progress::default(), Instant::now());
        let columns = query.filter.columns();
        Ok((Self { scan, query, scope, is_tail, columns, backward: None, progress, offsets: 0, next_report }, led))
    }

    /// Lets [`Self::search`] report the newest match first. A partition that loses its leader then holds up the others.
    pub fn search_backwards(&mut self) {
        let match_bytes = self.query.preview_bytes.saturating_mul(3).saturating_add(MATCH_OVERHEAD_BYTES);
        self.backward = Some(Backward::new(self.unread().clone(), HELD_BYTES / match_bytes));
        self.scan.assign(Ranges::default());
    }

    /// What [`Record::fields`] has.
    pub fn columns(&self) -> &Columns {
        &self.columns
    }

    /// Which partitions are left out.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// The offsets that are not read yet, or not in the list. [`Query::unread`] continues with them.
    pub fn unread(&self) -> &Ranges {
        self.backward.as_ref().map_or(self.scan.unread(), Backward::unread)
    }

    /// Whether all chosen partitions were read to the end of their range.
    pub fn is_complete(&self) -> bool {
        self.unread().is_empty() && self.scope.leaderless.is_empty()
    }

    /// How far the reader is.
    pub fn progress(&self) -> Progress {
        let fraction =
            if self.is_tail { 0.0 } else { 1.0 - self.unread().offsets() as f64 / self.offsets.max(1) as f64 };
        let read = self.backward.as_ref().map_or(self.progress.read, Backward::read);
        let unchecked = self.backward.as_ref().map_or(self.progress.unchecked, Backward::unchecked);
        Progress {
            read,
            unchecked,
            fraction,
            waiting_for_bucket: self.scan.bucket_wait().is_some(),
            skipped: self.progress.skipped.saturating_add(self.scan.skipped()),
            ..self.progress
        }
    }

    /// The newest `limit` records, the newest first. Ignores the filter. The caller limits the time.
    ///
    /// # Errors
    /// Fails if the records cannot be fetched, for example because the account may not read the topic, or if a batch is
    /// unreadable.
    pub async fn newest(&mut self, limit: usize) -> Result<Vec<Record>, Error> {
        let mut newest = Newest::new(self.unread(), limit);
        loop {
            self.scan.assign(newest.next_windows());
            if self.unread().is_empty() {
                let (records, older) = newest.finish();
                return Ok(self.end_list(records, older));
            }
            self.read_while(|record| newest.add(record.partition, record.offset, record.timestamp, record)).await?;
        }
    }

    /// The oldest `limit` records, the oldest first. Ignores the filter. The caller limits the time.
    ///
    /// # Errors
    /// Fails if the records cannot be fetched, for example because the account may not read the topic, or if a batch is
    /// unreadable.
    pub async fn oldest(&mut self, limit: usize) -> Result<Vec<Record>, Error> {
        let ranges = self.unread().clone();
        let mut found: BTreeMap<(Timestamp, Offset, i32), Record> = BTreeMap::new();
        // The latest time of each partition so far, which keeps its records in their order, and the first offset that
        // is not in the list.
        let (mut times, mut starts) = (BTreeMap::new(), BTreeMap::<i32, Offset>::new());
        self.read_while(|record| {
            let index = record.partition;
            let time = times.entry(index).or_insert(record.timestamp);
            *time = record.timestamp.max(*time);
            found.insert((*time, record.offset, index), record);
            if found.len() > limit
                && let Some(((_, offset, index), _)) = found.pop_last()
            {
                starts.entry(index).and_modify(|start| *start = offset.min(*start)).or_insert(offset);
            }
            !starts.contains_key(&index)
        })
        .await?;
        let later = ranges.iter().filter_map(|(index, range)| Some((index, *starts.get(&index)?..range.end)));
        Ok(self.end_list(found.into_values().collect(), later.collect()))
    }

    fn end_list(&mut self, records: Vec<Record>, rest: Ranges) -> Vec<Record> {
        self.scan.assign(rest);
        self.progress.matched = records.len() as u64;
        records
    }

    /// Reads each partition to the end of its range, or until `keep` returns false for one of its records.
    async fn read_while(&mut self, mut keep: impl FnMut(Record) -> bool) -> Result<(), Error> {
        while !self.unread().is_empty() {
            for mut fetched in self.scan.fetch(PATIENCE).await? {
                let partition = fetched.partition.clone();
                let read = self.scan.read(&mut fetched, &self.query.mask, |record| {
                    self.progress.read += 1;
                    let record = Record::new(&partition, &record, self.query.preview_bytes);
                    if keep(record) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                });
                if read.await?.is_break() {
                    self.scan.advance(partition.partition, Offset::MAX);
                }
            }
        }
        Ok(())
    }

    /// Frees the memory of the responses that are not read yet, before a pause. They are requested again.
    pub fn release_memory(&mut self) {
        self.scan.assign(self.scan.unread().clone());
    }

    /// Reports each matching record once, those of a partition in their order, until all are read or `report` breaks.
    /// After that, after an error and after a cancellation, [`Self::unread`] is exactly the rest.
    ///
    /// # Errors
    /// Fails if the records cannot be fetched, if a batch is unreadable, or if the filter needs a schema that is
    /// unavailable. Except in a tail, also fails if the leaders stop returning records before the end of the range.
    pub async fn search(&mut self, mut report: impl FnMut(Event<'_>) -> ControlFlow<()>) -> Result<(), Error> {
        let (mut moved, mut listed) = (Instant::now(), Instant::now());
        while self.is_tail || !self.unread().is_empty() {
            if self.is_tail && listed.elapsed() > PARTITIONS_INTERVAL {
                // After an error the next attempt finds the same partitions. No record is read meanwhile.
                let _ = timeout(WAITING_AFTER, self.add_partitions()).await;
                listed = Instant::now();
            }
            if self.advance_backwards(&mut report).is_break() {
                return Ok(());
            }
            let Some(responses) = self.fetch(&mut report).await? else { return Ok(()) };
            let deadline = Instant::now() + HOLD_TIMEOUT;
            for fetched in responses.into_iter().take_while(|_| Instant::now() < deadline) {
                if self.report_matches(fetched, deadline, &mut report).await?.is_break() {
                    return Ok(());
                }
                moved = Instant::now();
            }
            if !self.is_tail && moved.elapsed() > STALL_TIMEOUT {
                let (subject, code) = (Subject::Topic(self.query.topic.clone()), ErrorCode::RequestTimedOut.code());
                let message = Some("the leaders return no records for the rest of the range".to_owned());
                return Err(odradek_client::Error::Refused { subject, code, message }.into());
            }
        }
        Ok(())
    }

    /// When all windows of a backward search are read, reports their matches and assigns the next ones. Breaks at the
    /// end of the search.
    fn advance_backwards(&mut self, report: &mut impl FnMut(Event<'_>) -> ControlFlow<()>) -> ControlFlow<()> {
        let Some(backward) = &mut self.backward else { return ControlFlow::Continue(()) };
        backward.finish_windows(self.scan.unread());
        if self.scan.unread().is_empty() {
            while let Some(record) = backward.pop() {
                self.progress.matched += 1;
                report(Event::Record(record))?;
            }
            self.scan.assign(backward.next_windows());
        }
        if self.scan.unread().is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    /// Waits for a response, and reports the progress meanwhile. `None` if `report` breaks.
    async fn fetch(
        &mut self,
        report: &mut impl FnMut(Event<'_>) -> ControlFlow<()>,
    ) -> Result<Option<Vec<Fetched>>, Error> {
        let (progress, unread, begun) = (self.progress(), self.unread().clone(), Instant::now());
        let (memory, was_waiting) = (self.scan.client.memory().clone(), self.scan.is_waiting());
        let mut response = pin!(self.scan.fetch(if self.is_tail { Duration::MAX } else { PATIENCE }));
        loop {
            if Instant::now() >= self.next_report {
                self.next_report = Instant::now() + PROGRESS_INTERVAL;
                let is_late = was_waiting || begun.elapsed() > WAITING_AFTER;
                let waiting_for_memory = is_late && memory.is_exhausted();
                let progress = Progress { waiting: is_late && !waiting_for_memory, waiting_for_memory, ..progress };
                if report(Event::Progress(progress, &unread)).is_break() {
                    return Ok(None);
                }
            }
            if let Ok(outcome) = timeout_at(self.next_report, &mut response).await {
                return Ok(Some(outcome?));
            }
        }
    }

    /// Reports the matches of a response, until the deadline. Pauses in a large batch to report the progress, and to
    /// let other readers decompress.
    async fn report_matches(
        &mut self,
        mut fetched: Fetched,
        deadline: Instant,
        report: &mut impl FnMut(Event<'_>) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Error> {
        let partition = fetched.partition.clone();
        loop {
            let (mut wish, mut first_record) = (ControlFlow::Continue(()), None);
            let (before, mut failure) = (self.scan.unread().get(partition.partition), None);
            let read = self.scan.read(&mut fetched, &self.query.mask, |record| {
                // After each pause the batch is decompressed again, which may itself take longer than the interval.
                let begun = *first_record.get_or_insert_with(Instant::now);
                let offset = record.offset;
                if self.query.filter.exceeds_budget(&record) {
                    let message = format!(
                        "the regular expression could take too long for the large record at offset {offset} of \
                         partition {partition}; use fewer repetitions, or search with `odradek consume --filter`"
                    );
                    failure = Some((offset, Error::invalid("filter", message)));
                    return ControlFlow::Break(());
                }
                let is_match = match self.query.filter.evaluate(&record) {
                    Verdict::Match => true,
                    Verdict::Mismatch => false,
                    Verdict::Retry(reason) => {
                        failure =
                            Some((offset, Error::SchemaUnavailable { partition: partition.clone(), offset, reason }));
                        return ControlFlow::Break(());
                    }
                    Verdict::Undecodable(_) => {
                        self.progress.undecoded = true;
                        match &mut self.backward {
                            Some(backward) => backward.count_unchecked(partition.partition),
                            None => self.progress.unchecked += 1,
                        }
                        false
                    }
                };
                self.progress.read += 1;
                self.progress.undecoded |= record.key_decoding.iter().chain(&record.value_decoding).any(Result::is_err);
                let found = is_match.then(|| Record {
                    fields: self.columns.cells(&record),
                    ..Record::new(&partition, &record, self.query.preview_bytes)
                });
                if let Some(backward) = &mut self.backward {
                    let bytes: usize = record.key.iter().chain(&record.value).map(|bytes| bytes.len()).sum();
                    let rank = (record.timestamp, record.offset, partition.partition);
                    backward.add(rank, bytes + RECORD_OVERHEAD_BYTES, found);
                } else if let Some(found) = found {
                    self.progress.matched += 1;
                    wish = report(Event::Record(found));
                }
                if begun.elapsed() >= PROGRESS_INTERVAL { ControlFlow::Break(()) } else { wish }
            });
            let flow = read.await?;
            if let Some(((offset, error), before)) = failure.zip(before) {
                let mut unread = self.scan.unread().clone();
                unread.set(partition.partition, offset..before.end);
                self.scan.assign(unread);
                return Err(error);
            }
            if wish.is_continue() && Instant::now() >= self.next_report {
                self.next_report = Instant::now() + PROGRESS_INTERVAL;
                wish = report(Event::Progress(self.progress(), self.unread()));
            }
            if flow.is_continue() || wish.is_break() || Instant::now() >= deadline {
                return Ok(wish);
            }
            // The caller can cancel the search only while it waits.
            tokio::task::yield_now().await;
        }
    }

    /// Follows the partitions that were added since the start from their beginning, and those that have got a leader
    /// from their end.
    async fn add_partitions(&mut self) -> Result<(), Error> {
        let mut partitions = self.scan.partitions().await?;
        let is_wanted = |index: i32| self.query.partition.is_none_or(|only| only == index);
        partitions.retain(|index, has_leader| *has_leader && is_wanted(*index) && self.unread().get(*index).is_none());
        if partitions.is_empty() {
            return Ok(());
        }
        let known: BTreeSet<_> = self.scope.leaderless.iter().collect();
        let (elected, added): (Vec<i32>, Vec<i32>) = partitions.into_keys().partition(|index| known.contains(index));
        let mut starts = self.scan.offsets(&added, Position::Beginning).await?;
        starts.extend(self.scan.offsets(&elected, self.query.from.unwrap_or(Position::End)).await?);
        let further = starts.into_iter().map(|(index, start)| (index, start..Offset::MAX));
        self.scan.assign(self.unread().iter().chain(further).collect());
        Ok(())
    }
}
