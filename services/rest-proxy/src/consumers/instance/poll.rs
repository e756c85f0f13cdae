// SPDX-License-Identifier: Apache-2.0
//! Polls an instance for records. Its positions advance only once the response is complete, so a poll whose caller has
//! disconnected consumes no records. If the connection fails while the response is on its way, they move back.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use odradek_model::{Offset, TopicPartition};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::{ASSIGNMENT_TIMEOUT, Instance, renewal_interval};
use crate::call::{Call, Outcome};
use crate::consumers::record::Source;
use crate::consumers::requests::PollQuery;
use crate::error::ApiError;
use crate::fetch::{self, Polled};
use crate::formats::Format;
use crate::limits::{Budget, MAX_RESPONSE_BYTES};
use crate::planted::PlantedBug;

/// The longest wait for a record. With the wait for the assignment it fits into the time of a command.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// After this time a poll ends for the next request of its instance. A commit need not wait for a long poll, and a poll
/// whose caller has left behind a load balancer does not take the records of its successor.
const MIN_TURN: Duration = Duration::from_secs(1);
/// How often a poll looks for assigned partitions that do not exist.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);
/// Without `max_bytes`: Kafka's `max.partition.fetch.bytes`.
const DEFAULT_BYTES: usize = 1 << 20;
/// Kafka's `fetch.max.wait.ms`. Strimzi's Bridge passes `fetch.min.bytes` to the brokers, which wait this long.
const STRIMZI_FETCH_WAIT: Duration = Duration::from_millis(500);
/// How often a poll fetches again while its response is below `fetch.min.bytes`. It holds no records in between.
const REFETCH_INTERVAL: Duration = Duration::from_millis(250);

/// Refuses only a caller that accepts nothing but other formats.
fn check_accept(call: &Call, format: Format) -> Result<(), ApiError> {
    let mut accepted = call.header("accept").unwrap_or_default().split(',');
    if accepted.all(|one| Format::from_media_type(one.trim()).is_some_and(|other| other != format)) {
        let message = format!("the consumer instance has the format {}; accept {}", format.name(), format.media_type());
        return Err(ApiError::new(40601, message));
    }
    Ok(())
}

impl Instance {
    pub(super) async fn poll(
        &mut self,
        call: &Call,
        query: PollQuery,
        mut requests: watch::Receiver<usize>,
    ) -> Outcome {
        let settings = self.settings();
        check_accept(call, settings.format)?;
        if self.stored.record.source == Source::Nothing {
            return Err(ApiError::new(40903, "the consumer instance needs a subscription or assignments first"));
        }
        let _permit = call.account.try_acquire(Budget::Polls, 1)?;
        let wait_ms = query.timeout.and_then(|ms| u64::try_from(ms).ok()).unwrap_or(settings.wait_ms);
        let wait_ms = wait_ms.min(settings.max_wait_ms.unwrap_or(u64::MAX));
        let wait = Duration::from_millis(wait_ms).min(MAX_WAIT).min(renewal_interval(&self.store));
        let max_bytes = query.max_bytes.and_then(|bytes| usize::try_from(bytes).ok()).filter(|bytes| *bytes > 0);
        let max_bytes = max_bytes.unwrap_or(DEFAULT_BYTES).min(MAX_RESPONSE_BYTES);
        let superseded = async {
            sleep(MIN_TURN).await;
            drop(requests.wait_for(|requests| *requests > 1).await);
        };
        let body = tokio::select! {
            biased;
            () = call.interrupted() => None,
            () = superseded => None,
            body = Box::pin(self.read(call, wait, max_bytes)) => body?,
        };
        let Some(body) = body else { return Ok(fetch::respond(settings.format, Bytes::from_static(b"[]"))) };
        let mut response = fetch::respond(settings.format, body);
        self.deliveries.begin(&call.proxy, &mut response);
        Ok(response)
    }

