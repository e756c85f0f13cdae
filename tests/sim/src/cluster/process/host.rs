// SPDX-License-Identifier: Apache-2.0
//! Implements the ports of a broker: its scheduler, its clock, its random numbers, its network and its Lease.
use std::any::Any;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use odradek_assembly::metadata_node::{LeaseCallback, LeaseClient};
use odradek_disk::SimulatedDisk;
use odradek_groups::{GroupDefault, GroupSettings};
use odradek_log::CleanerOptions;
use odradek_mirroring_tasks::MirrorOptions;
use odradek_model::{BrokerId, ClusterId, MonotonicTime, ProbeOutcome, Timestamp, TopicSettings, Voter};
use odradek_peers::controller::QuorumNetwork;
use odradek_peers::{PeerLane, PeerTransport, ResponseFrame};
use odradek_platform::clock::{self, Clock};
use odradek_platform::simulation::{BlockingWork, Simulator, Task, WorkKind};
use odradek_quorum::quorum::Message;
use odradek_quorum::{LeaseChange, LeaseView, WriteOutcome};
use odradek_replication::FetchSettings;
use odradek_replication::jobs::LogCleaner;
use odradek_replication_tasks::events::ReplicaEvent;
use odradek_tiering_tasks::backups::RestoreSource;
use odradek_transactions::TransactionSettings;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::Output;
use crate::Random;
use crate::cluster::message::{CallId, Request, Response};
use crate::cluster::observation::ProcessObservation;
use crate::cluster::peer_frames::SentFetches;
use crate::cluster::profile::{Profile, WALL_MS};
use crate::cluster::scheduler::Scheduler;
use crate::cluster::store::{StoreClient, StoreEvent};

/// Segments are closed after a few batches, so that there are several.
const SEGMENT_BYTES: u32 = 4_096;
/// The timeout of a follower's request. A real broker waits for 30 s; with less, more happens in a run.
const FETCH_TIMEOUT_MS: i64 = 4_000;
/// The time until the cleaner tries a log again after a failure.
const CLEANER_RETRY_MS: i64 = 1_000;
/// The memory of a cleaner for ten keys, and for all keys.
const OFFSET_MAP_BYTES: (usize, usize) = (300, 64 << 10);

type Callback<T> = Box<dyn FnOnce(T) + Send>;

#[derive(Clone)]
pub(in crate::cluster) struct Identity {
    pub(in crate::cluster) id: BrokerId,
    pub(in crate::cluster) voter: Voter,
    /// Counts the processes of the broker.
    pub(in crate::cluster) incarnation: u64,
    /// That of the kernel: another after each loss of power.
    pub(in crate::cluster) boot_id: String,
    /// All brokers in the configuration.
    pub(in crate::cluster) brokers: Vec<BrokerId>,
    pub(in crate::cluster) seed: u64,
    /// How far the machine's clock is ahead.
    pub(in crate::cluster) clock_offset_ms: i64,
    pub(in crate::cluster) store: StoreClient,
    pub(in crate::cluster) cluster_id: ClusterId,
    pub(in crate::cluster) restore: Option<RestoreSource>,
    pub(in crate::cluster) mirrors: Option<MirrorOptions>,
}

impl Identity {
    /// The id of the process in its registration.
    pub(in crate::cluster) fn uuid(&self) -> Uuid {
        Uuid::from_u128((u128::from(self.incarnation) << 32) | self.id.0 as u128)
    }
}

pub(super) struct Host {
    pub(super) scheduler: Scheduler,
    pub(super) profile: Profile,
    pub(super) disk: SimulatedDisk,
    /// Whether the cleaner needs one pass for each log. Otherwise it falls behind the producers by minutes.
    pub(super) has_fast_cleaner: bool,
    state: Mutex<HostState>,
}

pub(super) struct HostState {
    pub(super) now: u64,
    pub(super) clock_offset_ms: i64,
    pub(super) random: Random,
    pub(super) outputs: Vec<Output>,
    pub(super) events: Vec<ReplicaEvent>,
    /// Whether the newest image moves a transaction coordinator away from this broker.
    pub(super) loses_transactions: bool,
    pub(super) metadata_stalled_until: u64,
    last_number: u64,
    /// The [`Callback`] of each call without a result.
    calls: BTreeMap<CallId, Box<dyn Any + Send>>,
    sent_fetches: SentFetches,
}

impl std::fmt::Debug for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Host")
    }
}

