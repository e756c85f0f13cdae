// SPDX-License-Identifier: Apache-2.0
//! Makes sure that the bucket contains uploaded records before their local copy is deleted.
//!
//! *Securing* an offset means reading the footer of its object, and on request its blocks. If that object is missing or damaged, or no list leads to it, the
//! replica looks for a [substitute](odradek_tiering::substitute), and otherwise uploads one from its log. Local deletion, the
//! restart of a log and the removal of a moved replica all secure their records here.
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_log::{DamageKind, LogDamage, LogReader, ReadError};
use odradek_metadata::BrokerSettings;
use odradek_model::{BucketState, ObjectEntry, Offset, PARTITION_EPOCH_JUMP, Planted, Timestamp, TopicIdPartition};
use odradek_platform::clock::{Clock, Random};
use odradek_platform::threads::on_blocking_thread;
use odradek_replication_tasks::events::{self, ReplicaEvent};
use odradek_replication_tasks::{LocalLog, MetadataCache, SecureError, SecureRequest};
use odradek_tiering::keys::object_key;
use odradek_tiering::substitute::{SUBSTITUTE_EPOCH, SizeComparison, is_substitute, matching_end, substitute_id};
use odradek_tiering::upload::{ChainPosition, DraftError, DraftParts, ObjectDraft};
use odradek_tiering::{FOOTER_READ_BYTES, ObjectBuilder, ObjectList, PlantedBug};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::bucket::{Bucket, RemoteError};
use crate::log_reads::{FillError, fill, local_producers};
use crate::sent_object::SentObject;
use crate::{chain, fallback};

/// A step begins no further object after this time, so that its progress shows before the deletion counts as stalled.
const STEP_TIME: Duration = Duration::from_secs(2);

/// Secures records for all replicas of a broker. The replica manager owns it, so it must not hold the replicas.
#[derive(Debug)]
pub(crate) struct Safeguard {
    pub(crate) bucket: Arc<Bucket>,
    pub(crate) settings: Arc<BrokerSettings>,
    pub(crate) metadata: Arc<MetadataCache>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    /// The limit for the batches of a substitute. A read of blocks takes up to half as much.
    pub(crate) max_bytes: usize,
    /// Held while a substitute is in memory. Waiting replicas take turns.
    pub(crate) turn: Mutex<UnverifiedSubstitutes>,
}

/// The substitutes that were sent but not read back intact, by partition and first offset. The next attempt repeats such an
/// object under its key, so that a store which damages every upload does not collect an object for each attempt.
type UnverifiedSubstitutes = BTreeMap<(TopicIdPartition, Offset), SentObject>;

/// An unreadable object, or the last one of a group that no list describes.
#[derive(Clone, Copy)]
struct Lost {
    entry: ObjectEntry,
    is_group: bool,
}

