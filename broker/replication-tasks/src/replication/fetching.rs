// SPDX-License-Identifier: Apache-2.0
//! The tasks of a fetcher (`ReplicaFetcherThread`): send its requests to the leader, pass the responses to the
//! replicas, and report each outcome to the fetcher.
use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use odradek_model::{BrokerEpoch, TopicId, TopicIdPartition};
use odradek_partition::{FetchPlan, FollowerStep, LeaderFetchResponse, LeaderOffsets, OffsetsPlan};
use odradek_platform::threads::{RunningWork, finished};
use odradek_replication::{
    FetchMetadata, FetchSettings, FetcherId, FetcherRequest, FetcherStep, Lane, PartitionFetchOutcome,
    PartitionRequest, ReplicaTask, ResponseLoad, SessionError,
};
use odradek_wire::messages::{
    EARLIEST_TIMESTAMP, FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, LATEST_TIMESTAMP,
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, PartitionData, ReplicaState,
};
use odradek_wire::{ErrorCode, Records};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout, timeout_at};

use super::{ReplicaClientError, SharedFetcher, TaskContext, sleep_for, time_until};
use crate::replica::Replica;
use crate::replicas::{Replicas, TopicReplicas};

/// Responses with more records are written on a blocking thread, so that a follower that catches up does not delay
/// the threads that serve clients. A producer's five batches of 64 KiB are fewer, and take 0.2 ms.
const MAX_INLINE_BYTES: usize = 512 << 10;

/// How long the partitions of a response wait for one another's writes.
const SLOW_WRITE: Duration = Duration::from_millis(20);

/// How long a fetcher waits until another one has appended its response, before it hands each partition over to a thread.
/// Several hundred appends take as long.
const TURN_WAIT: Duration = Duration::from_millis(2);

/// Finds replicas. Remembers the last topic, since successive partitions mostly have the same one.
struct ReplicaLookup<'a> {
    replicas: &'a Replicas,
    topic: Option<Arc<TopicReplicas>>,
}

impl ReplicaLookup<'_> {
    fn find(&mut self, key: TopicIdPartition) -> Option<&Arc<Replica>> {
        if self.topic.as_ref().is_none_or(|topic| topic.id != key.topic) {
            self.topic = self.replicas.topic_by_id(key.topic);
        }
        self.topic.as_ref()?.partition(key.partition)
    }
}

/// The two request loops of a fetcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestLoop {
    /// Requests for all partitions, one after another.
    Main,
    /// Requests for partitions that were added while a main request is in flight.
    Supplementary,
}

pub(super) async fn run(
    settings: FetchSettings,
    context: TaskContext,
    fetcher: Arc<SharedFetcher>,
    request_loop: RequestLoop,
) {
    let mut stopping = pin!(context.stopping.cancelled());
    let mut id = fetcher.lock().id();
    if let (RequestLoop::Supplementary, Lane::Ordinary(lane)) = (request_loop, id.lane) {
        id.lane = Lane::Supplementary(lane);
    }
    loop {
        let Some(replicas) = context.replicas.upgrade() else { return };
        let next = {
            let mut fetcher = fetcher.lock();
            if fetcher.is_empty() {
                return;
            }
            let mut lookup = ReplicaLookup { replicas: &replicas, topic: None };
            let step = |key| lookup.find(key).map_or(FollowerStep::Nothing, |replica| replica.next_step());
            let now = replicas.clock.monotonic();
            match request_loop {
                RequestLoop::Main => fetcher.next_request(now, step),
                RequestLoop::Supplementary => fetcher.next_supplementary_request(now, step),
            }
        };
        let (offsets, fetch) = match next {
            FetcherStep::Send { offsets, fetch } => (offsets, fetch),
            FetcherStep::Wait(until) => {
                let wait = until.map(|until| time_until(until, replicas.clock.as_ref()));
                drop(replicas);
                let wake = match request_loop {
                    RequestLoop::Main => &fetcher.wake,
                    RequestLoop::Supplementary => &fetcher.wake_supplementary,
                };
                tokio::select! {
                    biased;
                    () = &mut stopping => return,
                    () = wake.notified() => {}
                    () = sleep_for(wait) => {}
                }
                continue;
            }
        };
        let round = FetchRound { replicas, context: &context, fetcher: &fetcher, settings, id };
        let work = async {
            if !offsets.is_empty() {
                round.list_offsets(offsets).await;
            }
            if let Some(fetch) = fetch {
                round.fetch(fetch).await;
            }
        };
        tokio::select! {
            biased;
            () = &mut stopping => return,
            () = work => {}
        }
    }
}

