// SPDX-License-Identifier: Apache-2.0
//! The cached resources of all watched namespaces. An operator for named namespaces has a cache for each of them, but a
//! Topic or User may refer to a Cluster in another namespace, and conflict with one there.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use kube::Resource;
use kube::api::ObjectMeta;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{ObjectRef, Store};
use odradek_plan::kafka::ClusterKey;
use tokio::time::Instant;

/// How long reconciliations wait for the first lists of all namespaces after the start. A namespace that the operator
/// may not read must not block the others.
const FIRST_LISTS_TIMEOUT: Duration = Duration::from_secs(30);

/// A store, with its namespace if it has only one.
type NamespaceStore<K> = (Option<String>, Store<DeserializeGuard<K>>);

/// The cached resources of kind `K`; one store for each controller. Clones share the stores.
#[derive(Clone)]
pub struct Cache<K: Resource<DynamicType = ()> + 'static> {
    /// One for each watched namespace, or a single one without.
    stores: Arc<Mutex<Vec<NamespaceStore<K>>>>,
    wait_until: Instant,
}

impl<K: Resource<DynamicType = ()> + 'static> Default for Cache<K> {
    fn default() -> Self {
        Self { stores: Arc::default(), wait_until: Instant::now() + FIRST_LISTS_TIMEOUT }
    }
}

impl<K: Resource<DynamicType = ()> + 'static> fmt::Debug for Cache<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").field("stores", &self.stores().len()).finish_non_exhaustive()
    }
}

impl<K: Resource<DynamicType = ()> + Clone + 'static> Cache<K> {
    /// Adds the store of a controller for a namespace, or for all.
    pub fn add(&self, store: Store<DeserializeGuard<K>>, namespace: Option<String>) {
        self.stores.lock().unwrap_or_else(PoisonError::into_inner).push((namespace, store));
    }

    /// Whether the cache has all resources of a namespace: it is watched, and its first list is complete.
    pub fn covers(&self, namespace: &str) -> bool {
        let stores = self.stores.lock().unwrap_or_else(PoisonError::into_inner);
        let mut watching = stores.iter().filter(|(only, _)| only.as_deref().is_none_or(|only| only == namespace));
        watching.any(|(_, store)| store.wait_until_ready().now_or_never().is_some_and(|ready| ready.is_ok()))
    }

    /// Calls `visitor` with each resource, or with the metadata of one that cannot be deserialized.
    pub fn visit(&self, mut visitor: impl FnMut(Result<&K, &ObjectMeta>)) {
        for object in self.stores().into_iter().flat_map(|store| store.state()) {
            visitor(object.0.as_ref().map_err(|invalid| &invalid.metadata));
        }
    }

    /// Waits until the first lists are complete. Before, resources would seem to be missing.
    pub async fn wait_until_ready(&self) {
        let stores = self.stores();
        let ready = join_all(stores.iter().map(Store::wait_until_ready));
        // After the timeout, decisions are made without the missing namespaces.
        let _ = tokio::time::timeout_at(self.wait_until, ready).await;
    }

    /// The resource with the name of a Cluster, also if it cannot be deserialized.
    pub fn get(&self, key: &ClusterKey) -> Option<Arc<DeserializeGuard<K>>> {
        let reference = ObjectRef::new(&key.name).within(&key.namespace);
        self.stores().iter().find_map(|store| store.get(&reference))
    }

    /// The resources that match.
    pub fn select(&self, matches: impl Fn(&K) -> bool) -> Vec<Arc<K>> {
        let objects = self.stores().into_iter().flat_map(|store| store.state());
        let matching = objects.filter_map(|object| match &object.0 {
            Ok(resource) if matches(resource) => Some(Arc::new(resource.clone())),
            _ => None,
        });
        matching.collect()
    }
}

impl<K: Resource<DynamicType = ()> + 'static> Cache<K> {
    fn stores(&self) -> Vec<Store<DeserializeGuard<K>>> {
        let stores = self.stores.lock().unwrap_or_else(PoisonError::into_inner);
        stores.iter().map(|(_, store)| store.clone()).collect()
    }
}
