// SPDX-License-Identifier: Apache-2.0
//! Validates a Connect against its Cluster and against the other Connects, and chooses its listener.

use std::sync::Arc;

use kube_core::ResourceExt;
use odradek_crds::cluster::Listener;
use odradek_crds::connect::{GROUP_CONFLICT, SECRET_MISSING, WorkerPod};
use odradek_crds::security::AuthenticationType;
use odradek_crds::{Cluster, Connect, User};
use serde_json::json;

use super::{account, build, config};
use crate::client_pod::account::admit;
use crate::client_pod::listener::{UNKNOWN_LISTENER, login, rank, served, wait};
use crate::client_pod::refusal;
use crate::cluster::client_access::ClientListener;
use crate::cluster::pod_additions::{self, PodAdditions};
use crate::cluster::reference::{self, Claim, ClusterState, NameKind, ReferencedCluster};
use crate::cluster::settings::text;
use crate::failure::{PhaseFailure, ValidationError};
use crate::kafka::ClusterKey;

/// Maximum size of settings and plugins as JSON. Linux allows 128 KiB for an argument, Kubernetes 256 KiB for annotations.
const MAX_CONTENT_BYTES: usize = 64 * 1024;

/// What follows from a valid Connect and its Cluster.
#[derive(Clone, Debug)]
pub struct ValidatedConnect {
    /// The listener that the workers use.
    pub listener: ClientListener,
    /// Their account; `None` if the listener has no authentication.
    pub user: Option<User>,
    /// The listener that the User's Secret still describes while the workers move to `listener`.
    pub former_listener: Option<ClientListener>,
    pub(super) additions: PodAdditions,
}

/// The Cluster of a Connect.
pub fn cluster_key(connect: &Connect) -> ClusterKey {
    reference::key(&connect.spec.cluster_ref, &connect.namespace().unwrap_or_default())
}

/// Validates a Connect. `siblings` are the Connects of the same Cluster, and `present_listener` is that of existing workers.
///
/// # Errors
/// Fails if the spec is invalid, is not admitted by the Cluster, conflicts with a sibling, or has no suitable listener.
/// Also fails, without stalling, while the Cluster or the listener is not available.
pub fn validate(
    connect: &Connect,
    cluster: Option<&Cluster>,
    siblings: &[Arc<Connect>],
    present_listener: Option<&str>,
) -> Result<ValidatedConnect, PhaseFailure> {
    let errors = check_fields(connect);
    if !errors.is_empty() {
        return Err(refusal(&errors));
    }
    let refuse = |error| refusal(&[error]);
    let (key, state) = (cluster_key(connect), cluster.map_or(ClusterState::NotFound, ClusterState::of));
    let referenced = state.reachable(&key).map_err(wait)?;
    check_access(connect, referenced).map_err(refuse)?;
    check_conflicts(connect, siblings, referenced).map_err(refuse)?;
    let listeners = cluster.map_or_default(|cluster| cluster.spec.listeners.as_slice());
    let name = choose_listener(connect, listeners, referenced.has_authorization, present_listener).map_err(refuse)?;
    // The workers create their topics with replicas on the brokers that have registered by then.
    let listener = served(referenced, &key.name, name)?;
    let mut user = account::user(connect, listener);
    if let Some(user) = &mut user {
        admit(user, &state, "metadata.name and spec.acls define the workers' User: ")?;
    }
    Ok(ValidatedConnect {
        listener: listener.clone(),
        user,
        former_listener: None,
        additions: additions(connect).map_err(refuse)?,
    })
}

/// The errors that depend on no other object.
pub fn check_fields(connect: &Connect) -> Vec<ValidationError> {
    let spec = &connect.spec;
    let mut errors = Vec::new();
    let mut refuse = |reason, message| errors.push(ValidationError { reason, message });
    for (key, value) in &spec.config {
        let problem = if key.is_empty() || !key.chars().all(|of| of.is_ascii_alphanumeric() || "._-".contains(of)) {
            "a name may contain only letters, digits, '.', '_' and '-'; correct it".to_owned()
        } else if let Some(next) = config::alternative(key) {
            format!("the operator manages this setting; {next}")
        } else if text(value).is_none() {
            "use a string, a number or a boolean".to_owned()
        } else {
            continue;
        };
        refuse("InvalidConfig", format!("spec.config[{key}]: {problem}"));
    }
    if json!([spec.config, spec.plugins]).to_string().len() > MAX_CONTENT_BYTES {
        refuse(
            "InvalidConfig",
            format!(
                "spec.config and spec.plugins: together they contain more than {MAX_CONTENT_BYTES} bytes; shorten them"
            ),
        );
    }
    let [configs, offsets, status] = connect.topic_names();
    if configs == offsets || configs == status || offsets == status {
        refuse(
            "InvalidTopics",
            "spec.topics: configs, offsets and status cannot share a topic; use three names".into(),
        );
    }
    let own = build::own_secrets(connect);
    for (index, secret) in spec.secrets.iter().enumerate().filter(|(_, secret)| own.contains(secret)) {
        refuse(
            "InvalidSecret",
            format!("spec.secrets[{index}]: the operator mounts {secret} itself; remove the entry"),
        );
    }
    errors.extend(additions(connect).err());
    errors
}

