// SPDX-License-Identifier: Apache-2.0
//! One run of a writer from the table's stored position: it reads records, writes files, and commits them in each interval.
//!
//! The rows in the buffers and in the uncommitted files are always exactly the records between the sink's position and the
//! session's position. Whenever that may no longer be true, the session ends, and the next one reads those records again.

mod events;
mod intake;
mod relocation;
mod scanning;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_capture_iceberg::{Error, ErrorKind, Outcome, PartitionPosition, Position};
use odradek_client::{Fetched, Isolation};
use odradek_model::Offset;
use tokio_util::sync::CancellationToken;

use crate::buffers::Buffers;
use crate::decoder::{Decoder, Ends, Wanted};
use crate::errors::stopped;
use crate::memory::Memory;
use crate::options::{Destination, TableOptions};
use crate::planted::{Planted, PlantedBug};
use crate::ports::{Cursor, Fetch, PartitionRead, Ports};
use crate::resume::{self, Start};
use crate::sink::{self, Sink};
use crate::status::Status;
use events::Events;
use intake::{Intake, Need};
use relocation::Doubt;
use scanning::Stage;

/// The pause after a response without records. It adds to the time until a record is visible.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often the topic is looked up, for new partitions and a new id.
const DESCRIBE_INTERVAL: Duration = Duration::from_secs(3);
/// The longest pause between two attempts, and so the longest delay after an outage.
const MAX_BACKOFF: Duration = Duration::from_secs(8);
/// The pause between two slices of decoding, in which the thread serves other tables.
const SLICE_PAUSE: Duration = Duration::from_millis(1);
/// After this many pauses, the rest of a response is dropped and fetched again, so that the table can commit in between.
const MAX_PAUSES: usize = 10;
/// Failed writes halve the size of files down to this many bytes of rows, since the cause may be a slow link.
const MIN_BUFFER_BYTES: usize = 1 << 20;

/// The pauses between failed attempts.
#[derive(Debug, Default)]
pub(crate) struct Backoff(Duration);

impl Backoff {
    pub(crate) fn next(&mut self) -> Duration {
        self.0 = (self.0 * 2).clamp(POLL_INTERVAL, MAX_BACKOFF);
        self.0
    }
}

/// What a writer keeps from one session to the next.
pub(crate) struct Context {
    pub(crate) options: TableOptions,
    pub(crate) destination: Destination,
    pub(crate) ports: Ports,
    pub(crate) memory: Memory,
    pub(crate) status: Status,
    /// The current limit for the rows of one file.
    pub(crate) buffer_bytes: usize,
    /// A failure that a new session would meet again only after a while. The status shows it until the next commit.
    pub(crate) last_failure: Option<Error>,
    /// When the last scan for missed tombstones has ended.
    pub(crate) last_scan_ms: Option<i64>,
    pub(crate) backoff: Backoff,
    pub(crate) planted: Planted,
}

/// Why a session ends.
enum End {
    /// The next session has to load the table and look at the topic again.
    Outdated,
    Failed(Error),
}

impl From<Error> for End {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// The result of one round of reading.
#[derive(Default)]
struct Round {
    has_progress: bool,
    pauses: usize,
    /// The partitions whose positions have to be checked after the response has been dropped.
    doubts: Vec<(Doubt, i32)>,
    /// A failure of the topic or the registry, after which the rows are still valid.
    problem: Option<Error>,
}

impl Round {
    fn note(&mut self, error: Error) {
        if self.problem.is_none() || error.kind == ErrorKind::Stopped {
            self.problem = Some(error);
        }
    }
}

pub(crate) struct Session<'a> {
    context: &'a mut Context,
    sink: Box<dyn Sink>,
    decoder: Decoder,
    buffers: Buffers,
    events: Events,
    /// Behind the last record that has been read.
    position: Position,
    /// Where the uncommitted rows begin. Before a table's first commit, these are the log start offsets.
    committed: Position,
    ends: Ends,
    /// The [connection](crate::Source::connection) on which each partition is known to have the log that was read so far.
    checked: BTreeMap<i32, u64>,
    last_commit_ms: i64,
    last_describe_ms: i64,
    is_maintenance_due: bool,
    scan: Stage,
}

