// SPDX-License-Identifier: Apache-2.0
//! Scenarios from Kafka's `FetchSessionTest`, and random histories in which a client with a session must always have
//! the same data as a client without one.
use std::collections::BTreeMap;

use proptest::prelude::*;

use super::cache::MIN_EVICTION_MS;
use super::*;

const BY_NAME: bool = false;
const BY_ID: bool = true;

/// There is only one topic, and no request waits.
#[derive(Debug)]
pub(super) struct Host;

impl SessionHost for Host {
    type Topic = ();
    type Waiter = ();
    type Watch = ();

    fn wake((): ()) {}
}

pub(super) type FetchSessions = super::FetchSessions<Host>;

fn position(fetch_offset: i64) -> FetchPosition {
    FetchPosition { fetch_offset, max_bytes: 100, leader_epoch: 1, last_fetched_epoch: -1, log_start_offset: -1 }
}

/// A client of one topic, which it requests by name or by id.
#[derive(Clone)]
struct Client {
    by_id: bool,
    is_follower: bool,
    broker_epoch: BrokerEpoch,
    user: Option<&'static str>,
    id: i32,
    epoch: i32,
}

impl Client {
    fn new(by_id: bool) -> Self {
        Self { by_id, is_follower: false, broker_epoch: 0, user: None, id: 0, epoch: 0 }
    }

    fn begin(
        &self,
        sessions: &FetchSessions,
        named: &[(i32, i64)],
        forgotten: &[i32],
        now: i64,
    ) -> Result<StartedFetch<Host>, SessionError> {
        let (session, by_id) = (FetchMetadata { id: self.id, epoch: self.epoch }, self.by_id);
        let request = SessionRequest {
            session,
            by_id,
            follower_epoch: self.is_follower.then_some(self.broker_epoch),
            account: Account::from_name(self.user),
        };
        let named = named.iter().map(|(partition, offset)| (*partition, position(*offset)));
        let forgotten = forgotten.iter().map(|partition| ((), *partition));
        sessions.begin(request, std::iter::once(((), named)), forgotten, MonotonicTime(now))
    }

    /// A request and its response, with `read` as the data of each partition. Returns the read partitions and those
    /// in the response.
    fn fetch(
        &mut self,
        sessions: &FetchSessions,
        named: &[(i32, i64)],
        forgotten: &[i32],
        now: i64,
        read: impl Fn(i32) -> ReadSummary,
    ) -> Result<(Vec<i32>, Vec<i32>), SessionError> {
        let (requested, context) = self.begin(sessions, named, forgotten, now)?;
        let read_partitions: Vec<i32> = requested.iter().map(|at| at.partition).collect();
        let data: Vec<ReadSummary> = read_partitions.iter().map(|partition| read(*partition)).collect();
        let outcome = sessions.end(&context, requested.iter().zip(data), MonotonicTime(now), random());
        if let Some(error) = outcome.error {
            return Err(error);
        }
        self.id = outcome.session_id;
        self.epoch = if outcome.session_id == NO_SESSION { OPEN } else { self.epoch + 1 };
        let sent = match outcome.included {
            IncludedPartitions::All => read_partitions.clone(),
            IncludedPartitions::Selected(selected) => read_partitions
                .iter()
                .zip(selected)
                .filter(|(_, named)| *named)
                .map(|(partition, _)| *partition)
                .collect(),
            IncludedPartitions::None => Vec::new(),
        };
        Ok((read_partitions, sent))
    }
}

/// Numbers that are unique in the process, so that no session id occurs twice.
fn random() -> impl FnMut() -> u64 {
    use std::sync::atomic::{AtomicU64, Ordering};
    static NEXT: AtomicU64 = AtomicU64::new(1);
    || NEXT.fetch_add(1, Ordering::Relaxed)
}

fn data(high_watermark: i64, log_start_offset: i64) -> ReadSummary {
    ReadSummary { status: ReadStatus::Empty, high_watermark, log_start_offset }
}

