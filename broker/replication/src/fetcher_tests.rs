// SPDX-License-Identifier: Apache-2.0
//! Tests of the fetcher with scripted replicas and simulated time.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{BrokerId, MonotonicTime, TopicId, TopicIdPartition};
use odradek_partition::{FetchPlan, FollowerStep, OffsetsPlan, RequestNumber};
use uuid::Uuid;

use crate::session::SessionResponse;
use crate::{
    FetchMetadata, FetchSettings, Fetcher, FetcherId, FetcherRequest, FetcherStep, Lane, PartitionFetchOutcome,
    PartitionRequest, Throttle,
};

pub(crate) fn key(topic: u128, partition: i32) -> TopicIdPartition {
    TopicIdPartition { topic: TopicId(Uuid::from_u128(topic)), partition }
}

const LEADER: BrokerId = BrokerId(2);

/// The next step that a scripted replica returns.
#[derive(Clone, Copy)]
enum Step {
    Fetch,
    Offsets,
    AwaitFlush,
    Nothing,
    /// Fetch from another leader.
    Elsewhere,
}

struct World {
    fetcher: Fetcher,
    steps: BTreeMap<TopicIdPartition, Step>,
    stepped: BTreeSet<TopicIdPartition>,
    number: u64,
    /// Log end offset of each replica.
    ends: BTreeMap<TopicIdPartition, i64>,
    now: MonotonicTime,
    request_bytes: usize,
    wait_ms: i64,
}

impl World {
    fn new(partitions: i32, throttle: Option<u64>) -> Self {
        let lane = if throttle.is_some() { Lane::Reassignment } else { Lane::Ordinary(0) };
        let now = MonotonicTime(1_000);
        let throttle = throttle.map(|rate| Throttle::new(rate, now));
        let mut fetcher = Fetcher::new(FetcherId { leader: LEADER, lane }, FetchSettings::default(), throttle);
        let mut steps = BTreeMap::new();
        for partition in 0..partitions {
            fetcher.add(key(1, partition));
            steps.insert(key(1, partition), Step::Fetch);
        }
        Self {
            fetcher,
            steps,
            stepped: BTreeSet::new(),
            number: 0,
            ends: BTreeMap::new(),
            now,
            request_bytes: 0,
            wait_ms: 0,
        }
    }

    fn next(&mut self) -> FetcherStep {
        self.build(false)
    }

    fn build(&mut self, is_supplementary: bool) -> FetcherStep {
        self.stepped.clear();
        let Self { fetcher, steps, stepped, number, ends, now, .. } = self;
        let step = |key: TopicIdPartition| {
            stepped.insert(key);
            *number += 1;
            let fetch = |leader| FetchPlan {
                number: RequestNumber(*number),
                leader,
                leader_epoch: 1,
                fetch_offset: ends.get(&key).copied().unwrap_or(0),
                last_fetched_epoch: None,
                log_start_offset: 0,
            };
            match steps[&key] {
                Step::Fetch => FollowerStep::Fetch(fetch(LEADER)),
                Step::Elsewhere => FollowerStep::Fetch(fetch(BrokerId(9))),
                Step::Offsets => FollowerStep::ListOffsets(OffsetsPlan {
                    number: RequestNumber(*number),
                    leader: LEADER,
                    leader_epoch: 1,
                }),
                Step::AwaitFlush => FollowerStep::AwaitFlush,
                Step::Nothing => FollowerStep::Nothing,
            }
        };
        if is_supplementary { fetcher.next_supplementary_request(*now, step) } else { fetcher.next_request(*now, step) }
    }

    /// The partitions that the next request names.
    fn fetches(&mut self) -> Vec<PartitionRequest<FetchPlan>> {
        match self.next() {
            FetcherStep::Send { fetch: Some(fetch), .. } => {
                (self.wait_ms, self.request_bytes) = (fetch.wait_ms, fetch.request_bytes);
                fetch.named
            }
            FetcherStep::Send { fetch: None, .. } | FetcherStep::Wait(_) => Vec::new(),
        }
    }

