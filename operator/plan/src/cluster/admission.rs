// SPDX-License-Identifier: Apache-2.0
//! Finds out in advance whether Kubernetes will admit the next pod of a broker. Does no I/O.
//!
//! Pod Security, quotas and policies reject pods, not their StatefulSet. Without this check, the operator would learn
//! of a rejection only after the running pod was gone.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, ResourceQuota};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube_core::{Resource, ResourceExt};

use crate::quantity::bytes;

/// The pod that the controller of `live` creates once it has the template of `desired`, for a dry run.
pub fn next_pod(live: &StatefulSet, desired: &StatefulSet) -> Pod {
    let template = desired.spec.as_ref().map_or_default(|spec| spec.template.clone());
    // Blocking the owner's deletion needs another permission.
    let owner = live.controller_owner_ref(&()).map(|owner| OwnerReference { block_owner_deletion: None, ..owner });
    let metadata = ObjectMeta {
        name: Some(format!("{}-0", live.name_any())),
        namespace: live.namespace(),
        owner_references: Some(owner.into_iter().collect()),
        ..template.metadata.unwrap_or_default()
    };
    Pod { metadata, spec: template.spec, status: None }
}

/// Whether a refusal is that of a ResourceQuota which has room once the `present` pod is gone. Only its message has the numbers.
pub fn fits_quota_without(present: &Pod, refusal: &str) -> bool {
    let amounts = |title: &str| {
        let list = refusal.split_once(title).and_then(|(_, rest)| rest.split(' ').next()).unwrap_or_default();
        list.split(',').filter_map(|amount| amount.split_once('=')).map(|(name, value)| (name, bytes(value)))
    };
    let amount = |title, resource| amounts(title).find(|(name, _)| *name == resource).map_or(0.0, |(_, value)| value);
    refusal.contains("exceeded quota: ")
        && amounts("requested: ").all(|(resource, requested)| {
            let needed = amount("used: ", resource) - usage(present, resource) + requested;
            fits(needed, amount("limited: ", resource))
        })
}

/// Describes a quota that has no room for `next` in place of `present`. A refusal names only one of several quotas. Those with
/// scopes may not apply, and are skipped.
pub fn exceeded_quota(quotas: &[ResourceQuota], present: &Pod, next: &Pod) -> Option<String> {
    quotas.iter().find_map(|quota| {
        quota.spec.as_ref().filter(|spec| spec.scopes.is_none() && spec.scope_selector.is_none())?;
        let status = quota.status.as_ref()?;
        status.hard.iter().flatten().find_map(|(resource, limit)| {
            let (used, requested) = (status.used.as_ref()?.get(resource)?, usage(next, resource));
            let needed = bytes(&used.0) - usage(present, resource) + requested;
            (requested > 0.0 && !fits(needed, bytes(&limit.0))).then(|| {
                format!(
                    "exceeded quota: {}, used: {resource}={}, limited: {resource}={}",
                    quota.name_any(),
                    used.0,
                    limit.0
                )
            })
        })
    })
}

/// Tolerates rounding errors.
fn fits(needed: f64, limit: f64) -> bool {
    needed <= limit * (1.0 + 1e-9)
}

/// At least what a pod counts for a resource of a quota: init containers are added up, as if all were sidecars.
fn usage(pod: &Pod, resource: &str) -> f64 {
    if matches!(resource, "pods" | "count/pods") {
        return 1.0;
    }
    let limit = resource.strip_prefix("limits.");
    let name = limit.or_else(|| resource.strip_prefix("requests.")).unwrap_or(resource);
    let containers =
        pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let resources = containers.filter_map(|container| container.resources.as_ref());
    let lists = resources.map(|resources| if limit.is_some() { &resources.limits } else { &resources.requests });
    let overhead = pod.spec.iter().map(|spec| &spec.overhead);
    lists.chain(overhead).filter_map(|list| list.as_ref()?.get(name)).map(|quantity| bytes(&quantity.0)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_quota_needs_room() {
        let pod = |cpu: &str| -> Pod {
            let yaml = "{metadata: {}, spec: {containers: [{name: kafka, resources: {requests: {cpu: CPU}}}]}}";
            serde_yaml::from_str(&yaml.replace("CPU", cpu)).unwrap()
        };
        let yaml = "[{metadata: {name: a}, spec: {}, status: {hard: {pods: '1'}, used: {pods: '1'}}}, \
                    {metadata: {name: b}, spec: {}, status: {hard: {cpu: 150m}, used: {cpu: 100m}}}]";
        let quotas: Vec<ResourceQuota> = serde_yaml::from_str(yaml).unwrap();
        assert_eq!(exceeded_quota(&quotas, &pod("100m"), &pod("150m")), None);
        assert!(exceeded_quota(&quotas, &pod("100m"), &pod("151m")).unwrap().starts_with("exceeded quota: b,"));
    }

    #[test]
    fn a_full_quota_has_room_for_a_replacement_of_the_same_size() {
        let yaml = "{metadata: {}, spec: {containers: [{name: kafka, resources: {requests: {cpu: 100m}}}]}}";
        let present: Pod = serde_yaml::from_str(yaml).unwrap();
        let refusal = |cpu: &str| {
            format!(
                "pods \"c-0-0\" is forbidden: exceeded quota: team, requested: pods=1,requests.cpu={cpu}, \
                 used: pods=3,requests.cpu=300m, limited: pods=3,requests.cpu=300m"
            )
        };
        assert!(fits_quota_without(&present, &refusal("100m")));
        assert!(!fits_quota_without(&present, &refusal("101m")));
        assert!(!fits_quota_without(
            &present,
            "pods \"c-0-0\" is forbidden: failed quota: team: must specify limits.cpu"
        ));
    }
}