fn with_records(data: ReadSummary) -> ReadSummary {
    ReadSummary { status: ReadStatus::Records, ..data }
}

fn failed() -> ReadSummary {
    ReadSummary { status: ReadStatus::Failed, ..data(-1, -1) }
}

#[test]
fn responses_in_a_session_have_only_changed_partitions() {
    let sessions = FetchSessions::new(10, 30_000);
    for by_id in [BY_NAME, BY_ID] {
        let mut client = Client::new(by_id);
        let first = client.fetch(&sessions, &[(0, 5), (1, 6), (2, 7)], &[], 0, |_| data(10, 0));
        assert_eq!(first, Ok((vec![0, 1, 2], vec![0, 1, 2])), "the first response has all partitions");
        assert!(client.id > 0);
        assert_eq!(client.epoch, 1);
        let quiet = client.fetch(&sessions, &[], &[], 1, |_| data(10, 0));
        assert_eq!(quiet, Ok((vec![0, 1, 2], vec![])));
        // A changed fetch offset is applied, but is no reason to include the partition.
        let (requested, _) = client.begin(&sessions, &[(1, 60)], &[], 2).expect("in turn");
        assert_eq!(requested[1].position, position(60));
        assert_eq!(requested[0].position, position(5));
        client.epoch += 1;
        let news = |partition| match partition {
            0 => data(11, 0),
            1 => data(10, 1),
            _ => data(10, 0),
        };
        assert_eq!(client.fetch(&sessions, &[], &[], 3, news), Ok((vec![0, 1, 2], vec![0, 1])));
        assert_eq!(client.fetch(&sessions, &[], &[], 4, news), Ok((vec![0, 1, 2], vec![])), "each change is sent once");
        // New partitions are always included, removed ones are not.
        assert_eq!(client.fetch(&sessions, &[(3, 0)], &[0], 5, news), Ok((vec![1, 2, 3], vec![3])));
    }
}

#[test]
fn errors_diverging_epochs_and_preferred_replicas_are_always_included() {
    let sessions = FetchSessions::new(10, 30_000);
    let mut client = Client::new(BY_ID);
    client.fetch(&sessions, &[(0, 0), (1, 0), (2, 0)], &[], 0, |_| data(10, 0)).expect("opened");
    let bad = |partition| match partition {
        0 => failed(),
        1 => ReadSummary { status: ReadStatus::Redirected, ..data(10, 0) },
        _ => ReadSummary { status: ReadStatus::Diverging, ..data(10, 0) },
    };
    for now in 1..3 {
        assert_eq!(client.fetch(&sessions, &[], &[], now, bad), Ok((vec![0, 1, 2], vec![0, 1, 2])));
    }
    // The end of an error is also sent.
    assert_eq!(client.fetch(&sessions, &[], &[], 3, |_| data(10, 0)), Ok((vec![0, 1, 2], vec![0])));
    assert_eq!(client.fetch(&sessions, &[], &[], 4, |_| data(10, 0)), Ok((vec![0, 1, 2], vec![])));
}

/// Starts a request in a follower's session. Returns the partitions to read.
fn begin(sessions: &FetchSessions, client: &mut Client, named: &[(i32, i64)], now: i64) -> StartedFetch<Host> {
    let (requested, context) = client.begin(sessions, named, &[], now).expect("in turn");
    client.epoch += 1;
    (requested, context)
}

fn end(sessions: &FetchSessions, (requested, context): &StartedFetch<Host>, now: i64) {
    sessions.end(context, requested.iter().map(|at| (at, data(5, 0))), MonotonicTime(now), random());
}

fn partitions((requested, _): &StartedFetch<Host>) -> Vec<i32> {
    requested.iter().map(|at| at.partition).collect()
}

