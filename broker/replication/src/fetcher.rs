// SPDX-License-Identifier: Apache-2.0
//! Builds the Fetch requests to one leader on one lane (`AbstractFetcherThread`).
//!
//! The fetcher decides which partitions the next request names, in which order, and which partitions back off after an
//! error. It must not send requests or change logs.
//!
//! The leader keeps a fetch session (KIP-227). A request names only the partitions that are new or have changed, and a
//! response only those for which there is something new to report. For a partition that the request omits, the leader
//! uses the fetch parameters already stored in the session.
//!
//! Within a session, the leader does not repeat what it has already sent. So if a partition's data could not be
//! applied, the fetcher either removes the partition from the session and adds it again, or restarts the session.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Deref;

use odradek_model::{BrokerId, MonotonicTime, TopicIdPartition};
use odradek_partition::{FetchPlan, FollowerStep, OffsetsPlan, RequestNumber};

use crate::planted::{Planted, PlantedBug};
use crate::session::{FetchMetadata, Session, SessionError, SessionResponse};
use crate::throttle::Throttle;
use crate::{FetcherId, Lane};

/// Settings of replica fetches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchSettings {
    /// `replica.fetch.response.max.bytes`: record bytes in one response.
    pub request_bytes: usize,
    /// `replica.fetch.max.bytes`: record bytes of one partition in one response.
    pub partition_bytes: usize,
    /// `replica.fetch.min.bytes`: the leader waits for this many bytes.
    pub min_bytes: usize,
    /// `replica.fetch.wait.max.ms`: how long the leader waits for them.
    pub wait_ms: i64,
    /// `replica.fetch.backoff.ms`: back-off of a partition, or of the whole fetcher, after an error.
    pub backoff_ms: i64,
    /// `replica.socket.timeout.ms`: timeout of a request, in addition to its wait. It ends the wait for a leader whose
    /// machine died silently or whose disk hangs.
    pub timeout_ms: i64,
}

impl Default for FetchSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            request_bytes: 10 << 20,
            partition_bytes: 1 << 20,
            min_bytes: 1,
            wait_ms: 500,
            backoff_ms: 1_000,
            timeout_ms: 30_000,
        }
    }
}

/// Longest wait at the leader while a partition waits for its own write or flush. Acknowledgements depend on the next
/// fetch of that partition, and a flush takes a few milliseconds.
const WAIT_MS_DURING_FLUSH: i64 = 10;

/// Longest wait of a supplementary request. The next ordinary request also contains its partitions, so the second
/// connection soon becomes free.
const SUPPLEMENTARY_WAIT_MS: i64 = 100;

/// The same after [`Fetcher::expect_moves`]. The next partition that moves here has records whose commit waits for its fetch.
const WAIT_MS_DURING_MOVES: i64 = 10;

/// A throttled request asks for at most one second's bytes, but for at least this many: a batch or two.
const MIN_THROTTLED_BYTES: usize = 64 << 10;

/// How often the size of responses is halved at most on a slow link: 10 MiB become 40 KiB, a batch or two.
const MAX_HALVINGS: u32 = 8;

/// First back-off of a partition that the leader does not serve yet. It doubles each time, up to `backoff_ms`.
/// Brokers learn of an election some milliseconds apart, and the new leader cannot commit before its followers
/// fetch.
const NOT_SERVED_BACKOFF_MS: i64 = 10;

/// One partition of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionRequest<P> {
    /// The partition.
    pub key: TopicIdPartition,
    /// What its replica asks for.
    pub plan: P,
}

/// A Fetch request to the leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetcherRequest {
    /// Id and epoch of the fetch session.
    pub session: FetchMetadata,
    /// The partitions that the request names. The leader serves them in this order.
    pub named: Vec<PartitionRequest<FetchPlan>>,
    /// Partitions to remove from the session.
    pub forgotten: Vec<TopicIdPartition>,
    /// How long the leader may wait for records.
    pub wait_ms: i64,
    /// Record bytes in the response, at most.
    pub request_bytes: usize,
}

