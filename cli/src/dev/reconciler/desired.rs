// SPDX-License-Identifier: Apache-2.0
//! Tracks the valid Topics, Groups, Users and Mirrors in the files, each with its status, and the resources that have been
//! removed from the files.
//!
//! On Kubernetes, the API server stores this state. This module must not depend on running brokers.
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use odradek_console::{Owner, Owners};
use odradek_crds::{Group, Kind, Mirror, Topic, User};
use odradek_plan::cluster::reference::ClusterState;
use odradek_plan::failure::ValidationError;
use odradek_plan::group::validate::{self as groups, ValidatedGroup};
use odradek_plan::kafka::ClusterKey;
use odradek_plan::managed::resource::{ManagedResource, cluster_key, is_same_object};
use odradek_plan::mirror::validate::{self as mirrors, HashedCredentials};
use odradek_plan::topic::validate::{self as topics, ValidatedTopic};
use odradek_plan::user::credential;
use odradek_plan::user::validate::{self as users, ValidatedUser};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::dev::files::resources::{Found, Resources};
use crate::dev::files::{LocalCluster, secrets};

/// What the last reconciliation of a resource has achieved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Progress {
    /// It has to be tried again.
    #[default]
    Pending,
    /// The brokers have what the file says.
    Done,
    /// Only a change of the files helps.
    Refused,
}

/// A valid resource.
#[derive(Clone, Debug)]
pub(super) struct Managed<T, V> {
    /// File, document, kind and name.
    pub(super) source: String,
    /// With the status of its last reconciliation.
    pub(super) resource: T,
    pub(super) valid: V,
    pub(super) progress: Progress,
}

/// All valid resources.
#[derive(Clone, Debug, Default)]
pub(super) struct Desired {
    pub(super) topics: Vec<Managed<Topic, ValidatedTopic>>,
    pub(super) groups: Vec<Managed<Group, ValidatedGroup>>,
    pub(super) users: Vec<Managed<User, ValidatedUser>>,
    pub(super) mirrors: Vec<Managed<Mirror, HashedCredentials>>,
    /// Resources that were applied, and that the files have no more.
    pub(super) removed: Applied,
}

/// Applied resources with their statuses, as they are kept for the next start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Applied {
    pub(super) topics: Vec<Topic>,
    pub(super) groups: Vec<Group>,
    pub(super) users: Vec<User>,
    #[serde(default)]
    pub(super) mirrors: Vec<Mirror>,
}

