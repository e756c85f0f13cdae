// SPDX-License-Identifier: Apache-2.0
//! Polls the brokers of each Cluster for their state, and triggers a reconciliation when it changes.
//!
//! Watches are not enough for this. The brokers notice a lost broker within seconds, whereas Kubernetes notices a lost
//! node only after 40 s, and never notices a partition without a leader. No watch reports that a volume has to grow,
//! either.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use kube::runtime::controller::ReconcileRequest;
use kube::runtime::reflector::{ObjectRef, Store};
use odradek_crds::Cluster;
use odradek_plan::cluster::volume_growth::is_due;
use odradek_plan::kafka::{ClusterKey, ClusterView, KafkaError};

use super::{Guarded, Requests};
use crate::context::Context;
use crate::triggers::{self, NamespacedName};

/// Interval between the questions. The controller fences a silent broker after at most 7 s, so that the status names it
/// within 15 s.
const INTERVAL: Duration = Duration::from_secs(4);
/// Maximum number of Clusters that are asked at the same time. A question takes a few milliseconds, or 5 s if no broker
/// responds.
const CONCURRENT_QUESTIONS: usize = 64;

/// The Clusters whose brokers report another state than before.
pub(super) fn changes(clusters: Store<Guarded<Cluster>>, context: Arc<Context>) -> Requests<Cluster> {
    let states = HashMap::<ClusterKey, u64>::new();
    let rounds = stream::unfold((clusters, context, states), |(clusters, context, mut states)| async move {
        tokio::time::sleep(INTERVAL).await;
        let known = available(&clusters);
        let questions = known.into_iter().map(|(key, brokers)| {
            let context = Arc::clone(&context);
            async move {
                let (view, due) =
                    futures::join!(context.kafka.view(&key, &brokers), due_volumes(&key, &brokers, &context));
                (key, triggers::hash(&(state(&view), due)))
            }
            .boxed()
        });
        let found: HashMap<ClusterKey, u64> =
            stream::iter(questions).buffer_unordered(CONCURRENT_QUESTIONS).collect().await;
        // The first state of a Cluster is in its status already.
        let is_changed = |(key, state): &(&ClusterKey, &u64)| states.get(key).is_some_and(|before| before != *state);
        let changed: Vec<_> = found.iter().filter(is_changed).map(|(key, _)| Ok(request(key))).collect();
        states = found;
        Some((stream::iter(changed), (clusters, context, states)))
    });
    let rounds: BoxStream<'static, _> = rounds.flatten().boxed();
    rounds
}

/// The Clusters with ready brokers, and these brokers.
fn available(clusters: &Store<Guarded<Cluster>>) -> Vec<(ClusterKey, Vec<i32>)> {
    let all = clusters.state();
    let readable = all.iter().filter_map(|cluster| cluster.0.as_ref().ok());
    let with_brokers = readable.filter_map(|cluster| {
        let status = cluster.status.as_ref()?;
        let ready: Vec<i32> = status.brokers.iter().filter(|broker| broker.ready).map(|broker| broker.id).collect();
        let NamespacedName { namespace, name } = NamespacedName::of(cluster);
        (!ready.is_empty()).then_some((ClusterKey { namespace, name }, ready))
    });
    with_brokers.collect()
}

/// The brokers whose volumes have to grow, with the sizes of their file systems. Asks only if the Cluster has `autoGrow`.
async fn due_volumes(key: &ClusterKey, brokers: &[i32], context: &Context) -> Vec<(i32, u64)> {
    let grows = |cluster: &Cluster| cluster.spec.storage.auto_grow.is_some();
    if !context.clusters.get(key).is_some_and(|cached| cached.0.as_ref().is_ok_and(grows)) {
        return Vec::new();
    }
    let spaces = context.kafka.space(key, brokers).await.unwrap_or_default();
    spaces.into_iter().filter(|(_, space)| is_due(*space)).map(|(id, space)| (id, space.total)).collect()
}

/// A hash of what the status says about the availability of the brokers and of the bucket.
fn state(view: &Result<ClusterView, KafkaError>) -> u64 {
    let state = view.as_ref().ok().map(|view| {
        let fenced: BTreeSet<i32> =
            view.brokers.iter().filter(|broker| broker.fenced).map(|broker| broker.id).collect();
        let counts = view.partitions;
        let controller = view.controller.map(|controller| controller.id);
        // The text of the error is left out, since it may contain the id of a request.
        let bucket = view
            .tiered_storage
            .as_ref()
            .map(|bucket| (bucket.store_error.is_some(), bucket.conflict_id, bucket.problems.is_empty()));
        (fenced, counts.leaderless > 0, counts.under_min_in_sync > 0, controller, bucket)
    });
    triggers::hash(&state)
}

fn request(key: &ClusterKey) -> ReconcileRequest<Guarded<Cluster>> {
    ReconcileRequest::from(ObjectRef::<Guarded<Cluster>>::new(&key.name).within(&key.namespace))
}

#[cfg(test)]
mod tests {
    use odradek_plan::kafka::BrokerView;

    use super::*;

    #[test]
    fn a_fenced_broker_changes_the_state_and_a_copied_replica_does_not() {
        let view = |fenced, replicas| {
            let brokers = vec![BrokerView { fenced, replicas, ..BrokerView::default() }];
            state(&Ok(ClusterView { brokers, ..ClusterView::default() }))
        };
        assert_eq!(view(false, 1), view(false, 2));
        assert_ne!(view(false, 1), view(true, 1));
        let unreachable = KafkaError::Unreachable { address: "a".into(), reason: "refused".into() };
        assert_ne!(view(false, 1), state(&Err(unreachable)));
    }
}
