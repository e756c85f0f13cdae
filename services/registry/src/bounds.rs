// SPDX-License-Identifier: Apache-2.0
//! The limits that apply to requests. Replay does not enforce them, so that a log written by another registry can be
//! read completely.

/// The text of one schema. The same as Kafka's default for a batch, which bounds the schemas of other registries.
pub const MAX_SCHEMA_BYTES: usize = 1 << 20;

/// The batch of one write, and `max.message.bytes` of a new topic. Escaped quotes double the largest schema; the rest is
/// for references, metadata and rules.
pub const MAX_BATCH_BYTES: usize = 4 << 20;

/// A subject with its context, or the name of a reference: a topic's 249 bytes, and a record's full name.
pub(crate) const MAX_NAME_BYTES: usize = 1024;

/// The schemas that one schema refers to, directly or not. Large trees of Protobuf files have a few hundred.
pub(crate) const MAX_REFERENCES: usize = 1000;

/// The length of a chain of references, which is followed by recursion.
pub(crate) const MAX_REFERENCE_DEPTH: usize = 100;

/// Metadata, a rule set or a configuration as JSON: tags for a thousand fields.
pub(crate) const MAX_ATTRIBUTE_BYTES: usize = 64 << 10;

/// The same when it is parsed. Tags and properties take up to 15 times their text, nested objects 150 times.
pub(crate) const MAX_ATTRIBUTE_MEMORY_BYTES: usize = 16 * MAX_ATTRIBUTE_BYTES;

/// The versions of a subject, with the soft-deleted ones. Each write to the subject visits them all.
pub(crate) const MAX_VERSIONS: usize = 10_000;

/// Contexts are never removed, as each remembers its highest id. Installations have one for each cluster or team.
pub(crate) const MAX_CONTEXTS: usize = 1000;

/// The contexts that each writer may create. The others are left to administrators, since none is ever removed.
pub(crate) const MAX_UNRESERVED_CONTEXTS: usize = MAX_CONTEXTS / 10;

/// The estimated memory of the store, above which it does not grow: 40,000 schemas of 2 KB. Each instance has to replay
/// all that was accepted.
pub(crate) const MAX_STORED_BYTES: usize = 128 << 20;

/// The stored text, newest versions first, that one request parses to find a schema in another spelling: 1,000 versions of
/// 2 KB. Older versions are found by their text alone, so a long history does not use up the request's budget.
pub(crate) const MAX_SEARCHED_BYTES: usize = 2 << 20;
