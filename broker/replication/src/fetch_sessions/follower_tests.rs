// SPDX-License-Identifier: Apache-2.0
//! Tests a follower's fetcher against the leader's fetch sessions, in random histories of metadata changes, disk waits,
//! slow threads and lost responses.
//!
//! In the end the follower must have received all records and high watermarks. A leader sends each change only once, so
//! the change must not get lost when a response is discarded.
use std::collections::{BTreeMap, HashMap};

use odradek_model::{BrokerId, TopicId, TopicIdPartition};
use odradek_partition::{FetchPlan, FollowerStep, RequestNumber};
use proptest::prelude::*;
use uuid::Uuid;

use super::tests::FetchSessions;
use super::*;
use crate::{
    FetchSettings, Fetcher, FetcherId, FetcherRequest, FetcherStep, Lane, PartitionFetchOutcome, PartitionRequest,
};

const PARTITIONS: i32 = 4;

fn key(partition: i32) -> TopicIdPartition {
    TopicIdPartition { topic: TopicId(Uuid::from_u128(1)), partition }
}

/// A partition on the leader.
#[derive(Clone, Copy, Default)]
struct Led {
    end: i64,
    high_watermark: i64,
}

/// A partition on the follower.
#[derive(Clone, Copy, Default)]
struct Replica {
    end: i64,
    high_watermark: i64,
    epoch: i32,
    request: Option<FetchPlan>,
    waits_for_disk: bool,
    is_followed: bool,
    /// The replica has applied new metadata, but the fetcher has not been told yet.
    is_about_to_be_added: bool,
}

#[derive(Clone, Debug)]
enum Event {
    Append(i32),
    Commit(i32),
    Metadata(i32),
    MetadataInTwoSteps(i32),
    Block(i32),
    Ready(i32),
    Remove(i32),
    Add(i32),
    Send,
    Deliver,
    /// Delivers the response, but the thread for this partition is slow.
    DeliverSlowly(i32),
    /// The slow threads apply their responses.
    FinishSlow,
    Lose,
    Supplementary,
    LeaderRestarts,
    Time,
}

fn event() -> impl Strategy<Value = Event> {
    let at = 0..PARTITIONS;
    prop_oneof![
        4 => at.clone().prop_map(Event::Append),
        4 => at.clone().prop_map(Event::Commit),
        1 => at.clone().prop_map(Event::Metadata),
        1 => at.clone().prop_map(Event::MetadataInTwoSteps),
        1 => at.clone().prop_map(Event::Block),
        1 => at.clone().prop_map(Event::Ready),
        1 => at.clone().prop_map(Event::Remove),
        1 => at.clone().prop_map(Event::Add),
        3 => at.prop_map(Event::DeliverSlowly),
        2 => Just(Event::FinishSlow),
        8 => Just(Event::Send),
        8 => Just(Event::Deliver),
        1 => Just(Event::Lose),
        2 => Just(Event::Supplementary),
        1 => Just(Event::LeaderRestarts),
        1 => Just(Event::Time),
    ]
}

struct World {
    sessions: FetchSessions,
    led: BTreeMap<i32, Led>,
    replicas: BTreeMap<i32, Replica>,
    fetcher: Fetcher,
    next_number: u64,
    now: i64,
    /// The list and the slot of each watched partition.
    watchers: BTreeMap<i32, (Arc<ChangeList>, usize)>,
    /// The request in flight and its response.
    in_flight: Option<(FetcherRequest, Result<LeaderResponse, SessionError>)>,
    /// The responses that wait for a thread, and that the fetcher takes for applied.
    slow: Vec<(PartitionRequest<FetchPlan>, ReadSummary)>,
}

struct LeaderResponse {
    session_id: i32,
    partitions: Vec<(i32, ReadSummary)>,
}

impl World {
    fn new() -> Self {
        let id = FetcherId { leader: BrokerId(1), lane: Lane::Ordinary(0) };
        let mut world = Self {
            sessions: FetchSessions::new(10, 30_000),
            led: (0..PARTITIONS).map(|partition| (partition, Led::default())).collect(),
            replicas: (0..PARTITIONS).map(|partition| (partition, Replica::default())).collect(),
            fetcher: Fetcher::new(id, FetchSettings::default(), None),
            next_number: 0,
            now: 0,
            watchers: BTreeMap::new(),
            in_flight: None,
            slow: Vec::new(),
        };
        for partition in 0..PARTITIONS {
            world.add(partition);
        }
        world
    }

    fn replica(&mut self, partition: i32) -> &mut Replica {
        self.replicas.get_mut(&partition).expect("the partition exists")
    }

    fn add(&mut self, partition: i32) {
        let replica = self.replica(partition);
        (replica.is_followed, replica.is_about_to_be_added) = (true, false);
        self.fetcher.add(key(partition));
    }

