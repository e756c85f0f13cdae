// SPDX-License-Identifier: Apache-2.0
//! Chooses the listener of a pod.

use odradek_crds::cluster::{Listener, ListenerType};
use odradek_crds::security::AuthenticationType;

use crate::cluster::client_access::ClientListener;
use crate::cluster::reference::{CLUSTER_NOT_AVAILABLE, ReferencedCluster};
use crate::failure::PhaseFailure;

/// Reason if a pod has no listener to connect to.
pub(crate) const UNKNOWN_LISTENER: &str = "UnknownListener";

pub(crate) fn login(listener: &Listener) -> Option<AuthenticationType> {
    listener.authentication.as_ref().map(|authentication| authentication.type_)
}

/// The best listener has the lowest rank. An edit of the Cluster's listeners does not move a pod from its `present` one, with
/// one exception: it leaves a listener without a login if the brokers check ACLs, which would lock it out.
pub(crate) fn rank(listener: &Listener, has_authorization: bool, present: Option<&str>) -> [bool; 7] {
    [
        has_authorization && login(listener).is_none(),
        present != Some(listener.name.as_str()),
        listener.type_ != ListenerType::Internal,
        login(listener).is_none(),
        login(listener) == Some(AuthenticationType::ServiceAccount),
        login(listener) == Some(AuthenticationType::Tls),
        listener.tls != Some(true),
    ]
}

/// The failure while the Cluster cannot be used yet, from a reason and a cause.
pub(crate) fn wait((reason, cause): (&'static str, String)) -> PhaseFailure {
    PhaseFailure { reason, message: format!("spec.clusterRef: {cause}"), stalled: false }
}

/// The listener with this name, once all brokers have started and serve it.
pub(crate) fn served<'a>(
    cluster: &'a ReferencedCluster,
    cluster_name: &str,
    name: &String,
) -> Result<&'a ClientListener, PhaseFailure> {
    let is_served = cluster.has_started && !cluster.pending_listeners.contains(name);
    cluster.listeners.iter().find(|listener| is_served && listener.name == *name).ok_or_else(|| {
        let cause = format!("not all brokers of Cluster {cluster_name} serve listener {name} yet; see its conditions");
        wait((CLUSTER_NOT_AVAILABLE, cause))
    })
}