impl FetcherRequest {
    /// Finds the request that each partition of the response answers; `None` for a partition whose data is to be ignored.
    /// `fetcher` is called only for a request of the session, so the caller needs no lock for a supplementary one.
    pub fn requests_of<F: Deref<Target = Fetcher>>(
        &self,
        answered: impl Iterator<Item = TopicIdPartition>,
        fetcher: impl FnOnce() -> F,
    ) -> Vec<Option<PartitionRequest<FetchPlan>>> {
        if self.session == FetchMetadata::NONE {
            let named: HashMap<TopicIdPartition, &PartitionRequest<FetchPlan>> =
                self.named.iter().map(|request| (request.key, request)).collect();
            return answered.map(|key| named.get(&key).copied().copied()).collect();
        }
        let fetcher = fetcher();
        answered.map(|key| fetcher.current_request(key)).collect()
    }
}

/// What to do next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FetcherStep {
    /// Send these requests; there is at least one.
    Send {
        /// ListOffsets, to be sent first.
        offsets: Vec<PartitionRequest<OffsetsPlan>>,
        fetch: Option<FetcherRequest>,
    },
    /// Send nothing before this time, or before a partition is added or resumed.
    Wait(Option<MonotonicTime>),
}

/// How the request for one partition ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PartitionFetchOutcome {
    /// The replica applied the response.
    Applied {
        /// Record bytes in the response.
        bytes: usize,
    },
    /// The response arrived after the replica had made a newer request.
    Stale {
        /// Record bytes in the response.
        bytes: usize,
    },
    /// The leader does not serve the partition yet, or no longer. Retried after a short, growing back-off.
    NotServed,
    /// The connection, the leader or the replica failed. Retried after the full back-off.
    Failed {
        /// Record bytes that were transferred nevertheless.
        bytes: usize,
    },
}

impl PartitionFetchOutcome {
    /// The outcome of a response with `bytes` of records that was passed to the replica. `applied` says whether the replica
    /// was still waiting for it.
    pub fn of_response<E>(applied: &Result<bool, E>, bytes: usize) -> Self {
        match applied {
            Ok(true) => Self::Applied { bytes },
            Ok(false) => Self::Stale { bytes },
            Err(_) => Self::Failed { bytes },
        }
    }

    /// Record bytes in the response.
    fn bytes(self) -> usize {
        match self {
            Self::Applied { bytes } | Self::Stale { bytes } | Self::Failed { bytes } => bytes,
            Self::NotServed => 0,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// Belongs into the next request.
    Due,
    /// Belongs to the request in flight.
    InFlight(RequestNumber),
    /// Waits for its own write, flush or checkpoint.
    Blocked,
    /// Backs off after an error.
    Delayed(MonotonicTime),
    /// Has nothing to fetch until the metadata changes.
    Idle,
}

/// Which partitions a request may contain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    Supplementary,
}

#[derive(Clone, Copy, Debug)]
struct PartitionFetchState {
    state: State,
    /// Orders the partitions in a request. A partition that got records moves to the end, so that one with a large backlog
    /// does not use up the bytes of the others.
    position: u64,
    /// The request that the leader's session has for the partition.
    in_session: Option<FetchPlan>,
    /// How often in a row the leader did not serve the partition.
    not_served: u32,
}

impl PartitionFetchState {
    /// Whether the partition is fetched without being named again.
    fn is_covered_by_session(&self) -> bool {
        self.in_session.is_some_and(|in_session| self.state == State::InFlight(in_session.number))
    }
}

/// The followed partitions that share a connection to one leader. One request is in flight at a time, and one
/// supplementary request beside it.
#[derive(Debug)]
pub struct Fetcher {
    id: FetcherId,
    settings: FetchSettings,
    throttle: Option<Throttle>,
    partitions: HashMap<TopicIdPartition, PartitionFetchState>,
    next_position: u64,
    /// The partitions that the session does not cover, by position. A request is built from these alone, so its cost
    /// depends on what changed, not on the number of partitions.
    dirty: BTreeMap<u64, TopicIdPartition>,
    session: Session,
    /// Partitions that are in the leader's session and have to leave it, because data was not applied. Bounded by
    /// the size of the session.
    to_forget: BTreeSet<TopicIdPartition>,
    is_paused: bool,
    expects_moves: bool,
    /// When the last [`Fetcher::next_request`] was called, if it returned a request.
    in_flight_since: Option<MonotonicTime>,
    /// How often [`FetchSettings::request_bytes`] is halved, since responses were slow.
    halvings: u32,
    planted: Planted,
}

impl Fetcher {
    /// A fetcher without partitions. `throttle` limits its bytes per second.
    pub fn new(id: FetcherId, settings: FetchSettings, throttle: Option<Throttle>) -> Self {
        Self {
            id,
            settings,
            throttle,
            partitions: HashMap::new(),
            next_position: 0,
            dirty: BTreeMap::new(),
            session: Session::default(),
            to_forget: BTreeSet::new(),
            is_paused: false,
            expects_moves: false,
            in_flight_since: None,
            halvings: 0,
            planted: Planted::default(),
        }
    }

