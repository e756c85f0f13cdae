// SPDX-License-Identifier: Apache-2.0
//! Decides between objects that contain the same offsets, since the longest chain may consist of orphans.
use bytes::Bytes;
use odradek_model::{BucketState, LogStart, ObjectEntry, ObjectName, Offset, TieredObjects};
use odradek_records::BatchHeader;
use odradek_tiering::bucket_manager::{duplicated_until, is_duplicate};
use odradek_tiering::keys::{ParsedKey, object_key, parse_key, partition_prefix, substitute_prefix};
use odradek_tiering::merge::MAX_MERGED_BYTES;
use odradek_tiering::substitute::{SUBSTITUTE_EPOCH, is_substitute};

use super::search::{Search, ends_alike};
use crate::bucket::RemoteError;
use crate::bucket_manager::ManagerError;
use crate::bucket_manager::requests::Listing;
use crate::chain::{self, if_readable};
use crate::fallback;

/// One read takes at most this many bytes, which is enough for a whole merged object.
const READ_BYTES: usize = MAX_MERGED_BYTES as usize;

impl Search<'_> {
    /// Whether an object competes with the head of the trusted snapshot. A later merge overlaps that head too, but contains its
    /// batches.
    pub(super) async fn is_superseded(&self, name: ObjectName, size: u64) -> Result<bool, RemoteError> {
        let competing = self.trusted.filter(|lost| lost.is_superseded(self.key, &name));
        let Some(TieredObjects { head, .. }) = competing.and_then(|lost| lost.state(self.key)?.objects) else {
            return Ok(false);
        };
        // The key rules out most objects, whose footers then need not be readable.
        let if_merged = ObjectEntry { name, merges: u32::MAX, ..head };
        if name.leader_epoch < head.name.leader_epoch || !if_merged.replaces(&head) {
            return Ok(true);
        }
        match Box::pin(self.is_merge_of(&head, name, size)).await {
            Err(error @ RemoteError::Damaged { .. }) => {
                if self.has_substitute(&name).await? {
                    Ok(false)
                } else {
                    Err(error)
                }
            }
            is_merge => Ok(!is_merge?),
        }
    }

    async fn is_merge_of(&self, head: &ObjectEntry, name: ObjectName, size: u64) -> Result<bool, RemoteError> {
        let bucket = &*self.parts.bucket;
        if !bucket.with_retries(|| chain::read_footer(bucket, self.key, name, size)).await?.entry.replaces(head) {
            return Ok(false);
        }
        match if_readable(self.read(head.name, head.size, head.name.base).await)? {
            Some(batches) => Ok(is_duplicate(&batches, &self.read(name, size, head.name.base).await?)),
            // The merged object is then the only copy of the head's records.
            None => Ok(true),
        }
    }

    /// Whether a substitute was uploaded for the last records of this object, which shows that the object was committed.
    async fn has_substitute(&self, name: &ObjectName) -> Result<bool, RemoteError> {
        let prefix = substitute_prefix(self.key, name.generation);
        let before = object_key(self.key, &ObjectName { base: 0, leader_epoch: SUBSTITUTE_EPOCH, id: 0, ..*name });
        let mut listing = Listing::new(self.parts, &prefix).after(before);
        while let Some(page) = listing.next_page().await? {
            for listed in page {
                if let ParsedKey::Substitute(_, substitute) = parse_key(&listed.key)
                    && (substitute.end > name.end || ends_alike(&substitute, name))
                {
                    return Ok(substitute.end == name.end);
                }
            }
        }
        Ok(false)
    }

    /// Fails if a later leader's object or a substitute has other records than the chosen chain. Either these records come from a
    /// restored cluster, or the chain was never committed, and the bucket does not show which is true.
    pub(super) async fn check_later_uploads(
        &self,
        objects: TieredObjects,
        log_start: LogStart,
    ) -> Result<(), ManagerError> {
        let (key, head, chosen) = (self.key, objects.head.name, self.state_with(objects, log_start));
        let trusted = self.trusted.and_then(|lost| lost.state(key));
        // A trusted snapshot decides up to its tiered end, and the approval gives up this cluster's own uploads.
        let decided = trusted.map_or(0, |lost| lost.tiered_end().max(self.own.tiered_end())).max(log_start.0);
        // A generation that no metadata has reached may never have been committed, so the earlier ones still compete with it.
        let reached = trusted.map_or(0, |lost| lost.generation).max(self.own.generation);
        let generations = reached.min(head.generation)..=head.generation;
        let prefix = partition_prefix(key);
        let mut listing = Listing::new(self.parts, &prefix);
        while let Some(page) = listing.next_page().await? {
            for listed in page {
                let name = match parse_key(&listed.key) {
                    ParsedKey::Object(_, name) if name.leader_epoch > head.leader_epoch => name,
                    ParsedKey::Substitute(_, name) if name.end > self.own.tiered_end() => name,
                    _ => continue,
                };
                let overlaps = generations.contains(&name.generation) && decided < name.end && name.end <= head.end;
                if !overlaps || (!is_substitute(&name) && self.is_superseded(name, listed.size).await?) {
                    continue;
                }
                if !Box::pin(self.agrees_with(&chosen, name, listed.size)).await? {
                    let [later, longer] = [name, head].map(|name| self.parts.bucket.full_key(&object_key(key, &name)));
                    return Err(ManagerError::Other(format!(
                        "object {later} from a later leader differs from the chain that ends with {longer}, or one of \
                         them is unreadable there; move the object whose records you give up out of the bucket"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Whether readers of the chosen chain would get each batch of this object.
    async fn agrees_with(&self, chosen: &BucketState, name: ObjectName, size: u64) -> Result<bool, RemoteError> {
        let mut offset = name.base.max(chosen.log_start.0);
        while offset < name.end {
            let batches = match self.read(name, size, offset).await {
                Ok(batches) if batches.is_empty() => break,
                Ok(batches) => batches,
                Err(RemoteError::Missing { .. }) => break,
                // A substitute is compared in place of its object.
                Err(RemoteError::Damaged { .. }) => {
                    return Ok(is_substitute(&name) || self.has_substitute(&name).await?);
                }
                Err(error @ RemoteError::Unavailable(_)) => return Err(error),
            };
            let Ok(first) = BatchHeader::parse(&batches) else { return Ok(false) };
            offset = offset.max(first.base_offset);
            match self.read_chain(chosen, offset).await?.and_then(|chained| duplicated_until(&batches, &chained)) {
                Some(next) if next > offset => offset = next,
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// The batches from `offset` on, from the chain or else from a fallback. `None` if neither is readable.
    async fn read_chain(&self, state: &BucketState, offset: Offset) -> Result<Option<Bytes>, RemoteError> {
        let (bucket, key) = (&*self.parts.bucket, self.key);
        let entries = bucket.with_retries(|| chain::look_up(bucket, key, state, offset)).await?;
        if let Some(entry) = entries.ok().and_then(|entries| entries.first().copied())
            && let Some(batches) = if_readable(self.read(entry.name, entry.size, offset).await)?
        {
            return Ok(Some(batches));
        }
        bucket.with_retries(|| Box::pin(fallback::read_batches(bucket, key, state, offset, READ_BYTES))).await
    }

    async fn read(&self, name: ObjectName, size: u64, offset: Offset) -> Result<Bytes, RemoteError> {
        let bucket = &*self.parts.bucket;
        bucket.with_retries(|| Box::pin(chain::read_batches(bucket, self.key, name, size, offset, READ_BYTES))).await
    }
}
