// SPDX-License-Identifier: Apache-2.0
//! Builds status conditions and merges them with the existing ones. Does no I/O.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// The status of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConditionStatus {
    /// The condition is true.
    True,
    /// The condition is false.
    False,
    /// The status is unknown.
    Unknown,
}

impl ConditionStatus {
    /// The value in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

impl From<bool> for ConditionStatus {
    fn from(value: bool) -> Self {
        if value { Self::True } else { Self::False }
    }
}

/// A condition without transition time and generation, which [`merge`] adds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewCondition {
    /// Type of the condition.
    pub type_: &'static str,
    /// Status of the condition.
    pub status: ConditionStatus,
    /// Machine-readable reason.
    pub reason: String,
    /// Human-readable details, and how to fix a problem.
    pub message: String,
}

/// Maximum length of a message. The schema allows 32,768 characters, but shorter messages are more readable.
pub(crate) const MAX_MESSAGE_LENGTH: usize = 2048;

/// Creates a condition; truncates a long message.
pub fn new_condition(
    type_: &'static str,
    status: impl Into<ConditionStatus>,
    reason: impl Into<String>,
    message: impl Into<String>,
) -> NewCondition {
    let mut message: String = message.into();
    if let Some((cut, _)) = message.char_indices().nth(MAX_MESSAGE_LENGTH) {
        message.truncate(cut);
    }
    NewCondition { type_, status: status.into(), reason: reason.into(), message }
}

/// Merges new conditions with the previous ones. The transition time changes only with the status.
///
/// Drops all other previous conditions, since the operator owns the whole list.
pub fn merge(
    previous: &[Condition],
    new_conditions: Vec<NewCondition>,
    generation: Option<i64>,
    now: &Time,
) -> Vec<Condition> {
    new_conditions
        .into_iter()
        .map(|new_condition| {
            let unchanged = previous
                .iter()
                .find(|old| old.type_ == new_condition.type_ && old.status == new_condition.status.as_str())
                // The default condition of the schema has the Unix epoch as its transition time.
                .filter(|old| old.reason != "NotReconciled" || new_condition.reason == "NotReconciled");
            Condition {
                last_transition_time: unchanged.map_or_else(|| now.clone(), |old| old.last_transition_time.clone()),
                message: new_condition.message,
                observed_generation: generation,
                reason: new_condition.reason,
                status: new_condition.status.as_str().into(),
                type_: new_condition.type_.into(),
            }
        })
        .collect()
}

/// The conditions whose status or reason has changed.
pub fn changed<'a>(previous: &[Condition], current: &'a [Condition]) -> Vec<&'a Condition> {
    current
        .iter()
        .filter(|new| {
            !previous.iter().any(|old| old.type_ == new.type_ && old.status == new.status && old.reason == new.reason)
        })
        .collect()
}

/// Finds a condition by type.
pub fn find<'a>(conditions: &'a [Condition], type_: &str) -> Option<&'a Condition> {
    conditions.iter().find(|condition| condition.type_ == type_)
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::jiff::Timestamp;

    fn at(second: i64) -> Time {
        Time(Timestamp::from_second(second).unwrap())
    }

    #[test]
    fn the_transition_time_changes_only_with_the_status() {
        let first = merge(&[], vec![new_condition("Ready", false, "Starting", "one")], Some(1), &at(10));
        let same = merge(&first, vec![new_condition("Ready", false, "Waiting", "two")], Some(2), &at(20));
        assert_eq!(same[0].last_transition_time, at(10));
        assert_eq!((same[0].reason.as_str(), same[0].observed_generation), ("Waiting", Some(2)));
        let turned = merge(&same, vec![new_condition("Ready", true, "Reconciled", "three")], Some(2), &at(30));
        assert_eq!(turned[0].last_transition_time, at(30));
    }

    #[test]
    fn merging_the_same_conditions_again_changes_nothing() {
        let new_conditions =
            || vec![new_condition("Ready", true, "Reconciled", ""), new_condition("Stalled", false, "None", "")];
        let first = merge(&[], new_conditions(), Some(3), &at(10));
        assert_eq!(merge(&first, new_conditions(), Some(3), &at(99)), first);
    }

    #[test]
    fn a_long_message_is_truncated_at_a_character_boundary() {
        let long = new_condition("Ready", false, "Bad", "é".repeat(5000));
        assert_eq!(long.message.chars().count(), MAX_MESSAGE_LENGTH);
    }
}