    /// Leader and lane.
    pub fn id(&self) -> FetcherId {
        self.id
    }

    pub fn leader(&self) -> BrokerId {
        self.id.leader
    }

    /// Whether it has no partitions.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Number of partitions.
    pub fn len(&self) -> usize {
        self.partitions.len()
    }

    /// Whether the last [`Self::next_request`] has returned a request. Only then can there be a supplementary one.
    pub fn has_request_in_flight(&self) -> bool {
        self.in_flight_since.is_some()
    }

    /// Sets or removes the limit of bytes per second.
    pub fn set_throttle(&mut self, bytes_per_second: Option<u64>, now: MonotonicTime) {
        let present = self.throttle.as_ref().map(Throttle::bytes_per_second);
        if present != bytes_per_second {
            self.throttle = bytes_per_second.map(|rate| Throttle::new(rate, now));
        }
    }

    /// Adds a partition. If the partition is there already, it has a new leader epoch, and its back-off ends.
    pub fn add(&mut self, key: TopicIdPartition) {
        if let Some(partition) = self.partitions.get_mut(&key) {
            (partition.state, partition.not_served) = (State::Due, 0);
            self.dirty.insert(partition.position, key);
            return;
        }
        let position = self.next_position;
        self.next_position += 1;
        self.dirty.insert(position, key);
        self.partitions
            .insert(key, PartitionFetchState { state: State::Due, position, in_session: None, not_served: 0 });
    }

    /// Partitions move here because of their load. Keeps supplementary requests short until the next ordinary one.
    pub fn expect_moves(&mut self) {
        self.expects_moves = true;
    }

    /// Removes a partition. A response that is still in flight for it is ignored.
    pub fn remove(&mut self, key: TopicIdPartition) {
        if let Some(partition) = self.partitions.remove(&key) {
            self.dirty.remove(&partition.position);
            if partition.in_session.is_some() {
                self.to_forget.insert(key);
            }
        }
    }

    /// Resumes a partition that waited for its own write, flush or checkpoint. A back-off continues. If the session covers
    /// the partition, the next request checks whether its position has changed: a checkpoint raises the log start in it.
    pub fn resume(&mut self, key: TopicIdPartition) {
        let Some(partition) = self.partitions.get_mut(&key) else { return };
        if partition.state == State::Blocked {
            partition.state = State::Due;
        }
        self.dirty.insert(partition.position, key);
    }

    /// Pauses or resumes the fetcher. A request in flight continues.
    pub fn pause(&mut self, paused: bool) {
        self.is_paused = paused;
    }

    /// The next request on the second connection, for partitions that became due while the ordinary request is in
    /// flight. It has no session, and the next [`Self::next_request`] contains the same partitions. Without an
    /// ordinary request in flight there is nothing to send here.
    pub fn next_supplementary_request(
        &mut self,
        now: MonotonicTime,
        step: impl FnMut(TopicIdPartition) -> FollowerStep,
    ) -> FetcherStep {
        // Only ordinary lanes have a second connection.
        if !matches!(self.id.lane, Lane::Ordinary(_)) || self.in_flight_since.is_none() {
            return FetcherStep::Wait(None);
        }
        match self.build_request(now, Scope::Supplementary, step) {
            FetcherStep::Send { offsets, fetch } => {
                let longest = if self.expects_moves { WAIT_MS_DURING_MOVES } else { SUPPLEMENTARY_WAIT_MS };
                let shorter = |fetch: FetcherRequest| FetcherRequest { wait_ms: fetch.wait_ms.min(longest), ..fetch };
                FetcherStep::Send { offsets, fetch: fetch.map(shorter) }
            }
            wait @ FetcherStep::Wait(_) => wait,
        }
    }

