// SPDX-License-Identifier: Apache-2.0
//! Turns the problems that brokers have found on their volumes into conditions of the Cluster. Does no I/O.
//!
//! Each condition exists only as long as its problem does. None of them affects `Ready`, because `Available` already
//! says whether clients can use the cluster.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::rebalance::size;
use crate::conditions::{self, NewCondition, new_condition};
use crate::kafka::{ClusterView, LogDirFindings, ReplicaFindings};

/// Type of the condition about damaged replicas.
pub const REPLICA_DAMAGED: &str = "ReplicaDamaged";
/// Type of the condition about replicas that keep committed records which their leader lacks.
pub const TRUNCATION_REFUSED: &str = "TruncationRefused";
/// Type of the condition about directories that a broker has set aside, for example because their topics are unknown.
pub const DIRECTORIES_SET_ASIDE: &str = "DirectoriesSetAside";

/// Reason of `Available` while clients can use the cluster, but background tasks of replicas make no progress.
pub const TASKS_STALLED: &str = "TasksStalled";

/// Maximum number of characters that a message quotes of one text. A message has at most three quotes, so that it fits into
/// its 2,048 characters.
const MAX_QUOTE_LENGTH: usize = 500;

/// The end of the message about stalled tasks.
const STALL_ADVICE: &str = "; see docs/guides/alerts.md#odradektaskstalled";

/// Number of brokers that a message names, each with one example. An example usually has less than 200 characters, and at most
/// [`MAX_EXAMPLE_LENGTH`], so the next step at the end of the message always fits into its 2,048 characters.
const MAX_NAMED_BROKERS: usize = 3;
/// Maximum number of characters of an example.
const MAX_EXAMPLE_LENGTH: usize = 400;

/// The conditions for the `findings` of the brokers that have answered.
///
/// Silence does not prove that a problem has ended. So a condition in `previous` stays while it names one of the Cluster's
/// `brokers` that has not answered, for example during a restart.
pub(super) fn conditions(
    findings: &BTreeMap<i32, LogDirFindings>,
    brokers: &[i32],
    previous: &[Condition],
) -> Vec<NewCondition> {
    let kept = |type_: &'static str| {
        let before = conditions::find(previous, type_)?;
        names_silent_broker(&before.message, findings, brokers)
            .then(|| new_condition(type_, true, before.reason.clone(), before.message.clone()))
    };
    let found = [
        (REPLICA_DAMAGED, unrepaired(findings).or_else(|| repairing(findings))),
        (TRUNCATION_REFUSED, refusing_truncation(findings)),
        (DIRECTORIES_SET_ASIDE, set_aside(findings)),
    ];
    found.into_iter().filter_map(|(type_, condition)| condition.or_else(|| kept(type_))).collect()
}

/// Whether a message names one of the Cluster's `brokers` that has not answered.
fn names_silent_broker(message: &str, findings: &BTreeMap<i32, LogDirFindings>, brokers: &[i32]) -> bool {
    brokers.iter().any(|id| !findings.contains_key(id) && message.contains(&subject(*id)))
}

/// Reason and note of an event for each of these conditions that is in `previous`, and no longer in `current`.
pub fn ended(previous: &[Condition], current: &[Condition]) -> Vec<(&'static str, &'static str)> {
    let events = [
        (REPLICA_DAMAGED, "DamageCleared", "no broker reports a damaged replica any more"),
        (TRUNCATION_REFUSED, "RefusalCleared", "no replica refuses a truncation any more"),
        (DIRECTORIES_SET_ASIDE, "SetAsideCleared", "no broker reports directories that are set aside any more"),
    ];
    let has_ended = |type_| conditions::find(previous, type_).is_some() && conditions::find(current, type_).is_none();
    events.into_iter().filter(|(type_, ..)| has_ended(type_)).map(|(_, reason, note)| (reason, note)).collect()
}

