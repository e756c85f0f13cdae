// SPDX-License-Identifier: Apache-2.0
//! One read pass over the partitions of a Fetch request. The first batch may exceed the request's size limits (KIP-74).
//!
//! For consumers, the memory for the largest possible response is charged before the logs are read. Afterwards the
//! charge is reduced to the records that stay in memory until they are sent. That is at most [`SEND_FROM`] bytes per
//! partition, because longer reads are sent from the file, unless the client has used up its allowance of open files. A
//! client that leaves responses unread gets fewer records, and eventually none. Records from tiered storage have no
//! file, and stay charged in full.
//!
//! There are only a few followers, and each response to a follower is limited by `replica.fetch.response.max.bytes`.
use std::sync::Arc;

use bytes::Bytes;
use odradek_disk::FileRegion;
use odradek_log::ReadError::NotCached;
use odradek_log::{AbortedTransaction, DiskAccess};
use odradek_model::{BrokerId, LeaderEpoch, Offset};
use odradek_net::budget::Charge;
use odradek_partition::{Fetched, FollowerFetchOutcome, Isolation, Located, PartitionView, ReadError, ReadOutcome};
use odradek_records::Batches;
use odradek_replication::Revisit;
use odradek_replication_tasks::{ConsumerView, Replica};
use odradek_tiering_tasks::reads::ReadPattern;
use odradek_wire::messages::{self, FetchEpochEndOffset, PartitionData};
use odradek_wire::{ErrorCode, Records};

use super::resolved::{FetchClient, ResolvedFetch, ResolvedPartition};
use crate::broker::Broker;
use crate::error_table::{follower_fetch_code, leadership_code, read_code, remote_code};
use crate::tiered_reader::{ReadRequest, TieredRead};

/// How many reads without a record one pass skips, for all its partitions together, since no quota counts them. A read ends with its
/// segment, and compaction merges empty segments unless their offsets are 2^31 apart, so this is enough for 2^37 offsets.
const MAX_SKIPPED_READS: usize = 64;

/// The result of a read pass.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent reasons to respond or to wait")]
pub(super) struct ReadResult {
    /// By partition, in the order of the request.
    pub(super) partitions: Vec<PartitionData>,
    /// By partition, the end of the records that the client could read.
    pub(super) visible_ends: Vec<Offset>,
    /// The slots of a follower's session that a later request has to read, besides those with errors.
    pub(super) revisits: Vec<(usize, Revisit)>,
    /// The ascending places of the partitions whose records are not available yet.
    pub(super) pending: Vec<usize>,
    /// Whether the response waits for a pending partition although it has records. The client is too slow to find that
    /// partition's records in the cache with its next request.
    pub(super) awaits_load: bool,
    pub(super) bytes: usize,
    /// Whether a partition requires an immediate response: an error, a diverging epoch, a preferred read replica, or a
    /// log start or records for which a follower is awaited.
    must_respond: bool,
    /// Whether nothing was read, because the client leaves too many responses unread.
    pub(super) is_withheld: bool,
    /// Whether a consumer could read more, but not in this response. Also set for remote records, which another pass might
    /// have to load again.
    has_more: bool,
    pub(super) charge: Option<Charge>,
    /// The file regions of records that are sent from files, in the order of the request.
    pub(super) files: Vec<FileRegion>,
}

impl ReadResult {
    /// Whether to respond without further waiting (`DelayedFetch`).
    pub(super) fn is_complete(&self, fetch: &ResolvedFetch) -> bool {
        let has_no_partitions = fetch.partitions.is_empty() && !fetch.session.is_watched();
        let min_bytes = if self.pending.is_empty() { fetch.min_bytes } else { 1 };
        let is_enough = self.bytes >= min_bytes || (self.bytes > 0 && self.has_more);
        self.must_respond || self.is_withheld || (is_enough && !self.awaits_load) || has_no_partitions
    }
}

/// Where a client reads a partition.
pub(super) enum ReadSource {
    /// From this replica.
    Local(PartitionView),
    /// Read from this replica for a throttled follower, at most this many bytes.
    Throttled(PartitionView, usize),
    /// The client's log diverges: in this log the epoch ends at the offset.
    Diverging(LeaderEpoch, Offset),
    /// From the replica in its rack (KIP-392).
    PreferredReplica(BrokerId, PartitionView),
}