impl Desired {
    /// Validates the resources like the operator. The error has the file, the document and the field.
    pub(super) fn new(resources: &Resources, cluster: &LocalCluster, applied: Applied) -> Result<Self> {
        let (key, state) = (cluster.key(), ClusterState::of(&cluster.cluster));
        let mut desired = Self { removed: applied, ..Self::default() };
        let topic_name = |topic: &Topic| topic.topic_name().to_owned();
        let former = take_former(&mut desired.removed.topics, &resources.topics, |topic| &topic.metadata, topic_name);
        desired.topics =
            validate_all(&resources.topics, &key, |topic, siblings| topics::validate(topic, siblings, &state))?;
        for (Managed { resource, valid, .. }, former) in desired.topics.iter_mut().zip(former) {
            valid.new.replicas = valid.new.replicas.map(|replicas| cluster.limit_replicas(replicas));
            resource.status = former.and_then(|former| former.status);
            // All problems are reported again after a change of the files.
            resource.status.iter_mut().for_each(|status| status.conditions.clear());
        }
        let group_name = |group: &Group| group.group_name().to_owned();
        let former = take_former(&mut desired.removed.groups, &resources.groups, |group| &group.metadata, group_name);
        desired.groups =
            validate_all(&resources.groups, &key, |group, siblings| groups::validate(group, siblings, &state))?;
        for (Managed { resource, .. }, former) in desired.groups.iter_mut().zip(former) {
            resource.status =
                former.filter(|former| former.group_name() == resource.group_name()).and_then(|former| former.status);
            resource.status.iter_mut().for_each(|status| status.conditions.clear());
        }
        let all: Vec<Arc<User>> = resources.users.iter().map(|found| Arc::new(found.resource.clone())).collect();
        // The password of a User is in a folder with its name.
        let login = |user: &User| (user.metadata.name.clone(), user.username());
        let former = take_former(&mut desired.removed.users, &resources.users, |user| &user.metadata, login);
        for (Found { source, resource }, former) in resources.users.iter().zip(former) {
            check_cluster(source, &users::cluster_key(resource), &key)?;
            let siblings: Vec<_> = all.iter().filter(|other| users::is_same_user(other, resource)).cloned().collect();
            let valid = users::validate(resource, &siblings, &state).map_err(|errors| refusal(source, &errors))?;
            if let Some(Err((_, message))) = chosen_password(resource, resources) {
                bail!("{source}: {message}");
            }
            let mut resource = resource.clone();
            resource.status = former.and_then(|former| former.status);
            resource.status.iter_mut().for_each(|status| status.conditions.clear());
            desired.users.push(Managed { source: source.clone(), resource, valid, progress: Progress::Pending });
        }
        for Found { source, resource } in &resources.mirrors {
            let refused = |error| refusal(source, &[error]);
            mirrors::check_namespace(resource).map_err(refused)?;
            check_cluster(source, &mirrors::cluster_key(resource), &key)?;
            mirrors::spec(resource, None).map_err(refused)?;
            let valid = HashedCredentials::read(resource, resources.secret_of(resource)).map_err(refused)?;
            let former = take(&mut desired.removed.mirrors, |former| former.metadata.name == resource.metadata.name);
            let mut resource = Mirror { status: former.and_then(|former| former.status), ..resource.clone() };
            resource.status.iter_mut().for_each(|status| status.conditions.clear());
            desired.mirrors.push(Managed { source: source.clone(), resource, valid, progress: Progress::Pending });
        }
        Ok(desired)
    }

    /// Source and progress of each resource.
    pub(super) fn progress(&self) -> impl Iterator<Item = (&String, Progress)> {
        let topics = self.topics.iter().map(|managed| (&managed.source, managed.progress));
        let groups = self.groups.iter().map(|managed| (&managed.source, managed.progress));
        let users = self.users.iter().map(|managed| (&managed.source, managed.progress));
        topics.chain(groups).chain(users).chain(self.mirrors.iter().map(|managed| (&managed.source, managed.progress)))
    }

    /// The resources by their names in Kafka, for the console.
    pub(super) fn owners(&self) -> Owners {
        let owner = |kind: Kind, metadata: &ObjectMeta, spec: Value| {
            let name = metadata.name.clone().unwrap_or_default();
            Arc::new(Owner { kind: kind.to_string(), name, namespace: None, spec })
        };
        let topic =
            |topic: &Topic| (topic.topic_name().to_owned(), owner(Kind::Topic, &topic.metadata, json!(topic.spec)));
        let user = |user: &User| (user.username(), owner(Kind::User, &user.metadata, json!(user.spec)));
        let group =
            |group: &Group| (group.group_name().to_owned(), owner(Kind::Group, &group.metadata, json!(group.spec)));
        Owners {
            groups: self.groups.iter().map(|managed| group(&managed.resource)).collect(),
            topics: self.topics.iter().map(|managed| topic(&managed.resource)).collect(),
            users: self.users.iter().map(|managed| user(&managed.resource)).collect(),
        }
    }

    /// All resources that the brokers may have.
    pub(super) fn applied(&self) -> Applied {
        let topics = self.topics.iter().map(|managed| &managed.resource).filter(|topic| topic.status.is_some());
        let users = self.users.iter().map(|managed| &managed.resource).filter(|user| user.status.is_some());
        let groups = self.groups.iter().map(|managed| &managed.resource).filter(|group| group.status.is_some());
        let mirrors = self.mirrors.iter().map(|managed| &managed.resource).filter(|mirror| mirror.status.is_some());
        Applied {
            mirrors: mirrors.chain(&self.removed.mirrors).cloned().collect(),
            topics: topics.chain(&self.removed.topics).cloned().collect(),
            groups: groups.chain(&self.removed.groups).cloned().collect(),
            users: users.chain(&self.removed.users).cloned().collect(),
        }
    }
}

