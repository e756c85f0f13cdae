// SPDX-License-Identifier: Apache-2.0
//! Finds the records of an offset in the bucket although the chain's lists or its object for that offset are unreadable.
//!
//! A *fallback* is an object that only a listing leads to: a [substitute](odradek_tiering::substitute), the input of a lost merged
//! object, or an intact object that only lost lists have named. A copy of the cluster can have written other records for the same
//! offsets, so each fallback needs a [proof](crate::membership), or else the approval of a person.

#[cfg(test)]
pub(crate) mod tests;

use std::cmp::Reverse;
use std::ops::Range;

use bytes::Bytes;
use odradek_log::LeaderEpochs;
use odradek_model::{BucketState, ObjectEntry, ObjectName, Offset, TopicIdPartition};
use odradek_tiering::Footer;
use odradek_tiering::keys::{ParsedKey, object_key, substitute_prefix};
use odradek_tiering::substitute::{SUBSTITUTE_EPOCH, is_substitute};

use crate::bucket::{Bucket, RemoteError};
use crate::chain::{self, if_readable};
use crate::key_range::KeyRange;
use crate::known_fallbacks::contains;
use crate::membership::{Membership, list_objects, list_with_inputs};

/// One search looks at this number of substitutes, which is one page of a listing.
const MAX_LISTED_KEYS: usize = 1000;
/// The size of one read of a substitute. A larger block is read alone.
const READ_BYTES: usize = 1 << 20;
/// With this text, an administrator confirms that no copy of the cluster has written objects before a hole in the chain.
pub(crate) const TRUSTED_TEXT: &str = "trusted";

/// The name and the size of an object in a listing.
type Candidate = (ObjectName, u64);

/// The result of a [`search`].
pub(crate) enum Found {
    Fallback(ObjectEntry),
    /// An object needs the approval of a person. The text says how to give it.
    Unproven(String),
    Nothing,
}

impl Found {
    fn into_entry(self) -> Option<ObjectEntry> {
        match self {
            Self::Fallback(entry) => Some(entry),
            Self::Unproven(_) | Self::Nothing => None,
        }
    }
}

/// The name under which [`TRUSTED_TEXT`] approves the objects before a hole, given the nearest known object above that hole. As
/// the name of a substitute, it expires together with the records.
pub(crate) fn approval_name(above_hole: ObjectName) -> ObjectName {
    ObjectName { leader_epoch: SUBSTITUTE_EPOCH, ..above_hole }
}

