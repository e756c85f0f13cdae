// SPDX-License-Identifier: Apache-2.0
//! Sets up the watches and the work queues: maps each change to the resources that have to be reconciled.
//!
//! Only Odradek's own kinds are cached, as far as needed. Other watches receive metadata only. An object
//! that cannot be deserialized does not stop a watch.

mod cached;
mod dependents;
mod outages;
mod workers;

use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, SelectAll};
use futures::{Stream, StreamExt, TryStreamExt};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::jiff::Timestamp;
use kube::api::Api;
use kube::core::DeserializeGuard;
use kube::core::PartialObjectMeta;
use kube::runtime::controller::{Action, ReconcileRequest, trigger_with};
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::{Config, WatchStreamExt, applier, watcher};
use kube::{Client, Resource, ResourceExt};
use odradek_crds::{Cluster, Connect, Kind, User, names};
use odradek_plan::audit::on_behalf_of;
use odradek_plan::cluster::reference::{ClusterState, ReferencedCluster};
use odradek_plan::kafka::ClusterKey;
use odradek_plan::managed::resource::{cluster_key, is_reconciled};
use odradek_plan::user as users;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tracing::{debug, warn};

use self::cached::{Cached, LargeResources};
use self::workers::Workers;
use crate::api_client::PAGE_SIZE;
use crate::backoff::CONFLICT_RETRY;
use crate::caches::Cache;
use crate::context::Context;
use crate::managed::{self, Reconcile};
use crate::metrics::Metrics;
use crate::reconcile_error::ReconcileError;
use crate::triggers::{self, ChangeTracker, NamespacedName};
use crate::{capture, cluster, connect, connector, mirror, team, unreadable, user};

/// Maximum number of concurrent reconciliations of Clusters. Each makes about 20 calls and mostly waits. One namespace gets
/// at most half of them.
const CLUSTER_CONCURRENCY: u16 = 16;
/// Maximum number of concurrent reconciliations of Topics, of Groups, and of Users. Each makes a few calls and mostly waits.
/// One namespace gets at most half of them.
const CONCURRENCY: u16 = 32;
/// How many of them may check resources that are reconciled already, as all are after a start. The other workers stay free for
/// new and changed resources.
const ROUTINE_CONCURRENCY: usize = 8;
/// Maximum number of concurrent reports about unreadable resources of one kind. Each reads a resource of unknown size.
const REPORT_CONCURRENCY: u16 = 2;

/// A routine check that finds no worker is requeued after a random time, at most this one for each cached resource. So at most 400
/// ask each second, however many wait.
const ROUTINE_RETRY_MS: u64 = 5;
/// Changes within this time are handled by one reconciliation.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// Requeue interval after an error.
const ERROR_RETRY: Duration = Duration::from_secs(5);
/// Timeout of a reconciliation. Each call has its own timeout; this one limits their sum.
const RECONCILE_TIMEOUT: Duration = Duration::from_mins(2);
type Guarded<K> = DeserializeGuard<K>;
type Requests<K> = BoxStream<'static, Result<ReconcileRequest<Guarded<K>>, watcher::Error>>;

/// The cached resources of one watch.
struct WatchStore<K: Cached> {
    resources: Store<Guarded<K>>,
    large: Arc<LargeResources>,
}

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

/// Runs the controllers of all kinds. One whose definition is missing retries its watch, and delays no other. Never returns.
pub async fn run(scope: Scope, context: Arc<Context>) {
    // A task for each kind, so that thousands of Users do not delay a Topic.
    let mut controllers = JoinSet::new();
    for kind in Kind::ALL {
        let (scope, own) = (scope.clone(), Arc::clone(&context));
        match kind {
            Kind::Cluster => controllers.spawn(run_clusters(scope, own)),
            Kind::Topic => controllers.spawn(run_managed(scope, own, dependents::of_topics(Arc::clone(&context)))),
            Kind::Group => controllers.spawn(run_managed(scope, own, dependents::of_groups(Arc::clone(&context)))),
            Kind::User => controllers.spawn(run_users(scope, own)),
            Kind::Team => controllers.spawn(run_teams(scope, own)),
            Kind::Connect => controllers.spawn(run_connects(scope, own)),
            Kind::Connector => controllers.spawn(run_connectors(scope, own)),
            Kind::Capture => controllers.spawn(run_captures(scope, own)),
            Kind::Mirror => controllers.spawn(run_mirrors(scope, own)),
        };
    }
    controllers.join_all().await;
}

