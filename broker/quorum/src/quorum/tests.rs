// SPDX-License-Identifier: Apache-2.0
//! Tests of one member in specific situations. The tests with random histories are in `tests/sim/`.

mod acquiring;
mod cluster;
mod cordoned;
mod failover_time;
mod full_disk;
mod lease_rollback;
mod lost_lease;
mod replaced_directory;
mod slow_links;
mod storage;
mod voter_changes;

use odradek_model::{BrokerId, BrokerIncarnation, ClusterId, DirectoryId, LogPosition, ProbeOutcome, Promise, Voter};
use storage::TestStorage;
use uuid::Uuid;

use super::*;
use crate::{LeaseChange, LeaseView, WriteOutcome};

fn voter(id: i32) -> Voter {
    Voter { broker_id: BrokerId(id), directory_id: DirectoryId(Uuid::from_u128(id as u128)) }
}

fn holder(id: i32) -> BrokerIncarnation {
    BrokerIncarnation { broker_id: BrokerId(id), incarnation: "now".into() }
}

fn promise(epoch: i64, id: i32) -> Promise {
    Promise { epoch, holder: Some(holder(id)) }
}

/// The sequence of the Lease after this number of writes in the epoch.
fn sequence(epoch: i64, writes: i64) -> i64 {
    (epoch << 32) + writes
}

fn view(epoch: i64, writes: i64, by: Option<i32>, voters: &[i32]) -> LeaseView {
    LeaseView {
        uid: "first".into(),
        epoch,
        sequence: sequence(epoch, writes),
        holder: by.map(holder),
        voters: voters.iter().map(|id| voter(*id)).collect(),
        committed: LogPosition::default(),
        cluster_id: ClusterId::new("c").expect("an id"),
        version: format!("{epoch}-{writes}"),
    }
}

fn at(epoch: i64, end: i64) -> LogPosition {
    LogPosition { epoch, end }
}

/// Brokers 1 to `brokers`, some of them cordoned.
fn known_brokers(brokers: i32, cordoned: &[i32]) -> QuorumInput {
    let known = |id| KnownBroker { cordoned: cordoned.contains(&id), ..KnownBroker::unregistered(BrokerId(id), None) };
    QuorumInput::Brokers((1..=brokers).map(known).collect())
}

/// Broker 1 among brokers 1 to `brokers`, and its effects.
struct Harness {
    member: QuorumMember<TestStorage>,
    now: u64,
    effects: Vec<QuorumEffect>,
}

impl Harness {
    fn new(brokers: i32, storage: TestStorage) -> Self {
        // These tests answer each write of the Lease by hand. Those with a `Cluster` have the early renewals too.
        let settings = QuorumSettings { lease_commit_interval_ms: u32::MAX.into(), ..QuorumSettings::default() };
        let member = QuorumMember::new(settings, holder(1), voter(1), storage, 7);
        let mut harness = Self { member, now: 1_000_000, effects: Vec::new() };
        harness.input(known_brokers(brokers, &[]));
        harness.input(QuorumInput::ImageLoaded);
        harness
    }

    fn input(&mut self, input: QuorumInput) -> &mut Self {
        let effects = self.member.handle(self.now, input);
        self.effects.extend(effects);
        self
    }

    /// Advances the time, with all wake-ups.
    fn advance(&mut self, ms: u64) -> &mut Self {
        let until = self.now + ms;
        while self.member.wake_at() <= until {
            self.now = self.now.max(self.member.wake_at());
            self.input(QuorumInput::Tick);
        }
        self.now = until;
        self.input(QuorumInput::Tick)
    }

    fn receive(&mut self, from: i32, request: RequestId, body: MessageBody) -> &mut Self {
        let message = Message { sender: holder(from), directory_id: voter(from).directory_id, request, body };
        self.input(QuorumInput::Received(message))
    }

    fn take_effects(&mut self) -> Vec<QuorumEffect> {
        std::mem::take(&mut self.effects)
    }

    /// The messages to the broker among the effects, the newest last.
    fn sent(&self, to: i32) -> Vec<(RequestId, MessageBody)> {
        let messages = self.effects.iter().filter_map(|effect| match effect {
            QuorumEffect::Send(id, message) if id.0 == to => Some((message.request, message.body.clone())),
            _ => None,
        });
        messages.collect()
    }

    fn last_write(&self) -> Option<(LeaseCallId, Option<LeaseView>, LeaseChange)> {
        self.effects.iter().rev().find_map(|effect| match effect {
            QuorumEffect::WriteLease { call, base, change } => Some((*call, base.clone(), change.clone())),
            _ => None,
        })
    }

