// SPDX-License-Identifier: Apache-2.0
//! Fetches the metadata log. A follower fetches from the controller, and a candidate from the voter with the most
//! advanced log (docs/protocol/coordination.md, "Catching up").
//!
//! Only one request is in flight at a time. Each fetch states the epoch and the end offset of this broker's log. If the
//! two logs match, the fetch acknowledges all records below that offset. A response is used only if it answers the
//! request in flight, or an earlier attempt of that request, and this broker has not promised or appended anything
//! since. The size of responses adapts to the speed of the link ("Slow links").

use odradek_model::{BrokerId, BrokerIncarnation, LogPosition, Offset, Promise};
use tracing::{info, warn};

use super::batch_parts::IncomingBatch;
use super::effect::QuorumEffect;
use super::member::{QuorumMember, Role};
use super::message::{
    FetchOutcome, FetchPurpose, FetchRequest, FetchResponse, FlowControl, MessageBody, RequestId, SnapshotRequest,
    SnapshotResponse,
};
use super::planted::PlantedBug;
use super::storage::{LogBatch, QuorumStorage, StorageError as _};

#[derive(Clone, Debug)]
struct InFlightFetch {
    to: BrokerId,
    /// The id of the first attempt. The retries ask for the same bytes, and their ids lie up to `request`.
    first_request: RequestId,
    request: RequestId,
    accepted: Promise,
    position: LogPosition,
    sent_at: u64,
}

/// A snapshot that is fetched in parts. At most [`super::QuorumSettings::max_snapshot_bytes`].
#[derive(Debug)]
struct SnapshotDownload {
    from: BrokerId,
    position: LogPosition,
    bytes_total: u64,
    bytes: Vec<u8>,
}

/// The request in flight, and the snapshot or the batch that is being fetched in parts.
#[derive(Debug, Default)]
pub(super) struct Fetcher {
    in_flight: Option<InFlightFetch>,
    download: Option<SnapshotDownload>,
    pub(super) batch: Option<IncomingBatch>,
    next_fetch_at: u64,
    /// Bytes to ask for, unless [`super::QuorumSettings::min_response_bytes`] are more.
    response_bytes: usize,
    /// Whether the last request has got no response yet.
    is_unanswered: bool,
}

impl Fetcher {
    /// Discards the request in flight and the download: there is another source.
    pub(super) fn restart(&mut self, now: u64) {
        *self = Self { next_fetch_at: now, ..Self::default() };
    }

    /// The controller has started its epoch. Its response to an earlier fetch may be "not yet controller", so the fetch
    /// is sent again.
    pub(super) fn epoch_began(&mut self, now: u64) {
        if self.download.is_none() {
            self.in_flight = None;
        }
        self.next_fetch_at = now;
    }

    pub(super) fn connection_lost(&mut self, broker: BrokerId, retry_at: u64) {
        if self.in_flight.as_ref().is_some_and(|in_flight| in_flight.to == broker) {
            self.in_flight = None;
            self.next_fetch_at = retry_at;
        }
    }
}

