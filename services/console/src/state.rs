// SPDX-License-Identifier: Apache-2.0
//! The state that all handlers of one cluster share: the options, and what the platform reported last.
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use odradek_admin::records::TopicMask;
use odradek_client::RecordMemory;
use odradek_model::TopicName;
use odradek_registry_client::{Loader, Registry, TopicDecoder};
use odradek_service::{Caller, Guard, Limit, LimitKey, Permit, Size};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::limits::{MAX_BATCH_BYTES, MAX_RESULT_BYTES, MAX_SCHEMA_MEMORY, SERVICE};
use crate::options::Options;
use crate::platform::{ClusterStatus, ConnectorSummary, Owner, Owners};
use crate::problem::Problem;
use crate::site::Place;

/// How long a result of the platform is used: the usual interval of live parts, so that any number of visitors causes
/// the requests of one.
const PLATFORM_CACHE: Duration = Duration::from_secs(5);
/// Timeout of a call to the platform. A page waits for it, and kubectl needs about a second with a cold cache.
const PLATFORM_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a running console for one cluster. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Console(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    options: Options,
    place: Place,
    guard: Guard,
    stop: CancellationToken,
    status: Cached<Option<ClusterStatus>>,
    owners: Cached<Arc<Owners>>,
    connectors: Cached<Vec<ConnectorSummary>>,
    results: Limit,
    memory: RecordMemory,
    schemas: Loader,
}

impl Console {
    pub(crate) fn new(options: Options, place: Place, guard: Guard, stop: CancellationToken) -> Self {
        let (status, owners) = (Cached(Mutex::new(None)), Cached(Mutex::new(None)));
        let connectors = Cached(Mutex::new(None));
        let results = Limit::new(SERVICE, "downloads, copies and large responses", Size::Bytes(MAX_RESULT_BYTES));
        let memory = RecordMemory::new(MAX_BATCH_BYTES);
        let schemas = Loader::new(MAX_SCHEMA_MEMORY);
        Self(Arc::new(Shared { options, place, guard, stop, status, owners, connectors, results, memory, schemas }))
    }

    pub(crate) fn options(&self) -> &Options {
        &self.0.options
    }

    pub(crate) fn place(&self) -> &Place {
        &self.0.place
    }

    pub(crate) fn guard(&self) -> &Guard {
        &self.0.guard
    }

    /// Is cancelled when the console stops. Streams end then.
    pub(crate) fn stopping(&self) -> &CancellationToken {
        &self.0.stop
    }

    /// The schema registry, with the account of the visitor.
    pub(crate) fn registry(&self, caller: &Caller) -> Result<Registry, Problem> {
        let missing =
            "this console has no schema registry; `--registry`, or `spec.schemaRegistry` of a Cluster, adds one";
        let registry = self.options().registry.as_ref().ok_or_else(|| Problem::not_found(missing))?.borrow().clone();
        Ok(match caller.account().zip(caller.sasl()) {
            Some((name, sasl)) => registry.for_caller(name, sasl),
            None => registry,
        })
    }

    pub(crate) fn schemas(&self) -> &Loader {
        &self.0.schemas
    }

    /// Decodes the records of a topic for a visitor, and hides their masked fields.
    pub(crate) fn mask(&self, caller: &Caller, topic: &TopicName) -> TopicMask {
        let mask = TopicMask::new(&self.options().masks, topic);
        let decoder = self
            .registry(caller)
            .map(|registry| TopicDecoder::for_mask(registry, self.schemas().clone(), topic, &mask));
        mask.with_decoder(decoder.ok())
    }

    /// The memory for records, which all clients of the console share.
    pub(crate) fn memory(&self) -> &RecordMemory {
        &self.0.memory
    }

    /// The limit of [`MAX_RESULT_BYTES`].
    pub(crate) fn results(&self) -> &Limit {
        &self.0.results
    }

    /// Counts bytes in [`MAX_RESULT_BYTES`] until the permit is dropped. Does not wait.
    pub(crate) fn reserve_result(&self, limit_key: &LimitKey, bytes: usize) -> Result<Permit, Problem> {
        Ok(self.0.results.try_acquire(limit_key, bytes)?)
    }

    /// Refuses a change unless the console allows changes.
    pub(crate) fn require_changes(&self) -> Result<(), Problem> {
        if self.options().allow_changes {
            return Ok(());
        }
        Err(Problem::forbidden(
            "this console only reads; `--allow-changes`, or `spec.console.allowChanges` of a Cluster, allows changes",
        ))
    }

    /// Refuses to show records if the console hides them.
    pub(crate) fn require_records(&self) -> Result<(), Problem> {
        if self.options().no_records {
            return Err(Problem::forbidden("this console shows no records, since it was started with `--no-records`"));
        }
        Ok(())
    }

    /// The status of the `Cluster` resource. `None` without Kubernetes. The error is a message for visitors.
    pub(crate) async fn cluster_status(&self) -> Result<Option<ClusterStatus>, String> {
        let Some(platform) = &self.options().platform else { return Ok(None) };
        self.0.status.get(platform.status()).await
    }

    /// The `Topic`, `User` and `Group` resources. Empty without a platform. The error is a message for visitors.
    pub(crate) async fn owners(&self) -> Result<Arc<Owners>, String> {
        let Some(platform) = &self.options().platform else { return Ok(Arc::default()) };
        self.0.owners.get(Box::pin(async { platform.owners().await.map(Arc::new) })).await
    }

    /// The `Connector` resources. Fails without Kubernetes.
    pub(crate) async fn connectors(&self) -> Result<Vec<ConnectorSummary>, Problem> {
        let call = self.options().platform.as_ref().and_then(|platform| platform.connectors());
        let call = call.ok_or_else(|| {
            Problem::not_found("connectors are resources on Kubernetes; start the console with `--cluster`")
        })?;
        self.0.connectors.get(call).await.map_err(Problem::unavailable)
    }

    /// The `Topic` resource of a topic. Fails if the resources cannot be read: a change must not go ahead then.
    pub(crate) async fn topic_owner(&self, topic: &str) -> Result<Option<Arc<Owner>>, Problem> {
        Ok(self.owners().await.map_err(Problem::unavailable)?.topics.get(topic).cloned())
    }

    /// The `User` resource of a user, whose name is without `User:`. Fails like [`Self::topic_owner`].
    pub(crate) async fn user_owner(&self, user: &str) -> Result<Option<Arc<Owner>>, Problem> {
        Ok(self.owners().await.map_err(Problem::unavailable)?.users.get(user).cloned())
    }

    /// The `Group` resource of a group. Fails like [`Self::topic_owner`].
    pub(crate) async fn group_owner(&self, group: &str) -> Result<Option<Arc<Owner>>, Problem> {
        Ok(self.owners().await.map_err(Problem::unavailable)?.groups.get(group).cloned())
    }
}

/// The latest result of a call, and its time. Concurrent callers wait for one call.
#[derive(Debug)]
struct Cached<T>(Mutex<Option<(Instant, Result<T, String>)>>);

impl<T: Clone> Cached<T> {
    async fn get(&self, call: BoxFuture<'_, Result<T, String>>) -> Result<T, String> {
        let mut latest = self.0.lock().await;
        if let Some((_, result)) = latest.as_ref().filter(|(time, _)| time.elapsed() < PLATFORM_CACHE) {
            return result.clone();
        }
        let late = |_| Err(format!("Kubernetes did not respond within {} s", PLATFORM_TIMEOUT.as_secs()));
        let result = timeout(PLATFORM_TIMEOUT, call).await.unwrap_or_else(late);
        *latest = Some((Instant::now(), result.clone()));
        result
    }
}
