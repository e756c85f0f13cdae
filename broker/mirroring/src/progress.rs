// SPDX-License-Identifier: Apache-2.0
//! Combines the reports of a mirror's leaders into its sync point, and decides when a check, a first copy or a promotion ends
//! (docs/protocol/mirrors.md, "The sync point" and "Beginning and ending").
//!
//! All times come from the planner's clock. A report counts only in the leader epoch that the metadata has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_metadata::{Image, MirrorCheck, MirrorImage, MirrorState, MirrorStep, MirroredTopic, TopicImage};
use odradek_model::{LeaderEpoch, MonotonicTime, Offset, TopicId};

use crate::copier::PartitionReport;
use crate::planted::{Planted, PlantedBug};
use crate::problem::Reason;
use crate::topics::SourceTopic;

/// A first copy has caught up once all partitions have reached a moment that is at most this old. An older one would set the
/// mirror's sync point back by as much. The lookups of the source's leaders may be 15 s apart.
const MAX_CAUGHT_UP_AGE_MS: i64 = 20_000;
/// A description names an open transaction that has held back a partition for this time, which is the clients' default timeout.
const LONG_TRANSACTION_MS: i64 = 60_000;
/// A promotion trusts only responses that are at most this old. The source's leaders are looked up every second then.
const MAX_PROMOTION_AGE_MS: i64 = 5_000;

/// The leaders' reports for each topic, by the index of the partition.
pub type Reports = BTreeMap<TopicId, Vec<Option<PartitionReport>>>;

/// The topics of the source that match the patterns.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listing {
    /// When the request was sent.
    pub asked: MonotonicTime,
    pub topics: BTreeMap<String, SourceTopic>,
}

/// A moment before which everything that the source had committed is also here.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyncPoint {
    pub at: MonotonicTime,
    /// The topics for all of whose partitions that holds.
    pub topics: BTreeSet<TopicId>,
}

/// The state of one topic for a description.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicSummary {
    /// `None` if a partition has not reported the source's high watermark.
    pub lag: Option<Offset>,
    /// What a check, a promotion or the sync point is waiting for.
    pub waits_for: Option<String>,
}

/// A topic in promotion whose partitions are complete.
#[derive(Debug)]
struct CompleteTopic {
    since: MonotonicTime,
    leader_epochs: Vec<LeaderEpoch>,
    ends: Vec<Offset>,
    /// Whether the groups were copied after `since`.
    has_groups: bool,
}

/// What the planner of one mirror knows about the copying.
#[derive(Debug)]
pub struct Progress {
    started: MonotonicTime,
    quiet_ms: i64,
    unlisted_ms: i64,
    listing: Option<Listing>,
    /// When the source has last listed each topic that is copied.
    last_listed: BTreeMap<TopicId, MonotonicTime>,
    /// The reports of the last poll, and when it began.
    reports: Reports,
    polled: MonotonicTime,
    complete: BTreeMap<TopicId, CompleteTopic>,
    planted: Planted,
}

/// The topics that a mirror copies or checks: its read-only ones that still match its patterns.
pub fn copied_topics<'a>(
    image: &'a Image,
    mirror: &'a MirrorImage,
) -> impl Iterator<Item = (&'a Arc<TopicImage>, &'a MirroredTopic)> {
    image.mirrored_topics().filter(|(topic, mirrored)| {
        mirrored.mirror_id == mirror.id
            && mirrored.state.is_read_only()
            && mirror.spec.topics.matches_topic(topic.name.as_str())
    })
}

impl Progress {
    /// A promotion needs `quiet_ms` without a change. The sync point leaves out a topic that was not listed for `unlisted_ms`.
    pub fn new(quiet_ms: i64, unlisted_ms: i64, planted: Planted, now: MonotonicTime) -> Self {
        Self {
            started: now,
            quiet_ms,
            unlisted_ms,
            listing: None,
            last_listed: BTreeMap::new(),
            reports: BTreeMap::new(),
            polled: now,
            complete: BTreeMap::new(),
            planted,
        }
    }