pub(super) type PartitionSource = Result<ReadSource, ErrorCode>;

/// The first pass also updates the leader's state of a follower.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadPass {
    First,
    Repeated,
}

pub(super) fn find_sources(broker: &Broker, fetch: &ResolvedFetch, pass: ReadPass) -> Vec<PartitionSource> {
    let any_throttled = fetch.partitions.iter().any(|partition| partition.is_throttled);
    let available_leader_quota = if any_throttled {
        broker.replica_manager.replication.available_leader_quota(broker.platform.clock.monotonic())
    } else {
        usize::MAX
    };
    let source = |partition: &ResolvedPartition| {
        let replica = partition.replica.as_ref().map_err(|code| *code)?;
        match &fetch.client {
            FetchClient::Follower { id, epoch } => {
                let request = partition.requested.position.to_follower_fetch(*id, *epoch);
                let fetched = match pass {
                    ReadPass::First => replica.follower_fetch(&request),
                    ReadPass::Repeated => replica.follower_view(&request),
                };
                match fetched.map_err(|error| follower_fetch_code(&error))? {
                    FollowerFetchOutcome::Read(view) if partition.is_throttled => {
                        Ok(ReadSource::Throttled(view, available_leader_quota))
                    }
                    FollowerFetchOutcome::Read(view) => Ok(ReadSource::Local(view)),
                    FollowerFetchOutcome::Diverging { epoch, end_offset } => {
                        Ok(ReadSource::Diverging(epoch, end_offset))
                    }
                }
            }
            FetchClient::Consumer { can_fetch_from_follower, rack, .. } => {
                let (epoch, offset) = (partition.current_epoch, partition.offset);
                let view = replica.consumer_view(epoch, *can_fetch_from_follower, offset, partition.last_epoch);
                match view.map_err(|error| read_code(&error))? {
                    ConsumerView::Diverging { epoch, end_offset } => Ok(ReadSource::Diverging(epoch, end_offset)),
                    ConsumerView::Read(view) if *can_fetch_from_follower && !rack.is_empty() && replica.is_leader() => {
                        let preferred = preferred_replica(broker, fetch, partition, replica, rack)?;
                        Ok(preferred.map_or(ReadSource::Local(view.clone()), |preferred| {
                            ReadSource::PreferredReplica(preferred, view)
                        }))
                    }
                    ConsumerView::Read(view) => Ok(ReadSource::Local(view)),
                }
            }
        }
    };
    fetch.partitions.iter().map(source).collect()
}

/// The replica in the consumer's rack, if it has the fetch offset (KIP-392).
fn preferred_replica(
    broker: &Broker,
    fetch: &ResolvedFetch,
    partition: &ResolvedPartition,
    replica: &Replica,
    rack: &str,
) -> Result<Option<BrokerId>, ErrorCode> {
    let image = broker.image();
    let rack_of = |id| {
        let member = image.broker(id).filter(|member| !member.fenced)?;
        broker.endpoint(member, &fetch.listener)?;
        member.rack.as_deref()
    };
    let preferred = replica.preferred_read_replica(rack, partition.offset, partition.current_epoch, rack_of);
    preferred.map_err(|error| leadership_code(&error))
}

/// Minimum length of records that are sent from the file. Below it, reading them costs less than another system call
/// on the socket.
pub(in crate::api) const SEND_FROM: usize = 32 << 10;

/// As [`SEND_FROM`], for followers. They receive at once, so memory does not matter, and copying 100 KB takes as long
/// as the additional calls.
const SEND_TO_FOLLOWER_FROM: usize = 128 << 10;

/// Repeats the read pass.
pub(super) async fn read_again(broker: &Arc<Broker>, fetch: &Arc<ResolvedFetch>) -> ReadResult {
    read_or_block(broker, fetch, find_sources(broker, fetch, ReadPass::Repeated)).await
}

/// Reads from the page cache if possible, otherwise on a blocking thread.
pub(super) async fn read_or_block(
    broker: &Arc<Broker>,
    fetch: &Arc<ResolvedFetch>,
    sources: Vec<PartitionSource>,
) -> ReadResult {
    if let Some(read) = try_read(broker, fetch, &sources, DiskAccess::CachedOnly) {
        return read;
    }
    broker.metrics.cold_fetches.inc();
    let (limits, account) = (&broker.limits.fetches, &fetch.account);
    let (broker, fetch) = (Arc::clone(broker), Arc::clone(fetch));
    let read =
        move || try_read(&broker, &fetch, &sources, DiskAccess::MayBlock).expect("a pass that may block completes");
    limits.read_from_disk(account, read).await
}

