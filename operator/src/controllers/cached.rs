// SPDX-License-Identifier: Apache-2.0
//! Bounds the memory of the caches, whatever the resources contain.
//!
//! Topics, Groups and Users come in thousands, and each reconciliation reads its resource again. Their caches therefore keep only
//! the few fields that triggers, conflicts and metrics need. The same holds for Teams, Captures and Mirrors. The other kinds are
//! cached whole, and each namespace has a budget for large ones.

use std::collections::HashMap;
use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::Resource;
use kube::api::ObjectMeta;
use kube::core::DeserializeGuard;
use kube::core::error_boundary::InvalidObject;
use kube::runtime::watcher::Event;
use odradek_crds::mirror::Patterns;
use odradek_crds::{Capture, Cluster, Connect, Connector, Group, Mirror, Team, Topic, User, names};
use odradek_model::{DEAD_LETTER_TOPIC, TopicName};
use odradek_plan::managed::settings::is_shortened;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::api_client::{MAX_MEMORY, TOO_LARGE, measure};
use crate::triggers::{NamespacedName, hash};

/// Memory up to which a resource is ordinary. That is enough for a Connector with 20 tasks, or a Cluster with three brokers.
const ORDINARY_MEMORY: usize = 32 << 10;

/// Memory that the resources of one kind in one namespace may need beyond the ordinary. It holds the largest Cluster, and the
/// budgets of all three kinds together are an eighth of the chart's memory limit.
const NAMESPACE_BUDGET: usize = 5 << 20;

/// An error of the parser may quote a whole value.
const MAX_ERROR_CHARACTERS: usize = 512;

/// A kind of resource that the operator caches.
pub(super) trait Cached:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + Serialize
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
    /// Removes the fields that no reader of the cache needs. Returns false if the kind is cached whole.
    fn reduce(&mut self) -> bool {
        false
    }
}

impl Cached for Cluster {}
impl Cached for Connect {}
impl Cached for Connector {}

impl Cached for Topic {
    fn reduce(&mut self) -> bool {
        self.spec.config.clear();
        reduce(&mut self.metadata, self.status.as_mut().map(|status| &mut status.conditions));
        true
    }
}

impl Cached for Group {
    fn reduce(&mut self) -> bool {
        let is_topic = |name: &str| TopicName::new(name).is_ok();
        self.spec.config.retain(|name, value| name == DEAD_LETTER_TOPIC && value.as_str().is_some_and(is_topic));
        self.spec.queue_topics = Vec::new();
        reduce(&mut self.metadata, self.status.as_mut().map(|status| &mut status.conditions));
        true
    }
}

impl Cached for User {
    fn reduce(&mut self) -> bool {
        (self.spec.authorization, self.spec.template) = (None, None);
        reduce(&mut self.metadata, self.status.as_mut().map(|status| &mut status.conditions));
        true
    }
}

impl Cached for Team {
    fn reduce(&mut self) -> bool {
        (self.spec.authorization.roles, self.spec.authorization.acls) = (Vec::new(), Vec::new());
        reduce(&mut self.metadata, self.status.as_mut().map(|status| &mut status.conditions));
        true
    }
}

impl Cached for Capture {
    fn reduce(&mut self) -> bool {
        let spec = &mut self.spec;
        (spec.topics, spec.restart, spec.resume, spec.acls) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        (spec.resources, spec.template) = (None, None);
        if let Some(status) = &mut self.status {
            status.tables = Vec::new();
            // An alert needs `Reconciling` too.
            status.conditions.retain(|of| ["Ready", "Reconciling", "Stalled", "Paused"].contains(&of.type_.as_str()));
            status.conditions.iter_mut().for_each(|condition| condition.message = String::new());
        }
        reduce(&mut self.metadata, None);
        true
    }
}

impl Cached for Mirror {
    fn reduce(&mut self) -> bool {
        let spec = &mut self.spec;
        (spec.topics, spec.groups, spec.source.bootstrap_servers) = (Patterns::default(), None, String::new());
        (spec.reuse, spec.promote, spec.failover) = (None, None, None);
        if let Some(status) = &mut self.status {
            (status.lags, status.problems) = (Vec::new(), Vec::new());
            let needed = ["Ready", "Reconciling", "Stalled", "Paused", "CaughtUp"];
            status.conditions.retain(|of| needed.contains(&of.type_.as_str()));
            status.conditions.iter_mut().for_each(|condition| condition.message = String::new());
        }
        reduce(&mut self.metadata, None);
        true
    }
}