    /// The newest listing.
    pub fn listing(&self) -> Option<&Listing> {
        self.listing.as_ref()
    }

    /// Takes a listing, after the planner has tried to create its new topics and partitions.
    pub fn set_listing(&mut self, image: &Image, mirror: &MirrorImage, listing: Listing) {
        let previous = std::mem::take(&mut self.last_listed);
        let first_missed = self.listing.as_ref().map_or(self.started, |listing| listing.asked);
        for (topic, _) in copied_topics(image, mirror) {
            let is_listed = listing.topics.contains_key(topic.name.as_str());
            let last = if is_listed { listing.asked } else { previous.get(&topic.id).copied().unwrap_or(first_missed) };
            self.last_listed.insert(topic.id, last);
        }
        self.listing = Some(listing);
    }

    /// Takes the reports of a poll that began at `polled`.
    pub fn set_reports(&mut self, reports: Reports, polled: MonotonicTime) {
        (self.reports, self.polled) = (reports, polled);
    }

    /// The sync point according to the last poll. It is `None` while a partition that it has to cover has not reported one.
    ///
    /// It is never later than the listing, since the source may have added partitions after that.
    pub fn sync_point(&self, image: &Image, mirror: &MirrorImage) -> Option<SyncPoint> {
        let listing = self.listing.as_ref()?;
        let at = if self.planted.has(PlantedBug::SyncPointAheadOfListing) { self.polled } else { listing.asked };
        let mut point = SyncPoint { at, topics: BTreeSet::new() };
        for (topic, mirrored) in copied_topics(image, mirror) {
            let last_listed = self.last_listed.get(&topic.id).unwrap_or(&listing.asked);
            let is_gone = listing.asked.millis_since(*last_listed) > self.unlisted_ms;
            let listed = listing.topics.get(topic.name.as_str());
            let is_replaced = listed.is_some_and(|listed| listed.id != mirrored.source_topic_id);
            if !matches!(mirrored.state, MirrorState::Mirroring | MirrorState::Promoting) || is_gone || is_replaced {
                continue;
            }
            if listed.is_none_or(|listed| listed.partitions > topic.partitions.len()) {
                return None;
            }
            let mut is_covered = true;
            for (index, report) in (0..).zip(self.reports_of(topic)) {
                if mirrored.failures.contains_key(&index) || report?.failure.is_some() {
                    is_covered = false;
                } else {
                    point.at = point.at.min(MonotonicTime(self.polled.0 - report?.sync_age_ms?));
                }
            }
            if is_covered {
                point.topics.insert(topic.id);
            }
        }
        Some(point)
    }

    /// The highest offset that a group may get for a partition. `None` if its offsets must not be copied, because they may refer to
    /// other records than those here.
    pub fn offset_limit(&self, topic: &TopicImage, partition: i32) -> Option<Offset> {
        let mirrored = topic.mirror.as_deref()?;
        let listed = self.listing.as_ref()?.topics.get(topic.name.as_str())?;
        let report = self.report(topic, partition)?;
        let is_copied =
            matches!(mirrored.state, MirrorState::Copying | MirrorState::Mirroring | MirrorState::Promoting);
        let is_verified = report.failure.is_none() && report.source_high_watermark.is_some();
        (is_copied && is_verified && listed.id == mirrored.source_topic_id).then_some(report.high_watermark)
    }

    /// The topics whose promotion waits only for the groups.
    pub fn awaiting_groups(&self) -> impl Iterator<Item = TopicId> {
        self.complete.iter().filter(|(_, topic)| !topic.has_groups).map(|(id, _)| *id)
    }

    /// Notes that the final offsets of all groups for these topics are stored, and were read from `asked` on.
    pub fn set_groups_copied(&mut self, asked: MonotonicTime, topics: &BTreeSet<TopicId>) {
        for (id, topic) in &mut self.complete {
            topic.has_groups |= asked >= topic.since && topics.contains(id);
        }
    }