/// One request and the handling of its response.
struct FetchRound<'a> {
    replicas: Arc<Replicas>,
    context: &'a TaskContext,
    fetcher: &'a Arc<SharedFetcher>,
    settings: FetchSettings,
    /// The leader and the lane.
    id: FetcherId,
}

/// A leader's response for one replica.
struct ReplicaResponse {
    replica: Arc<Replica>,
    request: PartitionRequest<FetchPlan>,
    response: LeaderFetchResponse,
    bytes: usize,
}

/// How the fetch of one partition has ended.
type Outcome = (PartitionRequest<FetchPlan>, PartitionFetchOutcome);

/// A response that a disk thread applies, with the size of its records.
type HandedOver = (PartitionRequest<FetchPlan>, usize, RunningWork<Outcome>);

/// Applies the responses of one fetch. The task that writes in place shares it with the fetcher's task, which takes over if a
/// write blocks.
struct ResponseWriter {
    replicas: Arc<Replicas>,
    fetcher: Arc<SharedFetcher>,
    is_in_session: bool,
    /// Never locked during a write.
    progress: Mutex<Progress>,
}

/// Each response of a fetch is in one of these fields.
struct Progress {
    remaining: std::vec::IntoIter<ReplicaResponse>,
    /// The response that is being written in place, with the outcome to report if the fetcher stops waiting for it.
    in_place: Option<Outcome>,
    handed_over: Vec<HandedOver>,
    outcomes: Vec<Outcome>,
}

