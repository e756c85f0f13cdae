// SPDX-License-Identifier: Apache-2.0
//! Simulates how brokers read, write and watch the controller Lease.
//!
//! Requests are lost, are throttled and take effect late, as they can with the Lease driver on Kubernetes. This module
//! also simulates what people and other software do to the Lease.

use std::collections::BTreeSet;

use odradek_quorum::quorum::{LeaseCallId, QuorumInput, VoterSet, VoterSets};
use odradek_quorum::{LeaseChange, LeaseView, WriteOutcome};

use super::{Event, ProcessId, Scheduled, Simulation};
use crate::Happening;

/// The driver's deadline, that of the driver on Kubernetes. Above the shortest time that a throttling API server
/// asks to wait, so that some requests are retried.
const DEADLINE_MS: u64 = 2_000;

/// What keeps brokers from the Lease.
#[derive(Debug, Default)]
pub(crate) struct ApiServer {
    /// Chance, per mille, that a response is lost.
    pub(crate) loss: u64,
    /// By broker.
    unreachable_until: Vec<u64>,
    throttling: Option<Throttling>,
}

/// The API server refuses requests (429 Too Many Requests).
#[derive(Clone, Copy, Debug)]
struct Throttling {
    /// Only those of this broker.
    broker: Option<usize>,
    until: u64,
    /// The response's `Retry-After`.
    retry_after_ms: u64,
}

/// A write: the state that it updates, and the change.
pub(crate) type LeaseWrite = (Option<LeaseView>, LeaseChange);

#[derive(Debug)]
pub(super) struct LeaseRequest {
    process: ProcessId,
    call: LeaseCallId,
    deadline: u64,
    /// `None` for a read.
    write: Option<LeaseWrite>,
    /// Whether the driver still waits for the response.
    is_awaited: bool,
}

impl<I: From<QuorumInput>, E> Simulation<I, E> {
    pub(crate) fn is_api_server_reachable(&self, broker: usize) -> bool {
        self.api_server.unreachable_until.get(broker).is_none_or(|until| *until <= self.now)
    }

    /// Whether every broker reaches the API server and every link works.
    pub(crate) fn is_connected(&self) -> bool {
        let is_throttled = self.api_server.throttling.is_some_and(|throttling| throttling.until > self.now);
        !self.network.has_cut_links(self.now)
            && !self.network.has_slow_links(self.now)
            && !is_throttled
            && (0..self.brokers()).all(|id| self.is_api_server_reachable(id))
    }

    /// Whether the broker has stored the last change of the voters in the Lease, and no change of them is pending.
    pub(crate) fn knows_lease_voters(&self, stored: &VoterSets) -> bool {
        let Ok(Some(lease)) = self.lease.read(self.now) else { return false };
        let is_same = |newest: &VoterSet| newest.iter().eq(BTreeSet::from_iter(&lease.voters));
        // The same voters may be from an earlier time, with others in between.
        let changed_at = self.lease.voters_since(&lease);
        !lease.voters.is_empty()
            && stored.pending.is_empty()
            && stored.newest.as_ref().is_some_and(|set| is_same(&set.voters) && set.revision.sequence >= changed_at)
    }

    /// Reads or writes the Lease for a broker. If `is_response_lost`, the outcome of a write stays unknown.
    pub(crate) fn request_lease(
        &mut self,
        broker: usize,
        call: LeaseCallId,
        write: Option<LeaseWrite>,
        is_response_lost: bool,
    ) {
        let (process, deadline, is_write) = (self.process(broker), self.now + DEADLINE_MS, write.is_some());
        let mut request = LeaseRequest { process, call, deadline, write, is_awaited: true };
        let is_reachable = self.is_api_server_reachable(broker);
        if !is_reachable && self.random.per_mille(500) {
            self.fail_request(1, &request, "connection refused");
            return;
        }
        // The broker ignores this if a response comes first.
        let timeout = if is_write {
            QuorumInput::LeaseWritten(call, Ok(WriteOutcome::Unknown("timed out".to_owned())))
        } else {
            QuorumInput::LeaseRead(call, Err("timed out".to_owned()))
        };
        self.schedule_input(DEADLINE_MS, process, timeout);
        let is_lost = is_response_lost || !self.is_healed() && self.random.per_mille(self.api_server.loss);
        if is_reachable && !is_lost {
            let after = self.random.between(1, 15);
            self.push(after, Scheduled::LeaseRequest(request));
        } else if is_write && self.random.per_mille(if is_response_lost { 1_000 } else { 600 }) {
            // The write still takes effect, perhaps long after.
            let is_soon = self.random.per_mille(500);
            let after = if is_soon { self.random.between(1, 50) } else { self.random.between(500, 15_000) };
            request.is_awaited = false;
            self.push(after, Scheduled::LeaseRequest(request));
        }
    }

