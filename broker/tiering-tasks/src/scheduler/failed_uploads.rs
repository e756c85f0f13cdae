// SPDX-License-Identifier: Apache-2.0
//! Remembers the partitions whose last PUT has failed, and lets them back off without a place or memory.
//!
//! The object is dropped, and built again after the back-off. If that yields the same bytes, it keeps its key. Otherwise a
//! store that fails after it has stored an object would be left with a further orphan after each attempt.
//!
//! A build reads from the store too, and holds a place meanwhile. So a topic also counts as failing while such reads hang.
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_model::{MonotonicTime, ObjectName, TopicId, TopicIdPartition};
use odradek_tiering::upload::{LeaderSteps, UploadLane, UploadPlan};

use super::{Leadership, Scheduler};
use crate::job_queue::{BackOff, partitions_of};
use crate::sent_object::SentObject;

#[derive(Clone, Copy)]
struct FailedUpload {
    object: SentObject,
    wait: Duration,
    retry_at: MonotonicTime,
}

/// At most one entry for each partition that this broker leads.
pub(super) struct FailedUploads {
    back_off: BackOff,
    by_key: BTreeMap<TopicIdPartition, FailedUpload>,
    /// The partitions whose last build has waited for a timeout.
    hung_builds: BTreeSet<TopicIdPartition>,
}

impl FailedUploads {
    pub(super) fn new(back_off: BackOff) -> Self {
        Self { back_off, by_key: BTreeMap::new(), hung_builds: BTreeSet::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty() && self.hung_builds.is_empty()
    }

    pub(super) fn lane_of(&self, topic: TopicId) -> UploadLane {
        let is_failing = self.by_key.range(partitions_of(topic)).next().is_some()
            || self.hung_builds.range(partitions_of(topic)).next().is_some();
        if is_failing { UploadLane::Failing } else { UploadLane::Healthy }
    }

    pub(super) fn set_hanging(&mut self, key: TopicIdPartition, has_hung: bool) {
        if has_hung {
            self.hung_builds.insert(key);
        } else {
            self.hung_builds.remove(&key);
        }
    }

    pub(super) fn object(&self, key: TopicIdPartition) -> Option<SentObject> {
        self.by_key.get(&key).map(|failed| failed.object)
    }

    /// The end of a partition's back-off, unless it has passed.
    pub(super) fn retry_at(&self, key: TopicIdPartition, now: MonotonicTime) -> Option<MonotonicTime> {
        self.by_key.get(&key).map(|failed| failed.retry_at).filter(|end| *end > now)
    }

    /// Returns whether this is the first failure in a row.
    pub(super) fn insert(&mut self, key: TopicIdPartition, object: SentObject, now: MonotonicTime) -> bool {
        let wait = self.back_off.after(self.by_key.get(&key).map_or(Duration::ZERO, |failed| failed.wait));
        let retry_at = MonotonicTime(now.0.saturating_add(wait.as_millis() as i64));
        self.by_key.insert(key, FailedUpload { object, wait, retry_at }).is_none()
    }

    /// Ends the failure of a partition, unless the stored object only precedes the failed one.
    pub(super) fn note_stored(&mut self, key: TopicIdPartition, stored: &ObjectName) {
        let failed = self.object(key).map(|object| object.entry.name);
        if failed.is_some_and(|failed| failed.generation != stored.generation || failed.base < stored.end) {
            self.remove(key);
        }
    }

    pub(super) fn remove(&mut self, key: TopicIdPartition) {
        self.by_key.remove(&key);
    }
}

impl Scheduler {
    /// The upload that may start. After a failure, a partition backs off, and then stores one object at a time.
    pub(super) fn upload_after_failure(
        &mut self,
        key: TopicIdPartition,
        leadership: Option<&Leadership>,
        steps: &LeaderSteps,
        now: MonotonicTime,
    ) -> Option<UploadPlan> {
        let Some(failed) = self.failed_uploads.object(key) else { return steps.upload };
        let leadership = leadership.filter(|known| known.leader.epoch() == failed.entry.name.leader_epoch);
        if leadership.is_some_and(|known| !known.puts.is_empty()) {
            return None;
        }
        if leadership.is_none() || !steps.is_overdue || self.rules.are_uploads_stopped {
            self.failed_uploads.remove(key);
        }
        steps.upload.filter(|_| self.failed_uploads.retry_at(key, now).is_none())
    }
}
