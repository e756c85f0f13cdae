// SPDX-License-Identifier: Apache-2.0
//! A small cluster whose network and Lease have fixed delays, so that tests can measure a failover in
//! milliseconds. No message is lost; `tests/sim/` has random histories.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use odradek_model::{BrokerId, BrokerIncarnation, ProbeOutcome};

use super::storage::TestStorage;
use super::{holder, known_brokers, view, voter};
use crate::quorum::{
    AppendError, Message, MessageBody, QuorumEffect, QuorumInput, QuorumMember, QuorumSettings, QuorumStorage,
};
use crate::{LeaseChange, LeaseView, WriteOutcome};

/// The delay of a message, and of a refused connection.
pub(super) const MESSAGE_MS: u64 = 1;
/// The duration of a Lease call.
pub(super) const LEASE_MS: u64 = 10;
/// The timeout of a probe.
pub(super) const PROBE_TIMEOUT_MS: u64 = 500;
/// More events in a millisecond are an endless loop.
const MAX_EVENTS_IN_A_MS: usize = 200;

#[derive(Debug)]
enum Event {
    Input(i32, QuorumInput),
    Deliver(Message, i32),
    /// A call reaches the Lease.
    AtLease(i32, QuorumEffect),
    Probe(i32, i32),
}

fn record_bytes(message: &Message) -> u64 {
    if let MessageBody::FetchResponse(response) = &message.body { response.outcome.record_bytes() as u64 } else { 0 }
}

pub(super) struct Cluster {
    pub(super) now: u64,
    members: BTreeMap<i32, QuorumMember<TestStorage>>,
    pub(super) lease: Option<LeaseView>,
    /// Whether all brokers watch the Lease.
    watch: bool,
    queue: BTreeMap<(u64, u64), Event>,
    next_event: u64,
    /// Whether the network between the brokers is down.
    pub(super) cut: bool,
    /// Two brokers that get no messages of each other; the same one twice gets none at all, and sends none.
    pub(super) silent_link: Option<(i32, i32)>,
    /// A broker that sends messages, but receives none.
    pub(super) deaf: Option<i32>,
    /// The speed of each link for records.
    pub(super) bytes_per_ms: u64,
    /// When each link has delivered the messages that were sent so far.
    busy_until: BTreeMap<(i32, i32), u64>,
    /// Whether fetches ask for any number of bytes, so that no batch is sent in parts.
    pub(super) sends_whole_batches: bool,
    /// The brokers that a controller has reported as silent.
    pub(super) silent: BTreeSet<i32>,
    /// Brokers that cannot reach the Lease.
    pub(super) without_lease: BTreeSet<i32>,
    /// Brokers that have resigned.
    pub(super) resigned: BTreeSet<i32>,
    /// Events and effects, for the message of a failed assertion.
    history: Vec<String>,
}

impl Cluster {
    /// Brokers 1 to `n`, all of them voters, with an active controller.
    pub(super) fn new(n: i32, watch: bool) -> Self {
        let mut cluster = Self {
            now: 1_000_000,
            members: BTreeMap::new(),
            lease: Some(view(0, 0, None, &[])),
            watch,
            queue: BTreeMap::new(),
            next_event: 0,
            cut: false,
            silent_link: None,
            deaf: None,
            bytes_per_ms: u64::MAX,
            busy_until: BTreeMap::new(),
            sends_whole_batches: false,
            silent: BTreeSet::new(),
            without_lease: BTreeSet::new(),
            resigned: BTreeSet::new(),
            history: Vec::new(),
        };
        for id in 1..=n {
            cluster.start(id, n, TestStorage::default(), 0);
        }
        cluster.advance(20_000);
        let voters = cluster.lease.as_ref().map_or(0, |view| view.voters.len());
        assert_eq!(voters, n as usize, "all become voters: {}", cluster.history());
        cluster.history.clear();
        cluster
    }

    /// Starts a process whose image is loaded after `loading_ms`.
    pub(super) fn start(&mut self, id: i32, brokers: i32, storage: TestStorage, loading_ms: u64) {
        let me = BrokerIncarnation { incarnation: format!("since-{}", self.now), ..holder(id) };
        let member = QuorumMember::new(QuorumSettings::default(), me, voter(id), storage, id as u64);
        self.members.insert(id, member);
        self.schedule(0, Event::Input(id, known_brokers(brokers, &[])));
        self.schedule(loading_ms, Event::Input(id, QuorumInput::ImageLoaded));
    }

    /// All running members learn that these brokers are cordoned, and no others.
    pub(super) fn cordon(&mut self, cordoned: &[i32]) {
        let brokers = self.members.len() as i32;
        for id in self.members.keys().copied().collect::<Vec<_>>() {
            self.input(id, known_brokers(brokers, cordoned));
        }
    }

    /// From now on all writes to this broker's disk fail, or none.
    pub(super) fn set_disk_full(&mut self, id: i32, is_full: bool) {
        self.members.get_mut(&id).expect("it runs").storage_mut().is_full = is_full;
    }

