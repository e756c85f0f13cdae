// SPDX-License-Identifier: Apache-2.0
//! Validates the fields of the services with several instances.

use kube_core::ResourceExt;
use odradek_crds::Cluster;
use odradek_crds::cluster::Listener;
use odradek_crds::http_service::ReplicatedService;
use odradek_crds::security::AuthenticationType;
use odradek_crds::user::AclRule;

use super::fields::{self, refusal};
use super::present::PresentService;
use super::{Access, Account, HttpService, ServiceKind};
use crate::cluster::operator_settings::OperatorSettings;
use crate::failure::ValidationError;

/// One instance serves while the node of the other one fails or is drained.
const DEFAULT_REPLICAS: i32 = 2;

/// `acls` are the permissions of the service's own account.
pub(super) fn validate(
    kind: ServiceKind,
    spec: &ReplicatedService,
    acls: Vec<AclRule>,
    present: &PresentService,
    cluster: &Cluster,
    operator: &OperatorSettings,
) -> Result<HttpService, ValidationError> {
    let kept = present.listener.as_deref();
    let listener = fields::listener(kind, spec.listener.as_deref(), kept, false, &cluster.spec.listeners)?;
    let mut service = fields::validate(kind, &spec.workload, spec.public_url.as_ref(), listener, cluster, operator)?;
    let has_login = service.access == Access::Login;
    if !has_login && spec.allow_anonymous != Some(true) {
        let is_kept = kept == Some(listener.name.as_str());
        if spec.public_url.is_some() {
            return Err(refuse_anonymous(kind, "publicUrl", listener));
        } else if is_kept && present.has_login {
            return Err(refuse_anonymous(kind, "listener", listener));
        }
    }
    service.replicas = spec.replicas.unwrap_or(DEFAULT_REPLICAS);
    service.account = account(kind, acls, listener, &cluster.spec.listeners)?;
    // Unlike SCRAM, HTTP sends the password itself.
    service.has_tls = spec.tls.unwrap_or(has_login || listener.tls == Some(true));
    // Otherwise the service would be a way around the policy of the listener.
    service.peers.get_or_insert_with(|| listener.network_policy_peers.clone());
    let url = kind.url(&kind.host(&cluster.name_any(), &cluster.namespace().unwrap_or_default()), service.has_tls);
    let login = if has_login { "with their accounts for" } else { "without a login, as they do on" };
    service.usage = format!("clients use {url} {login} listener {}", listener.name);
    Ok(service)
}

fn refuse_anonymous(kind: ServiceKind, field: &str, listener: &Listener) -> ValidationError {
    let problem = format!(
        "{field}: listener {} has no authentication, so everyone who reaches the {} could use it without a login; use \
         a listener with authentication, or set {}.allowAnonymous",
        listener.name,
        kind.title(),
        kind.field()
    );
    refusal(kind, "AnonymousNotAllowed", &problem)
}

/// The service's own account; `None` for a listener without authentication.
fn account(
    kind: ServiceKind,
    acls: Vec<AclRule>,
    callers: &Listener,
    all: &[Listener],
) -> Result<Option<Account>, ValidationError> {
    if !fields::authentication(callers).is_some_and(AuthenticationType::uses_tokens) {
        return Ok(fields::account(callers, acls));
    }
    fields::account(fields::listener(kind, None, None, false, all)?, acls).map(Some).ok_or_else(|| {
        let problem = format!(
            "listener: listener {} accepts only tokens, which the operator cannot issue; add a listener with \
             authentication by scram-sha-512 for the {}'s own account",
            callers.name,
            kind.title()
        );
        refusal(kind, "NoAccount", &problem)
    })
}