    /// Tells the broker that the request certainly had no effect.
    fn fail_request(&mut self, after_ms: u64, request: &LeaseRequest, error: &str) {
        let (call, error) = (request.call, error.to_owned());
        let input = match request.write {
            Some(_) => QuorumInput::LeaseWritten(call, Err(error)),
            None => QuorumInput::LeaseRead(call, Err(error)),
        };
        self.schedule_input(after_ms, request.process, input);
    }

    pub(super) fn lease_request_arrives(&mut self, request: LeaseRequest) -> Option<Event<I, E>> {
        let broker = request.process.broker;
        let response_ms = self.random.between(1, 10);
        let throttling = self
            .api_server
            .throttling
            .filter(|throttling| throttling.until > self.now && throttling.broker.is_none_or(|other| other == broker));
        if let Some(Throttling { retry_after_ms, .. }) = throttling {
            self.tally.note(Happening::LeaseRequestThrottled);
            if request.is_awaited && self.now + retry_after_ms < request.deadline {
                self.tally.note(Happening::LeaseRequestRetried);
                self.push(retry_after_ms + response_ms, Scheduled::LeaseRequest(request));
            } else if request.is_awaited {
                self.fail_request(response_ms, &request, "429 Too Many Requests");
            }
            return None;
        }
        let LeaseRequest { process, call, write, is_awaited, .. } = request;
        let Some((base, change)) = write else {
            let found = self.lease.read(self.now);
            if found.is_err() {
                self.tally.note(Happening::MalformedLeaseRead);
            }
            self.schedule_input(response_ms, process, QuorumInput::LeaseRead(call, found));
            return None;
        };
        let outcome = self.lease.write(base.as_ref(), &change);
        if is_awaited {
            self.schedule_input(response_ms, process, QuorumInput::LeaseWritten(call, Ok(outcome.clone())));
        }
        let WriteOutcome::Written(written) = outcome else {
            self.tally.note(Happening::LeaseWriteConflict);
            return None;
        };
        self.add_to_hash(written.epoch as u64);
        self.trace(|| format!("Lease {written:?}"));
        self.note_write(base.as_ref(), &written, is_awaited);
        self.notify_watches(0);
        Some(Event::LeaseWritten { broker, is_acquisition: base.is_none_or(|base| base.epoch < written.epoch) })
    }

    fn note_write(&mut self, base: Option<&LeaseView>, written: &LeaseView, is_awaited: bool) {
        if !is_awaited {
            self.tally.note(Happening::LeaseWriteAppliedUnseen);
        }
        let Some(base) = base.filter(|base| base.voters != written.voters && !base.voters.is_empty()) else { return };
        let added: Vec<_> = written.voters.iter().filter(|voter| !base.voters.contains(voter)).collect();
        self.tally.note(if added.is_empty() { Happening::VoterRemoved } else { Happening::VoterAdded });
        if added.into_iter().any(|voter| self.is_replacement(voter)) {
            self.tally.note(Happening::ReplacedFolderVotes);
        }
        if !is_awaited {
            self.tally.note(Happening::VoterChangeAppliedUnseen);
        }
    }

