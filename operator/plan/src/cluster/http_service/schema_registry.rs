// SPDX-License-Identifier: Apache-2.0
//! Validates `spec.schemaRegistry`, and derives `status.schemaRegistry`, from which the Secrets of Users get its address.

use kube_core::ResourceExt;
use odradek_crds::Cluster;
use odradek_crds::cluster::Listener;
use odradek_crds::schema_registry::{SchemaRegistry, SchemaRegistryStatus};
use odradek_crds::security::AuthenticationType;
use odradek_crds::user::AclOperation::{Create, DescribeConfigs, Read, Write};
use odradek_crds::user::AclResourceType;

use super::fields::{self, Fields, allow, refusal};
use super::{Access, Account, HttpService, ServiceKind};
use crate::cluster::status::{NAME_TAKEN, ReconcileReport};
use crate::cluster::validate::{OperatorSettings, Pause, ValidatedCluster, ValidationError};

const KIND: ServiceKind = ServiceKind::SchemaRegistry;
/// One instance serves while the node of the other one fails or is drained.
const DEFAULT_REPLICAS: i32 = 2;
/// The default of `odradek registry --topic`.
const TOPIC: &str = "_schemas";
/// The default of `odradek registry --group`, which is also the transactional id.
const GROUP: &str = "schema-registry";
/// The feature level with transactional ids, by which a leader fences its predecessor.
const MIN_FEATURE_LEVEL: i32 = 5;

pub(super) fn validate(
    spec: &SchemaRegistry,
    cluster: &Cluster,
    operator: &OperatorSettings,
) -> Result<HttpService, ValidationError> {
    let listener = fields::listener(KIND, spec.listener.as_deref(), false, &cluster.spec.listeners)?;
    let fields = Fields {
        kind: KIND,
        public_url: spec.public_url.as_ref(),
        peers: &spec.network_policy_peers,
        resources: spec.resources.as_ref(),
        pod: spec.pod.as_ref(),
    };
    let mut service = fields.validate(listener, cluster, operator)?;
    check_feature_level(cluster)?;
    let has_login = service.access == Access::Login;
    service.replicas = spec.replicas.unwrap_or(DEFAULT_REPLICAS);
    service.account = account(listener, &cluster.spec.listeners)?;
    // Unlike SCRAM, HTTP sends the password itself.
    service.has_tls = spec.tls.unwrap_or(has_login || listener.tls == Some(true));
    // Otherwise the registry would be a way around the policy of the listener.
    service.peers.get_or_insert_with(|| listener.network_policy_peers.clone());
    let url = KIND.url(&KIND.host(&cluster.name_any(), &cluster.namespace().unwrap_or_default()), service.has_tls);
    let login = if has_login { "with their accounts of" } else { "without a login, like" };
    service.usage = format!("clients use {url} {login} listener {}", listener.name);
    Ok(service)
}

fn check_feature_level(cluster: &Cluster) -> Result<(), ValidationError> {
    // Brokers report 0 until they have a level.
    let Some(level @ 1..MIN_FEATURE_LEVEL) = cluster.status.as_ref().and_then(|status| status.feature_level) else {
        return Ok(());
    };
    let field = KIND.field();
    let message = format!("{field}: needs feature level {MIN_FEATURE_LEVEL}, and the cluster has {level}; raise it");
    Err(ValidationError { reason: "FeatureLevelTooLow", message })
}

/// The account that reads and writes the schemas; `None` for a listener without authentication.
fn account(callers: &Listener, all: &[Listener]) -> Result<Option<Account>, ValidationError> {
    let acls = vec![
        allow(AclResourceType::Topic, Some(TOPIC), &[Read, Write, Create, DescribeConfigs]),
        allow(AclResourceType::Group, Some(GROUP), &[Read]),
        allow(AclResourceType::TransactionalId, Some(GROUP), &[Write]),
    ];
    if fields::authentication(callers) != Some(AuthenticationType::OAuth) {
        return Ok(fields::account(callers, acls));
    }
    fields::account(fields::listener(KIND, None, false, all)?, acls).map(Some).ok_or_else(|| {
        let problem = format!(
            "listener: listener {} accepts only tokens, which the operator cannot issue; add a listener with \
             authentication by scram-sha-512 for the registry's own account",
            callers.name
        );
        refusal(KIND, "NoAccount", &problem)
    })
}

/// Has the address before the registry runs, so that the first Secret of a User is complete.
pub(in crate::cluster) fn status(
    valid: &ValidatedCluster,
    report: &ReconcileReport,
    previous: Option<SchemaRegistryStatus>,
) -> Option<SchemaRegistryStatus> {
    // Clients must not send their passwords to the Service of another owner.
    let is_taken = report.http_services.iter().any(|of| of.type_ == KIND.condition() && of.reason == NAME_TAKEN);
    if is_taken && !report.observed.services.contains_key(&KIND.name(&valid.name)) {
        return None;
    }
    let mut status = match valid.http_services.get(&KIND) {
        _ if valid.pause == Pause::Everything => previous?,
        None => return None,
        Some(Err(_)) => previous?,
        Some(Ok(service)) => SchemaRegistryStatus {
            url: KIND.url(&KIND.host(&valid.name, &valid.namespace), service.has_tls),
            public_url: service.public_url.clone(),
            listener: service.listener.clone(),
            certificates: previous.filter(|_| service.has_tls).unwrap_or_default().certificates,
        },
    };
    // While the certificates cannot be read, those of the previous status stay.
    if status.url.starts_with("https:") && !report.certificates.authority.is_empty() {
        status.certificates.clone_from(&report.certificates.authority);
    }
    Some(status)
}
