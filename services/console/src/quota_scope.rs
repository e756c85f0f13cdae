// SPDX-License-Identifier: Apache-2.0
//! Names what a quota applies to, in URLs and in sentences.
//!
//! A default has no name, and a name can be any text. So a URL has the parameter `scope`, which lists the parts of the
//! entity, and one parameter for each part with a name: `scope=user default-client-id&user=billing`.
use odradek_admin::quota::QuotaEntity;

use crate::urls;

pub(crate) const SCOPE: &str = "scope";
/// Begins a part of a scope that has no name.
pub(crate) const DEFAULT_PREFIX: &str = "default-";
/// All scopes, with their labels.
pub(crate) const SCOPES: [(&str, &str); 10] = [
    ("user", "A user"),
    ("client-id", "A client id"),
    ("user client-id", "A user with a client id"),
    ("ip", "An IP address"),
    ("default-user", "Default for users"),
    ("default-client-id", "Default for client ids"),
    ("user default-client-id", "Default for the client ids of a user"),
    ("default-user client-id", "Default for the users of a client id"),
    ("default-user default-client-id", "Default for users with client ids"),
    ("default-ip", "Default for IP addresses"),
];

/// The URL of a form for this entity, whose user comes first.
pub(crate) fn url(path: &str, entity: &[QuotaEntity]) -> String {
    let word = |part: &QuotaEntity| format!("{}{}", if part.name.is_some() { "" } else { DEFAULT_PREFIX }, part.kind);
    let scope = entity.iter().map(word).collect::<Vec<_>>().join(" ");
    let names = entity.iter().filter_map(|part| Some((part.kind.as_str(), part.name.as_deref()?)));
    urls::with_query(path, &[(SCOPE, scope.as_str())].into_iter().chain(names).collect::<Vec<_>>())
}

/// Such as `user billing with the default client-id`.
pub(crate) fn describe(entity: &[QuotaEntity]) -> String {
    let part = |QuotaEntity { kind, name }: &QuotaEntity| match name {
        Some(name) => format!("{kind} {name}"),
        None => format!("the default {kind}"),
    };
    entity.iter().map(part).collect::<Vec<_>>().join(" with ")
}