    /// Returns to the positions before the last response, if that response was lost.
    pub(super) fn rewind_if_lost(&mut self) {
        if self.deliveries.take_loss() {
            for progress in self.positions.values_mut() {
                progress.next = progress.previous;
            }
        }
    }

    /// Moves to the positions after a new response. The response before it can then no longer be repeated.
    fn advance(&mut self, moved: &BTreeMap<TopicPartition, Offset>) {
        self.deliveries.confirm();
        for (partition, progress) in &mut self.positions {
            progress.previous = progress.next;
            if let Some(next) = moved.get(partition) {
                (progress.next, progress.held_until) = (*next, None);
            }
        }
    }

    /// Returns the time until which a small response with these partitions is held back. The time outlasts this poll,
    /// so that neither large responses of other brokers nor cancelled polls delay the records without limit.
    fn hold_back(&mut self, moved: &BTreeMap<TopicPartition, Offset>, deadline: Instant) -> Instant {
        let limit = if self.settings().is_strimzi { Instant::now() + STRIMZI_FETCH_WAIT } else { deadline };
        let held = self.positions.iter_mut().filter(|(partition, _)| moved.contains_key(*partition));
        held.map(|(_, progress)| *progress.held_until.get_or_insert(limit)).fold(deadline, Instant::min)
    }

    /// `None` if no record came in time. Cancel safe.
    async fn read(&mut self, call: &Call, wait: Duration, max_bytes: usize) -> Result<Option<Bytes>, ApiError> {
        if !self.has_joined {
            self.assignment_until(Instant::now() + ASSIGNMENT_TIMEOUT).await?;
        }
        let (deadline, settings) = (Instant::now() + wait, self.settings());
        // A response ends before the record that would exceed its limit, so it may never get closer to the limit.
        let min_bytes = (settings.min_bytes as usize).min(max_bytes.min(DEFAULT_BYTES) / 2);
        let mut deleted = Vec::new();
        loop {
            let mut status = self.status()?;
            let Some(assignment) = self.assignment_until(deadline).await? else { return Ok(None) };
            // This poll may have overtaken the report of a loss.
            self.rewind_if_lost();
            let loss = self.deliveries.loss();
            let mut positions = self.resolve_positions(&assignment).await?;
            positions.retain(|partition, _| !deleted.contains(&partition.topic));
            if settings.commits_automatically {
                self.commit_delivered(&assignment).await?;
            }
            let is_complete = positions.len() == assignment.partitions.len();
            let until = if is_complete { deadline } else { deadline.min(Instant::now() + LOOKUP_INTERVAL) };
            let fetch = fetch::poll(call, &mut self.reader, &positions, settings.format, max_bytes, until);
            let polled = tokio::select! {
                biased;
                _ = status.changed() => continue,
                () = loss.cancelled() => continue,
                polled = fetch, if !positions.is_empty() => Some(polled?),
                () = sleep_until(until), if positions.is_empty() => None,
            };
            match polled {
                Some(Polled::Records { body, count, next }) => {
                    if count > 0 && body.len() < min_bytes {
                        let remaining = self.hold_back(&next, deadline).saturating_duration_since(Instant::now());
                        if !remaining.is_zero() {
                            drop(body);
                            sleep(remaining.min(REFETCH_INTERVAL)).await;
                            continue;
                        }
                    }
                    self.advance(&next);
                    if call.proxy.options.planted.has(PlantedBug::CommitBeforeDelivery) {
                        self.commit_delivered(&assignment).await?;
                    }
                    if count > 0 {
                        return Ok(Some(body));
                    }
                    deleted.clear();
                }
                Some(Polled::OutOfRange(partition)) => {
                    let offset = positions.get(&partition).copied().unwrap_or(0);
                    self.reset(&assignment, partition, offset).await?;
                }
                Some(Polled::Deleted(topic)) => deleted.push(topic),
                // The next round notices the new id.
                Some(Polled::Recreated) | None => deleted.clear(),
            }
            if Instant::now() >= deadline {
                return Ok(None);
            }
        }
    }
}