#[test]
fn a_followers_request_reads_only_named_and_changed_partitions() {
    let sessions = FetchSessions::new(10, 30_000);
    let mut follower = opened(&sessions, true, 4, 0).expect("there is room");
    let all = begin(&sessions, &mut follower, &[], 10);
    assert_eq!(partitions(&all), [0, 1, 2, 3], "the first request");
    let changes = all.1.changes().expect("it is watched");
    end(&sessions, &all, 10);

    changes.add(3);
    let some = begin(&sessions, &mut follower, &[(1, 6)], 20);
    assert_eq!(partitions(&some), [1, 3]);
    for slot in [0, 1, 0] {
        changes.add(slot);
    }
    let take_changed = || some.1.take_changed([1, 3].into_iter()).iter().map(|at| at.partition).collect::<Vec<_>>();
    assert_eq!(take_changed(), [0], "while the request waits");
    assert!(take_changed().is_empty());
    end(&sessions, &some, 20);

    let none = begin(&sessions, &mut follower, &[], 510);
    assert_eq!(partitions(&none), [0; 0], "also a scan reads no idle partition");
    // Further requests arrive while the first one has the watch.
    follower.epoch -= 1;
    assert!(follower.begin(&sessions, &[], &[], 511).is_err());
    follower.epoch += 1;
    let newer = begin(&sessions, &mut follower, &[], 520);
    assert_eq!(partitions(&newer), [0, 1, 2, 3], "without the watch all partitions are read");
    end(&sessions, &none, 530);
    end(&sessions, &newer, 530);
    follower.broker_epoch = 7;
    let all = begin(&sessions, &mut follower, &[], 540);
    assert_eq!(partitions(&all), [0, 1, 2, 3], "the follower has registered again");
}

#[test]
fn failed_partitions_are_read_at_once_and_unsettled_ones_with_the_next_scan() {
    let sessions = FetchSessions::new(10, 400);
    let mut follower = opened(&sessions, true, 2, 0).expect("there is room");
    let all = begin(&sessions, &mut follower, &[], 10);
    all.1.with_watch(|watch| watch.revisit(1, Revisit::NextScan));
    let read = [failed(), data(5, 0)];
    sessions.end(&all.1, all.0.iter().zip(read), MonotonicTime(10), random());
    let some = begin(&sessions, &mut follower, &[], 109);
    assert_eq!(partitions(&some), [0]);
    end(&sessions, &some, 109);
    let all = begin(&sessions, &mut follower, &[], 110);
    assert_eq!(partitions(&all), [1], "a scan after a quarter of replica.lag.time.max.ms");
    assert!(!begin(&sessions, &mut opened(&sessions, false, 2, 0).expect("room"), &[], 1).1.is_watched(), "a consumer");
}

#[test]
fn partitions_with_records_are_read_last_the_next_time() {
    let sessions = FetchSessions::new(10, 30_000);
    let mut client = Client::new(BY_ID);
    let first = |partition| if partition == 0 { with_records(data(10, 0)) } else { data(10, 0) };
    client.fetch(&sessions, &[(0, 0), (1, 0), (2, 0)], &[], 0, first).expect("opened");
    let second = |partition| if partition == 1 { with_records(data(10, 0)) } else { data(10, 0) };
    assert_eq!(client.fetch(&sessions, &[], &[], 1, second), Ok((vec![0, 1, 2], vec![1])));
    assert_eq!(client.fetch(&sessions, &[], &[], 2, first), Ok((vec![0, 2, 1], vec![0])));
    assert_eq!(client.fetch(&sessions, &[], &[], 3, |_| data(10, 0)), Ok((vec![2, 1, 0], vec![])));
}

proptest! {
    /// As in a read pass, only the first batch of a response may exceed the limits.
    #[test]
    fn no_partition_starves_whatever_the_sizes_of_batches(
        sizes in proptest::collection::vec(prop_oneof![1..10_usize, 50..150_usize], 2..9),
        is_follower in any::<bool>(),
    ) {
        let (sessions, count) = (FetchSessions::new(10, 30_000), sizes.len() as i32);
        let mut client = opened(&sessions, is_follower, count, 0).expect("room");
        let all: Vec<_> = (0..count).map(|partition| (partition, 0)).collect();
        let mut waiting: Vec<_> = (0..count).collect();
        for _ in 0..count {
            let total = std::cell::Cell::new(0);
            let read = |partition: i32| {
                let (size, before) = (sizes[partition as usize], total.get());
                let bytes = if before == 0 || (size <= 100 && before + size <= 250) { size } else { 0 };
                total.set(before + bytes);
                if bytes > 0 { with_records(data(1, 0)) } else { data(1, 0) }
            };
            let (_, sent) = client.fetch(&sessions, &all, &[], 1, read).expect("in turn");
            waiting.retain(|partition| !sent.contains(partition));
        }
        prop_assert!(waiting.is_empty(), "{:?}", waiting);
    }
}

