// SPDX-License-Identifier: Apache-2.0
//! Lets topics take turns at one kind of job, and then the partitions of each topic. Backs off after failures.
//!
//! A waiting partition is only a key. Its job is planned when its turn comes, so an outage of the store leaves neither
//! outdated plans nor a task for each partition.
//!
//! A job whose request hangs holds its slot until the timeout. So the topics with failed jobs share half of the slots.
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeInclusive};
use std::time::Duration;

use odradek_metadata::BrokerSettings;
use odradek_model::{MonotonicTime, TopicId, TopicIdPartition};

/// The jobs of one kind that run at a time. With 50 ms for each request, they serve 80 partitions a second. 10,000 slow
/// partitions need 11 uploads a second.
pub(crate) const MAX_RUNNING_JOBS: usize = 4;

/// The keys of all partitions of a topic.
pub(crate) fn partitions_of(topic: TopicId) -> RangeInclusive<TopicIdPartition> {
    TopicIdPartition { topic, partition: 0 }..=TopicIdPartition { topic, partition: i32::MAX }
}

/// A wait that doubles with each failure in a row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BackOff {
    first: Duration,
    max: Duration,
}

impl BackOff {
    pub(crate) fn new(settings: &BrokerSettings) -> Self {
        Self {
            first: settings.time("remote.log.manager.task.retry.backoff.ms"),
            max: settings.time("remote.log.manager.task.retry.backoff.max.ms"),
        }
    }

    /// The wait that follows `previous`, which is zero after a success.
    pub(crate) fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).max(self.first).min(self.max)
    }
}

/// The partitions that want one kind of job. Each has at most one such job at a time, and one entry in each collection.
#[derive(Debug)]
pub(crate) struct JobQueue {
    back_off: BackOff,
    waiting: BTreeSet<TopicIdPartition>,
    running: BTreeSet<TopicIdPartition>,
    /// The length and the end of the back-off of each partition whose last job has failed.
    failed: BTreeMap<TopicIdPartition, (Duration, MonotonicTime)>,
    /// The partition that may start a job now.
    turn: Option<TopicIdPartition>,
    last_topic: Option<TopicId>,
    /// The partition that had the last turn, for each topic with waiting partitions.
    last_partitions: BTreeMap<TopicId, i32>,
}

impl JobQueue {
    pub(crate) fn new(back_off: BackOff) -> Self {
        Self {
            back_off,
            waiting: BTreeSet::new(),
            running: BTreeSet::new(),
            failed: BTreeMap::new(),
            turn: None,
            last_topic: None,
            last_partitions: BTreeMap::new(),
        }
    }

    /// Takes the job that a partition wants, if any. Returns the job if it has to start now; [`Self::finish`] must follow.
    pub(crate) fn admit<T>(&mut self, key: TopicIdPartition, job: Option<T>, now: MonotonicTime) -> Option<T> {
        if job.is_none() {
            self.withdraw(key);
        } else if self.turn.take_if(|turn| *turn == key).is_some() {
            self.running.insert(key);
            return job;
        } else if !self.running.contains(&key) && self.retry_at(key, now).is_none() {
            self.waiting.insert(key);
        }
        None
    }

    /// Notes that a partition wants no job. A running job continues.
    pub(crate) fn withdraw(&mut self, key: TopicIdPartition) {
        self.turn = self.turn.filter(|turn| *turn != key);
        self.stop_waiting(key);
        self.failed.remove(&key);
    }

    /// Gives the turn to the next waiting partition. [`Self::admit`] or [`Self::withdraw`] must follow for it.
    pub(crate) fn next_turn(&mut self) -> Option<TopicIdPartition> {
        self.next_turn_among(|_| true)
    }

    /// As [`Self::next_turn`], but passes over the topics that may not start a job now.
    pub(crate) fn next_turn_among(&mut self, may_start: impl Fn(TopicId) -> bool) -> Option<TopicIdPartition> {
        if self.running.len() >= MAX_RUNNING_JOBS {
            return None;
        }
        let is_failing = |topic: TopicId| self.failed.range(partitions_of(topic)).next().is_some();
        let has_share = self.running().filter(|key| is_failing(key.topic)).count() < MAX_RUNNING_JOBS / 2;
        let may_start = |topic: TopicId| (has_share || !is_failing(topic)) && may_start(topic);
        let first = self.waiting_topic_after(self.last_topic)?;
        let next = |topic: &TopicId| self.waiting_topic_after(Some(*topic)).filter(|next| *next != first);
        let topic = std::iter::successors(Some(first), next).find(|topic| may_start(*topic))?;
        let (mut waiting, last) = (self.waiting.range(partitions_of(topic)), self.last_partitions.get(&topic));
        let later = last.and_then(|&partition| {
            self.waiting.range((Bound::Excluded(TopicIdPartition { topic, partition }), Bound::Unbounded)).next()
        });
        let key = *later.filter(|key| key.topic == topic).or_else(|| waiting.next())?;
        self.last_partitions.insert(topic, key.partition);
        self.stop_waiting(key);
        (self.turn, self.last_topic) = (Some(key), Some(topic));
        Some(key)
    }

