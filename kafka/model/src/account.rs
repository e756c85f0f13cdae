// SPDX-License-Identifier: Apache-2.0
//! The account that work and stored state are charged to.

use std::fmt;
use std::sync::Arc;

use crate::allowances::AllowanceHolder;
use crate::principal::Principal;

/// Names are stored in records, and a certificate or a token can make them very long. Longer names are cut, so users
/// whose names begin with the same 256 bytes have one allowance together.
const MAX_NAME_BYTES: usize = 256;

/// An authenticated user, or else [`Account::COMMON`], which is the default. Cloning does not allocate.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Account(Option<Arc<str>>);

impl Account {
    /// The account of everything that cannot be attributed to one user: clients without authentication, the brokers,
    /// the operator (which acts for all tenants), and state that was stored without an account. It may use the whole
    /// of a limit.
    pub const COMMON: Self = Self(None);

    /// The account of the user with this name.
    pub fn user(name: &str) -> Self {
        Self(Some(name[..name.floor_char_boundary(MAX_NAME_BYTES)].into()))
    }

    /// The reverse of [`Self::name`].
    pub fn from_name(name: Option<&str>) -> Self {
        name.map_or(Self::COMMON, Self::user)
    }

    /// The account of a client.
    pub fn of(principal: &Principal) -> Self {
        let is_user = principal.kind == Principal::USER && principal.name != Principal::ANONYMOUS_NAME;
        if is_user { Self::user(&principal.name) } else { Self::COMMON }
    }

    /// The user's name, or `None` for the common account.
    pub fn name(&self) -> Option<&str> {
        self.0.as_deref()
    }

    /// Whether this is [`Self::COMMON`].
    pub fn is_common(&self) -> bool {
        self.0.is_none()
    }
}

impl AllowanceHolder for Account {
    fn may_use_whole_limit(&self) -> bool {
        self.is_common()
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => write!(f, "{}:{name}", Principal::USER),
            None => f.write_str("the common account"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_authenticated_users_have_their_own_account() {
        assert_eq!(Account::of(&Principal::user("alice")).to_string(), "User:alice");
        let operator = Principal { kind: Principal::OPERATOR.to_owned(), name: "alice".to_owned() };
        assert!(Account::of(&operator).is_common() && Account::of(&Principal::anonymous()).is_common());
        assert_eq!(Account::user(&"€".repeat(100)).name().map(str::len), Some(255));
    }
}