impl Host {
    pub(super) fn new(identity: &Identity, profile: &Profile, disk: &SimulatedDisk, now: u64) -> Self {
        let mut random = Random::new(identity.seed);
        let has_fast_cleaner = random.per_mille(500);
        let state = Mutex::new(HostState {
            now,
            clock_offset_ms: identity.clock_offset_ms,
            random,
            outputs: Vec::new(),
            events: Vec::new(),
            loses_transactions: false,
            metadata_stalled_until: 0,
            last_number: (identity.incarnation << 40) | ((identity.id.0 as u64) << 32),
            calls: BTreeMap::new(),
            sent_fetches: SentFetches::default(),
        });
        Self { scheduler: Scheduler::default(), profile: profile.clone(), disk: disk.clone(), has_fast_cleaner, state }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, HostState> {
        self.state.lock()
    }

    pub(super) fn push(&self, output: Output) {
        self.lock().outputs.push(output);
    }

    /// Returns a number that is unique in a run.
    pub(super) fn unique_number(&self) -> u64 {
        let mut state = self.lock();
        state.last_number += 1;
        state.last_number
    }

    pub(super) fn per_mille(&self, chance: u64) -> bool {
        self.lock().random.per_mille(chance)
    }

    /// Some caches are so small that followers have to fetch without a session.
    pub(super) fn fetch_session_slots(&self) -> usize {
        if self.per_mille(150) { 1 } else { 1_000 }
    }

    pub(super) fn run_next(&self) -> bool {
        let mut state = self.lock();
        let (now, choice) = (state.now, state.random.number());
        drop(state);
        self.scheduler.run_next(now, choice)
    }

    fn begin_call<T: 'static>(&self, done: Callback<T>, output: impl FnOnce(CallId) -> Output) {
        let call = self.unique_number();
        self.lock().calls.insert(call, Box::new(done));
        self.push(output(call));
    }

    /// Passes the first result of a call to the broker, and ignores later ones.
    pub(super) fn complete<T: 'static>(&self, call: CallId, result: T) {
        let Some(done) = self.lock().calls.remove(&call) else { return };
        done.downcast::<Callback<T>>().expect("the result has the type of its call")(result);
    }

    /// Sends a request to another broker. The result is `None` without a response.
    pub(super) fn call(
        &self,
        to: BrokerId,
        request: Request,
        deadline_ms: u64,
    ) -> impl Future<Output = Option<Response>> + use<> {
        let (sender, response) = oneshot::channel::<Option<Response>>();
        let done = Box::new(move |response| drop(sender.send(response)));
        self.begin_call(done, |call| Output::Call { to, call, request, deadline_ms });
        async move { response.await.ok()? }
    }
}

impl Simulator for Host {
    fn spawn(&self, task: Task) {
        self.scheduler.spawn(task);
    }

    fn spawn_blocking(&self, kind: WorkKind, work: BlockingWork) {
        let due = self.duration_of(kind).as_millis() as u64 + self.lock().now;
        self.scheduler.spawn_blocking(due, kind, work);
    }

    fn complete_disk_work(&self) {
        let has_run = self.scheduler.run_early(&[WorkKind::Append, WorkKind::FsyncCompletion]);
        assert!(has_run, "deadlock: the broker waits for a log that no work owns");
    }

    fn duration_of(&self, kind: WorkKind) -> Duration {
        let (HostState { random, loses_transactions, now, metadata_stalled_until, .. }, profile) =
            (&mut *self.lock(), &self.profile);
        let stall_ms = metadata_stalled_until.saturating_sub(*now);
        let (shortest, longest) = match kind {
            WorkKind::Append if random.per_mille(200) => (1, 60),
            WorkKind::Fsync if profile.slow_flushes && random.per_mille(800) => (20, 8_000),
            WorkKind::Fsync if random.per_mille(50) => (20, 600),
            WorkKind::FsyncCompletion => (1, 12),
            WorkKind::Recovery => (1, 150),
            WorkKind::MetadataImage if stall_ms > 0 => (stall_ms, stall_ms),
            WorkKind::MetadataImage if *loses_transactions && random.per_mille(profile.coordinator_lag) => {
                (1_000, 3_000)
            }
            WorkKind::MetadataImage if random.per_mille(profile.image_lag) => (20, 1_500),
            WorkKind::MetadataImage => (0, 4),
            // The job waits behind the jobs of other groups, so its group may change meanwhile.
            WorkKind::GroupJob if random.per_mille(100) => (1, 1_500),
            WorkKind::GroupJob => (1, 100),
            WorkKind::Other if random.per_mille(100) => (1, 20),
            WorkKind::Append | WorkKind::Fsync | WorkKind::Other => (0, 0),
        };
        Duration::from_millis(random.between(shortest, longest))
    }

