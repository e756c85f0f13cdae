// SPDX-License-Identifier: Apache-2.0
//! Determines which other resources, in all watched namespaces, are affected by a change. Each function handles the
//! events of one watch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use kube::core::{DeserializeGuard, PartialObjectMeta};
use kube::runtime::watcher::Event;
use kube::{Resource, ResourceExt};
use odradek_crds::user::AuthenticationType;
use odradek_crds::{Cluster, Connect, Group, Team, Topic, User, names};
use odradek_plan::cluster::client_access::clients_authority;
use odradek_plan::cluster::reference::{Claim, ClusterState};
use odradek_plan::connect::build::own_secrets;
use odradek_plan::connect::revision::given_secrets;
use odradek_plan::kafka::ClusterKey;
use odradek_plan::managed::limits;
use odradek_plan::managed::resource::{self, ManagedResource};
use odradek_plan::{capture, connect, group, mirror, team, user};

use crate::caches::Cache;
use crate::cluster;
use crate::context::Context;
use crate::planted::PlantedBug;
use crate::triggers::{Change, ChangeTracker, NamespacedName, hash};

/// Hashes of what depends on a Cluster.
#[derive(Clone, Copy, Default, PartialEq)]
struct ClusterHashes {
    uid: u64,
    /// All Users follow each change: new listeners change their Secrets, and brokers that were all gone may have lost them.
    for_users: u64,
    /// Groups follow the same changes as Topics. Brokers that were all gone may have lost both.
    for_all_topics: u64,
    for_waiting_topics: u64,
}

fn cluster_hashes(cluster: &DeserializeGuard<Cluster>) -> ClusterHashes {
    let uid = hash(&cluster.meta().uid);
    let (Ok(cluster), Ok(ClusterState::Exists(state))) = (&cluster.0, cluster.0.as_ref().map(ClusterState::of)) else {
        return ClusterHashes { uid, ..ClusterHashes::default() };
    };
    let ready = cluster.status.as_ref().and_then(|status| status.ready_replicas).unwrap_or(0);
    ClusterHashes {
        uid,
        for_users: hash(&(uid, &state)),
        for_all_topics: hash(&(uid, state.is_paused, &state.access, state.has_ready_broker)),
        for_waiting_topics: hash(&(&state, ready >= state.brokers)),
    }
}

pub(super) fn of_clusters(context: Arc<Context>) -> impl FnMut(&Event<DeserializeGuard<Cluster>>) + Send {
    let mut tracker = ChangeTracker::default();
    move |event| {
        for Change { key, before, after } in tracker.changes(event, cluster_hashes) {
            let key = ClusterKey { namespace: key.namespace, name: key.name };
            let differs = |part: fn(ClusterHashes) -> u64| before.map(part) != after.map(part);
            if before.is_some() && differs(|hashes| hashes.uid) {
                context.kafka.forget(&key);
                context.known_users.forget(&key);
                context.stalled_clusters.remove(&key);
                context.rollout_slots.free(&key);
                context.balancing_rounds.forget(&key);
                context.metrics.balancing.forget(&key);
                cluster::certificates::forget(&key, &context);
            }
            if differs(|hashes| hashes.for_users) {
                context.users.trigger(|user| belongs_to(user, &key));
                context.teams.trigger(|of| team::cluster_key(of) == key);
                context.connects.trigger(|of| connect::validate::cluster_key(of) == key);
                context.captures.trigger(|of| capture::validate::cluster_key(of) == key);
                context.mirrors.trigger(|of| mirror::validate::cluster_key(of) == key);
            }
            let concerns_all = differs(|hashes| hashes.for_all_topics);
            trigger_managed(&context.topics, &key, concerns_all);
            trigger_managed(&context.groups, &key, concerns_all);
        }
    }
}

/// Triggers all Topics or Groups of a Cluster, or only those that wait.
fn trigger_managed<K: ManagedResource>(cache: &Cache<K>, cluster: &ClusterKey, concerns_all: bool) {
    cache.trigger(|of| {
        of.fields().cluster_ref.name == cluster.name
            && resource::cluster_key(of) == *cluster
            && (concerns_all || !resource::is_reconciled(of))
    });
}

fn belongs_to(user: &User, cluster: &ClusterKey) -> bool {
    user.spec.cluster_ref.name == cluster.name && user::validate::cluster_key(user) == *cluster
}

/// What decides between the resources for one topic, group or user.
#[derive(Clone, PartialEq)]
struct Rank {
    cluster: ClusterKey,
    /// The name in Kafka.
    name: String,
    claim: Claim,
    signature: Option<String>,
    uid: Option<String>,
}

