// SPDX-License-Identifier: Apache-2.0
//! Validates `spec.schemaRegistry`.

use odradek_crds::Cluster;
use odradek_crds::http_service::ReplicatedService;
use odradek_crds::user::AclOperation::{Create, DescribeConfigs, Read, Write};
use odradek_crds::user::AclResourceType;

use super::fields::allow;
use super::present::PresentService;
use super::{HttpService, ServiceKind, replicated};
use crate::cluster::operator_settings::OperatorSettings;
use crate::failure::ValidationError;

const KIND: ServiceKind = ServiceKind::SchemaRegistry;
/// The default of `odradek registry --topic`.
const TOPIC: &str = "_schemas";
/// The default of `odradek registry --group`, which is also the transactional id.
const GROUP: &str = "schema-registry";
/// The feature level with transactional ids, by which a leader fences its predecessor.
const MIN_FEATURE_LEVEL: i32 = 5;

pub(super) fn validate(
    spec: &ReplicatedService,
    present: &PresentService,
    cluster: &Cluster,
    operator: &OperatorSettings,
) -> Result<HttpService, ValidationError> {
    let acls = vec![
        allow(AclResourceType::Topic, Some(TOPIC), &[Read, Write, Create, DescribeConfigs]),
        allow(AclResourceType::Group, Some(GROUP), &[Read]),
        allow(AclResourceType::TransactionalId, Some(GROUP), &[Write]),
    ];
    let service = replicated::validate(KIND, spec, acls, present, cluster, operator)?;
    check_feature_level(cluster)?;
    Ok(service)
}

fn check_feature_level(cluster: &Cluster) -> Result<(), ValidationError> {
    // Brokers report 0 until they have a level.
    let Some(level @ 1..MIN_FEATURE_LEVEL) = cluster.status.as_ref().and_then(|status| status.feature_level) else {
        return Ok(());
    };
    let field = KIND.field();
    let message = format!(
        "{field}: needs feature level {MIN_FEATURE_LEVEL}, but the cluster is at level {level}; raise the cluster's \
         feature level"
    );
    Err(ValidationError { reason: "FeatureLevelTooLow", message })
}