    /// The partition indexes that the next request names, in order.
    fn requested(&mut self) -> Vec<i32> {
        self.fetches().iter().map(|request| request.key.partition).collect()
    }

    fn complete(&mut self, request: &PartitionRequest<FetchPlan>, outcome: PartitionFetchOutcome) {
        self.fetcher.complete_request(request.key, request.plan.number, outcome, self.now);
    }

    fn wait(&mut self) -> Option<MonotonicTime> {
        match self.next() {
            FetcherStep::Wait(until) => until,
            requests @ FetcherStep::Send { .. } => panic!("unexpected request: {requests:?}"),
        }
    }
}

#[test]
fn a_partition_that_got_records_moves_to_the_end() {
    let mut world = World::new(4, None);
    let requests = world.fetches();
    assert_eq!(requests.iter().map(|request| request.key.partition).collect::<Vec<_>>(), [0, 1, 2, 3]);
    assert_eq!((world.wait_ms, world.request_bytes), (500, 10 << 20));
    world.complete(&requests[0], PartitionFetchOutcome::Applied { bytes: 1 << 20 });
    world.complete(&requests[1], PartitionFetchOutcome::Applied { bytes: 0 });
    world.complete(&requests[2], PartitionFetchOutcome::Applied { bytes: 5 });
    world.complete(&requests[3], PartitionFetchOutcome::Applied { bytes: 0 });
    assert_eq!(world.requested(), [1, 3, 0, 2]);
}

#[test]
fn an_error_delays_only_its_partition_until_new_metadata_arrive() {
    let mut world = World::new(3, None);
    let requests = world.fetches();
    world.complete(&requests[0], PartitionFetchOutcome::Failed { bytes: 0 });
    world.complete(&requests[1], PartitionFetchOutcome::Failed { bytes: 0 });
    world.complete(&requests[2], PartitionFetchOutcome::Applied { bytes: 0 });
    world.now = MonotonicTime(1_300);
    assert_eq!(world.requested(), [2]);
    assert_eq!(world.stepped, BTreeSet::from([key(1, 2)]), "a delayed partition is not asked for its step");
    world.fetcher.add(key(1, 0));
    assert_eq!(world.requested(), [0, 2]);
    world.now = MonotonicTime(1_999);
    assert_eq!(world.requested(), [0, 2]);
    assert_eq!(world.wait_ms, 1, "the request ends when the delayed one is due");
    world.now = MonotonicTime(2_000);
    assert_eq!(world.requested(), [0, 1, 2]);
}

#[test]
fn a_partition_that_is_not_served_backs_off_exponentially() {
    let mut world = World::new(1, None);
    let unserved = |world: &mut World| {
        let request = world.fetches()[0];
        world.complete(&request, PartitionFetchOutcome::NotServed);
        let until = world.wait().expect("the partition is retried");
        let pause = until.millis_since(world.now);
        world.now = until;
        pause
    };
    let pauses: Vec<i64> = (0..9).map(|_| unserved(&mut world)).collect();
    assert_eq!(pauses, [10, 20, 40, 80, 160, 320, 640, 1_000, 1_000]);
    let request = world.fetches()[0];
    world.complete(&request, PartitionFetchOutcome::Applied { bytes: 0 });
    assert_eq!(unserved(&mut world), 10, "a response resets the back-off");
    world.fetcher.add(key(1, 0));
    assert_eq!(unserved(&mut world), 10, "new metadata reset the back-off");
}

#[test]
fn nothing_is_sent_while_all_partitions_back_off() {
    let mut world = World::new(2, None);
    for request in world.fetches() {
        world.complete(&request, PartitionFetchOutcome::Failed { bytes: 0 });
    }
    assert_eq!(world.wait(), Some(MonotonicTime(2_000)));
    assert!(world.stepped.is_empty());
    world.fetcher.remove(key(1, 0));
    world.fetcher.remove(key(1, 1));
    assert!(world.fetcher.is_empty());
    assert_eq!(world.wait(), None);
}

