// SPDX-License-Identifier: Apache-2.0
//! Signs the status of a tenant's Topic or Group when it takes over its object, and verifies such signatures. Does no I/O.
//!
//! If two namespaces share a prefix, each could claim the other's topic by writing the topic's id into a status. A signature
//! proves that the operator has given the topic to this very resource. It includes the time, and the latest one wins, so a former
//! owner gains nothing from writing its old status again.

use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use kube_core::ResourceExt;
use odradek_security::sasl::ScramMechanism;

use super::resource::{ManagedResource, check_owner, claim, precedence, signed_at};
use crate::cluster::reference::{Claim, ClusterState};

/// The secret with which the operator signs for one Cluster.
pub type SigningKey = [u8; 32];

fn sign<K: ManagedResource>(resource: &K, time: i64, key: &SigningKey) -> String {
    let message = format!("{time} {} {}", resource.uid().unwrap_or_default(), resource.fields().name);
    // PBKDF2 with one iteration is one HMAC.
    let hmac = ScramMechanism::Sha256.salted_password(key, message.as_bytes(), 1);
    let truncated = u128::from_be_bytes(*hmac.first_chunk().expect("SHA-256 has 32 bytes"));
    format!("{time}.{truncated:032x}")
}

/// A copy of the resource that has a signature only if the operator has made it with this key.
pub fn verified<K: ManagedResource>(resource: &K, key: Option<&SigningKey>) -> K {
    let expected = signed_at(resource).zip(key).map(|(time, key)| sign(resource, time, key));
    let mut copy = resource.clone();
    if resource.fields().signature != expected.as_deref() {
        copy.remove_signature();
    }
    copy
}

/// Whether a resource may manage its object, but cannot prove yet that it was the last one to do so. All resources have to be
/// [`verified`].
pub fn takes_over<K: ManagedResource>(resource: &K, siblings: &[Arc<K>], cluster: &ClusterState) -> bool {
    let is_proven = claim(resource) == Claim::Owner && precedence(resource) > latest_elsewhere(resource, siblings);
    !is_proven && matches!(cluster, ClusterState::Exists(_)) && check_owner(resource, siblings, cluster).is_ok()
}

/// The signature for a resource that [`takes_over`]. Its time is later than any signature from another namespace, even if
/// the clock was set back.
pub fn next<K: ManagedResource>(resource: &K, siblings: &[Arc<K>], key: &SigningKey, now: Timestamp) -> String {
    let earliest = latest_elsewhere(resource, siblings).map_or(0, |time| time.saturating_add(1));
    sign(resource, now.as_millisecond().max(earliest), key)
}

fn latest_elsewhere<K: ManagedResource>(resource: &K, siblings: &[Arc<K>]) -> Option<i64> {
    let others = siblings.iter().map(Arc::as_ref).filter(|other| other.meta().namespace != resource.meta().namespace);
    others.filter_map(signed_at).max()
}

#[cfg(test)]
mod tests {
    use odradek_crds::Topic;
    use serde_json::json;

    use super::*;
    use crate::cluster::reference::ReferencedCluster;

    const KEY: SigningKey = [7; 32];

    /// A Topic whose status says that it is the owner. Without signatures, the first namespace in the alphabet would win.
    fn topic(namespace: &str, signature: Option<&str>) -> Topic {
        let topic = json!({
            "metadata": {"name": "t", "namespace": namespace, "uid": namespace},
            "spec": {"clusterRef": {"name": "c", "namespace": "kafka"}},
            "status": {"topicId": "id", "ownerSignature": signature},
        });
        verified(&serde_json::from_value::<Topic>(topic).unwrap(), Some(&KEY))
    }

    #[test]
    fn the_loser_of_a_conflict_loses_again_after_a_restore_without_statuses() {
        let access = serde_yaml::from_str("[{namespaces: {from: All}, prefixes: {topics: [t]}}]").unwrap();
        let cluster = ClusterState::Exists(ReferencedCluster { access, ..ReferencedCluster::default() });
        let [mut loser, owner] = ["a", "b"].map(|namespace| Topic { status: None, ..topic(namespace, None) });
        loser.labels_mut().insert(odradek_crds::names::CONFLICT_LABEL.into(), "true".into());
        assert!(!takes_over(&loser, &[Arc::new(owner.clone())], &cluster));
        assert!(takes_over(&loser, &[], &cluster), "it still succeeds a deleted owner");
        assert!(takes_over(&owner, &[Arc::new(loser)], &cluster));
    }

    #[test]
    fn no_status_that_a_tenant_can_write_displaces_the_owner() {
        let access = serde_yaml::from_str("[{namespaces: {from: All}, prefixes: {topics: [t]}}]").unwrap();
        let cluster = ClusterState::Exists(ReferencedCluster { access, ..ReferencedCluster::default() });
        let earlier = sign(&topic("a", None), 5, &KEY);
        let former_owner = [Arc::new(topic("a", Some(&earlier)))];
        let current = next(&topic("b", None), &former_owner, &KEY, Timestamp::UNIX_EPOCH);
        let postdated = format!("9{earlier}");
        for owner in [topic("b", Some(&current)), topic("kafka", None)] {
            for signature in [None, Some(&earlier), Some(&current), Some(&postdated)] {
                let forger = topic("a", signature.map(String::as_str));
                assert!(check_owner(&forger, &[Arc::new(owner.clone())], &cluster).is_err(), "{signature:?}");
                let siblings = [Arc::new(forger)];
                assert!(check_owner(&owner, &siblings, &cluster).is_ok() && !takes_over(&owner, &siblings, &cluster));
            }
        }
        assert!(takes_over(&topic("b", None), &[], &cluster), "a status without a signature gets one");
    }
}
