// SPDX-License-Identifier: Apache-2.0
//! Knows the schema ids that topics with schema validation accept (docs/guides/schema-validation.md). The handler of
//! Produce checks records against them.
//!
//! `reader` reads the ids from `_schemas` into the `index`, so validation works even if no registry is running. For that,
//! this part needs the local replicas and the connections to the other brokers. A broker never parses a schema.
mod index;
mod reader;

use std::sync::Arc;
use std::time::Duration;

use odradek_peers::Peers;
use odradek_platform::failure::FatalFailure;
use odradek_replication_tasks::Replicas;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::index::{SchemaIndex, SchemaRecord};
use crate::metrics::Metrics;
use crate::request_limits::BackgroundReads;
use crate::tiered_reader::TieredReader;

/// The longest wait of a Produce request, which holds up its connection: a sixth of the clients' request timeout.
const LONGEST_WAIT: Duration = Duration::from_secs(5);

/// What Produce requests share with the reader.
#[derive(Debug)]
pub struct SchemaValidation {
    index: RwLock<SchemaIndex>,
    /// Wakes the reader.
    read_requested: Notify,
    last_read: watch::Sender<Option<CompletedRead>>,
    replicas: Arc<Replicas>,
    peers: Arc<Peers>,
    reads: BackgroundReads,
    tiered_reader: TieredReader,
    metrics: Arc<Metrics>,
    failure: Arc<FatalFailure>,
}

/// An attempt to read to the end of `_schemas`.
#[derive(Debug)]
struct CompletedRead {
    started: Instant,
    result: Result<(), String>,
}

impl SchemaValidation {
    /// The index stays empty until [`Self::spawn_task`].
    pub(crate) fn new(
        replicas: &Arc<Replicas>,
        peers: &Arc<Peers>,
        reads: BackgroundReads,
        tiered_reader: TieredReader,
        metrics: &Arc<Metrics>,
        failure: &Arc<FatalFailure>,
    ) -> Self {
        Self {
            index: RwLock::default(),
            read_requested: Notify::new(),
            last_read: watch::Sender::default(),
            replicas: Arc::clone(replicas),
            peers: Arc::clone(peers),
            reads,
            tiered_reader,
            metrics: Arc::clone(metrics),
            failure: Arc::clone(failure),
        }
    }

    /// Starts the reader, which runs until `stopping`.
    pub fn spawn_task(self: &Arc<Self>, runtime: &Handle, tasks: &TaskTracker, stopping: &CancellationToken) {
        let reader = stopping.clone().run_until_cancelled_owned(reader::run(Arc::clone(self)));
        self.failure.spawn(runtime, "reader of _schemas", tasks.track_future(async { _ = reader.await }));
    }

    pub(crate) fn index(&self) -> RwLockReadGuard<'_, SchemaIndex> {
        self.index.read()
    }

    /// Whether another cluster registers the schemas, so that the index may lack one even after [`Self::catch_up`].
    pub(crate) fn is_mirrored(&self) -> bool {
        self.replicas.image().topic(reader::TOPIC).is_some_and(|topic| topic.is_mirrored())
    }

    fn index_mut(&self) -> RwLockWriteGuard<'_, SchemaIndex> {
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
