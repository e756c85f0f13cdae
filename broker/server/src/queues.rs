// SPDX-License-Identifier: Apache-2.0
//! Runs queues, which Kafka calls share groups (KIP-932): the share partitions that this broker leads, and the share
//! coordinators that store their state. The decisions are made in `odradek-share` and `odradek-share-state`.
//!
//! This part needs the replicas, to find the offsets of queues and to write dead letters, and the connections to the other
//! brokers. The group coordinators manage the members of share groups, and ask this part to initialise or delete share
//! partitions. `QueuesParts` is the complete list.
//!
//! - `shards` holds the share partitions and sessions, and `leader` runs them.
//! - [`client`] calls a share coordinator or the leader of a share partition, on this broker or another one.
//! - `calls` carries these calls between brokers and answers them.
//! - `batch_cache`, `letter_limits` and `letter_target` limit the work that clients leave behind.
//! - `letter_author` checks the permissions of the client that has chosen a dead letter topic.
//! - `stalls` holds jobs back while this broker may have been replaced.
mod appended_letters;
mod batch_cache;
pub(crate) mod calls;
pub mod client;
pub mod events;
pub(crate) mod leader;
pub(crate) mod letter_author;
mod letter_limits;
mod letter_target;
mod log_epochs;
mod shards;
mod stalls;

use std::sync::Arc;

use odradek_coordinator_tasks::{GroupCoordinators, ShareCoordinators};
use odradek_groups::Job;
use odradek_metadata::BrokerSettings;
use odradek_model::{BrokerId, Planted};
use odradek_peers::Peers;
use odradek_platform::failure::FatalFailure;
use odradek_replication_tasks::Replicas;
use odradek_share_state::{ShareKey, ShareStateSettings, Writer};
use odradek_transactions::SharedResponses;
use odradek_wire::private::{ShareAnswer, ShareCall};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::appended_letters::AppendedLetters;
use self::batch_cache::BatchCache;
use self::letter_limits::LetterLimits;
use self::shards::Shards;
use self::stalls::Stalls;
use crate::client_quotas::ClientQuotas;
use crate::consumer_lag::ConsumerLag;
use crate::metrics::Metrics;
use crate::planted::PlantedBug;
use crate::request_limits::BackgroundReads;
use crate::shared_responses::SharedRequests;
use crate::tiered_reader::TieredReader;
use crate::topic_creation::TopicCreator;

/// How long a call may take with its retries. Longer than the election after a broker's end, and far below the 30 s for
/// which clients wait.
const SHARE_CALL_TIMEOUT_MS: i64 = 5_000;
/// The length of each queue of calls: one write for each of as many share partitions, 4 MB without their ranges.
const MAX_QUEUED_CALLS: usize = 16_384;
/// The largest batch of dead letters after compression: 32 times the default `max.message.bytes`, and a third of the
/// largest request.
const MAX_LETTER_BYTES: usize = 32 << 20;

/// The state of queues on one broker.
#[derive(Debug)]
pub struct Queues {
    /// The share partitions that this broker leads, and its share sessions.
    pub(crate) shards: Shards,
    pub(crate) coordinators: Arc<ShareCoordinators>,
    /// What groups ask of share coordinators. A group waits for at most one such job.
    pub(crate) group_jobs: mpsc::UnboundedSender<Job>,
    outgoing: mpsc::Sender<QueuedCall>,
    /// The other ends of `outgoing` and `group_jobs`. `None` once the tasks have started.
    receivers: Mutex<Option<Receivers>>,
    /// The calls that other brokers send to this one.
    incoming: Arc<SharedRequests<ShareAnswer>>,
    /// When the last attempt to create the coordinators' topic began. Held during an attempt.
    topic_creation: tokio::sync::Mutex<Option<Instant>>,
    letter_limits: LetterLimits,
    appended_letters: AppendedLetters,
    pub(crate) batches: BatchCache,
    pub(crate) stalls: Arc<Stalls>,
    pub(crate) planted: Planted<PlantedBug>,
    settings: Arc<BrokerSettings>,
    replicas: Arc<Replicas>,
    groups: Arc<GroupCoordinators>,
    peers: Arc<Peers>,
    topic_creator: Arc<TopicCreator>,
    pub(crate) lag: Arc<ConsumerLag>,
    reads: BackgroundReads,
    reader: TieredReader,
    quotas: Arc<ClientQuotas>,
    metrics: Arc<Metrics>,
    failure: Arc<FatalFailure>,
}