impl<S: QuorumStorage> QuorumMember<S> {
    /// Sends a fetch to the broker, unless one is in flight.
    pub(super) fn fetch_timers(&mut self, from: BrokerId, purpose: FetchPurpose) {
        let mut timed_out = None;
        if let Some(in_flight) = &self.fetcher.in_flight {
            if in_flight.to == from {
                let timeout_at = in_flight.sent_at + self.settings.request_timeout_ms;
                if !self.poll_timer(timeout_at) {
                    return;
                }
                timed_out = self.fetcher.in_flight.take();
                self.fetcher.next_fetch_at = self.now;
                // The response may still be on its way, and that to the retry has to pass the same link.
                self.fetcher.response_bytes = 0;
                self.mark_source_failed(from);
                if purpose == FetchPurpose::CatchUp {
                    return;
                }
            } else {
                self.fetcher.restart(self.now);
            }
        }
        let next_fetch_at = self.fetcher.next_fetch_at;
        if !self.poll_timer(next_fetch_at) {
            return;
        }
        let accepted = self.storage.promised().clone();
        let position = self.storage.position();
        let max_bytes = self.response_bytes();
        let max_bytes = if self.planted.has(PlantedBug::LateResponseDropped) { usize::MAX } else { max_bytes };
        let flow = FlowControl { max_bytes, is_retry: std::mem::replace(&mut self.fetcher.is_unanswered, true) };
        let body = match &self.fetcher.download {
            Some(download) if download.from == from => {
                let at = download.bytes.len() as u64;
                let position = download.position;
                MessageBody::SnapshotRequest(SnapshotRequest {
                    purpose,
                    accepted: accepted.clone(),
                    position,
                    at,
                    flow,
                })
            }
            _ => {
                self.fetcher.download = None;
                self.fetcher.batch.take_if(|batch| batch.base_offset != position.end);
                let at = self.fetcher.batch.as_ref().map_or(0, |batch| batch.bytes.len() as u64);
                let (accepted, commit_end) = (accepted.clone(), self.commit_end);
                MessageBody::FetchRequest(FetchRequest { purpose, accepted, position, commit_end, at, flow })
            }
        };
        let request = self.send_request(from, body);
        let timed_out = if self.planted.has(PlantedBug::LateResponseDropped) { None } else { timed_out };
        let first_request = timed_out
            .filter(|earlier| earlier.accepted == accepted && earlier.position == position)
            .map_or(request, |earlier| earlier.first_request);
        self.fetcher.in_flight =
            Some(InFlightFetch { to: from, first_request, request, accepted, position, sent_at: self.now });
        self.fetcher.next_fetch_at = self.now;
    }

    fn response_bytes(&self) -> usize {
        self.fetcher.response_bytes.min(self.settings.max_response_bytes).max(self.settings.min_response_bytes)
    }

    /// Ends the request in flight and returns it, if the response belongs to it. The response has `bytes` of records.
    fn complete_in_flight(
        &mut self,
        sender: &BrokerIncarnation,
        request: RequestId,
        bytes: usize,
    ) -> Option<InFlightFetch> {
        let in_flight =
            self.fetcher.in_flight.take_if(|InFlightFetch { to, first_request, request: last, .. }| {
                *to == sender.broker_id && request.wrapping_sub(*first_request) <= last.wrapping_sub(*first_request)
            })?;
        self.fetcher.is_unanswered = false;
        // A response is to take a third to two thirds of the timeout at most.
        let (asked, third_ms) = (self.response_bytes(), self.settings.request_timeout_ms / 3);
        self.fetcher.response_bytes = match self.now - in_flight.sent_at {
            // The link may be another by the time of the next records.
            _ if bytes == 0 || request != in_flight.request => 0,
            ms if ms > 2 * third_ms => asked / 2,
            ms if ms < third_ms => asked.max(2 * bytes),
            _ => asked,
        };
        Some(in_flight)
    }

