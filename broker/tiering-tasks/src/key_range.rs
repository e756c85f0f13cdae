// SPDX-License-Identifier: Apache-2.0
//! Pages through a part of a listing.
use odradek_tiering::keys::{ParsedKey, parse_key};

use crate::bucket::{Bucket, RemoteError};

/// The keys below a prefix that sort between two others.
pub(crate) struct KeyRange<'a> {
    pub(crate) prefix: &'a str,
    pub(crate) after: String,
    /// `None` includes all further keys of the prefix.
    pub(crate) before: Option<String>,
    /// No further page is requested after this number of keys.
    pub(crate) max_keys: usize,
    /// Whether the request for a page is [repeated](Bucket::with_retries) while the store is unavailable.
    pub(crate) has_retries: bool,
}

impl KeyRange<'_> {
    /// Passes each key to `visit` in ascending order, together with the size of its object. Returns the number of keys.
    pub(crate) async fn visit(
        self,
        bucket: &Bucket,
        mut visit: impl FnMut(ParsedKey, u64),
    ) -> Result<usize, RemoteError> {
        let Self { prefix, mut after, before, max_keys, has_retries } = self;
        let is_in_range = |key: &str| before.as_deref().is_none_or(|before| key < before);
        let mut count = 0;
        while count < max_keys && is_in_range(&after) {
            let list = || bucket.list(prefix, Some(&after));
            let mut page = if has_retries { bucket.with_retries(list).await } else { list().await }?;
            for listed in page.iter().take_while(|listed| is_in_range(&listed.key)) {
                count += 1;
                visit(parse_key(&listed.key), listed.size);
            }
            let Some(last) = page.pop() else { break };
            after = last.key;
        }
        Ok(count)
    }
}
