// SPDX-License-Identifier: Apache-2.0
//! Finds the records of an offset in the bucket although the chain's lists or its object for that offset are unreadable.
//!
//! A *fallback* is an object that only a listing leads to. It is either a [substitute](odradek_tiering::substitute), or an intact
//! object that only lost lists have named. The metadata vouches for neither, so each has to show that it fits the chain.
use odradek_log::LeaderEpochs;
use odradek_model::{BucketState, ObjectEntry, ObjectName, Offset, TopicIdPartition};
use odradek_tiering::Footer;
use odradek_tiering::keys::{ParsedKey, object_key, parse_key, partition_prefix, substitute_prefix};
use odradek_tiering::substitute::{SUBSTITUTE_EPOCH, is_substitute_for};

use crate::bucket::{Bucket, RemoteError};
use crate::chain;
use crate::known_fallbacks::contains;

/// One search looks at this number of keys, which is one page of a listing.
const MAX_LISTED_KEYS: usize = 1000;
/// One search reads this number of footers. Each replica, and each deposed leader, adds at most a few objects for an offset.
const MAX_CANDIDATES: usize = 8;
/// The lists in which the object of a substitute is looked for. They name 64 GiB of full objects.
const MAX_SEARCHED_LISTS: usize = 256;

/// Turns a missing or damaged object into `None`.
pub(crate) fn if_readable<T>(result: Result<T, RemoteError>) -> Result<Option<T>, RemoteError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error @ RemoteError::Unavailable(_)) => Err(error),
        Err(RemoteError::Missing { .. } | RemoteError::Damaged { .. }) => Ok(None),
    }
}