impl FetchRound<'_> {
    /// The broker epoch to fetch with (KIP-903); `None` while the metadata has no registration of this broker.
    fn broker_epoch(&self) -> Option<BrokerEpoch> {
        Some(self.replicas.image().broker(self.replicas.id)?.epoch)
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(self.settings.timeout_ms.max(0) as u64)
    }

    fn complete_offsets(&self, request: &PartitionRequest<OffsetsPlan>, outcome: PartitionFetchOutcome) {
        let now = self.replicas.clock.monotonic();
        self.fetcher.lock().complete_request(request.key, request.plan.number, outcome, now);
    }

    async fn fetch(&self, fetch: FetcherRequest) {
        let response = match self.broker_epoch() {
            Some(epoch) => {
                let request = self.request(&fetch, epoch);
                let deadline = self.timeout() + Duration::from_millis(fetch.wait_ms.max(0) as u64);
                self.context.client.fetch(self.id, request, deadline).await
            }
            None => Err(ReplicaClientError("this broker is not registered".to_owned())),
        };
        let response = match response {
            Ok(response) if response.error_code == 0 => response,
            Ok(FetchResponse { error_code, .. }) => return self.handle_error(&fetch, error_code),
            Err(error) => return self.handle_failure(&fetch, &error),
        };
        let answered = response.responses.iter().flat_map(|topic| {
            let id = TopicId(topic.topic_id);
            topic.partitions.iter().map(move |data| TopicIdPartition { topic: id, partition: data.partition_index })
        });
        let requests = fetch.requests_of(answered, || self.fetcher.lock());
        let session_id = response.session_id;
        let mut outcomes = Vec::with_capacity(requests.len());
        let mut responses = Vec::with_capacity(requests.len());
        let mut lookup = ReplicaLookup { replicas: &self.replicas, topic: None };
        for (request, data) in
            requests.into_iter().zip(response.responses.into_iter().flat_map(|topic| topic.partitions))
        {
            let Some(request) = request else { continue };
            match self.replica_response(lookup.find(request.key), request, data) {
                Ok(response) => responses.push(response),
                Err(outcome) => outcomes.push((request, outcome)),
            }
        }
        let outcomes = self.apply(responses, fetch.session != FetchMetadata::NONE, outcomes).await;
        let by_key = outcomes.iter().map(|(request, outcome)| (request.key, *outcome));
        let load = ResponseLoad::new(self.id, &self.settings, by_key);
        let now = self.replicas.clock.monotonic();
        self.fetcher.lock().complete_fetch(&fetch, session_id, &outcomes, now);
        if let Some(load) = load
            && let Some(replication) = self.context.replication.upgrade()
        {
            replication.move_by_load(load, now);
        }
    }

    /// Handles an error of the session, or of the whole request.
    fn handle_error(&self, fetch: &FetcherRequest, code: i16) {
        let error = match ErrorCode::from_code(code) {
            Some(ErrorCode::FetchSessionIdNotFound) => SessionError::NotFound,
            Some(ErrorCode::InvalidFetchSessionEpoch) => SessionError::InvalidEpoch,
            Some(ErrorCode::FetchSessionTopicIdError) => SessionError::TopicIdMismatch,
            _ => {
                return self
                    .handle_failure(fetch, &ReplicaClientError(format!("the leader responded with error {code}")));
            }
        };
        tracing::debug!(leader = %self.id.leader, code, "fetch session rejected; starting a new one");
        let now = self.replicas.clock.monotonic();
        self.fetcher.lock().reject_fetch(fetch, error, now);
    }

    fn handle_failure(&self, fetch: &FetcherRequest, error: &ReplicaClientError) {
        let (leader, named, forgotten) = (self.id.leader, fetch.named.len(), fetch.forgotten.len());
        tracing::info!(%leader, named, forgotten, %error, "replica fetch failed; backing off");
        self.explain_failure(&fetch.named, error);
        let now = self.replicas.clock.monotonic();
        self.fetcher.lock().fail_fetch(fetch, now);
    }

    fn explain_failure<P>(&self, requests: &[PartitionRequest<P>], error: &ReplicaClientError) {
        let cause = format!("a request to the leader, broker {}, has failed: {error}", self.id.leader);
        for request in requests {
            self.replicas.explain_stall(request.key, ReplicaTask::Replication, &cause);
        }
    }

    fn explain_rejection(&self, request: &PartitionRequest<FetchPlan>, code: ErrorCode) {
        let (leader, offset) = (self.id.leader, request.plan.fetch_offset);
        let verb = if matches!(code, ErrorCode::KafkaStorageError | ErrorCode::CorruptMessage) {
            "cannot read"
        } else {
            "does not serve"
        };
        self.replicas.explain_stall(
            request.key,
            ReplicaTask::Replication,
            &format_args!("the leader, broker {leader}, {verb} its log at offset {offset}: {}", code.name()),
        );
    }

    fn request(&self, fetch: &FetcherRequest, epoch: BrokerEpoch) -> FetchRequest {
        let int = |bytes: usize| i32::try_from(bytes).unwrap_or(i32::MAX);
        let mut topics: Vec<FetchTopic> = Vec::new();
        let mut places = BTreeMap::new();
        for PartitionRequest { key, plan } in &fetch.named {
            let place = *places.entry(key.topic).or_insert_with(|| {
                topics.push(FetchTopic { topic_id: key.topic.0, ..FetchTopic::default() });
                topics.len() - 1
            });
            topics[place].partitions.push(FetchPartition {
                partition: key.partition,
                current_leader_epoch: plan.leader_epoch,
                fetch_offset: plan.fetch_offset,
                last_fetched_epoch: plan.last_fetched_epoch.unwrap_or(-1),
                log_start_offset: plan.log_start_offset,
                partition_max_bytes: int(self.settings.partition_bytes.min(fetch.request_bytes)),
                ..FetchPartition::default()
            });
        }
        let mut forgotten: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
        for key in &fetch.forgotten {
            forgotten.entry(key.topic).or_default().push(key.partition);
        }
        let forgotten = forgotten.into_iter().map(|(topic, partitions)| ForgottenTopic {
            topic_id: topic.0,
            partitions,
            ..ForgottenTopic::default()
        });
        FetchRequest {
            replica_state: ReplicaState { replica_id: self.replicas.id.0, replica_epoch: epoch },
            max_wait_ms: i32::try_from(fetch.wait_ms).unwrap_or(i32::MAX),
            min_bytes: int(self.settings.min_bytes),
            max_bytes: int(fetch.request_bytes),
            session_id: fetch.session.id,
            session_epoch: fetch.session.epoch,
            topics,
            forgotten_topics_data: forgotten.collect(),
            ..FetchRequest::default()
        }
    }

    /// Converts the response for a partition, or returns the outcome if there is nothing to apply.
    fn replica_response(
        &self,
        replica: Option<&Arc<Replica>>,
        request: PartitionRequest<FetchPlan>,
        data: PartitionData,
    ) -> Result<ReplicaResponse, PartitionFetchOutcome> {
        let replica = replica.cloned().ok_or(PartitionFetchOutcome::Failed { bytes: 0 })?;
        let (topic, index, code) = (&replica.topic, replica.index, data.error_code);
        let (diverging, records) =
            (data.diverging_epoch, data.records.and_then(Records::into_bytes).unwrap_or_default());
        let bytes = records.len();
        if code != 0 {
            self.explain_rejection(&request, ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError));
        }
        let response = match ErrorCode::from_code(code) {
            Some(ErrorCode::None) if diverging.epoch >= 0 || diverging.end_offset >= 0 => {
                LeaderFetchResponse::Diverging { epoch: diverging.epoch, end_offset: diverging.end_offset }
            }
            Some(ErrorCode::None) => {
                let high_watermark = data.high_watermark;
                let lag = high_watermark.saturating_sub(request.plan.fetch_offset).max(0);
                replica.fetch_lag.store(lag, Ordering::Relaxed);
                LeaderFetchResponse::Records { records, high_watermark, log_start_offset: data.log_start_offset }
            }
            Some(ErrorCode::OffsetOutOfRange) => LeaderFetchResponse::OutOfRange,
            Some(ErrorCode::FencedLeaderEpoch) => LeaderFetchResponse::Fenced,
            Some(ErrorCode::OffsetMovedToTieredStorage) => {
                if let Some(replication) = self.context.replication.upgrade() {
                    replication.tiered_restarts.add(self.context, request);
                }
                return Err(PartitionFetchOutcome::NotServed);
            }
            // The leader may not have applied an election yet, or already a newer one.
            Some(
                ErrorCode::NotLeaderOrFollower
                | ErrorCode::UnknownLeaderEpoch
                | ErrorCode::UnknownTopicId
                | ErrorCode::UnknownTopicOrPartition,
            ) => {
                tracing::debug!(
                    %topic, partition = index, leader = %self.id.leader, code,
                    "replica fetch rejected; retrying"
                );
                return Err(PartitionFetchOutcome::NotServed);
            }
            _ => {
                tracing::warn!(
                    %topic, partition = index, leader = %self.id.leader, code,
                    "replica fetch failed; backing off"
                );
                return Err(PartitionFetchOutcome::Failed { bytes });
            }
        };
        Ok(ReplicaResponse { replica, request, response, bytes })
    }

    /// Applies the responses, and adds their outcomes. Only a response in the fetch session is not repeated by the leader, so only
    /// such a response makes a partition leave the session if it turns out late that it was not applied.
    async fn apply(
        &self,
        responses: Vec<ReplicaResponse>,
        is_in_session: bool,
        outcomes: Vec<Outcome>,
    ) -> Vec<Outcome> {
        if responses.is_empty() {
            return outcomes;
        }
        let bytes: usize = responses.iter().map(|response| response.bytes).sum();
        let (threads, turns) = (&self.replicas.disk_threads, &self.context.append_turns);
        let turn = if bytes > MAX_INLINE_BYTES {
            None
        } else if let Ok(turn) = turns.try_acquire() {
            Some(turn)
        } else {
            timeout(TURN_WAIT, turns.acquire()).await.ok().and_then(Result::ok)
        };
        let progress = Progress { remaining: responses.into_iter(), in_place: None, handed_over: Vec::new(), outcomes };
        let writer = Arc::new(ResponseWriter {
            replicas: Arc::clone(&self.replicas),
            fetcher: Arc::clone(self.fetcher),
            is_in_session,
            progress: Mutex::new(progress),
        });
        if turn.is_some() && bytes > 0 {
            let writer = Arc::clone(&writer);
            threads.run_in_place(SLOW_WRITE, move || writer.apply_remaining(true)).await;
        }
        // If a write above has blocked, the disk threads get the partitions behind it.
        writer.apply_remaining(turn.is_some() && bytes == 0);
        drop(turn);
        let (mut outcomes, handed_over) = writer.take_results();
        let deadline = Instant::now() + SLOW_WRITE;
        for (request, bytes, applied) in handed_over {
            // A slow write continues, and then resumes the partition, or reports that it has not applied the response. The
            // other partitions go on.
            let applied = timeout_at(deadline, finished(applied)).await;
            outcomes.push(applied.unwrap_or((request, PartitionFetchOutcome::Applied { bytes })));
        }
        outcomes
    }

    /// Requests both ends of the leader's logs. That takes two requests, as one may not name a partition twice.
    async fn list_offsets(&self, requests: Vec<PartitionRequest<OffsetsPlan>>) {
        let mut ends: HashMap<TopicIdPartition, [Option<(i64, i32)>; 2]> = HashMap::new();
        let named = requests.iter().filter_map(|request| {
            let replica = self.replicas.replica(request.key)?;
            Some(((replica.topic.to_string(), replica.index), request.key))
        });
        let named: HashMap<(String, i32), TopicIdPartition> = named.collect();
        for (place, timestamp) in [EARLIEST_TIMESTAMP, LATEST_TIMESTAMP].into_iter().enumerate() {
            let request = self.offsets_request(&requests, timestamp);
            match self.context.client.list_offsets(self.id, request, self.timeout()).await {
                Ok(response) => {
                    for topic in response.topics {
                        for partition in topic.partitions.into_iter().filter(|partition| partition.error_code == 0) {
                            if let Some(key) = named.get(&(topic.name.to_string(), partition.partition_index)) {
                                ends.entry(*key).or_default()[place] = Some((partition.offset, partition.leader_epoch));
                            }
                        }
                    }
                }
                Err(error) => {
                    tracing::info!(leader = %self.id.leader, %error, "cannot list the leader's offsets; backing off");
                    self.explain_failure(&requests, &error);
                }
            }
        }
        let applied = {
            let replicas: Vec<_> = requests
                .iter()
                .map(|request| {
                    let offsets = match ends.get(&request.key) {
                        Some(&[Some((log_start, epoch)), Some((log_end, _))]) => {
                            Some(LeaderOffsets { log_start, start_epoch: (epoch >= 0).then_some(epoch), log_end })
                        }
                        _ => None,
                    };
                    (*request, self.replicas.replica(request.key).zip(offsets))
                })
                .collect();
            let all = Arc::clone(&self.replicas);
            let apply = move || replicas.into_iter().map(|response| apply_offsets(&all, response)).collect::<Vec<_>>();
            finished(self.replicas.disk_threads.append(apply)).await
        };
        for (request, outcome) in applied {
            self.complete_offsets(&request, outcome);
        }
    }

    fn offsets_request(&self, requests: &[PartitionRequest<OffsetsPlan>], timestamp: i64) -> ListOffsetsRequest {
        let mut topics: Vec<ListOffsetsTopic> = Vec::new();
        let mut places = HashMap::new();
        for PartitionRequest { key, plan } in requests {
            let Some(replica) = self.replicas.replica(*key) else { continue };
            let place = *places.entry(key.topic).or_insert_with(|| {
                topics.push(ListOffsetsTopic { name: (*replica.topic).into(), partitions: Vec::new() });
                topics.len() - 1
            });
            topics[place].partitions.push(ListOffsetsPartition {
                partition_index: key.partition,
                current_leader_epoch: plan.leader_epoch,
                timestamp,
            });
        }
        ListOffsetsRequest { replica_id: self.replicas.id.0, topics, ..ListOffsetsRequest::default() }
    }
}

