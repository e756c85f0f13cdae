// SPDX-License-Identifier: Apache-2.0
//! Finds the user and the groups in the claims of a verified token.
//!
//! A claim that cannot be read rejects the token. Ignoring it could drop a group, and with it an ACL that denies something.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use odradek_model::Principal;
use serde_json::{Map, Value};
use thiserror::Error;

use super::ScramCredential;
use crate::acl::WILDCARD;

/// The most groups in a token. Entra lists at most 200.
pub const MAX_GROUPS: usize = 256;
/// The size of all groups of a token, with their prefixes: half of the largest token. It allows distinguished names.
const MAX_GROUP_BYTES: usize = 32 * 1024;
/// Providers nest their claims up to three levels deep.
const MAX_PATH_LENGTH: usize = 8;
/// Enough for a UUID or the name of a pod. These claims are only logged, and each connection keeps them.
const MAX_LOGGED_BYTES: usize = 256;

/// The claims of a token.
pub type Claims = Map<String, Value>;

/// The place of a claim: a name such as `email`, or a path such as `[realm_access].[roles]`. Strimzi's spelling
/// `['realm_access'].['roles']` is accepted too. Outside of brackets, a dot is part of the name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClaimPath(Vec<String>);

/// The text is neither the name nor the path of a claim.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("expected the name of a claim, such as email, or a path, such as [realm_access].[roles]")]
pub struct InvalidClaimPath;

impl FromStr for ClaimPath {
    type Err = InvalidClaimPath;

    fn from_str(text: &str) -> Result<Self, InvalidClaimPath> {
        // A text that begins with `$` is meant as a JSONPath query, and would never match.
        if text.is_empty() || text != text.trim() || text.starts_with('$') {
            return Err(InvalidClaimPath);
        } else if !text.starts_with('[') {
            return Ok(Self::name(text));
        }
        let (mut names, mut rest) = (Vec::new(), text);
        while !rest.is_empty() {
            let (name, after) = rest.strip_prefix('[').and_then(|rest| rest.split_once(']')).ok_or(InvalidClaimPath)?;
            let name = name.strip_prefix('\'').and_then(|name| name.strip_suffix('\'')).unwrap_or(name);
            if name.is_empty() || names.len() == MAX_PATH_LENGTH || after == "." {
                return Err(InvalidClaimPath);
            }
            names.push(name.to_owned());
            rest = after.strip_prefix('.').unwrap_or(after);
        }
        Ok(Self(names))
    }
}

impl fmt::Display for ClaimPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_slice() {
            [name] => f.write_str(name),
            names => write!(f, "[{}]", names.join("].[")),
        }
    }
}

impl ClaimPath {
    fn name(name: &str) -> Self {
        Self(vec![name.to_owned()])
    }

    fn is(&self, name: &str) -> bool {
        self.0 == [name]
    }

    /// `None` if the claim is missing or null.
    fn find<'a>(&self, claims: &'a Claims) -> Result<Option<&'a Value>, String> {
        let mut value = claims.get(&self.0[0]);
        for name in &self.0[1..] {
            value = match value {
                Some(Value::Object(object)) => object.get(name),
                None | Some(Value::Null) => None,
                Some(_) => return Err(self.malformed()),
            };
        }
        Ok(value.filter(|value| !value.is_null()))
    }

    fn malformed(&self) -> String {
        format!("OAuth token with a malformed claim {self}")
    }
}

/// A claim, and the text that is put before each of its values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PrefixedClaim {
    pub path: ClaimPath,
    /// Keeps the names of one provider apart from all others. It may be empty.
    pub prefix: String,
}

/// Which claims name the user and the groups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IdentityClaims {
    pub user_name: PrefixedClaim,
    /// Used if the token lacks the first claim, as the tokens of programs lack an `email`.
    pub fallback_user_name: Option<PrefixedClaim>,
    /// A list of texts, or a single text. Without this setting, no user is in a group.
    pub groups: Option<PrefixedClaim>,
}

/// The user is the claim `sub`, as in Kafka.
impl Default for IdentityClaims {
    fn default() -> Self {
        let user_name = PrefixedClaim { path: ClaimPath::name("sub"), prefix: String::new() };
        Self { user_name, fallback_user_name: None, groups: None }
    }
}

