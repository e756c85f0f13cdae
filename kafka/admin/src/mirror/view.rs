// SPDX-License-Identifier: Apache-2.0
//! The settings and the progress of a mirror, as people and scripts see them.

use odradek_model::{MirrorId, MirrorSource, MirrorSpec, NamePatterns, SourceAuthentication};
use odradek_wire::Text;
use odradek_wire::messages::{MirrorDescription, MirrorProblem, MirroredTopicDescription};
use schemars::JsonSchema;
use serde::Serialize;

/// A mirror. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MirrorView {
    /// The name of the mirror.
    pub name: String,
    /// Null in a dry run, and if the mirror was deleted and only its read-only topics remain.
    pub id: Option<String>,
    /// The addresses of the source.
    pub bootstrap: Vec<String>,
    /// Whether the connections to the source use TLS.
    pub tls: bool,
    /// `none`, `plain`, `scram-sha-256`, `scram-sha-512` or `tls`.
    pub authentication: String,
    /// The patterns of the topics to copy.
    pub topics_include: Vec<String>,
    /// The patterns of the topics to leave out.
    pub topics_exclude: Vec<String>,
    /// The patterns of the groups whose offsets are copied.
    pub groups_include: Vec<String>,
    /// The patterns of the groups to leave out.
    pub groups_exclude: Vec<String>,
    /// The existing topics that the mirror may continue.
    pub reuse: Vec<String>,
    /// The limit for each broker. Null if there is none.
    pub bytes_per_second: Option<u64>,
    /// A paused mirror does not contact its source.
    pub is_paused: bool,
    /// Null until the source has responded once.
    pub source_cluster_id: Option<String>,
    /// Whether the leaders' reports are known. Otherwise the absence of a problem means nothing.
    pub has_progress: bool,
    /// Everything that the source had committed this many milliseconds ago is also here. Null if there is no such time yet.
    pub sync_point_age_ms: Option<i64>,
    /// The problems that concern no single topic.
    pub problems: Vec<MirrorProblemView>,
    /// The topics in the order of their names, including skipped and ended ones.
    pub topics: Vec<MirroredTopicView>,
    /// Up to 1,000 groups of the last copy, in the order of their names.
    pub groups: Vec<MirroredGroupView>,
}

/// Something that keeps a mirror from working as it should.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MirrorProblemView {
    /// The kind of problem, such as `AuthenticationFailed` or `Diverged`.
    pub reason: String,
    /// What has happened, and the next step.
    pub message: String,
    /// Null if the problem does not concern a single partition.
    pub partition: Option<i32>,
    /// Whether a partition has stopped until its topic is deleted or failed over.
    pub is_failure: bool,
    /// Whether the copying goes on in spite of the problem.
    pub is_warning: bool,
}

/// A topic of a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MirroredTopicView {
    /// The name of the topic, which is the same in both clusters.
    pub name: String,
    /// `Planned`, `Skipped`, `Checking`, `Copying`, `Mirroring`, `Promoting`, `Stopped`, `Promoted` or `FailedOver`.
    pub state: String,
    /// Whether clients cannot write to the topic because of the mirror.
    pub is_read_only: bool,
    /// The number of partitions.
    pub partitions: i32,
    /// The offsets that the source has and this cluster lacks. Null if a partition has not reported them.
    pub lag: Option<i64>,
    /// Whether the sync point covers all partitions of this topic.
    pub is_in_sync_point: bool,
    /// What a check or a promotion is waiting for.
    pub waits_for: Option<String>,
    /// At most five problems, the failures first.
    pub problems: Vec<MirrorProblemView>,
    /// After a promotion or a failover, the first leader epoch of each partition in which it was writable.
    pub ended_epochs: Vec<i32>,
}

/// A group whose offsets a mirror copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MirroredGroupView {
    /// The id of the group.
    pub name: String,
    /// Whether it is a share group, whose start offsets are copied.
    pub is_share_group: bool,
    /// The mirrored topics for which the source has offsets.
    pub topics: Vec<String>,
    /// Why some of these offsets were not copied. Null if all were.
    pub not_copied: Option<String>,
}

impl MirrorView {
    /// The id, for a change that must not affect a later mirror of the same name.
    pub fn mirror_id(&self) -> Option<MirrorId> {
        self.id.as_ref()?.parse().ok()
    }

    /// The settings, from which an update can start.
    pub fn spec(&self) -> MirrorSpec {
        let authentication = SourceAuthentication::from_name(&self.authentication).unwrap_or_default();
        MirrorSpec {
            source: MirrorSource { bootstrap: self.bootstrap.clone(), tls: self.tls, authentication },
            topics: NamePatterns { include: self.topics_include.clone(), exclude: self.topics_exclude.clone() },
            groups: NamePatterns { include: self.groups_include.clone(), exclude: self.groups_exclude.clone() },
            bytes_per_second: self.bytes_per_second,
            is_paused: self.is_paused,
            reuse: self.reuse.clone(),
        }
    }

