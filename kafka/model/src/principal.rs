// SPDX-License-Identifier: Apache-2.0
//! The identity of a client (`KafkaPrincipal`).

use std::fmt;
use std::str::FromStr;

use thiserror::Error;

/// The identity that a client has authenticated with, e.g. `User:alice`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Principal {
    /// The kind. Clients are users.
    pub kind: String,
    pub name: String,
}

/// The text is not `Kind:name`.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0:?} is not a principal; expected a kind and a name, e.g. User:alice")]
pub struct InvalidPrincipal(pub String);

impl Principal {
    /// The kind of all principals that clients authenticate with.
    pub const USER: &'static str = "User";

    /// The kind of the operator's principal. It may do everything, and only the private listener has it.
    pub const OPERATOR: &'static str = "Operator";

    /// The user name of clients that have not authenticated.
    pub const ANONYMOUS_NAME: &'static str = "ANONYMOUS";

    /// The user of this name.
    pub fn user(name: impl Into<String>) -> Self {
        Self { kind: Self::USER.to_owned(), name: name.into() }
    }

    /// The principal of clients that have not authenticated.
    pub fn anonymous() -> Self {
        Self::user(Self::ANONYMOUS_NAME)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

impl FromStr for Principal {
    type Err = InvalidPrincipal;

    /// The name may contain colons (`SecurityUtils.parseKafkaPrincipal`).
    fn from_str(text: &str) -> Result<Self, InvalidPrincipal> {
        match text.split_once(':') {
            Some((kind, name)) if !kind.is_empty() && !name.is_empty() => {
                Ok(Self { kind: kind.to_owned(), name: name.to_owned() })
            }
            _ => Err(InvalidPrincipal(text.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_is_a_kind_and_a_name() {
        let principal: Principal = "User:CN=a:b,O=c".parse().expect("a principal");
        assert_eq!(principal, Principal::user("CN=a:b,O=c"));
        assert_eq!(principal.to_string(), "User:CN=a:b,O=c");
        for invalid in ["", "alice", ":alice", "User:"] {
            assert_eq!(invalid.parse::<Principal>(), Err(InvalidPrincipal(invalid.to_owned())));
        }
    }
}
