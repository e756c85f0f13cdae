// SPDX-License-Identifier: Apache-2.0
//! Collects the proof that a listed object contains the chain's records, even where lists are lost.
//!
//! The proof begins with the metadata, and only ever follows the names in proven objects. Where several consecutive objects are
//! missing, it crosses the *hole* to an earlier object of the same [uploader](odradek_tiering::uploader), and continues with that
//! object's list. Such a list may name the inputs of a later merge. So it shows where records are, but not which objects are
//! live, and the bucket manager must not judge by it.
use std::ops::Range;

use odradek_model::{BucketState, ObjectEntry, ObjectName, Offset, TieredObjects, TopicIdPartition};
use odradek_tiering::keys::{ParsedKey, object_key, partition_prefix};
use odradek_tiering::substitute::is_substitute;
use odradek_tiering::uploader::ProvenUploaders;

use crate::bucket::{Bucket, RemoteError};
use crate::chain::{self, if_readable};
use crate::key_range::KeyRange;
use crate::known_fallbacks::contains;

/// A lookup crosses at most this number of holes, each with about ten requests. A chain of a million objects has five levels of
/// lists, and one run of lost objects leaves at most one hole in each.
const MAX_HOLES: usize = 16;
/// The lists after an offset in which the uploader of a substitute is looked for. They name 64 GiB of full objects.
const MAX_SEARCHED_LISTS: usize = 256;
/// A listing goes back over at least this number of keys, which is a merged object with the inputs of a whole group.
const MIN_LISTED_KEYS: usize = 17;
/// A listing for the inputs of a merge begins no further range after this number of keys. Nested merges leave up to one input a
/// second, and inputs are deleted within two hours.
const MAX_LISTED_KEYS: usize = 10_000;
/// The objects that a listing returns. Only orphans and the inputs of merges overlap, and they are deleted after an hour.
const MAX_CANDIDATES: usize = 64;

/// What is proven about the objects around one offset.
pub(crate) struct Membership<'a> {
    bucket: &'a Bucket,
    key: TopicIdPartition,
    state: &'a BucketState,
    uploaders: ProvenUploaders,
    /// The first offset whose object has not been looked up yet.
    next: Offset,
    lookups: usize,
    /// The nearest known object above the first hole that a lookup has met.
    pub(crate) above_hole: Option<ObjectEntry>,
}

impl<'a> Membership<'a> {
    /// Sends no request.
    pub(crate) fn new(bucket: &'a Bucket, key: TopicIdPartition, state: &'a BucketState, offset: Offset) -> Self {
        let mut uploaders = ProvenUploaders::default();
        if let Some(TieredObjects { head, oldest, .. }) = &state.objects {
            uploaders.add(&head.name);
            uploaders.add(&oldest.name);
        }
        Self { bucket, key, state, uploaders, next: offset, lookups: 0, above_hole: None }
    }

    /// Whether an object that contains the offset has the chain's records. Fails only if the store is unavailable.
    pub(crate) async fn proves(&mut self, name: &ObjectName) -> Result<bool, RemoteError> {
        while !self.uploaders.proves(name) {
            // A substitute may name the uploader of a later object, if its replica has found no list for the offset.
            let is_exhausted = self.next >= if is_substitute(name) { self.state.tiered_end() } else { name.end };
            if is_exhausted || self.lookups == MAX_SEARCHED_LISTS {
                return Ok(false);
            }
            self.lookups += 1;
            Box::pin(self.look_up_next()).await?;
        }
        Ok(true)
    }

