// SPDX-License-Identifier: Apache-2.0
//! Sets up the watches and the work queues: maps each change to the resources that have to be reconciled.
//!
//! Only Clusters, Topics and Users are cached, without managed fields. Other watches receive metadata only. An object
//! that cannot be deserialized does not stop a watch.

mod outages;
mod users;

use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, SelectAll};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::jiff::Timestamp;
use kube::api::Api;
use kube::core::DeserializeGuard;
use kube::core::PartialObjectMeta;
use kube::runtime::controller::{Action, ReconcileRequest, trigger_with};
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::{Config, WatchStreamExt, applier, watcher};
use kube::{Client, Resource, ResourceExt};
use odradek_crds::{Cluster, Topic, names};
use odradek_plan::cluster::reference::{ClusterState, ReferencedCluster};
use odradek_plan::kafka::ClusterKey;
use odradek_plan::topic::status::is_reconciled;
use odradek_plan::topic::validate::{cluster_key, is_same_topic};
use serde::de::DeserializeOwned;
use tracing::{debug, warn};

use crate::cluster;
use crate::context::Context;
use crate::metrics::Metrics;
use crate::reconcile_error::ReconcileError;
use crate::topic;
use crate::triggers::{self, Change, ChangeTracker, NamespacedName};
use crate::unreadable;

/// Maximum number of concurrent reconciliations of Clusters. Each makes about 20 calls and mostly waits.
const CLUSTER_CONCURRENCY: u16 = 8;
/// Maximum number of concurrent reconciliations of Topics. Each makes a few calls and mostly waits.
const TOPIC_CONCURRENCY: u16 = 16;
/// Changes within this time are handled by one reconciliation.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// Requeue interval after an error.
const ERROR_RETRY: Duration = Duration::from_secs(5);
/// Timeout of a reconciliation. Each call has its own timeout; this one limits their sum.
const RECONCILE_TIMEOUT: Duration = Duration::from_mins(2);
/// Objects in a page of a list. All watches list at the same time when the operator starts, and a page is in memory with the
/// managed fields of its objects, which are trees of dozens of maps. The library's default is 500.
const PAGE_SIZE: u32 = 100;

type Guarded<K> = DeserializeGuard<K>;
type Requests<K> = BoxStream<'static, Result<ReconcileRequest<Guarded<K>>, watcher::Error>>;

/// The namespaces of a controller.
#[derive(Clone, Debug)]
pub enum Scope {
    /// All namespaces.
    All,
    /// One namespace. Several namespaces need several controllers.
    Namespace(String),
}

impl Scope {
    fn api<K>(&self, client: &Client) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
    {
        match self {
            Self::All => Api::all(client.clone()),
            Self::Namespace(namespace) => Api::namespaced(client.clone(), namespace),
        }
    }

    /// The namespace; `None` for all.
    fn namespace(&self) -> Option<String> {
        match self {
            Self::All => None,
            Self::Namespace(namespace) => Some(namespace.clone()),
        }
    }

    fn covers(&self, namespace: &str) -> bool {
        match self {
            Self::All => true,
            Self::Namespace(own) => own == namespace,
        }
    }
}

/// Runs the controllers for Clusters, Topics and Users. Never returns.
pub async fn run(scope: Scope, context: Arc<Context>) {
    tokio::join!(
        run_clusters(scope.clone(), Arc::clone(&context)),
        run_topics(scope.clone(), Arc::clone(&context)),
        users::run(scope, context),
    );
}

async fn run_clusters(scope: Scope, context: Arc<Context>) {
    let client = &context.client;
    let cleanup = Arc::clone(&context);
    let (store, changes) = watch::<Cluster, Cluster>(&scope, client, hash_metadata, move |_, change| match change {
        Change::Modified(key) => vec![key],
        Change::Deleted(NamespacedName { namespace, name }) => {
            cleanup.backoff.reset(cluster::KIND, &namespace, &name);
            let key = ClusterKey { namespace, name };
            cleanup.kafka.forget(&key);
            cleanup.known_users.forget(&key);
            cleanup.stalled_clusters.remove(&key);
            cluster::certificates::forget(&key, &cleanup);
            Vec::new()
        }
    });
    context.clusters.add(store.clone(), scope.namespace());
    let mut queue = SelectAll::new();
    queue.push(changes);
    queue.push(related::<StatefulSet>(&scope, client));
    queue.push(related::<Service>(&scope, client));
    queue.push(related::<ConfigMap>(&scope, client));
    queue.push(related::<PersistentVolumeClaim>(&scope, client));
    queue.push(related::<Pod>(&scope, client));
    queue.push(outages::changes(store.clone(), Arc::clone(&context)));
    work(cluster::KIND, CLUSTER_CONCURRENCY, &context, store, queue, |cluster, context| {
        Box::pin(cluster::reconcile(cluster, context))
    })
    .await;
}

