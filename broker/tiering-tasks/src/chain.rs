// SPDX-License-Identifier: Apache-2.0
//! Reads footers, lists and batches of a partition's objects, without a cache. The caller bounds the concurrency.
//!
//! The caller also reports the errors that it gets to [`Bucket::report_unreadable`], since only it knows whether the object
//! is live. This module only reports the unreadable lists that it has worked around.

#[cfg(test)]
pub(crate) mod tests;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use odradek_model::{BucketState, ObjectEntry, ObjectName, Offset, TopicId, TopicIdPartition};
use odradek_tiering::keys::{ParsedKey, object_key, parse_key, partition_prefix};
use odradek_tiering::reads::{Load, LoadPart, Loaded};
use odradek_tiering::{
    Blocks, FOOTER_READ_BYTES, Footer, FooterHeader, FormatError, NearestList, ObjectIndex, ObjectList, decode_object,
    rebind_object,
};

use crate::bucket::{Bucket, RemoteError};

/// Up to this size, decoding is too short to be worth a switch to another thread. Every list is smaller.
const MAX_INLINE_BYTES: usize = 128 << 10;
/// A lookup passes at most this number of consecutive unreadable lists, which bounds its requests to about a hundred.
const MAX_LOST_LISTS: usize = 16;
/// Only uploads that were never committed sort between an object and its predecessor, and they are rare. After this
/// number of other keys, the predecessor counts as missing.
const MAX_KEYS_AFTER_PREDECESSOR: usize = 10_000;
/// An administrator gives an object up by storing this text under its key. A real object begins with an offset, which never
/// gets that large, or with the magic number of the footer.
pub(crate) const GIVEN_UP_TEXT: &str = "lost";

/// Turns a missing or damaged object into `None`.
pub(crate) fn if_readable<T>(result: Result<T, RemoteError>) -> Result<Option<T>, RemoteError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error @ RemoteError::Unavailable(_)) => Err(error),
        Err(RemoteError::Missing { .. } | RemoteError::Damaged { .. }) => Ok(None),
    }
}

/// Reads the whole footer of an object of `size` bytes.
///
/// # Errors
/// Fails if the store is unavailable, if the object is missing, or if its footer is damaged.
pub async fn read_footer(
    bucket: &Bucket,
    key: TopicIdPartition,
    name: ObjectName,
    size: u64,
) -> Result<Footer, RemoteError> {
    let mut object = ObjectReader::new(bucket, key, name);
    let header = object.read_trailer(0..size).await?;
    object.decode(header.footer_range(), move |bytes| header.decode_footer(&bytes)).await
}

/// As [`read_footer`], but the entry shows where the footer begins, so no batch is read.
pub(crate) async fn read_listed_footer(
    bucket: &Bucket,
    key: TopicIdPartition,
    entry: &ObjectEntry,
) -> Result<Footer, RemoteError> {
    let mut object = ObjectReader::new(bucket, key, entry.name);
    let header = object.read_trailer(entry.record_bytes..entry.size).await?;
    object.decode(header.footer_range(), move |bytes| header.decode_footer(&bytes)).await
}

/// As [`read_footer`], but returns `None` if an administrator has replaced the object with [`GIVEN_UP_TEXT`].
pub(crate) async fn read_footer_unless_given_up(
    bucket: &Bucket,
    key: TopicIdPartition,
    name: ObjectName,
    size: u64,
) -> Result<Option<Footer>, RemoteError> {
    match read_footer(bucket, key, name, size).await {
        Err(error @ RemoteError::Damaged { .. }) => {
            if is_given_up(bucket, key, &name).await == Ok(true) {
                Ok(None)
            } else {
                Err(error)
            }
        }
        result => result.map(Some),
    }
}

