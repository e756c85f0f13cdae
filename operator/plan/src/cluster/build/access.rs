// SPDX-License-Identifier: Apache-2.0
//! Builds the brokers' ServiceAccount, Leases and Role, and the Secret that authenticates them to each other.

use k8s_openapi::ByteString;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use k8s_openapi::api::rbac::v1::{PolicyRule, Role, RoleBinding, RoleRef, Subject};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use odradek_crds::names;

use super::owned_metadata;
use crate::cluster::validated::ValidatedCluster;

/// Name of the file in the Secret.
pub(super) const SECRET_FILE: &str = "secret";

/// A ServiceAccount whose pods mount their token explicitly.
pub(crate) fn service_account(metadata: ObjectMeta) -> ServiceAccount {
    ServiceAccount { metadata, automount_service_account_token: Some(false), ..ServiceAccount::default() }
}

/// The brokers may use only the Leases of their own cluster, by name. A broker creates a missing Lease with a PUT,
/// which the API server authorizes by name too.
pub(super) fn role(valid: &ValidatedCluster) -> Role {
    let leases = std::iter::once(names::controller_lease(&valid.name))
        .chain(valid.brokers.iter().map(|broker| names::broker_lease(&valid.name, broker.id)));
    Role {
        metadata: owned_metadata(valid, names::service_account(&valid.name), None),
        rules: Some(vec![PolicyRule {
            api_groups: Some(vec!["coordination.k8s.io".into()]),
            resources: Some(vec!["leases".into()]),
            resource_names: Some(leases.collect()),
            verbs: ["get", "create", "update", "watch"].map(str::to_owned).into(),
            ..PolicyRule::default()
        }]),
    }
}

/// Gives the Role with this name to the ServiceAccount with this name.
pub(super) fn role_binding(metadata: ObjectMeta) -> RoleBinding {
    let account = metadata.name.clone().unwrap_or_default();
    RoleBinding {
        role_ref: RoleRef { api_group: "rbac.authorization.k8s.io".into(), kind: "Role".into(), name: account.clone() },
        subjects: Some(vec![Subject {
            kind: "ServiceAccount".into(),
            name: account,
            namespace: metadata.namespace.clone(),
            ..Subject::default()
        }]),
        metadata,
    }
}

/// The Lease of a broker. The brokers write its holder.
pub(super) fn broker_lease(valid: &ValidatedCluster, id: i32) -> Lease {
    Lease {
        metadata: owned_metadata(valid, names::broker_lease(&valid.name, id), None),
        spec: Some(LeaseSpec::default()),
    }
}

/// The Secret that authenticates the brokers to each other, with this content.
pub fn secret(valid: &ValidatedCluster, content: Vec<u8>) -> Secret {
    Secret {
        metadata: owned_metadata(valid, valid.secret.clone(), None),
        type_: Some("Opaque".into()),
        data: Some([(SECRET_FILE.to_owned(), ByteString(content))].into()),
        ..Secret::default()
    }
}