impl<'a> Session<'a> {
    pub(crate) async fn open(context: &'a mut Context) -> Result<Self, Error> {
        let Context { options, destination, ports, planted, .. } = context;
        let environment = Arc::clone(&ports.environment);
        // The topic comes first, so that a wrong name or a missing permission leaves no empty table behind.
        let topic = ports.source.describe().await?;
        let sink = sink::open(destination, options, Arc::clone(&environment), *planted).await?;
        context.status.update(|status| status.location = Some(sink.location()));
        let stored = sink.position().cloned();
        let Start { position, replacement } =
            resume::find_start(stored, sink.last_restart()?, topic, options, ports).await?;
        if let Some(change) = &replacement {
            tracing::info!(topic = %options.topic, change, "the topic has a new id; continuing the table with it");
        }
        // The first interval is shorter, so that the tables of a process do not all commit at the same time.
        let head_start_ms = environment.random() % (options.interval.as_millis() as u64).max(1);
        let now_ms = environment.now_ms();
        let mut session = Self {
            decoder: Decoder::new(options.value, *planted),
            buffers: Buffers::new(sink.period_ms(), context.memory.share()),
            events: Events { replacement, ..Events::default() },
            committed: position.clone(),
            position,
            ends: Ends::new(),
            checked: BTreeMap::new(),
            last_commit_ms: now_ms - head_start_ms as i64,
            last_describe_ms: now_ms,
            is_maintenance_due: false,
            scan: Stage::Idle,
            sink,
            context,
        };
        session.add_partitions(topic.partitions);
        session.show_keys();
        Ok(session)
    }

    /// Returns without an error after `stop`, and if the session is outdated.
    pub(crate) async fn run(mut self, stop: &CancellationToken) -> Result<(), Error> {
        loop {
            match self.step(stop).await {
                Ok(()) => {}
                Err(End::Outdated) => return Ok(()),
                Err(End::Failed(error)) => return Err(error),
            }
        }
    }

    async fn step(&mut self, stop: &CancellationToken) -> Result<(), End> {
        let mut round = Round::default();
        let is_replaced = stop.run_until_cancelled(self.follow_topic(&mut round)).await == Some(true);
        if !is_replaced {
            self.read(&mut round, stop).await?;
        }
        // The rows that have been read are valid even if their topic is gone, or the next record cannot be read.
        let fatal = round.problem.take_if(|error| error.kind == ErrorKind::Stopped);
        if is_replaced || fatal.is_some() || stop.is_cancelled() {
            self.commit(stop).await?;
            self.show_lag();
            if is_replaced {
                self.context.status.update(|status| status.progress.offsets.clear());
            }
            self.context.last_failure.clone_from(&fatal);
            return Err(fatal.map_or(End::Outdated, End::Failed));
        }
        if self.has_elapsed(self.last_commit_ms, self.context.options.interval) {
            self.last_commit_ms = self.context.ports.environment.now_ms();
            self.commit(stop).await?;
            self.is_maintenance_due = true;
            stop.run_until_cancelled(self.prepare_scan(&mut round)).await;
        } else if self.events.entries() >= self.context.options.limits.commit_entries {
            self.commit(stop).await?;
        }
        self.continue_scan(&mut round, stop).await?;
        self.show_lag();
        self.context.status.set_problem(round.problem.as_ref().or(self.context.last_failure.as_ref()));
        if self.is_maintenance_due {
            self.maintain(stop).await?;
        }
        if !round.has_progress {
            stop.run_until_cancelled(self.context.ports.environment.sleep(POLL_INTERVAL)).await;
        }
        Ok(())
    }

    /// A clock that was set back counts as elapsed, or the table would pause for as long.
    fn has_elapsed(&self, since_ms: i64, duration: Duration) -> bool {
        !(0..duration.as_millis() as i64).contains(&(self.context.ports.environment.now_ms() - since_ms))
    }

    fn show_lag(&self) {
        let behind = |(partition, end): (&i32, &Offset)| {
            (end - self.committed.partitions.get(partition).map_or(0, |position| position.next_offset)).max(0)
        };
        let lag = (!self.ends.is_empty()).then(|| self.ends.iter().map(behind).sum());
        let (now_ms, interval) = (self.context.ports.environment.now_ms(), self.context.options.interval);
        self.context.status.update(|status| {
            status.set_position(&self.committed, lag, now_ms + interval.as_millis() as i64);
            self.events.show_findings(&mut status.progress, now_ms);
        });
    }

    fn show_keys(&self) {
        if let Some(keys) = self.sink.keys() {
            self.context.status.update(|status| status.keys = Some(keys as u64));
        }
    }

