// SPDX-License-Identifier: Apache-2.0
//! Validates `spec.restProxy`.

use odradek_crds::Cluster;
use odradek_crds::rest_proxy::{Dialect, RestProxy};
use odradek_crds::user::AclOperation::{Create, DescribeConfigs, Read, Write};
use odradek_crds::user::AclResourceType;

use super::fields::allow;
use super::present::PresentService;
use super::{HttpService, ServiceKind, replicated};
use crate::cluster::operator_settings::OperatorSettings;
use crate::failure::ValidationError;

/// The topic with the consumer instances. For everything else, the proxy uses the account of its caller.
const TOPIC: &str = "_rest_consumers";

pub(super) fn validate(
    spec: &RestProxy,
    present: &PresentService,
    cluster: &Cluster,
    operator: &OperatorSettings,
) -> Result<HttpService, ValidationError> {
    let acls = vec![allow(AclResourceType::Topic, Some(TOPIC), &[Read, Write, Create, DescribeConfigs])];
    let mut service = replicated::validate(ServiceKind::RestProxy, &spec.service, acls, present, cluster, operator)?;
    service.arguments.extend((spec.dialect == Some(Dialect::Strimzi)).then(|| "--dialect=strimzi".to_owned()));
    service.arguments.extend(spec.cors_origins.iter().map(|origin| format!("--cors-origin={origin}")));
    service.arguments.extend(spec.trusted_proxies.iter().map(|network| format!("--trusted-proxy={network}")));
    Ok(service)
}
