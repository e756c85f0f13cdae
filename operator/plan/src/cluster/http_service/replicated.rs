// SPDX-License-Identifier: Apache-2.0
//! Validates the fields of the services with several instances.

use kube_core::ResourceExt;
use odradek_crds::Cluster;
use odradek_crds::cluster::Listener;
use odradek_crds::http_service::ReplicatedService;
use odradek_crds::security::AuthenticationType;
use odradek_crds::user::AclRule;

use super::fields::{self, refusal};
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
    cluster: &Cluster,
    operator: &OperatorSettings,
) -> Result<HttpService, ValidationError> {
    let listener = fields::listener(kind, spec.listener.as_deref(), false, &cluster.spec.listeners)?;
    let mut service = fields::validate(kind, &spec.workload, spec.public_url.as_ref(), listener, cluster, operator)?;
    let has_login = service.access == Access::Login;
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

/// The service's own account; `None` for a listener without authentication.
fn account(
    kind: ServiceKind,
    acls: Vec<AclRule>,
    callers: &Listener,
    all: &[Listener],
) -> Result<Option<Account>, ValidationError> {
    if fields::authentication(callers) != Some(AuthenticationType::OAuth) {
        return Ok(fields::account(callers, acls));
    }
    fields::account(fields::listener(kind, None, false, all)?, acls).map(Some).ok_or_else(|| {
        let problem = format!(
            "listener: listener {} accepts only tokens, which the operator cannot issue; add a listener with \
             authentication by scram-sha-512 for the {}'s own account",
            callers.name,
            kind.title()
        );
        refusal(kind, "NoAccount", &problem)
    })
}
