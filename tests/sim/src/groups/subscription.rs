// SPDX-License-Identifier: Apache-2.0
//! The topics that a member wants, and those that it may describe.

use odradek_groups::TopicPermissions;

use crate::Random;

/// Topics that are never deleted. They need not exist.
pub(super) const PERMANENT: [&str; 3] = ["topic-0", "topic-1", "topic-2"];
/// Topics that are deleted and created again.
pub(super) const TEMPORARY: [&str; 2] = ["temporary-0", "temporary-1"];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Principal {
    Unrestricted,
    Restricted,
}

impl TopicPermissions for Principal {
    fn may_describe(&self, topic: &str) -> bool {
        *self == Self::Unrestricted || !topic.ends_with('1')
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Subscription {
    pub(super) principal: Principal,
    pub(super) names: Vec<&'static str>,
    /// Its regex matches the names that begin with this.
    pub(super) prefix: Option<&'static str>,
}

impl Subscription {
    pub(super) fn random(principal: Principal, is_classic: bool, random: &mut Random) -> Self {
        let prefixes = if principal == Principal::Restricted { ["t", "topic"] } else { ["top", "temp"] };
        let prefix = (!is_classic && random.per_mille(350)).then(|| random.pick(&prefixes));
        let chance = if prefix.is_some() { 100 } else { 600 };
        let names = PERMANENT.into_iter().chain(TEMPORARY.into_iter().filter(|_| !is_classic));
        let mut names: Vec<_> = names.filter(|name| principal.may_describe(name) && random.per_mille(chance)).collect();
        if names.is_empty() && prefix.is_none() {
            names.push(PERMANENT[0]);
        }
        Self { principal, names, prefix }
    }

    pub(super) fn includes(&self, topic: &str) -> bool {
        let matches = self.prefix.is_some_and(|prefix| topic.starts_with(prefix));
        self.names.contains(&topic) || (matches && self.principal.may_describe(topic))
    }
}