    fn adjust(&self, settings: &mut dyn Any) {
        if let Some(topic) = settings.downcast_mut::<TopicSettings>() {
            topic.segment_bytes = SEGMENT_BYTES;
        } else if let Some(fetches) = settings.downcast_mut::<FetchSettings>() {
            // In some profiles this wait exceeds `replica.lag.time.max.ms`, so that the ISR changes often. A configuration may not.
            (fetches.wait_ms, fetches.timeout_ms) = (FetchSettings::default().wait_ms, FETCH_TIMEOUT_MS);
        } else if let Some(cleaner) = settings.downcast_mut::<LogCleaner>() {
            *cleaner = LogCleaner::new(CLEANER_RETRY_MS);
        } else if let Some(options) = settings.downcast_mut::<CleanerOptions>() {
            options.offset_map_bytes = if self.has_fast_cleaner { OFFSET_MAP_BYTES.1 } else { OFFSET_MAP_BYTES.0 };
        } else if let Some(groups) = settings.downcast_mut::<GroupSettings>() {
            *groups = crate::groups::settings();
            groups.share.session_timeout_ms = GroupDefault { value: 3_000, min: 0, max: 3_000 };
            groups.share.initialize_retry_interval_ms = 8_000;
        } else if let Some(transactions) = settings.downcast_mut::<TransactionSettings>() {
            transactions.first_epoch = self.profile.first_producer_epoch;
        } else if let Some(wait) = settings.downcast_mut::<odradek_tiering_tasks::TrimWait>() {
            wait.0 = Duration::from_secs(1);
        } else if let Some(limits) = settings.downcast_mut::<odradek_share::Limits>()
            && self.profile.queue.is_some_and(|queue| queue.has_few_ranges)
        {
            limits.max_waiting_ranges = 4;
        }
    }

    fn observe(&self, event: Box<dyn Any + Send>) {
        let event = match event.downcast::<StoreEvent>() {
            Ok(event) => return self.push(Output::Observed(ProcessObservation::Store(*event))),
            Err(event) => event,
        };
        match event.downcast() {
            Ok(event) => self.push(Output::Observed(ProcessObservation::ShareState(*event))),
            Err(event) => self.lock().events.push(*event.downcast().expect("an event of a replica")),
        }
    }
}

impl Clock for Host {
    fn now_ms(&self) -> Timestamp {
        let state = self.lock();
        WALL_MS + state.now as i64 + state.clock_offset_ms
    }

    fn monotonic(&self) -> MonotonicTime {
        MonotonicTime(self.lock().now as i64)
    }
}

impl clock::Random for Host {
    fn bytes(&self) -> [u8; 16] {
        let random = &mut self.lock().random;
        (u128::from(random.number()) << 64 | u128::from(random.number())).to_le_bytes()
    }
}

impl PeerTransport for Host {
    fn exchange(&self, to: BrokerId, lane: PeerLane, frame: Bytes, deadline: Duration) -> ResponseFrame {
        if matches!(lane, PeerLane::Transactions(_)) && self.per_mille(self.profile.refusals.verification) {
            return Box::pin(async { None });
        }
        let content = self.lock().sent_fetches.read_request((to, lane), &frame);
        let response = self.call(to, Request::Peer(frame, content), deadline.as_millis() as u64);
        Box::pin(async move {
            match response.await? {
                Response::Peer(frame) | Response::ReplicaFetch(frame) | Response::Answers(frame, _) => Some(frame),
                other => unreachable!("{other:?} is a response to a client"),
            }
        })
    }
}

impl QuorumNetwork for Host {
    fn send(&self, to: BrokerId, message: Message) {
        self.push(Output::SendToMember(to, message));
    }

    fn probe(&self, broker: BrokerId, done: Callback<ProbeOutcome>) {
        self.begin_call(done, |call| Output::Probe(call, broker));
    }
}

#[derive(Debug)]
pub(super) struct SimulatedLease(pub(super) std::sync::Arc<Host>);

impl LeaseClient for SimulatedLease {
    fn read(&self, done: LeaseCallback<Option<LeaseView>>) {
        self.0.begin_call(done, |call| Output::Lease(call, None));
    }

    fn write(&self, base: Option<LeaseView>, change: LeaseChange, done: LeaseCallback<WriteOutcome>) {
        self.0.begin_call(done, |call| Output::Lease(call, Some((base, change))));
    }
}
