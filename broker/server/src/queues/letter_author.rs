// SPDX-License-Identifier: Apache-2.0
//! Keeps dead letters from exposing records to an *author*, which is a client that has changed a group's settings for dead
//! letters (docs/protocol/share-groups.md, "Permissions").
//!
//! The check at the time of that change cannot know which topics the group will read later. The change therefore stores its
//! author, and the leader of a job checks the author's permissions before it writes the letter.
use std::net::IpAddr;

use odradek_metadata::{BrokerSettings, DEAD_LETTER_AUTHORS, Image};
use odradek_model::{DEAD_LETTER_TOPIC, Principal};
use odradek_net::ConnectionContext;
use odradek_security::acl::{Action, Operation, ResourceType};

struct Author {
    principal: Principal,
    /// The groups at the time of the change. The author has no token later.
    groups: Vec<String>,
    host: IpAddr,
}

/// The value of one of the [`DEAD_LETTER_AUTHORS`] for a client: its groups as a JSON array if it has any, its host and its
/// principal.
pub(crate) fn encode(client: &ConnectionContext) -> String {
    let token = client.token.get().filter(|token| !token.groups.is_empty());
    let groups = token.map_or_default(|token| serde_json::Value::from(token.groups.to_vec()).to_string());
    format!("{groups}{} {}", client.address.ip(), client.principal())
}

fn decode(mut value: &str) -> Option<Author> {
    let mut groups = Vec::new();
    if value.starts_with('[') {
        let mut values = serde_json::Deserializer::from_str(value).into_iter();
        groups = values.next()?.ok()?;
        value = &value[values.byte_offset()..];
    }
    let (host, principal) = value.split_once(' ')?;
    Some(Author { principal: principal.parse().ok()?, groups, host: host.parse().ok()? })
}

/// Fails if an author may not read the topic `source`, whose letters go to `target`. The author's own permissions on `target` do
/// not matter: it could give them up until the letters are written, or read the letters with another account.
///
/// The author may have left its groups since the change. The permissions of a group therefore count only while that group may
/// write to `target`, so that it could have made the change itself. The denials of all groups count.
pub(super) fn check(
    image: &Image,
    settings: &BrokerSettings,
    group: &str,
    source: &str,
    target: &str,
) -> Result<(), String> {
    let Some((own, authorizer)) = image.group_settings(group).zip(settings.authorizer()) else { return Ok(()) };
    let acls = image.acls();
    for value in DEAD_LETTER_AUTHORS.into_iter().filter_map(|name| own.get(name)) {
        let Some(Author { principal, groups, host }) = &decode(value) else {
            return Err(format!("the author of the group's dead letters is unreadable; set {DEAD_LETTER_TOPIC} again"));
        };
        let (operation, resource) = (Operation::Read, ResourceType::Topic);
        let read = Action { principal, groups, host: *host, operation, resource, name: source };
        let writers = Action { operation: Operation::Write, name: target, ..read }.allowed_groups(acls);
        let problem = if !authorizer.allows(acls, &read) {
            format!("may not read topic {source}")
        } else if !authorizer.allows(acls, &Action { groups: &writers, ..read }) {
            format!("may read topic {source} only through a team that may not write to {target}")
        } else {
            continue;
        };
        let author = format!("{host} {principal}");
        return Err(format!(
            "the client {author:?} has set up the group's dead letters, but {problem}; allow that, or set \
             {DEAD_LETTER_TOPIC} again with another account"
        ));
    }
    Ok(())
}