    /// Adds new partitions. Returns whether another topic has the name now.
    async fn follow_topic(&mut self, round: &mut Round) -> bool {
        if !self.has_elapsed(self.last_describe_ms, DESCRIBE_INTERVAL) {
            return false;
        }
        match self.context.ports.source.describe().await {
            Ok(topic) if topic.id != self.position.topic_id => return true,
            Ok(topic) => {
                self.last_describe_ms = self.context.ports.environment.now_ms();
                self.add_partitions(topic.partitions);
            }
            Err(error) => round.note(error),
        }
        false
    }

    /// A new partition begins at offset 0, so records that are already deleted show as a gap. It causes no commit by itself.
    fn add_partitions(&mut self, count: i32) {
        // Keys may move, and a tombstone may then be read before the older value in another partition.
        if count as usize > self.position.partitions.len() {
            self.require_scan();
            self.committed.scan.is_due = self.position.scan.is_due;
        }
        for partition in 0..count {
            self.position.partitions.entry(partition).or_insert_with(|| PartitionPosition::at(0));
            self.committed.partitions.entry(partition).or_insert_with(|| PartitionPosition::at(0));
        }
    }

    fn partition(&mut self, partition: i32) -> &mut PartitionPosition {
        self.position.partitions.get_mut(&partition).expect("only requested partitions are read")
    }

    /// Fetches once, and looks up the schemas that the records lack.
    async fn read(&mut self, round: &mut Round, stop: &CancellationToken) -> Result<(), End> {
        let cursor = |at: &PartitionPosition| Cursor { offset: at.next_offset, last_epoch: at.leader_epoch };
        let reads_aborted = self.context.planted.has(PlantedBug::AbortedRecordsRead);
        let fetch = Fetch {
            topic_id: self.position.topic_id,
            isolation: if reads_aborted { Isolation::ReadUncommitted } else { Isolation::ReadCommitted },
            cursors: self.position.partitions.iter().map(|(partition, at)| (*partition, cursor(at))).collect(),
        };
        let Some(reads) = stop.run_until_cancelled(self.context.ports.source.fetch(&fetch)).await else {
            return Ok(());
        };
        let mut wanted = Wanted::default();
        for (partition, read) in reads {
            let Some(before) = fetch.cursors.get(&partition) else { continue };
            match read {
                PartitionRead::Records { batches, end, has_hole } => {
                    self.ends.insert(partition, end);
                    let connection = self.context.ports.source.connection(partition);
                    if self.checked.get(&partition) != Some(&connection) {
                        // A new leader hides the records before the position until its high watermark has caught up.
                        let doubt = Doubt::NewConnection { is_idle: batches.is_none(), connection };
                        round.doubts.extend((end >= before.offset).then_some((doubt, partition)));
                    } else if let Some(batches) = batches {
                        if has_hole && !self.context.planted.has(PlantedBug::HoleIgnored) {
                            self.require_scan();
                        }
                        self.absorb(batches, &mut wanted, round, stop).await?;
                    }
                }
                PartitionRead::Diverged { .. } => round.doubts.push((Doubt::Diverged, partition)),
                PartitionRead::OutOfRange => round.doubts.push((Doubt::OutOfRange, partition)),
                PartitionRead::Failed(error) => round.note(error),
            }
            round.has_progress |= self.partition(partition).next_offset > before.offset;
        }
        // The response has been dropped, so that a slow registry or leader holds no memory that other tables need.
        stop.run_until_cancelled(self.resolve_doubts(round)).await;
        if !wanted.first.is_empty() {
            let Ports { schemas, environment, .. } = &mut self.context.ports;
            let lookups = self.decoder.look_up(&wanted, &self.ends, &mut **schemas, &**environment);
            match stop.run_until_cancelled(lookups).await {
                Some(Err(error)) => round.note(error),
                Some(Ok(())) | None => round.has_progress = true,
            }
        }
        Ok(())
    }