#[test]
fn a_late_response_is_ignored() {
    let mut world = World::new(1, None);
    let first = world.fetches();
    // The caller gave up the first request, or the metadata changed meanwhile.
    let second = world.fetches();
    assert_ne!(first[0].plan.number, second[0].plan.number);
    world.complete(&first[0], PartitionFetchOutcome::Failed { bytes: 0 });
    world.complete(&second[0], PartitionFetchOutcome::Applied { bytes: 0 });
    let third = world.fetches();
    world.fetcher.add(key(1, 0));
    world.complete(&third[0], PartitionFetchOutcome::Failed { bytes: 0 });
    assert_eq!(world.requested(), [0], "the partition was added again after the request");
    world.fetcher.remove(key(1, 0));
    world.complete(&third[0], PartitionFetchOutcome::Applied { bytes: 7 });
    assert!(world.fetcher.is_empty());
}

#[test]
fn added_partitions_do_not_wait_for_the_request_in_flight() {
    let mut world = World::new(2, None);
    let first = world.fetches();
    assert_eq!(world.build(true), FetcherStep::Wait(None), "no partition was added");
    world.steps.insert(key(1, 2), Step::Fetch);
    world.fetcher.add(key(1, 2));
    let FetcherStep::Send { fetch: Some(FetcherRequest { session, named: beside, wait_ms, .. }), .. } =
        world.build(true)
    else {
        panic!("one partition was added")
    };
    assert_eq!((beside.len(), beside[0].key, wait_ms), (1, key(1, 2), 100));
    assert_eq!(session, FetchMetadata::NONE);
    assert_eq!(world.build(true), FetcherStep::Wait(None), "its request is in flight");
    // The next ordinary request contains the added partition, so the response to the supplementary one is late.
    for request in first {
        world.complete(&request, PartitionFetchOutcome::Applied { bytes: 0 });
    }
    let all = world.fetches();
    assert_eq!(all.len(), 3);
    world.complete(&beside[0], PartitionFetchOutcome::Failed { bytes: 0 });
    world.complete(&all[2], PartitionFetchOutcome::Applied { bytes: 0 });
    assert_eq!(world.requested(), [0, 1, 2]);
}

#[test]
fn a_moved_partition_keeps_the_second_connection_only_briefly() {
    let mut world = World::new(1, None);
    world.fetches();
    world.fetcher.expect_moves();
    for (partition, wait_ms) in [(1, 10), (2, 100)] {
        world.steps.insert(key(1, partition), Step::Fetch);
        world.fetcher.add(key(1, partition));
        assert!(matches!(world.build(true), FetcherStep::Send { fetch: Some(fetch), .. } if fetch.wait_ms == wait_ms));
        world.fetches();
    }
}

#[test]
fn a_throttled_fetcher_has_no_second_connection() {
    let mut world = World::new(1, Some(1 << 20));
    assert_eq!(world.build(true), FetcherStep::Wait(None));
    assert_eq!(world.requested(), [0]);
}

#[test]
fn a_partition_that_waits_for_a_flush_is_left_out_and_shortens_the_wait() {
    let mut world = World::new(2, None);
    world.steps.insert(key(1, 1), Step::AwaitFlush);
    assert_eq!(world.requested(), [0]);
    assert_eq!(world.wait_ms, 10);
    world.steps.insert(key(1, 1), Step::Fetch);
    assert_eq!(world.requested(), [0], "left out until it is resumed");
    world.fetcher.resume(key(1, 1));
    assert_eq!(world.requested(), [0, 1]);
    assert_eq!(world.wait_ms, 500);
}

#[test]
fn resuming_does_not_end_a_back_off() {
    let mut world = World::new(1, None);
    let request = world.fetches()[0];
    world.complete(&request, PartitionFetchOutcome::Failed { bytes: 0 });
    world.fetcher.resume(key(1, 0));
    assert_eq!(world.wait(), Some(MonotonicTime(2_000)));
}