/// A call that waits for its lane. Dropping it fails it.
#[derive(Debug)]
pub(crate) struct QueuedCall {
    to: BrokerId,
    call: ShareCall,
    answer: oneshot::Sender<ShareAnswer>,
}

type Receivers = (mpsc::Receiver<QueuedCall>, mpsc::UnboundedReceiver<Job>);

/// What [`Queues`] needs from the rest of the broker.
pub(crate) struct QueuesParts {
    pub(crate) settings: Arc<BrokerSettings>,
    /// The memory for the ranges of all share partitions. The coordinators get half as much for the stored state.
    pub(crate) memory_bytes: usize,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) groups: Arc<GroupCoordinators>,
    pub(crate) peers: Arc<Peers>,
    /// Creates `__share_group_state`.
    pub(crate) topic_creator: Arc<TopicCreator>,
    /// Finds the oldest waiting record of a queue.
    pub(crate) lag: Arc<ConsumerLag>,
    pub(crate) reads: BackgroundReads,
    pub(crate) reader: TieredReader,
    /// Dead letters count against the producer quota.
    pub(crate) quotas: Arc<ClientQuotas>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) failure: Arc<FatalFailure>,
    pub(crate) runtime: Handle,
}

impl Queues {
    /// No coordinator is loaded until this broker leads a partition of `__share_group_state`.
    pub(crate) fn new(parts: QueuesParts) -> Self {
        let clock = &parts.replicas.clock;
        let stored = ShareStateSettings::new(parts.memory_bytes / 2);
        let (coordinators, _no_actions) = ShareCoordinators::new(stored, Arc::clone(clock), parts.runtime);
        let (outgoing, queued_calls) = mpsc::channel(MAX_QUEUED_CALLS);
        let (group_jobs, queued_jobs) = mpsc::unbounded_channel();
        Self {
            shards: Shards::new(&parts.settings, parts.memory_bytes),
            coordinators,
            group_jobs,
            outgoing,
            receivers: Mutex::new(Some((queued_calls, queued_jobs))),
            appended_letters: AppendedLetters::default(),
            incoming: SharedRequests::new(SharedResponses::new(SHARE_CALL_TIMEOUT_MS), Arc::clone(clock)),
            topic_creation: None.into(),
            // The largest batch, and as much for all other accounts.
            letter_limits: LetterLimits::new(2 * MAX_LETTER_BYTES),
            // A sixteenth of the memory limit, like the largest decompressed batch.
            batches: BatchCache::new(parts.memory_bytes / 4),
            stalls: Arc::new(Stalls::new(Arc::clone(&parts.replicas))),
            planted: Planted::default(),
            settings: parts.settings,
            replicas: parts.replicas,
            groups: parts.groups,
            peers: parts.peers,
            topic_creator: parts.topic_creator,
            lag: parts.lag,
            reads: parts.reads,
            reader: parts.reader,
            quotas: parts.quotas,
            metrics: parts.metrics,
            failure: parts.failure,
        }
    }

    /// The epochs with which this broker has loaded a share partition, for the checkers of the simulation.
    pub fn writer(&self, key: &ShareKey) -> Option<Writer> {
        self.shards.all[self.shards.index_of(&key.group)].state.lock().ok()?.leader.writer(key)
    }

    /// Starts the tasks for share partitions and their stored state, until `stopping`. Further calls have no effect.
    pub fn spawn_tasks(self: &Arc<Self>, runtime: &Handle, tasks: &TaskTracker, stopping: &CancellationToken) {
        let Some((queue, jobs)) = self.receivers.lock().take() else { return };
        leader::spawn_tasks(self, runtime, tasks, stopping);
        let tick = until(stopping.clone(), Arc::clone(&self.stalls).run());
        self.failure.spawn(runtime, "detection of stalls", tasks.track_future(tick));
        let carry = until(stopping.clone(), calls::lanes::run(Arc::clone(self), queue));
        self.failure.spawn(runtime, "calls for share groups", tasks.track_future(carry));
        let change = until(stopping.clone(), calls::group_jobs::run(Arc::clone(self), jobs));
        self.failure.spawn(runtime, "jobs of share groups", tasks.track_future(change));
        let resume = until(stopping.clone(), calls::resume_dead_letters(Arc::clone(self)));
        self.failure.spawn(runtime, "pending dead letters", tasks.track_future(resume));
    }
}

async fn until(stopping: CancellationToken, task: impl Future<Output = ()>) {
    stopping.run_until_cancelled(task).await;
}
