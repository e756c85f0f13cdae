// SPDX-License-Identifier: Apache-2.0
//! Derives the status of a User from the outcome of a reconciliation. Does no I/O.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use odradek_crds::{User, UserStatus};

use crate::cluster::reference::{CLUSTER_NOT_AVAILABLE, CLUSTER_NOT_FOUND, ReferencedCluster};
use crate::conditions;
use crate::failure::ValidationError;
use crate::kafka::KafkaError;
use crate::pause::Observation;
use crate::summary::{self, BROKERS_REJECTED, BROKERS_UNREACHABLE, TOO_LARGE};

/// Reason if another User has the same name in the same Cluster.
pub const USER_CONFLICT: &str = "UserConflict";

/// Reason while brokers have yet to restart with a change of `spec.authorization` that concerns the User.
pub const WAITING_FOR_AUTHORIZATION: &str = "WaitingForAuthorization";

/// The outcome of a reconciliation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserOutcome {
    /// The brokers have the user.
    Managed {
        /// Name of the Secret; `None` if the user has neither a password nor a certificate.
        secret: Option<String>,
        /// Name of the ConfigMap of a ServiceAccount.
        config_map: Option<String>,
        /// End of the user's certificate.
        certificate_expires_at: Option<Timestamp>,
        /// What keeps the user from working as the spec says.
        obstacles: Vec<ValidationError>,
        /// Whether the limits of the namespace deny operations that the spec allows.
        is_limited: bool,
    },
    /// The Cluster has to change first, which the watch reports.
    WaitingForCluster {
        /// Reason for the condition.
        reason: &'static str,
        /// Message for the condition.
        message: String,
    },
    /// The brokers failed temporarily, or a Secret has to change first.
    Retrying {
        /// Reason for the condition.
        reason: &'static str,
        /// Message for the condition.
        message: String,
    },
    /// The operator changes nothing; with the reason.
    Paused(String, Observation),
    /// The spec is invalid. What the brokers have stays as it is.
    Invalid(Vec<ValidationError>),
    /// The Cluster does not admit the User any more, and its access was revoked.
    Revoked(Vec<ValidationError>),
    /// The brokers or the API server refuse a change until the user changes something.
    Rejected {
        /// Reason for the condition.
        reason: &'static str,
        /// Message for the condition.
        message: String,
    },
}

impl UserOutcome {
    /// Whether the reconciliation has failed, and is repeated after a back-off.
    pub fn needs_retry(&self) -> bool {
        matches!(self, Self::Retrying { .. } | Self::Rejected { .. } | Self::Paused(_, Observation::Failed))
    }
}

impl From<KafkaError> for UserOutcome {
    fn from(error: KafkaError) -> Self {
        let message = error.to_string();
        match error {
            KafkaError::Unreachable { .. } => Self::Retrying { reason: BROKERS_UNREACHABLE, message },
            KafkaError::Refused { retriable: true, .. } => Self::Retrying { reason: BROKERS_REJECTED, message },
            KafkaError::Refused { retriable: false, .. } => {
                Self::Rejected { reason: BROKERS_REJECTED, message: summary::rejected_by_brokers(&message) }
            }
            KafkaError::TooLarge(_) => Self::Rejected { reason: TOO_LARGE, message },
        }
    }
}

/// The outcome for a User while the brokers begin or stop to check ACLs; `None` if they all match the spec.
pub fn waiting_for_authorization(cluster: &ReferencedCluster) -> Option<UserOutcome> {
    let problem = if cluster.has_authorization {
        "not all brokers check access control lists yet, so clients still have full access"
    } else {
        "some brokers still check access control lists, so they may deny this user access"
    };
    cluster.awaits_authorization.then(|| UserOutcome::WaitingForCluster {
        reason: WAITING_FOR_AUTHORIZATION,
        message: format!("{problem}; see the rollout of the Cluster"),
    })
}

/// Whether the brokers matched this generation of the spec when they were last asked.
pub fn is_reconciled(user: &User) -> bool {
    user.status.as_ref().is_some_and(|status| {
        status.observed_generation == user.metadata.generation && summary::is_reconciled(&status.conditions)
    })
}

/// Whether the last reconciliation of this generation has failed for a reason that may last. A conflict ends with the other User,
/// a User may be restored before its Cluster, and an outage of the brokers delays revocations too.
pub fn is_blocked(user: &User) -> bool {
    let status = user.status.as_ref().filter(|status| status.observed_generation == user.metadata.generation);
    let passing = [USER_CONFLICT, CLUSTER_NOT_FOUND, CLUSTER_NOT_AVAILABLE, BROKERS_UNREACHABLE];
    let ready = status.and_then(|status| conditions::find(&status.conditions, "Ready"));
    ready.is_some_and(|ready| ready.status == "False" && !passing.contains(&ready.reason.as_str()))
}

