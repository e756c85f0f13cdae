// SPDX-License-Identifier: Apache-2.0
//! `odradek consume`: reads the records of a topic, alone, as a member of a group, or as a worker of a queue.
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, IsTerminal as _, Write as _};
use std::ops::ControlFlow;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};
use odradek_admin::queue::JobSchemas;
use odradek_admin::records::{Filter, Lookup, Ranges, Unchecked, Verdict};
use odradek_assembly::signals::StopSignals;
use odradek_client::{
    Client, ConsumedRecord, Consumer, Fetched, HEARTBEAT_INTERVAL, Isolation, Membership, Position, Subject,
    must_rejoin,
};
use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};

use crate::connection::ClusterOptions;
use crate::connection::registry::RegistryAddress;
use crate::next_steps::{note_new_queue, suggest_name};
use crate::output::{self, ClosedOutput, Output, UsageError, check_output};
use odradek_admin::position;

mod decoding;
mod format;
mod printer;
mod queue;

use decoding::RecordDecoder;
use format::{PLACEHOLDERS, RecordFormat};
use queue::{Acknowledgement, Worker};

/// How long the command takes at most to commit offsets and to leave the group when it ends.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a partition may lack a leader at the start, and how often that is checked. The consumer has the same times for
/// a partition that loses its leader later.
const LEADER_TIMEOUT: Duration = Duration::from_mins(1);
const LEADER_INTERVAL: Duration = Duration::from_millis(500);
/// How long a filter or a worker waits for a schema, and how often it checks. That is enough for three lookups, and for a restart of
/// the registry.
const SCHEMA_TIMEOUT: Duration = Duration::from_secs(30);
const SCHEMA_INTERVAL: Duration = Duration::from_millis(500);
/// The brokers choose the records of a worker.
const NOT_FOR_QUEUES: [&str; 7] = ["from", "until", "ranges", "partitions", "filter", "group", "isolation"];

const EXAMPLES: &str = "\
Examples:
  Print the values of all records, and wait for new ones; Ctrl-C ends:
    odradek consume orders

  Only what is there now, or the last 10 records of each partition:
    odradek consume orders --exit-at-end
    odradek consume orders --from -10 --exit-at-end

  Keys, headers, offsets and timestamps, one JSON object per line:
    odradek consume orders -o json --from 15m | jq .key

  The hour before the last one, in a format of your own:
    odradek consume orders --from 2h --until 1h --format '%d %p:%o %k %v\\n'

  Only records that match all terms:
    odradek consume orders --exit-at-end --filter 'key:alice value.total>100 -test'

  Share the records with other members of a group:
    odradek consume orders --group billing

  Take jobs from a queue, or move its next job to the dead letters:
    odradek consume emails --queue mailers
    odradek consume emails --queue mailers -n 1 --acknowledge reject
";

const FILTERS: &str = "\
Terms of a filter:
  word, \"two words\"     the key, the value or the value of a header contains the text
  key:ali               the field contains the text; fields are key, value, header.NAME,
                        and members of JSON such as value.customer.id
  key=alice, key!=bob   the field is equal, or not; value=null finds tombstones
  value.total>100       also <, <= and >=; numbers are compared exactly, other text by its bytes
  key~^(alice|bob)$     a regular expression
  -TERM                 the term does not match
";

