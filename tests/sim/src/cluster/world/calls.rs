// SPDX-License-Identifier: Apache-2.0
//! Delivers the requests that brokers and clients send to brokers. Each request ends with a response, with a broken
//! connection, or at its deadline.

use odradek_groups::GroupRequest;
use odradek_records::BatchHeader;

use super::{Event, World};
use crate::Happening;
use crate::cluster::message::{CallId, Message, PeerContent, Request, Response};
use crate::cluster::peer_frames::replicated_bytes;
use crate::cluster::process::Input;
use crate::cluster::profile::Emphasis;
use crate::network::Endpoint;
use crate::simulation::ProcessId;

/// A request without a response yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Calling {
    caller: Endpoint,
    /// That of a calling broker's process.
    incarnation: u64,
    to: usize,
}

impl World {
    pub(super) fn call(&mut self, caller: Endpoint, to: usize, call: CallId, request: Request, deadline_ms: u64) {
        let incarnation = if let Endpoint::Broker(id) = caller { self.sim.process(id).incarnation } else { 0 };
        self.calls.insert(call, Calling { caller, incarnation, to });
        self.connections.send(caller, to, call, &request);
        let is_fetch = matches!(request, Request::Peer(_, PeerContent::Fetch(_))) && !self.sim.is_healed();
        let late = match request {
            Request::Produce { transaction: Some(_), .. } => self.profile.late_transaction_writes.0,
            Request::Peer(_, PeerContent::Markers { .. }) => self.profile.late_transaction_writes.1,
            _ => 0,
        };
        let (is_slow_copy, step_delay_ms) = (self.is_slow_copy(&request), self.delay_backup_step(&request));
        if self.disturb_tiered_request(caller, to, call, &request) {
            return self.sim.schedule(deadline_ms, Event::CallFails(call));
        }
        if is_fetch {
            self.disturb_session(caller, to, call, &request);
        }
        let message = Message::Request(call, request);
        if is_fetch && self.sim.random.per_mille(self.profile.stale_fetches) {
            // The follower's connection breaks and the follower fetches on another one. The leader reads this fetch
            // later.
            self.sim.tally.note(Happening::StaleFetch);
            let (breaks, arrives) = (self.sim.random.between(1, 5), self.sim.random.between(20, 4_000));
            self.sim.schedule(breaks, Event::CallFails(call));
            self.sim.schedule(arrives, Event::MessageArrives { from: caller, to: to.into(), message });
            return;
        }
        self.sim.schedule(deadline_ms, Event::CallFails(call));
        if late > 0 && !self.sim.is_healed() && self.sim.random.per_mille(late) {
            // As on a busy broker, or long enough for another coordinator to end the transaction.
            let (soonest, latest) = if self.profile.emphasis == Emphasis::Faultless { (10, 200) } else { (100, 2_000) };
            let arrives = self.sim.random.between(soonest, latest);
            self.sim.schedule(arrives, Event::MessageArrives { from: caller, to: to.into(), message });
            return;
        }
        if let Some(arrives) = step_delay_ms {
            self.sim.schedule(arrives, Event::MessageArrives { from: caller, to: to.into(), message });
            return;
        }
        if is_slow_copy {
            let arrives = self.sim.random.between(30, 250);
            self.sim.schedule(arrives, Event::MessageArrives { from: caller, to: to.into(), message });
            return;
        }
        self.send(caller, to.into(), message);
    }

    /// Sometimes delivers a fetch a second time, or makes the leader lose its sessions while the fetch is in flight.
    fn disturb_session(&mut self, from: Endpoint, to: usize, call: CallId, request: &Request) {
        let Request::Peer(frame, content) = request else { return };
        // More often, few sessions would last for long.
        let chance = self.profile.stale_fetches.min(10);
        if self.sim.random.per_mille(chance) {
            self.sim.tally.note(Happening::RepeatedFetch);
            let message = Message::Request(call, Request::Peer(frame.clone(), content.clone()));
            let arrives = self.sim.random.between(1, 600);
            self.sim.schedule(arrives, Event::MessageArrives { from, to: to.into(), message });
        }
        if self.sim.random.per_mille(chance) && self.sim.is_running(to) {
            self.sim.tally.note(Happening::FetchSessionsEvicted);
            let after = self.sim.random.between(0, 20);
            self.sim.schedule_input(after, self.sim.process(to), Input::EvictFetchSessions);
        }
    }