    pub(super) fn handle_fetch_response(
        &mut self,
        sender: &BrokerIncarnation,
        request: RequestId,
        response: FetchResponse,
    ) {
        if response.controller.epoch < self.known_controller.epoch {
            // Stale: it ends the request, but is not used.
            if self.complete_in_flight(sender, request, 0).is_some() {
                self.fetcher.next_fetch_at = self.now + self.settings.retry_backoff_ms;
            }
            return;
        }
        let is_from_controller = response.controller.holder.as_ref() == Some(sender);
        let in_flight = self.complete_in_flight(sender, request, response.outcome.record_bytes());
        self.observe_controller(&response.controller);
        if is_from_controller && response.outcome != FetchOutcome::NotController {
            self.record_controller_contact(sender);
        }
        let Some(in_flight) = in_flight else { return };
        let retry_at = self.now + self.settings.retry_backoff_ms;
        match response.outcome {
            FetchOutcome::NotController | FetchOutcome::NotYetController => {
                self.fetcher.next_fetch_at = retry_at;
                self.mark_source_failed(sender.broker_id);
            }
            FetchOutcome::PromiseRequired => {
                // Accepting anything from a controller implies promising its epoch (coordination.md, "Promises").
                let promised = is_from_controller
                    && matches!(self.role, Role::Follower(_))
                    && response
                        .controller
                        .holder
                        .is_some_and(|holder| self.promise_epoch(response.controller.epoch, &holder));
                self.fetcher.next_fetch_at = if promised { self.now } else { retry_at };
            }
            outcome => {
                if !self.is_from_source(sender, &in_flight) || self.storage.position() != in_flight.position {
                    self.fetcher.next_fetch_at = retry_at;
                    return;
                }
                // Only if the logs match are the records below the commit point the same.
                let matched = outcome.is_match();
                let matched = matched || self.planted.has(PlantedBug::CommittedWithoutMatch);
                let is_at_end = matches!(&outcome, FetchOutcome::Batches(batches) if batches.is_empty());
                let applied = self.apply_fetch_outcome(sender.broker_id, outcome);
                if self.is_stopped() {
                    return;
                }
                self.fetcher.next_fetch_at = if applied { self.now } else { retry_at };
                if applied && matched && matches!(self.role, Role::Follower(_)) {
                    self.set_committed(response.commit_end.min(self.storage.position().end));
                    if is_at_end {
                        self.complete_rebuild();
                    }
                }
            }
        }
    }

    /// Whether the sender is the promised controller, or the source from which a candidate catches up.
    fn is_from_source(&self, sender: &BrokerIncarnation, in_flight: &InFlightFetch) -> bool {
        let promised = self.storage.promised();
        match &self.role {
            Role::Follower(_) => {
                *promised == in_flight.accepted
                    && promised.holder.as_ref() == Some(sender)
                    && *promised == self.known_controller
            }
            Role::Candidate(candidate) => {
                candidate.epoch == in_flight.accepted.epoch && candidate.source == Some(sender.broker_id)
            }
            Role::Controller(_) => false,
        }
    }

    /// Applies the outcome of a fetch to the log. Returns whether that succeeded.
    fn apply_fetch_outcome(&mut self, from: BrokerId, outcome: FetchOutcome) -> bool {
        let earlier_parts = self.fetcher.batch.take();
        match outcome {
            FetchOutcome::Batches(batches) => self.append_fetched_batches(&batches),
            FetchOutcome::BatchPart { part, at, batch_bytes } => {
                self.add_batch_part(earlier_parts, &part, at, batch_bytes)
            }
            FetchOutcome::Diverging(theirs) => self.truncate_diverging_tail(theirs),
            FetchOutcome::SnapshotRequired { position, bytes } => {
                if bytes == 0 || bytes > self.settings.max_snapshot_bytes {
                    warn!(broker = %from, bytes, end = position.end, "rejected a metadata snapshot of invalid size");
                    return false;
                }
                if position.end <= self.commit_end {
                    // A snapshot that ends at or before the own log is required only if its last epoch is higher.
                    self.stop_on_lost_commit(&format!(
                        "has a snapshot up to {} in epoch {}",
                        position.end, position.epoch
                    ));
                    return false;
                }
                info!(broker = %from, bytes, end = position.end, "fetching a metadata snapshot");
                self.fetcher.download =
                    Some(SnapshotDownload { from, position, bytes_total: bytes, bytes: Vec::new() });
                true
            }
            FetchOutcome::PromiseRequired | FetchOutcome::NotYetController | FetchOutcome::NotController => {
                unreachable!("handled by the caller")
            }
        }
    }