/// Reads all partitions. `None` if this has to wait for the disk but must not.
pub(super) fn try_read(
    broker: &Broker,
    fetch: &ResolvedFetch,
    sources: &[PartitionSource],
    disk: DiskAccess,
) -> Option<ReadResult> {
    // The cache may evict remote records once they were read, so a pass that is likely to give up reads none.
    let all = || fetch.partitions.iter().zip(sources);
    if disk == DiskAccess::CachedOnly
        && all().any(|(partition, source)| is_remote(fetch, partition, source))
        && all().any(|(partition, source)| may_block(fetch, partition, source))
    {
        return None;
    }
    let visible_end = |source: &PartitionSource| match source {
        Ok(ReadSource::Local(view) | ReadSource::Throttled(view, _)) => fetch.visible_end(view),
        Ok(ReadSource::Diverging(..) | ReadSource::PreferredReplica(..)) | Err(_) => -1,
    };
    let visible_ends: Vec<Offset> = sources.iter().map(visible_end).collect();
    // The largest possible response.
    let wanted = fetch
        .partitions
        .iter()
        .zip(&visible_ends)
        .filter(|(p, visible_end)| p.offset < **visible_end)
        .map(|(p, _)| p.max_bytes)
        .fold(0usize, usize::saturating_add)
        .min(fetch.max_bytes);
    let is_charged = wanted > 0 && matches!(fetch.client, FetchClient::Consumer { .. });
    let allowance = if is_charged { broker.limits.reads.read_allowance(&fetch.account.flow) } else { Some(wanted) };
    let Some(allowance) = allowance else {
        fetch.account.back_off();
        return Some(ReadResult { is_withheld: true, ..ReadResult::default() });
    };
    let mut charge =
        is_charged.then(|| broker.limits.reads.charge_available(wanted.min(allowance), wanted.min(SEND_FROM)));
    let mut left = charge.as_ref().map_or(wanted, Charge::bytes);
    let (mut total, mut copied, mut has_remote, mut skips) = (0, 0, false, MAX_SKIPPED_READS);
    let (mut must_respond, mut has_more, mut throttled_bytes) = (false, false, 0);
    let (mut files, mut revisits, mut pending) = (Vec::new(), Vec::new(), Vec::new());
    let mut partitions = Vec::with_capacity(fetch.partitions.len());
    for ((partition, source), visible_end) in all().zip(&visible_ends) {
        let is_remote = is_remote(fetch, partition, source);
        // A response that is more than half full starts no load for a partition that no longer fits.
        let is_left_out = is_remote && left < partition.max_bytes.min(total);
        let max_bytes = if is_left_out { 0 } else { partition.max_bytes.min(left) };
        let limits = ReadLimits { from: partition.offset, max_bytes, is_first: total == 0, disk };
        let ReadPartition { data, file, next_offset, is_pending } =
            read_beyond_empty_batches(broker, fetch, partition, source, limits, &mut skips)?;
        pending.extend(is_pending.then_some(partitions.len()));
        let bytes = data.records.as_ref().map_or(0, Records::len);
        copied += if file.is_none() { bytes } else { 0 };
        files.extend(file);
        left = left.saturating_sub(bytes);
        total += bytes;
        has_remote |= is_remote && bytes > 0;
        throttled_bytes += if partition.is_throttled { bytes } else { 0 };
        let is_awaited = matches!(source, Ok(ReadSource::Local(view) | ReadSource::Throttled(view, _))
            if view.awaits_log_start() || (bytes > 0 && view.awaits_records()));
        has_more |= is_remote || (matches!(fetch.client, FetchClient::Consumer { .. }) && next_offset < *visible_end);
        must_respond |= data.error_code != 0
            || is_awaited
            || !matches!(source, Ok(ReadSource::Local(_) | ReadSource::Throttled(..)));
        revisits.extend(revisit(fetch, partition, source).map(|when| (partition.requested.slot, when)));
        partitions.push(data);
    }
    if throttled_bytes > 0 {
        broker.replica_manager.replication.record_leader_bytes(throttled_bytes, broker.platform.clock.monotonic());
    }
    match &mut charge {
        Some(charge) if copied <= charge.bytes() => charge.shrink_to(copied),
        // The first batch is larger than the free budget.
        Some(charge) => charge.add(copied - charge.bytes()),
        None => {}
    }
    // Another pass might have to load the remote records of this one again, so they wait only after a further miss.
    let awaits_load = total > 0 && !pending.is_empty() && fetch.reader.earlier_misses() > u32::from(has_remote);
    Some(ReadResult {
        partitions,
        visible_ends,
        revisits,
        pending,
        awaits_load,
        bytes: total,
        must_respond,
        is_withheld: false,
        has_more,
        charge,
        files,
    })
}

