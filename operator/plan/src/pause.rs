// SPDX-License-Identifier: Apache-2.0
//! Derives `Ready` of a paused Topic, Group or User from what the operator observes without changing anything.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::cluster::reference::{CLUSTER_DELETING, CLUSTER_NOT_AVAILABLE, CLUSTER_NOT_FOUND};
use crate::conditions::{self, NewCondition, new_condition};
use crate::summary;

/// Reason if the brokers lack something that the spec of a paused resource lists.
const MISSING_IN_KAFKA: &str = "MissingInKafka";
/// Reason if clients cannot log in with the Secret of a paused User.
pub(crate) const SECRET_OUTDATED: &str = "SecretOutdated";
/// The same for the ConfigMap of a ServiceAccount's User.
pub(crate) const CONFIG_MAP_OUTDATED: &str = "ConfigMapOutdated";

/// Whether the object of a paused resource works.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observation {
    Works,
    /// With the reason and the message.
    Broken(&'static str, String),
    /// No broker is ready. As without a pause, only the Cluster reports that, and its watch reports the end.
    Outage,
    /// A request has failed, and has to be retried.
    Failed,
}

impl Observation {
    /// The observation for an error of `ClusterState::reachable`.
    pub fn of_unreachable((reason, message): (&'static str, String)) -> Self {
        if reason == CLUSTER_NOT_AVAILABLE { Self::Outage } else { Self::Broken(reason, message) }
    }

    /// The observation that the brokers lack `what`.
    pub fn missing(what: &str) -> Self {
        Self::Broken(MISSING_IN_KAFKA, format!("{what} is missing in Kafka, and nothing is repaired during a pause"))
    }

    /// The conditions of a paused resource. A problem from before the pause remains, since an observation cannot tell whether it
    /// has ended. `is_managed` is false if the resource has never been applied.
    pub(crate) fn conditions(&self, previous: &[Condition], is_managed: bool, pause: &str) -> Vec<NewCondition> {
        let before = conditions::find(previous, "Ready");
        let observable = [MISSING_IN_KAFKA, SECRET_OUTDATED, CONFIG_MAP_OUTDATED, CLUSTER_NOT_FOUND, CLUSTER_DELETING];
        let was_ready = before.is_some_and(|ready| ready.status == "True");
        let was_broken = before.is_some_and(|ready| observable.contains(&ready.reason.as_str()));
        let mut all = summary::paused(previous, pause);
        all[0] = match self {
            Self::Broken(reason, message) if was_ready || was_broken => new_condition("Ready", false, *reason, message),
            Self::Works if was_broken && is_managed => new_condition("Ready", true, "Reconciled", "clients can work"),
            Self::Works if was_broken => new_condition("Ready", false, "Paused", pause),
            _ => return all,
        };
        all
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;

    use super::*;

    #[test]
    fn ready_follows_the_observations_unless_there_was_another_problem() {
        let reasons = |before: Vec<NewCondition>| {
            let now = Time(Timestamp::UNIX_EPOCH);
            let mut all = conditions::merge(&[], before, None, &now);
            [Observation::Outage, Observation::missing("topic t"), Observation::Failed, Observation::Works].map(
                |found| {
                    all = conditions::merge(&all, found.conditions(&all, true, ""), None, &now);
                    conditions::find(&all, "Ready").unwrap().reason.clone()
                },
            )
        };
        assert_eq!(reasons(summary::reconciled("")), ["Reconciled", MISSING_IN_KAFKA, MISSING_IN_KAFKA, "Reconciled"]);
        assert_eq!(reasons(summary::reconciling("PasswordPending", "")), ["PasswordPending"; 4]);
    }
}
