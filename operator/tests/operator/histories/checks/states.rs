// SPDX-License-Identifier: Apache-2.0
//! Checks that the status of a Cluster, Topic, Group or User tells the truth.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::limits;
use crate::histories::features::Feature;
use crate::histories::resources::{
    BUCKET_KEY, CLUSTER, GROUP_SETTING, Kind, MISTYPED_URL, TOPIC_SETTING, UNKNOWN_ZONE, VALID_KEY, condition,
    describe, file, is_deleted, is_true, items, name, state, text, uid,
};
use crate::histories::snapshot::{Snapshot, WORKING, subject};

/// `request` is the [`restore_request`] with which the data was restored, if there was one.
pub(super) fn check_cluster(now: &Snapshot, request: &Value) -> Result<()> {
    let (cluster, is_rolled_out) = (&now.resources.cluster, now.resources.is_rolled_out());
    let bucket = check_bucket(now)?;
    let is_ignored = cluster["spec"]["restoreFrom"].is_object() && restore_request(cluster) != *request;
    let restored = condition(cluster, "Restored");
    ensure!(!is_ignored || restored["status"] != "True", "a restore that has not happened is reported as {restored}");
    let expected = match &cluster["spec"] {
        spec if spec["paused"] == true => "Paused",
        spec if spec["template"]["pod"].is_object() => "PodRefused",
        spec if spec["maintenance"]["timeZone"] == UNKNOWN_ZONE => "InvalidMaintenance",
        _ if bucket == "SecretMissing" => "BucketSecretMissing",
        _ if bucket == "Conflict" => "BucketConflict",
        _ if bucket == "StoreError" && condition(cluster, "BackedUp")["reason"] == "Behind" => "BackupFailing",
        _ if is_ignored => "RestoreIgnored",
        _ => "Ready",
    };
    ensure!(state(cluster) == expected, "expected {expected}: {}", describe(cluster));
    ensure!(expected != "PodRefused" || describe(cluster).contains("PodSecurity"), "no cause: {}", describe(cluster));
    let of_service: BTreeSet<_> =
        items(&now.bootstrap_service["spec"]["ports"]).map(|port| port["port"].as_i64()).collect();
    let ports = items(&now.broker.pod["spec"]["containers"][0]["ports"]).filter(|port| port["name"] != "http-9404");
    let of_pod: BTreeSet<_> = ports.map(|port| port["containerPort"].as_i64()).collect();
    let fits = if is_rolled_out { of_service == of_pod } else { of_service.is_superset(&of_pod) };
    ensure!(fits, "the Service has the ports {of_service:?}, the pod {of_pod:?}");
    let is_applied = now.broker.for_passwords.is_some() == now.resources.accepts_passwords();
    ensure!(!is_rolled_out || is_applied, "the Cluster is ready, but its broker has other listeners");
    Ok(())
}

/// The resource that asks for a restore, with the fields that select the backup and the moment.
pub(in crate::histories) fn restore_request(cluster: &Value) -> Value {
    let fields = ["url", "clusterName", "clusterId", "snapshot", "at", "newest"];
    json!([uid(cluster), fields.map(|field| &cluster["spec"]["restoreFrom"][field])])
}

/// Checks that the status reports a wait for a maintenance window exactly if there is one.
pub(super) fn check_waiting(now: &Snapshot, is_deferred: bool) -> Result<()> {
    let cluster = &now.resources.cluster;
    let complete = condition(cluster, "RolloutComplete");
    let is_reported = complete["status"] == "False" && complete["reason"] == "WaitingForMaintenanceWindow";
    ensure!(is_reported == is_deferred, "a change waits: {is_deferred}, but the status says {complete}");
    let wanted = &cluster["spec"]["resources"];
    let is_applied = wanted.is_null() || *wanted == now.broker.pod["spec"]["containers"][0]["resources"];
    ensure!(is_applied || is_deferred, "no change waits, but the broker lacks the resources {wanted}");
    Ok(())
}

/// Returns the reason of the condition `BucketReady`.
fn check_bucket(now: &Snapshot) -> Result<&'static str> {
    let cluster = &now.resources.cluster;
    let is_wanted = cluster["spec"]["bucket"].is_object();
    ensure!(
        !now.resources.is_rolled_out() || now.broker.has_bucket == is_wanted,
        "the Cluster is ready, but its broker has another store"
    );
    let (bucket, found) = (&cluster["spec"]["bucket"], condition(cluster, "BucketReady"));
    // Only the hostile tenant has a tiered topic. A broker that has lost its data finds the snapshots that list it.
    let may_conflict = cluster["spec"]["storage"]["type"] == "ephemeral" && now.namespaces.has(Feature::Hostile);
    let expected = match now.secret(cluster, text(&bucket["credentialsSecret"])) {
        _ if !is_wanted => "",
        _ if bucket["caSecret"].as_str().is_some_and(|name| now.secret(cluster, name).is_none()) => "SecretMissing",
        None => "SecretMissing",
        Some(_) if !now.broker.has_bucket => "Probing",
        Some(secret) if bucket["url"] == MISTYPED_URL || !file(secret, BUCKET_KEY).starts_with(VALID_KEY) => {
            "StoreError"
        }
        Some(_) if may_conflict && found["reason"] == "Conflict" => "Conflict",
        Some(_) => "Available",
    };
    ensure!(text(&found["reason"]) == expected, "expected {expected:?} for the bucket: {found}");
    Ok(expected)
}