fn revisit(fetch: &ResolvedFetch, partition: &ResolvedPartition, source: &PartitionSource) -> Option<Revisit> {
    let Ok(ReadSource::Local(view) | ReadSource::Throttled(view, _)) = source else { return None };
    match fetch.client {
        FetchClient::Consumer { .. } => None,
        FetchClient::Follower { .. } => Revisit::after_read(view, partition.offset),
    }
}

/// What was read of a partition.
struct ReadPartition {
    data: PartitionData,
    /// The records, if they are sent from the file.
    file: Option<FileRegion>,
    /// The offset after the records.
    next_offset: Offset,
    /// Whether the records are not available yet.
    is_pending: bool,
}

impl ReadPartition {
    fn in_memory(data: PartitionData, next_offset: Offset) -> Self {
        Self { data, file: None, next_offset, is_pending: false }
    }

    /// Whether one or more batches are in memory, and none of them has a record.
    fn has_only_empty_batches(&self) -> bool {
        let Some(Records::Bytes(batches)) = &self.data.records else { return false };
        !batches.is_empty()
            && Batches::new(batches).all(|batch| batch.is_ok_and(|batch| batch.header.record_count == 0))
    }
}

/// The limits for reading one partition.
#[derive(Clone, Copy)]
struct ReadLimits {
    /// The requested offset, or the offset behind the empty batches there.
    from: Offset,
    max_bytes: usize,
    /// Whether the response is empty, so that the first batch may exceed `max_bytes`.
    is_first: bool,
    disk: DiskAccess,
}

/// The file region of the records, if it is long enough to be sent from the file and in the page cache, and the client
/// may keep another file open.
fn locate_records(
    broker: &Broker,
    fetch: &ResolvedFetch,
    partition: &ResolvedPartition,
    source: &PartitionSource,
    ReadLimits { from, max_bytes, .. }: ReadLimits,
) -> Option<ReadPartition> {
    let (view, max_bytes) = match source {
        Ok(ReadSource::Local(view)) => (view, max_bytes),
        Ok(ReadSource::Throttled(view, quota)) => (view, max_bytes.min(*quota)),
        Ok(ReadSource::Diverging(..) | ReadSource::PreferredReplica(..)) | Err(_) => return None,
    };
    let Located { file, next_offset, aborted_transactions } = match &fetch.client {
        FetchClient::Consumer { isolation, .. } => view.locate(from, max_bytes, *isolation, SEND_FROM)?,
        FetchClient::Follower { .. } => {
            let located = view.locate_for_follower(from, max_bytes, SEND_TO_FOLLOWER_FROM)?;
            Located { file: located.0, next_offset: located.1, aborted_transactions: None }
        }
    };
    let file = broker.limits.fetches.hold_file(&fetch.account, file)?;
    let data = partition_data(fetch, partition, watermarks(view), Records::External(file.len()));
    let data = with_aborted(data, aborted_transactions);
    Some(ReadPartition { data, file: Some(file), next_offset, is_pending: false })
}

/// Whether the records have to come from tiered storage.
fn is_remote(fetch: &ResolvedFetch, partition: &ResolvedPartition, source: &PartitionSource) -> bool {
    let (Ok(ReadSource::Local(view)), FetchClient::Consumer { isolation, .. }) = (source, &fetch.client) else {
        return false;
    };
    view.tiered().is_some() && matches!(view.source_of(partition.offset, *isolation), ReadOutcome::Remote(_))
}