    /// Applies metadata with a new leader epoch, which makes the replica's request in flight obsolete.
    fn metadata(&mut self, partition: i32) {
        let replica = self.replica(partition);
        replica.epoch += 1;
        replica.request = None;
    }

    fn next(&mut self, is_supplementary: bool) -> Option<FetcherRequest> {
        let Self { fetcher, replicas, next_number, now, .. } = self;
        let step = |key: TopicIdPartition| {
            let replica = replicas.get_mut(&key.partition).expect("the partition exists");
            replica.request = None;
            if replica.waits_for_disk {
                return FollowerStep::AwaitFlush;
            }
            *next_number += 1;
            let plan = FetchPlan {
                number: RequestNumber(*next_number),
                leader: BrokerId(1),
                leader_epoch: replica.epoch,
                fetch_offset: replica.end,
                last_fetched_epoch: None,
                log_start_offset: 0,
            };
            replica.request = Some(plan);
            FollowerStep::Fetch(plan)
        };
        let now = MonotonicTime(*now);
        let next = if is_supplementary {
            fetcher.next_supplementary_request(now, step)
        } else {
            fetcher.next_request(now, step)
        };
        match next {
            FetcherStep::Send { fetch, .. } => fetch,
            FetcherStep::Wait(_) => None,
        }
    }

    /// Handles a request on the leader.
    fn handle_request(&mut self, fetch: &FetcherRequest) -> Result<LeaderResponse, SessionError> {
        let position = |plan: FetchPlan| FetchPosition {
            fetch_offset: plan.fetch_offset,
            max_bytes: 100,
            leader_epoch: plan.leader_epoch,
            last_fetched_epoch: -1,
            log_start_offset: -1,
        };
        let named = fetch.named.iter().map(|request| ((), [(request.key.partition, position(request.plan))]));
        let forgotten = fetch.forgotten.iter().map(|key| ((), key.partition));
        let now = MonotonicTime(self.now);
        let request =
            SessionRequest { session: fetch.session, by_id: true, follower_epoch: Some(0), account: Account::COMMON };
        let (requested, context) = self.sessions.begin(request, named, forgotten, now)?;
        let read = |requested: &RequestedPartition<()>| {
            let led = self.led[&requested.partition];
            let status =
                if requested.position.fetch_offset < led.end { ReadStatus::Records } else { ReadStatus::Empty };
            ReadSummary { status, high_watermark: led.high_watermark, log_start_offset: -1 }
        };
        let data: Vec<ReadSummary> = requested.iter().map(read).collect();
        if let Some(changes) = context.changes() {
            self.watchers.extend(requested.iter().map(|at| (at.partition, (Arc::clone(&changes), at.slot))));
        }
        let mut number = self.now as u64 * 1_000;
        let random = || {
            number += 1;
            number
        };
        let outcome = self.sessions.end(&context, requested.iter().zip(data.iter().copied()), now, random);
        assert_eq!(outcome.error, None);
        let all = requested.iter().map(|at| at.partition).zip(data).enumerate();
        let partitions = all.filter(|(place, _)| outcome.included.contains(*place)).map(|(_, read)| read).collect();
        Ok(LeaderResponse { session_id: outcome.session_id, partitions })
    }

    /// Applies a response to a replica.
    fn take(&mut self, request: &PartitionRequest<FetchPlan>, data: &ReadSummary) -> PartitionFetchOutcome {
        let bytes = usize::from(data.status == ReadStatus::Records);
        let replica = self.replica(request.key.partition);
        if replica.request != Some(request.plan) {
            return PartitionFetchOutcome::Stale { bytes };
        }
        replica.request = None;
        replica.end += i64::from(bytes > 0);
        replica.high_watermark = replica.high_watermark.max(data.high_watermark.min(replica.end));
        PartitionFetchOutcome::Applied { bytes }
    }

    /// Handles a response like the fetcher's task, which does not wait for the `slow` partition.
    fn deliver(&mut self, slow: Option<i32>) {
        let Some((fetch, response)) = self.in_flight.take() else { return };
        let now = MonotonicTime(self.now);
        match response {
            Err(error) => self.fetcher.reject_fetch(&fetch, error, now),
            Ok(response) => {
                let requests = fetch.requests_of(response.partitions.iter().map(|(at, _)| key(*at)), || &self.fetcher);
                let mut outcomes = Vec::new();
                for (request, (_, data)) in requests.into_iter().zip(&response.partitions) {
                    let Some(request) = request else { continue };
                    let outcome = if slow == Some(request.key.partition) {
                        self.slow.push((request, *data));
                        PartitionFetchOutcome::Applied { bytes: usize::from(data.status == ReadStatus::Records) }
                    } else {
                        self.take(&request, data)
                    };
                    outcomes.push((request, outcome));
                }
                assert!(!fetch.session.is_full() || response.partitions.len() == fetch.named.len());
                self.fetcher.complete_fetch(&fetch, response.session_id, &outcomes, now);
            }
        }
        for partition in 0..PARTITIONS {
            if self.replica(partition).is_about_to_be_added {
                self.add(partition);
            }
        }
    }

