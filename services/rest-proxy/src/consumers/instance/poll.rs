// SPDX-License-Identifier: Apache-2.0
//! Polls an instance for records. Its positions advance only once the response is complete, so a poll whose caller has
//! disconnected consumes no records.

use std::time::Duration;

use bytes::Bytes;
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
        Ok(fetch::respond(settings.format, body.unwrap_or(Bytes::from_static(b"[]"))))
    }

    /// `None` if no record came in time. Cancel safe.
    async fn read(&mut self, call: &Call, wait: Duration, max_bytes: usize) -> Result<Option<Bytes>, ApiError> {
        if !self.has_joined {
            self.assignment_until(Instant::now() + ASSIGNMENT_TIMEOUT).await?;
        }
        let (deadline, settings) = (Instant::now() + wait, self.settings());
        let mut deleted = Vec::new();
        loop {
            let mut status = self.status()?;
            let Some(assignment) = self.assignment_until(deadline).await? else { return Ok(None) };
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
                polled = fetch, if !positions.is_empty() => Some(polled?),
                () = sleep_until(until), if positions.is_empty() => None,
            };
            match polled {
                Some(Polled::Records { body, count, next }) => {
                    for (partition, next) in next {
                        self.positions.entry(partition).and_modify(|progress| progress.next = next);
                    }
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
