// SPDX-License-Identifier: Apache-2.0
//! The series of mirrors (docs/reference/metrics.md, "Mirrors"). The source chooses the names of topics and groups, so none of
//! them is a label, and each mirror has fewer than 32 series.
use odradek_wire::messages::{MirrorDescription, MirrorProblem, MirroredTopicDescription};

use super::MetricSources;
use super::text::Exposition;

const STATES: [&str; 8] = [
    MirroredTopicDescription::SKIPPED,
    MirroredTopicDescription::CHECKING,
    MirroredTopicDescription::COPYING,
    MirroredTopicDescription::MIRRORING,
    MirroredTopicDescription::PROMOTING,
    MirroredTopicDescription::STOPPED,
    MirroredTopicDescription::PROMOTED,
    MirroredTopicDescription::FAILED_OVER,
];

const REASONS: [&str; 16] = [
    MirrorProblem::SOURCE_UNAVAILABLE,
    MirrorProblem::AUTHENTICATION_FAILED,
    MirrorProblem::NOT_AUTHORIZED,
    MirrorProblem::CREDENTIALS_NEEDED,
    MirrorProblem::SOURCE_UNSUPPORTED,
    MirrorProblem::SOURCE_CHANGED,
    MirrorProblem::NOT_LISTED,
    MirrorProblem::DIVERGED,
    MirrorProblem::MISSING_MARKER,
    MirrorProblem::INVALID_RECORDS,
    MirrorProblem::BLOCKED,
    MirrorProblem::SKIPPED,
    MirrorProblem::GROUPS_NOT_COPIED,
    MirrorProblem::MAY_MISS_DELETIONS,
    MirrorProblem::RETENTION_UNKNOWN,
    MirrorProblem::SOURCE_WRITTEN_AFTER_PROMOTION,
];

pub(super) fn write(text: &mut Exposition, sources: &MetricSources) {
    let (planned, counters) =
        sources.mirrors.as_ref().map_or_default(|mirrors| (mirrors.planned(), mirrors.counters()));
    write_descriptions(text, &planned);
    let mut copied = text.counter("odradek_mirror_copied_bytes_total", "Bytes of the batches that were copied");
    for mirror in &counters {
        copied.series(&[("mirror", &mirror.name)], mirror.copied_bytes);
    }
    let help = "Offsets that the source had deleted before they were copied";
    let mut skipped = text.counter("odradek_mirror_skipped_offsets_total", help);
    for mirror in &counters {
        skipped.series(&[("mirror", &mirror.name)], mirror.skipped_offsets);
    }
}

