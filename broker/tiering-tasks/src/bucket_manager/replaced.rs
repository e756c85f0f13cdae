// SPDX-License-Identifier: Apache-2.0
//! Deletes the small objects that merges have replaced, so that they need not wait for the next listing of the whole bucket.
//!
//! The proof is the same as for an orphan: the object is not in the chain of a snapshot that is old enough, and that chain
//! contains each of its batches. But one read of a merged object serves for all its inputs. Whatever is not proven here is left
//! to the full listing, which also reports it.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_model::{ObjectEntry, ObjectName, Offset};
use odradek_tiering::bucket_manager::{Evidence, is_duplicate};
use odradek_tiering::keys::{ParsedKey, object_key, parse_key, partition_prefix};
use odradek_tiering::merge::MAX_MERGED_BYTES;
use tokio::time::Instant;

use super::orphans::LiveChain;
use super::requests::Listing;
use super::{ManagerError, Term};
use crate::bucket::RemoteError;
use crate::chain;

/// Objects are read whole, so larger ones are skipped. This leaves a merged object a footer with about 90,000 producers.
const MAX_OBJECT_BYTES: u64 = 2 * MAX_MERGED_BYTES;

/// The object of the chain that the listing has reached.
struct Cursor {
    /// That object, and some of the following ones.
    entries: Vec<ObjectEntry>,
    /// Its batches, once a comparison has needed them.
    batches: Option<Bytes>,
}

impl LiveChain<'_> {
    /// Deletes the duplicates of the chain's small objects, from the object that contains `from` on. If that takes longer than
    /// `turn`, it returns the offset from which the next turn continues. It spares the objects that the `sparse` cuts may need.
    pub(super) async fn delete_replaced(
        &self,
        term: Term,
        from: Offset,
        turn: Duration,
        sparse: &[Arc<Evidence>],
    ) -> Result<Option<Offset>, ManagerError> {
        let (parts, generation) = (&self.manager.parts, self.state.generation);
        let started = Instant::now();
        let first = self.entry_at(from).await?;
        // No object ends at 0, so this key sorts before all objects with that base.
        let before_first = object_key(self.key, &ObjectName { end: 0, ..first.name });
        let prefix = partition_prefix(self.key);
        let mut listing = Listing::new(parts, &prefix).after(before_first);
        let (mut cursor, mut has_ended) = (Cursor { entries: vec![first], batches: None }, false);
        let (mut has_advanced, mut next) = (false, None);
        while !has_ended && let Some(page) = listing.next_page().await? {
            let mut duplicates = Vec::new();
            for listed in page {
                let ParsedKey::Object(_, name) = parse_key(&listed.key) else { continue };
                has_ended = name.generation != generation || name.base >= self.state.tiered_end();
                // The next turn begins with a whole object of the chain, so it would repeat a turn that has achieved nothing.
                has_advanced |= name.base >= first.name.end;
                if !has_ended && has_advanced && started.elapsed() >= turn {
                    (has_ended, next) = (true, Some(name.base));
                }
                if has_ended {
                    break;
                }
                let is_spared = sparse.iter().any(|cut| cut.may_need(&ParsedKey::Object(self.key, name)));
                if !is_spared && Box::pin(self.is_replaced(&mut cursor, name, listed.size)).await? {
                    duplicates.push(listed.key);
                    has_advanced = true;
                }
            }
            self.manager.check_term(term)?;
            parts.bucket.with_retries(|| parts.bucket.delete(&duplicates)).await?;
        }
        Ok(next)
    }

    /// Whether another object of the chain contains each batch of a listed object.
    async fn is_replaced(&self, cursor: &mut Cursor, name: ObjectName, size: u64) -> Result<bool, RemoteError> {
        let bucket = &self.manager.parts.bucket;
        if cursor.entries.extract_if(.., |entry| entry.name.end <= name.base).count() > 0 {
            cursor.batches = None;
        }
        if cursor.entries.is_empty() {
            cursor.entries = bucket.with_retries(|| chain::entries_at(bucket, self.key, self.state, name.base)).await?;
        }
        let Some(&live) = cursor.entries.first() else { return Ok(false) };
        let is_inside = live.name != name && live.name.base <= name.base && name.end <= live.name.end;
        if !is_inside || size.max(live.size) > MAX_OBJECT_BYTES {
            return Ok(false);
        }
        let batches = match self.read_whole(&ObjectEntry { name, size, ..ObjectEntry::default() }).await {
            Ok(batches) => batches,
            Err(RemoteError::Missing { .. } | RemoteError::Damaged { .. }) => return Ok(false),
            Err(error @ RemoteError::Unavailable(_)) => return Err(error),
        };
        if cursor.batches.is_none() {
            cursor.batches = Some(self.read_whole(&live).await?);
        }
        Ok(cursor.batches.as_ref().is_some_and(|live| is_duplicate(&batches, live)))
    }

    /// Checks every byte of an object, and returns its batches.
    async fn read_whole(&self, entry: &ObjectEntry) -> Result<Bytes, RemoteError> {
        let bucket = &self.manager.parts.bucket;
        let (object, footer) =
            bucket.with_retries(|| chain::read_object(bucket, self.key, entry, self.key.topic)).await?;
        Ok(object.slice(..footer.entry.record_bytes as usize))
    }
}