    /// Counts the requests of tiered storage, and sometimes delivers proposals a second time. Returns whether the request is lost
    /// without a broken connection, after which the caller would retry at once.
    fn disturb_tiered_request(&mut self, from: Endpoint, to: usize, call: CallId, request: &Request) -> bool {
        let (Some(tiered), Request::Peer(frame, content)) = (self.profile.tiered, request) else { return false };
        if matches!(content, PeerContent::TieredRestart) {
            self.sim.trace(|| format!("tiered: {from:?} asks {to} where to restart a log"));
            self.sim.tally.note(Happening::FollowerMovedToTieredEnd);
        }
        if !matches!(content, PeerContent::TieredProposals) || self.sim.is_healed() {
            return false;
        }
        if let Endpoint::Broker(id) = from {
            self.change_moves_before_proposals(id);
        }
        if self.sim.random.per_mille(tiered.lost_proposals) {
            self.sim.trace(|| format!("tiered: the proposals of {from:?} are lost"));
            self.sim.tally.note(Happening::ProposalLost);
            return true;
        }
        if self.sim.random.per_mille(tiered.repeated_proposals) {
            self.sim.tally.note(Happening::ProposalRepeated);
            let message = Message::Request(call, Request::Peer(frame.clone(), content.clone()));
            let arrives = self.sim.random.between(20, 1_500);
            self.sim.schedule(arrives, Event::MessageArrives { from, to: to.into(), message });
        }
        false
    }

    /// Sometimes delays a step of a cut. One delay stays below the step's timeout, but two can break the hold of the commits.
    fn delay_backup_step(&mut self, request: &Request) -> Option<u64> {
        let backup = self.profile.backup.filter(|_| matches!(request, Request::Peer(_, PeerContent::BackupStep)))?;
        let is_late = !self.sim.is_healed() && self.sim.random.per_mille(backup.late_steps);
        self.sim.tally.add(Happening::BackupStepLate, is_late.into());
        is_late.then(|| self.sim.random.between(50, 950))
    }

    /// Whether to delay the fetch of a follower that catches up, so that it copies for longer than `delete.retention.ms`.
    fn is_slow_copy(&mut self, request: &Request) -> bool {
        let Request::Peer(_, PeerContent::Fetch(fetched)) = request else { return false };
        let mut partitions =
            fetched.iter().filter_map(|(key, fetch)| Some((self.newest_image.partition(*key)?, fetch.replica)));
        self.profile.slow_copies > 0
            && !self.sim.is_healed()
            && partitions.any(|(partition, follower)| !partition.isr.contains(&follower))
            && self.sim.random.per_mille(self.profile.slow_copies)
    }

    pub(super) fn send(&mut self, from: Endpoint, to: Endpoint, message: Message) {
        match self.sim.transit_ms() {
            Some(after) => {
                let (network, now) = (&self.sim.network, self.sim.now);
                let transfer_ms = match &message {
                    Message::Response(_, Response::ReplicaFetch(frame)) if network.is_slow((from, to), now) => {
                        network.transfer_ms((from, to), replicated_bytes(frame), now)
                    }
                    Message::Response(_, Response::Answers(..)) if !self.sim.is_healed() => {
                        let is_late = self.sim.random.per_mille(self.profile.late_verifications);
                        if is_late { self.sim.random.between(100, 2_000) } else { 0 }
                    }
                    _ => 0,
                };
                self.sim.schedule(after + transfer_ms, Event::MessageArrives { from, to, message });
            }
            None => self.lose(&message),
        }
    }

    /// The connection of a lost message breaks, sooner or later.
    fn lose(&mut self, message: &Message) {
        let (Message::Request(call, _) | Message::Response(call, _)) = message;
        let after = self.sim.random.between(1, 1_500);
        self.sim.schedule(after, Event::CallFails(*call));
    }