#[test]
fn wrong_epochs_ids_and_versions_are_refused() {
    let sessions = FetchSessions::new(10, 30_000);
    let mut client = Client::new(BY_ID);
    client.fetch(&sessions, &[(0, 0)], &[], 0, |_| data(1, 0)).expect("opened");
    let refused = |client: &Client| client.begin(&sessions, &[], &[], 1).map(|_| ()).expect_err("refused");
    assert_eq!(refused(&Client { epoch: 2, ..client.clone() }), SessionError::InvalidEpoch);
    assert_eq!(refused(&Client { id: client.id + 1_000_000, ..client.clone() }), SessionError::NotFound);
    assert_eq!(refused(&Client { id: 0, ..client.clone() }), SessionError::NotFound);
    assert_eq!(refused(&Client { by_id: BY_NAME, ..client.clone() }), SessionError::TopicIdMismatch);
    assert_eq!(refused(&Client { is_follower: true, ..client.clone() }), SessionError::NotFound);
    let mut named = Client::new(BY_NAME);
    named.fetch(&sessions, &[(0, 0)], &[], 0, |_| data(1, 0)).expect("opened");
    assert_eq!(refused(&Client { by_id: BY_ID, ..named.clone() }), SessionError::TopicIdMismatch);
    // The refused requests did not change the session.
    assert_eq!(client.fetch(&sessions, &[], &[], 2, |_| data(1, 0)), Ok((vec![0], vec![])));
}

#[test]
fn response_after_a_later_request_is_refused() {
    let sessions = FetchSessions::new(10, 30_000);
    let mut client = Client::new(BY_ID);
    client.fetch(&sessions, &[(0, 0)], &[], 0, |_| data(1, 0)).expect("opened");
    let (requested, late) = client.begin(&sessions, &[], &[], 1).expect("in turn");
    client.epoch += 1;
    client.fetch(&sessions, &[], &[], 2, |_| data(1, 0)).expect("the next request arrives before the first response");
    let read = [data(2, 0)];
    let outcome = sessions.end(&late, requested.iter().zip(read), MonotonicTime(3), random());
    assert_eq!((outcome.error, outcome.session_id), (Some(SessionError::InvalidEpoch), client.id));
    assert_eq!(outcome.included, IncludedPartitions::None);
}

#[test]
fn a_full_request_closes_its_session() {
    let sessions = FetchSessions::new(10, 30_000);
    for epoch in [OPEN, CLOSE] {
        let mut client = Client::new(BY_ID);
        client.fetch(&sessions, &[(0, 0)], &[], 0, |_| data(1, 0)).expect("opened");
        let old = client.id;
        client.epoch = epoch;
        let (_, sent) = client.fetch(&sessions, &[(1, 0)], &[], 1, |_| data(1, 0)).expect("answered");
        assert_eq!(sent, [1]);
        assert_ne!(client.id, old);
        assert_eq!(client.id == NO_SESSION, epoch == CLOSE);
        let gone = Client { id: old, epoch: 1, ..client.clone() };
        assert_eq!(gone.begin(&sessions, &[], &[], 2).map(|_| ()), Err(SessionError::NotFound));
    }
    // A consumer cannot close the session of a follower.
    let mut replica = Client { is_follower: true, ..Client::new(BY_ID) };
    replica.fetch(&sessions, &[(0, 0)], &[], 0, |_| data(1, 0)).expect("opened");
    Client { id: replica.id, ..Client::new(BY_ID) }.begin(&sessions, &[(0, 0)], &[], 0).expect("full");
    replica.fetch(&sessions, &[], &[], 1, |_| data(1, 0)).expect("the session still exists");
}

