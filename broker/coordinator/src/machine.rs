// SPDX-License-Identifier: Apache-2.0
//! The trait that a coordinator implements so that the runtime can drive it: a state machine over the records of its
//! log.

use std::convert::Infallible;
use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use odradek_model::{Account, MonotonicTime, ProducerId, ProducerIdAndEpoch, Timestamp};
use odradek_records::TransactionMarker;

use crate::{AppendError, ClusterMetadata};

/// The decisions of one kind of coordinator, for one journal. Requests, records and time in, [`Effect`]s out.
///
/// It must not do I/O, read clocks or random numbers, or depend on the wire protocol: the simulation runs the same code.
/// A response that depends on a record must not be returned before [`Self::appended`] has reported the record as committed.
/// Timers run by the monotonic time; the time of day is only for records.
pub trait CoordinatorMachine: Debug + Sized + Send + 'static {
    /// The internal topic whose partitions are the journals.
    const TOPIC: &'static str;
    /// The settings of this kind of coordinator.
    type Settings: Clone + Debug + Send + Sync;
    type Request;
    type Response: Debug + Send;
    /// What only this kind asks its caller to do; [`std::convert::Infallible`] if there is nothing.
    type Action: Debug + Send;
    /// Why a record cannot be read.
    type RecordError: std::error::Error + Send + Sync + 'static;

    /// A coordinator that loads: it has no records yet.
    fn new(settings: Self::Settings) -> Self;

    /// Applies a committed record while the journal is loaded. A value of `None` is a tombstone. With a `producer` the
    /// record belongs to its transaction, whose end [`Self::replay_marker`] reports.
    ///
    /// # Errors
    /// Fails if the record is malformed, or of a newer version.
    fn replay(
        &mut self,
        producer: Option<ProducerId>,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), Self::RecordError>;

    /// Ends the transaction of a producer while the journal is loaded. Only for journals with transactions.
    fn replay_marker(&mut self, _producer: ProducerId, _is_commit: bool) {}

    /// Starts to serve, after the last [`Self::replay`].
    fn loaded(&mut self, now: MonotonicTime, wall_ms: Timestamp) -> Vec<Effect<Self::Response, Self::Action>>;

    /// Replaces the metadata. The first call comes right after [`Self::loaded`], with metadata that is at least as new as the
    /// journal's leader epoch; the machine then deletes what belongs to topics that were deleted while it had no coordinator.
    ///
    /// `changed_topics` has at least the topics that were created, deleted or got partitions since the last call. `None` if
    /// they are unknown.
    fn set_metadata(
        &mut self,
        _metadata: Arc<dyn ClusterMetadata>,
        _changed_topics: Option<&[Arc<str>]>,
    ) -> Vec<Effect<Self::Response, Self::Action>> {
        Vec::new()
    }

    /// Whether the journal is loaded and the coordinator is not unloaded.
    fn is_serving(&self) -> bool;

    /// Handles a request in any state. The response may be an effect of a later call. State that the request creates
    /// is charged to `account`.
    fn handle_for(
        &mut self,
        account: &Account,
        token: RequestToken,
        request: Self::Request,
        now: MonotonicTime,
        wall_ms: Timestamp,
    ) -> Vec<Effect<Self::Response, Self::Action>>;

    /// [`Self::handle_for`] the common account.
    fn handle(
        &mut self,
        token: RequestToken,
        request: Self::Request,
        now: MonotonicTime,
        wall_ms: Timestamp,
    ) -> Vec<Effect<Self::Response, Self::Action>> {
        self.handle_for(&Account::COMMON, token, request, now, wall_ms)
    }

    /// Handles the outcome of an [`Effect::Append`]. Outcomes are reported in the order of the appends.
    fn appended(
        &mut self,
        token: AppendToken,
        outcome: Result<(), AppendError>,
        now: MonotonicTime,
        wall_ms: Timestamp,
    ) -> Vec<Effect<Self::Response, Self::Action>>;

    /// The next time at which [`Self::tick`] must be called.
    fn next_deadline(&self) -> Option<MonotonicTime>;

    /// Handles expired timers.
    fn tick(&mut self, now: MonotonicTime, wall_ms: Timestamp) -> Vec<Effect<Self::Response, Self::Action>>;

    /// Fails all waiting and later requests: this broker no longer leads the journal.
    fn unload(&mut self) -> Vec<Effect<Self::Response, Self::Action>>;
}

/// Identifies a request and its [`Effect::Reply`]. Unique among the requests of a coordinator.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestToken(pub u64);

/// Identifies an [`Effect::Append`]. Increases by one with each append of a machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct AppendToken(pub u64);

/// One record for the journal, in Kafka's own format.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JournalRecord {
    /// The key; never empty.
    pub key: Bytes,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
}

impl JournalRecord {
    /// The bytes of key and value.
    pub fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// What a machine wants to be done. Effects are carried out in the order of the list. `R` is its response, `A` its action.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect<R, A = Infallible> {
    /// Send the response.
    Reply {
        /// The request. Each token gets exactly one reply.
        token: RequestToken,
        response: R,
    },
    /// Append the records to the journal as one batch (acks=all). The journal has the batches in the order of the effects.
    Append {
        /// Passed back with the outcome.
        token: AppendToken,
        /// The producer in whose transaction the records are, if any.
        producer: Option<ProducerIdAndEpoch>,
        /// At least one record.
        records: Vec<JournalRecord>,
    },
    /// Append the end of a transaction to the journal, like a batch.
    AppendMarker {
        /// Passed back with the outcome.
        token: AppendToken,
        marker: TransactionMarker,
    },
    /// Something that only this kind of coordinator asks for.
    Act(A),
}

/// The partition of the topic that holds a group, a transactional id or another key:
/// `abs(java.lang.String.hashCode) % partitions`.
///
/// # Panics
/// If `partitions` is not positive.
pub fn journal_partition(key: &str, partitions: i32) -> i32 {
    assert!(partitions > 0, "a topic has at least one partition");
    let hash = key.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    // As Kafka's Utils.abs, which maps Integer.MIN_VALUE to 0.
    hash.checked_abs().unwrap_or(0) % partitions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journal_partition_uses_the_java_string_hash() {
        // java.lang.String.hashCode: "" 0, "a" 97, "group" 98629247, "polygenelubricants" Integer.MIN_VALUE.
        assert_eq!(journal_partition("", 50), 0);
        assert_eq!(journal_partition("a", 50), 47);
        assert_eq!(journal_partition("group", 50), 98_629_247 % 50);
        assert_eq!(journal_partition("polygenelubricants", 50), 0);
        // Outside the Basic Multilingual Plane Java hashes the two surrogates: 55357 * 31 + 56832.
        assert_eq!(journal_partition("😀", 50), (55_357 * 31 + 56_832) % 50);
    }
}
