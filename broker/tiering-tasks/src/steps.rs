// SPDX-License-Identifier: Apache-2.0
//! Sends and answers the private request BackupStep, with which the bucket manager drives a cut, a flush or a restore on
//! all brokers.
use std::fmt::Debug;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use odradek_log::LeaderEpochs;
use odradek_model::{BrokerEpoch, BrokerId, BucketState, LeaderEpoch, LocalStart, Offset, TopicId, TopicIdPartition};
use odradek_partition::{Isolation, OffsetSpec};
use odradek_peers::PeerLane;
use odradek_platform::threads::on_blocking_thread;
use odradek_replication_tasks::{Replica, TieredFacts};
use odradek_tiering::upload::backup_diverges;
use odradek_wire::private::{BackupStepRequest, BackupStepResponse, StepPartition};
use tokio::time::{sleep, timeout};

use crate::backups::download::Downloads;
use crate::context::Context;
use crate::holds::Holds;

/// How long a broker may take for one request.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Shorter than [`STEP_TIMEOUT`], so that the bucket manager learns which partitions are done.
const LOWERING_TIMEOUT: Duration = Duration::from_secs(8);
/// How often a broker looks for the last markers of earlier commits before it answers. Markers take a few milliseconds.
const DRAIN_CHECKS: usize = 100;
const DRAIN_PAUSE: Duration = Duration::from_millis(1);
/// The result for a partition about which the bucket manager has to ask again.
const NOT_YET: i64 = -1;

/// The part of a restore that the group coordinator carries out.
pub trait LowerOffsets: Debug + Send + Sync {
    /// Lowers each offset in this partition of `__consumer_offsets` that lies above the restored end of its own partition. The
    /// future succeeds once all changes are committed. It may be dropped before, and the call may be repeated.
    fn lower(&self, journal: i32) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send + '_>>;
}

/// The part of a cut that the transaction coordinators carry out. Each journal is a partition of `__transaction_state`.
pub trait HoldCommits: Debug + Send + Sync {
    /// Lets the commits of a coordinator wait, unless they already do for this cut. Returns whether all earlier commits have their
    /// markers, or `None` if the hold is impossible or has ended.
    fn hold(&self, journal: i32, leader_epoch: LeaderEpoch, cut_id: i64) -> Option<bool>;

    /// Ends the hold, and returns whether it has lasted until now. The call may be repeated.
    fn release(&self, journal: i32, cut_id: i64) -> bool;
}

/// A broker's response to a step, or the reason why there is none.
pub(crate) type StepFuture<'a> = Pin<Box<dyn Future<Output = Result<BackupStepResponse, String>> + Send + 'a>>;

/// The bucket manager's way to the brokers.
pub(crate) trait Steps: Debug + Send + Sync {
    /// Asks a broker about any number of partitions. The response contains one result for each, all from the same broker epoch.
    fn ask_about_cut<'a>(
        &'a self,
        broker: BrokerId,
        kind: i8,
        cut_id: i64,
        keys: &'a [(TopicIdPartition, LeaderEpoch)],
    ) -> StepFuture<'a>;

    /// The same for a step that belongs to no cut.
    fn ask<'a>(&'a self, broker: BrokerId, kind: i8, keys: &'a [(TopicIdPartition, LeaderEpoch)]) -> StepFuture<'a> {
        self.ask_about_cut(broker, kind, 0, keys)
    }
}

/// Answers for this broker, and calls the others.
#[derive(Debug)]
pub(crate) struct BrokerSteps {
    context: Arc<Context>,
    pub(crate) downloads: Arc<Downloads>,
    pub(crate) lowering: OnceLock<Arc<dyn LowerOffsets>>,
    pub(crate) commits: OnceLock<Arc<dyn HoldCommits>>,
    pub(crate) holds: Arc<Holds>,
    /// Identifies this process in the broker's registration, once it serves.
    incarnation: OnceLock<u128>,
}

