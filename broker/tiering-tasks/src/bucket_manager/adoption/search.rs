// SPDX-License-Identifier: Apache-2.0
//! Finds the log start and the chain that an adoption gives to one partition.
//!
//! A hole in the listing is either a lost object or an upload that never finished. Only a commit tells them apart. The metadata of
//! either cluster can show that commit, and so can a substitute, because replicas upload substitutes only for committed records.
use odradek_metadata::AdoptedPartition;
use odradek_model::{
    BucketState, LeaderEpoch, LogStart, ObjectName, Offset, TieredObjects, TieredPhase, TopicIdPartition,
};
use odradek_tiering::bucket_manager::{ChainFinder, Evidence, ListedChain, is_expired};
use odradek_tiering::keys::{ParsedKey, object_key, parse_key, partition_prefix};
use odradek_tiering::substitute::is_substitute;
use odradek_tiering::uploader::Uploader;
use odradek_tiering::{Footer, TRAILER_BYTES};
use tracing::warn;

use crate::bucket::RemoteError;
use crate::bucket_manager::requests::Listing;
use crate::bucket_manager::{ManagerError, ManagerParts};
use crate::{chain, fallback};

/// The search in one partition.
pub(super) struct Search<'a> {
    pub(super) parts: &'a ManagerParts,
    pub(super) key: TopicIdPartition,
    /// This cluster's state, with the log start of the unknown snapshot if that is higher.
    pub(super) own: BucketState,
    /// The newest unknown snapshot.
    lost: Option<&'a Evidence>,
    /// The same snapshot, unless its cluster had a conflict. That cluster may have been restored itself, so its commits prove
    /// nothing against other chains.
    pub(super) trusted: Option<&'a Evidence>,
}

/// What the listing of the partition shows.
struct Listed {
    /// The chains that reach this cluster's tiered end, the best one first.
    chains: Vec<ListedChain>,
    highest_epoch: LeaderEpoch,
    is_chain_deleted: bool,
}

impl<'a> Search<'a> {
    pub(super) fn new(
        parts: &'a ManagerParts,
        key: TopicIdPartition,
        state: &BucketState,
        lost: Option<&'a Evidence>,
    ) -> Self {
        let own = lost.and_then(|lost| lost.state(key)).map_or(*state, |lost| state.starting_at(lost.log_start));
        Self { parts, key, own, lost, trusted: lost.filter(|lost| !lost.has_conflict) }
    }

    /// The partition's state in the unknown snapshot.
    pub(super) fn lost_state(&self) -> Option<&BucketState> {
        self.lost?.state(self.key)
    }

    /// The state that the adoption of these objects would give. The flag keeps the fallbacks that are found for it away from the
    /// readers of this cluster's present chain.
    pub(super) fn state_with(&self, objects: TieredObjects, log_start: LogStart) -> BucketState {
        let (generation, objects) = (objects.head.name.generation, TieredObjects { is_adopted: true, ..objects });
        BucketState { generation, log_start, objects: Some(objects), ..self.own }
    }

    /// Whether the other cluster has deleted the topic or left the generation. A hole in that generation is then no accident.
    fn is_given_up(&self, generation: u32) -> bool {
        self.trusted.is_some_and(|lost| lost.state(self.key).is_none_or(|lost| lost.generation > generation))
    }

    /// The objects of the trusted snapshot, if they end above this cluster's objects.
    fn committed_objects(&self) -> Option<TieredObjects> {
        let lost = self.trusted?.state(self.key)?;
        let is_ahead = lost.generation >= self.own.generation && lost.tiered_end() > self.own.tiered_end();
        lost.objects.filter(|_| lost.phase == TieredPhase::Active && is_ahead)
    }