/// Why the first partition without a leader has none, and the next step, as a continuation of the message of `Available`.
/// `None` if the brokers give no reason.
pub(super) fn leaderless_cause(view: &ClusterView) -> Option<String> {
    let (name, first) = view.leaderless_partitions.first().zip(view.first_leaderless.as_ref())?;
    let states = [
        (&first.down, "is down"),
        (&first.lost_logs, "has a lost or damaged log"),
        (&first.older_copies, "runs on an older copy of its volume"),
        (&first.unconfirmed, "has restarted and waits until the logs are compared"),
    ];
    let causes: Vec<String> =
        states.iter().flat_map(|(ids, state)| ids.iter().map(move |id| format!("broker {id} {state}"))).collect();
    let step = if !first.down.is_empty() {
        "start the brokers that are down"
    } else if first.unconfirmed.is_empty() {
        "if this lasts for minutes, see docs/guides/alerts.md#odradekpartitionsoffline"
    } else {
        "the controller then elects a leader by itself"
    };
    (!causes.is_empty()).then(|| format!("; for {name}, {}; {step}", causes.join(", ")))
}

/// The stalled tasks and the next step, as a continuation of the message of `Available`. `None` if there are none.
pub(super) fn stalled_tasks(findings: &BTreeMap<i32, LogDirFindings>) -> Option<String> {
    let found = by_broker(findings, |found| {
        let (first, count) = (found.stalled.first.first()?, found.stalled.count);
        let noun = if count == 1 { "task" } else { "tasks" };
        let first = format!("{}-{}: {}", first.topic, first.partition_index, without_durations(&first.detail));
        Some(format!("{count} stalled {noun} ({})", example(&first, count)))
    })?;
    Some(format!("; {found}{STALL_ADVICE}"))
}

/// The result of [`stalled_tasks`] in the `previous` conditions, while it names one of the `brokers` that has not answered.
/// A broker whose volume hangs may answer only now and then.
pub(super) fn earlier_stalled_tasks(
    findings: &BTreeMap<i32, LogDirFindings>,
    brokers: &[i32],
    previous: &[Condition],
) -> Option<String> {
    let message = &conditions::find(previous, "Available")?.message;
    let stalls = message.get(message.find("; broker ")?..)?;
    (stalls.ends_with(STALL_ADVICE) && names_silent_broker(stalls, findings, brokers)).then(|| stalls.to_owned())
}

/// Shortens a text that may come from the store's server, and removes the characters that would control a terminal.
pub(super) fn quote(text: &str) -> String {
    let shortened = text.trim_end_matches('.').chars().take(MAX_QUOTE_LENGTH);
    shortened.map(|character| if character.is_control() { ' ' } else { character }).collect()
}

/// Turns `A for 70 s: B (3 s ago)` into `A: B`. Each reconciliation would otherwise write another status.
pub(super) fn without_durations(detail: &str) -> String {
    let detail =
        detail.strip_suffix(" s ago)").and_then(|rest| rest.rsplit_once(" (")).map_or(detail, |(text, _)| text);
    let parts = detail.split_once(" s: ").and_then(|(head, cause)| Some((head.rsplit_once(" for ")?.0, cause)));
    parts.map_or_else(|| detail.to_owned(), |(problem, cause)| format!("{problem}: {cause}"))
}

fn unrepaired(findings: &BTreeMap<i32, LogDirFindings>) -> Option<NewCondition> {
    let found = by_broker(findings, |found| replicas(&found.unrepaired, "with damage that it cannot repair"))?;
    let message = format!(
        "{found}; the repair needs an intact replica and free space; start the brokers of the other replicas, and \
         delete no volume; if that does not help, see docs/guides/alerts.md#odradekdamagenotrepaired"
    );
    Some(new_condition(REPLICA_DAMAGED, true, "RepairBlocked", message))
}

fn repairing(findings: &BTreeMap<i32, LogDirFindings>) -> Option<NewCondition> {
    let found = by_broker(findings, |found| replicas(&found.repairing, "with damage"))?;
    let message = format!(
        "{found}; the repair from other replicas is running and needs no help; look for errors of the volume in the \
         kernel log of the node, and see docs/guides/alerts.md#odradekreplicadamaged"
    );
    Some(new_condition(REPLICA_DAMAGED, true, "Repairing", message))
}

fn refusing_truncation(findings: &BTreeMap<i32, LogDirFindings>) -> Option<NewCondition> {
    let found = by_broker(findings, |found| {
        replicas(&found.refusing_truncation, "with committed records that the leader lacks")
    })?;
    let message = format!(
        "{found}; the leader probably runs on an older copy of its volume, and this may be the last copy of these \
         records; stop the producers, take a snapshot of the volumes, and see \
         docs/guides/alerts.md#odradektruncationrefused"
    );
    Some(new_condition(TRUNCATION_REFUSED, true, "LeaderLacksRecords", message))
}