/// The states that are true for a resource, apart from a conflict. They follow from the specs and from the broker.
fn true_states(now: &Snapshot, member: &Value) -> Vec<&'static str> {
    let (spec, resources) = (&member["spec"], &now.resources);
    let is_parked = spec["clusterRef"]["name"] != CLUSTER;
    let has_password = spec["authentication"]["type"] == "scram-sha-512";
    let applied = match () {
        () if is_deleted(member) && resources.is_paused(member) => return vec!["DeletionPaused"],
        () if is_deleted(member) => return Vec::new(),
        () if !is_parked && !resources.is_admitted(member) => return vec!["NamespaceNotAllowed"],
        () if !spec["config"]["unknown"].is_null() => return vec!["InvalidConfig"],
        () if is_parked => return vec![if spec["paused"] == true { "Paused" } else { "ClusterNotFound" }],
        () if resources.is_paused(member) => {
            let is_missing = !member["status"]["secret"].is_null() && now.secret(member, name(member)).is_none();
            // A new certificate is written also during a pause.
            let refused = spec["template"].is_object().then_some("Rejected");
            return refused.into_iter().chain([if is_missing { "SecretMissing" } else { "Paused" }]).collect();
        }
        () if spec["template"].is_object() => "Rejected",
        () if has_password && !resources.accepts_passwords() => "NoListener",
        () if member["kind"] == "User" && resources.cluster["spec"]["authorization"].is_null() => "NoAuthorization",
        () => "Ready",
    };
    let mut states = vec![applied];
    states.extend(limits::lacks_room(now, member).then_some("LimitExceeded"));
    states.extend(would_remove_settings(now, member).then_some("SettingsNotListed"));
    states.extend(could_delete_records(now, member).then_some("WouldDeleteRecords"));
    if WORKING.contains(&applied) {
        // A history is shorter than the five minutes in which a new CA reaches the brokers.
        let step = text(&resources.cluster["metadata"]["annotations"]["odradek.dev/replace-clients-ca"]);
        states.extend((!step.is_empty() && spec["authentication"]["type"] == "tls").then_some("WaitingForTrust"));
    }
    let is_held_up = now.namespaces.has(Feature::Listeners) && !resources.is_rolled_out();
    states.extend((has_password && is_held_up).then_some("WaitingForListener"));
    if member["kind"] == "User" {
        states.retain(|state| *state != "Ready" || now.broker.checks_acls);
        states.extend((state(&resources.cluster) != "Ready").then_some("WaitingForAuthorization"));
    }
    states
}

/// Whether this Topic has yet to take over its topic, and lacks a setting that an earlier owner has left there.
fn would_remove_settings(now: &Snapshot, member: &Value) -> bool {
    let (kind, name) = subject(member);
    now.kafka.get(kind, name).is_some_and(|topic| {
        member["status"]["topicId"] != topic.id
            && topic.overrides.iter().any(|setting| member["spec"]["config"][setting].is_null())
    })
}

/// Whether this Topic is or was in a conflict, and its `retention.ms` is lower than the current value in Kafka. A restored
/// loser with the policy `Delete` counts too.
fn could_delete_records(now: &Snapshot, member: &Value) -> bool {
    let (kind, name) = subject(member);
    let namesakes = now.resources.members.iter().filter(|other| subject(other) == (kind, name)).count();
    let label = &member["metadata"]["labels"]["odradek.dev/conflict"];
    let is_contested = namesakes > 1 || !label.is_null();
    let is_restored = !label.is_null() && *label != member["metadata"]["uid"];
    let wanted = text(&member["spec"]["config"][TOPIC_SETTING]).parse::<u64>().ok();
    kind == Kind::Topic
        && is_contested
        && (wanted < now.kafka.get(kind, name).and_then(|topic| topic.setting.parse().ok())
            || (is_restored && member["spec"]["deletionPolicy"] == "Delete"))
}

pub(super) fn check_member(now: &Snapshot, member: &Value) -> Result<()> {
    let found = state(member);
    let is_rival = |other: &&Value| {
        subject(other) == subject(member)
            && other["spec"]["clusterRef"] == member["spec"]["clusterRef"]
            && state(other) != "NamespaceNotAllowed"
    };
    let owners =
        now.resources.members.iter().filter(is_rival).filter(|other| !state(other).ends_with("Conflict")).count();
    ensure!(owners == 1 || found == "NamespaceNotAllowed", "{owners} owners");
    let expected = true_states(now, member);
    let may_conflict = !is_deleted(member) && expected != ["NamespaceNotAllowed"];
    ensure!(expected.contains(&found) || may_conflict && found.ends_with("Conflict"), "expected {expected:?}");
    let (kind, name) = subject(member);
    if kind != Kind::User && is_true(member, "Ready") {
        let value = &now.kafka.get(kind, name).context("it is ready, but missing in Kafka")?.setting;
        let setting = if kind == Kind::Topic { TOPIC_SETTING } else { GROUP_SETTING };
        ensure!(found == "Paused" || member["spec"]["config"][setting] == **value, "Kafka has {setting}={value}");
    }
    Ok(())
}