    /// The topic with this name.
    pub fn topic(&self, name: &str) -> Option<&MirroredTopicView> {
        self.topics.iter().find(|topic| topic.name == name)
    }

    /// The topics that the mirror checks, copies or promotes.
    pub fn active_topics(&self) -> impl Iterator<Item = &MirroredTopicView> {
        self.topics.iter().filter(|topic| topic.is_read_only && topic.state != MirroredTopicDescription::STOPPED)
    }

    /// The problems of the mirror, followed by the problems of its topics.
    pub fn all_problems(&self) -> impl Iterator<Item = (Option<&MirroredTopicView>, &MirrorProblemView)> {
        let of_topics = self.topics.iter().flat_map(|topic| topic.problems.iter().map(move |one| (Some(topic), one)));
        self.problems.iter().map(|problem| (None, problem)).chain(of_topics)
    }

    /// The sum of the lags of all active topics. `None` if one of them is unknown.
    pub fn lag(&self) -> Option<i64> {
        self.active_topics().try_fold(0_i64, |sum, topic| Some(sum.saturating_add(topic.lag?)))
    }

    /// Whether a problem keeps the mirror from copying something.
    pub fn is_stalled(&self) -> bool {
        self.all_problems().any(|(_, problem)| !problem.is_warning)
    }

    /// Whether the mirror is running without obstacles, has a topic to copy, and has finished the first copy of all its topics.
    pub fn is_caught_up(&self) -> bool {
        self.has_progress
            && !self.is_paused
            && !self.is_stalled()
            && self.active_topics().next().is_some()
            && self.active_topics().all(MirroredTopicView::is_caught_up)
    }
}

impl MirroredTopicView {
    /// Whether the topic is still copied, and each partition has caught up at least once.
    pub fn is_caught_up(&self) -> bool {
        [MirroredTopicDescription::MIRRORING, MirroredTopicDescription::PROMOTING].contains(&self.state.as_str())
    }

    /// Whether a promotion or a failover has made the topic writable.
    pub fn has_ended(&self) -> bool {
        [MirroredTopicDescription::PROMOTED, MirroredTopicDescription::FAILED_OVER].contains(&self.state.as_str())
    }
}

fn strings(texts: Vec<Text>) -> Vec<String> {
    texts.into_iter().map(String::from).collect()
}

fn unless_empty(text: Text) -> Option<String> {
    (!text.is_empty()).then(|| text.into())
}

impl From<MirrorProblem> for MirrorProblemView {
    fn from(problem: MirrorProblem) -> Self {
        Self {
            is_failure: problem.is_failure(),
            is_warning: problem.is_warning(),
            reason: problem.reason.into(),
            message: problem.message.into(),
            partition: (problem.partition >= 0).then_some(problem.partition),
        }
    }
}

impl From<MirroredTopicDescription> for MirroredTopicView {
    fn from(topic: MirroredTopicDescription) -> Self {
        Self {
            is_read_only: topic.is_read_only(),
            name: topic.name.into(),
            state: topic.state.into(),
            partitions: topic.partitions,
            lag: (topic.lag >= 0).then_some(topic.lag),
            is_in_sync_point: topic.is_in_sync_point,
            waits_for: unless_empty(topic.waits_for),
            problems: topic.problems.into_iter().map(Into::into).collect(),
            ended_epochs: topic.ended_epochs,
        }
    }
}

impl From<MirrorDescription> for MirrorView {
    fn from(mirror: MirrorDescription) -> Self {
        let groups = mirror.groups.into_iter().map(|group| MirroredGroupView {
            name: group.name.into(),
            is_share_group: group.is_share_group,
            topics: strings(group.topics),
            not_copied: unless_empty(group.not_copied),
        });
        Self {
            name: mirror.name.into(),
            id: (!mirror.id.is_nil()).then(|| MirrorId(mirror.id).to_string()),
            bootstrap: strings(mirror.bootstrap),
            tls: mirror.tls,
            authentication: mirror.authentication.into(),
            topics_include: strings(mirror.topics_include),
            topics_exclude: strings(mirror.topics_exclude),
            groups_include: strings(mirror.groups_include),
            groups_exclude: strings(mirror.groups_exclude),
            reuse: strings(mirror.reuse),
            bytes_per_second: u64::try_from(mirror.bytes_per_second).ok(),
            is_paused: mirror.is_paused,
            source_cluster_id: unless_empty(mirror.source_cluster_id),
            has_progress: mirror.has_progress,
            sync_point_age_ms: (mirror.sync_point_age_ms >= 0).then_some(mirror.sync_point_age_ms),
            problems: mirror.problems.into_iter().map(Into::into).collect(),
            topics: mirror.topics.into_iter().map(Into::into).collect(),
            groups: groups.collect(),
        }
    }
}