/// Whether reading is likely to wait for the disk.
fn may_block(fetch: &ResolvedFetch, partition: &ResolvedPartition, source: &PartitionSource) -> bool {
    let Ok(ReadSource::Local(view) | ReadSource::Throttled(view, 1..)) = source else { return false };
    match &fetch.client {
        FetchClient::Consumer { isolation, .. } => view.may_block(partition.offset, *isolation),
        FetchClient::Follower { .. } => view.may_block_for_follower(partition.offset),
    }
}

fn partition_data(
    fetch: &ResolvedFetch,
    partition: &ResolvedPartition,
    (high_watermark, last_stable_offset, log_start_offset): (Offset, Offset, Offset),
    records: Records,
) -> PartitionData {
    // The list is null unless `read_committed` is requested.
    let reads_committed = matches!(fetch.client, FetchClient::Consumer { isolation: Isolation::ReadCommitted, .. });
    PartitionData {
        partition_index: partition.requested.partition,
        high_watermark,
        last_stable_offset,
        log_start_offset: if fetch.version >= 5 { log_start_offset } else { -1 },
        records: Some(records),
        aborted_transactions: reads_committed.then(Vec::new),
        ..PartitionData::default()
    }
}

fn with_aborted(data: PartitionData, aborted: Option<Vec<AbortedTransaction>>) -> PartitionData {
    let Some(aborted) = aborted.filter(|aborted| !aborted.is_empty()) else { return data };
    let aborted = aborted.into_iter().map(|aborted| messages::AbortedTransaction {
        producer_id: aborted.producer_id,
        first_offset: aborted.first_offset,
    });
    PartitionData { aborted_transactions: Some(aborted.collect()), ..data }
}

/// As [`read_partition`], but continues behind batches without records while `skips` are left. KafkaJS advances only with a record, so
/// it would ask for the same empty batches for ever.
fn read_beyond_empty_batches(
    broker: &Broker,
    fetch: &ResolvedFetch,
    partition: &ResolvedPartition,
    source: &PartitionSource,
    limits: ReadLimits,
    skips: &mut usize,
) -> Option<ReadPartition> {
    let mut read = read_partition(broker, fetch, partition, source, limits)?;
    while let (Ok(ReadSource::Local(view)), FetchClient::Consumer { isolation, .. }) = (source, &fetch.client)
        && read.next_offset < view.visible_end(*isolation)
        && *skips > 0
        && read.has_only_empty_batches()
    {
        *skips -= 1;
        let next = read_partition(broker, fetch, partition, source, ReadLimits { from: read.next_offset, ..limits })?;
        // Other clients advance with the empty batches, so they do not need both reads in the cache of remote records at once.
        if next.data.error_code == 0 && next.data.records.as_ref().is_none_or(Records::is_empty) {
            break;
        }
        read = next;
    }
    Some(read)
}

/// Reads the records of a partition. Long ones are in the page cache afterwards and are sent from the file, so that a
/// response needs little memory however slowly the client receives it.
/// `None` if this has to wait for the disk but must not.
fn read_partition(
    broker: &Broker,
    fetch: &ResolvedFetch,
    partition: &ResolvedPartition,
    source: &PartitionSource,
    limits: ReadLimits,
) -> Option<ReadPartition> {
    if let Some(located) = locate_records(broker, fetch, partition, source, limits) {
        return Some(located);
    }
    if limits.disk == DiskAccess::CachedOnly && may_block(fetch, partition, source) {
        return None;
    }
    let read = read_records(fetch, partition, source, limits)?;
    let bytes = read.data.records.as_ref().map_or(0, Records::len);
    Some(locate_records(broker, fetch, partition, source, ReadLimits { max_bytes: bytes, ..limits }).unwrap_or(read))
}

