// SPDX-License-Identifier: Apache-2.0
//! A caller's access to schemas. The caches have separate entries for each account, so the registry's permissions apply.

use std::sync::Arc;
use std::time::Duration;

use odradek_admin::records::{DecodedRecord, Decoder, Lookup, OPTIONAL_LOOKUP_TIMEOUT, OptionalLookups, TopicMask};
use odradek_client::ConsumedRecord;
use odradek_model::TopicName;
use odradek_registry_client::{Loader, Registry, ResolvedSchema, Resolver, Selector, TopicDecoder};
use odradek_registry_formats::MAX_TOTAL_BYTES;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;

use crate::call::Call;
use crate::error::ApiError;
use crate::limits::SCHEMA_BYTES;

/// The schemas of readers, and also the one large schema or value in work: about 1 MiB of JSON, or 0.2 s.
const MAX_LOADER_BYTES: usize = 12 << 20;
/// The schemas of writers: several hundred of a usual size.
const MAX_RESOLVER_BYTES: usize = 8 << 20;
/// Lookups at a time, one for each account. Each holds the texts of a schema and its references.
const MAX_LOOKUPS: usize = 4;
const _: () = assert!(2 * MAX_LOADER_BYTES + MAX_RESOLVER_BYTES + MAX_LOOKUPS * MAX_TOTAL_BYTES <= SCHEMA_BYTES);
/// A writer's wait for a schema: one lookup of 15 s before its own.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);

/// A part of the proxy.
#[derive(Debug)]
struct Schemas {
    loader: Loader,
    resolver: Resolver,
    lookups: Arc<Semaphore>,
}

impl Default for Schemas {
    fn default() -> Self {
        let loader = Loader::new(MAX_LOADER_BYTES);
        let resolver = Resolver::new(loader.clone(), MAX_RESOLVER_BYTES);
        Self { loader, resolver, lookups: Arc::new(Semaphore::new(MAX_LOOKUPS)) }
    }
}

/// Locked during a lookup of an account. Requests that wait for the same schema then find it in the cache.
#[derive(Debug, Default)]
struct AccountLookup;

#[derive(Clone, Debug)]
struct LookupQueue {
    own: Arc<Mutex<AccountLookup>>,
    all: Arc<Semaphore>,
}

impl LookupQueue {
    /// A lookup that has begun runs to its deadline: it counts until then, and a short poll finds its result later.
    async fn run<T: Send + 'static>(self, lookup: Lookup<T>) -> Option<T> {
        let permits = (self.own.lock_owned().await, self.all.acquire_owned().await);
        let task = tokio::spawn(async move {
            let _permits = permits;
            lookup.await
        });
        task.await.ok()
    }
}

/// A part of an account: the lookups of writers whose schema is already known.
type Confirmations = OptionalLookups<Option<Result<Arc<ResolvedSchema>, odradek_registry_client::Error>>>;

/// Converts keys and values with the credentials of one request.
#[derive(Clone, Debug)]
pub(crate) struct Converter {
    schemas: Arc<Schemas>,
    queue: LookupQueue,
    registry: Result<Registry, ApiError>,
    confirmations: Arc<Confirmations>,
}

impl Converter {
    /// Sends no request.
    pub(crate) fn new(call: &Call) -> Self {
        let schemas = call.proxy.part::<Schemas>();
        let queue = LookupQueue { own: call.account.part(), all: Arc::clone(&schemas.lookups) };
        Self { schemas, queue, registry: call.registry(), confirmations: call.account.part() }
    }

    pub(super) fn decoder(&self, topic: &TopicName) -> Result<QueuedDecoder, ApiError> {
        let topic = TopicDecoder::new(self.registry.clone()?, self.schemas.loader.clone(), topic);
        Ok(QueuedDecoder { topic, queue: self.queue.clone() })
    }

    /// Decodes records for our own API, as the console does. Hides nothing.
    pub(crate) fn mask(&self, topic: &TopicName) -> TopicMask {
        TopicMask::default().with_decoder(self.decoder(topic).ok().map(|decoder| Arc::new(decoder) as Arc<dyn Decoder>))
    }

    /// Finds or registers the schema of a writer. A known schema stays in use while the registry does not respond.
    pub(crate) async fn resolve(&self, selector: &Arc<Selector>) -> Result<Arc<ResolvedSchema>, ApiError> {
        let registry = self.registry.as_ref().map_err(Clone::clone)?;
        let mut result = self.schemas.resolver.cached(registry, selector);
        if result.is_none() {
            let known = self.schemas.resolver.known(registry, selector);
            let (schemas, registry, selector) = (Arc::clone(&self.schemas), registry.clone(), Arc::clone(selector));
            let lookup = Box::pin(async move { schemas.resolver.resolve(&registry, &selector).await });
            let queued = Box::pin(self.queue.clone().run(lookup));
            result = match known {
                Some(known) => {
                    self.confirmations.run(OPTIONAL_LOOKUP_TIMEOUT, queued).await.flatten().or(Some(Ok(known)))
                }
                None => timeout(RESOLVE_TIMEOUT, queued).await.ok().flatten(),
            };
        }
        let result = result.ok_or_else(|| ApiError::unavailable("too many requests wait for the schema registry"))?;
        Ok(result?)
    }
}

/// A decoder whose lookups wait in a [`LookupQueue`].
#[derive(Clone, Debug)]
pub(super) struct QueuedDecoder {
    pub(super) topic: TopicDecoder,
    queue: LookupQueue,
}

impl Decoder for QueuedDecoder {
    fn load_schemas(&self, record: &ConsumedRecord<'_>) -> Option<Lookup> {
        self.topic.load_schemas_through(record, |lookup| {
            let queue = self.queue.clone();
            Box::pin(async move { queue.run(lookup).await.unwrap_or_default() })
        })
    }

    fn decode(&self, record: &ConsumedRecord<'_>) -> DecodedRecord<'_> {
        self.topic.decode(record)
    }

    fn may_decode_keys(&self) -> Lookup<bool> {
        self.topic.may_decode_keys()
    }
}
