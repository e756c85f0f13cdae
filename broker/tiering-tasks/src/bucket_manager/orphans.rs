// SPDX-License-Identifier: Apache-2.0
//! Reads an object that may be an orphan, and compares it with the chain.
use std::ops::Range;

use bytes::Bytes;
use odradek_model::{BucketState, ObjectEntry, ObjectName, Offset, TopicIdPartition};
use odradek_records::BatchHeader;
use odradek_tiering::PlantedBug;
use odradek_tiering::bucket_manager::duplicated_until;
use odradek_tiering::keys::object_key;

use super::BucketManager;
use crate::bucket::RemoteError;
use crate::chain;

/// The bytes that are read from each of the two objects at a time.
const READ_BYTES: usize = 1 << 20;

/// What a listed object has turned out to be.
pub(super) enum Verdict {
    /// The object belongs to the chain, and was uploaded with this size.
    Live { size: u64 },
    /// The object is an orphan, and the chain contains each of its batches above the log start, or is a backup.
    Duplicate,
    /// The object is an orphan that is damaged or contains other batches.
    Unproven,
    /// The object is an orphan that has been deleted since the listing.
    Gone,
    /// The object is an orphan, and this object of the chain, which should contain its batches, cannot be read. Readers
    /// may use the orphan in its place, so the status must not call it unused.
    ChainUnreadable(ObjectName, RemoteError),
}

/// The chain of one partition, as a snapshot describes it.
pub(super) struct LiveChain<'a> {
    pub(super) manager: &'a BucketManager,
    pub(super) key: TopicIdPartition,
    pub(super) state: &'a BucketState,
}

impl LiveChain<'_> {
    /// The object that contains an offset between the log start and the tiered end.
    pub(super) async fn entry_at(&self, offset: Offset) -> Result<ObjectEntry, RemoteError> {
        let parts = &self.manager.parts;
        let entries =
            parts.bucket.with_retries(|| chain::entries_at(&parts.bucket, self.key, self.state, offset)).await?;
        let found = entries.first().filter(|entry| (entry.name.base..entry.name.end).contains(&offset));
        found.copied().ok_or_else(|| RemoteError::Damaged {
            key: parts.bucket.full_key(&object_key(self.key, &self.state.objects.unwrap_or_default().head.name)),
            reason: format!("its list contains no object for offset {offset}"),
        })
    }

    /// Reads only the footers of the chain's objects that a listed object overlaps, since it may hide their loss in a listing. Returns
    /// the first of them, and the verdict if one is unreadable.
    pub(super) async fn check(&self, name: ObjectName) -> Result<(ObjectEntry, Option<Verdict>), RemoteError> {
        let live = self.entry_at(name.base.max(self.state.log_start.0)).await?;
        Ok((live, if live.name == name { None } else { self.find_unreadable(live, name.end, 0..0).await? }))
    }

    /// Judges an object that ends between the log start and the tiered end. Fails if the store is unavailable, or if the
    /// head's list cannot be read.
    pub(super) async fn examine(&self, name: ObjectName, size: u64) -> Result<Verdict, RemoteError> {
        let planted = self.manager.planted;
        let mut offset = name.base.max(self.state.log_start.0);
        let mut live = match self.entry_at(offset).await {
            Err(_) if planted.has(PlantedBug::DeletesByUnreadableList) => return Ok(Verdict::Duplicate),
            entry => entry?,
        };
        if live.name == name {
            return Ok(Verdict::Live { size: live.size });
        }
        if planted.has(PlantedBug::DeletesUnprovenOrphan) {
            return Ok(Verdict::Duplicate);
        }
        if self.state.phase.is_backup() {
            let bucket = &self.manager.parts.bucket;
            match bucket.with_retries(|| chain::read_footer(bucket, self.key, name, size)).await {
                // The topic was tiered in metadata that is lost, so the logs may lack these records.
                Ok(footer) if !footer.is_backup => return Ok(Verdict::Unproven),
                Err(error @ RemoteError::Unavailable(_)) => return Err(error),
                Ok(_) | Err(RemoteError::Missing { .. } | RemoteError::Damaged { .. }) => {}
            }
            // The orphan of a backup is not compared, since compaction makes it differ and the logs contain its records. But it
            // may hide a hole in the listing.
            return Ok(self.find_unreadable(live, name.end, 0..0).await?.unwrap_or(Verdict::Duplicate));
        }
        let mut checked = None;
        while offset < name.end {
            let batches = match self.read(name, size, offset).await {
                Ok(batches) if batches.is_empty() => break,
                Ok(batches) => batches,
                Err(RemoteError::Missing { .. }) => return Ok(Verdict::Gone),
                // Readers may still use the orphan's other blocks.
                Err(RemoteError::Damaged { .. }) => {
                    return Ok(self
                        .find_unreadable(live, name.end, offset..name.end)
                        .await?
                        .unwrap_or(Verdict::Unproven));
                }
                Err(error @ RemoteError::Unavailable(_)) => return Err(error),
            };
            let Ok(first) = BatchHeader::parse(&batches) else { return Ok(Verdict::Unproven) };
            offset = offset.max(first.base_offset);
            if offset >= live.name.end {
                live = self.entry_at(offset).await?;
            }
            // The comparison finds the batches through the trailer, but consumers need the header too.
            let (bucket, is_new) = (&self.manager.parts.bucket, checked.replace(live.name) != Some(live.name));
            let read = async {
                if is_new {
                    bucket.with_retries(|| chain::read_footer(bucket, self.key, live.name, live.size)).await?;
                }
                self.read(live.name, live.size, offset).await
            };
            let live_batches = match read.await {
                Ok(batches) => batches,
                Err(error @ RemoteError::Unavailable(_)) => return Err(error),
                Err(error) => return Ok(Verdict::ChainUnreadable(live.name, error)),
            };
            match duplicated_until(&batches, &live_batches) {
                // A list that contradicts itself must not make an object the proof of its own deletion.
                Some(next) if next > offset && live.name != name => offset = next,
                _ => return Ok(Verdict::Unproven),
            }
        }
        Ok(Verdict::Duplicate)
    }

    /// Reads the chain's footers from `live` to an orphan's `end`, and the blocks with these offsets. Returns the verdict if one of
    /// the objects is unreadable.
    async fn find_unreadable(
        &self,
        mut live: ObjectEntry,
        end: Offset,
        blocks: Range<Offset>,
    ) -> Result<Option<Verdict>, RemoteError> {
        let bucket = &self.manager.parts.bucket;
        loop {
            let ObjectEntry { name, size, .. } = live;
            let verify = || Box::pin(chain::verify_blocks(bucket, self.key, (name, size), blocks.clone(), READ_BYTES));
            match bucket.with_retries(verify).await {
                Ok(_) if name.end >= end => return Ok(None),
                Ok(_) => {}
                Err(error @ RemoteError::Unavailable(_)) => return Err(error),
                Err(error) => return Ok(Some(Verdict::ChainUnreadable(name, error))),
            }
            live = self.entry_at(name.end).await?;
        }
    }

    async fn read(&self, name: ObjectName, size: u64, offset: Offset) -> Result<Bytes, RemoteError> {
        let parts = &self.manager.parts;
        parts.bucket.with_retries(|| chain::read_batches(&parts.bucket, self.key, name, size, offset, READ_BYTES)).await
    }
}