/// Read the records of a topic.
///
/// Records of a partition are printed in their order; there is no order between partitions. Records in transactions are
/// printed once these are committed; `--isolation read_uncommitted` prints all records at once.
#[derive(Debug, Args)]
#[command(after_help = format!("{EXAMPLES}\n{FILTERS}\n{PLACEHOLDERS}\n{}", position::FORMS))]
pub(crate) struct Arguments {
    /// Name of the topic.
    #[arg(value_parser = TopicName::new)]
    topic: TopicName,
    /// Position of the first record. In a group, this applies only to partitions without a committed offset.
    #[arg(short, long, value_name = "POSITION", default_value = "beginning", allow_hyphen_values = true, value_parser = position::parse)]
    from: Position,
    /// Stop before this position, or at the current end of the partition if that comes first.
    #[arg(short, long, value_name = "POSITION", allow_hyphen_values = true, value_parser = position::parse)]
    until: Option<Position>,
    /// Read only these offset ranges, as given on a page of the console. The end offsets are exclusive.
    #[arg(long, value_name = "PARTITION:START-END,...", conflicts_with_all = ["from", "until", "partitions", "group"])]
    ranges: Option<Ranges>,
    /// Read only this partition; may be repeated.
    #[arg(short, long = "partition", value_name = "N", value_parser = clap::value_parser!(i32).range(0..), conflicts_with = "group")]
    partitions: Vec<i32>,
    /// Print only the records that match all terms. In a group, the offsets of skipped records are committed too.
    #[arg(long, value_name = "TERMS", allow_hyphen_values = true)]
    filter: Option<Filter>,
    /// Join this consumer group: its members share the partitions. Offsets are committed every 3 seconds and at the
    /// end, after their records were printed.
    #[arg(short, long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Be a worker of this share group: each record is a job for one worker, and is acknowledged after it was printed. A new
    /// group starts at the end, unless `odradek group alter` has set share.auto.offset.reset.
    #[arg(short, long, value_name = "GROUP", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    #[arg(conflicts_with_all = NOT_FOR_QUEUES)]
    queue: Option<String>,
    /// Whether a printed job is finished, redelivered until it has no attempts left, or dead. `release`
    /// requires --max-messages, because it would otherwise use up the attempts of all jobs.
    #[arg(long, value_enum, value_name = "OUTCOME", default_value_t = Acknowledgement::Accept)]
    #[arg(requires = "queue", conflicts_with_all = NOT_FOR_QUEUES)]
    acknowledge: Acknowledgement,
    /// Exit after printing this number of records.
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    #[arg(required_if_eq("acknowledge", "release"))]
    max_messages: Option<u64>,
    /// Exit after the records that exist now, instead of waiting for new ones. A worker exits when no job is waiting.
    #[arg(short, long)]
    exit_at_end: bool,
    /// Whether transactional records are printed only after their commit, or immediately, including aborted records.
    #[arg(long, value_enum, value_name = "LEVEL", default_value_t = IsolationLevel::ReadCommitted)]
    isolation: IsolationLevel,
    /// Print the key and this text before each value.
    #[arg(long, value_name = "TEXT", conflicts_with = "output")]
    key_separator: Option<String>,
    /// Print each record using this template with placeholders. As in kcat, no newline is added.
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["output", "key_separator"])]
    format: Option<RecordFormat>,
    /// Print the stored bytes. By default, keys and values with a schema of the registry are printed as JSON.
    #[arg(long)]
    raw: bool,
    #[command(flatten)]
    cluster: ClusterOptions,
    #[command(flatten)]
    registry: RegistryAddress,
    /// Output format: only the values, or one JSON object per record.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

/// Kafka's `isolation.level`.
#[derive(Debug, Clone, Copy, ValueEnum)]
#[value(rename_all = "snake_case")]
enum IsolationLevel {
    ReadCommitted,
    ReadUncommitted,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let mut client = arguments.cluster.connect().await?;
    client.set_isolation(match arguments.isolation {
        IsolationLevel::ReadCommitted => Isolation::ReadCommitted,
        IsolationLevel::ReadUncommitted => Isolation::ReadUncommitted,
    });
    let registry = if arguments.raw { None } else { arguments.registry.find(&arguments.cluster).await? };
    let lacks_registry = registry.is_none() && !arguments.raw;
    let decoder = if arguments.raw { RecordDecoder::default() } else { RecordDecoder::new(registry, &arguments.topic) };
    let mut stop = StopSignals::listen()?;
    let format = match arguments.output {
        Output::Text => arguments.format.unwrap_or_else(|| RecordFormat::lines(arguments.key_separator.as_deref())),
        Output::Json => RecordFormat::Json,
    };
    if let Some(group) = arguments.queue {
        let Arguments { topic, acknowledge: acknowledgement, max_messages: left, exit_at_end, .. } = arguments;
        note_new_queue(&mut client, &group, &topic).await;
        let worker = Worker {
            group,
            topic,
            format,
            decoder,
            acknowledgement,
            left,
            exit_at_end,
            schemas: JobSchemas::default(),
            outage: None,
        };
        let outcome = worker.run(&mut client, &mut stop).await;
        return suggest_name(&mut client, outcome.map(|()| ExitCode::SUCCESS)).await;
    }
    let mut reader = Reader {
        topic: arguments.topic.clone(),
        from: arguments.from,
        until: arguments.until.or((arguments.exit_at_end || arguments.ranges.is_some()).then_some(Position::End)),
        ranges: arguments.ranges,
        left: arguments.max_messages,
        filter: arguments.filter.unwrap_or_default(),
        format,
        decoder,
        lacks_registry,
        lookup: None,
        unread: Vec::new(),
        blocked: BTreeMap::new(),
        consumer: Consumer::new(BTreeMap::new()),
        committed: BTreeMap::new(),
        ends: BTreeMap::new(),
        finished: BTreeMap::new(),
        waiting: BTreeSet::new(),
        started: Instant::now(),
        checked: Instant::now(),
        has_noted_bucket_wait: false,
    };
    let mut membership = arguments.group.map(|group| Membership::new(group, vec![arguments.topic]));
    let outcome = tokio::select! {
        outcome = reader.read(&mut client, membership.as_mut(), &arguments.partitions) => outcome,
        _ = stop.requested() => Ok(()),
        // Otherwise the command would notice it only with the next record.
        () = output::closed() => Ok(()),
    };
    if let Some(membership) = &mut membership {
        let leave = async {
            reader.commit(&mut client, membership).await?;
            membership.leave(&mut client).await
        };
        match timeout(LEAVE_TIMEOUT, leave).await {
            Ok(Err(error)) if !must_rejoin(&error) && outcome.is_ok() => return Err(error.into()),
            // The first error matters more. After a timeout the coordinator removes the member by itself.
            _ => {}
        }
    }
    match outcome {
        Err(error) if !error.is::<ClosedOutput>() => suggest_name(&mut client, Err(error)).await,
        _ => Ok(ExitCode::SUCCESS),
    }
}