fn set_aside(findings: &BTreeMap<i32, LogDirFindings>) -> Option<NewCondition> {
    let found = by_broker(findings, |found| {
        let (largest, count) = (found.set_aside.first()?, found.set_aside_count);
        let noun = if count == 1 { "directory" } else { "directories" };
        let bytes = size(u64::try_from(found.set_aside_bytes).unwrap_or(0));
        Some(format!("set aside {count} {noun} with {bytes} ({})", example(&largest.name, count)))
    })?;
    let message = format!(
        "{found}; their records are not served, and are kept because nothing proves that they were deleted; to \
         recover or delete them, see docs/guides/alerts.md#odradekdirectoriessetaside"
    );
    Some(new_condition(DIRECTORIES_SET_ASIDE, true, "DeletionNotProven", message))
}

/// How a message names a broker.
fn subject(id: i32) -> String {
    format!("broker {id} has ")
}

/// `broker 0 has A; broker 2 has B`, for the brokers that `describe` has a text for; `None` if there are none.
fn by_broker(
    findings: &BTreeMap<i32, LogDirFindings>,
    describe: impl Fn(&LogDirFindings) -> Option<String>,
) -> Option<String> {
    let mut parts: Vec<String> =
        findings.iter().filter_map(|(id, found)| Some(subject(*id) + &describe(found)?)).collect();
    if parts.len() > MAX_NAMED_BROKERS {
        let others = parts.len() - MAX_NAMED_BROKERS;
        parts.truncate(MAX_NAMED_BROKERS);
        parts.push(format!("`odradek health` lists {others} more"));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// `2 replicas with damage (such as orders-3: ...)`; `None` if there are none.
fn replicas(found: &ReplicaFindings, problem: &str) -> Option<String> {
    let (first, count) = (found.first.first()?, found.count);
    let noun = if count == 1 { "replica" } else { "replicas" };
    let first = format!("{}-{}: {}", first.topic, first.partition_index, first.detail);
    Some(format!("{count} {noun} {problem} ({})", example(&first, count)))
}

/// The text about one of `count` objects, shortened if necessary.
fn example(text: &str, count: i32) -> String {
    let introduction = if count == 1 { "" } else { "such as " };
    introduction.chars().chain(text.chars()).take(MAX_EXAMPLE_LENGTH).collect()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;

    use super::*;
    use crate::kafka::{LeaderlessView, ReplicaFinding, SetAsideLogDir};

    fn affected(count: i32, detail: &str) -> ReplicaFindings {
        let first = vec![ReplicaFinding { topic: "orders".into(), partition_index: 3, detail: detail.into() }];
        ReplicaFindings { count, first }
    }

    fn next(previous: &[Condition], brokers: &[i32], findings: &[(i32, &LogDirFindings)]) -> Vec<Condition> {
        let findings = findings.iter().map(|(id, found)| (*id, (*found).clone())).collect();
        conditions::merge(previous, conditions(&findings, brokers, previous), None, &Time(Timestamp::UNIX_EPOCH))
    }

    #[test]
    fn a_condition_ends_only_when_its_broker_answers_or_is_removed() {
        let healthy = LogDirFindings::default();
        let damaged = LogDirFindings { repairing: affected(1, "7.log is empty"), ..LogDirFindings::default() };
        assert_eq!(next(&[], &[1, 10], &[(1, &healthy)]), []);
        let found = next(&[], &[1, 10], &[(1, &healthy), (10, &damaged)]);
        assert_eq!((found.len(), &*found[0].type_, &*found[0].reason), (1, REPLICA_DAMAGED, "Repairing"));
        let start = "broker 10 has 1 replica with damage (orders-3: 7.log is empty); ";
        assert!(found[0].message.starts_with(start), "{}", found[0].message);

        assert_eq!(next(&found, &[1, 10], &[(1, &healthy)]), found, "the damaged broker restarts");
        assert_eq!(next(&found, &[1, 10], &[]), found, "no broker answers");
        assert_eq!(next(&found, &[1, 10], &[(10, &healthy)]), [], "only another broker is silent");
        assert_eq!(next(&found, &[1], &[(1, &healthy)]), [], "the damaged broker was removed");
        assert_eq!((ended(&found, &found).len(), ended(&found, &[])[0].0), (0, "DamageCleared"));
    }

    #[test]
    fn a_partition_without_a_leader_is_explained_if_the_brokers_give_a_reason() {
        let cause = |first_leaderless| {
            let leaderless_partitions = vec!["orders-3".to_owned()];
            leaderless_cause(&ClusterView { leaderless_partitions, first_leaderless, ..ClusterView::default() })
        };
        assert_eq!([cause(None), cause(Some(LeaderlessView::default()))], [None, None]);
        assert_eq!(
            cause(Some(LeaderlessView { down: vec![2], older_copies: vec![0], ..LeaderlessView::default() })).unwrap(),
            "; for orders-3, broker 2 is down, broker 0 runs on an older copy of its volume; start the brokers that are down"
        );
    }

    #[test]
    fn stalled_tasks_are_named_with_their_cause_but_without_durations() {
        let message = |count, detail: &str| {
            let found = LogDirFindings { stalled: affected(count, detail), ..LogDirFindings::default() };
            stalled_tasks(&BTreeMap::from([(0, LogDirFindings::default()), (2, found)])).unwrap()
        };
        assert_eq!(stalled_tasks(&BTreeMap::from([(0, LogDirFindings::default())])), None);
        assert_eq!(
            message(1, "retention has made no progress for 70 s: no space (os error 28) (3 s ago)"),
            "; broker 2 has 1 stalled task (orders-3: retention has made no progress: no space (os error 28)); see \
             docs/guides/alerts.md#odradektaskstalled"
        );
        let lagging = message(2, "replication has not gained on the leader for 120 s: throttled");
        assert!(
            lagging.contains("(such as orders-3: replication has not gained on the leader: throttled)"),
            "{lagging}"
        );
    }

    #[test]
    fn a_stall_ends_only_when_its_broker_answers_or_is_removed() {
        let found = LogDirFindings { stalled: affected(1, "no space"), ..LogDirFindings::default() };
        let stalls = stalled_tasks(&BTreeMap::from([(2, found)])).unwrap();
        let available =
            new_condition("Available", true, TASKS_STALLED, format!("all partitions have a leader{stalls}"));
        let previous = conditions::merge(&[], vec![available], None, &Time(Timestamp::UNIX_EPOCH));
        let kept = |answering: i32, brokers: &[i32]| {
            earlier_stalled_tasks(&BTreeMap::from([(answering, LogDirFindings::default())]), brokers, &previous)
        };
        assert_eq!(kept(0, &[0, 2]), Some(stalls));
        assert_eq!([kept(2, &[0, 2]), kept(0, &[0])], [None, None]);
    }

    #[test]
    fn the_next_step_fits_into_a_message_about_many_brokers_with_long_names() {
        let long = "x".repeat(5000);
        let all = LogDirFindings {
            repairing: affected(i32::MAX, &long),
            unrepaired: affected(i32::MAX, &long),
            refusing_truncation: affected(i32::MAX, &long),
            set_aside_count: i32::MAX,
            set_aside_bytes: 3 << 30,
            set_aside: vec![SetAsideLogDir { name: long.into(), bytes: 1 }],
            ..LogDirFindings::default()
        };
        let brokers: Vec<i32> = (0..200).collect();
        let found = next(&[], &brokers, &brokers.iter().map(|id| (*id, &all)).collect::<Vec<_>>());
        let expected = [
            ("RepairBlocked", "#odradekdamagenotrepaired"),
            ("LeaderLacksRecords", "#odradektruncationrefused"),
            ("DeletionNotProven", "#odradekdirectoriessetaside"),
        ];
        assert_eq!(found.len(), expected.len());
        for (Condition { reason, message, .. }, (expected_reason, end)) in found.iter().zip(expected) {
            assert!(reason == expected_reason && message.ends_with(end), "{reason}: {message}");
            assert!(message.contains("lists 197 more"), "{message}");
        }
        assert!(found[2].message.contains("with 3.0 GiB"), "{}", found[2].message);
    }
}