/// What a token says about its client beside the name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TokenIdentity {
    /// Sorted, and without repetitions. An ACL for `Group:NAME` applies to each of them.
    pub groups: Arc<[String]>,
    /// The claim `sub`, unless that is the user's name.
    pub subject: Option<String>,
    /// The claim `jti`.
    pub id: Option<String>,
    /// The pod for which Kubernetes has issued the token.
    pub pod: Option<String>,
}

impl IdentityClaims {
    /// The name of the user, and the rest of the identity.
    ///
    /// # Errors
    /// Returns the reason as text if the name is missing or not allowed, or if the groups are malformed, too many or incomplete.
    pub fn identify(&self, claims: &Claims) -> Result<(String, TokenIdentity), String> {
        let name = self.user_name(claims)?;
        let logged = |value: Option<&Value>| {
            value.and_then(Value::as_str).map(|text| text[..text.floor_char_boundary(MAX_LOGGED_BYTES)].to_owned())
        };
        let identity = TokenIdentity {
            groups: self.groups.as_ref().map_or(Ok(Vec::new()), |claim| groups(claim, claims))?.into(),
            subject: logged(claims.get("sub")).filter(|subject| *subject != name),
            id: logged(claims.get("jti")),
            pod: logged(claims.get("kubernetes.io").map(|claim| &claim["pod"]["name"])),
        };
        Ok((name, identity))
    }

    fn user_name(&self, claims: &Claims) -> Result<String, String> {
        for PrefixedClaim { path, prefix } in std::iter::once(&self.user_name).chain(&self.fallback_user_name) {
            let Some(value) = path.find(claims)? else { continue };
            let value = value.as_str().ok_or_else(|| path.malformed())?;
            // Kafka trims the subject. A person may be able to edit another claim, and must not become `admin` by "admin ".
            let value = if path.is("sub") { value.trim() } else { value };
            if value.is_empty() {
                continue;
            }
            if value != value.trim() || value.contains(char::is_control) {
                return Err(path.malformed());
            }
            // Cognito sends the flag as a text.
            if path.is("email") && claims.get("email_verified").is_some_and(|flag| *flag == false || *flag == "false") {
                return Err("OAuth token with an email address that is not verified".to_owned());
            }
            let name = format!("{prefix}{value}");
            ScramCredential::check_user(&name).map_err(|error| format!("OAuth token: {error}"))?;
            if name == Principal::ANONYMOUS_NAME || name == WILDCARD {
                return Err(format!("OAuth token with the name {name}, which stands for other clients"));
            }
            return Ok(name);
        }
        Err(format!("OAuth token without the claim {}", self.user_name.path))
    }
}