    pub(super) fn deliver(&mut self, from: Endpoint, to: Endpoint, mut message: Message) {
        self.withhold_records(&mut message);
        if self.sim.is_cut(from, to) {
            self.lose(&message);
            return;
        }
        match (to, message) {
            (Endpoint::Client(client), Message::Response(call, response)) => {
                if let Some(calling) = self.calls.remove(&call) {
                    let outputs = self.clients[client].handle_response(self.sim.now, calling.to, call, response);
                    self.apply_client_outputs(client, outputs);
                }
            }
            (Endpoint::Client(_), Message::Request(..)) => unreachable!("clients get responses only"),
            (Endpoint::Broker(id), Message::Response(call, response)) => {
                let incarnation = match self.calls.remove(&call) {
                    Some(calling) => calling.incarnation,
                    // The follower has closed the connection in the middle of the response.
                    None if matches!(response, Response::ReplicaFetch(..))
                        && self.sim.network.is_slow((from, to), self.sim.now) =>
                    {
                        return self.sim.tally.note(Happening::SlowFetchTimedOut);
                    }
                    None => return,
                };
                self.give(ProcessId { broker: id, incarnation }, Input::Responded(call, response));
            }
            (Endpoint::Broker(_), Message::Request(call, request))
                if request.is_ambiguous_when_late() && !self.calls.contains_key(&call) => {}
            (Endpoint::Broker(id), Message::Request(call, request)) if self.sim.is_running(id) => {
                let process = self.sim.process(id);
                for (call, request) in self.connections.receive(call, request) {
                    self.give(process, Input::Requested(from, call, request));
                }
            }
            (Endpoint::Broker(_), message) if self.sim.is_cut(to, from) => self.lose(&message),
            (Endpoint::Broker(id), Message::Request(call, _)) => {
                if let (Endpoint::Broker(broker), Some(calling)) = (from, self.calls.get(&call)) {
                    self.sim.refuse_connection(ProcessId { broker, incarnation: calling.incarnation }, id);
                }
                self.sim.schedule(1, Event::CallFails(call));
            }
        }
    }

    /// Adds a batch that a broker reads to the trace.
    pub(super) fn trace_batch(&mut self, id: usize, input: &Input) {
        let Input::Requested(_, call, Request::Produce { key, records, .. }) = input else { return };
        self.sim.trace(|| {
            let BatchHeader { producer_id, base_sequence, .. } = BatchHeader::parse(records).expect("a valid batch");
            format!("{id} reads batch {call:x} for {key:?}: producer {producer_id:x}, sequence {base_sequence}")
        });
    }

    /// A broker reads an offset commit that its client has given up.
    pub(super) fn note_late_commit(&mut self, input: &Input) {
        if let Input::Requested(Endpoint::Client(client), call, Request::Group(_, GroupRequest::Commit(commit))) = input
            && !self.calls.contains_key(call)
        {
            self.sim.tally.note(Happening::LateOffsetCommit);
            for partition in commit.topics.iter().flat_map(|topic| &topic.partitions) {
                self.sim.trace(|| format!("client {client} had given up its commit of {}", partition.offset));
                self.oracle.groups.committed_late(*client, partition.offset);
            }
        }
    }

    pub(super) fn fail_call(&mut self, call: CallId) {
        let Some(calling) = self.calls.remove(&call) else { return };
        self.planned_changes.note_failed_call(call);
        match calling.caller {
            Endpoint::Broker(broker) => {
                self.give(ProcessId { broker, incarnation: calling.incarnation }, Input::CallFailed(call));
            }
            Endpoint::Client(client) => {
                self.oracle.progress.gave_up(client, self.sim.now);
                let outputs = self.clients[client].handle_failure(self.sim.now, call);
                self.apply_client_outputs(client, outputs);
                for other in self.connections.close(calling.caller, calling.to, call) {
                    self.fail_call(other);
                }
            }
        }
    }

    /// A broker's process has ended: its peers and clients see that their connections are reset.
    pub(super) fn fail_calls_to(&mut self, id: usize) {
        let calls = self.calls.iter().filter(|(_, calling)| calling.to == id && !self.sim.is_cut(id, calling.caller));
        for call in calls.map(|(call, _)| *call).collect::<Vec<_>>() {
            let after = self.sim.random.between(1, 5);
            self.sim.schedule(after, Event::CallFails(call));
        }
    }
}