    /// Completes the requested reads of the Lease.
    fn complete_lease_reads(&mut self, found: Option<&LeaseView>) -> &mut Self {
        let reads = self.effects.iter().filter_map(|effect| match effect {
            QuorumEffect::ReadLease(call) => Some(*call),
            _ => None,
        });
        let reads: Vec<_> = reads.collect();
        self.effects.retain(|effect| !matches!(effect, QuorumEffect::ReadLease(_)));
        for call in reads {
            self.input(QuorumInput::LeaseRead(call, Ok(found.cloned())));
        }
        self
    }

    /// Completes the last write of the Lease.
    fn complete_lease_write(&mut self, writes: i64) -> LeaseView {
        let (call, _, change) = self.last_write().expect("a write");
        let ids: Vec<_> = change.voters.iter().map(|voter| voter.broker_id.0).collect();
        let by = change.holder.map(|holder| holder.broker_id.0);
        let view = LeaseView { committed: change.committed, ..view(change.epoch, writes, by, &ids) };
        self.effects.clear();
        self.input(QuorumInput::LeaseWritten(call, Ok(WriteOutcome::Written(view.clone()))));
        view
    }

    /// Completes the creation of the Lease. The sequence is then 0.
    fn complete_creation(&mut self) -> &mut Self {
        let (call, base, change) = self.last_write().expect("a write");
        assert_eq!(base, None);
        let LeaseChange { epoch, holder, voters, committed } = change;
        let created = LeaseView { epoch, holder, voters, committed, uid: "second".into(), ..view(0, 0, None, &[]) };
        self.effects.clear();
        self.input(QuorumInput::LeaseWritten(call, Ok(WriteOutcome::Written(created))))
    }

    /// A candidate that has acquired a free Lease with these voters, before any promise.
    fn with_lease(brokers: i32, voters: &[i32], storage: TestStorage) -> Self {
        let mut harness = Self::new(brokers, storage);
        harness.complete_lease_reads(Some(&view(3, 5, None, voters)));
        harness.advance(600);
        harness.complete_lease_reads(Some(&view(3, 5, None, voters)));
        harness.complete_lease_write(6);
        harness
    }

    fn grant(&mut self, from: i32, position: LogPosition) -> &mut Self {
        let response = PromiseResponse { epoch: 4, granted: true, promised: promise(4, 1), position };
        self.receive(from, 0, MessageBody::PromiseResponse(response))
    }

    fn acknowledge(&mut self, from: i32, position: LogPosition) -> &mut Self {
        self.fetch(from, promise(4, 1), position)
    }

    fn fetch(&mut self, from: i32, accepted: Promise, position: LogPosition) -> &mut Self {
        let fetch = FetchRequest {
            purpose: FetchPurpose::Follow,
            accepted,
            position,
            commit_end: 0,
            at: 0,
            flow: FlowControl { max_bytes: usize::MAX, is_retry: false },
        };
        self.receive(from, 9, MessageBody::FetchRequest(fetch))
    }

    fn role(&self) -> (MemberRole, bool) {
        let status = self.member.status();
        (status.role, status.is_active)
    }
}

const CONTROLLER: (MemberRole, bool) = (MemberRole::Controller, false);
const ACTIVE_CONTROLLER: (MemberRole, bool) = (MemberRole::Controller, true);
const CANDIDATE: (MemberRole, bool) = (MemberRole::Candidate, false);
const FOLLOWER: (MemberRole, bool) = (MemberRole::Follower, false);

#[test]
fn a_sole_broker_becomes_active_controller_after_one_read_and_one_write() {
    let mut harness = Harness::new(1, TestStorage::default());
    harness.complete_lease_reads(Some(&view(0, 0, None, &[])));
    let (_, base, change) = harness.last_write().expect("it acquires the Lease at once");
    assert_eq!(base.map(|base| base.version), Some(view(0, 0, None, &[]).version));
    assert_eq!(change, LeaseChange { epoch: 1, holder: Some(holder(1)), voters: vec![voter(1)], committed: at(0, 0) });
    harness.complete_lease_write(1);
    assert_eq!(harness.role(), ACTIVE_CONTROLLER);
    assert!(harness.take_effects().contains(&QuorumEffect::Committed(1)));
    let now = harness.now;
    let (end, effects) = harness.member.append(now, &[7][..]).expect("appends");
    assert_eq!((end, effects), (2, vec![QuorumEffect::Committed(2)]));
}

