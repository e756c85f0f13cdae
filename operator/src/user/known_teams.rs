// SPDX-License-Identifier: Apache-2.0
//! Finds the Teams for an entry in the list of known users, and decides whether the entry is still needed.

use std::collections::BTreeSet;
use std::sync::Arc;

use kube::api::{Api, ApiResource, DynamicObject};
use kube::{Resource, ResourceExt};
use odradek_crds::Team;
use odradek_plan::cluster::reference::ClusterState;
use odradek_plan::kafka::{ClusterKey, KafkaError};
use odradek_plan::team;
use odradek_plan::user::holder::Holder;
use serde_json::json;

use crate::calls::{CallError, with_timeout};
use crate::context::Context;
use crate::live_cluster;
use crate::planted::PlantedBug;

/// How many Teams of one namespace are read for one decision. A namespace needs one for each group, so any more are rivals or
/// unreadable. A tenant must not cause a call for each of thousands.
const MAX_READS_PER_NAMESPACE: usize = 8;

/// The Teams for a principal, as the API server has them now. `listed` is the namespace of its entry, and `own` is a Team that the
/// caller has just read. The caller holds the lock of the name. A Team that the cache lacks has not been reconciled.
pub(crate) async fn live(
    cluster: &ClusterKey,
    principal: &str,
    listed: Option<&str>,
    own: Option<&Team>,
    context: &Context,
) -> Result<Vec<Arc<Team>>, CallError> {
    let mut cached = context.teams.filter(|cached| match &cached.0 {
        Ok(other) => team::claims(other, principal, cluster) && own.is_none_or(|own| own.uid() != other.uid()),
        Err(_) => cached.meta().namespace.as_deref() == listed,
    });
    // The likely owner of each namespace comes first.
    cached.sort_by_cached_key(|of| {
        let is_applied = of.0.as_ref().is_ok_and(team::is_applied);
        (of.namespace(), of.0.is_err(), !is_applied, of.creation_timestamp().map(|time| time.0), of.name_any())
    });
    let mut teams = Vec::from_iter(own.cloned());
    if let Some(namespace) = listed.filter(|namespace| !context.teams.covers(namespace)) {
        teams.push(team::stand_in("(not watched)", namespace, principal, cluster));
    }
    let of_namespaces = cached.chunk_by(|one, other| one.meta().namespace == other.meta().namespace);
    let chosen: Vec<_> = of_namespaces.flat_map(|all| all.iter().take(MAX_READS_PER_NAMESPACE)).cloned().collect();
    for cached in chosen {
        let (name, namespace) = (cached.name_any(), cached.namespace().unwrap_or_default());
        let api =
            Api::<DynamicObject>::namespaced_with(context.client.clone(), &namespace, &ApiResource::erase::<Team>(&()));
        let stand_in = || (listed == Some(&namespace)).then(|| team::stand_in(&name, &namespace, principal, cluster));
        teams.extend(match with_timeout(format!("get Team {name}"), api.get_opt(&name)).await {
            Ok(Some(found)) if found.metadata.deletion_timestamp.is_none() => {
                match serde_json::from_value(json!(found)) {
                    Ok(read) => Some(read).filter(|read| team::claims(read, principal, cluster)),
                    Err(_) => stand_in().filter(|_| found.data["status"]["principal"] == principal),
                }
            }
            Ok(_) => None,
            // The operator has lost its permissions in that namespace.
            Err(error) if error.code() == Some(403) => stand_in(),
            Err(error) => return Err(error),
        });
    }
    Ok(teams.into_iter().map(Arc::new).collect())
}

/// Returns whether the access of a listed group was revoked. The caller holds the lock of the name.
pub(super) async fn revoke_unless_needed(holder: Holder<'_>, context: &Context) -> anyhow::Result<bool> {
    let Some(cluster) = live_cluster::find(holder.cluster, context).await? else { return Ok(false) };
    let state = ClusterState::of(&cluster);
    let teams = live(holder.cluster, holder.name, Some(holder.namespace), None, context).await?;
    if !team::is_needed(&teams, holder.namespace, &state) && !context.planted.has(PlantedBug::DeletedTeamNotRevoked) {
        revoke(holder, context).await?;
        return Ok(true);
    }
    // An unreadable Team is not reconciled, but must not keep more than the Cluster admits.
    if let (true, ClusterState::Exists(cluster)) = (holder.is_tenant(), &state) {
        team::apply(holder, |present| team::still_admitted(&holder, present, cluster), &*context.kafka).await?;
    }
    Ok(false)
}

/// Removes the access control lists of a group.
pub(crate) async fn revoke(holder: Holder<'_>, context: &Context) -> Result<(), KafkaError> {
    team::apply(holder, |_| BTreeSet::new(), &*context.kafka).await.map(drop)
}
