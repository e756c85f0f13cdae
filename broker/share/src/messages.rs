// SPDX-License-Identifier: Apache-2.0
//! What the caller tells a share leader, and what it gets back.

use odradek_model::{LeaderEpoch, MonotonicTime, Offset, Timestamp};
use odradek_share_state::{Operation, ShareKey, StateError};
use thiserror::Error;

/// Both clocks. Locks use the monotonic one; stored times use the wall clock.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Now {
    pub monotonic: MonotonicTime,
    pub wall: Timestamp,
}

impl Now {
    pub(crate) fn after(self, millis: i64) -> MonotonicTime {
        MonotonicTime(self.monotonic.0.saturating_add(millis))
    }
}

/// A deadline that is never reached.
pub(crate) const NEVER: MonotonicTime = MonotonicTime(i64::MAX);
/// A deadline that has always passed.
pub(crate) const AT_ONCE: MonotonicTime = MonotonicTime(i64::MIN);

/// The log of a partition that this broker leads.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LogView {
    pub leader_epoch: LeaderEpoch,
    pub start: Offset,
    /// The high watermark, or the last stable offset for a `read_committed` group.
    pub end: Offset,
}

/// The fields of a ShareFetch or ShareAcknowledge that select its session.
#[derive(Clone, Copy, Debug)]
pub struct SessionRequest<'a> {
    pub group: &'a str,
    /// The caller bounds its length.
    pub member: &'a str,
    /// 0 opens a session, and -1 is its last request.
    pub epoch: i32,
    /// `None` if clients cannot be told apart; only the broker's limits apply then.
    pub account: Option<&'a str>,
    /// Selects the client's quotas. The session keeps the id from its first request.
    pub client_id: &'a str,
    /// Unique in this process.
    pub connection: u64,
}

/// The holder of locks: a member, for as long as it has a session.
pub(crate) type Owner = u64;
/// No session has this number. An `Option` could make each range larger.
pub(crate) const NO_OWNER: Owner = 0;

/// An open session. The id becomes invalid when the member closes it or opens another.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SessionId {
    pub(crate) owner: Owner,
    pub(crate) opened: Ticket,
}

/// Pairs an [`Effect`] with its completion. Later tickets are greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Ticket(u64);

impl Ticket {
    pub(crate) fn issue(&mut self) -> Self {
        self.0 += 1;
        *self
    }
}

/// Whether the delivery of records that are taken from a member counts.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Attempt {
    Counted,
    /// The member has never received the records.
    Refunded,
}

/// The side that has closed a connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ClosedBy {
    /// The worker has probably stopped or died.
    Client,
    /// The worker is probably still running its jobs.
    Broker,
}

/// An acknowledgement batch as the client sent it.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledgement<'a> {
    pub first: Offset,
    /// Inclusive.
    pub last: Offset,
    /// One for all offsets, or one for each: 0 gap, 1 accept, 2 release, 3 reject, 4 renew.
    pub types: &'a [i8],
}

/// How many records one ShareFetch still takes, from all its partitions.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    pub(crate) records: i64,
    pub(crate) is_record_limit: bool,
    pub(crate) has_records: bool,
}

impl Demand {
    /// Without `is_record_limit` (KIP-1206), the last batch is handed out to its end.
    pub fn new(max_records: i32, is_record_limit: bool) -> Self {
        Self { records: max_records.into(), is_record_limit, has_records: false }
    }

    /// Whether the response is complete.
    pub fn is_met(&self) -> bool {
        self.records <= 0
    }
}

/// Offsets that a fetch has locked.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Acquired {
    pub first: Offset,
    /// Inclusive.
    pub last: Offset,
    /// 1 for the first attempt.
    pub delivery_count: i16,
}

/// Offsets that need dead letters.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Letter {
    pub first: Offset,
    /// Inclusive.
    pub last: Offset,
    pub delivery_count: i16,
    /// Otherwise the attempts are used up. Not stored: a new leader infers it from the count.
    pub is_rejected: bool,
}

/// How far an attempt has got with its ascending dead letters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LetterProgress {
    /// The letters below this offset are not written, because tiered storage has not supplied their records. They are
    /// retried after a back-off.
    pub postponed_below: Offset,
    /// The letters from `postponed_below` up to this offset are written.
    pub done_below: Offset,
}

/// Work for the caller. Each effect with a ticket must be completed once, within a deadline.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect<W> {
    /// Load the state, then call `loaded`.
    Load { key: ShareKey, ticket: Ticket, leader_epoch: LeaderEpoch },
    /// Send a write or a read to the share coordinator, then call `executed`.
    Execute { key: ShareKey, ticket: Ticket, operation: Operation },
    /// Try once to write these ascending letters, then call `dead_letters_written`.
    WriteDeadLetters { key: ShareKey, ticket: Ticket, letters: Vec<Letter> },
    /// Answer an acknowledgement. After `State` or `NotLeader` it may still take effect.
    Acknowledged { waiter: W, result: Result<(), ShareError> },
    /// Wake all requests that wait for this share partition.
    Wake(ShareKey),
}

/// Why a request, or its part for one partition, failed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Error)]
pub enum ShareError {
    /// Error 122.
    #[error("the member has no share session on this broker")]
    SessionNotFound,
    /// Error 123.
    #[error("the share session expects another epoch")]
    InvalidSessionEpoch,
    /// Error 133.
    #[error(
        "the broker or the account has too many share sessions (group.share.max.share.sessions), or too many \
         partitions in them"
    )]
    SessionLimitReached,
    /// Error 121.
    #[error(
        "the member does not hold the lock of a record: the group's share.record.lock.duration.ms has passed, the \
         partition has a new leader, or the record was acknowledged before"
    )]
    InvalidRecordState,
    /// Error 121.
    #[error("locks cannot be renewed, because the group's share.renew.acknowledge.enable is false")]
    RenewalDisabled,
    /// Error 42.
    #[error("{0}")]
    InvalidRequest(&'static str),
    /// Error 6.
    #[error("the partition has a new leader epoch")]
    NotLeader,
    /// A load or a write failed.
    #[error(transparent)]
    State(StateError),
}

/// The unfinished job with the lowest offset, among those that are not delayed by their timestamp or dead.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OldestDue {
    /// The first record from this offset on; the log has its timestamp.
    Offset(Offset),
    /// A delayed record that became due at this time.
    Time(Timestamp),
}

/// The jobs of a share partition. Offsets that no fetch has read yet count as waiting, whatever they contain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    pub start_offset: Offset,
    pub waiting: i64,
    /// The part of `waiting` that no fetch has read yet: the last offsets of the log.
    pub unread: i64,
    pub locked: i64,
    /// In back-off, or before their timestamp. After a load, an upper bound for joined ranges.
    pub delayed: i64,
    /// Rejected or out of attempts, including `pending_dead_letters`.
    pub dead: i64,
    pub pending_dead_letters: i64,
    /// Deleted from the log while they were unfinished.
    pub removed: i64,
    pub oldest_due: Option<OldestDue>,
}

impl Counts {
    /// All unfinished jobs.
    pub fn lag(&self) -> i64 {
        self.waiting + self.locked + self.delayed + self.pending_dead_letters
    }
}

/// Events for the metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counters {
    /// In records.
    pub expired_locks: u64,
    /// Times that a fetch had to wait because of a bound of ranges.
    pub fetches_at_range_limit: u64,
}
