// SPDX-License-Identifier: Apache-2.0
//! Gives access to the cached resources of all watched namespaces.
//!
//! An operator that watches a list of namespaces keeps a separate cache for each of them. However, a Topic or User may
//! refer to a Cluster in another namespace, and may conflict with a resource there. A change in one namespace therefore
//! also triggers reconciliations in others.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use kube::Resource;
use kube::api::ObjectMeta;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{ObjectRef, Store};
use odradek_plan::kafka::ClusterKey;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::triggers::NamespacedName;

/// How long reconciliations wait for the first lists of all namespaces after the start. A namespace that the operator
/// may not read must not block the others.
const FIRST_LISTS_TIMEOUT: Duration = Duration::from_secs(30);

/// The resources of one controller.
struct NamespaceStore<K: Resource<DynamicType = ()> + 'static> {
    /// `None` for all namespaces.
    namespace: Option<String>,
    store: Store<DeserializeGuard<K>>,
    triggered: Arc<Triggered>,
}

/// The resources that a controller has yet to queue, each at most once.
#[derive(Default)]
struct Triggered {
    keys: Mutex<HashSet<NamespacedName>>,
    added: Notify,
}

/// The cached resources of kind `K`; one store for each controller. Clones share the stores.
#[derive(Clone)]
pub struct Cache<K: Resource<DynamicType = ()> + 'static> {
    /// One for each watched namespace, or a single one without.
    stores: Arc<Mutex<Vec<NamespaceStore<K>>>>,
    /// Cached resources with a change that their generation does not show, until their next reconciliation.
    changed: Arc<Mutex<HashSet<NamespacedName>>>,
    wait_until: Instant,
}

impl<K: Resource<DynamicType = ()> + 'static> Default for Cache<K> {
    fn default() -> Self {
        Self { stores: Arc::default(), changed: Arc::default(), wait_until: Instant::now() + FIRST_LISTS_TIMEOUT }
    }
}

impl<K: Resource<DynamicType = ()> + 'static> fmt::Debug for Cache<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").field("stores", &self.stores().len()).finish_non_exhaustive()
    }
}

impl<K: Resource<DynamicType = ()> + Clone + 'static> Cache<K> {
    /// Adds the store of a controller for a namespace, or for all. Returns those of its resources that [`Self::trigger`] selects.
    pub fn add(
        &self,
        store: Store<DeserializeGuard<K>>,
        namespace: Option<String>,
    ) -> BoxStream<'static, NamespacedName> {
        let triggered = Arc::<Triggered>::default();
        self.stores.lock().push(NamespaceStore { namespace, store, triggered: Arc::clone(&triggered) });
        let rounds = stream::unfold(triggered, |triggered| async move {
            triggered.added.notified().await;
            let keys = std::mem::take(&mut *triggered.keys.lock());
            Some((stream::iter(keys), triggered))
        });
        rounds.flatten().boxed()
    }

    /// Has the matching resources reconciled. `matches` must not read this cache.
    pub fn trigger(&self, matches: impl Fn(&K) -> bool) {
        for NamespaceStore { store, triggered, .. } in &*self.stores.lock() {
            for object in store.state_filter(|object| object.0.as_ref().is_ok_and(&matches)) {
                triggered.keys.lock().insert(NamespacedName::of(object.as_ref()));
                triggered.added.notify_one();
            }
        }
    }

    /// Lets the next reconciliation of a resource go before routine checks, although its status is current.
    pub fn mark_changed(&self, key: NamespacedName) {
        self.changed.lock().insert(key);
    }

    /// Removes the mark of [`Self::mark_changed`]; true if there was one.
    pub fn take_changed(&self, key: &NamespacedName) -> bool {
        self.changed.lock().remove(key)
    }

    /// The watched namespaces; `None` stands for all.
    pub fn namespaces(&self) -> Vec<Option<String>> {
        self.stores.lock().iter().map(|one| one.namespace.clone()).collect()
    }

    /// Whether the cache has all resources of a namespace: it is watched, and its first list is complete.
    pub fn covers(&self, namespace: &str) -> bool {
        let stores = self.stores.lock();
        let mut watching = stores.iter().filter(|one| one.namespace.as_deref().is_none_or(|only| only == namespace));
        watching.any(|one| one.store.wait_until_ready().now_or_never().is_some_and(|ready| ready.is_ok()))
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

    /// Whether any namespace has a resource with this name, even one that cannot be deserialized.
    pub fn has_name(&self, name: &str) -> bool {
        self.stores().iter().any(|store| store.find(|object| object.meta().name.as_deref() == Some(name)).is_some())
    }

    /// Copies of the resources that match. `matches` must not read this cache.
    pub fn select(&self, matches: impl Fn(&K) -> bool) -> Vec<Arc<K>> {
        let objects = self.filter(|object| object.0.as_ref().is_ok_and(&matches));
        objects.iter().filter_map(|object| object.0.as_ref().ok().cloned().map(Arc::new)).collect()
    }

    /// The cached objects that match, without copying them. `matches` must not read this cache.
    pub fn filter(&self, matches: impl Fn(&DeserializeGuard<K>) -> bool) -> Vec<Arc<DeserializeGuard<K>>> {
        self.stores().iter().flat_map(|store| store.state_filter(&matches)).collect()
    }
}

impl<K: Resource<DynamicType = ()> + 'static> Cache<K> {
    fn stores(&self) -> Vec<Store<DeserializeGuard<K>>> {
        let stores = self.stores.lock();
        stores.iter().map(|one| one.store.clone()).collect()
    }
}
