// SPDX-License-Identifier: Apache-2.0
//! Decides when a broker responds to a request that many transactions share: WriteTxnMarkers, or an AddPartitionsToTxn
//! that another broker sends.
//!
//! Each part of such a request waits for the replicas of one partition, and the sender has only one request in flight.
//! If the response waited for every part, one partition that cannot commit would stall the transactions of all other
//! partitions.
//!
//! The response is therefore sent after [`FIRST_WAIT_MS`]. It leaves out the *overdue* parts, which have not finished
//! by then, and the sender retries them. While a partition has an overdue part, new parts for that partition fail
//! immediately, so they do not delay other transactions, and retries append nothing. A retry never reuses the outcome
//! of an earlier part, because the markers of two different transactions can be identical. To let a partition that is
//! merely slow make progress, the wait for it doubles whenever an overdue part succeeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_model::MonotonicTime;

use crate::marker_sender::MARKER_TIMEOUT_MS;
use crate::planted::{Planted, PlantedBug};
use crate::verification_sender::VERIFICATION_TIMEOUT_MS;

/// How long a response waits for a partition that was not slow: about a hundred times a commit on a healthy one.
const FIRST_WAIT_MS: i64 = 500;

/// How long a longer wait applies after the partition was last slow: far above the back-off of senders and producers.
const SLOW_MEMORY_MS: i64 = 10_000;

/// After this time a part no longer keeps others of its partition from starting, and the caller may give it up. As the
/// default of `replica.lag.time.max.ms`: by then the partition commits again, or refuses appends at once.
pub const PART_TIMEOUT_MS: i64 = 30_000;

/// A topic and a partition.
type PartitionKey = (Arc<str>, i32);

/// A part that the caller has to start. Pass its outcome to [`SharedResponses::complete`].
#[derive(Clone, Debug)]
pub struct Part {
    /// Its position in the request.
    pub index: usize,
    request: u64,
    partition: PartitionKey,
    begun: MonotonicTime,
}

/// What the caller has to do for a new request.
#[derive(Debug)]
#[must_use = "the request waits for its response"]
pub struct BegunRequest {
    /// Pass it to [`SharedResponses::expire`] after [`Self::wait_ms`].
    pub number: u64,
    /// How long the response waits for the parts.
    pub wait_ms: i64,
    /// The parts to start. The others have failed.
    pub parts: Vec<Part>,
}

/// The requests of one kind that have no response yet. `C` is what the caller needs to respond, `O` the outcome of a part.
/// A response has the outcomes in the order of the request, with `None` for a part that the sender has to retry.
#[derive(Debug)]
pub struct SharedResponses<C, O> {
    max_wait_ms: i64,
    /// Bounded by the connections of other brokers.
    requests: BTreeMap<u64, WaitingResponse<C, O>>,
    last_request: u64,
    /// Bounded by the partitions that this broker has led within [`PART_TIMEOUT_MS`].
    slow: BTreeMap<PartitionKey, SlowPartition>,
    planted: Planted,
}

#[derive(Debug)]
struct WaitingResponse<C, O> {
    client: C,
    outcomes: Vec<Option<O>>,
    /// The parts without an outcome, by their position.
    running: BTreeMap<usize, PartitionKey>,
}

#[derive(Debug)]
struct SlowPartition {
    /// The parts that still run after their response, as request and position.
    overdue: BTreeSet<(u64, usize)>,
    wait_ms: i64,
    /// When this entry is dropped.
    until: MonotonicTime,
}

impl<C, O> SharedResponses<C, O> {
    /// For markers. A part is a marker in a partition.
    pub fn for_markers() -> Self {
        Self::new(MARKER_TIMEOUT_MS)
    }

    /// For the verifications of partitions. A part is a transactional id, and its partition is the coordinator's journal.
    pub fn for_verifications() -> Self {
        Self::new(VERIFICATION_TIMEOUT_MS)
    }

    /// For requests whose sender waits this long.
    pub fn new(sender_timeout_ms: i64) -> Self {
        // The rest is for the network.
        let max_wait_ms = sender_timeout_ms * 4 / 5;
        Self {
            max_wait_ms,
            requests: BTreeMap::new(),
            last_request: 0,
            slow: BTreeMap::new(),
            planted: Planted::default(),
        }
    }

