// SPDX-License-Identifier: Apache-2.0
//! Selects ACLs to describe or to delete.

use super::{Acl, Operation, PatternType, Permission, ResourceType, WILDCARD};

/// Selects ACLs by their fields (`AclBindingFilter`). `None` selects every value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AclFilter {
    pub resource: Option<ResourceType>,
    pub pattern: PatternFilter,
    pub name: Option<String>,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

/// Selects ACLs by their pattern, and says how the filter's name is compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PatternFilter {
    /// Patterns of both types with exactly this name (`ANY`).
    Any,
    /// Patterns that apply to a resource of this name (`MATCH`).
    Match,
    /// Patterns of one type with exactly this name.
    Only(PatternType),
}

impl AclFilter {
    /// Selects every ACL.
    pub const ALL: Self = Self {
        resource: None,
        pattern: PatternFilter::Any,
        name: None,
        principal: None,
        host: None,
        operation: None,
        permission: None,
    };

    /// Whether the filter selects the ACL.
    pub fn selects(&self, acl: &Acl) -> bool {
        fn is<T: PartialEq>(wanted: Option<&T>, value: &T) -> bool {
            wanted.is_none_or(|wanted| wanted == value)
        }
        self.selects_name(acl)
            && is(self.resource.as_ref(), &acl.resource)
            && is(self.principal.as_ref(), &acl.principal)
            && is(self.host.as_ref(), &acl.host)
            && is(self.operation.as_ref(), &acl.operation)
            && is(self.permission.as_ref(), &acl.permission)
    }

    fn selects_name(&self, acl: &Acl) -> bool {
        let is_same = self.name.as_ref().is_none_or(|name| *name == acl.name);
        match self.pattern {
            PatternFilter::Any => is_same,
            PatternFilter::Only(pattern) => pattern == acl.pattern && is_same,
            PatternFilter::Match => match acl.pattern {
                PatternType::Literal => is_same || acl.name == WILDCARD,
                PatternType::Prefixed => self.name.as_ref().is_none_or(|name| name.starts_with(&acl.name)),
            },
        }
    }
}