/// The footer of the nearest object before `name` that has records and was not given up. Returns `None` if the keys in the
/// bucket lead to no such object.
pub(crate) async fn read_earlier_footer(
    bucket: &Bucket,
    key: TopicIdPartition,
    mut name: ObjectName,
) -> Result<Option<Footer>, RemoteError> {
    while name.previous != 0 {
        let Some((previous, size)) = find_predecessor(bucket, key, &name).await? else { break };
        let footer = read_footer_unless_given_up(bucket, key, previous, size).await?;
        if footer.as_ref().is_some_and(|footer| footer.entry.record_bytes > 0) {
            return Ok(footer);
        }
        name = previous;
    }
    Ok(None)
}

/// Whether the object was replaced with [`GIVEN_UP_TEXT`]. Fails only if the store is unavailable.
pub(crate) async fn is_given_up(
    bucket: &Bucket,
    key: TopicIdPartition,
    name: &ObjectName,
) -> Result<bool, RemoteError> {
    match bucket.get(&object_key(key, name), 0..GIVEN_UP_TEXT.len() as u64).await {
        Err(error @ RemoteError::Unavailable(_)) => Err(error),
        start => Ok(start.is_ok_and(|start| start == GIVEN_UP_TEXT)),
    }
}

/// The object at which a lookup has ended, because its list is unreadable or does not lead to the offset.
pub(crate) struct UnusableList {
    pub(crate) owner: ObjectName,
    pub(crate) error: RemoteError,
    /// The nearest object above the offset whose entry is known. Its timestamp is an upper bound for all objects in between.
    pub(crate) group: ObjectEntry,
}

/// Goes back from `name` over the objects that were given up and end above `offset`, and returns the oldest of them, or else
/// `name`. Their lists are gone, so only their keys still connect them.
pub(crate) async fn rewind_over_given_up(
    bucket: &Bucket,
    key: TopicIdPartition,
    mut name: ObjectName,
    offset: Offset,
) -> Result<ObjectName, RemoteError> {
    while offset < name.base {
        let Some((previous, _)) = find_predecessor(bucket, key, &name).await? else { break };
        if !is_given_up(bucket, key, &previous).await? {
            break;
        }
        name = previous;
    }
    Ok(name)
}

/// As [`entries_at`], but passes objects that were given up and that no list names any more. Also returns the offset from
/// which the entries were found.
pub(crate) async fn entries_from(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    mut offset: Offset,
) -> Result<(Offset, Vec<ObjectEntry>), RemoteError> {
    loop {
        let UnusableList { owner, error, .. } = match look_up(bucket, key, state, offset).await? {
            Ok(entries) => return Ok((offset, entries)),
            Err(unusable) => unusable,
        };
        let can_pass = offset < owner.end
            && matches!(error, RemoteError::Damaged { .. })
            && is_given_up(bucket, key, &owner).await?
            && rewind_over_given_up(bucket, key, owner, offset).await?.base <= offset;
        if !can_pass {
            return Err(error);
        }
        offset = owner.end;
    }
}

/// The list that the next object continues. It is empty, with the largest group size, if the state has no objects.
///
/// If the head's list is unreadable, it is rebuilt from the predecessor's list. If that fails too, the result names only
/// the head, so that lost objects never stop uploads.
///
/// # Errors
/// Fails if the store is unavailable.
pub async fn read_list(bucket: &Bucket, key: TopicIdPartition, state: &BucketState) -> Result<ObjectList, RemoteError> {
    let Some(objects) = &state.objects else { return Ok(ObjectList::new(usize::MAX)) };
    match read_nearest_list(bucket, key, &objects.head, state.log_start.0).await {
        Ok(NearestList { mut list, .. }) => {
            if list.last() == Some(&objects.head) || list.push(objects.head).is_ok() {
                return Ok(list);
            }
        }
        Err(error @ RemoteError::Unavailable(_)) => return Err(error),
        Err(error) => bucket.report_unreadable(&error),
    }
    Ok(ObjectList::from_metadata(objects))
}

