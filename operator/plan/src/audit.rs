// SPDX-License-Identifier: Apache-2.0
//! Names the resource behind a change of the operator in the audit log of the brokers. See docs/protocol/audit-log.md.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// Runs `work`, and lets the audit log of the brokers name this resource for the changes that it makes.
pub fn on_behalf_of<F: Future>(kind: &str, resource: &ObjectMeta, work: F) -> impl Future<Output = F::Output> + use<F> {
    let [namespace, name, uid] = [&resource.namespace, &resource.name, &resource.uid].map(Option::as_deref);
    let mut text = format!("{kind} {}/{}", namespace.unwrap_or_default(), name.unwrap_or_default());
    if let Some((uid, generation)) = uid.zip(resource.generation) {
        text = format!("{text} uid={uid} generation={generation}");
    }
    odradek_wire::via::scope(Some(text.into()), work)
}
