// SPDX-License-Identifier: Apache-2.0
//! Decisions about `spec.console`: its listener, how visitors log in, and the next step. Does no I/O.
//!
//! The console has its own condition. None of its problems is a problem of the brokers, or a part of `Ready`.

pub mod condition;

use k8s_openapi::api::core::v1::ResourceRequirements;
use odradek_crds::cluster::{Listener, ListenerType};
use odradek_crds::console::{Console, Oidc};
use odradek_crds::security::AuthenticationType;
use odradek_crds::user::{self, SecretKeyRef};
use odradek_crds::{Cluster, ClusterSpec, names};

use super::ObservedCluster;
use super::client_access::{self, ClientListener};
use super::validate::{OperatorSettings, Pause, ValidatedCluster, ValidationError, requirements};
use crate::conditions::{self, ConditionStatus, NewCondition, new_condition};

/// A valid `spec.console`.
#[derive(Clone, Debug, PartialEq)]
pub struct ValidatedConsole {
    /// The field itself.
    pub spec: Console,
    /// Name of the listener that the console uses.
    pub listener: String,
    /// Who reaches the console, and how they log in.
    pub access: Access,
    /// Name and tag of the image.
    pub image: String,
    /// Pull policy; `None` for the default of Kubernetes.
    pub pull_policy: Option<String>,
    /// Compute resources of the container; `None` for the defaults.
    pub resources: Option<ResourceRequirements>,
}

/// Who reaches the console, and how they log in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// With a password. The console has a User of its own, with this kind of password.
    Password(user::AuthenticationType),
    /// Through a provider. The listener accepts only tokens, which the operator cannot issue, so the console has no User.
    Oidc {
        /// URL of the provider.
        issuer: String,
        /// Id of the console at the provider.
        client_id: String,
        /// Where the client secret is.
        client_secret: Option<SecretKeyRef>,
        /// The scopes to request; `None` for the default of the console.
        scope: Option<String>,
    },
    /// Without a login, only on the pod's loopback address, which `kubectl port-forward` reaches.
    Loopback,
    /// Without a login, for everyone who reaches the Service.
    Anonymous,
}

/// What a reconciliation does about the console.
#[derive(Debug)]
pub enum Step<'a> {
    /// Nothing, without any request: the Cluster has no console, and no object of a former one.
    Nothing,
    /// Changes nothing, and reports this condition.
    Report(NewCondition),
    /// Deletes the objects.
    Remove,
    /// Writes the objects of a console for this listener.
    Write(&'a ValidatedConsole, ClientListener),
}

/// Validates `spec.console`; `None` if the Cluster has none.
pub(super) fn validate(
    spec: &ClusterSpec,
    operator: &OperatorSettings,
) -> Option<Result<ValidatedConsole, ValidationError>> {
    let console = spec.console.as_ref()?;
    Some(listener(console, &spec.listeners).and_then(|listener| {
        Ok(ValidatedConsole {
            spec: console.clone(),
            listener: listener.name.clone(),
            access: access(console, listener)?,
            image: format!("{}:{}", operator.console_repository, operator.version),
            pull_policy: operator.pull_policy.clone(),
            resources: console.resources.as_ref().map(requirements),
        })
    }))
}

/// Decides the next step.
pub fn step<'a>(cluster: &Cluster, valid: &'a ValidatedCluster, observed: &ObservedCluster) -> Step<'a> {
    // The Service is created first and deleted last, and each reconciliation lists it anyway. The condition covers a Service
    // that a user has deleted.
    let has_service = observed.services.contains_key(&names::console(&valid.name));
    let status = cluster.status.as_ref();
    let has_condition = status.is_some_and(|status| conditions::find(&status.conditions, condition::TYPE).is_some());
    let console = match &valid.console {
        None if !has_service && !has_condition => return Step::Nothing,
        _ if valid.pause == Pause::Everything => {
            let message = "spec.paused is true, so the operator neither changes nor checks the console";
            return Step::Report(new_condition(condition::TYPE, ConditionStatus::Unknown, condition::PAUSED, message));
        }
        None => return Step::Remove,
        Some(Err(error)) => {
            let kept = if has_service { "; until then the console keeps its present settings" } else { "" };
            return Step::Report(condition::not_ready(error.reason, format!("{}{kept}", error.message)));
        }
        Some(Ok(console)) => console,
    };
    // Without brokers, the cluster id in the annotations of the objects is not known yet.
    let mut listeners = client_access::listeners(cluster).into_iter().filter(|_| !valid.brokers.is_empty());
    let Some(listener) = listeners.find(|listener| listener.name == console.listener) else {
        let message = format!("listener {} has no address yet; see the condition Ready", console.listener);
        return Step::Report(condition::not_ready(condition::WAITING_FOR_BROKERS, message));
    };
    Step::Write(console, listener)
}

