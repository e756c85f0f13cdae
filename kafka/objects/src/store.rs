// SPDX-License-Identifier: Apache-2.0
//! The operations of an object store, and their limits.
use std::fmt::Debug;
use std::ops::Range;
use std::pin::Pin;

use bytes::Bytes;

use crate::config::StoreUrl;
use crate::error::{StoreError, StoreErrorKind, StoreFailure};
use crate::key::check_key;

/// The most items in one page of a listing. S3 returns no more for one request.
pub const MAX_PAGE_ITEMS: usize = 1000;
/// The most keys in one call of [`ObjectStore::delete`]. S3 accepts no more in one request.
pub const MAX_DELETE_KEYS: usize = 1000;
/// The longest range of one read. Callers keep their own, smaller memory budgets. This limit only stops a range that was
/// computed from damaged bytes, so it is far above the largest record batch.
pub const MAX_READ_BYTES: u64 = 1 << 30;

/// The result of an operation. Nothing happens until the future is polled, which needs a tokio runtime.
pub type StoreFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send + 'a>>;

/// An object in a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectInfo {
    /// The whole key, including the listed prefix. Another program may have written it, so it need not be valid.
    pub key: String,
    /// The size in bytes.
    pub size: u64,
}

/// A part of a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page<T> {
    /// The items, in ascending order. There may be fewer than requested even if more follow.
    pub items: Vec<T>,
    /// Whether the caller has to ask again, starting after the last item. If so, `items` is not empty.
    pub has_more: bool,
}

impl<T> Page<T> {
    /// The first page of these items.
    pub(crate) fn first(max_items: usize, all: impl IntoIterator<Item = T>) -> Self {
        let mut all = all.into_iter();
        Self { items: all.by_ref().take(max_items).collect(), has_more: all.next().is_some() }
    }
}

/// A bucket, or the part of a bucket below a prefix. All keys are relative to that prefix; [`check_key`] has their syntax.
///
/// A write that has succeeded is durable, and all later reads and listings see it. Readers never see a part of a write.
/// **A write or a deletion may still take effect at any later time** if it has failed or its future was dropped. Adapters
/// retry, so even a successful one may take effect a second time. Callers therefore never reuse a key for other content.
///
/// An operation has no fixed deadline, but fails once it [has been silent](crate::with_silence_timeout) for too long.
///
/// The store does not limit the number of concurrent operations or their memory. That is the task of its callers.
pub trait ObjectStore: Debug + Send + Sync + 'static {
    /// Stores the concatenation of `chunks` as one object, and replaces any object with this key.
    fn put<'a>(&'a self, key: &'a str, chunks: Vec<Bytes>) -> StoreFuture<'a, ()>;

    /// Stores `content` unless an object with this key exists. Returns `false` if the key has other content, so of several
    /// callers with different contents, only one gets `true`. An existing object with equal content gives `true`, because a
    /// retry cannot tell it from its own first attempt.
    ///
    /// A late attempt may create the object again after its deletion. Some servers ignore the condition, so call
    /// [`probe_conditional_writes`](crate::probe_conditional_writes) before relying on it.
    fn create<'a>(&'a self, key: &'a str, content: Bytes) -> StoreFuture<'a, bool>;

    /// Reads exactly the bytes of a range, which must not be empty. Fails with [`StoreErrorKind::TooShort`] if the object
    /// ends before the range does.
    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes>;

    /// Reads a whole object. Fails with [`StoreErrorKind::TooLarge`] if it is larger than `max_bytes`.
    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes>;

    /// Lists the objects at any depth below `prefix` whose keys sort after `start_after`. The prefix is empty or ends with
    /// `/`. `max_items` is clamped to between 1 and [`MAX_PAGE_ITEMS`].
    fn list<'a>(
        &'a self,
        prefix: &'a str,
        start_after: Option<&'a str>,
        max_items: usize,
    ) -> StoreFuture<'a, Page<ObjectInfo>>;

    /// As [`Self::list`], but lists the prefixes one level below `prefix`. For the prefix `a/`, the object `a/b/c/d` gives
    /// `a/b/`, and the object `a/e` gives nothing. Stores with real directories may also list a prefix without objects.
    fn list_prefixes<'a>(
        &'a self,
        prefix: &'a str,
        start_after: Option<&'a str>,
        max_items: usize,
    ) -> StoreFuture<'a, Page<String>>;

    /// Deletes up to [`MAX_DELETE_KEYS`] objects, in any order. A missing object is no error. After an error, any subset of
    /// the objects may have been deleted.
    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()>;

    /// Copies the object `from` of the store at `source` to the key `to` of this store, and replaces any object with that key.
    /// The source is this store's own URL, or one that [`StoreConfig::can_copy_from`](crate::StoreConfig::can_copy_from) accepts.
    fn copy<'a>(&'a self, source: &'a StoreUrl, from: &'a str, to: &'a str) -> StoreFuture<'a, ()>;

    /// One sentence for each shortcoming of the server that the adapter has found so far, and works around.
    fn workarounds(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Checks the range of a read for an adapter, and returns its length.
///
/// # Errors
/// Fails if the range is empty, or longer than [`MAX_READ_BYTES`].
pub fn check_range(range: &Range<u64>) -> Result<usize, StoreFailure> {
    match range.end.checked_sub(range.start) {
        Some(length @ 1..=MAX_READ_BYTES) => Ok(length as usize),
        _ => Err(StoreErrorKind::InvalidRequest.because(format!("the range {range:?} is empty or too long"))),
    }
}

/// Computes the result of [`ObjectStore::create`] for an adapter that has found the key taken. `existing` is a read of that
/// object, limited to the length of `content`.
///
/// # Errors
/// Fails if the read has failed.
pub fn has_content(existing: Result<Bytes, StoreFailure>, content: &[u8]) -> Result<bool, StoreFailure> {
    match existing {
        Ok(existing) => Ok(existing == content),
        Err(failure) if failure.kind == StoreErrorKind::TooLarge => Ok(false),
        Err(failure) if failure.kind == StoreErrorKind::NotFound => {
            Err(StoreErrorKind::Unavailable.because("the object was deleted while it was being created"))
        }
        Err(failure) => Err(failure),
    }
}

/// Checks the keys of a deletion for an adapter.
///
/// # Errors
/// Fails if a key is invalid, or if there are more than [`MAX_DELETE_KEYS`].
pub fn check_deletion(keys: &[String]) -> Result<(), StoreFailure> {
    if keys.len() > MAX_DELETE_KEYS {
        return Err(StoreErrorKind::InvalidRequest.because(format!("a deletion takes at most {MAX_DELETE_KEYS} keys")));
    }
    keys.iter().try_for_each(|key| check_key(key))
}
