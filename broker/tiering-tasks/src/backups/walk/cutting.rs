// SPDX-License-Identifier: Apache-2.0
//! The part of a walk that makes a chain end at the cut of its snapshot ([`odradek_tiering::shortening`]).
//!
//! A backup only needs the object that contains the cut's end shortened, since the download aborts the open transactions. Consumers
//! of a tiered partition trust each footer, so all objects from the oldest open transaction on are rewritten.
use odradek_log::ProducerSnapshot;
use odradek_model::{BucketState, ObjectEntry, ObjectName, Offset, Planted, TieredObjects};
use odradek_tiering::bucket_manager::CutEnd;
use odradek_tiering::keys::object_key;
use odradek_tiering::shortening::{ChainEnd, SourceObject};
use odradek_tiering::{ObjectList, PlantedBug};

use super::unreadable::list_names;
use super::{PartitionChain, Walk};
use crate::bucket::RemoteError;
use crate::chain;
use crate::fallback::{self, Found};
use crate::replica_source::producers_of;

/// The new last objects of a chain.
pub(super) struct RewrittenEnd {
    /// The first of them. The objects before it are copied as they are.
    pub(super) first: ObjectEntry,
    /// The state whose head is the last of them.
    pub(super) state: BucketState,
}

impl Walk<'_> {
    /// Writes the objects with which the chain ends at its cut. Returns `None` if the head already ends there.
    ///
    /// # Errors
    /// Fails if a store is unavailable, or if these records are unreadable.
    pub(super) async fn rewrite_end(&self, partition: &PartitionChain) -> Result<Option<RewrittenEnd>, RemoteError> {
        let (old, is_backup) = (&*partition.state, partition.state.phase.is_backup());
        let Some((CutEnd { end, stable }, objects)) = partition.cut.zip(old.objects) else { return Ok(None) };
        if is_backup && end == old.tiered_end() {
            return Ok(None);
        }
        let from =
            if is_backup { end - 1 } else { self.first_offset_to_rewrite(partition, stable).await?.min(end - 1) };
        let first = self.entry_at(partition, from).await?;
        let last = self.entry_at(partition, end - 1).await?;
        // Two sources and one result are in memory at a time.
        let permits = first.size.max(last.size).saturating_mul(3).min(u64::from(self.memory_bytes)) as u32;
        let _slot = self.slots.acquire().await.expect("the semaphore is never closed");
        let _memory = self.memory.acquire_many(permits).await.expect("the semaphore is never closed");
        let last_source = self.read_source(partition, end - 1).await?;
        let producers = self.producers_at_cut(partition, &last_source, CutEnd { end, stable }).await?;
        let earlier = self.list_before(partition, &first).await?;
        // Without earlier objects, the records below the log start need not be readable.
        let base = if earlier.last().is_some() { first.name.base } else { first.name.base.max(old.log_start.0) };
        let key = self.target.map_or(partition.key, |target| target.key(partition.key));
        let mut chain = ChainEnd::new(key, ObjectName { base, ..first.name }, earlier, end, producers);
        if stable == end {
            chain = chain.keeping_outcomes();
        }
        let (mut first_new, mut objects) = (None, TieredObjects { is_adopted: false, ..objects });
        while let Some(base) = chain.next_base() {
            let is_last = base >= last_source.footer.entry.name.base;
            let source = if is_last { last_source.clone() } else { self.read_source(partition, base).await? };
            let damaged = |error| self.source.damaged(&object_key(partition.key, &source.footer.entry.name), error);
            let (object, footer) = chain.push(&source).map_err(damaged)?;
            if let Some(target) = self.target {
                let path = object_key(key, &footer.entry.name);
                target.bucket.with_retries(|| target.bucket.put(&path, object.clone())).await?;
            }
            self.count_object(&footer.entry);
            self.add_progress(&footer.entry);
            (objects.head, objects.end_epoch) = (footer.entry, footer.state.end_epoch);
            first_new.get_or_insert(footer.entry);
        }
        let first = first_new.expect("the cut ends above the log start");
        if first.name.base <= old.log_start.0 {
            objects.oldest = first;
        }
        Ok(Some(RewrittenEnd { first, state: BucketState { objects: Some(objects), ..*old } }))
    }

    /// The last stable offset of a tiered partition, or the base of a substitute that reaches beyond it. The footer of that substitute
    /// has the source's outcomes of the open transactions, so the target must get its records by a rewrite instead of a copy.
    async fn first_offset_to_rewrite(&self, partition: &PartitionChain, stable: Offset) -> Result<Offset, RemoteError> {
        let (state, names) = (&partition.state, list_names(self.source, partition, stable..stable + 1).await?);
        let bases =
            names.iter().filter(|name| name.end <= state.tiered_end()).map(|name| name.base.max(state.log_start.0));
        Ok(bases.fold(stable, Offset::min))
    }

    /// The state that makes the download of a backup abort the transactions which are open at the cut.
    pub(super) fn aborting_open_transactions(partition: &PartitionChain, state: BucketState) -> BucketState {
        let commits = Planted::<PlantedBug>::default().has(PlantedBug::CutCommitsOpenTransactions);
        let aborts = state.phase.is_backup() && partition.cut.is_some_and(|cut| cut.stable < cut.end) && !commits;
        let objects =
            state.objects.map(|objects| TieredObjects { is_adopted: objects.is_adopted || aborts, ..objects });
        BucketState { objects, ..state }
    }

    async fn entry_at(&self, partition: &PartitionChain, offset: Offset) -> Result<ObjectEntry, RemoteError> {
        let look_up = || chain::entries_at(self.source, partition.key, &partition.state, offset);
        Ok(*self.source.with_retries(look_up).await?.first().expect("the chain reaches its cut"))
    }

    /// Reads the object that contains `offset`, or what readers of a tiered partition would use instead.
    async fn read_source(&self, partition: &PartitionChain, offset: Offset) -> Result<SourceObject, RemoteError> {
        let (source, key, state) = (self.source, partition.key, &*partition.state);
        let entry = self.entry_at(partition, offset).await?;
        let error = match self.read_whole(partition, &entry).await {
            Err(error @ (RemoteError::Missing { .. } | RemoteError::Damaged { .. })) => error,
            outcome => return outcome,
        };
        if state.phase.is_tiered()
            && let Found::Fallback(other) =
                source.with_retries(|| Box::pin(fallback::search(source, key, state, offset))).await?
        {
            return self.read_whole(partition, &other).await;
        }
        if matches!(error, RemoteError::Missing { .. }) {
            self.add_missing(key, entry.name);
        }
        Err(error)
    }

    async fn read_whole(&self, partition: &PartitionChain, entry: &ObjectEntry) -> Result<SourceObject, RemoteError> {
        let (source, key) = (self.source, partition.key);
        let read = || self.window.run(entry.size, Box::pin(chain::read_object(source, key, entry, key.topic)));
        let (object, footer) = source.with_retries(read).await?;
        if footer.entry != *entry {
            let reason = "the footer differs from the entry that refers to the object";
            return Err(source.damaged(&object_key(key, &entry.name), reason));
        }
        Ok(SourceObject { batches: object.slice(..entry.record_bytes as usize), footer })
    }

    /// The producers at the cut's end, which lies in `last`.
    async fn producers_at_cut(
        &self,
        partition: &PartitionChain,
        last: &SourceObject,
        CutEnd { end, stable }: CutEnd,
    ) -> Result<ProducerSnapshot, RemoteError> {
        let (source, key, name) = (self.source, partition.key, last.footer.entry.name);
        if name.end == end {
            return producers_of(source, key, &last.footer, false);
        }
        let (mut producers, mut offset) = (ProducerSnapshot::default(), stable.max(partition.state.log_start.0));
        if name.base > partition.state.log_start.0 {
            let read = async {
                let before = self.entry_at(partition, name.base - 1).await?;
                let footer = source.with_retries(|| chain::read_footer(source, key, before.name, before.size)).await?;
                Ok((before.name.end, producers_of(source, key, &footer, false)?))
            };
            // Without that footer, a replay from the last stable offset still finds all open transactions.
            if let Some((at, known)) = chain::if_readable(read.await)?.filter(|(at, _)| *at == name.base) {
                (producers, offset) = (known, at);
            }
        }
        while offset < name.base && partition.state.phase.is_tiered() {
            let earlier = self.read_source(partition, offset).await?;
            let until = earlier.footer.entry.name.end.min(name.base);
            earlier.advance(&mut producers, offset, until);
            offset = until;
        }
        last.advance(&mut producers, name.base, end);
        Ok(producers)
    }

    /// The list of the objects before `first`. It is empty if they have expired.
    async fn list_before(&self, partition: &PartitionChain, first: &ObjectEntry) -> Result<ObjectList, RemoteError> {
        let old = &*partition.state;
        if first.name.base <= old.log_start.0 {
            return Ok(ObjectList::with_default_groups());
        }
        let head = self.entry_at(partition, first.name.base - 1).await?;
        let state = BucketState { objects: old.objects.map(|objects| TieredObjects { head, ..objects }), ..*old };
        self.source.with_retries(|| chain::read_list(self.source, partition.key, &state)).await
    }
}