fn authentication(listener: &Listener) -> Option<AuthenticationType> {
    listener.authentication.as_ref().map(|authentication| authentication.type_)
}

/// The named listener, or else the most suitable one. [`access`] refuses one that does not fit.
fn listener<'a>(console: &Console, listeners: &'a [Listener]) -> Result<&'a Listener, ValidationError> {
    let rank = |listener: &&Listener| {
        let login = match authentication(listener) {
            Some(AuthenticationType::OAuth) if console.oidc.is_some() => 0,
            Some(AuthenticationType::ScramSha512 | AuthenticationType::ScramSha256 | AuthenticationType::Plain) => 1,
            None => 2,
            Some(AuthenticationType::OAuth) => 3,
            Some(AuthenticationType::Tls) => 4,
        };
        (login, listener.type_ != ListenerType::Internal, listener.tls != Some(true))
    };
    let is_meant = |listener: &&Listener| console.listener.as_ref().is_none_or(|name| *name == listener.name);
    listeners.iter().filter(is_meant).min_by_key(rank).ok_or_else(|| {
        let name = console.listener.as_deref().unwrap_or_default();
        let known: Vec<&str> = listeners.iter().map(|listener| listener.name.as_str()).collect();
        let message = format!("spec.console.listener: spec.listeners has no {name:?}; use one of {}", known.join(", "));
        ValidationError { reason: "UnknownListener", message }
    })
}

fn access(console: &Console, listener: &Listener) -> Result<Access, ValidationError> {
    let name = &listener.name;
    let refuse = |reason, message| Err(ValidationError { reason, message });
    if listener.authentication.is_some() && console.public_url.as_ref().is_some_and(|url| url.starts_with("http://")) {
        let message =
            "spec.console.publicUrl: a login needs HTTPS; let the Ingress end TLS, and use its https:// address";
        return refuse("HttpsRequired", message.to_owned());
    }
    let provider = listener.authentication.as_ref().and_then(|authentication| authentication.oauth.as_ref());
    if let Some(Oidc { issuer, client_id, client_secret_ref, scope }) = console.oidc.clone() {
        let Some(provider) = provider else {
            let message = format!(
                "spec.console.oidc: listener {name} accepts no tokens; use a listener with authentication by oauth, or \
                 remove the field"
            );
            return refuse("NoOAuthListener", message);
        };
        let issuer = issuer.unwrap_or_else(|| provider.issuer.clone());
        return Ok(Access::Oidc { issuer, client_id, client_secret: client_secret_ref, scope });
    }
    match authentication(listener) {
        // Brokers check the passwords of PLAIN against the credentials of SCRAM.
        Some(AuthenticationType::ScramSha512 | AuthenticationType::Plain) => {
            Ok(Access::Password(user::AuthenticationType::ScramSha512))
        }
        Some(AuthenticationType::ScramSha256) => Ok(Access::Password(user::AuthenticationType::ScramSha256)),
        Some(AuthenticationType::OAuth) => refuse(
            "OidcRequired",
            format!(
                "spec.console.oidc: required, since listener {name} accepts only tokens; set it, or use a listener with \
                 passwords"
            ),
        ),
        Some(AuthenticationType::Tls) => refuse(
            "NoLogin",
            format!(
                "spec.console.listener: listener {name} asks for client certificates, with which visitors cannot log in; \
                 use a listener with authentication by scram-sha-512, scram-sha-256, plain or oauth"
            ),
        ),
        None if console.allow_anonymous == Some(true) => Ok(Access::Anonymous),
        None if console.public_url.is_some() => refuse(
            "AnonymousNotAllowed",
            format!(
                "spec.console.publicUrl: listener {name} has no authentication, so only kubectl port-forward reaches the \
                 console; use a listener with authentication, or set spec.console.allowAnonymous to admit everyone"
            ),
        ),
        None => Ok(Access::Loopback),
    }
}
