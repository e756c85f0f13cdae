// SPDX-License-Identifier: Apache-2.0
//! Keeps dead letters from exposing records to the *author*, which is the client that last changed a group's settings for dead
//! letters (docs/protocol/share-groups.md, "Permissions").
//!
//! The check at the time of that change cannot know which topics the group will read later. The change therefore stores its
//! author, and the leader of a job checks the author's permissions before it writes the letter.
use std::net::IpAddr;

use odradek_metadata::{BrokerSettings, DEAD_LETTER_AUTHOR, Image};
use odradek_model::{DEAD_LETTER_TOPIC, Principal};
use odradek_security::acl::{Action, Operation, ResourceType};

/// The value of [`DEAD_LETTER_AUTHOR`] for a client.
pub(crate) fn encode(principal: &Principal, host: IpAddr) -> String {
    format!("{host} {principal}")
}

fn decode(value: &str) -> Option<(Principal, IpAddr)> {
    let (host, principal) = value.split_once(' ')?;
    Some((principal.parse().ok()?, host.parse().ok()?))
}

/// Fails if the author may use the dead letter topic `target`, but may not read the topic `source`. An author without access
/// to either topic gains nothing from the letters, so the removal of an account does not stop the queues that it has set up.
pub(super) fn check(
    image: &Image,
    settings: &BrokerSettings,
    group: &str,
    source: &str,
    target: &str,
) -> Result<(), String> {
    let author = image.group_settings(group).and_then(|own| own.get(DEAD_LETTER_AUTHOR));
    let Some((author, authorizer)) = author.zip(settings.authorizer()) else { return Ok(()) };
    let is_safe = decode(author).is_some_and(|(principal, host)| {
        let allows = |operation: Operation, name: &str| {
            let action = Action { principal: &principal, host, operation, resource: ResourceType::Topic, name };
            authorizer.allows(image.acls(), &action)
        };
        allows(Operation::Read, source) || !(allows(Operation::Read, target) || allows(Operation::Write, target))
    });
    if is_safe {
        return Ok(());
    }
    Err(format!(
        "the client {author:?} has chosen the dead letter topic {target}, but may not read topic {source}; allow that, or set \
         {DEAD_LETTER_TOPIC} again with another account"
    ))
}
