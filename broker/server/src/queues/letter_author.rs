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

/// Fails if an author may use the dead letter topic `target`, but may not read the topic `source`. An author without access
/// to either topic gains nothing from the letters, so the removal of an account does not stop the queues that it has set up.
pub(super) fn check(
    image: &Image,
    settings: &BrokerSettings,
    group: &str,
    source: &str,
    target: &str,
) -> Result<(), String> {
    let Some((own, authorizer)) = image.group_settings(group).zip(settings.authorizer()) else { return Ok(()) };
    let is_safe = |author: &str| {
        decode(author).is_some_and(|(principal, host)| {
            let allows = |operation: Operation, name: &str| {
                let action = Action { principal: &principal, host, operation, resource: ResourceType::Topic, name };
                authorizer.allows(image.acls(), &action)
            };
            allows(Operation::Read, source) || !(allows(Operation::Read, target) || allows(Operation::Write, target))
        })
    };
    let mut authors = DEAD_LETTER_AUTHORS.into_iter().filter_map(|name| own.get(name));
    let Some(author) = authors.find(|author| !is_safe(author.as_str())) else { return Ok(()) };
    Err(format!(
        "the client {author:?} has set up the dead letters for {target}, but may not read topic {source}; allow that, or set \
         {DEAD_LETTER_TOPIC} again with another account"
    ))
}
