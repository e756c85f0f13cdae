// SPDX-License-Identifier: Apache-2.0
//! Builds the parts of a mirror's description that follow from the metadata alone.

use odradek_metadata::{Image, MirrorEnd, MirrorImage, MirrorState, MirroredTopic, TopicImage};
use odradek_mirroring::{Problem, Reason};
use odradek_model::{MirrorSpec, Timestamp};
use odradek_wire::Text;
use odradek_wire::messages::{MirrorDescription, MirrorProblem, MirroredTopicDescription as Topic};

/// How many problems of one topic are listed.
pub(crate) const MAX_TOPIC_PROBLEMS: usize = 5;

pub(crate) fn wire_problem(problem: &Problem, partition: i32) -> MirrorProblem {
    MirrorProblem { reason: problem.reason.name().into(), message: problem.message().into(), partition }
}

/// A description that has only the settings.
pub(crate) fn of_spec(name: &str, spec: &MirrorSpec) -> MirrorDescription {
    let texts = |list: &[String]| list.iter().map(|entry| Text::from(entry.as_str())).collect();
    MirrorDescription {
        name: name.into(),
        bootstrap: texts(&spec.source.bootstrap),
        tls: spec.source.tls,
        authentication: Text::from_static(spec.source.authentication.name()),
        topics_include: texts(&spec.topics.include),
        topics_exclude: texts(&spec.topics.exclude),
        groups_include: texts(&spec.groups.include),
        groups_exclude: texts(&spec.groups.exclude),
        reuse: texts(&spec.reuse),
        bytes_per_second: spec.bytes_per_second.map_or(-1, |rate| i64::try_from(rate).unwrap_or(i64::MAX)),
        is_paused: spec.is_paused,
        ..MirrorDescription::default()
    }
}

/// Describes the mirror with this name, or the topics that a deleted one has left. `None` if there is neither.
pub(crate) fn stored(image: &Image, name: &str, now_ms: Timestamp) -> Option<MirrorDescription> {
    let mirror = image.mirror(name).map(|mirror| &**mirror);
    let topics = image.mirrored_topics().filter(|(_, mirrored)| {
        let is_own = mirror.is_some_and(|mirror| mirror.id == mirrored.mirror_id);
        // The ended topics of a deleted mirror are listed until another mirror has its name, so that a failover can print its ends.
        let is_left = mirrored.mirror_name == name && (mirrored.state.is_read_only() || mirror.is_none());
        (is_own || is_left) && mirrored.state != MirrorState::Refused
    });
    let mut topics: Vec<_> = topics.map(|(topic, mirrored)| stored_topic(mirror, topic, mirrored)).collect();
    topics.sort_by(|one, other| (*one.name).cmp(&other.name));
    let Some(mirror) = mirror else {
        return (!topics.is_empty()).then(|| MirrorDescription {
            name: name.into(),
            topics,
            ..MirrorDescription::default()
        });
    };
    Some(MirrorDescription {
        id: mirror.id.0,
        source_cluster_id: mirror.source_cluster_id.as_deref().unwrap_or_default().into(),
        sync_point_age_ms: mirror.sync_point_ms.map_or(-1, |at| now_ms.saturating_sub(at).max(0)),
        topics,
        ..of_spec(name, &mirror.spec)
    })
}

fn stored_topic(mirror: Option<&MirrorImage>, topic: &TopicImage, mirrored: &MirroredTopic) -> Topic {
    let name = topic.name.as_str();
    let is_copied =
        mirror.is_some_and(|mirror| mirror.id == mirrored.mirror_id && mirror.spec.topics.matches_topic(name));
    let state = match mirrored.state {
        MirrorState::Ended(MirrorEnd::Promoted) => Topic::PROMOTED,
        MirrorState::Ended(MirrorEnd::FailedOver) => Topic::FAILED_OVER,
        MirrorState::Refused => Topic::SKIPPED,
        _ if !is_copied => Topic::STOPPED,
        MirrorState::Checking(_) => Topic::CHECKING,
        MirrorState::Copying => Topic::COPYING,
        MirrorState::Mirroring => Topic::MIRRORING,
        MirrorState::Promoting => Topic::PROMOTING,
    };
    let failures =
        mirrored.failures.iter().filter(|_| mirrored.state.is_read_only()).filter_map(|(partition, reason)| {
            let problem = Problem::failure(Reason::failure(reason)?, "the source does not continue the copied records");
            Some(wire_problem(&problem, *partition))
        });
    let warning = "compaction at the source has removed records before they were copied or compared, so keys that the source no \
                   longer has may remain here";
    let warning = Problem::new(Reason::MayMissDeletions, warning);
    let warnings = mirrored.may_miss_deletions.iter().map(|partition| wire_problem(&warning, *partition));
    let is_mirroring = is_copied && matches!(mirrored.state, MirrorState::Mirroring | MirrorState::Promoting);
    let sync_point_ms = mirror.and_then(|mirror| mirror.sync_point_ms);
    Topic {
        name: name.into(),
        state: Text::from_static(state),
        partitions: topic.partitions.len() as i32,
        is_in_sync_point: is_mirroring
            && mirrored.failures.is_empty()
            && sync_point_ms.is_some()
            && mirrored.synced_ms >= sync_point_ms,
        problems: failures.chain(warnings).take(MAX_TOPIC_PROBLEMS).collect(),
        ended_epochs: if mirrored.state.is_read_only() { Vec::new() } else { mirrored.ended_epochs.clone() },
        ..Topic::default()
    }
}

/// A topic of the source that is not mirrored.
pub(crate) fn skipped_topic(name: &str, partitions: usize, problem: &Problem) -> Topic {
    let (state, problems) = (Text::from_static(Topic::SKIPPED), vec![wire_problem(problem, -1)]);
    Topic { name: name.into(), state, partitions: partitions as i32, problems, ..Topic::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaders_and_clients_agree_on_the_failures() {
        for reason in Reason::FAILURES {
            assert!(wire_problem(&Problem::new(reason, ""), 0).is_failure(), "{reason:?}");
        }
        for reason in
            [Reason::Skipped, Reason::MayMissDeletions, Reason::RetentionUnknown, Reason::SourceWrittenAfterPromotion]
        {
            assert!(wire_problem(&Problem::new(reason, ""), 0).is_warning(), "{reason:?}");
        }
    }
}