#[test]
fn a_session_without_partitions_is_closed() {
    let sessions = FetchSessions::new(10, 30_000);
    let mut client = Client::new(BY_ID);
    client.fetch(&sessions, &[(0, 0), (1, 0)], &[], 0, |_| data(1, 0)).expect("opened");
    assert_eq!(sessions.counts(), SessionCounts { sessions: 1, partitions: 2 });
    client.fetch(&sessions, &[], &[0], 1, |_| data(1, 0)).expect("one is left");
    assert_eq!(sessions.counts(), SessionCounts { sessions: 1, partitions: 1 });
    client.fetch(&sessions, &[], &[1, 7], 2, |_| data(1, 0)).expect("answered");
    assert_eq!((client.id, client.epoch), (NO_SESSION, OPEN));
    assert_eq!(sessions.counts(), SessionCounts::default());
}

#[test]
fn the_epoch_wraps_around_to_one() {
    let mut session = Session::<Host>::from_first_response(true, [].into_iter());
    assert_eq!(session.epoch(), 1);
    assert_eq!(session.advance_epoch(), 2);
    let sessions = FetchSessions::new(10, 30_000);
    let mut client = Client::new(BY_ID);
    client.fetch(&sessions, &[(0, 0)], &[], 0, |_| data(1, 0)).expect("opened");
    let (_, context) = client.begin(&sessions, &[], &[], 1).expect("in turn");
    let Relation::Incremental { session, .. } = context.0 else { panic!("expected an incremental request") };
    lock(&session).set_epoch(i32::MAX);
    client.epoch = i32::MAX;
    client.begin(&sessions, &[], &[], 2).expect("in turn");
    client.epoch = 1;
    client.begin(&sessions, &[], &[], 3).expect("in turn");
}

#[test]
fn a_repeated_partition_is_read_once_at_its_first_position() {
    let sessions = FetchSessions::new(10, 30_000);
    let client = Client::new(BY_ID);
    let (requested, _) = client.begin(&sessions, &[(0, 1), (1, 1), (0, 9)], &[], 0).expect("full");
    let at: Vec<_> = requested.iter().map(|at| (at.partition, at.position.fetch_offset)).collect();
    assert_eq!(at, [(0, 9), (1, 1)]);
}

#[test]
fn the_session_remembers_resolved_topic_names() {
    let sessions = FetchSessions::new(10, 30_000);
    let mut client = Client::new(BY_ID);
    let (mut requested, context) = client.begin(&sessions, &[(0, 0)], &[], 0).expect("full");
    assert_eq!(requested[0].resolved, None);
    requested[0].resolved = TopicName::new("t").ok();
    let read = [data(1, 0)];
    client.id = sessions.end(&context, requested.iter().zip(read), MonotonicTime(0), random()).session_id;
    client.epoch = 1;
    let (requested, _) = client.begin(&sessions, &[], &[], 1).expect("in turn");
    assert_eq!(requested[0].resolved.as_deref(), Some("t"));
}

// === eviction ===

fn opened(sessions: &FetchSessions, is_follower: bool, partitions: i32, now: i64) -> Option<Client> {
    let mut client = Client { is_follower, ..Client::new(BY_ID) };
    let named: Vec<_> = (0..partitions).map(|partition| (partition, 0)).collect();
    client.fetch(sessions, &named, &[], now, |_| data(1, 0)).expect("answered");
    Some(client).filter(|client| client.id != NO_SESSION)
}

fn exists(sessions: &FetchSessions, client: &mut Client, now: i64) -> bool {
    client.fetch(sessions, &[], &[], now, |_| data(1, 0)).is_ok()
}

