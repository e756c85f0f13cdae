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
    replicated::validate(KIND, spec, acls, present, cluster, operator)
}
