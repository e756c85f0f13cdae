// SPDX-License-Identifier: Apache-2.0
//! Fake brokers, which keep their state in memory.

mod groups;
pub(crate) mod loads;
mod mirrors;
pub(crate) mod users;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use odradek_plan::kafka::{
    BrokerFindings, BrokerView, ClusterKey, ClusterView, Kafka, KafkaError, KafkaFuture, LoadReport, LogDirFindings,
    NewTopic, StopCheck, TieredStorageReport, TopicView,
};
use odradek_plan::placement::{BrokerReport, Layout, LayoutBroker, LayoutPartition, Move, Reports, Space};

/// Called before and after each request that changes something.
pub(crate) type WriteHook = Arc<dyn Fn(&'static str, bool) -> BoxFuture<'static, ()> + Send + Sync>;

/// Fake brokers. They are reachable after [`FakeKafka::serve`]. Unconditional reassignments complete at once.
#[derive(Default)]
pub(crate) struct FakeKafka {
    state: Arc<Mutex<FakeState>>,
    hook: Option<WriteHook>,
}

#[derive(Default)]
struct FakeState {
    serving: HashMap<ClusterKey, ClusterView>,
    topics: HashMap<(ClusterKey, String), TopicView>,
    layouts: HashMap<ClusterKey, Layout>,
    loads: HashMap<ClusterKey, loads::FakeLoads>,
    findings: HashMap<ClusterKey, BrokerFindings>,
    users: HashMap<(ClusterKey, String), users::FakeUser>,
    drops_passwords: bool,
    /// The prefix of the users that cannot be described.
    oversized_users: Option<&'static str>,
    groups: HashMap<(ClusterKey, String), groups::FakeGroup>,
    mirrors: HashMap<(ClusterKey, String), mirrors::FakeMirror>,
    creations: u32,
    deletions: u32,
}

impl FakeKafka {
    pub(crate) fn serve(&self, namespace: &str, name: &str) {
        self.serve_brokers(namespace, name, &[(0, true)]);
    }

    /// The same brokers, for an operator whose writes are observed.
    pub(crate) fn with_hook(&self, hook: WriteHook) -> Self {
        Self { state: Arc::clone(&self.state), hook: Some(hook) }
    }

    /// Adds partitions of a topic with these replicas, 1 MB each.
    pub(crate) fn put_partitions(&self, namespace: &str, name: &str, topic: &str, replicas: &[&[i32]]) {
        let partition = |(index, replicas): (usize, &&[i32])| LayoutPartition {
            topic: topic.into(),
            index: index as i32,
            replicas: replicas.to_vec(),
            has_leader: true,
            bytes: 1_000_000,
            ..LayoutPartition::default()
        };
        let mut state = self.state.lock().unwrap();
        let layout = state.layouts.entry(key(namespace, name)).or_default();
        layout.partitions.extend(replicas.iter().enumerate().map(partition));
    }

    pub(crate) fn layout_of(&self, namespace: &str, name: &str) -> Layout {
        self.state.lock().unwrap().layouts.get(&key(namespace, name)).cloned().unwrap_or_default()
    }

    pub(crate) fn with_layout(&self, namespace: &str, name: &str, f: impl FnOnce(&mut Layout)) {
        f(self.state.lock().unwrap().layouts.get_mut(&key(namespace, name)).unwrap());
    }

    /// As [`Self::serve`], with these brokers, and whether each is in sync. Others stay registered.
    pub(crate) fn serve_brokers(&self, namespace: &str, name: &str, brokers: &[(i32, bool)]) {
        let mut state = self.state.lock().unwrap();
        let layout = state.layouts.entry(key(namespace, name)).or_default();
        for broker in &mut layout.brokers {
            broker.is_alive = brokers.iter().any(|(id, _)| *id == broker.id);
        }
        for (id, _) in brokers {
            if layout.brokers.iter().all(|broker| broker.id != *id) {
                layout.brokers.push(LayoutBroker { id: *id, is_alive: true, ..LayoutBroker::default() });
            }
        }
        layout.brokers.sort_by_key(|broker| broker.id);
        let brokers = brokers.iter().map(|(id, in_sync)| BrokerView {
            id: *id,
            in_sync: *in_sync,
            version: env!("CARGO_PKG_VERSION").into(),
            ..BrokerView::default()
        });
        let view = ClusterView { cluster_id: "played".into(), brokers: brokers.collect(), ..ClusterView::default() };
        state.serving.insert(key(namespace, name), view);
    }

    /// Reads or changes what the brokers say about their cluster.
    pub(crate) fn with_view<T>(&self, namespace: &str, name: &str, f: impl FnOnce(&mut ClusterView) -> T) -> T {
        f(self.state.lock().unwrap().serving.get_mut(&key(namespace, name)).unwrap())
    }

    /// Sets what each broker reports about its volume.
    pub(crate) fn report_findings(&self, namespace: &str, name: &str, findings: LogDirFindings) {
        self.state.lock().unwrap().findings.entry(key(namespace, name)).or_default().volume = findings;
    }

    /// Sets what each broker reports about the bucket.
    pub(crate) fn report_bucket(&self, namespace: &str, name: &str, report: TieredStorageReport) {
        self.state.lock().unwrap().findings.entry(key(namespace, name)).or_default().bucket = report;
    }

    /// Makes the brokers unreachable.
    pub(crate) fn disconnect(&self, namespace: &str, name: &str) {
        self.state.lock().unwrap().serving.remove(&key(namespace, name));
    }

    /// Sets the partitions without a leader.
    pub(crate) fn lose_leaders(&self, namespace: &str, name: &str, partitions: &[&str]) {
        let mut state = self.state.lock().unwrap();
        let view = state.serving.get_mut(&key(namespace, name)).unwrap();
        view.leaderless_partitions = partitions.iter().map(ToString::to_string).collect();
        view.partitions.leaderless = partitions.len() as u32;
    }

    pub(crate) fn put_topic(&self, namespace: &str, cluster: &str, name: &str, view: TopicView) {
        self.state.lock().unwrap().topics.insert((key(namespace, cluster), name.into()), view);
    }

    pub(crate) fn topic_of(&self, namespace: &str, cluster: &str, name: &str) -> Option<TopicView> {
        self.state.lock().unwrap().topics.get(&(key(namespace, cluster), name.into())).cloned()
    }

    pub(crate) fn creations(&self) -> u32 {
        self.state.lock().unwrap().creations
    }

    fn reached<T>(&self, cluster: &ClusterKey, f: impl FnOnce(&mut FakeState) -> T) -> Result<T, KafkaError> {
        let mut state = self.state.lock().unwrap();
        if !state.serving.contains_key(cluster) {
            return Err(KafkaError::Unreachable { address: "played:9090".into(), reason: "connection refused".into() });
        }
        Ok(f(&mut state))
    }

    /// Records a request, if the brokers of this Cluster measure their load.
    fn record(&self, cluster: &ClusterKey, f: impl FnOnce(&mut loads::FakeLoads)) {
        if let Some(loads) = self.state.lock().unwrap().loads.get_mut(cluster) {
            f(loads);
        }
    }

    /// A request that changes the layout.
    fn change<'a, T: Send + 'a>(
        &'a self,
        what: &'static str,
        cluster: &'a ClusterKey,
        f: impl FnOnce(&mut Layout) -> T + Send + 'a,
    ) -> KafkaFuture<'a, T> {
        Box::pin(async move {
            if let Some(hook) = &self.hook {
                hook(what, false).await;
            }
            let result = self.reached(cluster, |state| f(state.layouts.entry(cluster.clone()).or_default()));
            if let Some(hook) = &self.hook {
                hook(what, true).await;
            }
            result
        })
    }
}