    /// Adds the objects on the way to [`Self::next`], and moves that offset past the last of them.
    async fn look_up_next(&mut self) -> Result<(), RemoteError> {
        let (mut state, offset) = (*self.state, self.next);
        for _ in 0..MAX_HOLES {
            let unusable = match chain::look_up(self.bucket, self.key, &state, offset).await? {
                Ok(entries) => {
                    for entry in &entries {
                        self.uploaders.add(&entry.name);
                    }
                    self.next = entries.last().map_or(Offset::MAX, |last| last.name.end);
                    break;
                }
                Err(unusable) => unusable,
            };
            self.above_hole.get_or_insert(unusable.group);
            self.uploaders.add(&unusable.group.name);
            self.uploaders.add(&unusable.owner);
            self.next = unusable.owner.end;
            let Some(head) = self.cross_hole(offset, unusable.owner.base).await? else { break };
            state.objects = state.objects.map(|objects| TieredObjects { head, ..objects });
        }
        Ok(())
    }

    /// The last proven object with a readable footer that ends above `offset`, and at or below `end`.
    async fn cross_hole(&mut self, offset: Offset, end: Offset) -> Result<Option<ObjectEntry>, RemoteError> {
        if end <= offset {
            return Ok(None);
        }
        for (name, size) in list_objects(self.bucket, self.key, self.state, offset..end).await? {
            if name.end <= end && self.uploaders.proves(&name) {
                self.uploaders.add(&name);
                if let Some(footer) = if_readable(chain::read_footer(self.bucket, self.key, name, size).await)? {
                    return Ok(Some(footer.entry));
                }
            }
        }
        Ok(None)
    }
}

/// The last objects of the chain's generation that overlap `offsets`, with the highest end first.
pub(crate) async fn list_objects(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offsets: Range<Offset>,
) -> Result<Vec<(ObjectName, u64)>, RemoteError> {
    list_back_to(bucket, key, state, offsets, Offset::MAX).await
}

/// As [`list_objects`], but goes back to the base of the chain's object that contains the first offset, and so finds all inputs.
///
/// An input may be a merged object itself. If 0-312 is an input of 0-504, its own inputs 0-12 to 288-300 sort after it, and hide it
/// from a short listing for the offset 300.
pub(crate) async fn list_with_inputs(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offsets: Range<Offset>,
) -> Result<Vec<(ObjectName, u64)>, RemoteError> {
    let name = match chain::look_up(bucket, key, state, offsets.start).await? {
        Ok(entries) => entries.first().map(|entry| entry.name),
        Err(unusable) => Some(unusable.owner),
    };
    let floor = name.filter(|name| contains(name, offsets.start)).map_or(0, |name| name.base);
    list_back_to(bucket, key, state, offsets, floor).await
}

/// Listings only run forwards, so this lists ever longer ranges before the end of `offsets`, until it has seen enough keys and has
/// reached the objects that begin at `floor`.
async fn list_back_to(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offsets: Range<Offset>,
    floor: Offset,
) -> Result<Vec<(ObjectName, u64)>, RemoteError> {
    let key_before =
        |base| object_key(key, &ObjectName { generation: state.generation, base, ..ObjectName::default() });
    let (prefix, mut found) = (partition_prefix(key), Vec::<(ObjectName, u64)>::new());
    let (mut end, mut span, mut listed_keys) = (offsets.end, 256_i64, 0);
    while listed_keys < MAX_LISTED_KEYS {
        let lowest = if listed_keys < MIN_LISTED_KEYS { 0 } else { floor };
        if end <= lowest {
            break;
        }
        let start = end.saturating_sub(span).max(lowest);
        let (after, before) = (key_before(start), Some(key_before(end)));
        let keys = KeyRange { prefix: &prefix, after, before, max_keys: usize::MAX, has_retries: false };
        let add = |parsed, size| {
            if let ParsedKey::Object(_, name) = parsed
                && offsets.start < name.end
                && name.end <= state.tiered_end()
            {
                found.insert(found.partition_point(|(other, _)| other.end >= name.end), (name, size));
                found.truncate(MAX_CANDIDATES);
            }
        };
        listed_keys += keys.visit(bucket, add).await?;
        (end, span) = (start, span.saturating_mul(16));
    }
    Ok(found)
}