    /// Begins a request whose parts wait for these partitions.
    pub fn begin(&mut self, client: C, partitions: Vec<(Arc<str>, i32)>, now: MonotonicTime) -> BegunRequest {
        self.slow.retain(|_, slow| slow.until > now);
        self.last_request += 1;
        let mut begun = BegunRequest { number: self.last_request, wait_ms: 0, parts: Vec::new() };
        let outcomes = partitions.iter().map(|_| None).collect();
        let mut running = BTreeMap::new();
        for (index, partition) in partitions.into_iter().enumerate() {
            let slow = self.slow.get(&partition);
            if slow.is_none_or(|slow| slow.overdue.is_empty()) {
                begun.wait_ms = begun.wait_ms.max(slow.map_or(FIRST_WAIT_MS, |slow| slow.wait_ms));
                running.insert(index, partition.clone());
                begun.parts.push(Part { index, request: begun.number, partition, begun: now });
            }
        }
        self.requests.insert(begun.number, WaitingResponse { client, outcomes, running });
        begun
    }

    /// Handles the outcome of a part. Returns the response if it waited only for this one.
    pub fn complete(
        &mut self,
        part: &Part,
        outcome: O,
        is_success: bool,
        now: MonotonicTime,
    ) -> Option<(C, Vec<Option<O>>)> {
        if let Some(slow) = self.slow.get_mut(&part.partition) {
            let was_overdue = slow.overdue.remove(&(part.request, part.index));
            if slow.overdue.is_empty() && (was_overdue || now.millis_since(part.begun) > FIRST_WAIT_MS) {
                slow.until = MonotonicTime(now.0.saturating_add(SLOW_MEMORY_MS));
                if was_overdue && is_success {
                    slow.wait_ms = (slow.wait_ms * 2).min(self.max_wait_ms);
                }
            }
        }
        let response = self.requests.get_mut(&part.request)?;
        response.running.remove(&part.index);
        response.outcomes[part.index] = Some(outcome);
        if !response.running.is_empty() {
            return None;
        }
        self.requests.remove(&part.request).map(|response| (response.client, response.outcomes))
    }

    /// Ends the wait of a request. Returns its response, unless [`Self::complete`] has.
    pub fn expire(&mut self, request: u64, now: MonotonicTime) -> Option<(C, Vec<Option<O>>)> {
        if self.planted.has(PlantedBug::ResponseAwaitsStuckPartition) {
            return None;
        }
        let WaitingResponse { client, outcomes, running } = self.requests.remove(&request)?;
        let until = MonotonicTime(now.0.saturating_add(PART_TIMEOUT_MS));
        for (index, partition) in running {
            let new = || SlowPartition { overdue: BTreeSet::new(), wait_ms: FIRST_WAIT_MS, until };
            let slow = self.slow.entry(partition).or_insert_with(new);
            slow.overdue.insert((request, index));
            slow.until = until;
        }
        Some((client, outcomes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Responses = SharedResponses<(), &'static str>;

    fn begin(responses: &mut Responses, partitions: &[i32], now: i64) -> BegunRequest {
        let partitions = partitions.iter().map(|partition| (Arc::from("t"), *partition));
        responses.begin((), partitions.collect(), MonotonicTime(now))
    }

    #[test]
    fn a_stuck_partition_delays_one_response_and_gets_no_further_appends() {
        let mut responses = Responses::for_markers();
        let first = begin(&mut responses, &[0, 1], 0);
        assert_eq!(responses.complete(&first.parts[1], "written", true, MonotonicTime(5)), None);
        assert_eq!(first.wait_ms, 500);
        assert_eq!(responses.expire(first.number, MonotonicTime(500)), Some(((), vec![None, Some("written")])));

        let second = begin(&mut responses, &[0, 1], 520);
        let [healthy] = &second.parts[..] else { panic!("{second:?}") };
        let response = responses.complete(healthy, "written", true, MonotonicTime(525));
        assert_eq!(response, Some(((), vec![None, Some("written")])));
        assert_eq!(responses.expire(second.number, MonotonicTime(1_020)), None);

        let alone = begin(&mut responses, &[0], 2_000);
        assert_eq!((alone.wait_ms, alone.parts.len()), (0, 0));
        assert_eq!(begin(&mut responses, &[0], 500 + PART_TIMEOUT_MS).parts.len(), 1, "the part may never end");
    }

    #[test]
    fn a_slow_partition_gets_the_time_that_it_needs_until_it_is_fast_again() {
        const COMMIT_MS: i64 = 1_500;
        let mut responses = Responses::for_markers();
        let mut in_time = Vec::new();
        for now in (0..20).map(|attempt| attempt * 2_000) {
            let begun = begin(&mut responses, &[0], now);
            if begun.wait_ms < COMMIT_MS {
                responses.expire(begun.number, MonotonicTime(now + begun.wait_ms));
            }
            let response = responses.complete(&begun.parts[0], "written", true, MonotonicTime(now + COMMIT_MS));
            in_time.push(response.is_some());
        }
        assert_eq!(in_time, [[false; 2].as_slice(), &[true; 18]].concat());
        assert_eq!(begin(&mut responses, &[0], 40_000 + SLOW_MEMORY_MS).wait_ms, FIRST_WAIT_MS);
    }
}
