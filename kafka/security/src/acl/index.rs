// SPDX-License-Identifier: Apache-2.0
//! Indexes all ACLs of a cluster by resource, so that a decision reads only the ACLs for the resource in question.

use std::ops::Bound;
use std::sync::Arc;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use super::{Acl, AclFilter, PatternFilter, PatternType, Permission, ResourceType, WILDCARD};
use crate::service_account;

/// The ACLs of one name or prefix.
type Rules = RedBlackTreeSetSync<Acl>;

/// A set of ACLs. A clone is cheap and shares its contents.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AclIndex {
    /// Without empty maps and empty sets.
    resources: RedBlackTreeMapSync<(ResourceType, PatternType), RedBlackTreeMapSync<String, Rules>>,
    /// For each ServiceAccount, the number of ACLs that allow it something by name. Never 0.
    service_accounts: RedBlackTreeMapSync<String, usize>,
    /// Replaced by each change.
    revision: Arc<()>,
}

/// The user name of the ServiceAccount that an ACL allows something.
fn allowed_service_account(acl: &Acl) -> Option<&str> {
    let user = acl.principal.strip_prefix("User:").filter(|user| user.starts_with(service_account::PREFIX));
    user.filter(|_| acl.permission == Permission::Allow)
}

impl AclIndex {
    /// Whether there is no ACL.
    pub fn is_empty(&self) -> bool {
        self.resources.is_empty()
    }