impl BrokerSteps {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        let holds = Arc::new(Holds::new(Arc::clone(&context.replicas)));
        let (lowering, commits, incarnation) = (OnceLock::new(), OnceLock::new(), OnceLock::new());
        Self { context, downloads: Arc::default(), lowering, commits, holds, incarnation }
    }

    /// Begins to answer. The metadata must contain the registration of this process by now.
    pub(crate) fn start(&self) {
        let replicas = &self.context.replicas;
        if let Some(broker) = replicas.image().broker(replicas.id) {
            self.incarnation.get_or_init(|| broker.incarnation.as_u128());
        }
    }

    /// The broker epoch, unless the registration belongs to an earlier or a later process, whose logs may differ.
    fn own_epoch(&self) -> Option<BrokerEpoch> {
        let (incarnation, image) = (*self.incarnation.get()?, self.context.replicas.image());
        let broker = image.broker(self.context.replicas.id)?;
        (broker.incarnation.as_u128() == incarnation).then_some(broker.epoch)
    }

    pub(crate) async fn answer(&self, request: BackupStepRequest) -> BackupStepResponse {
        let BackupStepRequest { kind, mut partitions, cut_id } = request;
        partitions.truncate(BackupStepRequest::MAX_PARTITIONS);
        let mut results = vec![NOT_YET; partitions.len()];
        let Some(broker_epoch) = self.own_epoch() else {
            return BackupStepResponse { broker_epoch: -1, free_bytes: -1, results, ..BackupStepResponse::default() };
        };
        if cut_id != 0 {
            return BackupStepResponse {
                broker_epoch,
                free_bytes: -1,
                ..self.answer_about_cut(kind, cut_id, partitions).await
            };
        }
        let problem = match kind {
            BackupStepRequest::FLUSH => {
                results = self
                    .for_each(partitions, |context, key, epoch| request_flush(context, key, epoch).unwrap_or(NOT_YET))
                    .await;
                self.context.round_requested.notify_one();
                None
            }
            BackupStepRequest::DOWNLOADED => {
                results =
                    self.for_each(partitions, |context, key, _| report_download(context, key).unwrap_or(NOT_YET)).await;
                self.downloads.problem()
            }
            BackupStepRequest::LOWER_OFFSETS => {
                timeout(LOWERING_TIMEOUT, self.lower_offsets(&partitions, &mut results)).await.unwrap_or_else(|_| {
                    Some("the group coordinator has not committed the lowered offsets yet".to_owned())
                })
            }
            _ => Some(format!("the broker does not know step {kind}; upgrade it")),
        };
        let replicas = Arc::clone(&self.context.replicas);
        let usage = on_blocking_thread(move || replicas.volume_usage()).await;
        let free_bytes = usage.map_or(-1, |(used, total)| i64::try_from(total - used).unwrap_or(i64::MAX));
        BackupStepResponse {
            broker_epoch,
            free_bytes,
            problem: problem.unwrap_or_default().into(),
            results,
            stable_offsets: Vec::new(),
        }
    }

    /// Commits wait during most of these steps, so they do nothing that can wait for a disk.
    async fn answer_about_cut(&self, kind: i8, cut_id: i64, partitions: Vec<StepPartition>) -> BackupStepResponse {
        let (holds, mut response) = (Arc::clone(&self.holds), BackupStepResponse::default());
        let outcome = |is_intact| if is_intact { 0 } else { BackupStepRequest::BROKEN };
        match (kind, self.commits.get()) {
            (BackupStepRequest::HOLD_RECORDS, _) => {
                let hold = move |context: &Context, key, epoch| {
                    hold_records(context, &holds, cut_id, key, epoch).unwrap_or(NOT_YET)
                };
                response.results = self.for_each(partitions, hold).await;
                self.context.round_requested.notify_one();
            }
            (BackupStepRequest::NOTE_ENDS, _) => {
                let note = move |context: &Context, key, epoch| {
                    note_end(context, &holds, cut_id, key, epoch).unwrap_or((NOT_YET, NOT_YET))
                };
                (response.results, response.stable_offsets) = self.for_each(partitions, note).await.into_iter().unzip();
                self.context.round_requested.notify_one();
            }
            (BackupStepRequest::RELEASE_RECORDS, _) => {
                response.results =
                    self.for_each(partitions, move |_, key, _| outcome(holds.release(cut_id, key))).await;
            }
            (BackupStepRequest::HOLD_COMMITS, Some(commits)) => {
                response.results = hold_commits(&**commits, cut_id, &partitions).await;
                response.problem = "the transaction coordinator is loading, or a commit still lacks markers".into();
            }
            (BackupStepRequest::RELEASE_COMMITS, Some(commits)) => {
                response.results =
                    partitions.iter().map(|one| outcome(commits.release(one.partition, cut_id))).collect();
            }
            _ => {
                response.results = vec![BackupStepRequest::BROKEN; partitions.len()];
                response.problem = format!("step {kind} is unknown; upgrade the broker").into();
            }
        }
        response
    }

    /// Runs on another thread, because it locks thousands of replicas.
    async fn for_each<T: Send + 'static>(
        &self,
        partitions: Vec<StepPartition>,
        step: impl Fn(&Context, TopicIdPartition, LeaderEpoch) -> T + Send + 'static,
    ) -> Vec<T> {
        let context = Arc::clone(&self.context);
        let result = move |asked: &StepPartition| {
            let key = TopicIdPartition { topic: TopicId(asked.topic_id), partition: asked.partition };
            step(&context, key, asked.leader_epoch)
        };
        on_blocking_thread(move || partitions.iter().map(result).collect()).await
    }

    /// Lowers the offsets where this broker leads, and fsyncs its replicas in either role. Returns the last failure.
    async fn lower_offsets(&self, partitions: &[StepPartition], results: &mut [i64]) -> Option<String> {
        let Some(port) = self.lowering.get() else { return Some("the broker has no group coordinator".to_owned()) };
        let mut problem = None;
        for (asked, result) in partitions.iter().zip(results) {
            let key = TopicIdPartition { topic: TopicId(asked.topic_id), partition: asked.partition };
            let replica = self.context.replicas.replica(key);
            let epoch = asked.leader_epoch;
            let Some(replica) = replica.filter(|replica| replica.known_leader_epoch() == Some(epoch)) else { continue };
            if replica.following().is_none()
                && let Err(reason) = port.lower(asked.partition).await
            {
                problem = Some(reason);
                continue;
            }
            *result = on_blocking_thread(move || fsync_log(&replica, epoch)).await.unwrap_or(NOT_YET);
        }
        problem
    }

    async fn send(&self, broker: BrokerId, request: BackupStepRequest) -> Result<BackupStepResponse, String> {
        let response = if broker == self.context.replicas.id {
            timeout(STEP_TIMEOUT, self.answer(request)).await.map_err(|error| error.to_string())
        } else {
            self.context
                .peers
                .call(broker, PeerLane::Admin, &request, STEP_TIMEOUT)
                .await
                .map_err(|error| error.to_string())
        };
        response.map_err(|error| format!("broker {broker} has not answered: {error}"))
    }
}