    /// The changes of the metadata that the last poll calls for, at most one for each topic.
    pub fn steps(&mut self, image: &Image, mirror: &MirrorImage, now: MonotonicTime) -> Vec<MirrorStep> {
        let mut previous = std::mem::take(&mut self.complete);
        let mut steps = Vec::new();
        for (topic, mirrored) in copied_topics(image, mirror) {
            let (id, leader_epochs) =
                (topic.id, topic.partitions.iter().map(|partition| partition.leader_epoch).collect());
            let all = |holds: &dyn Fn(&PartitionReport) -> bool| {
                self.reports_of(topic).all(|report| report.is_some_and(holds))
            };
            let (failures, warned) = (self.new_failures(topic, mirrored), self.new_warnings(topic, mirrored));
            match mirrored.state {
                MirrorState::Checking(MirrorCheck::Empty | MirrorCheck::Reuse) if !failures.is_empty() => {
                    steps.push(MirrorStep::EndCheck { topic: id, leader_epochs, has_passed: false });
                }
                _ if !failures.is_empty() => {
                    steps.push(MirrorStep::StoreFailures { topic: id, leader_epochs, failures });
                }
                _ if !warned.is_empty() => steps.push(MirrorStep::StoreWarnings { topic: id, partitions: warned }),
                MirrorState::Checking(_) if all(&|report| report.has_passed_check) => {
                    steps.push(MirrorStep::EndCheck { topic: id, leader_epochs, has_passed: true });
                }
                MirrorState::Copying
                    if self.has_all_partitions(topic) && all(&|report| is_newer(report, MAX_CAUGHT_UP_AGE_MS)) =>
                {
                    steps.push(MirrorStep::CaughtUp { topic: id, leader_epochs });
                }
                MirrorState::Promoting if self.incompleteness(topic).is_none() => {
                    let ends: Vec<_> = self.reports_of(topic).flatten().map(|report| report.high_watermark).collect();
                    let earlier =
                        previous.remove(&id).filter(|was| was.ends == ends && was.leader_epochs == leader_epochs);
                    let complete =
                        earlier.unwrap_or(CompleteTopic { since: now, leader_epochs, ends, has_groups: false });
                    // Even if there is no group to copy, each partition needs a response of the source from after `since`.
                    if (complete.has_groups || self.planted.has(PlantedBug::PromotionWithoutGroups))
                        && (all(&|report| is_newer(report, self.polled.millis_since(complete.since)))
                            || self.planted.has(PlantedBug::PromotionWithoutWaiting))
                        && self.listing.as_ref().is_some_and(|listing| listing.asked >= complete.since)
                    {
                        let (leader_epochs, ends) = (complete.leader_epochs.clone(), complete.ends.clone());
                        steps.push(MirrorStep::EndPromotion { topic: id, leader_epochs, ends });
                    }
                    self.complete.insert(id, complete);
                }
                _ => {}
            }
        }
        steps
    }

    /// Describes a topic that the mirror copies or checks.
    pub fn summary(&self, topic: &TopicImage, state: MirrorState) -> TopicSummary {
        let lag_of =
            |report: Option<&PartitionReport>| Some((report?.source_high_watermark? - report?.high_watermark).max(0));
        let lag = self.reports_of(topic).try_fold(0, |sum: Offset, report| Some(sum.saturating_add(lag_of(report)?)));
        let waits_for = match state {
            MirrorState::Checking(_) => {
                let index =
                    self.reports_of(topic).position(|report| !report.is_some_and(|report| report.has_passed_check));
                index.map(|index| format!("the comparison of partition {index} with the source"))
            }
            MirrorState::Promoting => {
                self.incompleteness(topic).or_else(|| Some("the last copy of the groups".to_owned()))
            }
            _ => {
                let index = self.reports_of(topic).position(|report| report.is_some_and(is_held_by_transaction));
                index.map(|index| format!("the end of a transaction in partition {index} at the source"))
            }
        };
        TopicSummary { lag, waits_for }
    }

