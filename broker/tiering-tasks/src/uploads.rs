// SPDX-License-Identifier: Apache-2.0
//! Builds a planned object from the local log, and stores it in the bucket.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_log::{ProducerSnapshot, ReadError};
use odradek_model::{LeaderEpoch, ObjectEntry, Offset, Timestamp};
use odradek_platform::threads::finished;
use odradek_replication_tasks::{Replica, TieredFacts};
use odradek_tiering::keys::object_key;
use odradek_tiering::merge::MergeRules;
use odradek_tiering::upload::{DraftError, DraftParts, ObjectDraft, UploadKind, UploadPlan};
use odradek_tiering::{Footer, ObjectBuilder, ObjectList, PlantedBug};
use tokio::time::Instant;

use crate::bucket::RemoteError;
use crate::chain;
use crate::context::Context;
use crate::job_queue::BackOff;
use crate::log_reads::{FillError, fill};
use crate::merges::merge_into;
use crate::replica_source::producers_of;
use crate::sent_object::SentObject;

/// Why no object was built.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BuildError {
    /// The log has changed, or the store does not return the previous footer.
    #[error("{0}")]
    Transient(String),
    /// The uncommitted object before this one was stored, but cannot be read back.
    #[error(transparent)]
    PreviousLost(RemoteError),
    /// The store was emptied or exchanged. Another leader could not upload either, so this must not cause a hand-over.
    #[error("the store has none of the partition's objects")]
    ChainVanished,
    /// The head of a backup is missing or damaged. The log still contains its records.
    #[error("the newest object of the backup is unreadable")]
    BackupLost { generation: u32 },
    /// The partition is blocked until a repair or a person removes the cause.
    #[error("{0}")]
    Blocked(String),
}

impl From<ReadError> for BuildError {
    fn from(error: ReadError) -> Self {
        match &error {
            ReadError::Outdated | ReadError::OffsetOutOfRange { .. } => Self::Transient(error.to_string()),
            ReadError::Disk(disk) if disk.is_lack_of_resources() => Self::Transient(error.to_string()),
            _ => Self::Blocked(error.to_string()),
        }
    }
}

impl From<DraftError> for BuildError {
    fn from(error: DraftError) -> Self {
        Self::Blocked(error.to_string())
    }
}

impl From<FillError> for BuildError {
    fn from(error: FillError) -> Self {
        match error {
            FillError::Read(error) => error.into(),
            FillError::Draft(error) => error.into(),
            FillError::Unstable(_) => Self::Transient(error.to_string()),
        }
    }
}

impl From<RemoteError> for BuildError {
    fn from(error: RemoteError) -> Self {
        match error {
            RemoteError::Unavailable(reason) => Self::Transient(reason),
            RemoteError::Missing { .. } | RemoteError::Damaged { .. } => Self::Blocked(error.to_string()),
        }
    }
}

/// What is known about the chain before an object.
enum Earlier {
    Footer(Arc<Footer>),
    /// There is no readable footer, so the producers have to come from the log.
    List(ObjectList),
}

/// The job that builds one object.
#[derive(Debug)]
pub(crate) struct Build {
    pub(crate) context: Arc<Context>,
    pub(crate) replica: Arc<Replica>,
    /// The facts from which the plan was made.
    pub(crate) facts: TieredFacts,
    pub(crate) leader_epoch: LeaderEpoch,
    /// The id of the object, unless it repeats a failed one.
    pub(crate) id: u64,
    pub(crate) plan: UploadPlan,
    /// The footer of the previous object, if it is in memory. Otherwise that object is in the bucket.
    pub(crate) previous: Option<Arc<Footer>>,
    /// The partition's last object, if its PUT has failed.
    pub(crate) failed: Option<SentObject>,
    /// The limit for the batches. Only a single batch may exceed it.
    pub(crate) max_bytes: usize,
    /// An estimate of their size that is not too low.
    pub(crate) expected_bytes: usize,
    /// `None` if the object must not replace earlier ones.
    pub(crate) merge: Option<MergeRules>,
}