impl ResponseWriter {
    /// Applies each remaining response on this thread, or hands it over to a disk thread.
    fn apply_remaining(&self, may_write_in_place: bool) {
        let threads = &self.replicas.disk_threads;
        let mut progress = self.progress.lock();
        while let Some(response) = progress.remaining.next() {
            let (request, bytes) = (response.request, response.bytes);
            let (may_block, work) = response.start(Arc::downgrade(&self.replicas));
            if may_write_in_place
                && !may_block
                && let Some(_in_place) = threads.append_in_place(&*self.replicas.clock)
            {
                progress.in_place = Some((request, PartitionFetchOutcome::Applied { bytes }));
                let (request, outcome) = MutexGuard::unlocked(&mut progress, work);
                if progress.in_place.take().is_some() {
                    progress.outcomes.push((request, outcome));
                } else if self.is_in_session {
                    self.fetcher.lock().complete_deferred(request.key, outcome);
                }
            } else {
                let (fetcher, is_in_session) = (Arc::clone(&self.fetcher), self.is_in_session);
                let deferred = move || {
                    let (request, outcome) = work();
                    if is_in_session {
                        fetcher.lock().complete_deferred(request.key, outcome);
                    }
                    (request, outcome)
                };
                progress.handed_over.push((request, bytes, threads.append(deferred)));
            }
        }
    }

