// SPDX-License-Identifier: Apache-2.0
//! Keeps dead letters from exposing records to an *author*, which is a client that has changed a group's settings for dead
//! letters (docs/protocol/share-groups.md, "Permissions").
//!
//! The check at the time of that change cannot know which topics the group will read later. The change therefore stores its
//! author, and the leader of a job checks the author's permissions before it writes the letter.
use std::net::IpAddr;

use odradek_metadata::{BrokerSettings, DEAD_LETTER_AUTHORS, Image};
use odradek_model::{DEAD_LETTER_TOPIC, Principal};
use odradek_security::acl::{Action, Operation, ResourceType};

/// The value of one of the [`DEAD_LETTER_AUTHORS`] for a client.
pub(crate) fn encode(principal: &Principal, host: IpAddr) -> String {
    format!("{host} {principal}")
}

fn decode(value: &str) -> Option<(Principal, IpAddr)> {
    let (host, principal) = value.split_once(' ')?;
    Some((principal.parse().ok()?, host.parse().ok()?))
}

/// Fails if an author may not read the topic `source`. The author's permissions on the dead letter topic do not matter: it could
/// give them up until the letters are written, or read the letters with another account.
pub(super) fn check(image: &Image, settings: &BrokerSettings, group: &str, source: &str) -> Result<(), String> {
    let Some((own, authorizer)) = image.group_settings(group).zip(settings.authorizer()) else { return Ok(()) };
    let may_read = |author: &str| {
        decode(author).is_some_and(|(principal, host)| {
            let (operation, resource) = (Operation::Read, ResourceType::Topic);
            authorizer.allows(image.acls(), &Action { principal: &principal, host, operation, resource, name: source })
        })
    };
    let mut authors = DEAD_LETTER_AUTHORS.into_iter().filter_map(|name| own.get(name));
    let Some(author) = authors.find(|author| !may_read(author.as_str())) else { return Ok(()) };
    Err(format!(
        "the client {author:?} has set up the group's dead letters, but may not read topic {source}; allow that, or set \
         {DEAD_LETTER_TOPIC} again with another account"
    ))
}
