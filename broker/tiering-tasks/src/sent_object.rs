// SPDX-License-Identifier: Apache-2.0
//! Identifies the content of an object whose upload has failed, because a key must never get other content.
use std::hash::{DefaultHasher, Hasher};

use odradek_model::ObjectEntry;

/// What it takes to build an object again under the same key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SentObject {
    pub(crate) entry: ObjectEntry,
    /// A hash of the footer, which contains the checksums of all blocks.
    footer_hash: u64,
}

impl SentObject {
    pub(crate) fn new(entry: ObjectEntry, object: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(&object[entry.record_bytes as usize..]);
        Self { entry, footer_hash: hasher.finish() }
    }
}