    /// The next request, to be called once the last one has ended. `step` returns a replica's next step and voids
    /// its earlier request, so it is called only for partitions that the session does not cover. A partition whose
    /// last request was not completed is fetched again, unless the session continues and the response did not name
    /// the partition: then the session still covers it.
    pub fn next_request(
        &mut self,
        now: MonotonicTime,
        step: impl FnMut(TopicIdPartition) -> FollowerStep,
    ) -> FetcherStep {
        if let Some(sent_at) = self.in_flight_since {
            self.adapt_size(now.millis_since(sent_at) - self.settings.wait_ms);
        }
        self.expects_moves = false;
        let next = self.build_request(now, Scope::All, step);
        self.in_flight_since = matches!(next, FetcherStep::Send { .. }).then_some(now);
        next
    }

    /// Keeps responses so small that they arrive well within the timeout. A retry of the same size would time out again,
    /// and the replicas would never catch up over a slow link.
    fn adapt_size(&mut self, response_ms: i64) {
        if self.planted.has(PlantedBug::SlowFetchesRepeated) {
            return;
        }
        if response_ms > self.settings.timeout_ms / 2 {
            self.halvings = (self.halvings + 2).min(MAX_HALVINGS);
        } else if response_ms < self.settings.timeout_ms / 8 {
            self.halvings = self.halvings.saturating_sub(1);
        }
    }

    fn build_request(
        &mut self,
        now: MonotonicTime,
        scope: Scope,
        mut step: impl FnMut(TopicIdPartition) -> FollowerStep,
    ) -> FetcherStep {
        if self.is_paused {
            return FetcherStep::Wait(None);
        }
        if let Some(until) = self.throttle.as_mut().and_then(|throttle| throttle.wait_until(now)) {
            return FetcherStep::Wait(Some(until));
        }
        if scope == Scope::All
            && (self.session.is_awaiting() || !self.session.is_valid() || self.must_restart_session(now))
        {
            self.restart_session();
        }
        let (mut offsets, mut named) = (Vec::new(), Vec::with_capacity(self.dirty.len()));
        let mut excluded = Vec::new();
        let (mut earliest, mut any_blocked) = (None::<MonotonicTime>, false);
        self.dirty.retain(|_, key| {
            let partition = self.partitions.get_mut(key).expect("dirty partitions are present");
            let is_due = match partition.state {
                State::InFlight(_) if scope == Scope::Supplementary => return true,
                State::Idle => false,
                State::Blocked => {
                    any_blocked = true;
                    false
                }
                State::Delayed(until) if until > now => {
                    earliest = Some(earliest.map_or(until, |earliest| earliest.min(until)));
                    false
                }
                State::Due | State::InFlight(_) | State::Delayed(_) => true,
            };
            if is_due {
                partition.state = match step(*key) {
                    FollowerStep::Fetch(plan) if plan.leader == self.id.leader => {
                        let in_session = if scope == Scope::All { partition.in_session.replace(plan) } else { None };
                        if !in_session.is_some_and(|in_session| is_same_request(in_session, plan)) {
                            named.push(PartitionRequest { key: *key, plan });
                        }
                        State::InFlight(plan.number)
                    }
                    FollowerStep::ListOffsets(plan) if plan.leader == self.id.leader => {
                        offsets.push(PartitionRequest { key: *key, plan });
                        State::InFlight(plan.number)
                    }
                    // The replica follows another leader by now; the caller that changed its role also removes it
                    // here.
                    FollowerStep::Fetch(_) | FollowerStep::ListOffsets(_) | FollowerStep::Nothing => State::Idle,
                    FollowerStep::AwaitCheckpoint | FollowerStep::AwaitFlush | FollowerStep::AwaitWrite => {
                        any_blocked = true;
                        State::Blocked
                    }
                };
            }
            let is_dirty = !partition.is_covered_by_session();
            if is_dirty && scope == Scope::All && partition.in_session.is_some() {
                excluded.push(*key);
            }
            is_dirty
        });
        let any_covered = scope == Scope::All && self.dirty.len() < self.partitions.len();
        let fetch = (!named.is_empty() || any_covered).then(|| {
            let mut wait_ms = self.settings.wait_ms;
            if let Some(earliest) = earliest {
                wait_ms = wait_ms.min(earliest.millis_since(now));
            }
            if any_blocked {
                wait_ms = wait_ms.min(WAIT_MS_DURING_FLUSH);
            }
            let (session, forgotten) = match scope {
                Scope::All => (self.session.next(), self.forget_partitions(&excluded)),
                Scope::Supplementary => (FetchMetadata::NONE, Vec::new()),
            };
            FetcherRequest { session, named, forgotten, wait_ms, request_bytes: self.request_bytes() }
        });
        if offsets.is_empty() && fetch.is_none() {
            FetcherStep::Wait(earliest)
        } else {
            FetcherStep::Send { offsets, fetch }
        }
    }

