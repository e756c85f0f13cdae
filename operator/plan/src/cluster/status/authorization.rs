// SPDX-License-Identifier: Apache-2.0
//! The authorization that the brokers apply, which Users have to respect while a rollout is running, blocked or paused.

use std::collections::BTreeSet;

use odradek_crds::security::{AuthorizationStatus, EnforcedBy};

use crate::cluster::validated::ValidatedCluster;
use crate::cluster::{ObservedCluster, build};

/// Computes `status.authorization`. The ConfigMaps count as well as the pods, since a container that restarts reads the newer
/// file.
pub(super) fn status(
    valid: &ValidatedCluster,
    observed: &ObservedCluster,
    previous: Option<AuthorizationStatus>,
) -> Option<AuthorizationStatus> {
    let of_files = observed.config_maps.values().map(build::super_users_of_file);
    let found: Vec<Option<String>> = observed.pods.values().map(build::super_users_of_pod).chain(of_files).collect();
    if found.is_empty() {
        return previous;
    }
    let enforced_by = match found.iter().flatten().count() {
        0 => EnforcedBy::NoBroker,
        count if count == found.len() => EnforcedBy::AllBrokers,
        _ => EnforcedBy::SomeBrokers,
    };
    // A container may have restarted with a file that has been replaced again since.
    let is_certain = observed.foreign_pods.is_empty()
        && observed
            .pods
            .iter()
            .all(|(id, pod)| observed.config_maps.get(id).is_some_and(|file| build::has_config(pod, file)));
    let earlier = previous.filter(|_| !is_certain).map_or_default(|previous| previous.super_users);
    let of_spec = valid.authorization.iter().flat_map(|spec| &spec.super_users).map(String::as_str);
    let principals = found.iter().flatten().flat_map(|list| list.split_terminator(';')).chain(of_spec);
    let names = principals.map(|principal| principal.strip_prefix("User:").unwrap_or(principal).to_owned());
    let super_users: BTreeSet<String> = names.chain(earlier).collect();
    Some(AuthorizationStatus { enforced_by, super_users: super_users.into_iter().collect() })
}