#[test]
fn a_consumer_does_not_evict_sessions_that_are_new_and_in_use() {
    let sessions = FetchSessions::new(2, 30_000);
    let mut first = opened(&sessions, false, 1, 0).expect("room");
    let mut second = opened(&sessions, false, 2, 0).expect("room");
    assert!(opened(&sessions, false, 100, 0).is_none());
    // Both are old and in use: the session with fewer partitions is evicted first.
    let old = MIN_EVICTION_MS + 1;
    assert!(exists(&sessions, &mut first, old) && exists(&sessions, &mut second, old));
    assert!(opened(&sessions, false, 1, old).is_none(), "it has no more partitions than the smallest");
    assert!(opened(&sessions, false, 2, old).is_some());
    assert!(!exists(&sessions, &mut first, old));
    assert!(exists(&sessions, &mut second, old));
    assert_eq!(sessions.cache().evictions(), 1);
}

#[test]
fn unused_sessions_are_evicted_first() {
    let sessions = FetchSessions::new(2, 30_000);
    let mut large = opened(&sessions, true, 9, 0).expect("room");
    let mut small = opened(&sessions, false, 1, 1).expect("room");
    let later = MIN_EVICTION_MS + 1;
    assert!(exists(&sessions, &mut small, later));
    assert!(opened(&sessions, false, 1, later).is_some(), "an unused session of a follower is evicted too");
    assert!(!exists(&sessions, &mut large, later));
    assert!(exists(&sessions, &mut small, later));
}

#[test]
fn a_session_with_frequent_requests_never_counts_as_unused() {
    let sessions = FetchSessions::new(1, 30_000);
    let mut busy = opened(&sessions, false, 2, 0).expect("room");
    for now in (0..2 * MIN_EVICTION_MS).step_by(300) {
        assert!(exists(&sessions, &mut busy, now));
        assert!(opened(&sessions, false, 1, now).is_none());
    }
}

#[test]
fn followers_evict_consumers_but_not_vice_versa() {
    let sessions = FetchSessions::new(2, 30_000);
    let mut small = opened(&sessions, false, 3, 0).expect("room");
    let mut large = opened(&sessions, false, 5, 0).expect("room");
    let mut replica = opened(&sessions, true, 1, 0).expect("it evicts a consumer's session");
    assert!(!exists(&sessions, &mut small, 0));
    let mut second = opened(&sessions, true, 1, 0).expect("it evicts a consumer's session");
    assert!(!exists(&sessions, &mut large, 0));
    assert!(opened(&sessions, true, 9, 0).is_none(), "new sessions of followers are not evicted");
    let old = MIN_EVICTION_MS + 1;
    assert!(exists(&sessions, &mut replica, old) && exists(&sessions, &mut second, old));
    assert!(opened(&sessions, false, 50, old).is_none());
    assert!(opened(&sessions, true, 9, old).is_some(), "a larger session of a follower evicts a smaller one");
}

#[test]
fn abandoned_sessions_of_followers_do_not_accumulate() {
    let sessions = FetchSessions::new(10, 30_000);
    let mut used = opened(&sessions, true, 1, 0).expect("room");
    opened(&sessions, false, 1, 0).expect("room");
    for now in (0..5).map(|restart| restart * (MIN_EVICTION_MS + 1)) {
        assert!(exists(&sessions, &mut used, now));
        opened(&sessions, true, 1, now).expect("room");
        assert_eq!(sessions.counts().sessions, 3);
    }
}

#[test]
fn an_empty_cache_disables_sessions() {
    let sessions = FetchSessions::new(0, 30_000);
    assert!(opened(&sessions, true, 1, 0).is_none());
    assert_eq!(sessions.counts(), SessionCounts::default());
}

