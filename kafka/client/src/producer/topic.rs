// SPDX-License-Identifier: Apache-2.0
//! The producer's state for one topic: it caches the metadata and chooses the partition for each record. It does no
//! I/O.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use odradek_model::{TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use odradek_wire::messages::MetadataResponseTopic;
use tokio::sync::oneshot;
use tokio::time::Instant;
use uuid::Uuid;

use super::queue::{Ledger, Pending, Queue};
use super::write::WriteError;
use crate::error::{Error, Subject};
use crate::hedging::LATE_AFTER;
use crate::partitioner::partition_of;
use crate::retry::FIRST_PAUSE;

/// Age of the metadata from which a write refreshes it in the background, to find new partitions.
const REFRESH_AGE: Duration = Duration::from_secs(5);
/// Age of the metadata from which a write waits for the refresh. Only the first write after a pause does.
const MAX_METADATA_AGE: Duration = Duration::from_secs(30);
/// How long a topic may be unknown before its writes fail. The response is the same for a topic that is being created,
/// which takes milliseconds, and for one that the brokers will not create.
const CREATION_TIMEOUT: Duration = Duration::from_secs(3);
/// Records without a key avoid a partition whose oldest record has waited this long: many usual round trips.
const SLOW_PARTITION_AGE: Duration = Duration::from_millis(100);

pub(super) type CountReply = oneshot::Sender<Result<i32, Error>>;

#[derive(Debug)]
pub(super) struct Topic {
    name: TopicName,
    pub(super) id: Uuid,
    /// By partition; negative without a leader.
    leaders: Vec<i32>,
    /// When the last successful lookup began.
    found: Option<Instant>,
    /// When the last lookup ended.
    looked_up: Option<Instant>,
    /// The error of the last lookup.
    failure: Option<Arc<Error>>,
    missing_since: Option<Instant>,
    /// Whether a leader is missing or has failed since the last lookup.
    pub(super) is_stale: bool,
    /// Whether the queues are those of a deleted topic with this name. They begin no attempts.
    is_recreated: bool,
    /// Writes that wait for metadata, in the order of arrival. None is empty.
    unplaced: VecDeque<Vec<Pending>>,
    /// Callers that wait for the number of partitions, with the times of their arrival.
    counts: VecDeque<(Instant, CountReply)>,
    /// The partitions that were written to.
    pub(super) queues: BTreeMap<i32, Queue>,
    /// The partition of the last records without a key.
    sticky: Option<usize>,
    pub(super) last_used: Instant,
}

impl Topic {
    pub(super) fn new(name: TopicName, now: Instant) -> Self {
        Self {
            name,
            id: Uuid::nil(),
            leaders: Vec::new(),
            found: None,
            looked_up: None,
            failure: None,
            missing_since: None,
            is_stale: false,
            is_recreated: false,
            unplaced: VecDeque::new(),
            counts: VecDeque::new(),
            queues: BTreeMap::new(),
            sticky: None,
            last_used: now,
        }
    }

    pub(super) fn push(&mut self, write: Vec<Pending>) {
        self.unplaced.push_back(write);
    }

    pub(super) fn count_partitions(&mut self, reply: CountReply, now: Instant) {
        self.counts.retain(|(_, reply)| !reply.is_closed());
        self.counts.push_back((now, reply));
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.awaits_metadata() && self.queues.values().all(|queue| queue.oldest().is_none())
    }

    fn awaits_metadata(&self) -> bool {
        !self.unplaced.is_empty() || !self.counts.is_empty()
    }

    /// The queues with records, each with its partition and its leader.
    pub(super) fn busy_queues(&mut self) -> impl Iterator<Item = (i32, Option<i32>, &mut Queue)> {
        let leaders = if self.is_recreated { &[][..] } else { &self.leaders[..] };
        self.queues.iter_mut().filter(|(_, queue)| queue.oldest().is_some()).map(move |(partition, queue)| {
            (*partition, leaders.get(*partition as usize).copied().filter(|leader| *leader >= 0), queue)
        })
    }

    /// Requests a lookup because records are late, but only once in [`LATE_AFTER`]: the leader may merely be slow.
    pub(super) fn suspect_leaders(&mut self, now: Instant) {
        self.is_stale |= self.looked_up.is_none_or(|ended| now - ended >= LATE_AFTER);
    }

    pub(super) fn needs_lookup(&self, now: Instant) -> bool {
        let Some(age) = self.looked_up.map(|ended| now - ended) else { return true };
        let is_urgent = self.awaits_metadata() && self.failure.is_none() && !self.is_recreated;
        is_urgent || age >= if self.is_stale || self.awaits_metadata() { FIRST_PAUSE } else { REFRESH_AGE }
    }

    /// Takes the metadata, which has partitions, from a lookup that began at `begun`.
    pub(super) fn set_metadata(&mut self, metadata: &MetadataResponseTopic, begun: Instant, now: Instant) {
        self.is_recreated |= self.id != metadata.topic_id && !self.queues.is_empty();
        self.id = metadata.topic_id;
        self.leaders = vec![-1; metadata.partitions.len()];
        for partition in &metadata.partitions {
            if let Some(leader) = self.leaders.get_mut(partition.partition_index as usize) {
                *leader = partition.leader_id;
            }
        }
        (self.found, self.looked_up) = (Some(begun), Some(now));
        (self.failure, self.missing_since, self.is_stale) = (None, None, false);
    }