impl Applied {
    /// Reads what an earlier `odradek dev` with the same data has applied.
    pub(super) fn read(path: &Path) -> Result<Self> {
        match std::fs::read(path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .with_context(|| format!("cannot read {}; delete it to begin without it", path.display())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    pub(super) fn write(&self, path: &Path) -> Result<()> {
        secrets::write(path, &serde_json::to_vec(self)?)
    }
}

/// The password that the spec of the User refers to, or reason and message why there is none.
pub(super) fn chosen_password(user: &User, resources: &Resources) -> Option<Result<String, (&'static str, String)>> {
    let source = &user.spec.authentication.password.as_ref()?.secret_key_ref;
    Some(credential::chosen(source, resources.secret(user.metadata.namespace.as_deref(), &source.name)))
}

/// The message of a condition that tells why the resource is not ready, if it has changed.
pub(super) fn new_problem<'a>(previous: &[Condition], current: &'a [Condition]) -> Option<&'a str> {
    let changed = odradek_plan::conditions::changed(previous, current).into_iter();
    let is_problem = |condition: &&Condition| match condition.type_.as_str() {
        "Ready" => condition.status != "True",
        other => other == "MorePartitions",
    };
    let mut problems = changed.filter(is_problem);
    problems.next().map(|condition| condition.message.as_str())
}

/// Validates each Topic or Group, with the others for the same object.
fn validate_all<K: ManagedResource, V>(
    found: &[Found<K>],
    running: &ClusterKey,
    validate: impl Fn(&K, &[Arc<K>]) -> Result<V, Vec<ValidationError>>,
) -> Result<Vec<Managed<K, V>>> {
    let one = |Found { source, resource }: &Found<K>| {
        check_cluster(source, &cluster_key(resource), running)?;
        let siblings = found.iter().filter(|other| is_same_object(&other.resource, resource));
        let siblings: Vec<_> = siblings.map(|other| Arc::new(other.resource.clone())).collect();
        let valid = validate(resource, &siblings).map_err(|errors| refusal(source, &errors))?;
        Ok(Managed { source: source.clone(), resource: resource.clone(), valid, progress: Progress::Pending })
    };
    found.iter().map(one).collect()
}

fn check_cluster(source: &str, wanted: &ClusterKey, running: &ClusterKey) -> Result<()> {
    if wanted == running {
        return Ok(());
    }
    bail!(
        "{source}: spec.clusterRef: Cluster {} in namespace {} does not run here, but {} in namespace {}",
        wanted.name,
        wanted.namespace,
        running.name,
        running.namespace
    )
}

fn refusal(source: &str, errors: &[ValidationError]) -> anyhow::Error {
    let messages: Vec<&str> = errors.iter().map(|error| error.message.as_str()).collect();
    anyhow::anyhow!("{source}: {}", messages.join("; "))
}

/// Takes the former state of each resource: that with the same `identity` in Kafka, or else with its namespace and
/// name. So nothing is deleted in Kafka if resources only get other names.
fn take_former<T, I: PartialEq>(
    removed: &mut Vec<T>,
    found: &[Found<T>],
    metadata: fn(&T) -> &ObjectMeta,
    identity: impl Fn(&T) -> I,
) -> Vec<Option<T>> {
    let is_same = |one: &T, other: &T| {
        let (one, other) = (metadata(one), metadata(other));
        (&one.namespace, &one.name) == (&other.namespace, &other.name)
    };
    let mut former: Vec<Option<T>> =
        found.iter().map(|found| take(removed, |other| identity(other) == identity(&found.resource))).collect();
    for (former, found) in former.iter_mut().zip(found) {
        if former.is_none() {
            *former = take(removed, |other| is_same(other, &found.resource));
        }
    }
    former
}

fn take<T>(all: &mut Vec<T>, is_wanted: impl Fn(&T) -> bool) -> Option<T> {
    all.iter().position(is_wanted).map(|index| all.remove(index))
}