async fn run_clusters(scope: Scope, context: Arc<Context>) {
    let on_event = dependents::of_clusters(Arc::clone(&context));
    let (store, mut queue) = watch(cluster::KIND, &scope, &context, &context.clusters, on_event);
    queue.push(secrets(&scope, Arc::clone(&context)));
    queue.push(related::<StatefulSet, _>(&scope, &context, names::CLUSTER_LABEL));
    queue.push(related::<Service, _>(&scope, &context, names::CLUSTER_LABEL));
    queue.push(related::<ConfigMap, _>(&scope, &context, names::CLUSTER_LABEL));
    queue.push(related::<PersistentVolumeClaim, _>(&scope, &context, names::CLUSTER_LABEL));
    queue.push(related::<Pod, _>(&scope, &context, names::CLUSTER_LABEL));
    queue.push(outages::changes(store.resources.clone(), Arc::clone(&context)));
    work(
        cluster::KIND,
        CLUSTER_CONCURRENCY,
        &context,
        store,
        queue,
        |_| false,
        |cluster, context| Box::pin(cluster::reconcile(cluster, context)),
    )
    .await;
}

/// Runs the controller for Topics or for Groups.
async fn run_managed<K: Reconcile + Cached>(
    scope: Scope,
    context: Arc<Context>,
    on_event: impl FnMut(&watcher::Event<Guarded<K>>) + Send + 'static,
) {
    let (kind, cache) = (K::KIND.name(), K::cache(&context));
    let (store, queue) = watch(kind, &scope, &context, cache, on_event);
    let is_routine = |resource: &K| !cache.take_changed(&NamespacedName::of(resource)) && is_reconciled(resource);
    work(kind, CONCURRENCY, &context, store, queue, is_routine, move |resource, context| {
        let scope = scope.clone();
        Box::pin(async move {
            let Some(cluster) = referenced_cluster(&cluster_key(&*resource), &scope, &context).await else {
                return Ok(Action::requeue(ERROR_RETRY));
            };
            K::cache(&context).wait_until_ready().await;
            managed::reconcile(&*resource, &cluster, &context).await
        })
    })
    .await;
}

async fn run_users(scope: Scope, context: Arc<Context>) {
    let (store, mut queue) =
        watch(user::KIND, &scope, &context, &context.users, dependents::of_users(Arc::clone(&context)));
    queue.push(related::<ConfigMap, _>(&scope, &context, names::USER_LABEL));
    let revocations = user::known_users::revoke_after_deletions(Arc::clone(&context));
    let is_routine =
        |user: &User| !context.users.take_changed(&NamespacedName::of(user)) && users::status::is_reconciled(user);
    let reconciliations = work(user::KIND, CONCURRENCY, &context, store, queue, is_routine, move |user, context| {
        let scope = scope.clone();
        Box::pin(async move {
            let Some(cluster) = referenced_cluster(&users::validate::cluster_key(&user), &scope, &context).await else {
                return Ok(Action::requeue(ERROR_RETRY));
            };
            context.users.wait_until_ready().await;
            Box::pin(user::reconcile(&user, &cluster, &context)).await
        })
    });
    tokio::join!(reconciliations, revocations);
}