    /// Handles a failed lookup. If waiting does not help, fails the records.
    pub(super) fn fail_lookup(&mut self, cause: Arc<Error>, creates_topics: bool, now: Instant, ledger: &mut Ledger) {
        let is_repeated = self.looked_up.replace(now).is_some_and(|last| now - last < REFRESH_AGE);
        let is_final = if cause.code() == Some(ErrorCode::UnknownTopicOrPartition) {
            let since = self.missing_since.filter(|_| is_repeated).unwrap_or(now);
            (self.missing_since, self.found) = (Some(since), None);
            // A broker may lag behind the one that has reported the topic.
            let may_appear = creates_topics || !self.leaders.is_empty();
            !may_appear || now - since >= CREATION_TIMEOUT
        } else {
            !cause.is_retriable()
        };
        if is_final {
            self.found = None;
            self.refuse_unplaced(|_| true, &cause, ledger);
            for queue in self.queues.values_mut() {
                refuse(queue.withdraw(&cause, ledger), &cause, ledger);
            }
        }
        self.failure = Some(cause);
    }

    /// Moves writes into the queues of their partitions, as far as the metadata allows. Fails those that wait too long.
    pub(super) fn place(&mut self, now: Instant, timeout: Duration, ledger: &mut Ledger) {
        if self.is_recreated && !self.queues.values().any(Queue::is_in_flight) {
            self.empty_queues(ledger);
        }
        if let Some(found) = self.found.filter(|found| now - *found < MAX_METADATA_AGE && !self.is_recreated) {
            self.place_by_metadata(found, now, ledger);
        }
        if self.awaits_metadata() {
            let cause = self.failure.clone().unwrap_or_else(|| self.error(ErrorCode::RequestTimedOut));
            self.refuse_unplaced(|arrived| now - arrived >= timeout, &cause, ledger);
        }
    }

    fn place_by_metadata(&mut self, found: Instant, now: Instant, ledger: &mut Ledger) {
        let count = self.leaders.len() as i32;
        for (_, reply) in self.counts.drain(..) {
            let _ = reply.send(Ok(count));
        }
        while let Some(write) = self.unplaced.pop_front() {
            let mut chosen = write.iter().filter_map(|record| record.chosen_partition);
            if let Some(partition) = chosen.find(|partition| !(0..count).contains(partition)) {
                // The partition may be newer than the metadata.
                if found < write[0].arrived {
                    return self.unplaced.push_front(write);
                }
                let subject = Subject::Partition(TopicPartition { topic: self.name.clone(), partition });
                refuse(write, &Arc::new(Error::refused(subject, ErrorCode::UnknownTopicOrPartition)), ledger);
                continue;
            }
            let mut sticky = None;
            for pending in write {
                let partition = match (pending.chosen_partition, &pending.record.key) {
                    (Some(partition), _) => partition,
                    (None, Some(key)) => partition_of(key, count),
                    (None, None) => *sticky.get_or_insert_with(|| self.choose_sticky(pending.id.0, now)),
                };
                self.queues.entry(partition).or_insert_with(|| Queue::new(partition)).push(pending);
            }
        }
    }

    /// Records without a key go to one partition until its batch leaves (KIP-480), and avoid slow ones (KIP-794).
    fn choose_sticky(&mut self, write: u64, now: Instant) -> i32 {
        let queue = |partition: usize| self.queues.get(&(partition as i32));
        let first = match self.sticky {
            Some(last) => last + usize::from(!queue(last).is_some_and(Queue::is_collecting)),
            None => write as usize,
        };
        let is_slow = |queue: &Queue| {
            queue.is_retrying() || queue.oldest().is_some_and(|arrived| now - arrived >= SLOW_PARTITION_AGE)
        };
        let count = self.leaders.len();
        let from = |first: usize| (first..first + count).map(|next| next % count).filter(|at| self.leaders[*at] >= 0);
        let quick = from(first).find(|partition| !queue(*partition).is_some_and(is_slow));
        let partition = quick.or_else(|| from(write as usize).next()).unwrap_or(first % count);
        self.sticky = Some(partition);
        partition as i32
    }

    /// Removes the queues, of which none is in flight. Their records wait for a partition again, since a recreated
    /// topic can have another number of them.
    pub(super) fn empty_queues(&mut self, ledger: &mut Ledger) {
        let (cause, mut records) = (self.error(ErrorCode::UnknownTopicId), Vec::new());
        for mut queue in std::mem::take(&mut self.queues).into_values() {
            records.extend(queue.withdraw(&cause, ledger));
            queue.retire_producer_id(ledger);
        }
        records.sort_unstable_by_key(|record| record.id);
        while let Some(write) = records.last().map(|record| record.id.0) {
            let start = records.partition_point(|record| record.id.0 < write);
            self.unplaced.push_front(records.split_off(start));
        }
        self.is_recreated = false;
    }

    fn refuse_unplaced(&mut self, is_late: impl Fn(Instant) -> bool, cause: &Arc<Error>, ledger: &mut Ledger) {
        let late = self.unplaced.partition_point(|write| is_late(write[0].arrived));
        for write in self.unplaced.drain(..late) {
            refuse(write, cause, ledger);
        }
        let late = self.counts.partition_point(|(arrived, _)| is_late(*arrived));
        for (_, reply) in self.counts.drain(..late) {
            let _ = reply.send(Err(Error::clone(cause)));
        }
    }

    fn error(&self, code: ErrorCode) -> Arc<Error> {
        Arc::new(Error::refused(Subject::Topic(self.name.clone()), code))
    }
}

/// Fails records that are in no queue.
pub(super) fn refuse(records: Vec<Pending>, cause: &Arc<Error>, ledger: &mut Ledger) {
    let error = WriteError { partition: -1, cause: Arc::clone(cause), may_be_written: false };
    ledger.results.extend(records.into_iter().map(|record| (record.id, Err(error.clone()))));
}
