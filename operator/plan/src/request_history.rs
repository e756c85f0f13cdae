// SPDX-License-Identifier: Apache-2.0
//! Remembers the values of an annotation that requests a restart, a rotation or a rebalance. A revert in Git brings an
//! earlier value back, for example `1` after `2`, and must not repeat the action. Does no I/O.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube_core::ResourceExt;
use odradek_crds::names;

use crate::fingerprint;

/// Maximum number of earlier values. Each takes 17 of the 1024 characters that a status allows for them.
const MAX_EARLIER: usize = 60;

/// The values of one annotation that the operator has acted on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestHistory {
    /// The latest value.
    pub last: Option<String>,
    /// The hashes of the values before it, the newest first, separated by commas.
    pub earlier: Option<String>,
}

impl RequestHistory {
    /// The rotations that the Secret of a User has recorded.
    pub fn of_rotations(secret: &Secret) -> Self {
        let recorded = |annotation: &str| secret.annotations().get(annotation).cloned();
        Self { last: recorded(names::ROTATE_ANNOTATION), earlier: recorded(names::EARLIER_REQUESTS_ANNOTATION) }
    }

    /// The annotations that [`Self::of_rotations`] reads.
    pub(crate) fn rotation_annotations(&self) -> BTreeMap<String, String> {
        let values = [(names::ROTATE_ANNOTATION, &self.last), (names::EARLIER_REQUESTS_ANNOTATION, &self.earlier)];
        values.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))).collect()
    }

    /// Whether the operator has yet to act on this value. A missing annotation requests nothing.
    pub fn is_new(&self, request: Option<&str>) -> bool {
        request.is_some_and(|request| self.last.as_deref() != Some(request) && !self.is_earlier(request))
    }

    /// Whether a later value has followed this one.
    pub(crate) fn is_earlier(&self, request: &str) -> bool {
        let wanted = hash(request);
        self.earlier_hashes().any(|found| found == wanted)
    }

    /// The history after the operator has acted on this value, if the value is new.
    pub(crate) fn with(self, request: Option<&str>) -> Self {
        if !self.is_new(request) {
            return self;
        }
        let previous = self.last.as_deref().map(hash);
        let earlier: Vec<&str> =
            previous.as_deref().into_iter().chain(self.earlier_hashes()).take(MAX_EARLIER).collect();
        Self { last: request.map(str::to_owned), earlier: (!earlier.is_empty()).then(|| earlier.join(",")) }
    }

    fn earlier_hashes(&self) -> impl Iterator<Item = &str> {
        self.earlier.as_deref().unwrap_or_default().split_terminator(',')
    }
}

fn hash(request: &str) -> String {
    fingerprint::of(&request.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bounded_number_of_earlier_values_is_remembered() {
        let mut history = RequestHistory::default();
        for value in 0..=100 {
            history = history.with(Some(value.to_string().as_str()));
        }
        assert_eq!(["39", "40", "100", "101"].map(|value| history.is_new(Some(value))), [true, false, false, true]);
        assert_eq!(history.clone().with(Some("99")).with(None), history);
        assert!(history.earlier.unwrap().len() <= 1024);
    }
}