async fn run_teams(scope: Scope, context: Arc<Context>) {
    let (store, queue) =
        watch(team::KIND, &scope, &context, &context.teams, dependents::of_teams(Arc::clone(&context)));
    let is_routine =
        |of: &_| !context.teams.take_changed(&NamespacedName::of(of)) && odradek_plan::team::is_reconciled(of);
    work(team::KIND, CONCURRENCY, &context, store, queue, is_routine, move |resource, context| {
        let scope = scope.clone();
        Box::pin(async move {
            let Some(cluster) = referenced_cluster(&odradek_plan::team::cluster_key(&resource), &scope, &context).await
            else {
                return Ok(Action::requeue(ERROR_RETRY));
            };
            context.teams.wait_until_ready().await;
            Box::pin(team::reconcile(&resource, &cluster, &context)).await
        })
    })
    .await;
}

async fn run_connects(scope: Scope, context: Arc<Context>) {
    let on_event = dependents::of_connects(Arc::clone(&context));
    let (store, mut queue) = watch(connect::KIND, &scope, &context, &context.connects, on_event);
    queue.push(related::<StatefulSet, _>(&scope, &context, names::CONNECT_LABEL));
    queue.push(related::<Service, _>(&scope, &context, names::CONNECT_LABEL));
    queue.push(related::<Pod, _>(&scope, &context, names::CONNECT_LABEL));
    let is_routine = |_: &Connect| false;
    work(connect::KIND, CLUSTER_CONCURRENCY, &context, store, queue, is_routine, move |resource, context| {
        let scope = scope.clone();
        Box::pin(async move {
            let key = odradek_plan::connect::validate::cluster_key(&resource);
            if referenced_cluster(&key, &scope, &context).await.is_none() {
                return Ok(Action::requeue(ERROR_RETRY));
            }
            context.connects.wait_until_ready().await;
            let cluster = context.clusters.get(&key);
            connect::reconcile(&resource, cluster.as_ref().and_then(|cached| cached.0.as_ref().ok()), &context).await
        })
    })
    .await;
}

async fn run_connectors(scope: Scope, context: Arc<Context>) {
    /// One reconciliation for each resource. With fewer, connectors that do not respond could occupy all of them.
    const UNLIMITED: u16 = u16::MAX;
    let (store, queue) = watch(connector::KIND, &scope, &context, &context.connectors, |_| {});
    let api_calls = Arc::new(Semaphore::new(CONCURRENCY.into()));
    let is_routine = |_: &_| false;
    let reconciliations =
        work(connector::KIND, UNLIMITED, &context, store, queue, is_routine, move |resource, context| {
            let api_calls = Arc::clone(&api_calls);
            Box::pin(async move { connector::reconcile(&resource, &context, &api_calls).await })
        });
    tokio::join!(reconciliations, connector::sweep::run(scope.namespace(), Arc::clone(&context)));
}

async fn run_captures(scope: Scope, context: Arc<Context>) {
    let (store, mut queue) = watch(capture::KIND, &scope, &context, &context.captures, |_| {});
    queue.push(related::<Pod, _>(&scope, &context, names::CAPTURE_LABEL));
    let is_routine = |_: &_| false;
    work(capture::KIND, CLUSTER_CONCURRENCY, &context, store, queue, is_routine, move |resource, context| {
        let scope = scope.clone();
        Box::pin(async move {
            let key = odradek_plan::capture::validate::cluster_key(&resource);
            if referenced_cluster(&key, &scope, &context).await.is_none() {
                return Ok(Action::requeue(ERROR_RETRY));
            }
            let cluster = context.clusters.get(&key);
            capture::reconcile(&resource, cluster.as_ref().and_then(|cached| cached.0.as_ref().ok()), &context).await
        })
    })
    .await;
}

async fn run_mirrors(scope: Scope, context: Arc<Context>) {
    let (store, queue) = watch(mirror::KIND, &scope, &context, &context.mirrors, |_| {});
    let is_routine = |_: &_| false;
    work(mirror::KIND, CLUSTER_CONCURRENCY, &context, store, queue, is_routine, move |resource, context| {
        let scope = scope.clone();
        Box::pin(async move {
            let key = odradek_plan::mirror::validate::cluster_key(&resource);
            let Some(cluster) = referenced_cluster(&key, &scope, &context).await else {
                return Ok(Action::requeue(ERROR_RETRY));
            };
            mirror::reconcile(&resource, &cluster, &context).await
        })
    })
    .await;
}