pub(crate) fn key(namespace: &str, name: &str) -> ClusterKey {
    ClusterKey { namespace: namespace.into(), name: name.into() }
}

fn alter(settings: &mut BTreeMap<String, String>, changes: &BTreeMap<String, Option<String>>) {
    for (name, value) in changes {
        match value {
            Some(value) => settings.insert(name.clone(), value.clone()),
            None => settings.remove(name),
        };
    }
}

impl Kafka for FakeKafka {
    fn view<'a>(&'a self, cluster: &'a ClusterKey, _: &'a [i32]) -> KafkaFuture<'a, ClusterView> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                let mut view = state.serving[cluster].clone();
                let layout = &state.layouts[cluster];
                for broker in &mut view.brokers {
                    broker.replicas = layout.replicas_on(broker.id) as u32;
                    broker.cordoned = layout.brokers.iter().any(|found| found.id == broker.id && found.is_cordoned);
                }
                view
            })
        })
    }

    fn may_stop<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        _: &'a [i32],
        broker: i32,
    ) -> KafkaFuture<'a, Option<StopCheck>> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                let brokers = &state.serving[cluster].brokers;
                let others_in_sync = brokers.iter().all(|other| other.id == broker || other.in_sync);
                let layout = &state.layouts[cluster];
                let registered = layout.brokers.iter().find(|found| found.id == broker)?;
                Some(StopCheck {
                    may_stop: others_in_sync,
                    cordoned: registered.is_cordoned,
                    replicas: layout.replicas_on(broker) as u32,
                    ..StopCheck::default()
                })
            })
        })
    }

    fn bootstrap<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, Vec<i32>> {
        Box::pin(async move {
            self.reached(cluster, |state| state.serving[cluster].brokers.iter().map(|broker| broker.id).collect())
        })
    }

    fn elect_preferred_leaders<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, ()> {
        Box::pin(async move { self.reached(cluster, |_| ()) })
    }

    fn elect_leaders<'a>(&'a self, cluster: &'a ClusterKey, _: &'a [(Arc<str>, i32)]) -> KafkaFuture<'a, ()> {
        self.change("elect leaders", cluster, |_| ())
    }

    fn alter_operator_settings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        _: i32,
        changes: &'a BTreeMap<String, Option<String>>,
    ) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                alter(&mut state.serving.get_mut(cluster).unwrap().operator_settings, changes);
            })
        })
    }

    fn topic<'a>(&'a self, cluster: &'a ClusterKey, name: &'a str) -> KafkaFuture<'a, Option<TopicView>> {
        Box::pin(async move {
            self.reached(cluster, |state| state.topics.get(&(cluster.clone(), name.to_owned())).cloned())
        })
    }

    fn partition_counts<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, BTreeMap<String, i32>> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                let topics = state.topics.iter().filter(|((of, _), _)| of == cluster);
                topics.map(|((_, name), topic)| (name.clone(), topic.partitions)).collect()
            })
        })
    }

    fn create_topic<'a>(&'a self, cluster: &'a ClusterKey, topic: &'a NewTopic) -> KafkaFuture<'a, TopicView> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                state.creations += 1;
                let view = TopicView {
                    uneven_partitions: 0,
                    is_mirrored: false,
                    id: format!("id{}", state.creations),
                    partitions: topic.partitions.unwrap_or(1),
                    replicas: topic.replicas.unwrap_or(1),
                    config: topic.config.clone(),
                };
                state.topics.insert((cluster.clone(), topic.name.clone()), view.clone());
                view
            })
        })
    }

    fn add_partitions<'a>(&'a self, cluster: &'a ClusterKey, topic: &'a str, partitions: i32) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                state.topics.get_mut(&(cluster.clone(), topic.to_owned())).unwrap().partitions = partitions;
            })
        })
    }

    fn alter_settings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        topic: &'a str,
        changes: &'a BTreeMap<String, Option<String>>,
    ) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                alter(&mut state.topics.get_mut(&(cluster.clone(), topic.to_owned())).unwrap().config, changes);
            })
        })
    }

    fn delete_topic<'a>(&'a self, cluster: &'a ClusterKey, id: &'a str) -> KafkaFuture<'a, bool> {
        Box::pin(async move {
            self.reached(cluster, |state| {
                state.deletions += 1;
                let before = state.topics.len();
                state.topics.retain(|(of, _), topic| of != cluster || topic.id != id);
                state.topics.len() < before
            })
        })
    }

    fn layout<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, Layout> {
        self.record(cluster, |loads| loads.expensive_reads += 1);
        Box::pin(async move { self.reached(cluster, |state| state.layouts[cluster].clone()) })
    }

    fn space<'a>(&'a self, cluster: &'a ClusterKey, _: &'a [i32]) -> KafkaFuture<'a, BTreeMap<i32, Space>> {
        let brokers = self.state.lock().unwrap().layouts.get(cluster).cloned().unwrap_or_default().brokers;
        Box::pin(async move { Ok(brokers.iter().filter_map(|broker| Some((broker.id, broker.space?))).collect()) })
    }

    fn findings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        brokers: &'a [i32],
    ) -> BoxFuture<'a, BTreeMap<i32, BrokerFindings>> {
        let found = self.state.lock().unwrap().findings.get(cluster).cloned().unwrap_or_default();
        Box::pin(async move { brokers.iter().map(|id| (*id, found.clone())).collect() })
    }

    fn loads<'a>(&'a self, cluster: &'a ClusterKey, brokers: &'a [i32], detail: i8) -> BoxFuture<'a, Reports> {
        let layout = self.layout_of(&cluster.namespace, &cluster.name);
        if let Some(loads) = self.state.lock().unwrap().loads.get_mut(cluster) {
            return Box::pin(std::future::ready(loads.reports(&layout, brokers, detail)));
        }
        // These brokers do not measure their load.
        let report = BrokerReport { load: LoadReport::default(), space: None };
        Box::pin(async move { brokers.iter().map(|id| (*id, report.clone())).collect() })
    }

    fn reassign<'a>(&'a self, cluster: &'a ClusterKey, moves: &'a [Move], _: bool) -> KafkaFuture<'a, Vec<String>> {
        self.change("reassign", cluster, move |layout| {
            for next in moves {
                layout.apply(next);
            }
            Vec::new()
        })
    }

    fn reassign_if_unchanged<'a>(&'a self, cluster: &'a ClusterKey, moves: &'a [Move]) -> KafkaFuture<'a, Vec<String>> {
        Box::pin(async move {
            self.record(cluster, |loads| loads.requested = moves.to_vec());
            let start = move |layout: &mut Layout| loads::start_if_unchanged(layout, moves);
            let refused = self.change(loads::CONDITIONAL_REASSIGNMENT, cluster, start).await?;
            self.record(cluster, |loads| loads.refusals += refused.len());
            Ok(refused)
        })
    }

    fn cordon<'a>(&'a self, cluster: &'a ClusterKey, broker: i32, cordoned: bool) -> KafkaFuture<'a, ()> {
        self.change("cordon", cluster, move |layout| {
            layout.brokers.iter_mut().filter(|found| found.id == broker).for_each(|found| found.is_cordoned = cordoned);
        })
    }

    fn limit_copying<'a>(&'a self, cluster: &'a ClusterKey, _: Option<i64>) -> KafkaFuture<'a, ()> {
        self.change("limit copying", cluster, |_| ())
    }

    fn unregister<'a>(&'a self, cluster: &'a ClusterKey, broker: i32) -> KafkaFuture<'a, ()> {
        self.change("unregister", cluster, move |layout| layout.brokers.retain(|found| found.id != broker))
    }

    fn forget(&self, _: &ClusterKey) {}
}