/// Reads and prints records.
struct Reader {
    topic: TopicName,
    from: Position,
    until: Option<Position>,
    ranges: Option<Ranges>,
    /// Number of records that are still to be printed.
    left: Option<u64>,
    filter: Filter,
    format: RecordFormat,
    decoder: RecordDecoder,
    /// Whether no registry was found. It may only be down, so the filter must not skip records that name a schema.
    lacks_registry: bool,
    /// Loads the schemas of the next record. It outlasts a heartbeat, which cancels [`Self::print_next`].
    lookup: Option<Lookup>,
    /// The rest of the response that waits for `lookup`. In a new response, an unknown id would need another lookup.
    unread: Vec<Fetched>,
    /// For each partition, the last offset at which the filter had to wait for a schema, and since when.
    blocked: BTreeMap<i32, (Offset, Instant)>,
    consumer: Consumer,
    /// Offsets that the group has.
    committed: BTreeMap<TopicPartition, Offset>,
    /// The offsets of `until`.
    ends: BTreeMap<TopicPartition, Offset>,
    /// The positions of the partitions that have reached their end, and are no longer fetched.
    finished: BTreeMap<TopicPartition, Offset>,
    /// Partitions that have had no leader from `started` to `checked`.
    waiting: BTreeSet<TopicPartition>,
    started: Instant,
    checked: Instant,
    /// Whether the user has been told about the current wait for the object store.
    has_noted_bucket_wait: bool,
}

impl Reader {
    async fn read(
        &mut self,
        client: &mut Client,
        membership: Option<&mut Membership>,
        partitions: &[i32],
    ) -> anyhow::Result<()> {
        // Also finds a wrong name before a group is joined.
        let all = self.partitions(client).await?;
        if let Some(membership) = membership {
            return self.read_as_member(client, membership).await;
        }
        let name = |index: &i32| TopicPartition { topic: self.topic.clone(), partition: *index };
        let partitions: BTreeSet<_> = match &self.ranges {
            Some(ranges) => ranges.iter().map(|(index, _)| name(&index)).collect(),
            None if partitions.is_empty() => all.into_keys().collect(),
            None => partitions.iter().map(name).collect(),
        };
        self.start(client, partitions, BTreeMap::new()).await?;
        while !self.is_done() {
            self.print_next(client).await?;
        }
        Ok(())
    }

