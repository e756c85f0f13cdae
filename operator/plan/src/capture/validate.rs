// SPDX-License-Identifier: Apache-2.0
//! Validates a Capture against its Cluster, and chooses its listener and its User.

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube_core::ResourceExt;
use odradek_crds::capture::{CaptureMode, ValueFormat};
use odradek_crds::cluster::Listener;
use odradek_crds::security::AuthenticationType;
use odradek_crds::user::{AclOperation, AclResource, AclResourceType, AclRule};
use odradek_crds::{Capture, Cluster, User};
use odradek_model::{TopicId, TopicName};
use odradek_security::sasl::ScramMechanism;

use super::build::{self, Connection};
use crate::client_pod::listener::{UNKNOWN_LISTENER, login, rank, served, wait};
use crate::client_pod::{account, refusal};
use crate::cluster::certificates::text_of;
use crate::cluster::client_access::{ClientListener, ListenerAuthentication};
use crate::cluster::client_properties::{self, PROPERTIES};
use crate::cluster::pod_additions;
use crate::cluster::reference::{self, ClusterState, NameKind, ReferencedCluster};
use crate::failure::{PhaseFailure, ValidationError};
use crate::kafka::ClusterKey;
use crate::ownership::is_controlled_by;
use crate::user::client_files::BOOTSTRAP_SERVERS;

/// What follows from a valid Capture and its Cluster.
#[derive(Clone, Debug)]
pub struct ValidatedCapture {
    /// The listener that the pod uses.
    pub listener: ClientListener,
    /// Its account; `None` if the listener has no authentication.
    pub user: Option<User>,
    needs_registry: bool,
}

/// The Cluster of a Capture.
pub fn cluster_key(capture: &Capture) -> ClusterKey {
    reference::key(&capture.spec.cluster_ref, &capture.namespace().unwrap_or_default())
}

/// Validates a Capture. `present_listener` is the listener of an existing pod.
///
/// # Errors
/// Fails if the spec is invalid, is not admitted by the Cluster, or has no suitable listener or registry. Also fails,
/// without stalling, while the Cluster or the listener is not available.
pub fn validate(
    capture: &Capture,
    cluster: Option<&Cluster>,
    present_listener: Option<&str>,
) -> Result<ValidatedCapture, PhaseFailure> {
    let errors = check_fields(capture);
    if !errors.is_empty() {
        return Err(refusal(&errors));
    }
    let refuse = |error| refusal(&[error]);
    let (key, state) = (cluster_key(capture), cluster.map_or(ClusterState::NotFound, ClusterState::of));
    let referenced = state.reachable(&key).map_err(wait)?;
    check_access(capture, referenced).map_err(refuse)?;
    let listeners = cluster.map_or_default(|cluster| cluster.spec.listeners.as_slice());
    let name = choose_listener(capture, listeners, referenced, present_listener).map_err(refuse)?;
    let listener = served(referenced, &key.name, name)?;
    if let Some(index) = first_with_schemas(capture) {
        check_registry(index, listener, cluster.is_some_and(|cluster| cluster.spec.schema_registry.is_some()))?;
    }
    let mut user = account::user(build::metadata(capture), &capture.spec.cluster_ref, listener, acls(capture));
    if let Some(user) = &mut user {
        account::admit(user, &state, "metadata.name, spec.topics and spec.acls define the pod's User: ")?;
    }
    Ok(ValidatedCapture { listener: listener.clone(), user, needs_registry: first_with_schemas(capture).is_some() })
}

/// The errors that depend on no other object, and that the schema does not find.
pub fn check_fields(capture: &Capture) -> Vec<ValidationError> {
    let (spec, mut errors) = (&capture.spec, Vec::new());
    let mut refuse = |reason, message| errors.push(ValidationError { reason, message });
    for (index, topic) in spec.topics.iter().enumerate() {
        if let Err(error) = TopicName::new(&topic.name) {
            refuse("InvalidName", format!("spec.topics[{index}].name: {error}; correct it"));
        }
    }
    for (index, _) in spec.restart.iter().enumerate().filter(|(_, entry)| entry.topic_id.parse::<TopicId>().is_err()) {
        refuse("InvalidRestart", format!("spec.restart[{index}].topicId: this is not the id of a topic; correct it"));
    }
    for (index, entry) in spec.resume.iter().enumerate() {
        if let Err(error) = TopicName::new(&entry.topic) {
            refuse("InvalidName", format!("spec.resume[{index}].topic: {error}; correct it"));
        }
    }
    errors.extend(pod_additions::of_workers(&build::given_pod(capture)).err());
    errors
}

impl ValidatedCapture {
    /// How the pod connects if it needs no User.
    pub fn without_login(&self) -> Connection {
        Connection { listener: self.listener.clone(), properties: client_properties::without_login(&self.listener) }
    }

    /// Whether the User's client files are in a ConfigMap. Otherwise they are in a Secret.
    pub fn has_config_map(&self) -> bool {
        self.listener.authentication == ListenerAuthentication::ServiceAccount
    }

    /// How the pod connects as the `live` User, given the Secret or the ConfigMap with its name.
    ///
    /// # Errors
    /// Fails if the User is not ready, or if its files do not describe the listener and the registry yet.
    pub fn with_login(
        &self,
        live: &User,
        secret: Option<&Secret>,
        config_map: Option<&ConfigMap>,
    ) -> Result<Connection, PhaseFailure> {
        let secret = secret.filter(|secret| account::has_files(live, secret, &self.listener));
        let files = config_map
            .filter(|found| is_controlled_by(*found, live.metadata.uid.as_deref()))
            .and_then(|found| found.data.as_ref())
            .filter(|files| files.get(BOOTSTRAP_SERVERS) == Some(&self.listener.bootstrap_servers));
        let properties = secret
            .and_then(|secret| text_of(secret, PROPERTIES))
            .or_else(|| files?.get(PROPERTIES).cloned())
            .filter(|file| !self.needs_registry || client_properties::registry_part(file).is_some());
        account::check(live, properties.is_some(), "the pod's")?;
        Ok(Connection { listener: self.listener.clone(), properties: properties.unwrap_or_default() })
    }
}

