// SPDX-License-Identifier: Apache-2.0
//! The descriptions of mirrors for people. Does no I/O.
use std::fmt::Write as _;

use odradek_admin::mirror::{MirrorProblemView, MirrorView, MirroredTopicView};
use odradek_wire::messages::{MirrorProblem, MirroredTopicDescription};

use crate::output::{self, joined, or_dash};

/// The most names in a sentence. Tables and JSON have all of them.
const MAX_NAMES: usize = 10;

pub(super) fn names(names: &[&str]) -> String {
    match names.split_at_checked(MAX_NAMES) {
        Some((shown, others)) if !others.is_empty() => format!("{} and {} more", shown.join(", "), others.len()),
        _ => names.join(", "),
    }
}

pub(super) fn problem(topic: Option<&MirroredTopicView>, problem: &MirrorProblemView) -> String {
    match (topic, problem.partition) {
        (Some(topic), Some(partition)) => format!("partition {}-{partition}: {}", topic.name, problem.message),
        (Some(topic), None) => format!("topic {}: {}", topic.name, problem.message),
        (None, _) => problem.message.clone(),
    }
}

/// A line for each partition of these topics that may have keys that the source no longer has.
pub(super) fn missed_deletions<'a>(topics: impl Iterator<Item = &'a MirroredTopicView>) -> Vec<String> {
    let lines = |topic: &'a MirroredTopicView| {
        let warnings = topic.problems.iter().filter(|found| found.reason == MirrorProblem::MAY_MISS_DELETIONS);
        warnings.map(move |warning| problem(Some(topic), warning))
    };
    topics.flat_map(lines).collect()
}

/// An age, rounded up, so that the text never promises a later moment than the true one.
pub(super) fn age(milliseconds: i64) -> String {
    let seconds = milliseconds.saturating_add(999) / 1000;
    let unit = [(172_800, 86_400), (7200, 3600), (120, 60)].into_iter().find(|(from, _)| seconds >= *from);
    output::duration(seconds + unit.map_or(0, |(_, unit)| unit - 1))
}

/// One word for a table, and the end of a sentence that begins with the mirror's name.
fn state(mirror: &MirrorView) -> (&'static str, &'static str) {
    let has_topic = |state: &str| mirror.topics.iter().any(|topic| topic.state == state);
    if mirror.id.is_none() && has_topic(MirroredTopicDescription::STOPPED) {
        ("Deleted", "was deleted, and has left read-only topics")
    } else if mirror.id.is_none() {
        ("Planned", "does not exist yet; this is a dry run")
    } else if mirror.is_paused {
        ("Paused", "is paused")
    } else if !mirror.has_progress {
        ("Unknown", "has not reported its progress yet")
    } else if mirror.is_stalled() {
        ("Stalled", "is stalled by the problems below")
    } else if mirror.is_caught_up() {
        ("CaughtUp", "has caught up")
    } else if mirror.active_topics().next().is_some() {
        ("Copying", "is making its first copy")
    } else {
        ("Idle", "has no topic to copy")
    }
}

pub(super) fn list(mirrors: &[MirrorView]) -> String {
    let row = |mirror: &MirrorView| {
        [
            mirror.name.clone(),
            state(mirror).0.to_owned(),
            mirror.topics.iter().filter(|topic| topic.is_read_only).count().to_string(),
            or_dash(mirror.lag()),
            or_dash(mirror.sync_point_age_ms.map(age)),
            joined(&mirror.bootstrap),
        ]
    };
    output::table(["MIRROR", "STATE", "READ-ONLY-TOPICS", "LAG", "SYNC-POINT-AGE", "SOURCE"], mirrors.iter().map(row))
}

fn settings(mirror: &MirrorView) -> String {
    let patterns = |include: &[String], exclude: &[String]| match exclude {
        [] => joined(include),
        _ => format!("{}, except {}", joined(include), joined(exclude)),
    };
    let encryption = if mirror.tls { "TLS" } else { "no TLS" };
    let source = format!("{} ({encryption}, login: {})", joined(&mirror.bootstrap), mirror.authentication);
    let limit = |bytes: u64| format!("{}/s for each broker", output::size(bytes.cast_signed()));
    let has_settings = !mirror.bootstrap.is_empty();
    let lines = [
        ("Id:", mirror.id.clone()),
        ("Source:", has_settings.then_some(source)),
        ("Source cluster:", mirror.source_cluster_id.clone()),
        ("Topics:", has_settings.then(|| patterns(&mirror.topics_include, &mirror.topics_exclude))),
        ("Groups:", has_settings.then(|| patterns(&mirror.groups_include, &mirror.groups_exclude))),
        ("Reused topics:", (!mirror.reuse.is_empty()).then(|| joined(&mirror.reuse))),
        ("Limit:", mirror.bytes_per_second.map(limit)),
        ("Sync point:", mirror.sync_point_age_ms.map(|milliseconds| format!("{} ago", age(milliseconds)))),
    ];
    lines.into_iter().filter_map(|(label, value)| Some(format!("{label:<16}{}\n", value?))).collect()
}

pub(super) fn description(mirror: &MirrorView) -> String {
    let mut text = format!("Mirror {} {}.\n\n{}", mirror.name, state(mirror).1, settings(mirror));
    if !mirror.topics.is_empty() {
        let rows = mirror.topics.iter().map(|topic| {
            let is_covered = topic.is_read_only.then_some(if topic.is_in_sync_point { "yes" } else { "no" });
            [
                topic.name.clone(),
                topic.state.clone(),
                topic.partitions.to_string(),
                or_dash(topic.lag.filter(|_| topic.is_read_only)),
                or_dash(is_covered),
                or_dash(topic.waits_for.as_ref()),
            ]
        });
        let header = ["TOPIC", "STATE", "PARTITIONS", "LAG", "IN-SYNC-POINT", "WAITS-FOR"];
        let _ = write!(text, "\n{}", output::table(header, rows));
    }
    if !mirror.groups.is_empty() {
        let rows = mirror.groups.iter().map(|group| {
            let topics: Vec<&str> = group.topics.iter().map(String::as_str).collect();
            let kind = if group.is_share_group { "queue" } else { "consumers" };
            [group.name.clone(), kind.to_owned(), names(&topics), or_dash(group.not_copied.as_ref())]
        });
        let _ = write!(text, "\n{}", output::table(["GROUP", "KIND", "TOPICS", "NOT-COPIED"], rows));
    }
    let problems = mirror.all_problems().map(|(topic, one)| format!("{}: {}", one.reason, problem(topic, one)));
    text + &output::notes(&problems.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_is_never_understated() {
        let ages = [0, 1, 119_000, 120_000, 121_000, 7_201_000].map(age);
        assert_eq!(ages, ["0s", "1s", "119s", "2m", "3m", "3h"]);
    }
}