    /// Why a topic cannot be promoted yet, apart from its groups.
    fn incompleteness(&self, topic: &TopicImage) -> Option<String> {
        if !self.has_all_partitions(topic) {
            return Some("the source to list the topic with the same partitions".to_owned());
        }
        self.reports_of(topic).enumerate().find_map(|(index, report)| {
            let Some(report) = report else { return Some(format!("a leader of partition {index}")) };
            let lag = report.source_high_watermark.map_or(0, |end| end - report.high_watermark);
            Some(if self.planted.has(PlantedBug::PromotionWithoutWaiting) {
                return None;
            } else if report.failure.is_some() {
                format!("partition {index}, which has failed")
            } else if lag > 0 {
                format!("{lag} offsets of partition {index}; stop the producers at the source")
            } else if report.has_open_transaction {
                format!("the end of a transaction in partition {index}")
            } else if report.complete_for_ms.is_none() || !is_newer(report, MAX_PROMOTION_AGE_MS) {
                format!("a response of the source for partition {index}")
            } else if report.complete_for_ms < Some(self.quiet_ms) {
                format!("{} s without new records in partition {index}", self.quiet_ms / 1000)
            } else {
                return None;
            })
        })
    }

    /// The final failures that the metadata lacks. Without them, the next leader might go on once the source has deleted the
    /// batch that shows the divergence.
    fn new_failures(&self, topic: &TopicImage, mirrored: &MirroredTopic) -> BTreeMap<i32, String> {
        let failures = (0..).zip(self.reports_of(topic)).filter_map(|(index, report)| Some((index, report?.failure?)));
        let failures = failures.filter(|(_, reason)| matches!(reason, Reason::Diverged | Reason::MissingMarker));
        failures
            .filter(|(index, _)| !mirrored.failures.contains_key(index))
            .map(|(index, reason)| (index, reason.name()))
            .collect()
    }

    /// The partitions whose leaders wait for the metadata to say that they may miss deletions.
    fn new_warnings(&self, topic: &TopicImage, mirrored: &MirroredTopic) -> BTreeSet<i32> {
        let warned = (0..)
            .zip(self.reports_of(topic))
            .filter(|(_, report)| report.is_some_and(|report| report.may_miss_deletions));
        warned.map(|(index, _)| index).filter(|index| !mirrored.may_miss_deletions.contains(index)).collect()
    }

    fn has_all_partitions(&self, topic: &TopicImage) -> bool {
        let listed = self.listing.as_ref().and_then(|listing| listing.topics.get(topic.name.as_str()));
        let expected = topic
            .mirror
            .as_ref()
            .map(|mirrored| SourceTopic { id: mirrored.source_topic_id, partitions: topic.partitions.len() });
        listed.copied() == expected
    }

    fn report(&self, topic: &TopicImage, partition: i32) -> Option<&PartitionReport> {
        let index = usize::try_from(partition).ok()?;
        let leader_epoch = topic.partitions.get(index)?.leader_epoch;
        self.reports.get(&topic.id)?.get(index)?.as_ref().filter(|report| report.leader_epoch == leader_epoch)
    }

    fn reports_of<'a>(&'a self, topic: &'a TopicImage) -> impl Iterator<Item = Option<&'a PartitionReport>> {
        let mut reports = self.reports.get(&topic.id).map_or(&[][..], Vec::as_slice).iter();
        topic.partitions.iter().map(move |partition| {
            reports.next()?.as_ref().filter(|report| report.leader_epoch == partition.leader_epoch)
        })
    }
}

/// Whether a partition has all records, but reaches no later moment. A hanging transaction at the source does that for ever.
fn is_held_by_transaction(report: &PartitionReport) -> bool {
    report.has_open_transaction
        && report.source_high_watermark == Some(report.high_watermark)
        && report.sync_age_ms.is_none_or(|age| age > LONG_TRANSACTION_MS)
}

fn is_newer(report: &PartitionReport, max_age_ms: i64) -> bool {
    report.failure.is_none() && report.sync_age_ms.is_some_and(|age| age <= max_age_ms)
}
