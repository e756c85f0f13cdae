// SPDX-License-Identifier: Apache-2.0
//! Reads `_schemas` from its leader into the index of schema ids, as long as any topic of the cluster uses schema
//! validation.
//!
//! The followers of such a topic read `_schemas` too, so that they can take over as leaders even while `_schemas` has
//! no leader.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_metadata::Image;
use odradek_model::{BrokerId, LeaderEpoch, Offset, TopicId, TopicIdPartition, TopicSettings};
use odradek_net::log_rate_limiter::LogRateLimiter;
use odradek_partition::{Isolation, OffsetSpec, PartitionView};
use odradek_peers::PeerLane;
use odradek_records::{BatchError, Batches};
use odradek_tiering_tasks::reads::ReadPattern;
use odradek_wire::Records;
use odradek_wire::messages::{
    EARLIEST_TIMESTAMP, FetchPartition, FetchRequest, FetchTopic, LATEST_TIMESTAMP, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsTopic,
};
use tokio::time::{Instant, sleep, timeout};

use super::{CompletedRead, SchemaIndex, SchemaRecord, SchemaValidation};
use crate::tiered_reader::{ReadRequest, TieredRead, TieredReader};

pub(super) const TOPIC: &str = "_schemas";
/// For this long a permanently deleted version stays valid. New versions do not wait for it.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Producers with unknown ids cause at most 100 reads a second.
const READ_PAUSE: Duration = Duration::from_millis(10);
/// Of a request to the leader. Shorter than the wait of a Produce request, which then gets the reason.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The first registration creates the topic. Metadata usually reach all brokers within milliseconds.
const CREATION_WAIT: Duration = Duration::from_millis(500);
/// An index that was full is rebuilt this often, since deletions and compaction may have made room.
const FULL_INDEX_AGE: Duration = Duration::from_mins(10);
/// How long a recreated topic with fewer versions than before counts as being restored. Copying it takes seconds, but a
/// person may have to find the backup first.
const RESTORE_TIMEOUT: Duration = Duration::from_hours(1);
/// Some milliseconds of parsing. A larger batch is read as a whole.
const READ_BYTES: i32 = 1 << 20;
/// How long a read waits for tiered storage. It is long because an index that is being rebuilt starts over after a failure.
const PENDING_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between the attempts of such a read: about one request to an object store.
const PENDING_PAUSE: Duration = Duration::from_millis(50);

pub(super) async fn run(schemas: Arc<SchemaValidation>) {
    let (mut position, warnings) = (None, LogRateLimiter::default());
    loop {
        let is_requested = timeout(POLL_INTERVAL, schemas.read_requested.notified()).await.is_ok();
        if is_requested && schemas.replicas.image().topic(TOPIC).is_none() {
            sleep(CREATION_WAIT).await;
        }
        let (started, image) = (Instant::now(), schemas.replicas.image());
        let is_validated = || image.topics().any(|topic| TopicSettings::validates_schemas(&topic.overrides));
        if !is_requested && !is_validated() {
            position = None;
            replace_index(&schemas, SchemaIndex::default());
            continue;
        }
        let result = match image.topic(TOPIC) {
            Some(_) => read_to_end(&schemas, &image, &mut position).await,
            // The topic may be about to be restored, or the metadata may be old. The known ids therefore stay valid.
            None if is_requested => Err("_schemas does not exist".to_owned()),
            None => continue,
        };
        if let Err(error) = &result {
            schemas.metrics.schema_read_failures.inc();
            if is_requested && let Some(suppressed) = warnings.admit() {
                tracing::warn!(error, suppressed, "cannot read _schemas; producers with unknown schema ids must retry");
            }
        }
        schemas.last_read.send_replace(Some(CompletedRead { started, result }));
        sleep(READ_PAUSE).await;
    }
}

/// Frees the old index outside of the lock.
fn replace_index(schemas: &SchemaValidation, mut index: SchemaIndex) {
    std::mem::swap(&mut *schemas.index_mut(), &mut index);
}

/// What the index contains.
#[derive(Clone, Copy)]
struct Position {
    leader: Leader,
    next_offset: Offset,
    built_at: Instant,
    restore: Option<Restore>,
}

/// `_schemas` was deleted and created again, and its records may still be on their way.
#[derive(Clone, Copy)]
struct Restore {
    /// The number of versions in the deleted topic.
    versions: usize,
    begun: Instant,
}