    /// All ACLs, in their order.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.resources.values().flat_map(RedBlackTreeMapSync::values).flat_map(Rules::iter)
    }

    /// Whether the ACL exists.
    pub fn contains(&self, acl: &Acl) -> bool {
        self.rules(acl.resource, acl.pattern, &acl.name).is_some_and(|rules| rules.contains(acl))
    }

    /// Whether an ACL allows the ServiceAccount with this user name something. An ACL for all users does not count.
    pub fn names_service_account(&self, user_name: &str) -> bool {
        self.service_accounts.contains_key(user_name)
    }

    /// Adds an ACL. Returns whether it was missing.
    pub fn insert(&mut self, acl: Acl) -> bool {
        if self.contains(&acl) {
            return false;
        }
        self.revision = Arc::new(());
        let key = (acl.resource, acl.pattern);
        let mut names = self.resources.get(&key).cloned().unwrap_or_default();
        let mut rules = names.get(&acl.name).cloned().unwrap_or_default();
        let name = acl.name.clone();
        if let Some(user) = allowed_service_account(&acl) {
            let count = self.service_accounts.get(user).map_or(1, |count| count + 1);
            self.service_accounts.insert_mut(user.to_owned(), count);
        }
        rules.insert_mut(acl);
        names.insert_mut(name, rules);
        self.resources.insert_mut(key, names);
        true
    }

    /// Removes an ACL. Returns whether it was there.
    pub fn remove(&mut self, acl: &Acl) -> bool {
        if !self.contains(acl) {
            return false;
        }
        self.revision = Arc::new(());
        let key = (acl.resource, acl.pattern);
        let mut names = self.resources.get(&key).cloned().unwrap_or_default();
        let mut rules = names.get(&acl.name).cloned().unwrap_or_default();
        rules.remove_mut(acl);
        if let Some(user) = allowed_service_account(acl) {
            match self.service_accounts.get(user).map_or(0, |count| count - 1) {
                0 => _ = self.service_accounts.remove_mut(user),
                count => self.service_accounts.insert_mut(user.to_owned(), count),
            }
        }
        if rules.is_empty() {
            names.remove_mut(&acl.name);
        } else {
            names.insert_mut(acl.name.clone(), rules);
        }
        if names.is_empty() {
            self.resources.remove_mut(&key);
        } else {
            self.resources.insert_mut(key, names);
        }
        true
    }

    /// The ACLs that the filter selects, in their order. Reads all [`Self::candidates`].
    pub fn select<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a Acl> {
        self.candidates(filter).filter(|acl| filter.selects(acl))
    }

    /// The ACLs that the filter may select, in their order: for one literal name or one prefix those of that name,
    /// otherwise all.
    pub fn candidates<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a Acl> {
        let one = match (filter.resource, filter.pattern, &filter.name) {
            (Some(resource), PatternFilter::Only(pattern), Some(name)) => Some((resource, pattern, name)),
            _ => None,
        };
        let of_name = one.into_iter().filter_map(|(resource, pattern, name)| self.rules(resource, pattern, name));
        let others = one.is_none().then(|| self.iter()).into_iter().flatten();
        of_name.flat_map(Rules::iter).chain(others)
    }

    /// Two sets contain the same ACLs if their revisions have the same address.
    pub(super) fn revision(&self) -> &Arc<()> {
        &self.revision
    }

    /// The ACLs for the resource: those of its name, of all names, and of the prefixes of its name.
    pub(super) fn of_resource<'a>(&'a self, resource: ResourceType, name: &'a str) -> impl Iterator<Item = &'a Acl> {
        let wildcard = (name != WILDCARD).then_some(WILDCARD);
        let literal = [Some(name), wildcard].into_iter().flatten();
        let literal = literal.filter_map(move |name| self.rules(resource, PatternType::Literal, name));
        literal.flat_map(Rules::iter).chain(self.of_prefixes(resource, name))
    }

    /// The ACLs of one literal name.
    pub(super) fn of_literal(&self, resource: ResourceType, name: &str) -> impl Iterator<Item = &Acl> {
        self.rules(resource, PatternType::Literal, name).into_iter().flat_map(Rules::iter)
    }

    /// The prefixed ACLs of all prefixes of the name, the name included.
    pub(super) fn of_prefixes<'a>(&'a self, resource: ResourceType, name: &'a str) -> impl Iterator<Item = &'a Acl> {
        let prefixes = self.resources.get(&(resource, PatternType::Prefixed));
        prefixes.into_iter().flat_map(move |prefixes| Prefixes { prefixes, rest: Some(name) }).flat_map(Rules::iter)
    }

    /// All ACLs of one type of resource.
    pub(super) fn of_type(&self, resource: ResourceType) -> impl Iterator<Item = &Acl> {
        let patterns = PatternType::ALL.iter().filter_map(move |pattern| self.resources.get(&(resource, *pattern)));
        patterns.flat_map(RedBlackTreeMapSync::values).flat_map(Rules::iter)
    }

    fn rules(&self, resource: ResourceType, pattern: PatternType, name: &str) -> Option<&Rules> {
        self.resources.get(&(resource, pattern))?.get(name)
    }
}

/// Finds the prefixes of a name in an ordered map, the longest first. Each lookup shortens the rest of the name, so
/// there are no more lookups than characters, however many prefixes the map has.
struct Prefixes<'a> {
    prefixes: &'a RedBlackTreeMapSync<String, Rules>,
    /// The longest prefix of the name that has not been ruled out.
    rest: Option<&'a str>,
}

impl<'a> Iterator for Prefixes<'a> {
    type Item = &'a Rules;

    fn next(&mut self) -> Option<&'a Rules> {
        while let Some(rest) = self.rest {
            let up_to_rest: (Bound<&str>, Bound<&str>) = (Bound::Unbounded, Bound::Included(rest));
            let (candidate, rules) = self.prefixes.range::<str, _>(up_to_rest).next_back()?;
            // Every other prefix of the rest sorts before the candidate, so it is no longer than what both have in
            // common.
            let common = rest.char_indices().zip(candidate.chars()).take_while(|((_, ours), theirs)| ours == theirs);
            let common = common.map(|((at, ours), _)| at + ours.len_utf8()).last().unwrap_or(0);
            if common == candidate.len() {
                self.rest = rest[..common].char_indices().next_back().map(|(at, _)| &rest[..at]);
                return Some(rules);
            }
            self.rest = Some(&rest[..common]);
        }
        None
    }
}
