// SPDX-License-Identifier: Apache-2.0
//! Validates the fields that all HTTP services have, and chooses their listeners.

use odradek_crds::Cluster;
use odradek_crds::cluster::{Listener, ListenerType};
use odradek_crds::http_service::ServiceWorkload;
use odradek_crds::security::AuthenticationType;
use odradek_crds::template::PodTemplate;
use odradek_crds::user::{self, AclOperation, AclResource, AclResourceType, AclRule};

use super::{Access, Account, HttpService, ServiceKind, present};
use crate::cluster::operator_settings::OperatorSettings;
use crate::cluster::pod_additions;
use crate::failure::ValidationError;
use crate::quantity::requirements;

/// A service with one pod for the callers of this listener, without TLS, account and options of its own.
pub(super) fn validate(
    kind: ServiceKind,
    workload: &ServiceWorkload,
    public_url: Option<&String>,
    listener: &Listener,
    cluster: &Cluster,
    operator: &OperatorSettings,
) -> Result<HttpService, ValidationError> {
    let has_login = listener.authentication.is_some();
    if has_login && public_url.is_some_and(|url| url.starts_with("http://")) {
        let problem = "publicUrl: a login needs HTTPS; let the Ingress terminate TLS, and use its https:// address";
        return Err(refusal(kind, "HttpsRequired", problem));
    }
    if authentication(listener) == Some(AuthenticationType::Tls) {
        let problem = format!(
            "listener: listener {} asks for client certificates, which callers cannot use to log in to this service; \
             use a listener with authentication by scram-sha-512, scram-sha-256, plain or oauth",
            listener.name
        );
        return Err(refusal(kind, "NoLogin", &problem));
    }
    let peers = (!workload.network_policy_peers.is_empty()).then(|| workload.network_policy_peers.clone());
    if peers.is_some()
        && let Some(message) = operator.omitted.refuse_field(&format!("{}.networkPolicyPeers", kind.field()))
    {
        return Err(ValidationError { reason: "NoNetworkPolicy", message });
    }
    let given = workload.pod.clone().unwrap_or_default();
    let additions = pod_additions::of_service(kind.field(), &given)?;
    // The rest of that template is for brokers, whose nodes and priority a service should not share.
    let of_brokers = cluster.spec.template.as_ref().and_then(|template| template.pod.as_ref());
    Ok(HttpService {
        kind,
        replicas: 1,
        listener: listener.name.clone(),
        record: present::record(listener),
        access: if has_login { Access::Login } else { Access::Anonymous },
        account: None,
        has_tls: false,
        public_url: public_url.cloned(),
        peers,
        arguments: Vec::new(),
        secret_files: Vec::new(),
        rules: Vec::new(),
        image: operator.console_image(),
        pull_policy: operator.pull_policy.clone(),
        resources: workload.resources.as_ref().map(requirements),
        pod: PodTemplate {
            options: given.options,
            image_pull_secrets: of_brokers.map_or_default(|pod| pod.image_pull_secrets.clone()),
            ..PodTemplate::default()
        },
        additions,
        usage: String::new(),
    })
}

/// `problem` begins with the name of a field of the service.
pub(super) fn refusal(kind: ServiceKind, reason: &'static str, problem: &str) -> ValidationError {
    ValidationError { reason, message: format!("{}.{problem}", kind.field()) }
}

pub(super) fn authentication(listener: &Listener) -> Option<AuthenticationType> {
    listener.authentication.as_ref().map(|authentication| authentication.type_)
}

/// The named listener, or else the `kept` one of an existing service, or else the most suitable one. The result may
/// still not fit.
pub(super) fn listener<'a>(
    kind: ServiceKind,
    name: Option<&str>,
    kept: Option<&str>,
    prefers_tokens: bool,
    listeners: &'a [Listener],
) -> Result<&'a Listener, ValidationError> {
    let rank = |listener: &&Listener| {
        let login = match authentication(listener) {
            Some(AuthenticationType::OAuth) if prefers_tokens => 0,
            Some(AuthenticationType::ScramSha512 | AuthenticationType::ScramSha256 | AuthenticationType::Plain) => 1,
            None => 2,
            Some(AuthenticationType::OAuth) => 3,
            Some(AuthenticationType::ServiceAccount) => 4,
            Some(AuthenticationType::Tls) => 5,
        };
        (login, listener.type_ != ListenerType::Internal, listener.tls != Some(true))
    };
    let is_meant = |listener: &&Listener| name.or(kept).is_none_or(|name| name == listener.name);
    listeners.iter().filter(is_meant).min_by_key(rank).ok_or_else(|| {
        let known: Vec<&str> = listeners.iter().map(|listener| listener.name.as_str()).collect();
        let problem = match name {
            Some(name) => format!("spec.listeners has no {name:?}"),
            None => format!("required, since its current listener {} was removed", kept.unwrap_or_default()),
        };
        refusal(kind, "UnknownListener", &format!("listener: {problem}; use one of {}", known.join(", ")))
    })
}

/// An account with these permissions; `None` if the listener accepts no passwords.
pub(super) fn account(listener: &Listener, acls: Vec<AclRule>) -> Option<Account> {
    let type_ = match authentication(listener)? {
        // Brokers check the passwords of PLAIN against the credentials of SCRAM.
        AuthenticationType::ScramSha512 | AuthenticationType::Plain => user::AuthenticationType::ScramSha512,
        AuthenticationType::ScramSha256 => user::AuthenticationType::ScramSha256,
        AuthenticationType::OAuth | AuthenticationType::ServiceAccount | AuthenticationType::Tls => return None,
    };
    Some(Account { listener: listener.name.clone(), type_, acls })
}

pub(super) fn allow(type_: AclResourceType, name: Option<&str>, operations: &[AclOperation]) -> AclRule {
    let resource = AclResource { type_, name: name.map(str::to_owned), pattern_type: None };
    AclRule { type_: None, resource, operations: operations.to_vec(), host: None }
}