impl Steps for BrokerSteps {
    fn ask_about_cut<'a>(
        &'a self,
        broker: BrokerId,
        kind: i8,
        cut_id: i64,
        keys: &'a [(TopicIdPartition, LeaderEpoch)],
    ) -> StepFuture<'a> {
        Box::pin(ask_in_parts(broker, kind, keys, move |request| {
            self.send(broker, BackupStepRequest { cut_id, ..request })
        }))
    }
}

/// Holds the commits of these coordinators, and waits a moment for the markers of their earlier commits.
async fn hold_commits(commits: &dyn HoldCommits, cut_id: i64, journals: &[StepPartition]) -> Vec<i64> {
    let mut results = vec![NOT_YET; journals.len()];
    for _ in 0..DRAIN_CHECKS {
        for (journal, result) in journals.iter().zip(&mut results).filter(|(_, result)| **result == NOT_YET) {
            *result = match commits.hold(journal.partition, journal.leader_epoch, cut_id) {
                Some(true) => 0,
                Some(false) => NOT_YET,
                None => BackupStepRequest::BROKEN,
            };
        }
        if !results.contains(&NOT_YET) || results.contains(&BackupStepRequest::BROKEN) {
            break;
        }
        sleep(DRAIN_PAUSE).await;
    }
    results
}

/// Begins the hold of a leader, and returns its log start. A backup that contradicts the log has to be replaced first, because
/// the bucket manager compares only the ends.
fn hold_records(
    context: &Context,
    holds: &Holds,
    cut_id: i64,
    key: TopicIdPartition,
    epoch: LeaderEpoch,
) -> Option<Offset> {
    let facts = leader_facts(context, key, epoch)?;
    let start = facts.state.effective_start(facts.local_start);
    if backup_diverges(&facts.state.starting_at(start), epoch, facts.log_end, &facts.epochs) {
        request_upload(context, key, epoch, facts.log_end);
        return None;
    }
    holds.begin(cut_id, key, epoch);
    Some(start.0)
}