/// Finds and remembers a fallback whose block at `offset` is intact. Like all searches here, it fails only if the store is
/// unavailable.
pub(crate) async fn find(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Result<Option<ObjectEntry>, RemoteError> {
    Ok(search(bucket, key, state, offset).await?.into_entry())
}

/// As [`find`], but all blocks from `offset` on must be intact.
pub(crate) async fn find_intact(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Result<Option<ObjectEntry>, RemoteError> {
    Ok(Box::pin(Search::new(bucket, key, state, offset).run(offset..Offset::MAX)).await?.into_entry())
}

/// Reads about `max_bytes` of batches from a fallback, from `offset` on. Returns `None` if no fallback is readable there.
pub(crate) async fn read_batches(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
    max_bytes: usize,
) -> Result<Option<Bytes>, RemoteError> {
    // The read may include a later block that is damaged. Only then is it worth verifying all blocks of each candidate.
    for offsets in [offset..offset + 1, offset..Offset::MAX] {
        let Found::Fallback(entry) = Box::pin(Search::new(bucket, key, state, offset).run(offsets)).await? else {
            break;
        };
        let read = chain::read_batches(bucket, key, entry.name, entry.size, offset, max_bytes).await;
        if let Some(batches) = if_readable(read.inspect_err(|error| bucket.report_unreadable(error)))? {
            return Ok(Some(batches));
        }
    }
    Ok(None)
}

/// As [`find`], but also tells whether an approval would help.
pub(crate) async fn search(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Result<Found, RemoteError> {
    Box::pin(Search::new(bucket, key, state, offset).run(offset..offset + 1)).await
}

/// Finds and remembers a proven object that is no substitute, and is intact as a whole.
pub(crate) async fn find_object(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Result<Option<ObjectEntry>, RemoteError> {
    let (mut search, mut candidates) = (Search::new(bucket, key, state, offset), Vec::new());
    let found = Box::pin(search.first_proven_with_objects(&mut candidates, 0..Offset::MAX)).await?;
    Ok(found.map(|footer| footer.entry))
}

/// Finds and remembers the newest proven object that ends within `offsets` or at their end, and is intact as a whole. It looks only
/// at the last objects of a listing, and at the oldest object.
pub(crate) async fn find_last_object(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offsets: Range<Offset>,
) -> Result<Option<ObjectEntry>, RemoteError> {
    let mut candidates = list_with_inputs(bucket, key, state, offsets.clone()).await?;
    candidates.extend(state.objects.map(|objects| (objects.oldest.name, objects.oldest.size)));
    candidates.retain(|(name, _)| offsets.contains(&(name.end - 1)));
    for candidate in candidates {
        let mut search = Search::new(bucket, key, state, candidate.0.end - 1);
        if let Some(footer) = Box::pin(search.first_proven(&[candidate], 0..Offset::MAX)).await? {
            return Ok(Some(footer.entry));
        }
    }
    Ok(None)
}

/// Finds and remembers a proven substitute that is intact from `offset` on.
pub(crate) async fn find_substitute(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Result<Option<Footer>, RemoteError> {
    let mut search = Search::new(bucket, key, state, offset);
    let candidates = search.list_substitutes().await?;
    Box::pin(search.first_proven(&candidates, offset..Offset::MAX)).await
}

/// The footer of a substitute that ends at the tiered end, and so has the same state as the head.
pub(crate) async fn find_head_substitute(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
) -> Result<Option<Footer>, RemoteError> {
    let mut search = Search::new(bucket, key, state, state.tiered_end() - 1);
    let candidates = search.list_substitutes().await?;
    Box::pin(search.first_proven(&candidates, 0..0)).await
}

/// One search for the records of an offset.
struct Search<'a> {
    bucket: &'a Bucket,
    key: TopicIdPartition,
    state: &'a BucketState,
    offset: Offset,
    membership: Membership<'a>,
}

impl<'a> Search<'a> {
    fn new(bucket: &'a Bucket, key: TopicIdPartition, state: &'a BucketState, offset: Offset) -> Self {
        Self { bucket, key, state, offset, membership: Membership::new(bucket, key, state, offset) }
    }

    /// Finds and remembers a proven or approved fallback whose blocks with these offsets are intact.
    async fn run(&mut self, offsets: Range<Offset>) -> Result<Found, RemoteError> {
        let mut candidates = self.list_substitutes().await?;
        // A restore copies a substitute only as a whole.
        let mut found = Box::pin(self.first_proven(&candidates, 0..Offset::MAX)).await?;
        if found.is_none() && self.state.phase.is_tiered() {
            found = Box::pin(self.first_proven_with_objects(&mut candidates, offsets.clone())).await?;
            if found.is_none() {
                return Box::pin(self.first_approved(&candidates, offsets)).await;
            }
        }
        Ok(found.map_or(Found::Nothing, |footer| Found::Fallback(footer.entry)))
    }

    /// The substitutes that contain the offset, with the highest end first.
    async fn list_substitutes(&self) -> Result<Vec<Candidate>, RemoteError> {
        let (generation, end) = (self.state.generation, self.offset.saturating_add(1));
        let lowest = ObjectName { generation, end, leader_epoch: SUBSTITUTE_EPOCH, ..ObjectName::default() };
        let (prefix, after) = (substitute_prefix(self.key, generation), object_key(self.key, &lowest));
        let keys = KeyRange { prefix: &prefix, after, before: None, max_keys: MAX_LISTED_KEYS, has_retries: false };
        let mut candidates = Vec::new();
        let add = |parsed, size| {
            if let ParsedKey::Substitute(_, name) = parsed
                && contains(&name, self.offset)
                && name.end <= self.state.tiered_end()
            {
                candidates.push((name, size));
            }
        };
        keys.visit(self.bucket, add).await?;
        candidates.sort_by_key(|(name, _)| Reverse(name.end));
        Ok(candidates)
    }

    /// The footer of a candidate whose blocks with these offsets are intact. A gap never counts: if it is an orphan, the chain
    /// may have records at its offsets.
    async fn verify(&self, candidate: Candidate, offsets: Range<Offset>) -> Result<Option<Footer>, RemoteError> {
        let read_bytes = if offsets.end == Offset::MAX { READ_BYTES } else { 0 };
        let footer = if_readable(chain::verify_blocks(self.bucket, self.key, candidate, offsets, read_bytes).await)?;
        Ok(footer.filter(|footer| footer.entry.record_bytes > 0 || is_substitute(&footer.entry.name)))
    }

    /// Finds and remembers the first proven candidate whose blocks with these offsets are intact.
    async fn first_proven(
        &mut self,
        candidates: &[Candidate],
        offsets: Range<Offset>,
    ) -> Result<Option<Footer>, RemoteError> {
        for &candidate in candidates {
            if self.membership.proves(&candidate.0).await?
                && let Some(footer) = self.verify(candidate, offsets.clone()).await?
            {
                self.bucket.fallbacks.insert(self.key, self.state, footer.entry);
                return Ok(Some(footer));
            }
        }
        Ok(None)
    }

    /// As [`Self::first_proven`], but adds the ordinary objects that contain the offset to the candidates. The longer listing for the
    /// inputs of nested merges is needed only if the short one has no usable object.
    async fn first_proven_with_objects(
        &mut self,
        candidates: &mut Vec<Candidate>,
        offsets: Range<Offset>,
    ) -> Result<Option<Footer>, RemoteError> {
        let Self { bucket, key, state, offset, .. } = *self;
        candidates.extend(list_objects(bucket, key, state, offset..offset + 1).await?);
        if let Some(footer) = Box::pin(self.first_proven(candidates, offsets.clone())).await? {
            return Ok(Some(footer));
        }
        let mut further = Box::pin(list_with_inputs(bucket, key, state, offset..offset + 1)).await?;
        further.retain(|candidate| !candidates.contains(candidate));
        candidates.extend(&further);
        candidates.sort_by_key(|(name, _)| (!is_substitute(name), Reverse(name.end)));
        Box::pin(self.first_proven(&further, offsets)).await
    }

    /// Finds and remembers a candidate that a hole separates from the proven objects, if a person has approved that. Otherwise
    /// reports how to approve it.
    async fn first_approved(&self, candidates: &[Candidate], offsets: Range<Offset>) -> Result<Found, RemoteError> {
        let Some(ObjectEntry { name: above_hole, .. }) = self.membership.above_hole else { return Ok(Found::Nothing) };
        let Some(footer) = self.first_with_chains_epoch(candidates, offsets).await? else { return Ok(Found::Nothing) };
        let approval = object_key(self.key, &approval_name(above_hole));
        let text = if_readable(self.bucket.get(&approval, 0..TRUSTED_TEXT.len() as u64).await)?;
        if text.is_some_and(|text| text == TRUSTED_TEXT) {
            self.bucket.fallbacks.insert(self.key, self.state, footer.entry);
            return Ok(Found::Fallback(footer.entry));
        }
        let (object, approval) =
            (self.bucket.full_key(&object_key(self.key, &footer.entry.name)), self.bucket.full_key(&approval));
        let sentence = format!(
            "The object {object} is not read, because the objects that connect it with the partition's newer ones are \
             lost. Restore them. Or, if no copy of this cluster and no cluster on restored volumes has ever used this \
             bucket, store the text `{TRUSTED_TEXT}` under the key {approval}"
        );
        self.bucket.report_unproven(&approval, sentence.clone());
        Ok(Found::Unproven(sentence))
    }

    /// A candidate that has the chain's records unless another cluster has written it. An ordinary object may be an orphan, so
    /// its last record must have the chain's leader epoch, and several such objects must agree about a batch. The blocks of the
    /// result with these offsets are intact, and a substitute that is intact as a whole goes first.
    async fn first_with_chains_epoch(
        &self,
        candidates: &[Candidate],
        offsets: Range<Offset>,
    ) -> Result<Option<Footer>, RemoteError> {
        let Self { bucket, key, state, offset, .. } = *self;
        let (substitutes, objects): (Vec<Candidate>, Vec<Candidate>) =
            candidates.iter().partition(|(name, _)| is_substitute(name));
        for offsets in [0..Offset::MAX, offsets.clone()] {
            if let Some(footer) = Box::pin(self.first_intact(&substitutes, offsets)).await? {
                return Ok(Some(footer));
            }
        }
        let epochs = read_epochs(bucket, key, state).await?;
        let last_epoch = state.objects.map(|objects| objects.end_epoch);
        let mut fitting = Vec::new();
        // An object with damage at other offsets still takes part in the comparison.
        for (name, size) in objects {
            let Some(footer) = self.verify((name, size), offset..offset + 1).await? else { continue };
            let expected = epochs.as_ref().map_or(last_epoch, |epochs| epochs.epoch_at(name.end - 1));
            if footer.state.end_epoch >= 0 && Some(footer.state.end_epoch) == expected {
                fitting.push((name, size));
            }
        }
        let Some(&(shortest, _)) = fitting.last() else { return Ok(None) };
        let mut first = None;
        for &(name, size) in &fitting {
            let read = chain::read_batches(bucket, key, name, size, shortest.end - 1, 0).await;
            if let Some(batch) = if_readable(read)?
                && *first.get_or_insert_with(|| batch.clone()) != batch
            {
                return Ok(None);
            }
        }
        // The comparison says nothing about the records after the end of the shortest object.
        fitting.retain(|(name, _)| name.end == shortest.end);
        fitting.reverse();
        Box::pin(self.first_intact(&fitting, offsets)).await
    }

    /// The footer of the first candidate whose blocks with these offsets are intact.
    async fn first_intact(
        &self,
        candidates: &[Candidate],
        offsets: Range<Offset>,
    ) -> Result<Option<Footer>, RemoteError> {
        for &candidate in candidates {
            if let Some(footer) = self.verify(candidate, offsets.clone()).await? {
                return Ok(Some(footer));
            }
        }
        Ok(None)
    }
}

/// The leader epochs of the chain, unless the head is lost and has no substitute.
pub(crate) async fn read_epochs(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
) -> Result<Option<LeaderEpochs>, RemoteError> {
    let Some(head) = state.objects.map(|objects| objects.head) else { return Ok(None) };
    let footer = match if_readable(chain::read_footer(bucket, key, head.name, head.size).await)? {
        Some(footer) => Some(footer),
        None => find_head_substitute(bucket, key, state).await?,
    };
    Ok(footer.map(|footer| LeaderEpochs::new(footer.state.epochs)))
}

/// If no readable list leads to `offset`: the [group](chain::UnusableList::group) of objects that it belongs to.
pub(crate) async fn find_unlisted_group(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Result<Option<ObjectEntry>, RemoteError> {
    Ok(chain::look_up(bucket, key, state, offset).await?.err().map(|unusable| unusable.group))
}

/// Whether substitutes contain all records from `offset` up to the next readable object, so that no person has to act.
pub(crate) async fn is_loss_replaced(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Result<bool, RemoteError> {
    let mut next = offset;
    while next < state.tiered_end() {
        match find_substitute(bucket, key, state, next).await? {
            Some(footer) => next = footer.entry.name.end,
            None if next == offset => return Ok(false),
            None => {
                let entries = chain::look_up(bucket, key, state, next).await?;
                let Some(entry) = entries.ok().and_then(|entries| entries.first().copied()) else {
                    return Ok(Box::pin(find(bucket, key, state, next)).await?.is_some());
                };
                return Ok(if_readable(chain::read_footer(bucket, key, entry.name, entry.size).await)?.is_some());
            }
        }
    }
    Ok(true)
}