/// Triggers the other Topics for the same topic, also for the one that a Topic has named before. After a deletion also those
/// that wait for room in the limits of its namespace. Also triggers the Groups that have the topic for their dead letters.
pub(super) fn of_topics(context: Arc<Context>) -> impl FnMut(&Event<DeserializeGuard<Topic>>) + Send {
    let mut tracker = ChangeTracker::default();
    move |event| {
        let changes = tracker.changes(event, |topic| topic.0.as_ref().ok().map(managed_rank));
        let deleted = changes.iter().filter(|change| change.after.is_none());
        for namespace in deleted.map(|change| &change.key.namespace).collect::<BTreeSet<_>>() {
            context
                .topics
                .trigger(|other| other.metadata.namespace.as_ref() == Some(namespace) && limits::is_exceeded(other));
        }
        let changed = by_name(changes);
        if !changed.is_empty() {
            trigger_rivals(&context.topics, &changed);
            context.groups.trigger(|of| {
                group::validate::named_dead_letter_topic(of).is_some_and(|topic| changed.contains_key(topic))
            });
        }
    }
}

/// Triggers the other Groups for the same group, also for the one that a Group has named before.
pub(super) fn of_groups(context: Arc<Context>) -> impl FnMut(&Event<DeserializeGuard<Group>>) + Send {
    let mut tracker = ChangeTracker::default();
    move |event| {
        let changed = by_name(tracker.changes(event, |group| group.0.as_ref().ok().map(managed_rank)));
        if !changed.is_empty() {
            trigger_rivals(&context.groups, &changed);
        }
    }
}

fn managed_rank<K: ManagedResource>(of: &K) -> Rank {
    Rank {
        cluster: resource::cluster_key(of),
        name: of.fields().name.into(),
        claim: resource::claim(of),
        signature: of.fields().signature.map(str::to_owned),
        uid: of.uid(),
    }
}

fn trigger_rivals<K: ManagedResource>(cache: &Cache<K>, changed: &BTreeMap<String, Vec<Rank>>) {
    cache.trigger(|other| changed.get(other.fields().name).is_some_and(|ranks| has_rival(ranks, &managed_rank(other))));
}

/// Triggers the other Users with the same name, the Connect or Capture of a User, and the revocations once a User no longer
/// needs its name.
pub(super) fn of_users(context: Arc<Context>) -> impl FnMut(&Event<DeserializeGuard<User>>) + Send {
    use user::validate::{base_name, claim, cluster_key};
    let rank = |of: &User| Rank {
        cluster: cluster_key(of),
        name: base_name(of),
        claim: claim(of),
        signature: None,
        uid: of.uid(),
    };
    let needs = |of: &User| (hash(&(&of.metadata.uid, of.metadata.generation)), user::status::is_blocked(of));
    let (mut by_rank, mut by_needs) = (ChangeTracker::default(), ChangeTracker::default());
    move |event| {
        if let Event::Apply(user) | Event::Delete(user) = event
            && user.labels().contains_key(names::CONNECT_LABEL)
        {
            context.connects.trigger(|of| of.namespace() == user.namespace());
        }
        if let Event::Apply(user) | Event::Delete(user) = event
            && let Some(owner) = user.labels().get(names::CAPTURE_LABEL)
        {
            context.captures.trigger(|of| of.namespace() == user.namespace() && of.name_any() == *owner);
        }
        let changed = by_name(by_rank.changes(event, |user| user.0.as_ref().ok().map(rank)));
        if !changed.is_empty() {
            let ranks = |other: &User| changed.get(&base_name(other));
            context.users.trigger(|other| ranks(other).is_some_and(|ranks| has_rival(ranks, &rank(other))));
        }
        let changes = by_needs.changes(event, |user| user.0.as_ref().ok().map(needs));
        let may_release_name = changes.iter().any(|change| match (change.before, change.after) {
            // The end of a problem releases no name.
            (Some(Some((before, _))), Some(Some((after, false)))) => before != after,
            (before, _) => before.is_some(),
        });
        if may_release_name {
            context.known_users.deletion.notify_one();
        }
    }
}

/// Triggers the other Teams for the same group, and the revocations once a Team may no longer need its group.
pub(super) fn of_teams(context: Arc<Context>) -> impl FnMut(&Event<DeserializeGuard<Team>>) + Send {
    let rank = |of: &Team| Rank {
        cluster: team::cluster_key(of),
        name: of.spec.group.clone(),
        claim: match of.metadata.deletion_timestamp {
            Some(_) => Claim::Released,
            None if team::is_applied(of) => Claim::Owner,
            None => Claim::Candidate,
        },
        signature: None,
        uid: of.uid(),
    };
    let (mut by_rank, mut by_generation) = (ChangeTracker::default(), ChangeTracker::default());
    move |event| {
        let changed = by_name(by_rank.changes(event, |of| of.0.as_ref().ok().map(rank)));
        if !changed.is_empty() {
            context
                .teams
                .trigger(|other| changed.get(&other.spec.group).is_some_and(|ranks| has_rival(ranks, &rank(other))));
        }
        if !by_generation.changes(event, |of| of.meta().generation).is_empty() || !changed.is_empty() {
            context.known_users.deletion.notify_one();
        }
    }
}

