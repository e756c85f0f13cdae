// SPDX-License-Identifier: Apache-2.0
//! Reports the state of the backup, the deleted topics that can be restored, and the progress of restores.
use std::cmp::Reverse;

use odradek_metadata::records::LiftedRetention;
use odradek_metadata::{DeletedTieredTopic, Image, RestoreStage, TopicRestore};
use odradek_model::{BucketState, DELETED_TOPIC_RETENTION, RETENTION_PAUSED, TopicId, TopicName};
use odradek_security::acl::{Operation, ResourceType};
use odradek_status_api::RestoreView;
use odradek_tiering_tasks::backups::RestoreProgress;
use odradek_tiering_tasks::{BackupStatus, RestoredGroups};
use odradek_wire::messages::{
    BackupReport, DeletedTopicReport, HistoryReport, RestoredGroupReport, RestoredGroupsReport, TopicRestoreReport,
};

use super::signed;
use crate::authorization::Access;
use crate::broker::Broker;
use crate::report_limits::take_evenly;

/// With the longest names, each list of topics adds 30 KB to a response.
const MAX_LISTED_TOPICS: usize = 100;
/// How long the partitions of a restored topic are listed. Only the command that waits for the restore needs them.
const PARTITION_LISTING_MS: i64 = 3_600_000;

impl Broker {
    /// The restore with which the cluster began, even after its end. `None` if the cluster began empty.
    pub fn restore_view(&self) -> Option<RestoreView> {
        let image = self.image();
        let restore = image.cluster_restore().filter(|restore| restore.plan.is_some() || image.is_restoring())?;
        let status = self.tiering.as_ref().and_then(|tiering| tiering.backup_status());
        let has_progress = status.is_some();
        // After the end, the bucket manager's progress describes the restores of single topics.
        let progress = status.filter(|_| image.is_restoring()).map_or_default(|status| status.restore);
        Some(RestoreView {
            stage: restore.stage.name().to_owned(),
            has_progress,
            done: progress.done,
            total: progress.total,
            problem: progress.problem,
            note: progress.note,
            request_id: restore.origin.request_id.clone(),
            source_cluster_id: restore.origin.cluster_id.clone(),
            snapshot: restore.origin.snapshot,
            recovery_point_ms: restore.origin.recovery_point_ms,
            loss_count: restore.origin.loss_count,
            losses: restore.origin.losses.clone(),
            overriding_settings: self.settings.overriding_settings(&image, self.id),
            is_retention_paused: self.settings.current_number(&image, self.id, RETENTION_PAUSED) != 0,
        })
    }

    /// The report for DescribeLogDirs; `None` unless this broker is the active controller and has a store. It counts all
    /// topics, but names only those that the client may describe.
    pub(crate) fn backup_report(&self, access: &Access) -> Option<BackupReport> {
        let (status, image) = (self.tiering.as_ref()?.backup_status()?, self.image());
        // The sentence about the lagging partition can name any topic.
        let lagging = status.lagging.clone().filter(|_| image.topics().all(|topic| may_describe(access, &topic.name)));
        let unprotected: Vec<&TopicName> = status.unprotected_topics(&image).collect();
        let visible_unprotected = unprotected.iter().filter(|name| may_describe(access, name));
        let visible_unprotected =
            take_evenly(visible_unprotected, MAX_LISTED_TOPICS, |name| image.topic(name).map(|topic| &topic.account));
        let mut kept: Vec<_> = image.deleted_tiered_topics().filter(|(_, topic)| topic.kept.is_some()).collect();
        kept.sort_by_key(|(_, topic)| Reverse(topic.deleted_ms));
        let visible_kept = kept.iter().filter(|(_, topic)| may_describe(access, &topic.name));
        let visible_kept = take_evenly(visible_kept, MAX_LISTED_TOPICS, |(_, topic)| topic.account.clone());
        let retention_ms = self.settings.current_number(&image, self.id, DELETED_TOPIC_RETENTION);
        let restore = image.topic_restore().map(|restore| self.topic_restore_report(&image, restore, &status, access));
        Some(BackupReport {
            is_reported: true,
            is_enabled: status.is_enabled,
            recovery_point_ms: status.recovery_point_ms.unwrap_or(0),
            recovery_point_age_ms: status.age_ms,
            lagging: lagging.unwrap_or_default().into(),
            unprotected_count: i32::try_from(unprotected.len()).unwrap_or(i32::MAX),
            unprotected: visible_unprotected.into_iter().map(|name| name.as_str().into()).collect(),
            deleted_count: i32::try_from(kept.len()).unwrap_or(i32::MAX),
            deleted: visible_kept
                .into_iter()
                .filter_map(|(id, topic)| deleted_topic_report(*id, topic, retention_ms))
                .collect(),
            topic_restore: restore.unwrap_or_default(),
            history: HistoryReport {
                length_ms: status.history.length_ms,
                sparse_length_ms: status.history.sparse_length_ms,
                oldest_point_ms: status.history.oldest_point_ms.unwrap_or(0),
                snapshots: i32::try_from(status.history.snapshots).unwrap_or(i32::MAX),
                bytes: status.history.bytes.map_or(-1, signed),
            },
        })
    }

