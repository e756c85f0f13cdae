// SPDX-License-Identifier: Apache-2.0
//! Records the listener of an HTTP service, so that its default is chosen only once.
//!
//! Otherwise an edit of `spec.listeners` could move a REST proxy from a listener with passwords to one without a login.
//! The record consists of annotations of the Service, because backups restore annotations but no status.

use std::collections::BTreeMap;

use kube_core::ResourceExt;
use odradek_crds::cluster::Listener;
use odradek_crds::{Cluster, names};

use super::ServiceKind;
use crate::cluster::ObservedCluster;

/// Annotation of a Service whose callers have to log in.
const LOGIN_ANNOTATION: &str = "odradek.dev/login";

/// What earlier reconciliations have decided about a service. All fields are empty for a new service.
pub(super) struct PresentService {
    /// Name of the listener for its callers.
    pub(super) listener: Option<String>,
    /// Whether the record says that callers have to log in.
    pub(super) has_login: bool,
}

impl PresentService {
    pub(super) fn read(kind: ServiceKind, cluster: &Cluster, observed: &ObservedCluster) -> Self {
        let live = observed.services.get(&kind.name(&cluster.name_any()));
        let recorded = live.and_then(|live| live.annotations().get(names::LISTENER_ANNOTATION));
        let status = cluster.status.as_ref().and_then(|status| match kind {
            ServiceKind::SchemaRegistry => status.schema_registry.as_ref(),
            ServiceKind::RestProxy => status.rest_proxy.as_ref(),
            ServiceKind::Console => None,
        });
        Self {
            listener: recorded.or(status.map(|status| &status.listener)).cloned(),
            has_login: live.is_some_and(|live| live.annotations().contains_key(LOGIN_ANNOTATION)),
        }
    }
}

/// The annotations that record this listener.
pub(super) fn record(listener: &Listener) -> BTreeMap<String, String> {
    let mut annotations = BTreeMap::from([(names::LISTENER_ANNOTATION.to_owned(), listener.name.clone())]);
    if listener.authentication.is_some() {
        annotations.insert(LOGIN_ANNOTATION.to_owned(), "required".to_owned());
    }
    annotations
}