/// Returns the log end and the last stable offset of a leader, and asks for the upload of the records. The cut of a mirror ends
/// at its last stable offset.
fn note_end(
    context: &Context,
    holds: &Holds,
    cut_id: i64,
    key: TopicIdPartition,
    epoch: LeaderEpoch,
) -> Option<(Offset, Offset)> {
    if !holds.contains(cut_id, key, epoch) {
        hold_records(context, holds, cut_id, key, epoch)?;
    }
    let replica = context.replicas.replica(key)?;
    let (end, stable, needs_upload) = replica.inspect(|partition| {
        let state = partition.bucket_state().filter(|_| !partition.is_closed())?;
        let end = partition.leadership().filter(|led| led.leader_epoch == epoch).map(|_| partition.log_end_offset())?;
        let (end, stable) = if replica.settings().mirror_phase.has_source_producers() {
            // A new leader's high watermark may lie below records that consumers have read already (KIP-207).
            partition.view(None).ok()?.list_offset(OffsetSpec::Latest, Isolation::ReadCommitted).ok()?;
            // An unreachable source may never end its transaction. All that the log has compacted was stable once.
            let stable = partition.last_stable_offset().max(replica.compacted_end()).min(end);
            (stable, stable)
        } else {
            (end, partition.last_stable_offset())
        };
        let needs_upload = end > state.tiered_end() || state.effective_start(partition.local_start()) > state.log_start;
        Some((end, stable, needs_upload))
    })?;
    // The last stable offset of a new leader may still lag behind what it has compacted as a follower.
    holds.limit_compaction(cut_id, &replica, stable.max(replica.compacted_end()));
    // An idle partition costs no visit.
    if needs_upload {
        request_upload(context, key, epoch, end);
    }
    Some((end, stable))
}

fn leader_facts(context: &Context, key: TopicIdPartition, leader_epoch: LeaderEpoch) -> Option<TieredFacts> {
    context.replicas.replica(key)?.tiered_facts().filter(|facts| facts.leader_epoch == Some(leader_epoch))
}

fn request_upload(context: &Context, key: TopicIdPartition, leader_epoch: LeaderEpoch, end: Offset) {
    let wanted = (leader_epoch, end);
    context.requested_flushes.lock().entry(key).and_modify(|known| *known = wanted.max(*known)).or_insert(wanted);
}

/// Fsyncs a log, and returns the offset below which the volume holds the records of this epoch's leader. Blocks.
fn fsync_log(replica: &Arc<Replica>, leader_epoch: LeaderEpoch) -> Option<Offset> {
    // Above its high watermark, a follower may have records that it has yet to truncate.
    let end = replica.inspect(|partition| {
        if partition.following().is_some() { partition.high_watermark() } else { partition.log_end_offset() }
    });
    replica.flush();
    replica
        .inspect(|partition| partition.leader_epoch() == leader_epoch && partition.recovery_point() >= end)
        .then_some(end)
}

/// Returns the leader epoch of a finished refill, or 0 for the finished download of a restore.
fn report_download(context: &Context, key: TopicIdPartition) -> Option<i64> {
    let replica = context.replicas.replica(key)?;
    // In this order, a refill that begins in between cannot be taken for finished.
    let epoch = replica.refill_epoch();
    replica.is_downloaded().then_some(epoch.unwrap_or(0).into())
}

/// Asks the scheduler to upload a replica's log, and returns the log end.
fn request_flush(context: &Context, key: TopicIdPartition, leader_epoch: LeaderEpoch) -> Option<Offset> {
    let facts = leader_facts(context, key, leader_epoch)?;
    let is_prefix = is_prefix_of_log(&facts.state, leader_epoch, facts.local_start, facts.log_end, &facts.epochs);
    // An idle partition costs no visit.
    if !is_prefix || facts.log_end > facts.state.tiered_end() {
        request_upload(context, key, leader_epoch, facts.log_end);
    }
    // The bucket manager compares only the ends, so it would take any other chain that reaches the log end
    // for complete.
    is_prefix.then_some(facts.log_end)
}