#[test]
fn the_lease_is_not_acquired_before_the_image_is_loaded() {
    let member = QuorumMember::new(QuorumSettings::default(), holder(1), voter(1), TestStorage::default(), 7);
    let mut harness = Harness { member, now: 5, effects: Vec::new() };
    harness.input(known_brokers(1, &[]));
    harness.complete_lease_reads(Some(&view(0, 0, None, &[]))).advance(5_000);
    assert_eq!(harness.last_write(), None);
    harness.input(QuorumInput::ImageLoaded);
    assert!(harness.last_write().is_some());
}

#[test]
fn a_candidate_truncates_its_diverging_tail_and_catches_up_from_the_most_advanced_log() {
    let mut harness = Harness::with_lease(3, &[1, 2, 3], TestStorage::with(promise(3, 2), &[1, 2, 2, 2]));
    harness.grant(2, at(3, 3));
    assert_eq!(harness.role(), CANDIDATE, "voter 2 is ahead");
    let tail = |harness: &Harness| match harness.sent(2).pop() {
        Some((request, MessageBody::FetchRequest(fetch))) => (request, fetch.purpose, fetch.position),
        other => panic!("{other:?}"),
    };
    let (request, purpose, position) = tail(&harness);
    assert_eq!((purpose, position), (FetchPurpose::CatchUp, at(2, 4)));
    let response =
        |outcome| MessageBody::FetchResponse(FetchResponse { controller: promise(4, 1), commit_end: 0, outcome });
    harness.receive(2, request, response(FetchOutcome::Diverging(at(2, 2))));
    let (request, _, position) = tail(&harness);
    assert_eq!(position, at(2, 2));
    harness.receive(2, request, response(FetchOutcome::Batches(vec![TestStorage::batch(3, 2, 1)])));
    assert_eq!(harness.role(), CONTROLLER);
    assert_eq!(harness.member.storage().position(), at(4, 4), "with its epoch record");
}

#[test]
fn only_matching_acknowledgements_of_its_own_epoch_commit() {
    let mut harness = Harness::with_lease(3, &[1, 2, 3], TestStorage::with(promise(3, 2), &[1, 2, 2]));
    harness.grant(2, at(2, 2));
    assert_eq!(harness.role(), CONTROLLER);
    let now = harness.now;
    assert!(
        matches!(harness.member.append(now, &[7][..]), Err(AppendError::NotController)),
        "its epoch record is not committed"
    );
    // Acknowledgements of older records only, another epoch, another holder, a diverging log, another data folder.
    harness.acknowledge(2, at(2, 3));
    harness.fetch(3, promise(3, 2), at(4, 4));
    harness.fetch(3, promise(4, 3), at(4, 4));
    harness.acknowledge(3, at(3, 4));
    let fetch = FetchRequest {
        purpose: FetchPurpose::Follow,
        accepted: promise(4, 1),
        position: at(4, 4),
        commit_end: 0,
        at: 0,
        flow: FlowControl { max_bytes: usize::MAX, is_retry: false },
    };
    let directory_id = voter(9).directory_id;
    let message = Message { sender: holder(3), directory_id, request: 1, body: MessageBody::FetchRequest(fetch) };
    harness.input(QuorumInput::Received(message));
    assert_eq!((harness.role(), harness.member.status().commit_end), (CONTROLLER, 0));
    harness.acknowledge(3, at(4, 4));
    assert_eq!((harness.role(), harness.member.status().commit_end), (ACTIVE_CONTROLLER, 4));
}

#[test]
fn the_survivor_of_two_voters_removes_the_dead_one_and_commits_alone() {
    let mut harness = Harness::with_lease(2, &[1, 2], TestStorage::default());
    assert_eq!(harness.role(), CONTROLLER, "it waits for voter 2");
    harness
        .input(QuorumInput::ConnectionLost(BrokerId(2)))
        .input(QuorumInput::Probed(BrokerId(2), ProbeOutcome::Unreachable))
        .advance(300);
    assert_eq!(harness.last_write().expect("a change").2.voters, [voter(1)]);
    assert_eq!(harness.role(), CONTROLLER, "before the change is written to the Lease");
    harness.complete_lease_write(7);
    assert_eq!(harness.role(), ACTIVE_CONTROLLER);
}

#[test]
fn only_an_unreachable_controller_loses_contact_before_its_session_expires() {
    let mut harness = Harness::new(2, TestStorage::with(promise(3, 2), &[1, 2]));
    harness.complete_lease_reads(Some(&view(3, 5, Some(2), &[1, 2])));
    let outcome = FetchOutcome::Batches(Vec::new());
    harness.receive(
        2,
        1,
        MessageBody::FetchResponse(FetchResponse { controller: promise(3, 2), commit_end: 0, outcome }),
    );
    let outcomes = [(ProbeOutcome::Alive, true), (ProbeOutcome::Silent, true), (ProbeOutcome::Unreachable, false)];
    for (outcome, in_contact) in outcomes {
        harness.input(QuorumInput::ConnectionLost(BrokerId(2))).input(QuorumInput::Probed(BrokerId(2), outcome));
        assert_eq!(harness.member.status().in_contact, in_contact, "{outcome:?}");
    }
}

