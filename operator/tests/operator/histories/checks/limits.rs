// SPDX-License-Identifier: Apache-2.0
//! Checks that each tenant stays within its prefixes and its limits, by counting what the broker stores.

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::histories::resources::{
    Kind, MANUAL, PROXY, REGISTRY, ROOT, WITHDRAWN, is_member_name, items, name, state, text, uid,
};
use crate::histories::snapshot::{Snapshot, is_working, subject};

/// The prefix and the limits of each entry in `spec.access`.
fn rules(now: &Snapshot) -> impl Iterator<Item = (&str, &Value)> {
    items(&now.resources.cluster["spec"]["access"]).map(|rule| (text(&rule["prefixes"]["topics"][0]), &rule["limits"]))
}

/// The number of topics or groups with this prefix, and the sum of their partitions.
fn usage(now: &Snapshot, kind: Kind, prefix: &str) -> (usize, usize) {
    let own = now.kafka.objects.iter().filter(|((of, name), _)| *of == kind && name.starts_with(prefix));
    own.fold((0, 0), |(count, partitions), (_, object)| (count + 1, partitions + object.partitions))
}

fn exceeds(used: usize, limit: &Value) -> bool {
    limit.as_u64().is_some_and(|limit| used as u64 > limit)
}

pub(super) fn check(now: &Snapshot) -> Result<()> {
    let mut accounts = now.kafka.accounts.clone();
    // Without ACLs, the broker knows nothing about a user with a certificate.
    accounts.extend(now.resources.users().filter(|user| is_working(user)).map(|user| name(user).to_owned()));
    for (prefix, limits) in rules(now) {
        let ((topics, partitions), (groups, _)) = (usage(now, Kind::Topic, prefix), usage(now, Kind::Group, prefix));
        let users = accounts.iter().filter(|name| name.starts_with(prefix)).count();
        for (what, used) in [("topics", topics), ("partitions", partitions), ("groups", groups), ("users", users)] {
            ensure!(!exceeds(used, &limits[what]), "{used} {what} with the prefix {prefix} exceed the limits {limits}");
        }
    }
    for name in now.kafka.objects.keys().map(|(_, name)| name).chain(&accounts) {
        let is_known = ["e-", "h-", "m-", "_", "Group:", "system:serviceaccount:", MANUAL, ROOT, PROXY, REGISTRY]
            .iter()
            .any(|start| name.starts_with(start));
        ensure!(is_known || is_member_name(name), "Kafka has {name}, which is outside of all prefixes");
    }
    for (account, resource) in now.kafka.acls.iter().flatten().filter(|(account, _)| account.starts_with("h-")) {
        ensure!(resource.starts_with("h-"), "{account} has an ACL for {resource}, which is outside of its prefixes");
    }
    let spec = &now.resources.cluster["spec"];
    let may_remain = spec["paused"] == true || spec["access"].to_string().contains(WITHDRAWN);
    let kept = now.kafka.acls.iter().flatten().find(|(_, resource)| resource == WITHDRAWN);
    ensure!(may_remain || kept.is_none(), "the ACL {kept:?} has outlasted its prefix");
    Ok(())
}

/// Whether the limits are a reason to reject this resource.
pub(super) fn lacks_room(now: &Snapshot, member: &Value) -> bool {
    let (kind, name) = subject(member);
    let Some((prefix, limits)) = rules(now).find(|(prefix, _)| name.starts_with(prefix)) else { return false };
    let (count, partitions) = usage(now, kind, prefix);
    // A User or a Group can occupy its place without leaving a trace in Kafka.
    let holders = now.resources.members.iter().filter(|other| {
        other["kind"] == member["kind"]
            && subject(other).1.starts_with(prefix)
            && uid(other) != uid(member)
            && now.resources.is_admitted(other)
            && state(other) != "LimitExceeded"
            && now.kafka.get(kind, subject(other).1).is_none()
    });
    match kind {
        _ if now.kafka.get(kind, name).is_some() => false,
        Kind::Topic => {
            let wanted = member["spec"]["partitions"].as_u64().unwrap_or(1) as usize;
            exceeds(count + 1, &limits["topics"]) || exceeds(partitions + wanted, &limits["partitions"])
        }
        Kind::Group => exceeds(count + holders.count() + 1, &limits["groups"]),
        _ => exceeds(holders.count() + 1, &limits["users"]),
    }
}