/// Whether the committed chain begins at the log start, and has not diverged from the log.
fn is_prefix_of_log(
    state: &BucketState,
    leader_epoch: LeaderEpoch,
    local_start: LocalStart,
    log_end: Offset,
    epochs: &LeaderEpochs,
) -> bool {
    state.effective_start(local_start) == state.log_start && !backup_diverges(state, leader_epoch, log_end, epochs)
}

/// Sends as many requests as the partitions need, but at least one, and joins the responses.
async fn ask_in_parts<F>(
    broker: BrokerId,
    kind: i8,
    keys: &[(TopicIdPartition, LeaderEpoch)],
    send: impl Fn(BackupStepRequest) -> F,
) -> Result<BackupStepResponse, String>
where
    F: Future<Output = Result<BackupStepResponse, String>>,
{
    let (mut results, mut first_epoch) = (Vec::new(), None);
    let mut stable_offsets = Vec::new();
    loop {
        let mut partitions = Vec::new();
        for &(key, leader_epoch) in keys[results.len()..].iter().take(BackupStepRequest::MAX_PARTITIONS) {
            partitions.push(StepPartition { topic_id: key.topic.0, partition: key.partition, leader_epoch });
        }
        let count = partitions.len();
        let mut response = send(BackupStepRequest { kind, partitions, cut_id: 0 }).await?;
        if response.results.len() != count {
            return Err(format!("broker {broker} has sent {} results for {count} partitions", response.results.len()));
        }
        if *first_epoch.get_or_insert(response.broker_epoch) != response.broker_epoch {
            return Err(format!("broker {broker} has restarted between two requests"));
        }
        results.append(&mut response.results);
        stable_offsets.append(&mut response.stable_offsets);
        if results.len() == keys.len() {
            return Ok(BackupStepResponse { results, stable_offsets, ..response });
        }
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::{BackupPhase, BucketPhase, LogStart, TieredObjects, TieredPhase};

    use super::*;

    const MAX_KEYS: i32 = BackupStepRequest::MAX_PARTITIONS as i32;

    /// Asks a broker that returns the index of each partition, and whose responses pass through `edit`.
    async fn ask(count: i32, edit: fn(&mut BackupStepResponse)) -> Result<BackupStepResponse, String> {
        let keys: Vec<_> =
            (0..count).map(|partition| (TopicIdPartition { topic: TopicId::ZERO, partition }, 0)).collect();
        let send = |request: BackupStepRequest| {
            assert!(request.partitions.len() <= BackupStepRequest::MAX_PARTITIONS);
            let results = request.partitions.iter().map(|asked| i64::from(asked.partition)).collect();
            let mut response = BackupStepResponse { free_bytes: 7, results, ..BackupStepResponse::default() };
            edit(&mut response);
            std::future::ready(Ok(response))
        };
        ask_in_parts(BrokerId(1), BackupStepRequest::DOWNLOADED, &keys, send).await
    }

    #[test]
    fn a_flush_waits_while_a_backup_contains_deleted_or_truncated_records() {
        use BackupPhase::Uploading;
        use BucketPhase::{Backup, Tiered};
        use TieredPhase::Active;
        let mut objects = TieredObjects::default();
        objects.head.name.end = 50;
        for (phase, start, end, is_prefix) in [
            (Backup(Uploading), 10, 50, true),
            (Backup(Uploading), 20, 50, false),
            (Backup(Uploading), 10, 40, false),
            (Tiered(Active), 20, 50, true),
        ] {
            let state =
                BucketState { phase, generation: 2, version: 0, log_start: LogStart(10), objects: Some(objects) };
            assert_eq!(is_prefix_of_log(&state, 0, LocalStart(start), end, &LeaderEpochs::default()), is_prefix);
        }
    }

    #[tokio::test]
    async fn any_number_of_partitions_gets_its_results_in_order() {
        for count in [0, MAX_KEYS, 2 * MAX_KEYS + 1] {
            let response = ask(count, |_| {}).await.unwrap();
            assert_eq!(response.free_bytes, 7);
            assert!(response.results.into_iter().eq(0..i64::from(count)));
        }
    }

    #[tokio::test]
    async fn missing_results_and_results_of_two_processes_are_rejected() {
        assert!(ask(2, |response| response.results.clear()).await.unwrap_err().contains("0 results"));
        let restarted = ask(MAX_KEYS + 1, |response| response.broker_epoch = response.results[0]).await;
        assert!(restarted.unwrap_err().contains("restarted"));
    }
}