/// Reconciles the resources whose keys the queue yields, at most `concurrency` at a time. A resource that cannot be
/// deserialized gets a status that says so. Never returns.
async fn work<K: Cached>(
    kind: &'static str,
    concurrency: u16,
    context: &Arc<Context>,
    store: WatchStore<K>,
    queue: SelectAll<Requests<K>>,
    is_routine: impl Fn(&K) -> bool,
    reconcile: impl Fn(Arc<K>, Arc<Context>) -> BoxFuture<'static, Result<Action, ReconcileError>>,
) {
    let (routine, workers) = (Arc::new(Semaphore::new(ROUTINE_CONCURRENCY)), Workers::new(concurrency));
    let reporters = Workers::new(REPORT_CONCURRENCY);
    let reconcile_or_report = |object: Arc<Guarded<K>>, context: Arc<Context>| -> BoxFuture<'static, _> {
        let requeue = |wait| Box::pin(std::future::ready(Ok(Action::requeue(wait))));
        let workers = if object.0.is_ok() { &workers } else { &reporters };
        let worker = match workers.take(
            &object.namespace().unwrap_or_default(),
            store.large.weight(&NamespacedName::of(&*object)),
            store.resources.len(),
            Instant::now(),
        ) {
            Ok(worker) => worker,
            Err(wait) => return requeue(wait),
        };
        match &object.0 {
            Ok(resource) => {
                let permit = is_routine(resource).then(|| Arc::clone(&routine).try_acquire_owned()).transpose();
                let Ok(permit) = permit else {
                    let longest = ROUTINE_RETRY_MS * store.resources.len().max(1) as u64;
                    return requeue(Duration::from_millis(triggers::hash(&Instant::now()) % longest));
                };
                let reconciliation = reconcile(Arc::new(resource.clone()), Arc::clone(&context));
                let reconciliation = on_behalf_of(kind, resource.meta(), reconciliation);
                Box::pin(async move {
                    let _held = (worker, permit);
                    reconcile_with_metrics(kind, &context.metrics, RECONCILE_TIMEOUT, reconciliation).await
                })
            }
            Err(invalid) => {
                let (metadata, error) = (invalid.metadata.clone(), invalid.error.clone());
                Box::pin(async move {
                    let _held = worker;
                    Ok(unreadable::report::<K>(&metadata, &error, &context).await)
                })
            }
        }
    };
    let config = Config::default().debounce(DEBOUNCE);
    applier(reconcile_or_report, error_policy, Arc::clone(context), store.resources.clone(), queue, config)
        .for_each(|result| async move {
            if let Err(error) = result {
                log_error(kind, &error);
            }
        })
        .await;
}

/// State of the Cluster that a Topic, Group or User refers to. `None` before the first list of its own controller is complete, since each
/// Cluster would seem to be missing.
async fn referenced_cluster(key: &ClusterKey, scope: &Scope, context: &Context) -> Option<ClusterState> {
    context.clusters.wait_until_ready().await;
    let is_known = !scope.covers(&key.namespace) || context.clusters.covers(&key.namespace);
    is_known.then(|| state_of(context.clusters.get(key).as_deref()))
}

/// State of a Cluster in the cache. An unreadable Cluster counts as not available.
fn state_of(cluster: Option<&Guarded<Cluster>>) -> ClusterState {
    match cluster.map(|cluster| &cluster.0) {
        None => ClusterState::NotFound,
        Some(Ok(cluster)) => ClusterState::of(cluster),
        Some(Err(_)) => ClusterState::Exists(ReferencedCluster::default()),
    }
}

