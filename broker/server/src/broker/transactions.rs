// SPDX-License-Identifier: Apache-2.0
//! Holds the transaction coordinators of this broker, and the queues of markers and verifications that its coordinators
//! and partitions want to send. [`crate::transactions`] sends them.
use std::sync::Arc;

use odradek_coordinator_tasks::{Action, TransactionCoordinators, transaction_settings};
use odradek_metadata::BrokerSettings;
use odradek_platform::clock::Clock;
use odradek_replication_tasks::{PendingVerification, VerificationQueue};
use odradek_transactions::{SharedResponses, TransactionCoordinator};
use odradek_wire::ErrorCode;
use odradek_wire::messages::AddPartitionsToTxnResult;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::shared_responses::SharedRequests;

#[derive(Debug)]
pub struct Transactions {
    pub coordinators: Arc<TransactionCoordinators>,
    /// The markers that coordinators send to this broker.
    pub(crate) marker_writes: Arc<SharedRequests<ErrorCode>>,
    /// The verifications that partitions send to this broker.
    pub(crate) answers: Arc<SharedRequests<AddPartitionsToTxnResult>>,
    inbox: Mutex<Option<TransactionInbox>>,
}

/// What other brokers have to be asked for.
#[derive(Debug)]
pub(crate) struct TransactionInbox {
    /// The markers of the coordinators.
    pub(crate) markers: mpsc::UnboundedReceiver<Action<TransactionCoordinator>>,
    /// The verifications of partitions.
    pub(crate) verifications: mpsc::UnboundedReceiver<PendingVerification>,
}

impl Transactions {
    /// Without coordinators. Partitions send their verifications to the returned channel.
    pub(super) fn new(
        settings: &BrokerSettings,
        memory_bytes: usize,
        clock: Arc<dyn Clock>,
        runtime: Handle,
    ) -> (Self, VerificationQueue) {
        let marker_writes = SharedRequests::new(SharedResponses::for_markers(), Arc::clone(&clock));
        let answers = SharedRequests::new(SharedResponses::for_verifications(), Arc::clone(&clock));
        let (coordinators, markers) =
            TransactionCoordinators::new(transaction_settings(settings, memory_bytes), clock, runtime);
        let (asking, verifications) = mpsc::unbounded_channel();
        let inbox = Mutex::new(Some(TransactionInbox { markers, verifications }));
        (Self { coordinators, marker_writes, answers, inbox }, asking)
    }

    /// The inbox, for the first caller.
    pub(crate) fn take_inbox(&self) -> Option<TransactionInbox> {
        self.inbox.lock().take()
    }
}