/// Whether the state has several objects, but the store lists none of their generation. That points to an emptied or
/// exchanged store, rather than to the loss of an object. A substitute for the first records counts as an object.
pub(crate) async fn has_vanished(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
) -> Result<bool, RemoteError> {
    if state.objects.is_none_or(|objects| objects.head.name.base <= state.log_start.0) {
        return Ok(false);
    }
    let before_first = object_key(key, &ObjectName { generation: state.generation, ..ObjectName::default() });
    let page = bucket.list(&partition_prefix(key), Some(&before_first)).await?;
    // An unknown key proves nothing, since objects may follow it on later pages.
    Ok(page.first().is_none_or(|first| match parse_key(&first.key) {
        ParsedKey::Object(_, name) => name.generation > state.generation,
        ParsedKey::Substitute(_, name) => name.generation > state.generation || name.base > state.log_start.0,
        ParsedKey::Snapshot(_) | ParsedKey::Probe | ParsedKey::Unknown => false,
    }))
}

/// Between 1 and 256 consecutive objects, from the one that contains `offset`, or the log start if that is higher. The
/// result is empty only from the tiered end on.
///
/// # Errors
/// Fails if the store is unavailable, or if no readable list leads to the offset.
pub async fn entries_at(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Result<Vec<ObjectEntry>, RemoteError> {
    look_up(bucket, key, state, offset).await?.map_err(|unusable| unusable.error)
}

/// As [`entries_at`], but tells at which object the lookup has ended. The outer error is an unavailable store.
pub(crate) async fn look_up(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Result<Result<Vec<ObjectEntry>, UnusableList>, RemoteError> {
    let offset = offset.max(state.log_start.0);
    let Some(mut owner) = state.objects.map(|objects| objects.head).filter(|head| offset < head.name.end) else {
        return Ok(Ok(Vec::new()));
    };
    let mut max_timestamp = state.objects.map_or(-1, |objects| objects.max_timestamp);
    while offset < owner.name.base {
        let (list, mut unusable) = search_lists(bucket, key, &owner, offset).await?;
        unusable.group.max_timestamp = max_timestamp;
        let Some(list) = list else { return Ok(Err(unusable)) };
        let Some(item) = list.find(offset) else { return Ok(Err(unusable)) };
        (owner, max_timestamp) = (item.last, item.max_timestamp);
        if owner.name.base <= offset {
            return Ok(Ok(list.entries_from(offset)));
        }
    }
    Ok(Ok(vec![owner]))
}

/// Verified batches of an object, from the first one that ends above `offset`: at most `max_bytes`, but at least one batch.
/// The result is empty only if the object has no such batch.
///
/// # Errors
/// Fails if the store is unavailable, or if the object is missing or damaged.
pub async fn read_batches(
    bucket: &Bucket,
    key: TopicIdPartition,
    name: ObjectName,
    size: u64,
    offset: Offset,
    max_bytes: usize,
) -> Result<Bytes, RemoteError> {
    let mut object = ObjectReader::new(bucket, key, name);
    let header = object.read_trailer(0..size).await?;
    let index = object.read_index(Arc::new(header)).await?;
    let Some(numbers) = index.select(offset, max_bytes) else { return Ok(Bytes::new()) };
    Ok(object.read_blocks(index, numbers).await?.read(offset..name.end, max_bytes, true).records)
}

/// Checks the footer of an object and the blocks with these offsets, in reads of about `read_bytes`. Returns the footer.
pub(crate) async fn verify_blocks(
    bucket: &Bucket,
    key: TopicIdPartition,
    (name, size): (ObjectName, u64),
    offsets: Range<Offset>,
    read_bytes: usize,
) -> Result<Footer, RemoteError> {
    let mut object = ObjectReader::new(bucket, key, name);
    let header = object.read_trailer(0..size).await?;
    let for_index = Arc::new(header.clone());
    let footer = object.decode(header.footer_range(), move |bytes| header.decode_footer(&bytes)).await?;
    if !offsets.is_empty() {
        let (index, mut offset) = (object.read_index(for_index).await?, offsets.start);
        while offset < offsets.end
            && let Some(numbers) = index.select(offset, read_bytes)
        {
            offset = object.read_blocks(Arc::clone(&index), numbers).await?.end();
        }
    }
    Ok(footer)
}

/// Reads a whole object and checks every byte. Returns its footer, and its content as an object of `topic`.
pub(crate) async fn read_object(
    bucket: &Bucket,
    key: TopicIdPartition,
    entry: &ObjectEntry,
    topic: TopicId,
) -> Result<(Bytes, Footer), RemoteError> {
    let name = entry.name;
    let decode = move |object: Bytes| {
        if topic != key.topic {
            return rebind_object(key, &name, &object, topic);
        }
        let (_, footer) = decode_object(key, &name, &object)?;
        Ok((object, footer))
    };
    ObjectReader::new(bucket, key, name).decode(0..entry.size, decode).await
}

/// Runs one load of the read cache.
pub(crate) async fn run_load(bucket: &Bucket, load: &Load) -> Result<Loaded, RemoteError> {
    let key = load.partition();
    let mut object = ObjectReader::new(bucket, key, load.entry.name);
    Ok(match load.part.clone() {
        LoadPart::List => Loaded::List(Arc::new(read_nearest_list(bucket, key, &load.entry, load.log_start).await?)),
        LoadPart::Index => {
            let header = Arc::new(object.read_header(&load.entry).await?);
            if object.buffered(&header.index_range()).is_none() {
                return Ok(Loaded::Header(header));
            }
            Loaded::Index(object.read_index(header).await?)
        }
        LoadPart::LargeIndex(header) => Loaded::Index(object.read_index(header).await?),
        LoadPart::Blocks(index, numbers) => Loaded::Blocks(Arc::new(object.read_blocks(index, numbers).await?)),
    })
}

/// Reads the list of `owner`, or else of its nearest predecessor with a readable list that ends above `floor`.
async fn read_nearest_list(
    bucket: &Bucket,
    key: TopicIdPartition,
    owner: &ObjectEntry,
    floor: Offset,
) -> Result<NearestList, RemoteError> {
    match search_lists(bucket, key, owner, floor).await? {
        (Some(list), UnusableList { error, .. }) => Ok(NearestList { list, error }),
        (None, UnusableList { error, .. }) => Err(error),
    }
}

/// Returns the nearest readable list, if any, and the cause for the offsets that it lacks. Fails if the store is unavailable.
async fn search_lists(
    bucket: &Bucket,
    key: TopicIdPartition,
    owner: &ObjectEntry,
    floor: Offset,
) -> Result<(Option<ObjectList>, UnusableList), RemoteError> {
    let mut object = ObjectReader::new(bucket, key, owner.name);
    let mut header = object.read_header(owner).await;
    let mut lost = Vec::new();
    let list = loop {
        let list = match header {
            Ok(header) => object.decode(header.list_range(), move |bytes| header.decode_list(&bytes)).await,
            Err(error) => Err(error),
        };
        let name = object.name;
        match list {
            Ok(list) => break list,
            Err(error @ RemoteError::Unavailable(_)) => return Err(error),
            Err(error) if name.previous == 0 || name.base <= floor || lost.len() == MAX_LOST_LISTS => {
                return Ok((None, UnusableList { owner: name, error, group: *owner }));
            }
            Err(error) => {
                let unusable = UnusableList { owner: name, error, group: *owner };
                let Some((previous, size)) = find_predecessor(bucket, key, &name).await? else {
                    return Ok((None, unusable));
                };
                lost.push(unusable);
                object = ObjectReader::new(bucket, key, previous);
                header = object.read_trailer(0..size).await;
            }
        }
    };
    for unusable in &lost {
        bucket.report_unreadable(&unusable.error);
    }
    let unusable = lost.pop().unwrap_or_else(|| UnusableList {
        owner: object.name,
        error: bucket.damaged(&object.key, "the list does not reach the log start"),
        group: *owner,
    });
    Ok((Some(list), unusable))
}

/// Finds the name and the size of the object that `name` continues. Listings only run forwards, and a partition may have a
/// million objects, so this lists ever longer ranges of offsets before `name`.
async fn find_predecessor(
    bucket: &Bucket,
    key: TopicIdPartition,
    name: &ObjectName,
) -> Result<Option<(ObjectName, u64)>, RemoteError> {
    let key_before = |base| object_key(key, &ObjectName { generation: name.generation, base, ..ObjectName::default() });
    let prefix = partition_prefix(key);
    let (mut end, mut span, mut other_keys) = (name.base, 256_i64, 0);
    while end > 0 && other_keys < MAX_KEYS_AFTER_PREDECESSOR {
        let start = (end - span).max(0);
        let (mut after, last) = (key_before(start), key_before(end));
        while after < last {
            let mut page = bucket.list(&prefix, Some(&after)).await?;
            for listed in page.iter().take_while(|listed| listed.key < last) {
                if let ParsedKey::Object(_, found) = parse_key(&listed.key)
                    && (found.id, found.end) == (name.previous, name.base)
                {
                    return Ok(Some((found, listed.size)));
                }
                other_keys += 1;
            }
            let Some(listed) = page.pop() else { break };
            after = listed.key;
        }
        (end, span) = (start, span.saturating_mul(16));
    }
    Ok(None)
}

/// Reads parts of one object, and keeps the first response, which usually contains the other parts too.
struct ObjectReader<'a> {
    bucket: &'a Bucket,
    partition: TopicIdPartition,
    name: ObjectName,
    key: String,
    buffer_position: u64,
    buffer: Bytes,
}

impl<'a> ObjectReader<'a> {
    fn new(bucket: &'a Bucket, partition: TopicIdPartition, name: ObjectName) -> Self {
        Self { bucket, partition, name, key: object_key(partition, &name), buffer_position: 0, buffer: Bytes::new() }
    }

    async fn read_header(&mut self, entry: &ObjectEntry) -> Result<FooterHeader, RemoteError> {
        self.fill(entry.record_bytes..entry.size.min(entry.record_bytes.saturating_add(FOOTER_READ_BYTES))).await?;
        self.name_error(FooterHeader::from_start(self.partition, entry, &self.buffer))
    }

    /// Reads no byte outside `range`, which has to end with the object.
    async fn read_trailer(&mut self, range: Range<u64>) -> Result<FooterHeader, RemoteError> {
        let size = range.end;
        self.fill(size.saturating_sub(FOOTER_READ_BYTES).max(range.start)..size).await?;
        self.name_error(FooterHeader::from_end(self.partition, &self.name, size, &self.buffer))
    }

    async fn read_index(&self, header: Arc<FooterHeader>) -> Result<Arc<ObjectIndex>, RemoteError> {
        self.decode(header.index_range(), move |bytes| header.decode_index(&bytes).map(Arc::new)).await
    }

    async fn read_blocks(&self, index: Arc<ObjectIndex>, numbers: Range<usize>) -> Result<Blocks, RemoteError> {
        self.decode(index.positions(&numbers), move |bytes| Blocks::verify(index, numbers, bytes)).await
    }

    async fn fill(&mut self, range: Range<u64>) -> Result<(), RemoteError> {
        (self.buffer_position, self.buffer) = (range.start, self.bucket.get(&self.key, range).await?);
        Ok(())
    }

    fn buffered(&self, range: &Range<u64>) -> Option<Bytes> {
        let start = range.start.checked_sub(self.buffer_position)? as usize;
        let end = (range.end - self.buffer_position) as usize;
        (end <= self.buffer.len()).then(|| self.buffer.slice(start..end))
    }

    async fn decode<T: Send + 'static>(
        &self,
        range: Range<u64>,
        decode: impl FnOnce(Bytes) -> Result<T, FormatError> + Send + 'static,
    ) -> Result<T, RemoteError> {
        let bytes = match self.buffered(&range) {
            Some(bytes) => bytes,
            None => self.bucket.get(&self.key, range).await?,
        };
        let is_small = bytes.len() <= MAX_INLINE_BYTES;
        self.name_error(if is_small { decode(bytes) } else { self.bucket.compute(move || decode(bytes)).await })
    }

    fn name_error<T>(&self, result: Result<T, FormatError>) -> Result<T, RemoteError> {
        result.map_err(|error| self.bucket.damaged(&self.key, error))
    }
}
