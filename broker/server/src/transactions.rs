// SPDX-License-Identifier: Apache-2.0
//! Holds the transaction coordinators of this broker, and carries the messages between brokers that transactions need
//! (KIP-98, KIP-890): from this broker's coordinators to other brokers, and from its partitions to coordinators.
//!
//! This part needs the replicas, to which it appends markers, and the connections to the other brokers. It passes markers
//! for `__consumer_offsets` to the group coordinators. The decisions are made in `odradek_transactions`.
//!
//! - `verification_sender` asks coordinators whether a producer's transaction includes a partition of this broker.
//! - `verification_handler` answers these questions for the coordinators of this broker.
//! - `markers` sends and writes the markers with which coordinators end transactions in their partitions.
//! - `abandoned` lets partitions abort transactions that no coordinator will end.
//! - `producer_ids` allocates the ids of idempotent and transactional producers.
mod abandoned;
mod markers;
mod producer_ids;
mod verification_handler;
mod verification_sender;

use std::sync::Arc;

use odradek_coordinator_tasks::{Action, GroupCoordinators, TransactionCoordinators, transaction_settings};
use odradek_metadata::BrokerSettings;
use odradek_peers::Peers;
use odradek_platform::failure::FatalFailure;
use odradek_replication_tasks::{PendingVerification, Replicas};
use odradek_transactions::{SharedResponses, TransactionCoordinator};
use odradek_wire::ErrorCode;
use odradek_wire::messages::AddPartitionsToTxnResult;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::abandoned::LateTransactions;
pub(crate) use self::abandoned::find;
pub(crate) use self::markers::write_markers;
use self::producer_ids::ProducerIdManager;
pub(crate) use self::verification_handler::{answer_brokers, partitions, refuse_unknown, results};
use crate::metrics::Metrics;
use crate::shared_responses::SharedRequests;

/// The state of transactions on one broker.
#[derive(Debug)]
pub struct Transactions {
    pub coordinators: Arc<TransactionCoordinators>,
    /// The age in milliseconds at which a transaction is late.
    pub late_after_ms: i64,
    pub(crate) producer_ids: ProducerIdManager,
    /// The markers that coordinators send to this broker.
    marker_writes: Arc<SharedRequests<ErrorCode>>,
    /// The verifications that partitions send to this broker.
    answers: Arc<SharedRequests<AddPartitionsToTxnResult>>,
    /// `None` once the tasks have started.
    inbox: Mutex<Option<Inbox>>,
    replicas: Arc<Replicas>,
    publishing: Arc<Mutex<()>>,
    groups: Arc<GroupCoordinators>,
    peers: Arc<Peers>,
    metrics: Arc<Metrics>,
    failure: Arc<FatalFailure>,
}

/// The messages that wait to be sent to other brokers.
#[derive(Debug)]
struct Inbox {
    /// The markers of the coordinators.
    markers: mpsc::UnboundedReceiver<Action<TransactionCoordinator>>,
    verifications: mpsc::UnboundedReceiver<PendingVerification>,
}

/// What [`Transactions`] needs from the rest of the broker.
pub(crate) struct TransactionsParts<'a> {
    pub(crate) settings: &'a BrokerSettings,
    /// The memory for all transactional ids.
    pub(crate) memory_bytes: usize,
    pub(crate) replicas: Arc<Replicas>,
    /// The verifications that the replicas request.
    pub(crate) verifications: mpsc::UnboundedReceiver<PendingVerification>,
    /// Held while the broker applies a metadata image. This part only checks whether it is held.
    pub(crate) publishing: Arc<Mutex<()>>,
    pub(crate) groups: Arc<GroupCoordinators>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) failure: Arc<FatalFailure>,
    pub(crate) runtime: Handle,
}

impl Transactions {
    /// No coordinator is loaded until this broker leads a partition of `__transaction_state`.
    pub(crate) fn new(parts: TransactionsParts<'_>) -> Self {
        let clock = &parts.replicas.clock;
        let settings = transaction_settings(parts.settings, parts.memory_bytes);
        let (coordinators, markers) = TransactionCoordinators::new(settings, Arc::clone(clock), parts.runtime);
        Self {
            coordinators,
            late_after_ms: abandoned::late_after_ms(parts.settings),
            producer_ids: ProducerIdManager::default(),
            marker_writes: SharedRequests::new(SharedResponses::for_markers(), Arc::clone(clock)),
            answers: SharedRequests::new(SharedResponses::for_verifications(), Arc::clone(clock)),
            inbox: Mutex::new(Some(Inbox { markers, verifications: parts.verifications })),
            replicas: parts.replicas,
            publishing: parts.publishing,
            groups: parts.groups,
            peers: parts.peers,
            metrics: parts.metrics,
            failure: parts.failure,
        }
    }

    /// Starts the tasks, which run until `stopping`. Further calls have no effect.
    pub fn spawn_tasks(self: &Arc<Self>, runtime: &Handle, tasks: &TaskTracker, stopping: &CancellationToken) {
        let Some(Inbox { markers, verifications }) = self.inbox.lock().take() else { return };
        let send = markers::run(Arc::clone(self), markers, stopping.clone());
        self.failure.spawn(runtime, "transaction markers", tasks.track_future(send));
        let ask = verification_sender::run(Arc::clone(self), runtime.clone(), verifications, stopping.clone());
        self.failure.spawn(runtime, "transaction checks", tasks.track_future(ask));
        let abort = abandoned::run(Arc::clone(self), stopping.clone());
        self.failure.spawn(runtime, "late transactions", tasks.track_future(abort));
    }
}