#[test]
fn offsets_are_requested_beside_the_fetch() {
    let mut world = World::new(3, None);
    world.steps.insert(key(1, 1), Step::Offsets);
    let FetcherStep::Send { offsets, fetch: Some(fetch) } = world.next() else { panic!("there are requests to send") };
    assert_eq!((offsets.len(), offsets[0].key, fetch.named.len()), (1, key(1, 1), 2));
    world.fetcher.complete_request(
        key(1, 1),
        offsets[0].plan.number,
        PartitionFetchOutcome::Applied { bytes: 0 },
        world.now,
    );
    world.steps.insert(key(1, 1), Step::Fetch);
    assert_eq!(world.requested(), [0, 1, 2]);
}

#[test]
fn a_partition_without_a_request_waits_for_metadata() {
    let mut world = World::new(2, None);
    world.steps.insert(key(1, 0), Step::Nothing);
    world.steps.insert(key(1, 1), Step::Elsewhere);
    assert_eq!(world.wait(), None);
    world.steps.insert(key(1, 0), Step::Fetch);
    assert_eq!(world.wait(), None);
    assert!(world.stepped.is_empty());
    world.fetcher.add(key(1, 0));
    assert_eq!(world.requested(), [0]);
}

#[test]
fn a_paused_fetcher_sends_nothing() {
    let mut world = World::new(1, None);
    world.fetcher.pause(true);
    assert_eq!(world.wait(), None);
    world.fetcher.pause(false);
    assert_eq!(world.requested(), [0]);
}

#[test]
fn a_throttled_fetcher_keeps_its_rate() {
    let rate = 1 << 20;
    let mut world = World::new(2, Some(rate));
    let (begin, mut bytes) = (world.now, 0);
    while world.now.0 < begin.0 + 60_000 {
        match world.next() {
            FetcherStep::Wait(until) => {
                let until = until.expect("the wait ends");
                assert!(until > world.now);
                world.now = until;
            }
            FetcherStep::Send { fetch, .. } => {
                let fetch = fetch.expect("records are requested");
                assert_eq!(fetch.request_bytes as u64, rate, "at most one second of bytes");
                for request in fetch.named {
                    // The first batch may be larger than the limit.
                    world.complete(&request, PartitionFetchOutcome::Applied { bytes: 900_000 });
                    bytes += 900_000;
                }
            }
        }
    }
    let most = rate * 61 + 2 * 900_000;
    assert!((rate * 58..most).contains(&bytes), "{bytes}");
    world.fetcher.set_throttle(None, world.now);
    assert_eq!(world.requested().len(), 2);
    assert_eq!(world.request_bytes, 10 << 20);
}

// === sessions ===

impl World {
    fn fetch(&mut self) -> FetcherRequest {
        match self.next() {
            FetcherStep::Send { fetch: Some(fetch), .. } => fetch,
            other => panic!("expected a fetch, got {other:?}"),
        }
    }

    /// Applies a response with one record.
    fn records(&mut self, partition: i32) {
        let request = self.fetcher.current_request(key(1, partition)).expect("a request is in flight");
        *self.ends.entry(request.key).or_default() += 1;
        self.complete(&request, PartitionFetchOutcome::Applied { bytes: 10 });
    }

    /// A fetcher with a session, in which all partitions are known and had no records.
    fn in_session(partitions: i32, id: i32) -> Self {
        let mut world = Self::new(partitions, None);
        let first = world.fetch();
        assert_eq!((first.session, first.named.len()), (FetchMetadata { id: 0, epoch: 0 }, partitions as usize));
        for request in &first.named {
            world.complete(request, PartitionFetchOutcome::Applied { bytes: 0 });
        }
        world.fetcher.handle_session_response(SessionResponse::Continues(id));
        world
    }
}

fn named(fetch: &FetcherRequest) -> Vec<i32> {
    fetch.named.iter().map(|request| request.key.partition).collect()
}

fn forgotten(fetch: &FetcherRequest) -> Vec<i32> {
    fetch.forgotten.iter().map(|key| key.partition).collect()
}