    /// The voters in the Lease.
    pub(super) fn voters(&self) -> Vec<i32> {
        self.lease.iter().flat_map(|view| &view.voters).map(|voter| voter.broker_id.0).collect()
    }

    /// Kills a process. Broker i notices its reset connection after `notice_ms(i)`.
    pub(super) fn kill(&mut self, id: i32, notice_ms: impl Fn(i32) -> u64) -> TestStorage {
        let member = self.members.remove(&id).expect("it runs");
        self.queue.retain(|_, event| !matches!(event, Event::Input(to, _) if *to == id));
        for other in self.members.keys().copied().collect::<Vec<_>>() {
            self.schedule(notice_ms(other), Event::Input(other, QuorumInput::ConnectionLost(BrokerId(id))));
        }
        member.storage().clone()
    }

    pub(super) fn input(&mut self, id: i32, input: QuorumInput) {
        let Some(member) = self.members.get_mut(&id) else { return };
        let is_large = matches!(&input, QuorumInput::Received(message) if record_bytes(message) > 1_000);
        if !matches!(input, QuorumInput::Tick | QuorumInput::Brokers(_)) && !is_large {
            self.history.push(format!("{} {id} <- {input:?}", self.now));
        }
        for effect in member.handle(self.now, input) {
            match effect {
                QuorumEffect::Send(to, message) => self.send(to.0, message),
                QuorumEffect::Probe(broker) => self.schedule(MESSAGE_MS, Event::Probe(id, broker.0)),
                QuorumEffect::ReadLease(_) | QuorumEffect::WriteLease { .. } => {
                    self.schedule(LEASE_MS / 2, Event::AtLease(id, effect));
                }
                QuorumEffect::Resigned => {
                    self.resigned.insert(id);
                }
                QuorumEffect::Silent(broker) => {
                    assert!(self.member(id).status().is_active, "only an active controller can fence a broker");
                    self.silent.insert(broker.0);
                }
                QuorumEffect::Stop(reason) => panic!("{id} stopped: {reason}\n{}", self.history()),
                QuorumEffect::Committed(_)
                | QuorumEffect::BecameActiveController { .. }
                | QuorumEffect::SteppedDown(_)
                | QuorumEffect::ReloadImage => {
                    self.history.push(format!("{} {id} {effect:?}", self.now));
                }
            }
        }
    }

    fn send(&mut self, to: i32, mut message: Message) {
        if self.sends_whole_batches
            && let MessageBody::FetchRequest(fetch) = &mut message.body
        {
            fetch.flow.max_bytes = usize::MAX;
        }
        let busy_until = self.busy_until.entry((message.sender.broker_id.0, to)).or_default();
        *busy_until = self.now.max(*busy_until) + record_bytes(&message) / self.bytes_per_ms;
        let after_ms = *busy_until - self.now + MESSAGE_MS;
        self.schedule(after_ms, Event::Deliver(message, to));
    }

    fn schedule(&mut self, after_ms: u64, event: Event) {
        self.next_event += 1;
        self.queue.insert((self.now + after_ms, self.next_event), event);
    }