/// Why no substitute was uploaded.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("the log lacks these committed records, or the outcomes of their transactions")]
    NoRecords,
    #[error("the log may be older than an adoption")]
    BeforeAdoption,
    #[error("the store has accepted the substitute, but {0}")]
    NotStored(RemoteError),
    #[error(transparent)]
    Store(#[from] RemoteError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Draft(#[from] DraftError),
    #[error(transparent)]
    Fill(#[from] FillError),
    #[error("{0}")]
    Unsafe(&'static str),
}

impl Safeguard {
    /// Secures the offsets of a log that keeps growing, and stops at the first failure. Returns the offset that it has reached,
    /// which may be above the requested ones.
    pub(crate) async fn secure_prefix(&self, request: &SecureRequest) -> Offset {
        Box::pin(self.advance(request, request.offsets.start, false)).await.unwrap_or(request.offsets.start)
    }

    /// Secures all offsets of a log that is about to be discarded. No repair follows, so this continues after each damaged range.
    pub(crate) async fn secure_all(&self, request: &SecureRequest) -> Result<(), SecureError> {
        if Planted::<PlantedBug>::default().has(PlantedBug::LastCopyDiscarded) {
            return Ok(());
        }
        let mut next = request.offsets.start.max(request.state.log_start.0);
        let mut reason_to_keep = None;
        while next < request.offsets.end.min(request.state.tiered_end()) {
            next = match self.bucket.with_retries(|| Box::pin(self.advance(request, next, true))).await {
                Ok(end) => end,
                Err(RemoteError::Unavailable(reason)) => return Err(SecureError::Unavailable(reason)),
                Err(error) => {
                    let mut ranges = request.log.iter().flat_map(|log| log.reader.damage());
                    let damage = ranges.find(|damage| damage.offsets.end > next);
                    if !damage.as_ref().is_some_and(|damage| is_absent(damage) && damage.offsets.contains(&next)) {
                        reason_to_keep.get_or_insert(error);
                    }
                    damage.map_or(Offset::MAX, |damage| damage.offsets.end)
                }
            };
        }
        reason_to_keep.map_or(Ok(()), |error| Err(SecureError::LastCopy(error.to_string())))
    }

    /// Secures offsets from `from` on, and returns their end. Fails only if it cannot secure the first one.
    async fn advance(&self, request: &SecureRequest, from: Offset, is_final: bool) -> Result<Offset, RemoteError> {
        let (mut next, mut entries) = (from, Vec::new());
        let deadline = Instant::now() + STEP_TIME;
        while next < request.offsets.end && (next == from || Instant::now() < deadline) {
            match self.secure_object(request, next, &mut entries, is_final).await {
                Ok(end) => next = end,
                Err(error) if next == from => return Err(error),
                Err(_) => break,
            }
        }
        Ok(next)
    }

    /// Secures the offsets from `offset` to the end of one object, and returns that end. `entries` keeps the last list.
    async fn secure_object(
        &self,
        request: &SecureRequest,
        offset: Offset,
        entries: &mut Vec<ObjectEntry>,
        is_final: bool,
    ) -> Result<Offset, RemoteError> {
        let (bucket, key, state) = (&*self.bucket, request.key, &*request.state);
        let known = bucket.fallbacks.get(key, state, offset).filter(|entry| is_substitute(&entry.name));
        if let Some(entry) = known
            && self.is_intact(key, &entry).await?
        {
            return Ok(entry.name.end);
        }
        entries.retain(|entry| entry.name.end > offset);
        if entries.is_empty() {
            match chain::entries_from(bucket, key, state, offset).await {
                Ok((start, _)) if start > offset => return Ok(start),
                Ok((_, found)) => *entries = found,
                Err(error @ RemoteError::Unavailable(_)) => return Err(error),
                Err(error) => {
                    let group = fallback::find_unlisted_group(bucket, key, state, offset).await?;
                    let Some(entry) = group else { return Err(error) };
                    let lost = Lost { entry, is_group: true };
                    return Box::pin(self.replace(request, offset, lost, error, is_final)).await;
                }
            }
        }
        let Some(entry) = entries.first().copied() else { return Ok(request.offsets.end) };
        match self.verify(key, &entry, offset < request.verify_end).await {
            Ok(()) => {
                events::report(|| [ReplicaEvent::ObjectConfirmed(bucket.full_key(&object_key(key, &entry.name)))]);
                Ok(entry.name.end)
            }
            Err(error @ RemoteError::Unavailable(_)) => Err(error),
            Err(error) => {
                Box::pin(self.replace(request, offset, Lost { entry, is_group: false }, error, is_final)).await
            }
        }
    }

    /// Reads the footer of an object. Reads all its blocks too if the caller asks for that, or if they arrive together with the
    /// footer. An object that was given up passes, and so does a gap.
    async fn verify(&self, key: TopicIdPartition, entry: &ObjectEntry, reads_blocks: bool) -> Result<(), RemoteError> {
        let (bucket, ObjectEntry { name, size, record_bytes, .. }) = (&*self.bucket, *entry);
        if record_bytes == 0 {
            return Ok(());
        }
        let blocks = if reads_blocks || size <= FOOTER_READ_BYTES { name.base..name.end } else { 0..0 };
        match Box::pin(chain::verify_blocks(bucket, key, (name, size), blocks, self.max_bytes / 2)).await {
            Err(RemoteError::Damaged { .. }) if chain::is_given_up(bucket, key, &name).await == Ok(true) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Verifies all blocks of a substitute, and reports it if it is unreadable too. Its footer is not enough, because a failed
    /// attempt can leave a damaged substitute behind, which a reader may have remembered.
    async fn is_intact(&self, key: TopicIdPartition, entry: &ObjectEntry) -> Result<bool, RemoteError> {
        let verified = self.verify(key, entry, true).await;
        Ok(chain::if_readable(verified.inspect_err(|error| self.bucket.report_unreadable(error)))?.is_some())
    }

    /// Finds or uploads a substitute for `offset`, and returns its end. Otherwise fails with `error`, which describes the loss.
    async fn replace(
        &self,
        request: &SecureRequest,
        offset: Offset,
        lost: Lost,
        error: RemoteError,
        is_final: bool,
    ) -> Result<Offset, RemoteError> {
        let (bucket, key, state) = (&*self.bucket, request.key, &*request.state);
        bucket.report_unreadable(&error);
        if let Some(footer) = fallback::find_substitute(bucket, key, state, offset).await? {
            return Ok(footer.entry.name.end);
        }
        let Some(log) = &request.log else { return Err(error) };
        let local_start = log.reader.local_start().0;
        if offset < local_start {
            return Ok(local_start);
        }
        match self.upload(request, log, offset, lost).await {
            Ok(entry) => {
                let substitute = bucket.full_key(&object_key(key, &entry.name));
                tracing::warn!(%error, substitute, "uploaded the records of an unreadable object again");
                bucket.fallbacks.insert(key, state, entry);
                Ok(entry.name.end)
            }
            // Such records could never be served, so they do not justify keeping a log that will get no further ones.
            Err(Obstacle::NoRecords) if is_final => Ok(request.offsets.end),
            Err(Obstacle::Store(unavailable)) => Err(unavailable),
            Err(reason) => {
                // Such a log never supplies a substitute, so whatever readers can use has to suffice.
                if matches!(reason, Obstacle::BeforeAdoption)
                    && let Some(entry) = Box::pin(fallback::find_intact(bucket, key, state, offset)).await?
                {
                    return Ok(entry.name.end);
                }
                tracing::info!(%error, %reason, "cannot upload the records of an unreadable object again; retrying");
                Err(error)
            }
        }
    }

    /// Uploads a substitute, and succeeds only after it has read all of it back.
    async fn upload(
        &self,
        request: &SecureRequest,
        log: &LocalLog,
        offset: Offset,
        lost: Lost,
    ) -> Result<ObjectEntry, Obstacle> {
        let (key, state) = (request.key, Arc::clone(&request.state));
        let topic_name = self.check_cluster(key, log)?;
        let trusted_end = self.find_trusted_end(request, log).await?;
        let mut unverified = self.turn.lock().await;
        let earlier = unverified.get(&(key, offset)).copied();
        let (new_id, now_ms) = (substitute_id(&lost.entry.name, self.random.number()), self.clock.now_ms());
        let producer_expiration_ms = self.settings.number("producer.id.expiration.ms");
        let (log, max_bytes) = (log.clone(), self.max_bytes);
        let block_bytes = self.settings.number("remote.log.block.bytes") as usize;
        let build_as = move |id: u64, now_ms: Timestamp| -> Result<(Bytes, ObjectEntry), Obstacle> {
            let reader = &log.reader;
            let open = local_producers(reader, trusted_end, now_ms)?;
            let up_to = open.open_transactions().map(|(_, first)| first).fold(trusted_end, Offset::min);
            if up_to <= offset {
                return Err(Obstacle::NoRecords);
            }
            if !compare_sizes(&log, &state, lost).allows_substitute(&state, offset, reader.removal_offset()) {
                return Err(Obstacle::Unsafe(
                    "the log has other batches than the bucket, probably because of compaction",
                ));
            }
            let parts = DraftParts {
                key,
                topic_name: topic_name.clone(),
                position: ChainPosition { generation: state.generation, base: offset, previous: None },
                leader_epoch: SUBSTITUTE_EPOCH,
                id,
                log_start: state.log_start,
                epochs: log.epochs.clone(),
                producers: local_producers(reader, offset, now_ms)?,
                producer_expiration_ms,
                now_ms,
            };
            let builder = ObjectBuilder::new(block_bytes, max_bytes.min(reader.bytes_from(offset) as usize));
            let mut draft = ObjectDraft::new(parts, builder);
            let damaged_from = reader.damage().into_iter().map(|damage| damage.offsets.start);
            let up_to = damaged_from.filter(|start| *start > offset).fold(up_to.min(lost.entry.name.end), Offset::min);
            let end = fill(reader, offset..up_to, max_bytes, &mut draft)?;
            let (object, footer) = draft.finish(end, &ObjectList::new(2), reader.aborted_transactions(offset, end)?)?;
            Ok((object, footer.entry))
        };
        let build = move || {
            // A key must never get other content.
            if let Some(earlier) = earlier
                && let Ok((object, entry)) = build_as(earlier.entry.name.id, earlier.entry.created_ms)
                && SentObject::new(entry, &object) == earlier
            {
                return Ok((object, entry));
            }
            build_as(new_id, now_ms)
        };
        let (object, entry) = on_blocking_thread(build).await?;
        let image = self.metadata.image();
        unverified.retain(|(key, base), _| image.tiered(*key).is_some_and(|state| state.log_start.0 <= *base));
        drop(image);
        unverified.insert((key, offset), SentObject::new(entry, &object));
        self.bucket.put(&object_key(key, &entry.name), object).await?;
        let (stored, blocks) = ((entry.name, entry.size), offset..entry.name.end);
        match Box::pin(chain::verify_blocks(&self.bucket, key, stored, blocks, max_bytes / 2)).await {
            Ok(_) => {
                unverified.remove(&(key, offset));
                Ok(entry)
            }
            Err(unavailable @ RemoteError::Unavailable(_)) => Err(unavailable.into()),
            Err(error) => Err(Obstacle::NotStored(error)),
        }
    }

    /// Fails if the cluster's past makes leader epochs worthless as a proof. Returns the name of the topic.
    fn check_cluster(&self, key: TopicIdPartition, log: &LocalLog) -> Result<String, Obstacle> {
        let image = self.metadata.image();
        let (topic, partition) = image.topic_by_id(key.topic).zip(image.partition(key)).ok_or(Obstacle::NoRecords)?;
        if image.bucket_conflict().is_some() {
            return Err(Obstacle::Unsafe("the cluster has a bucket conflict"));
        }
        let jumped_from = partition.leader_epoch.saturating_sub(PARTITION_EPOCH_JUMP);
        // An elected replica notes its new epoch before it has compared its log with the head, so only a record counts.
        if log.epochs.epoch_at(log.end - 1).is_some_and(|last| last <= jumped_from) {
            return Err(Obstacle::BeforeAdoption);
        }
        Ok(topic.name.to_string())
    }

    /// The end of the log if it agrees with the whole chain, and otherwise the offset up to which it does.
    async fn find_trusted_end(&self, request: &SecureRequest, log: &LocalLog) -> Result<Offset, Obstacle> {
        let (tiered_end, end_epoch) = (request.state.tiered_end(), request.state.objects.map(|chain| chain.end_epoch));
        if log.end >= tiered_end && log.epochs.epoch_at(tiered_end - 1) == end_epoch {
            return Ok(log.end);
        }
        let Some(epochs) = fallback::read_epochs(&self.bucket, request.key, &request.state).await? else {
            // The records of the chain's last epoch come from one leader, so they need no further proof.
            let is_last_epoch = log.end < tiered_end && log.epochs.epoch_at(log.end - 1) == end_epoch;
            let unproven = Obstacle::Unsafe("the newest object is unreadable, so the log cannot be compared with it");
            return if is_last_epoch { Ok(log.end) } else { Err(unproven) };
        };
        let matched = matching_end(&log.epochs, &epochs, log.end.min(tiered_end));
        Ok(if matched == tiered_end { log.end } else { matched })
    }
}

/// Whether the log has no bytes of these records, for example because its backfill has not copied them.
fn is_absent(damage: &LogDamage) -> bool {
    matches!(damage.kind, DamageKind::Missing | DamageKind::NotCopied)
}

/// Blocks.
fn compare_sizes(log: &LocalLog, state: &BucketState, Lost { entry, is_group }: Lost) -> SizeComparison {
    let compare = |offsets: Range<Offset>, bytes: u64| {
        let overlaps = |damage: &LogDamage| damage.offsets.start < offsets.end && offsets.start < damage.offsets.end;
        let is_local = log.reader.local_start().0 <= offsets.start
            && offsets.end <= log.end
            && !log.reader.damage().iter().any(|damage| is_absent(damage) && overlaps(damage));
        is_local.then(|| has_size(&log.reader, offsets, bytes))
    };
    let bytes_through = |entry: ObjectEntry| entry.bytes_before.saturating_add(entry.record_bytes);
    let total_bytes = state.objects.map_or(0, |objects| bytes_through(objects.head));
    SizeComparison {
        is_object_equal: compare(entry.name.base..entry.name.end, entry.record_bytes).filter(|_| !is_group),
        is_rest_equal: compare(entry.name.end..state.tiered_end(), total_bytes.saturating_sub(bytes_through(entry))),
    }
}

/// Whether the batches with these offsets have this size. Appends go on, so the log only yields two bounds. Blocks.
fn has_size(reader: &LogReader, offsets: Range<Offset>, bytes: u64) -> bool {
    let [before, all, after] = [offsets.end, offsets.start, offsets.end].map(|offset| reader.bytes_from(offset));
    (all.saturating_sub(after)..=all.saturating_sub(before)).contains(&bytes)
}
