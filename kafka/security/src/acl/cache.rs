// SPDX-License-Identifier: Apache-2.0
//! Remembers what the ACLs have allowed one connection, so that its next requests need no search.
//!
//! A producer or consumer asks for the same few permissions in each request. With 10,000 ACLs and 256 groups, the search for them
//! would add a quarter to the cost of a small Produce request (docs/design/benchmark.md).

use std::net::IpAddr;
use std::sync::{Arc, Weak};

use odradek_model::Principal;
use parking_lot::Mutex;

use super::{AclIndex, Action, AuthorizerSettings, Decision, Operation, ResourceType};

/// A thirty-second of the 64 KiB that each connection may use without a charge. It holds 32 names of 40 bytes, which are few enough
/// for a linear search. Further names are searched in the ACLs each time.
const MAX_BYTES: usize = 2048;

/// The actions that an ACL has allowed a client. They are forgotten as soon as the ACLs, the client or its groups differ, so each
/// answer is the same as from [`AuthorizerSettings::allows`]. Denials are never remembered, since a client can invent any number of them.
#[derive(Debug, Default)]
pub struct DecisionCache(Mutex<Option<AllowedActions>>);

/// Everything that the decisions depend on, and the decisions. The weak references keep neither old ACLs nor old groups in memory,
/// but they prevent that newer ones get the same addresses.
#[derive(Debug)]
struct AllowedActions {
    acls: Weak<()>,
    groups: Option<Weak<[String]>>,
    principal: Principal,
    host: IpAddr,
    actions: Vec<AllowedAction>,
    /// The memory of `actions`.
    bytes: usize,
}

type AllowedAction = (Operation, ResourceType, Box<str>);

impl DecisionCache {
    /// Whether `settings` and `acls` allow the action, whose groups must be `groups`. Each token has a list of its own, and a client
    /// without a token has none.
    pub fn allows(
        &self,
        settings: &AuthorizerSettings,
        acls: &AclIndex,
        groups: Option<&Arc<[String]>>,
        action: &Action<'_>,
    ) -> bool {
        let mut cached = self.0.lock();
        cached.take_if(|allowed| !allowed.apply_to(acls, groups, action));
        if cached.as_ref().is_some_and(|allowed| allowed.contains(action)) {
            return true;
        }
        let decision = settings.decide(acls, action);
        // The other permissions depend on the settings.
        if let Decision::Allowed(_) = decision {
            cached.get_or_insert_with(|| AllowedActions::new(acls, groups, action)).add(action);
        }
        decision.is_allowed()
    }
}

impl AllowedActions {
    fn new(acls: &AclIndex, groups: Option<&Arc<[String]>>, action: &Action<'_>) -> Self {
        Self {
            acls: Arc::downgrade(acls.revision()),
            groups: groups.map(Arc::downgrade),
            principal: action.principal.clone(),
            host: action.host,
            actions: Vec::new(),
            bytes: 0,
        }
    }

    fn apply_to(&self, acls: &AclIndex, groups: Option<&Arc<[String]>>, action: &Action<'_>) -> bool {
        self.acls.as_ptr() == Arc::as_ptr(acls.revision())
            && self.groups.as_ref().map(|own| own.as_ptr().cast::<String>())
                == groups.map(|given| Arc::as_ptr(given).cast::<String>())
            && self.host == action.host
            && self.principal == *action.principal
    }

    fn contains(&self, action: &Action<'_>) -> bool {
        let wanted = (action.operation, action.resource, action.name);
        self.actions.iter().any(|(operation, resource, name)| (*operation, *resource, &**name) == wanted)
    }

    /// A full cache keeps its entries. If it replaced them, a client with many topics would pay for an allocation in each decision.
    fn add(&mut self, action: &Action<'_>) {
        let bytes = self.bytes + size_of::<AllowedAction>() + action.name.len();
        if bytes <= MAX_BYTES {
            self.actions.push((action.operation, action.resource, action.name.into()));
            self.bytes = bytes;
        }
    }
}

#[cfg(test)]
impl DecisionCache {
    /// The number of remembered actions.
    pub(super) fn len(&self) -> usize {
        self.0.lock().as_ref().map_or(0, |allowed| allowed.actions.len())
    }
}