/// The User does not cover these names if the Cluster has no authentication or no authorization.
fn check_access(capture: &Capture, cluster: &ReferencedCluster) -> Result<(), ValidationError> {
    let (key, namespace, group) = (cluster_key(capture), capture.namespace().unwrap_or_default(), capture.group_id());
    let mut used = Vec::new();
    reference::check_access(cluster, &key, &namespace, &used)?;
    let topics = capture.spec.topics.iter().map(|topic| (NameKind::Topic, topic.name.as_str())).collect();
    for (field, names) in [("spec.topics", topics), ("spec.groupId", vec![(NameKind::Group, group.as_str())])] {
        used.extend(names);
        reference::check_access(cluster, &key, &namespace, &used)
            .map_err(|error| ValidationError { message: format!("{field}: {}", error.message), ..error })?;
    }
    Ok(())
}

/// `spec.acls` come first, so that errors have their indexes. The permission to read a topic includes its schemas. In the mode
/// `Latest`, the pod also asks whether the topic is compacted.
fn acls(capture: &Capture) -> Vec<AclRule> {
    let rule = |type_, name: String, operations| AclRule {
        type_: None,
        resource: AclResource { type_, name: Some(name), pattern_type: None },
        operations,
        host: None,
    };
    let mut on_topics = vec![AclOperation::Read];
    on_topics.extend((capture.spec.mode == Some(CaptureMode::Latest)).then_some(AclOperation::DescribeConfigs));
    let topics = capture.spec.topics.iter().map(|of| rule(AclResourceType::Topic, of.name.clone(), on_topics.clone()));
    let group = rule(AclResourceType::Group, capture.group_id(), vec![AclOperation::Read]);
    capture.spec.acls.iter().cloned().chain(topics).chain([group]).collect()
}

/// The index of the first topic that needs the schema registry.
fn first_with_schemas(capture: &Capture) -> Option<usize> {
    capture.spec.topics.iter().position(|topic| topic.value.unwrap_or_default() == ValueFormat::Registry)
}

/// Whether the registry accepts the User that a pod has on this listener.
fn may_use_registry(listener: &ClientListener) -> bool {
    use ListenerAuthentication::{None, Plain, Scram};
    listener.registry.as_ref().is_some_and(|registry| match (listener.authentication, registry.authentication) {
        (_, None) | (Scram(_), Plain) | (Plain, Scram(ScramMechanism::Sha512)) => true,
        (own, needed) => own == needed,
    })
}

fn check_registry(index: usize, listener: &ClientListener, is_in_spec: bool) -> Result<(), PhaseFailure> {
    let alternative = format!("or set spec.topics[{index}].value to Json or Bytes");
    let message = match &listener.registry {
        _ if may_use_registry(listener) => return Ok(()),
        None if is_in_spec => {
            let cause = "the Cluster's schema registry has no address yet; see the Cluster's conditions";
            return Err(wait((reference::CLUSTER_NOT_AVAILABLE, cause.to_owned())));
        }
        None => format!(
            "spec.topics[{index}]: its values need a schema registry; set spec.schemaRegistry of the Cluster, {alternative}"
        ),
        Some(_) => format!(
            "spec.listener: the accounts of listener {} cannot log in to the Cluster's schema registry; name the listener \
             in status.schemaRegistry of the Cluster, {alternative}",
            listener.name
        ),
    };
    Err(PhaseFailure { reason: "NoSchemaRegistry", message, stalled: true })
}

/// A pod does not follow a listener that has been removed, since the next one may be less secure.
fn choose_listener<'a>(
    capture: &Capture,
    listeners: &'a [Listener],
    cluster: &ReferencedCluster,
    present: Option<&str>,
) -> Result<&'a String, ValidationError> {
    let usable = || listeners.iter().filter(|listener| login(listener) != Some(AuthenticationType::OAuth));
    let (given, name) = (capture.spec.listener.as_ref(), &capture.spec.cluster_ref.name);
    let lacks_registry = |listener: &Listener| {
        let is_usable = cluster.listeners.iter().any(|of| of.name == listener.name && may_use_registry(of));
        first_with_schemas(capture).is_some() && !is_usable
    };
    let lost = present.filter(|present| given.is_none() && usable().all(|listener| listener.name != *present));
    let chosen = usable()
        .filter(|listener| given.is_none_or(|given| *given == listener.name))
        .min_by_key(|listener| (lacks_registry(listener), rank(listener, cluster.has_authorization, present)));
    let known: Vec<&str> = usable().map(|listener| listener.name.as_str()).collect();
    let problem = match (chosen, lost, given) {
        (Some(chosen), None, _) => return Ok(&chosen.name),
        (Some(_), Some(lost), _) => format!(
            "required, since the pod's listener {lost} was removed or changed to oauth; name another listener of Cluster {name}"
        ),
        (None, _, Some(given)) if !known.is_empty() => {
            format!("Cluster {name} has no listener {given} without oauth; use one of {}", known.join(", "))
        }
        (None, ..) => format!(
            "Cluster {name} has only listeners with oauth, for which the operator cannot create an account; add another listener"
        ),
    };
    Err(ValidationError { reason: UNKNOWN_LISTENER, message: format!("spec.listener: {problem}") })
}
