// SPDX-License-Identifier: Apache-2.0
//! Tracks the record locks of one share session, and their acknowledgements. It does no I/O.
//!
//! A leader identifies records only by offset, so it would apply a late acknowledgement to the next delivery of the
//! same record. It also rejects all acknowledgements for a partition if one of their locks has expired. This module
//! hides both effects from callers: each receipt, which names one delivery of a record, gets its own result.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::RangeInclusive;
use std::time::Duration;

use odradek_model::Offset;
use odradek_wire::ErrorCode;
use odradek_wire::messages::AcknowledgeType;
use thiserror::Error;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::acquired::Receipt;
use super::session::{PartitionId, Session};
use crate::error::{Error, Subject};

/// A consumer with this many locks does not fetch: the default of `share.partition.max.record.locks`, in 200 KB.
pub(super) const MAX_LOCKS: usize = 2000;
/// Acknowledgements that wait for a leader: a renewal and an outcome for each lock.
const MAX_WAITING: usize = 2 * MAX_LOCKS;
/// How long the receipt of an expired lock is kept. Odradek's brokers take a late outcome until they deliver the record
/// again. The consumer stays in its group meanwhile, which prevents a purge, so this is only twice the default lock.
pub(super) const LATE_OUTCOME_TIME: Duration = Duration::from_mins(1);

/// Why an acknowledgement is not confirmed.
#[derive(Clone, Debug, Error)]
pub enum AcknowledgeError {
    /// It has had no effect, unless the leader stored it just before it was replaced. The record is delivered again,
    /// unless it is finished or out of attempts.
    #[error("the job is no longer locked: it is acknowledged, its lock has expired, or a broker has failed")]
    LockLost,
    /// It may have taken effect.
    #[error(transparent)]
    Failed(Error),
}

impl From<Error> for AcknowledgeError {
    fn from(error: Error) -> Self {
        match error.code() {
            Some(
                ErrorCode::InvalidRecordState
                | ErrorCode::ShareSessionNotFound
                | ErrorCode::InvalidShareSessionEpoch
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::UnknownTopicId
                | ErrorCode::UnknownTopicOrPartition,
            ) => Self::LockLost,
            _ => Self::Failed(error),
        }
    }
}

/// Dropping it means [`AcknowledgeError::LockLost`].
pub(super) type Reply = oneshot::Sender<Result<Duration, AcknowledgeError>>;

#[derive(Debug)]
struct Lock {
    id: PartitionId,
    fetch: u64,
    expires: Instant,
}

#[derive(Debug)]
struct Acknowledgement {
    id: PartitionId,
    receipt: Receipt,
    outcome: AcknowledgeType,
    reply: Reply,
    /// It was refused together with others, and is repeated as the only one for its partition.
    is_alone: bool,
}

#[derive(Debug, Default)]
pub(super) struct Locks {
    held: BTreeMap<(i32, Offset), Lock>,
    waiting: Vec<Acknowledgement>,
    sent: Vec<Acknowledgement>,
    /// Of the last fetch. They get no result: a gap whose acknowledgement fails is acquired again.
    pub(super) gaps: Vec<(PartitionId, RangeInclusive<Offset>)>,
}

impl Locks {
    pub(super) fn count(&self) -> usize {
        self.held.len()
    }

    pub(super) fn insert(&mut self, id: PartitionId, receipt: Receipt, expires: Instant) {
        self.held.insert((receipt.partition, receipt.offset), Lock { id, fetch: receipt.fetch, expires });
    }

    fn lock(&self, receipt: Receipt) -> Option<&Lock> {
        self.held.get(&(receipt.partition, receipt.offset)).filter(|lock| lock.fetch == receipt.fetch)
    }

    pub(super) fn holds(&self, receipt: Receipt) -> bool {
        self.lock(receipt).is_some()
    }

    /// Forgets the locks that expired at least `grace` ago.
    pub(super) fn expire(&mut self, now: Instant, grace: Duration) {
        // A renewal may be on its way.
        if self.sent.is_empty() {
            self.held.retain(|_, lock| lock.expires + grace > now);
        }
    }