    fn is_silent(&self, from: i32, to: i32) -> bool {
        let is_cut = |(one, other)| {
            (one == other && (from == one || to == one)) || (from, to) == (one, other) || (to, from) == (one, other)
        };
        self.silent_link.is_some_and(is_cut) || self.deaf == Some(to)
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Input(id, input) => self.input(id, input),
            Event::Deliver(..) if self.cut => {}
            Event::Deliver(message, to) if self.is_silent(message.sender.broker_id.0, to) => {}
            Event::Probe(from, to) if self.is_silent(from, to) => {
                let outcome = QuorumInput::Probed(BrokerId(to), ProbeOutcome::Silent);
                self.schedule(PROBE_TIMEOUT_MS, Event::Input(from, outcome));
            }
            Event::Deliver(message, to) if self.members.contains_key(&to) => {
                self.input(to, QuorumInput::Received(message));
            }
            Event::Deliver(message, to) => {
                let lost = QuorumInput::ConnectionLost(BrokerId(to));
                self.schedule(MESSAGE_MS, Event::Input(message.sender.broker_id.0, lost));
            }
            Event::Probe(from, to) => {
                let reached = !self.cut && self.members.contains_key(&to);
                let outcome = if reached { ProbeOutcome::Alive } else { ProbeOutcome::Unreachable };
                self.schedule(MESSAGE_MS, Event::Input(from, QuorumInput::Probed(BrokerId(to), outcome)));
            }
            Event::AtLease(id, effect) => self.at_lease(id, effect),
        }
    }

    fn at_lease(&mut self, id: i32, effect: QuorumEffect) {
        let input = match effect {
            QuorumEffect::ReadLease(call) if self.without_lease.contains(&id) => {
                QuorumInput::LeaseRead(call, Err("unreachable".into()))
            }
            QuorumEffect::WriteLease { call, .. } if self.without_lease.contains(&id) => {
                QuorumInput::LeaseWritten(call, Err("unreachable".into()))
            }
            QuorumEffect::ReadLease(call) => QuorumInput::LeaseRead(call, Ok(self.lease.clone())),
            QuorumEffect::WriteLease { call, base, change } => {
                let state =
                    |view: &Option<LeaseView>| view.as_ref().map(|view| (view.uid.clone(), view.version.clone()));
                let outcome = if state(&self.lease) == state(&base) {
                    let sequence = base.as_ref().map_or(0, |base| base.sequence + 1);
                    let uid = base.map_or_else(|| format!("life since {}", self.now), |base| base.uid);
                    let LeaseChange { epoch, holder, voters, committed } = change;
                    let version = sequence.to_string();
                    let written =
                        LeaseView { uid, epoch, sequence, holder, voters, committed, version, ..view(0, 0, None, &[]) };
                    self.lease = Some(written.clone());
                    for other in self.members.keys().copied().collect::<Vec<_>>() {
                        if self.watch && !self.without_lease.contains(&other) {
                            self.schedule(
                                LEASE_MS / 2,
                                Event::Input(other, QuorumInput::LeaseObserved(written.clone())),
                            );
                        }
                    }
                    WriteOutcome::Written(written)
                } else {
                    WriteOutcome::Conflict
                };
                QuorumInput::LeaseWritten(call, Ok(outcome))
            }
            other => unreachable!("no call of the Lease: {other:?}"),
        };
        self.schedule(LEASE_MS / 2, Event::Input(id, input));
    }

    /// Advances the time until the condition holds, by at most `ms`. Returns the elapsed time.
    pub(super) fn advance_until(&mut self, ms: u64, holds: impl Fn(&Self) -> bool) -> Option<u64> {
        let begun = self.now;
        for now in begun..=begun + ms {
            self.now = now;
            let mut events = 0;
            loop {
                let due = self.members.iter().find(|(_, member)| member.wake_at() <= now).map(|(id, _)| *id);
                if let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= now) {
                    let event = entry.remove();
                    self.happen(event);
                } else if let Some(id) = due {
                    self.input(id, QuorumInput::Tick);
                } else {
                    break;
                }
                events += 1;
                assert!(events < MAX_EVENTS_IN_A_MS, "an endless loop: {}", self.history());
            }
            if holds(self) {
                return Some(now - begun);
            }
        }
        None
    }

    pub(super) fn advance(&mut self, ms: u64) {
        self.advance_until(ms, |_| false);
    }

    /// Appends a record on the controller and returns its log end offset; `None` if its disk is full.
    pub(super) fn append(&mut self, id: i32) -> Option<i64> {
        let member = self.members.get_mut(&id).expect("it runs");
        let (end, effects) = match member.append(self.now, &[7]) {
            Ok(appended) => appended,
            Err(AppendError::Storage(_)) => return None,
            Err(AppendError::NotController) => panic!("{id} is not the controller\n{}", self.history()),
        };
        for effect in effects {
            match effect {
                QuorumEffect::Send(to, message) => self.send(to.0, message),
                QuorumEffect::ReadLease(_) | QuorumEffect::WriteLease { .. } => {
                    self.schedule(LEASE_MS / 2, Event::AtLease(id, effect));
                }
                _ => {}
            }
        }
        Some(end)
    }

    /// As [`Self::append`], with a batch of these bytes.
    pub(super) fn append_large(&mut self, id: i32, bytes: Bytes) -> Option<i64> {
        let storage = self.members.get_mut(&id).expect("it runs").storage_mut();
        storage.large_batches.insert(storage.position().end, bytes);
        self.append(id)
    }

    pub(super) fn active_controller(&self) -> Option<i32> {
        self.members.iter().find(|(_, member)| member.status().is_active).map(|(id, _)| *id)
    }

    pub(super) fn member(&self, id: i32) -> &QuorumMember<TestStorage> {
        &self.members[&id]
    }

    /// Advances until another broker than `before` is active controller. Returns the elapsed time.
    pub(super) fn advance_to_next_controller(&mut self, before: i32) -> u64 {
        let other = |cluster: &Self| cluster.active_controller().is_some_and(|id| id != before);
        let Some(ms) = self.advance_until(60_000, other) else { panic!("no active controller: {}", self.history()) };
        ms
    }

    /// Whether all running members have the same commit point and log end offset.
    pub(super) fn agrees(&self) -> bool {
        let ends = self.members.values().map(|member| (member.status().commit_end, member.storage().position().end));
        ends.map(|(committed, end)| (committed, end, committed == end)).collect::<BTreeSet<_>>().len() == 1
    }

    pub(super) fn history(&self) -> String {
        let from = self.history.len().saturating_sub(120);
        self.history[from..].join("\n")
    }
}
