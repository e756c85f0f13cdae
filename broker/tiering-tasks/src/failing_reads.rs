// SPDX-License-Identifier: Apache-2.0
//! Finds the partitions whose objects the store keeps failing to return, whether or not the probe succeeds.
//!
//! S3 answers with status 403 for an archived object, and for one whose KMS key is disabled. That says nothing about the
//! object's content, so readers retry as they do during an outage. Only a person can end their wait, and has to learn of it.
use std::collections::BTreeMap;
use std::ops::Range;

use odradek_metadata::BrokerSettings;
use odradek_model::{MonotonicTime, TopicIdPartition};

/// The store *refuses* an object if it has answered other reads before this number of the object's failures. The end of an
/// outage can explain one or two such failures.
const MIN_REFUSALS: u32 = 3;
/// Readers retry all the time, so a refusal is logged and counted at most once in this time.
const REFUSAL_INTERVAL_MS: i64 = 60_000;

/// One GET of a partition's object.
#[derive(Clone, Debug)]
pub(crate) struct ObjectRead {
    pub(crate) partition: TopicIdPartition,
    pub(crate) object_id: u64,
    pub(crate) range: Range<u64>,
}

/// The failures of one partition since a read was last answered that had failed before.
#[derive(Clone, Debug)]
pub(crate) struct FailingRead {
    pub(crate) since: MonotonicTime,
    pub(crate) failed_at: MonotonicTime,
    pub(crate) error: String,
    /// The read whose success ends the failure.
    read: ObjectRead,
    /// Whether the store has answered another read of the partition since `failed_at`.
    has_other_answer: bool,
    /// [`FailingReads::answers`] at the first failure, or at the last one that counted as a refusal.
    answers: u64,
    refusals: u32,
    reported_at: Option<MonotonicTime>,
}

/// At most one entry for each partition whose objects the broker reads.
#[derive(Debug)]
pub(crate) struct FailingReads {
    by_partition: BTreeMap<TopicIdPartition, FailingRead>,
    /// How many read requests the object store has responded to, including the requests that probe the bucket.
    answers: u64,
    /// Failures count once they span ten of the shortest back-offs, which is 5 s by default.
    min_duration_ms: i64,
    /// A reader that still needs an object fails again within this time, even after a back-off and a timeout.
    expiry_ms: i64,
}

impl FailingReads {
    pub(crate) fn new(settings: &BrokerSettings) -> Self {
        let max_back_off_ms = settings.number("remote.log.manager.task.retry.backoff.max.ms");
        Self {
            by_partition: BTreeMap::new(),
            answers: 0,
            min_duration_ms: settings.number("remote.log.manager.task.retry.backoff.ms").saturating_mul(10),
            expiry_ms: max_back_off_ms
                .saturating_mul(2)
                .saturating_add(settings.number("remote.log.request.timeout.ms")),
        }
    }

    /// The number that [`Self::note_failure`] needs from the beginning of the request.
    pub(crate) fn answers(&self) -> u64 {
        self.answers
    }

    /// Notes that the store has returned a range, or has said that it does not exist. `None` stands for a probe or a snapshot.
    pub(crate) fn note_answer(&mut self, read: Option<&ObjectRead>) {
        self.answers += 1;
        let Some(read) = read else { return };
        let Some(failing) = self.by_partition.get_mut(&read.partition) else { return };
        failing.has_other_answer = true;
        let ObjectRead { object_id, range, .. } = &failing.read;
        if *object_id == read.object_id && range.start < read.range.end && read.range.start < range.end {
            self.by_partition.remove(&read.partition);
        }
    }

    /// Notes a failure. Returns whether the caller should now report that the store refuses the object.
    pub(crate) fn note_failure(
        &mut self,
        read: ObjectRead,
        error: &str,
        answers_before: u64,
        now: MonotonicTime,
    ) -> bool {
        let known = self.by_partition.get_mut(&read.partition);
        let Some(failing) = known.filter(|failing| now.millis_since(failing.failed_at) < self.expiry_ms) else {
            let failing = FailingRead {
                since: now,
                failed_at: now,
                error: error.to_owned(),
                read,
                has_other_answer: false,
                answers: self.answers,
                refusals: 0,
                reported_at: None,
            };
            self.by_partition.insert(failing.read.partition, failing);
            return false;
        };
        // Unrelated failures with successes between them are no stall. But the object may change, as the head does.
        if failing.read.object_id != read.object_id && failing.has_other_answer {
            return false;
        }
        (failing.read, failing.failed_at, failing.has_other_answer) = (read, now, false);
        error.clone_into(&mut failing.error);
        if answers_before > failing.answers {
            (failing.answers, failing.refusals) = (self.answers, failing.refusals.saturating_add(1));
        }
        let is_due = failing.refusals >= MIN_REFUSALS
            && now.millis_since(failing.since) >= self.min_duration_ms
            && failing.reported_at.is_none_or(|at| now.millis_since(at) >= REFUSAL_INTERVAL_MS);
        if is_due {
            failing.reported_at = Some(now);
        }
        is_due
    }

    /// The failures that have lasted. Forgets those that no reader has repeated.
    pub(crate) fn lasting(&mut self, now: MonotonicTime) -> BTreeMap<TopicIdPartition, FailingRead> {
        self.by_partition.retain(|_, failing| now.millis_since(failing.failed_at) < self.expiry_ms);
        let has_lasted = |failing: &FailingRead| failing.failed_at.millis_since(failing.since) >= self.min_duration_ms;
        self.by_partition.iter().filter(|(_, one)| has_lasted(one)).map(|(key, one)| (*key, one.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicId;

    use super::*;

    fn read(object_id: u64) -> ObjectRead {
        ObjectRead { partition: TopicIdPartition { topic: TopicId::ZERO, partition: 0 }, object_id, range: 0..10 }
    }

    /// Lets one read fail each second for 20 s. Returns the number of refusals, and whether the failure counts as lasting.
    fn run(object_id: fn(u64) -> u64, between: fn(&mut FailingReads)) -> (usize, bool) {
        let (mut reads, mut refusals) = (FailingReads::new(&BrokerSettings::default()), 0);
        for second in 0..20 {
            between(&mut reads);
            let now = MonotonicTime(second as i64 * 1000);
            refusals += usize::from(reads.note_failure(read(object_id(second)), "denied", reads.answers(), now));
        }
        let has_lasted = !reads.lasting(MonotonicTime(20_000)).is_empty();
        assert!(reads.lasting(MonotonicTime(200_000)).is_empty());
        (refusals, has_lasted)
    }

    #[test]
    fn a_refused_object_differs_from_an_outage_and_from_occasional_failures() {
        assert_eq!(run(|_| 1, |reads| reads.note_answer(Some(&read(99)))), (1, true), "an archived object");
        assert_eq!(run(|second| second, |reads| reads.note_answer(None)), (1, true), "a denied prefix");
        assert_eq!(run(|_| 1, |_| {}), (0, true), "an outage");
        assert_eq!(run(|_| 1, |reads| reads.note_answer(Some(&read(1)))), (0, false), "each retry succeeds");
        assert_eq!(run(|second| second, |reads| reads.note_answer(Some(&read(99)))), (0, false), "unrelated failures");
    }
}