fn write_descriptions(text: &mut Exposition, mirrors: &[MirrorDescription]) {
    // A deleted mirror is described as long as its topics are read-only, but must raise no alert.
    let existing = || mirrors.iter().filter(|mirror| !mirror.id.is_nil());
    // Without the leaders' reports, a count of 0 would be a guess.
    let reported = || existing().filter(|mirror| mirror.has_progress);

    let mut paused = text.gauge("odradek_mirror_paused", "1 while the mirror is paused");
    for mirror in existing() {
        paused.series(&[("mirror", &mirror.name)], u8::from(mirror.is_paused));
    }
    let help = "Age of the newest moment before which all that the source had committed is here";
    let mut age = text.gauge("odradek_mirror_sync_point_age_seconds", help);
    for mirror in existing().filter(|mirror| mirror.sync_point_age_ms >= 0) {
        age.series(&[("mirror", &mirror.name)], mirror.sync_point_age_ms as f64 / 1e3);
    }
    let mut topics = text.gauge("odradek_mirror_topics", "Topics of the mirror in each state");
    for mirror in existing() {
        for state in STATES {
            let count = mirror.topics.iter().filter(|topic| *topic.state == *state).count();
            topics.series(&[("mirror", &mirror.name), ("state", state)], count);
        }
    }
    let mut lag = text.gauge("odradek_mirror_lag_records", "Offsets that the source has and this cluster lacks");
    for mirror in reported() {
        let lags = mirror.topics.iter().filter(|topic| topic.is_read_only()).map(|topic| topic.lag.max(0));
        lag.series(&[("mirror", &mirror.name)], lags.fold(0, i64::saturating_add));
    }
    let help = "Read-only topics that the sync point does not cover";
    let mut uncovered = text.gauge("odradek_mirror_uncovered_topics", help);
    for mirror in reported() {
        let count = mirror.topics.iter().filter(|topic| topic.is_read_only() && !topic.is_in_sync_point).count();
        uncovered.series(&[("mirror", &mirror.name)], count);
    }
    let mut problems = text.gauge("odradek_mirror_problems", "Topics with each problem, plus 1 if the mirror has it");
    for mirror in existing() {
        for reason in REASONS {
            // The remedy for missed deletions is a new copy, which would destroy the records of a topic that has become writable.
            let topics = mirror
                .topics
                .iter()
                .filter(|topic| topic.is_read_only() || reason != MirrorProblem::MAY_MISS_DELETIONS);
            let lists = topics.map(|topic| &topic.problems).chain([&mirror.problems]);
            let count = lists.filter(|list| list.iter().any(|problem| *problem.reason == *reason)).count();
            if mirror.has_progress || count > 0 {
                problems.series(&[("mirror", &mirror.name), ("reason", reason)], count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::collector::Format;

    fn mirror() -> MirrorDescription {
        let problem = |reason: &str| MirrorProblem { reason: reason.into(), ..MirrorProblem::default() };
        let topic = |state: &str, lag, problems: Vec<MirrorProblem>| MirroredTopicDescription {
            state: state.into(),
            lag,
            is_in_sync_point: problems.is_empty(),
            problems,
            ..MirroredTopicDescription::default()
        };
        MirrorDescription {
            name: "old".into(),
            id: Uuid::from_u128(1),
            has_progress: true,
            sync_point_age_ms: 1_500,
            problems: vec![problem(MirrorProblem::GROUPS_NOT_COPIED), problem("Unknown")],
            topics: vec![
                topic(MirroredTopicDescription::MIRRORING, 7, Vec::new()),
                topic(MirroredTopicDescription::MIRRORING, -1, vec![problem(MirrorProblem::DIVERGED); 2]),
                topic(MirroredTopicDescription::PROMOTED, 100, vec![problem(MirrorProblem::MAY_MISS_DELETIONS)]),
            ],
            ..MirrorDescription::default()
        }
    }

    fn series(mirror: MirrorDescription) -> Vec<String> {
        let mut text = Exposition::new(Format::Prometheus);
        write_descriptions(&mut text, &[mirror]);
        text.finish().lines().filter_map(|line| Some(line.strip_prefix("odradek_mirror_")?.replace('"', ""))).collect()
    }

    #[test]
    fn topics_and_problems_are_counted_with_fixed_labels() {
        let mut series = series(mirror());
        assert_eq!(series.len(), 4 + STATES.len() + REASONS.len());
        series.retain(|line| !line.ends_with(" 0"));
        let expected = [
            "sync_point_age_seconds{mirror=old} 1.5",
            "topics{mirror=old,state=Mirroring} 2",
            "topics{mirror=old,state=Promoted} 1",
            "lag_records{mirror=old} 7",
            "uncovered_topics{mirror=old} 1",
            "problems{mirror=old,reason=Diverged} 1",
            "problems{mirror=old,reason=GroupsNotCopied} 1",
        ];
        assert_eq!(series, expected);
    }

    #[test]
    fn unknown_values_and_deleted_mirrors_have_no_series() {
        let mut new = series(MirrorDescription { has_progress: false, sync_point_age_ms: -1, ..mirror() });
        new.retain(|line| !line.starts_with("topics{"));
        let problems = ["problems{mirror=old,reason=Diverged} 1", "problems{mirror=old,reason=GroupsNotCopied} 1"];
        assert_eq!(new, ["paused{mirror=old} 0", problems[0], problems[1]]);
        assert_eq!(series(MirrorDescription { id: Uuid::nil(), ..mirror() }), [""; 0]);
    }
}