    fn request_bytes(&self) -> usize {
        let bytes = (self.settings.request_bytes >> self.halvings).max(1);
        match &self.throttle {
            Some(throttle) => {
                let second = usize::try_from(throttle.bytes_per_second()).unwrap_or(usize::MAX);
                bytes.min(second.max(MIN_THROTTLED_BYTES))
            }
            None => bytes,
        }
    }

    /// Whether a partition that has to leave the session is due again. One request cannot both forget and add a
    /// partition.
    fn must_restart_session(&self, now: MonotonicTime) -> bool {
        self.to_forget.iter().filter_map(|key| self.partitions.get(key)).any(|partition| match partition.state {
            State::Due | State::InFlight(_) => true,
            State::Delayed(until) => until <= now,
            State::Blocked | State::Idle => false,
        })
    }

    /// Makes the next request name all partitions.
    fn restart_session(&mut self) {
        self.session.invalidate();
        self.to_forget.clear();
        for partition in self.partitions.values_mut() {
            partition.in_session = None;
        }
        self.dirty = self.partitions.iter().map(|(key, partition)| (partition.position, *key)).collect();
    }

    /// Partitions to remove from the session with its next request.
    fn forget_partitions(&mut self, excluded: &[TopicIdPartition]) -> Vec<TopicIdPartition> {
        for key in excluded {
            self.partitions.get_mut(key).expect("the request was just built from it").in_session = None;
            self.to_forget.insert(*key);
        }
        std::mem::take(&mut self.to_forget).into_iter().collect()
    }

    /// The request for a partition in the last [`Self::next_request`], whether that named the partition or the
    /// session covers it. `None` if the partition was not requested or has been removed; data for it is ignored.
    pub fn current_request(&self, key: TopicIdPartition) -> Option<PartitionRequest<FetchPlan>> {
        self.partitions.get(&key)?.in_session.map(|plan| PartitionRequest { key, plan })
    }

    /// Whether the outcome of this request is still unknown.
    pub(crate) fn is_awaiting(&self, request: &PartitionRequest<FetchPlan>) -> bool {
        self.partitions
            .get(&request.key)
            .is_some_and(|partition| partition.state == State::InFlight(request.plan.number))
    }

    /// Ends a fetch that the leader has answered. `outcomes` contains the partitions of the response.
    pub fn complete_fetch(
        &mut self,
        fetch: &FetcherRequest,
        session_id: i32,
        outcomes: &[(PartitionRequest<FetchPlan>, PartitionFetchOutcome)],
        now: MonotonicTime,
    ) {
        for (request, outcome) in outcomes {
            self.complete_request(request.key, request.plan.number, *outcome, now);
        }
        if fetch.session.is_full() {
            // In a full request the leader has to answer for each partition. But if `complete_deferred` has taken a partition out
            // of the session meanwhile, its answer was ignored. That is no failure, and the next request names it again.
            for request in &fetch.named {
                let is_ignored = fetch.session != FetchMetadata::NONE && self.current_request(request.key).is_none();
                if self.is_awaiting(request) && !is_ignored {
                    self.complete_request(
                        request.key,
                        request.plan.number,
                        PartitionFetchOutcome::Failed { bytes: 0 },
                        now,
                    );
                }
            }
        }
        if fetch.session != FetchMetadata::NONE {
            self.handle_session_response(SessionResponse::Continues(session_id));
        }
    }

    /// Ends a fetch that the leader's session has rejected. The next request opens a new session at once. If this request
    /// was a full one already, its partitions back off first.
    pub fn reject_fetch(&mut self, fetch: &FetcherRequest, error: SessionError, now: MonotonicTime) {
        if fetch.session.is_full() {
            return self.fail_fetch(fetch, now);
        }
        self.handle_session_response(match error {
            SessionError::NotFound => SessionResponse::NotFound,
            SessionError::InvalidEpoch | SessionError::TopicIdMismatch => SessionResponse::Refused,
        });
    }