    pub(super) fn acknowledge(&mut self, receipt: Receipt, outcome: AcknowledgeType, reply: Reply) {
        let Some(id) = self.lock(receipt).map(|lock| lock.id) else { return };
        if self.waiting.len() < MAX_WAITING {
            self.waiting.push(Acknowledgement { id, receipt, outcome, reply, is_alone: false });
        } else {
            _ = reply.send(Err(Error::refused(Subject::Cluster, ErrorCode::RequestTimedOut).into()));
        }
    }

    pub(super) fn needs_request(&self) -> bool {
        !self.waiting.is_empty() || !self.gaps.is_empty()
    }

    /// Puts acknowledgements into the next request of the session.
    pub(super) fn send(&mut self, session: &mut Session) {
        for (id, offsets) in self.gaps.drain(..) {
            session.acknowledge(id, offsets, AcknowledgeType::Gap);
        }
        let (mut offsets, mut has_alone) = (BTreeSet::new(), BTreeMap::new());
        for one in mem::take(&mut self.waiting) {
            let offset = one.receipt.offset;
            if !self.holds(one.receipt) {
                continue;
            }
            if has_alone.get(&one.id).is_some_and(|other| *other || one.is_alone) || !offsets.insert((one.id, offset)) {
                self.waiting.push(one);
            } else {
                has_alone.insert(one.id, one.is_alone);
                session.acknowledge(one.id, offset..=offset, one.outcome);
                self.sent.push(one);
            }
        }
    }

    /// Takes the leader's results for the acknowledgements of [`Self::send`].
    pub(super) fn complete(
        &mut self,
        result_of: &dyn Fn(PartitionId) -> Result<(), Error>,
        lock: Duration,
        now: Instant,
    ) {
        let later = mem::take(&mut self.waiting);
        for one in mem::take(&mut self.sent) {
            let result = match result_of(one.id) {
                // Apache Kafka takes a postponement for an invalid request.
                Err(error)
                    if matches!(error.code(), Some(ErrorCode::InvalidRecordState | ErrorCode::InvalidRequest))
                        && !one.is_alone =>
                {
                    self.waiting.push(Acknowledgement { is_alone: true, ..one });
                    continue;
                }
                Err(error) => Err(AcknowledgeError::from(error)),
                Ok(()) => Ok(if one.outcome == AcknowledgeType::Renew { lock } else { Duration::ZERO }),
            };
            match result {
                Ok(_) if one.outcome == AcknowledgeType::Renew => self.insert(one.id, one.receipt, now + lock),
                // The lock has ended, but the leader may still take an outcome.
                Err(AcknowledgeError::LockLost) if one.outcome == AcknowledgeType::Renew => {
                    self.insert(one.id, one.receipt, now);
                }
                Ok(_) | Err(AcknowledgeError::LockLost) => {
                    self.held.remove(&(one.receipt.partition, one.receipt.offset));
                }
                Err(AcknowledgeError::Failed(_)) => {}
            }
            _ = one.reply.send(result);
        }
        self.waiting.extend(later);
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn an_expired_a_repeated_or_an_old_receipt_fails_alone() {
        let (mut locks, mut session, now) = (Locks::default(), Session::default(), Instant::now());
        let receipt = |offset, fetch| Receipt { partition: 0, offset, fetch };
        for offset in 0..4 {
            locks.insert((Uuid::nil(), 0), receipt(offset, 1), now);
        }
        let results = [0, 1, 2, 2, 3].map(|offset| {
            let (reply, result) = oneshot::channel();
            locks.acknowledge(receipt(offset, 1), AcknowledgeType::Accept, reply);
            result
        });
        // A running fetch acquires offset 3 again, and the leader has no lock for offset 1.
        locks.insert((Uuid::nil(), 0), receipt(3, 2), now);
        while locks.needs_request() {
            locks.send(&mut session);
            let partitions = session.next_acknowledge().topics.into_iter().flat_map(|topic| topic.partitions);
            let mut batches = partitions.flat_map(|partition| partition.acknowledgement_batches);
            let is_refused = batches.any(|batch| (batch.first_offset..=batch.last_offset).contains(&1));
            let refusal = || Error::refused(Subject::Cluster, ErrorCode::InvalidRecordState);
            locks.complete(&|_| if is_refused { Err(refusal()) } else { Ok(()) }, Duration::ZERO, now);
        }
        assert_eq!(results.map(|mut result| matches!(result.try_recv(), Ok(Ok(_)))), [true, false, true, false, false]);
        assert!(locks.holds(receipt(3, 2)) && locks.count() == 1);
    }
}