/// The failure if the Secret at this index of `spec.secrets` does not exist.
pub fn missing_secret(index: usize, name: &str) -> PhaseFailure {
    let message = format!("spec.secrets[{index}]: this namespace has no Secret {name}; create it, or remove the entry");
    PhaseFailure { reason: SECRET_MISSING, message, stalled: true }
}

/// `spec.template.pod`, or its defaults.
pub(super) fn given_pod(connect: &Connect) -> WorkerPod {
    connect.spec.template.as_ref().and_then(|template| template.pod.clone()).unwrap_or_default()
}

fn additions(connect: &Connect) -> Result<PodAdditions, ValidationError> {
    pod_additions::of_workers(&given_pod(connect))
}

/// The User does not cover these names if the Cluster has no authentication or no authorization.
fn check_access(connect: &Connect, cluster: &ReferencedCluster) -> Result<(), ValidationError> {
    let (key, namespace) = (cluster_key(connect), connect.namespace().unwrap_or_default());
    reference::check_access(cluster, &key, &namespace, &[])?;
    let (group, topics) = (connect.group_id(), connect.topic_names());
    let mut used = vec![(NameKind::Group, group.as_str())];
    used.extend(topics.iter().map(|topic| (NameKind::Topic, topic.as_str())));
    let checked = reference::check_access(cluster, &key, &namespace, &used).map(drop);
    checked
        .map_err(|error| ValidationError { message: format!("spec.groupId, spec.topics: {}", error.message), ..error })
}

/// Workers that share a group or a topic would run each other's connectors.
fn check_conflicts(
    connect: &Connect,
    siblings: &[Arc<Connect>],
    cluster: &ReferencedCluster,
) -> Result<(), ValidationError> {
    let (group, topics) = (connect.group_id(), connect.topic_names());
    let shared = |other: &Connect| {
        if other.group_id() == group {
            return Some(format!("spec.groupId: group {group}"));
        }
        let topic = other.topic_names().into_iter().find(|topic| topics.contains(topic))?;
        Some(format!("spec.topics: topic {topic}"))
    };
    // A Connect that the Cluster does not admit must not keep the names from others.
    let rivals = siblings.iter().filter(|other| shared(other).is_some() && check_access(other, cluster).is_ok());
    let Some(owner) = reference::other_owner(connect, rivals, claim) else { return Ok(()) };
    let (shared, owner) = (shared(owner).unwrap_or_default(), reference::name_from(owner.as_ref(), connect));
    let message = format!("{shared} belongs to Connect {owner}; choose another name, or delete one of the two");
    Err(ValidationError { reason: GROUP_CONFLICT, message })
}

/// A tenant may be able to write its status, so its claim is weaker than one from the Cluster's own namespace.
fn claim(connect: &Connect) -> Claim {
    if connect.status.as_ref().is_none_or(|status| status.group_id.is_none()) {
        Claim::Candidate
    } else if connect.namespace() == Some(cluster_key(connect).namespace) {
        Claim::Owner
    } else {
        Claim::FormerOwner
    }
}

/// Workers have no tokens, and do not follow a listener that has been removed.
fn choose_listener<'a>(
    connect: &Connect,
    listeners: &'a [Listener],
    has_authorization: bool,
    present: Option<&str>,
) -> Result<&'a String, ValidationError> {
    let usable = || listeners.iter().filter(|listener| !login(listener).is_some_and(AuthenticationType::uses_tokens));
    let given = connect.spec.listener.as_ref();
    if given.is_none()
        && let Some(lost) = present.filter(|name| usable().all(|listener| listener.name != *name))
    {
        let message = format!(
            "spec.listener: required, since the workers' listener {lost} was removed or changed to tokens; name another \
             listener of Cluster {}",
            connect.spec.cluster_ref.name
        );
        return Err(ValidationError { reason: UNKNOWN_LISTENER, message });
    }
    let chosen = usable()
        .filter(|listener| given.is_none_or(|name| *name == listener.name))
        .min_by_key(|listener| rank(listener, has_authorization, present));
    chosen.map(|listener| &listener.name).ok_or_else(|| {
        let known: Vec<&str> = usable().map(|listener| listener.name.as_str()).collect();
        let problem = match given {
            Some(name) if !known.is_empty() => {
                format!("has no listener {name} without oauth or service-account; use one of {}", known.join(", "))
            }
            _ => "has only listeners with oauth or service-account, for which the workers have no tokens; add another listener"
                .to_owned(),
        };
        let message = format!("spec.listener: Cluster {} {problem}", connect.spec.cluster_ref.name);
        ValidationError { reason: UNKNOWN_LISTENER, message }
    })
}