/// Computes the status.
pub fn status(user: &User, outcome: &UserOutcome, now: &Time) -> UserStatus {
    let generation = user.metadata.generation;
    let previous = user.status.clone().unwrap_or_default();
    // An outage of the brokers changes no user, and must not change the status of thousands of Users.
    if let UserOutcome::WaitingForCluster { reason, .. } | UserOutcome::Retrying { reason, .. } = outcome
        && [CLUSTER_NOT_AVAILABLE, BROKERS_UNREACHABLE].contains(reason)
        && is_reconciled(user)
    {
        return previous;
    }
    let new_conditions = match outcome {
        UserOutcome::Managed { obstacles, .. } if !obstacles.is_empty() => summary::refused(obstacles),
        UserOutcome::Managed { is_limited: true, .. } => summary::reconciled(
            "the brokers know the user, but deny it the operations that could exceed the limits of this namespace, such as \
             creating topics; use Topic and Group resources instead",
        ),
        UserOutcome::Managed { .. } => summary::reconciled("the brokers know the user as the spec describes it"),
        UserOutcome::WaitingForCluster { reason, message } | UserOutcome::Retrying { reason, message } => {
            summary::reconciling(reason, message)
        }
        UserOutcome::Paused(reason, found) => {
            found.conditions(&previous.conditions, previous.username.is_some(), reason)
        }
        UserOutcome::Invalid(errors) if errors.len() == 1 && errors[0].reason == WAITING_FOR_AUTHORIZATION => {
            summary::reconciling(WAITING_FOR_AUTHORIZATION, &errors[0].message)
        }
        UserOutcome::Invalid(errors) | UserOutcome::Revoked(errors) => summary::refused(errors),
        UserOutcome::Rejected { reason, message } => summary::stalled(reason, message),
    };
    let (username, secret, certificate_expires_at) = match outcome {
        UserOutcome::Managed { secret, certificate_expires_at, .. } => {
            (Some(user.username()), secret.clone(), certificate_expires_at.map(Time))
        }
        UserOutcome::Revoked(_) => (None, previous.secret, previous.certificate_expires_at),
        UserOutcome::Invalid(errors) if errors.iter().any(|error| error.reason == USER_CONFLICT) => {
            (None, previous.secret, previous.certificate_expires_at)
        }
        _ => (previous.username, previous.secret, previous.certificate_expires_at),
    };
    let config_map = match outcome {
        UserOutcome::Managed { config_map, .. } => config_map.clone(),
        _ => previous.config_map,
    };
    UserStatus {
        observed_generation: generation,
        config_map,
        username,
        secret,
        certificate_expires_at,
        conditions: conditions::merge(&previous.conditions, new_conditions, generation, now),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn managed(secret: Option<&str>) -> UserOutcome {
        let secret = secret.map(str::to_owned);
        UserOutcome::Managed {
            secret,
            config_map: None,
            certificate_expires_at: None,
            obstacles: Vec::new(),
            is_limited: false,
        }
    }

    fn user(status: Option<UserStatus>) -> User {
        let yaml = "{apiVersion: odradek.dev/v1alpha1, kind: User, metadata: {name: shop, generation: 1}, spec: {clusterRef: {name: c}, authentication: {type: oauth}}}";
        User { status, ..serde_yaml::from_str(yaml).unwrap() }
    }

    fn ready(status: &UserStatus) -> String {
        let ready = conditions::find(&status.conditions, "Ready").unwrap();
        format!("{}/{}", ready.status, ready.reason)
    }

    #[test]
    fn an_outage_of_the_brokers_keeps_the_status_of_a_reconciled_user() {
        let now = Time(Timestamp::UNIX_EPOCH);
        let outage: UserOutcome =
            KafkaError::Unreachable { address: "c-bootstrap".into(), reason: "refused".into() }.into();
        let reconciled = user(Some(status(&user(None), &managed(Some("shop")), &now)));
        assert_eq!(ready(reconciled.status.as_ref().unwrap()), "True/Reconciled");
        assert_eq!(Some(status(&reconciled, &outage, &now)), reconciled.status);

        let mut changed = reconciled;
        changed.metadata.generation = Some(2);
        let waiting = status(&changed, &outage, &now);
        assert_eq!(ready(&waiting), "False/BrokersUnreachable");
        // The user still exists in Kafka.
        assert_eq!((waiting.username.as_deref(), waiting.secret.as_deref()), (Some("shop"), Some("shop")));
    }

    #[test]
    fn a_revoked_user_is_not_managed_any_more() {
        let now = Time(Timestamp::UNIX_EPOCH);
        let reconciled = user(Some(status(&user(None), &managed(Some("shop")), &now)));
        let errors = vec![ValidationError { reason: "NamespaceNotAllowed", message: "no".into() }];
        let revoked = status(&reconciled, &UserOutcome::Revoked(errors.clone()), &now);
        assert_eq!((ready(&revoked).as_str(), revoked.username), ("False/NamespaceNotAllowed", None));
        assert_eq!(status(&reconciled, &UserOutcome::Invalid(errors), &now).username.as_deref(), Some("shop"));
    }

    #[test]
    fn an_obstacle_is_reported_although_the_brokers_have_the_user() {
        let obstacles = vec![ValidationError { reason: "NoListener", message: "add one".into() }];
        let outcome = UserOutcome::Managed {
            secret: None,
            config_map: None,
            certificate_expires_at: None,
            obstacles,
            is_limited: false,
        };
        let status = status(&user(None), &outcome, &Time(Timestamp::UNIX_EPOCH));
        assert_eq!(ready(&status), "False/NoListener");
        assert_eq!(status.username.as_deref(), Some("shop"));
    }
}
