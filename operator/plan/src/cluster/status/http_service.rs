// SPDX-License-Identifier: Apache-2.0
//! The status of an HTTP service with several instances, from which the Secrets of Users get its address.

use odradek_crds::http_service::ServiceStatus;

use super::ReconcileReport;
use crate::cluster::http_service::ServiceKind;
use crate::cluster::validated::{Pause, ValidatedCluster};
use crate::failure::NAME_TAKEN;

/// Has the address before the service runs, so that the first Secret of a User is complete.
pub(super) fn status(
    kind: ServiceKind,
    valid: &ValidatedCluster,
    report: &ReconcileReport,
    previous: Option<ServiceStatus>,
) -> Option<ServiceStatus> {
    // Clients must not send their passwords to the Service of another owner.
    let is_taken = report.http_services.iter().any(|of| of.type_ == kind.condition() && of.reason == NAME_TAKEN);
    if is_taken && !report.observed.services.contains_key(&kind.name(&valid.name)) {
        return None;
    }
    let mut status = match valid.http_services.get(&kind) {
        _ if valid.pause == Pause::Everything => previous?,
        None => return None,
        Some(Err(_)) => previous?,
        Some(Ok(service)) => ServiceStatus {
            url: kind.url(&kind.host(&valid.name, &valid.namespace), service.has_tls),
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