/// Triggers the other Connects of the same Cluster, which may want the same group or topics.
pub(super) fn of_connects(context: Arc<Context>) -> impl FnMut(&Event<DeserializeGuard<Connect>>) + Send {
    use connect::validate::cluster_key;
    let claim = |of: &Connect| (cluster_key(of), of.group_id(), of.topic_names());
    let (mut tracker, mut by_version) = (ChangeTracker::default(), ChangeTracker::default());
    move |event| {
        // Connectors follow the status too: a new worker may have their plugin or password.
        for Change { key, .. } in by_version.changes(event, ResourceExt::resource_version) {
            context.connectors.trigger(|of| {
                of.spec.connect_ref.name == key.name && of.metadata.namespace.as_ref() == Some(&key.namespace)
            });
        }
        let changes = tracker.changes(event, |of| of.0.as_ref().ok().map(claim));
        for (cluster, ..) in changes.into_iter().filter_map(|change| change.before.flatten()) {
            context.connects.trigger(|other| cluster_key(other) == cluster);
        }
    }
}

/// The ranks before and after these changes, so that one pass over the cache serves a whole list.
fn by_name(changes: Vec<Change<Option<Rank>>>) -> BTreeMap<String, Vec<Rank>> {
    let mut ranks: BTreeMap<String, Vec<Rank>> = BTreeMap::new();
    for rank in changes.into_iter().flat_map(|change| [change.before, change.after]).flatten().flatten() {
        ranks.entry(rank.name.clone()).or_default().push(rank);
    }
    ranks
}

fn has_rival(ranks: &[Rank], own: &Rank) -> bool {
    ranks.iter().any(|rank| rank.cluster == own.cluster && rank.uid != own.uid)
}

/// Triggers the resources that read a Secret. After a list all of them, since changes may have been missed. Captures and Mirrors are
/// polled anyway.
pub(super) fn of_secrets(event: &Event<PartialObjectMeta<Secret>>, context: &Context) {
    let secret = match event {
        _ if context.planted.has(PlantedBug::SecretsNotWatched) => return,
        Event::Init | Event::InitApply(_) => return,
        Event::InitDone => {
            context.expected_secrets.lock().clear();
            check_certificates(context, |_| true);
            context.connects.trigger(|_| true);
            return context.users.trigger(|_| true);
        }
        Event::Apply(secret) | Event::Delete(secret) => secret,
    };
    let (namespace, name) = (&secret.metadata.namespace, &secret.name_any());
    context.connects.trigger(|of| {
        of.metadata.namespace == *namespace && (given_secrets(of).contains(name) || own_secrets(of).contains(name))
    });
    context.captures.trigger(|of| {
        let own = || [names::capture(&of.name_any()), names::capture_status_secret(&of.name_any())];
        of.metadata.namespace == *namespace
            && (capture::secrets::names(of).contains(name.as_str()) || own().contains(name))
    });
    context
        .mirrors
        .trigger(|of| of.metadata.namespace == *namespace && of.spec.source.secret_name.as_ref() == Some(name));
    let is_reader = |cluster: &Cluster| cluster.metadata.namespace == *namespace && reads(cluster, secret);
    check_certificates(context, is_reader);
    context.clusters.trigger(|cluster| {
        cluster.metadata.namespace == *namespace
            && cluster.spec.bucket.as_ref().is_some_and(|bucket| bucket.secrets().any(|own| own == name))
    });
    let signers = context.clusters.select(is_reader).into_iter().filter(|cluster| {
        let authority = clients_authority(cluster);
        [authority.secret, authority.published].contains(name)
    });
    let signers: Vec<ClusterKey> = signers.map(|cluster| key(&cluster)).collect();
    let is_expected =
        matches!(event, Event::Apply(_)) && context.expected_secrets.lock().remove(&NamespacedName::of(secret));
    context.users.trigger(|user| {
        let own = user.metadata.name.as_ref().filter(|_| !is_expected);
        let authentication = &user.spec.authentication;
        let password = authentication.password.as_ref().map(|source| &source.secret_key_ref.name);
        let is_named = [own, password].contains(&Some(name)) && user.metadata.namespace == *namespace;
        if is_named {
            context.users.mark_changed(NamespacedName::of(user));
        }
        is_named || authentication.type_ == AuthenticationType::Tls && signers.iter().any(|key| belongs_to(user, key))
    });
}

/// Whether a Secret in its namespace has certificates of the Cluster.
fn reads(cluster: &Cluster, secret: &PartialObjectMeta<Secret>) -> bool {
    let spec = &cluster.spec;
    let authorities = spec.cluster_ca.iter().chain(&spec.clients_ca).filter_map(|ca| ca.secret_name.as_ref());
    let listeners = spec.listeners.iter().filter_map(|listener| Some(&listener.own_certificate()?.secret_name));
    secret.labels().get(names::CLUSTER_LABEL) == cluster.metadata.name.as_ref()
        || authorities.chain(listeners).any(|name| Some(name) == secret.metadata.name.as_ref())
}

fn check_certificates(context: &Context, matches: impl Fn(&Cluster) -> bool) {
    for cluster in context.clusters.select(&matches) {
        context.certificate_checks.expire(key(&cluster));
    }
    context.clusters.trigger(matches);
}

fn key(cluster: &Cluster) -> ClusterKey {
    let NamespacedName { namespace, name } = NamespacedName::of(cluster);
    ClusterKey { namespace, name }
}
