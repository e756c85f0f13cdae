// SPDX-License-Identifier: Apache-2.0
//! The outcome of the reconciliation of a Topic or Group, and its conditions. Does no I/O.

use super::resource::{ManagedResource, is_reconciled};
use crate::cluster::reference::CLUSTER_NOT_AVAILABLE;
use crate::conditions::{self, NewCondition, new_condition};
use crate::failure::ValidationError;
use crate::kafka::KafkaError;
use crate::pause::Observation;
use crate::summary::{self, BROKERS_REJECTED, BROKERS_UNREACHABLE, TOO_LARGE};

/// A change that was made in Kafka.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaChange {
    /// Machine-readable reason, for events.
    pub reason: &'static str,
    /// What has changed.
    pub note: String,
}

/// Reason of the change that creates an object.
pub const CREATED: &str = "Created";

/// Reason while a deletion waits for a successor with a mistake. A condition of this type records when that wait began.
pub(super) const POSSIBLE_SUCCESSOR: &str = "PossibleSuccessor";

/// The outcome of a reconciliation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome<State> {
    /// The resource manages its object, which has this state.
    Applied(State),
    /// The Cluster has to change first, which the watch reports.
    WaitingForCluster {
        /// Reason for the condition.
        reason: &'static str,
        /// Message for the condition.
        message: String,
    },
    /// The brokers failed temporarily, or have to start first.
    Retrying {
        /// Reason for the condition.
        reason: &'static str,
        /// Message for the condition.
        message: String,
    },
    /// The operator changes nothing; with the reason.
    Paused(String, Observation),
    /// The spec is invalid.
    Invalid(Vec<ValidationError>),
    /// The object stays as it is until the user changes something in Kafka or in the spec.
    Rejected {
        /// Reason for the condition.
        reason: &'static str,
        /// Message for the condition.
        message: String,
    },
}

impl<State> Outcome<State> {
    /// The outcome after a failed request.
    pub fn of_error(error: &KafkaError) -> Self {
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

    /// An outage of the brokers changes no object, and must not change the status of thousands of resources.
    pub(crate) fn keeps_status(&self, resource: &impl ManagedResource) -> bool {
        let (Self::WaitingForCluster { reason, .. } | Self::Retrying { reason, .. }) = self else { return false };
        [CLUSTER_NOT_AVAILABLE, BROKERS_UNREACHABLE].contains(reason) && is_reconciled(resource)
    }

    pub(crate) fn conditions(
        &self,
        resource: &impl ManagedResource,
        of_state: impl FnOnce(&State) -> Vec<NewCondition>,
    ) -> Vec<NewCondition> {
        let previous = resource.fields().conditions;
        let mut new = match self {
            Self::Applied(state) => of_state(state),
            Self::WaitingForCluster { reason, message } | Self::Retrying { reason, message } => {
                summary::reconciling(reason, message)
            }
            Self::Paused(reason, found) => found.conditions(previous, resource.fields().id.is_some(), reason),
            Self::Invalid(errors) => summary::refused(errors),
            Self::Rejected { reason, message } => summary::stalled(reason, message),
        };
        let was_announced =
            conditions::find(previous, POSSIBLE_SUCCESSOR).is_some() && !matches!(self, Self::Applied(_));
        if was_announced || matches!(self, Self::Rejected { reason: POSSIBLE_SUCCESSOR, .. }) {
            new.push(new_condition(
                POSSIBLE_SUCCESSOR,
                true,
                "DeletionDelayed",
                "the delay counts from the time of this condition",
            ));
        }
        new
    }
}