    fn send(&mut self) {
        if self.in_flight.is_none()
            && let Some(fetch) = self.next(false)
        {
            let response = self.handle_request(&fetch);
            self.in_flight = Some((fetch, response));
        }
    }

    fn send_supplementary(&mut self) {
        if self.in_flight.is_none() {
            return;
        }
        let Some(fetch) = self.next(true) else { return };
        assert_eq!(fetch.session, FetchMetadata::NONE);
        let response = self.handle_request(&fetch).expect("a request without a session succeeds");
        let requests: HashMap<i32, PartitionRequest<FetchPlan>> =
            fetch.named.iter().map(|request| (request.key.partition, *request)).collect();
        for (partition, data) in &response.partitions {
            let request = requests[partition];
            let outcome = self.take(&request, data);
            self.fetcher.complete_request(request.key, request.plan.number, outcome, MonotonicTime(self.now));
        }
    }

    fn list_change(&self, partition: i32) {
        if let Some((changes, slot)) = self.watchers.get(&partition) {
            changes.add(*slot);
        }
    }

    fn apply(&mut self, event: &Event) {
        self.now += 1;
        match *event {
            Event::Append(at) => {
                self.led.get_mut(&at).expect("the partition exists").end += 1;
                self.list_change(at);
            }
            Event::Commit(at) => {
                let led = self.led.get_mut(&at).expect("the partition exists");
                led.high_watermark = led.end;
                self.list_change(at);
            }
            Event::Metadata(at) if self.replica(at).is_followed => {
                self.metadata(at);
                self.add(at);
            }
            Event::MetadataInTwoSteps(at) if self.replica(at).is_followed && self.in_flight.is_some() => {
                self.metadata(at);
                self.replica(at).is_about_to_be_added = true;
            }
            Event::Metadata(_) | Event::MetadataInTwoSteps(_) => {}
            Event::Block(at) => self.replica(at).waits_for_disk = true,
            Event::Ready(at) => {
                self.replica(at).waits_for_disk = false;
                self.fetcher.resume(key(at));
            }
            Event::Remove(at) => {
                let replica = self.replica(at);
                (replica.is_followed, replica.is_about_to_be_added, replica.request) = (false, false, None);
                self.fetcher.remove(key(at));
            }
            Event::Add(at) => {
                self.metadata(at);
                self.add(at);
            }
            Event::Send => self.send(),
            Event::Deliver => self.deliver(None),
            Event::DeliverSlowly(at) => self.deliver(Some(at)),
            Event::FinishSlow => {
                for (request, data) in std::mem::take(&mut self.slow) {
                    let outcome = self.take(&request, &data);
                    self.fetcher.complete_deferred(request.key, outcome);
                }
            }
            Event::Lose => {
                if let Some((fetch, _)) = self.in_flight.take() {
                    self.fetcher.fail_fetch(&fetch, MonotonicTime(self.now));
                }
            }
            Event::Supplementary => self.send_supplementary(),
            Event::LeaderRestarts => self.sessions = FetchSessions::new(10, 30_000),
            Event::Time => self.now += 2_000,
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, ..ProptestConfig::default() })]
    #[test]
    fn a_follower_gets_all_records_and_high_watermarks(
        events in proptest::collection::vec(event(), 1..80),
    ) {
        let mut world = World::new();
        for event in &events {
            world.apply(event);
        }
        for partition in 0..PARTITIONS {
            world.apply(&Event::Ready(partition));
        }
        world.apply(&Event::FinishSlow);
        let most = world.led.values().map(|led| led.end).max().unwrap_or(0);
        for _ in 0..most + 6 {
            world.apply(&Event::Time);
            world.deliver(None);
            world.send();
        }
        for (partition, replica) in world.replicas.iter().filter(|(_, replica)| replica.is_followed) {
            let led = world.led[partition];
            prop_assert_eq!((replica.end, replica.high_watermark), (led.end, led.high_watermark), "{}", partition);
        }
        // Then the requests are empty.
        world.deliver(None);
        let followed = world.replicas.values().filter(|replica| replica.is_followed).count();
        if followed > 0 {
            let fetch = world.next(false).expect("it goes on");
            prop_assert!(!fetch.session.is_full() && fetch.named.is_empty() && fetch.forgotten.is_empty());
        }
    }
}