impl Build {
    pub(crate) async fn run(self) -> Result<(Bytes, Footer), BuildError> {
        let earlier = self.load_earlier().await?;
        let context = Arc::clone(&self.context);
        let (key, log_start) = (self.replica.key(), self.plan.log_start);
        let merge = match &earlier {
            Earlier::Footer(head) => self.merge.zip(Some(Arc::clone(head))),
            Earlier::List(_) => None,
        };
        let (object, footer) = finished(context.run_blocking(move || self.build(&earlier))).await?;
        let Some((rules, head)) = merge else { return Ok((object, footer)) };
        let inputs = rules.select(&head.list, log_start, footer.entry.record_bytes, footer.entry.created_ms);
        let block_bytes = context.settings.number("remote.log.block.bytes") as usize;
        Ok(Box::pin(merge_into(&context.bucket, key, inputs, (object, footer), block_bytes)).await)
    }

    fn continues_head(&self) -> bool {
        self.facts.state.objects.is_some_and(|objects| Some(objects.head) == self.plan.position.previous)
    }

    async fn load_earlier(&self) -> Result<Earlier, BuildError> {
        let Some(previous) = self.plan.position.previous else {
            let group_size = self.context.settings.number("remote.log.list.group.size") as usize;
            return Ok(Earlier::List(ObjectList::new(group_size)));
        };
        let (bucket, key) = (&*self.context.bucket, self.replica.key());
        if let Some(footer) = &self.previous {
            // The cache must not hide an emptied store. An outage is left to the PUT, which retries.
            if self.continues_head()
                && let Err(error @ RemoteError::Missing { .. }) =
                    bucket.get(&object_key(key, &previous.name), 0..1).await
            {
                bucket.report_unreadable(&error);
                self.check_chain_without_head().await?;
            }
            return Ok(Earlier::Footer(Arc::clone(footer)));
        }
        match chain::read_footer(bucket, key, previous.name, previous.size).await {
            Ok(footer) => return Ok(Earlier::Footer(Arc::new(footer))),
            Err(RemoteError::Unavailable(reason)) => return Err(BuildError::Transient(reason)),
            Err(error) if self.continues_head() => bucket.report_unreadable(&error),
            Err(error) => return Err(BuildError::PreviousLost(error)),
        }
        self.check_chain_without_head().await?;
        let list = chain::read_list(bucket, key, &self.facts.state).await;
        Ok(Earlier::List(list.inspect_err(|error| bucket.report_unreadable(error))?))
    }

    /// Fails unless the chain should be continued although its head is unreadable.
    async fn check_chain_without_head(&self) -> Result<(), BuildError> {
        let state = &self.facts.state;
        if state.phase.is_backup() {
            return Err(BuildError::BackupLost { generation: state.generation });
        }
        if chain::has_vanished(&self.context.bucket, self.replica.key(), state).await? {
            // The block may keep every segment from becoming due for deletion, so nothing else would lead to substitutes.
            if self.facts.local_start.0 <= state.log_start.0 {
                self.context.bucket.mark_unreadable(self.replica.key(), state.log_start.0..state.tiered_end());
            }
            return Err(BuildError::ChainVanished);
        }
        Ok(())
    }

    /// Repeats the failed object if that yields the same bytes, because a key must never get other content. Blocks.
    fn build(&self, earlier: &Earlier) -> Result<(Bytes, Footer), BuildError> {
        let UploadPlan { position, up_to, .. } = self.plan;
        if let Some(failed @ SentObject { entry: ObjectEntry { name, created_ms, .. }, .. }) = self.failed
            && name.base == position.base
            && name.end <= up_to
            && let Ok((bytes, footer)) = self.build_as(earlier, name.id, name.end, created_ms)
            && SentObject::new(footer.entry, &bytes) == failed
        {
            return Ok((bytes, footer));
        }
        self.build_as(earlier, self.id, up_to, self.context.replicas.clock.now_ms())
    }