#[test]
fn memory_of_sessions_is_bounded() {
    let sessions = FetchSessions::new(1_000, 30_000);
    let mut kept = 0;
    let mut first = opened(&sessions, false, 1, 0).expect("room");
    for _ in 0..40 {
        kept += usize::from(opened(&sessions, false, 4_000, 0).is_some());
    }
    assert!((20..30).contains(&kept), "{kept} of 40 sessions with 4,000 partitions each");
    let counts = sessions.counts();
    assert_eq!((counts.sessions, counts.partitions), (kept + 1, kept * 4_000 + 1));
    // A session that grows beyond the limit is closed. The client's next full request gets no session.
    let many: Vec<_> = (0..100_000).map(|partition| (partition, 0)).collect();
    let refused = first.fetch(&sessions, &many, &[], 1, |_| data(1, 0));
    assert_eq!(refused, Err(SessionError::NotFound));
    assert_eq!(sessions.counts().sessions, kept);
    assert!(opened(&sessions, true, 4_000, 1).is_some(), "followers evict consumers to get memory");
    assert_eq!(sessions.counts().sessions, kept);
    let names: Vec<_> = (0..200_000).map(|partition| (partition, 0)).collect();
    first.id = 0;
    first.epoch = 0;
    first.fetch(&sessions, &names, &[], 2, |_| data(1, 0)).expect("answered");
    assert_eq!(first.id, NO_SESSION);
    assert_eq!(sessions.counts().sessions, kept, "a session above the limit evicts no others");
}

/// Otherwise its response would lack a partition with records, and the others would get the file regions of their neighbours.
#[test]
fn a_waiting_request_fails_if_a_later_one_ends_its_session() {
    let too_many: Vec<_> = (2..120_000).map(|partition| (partition, 0)).collect();
    for (named, forgotten) in [(&too_many[..], &[0][..]), (&[], &[0, 1])] {
        let sessions = FetchSessions::new(10, 30_000);
        let mut client = opened(&sessions, false, 2, 0).expect("room");
        let (requested, waiting) = client.begin(&sessions, &[], &[], 1).expect("continues");
        client.epoch += 1;
        drop(client.begin(&sessions, named, forgotten, 2));
        assert_eq!(sessions.counts().sessions, 0);
        let read = [with_records(data(1, 0)), with_records(data(1, 0))];
        let outcome = sessions.end(&waiting, requested.iter().zip(read), MonotonicTime(3), random());
        assert_eq!((outcome.error, outcome.included), (Some(SessionError::InvalidEpoch), IncludedPartitions::None));
    }
}

// === random histories ===

#[derive(Clone, Debug)]
enum Step {
    Append { partition: usize },
    Trim { partition: usize },
    Fail { partition: usize },
    Add { partition: usize },
    Forget { partition: usize },
    Rewind { partition: usize },
    Fetch { answer_is_lost: bool },
    Evict,
}

fn step() -> impl Strategy<Value = Step> {
    let at = 0..6usize;
    prop_oneof![
        3 => at.clone().prop_map(|partition| Step::Append { partition }),
        1 => at.clone().prop_map(|partition| Step::Trim { partition }),
        1 => at.clone().prop_map(|partition| Step::Fail { partition }),
        2 => at.clone().prop_map(|partition| Step::Add { partition }),
        1 => at.clone().prop_map(|partition| Step::Forget { partition }),
        1 => at.prop_map(|partition| Step::Rewind { partition }),
        6 => (0..8u8).prop_map(|lost| Step::Fetch { answer_is_lost: lost == 0 }),
        1 => Just(Step::Evict),
    ]
}

/// A partition on the broker.
#[derive(Clone, Copy, Default)]
struct Truth {
    start: i64,
    end: i64,
    fails: bool,
}

impl Truth {
    fn read(self, offset: i64) -> ReadSummary {
        if self.fails {
            return failed();
        }
        let answer = data(self.end, self.start);
        if offset < self.end { with_records(answer) } else { answer }
    }
}

/// A client's data of a partition: high watermark, log start offset, and whether it has an error.
type ClientData = (i64, i64, bool);

fn client_data(data: ReadSummary) -> ClientData {
    (data.high_watermark, data.log_start_offset, data.status == ReadStatus::Failed)
}