    pub(super) async fn run(self) -> Result<AdoptedPartition, ManagerError> {
        let (bucket, key, own) = (&*self.parts.bucket, self.key, &self.own);
        let Listed { chains, highest_epoch, is_chain_deleted } = Box::pin(self.list()).await?;
        // A shorter chain would hide the loss of the committed head, and new records would get its offsets.
        let committed = self.committed_objects();
        let committed_end = committed.map_or(0, |objects| objects.head.name.end);
        let without_chain = AdoptedPartition {
            key,
            generation: own.generation,
            log_start: own.log_start,
            objects: None,
            is_chain_deleted: false,
            highest_epoch,
        };
        // A newer generation that the lost metadata has reached counts even without further records, because the other cluster
        // may have deleted the objects of this cluster's generation.
        let lost_generation = self.lost_state().map_or(0, |lost| lost.generation);
        let mut damaged_heads = Vec::new();
        for (index, &ListedChain { base, head, head_size }) in chains.iter().enumerate() {
            let replaces_chain = own.generation < head.generation && head.generation <= lost_generation;
            if head.end < committed_end || (head.end == own.tiered_end() && !replaces_chain) {
                continue;
            }
            let substitutes = chains[index + 1..].iter().map(|later| later.head).filter(is_substitute);
            let substitutes: Vec<_> = substitutes.filter(|name| name.generation == head.generation).collect();
            let is_replaced = substitutes.iter().any(|name| ends_alike(name, &head));
            let footer = match bucket.with_retries(|| chain::read_footer(bucket, key, head, head_size)).await {
                Err(RemoteError::Damaged { .. }) if is_replaced => {
                    damaged_heads.extend((!is_substitute(&head)).then_some(head));
                    continue;
                }
                footer => footer?,
            };
            let log_start = own.log_start.max(footer.state.log_start);
            let objects = if log_start.0 >= head.end {
                None
            } else if is_substitute(&head) {
                Box::pin(self.describe_lost_head(&footer, &damaged_heads, log_start)).await?
            } else if Box::pin(self.connects(base, &footer, log_start, substitutes.first().map(|name| name.end)))
                .await?
            {
                Some(self.summarize(&footer, log_start).await?)
            } else {
                None
            };
            if let Some(objects) = objects {
                if objects.head.name.leader_epoch < highest_epoch || !substitutes.is_empty() {
                    Box::pin(self.check_later_uploads(objects, log_start)).await?;
                }
                return Ok(AdoptedPartition { log_start, objects: Some(objects), ..without_chain });
            }
            let (prefix, from, to) = (partition_prefix(key), base, head.end);
            warn!(%prefix, from, to, "objects do not connect to the log start; keeping them without adopting them");
        }
        Ok(AdoptedPartition { objects: committed, is_chain_deleted, ..without_chain })
    }

    async fn list(&self) -> Result<Listed, ManagerError> {
        let (key, own) = (self.key, &self.own);
        let mut highest_epoch = self.lost.and_then(|lost| lost.leader_epoch(key)).unwrap_or(0);
        let own_head = own.objects.map(|objects| objects.head.name);
        let mut is_chain_deleted =
            self.lost.zip(own_head).is_some_and(|(lost, head)| lost.is_expired(&ParsedKey::Object(key, head)));
        let (prefix, mut finder) = (partition_prefix(key), ChainFinder::default());
        let mut listing = Listing::new(self.parts, &prefix);
        while let Some(page) = listing.next_page().await? {
            for listed in page {
                let name = match parse_key(&listed.key) {
                    ParsedKey::Object(_, name) => {
                        highest_epoch = highest_epoch.max(name.leader_epoch);
                        if is_expired(own, &name) {
                            continue;
                        }
                        if own_head == Some(name) || name.generation > own.generation {
                            is_chain_deleted = false;
                        }
                        if self.is_superseded(name, listed.size).await? {
                            continue;
                        }
                        name
                    }
                    // The approval of unproven objects has the key of a substitute.
                    ParsedKey::Substitute(..) if listed.size < TRAILER_BYTES as u64 => continue,
                    // Expired substitutes stay for up to a day longer than expired objects.
                    ParsedKey::Substitute(_, name) if !is_expired(own, &name) && !self.is_given_up(name.generation) => {
                        name
                    }
                    _ => continue,
                };
                finder.visit(name, listed.size).map_err(|error| ManagerError::Other(format!("{prefix}: {error}")))?;
            }
        }
        Ok(Listed { chains: finder.ending_above(own.tiered_end() - 1), highest_epoch, is_chain_deleted })
    }