    /// Reads the partitions that the group assigns, and joins again after each change of the group.
    async fn read_as_member(&mut self, client: &mut Client, membership: &mut Membership) -> anyhow::Result<()> {
        loop {
            let partitions: BTreeSet<_> = membership.join(client).await?.into_iter().collect();
            let mut committed = client.committed_offsets(membership.group()).await?;
            committed.retain(|partition, _| partitions.contains(partition));
            self.start(client, partitions, committed).await?;
            let mut heartbeats = interval_at(Instant::now() + HEARTBEAT_INTERVAL, HEARTBEAT_INTERVAL);
            heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                if self.is_done() {
                    return Ok(());
                }
                let printed = tokio::select! {
                    printed = self.print_next(client) => Some(printed),
                    _ = heartbeats.tick() => None,
                };
                if let Some(printed) = printed {
                    printed?;
                    continue;
                }
                let alive = match membership.heartbeat(client).await {
                    // The offsets must be committed before the other members continue.
                    Ok(()) => self.commit(client, membership).await,
                    Err(error) if must_rejoin(&error) => self.commit(client, membership).await.and(Err(error)),
                    Err(error) => Err(error),
                };
                match alive {
                    Ok(()) => {}
                    Err(error) if must_rejoin(&error) => break,
                    Err(error) => return Err(error.into()),
                }
            }
        }
    }

    /// The partitions of the topic, each with whether it has a leader.
    async fn partitions(&self, client: &mut Client) -> anyhow::Result<BTreeMap<TopicPartition, bool>> {
        let topics = client.topics(Some(std::slice::from_ref(&self.topic))).await?;
        let name = |partition| TopicPartition { topic: self.topic.clone(), partition };
        Ok(topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|one| (name(one.partition_index), one.leader_id >= 0))
            .collect())
    }

    /// Starts to read partitions, at the committed offsets if there are any.
    async fn start(
        &mut self,
        client: &mut Client,
        partitions: BTreeSet<TopicPartition>,
        committed: BTreeMap<TopicPartition, Offset>,
    ) -> anyhow::Result<()> {
        self.consumer = Consumer::new(BTreeMap::new());
        self.finished.clear();
        self.blocked.clear();
        (self.committed, self.waiting, self.started) = (committed, partitions, Instant::now());
        self.start_waiting(client).await?;
        for partition in &self.waiting {
            output::note(&format!("odradek: partition {partition} has no leader; its records follow when it has one"));
        }
        Ok(())
    }

    /// Starts to read the waiting partitions that have a leader. Can be cancelled.
    async fn start_waiting(&mut self, client: &mut Client) -> anyhow::Result<()> {
        let has_leader = self.partitions(client).await?;
        let (waiting, led): (BTreeSet<_>, BTreeSet<_>) =
            self.waiting.iter().cloned().partition(|one| has_leader.get(one) == Some(&false));
        if let Some(partition) = waiting.first().filter(|_| self.started.elapsed() > LEADER_TIMEOUT) {
            let (subject, code) = (Subject::Partition(partition.clone()), ErrorCode::LeaderNotAvailable.code());
            return Err(odradek_client::Error::Refused { subject, code, message: None }.into());
        }
        self.checked = Instant::now();
        if led.is_empty() {
            return Ok(());
        }
        let fresh = led.iter().filter(|partition| !self.committed.contains_key(partition)).cloned().collect();
        let mut positions = client.offsets(&fresh, self.from).await?;
        // The offset can be meant for a partition of another member, so all partitions count.
        for position in self.until.into_iter().chain([self.from]) {
            if matches!(position, Position::Offset(_)) {
                let all = has_leader.iter().filter(|(_, is_led)| **is_led).map(|(one, _)| one.clone()).collect();
                let ends = client.offsets(&all, Position::End).await?;
                position::check_offset(position, ends.values()).map_err(UsageError)?;
            }
        }
        if let Some(until) = self.until {
            self.ends.extend(client.offsets(&led, until).await?);
        }
        for (partition, start) in &mut positions {
            if let Some(range) = self.ranges.as_ref().and_then(|ranges| ranges.get(partition.partition)) {
                *start = range.start;
                self.ends.entry(partition.clone()).and_modify(|end| *end = range.end.min(*end));
            }
        }
        positions.extend(self.committed.clone().into_iter().filter(|(partition, _)| led.contains(partition)));
        positions.extend(self.consumer.positions().clone());
        self.consumer.assign(positions.clone());
        self.waiting = waiting;
        self.advance(positions);
        Ok(())
    }

    fn advance(&mut self, positions: impl IntoIterator<Item = (TopicPartition, Offset)>) {
        for (partition, offset) in positions {
            if self.ends.get(&partition).is_some_and(|end| offset >= *end) {
                self.consumer.remove(&partition);
                self.finished.insert(partition, offset);
            } else {
                self.consumer.advance(&partition, offset);
            }
        }
    }

    fn is_done(&self) -> bool {
        self.left == Some(0)
            || (self.until.is_some() && self.consumer.positions().is_empty() && self.waiting.is_empty())
    }

    fn note_bucket_wait(&mut self) {
        let wait = self.consumer.bucket_wait();
        let was_noted = std::mem::replace(&mut self.has_noted_bucket_wait, wait.is_some());
        if let Some(wait) = wait.filter(|_| !was_noted) {
            output::note(&format!("odradek: waiting for partition {}: {wait}", wait.partition));
        }
    }

    /// Prints the records of the next response.
    async fn print_next(&mut self, client: &mut Client) -> anyhow::Result<()> {
        if !self.waiting.is_empty() && self.checked.elapsed() >= LEADER_INTERVAL {
            return self.start_waiting(client).await;
        }
        if let Some(lookup) = &mut self.lookup {
            lookup.await;
            self.lookup = None;
        }
        let mut fetched = std::mem::take(&mut self.unread);
        // A rebalance may have moved or removed positions.
        fetched.retain(|rest| self.consumer.positions().get(&rest.partition) == Some(&rest.offset));
        if fetched.is_empty() {
            fetched = self.consumer.next(client).await?;
            self.note_bucket_wait();
        }
        for skipped in self.consumer.take_skipped() {
            let (partition, from, to) = (skipped.partition, skipped.from, skipped.to);
            writeln!(io::stderr(), "odradek: partition {partition} has no offset {from} any more, continuing at {to}")?;
            self.advance([(partition, to)]);
        }
        let is_terminal = io::stdout().is_terminal();
        let mut out = BufWriter::new(io::stdout().lock());
        let (format, left) = (&self.format, &mut self.left);
        let (mut positions, mut unchecked, mut blocked) = (Vec::new(), Vec::new(), None);
        for mut fetched in fetched {
            if *left == Some(0) || blocked.is_some() {
                break;
            }
            if self.lookup.is_some() {
                self.unread.push(fetched);
                continue;
            }
            let mut end = self.ends.get(&fetched.partition).copied().unwrap_or(Offset::MAX);
            let next = fetched.for_each(|record: ConsumedRecord<'_>| {
                if record.offset >= end {
                    return Ok(ControlFlow::Break(()));
                }
                self.lookup = self.decoder.load_schemas(&record);
                if self.lookup.is_some() {
                    // This record is read again.
                    end = record.offset;
                    return Ok(ControlFlow::Break(()));
                }
                let record = self.decoder.decode(record);
                match self.filter.evaluate(&record) {
                    Verdict::Match => self.decoder.explain_bytes(&fetched.partition, &record),
                    Verdict::Mismatch => return Ok(ControlFlow::Continue(())),
                    Verdict::Undecodable(reason) if !self.lacks_registry => {
                        Unchecked::new(fetched.partition.partition, record.offset, reason).add_to(&mut unchecked);
                        return Ok(ControlFlow::Continue(()));
                    }
                    Verdict::Retry(reason) | Verdict::Undecodable(reason) => {
                        end = record.offset;
                        blocked = Some((fetched.partition.clone(), record.offset, reason));
                        return Ok(ControlFlow::Break(()));
                    }
                }
                check_output(format.write(&mut out, is_terminal, &fetched.partition, &record, None))?;
                if let Some(left) = left.as_mut() {
                    *left -= 1;
                }
                Ok::<_, anyhow::Error>(if *left == Some(0) {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                })
            })?;
            fetched.offset = next.min(end);
            if self.lookup.is_some() {
                self.unread.push(fetched.clone());
            }
            positions.push((fetched.partition, fetched.offset));
        }
        check_output(out.flush())?;
        for range in unchecked {
            output::note(&format!("odradek: skipped {}", range.describe(&self.topic)));
        }
        // Only now: the offsets of these records may be committed.
        self.advance(positions);
        blocked.map_or(Ok(()), |(partition, offset, reason)| self.wait_for_schema(partition, offset, reason))
    }

    /// Delays the next fetch, which returns this record again. Fails after [`SCHEMA_TIMEOUT`], or at once
    /// without a registry.
    fn wait_for_schema(&mut self, partition: TopicPartition, offset: Offset, reason: String) -> anyhow::Result<()> {
        anyhow::ensure!(
            !self.lacks_registry,
            "stopped at offset {offset} of {partition}: {reason}; name the registry with --registry, or use --raw to \
             filter the stored bytes"
        );
        match self.blocked.get(&partition.partition).copied().filter(|(known, _)| *known == offset) {
            Some((_, since)) if since.elapsed() > SCHEMA_TIMEOUT => {
                return Err(odradek_admin::Error::SchemaUnavailable { partition, offset, reason }.into());
            }
            Some(_) => {}
            None => {
                output::note(&format!("odradek: waiting at offset {offset} of {partition}: {reason}"));
                self.blocked.insert(partition.partition, (offset, Instant::now()));
            }
        }
        self.lookup = Some(Box::pin(sleep(SCHEMA_INTERVAL)));
        Ok(())
    }

    /// Commits the offsets that have changed.
    async fn commit(&mut self, client: &mut Client, membership: &mut Membership) -> Result<(), odradek_client::Error> {
        let mut changed = self.consumer.positions().clone();
        changed.extend(self.finished.clone());
        changed.retain(|partition, offset| self.committed.get(partition) != Some(offset));
        if !changed.is_empty() {
            membership.commit(client, &changed).await?;
            self.committed.extend(changed);
        }
        Ok(())
    }
}