    fn topic_restore_report(
        &self,
        image: &Image,
        restore: &TopicRestore,
        status: &BackupStatus,
        access: &Access,
    ) -> TopicRestoreReport {
        let has_ended = matches!(restore.stage, RestoreStage::Done | RestoreStage::Failed);
        let progress = if has_ended { RestoreProgress::default() } else { status.restore.clone() };
        let mut report = TopicRestoreReport {
            topic_id: restore.id.0,
            stage: restore.stage.name().into(),
            done: signed(progress.done),
            total: signed(progress.total),
            ..TopicRestoreReport::default()
        };
        // The messages can contain both the old and the new name.
        let source = image.deleted_tiered_topic(restore.deleted);
        // Once the deleted topic is forgotten, its ACLs can no longer be checked.
        let source_name = restore.moment.as_ref().map(|moment| &moment.topic).or(source.map(|source| &source.name));
        let may_see_source = match source_name {
            Some(name) => may_describe(access, name),
            None => restore.messages.is_empty() || access.is_unlimited(),
        };
        if !may_see_source || !may_describe(access, &restore.name) {
            return report;
        }
        report.name = restore.name.as_str().into();
        report.deleted_ms = source.map_or(0, |source| source.deleted_ms);
        report.recovery_point_ms = restore.moment.as_ref().map_or(0, |moment| moment.recovery_point_ms);
        if restore.stage == RestoreStage::Failed {
            report.problem = restore.messages.join("; ").into();
        } else {
            report.problem = progress.problem.unwrap_or_default().into();
            report.losses = restore.messages.iter().map(Into::into).collect();
        }
        if restore.stage == RestoreStage::Done && self.is_recently_restored(restore.id) {
            (report.ends, report.uploaded_ms) = restore.ends.iter().copied().unzip();
            if let Some(old) = restore.lifted_retention {
                report.problem = describe_lifted_retention(&restore.name, old).into();
            }
            if let Some(groups) = status.restored_groups.as_ref().filter(|groups| groups.topic == restore.id) {
                report.groups = groups_report(groups, access);
            }
        }
        report
    }

    /// The first call for a topic starts the time for which its partitions are listed.
    fn is_recently_restored(&self, topic: TopicId) -> bool {
        let (now, mut restored_at) = (self.platform.clock.monotonic(), self.cluster.topic_restored_at.lock());
        let since = restored_at.filter(|(id, _)| *id == topic).map_or(now, |(_, since)| since);
        *restored_at = Some((topic, since));
        now.millis_since(since) < PARTITION_LISTING_MS
    }
}

/// An unlimited retention fills the volumes in the end, so it is reported as the problem of a finished restore.
fn describe_lifted_retention(topic: &TopicName, old: LiftedRetention) -> String {
    let [ms, bytes] = [("retention.ms", old.ms), ("retention.bytes", old.bytes)]
        .map(|(name, value)| value.map_or_else(|| format!("--unset {name}"), |value| format!("--set {name}={value}")));
    let shown = |value: Option<i64>| value.map_or_else(|| "the brokers' default".to_owned(), |value| value.to_string());
    // A name may begin with a hyphen.
    let arguments =
        if topic.starts_with('-') { format!("{ms} {bytes} -- {topic}") } else { format!("{topic} {ms} {bytes}") };
    format!(
        "The topic was created with unlimited retention, so that its records do not expire before you have read them. In the \
         original, retention.ms was {}, and retention.bytes was {}. This command sets them again: \
         `odradek topic alter {arguments}`",
        shown(old.ms),
        shown(old.bytes)
    )
}

fn groups_report(found: &RestoredGroups, access: &Access) -> RestoredGroupsReport {
    let visible =
        found.offsets.iter().filter(|(group, _)| access.is_visible(Operation::Describe, ResourceType::Group, group));
    RestoredGroupsReport {
        is_reported: true,
        problem: found.problem.clone().unwrap_or_default().into(),
        recovery_point_ms: found.recovery_point_ms.unwrap_or(0),
        groups: visible
            .map(|(group, offsets)| RestoredGroupReport { group: (&**group).into(), offsets: offsets.clone() })
            .collect(),
    }
}

fn may_describe(access: &Access, topic: &TopicName) -> bool {
    access.is_visible(Operation::Describe, ResourceType::Topic, topic.as_str())
}

/// `None` unless the topic can still be restored.
fn deleted_topic_report(id: TopicId, topic: &DeletedTieredTopic, retention_ms: i64) -> Option<DeletedTopicReport> {
    let kept = topic.kept.as_ref()?;
    Some(DeletedTopicReport {
        name: topic.name.as_str().into(),
        topic_id: id.0,
        deleted_ms: topic.deleted_ms,
        expires_ms: topic.deleted_ms.saturating_add(retention_ms),
        partitions: kept.partitions,
        bytes: signed(kept.states.iter().map(BucketState::remote_bytes).fold(0, u64::saturating_add)),
    })
}