#[test]
fn a_request_in_a_session_names_only_changed_partitions() {
    let mut world = World::in_session(4, 7);
    let second = world.fetch();
    assert_eq!((second.session, named(&second)), (FetchMetadata { id: 7, epoch: 1 }, vec![]));
    // The response names one partition with records and one whose high watermark changed.
    world.records(2);
    let moved = world.fetcher.current_request(key(1, 0)).expect("a request is in flight");
    world.complete(&moved, PartitionFetchOutcome::Applied { bytes: 0 });
    world.fetcher.handle_session_response(SessionResponse::Continues(7));
    let third = world.fetch();
    assert_eq!((third.session.epoch, named(&third), forgotten(&third)), (2, vec![2], vec![]));
    assert_eq!(world.stepped, BTreeSet::from([key(1, 0), key(1, 2)]), "the session covers the others");
    assert_ne!(
        world.fetcher.current_request(key(1, 0)).expect("a request is in flight").plan.number,
        moved.plan.number
    );
    // A response without partitions.
    world.fetcher.handle_session_response(SessionResponse::Continues(7));
    assert_eq!(world.fetch().session.epoch, 3);
    assert!(world.stepped.is_empty());
}

#[test]
fn a_partition_that_cannot_be_fetched_leaves_the_session_and_is_added_again() {
    let mut world = World::in_session(3, 7);
    world.fetch();
    let failed = world.fetcher.current_request(key(1, 0)).expect("a request is in flight");
    world.complete(&failed, PartitionFetchOutcome::Failed { bytes: 0 });
    world.steps.insert(key(1, 1), Step::AwaitFlush);
    world.records(1);
    world.fetcher.handle_session_response(SessionResponse::Continues(7));
    let next = world.fetch();
    assert_eq!((next.session.epoch, named(&next), forgotten(&next)), (2, vec![], vec![0, 1]));
    world.fetcher.handle_session_response(SessionResponse::Continues(7));
    world.steps.insert(key(1, 1), Step::Fetch);
    world.fetcher.resume(key(1, 1));
    world.now = MonotonicTime(2_000);
    let back = world.fetch();
    assert_eq!((back.session.epoch, named(&back), forgotten(&back)), (3, vec![0, 1], vec![]));
    // A partition that is no longer followed.
    world.fetcher.handle_session_response(SessionResponse::Continues(7));
    world.fetcher.remove(key(1, 2));
    let without = world.fetch();
    assert_eq!((without.session.epoch, named(&without), forgotten(&without)), (4, vec![], vec![2]));
}

#[test]
fn a_partition_that_leaves_and_returns_at_once_restarts_the_session() {
    type Event = fn(&mut World);
    let events: [Event; 3] = [
        // An error, then new metadata that end the back-off.
        |world| {
            let request = world.fetcher.current_request(key(1, 0)).expect("a request is in flight");
            world.complete(&request, PartitionFetchOutcome::Failed { bytes: 0 });
            world.fetcher.add(key(1, 0));
        },
        // A response that is too late for its replica.
        |world| {
            let request = world.fetcher.current_request(key(1, 0)).expect("a request is in flight");
            world.complete(&request, PartitionFetchOutcome::Stale { bytes: 0 });
        },
        // Another broker leads for a short time.
        |world| {
            world.fetcher.remove(key(1, 0));
            world.fetcher.add(key(1, 0));
        },
    ];
    for event in events {
        let mut world = World::in_session(2, 7);
        world.fetch();
        event(&mut world);
        world.fetcher.handle_session_response(SessionResponse::Continues(7));
        let restarted = world.fetch();
        assert_eq!(restarted.session, FetchMetadata { id: 7, epoch: 0 }, "the old session is closed");
        assert_eq!((restarted.named.len(), forgotten(&restarted)), (2, vec![]));
    }
}

#[test]
fn a_session_that_the_leader_does_not_know_is_restarted_at_once() {
    let restarted = |response| {
        let mut world = World::in_session(2, 7);
        world.fetch();
        world.fetcher.handle_session_response(response);
        let fetch = world.fetch();
        assert_eq!(named(&fetch), [0, 1], "{response:?}");
        fetch.session
    };
    assert_eq!(restarted(SessionResponse::NotFound), FetchMetadata { id: 0, epoch: 0 });
    assert_eq!(restarted(SessionResponse::Refused), FetchMetadata { id: 7, epoch: 0 });
    // The leader closed the session or opened another.
    assert_eq!(restarted(SessionResponse::Continues(0)), FetchMetadata { id: 0, epoch: 0 });
    assert_eq!(restarted(SessionResponse::Continues(8)), FetchMetadata { id: 0, epoch: 0 });
}