fn reduce(metadata: &mut ObjectMeta, conditions: Option<&mut Vec<Condition>>) {
    // A change of any annotation triggers a reconciliation, for which a hash is enough.
    metadata.annotations = metadata.annotations.take().map(|all| [(hash(&all).to_string(), String::new())].into());
    if let Some(labels) = &mut metadata.labels {
        labels.retain(|name, _| {
            [names::CONNECT_LABEL, names::CAPTURE_LABEL, names::CONFLICT_LABEL].contains(&name.as_str())
        });
    }
    metadata.labels.take_if(|labels| labels.is_empty());
    let own = metadata.finalizers.take().into_iter().flatten().find(|name| name == names::FINALIZER);
    metadata.finalizers = own.map(|own| vec![own]);
    (metadata.owner_references, metadata.generate_name, metadata.self_link) = (None, None, None);
    if let Some(conditions) = conditions {
        let needed =
            conditions.drain(..).filter(|condition| ["Ready", "Stalled", "Paused"].contains(&condition.type_.as_str()));
        *conditions = needed.map(|condition| Condition { message: String::new(), ..condition }).collect();
    }
}

/// The resources of one watch that are larger than ordinary.
#[derive(Default)]
pub(super) struct LargeResources {
    /// The bytes beyond [`ORDINARY_MEMORY`].
    excess: Mutex<HashMap<NamespacedName, usize>>,
}

impl LargeResources {
    /// Reduces the resource of an event before it is cached. One that exceeds the budget of its namespace becomes unreadable
    /// until its next change.
    pub(super) fn admit<K: Cached>(&self, mut event: Event<DeserializeGuard<K>>) -> Event<DeserializeGuard<K>> {
        match &mut event {
            Event::Init => self.excess.lock().clear(),
            Event::InitDone => {}
            Event::Delete(object) => drop(self.excess.lock().remove(&NamespacedName::of(object))),
            Event::Apply(object) | Event::InitApply(object) => self.admit_object(object),
        }
        event
    }

    fn admit_object<K: Cached>(&self, object: &mut DeserializeGuard<K>) {
        let (key, mut all) = (NamespacedName::of(object), self.excess.lock());
        all.remove(&key);
        if let Ok(resource) = &mut object.0 {
            let memory = measure(&serde_json::to_vec(resource).expect("a resource is plain JSON")).memory;
            // The reconciliation reads the whole resource.
            let memory = if is_shortened(&*resource) { memory.max(MAX_MEMORY) } else { memory };
            let (excess, is_reduced) = (memory.saturating_sub(ORDINARY_MEMORY), resource.reduce());
            if excess == 0 {
                return;
            }
            let neighbours = all.iter().filter(|(other, _)| other.namespace == key.namespace);
            if is_reduced || neighbours.map(|(_, bytes)| bytes).sum::<usize>() + excess <= NAMESPACE_BUDGET {
                all.insert(key, excess);
                return;
            }
            object.0 = Err(InvalidObject { error: TOO_LARGE.into(), metadata: std::mem::take(resource.meta_mut()) });
        }
        if let Err(invalid) = &mut object.0 {
            reduce(&mut invalid.metadata, None);
            invalid.error = invalid.error.chars().take(MAX_ERROR_CHARACTERS).collect();
        }
    }

    /// The memory of a resource's reconciliation, as a multiple of an ordinary one.
    pub(super) fn weight(&self, key: &NamespacedName) -> usize {
        1 + self.excess.lock().get(key).map_or(0, |excess| excess / ORDINARY_MEMORY)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn connector(namespace: &str, name: usize, bytes: usize) -> DeserializeGuard<Connector> {
        let spec = json!({"connectRef": {"name": "c"}, "class": "Sink", "config": {"x": "x".repeat(bytes)}});
        serde_json::from_value(json!({"metadata": {"namespace": namespace, "name": name.to_string()}, "spec": spec}))
            .unwrap()
    }

    #[test]
    fn large_resources_use_up_only_the_budget_of_their_own_namespace() {
        let (large, third) = (LargeResources::default(), NAMESPACE_BUDGET / 3);
        let is_cached = |object| matches!(large.admit(Event::Apply(object)), Event::Apply(DeserializeGuard(Ok(_))));
        assert_eq!([0, 1, 2, 3, 0].map(|name| is_cached(connector("a", name, third))), [true, true, true, false, true]);
        assert!(is_cached(connector("a", 4, 100)) && is_cached(connector("b", 0, third)));
        large.admit(Event::Delete(connector("a", 0, third)));
        assert!(is_cached(connector("a", 3, third)));
    }
}