    pub(super) fn append_fetched_batches(&mut self, batches: &[LogBatch]) -> bool {
        if batches.is_empty() {
            return true;
        }
        let promised = self.storage.promised().epoch;
        let mut position = self.storage.position();
        let mut bytes = 0;
        for batch in batches {
            let is_next = batch.base_offset == position.end
                && batch.end_offset > batch.base_offset
                && (position.epoch..=promised).contains(&batch.epoch);
            bytes += batch.bytes.len();
            if !is_next || (bytes > self.settings.max_response_bytes && batches.len() > 1) {
                warn!(
                    ?position,
                    offset = batch.base_offset,
                    "rejected fetched metadata batches that do not follow the log"
                );
                return false;
            }
            position = LogPosition { epoch: batch.epoch, end: batch.end_offset };
        }
        let outcome = self.storage.append_batches(batches);
        self.log_fails = outcome.as_ref().is_err_and(|error| !error.is_refusal());
        let appended = self.storage_result(outcome).is_some();
        assert!(!appended || self.storage.position() == position, "the storage appended the batches");
        if appended && let Role::Candidate(candidate) = &mut self.role {
            candidate.last_progress_at = self.now;
        }
        appended
    }

    /// Truncates the records that the source does not have. The next fetch compares the logs again.
    fn truncate_diverging_tail(&mut self, theirs: LogPosition) -> bool {
        let ours = self.storage.epoch_end(theirs.epoch);
        let new_end = ours.end.min(theirs.end);
        let position = self.storage.position();
        if new_end < self.commit_end || new_end < self.storage.start().end {
            self.stop_on_lost_commit(&format!("ends its epoch {} at {}", theirs.epoch, theirs.end));
            return false;
        }
        if new_end >= position.end {
            warn!(?theirs, ?position, "ignored a diverging epoch that ends after the metadata log");
            return false;
        }
        info!(from = position.end, to = new_end, "truncating the diverging, uncommitted end of the metadata log");
        let outcome = self.storage.truncate_to(new_end);
        let truncated = self.storage_result(outcome).is_some();
        let end = self.storage.position().end;
        assert!(
            !truncated || (self.commit_end..=new_end).contains(&end),
            "truncated to {end} instead of {new_end}, {} are committed",
            self.commit_end
        );
        truncated
    }

    /// Stops: the source's log contradicts records that are committed here. Nothing is truncated.
    fn stop_on_lost_commit(&mut self, theirs: &str) {
        let commit_end = self.commit_end;
        self.stop(format!(
            "the metadata log of the controller {theirs}, but {commit_end} records are committed here: one of the two \
             logs has lost committed records"
        ));
    }

    pub(super) fn handle_snapshot_response(
        &mut self,
        sender: &BrokerIncarnation,
        request: RequestId,
        part: &SnapshotResponse,
    ) {
        let Some(in_flight) = self.complete_in_flight(sender, request, part.bytes.len()) else { return };
        self.record_controller_contact(sender);
        let retry_at = self.now + self.settings.retry_backoff_ms;
        let is_from_source = self.is_from_source(sender, &in_flight);
        let Some(download) = &mut self.fetcher.download else { return };
        let missing = download.bytes_total - download.bytes.len() as u64;
        let is_next = is_from_source
            && part.position == download.position
            && part.at == download.bytes.len() as u64
            && !part.bytes.is_empty()
            && part.bytes.len() as u64 <= missing;
        if !is_next {
            self.fetcher.download = None;
            self.fetcher.next_fetch_at = retry_at;
            return;
        }
        download.bytes.extend_from_slice(&part.bytes);
        if let Role::Candidate(candidate) = &mut self.role {
            candidate.last_progress_at = self.now;
        }
        self.fetcher.next_fetch_at = self.now;
        if (part.bytes.len() as u64) < missing {
            return;
        }
        let download = self.fetcher.download.take().expect("the download is complete");
        let outcome = self.storage.install_snapshot(&download.bytes);
        if self.storage_result(outcome).is_none() {
            self.fetcher.next_fetch_at = retry_at;
            return;
        }
        info!(end = download.position.end, "replaced the metadata log by a snapshot");
        self.effects.push(QuorumEffect::ReloadImage);
        self.set_committed(self.storage.start().end);
    }

    /// Raises the commit point. All records below `end` are in this broker's log.
    pub(super) fn set_committed(&mut self, end: Offset) {
        if end > self.commit_end {
            self.commit_end = end;
            self.effects.push(QuorumEffect::Committed(end));
        }
    }
}