    /// The next topic with a waiting partition. The first topic follows the last one.
    fn waiting_topic_after(&self, topic: Option<TopicId>) -> Option<TopicId> {
        let after = topic.map_or(Bound::Unbounded, |topic| Bound::Excluded(*partitions_of(topic).end()));
        Some(self.waiting.range((after, Bound::Unbounded)).next().or(self.waiting.first())?.topic)
    }

    fn stop_waiting(&mut self, key: TopicIdPartition) {
        if self.waiting.remove(&key) && self.waiting.range(partitions_of(key.topic)).next().is_none() {
            self.last_partitions.remove(&key.topic);
        }
    }

    /// Ends the job of a partition. Without progress, its next job has to wait for a back-off.
    pub(crate) fn finish(&mut self, key: TopicIdPartition, has_progressed: bool, now: MonotonicTime) {
        self.running.remove(&key);
        let previous = self.failed.remove(&key).map_or(Duration::ZERO, |(wait, _)| wait);
        if !has_progressed {
            let wait = self.back_off.after(previous);
            self.failed.insert(key, (wait, MonotonicTime(now.0.saturating_add(wait.as_millis() as i64))));
        }
    }

    /// The partitions whose jobs are running.
    pub(crate) fn running(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.running.iter().copied()
    }

    pub(crate) fn is_running(&self, key: TopicIdPartition) -> bool {
        self.running.contains(&key)
    }

    /// Whether the partition waits for its turn, has the turn, or runs a job.
    pub(crate) fn is_pending(&self, key: TopicIdPartition) -> bool {
        self.waiting.contains(&key) || self.turn == Some(key) || self.running.contains(&key)
    }

    pub(crate) fn has_failed(&self, key: TopicIdPartition) -> bool {
        self.failed.contains_key(&key)
    }

    /// The end of a partition's back-off, unless it has passed.
    pub(crate) fn retry_at(&self, key: TopicIdPartition, now: MonotonicTime) -> Option<MonotonicTime> {
        self.failed.get(&key).map(|(_, end)| *end).filter(|end| *end > now)
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicId;

    use super::*;

    const START: MonotonicTime = MonotonicTime(0);

    fn key(partition: i32) -> TopicIdPartition {
        TopicIdPartition { topic: TopicId::ZERO, partition }
    }

    fn queue() -> JobQueue {
        JobQueue::new(BackOff { first: Duration::from_millis(10), max: Duration::from_millis(25) })
    }

    /// Lets these partitions ask for a job, and returns the ones that start.
    fn start(queue: &mut JobQueue, partitions: i32, now: MonotonicTime) -> Vec<i32> {
        for partition in 0..partitions {
            assert_eq!(queue.admit(key(partition), Some(()), now), None);
        }
        std::iter::from_fn(|| {
            let key = queue.next_turn()?;
            queue.admit(key, Some(key.partition), now)
        })
        .collect()
    }

    #[test]
    fn busy_partitions_do_not_starve_later_ones() {
        let mut queue = queue();
        assert_eq!(start(&mut queue, 6, START), [0, 1, 2, 3]);
        for partition in 1..4 {
            queue.finish(key(partition), true, START);
        }
        assert_eq!(start(&mut queue, 6, START), [4, 5, 1]);
    }

    #[test]
    fn a_failing_topic_leaves_half_of_the_slots_to_the_others() {
        let mut queue = queue();
        for partition in start(&mut queue, 8, START) {
            queue.finish(key(partition), false, START);
        }
        assert_eq!(start(&mut queue, 8, START), [4, 5]);

        let topic = TopicId("00000000-0000-0000-0000-000000000001".parse().unwrap());
        let healthy = |partition| TopicIdPartition { topic, partition };
        for partition in 0..3 {
            assert_eq!(queue.admit(healthy(partition), Some(()), START), None);
        }
        for partition in 0..3 {
            assert_eq!(queue.next_turn(), Some(healthy(partition)));
            assert_eq!(queue.admit(healthy(partition), Some(()), START), Some(()));
            queue.finish(healthy(partition), true, START);
        }
        assert_eq!(queue.next_turn(), None);
    }

    #[test]
    fn the_back_off_doubles_up_to_its_maximum() {
        let (mut queue, mut now) = (queue(), START);
        for expected in [10, 30, 55, 80] {
            assert_eq!(start(&mut queue, 1, now), [0]);
            queue.finish(key(0), false, now);
            assert!(start(&mut queue, 1, MonotonicTime(expected - 1)).is_empty());
            now = queue.retry_at(key(0), now).unwrap();
            assert_eq!(now.0, expected);
        }
        queue.withdraw(key(0));
        assert_eq!(queue.retry_at(key(0), START), None);
    }
}