    /// Ends a fetch that got no response, or an error for the whole request. Its partitions back off.
    pub fn fail_fetch(&mut self, fetch: &FetcherRequest, now: MonotonicTime) {
        if fetch.session != FetchMetadata::NONE {
            return self.fail_request(now);
        }
        for request in &fetch.named {
            self.complete_request(request.key, request.plan.number, PartitionFetchOutcome::Failed { bytes: 0 }, now);
        }
    }

    /// Handles the session part of the response to the last [`Self::next_request`].
    pub(crate) fn handle_session_response(&mut self, response: SessionResponse) {
        if !self.session.handle_response(response) {
            self.restart_session();
        }
    }

    /// The last [`Self::next_request`] got no response: all of its partitions back off.
    pub(crate) fn fail_request(&mut self, now: MonotonicTime) {
        let until = delay_until(now, self.settings.backoff_ms);
        for partition in self.partitions.values_mut().filter(|partition| partition.is_covered_by_session()) {
            partition.state = State::Delayed(until);
        }
        self.session.fail();
        // This marks all partitions dirty.
        self.restart_session();
    }

    /// Records how a response ended that was handed to another thread. The caller does not wait for a slow thread, and has
    /// then reported the response as applied. But the next request may void it first. The leader does not repeat a high
    /// watermark, so the partition has to be added to the session again.
    pub fn complete_deferred(&mut self, key: TopicIdPartition, outcome: PartitionFetchOutcome) {
        if !matches!(outcome, PartitionFetchOutcome::Applied { .. })
            && let Some(partition) = self.partitions.get_mut(&key)
            && partition.in_session.take().is_some()
        {
            self.to_forget.insert(key);
            self.dirty.insert(partition.position, key);
        }
    }

    /// Records how request `number` for a partition ended. An outcome of an older request is ignored.
    pub fn complete_request(
        &mut self,
        key: TopicIdPartition,
        number: RequestNumber,
        outcome: PartitionFetchOutcome,
        now: MonotonicTime,
    ) {
        let bytes = outcome.bytes();
        if let Some(throttle) = &mut self.throttle {
            throttle.record(bytes, now);
        }
        let backoff_ms = self.settings.backoff_ms;
        let Some(partition) = self.partitions.get_mut(&key) else { return };
        let is_in_flight = partition.state == State::InFlight(number);
        // The leader will not send this data again in the session.
        if !matches!(outcome, PartitionFetchOutcome::Applied { .. })
            && partition.in_session.is_some_and(|in_session| in_session.number == number)
        {
            partition.in_session = None;
            self.to_forget.insert(key);
            self.dirty.insert(partition.position, key);
        }
        if !is_in_flight {
            return;
        }
        partition.state = match outcome {
            PartitionFetchOutcome::Applied { .. } | PartitionFetchOutcome::Stale { .. } => State::Due,
            PartitionFetchOutcome::NotServed => {
                State::Delayed(delay_until(now, not_served_backoff_ms(partition.not_served).min(backoff_ms)))
            }
            PartitionFetchOutcome::Failed { .. } => State::Delayed(delay_until(now, backoff_ms)),
        };
        partition.not_served =
            if outcome == PartitionFetchOutcome::NotServed { partition.not_served.saturating_add(1) } else { 0 };
        if bytes > 0 {
            self.dirty.remove(&partition.position);
            partition.position = self.next_position;
            self.next_position += 1;
        }
        self.dirty.insert(partition.position, key);
    }
}

/// End of a back-off that starts now.
fn delay_until(now: MonotonicTime, pause_ms: i64) -> MonotonicTime {
    MonotonicTime(now.0.saturating_add(pause_ms.max(1)))
}

/// Back-off after `before` earlier attempts in a row were not served.
fn not_served_backoff_ms(before: u32) -> i64 {
    NOT_SERVED_BACKOFF_MS.saturating_mul(2_i64.saturating_pow(before))
}

/// Whether the requests differ in nothing but their number.
fn is_same_request(in_session: FetchPlan, plan: FetchPlan) -> bool {
    FetchPlan { number: plan.number, ..in_session } == plan
}