impl Position {
    /// The start of a new index. `versions` is the size of the index at `old`.
    fn start(leader: Leader, old: Option<Self>, versions: usize) -> Self {
        let mut restore = old.and_then(|old| old.restore);
        if old.is_some_and(|old| old.leader.topic != leader.topic) {
            let versions = restore.map_or(versions, |earlier| earlier.versions);
            restore = Some(Restore { versions, begun: Instant::now() });
        }
        Self { leader, next_offset: 0, built_at: Instant::now(), restore }
    }
}

async fn read_to_end(
    schemas: &Arc<SchemaValidation>,
    image: &Image,
    position: &mut Option<Position>,
) -> Result<(), String> {
    let leader = Leader::of(image)?;
    // Unlike a fetch, this fails until a new leader knows all that its predecessor has committed.
    let end = leader.list_offset(schemas, OffsetSpec::Latest).await?;
    if end == 0 {
        // As with a missing topic, the known ids stay valid.
        return Err("_schemas is empty".to_owned());
    }
    let is_complete = schemas.index().check_complete().is_ok();
    // After an unclean election the log may have other records at the same offsets.
    let kept = position.filter(|old| old.leader == leader && (is_complete || old.built_at.elapsed() < FULL_INDEX_AGE));
    // The old index answers until the new one is complete.
    let mut rebuilt = kept.is_none().then(SchemaIndex::default);
    let mut reached = kept.unwrap_or_else(|| Position::start(leader, *position, schemas.index().version_count()));
    if reached.next_offset < end {
        reached.next_offset = reached.next_offset.max(leader.list_offset(schemas, OffsetSpec::Earliest).await?);
    }
    while reached.next_offset < end {
        let (offset, owned) = (reached.next_offset, Arc::clone(schemas));
        let batches = leader.fetch(schemas, offset).await?;
        let applied = schemas.reads.run(move || {
            let next_offset = replay(&batches, offset, &mut |record| match &mut rebuilt {
                Some(index) => index.apply(record),
                None => owned.index_mut().apply(record),
            });
            next_offset.map(|next_offset| (next_offset, rebuilt))
        });
        (reached.next_offset, rebuilt) = applied.await?;
        if rebuilt.is_none() {
            *position = Some(reached);
        }
    }
    if let Some(index) = rebuilt {
        replace_index(schemas, index);
    }
    let versions = schemas.index().version_count();
    reached.restore =
        reached.restore.filter(|restore| versions < restore.versions && restore.begun.elapsed() < RESTORE_TIMEOUT);
    *position = Some(reached);
    if let Some(restore) = reached.restore {
        return Err(format!("_schemas was created again, and contains {versions} of {} versions", restore.versions));
    }
    schemas.index().check_complete()
}

/// Passes the records of the batches at `offset` to `apply`. Returns the next offset, which is higher.
fn replay(batches: &[u8], offset: Offset, apply: &mut dyn FnMut(SchemaRecord)) -> Result<Offset, String> {
    let mut next = offset;
    // A response may end with a part of a batch.
    for batch in Batches::new(batches).map_while(Result::ok) {
        let corrupt = |error: BatchError| format!("_schemas is corrupt at offset {next}: {error}");
        let records = batch.verify().and_then(|()| batch.records()).map_err(corrupt)?;
        for record in records.iter().map_while(Result::ok) {
            let record_offset = batch.header.base_offset.saturating_add(record.offset_delta.into());
            if record_offset >= offset
                && let Some(record) = SchemaRecord::parse(record_offset, record.key, record.value)
            {
                apply(record);
            }
        }
        next = batch.header.next_offset();
    }
    if next > offset { Ok(next) } else { Err(format!("the leader of _schemas sent no batch at offset {offset}")) }
}

/// The leader of `_schemas`, which may be this broker.
#[derive(Clone, Copy, PartialEq)]
struct Leader {
    topic: TopicId,
    id: BrokerId,
    epoch: LeaderEpoch,
}

impl Leader {
    fn of(image: &Image) -> Result<Self, String> {
        let topic = image.topic(TOPIC).filter(|topic| topic.partitions.len() == 1);
        let topic = topic.ok_or("_schemas must have exactly one partition")?;
        let partition = &topic.partitions[0];
        Ok(Self {
            topic: topic.id,
            id: partition.leader.ok_or("_schemas has no leader")?,
            epoch: partition.leader_epoch,
        })
    }

    fn key(self) -> TopicIdPartition {
        TopicIdPartition { topic: self.topic, partition: 0 }
    }

    fn failure(self, error: impl std::fmt::Display) -> String {
        format!("broker {} does not serve _schemas: {error}", self.id)
    }