async fn run_topics(scope: Scope, context: Arc<Context>) {
    let client = &context.client;
    let cleanup = Arc::clone(&context);
    let (store, changes) = watch::<Topic, Topic>(&scope, client, hash_metadata, move |topics, change| match change {
        Change::Modified(key) => vec![key],
        // A Topic that conflicted with the deleted one may manage the topic now.
        Change::Deleted(key) => {
            cleanup.backoff.reset(topic::KIND, &key.namespace, &key.name);
            keys_where(topics, topic::has_topic_conflict)
        }
    });
    context.topics.add(store.clone(), scope.namespace());
    let topics = store.clone();
    let affected_topics = move |clusters: &Store<Guarded<Cluster>>, change| {
        let (Change::Modified(NamespacedName { namespace, name })
        | Change::Deleted(NamespacedName { namespace, name })) = change;
        let key = ClusterKey { namespace, name };
        // Reconciled Topics are affected only by the end of their Cluster.
        let exists = matches!(state_of(find(clusters, &key).as_deref()), ClusterState::Exists(_));
        keys_where(&topics, |topic| {
            topic.spec.cluster_ref.name == key.name && cluster_key(topic) == key && !(exists && is_reconciled(topic))
        })
    };
    let (clusters, cluster_changes) = watch::<Cluster, Topic>(&scope, client, hash_for_topics, affected_topics);
    let mut queue = SelectAll::new();
    queue.push(changes);
    queue.push(cluster_changes);
    work(topic::KIND, TOPIC_CONCURRENCY, &context, store, queue, move |topic, context| {
        let (scope, clusters) = (scope.clone(), clusters.clone());
        Box::pin(async move {
            let cluster = referenced_cluster(&cluster_key(&topic), &scope, &clusters, &context).await;
            context.topics.wait_until_ready().await;
            let is_sibling = |other: &Topic| other.uid() != topic.uid() && is_same_topic(&topic, other);
            topic::reconcile(&topic, &context.topics.select(is_sibling), &cluster, &context).await
        })
    })
    .await;
}

/// Reconciles the resources whose keys the queue yields, at most `concurrency` at a time. A resource that cannot be
/// deserialized gets a status that says so. Never returns.
async fn work<K>(
    kind: &'static str,
    concurrency: u16,
    context: &Arc<Context>,
    store: Store<Guarded<K>>,
    queue: SelectAll<Requests<K>>,
    reconcile: impl Fn(Arc<K>, Arc<Context>) -> BoxFuture<'static, Result<Action, ReconcileError>>,
) where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
        + Send
        + Sync
        + 'static,
{
    let reconcile_or_report = |object: Arc<Guarded<K>>, context: Arc<Context>| -> BoxFuture<'static, _> {
        match &object.0 {
            Ok(resource) => {
                let reconciliation = reconcile(Arc::new(resource.clone()), Arc::clone(&context));
                Box::pin(async move {
                    reconcile_with_metrics(kind, &context.metrics, RECONCILE_TIMEOUT, reconciliation).await
                })
            }
            Err(invalid) => {
                let (metadata, error) = (invalid.metadata.clone(), invalid.error.clone());
                Box::pin(async move {
                    unreadable::report::<K>(&metadata, &error, &context).await;
                    Ok(Action::await_change())
                })
            }
        }
    };
    let config = Config::default().concurrency(concurrency).debounce(DEBOUNCE);
    applier(reconcile_or_report, error_policy, Arc::clone(context), store, queue, config)
        .for_each(|result| async move {
            if let Err(error) = result {
                log_error(kind, &error);
            }
        })
        .await;
}

/// The keys of all cached resources that match the predicate.
fn keys_where<K>(store: &Store<Guarded<K>>, matches: impl Fn(&K) -> bool) -> Vec<NamespacedName>
where
    K: Resource<DynamicType = ()> + Clone + 'static,
{
    let objects = store.state();
    let matching = objects.iter().filter_map(|object| object.0.as_ref().ok()).filter(|resource| matches(resource));
    matching.map(NamespacedName::of).collect()
}

/// Hashes the properties of a Cluster on which its Topics depend.
fn hash_for_topics(cluster: &Guarded<Cluster>) -> u64 {
    let Ok(cluster) = &cluster.0 else { return 0 };
    let ClusterState::Exists(state) = ClusterState::of(cluster) else { return triggers::hash(&cluster.metadata.uid) };
    let ready = cluster.status.as_ref().and_then(|status| status.ready_replicas).unwrap_or(0);
    triggers::hash(&(&cluster.metadata.uid, &state, ready >= state.brokers))
}

/// State of the Cluster that a Topic or User refers to. `clusters` are those whose changes trigger its reconciliation.
/// Only an operator for named namespaces has to look for others.
async fn referenced_cluster(
    key: &ClusterKey,
    scope: &Scope,
    clusters: &Store<Guarded<Cluster>>,
    context: &Context,
) -> ClusterState {
    // Before the first list is complete, each Cluster would seem to be missing.
    if scope.covers(&key.namespace) {
        let _ = clusters.wait_until_ready().await;
        return state_of(find(clusters, key).as_deref());
    }
    context.clusters.wait_until_ready().await;
    state_of(context.clusters.get(key).as_deref())
}

fn find(clusters: &Store<Guarded<Cluster>>, key: &ClusterKey) -> Option<Arc<Guarded<Cluster>>> {
    clusters.get(&ObjectRef::new(&key.name).within(&key.namespace))
}

