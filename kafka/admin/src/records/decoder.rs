// SPDX-License-Identifier: Apache-2.0
//! The trait through which this crate uses a schema registry. A decoder turns keys and values into text before masks
//! and filters read them.

use std::fmt::Debug;
use std::pin::Pin;
use std::time::Duration;

use odradek_client::ConsumedRecord;
use parking_lot::{Mutex, MutexGuard};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Requests to a registry, with a deadline.
pub type Lookup<T = ()> = Pin<Box<dyn Future<Output = T> + Send>>;

/// How long a caller waits for a lookup that it can do without. A healthy registry responds within milliseconds.
pub const OPTIONAL_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs lookups that must not hold their callers up. One late lookup continues in the background and fills its cache.
/// Until it ends, further lookups are dropped, so a registry that hangs delays only the first callers.
#[derive(Debug)]
pub struct OptionalLookups<T = ()> {
    late: Mutex<JoinSet<T>>,
}

impl<T> Default for OptionalLookups<T> {
    fn default() -> Self {
        Self { late: Mutex::default() }
    }
}

impl<T: Send + 'static> OptionalLookups<T> {
    /// Returns `None` if the lookup takes longer than `wait`, or if an earlier one is still late.
    pub async fn run(&self, wait: Duration, lookup: Lookup<T>) -> Option<T> {
        if !self.still_late().is_empty() {
            return None;
        }
        let mut task = JoinSet::new();
        task.spawn(lookup);
        if let Ok(ended) = timeout(wait, task.join_next()).await {
            return ended?.ok();
        }
        let mut late = self.still_late();
        if late.is_empty() {
            *late = task;
        }
        None
    }

    fn still_late(&self) -> MutexGuard<'_, JoinSet<T>> {
        let mut late = self.late.lock();
        late.try_join_next();
        late
    }
}

/// Decodes the records of one topic.
pub trait Decoder: Debug + Send + Sync {
    /// Loads the schemas of a record. `None` if [`Self::decode`] needs no lookup first.
    fn load_schemas(&self, record: &ConsumedRecord<'_>) -> Option<Lookup>;

    /// Decodes with the loaded schemas. May block while another thread holds a large result, so a thread must hold
    /// only one result at a time.
    fn decode(&self, record: &ConsumedRecord<'_>) -> DecodedRecord<'_>;

    /// Whether keys may have a schema. The text of a key then does not determine its partition.
    fn may_decode_keys(&self) -> Lookup<bool>;
}

/// The result of [`Decoder::decode`]. A part that names no schema is `None`.
#[derive(Debug, Default)]
pub struct DecodedRecord<'a> {
    pub key: Option<Result<Decoded, DecodeError>>,
    pub value: Option<Result<Decoded, DecodeError>>,
    /// Held while a large result is in memory.
    pub memory: Option<MutexGuard<'a, ()>>,
}

/// Why a key or a value that names a schema is not decoded.
#[derive(Clone, Debug)]
pub struct DecodeError {
    /// The text for users.
    pub reason: String,
    /// Whether the lookup has failed or was postponed, so that a later attempt may succeed without a repair.
    pub is_retriable: bool,
}

/// A decoded key or value.
#[derive(Debug)]
pub struct Decoded {
    /// JSON, or the content of a single string.
    pub text: String,
    pub schema: WriterSchema,
}

/// The schema with which a key or a value was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct WriterSchema {
    /// The id in the registry. Null if the record has a GUID instead.
    pub id: Option<i32>,
    /// `AVRO`, `JSON`, `PROTOBUF` or `XSD`.
    pub format: &'static str,
}

/// The schema of a decoded key or value, or why it is not decoded. `None` if it names no schema.
pub type Decoding = Option<Result<WriterSchema, DecodeError>>;