#[test]
fn a_request_without_a_response_delays_all_its_partitions() {
    let mut world = World::in_session(2, 7);
    world.fetch();
    world.fetcher.fail_request(world.now);
    assert_eq!(world.wait(), Some(MonotonicTime(2_000)));
    world.now = MonotonicTime(2_000);
    let restarted = world.fetch();
    assert_eq!((restarted.session, named(&restarted)), (FetchMetadata { id: 7, epoch: 0 }, vec![0, 1]));
}

#[test]
fn data_that_was_not_applied_is_fetched_again() {
    let mut world = World::in_session(2, 7);
    world.fetch();
    // New metadata arrive, and the supplementary request replaces the plan: the response on the first connection is
    // stale.
    world.fetcher.add(key(1, 0));
    assert!(matches!(world.build(true), FetcherStep::Send { .. }));
    let gone = world.fetcher.current_request(key(1, 0)).expect("the session covers it");
    assert!(!world.fetcher.is_awaiting(&gone));
    world.complete(&gone, PartitionFetchOutcome::Stale { bytes: 0 });
    world.fetcher.handle_session_response(SessionResponse::Continues(7));
    assert_eq!(world.fetch().session, FetchMetadata { id: 7, epoch: 0 });
    // If the response does not name the partition, the session continues with the same request.
    let mut world = World::in_session(2, 7);
    world.fetch();
    world.fetcher.add(key(1, 0));
    assert!(matches!(world.build(true), FetcherStep::Send { .. }));
    world.fetcher.handle_session_response(SessionResponse::Continues(7));
    let next = world.fetch();
    assert_eq!((next.session.epoch, named(&next)), (2, vec![]));
    assert!(world.fetcher.current_request(key(1, 0)).is_some());
}

#[test]
fn without_session_responses_each_request_names_all_partitions() {
    let mut world = World::new(2, None);
    for _ in 0..3 {
        let fetch = world.fetch();
        assert_eq!((fetch.session, named(&fetch)), (FetchMetadata { id: 0, epoch: 0 }, vec![0, 1]));
        world.complete(&fetch.named[0], PartitionFetchOutcome::Applied { bytes: 0 });
    }
}

#[test]
fn responses_become_smaller_until_a_slow_link_delivers_them_in_time() {
    let FetchSettings { request_bytes, timeout_ms, .. } = FetchSettings::default();
    let mut world = World::new(2, None);
    let mut fetch = |bytes_per_ms: usize| {
        world.fetches();
        let transfer_ms = (world.request_bytes / bytes_per_ms) as i64;
        world.now.0 += transfer_ms.min(timeout_ms + world.wait_ms);
        (world.request_bytes, transfer_ms < timeout_ms)
    };
    let slow: Vec<_> = (0..5).map(|_| fetch(50)).collect();
    assert_eq!(
        slow,
        [(10 << 20, false), (2_560 << 10, false), (640 << 10, true), (640 << 10, true), (640 << 10, true)]
    );
    assert_eq!((0..5).map(|_| fetch(100_000)).last(), Some((request_bytes, true)));
}

/// Seed 17212 of the simulation of queues: commits stalled for seconds, because such partitions backed off again and again.
#[test]
fn a_late_outcome_during_a_full_request_causes_no_back_off() {
    let mut world = World::new(2, None);
    let fetch = world.fetch();
    assert!(fetch.session.is_full());
    world.fetcher.complete_deferred(key(1, 0), PartitionFetchOutcome::Stale { bytes: 0 });
    // The answer for partition 0 is ignored, and the leader has really left out partition 1.
    assert_eq!(fetch.requests_of([key(1, 0)].into_iter(), || &world.fetcher), [None]);
    world.fetcher.complete_fetch(&fetch, 7, &[], world.now);
    assert_eq!(world.requested(), [0]);
}