/// State of a Cluster in the cache. An unreadable Cluster counts as not available.
fn state_of(cluster: Option<&Guarded<Cluster>>) -> ClusterState {
    match cluster.map(|cluster| &cluster.0) {
        None => ClusterState::NotFound,
        Some(Ok(cluster)) => ClusterState::of(cluster),
        Some(Err(_)) => ClusterState::Exists(ReferencedCluster::default()),
    }
}

/// Watches and caches the resources of kind `K`. `keys_to_reconcile` maps each change of `relevant_hash` to the
/// resources of kind `R` that have to be reconciled.
fn watch<K, R>(
    scope: &Scope,
    client: &Client,
    relevant_hash: fn(&Guarded<K>) -> u64,
    keys_to_reconcile: impl Fn(&Store<Guarded<K>>, Change) -> Vec<NamespacedName> + Send + 'static,
) -> (Store<Guarded<K>>, Requests<R>)
where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
        + Send
        + Sync
        + 'static,
    R: Resource<DynamicType = ()> + Send + 'static,
{
    let (store, writer) = reflector::store::<Guarded<K>>();
    let cache = store.clone();
    let mut tracker = ChangeTracker::default();
    let requests = watcher(scope.api::<Guarded<K>>(client), watcher::Config::default().page_size(PAGE_SIZE))
        .default_backoff()
        .modify(|object| {
            // Managed fields take twice the memory of the resource and are not needed.
            object.meta_mut().managed_fields = None;
        })
        // Updates the store before the queue, so that the reconciliation finds the change.
        .reflect(writer)
        .flat_map(move |event| {
            let requests: Vec<_> = match event {
                Ok(event) => tracker
                    .changes(&event, relevant_hash)
                    .into_iter()
                    .flat_map(|change| keys_to_reconcile(&cache, change))
                    .map(|key| {
                        Ok(ReconcileRequest::from(ObjectRef::<Guarded<R>>::new(&key.name).within(&key.namespace)))
                    })
                    .collect(),
                Err(error) => vec![Err(error)],
            };
            stream::iter(requests)
        });
    (store, requests.boxed())
}

/// Hashes the changes that the reconciliation of the resource itself depends on.
fn hash_metadata<K: Resource>(object: &Guarded<K>) -> u64 {
    triggers::hash_metadata(object.meta())
}

/// Watches the metadata of objects that have a Cluster's label.
fn related<Child>(
    scope: &Scope,
    client: &Client,
) -> BoxStream<'static, Result<ReconcileRequest<Guarded<Cluster>>, watcher::Error>>
where
    Child: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
        + Send
        + 'static,
{
    let labelled = watcher::Config::default().page_size(PAGE_SIZE).labels(names::CLUSTER_LABEL);
    let changes = watcher(scope.api::<PartialObjectMeta<Child>>(client), labelled).default_backoff().touched_objects();
    trigger_with(changes, |child: PartialObjectMeta<Child>| {
        // The label only selects the Cluster to reconcile; ownership is checked by the controller reference.
        let cluster = child.labels().get(names::CLUSTER_LABEL)?;
        let namespace = child.namespace()?;
        Some(ReconcileRequest::from(ObjectRef::<Guarded<Cluster>>::new(cluster).within(&namespace)))
    })
    .boxed()
}

/// Runs a reconciliation with a timeout, and records its metrics.
async fn reconcile_with_metrics(
    kind: &'static str,
    metrics: &Metrics,
    limit: Duration,
    reconciliation: impl Future<Output = Result<Action, ReconcileError>>,
) -> Result<Action, ReconcileError> {
    let begun = Instant::now();
    let result = tokio::time::timeout(limit, reconciliation).await.unwrap_or(Err(ReconcileError::TimedOut { limit }));
    let now = Timestamp::now().as_millisecond() as f64 / 1000.0;
    metrics.record_reconciliation(kind, result.is_ok(), begun.elapsed(), now);
    result
}

/// Retries at a fixed interval. Changes trigger a reconciliation earlier.
#[allow(clippy::needless_pass_by_value)]
fn error_policy<K: Resource>(_: Arc<K>, _: &ReconcileError, _: Arc<Context>) -> Action {
    Action::requeue(ERROR_RETRY)
}

fn log_error<E: std::error::Error>(kind: &str, error: &E) {
    use std::fmt::Write;
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let _ = write!(text, ": {inner}");
        cause = inner.source();
    }
    // The resource has been deleted, which is not an error.
    if text.contains("not found in local store") {
        debug!(kind, "{text}");
    } else {
        warn!(kind, "{text}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reconciliation_that_times_out_is_a_failure() {
        let metrics = Metrics::default();
        let result = reconcile_with_metrics("Topic", &metrics, Duration::ZERO, std::future::pending()).await;
        assert!(matches!(result, Err(ReconcileError::TimedOut { .. })));
        let text = metrics.render();
        assert!(text.contains("odradek_operator_reconcile_errors_total{kind=\"Topic\"} 1"), "{text}");
        assert!(!text.contains("last_success_timestamp_seconds{kind"), "{text}");
    }
}
