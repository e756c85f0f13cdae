// SPDX-License-Identifier: Apache-2.0
//! A producer's unacknowledged batches for one partition.
//!
//! Like Java's producer, the pipeline sends new batches to a new leader without waiting for the old leader to respond.
//! As in librdkafka, an acknowledgement also covers all earlier batches.

use std::collections::VecDeque;

use odradek_model::TopicIdPartition;

use super::{ClientOutput, Observation};
use crate::cluster::message::{CallId, ProducedBatch};

/// `max.in.flight.requests.per.connection`.
pub(super) const MAX_IN_FLIGHT: usize = 5;
/// `retry.backoff.ms`.
const RETRY_MS: u64 = 60;

#[derive(Debug)]
pub(super) struct Batch<T> {
    /// The numbers of its records.
    pub(super) values: Vec<u64>,
    pub(super) content: T,
    /// The request without a response, and its broker.
    call: Option<(CallId, usize)>,
    /// The last request and its broker.
    last_call: Option<(CallId, usize)>,
    /// Whether all earlier batches were acknowledged when it was last sent.
    pub(super) was_oldest: bool,
    due: u64,
}

/// The batches, oldest first.
#[derive(Debug)]
pub(super) struct Pipeline<T>(VecDeque<Batch<T>>);

impl<T> Default for Pipeline<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> Pipeline<T> {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn oldest(&self) -> Option<&T> {
        self.0.front().map(|batch| &batch.content)
    }

    pub(super) fn push(&mut self, values: Vec<u64>, content: T) {
        self.0.push_back(Batch { values, content, call: None, last_call: None, was_oldest: false, due: 0 });
    }

    /// Sends the batches that are due, in their order. A retry follows only batches on the same connection. It also waits for
    /// the responses that precede its error there: this network reorders and loses them, which a connection does not.
    pub(super) fn send(&mut self, now: u64, leader: usize, mut send: impl FnMut(&T) -> CallId) {
        let (mut is_same_connection, mut first_call) = (true, CallId::MAX);
        for (index, batch) in self.0.iter_mut().enumerate() {
            let has_to_wait = |(call, broker)| !is_same_connection || (broker == leader && first_call < call);
            match batch.call {
                Some((call, broker)) => {
                    is_same_connection &= broker == leader;
                    first_call = first_call.min(call);
                }
                None if batch.due > now || batch.last_call.is_some_and(has_to_wait) => return,
                None => {
                    batch.call = Some((send(&batch.content), leader));
                    (batch.last_call, batch.was_oldest) = (batch.call, index == 0);
                }
            }
        }
    }

    fn position(&self, call: CallId) -> Option<usize> {
        self.0.iter().position(|batch| batch.call.is_some_and(|(sent, _)| sent == call))
    }

    /// The batch that waits for the response to this request.
    pub(super) fn batch(&self, call: CallId) -> Option<&Batch<T>> {
        self.0.get(self.position(call)?)
    }

    /// The brokers that still have to respond.
    pub(super) fn awaited_brokers(&self) -> impl Iterator<Item = usize> {
        self.0.iter().filter_map(|batch| batch.call.map(|(_, broker)| broker))
    }

    /// The number of records in all batches.
    pub(super) fn records(&self) -> usize {
        self.0.iter().map(|batch| batch.values.len()).sum()
    }

    /// Whether a batch after the oldest one was sent.
    pub(super) fn has_sent_later_batch(&self) -> bool {
        self.0.get(1).is_some_and(|batch| batch.last_call.is_some())
    }

    /// Sends the batch of this request again after a pause.
    pub(super) fn retry(&mut self, now: u64, call: CallId) {
        if let Some(index) = self.position(call) {
            (self.0[index].call, self.0[index].due) = (None, now + RETRY_MS);
        }
    }

    /// Removes the batch of this request and all earlier ones. Returns the reports for the checkers.
    pub(super) fn acknowledge(
        &mut self,
        call: CallId,
        key: TopicIdPartition,
        produced: ProducedBatch,
    ) -> Vec<ClientOutput> {
        let Some(last) = self.position(call) else { return Vec::new() };
        let ProducedBatch { base_offset, leader_epoch } = produced;
        let observations = self.0.drain(..=last).enumerate().map(|(index, Batch { values, .. })| {
            if index == last {
                Observation::Acknowledged { key, base_offset, leader_epoch, values }
            } else {
                Observation::AcknowledgedImplicitly { key, below: base_offset, values }
            }
        });
        observations.map(ClientOutput::Observed).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_waits_for_the_responses_that_precede_its_error() {
        let (mut pipeline, mut sent) = (Pipeline::default(), Vec::new());
        let mut send = |pipeline: &mut Pipeline<char>, now| {
            pipeline.send(now, 0, |batch| {
                sent.push(*batch);
                sent.len() as CallId
            });
        };
        pipeline.push(vec![1], 'a');
        pipeline.push(vec![2], 'b');
        send(&mut pipeline, 0);
        // The network has lost the response to the first batch, and delivered the error of the second one.
        pipeline.retry(0, 2);
        send(&mut pipeline, RETRY_MS);
        pipeline.retry(RETRY_MS, 1);
        send(&mut pipeline, 2 * RETRY_MS);
        assert_eq!(sent, ['a', 'b', 'a', 'b']);
    }
}