    fn build_as(
        &self,
        earlier: &Earlier,
        id: u64,
        up_to: Offset,
        now_ms: Timestamp,
    ) -> Result<(Bytes, Footer), BuildError> {
        let settings = &self.context.settings;
        let parts = DraftParts {
            key: self.replica.key(),
            topic_name: self.replica.topic.to_string(),
            position: self.plan.position,
            leader_epoch: self.leader_epoch,
            id,
            log_start: self.facts.state.log_start,
            epochs: self.facts.epochs.clone(),
            producers: self.producers(earlier, now_ms)?,
            producer_expiration_ms: settings.number("producer.id.expiration.ms"),
            now_ms,
        };
        let builder = ObjectBuilder::new(settings.number("remote.log.block.bytes") as usize, self.expected_bytes);
        let mut draft = ObjectDraft::new(parts, builder.for_backup(self.facts.state.phase.is_backup()));
        // A gap lists only the aborted transactions that are still open at its end.
        let (from, end) = match self.plan.kind {
            UploadKind::Gap => (self.plan.up_to, self.plan.up_to),
            UploadKind::Full | UploadKind::Partial => {
                let offsets = self.plan.position.base..up_to;
                (offsets.start, fill(&self.facts.reader, offsets, self.max_bytes, &mut draft)?)
            }
        };
        let list = match earlier {
            Earlier::Footer(footer) => &footer.list,
            Earlier::List(list) => list,
        };
        Ok(draft.finish(end, list, self.facts.reader.aborted_transactions(from, end)?)?)
    }

    fn producers(&self, earlier: &Earlier, now_ms: Timestamp) -> Result<ProducerSnapshot, ReadError> {
        if self.plan.kind == UploadKind::Gap {
            match self.facts.reader.producers_at(self.plan.up_to, now_ms) {
                // The batches of the gap cannot be replayed, so the state from before them has to do.
                Err(ReadError::Damaged(_) | ReadError::CorruptBatch { .. }) => {}
                result => return result,
            }
        }
        if let Earlier::Footer(footer) = earlier {
            let is_adopted =
                self.continues_head() && self.facts.state.objects.is_some_and(|objects| objects.is_adopted);
            match producers_of(&self.context.bucket, self.replica.key(), footer, is_adopted) {
                Ok(producers) => return Ok(producers),
                Err(error) => self.context.bucket.report_unreadable(&error),
            }
        }
        match self.facts.reader.producers_at(self.plan.position.base, now_ms) {
            // This damage lies below the log start, where nothing repairs it. Only deleted batches are forgotten.
            Err(ReadError::Damaged(_) | ReadError::CorruptBatch { .. }) if self.plan.position.previous.is_none() => {
                Ok(ProducerSnapshot::default())
            }
            result => result,
        }
    }
}

/// How a PUT has ended.
#[derive(Debug)]
pub(crate) enum PutResult {
    Stored {
        /// Whether the PUT would have ended within the timeout even at half its speed.
        is_quick: bool,
    },
    Failed {
        error: RemoteError,
        /// Whether the last attempt has lasted for the whole timeout.
        is_timeout: bool,
    },
}

/// Stores an object. Repeats the PUT only for the time of the first two back-offs, since other uploads may need its place.
pub(crate) async fn store(context: &Context, key: &str, object: &Bytes) -> PutResult {
    let (back_off, mut wait) = (BackOff::new(&context.settings), Duration::ZERO);
    let first_wait = back_off.after(wait);
    let (retry_time, timeout) = (first_wait.saturating_add(back_off.after(first_wait)), context.bucket.timeout());
    let first_started = Instant::now();
    loop {
        let started = Instant::now();
        let Err(error) = context.bucket.put(key, object.clone()).await else {
            return PutResult::Stored { is_quick: started.elapsed() < timeout / 2 };
        };
        if first_started.elapsed() >= retry_time && !context.bucket.planted.has(PlantedBug::FailingUploadKeepsPlace) {
            return PutResult::Failed { error, is_timeout: started.elapsed() >= timeout };
        }
        wait = back_off.after(wait);
        tokio::time::sleep(wait).await;
    }
}