fn groups(PrefixedClaim { path, prefix }: &PrefixedClaim, claims: &Claims) -> Result<Vec<String>, String> {
    // If a person has too many groups, Entra replaces the claim with a reference to it (OpenID Connect Core, section 5.6.2),
    // or with a flag.
    let is_elsewhere =
        claims.get("_claim_names").is_some_and(|names| !names.is_object() || names.get(&path.0[0]).is_some());
    if is_elsewhere || (path.is("groups") && claims.contains_key("hasgroups")) {
        return Err(format!("OAuth token whose provider has left out the claim {path}; let it send fewer groups"));
    }
    let values = match path.find(claims)? {
        None => &[][..],
        Some(Value::Array(values)) => values.as_slice(),
        Some(single) => std::slice::from_ref(single),
    };
    if values.len() > MAX_GROUPS {
        return Err(format!("OAuth token with {} groups; at most {MAX_GROUPS} are allowed", values.len()));
    }
    let name = |value: &Value| value.as_str().filter(|name| !name.is_empty()).map(|name| format!("{prefix}{name}"));
    let mut names = values.iter().map(name).collect::<Option<Vec<_>>>().ok_or_else(|| path.malformed())?;
    names.sort_unstable();
    names.dedup();
    if names.iter().map(String::len).sum::<usize>() > MAX_GROUP_BYTES {
        return Err(format!("OAuth token whose groups have more than {MAX_GROUP_BYTES} bytes"));
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn claim(path: &str, prefix: &str) -> PrefixedClaim {
        PrefixedClaim { path: path.parse().unwrap(), prefix: prefix.to_owned() }
    }

    fn identify(groups_path: &str, claims: &Value) -> Result<(String, Vec<String>), String> {
        let settings = IdentityClaims {
            user_name: claim("email", ""),
            fallback_user_name: Some(claim("client_id", "app-")),
            groups: Some(claim(groups_path, "id:")),
        };
        settings.identify(claims.as_object().unwrap()).map(|(name, identity)| (name, identity.groups.to_vec()))
    }

    #[test]
    fn a_claim_is_a_name_or_a_path() {
        for (text, names) in [
            ("email", &["email"][..]),
            ("https://example.com/groups", &["https://example.com/groups"]),
            ("[realm_access].[roles]", &["realm_access", "roles"]),
            ("['kubernetes.io']['pod'].[name]", &["kubernetes.io", "pod", "name"]),
        ] {
            let path: ClaimPath = text.parse().unwrap();
            assert_eq!(path.0, names);
            assert_eq!(path.to_string().parse(), Ok(path));
        }
        for text in ["", " a", "$.groups", "[a", "[a].", "[a].b", "[]", "['']", &"[a]".repeat(9)] {
            assert_eq!(text.parse::<ClaimPath>(), Err(InvalidClaimPath), "{text}");
        }
    }

    #[test]
    fn the_name_comes_from_the_first_claim_that_the_token_has() {
        let name = |claims: Value| identify("groups", &claims).map(|(name, _)| name);
        assert_eq!(name(json!({"email": "a@b", "client_id": "c", "email_verified": true})).unwrap(), "a@b");
        assert_eq!(name(json!({"email": null, "client_id": "c", "email_verified": false})).unwrap(), "app-c");
        for claims in [
            json!({"sub": "a"}),
            json!({"email": 7, "client_id": "c"}),
            json!({"email": "admin "}),
            json!({"email": "a\nb"}),
            json!({"email": "ANONYMOUS"}),
            json!({"email": "*"}),
            json!({"email": "a@b", "email_verified": false, "client_id": "c"}),
            json!({"email": "a@b", "email_verified": "false"}),
        ] {
            assert!(name(claims.clone()).is_err(), "{claims}");
        }
    }

    #[test]
    fn a_token_has_all_of_its_groups_or_is_rejected() {
        let groups = |path, mut claims: Value| {
            claims["email"] = json!("a@b");
            identify(path, &claims).map(|(_, groups)| groups)
        };
        let numbered =
            |count: usize, length: usize| (0..count).map(|number| format!("{number:length$}")).collect::<Vec<_>>();
        assert_eq!(groups("groups", json!({"groups": ["b", "a", "b"]})).unwrap(), ["id:a", "id:b"]);
        assert_eq!(groups("groups", json!({"groups": "CN=a,OU=b"})).unwrap(), ["id:CN=a,OU=b"]);
        assert_eq!(groups("[access].[roles]", json!({"access": {"roles": ["a"]}})).unwrap(), ["id:a"]);
        assert_eq!(groups("[access].[roles]", json!({})), Ok(Vec::new()));
        assert_eq!(groups("roles", json!({"_claim_names": {"groups": "source"}})), Ok(Vec::new()));
        assert_eq!(groups("groups", json!({"groups": numbered(MAX_GROUPS, 100)})).unwrap().len(), MAX_GROUPS);
        assert!(groups("[access].[roles]", json!({"access": ["a"]})).is_err());
        for claims in [
            json!({"groups": ["a", 7]}),
            json!({"groups": ["a", ""]}),
            json!({"groups": {"a": true}}),
            json!({"groups": numbered(MAX_GROUPS + 1, 1)}),
            json!({"groups": numbered(MAX_GROUPS, 200)}),
            json!({"_claim_names": {"groups": "source"}}),
            json!({"hasgroups": true}),
        ] {
            assert!(groups("groups", claims.clone()).is_err(), "{claims}");
        }
    }
}