    /// Shows the Lease to the brokers' watches: soon, late or never.
    fn notify_watches(&mut self, after_ms: u64) {
        let Ok(Some(view)) = self.lease.read(self.now + after_ms) else { return };
        for broker in 0..self.brokers() {
            let delay = match self.random.between(0, 999) {
                _ if !self.is_api_server_reachable(broker) => continue,
                0..50 if !self.is_healed() => {
                    self.tally.note(Happening::LeaseWatchMissed);
                    continue;
                }
                50..100 if !self.is_healed() => self.random.between(500, 5_000),
                _ => self.random.between(1, 30),
            };
            self.schedule_input(after_ms + delay, self.process(broker), QuorumInput::LeaseObserved(view.clone()));
        }
    }

    // === faults ===

    /// Brokers do not reach the API server for a while, or it throttles them.
    pub(crate) fn disturb_api_server(&mut self, broker: usize) {
        let is_for_all = self.random.per_mille(500);
        if self.random.per_mille(300) {
            let (broker, until) = ((!is_for_all).then_some(broker), self.end_of_fault((500, 12_000)));
            let retry_after_ms = self.random.pick(&[1_000, 1_000, 2_000, 7_000]);
            self.trace(|| format!("API server throttles {broker:?} until {until}, Retry-After {retry_after_ms} ms"));
            self.api_server.throttling = Some(Throttling { broker, until, retry_after_ms });
            return;
        }
        let until = self.end_of_fault((100, 15_000));
        self.api_server.unreachable_until.resize(self.brokers(), 0);
        if is_for_all {
            self.cut_api_server(until);
        } else {
            self.trace(|| format!("API server unreachable from {broker} until {until}"));
            self.tally.note(Happening::ApiServerUnreachableFromOne);
            self.api_server.unreachable_until[broker] = until;
        }
    }

    /// No broker reaches the API server until then.
    pub(crate) fn cut_api_server(&mut self, until: u64) {
        self.trace(|| format!("API server unreachable until {until}"));
        self.tally.note(Happening::ApiServerUnreachable);
        self.api_server.unreachable_until = vec![until; self.brokers()];
    }

    /// The Lease is deleted, or restored from a backup. With `keeps_voters` it keeps the voters it has.
    pub(crate) fn lose_lease(&mut self, keeps_voters: bool) {
        if self.random.per_mille(350) {
            self.trace(|| "Lease deleted".to_owned());
            self.tally.note(Happening::LeaseDeleted);
            self.lease.delete();
            return;
        }
        let (writes, keeps_voters) = (self.random.between(1, 8) as usize, keeps_voters || self.random.per_mille(600));
        let Some(replaced) = self.lease.restore(writes, keeps_voters) else { return };
        let restored = self.lease.object().expect("an earlier state").clone();
        self.trace(|| format!("Lease restored from a backup: {restored:?}"));
        let is_earlier_epoch = restored.epoch < replaced.epoch;
        self.tally.note(if is_earlier_epoch {
            Happening::LeaseRestoredToEarlierEpoch
        } else {
            Happening::LeaseRestored
        });
        if restored.voters != replaced.voters {
            self.tally.note(Happening::LeaseRestoredToOtherVoters);
        }
        self.notify_watches(0);
    }

    /// Other software writes a holder into the Lease: one that is no broker, or one that brokers cannot parse until
    /// a person repairs it.
    pub(crate) fn overwrite_holder(&mut self) {
        let Ok(Some(object)) = self.lease.read(self.now) else { return };
        let stranger = "99/stranger".parse().ok();
        let (is_malformed, raises_epoch) = (self.random.per_mille(500), self.random.per_mille(500));
        let (holder, repaired_at) = if is_malformed {
            let repaired = self.random.pick(&[&object.holder, &None, &stranger]).clone();
            (repaired, self.end_of_fault((100, 15_000)))
        } else {
            (stranger, self.now)
        };
        self.trace(|| format!("Lease holder overwritten: {holder:?} from {repaired_at} on, next epoch {raises_epoch}"));
        self.tally.note(match (is_malformed, raises_epoch) {
            (false, false) => Happening::HolderOverwritten,
            (false, true) => Happening::HolderAndEpochOverwritten,
            (true, false) => Happening::HolderMalformed,
            (true, true) => Happening::HolderMalformedAndEpochOverwritten,
        });
        self.lease.write_holder(holder, raises_epoch, repaired_at);
        self.notify_watches(repaired_at - self.now);
    }
}