/// Finds and remembers a fallback for `offset`. Like all searches here, it fails only if the store is unavailable.
pub(crate) async fn find(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Result<Option<ObjectEntry>, RemoteError> {
    if let Some(footer) = find_substitute(bucket, key, state, offset).await? {
        return Ok(Some(footer.entry));
    }
    let unlisted = Box::pin(find_unlisted(bucket, key, state, offset)).await?;
    Ok(unlisted.inspect(|entry| bucket.fallbacks.insert(key, state, *entry)))
}

/// Finds and remembers the newest substitute for `offset`, since it may have been uploaded because an older one is damaged.
pub(crate) async fn find_substitute(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Result<Option<Footer>, RemoteError> {
    let (generation, end) = (state.generation, offset.saturating_add(1));
    let lowest = ObjectName { generation, end, leader_epoch: SUBSTITUTE_EPOCH, ..ObjectName::default() };
    let (prefix, mut after) = (substitute_prefix(key, generation), object_key(key, &lowest));
    let (mut candidates, mut listed_keys) = (Vec::new(), 0);
    while listed_keys < MAX_LISTED_KEYS {
        let page = bucket.list(&prefix, Some(&after)).await?;
        let Some(last) = page.last() else { break };
        (after, listed_keys) = (last.key.clone(), listed_keys + page.len());
        for listed in page {
            if let ParsedKey::Substitute(_, name) = parse_key(&listed.key)
                && contains(&name, offset)
                && name.end <= state.tiered_end()
            {
                candidates.push((name, listed.size));
            }
        }
    }
    let mut newest: Option<Footer> = None;
    for (name, size) in candidates.into_iter().take(MAX_CANDIDATES) {
        if let Some(footer) = if_readable(chain::read_footer(bucket, key, name, size).await)?
            && newest.as_ref().is_none_or(|newest| newest.entry.created_ms < footer.entry.created_ms)
            && Box::pin(fits_chain(bucket, key, state, &name)).await?
        {
            newest = Some(footer);
        }
    }
    Ok(newest.inspect(|footer| bucket.fallbacks.insert(key, state, footer.entry)))
}

/// Whether the object for which a substitute was uploaded is in this chain, or may be among the objects that no list names.
async fn fits_chain(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    substitute: &ObjectName,
) -> Result<bool, RemoteError> {
    let mut offset = substitute.end - 1;
    for _ in 0..MAX_SEARCHED_LISTS {
        let Ok(entries) = chain::look_up(bucket, key, state, offset).await? else { return Ok(true) };
        if entries.iter().any(|entry| is_substitute_for(substitute, &entry.name)) {
            return Ok(true);
        }
        let Some(last) = entries.last() else { break };
        offset = last.name.end;
    }
    Ok(false)
}

/// The footer of a substitute that ends at the tiered end, and so has the same state as the head.
pub(crate) async fn find_head_substitute(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
) -> Result<Option<Footer>, RemoteError> {
    Box::pin(find_substitute(bucket, key, state, state.tiered_end() - 1)).await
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

/// An intact object for an offset to which no readable list leads. It may be an orphan, so its last record must have the chain's
/// leader epoch. A restored cluster uses epochs again, so several such objects must also agree about a batch.
async fn find_unlisted(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Result<Option<ObjectEntry>, RemoteError> {
    let Some(objects) = state.objects.filter(|_| state.phase.is_tiered()) else { return Ok(None) };
    if find_unlisted_group(bucket, key, state, offset).await?.is_none() {
        return Ok(None);
    }
    let epochs = read_epochs(bucket, key, state).await?;
    let mut fitting = Vec::new();
    for (name, size) in list_objects_at(bucket, key, state, offset).await?.into_iter().take(MAX_CANDIDATES) {
        let Some(footer) = if_readable(chain::read_footer(bucket, key, name, size).await)? else { continue };
        let expected = epochs.as_ref().map_or(Some(objects.end_epoch), |epochs| epochs.epoch_at(name.end - 1));
        if footer.state.end_epoch >= 0 && Some(footer.state.end_epoch) == expected {
            fitting.push(footer.entry);
        }
    }
    let Some(shortest) = fitting.iter().min_by_key(|entry| entry.name.end).copied() else { return Ok(None) };
    if fitting.len() > 1 {
        let mut first = None;
        for entry in fitting {
            let read = chain::read_batches(bucket, key, entry.name, entry.size, shortest.name.end - 1, 0).await;
            let Some(batch) = if_readable(read)? else { return Ok(None) };
            if *first.get_or_insert_with(|| batch.clone()) != batch {
                return Ok(None);
            }
        }
    }
    Ok(Some(shortest))
}

/// The listed objects of the chain's generation that contain `offset`. Listings only run forwards, so this lists ever longer
/// ranges before the offset, until it has seen enough earlier objects.
async fn list_objects_at(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Result<Vec<(ObjectName, u64)>, RemoteError> {
    let key_before =
        |base| object_key(key, &ObjectName { generation: state.generation, base, ..ObjectName::default() });
    let (prefix, mut found) = (partition_prefix(key), Vec::new());
    let (mut end, mut span, mut listed_keys) = (offset.saturating_add(1), 256_i64, 0);
    while end > 0 && listed_keys < MAX_CANDIDATES {
        let start = end.saturating_sub(span).max(0);
        let (mut after, last) = (key_before(start), key_before(end));
        while after < last {
            let mut page = bucket.list(&prefix, Some(&after)).await?;
            for listed in page.iter().take_while(|listed| listed.key < last) {
                listed_keys += 1;
                if let ParsedKey::Object(_, name) = parse_key(&listed.key)
                    && contains(&name, offset)
                    && name.end <= state.tiered_end()
                {
                    found.push((name, listed.size));
                }
            }
            let Some(listed) = page.pop() else { break };
            after = listed.key;
        }
        (end, span) = (start, span.saturating_mul(16));
    }
    Ok(found)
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
                    return Ok(Box::pin(find_unlisted(bucket, key, state, next)).await?.is_some());
                };
                return Ok(if_readable(chain::read_footer(bucket, key, entry.name, entry.size).await)?.is_some());
            }
        }
    }
    Ok(true)
}