proptest! {
    #[test]
    fn a_client_has_the_same_data_as_without_a_session(
        steps in proptest::collection::vec(step(), 1..120),
        by_id in prop_oneof![Just(BY_NAME), Just(BY_ID)],
    ) {
        let sessions = FetchSessions::new(1, 30_000);
        let mut client = Client::new(by_id);
        let mut truth = [Truth::default(); 6];
        // The client's partitions and fetch offsets, and those that it has sent to the broker.
        let mut wanted: BTreeMap<i32, i64> = BTreeMap::new();
        let mut sent: BTreeMap<i32, i64> = BTreeMap::new();
        let mut known: BTreeMap<i32, ClientData> = BTreeMap::new();
        for (now, step) in steps.into_iter().enumerate() {
            match step {
                Step::Append { partition } => truth[partition].end += 1,
                Step::Trim { partition } => truth[partition].start = truth[partition].end,
                Step::Fail { partition } => truth[partition].fails = !truth[partition].fails,
                Step::Add { partition } => { wanted.entry(partition as i32).or_insert(0); }
                Step::Forget { partition } => { wanted.remove(&(partition as i32)); }
                Step::Rewind { partition } => { wanted.entry(partition as i32).and_modify(|offset| *offset = 0); }
                Step::Evict => { opened(&sessions, true, 1, 0); }
                Step::Fetch { answer_is_lost } => {
                    let is_full = client.epoch == OPEN;
                    if is_full {
                        sent.clear();
                        known.clear();
                    }
                    let changed = wanted.iter().filter(|(p, offset)| sent.get(p) != Some(offset));
                    let named: Vec<_> = changed.map(|(p, o)| (*p, *o)).collect();
                    let forgotten: Vec<_> = sent.keys().filter(|p| !wanted.contains_key(p)).copied().collect();
                    let before = client.clone();
                    let offsets = wanted.clone();
                    let read = |partition: i32| truth[partition as usize].read(offsets[&partition]);
                    match client.fetch(&sessions, &named, &forgotten, now as i64, read) {
                        Err(error) => {
                            prop_assert!(!is_full, "{error:?}");
                            client = Client::new(by_id);
                        }
                        Ok(_) if answer_is_lost => {
                            // The client repeats the request, fails because of its epoch, and opens a new session.
                            if !is_full && client.id != NO_SESSION {
                                let refused = before.begin(&sessions, &[], &[], now as i64).map(|_| ());
                                prop_assert_eq!(refused, Err(SessionError::InvalidEpoch));
                            }
                            client = Client { id: client.id, epoch: OPEN, ..client };
                        }
                        Ok((read_partitions, included)) => {
                            let mut all: Vec<_> = read_partitions.clone();
                            all.sort_unstable();
                            prop_assert_eq!(&all, &wanted.keys().copied().collect::<Vec<_>>());
                            known.retain(|partition, _| wanted.contains_key(partition));
                            for partition in &included {
                                let data = truth[*partition as usize].read(wanted[partition]);
                                known.insert(*partition, client_data(data));
                            }
                            sent = wanted.clone();
                            for (partition, offset) in &mut wanted {
                                let now = truth[*partition as usize];
                                let data = client_data(now.read(*offset));
                                prop_assert_eq!(known[partition], data, "partition {}", partition);
                                let has_records = !now.fails && *offset < now.end;
                                prop_assert!(!has_records || included.contains(partition), "records are not lost");
                                if has_records {
                                    *offset += 1;
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

#[test]
fn an_account_gets_only_its_allowance_of_the_sessions() {
    let sessions = FetchSessions::new(8, 30_000);
    let open_all = |user, now| {
        let opens = |_: &i32| {
            let mut client = Client { user, ..Client::new(BY_ID) };
            client.fetch(&sessions, &[(0, 0)], &[], now, |_| data(5, 0)).unwrap();
            client.id != NO_SESSION
        };
        (0..10).filter(opens).count()
    };
    assert_eq!([Some("greedy"), Some("other"), None].map(|user| open_all(user, 0)), [4, 2, 2]);
    assert_eq!(open_all(Some("greedy"), MIN_EVICTION_MS + 1), 4, "unused sessions make room");
}