/// Watches and caches the resources of kind `K`. The queue has those that have changed, and those that others trigger. `on_event`
/// gets each event once the cache has it.
fn watch<K: Cached>(
    kind: &'static str,
    scope: &Scope,
    context: &Arc<Context>,
    cache: &Cache<K>,
    mut on_event: impl FnMut(&watcher::Event<Guarded<K>>) + Send + 'static,
) -> (WatchStore<K>, SelectAll<Requests<K>>) {
    let (store, writer) = reflector::store::<Guarded<K>>();
    let request = |key: NamespacedName| Ok(ReconcileRequest::from(ObjectRef::new(&key.name).within(&key.namespace)));
    let triggered = cache.add(store.clone(), scope.namespace()).map(request);
    let (context, cache) = (Arc::clone(context), cache.clone());
    let mut tracker = ChangeTracker::default();
    let store = WatchStore { resources: store, large: Arc::default() };
    let large = Arc::clone(&store.large);
    let requests = events(scope.api::<Guarded<K>>(&context.client), watcher::Config::default(), &context)
        .map_ok(move |event| large.admit(event))
        // Updates the store before the queue, so that the reconciliation finds the change.
        .reflect(writer)
        .flat_map(move |event| {
            let event = match event {
                Ok(event) => event,
                Err(error) => return stream::iter(vec![Err(error)]),
            };
            on_event(&event);
            let mut requests = Vec::new();
            for change in tracker.changes(&event, |object| (triggers::hash_metadata(object.meta()), object.0.is_ok())) {
                if change.after.is_none() {
                    context.backoff.reset(kind, &change.key.namespace, &change.key.name);
                    cache.take_changed(&change.key);
                    continue;
                }
                if change.before.is_some() {
                    cache.mark_changed(change.key.clone());
                }
                requests.push(request(change.key));
            }
            stream::iter(requests)
        });
    (store, stream::select_all([requests.boxed(), triggered.boxed()]))
}

/// The events of a watch, which is retried for ever. The operator is not ready while the watch cannot list its objects.
fn events<K>(
    api: Api<K>,
    config: watcher::Config,
    context: &Context,
) -> impl Stream<Item = watcher::Result<watcher::Event<K>>> + use<K>
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let (health, path, mut problem) = (context.health.clone(), api.resource_url().to_owned(), None);
    watcher(api, config.page_size(PAGE_SIZE)).default_backoff().inspect(move |event| match event {
        // A kind whose definition is not installed has no resources that could be waiting.
        Err(watcher::Error::InitialListFailed(kube::Error::Api(status))) if status.code == 404 => drop(problem.take()),
        Err(watcher::Error::InitialListFailed(_)) => {
            problem
                .get_or_insert_with(|| health.report(format!("cannot list {path}; the operator's log has the cause")));
        }
        Ok(watcher::Event::InitDone) => drop(problem.take()),
        _ => {}
    })
}

/// Watches the metadata of all Secrets, since those with passwords or CAs of the user have no label. Caches nothing, and yields
/// only the errors of the watch.
fn secrets(scope: &Scope, context: Arc<Context>) -> Requests<Cluster> {
    let config = watcher::Config::default().fields("type!=helm.sh/release.v1");
    let events = events(scope.api::<PartialObjectMeta<Secret>>(&context.client), config, &context);
    let errors = events.map(move |event| event.map(|event| dependents::of_secrets(&event, &context)).err().map(Err));
    errors.filter_map(std::future::ready).boxed()
}

/// Watches the metadata of objects that have this label, whose value is the name of a `K`.
fn related<Child, K>(scope: &Scope, context: &Context, label: &'static str) -> Requests<K>
where
    K: Resource<DynamicType = ()> + 'static,
    Child: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
        + Send
        + 'static,
{
    let labelled = watcher::Config::default().labels(label);
    let changes = events(scope.api::<PartialObjectMeta<Child>>(&context.client), labelled, context).touched_objects();
    trigger_with(changes, move |child: PartialObjectMeta<Child>| {
        // The label only selects the resource to reconcile; ownership is checked by the controller reference.
        let name = child.labels().get(label)?;
        let namespace = child.namespace()?;
        Some(ReconcileRequest::from(ObjectRef::<Guarded<K>>::new(name).within(&namespace)))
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
    let result = match result {
        Err(ReconcileError::Call(error)) if error.is_conflict() => Ok(Action::requeue(CONFLICT_RETRY)),
        result => result,
    };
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
