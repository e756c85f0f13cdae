// SPDX-License-Identifier: Apache-2.0
//! The schema ids that topics with schema validation accept (docs/guides/schema-validation.md).
//!
//! `schema_reader` reads the ids from `_schemas`, so validation works even if no registry is running. A broker never
//! parses a schema.
mod index;

use std::time::Duration;

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

pub use self::index::{SchemaIndex, SchemaRecord};

/// The longest wait of a Produce request, which holds up its connection: a sixth of the clients' request timeout.
const LONGEST_WAIT: Duration = Duration::from_secs(5);

/// What Produce requests share with the reader.
#[derive(Debug, Default)]
pub(crate) struct SchemaIds {
    index: RwLock<SchemaIndex>,
    /// Wakes the reader.
    pub(crate) read_requested: Notify,
    pub(crate) last_read: watch::Sender<Option<CompletedRead>>,
}

/// An attempt to read to the end of `_schemas`.
#[derive(Debug)]
pub(crate) struct CompletedRead {
    pub(crate) started: Instant,
    pub(crate) result: Result<(), String>,
}

impl SchemaIds {
    pub(crate) fn index(&self) -> RwLockReadGuard<'_, SchemaIndex> {
        self.index.read()
    }

    pub(crate) fn index_mut(&self) -> RwLockWriteGuard<'_, SchemaIndex> {
        self.index.write()
    }

    /// Waits until the index has all schemas that were registered before this call. All callers share one read.
    pub(crate) async fn catch_up(&self) -> Result<(), String> {
        let (called, mut reads) = (Instant::now(), self.last_read.subscribe());
        self.read_requested.notify_one();
        let read = reads.wait_for(|read| read.as_ref().is_some_and(|read| read.started >= called));
        let result = timeout(LONGEST_WAIT, read).await.ok().and_then(|read| Some(read.ok()?.as_ref()?.result.clone()));
        result.unwrap_or_else(|| Err("_schemas was not read to its end in time".to_owned()))
    }
}