    fn check_code(self, code: i16) -> Result<(), String> {
        if code == 0 { Ok(()) } else { Err(self.failure(format_args!("error code {code}"))) }
    }

    fn local_view(self, schemas: &SchemaValidation) -> Result<PartitionView, String> {
        let replica = schemas.replicas.replica(self.key());
        let replica = replica.ok_or_else(|| self.failure("its replica is offline"))?;
        replica.view(Some(self.epoch)).map_err(|error| self.failure(error))
    }

    /// The earliest or the latest offset.
    async fn list_offset(self, schemas: &SchemaValidation, spec: OffsetSpec) -> Result<Offset, String> {
        if self.id == schemas.replicas.id {
            let listed = self.local_view(schemas)?.list_offset(spec, Isolation::ReadUncommitted);
            return listed.map(|listed| listed.offset).map_err(|error| self.failure(error));
        }
        let timestamp = if spec == OffsetSpec::Latest { LATEST_TIMESTAMP } else { EARLIEST_TIMESTAMP };
        let partitions = vec![ListOffsetsPartition { partition_index: 0, current_leader_epoch: self.epoch, timestamp }];
        let topics = vec![ListOffsetsTopic { name: TOPIC.into(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() };
        let response = schemas.peers.call(self.id, PeerLane::Schemas, &request, TIMEOUT).await;
        let topics = response.map_err(|error| self.failure(error))?.topics;
        let listed = topics.iter().find_map(|topic| topic.partitions.first());
        let listed = listed.ok_or_else(|| self.failure("empty response"))?;
        self.check_code(listed.error_code).map(|()| listed.offset)
    }

    /// The batches from `offset` on, which is below the end of the log. Waits while tiered storage loads them.
    async fn fetch(self, schemas: &SchemaValidation, offset: Offset) -> Result<Bytes, String> {
        let deadline = Instant::now() + PENDING_TIMEOUT;
        loop {
            let batches = self.fetch_once(schemas, offset).await?;
            if !batches.is_empty()
                || schemas.replicas.image().bucket_state(self.key()).is_none_or(|state| state.phase.is_backup())
            {
                return Ok(batches);
            }
            if Instant::now() >= deadline {
                return Err(self.failure(format!("tiered storage has not supplied offset {offset} in time")));
            }
            sleep(PENDING_PAUSE).await;
        }
    }

    /// Reads this broker's replica. Like a Fetch, it returns no batches while they are pending. Blocks on the disk.
    fn read_own(self, reader: &TieredReader, view: &PartitionView, offset: Offset) -> Result<Bytes, String> {
        let mut request = ReadRequest {
            key: self.key(),
            offset,
            max_bytes: READ_BYTES as usize,
            isolation: Isolation::ReadUncommitted,
            first_batch_always: true,
            pattern: ReadPattern::Sequential,
        };
        loop {
            match reader.read(view, request).map_err(|error| self.failure(error))? {
                TieredRead::Local(fetched) => return Ok(fetched.records),
                TieredRead::Remote(batches) => return Ok(batches.records),
                TieredRead::Gap { next_offset } => request.offset = next_offset,
                TieredRead::Pending => return Ok(Bytes::new()),
                TieredRead::Unreadable(error) => return Err(self.failure(error)),
                TieredRead::Deleted => return Err(self.failure(format_args!("offset {offset} was deleted"))),
            }
        }
    }

    async fn fetch_once(self, schemas: &SchemaValidation, offset: Offset) -> Result<Bytes, String> {
        if self.id == schemas.replicas.id {
            let (view, reader) = (self.local_view(schemas)?, schemas.tiered_reader.clone());
            return schemas.reads.run(move || self.read_own(&reader, &view, offset)).await;
        }
        let partition = FetchPartition {
            current_leader_epoch: self.epoch,
            fetch_offset: offset,
            partition_max_bytes: READ_BYTES,
            ..FetchPartition::default()
        };
        let topics = vec![FetchTopic { topic: TOPIC.into(), topic_id: self.topic.0, partitions: vec![partition] }];
        let request = FetchRequest { max_bytes: READ_BYTES, topics, ..FetchRequest::default() };
        let response = schemas.peers.call(self.id, PeerLane::Schemas, &request, TIMEOUT).await;
        let topics = response.map_err(|error| self.failure(error))?.responses;
        let data = topics.into_iter().find_map(|mut topic| topic.partitions.pop());
        let data = data.ok_or_else(|| self.failure("empty response"))?;
        self.check_code(data.error_code).map(|()| data.records.and_then(Records::into_bytes).unwrap_or_default())
    }
}