    /// To be called after [`Self::apply_remaining`]. A write that is still running in place counts as applied, like a slow write of
    /// a disk thread.
    fn take_results(&self) -> (Vec<Outcome>, Vec<HandedOver>) {
        let Progress { in_place, handed_over, outcomes, .. } = &mut *self.progress.lock();
        outcomes.extend(in_place.take());
        (std::mem::take(outcomes), std::mem::take(handed_over))
    }
}

impl ReplicaResponse {
    /// Returns whether applying the response is likely to wait for the disk, and that work.
    fn start(self, replicas: Weak<Replicas>) -> (bool, impl FnOnce() -> Outcome + Send + 'static) {
        let Self { replica, request, response, bytes } = self;
        let started = replica.start_fetch_response(&request.plan, response);
        (started.may_block(), move || {
            let applied = replica.finish_fetch_response(&request.plan, started).inspect_err(|error| {
                if let Some(replicas) = replicas.upgrade() {
                    replicas.explain_stall(request.key, ReplicaTask::Replication, error);
                }
                tracing::warn!(
                    topic = %replica.topic, partition = replica.index, %error,
                    "cannot apply the leader's response; backing off"
                );
            });
            (request, PartitionFetchOutcome::of_response(&applied, bytes))
        })
    }
}

type OffsetsResponse = (PartitionRequest<OffsetsPlan>, Option<(Arc<Replica>, LeaderOffsets)>);

/// Applies the leader's offsets to the replica. Blocks.
fn apply_offsets(
    all: &Replicas,
    (request, replicas): OffsetsResponse,
) -> (PartitionRequest<OffsetsPlan>, PartitionFetchOutcome) {
    let outcome = match replicas {
        Some((replica, offsets)) => match replica.handle_offsets_response(&request.plan, offsets) {
            Ok(()) => PartitionFetchOutcome::Applied { bytes: 0 },
            Err(error) => {
                all.explain_stall(request.key, ReplicaTask::Replication, &error);
                tracing::warn!(
                    topic = %replica.topic, partition = replica.index, %error,
                    "cannot apply the leader's response; backing off"
                );
                PartitionFetchOutcome::Failed { bytes: 0 }
            }
        },
        None => PartitionFetchOutcome::Failed { bytes: 0 },
    };
    (request, outcome)
}