fn read_records(
    fetch: &ResolvedFetch,
    partition: &ResolvedPartition,
    source: &PartitionSource,
    limits: ReadLimits,
) -> Option<ReadPartition> {
    let ReadLimits { from, max_bytes, is_first, disk } = limits;
    let for_follower = |view: &PartitionView, max_bytes, is_first| {
        let read = view.read_for_follower_with(from, max_bytes, is_first, disk);
        match read {
            Ok(fetched) => Some(from_log(fetch, partition, fetched)),
            Err(ReadError::Log(NotCached)) => None,
            Err(error) => Some(failed(fetch, partition, read_code(&error))),
        }
    };
    Some(match source {
        Ok(ReadSource::Local(view)) => match &fetch.client {
            FetchClient::Consumer { isolation, .. } => read_for_consumer(fetch, partition, view, *isolation, limits)?,
            FetchClient::Follower { .. } => for_follower(view, max_bytes, is_first)?,
        },
        Ok(ReadSource::Throttled(view, bytes)) => for_follower(view, max_bytes.min(*bytes), is_first && *bytes > 0)?,
        Ok(ReadSource::Diverging(epoch, end_offset)) => {
            let diverging_epoch = FetchEpochEndOffset { epoch: *epoch, end_offset: *end_offset };
            let data = partition_data(fetch, partition, (-1, -1, -1), Bytes::new().into());
            ReadPartition::in_memory(PartitionData { diverging_epoch, ..data }, partition.offset)
        }
        Ok(ReadSource::PreferredReplica(preferred, view)) => {
            let data = partition_data(fetch, partition, watermarks(view), Bytes::new().into());
            ReadPartition::in_memory(PartitionData { preferred_read_replica: preferred.0, ..data }, partition.offset)
        }
        Err(code) => failed(fetch, partition, *code),
    })
}

/// `None` if this has to wait for the disk but must not.
fn read_for_consumer(
    fetch: &ResolvedFetch,
    partition: &ResolvedPartition,
    view: &PartitionView,
    isolation: Isolation,
    limits: ReadLimits,
) -> Option<ReadPartition> {
    let replica = partition.replica.as_ref().expect("the view is from this replica");
    // The consumer may have its offset from the source, and would reset it after OFFSET_OUT_OF_RANGE.
    if limits.from > view.log_end_offset() && replica.settings().mirror_phase.is_read_only() {
        return Some(failed(fetch, partition, ErrorCode::OffsetNotAvailable));
    }
    let mut request = ReadRequest {
        key: replica.key(),
        offset: limits.from,
        max_bytes: limits.max_bytes,
        isolation,
        first_batch_always: limits.is_first,
        pattern: ReadPattern::Sequential,
    };
    let data_with = |records: Bytes| partition_data(fetch, partition, watermarks(view), records.into());
    Some(loop {
        match fetch.reader.read_with(view, request, limits.disk) {
            Ok(TieredRead::Local(fetched)) => break from_log(fetch, partition, fetched),
            Ok(TieredRead::Remote(batches)) => {
                let aborted = (isolation == Isolation::ReadCommitted).then_some(batches.aborted);
                break ReadPartition::in_memory(with_aborted(data_with(batches.records), aborted), batches.next_offset);
            }
            // Only a batch moves a consumer's position, so an empty response would leave it in the gap.
            Ok(TieredRead::Gap { next_offset }) => request.offset = next_offset,
            Ok(TieredRead::Pending) => {
                break ReadPartition {
                    is_pending: true,
                    ..ReadPartition::in_memory(data_with(Bytes::new()), request.offset)
                };
            }
            Ok(TieredRead::Unreadable(error)) => break failed(fetch, partition, remote_code(&error)),
            Ok(TieredRead::Deleted) => break failed(fetch, partition, ErrorCode::OffsetOutOfRange),
            Err(ReadError::Log(NotCached)) => return None,
            Err(error) => break failed(fetch, partition, read_code(&error)),
        }
    })
}

fn watermarks(view: &PartitionView) -> (Offset, Offset, Offset) {
    (view.high_watermark(), view.last_stable_offset(), view.log_start_offset())
}

fn from_log(fetch: &ResolvedFetch, partition: &ResolvedPartition, fetched: Fetched) -> ReadPartition {
    let watermarks = (fetched.high_watermark, fetched.last_stable_offset, fetched.log_start_offset);
    let data = partition_data(fetch, partition, watermarks, fetched.records.into());
    ReadPartition::in_memory(with_aborted(data, fetched.aborted_transactions), fetched.next_offset)
}

fn failed(fetch: &ResolvedFetch, partition: &ResolvedPartition, code: ErrorCode) -> ReadPartition {
    // These versions do not have the code (KIP-112).
    let is_old = fetch.version <= 5 && code == ErrorCode::KafkaStorageError;
    let code = if is_old { ErrorCode::NotLeaderOrFollower } else { code };
    let data = PartitionData {
        partition_index: partition.requested.partition,
        error_code: code.code(),
        high_watermark: -1,
        records: Some(Bytes::new().into()),
        ..PartitionData::default()
    };
    ReadPartition::in_memory(data, partition.offset)
}
