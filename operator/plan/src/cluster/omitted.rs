// SPDX-License-Identifier: Apache-2.0
//! The kinds of objects that an operator is configured not to write, since a platform forbids them. Does no I/O.

use odradek_crds::{ClusterSpec, names};

/// The kinds that the operator neither reads nor writes. By default there are none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OmittedKinds {
    pub network_policies: bool,
    /// PodDisruptionBudgets.
    pub disruption_budgets: bool,
}

impl OmittedKinds {
    /// Refuses peers that would have no effect, so that no port is open unnoticed.
    pub(super) fn refuse_peers(self, spec: &ClusterSpec) -> Option<String> {
        let listener = spec.listeners.iter().position(|listener| !listener.network_policy_peers.is_empty());
        let metrics = (!spec.metrics_network_policy_peers.is_empty()).then(|| "metricsNetworkPolicyPeers".to_owned());
        let field = listener.map(|index| format!("listeners[{index}].networkPolicyPeers")).or(metrics)?;
        self.refuse_field(&format!("spec.{field}"))
    }

    /// As [`Self::refuse_peers`], for the field with this path, which has peers.
    pub(super) fn refuse_field(self, field: &str) -> Option<String> {
        self.network_policies.then(|| {
            format!(
                "{field}: no effect, since the operator writes no NetworkPolicy; remove the field and write a policy \
                 of your own, or set networkPolicies.enabled in the operator's chart"
            )
        })
    }

    /// The message of `ConfigurationApplied=True`. The operator has no right to look for objects of omitted kinds that it
    /// has written before, so the message names them.
    pub(super) fn applied_message(self, cluster: &str) -> String {
        let policy = self.network_policies.then(|| {
            let name = names::network_policy(cluster);
            format!(
                "the operator writes no NetworkPolicy, but one that it wrote earlier would block the ports of new \
                 listeners; delete it with: kubectl delete networkpolicy {name} --ignore-not-found"
            )
        });
        let notes = policy.into_iter().chain(self.former_budget(cluster));
        std::iter::once("all objects match the spec".to_owned()).chain(notes).collect::<Vec<_>>().join("; ")
    }

    /// How to remove a budget that is no longer updated; `None` if the operator writes budgets.
    pub fn former_budget(self, cluster: &str) -> Option<String> {
        self.disruption_budgets.then(|| {
            let name = names::disruption_budget(cluster);
            format!(
                "the operator writes no PodDisruptionBudget, but one that it wrote earlier may block drains and \
                 rollouts; delete it with: kubectl delete pdb {name} --ignore-not-found"
            )
        })
    }
}