    /// Whether the objects from `base` to `footer` reach down to the log start, or else all holes before them are lost objects,
    /// which must not cost the later records. `substitute_end` is the highest end of a substitute that is not above these objects.
    async fn connects(
        &self,
        base: Offset,
        footer: &Footer,
        log_start: LogStart,
        substitute_end: Option<Offset>,
    ) -> Result<bool, RemoteError> {
        if base <= log_start.0 {
            return Ok(true);
        }
        let (bucket, key) = (&*self.parts.bucket, self.key);
        let state = self.state_with(with_head(footer), log_start);
        if !self.is_given_up(state.generation) {
            for end in substitute_end.filter(|end| *end > base).into_iter().chain([base]) {
                let find = || Box::pin(fallback::find_substitute(bucket, key, &state, end - 1));
                if bucket.with_retries(find).await?.is_some() {
                    return Ok(true);
                }
            }
        }
        let own = (!self.is_given_up(self.own.generation)).then_some(&self.own);
        for committed in [own, self.lost_state()].into_iter().flatten().filter_map(|committed| committed.objects) {
            let head = committed.head;
            if head.name.generation != state.generation || !(base..=state.tiered_end()).contains(&head.name.end) {
                continue;
            }
            // Only listed objects are looked up: the committed head, a merge that has replaced it, or else its successor.
            let offset = base.max(head.name.end - 1);
            let entries = bucket.with_retries(|| chain::entries_at(bucket, key, &state, offset)).await?;
            if entries.first().is_some_and(|entry| {
                entry.name == head.name || entry.name.previous == head.name.id || entry.replaces(&head)
            }) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Walks through the lists that begin with this footer, to find the oldest object and the largest timestamp. If no readable list
    /// names the oldest object, its entry keeps the default. That entry ends at 0, so readers take it for stale.
    pub(super) async fn summarize(&self, footer: &Footer, log_start: LogStart) -> Result<TieredObjects, RemoteError> {
        let (bucket, key, head) = (&*self.parts.bucket, self.key, footer.entry);
        let mut objects = with_head(footer);
        let (state, mut offset) = (self.state_with(objects, log_start), log_start.0);
        while offset < head.name.end {
            let entries = match bucket.with_retries(|| chain::look_up(bucket, key, &state, offset)).await? {
                Ok(entries) => entries,
                Err(unusable) if unusable.group.name == head.name => return Err(unusable.error),
                Err(unusable) => {
                    // A later list has a bound for the whole group, which omits only the objects without timestamps.
                    let group = unusable.group;
                    objects.max_timestamp = objects.max_timestamp.max(group.max_timestamp).max(group.created_ms);
                    offset = group.name.end;
                    continue;
                }
            };
            let Some(last) = entries.last().filter(|last| last.name.end > offset) else {
                let reason = format!("its list contains no object for offset {offset}");
                return Err(bucket.damaged(&object_key(key, &head.name), reason));
            };
            if offset == log_start.0 {
                objects.oldest = entries[0];
            }
            for entry in &entries {
                let timestamp = if entry.max_timestamp < 0 { entry.created_ms } else { entry.max_timestamp };
                objects.max_timestamp = objects.max_timestamp.max(timestamp);
            }
            offset = last.name.end;
        }
        Ok(objects)
    }
}

/// Whether two objects or substitutes have the same last records, because they name the same uploader and the same end.
pub(super) fn ends_alike(one: &ObjectName, other: &ObjectName) -> bool {
    (one.generation, one.end, Uploader::of(one.id)) == (other.generation, other.end, Uploader::of(other.id))
}

fn with_head(footer: &Footer) -> TieredObjects {
    TieredObjects { head: footer.entry, end_epoch: footer.state.end_epoch, ..TieredObjects::default() }
}