#[test]
fn a_controller_steps_down_for_a_higher_epoch_but_not_for_failed_renewals() {
    let mut harness = Harness::with_lease(1, &[1], TestStorage::default());
    for _ in 0..40 {
        harness.advance(2_000);
        if let Some((call, ..)) = harness.last_write() {
            harness.take_effects();
            harness.input(QuorumInput::LeaseWritten(call, Err("unavailable".into())));
        }
    }
    assert_eq!(harness.role(), ACTIVE_CONTROLLER, "80 seconds without the API server");
    harness.take_effects();
    harness.input(QuorumInput::LeaseObserved(view(5, 9, Some(2), &[1, 2])));
    assert_eq!(harness.role(), FOLLOWER);
    assert!(harness.effects.contains(&QuorumEffect::SteppedDown(4)));
    let mut harness = Harness::with_lease(1, &[1], TestStorage::default());
    harness.input(QuorumInput::LeaseObserved(view(3, 9, Some(2), &[1])));
    assert_eq!(harness.role(), ACTIVE_CONTROLLER, "an older view is ignored");
    harness.input(QuorumInput::LeaseObserved(view(4, 6, Some(99), &[1])));
    assert_eq!(harness.role(), FOLLOWER, "a client that is no broker changed the holder");
}

#[test]
fn invalid_batches_are_rejected_and_a_lost_commit_stops_the_process() {
    let mut harness = Harness::new(2, TestStorage::with(promise(3, 2), &[1, 2]));
    let respond = |harness: &mut Harness, commit_end, outcome| {
        let request = harness.sent(2).pop().expect("a fetch").0;
        harness.receive(
            2,
            request,
            MessageBody::FetchResponse(FetchResponse { controller: promise(3, 2), commit_end, outcome }),
        );
        harness.advance(300);
    };
    for bad in [
        TestStorage::batch(3, 1, 1),
        TestStorage::batch(3, 3, 1),
        TestStorage::batch(1, 2, 1),
        TestStorage::batch(4, 2, 1),
        TestStorage::batch(3, 2, 0),
    ] {
        respond(&mut harness, 9, FetchOutcome::Batches(vec![bad]));
        assert_eq!((harness.member.storage().position(), harness.member.status().commit_end), (at(2, 2), 0));
    }
    let huge = FetchOutcome::SnapshotRequired { position: at(3, 9), bytes: 1 << 40 };
    respond(&mut harness, 9, huge);
    assert!(
        harness
            .sent(2)
            .iter()
            .all(|(_, body)| matches!(body, MessageBody::FetchRequest(_) | MessageBody::StatusRequest))
    );
    respond(&mut harness, 2, FetchOutcome::Batches(vec![]));
    assert_eq!(harness.member.status().commit_end, 2);
    respond(&mut harness, 2, FetchOutcome::Diverging(at(1, 1)));
    assert!(matches!(harness.effects.last(), Some(QuorumEffect::Stop(reason)) if reason.contains("committed")));
    assert_eq!(harness.member.storage().position(), at(2, 2), "nothing is truncated");
    harness.take_effects();
    harness.advance(10_000);
    assert_eq!(harness.take_effects(), [], "no effects after a stop");
}

#[test]
fn a_snapshot_that_contradicts_committed_records_stops_the_process() {
    let mut harness = Harness::new(2, TestStorage::with(promise(3, 2), &[1, 2]));
    let mut respond = |commit_end, outcome| {
        let fetches = harness.sent(2).into_iter().filter(|(_, body)| matches!(body, MessageBody::FetchRequest(_)));
        let request = fetches.last().expect("a fetch").0;
        harness.receive(
            2,
            request,
            MessageBody::FetchResponse(FetchResponse { controller: promise(3, 2), commit_end, outcome }),
        );
        harness.advance(300);
        harness
            .effects
            .iter()
            .any(|effect| matches!(effect, QuorumEffect::Stop(reason) if reason.contains("committed")))
    };
    assert!(!respond(2, FetchOutcome::Batches(vec![])), "now 2 records are committed here");
    assert!(respond(2, FetchOutcome::SnapshotRequired { position: at(3, 2), bytes: 10 }));
    assert_eq!(harness.member.storage().position(), at(2, 2));
}