    /// Buffers the records of one partition, up to the first one whose schema is not known yet.
    async fn absorb(
        &mut self,
        mut batches: Fetched,
        wanted: &mut Wanted,
        round: &mut Round,
        stop: &CancellationToken,
    ) -> Result<(), End> {
        while !stop.is_cancelled() && round.pauses < MAX_PAUSES {
            let position = self.position.partitions.get_mut(&batches.partition.partition);
            let (columns, keys) = self.sink.columns_and_keys();
            let mut intake = Intake {
                options: &self.context.options,
                environment: &*self.context.ports.environment,
                buffer_bytes: self.context.buffer_bytes,
                columns,
                keys,
                scan: &mut self.position.scan,
                decoder: &mut self.decoder,
                buffers: &mut self.buffers,
                events: &mut self.events,
                position: position.expect("only requested partitions are read"),
                planted: self.context.planted,
            };
            match intake.absorb(&mut batches) {
                Ok(()) => break,
                Err(Need::Schema) => {
                    intake.collect_ids(&mut batches, wanted);
                    break;
                }
                Err(Need::Resume) => {
                    round.doubts.push((Doubt::MayHaveReturned, batches.partition.partition));
                    break;
                }
                Err(Need::Stop(reason)) => {
                    round.note(stopped(reason));
                    break;
                }
                Err(Need::Pause) => {
                    round.pauses += 1;
                    self.context.ports.environment.sleep(SLICE_PAUSE).await;
                }
                Err(Need::Memory) => drop(self.write_largest_buffer().await?),
                Err(Need::Commit) => self.commit(stop).await?,
                Err(Need::Columns(wider)) => {
                    let outcome = self.sink.widen(*wider).await;
                    self.decoder.forget_plans();
                    match outcome {
                        Ok(()) => {}
                        Err(error) if error.kind == ErrorKind::Unavailable => return Err(error.into()),
                        Err(error) => {
                            round.note(error);
                            break;
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns false if there is no buffer.
    async fn write_largest_buffer(&mut self) -> Result<bool, Error> {
        let Some((period, rows, bytes)) = self.buffers.take_largest() else { return Ok(false) };
        if !rows.is_empty() {
            self.events.files += 1;
            self.events.rows += rows.len() as u64;
            if let Err(error) = self.sink.write(period, rows).await {
                self.context.buffer_bytes = (bytes / 2).max(MIN_BUFFER_BYTES).min(self.context.buffer_bytes);
                self.context.last_failure = Some(error.clone());
                return Err(error);
            }
        }
        self.buffers.release(bytes);
        Ok(true)
    }

    /// Commits all that has been read, and retries until the outcome is known. An idle table causes no request.
    async fn commit(&mut self, stop: &CancellationToken) -> Result<(), End> {
        while self.write_largest_buffer().await? {}
        if self.position != self.committed || self.events.replacement.is_some() || self.events.files > 0 {
            let (summary, mut backoff) = (self.events.summary(), Backoff::default());
            loop {
                match self.sink.commit(&self.position, &summary).await {
                    Ok(Outcome::Committed) => break,
                    Ok(Outcome::Outdated) => return Err(self.outdated()),
                    Err(error) => {
                        self.context.status.set_problem(Some(&error));
                        self.context.last_failure = Some(error.clone());
                        let pause = self.context.ports.environment.sleep(backoff.next());
                        if error.kind == ErrorKind::Stopped || stop.run_until_cancelled(pause).await.is_none() {
                            return Err(error.into());
                        }
                    }
                }
            }
            self.decoder.forget_plans();
            self.committed = self.position.clone();
            let (events, now_ms) = (std::mem::take(&mut self.events), self.context.ports.environment.now_ms());
            if let Some(last) = &events.last_bad_record {
                let (topic, count) = (&self.context.options.topic, events.bad_records);
                tracing::warn!(%topic, count, last, "records could not be decoded, and have no values in the table");
            }
            self.context.status.update(|status| events.count_commit(status, now_ms));
            let limit = self.context.options.limits.buffer_bytes;
            self.context.buffer_bytes = (self.context.buffer_bytes + MIN_BUFFER_BYTES).min(limit);
        }
        (self.context.last_failure, self.context.backoff) = (None, Backoff::default());
        Ok(())
    }

    /// Stays due while another table has the memory for maintenance. A failure does not stop the commits.
    async fn maintain(&mut self, stop: &CancellationToken) -> Result<(), End> {
        let _memory = match self.sink.merges_files().then(|| self.context.memory.try_reserve_maintenance()) {
            Some(None) => return Ok(()),
            reserved => reserved,
        };
        self.is_maintenance_due = false;
        let Some(outcome) = stop.run_until_cancelled(self.sink.maintain()).await else { return Ok(()) };
        self.decoder.forget_plans();
        self.show_keys();
        let failure = outcome.err().map(|error| error.message);
        self.context.status.update(|status| {
            if let Some(error) = failure.as_ref().filter(|_| status.maintenance_error.is_none()) {
                tracing::warn!(topic = status.topic, error, "cannot maintain the table; retrying in each interval");
            }
            status.maintenance_error = failure;
        });
        if self.sink.is_outdated() { Err(self.outdated()) } else { Ok(()) }
    }

    fn outdated(&mut self) -> End {
        self.context.last_failure = None;
        let topic = &self.context.options.topic;
        tracing::info!(%topic, "another writer or a rollback has moved the table's position; continuing from there");
        End::Outdated
    }
}
