// SPDX-License-Identifier: Apache-2.0
//! The transaction coordinators of this broker. Each one uses a partition of `__transaction_state` as its log.
use std::sync::Arc;
use std::time::Duration;

use odradek_coordinator::MemoryBudget;
use odradek_metadata::BrokerSettings;
use odradek_model::{Account, LeaderEpoch, ProducerId};
use odradek_replication::LeadershipCheck;
use odradek_transactions::{
    EndedTransaction, HoldState, TopicPartitions, TransactionCoordinator, TransactionDescription, TransactionError,
    TransactionFilter, TransactionRequest, TransactionResponse, TransactionSettings, TransactionSummary,
};
use tokio::time::timeout;

use super::{Coordinators, HostedCoordinator};

/// The transaction coordinators of this broker.
pub type TransactionCoordinators = Coordinators<TransactionCoordinator>;

/// How long a request waits for its record. The change may still be committed later, as in Kafka. Clients give up after
/// `request.timeout.ms`, 30 s.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(25);

/// The settings of the transaction coordinators, which share `memory_bytes`.
pub fn transaction_settings(settings: &BrokerSettings, memory_bytes: usize) -> TransactionSettings {
    let number = |name: &str| settings.number(name);
    TransactionSettings {
        max_timeout_ms: number("transaction.max.timeout.ms") as i32,
        id_expiration_ms: number("transactional.id.expiration.ms"),
        abort_interval_ms: number("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
        expiration_interval_ms: number("transaction.remove.expired.transaction.cleanup.interval.ms"),
        memory: MemoryBudget::new(memory_bytes),
        ..TransactionSettings::default()
    }
}

impl TransactionCoordinators {
    /// Handles a request. The response is never [`TransactionResponse::Unconfirmed`].
    pub async fn execute(self: &Arc<Self>, request: TransactionRequest) -> TransactionResponse {
        self.execute_for(&Account::COMMON, request).await
    }

    /// Like [`Self::execute`]. If the request changes its transactional id, the id is charged to `account` from then on.
    pub async fn execute_for(self: &Arc<Self>, account: &Account, request: TransactionRequest) -> TransactionResponse {
        let not_here = request.error_response(TransactionError::NotCoordinator);
        let too_late = request.error_response(TransactionError::CoordinatorNotAvailable);
        let Some(hosted) = self.coordinator_of(request.transactional_id()) else { return not_here };
        match timeout(COMMIT_TIMEOUT, self.request_to(&hosted, account, request)).await {
            Ok(Ok(response @ TransactionResponse::Unconfirmed(_))) => {
                response.after_barrier(is_confirmed(&hosted).await)
            }
            // The coordinator was dropped with the request.
            Ok(response) => response.unwrap_or(not_here),
            Err(_) => too_late,
        }
    }

    /// The producers whose transaction includes the partition, according to the coordinator with this journal, a partition
    /// of `__transaction_state`. `None` if it is not here, loads, or cannot confirm that no other broker has replaced it.
    pub async fn producers_in(&self, journal: i32, topic: &str, partition: i32) -> Option<Vec<ProducerId>> {
        let hosted = self.coordinator_with(journal)?;
        let producers = {
            let state = hosted.lock();
            let machine = state.coordinator.machine();
            machine.check_serving().ok()?;
            machine.producers_in(topic, partition).collect()
        };
        is_confirmed(&hosted).await.then_some(producers)
    }

    /// Whether this broker coordinates the transactional id, as far as it knows.
    pub fn coordinates(&self, transactional_id: &str) -> bool {
        self.coordinator_of(transactional_id).is_some()
    }

    /// Reports partitions that need no marker of an ended transaction any more.
    pub fn markers_written(self: &Arc<Self>, transaction: &EndedTransaction, partitions: &TopicPartitions) {
        let Some(hosted) = self.coordinator_of(&transaction.transactional_id) else { return };
        let mut state = self.lock(&hosted);
        let (now, wall_ms) = (self.clock.monotonic(), self.clock.now_ms());
        let report =
            |machine: &mut TransactionCoordinator| machine.markers_written(transaction, partitions, now, wall_ms);
        state.coordinator.change(now, wall_ms, report);
        self.carry_out(&hosted, &mut state);
    }

    /// Lets the commits of the coordinator with this journal wait for a backup's cut, unless they already do. The hold is
    /// broken if the coordinator does not serve in this leader epoch.
    pub fn hold_commits(self: &Arc<Self>, journal: i32, leader_epoch: LeaderEpoch, cut_id: i64) -> HoldState {
        let Some(hosted) = self.coordinator_with(journal).filter(|hosted| hosted.leader_epoch() == leader_epoch) else {
            return HoldState::Broken;
        };
        let mut state = self.lock(&hosted);
        let (now, wall_ms) = (self.clock.monotonic(), self.clock.now_ms());
        state.coordinator.change(now, wall_ms, |machine| machine.hold_commits(cut_id, now, wall_ms));
        self.carry_out(&hosted, &mut state);
        state.coordinator.machine().hold_state(cut_id)
    }

    /// Ends such a hold, and returns whether it has lasted until now. The caller has to rule out a successor of the coordinator.
    pub fn release_commits(self: &Arc<Self>, journal: i32, cut_id: i64) -> bool {
        let Some(hosted) = self.coordinator_with(journal) else { return false };
        let mut state = self.lock(&hosted);
        let (now, wall_ms) = (self.clock.monotonic(), self.clock.now_ms());
        state.coordinator.change(now, wall_ms, |machine| machine.release_commits(cut_id, now, wall_ms));
        self.carry_out(&hosted, &mut state);
        state.coordinator.machine().has_hold_lasted(cut_id)
    }

    /// Describes a transactional id.
    ///
    /// # Errors
    /// Returns [`TransactionError::NotCoordinator`] if this broker does not coordinate the id. Also fails if the
    /// coordinator is still loading, or does not know the id.
    pub fn describe(&self, transactional_id: &str) -> Result<TransactionDescription, TransactionError> {
        let hosted = self.coordinator_of(transactional_id).ok_or(TransactionError::NotCoordinator)?;
        hosted.lock().coordinator.machine().describe(transactional_id)
    }

    /// The transactional ids that this broker coordinates.
    ///
    /// # Errors
    /// If a coordinator is loading.
    pub fn list(&self, filter: &TransactionFilter) -> Result<Vec<TransactionSummary>, TransactionError> {
        let mut transactions = Vec::new();
        let now_ms = self.clock.now_ms();
        for hosted in self.all() {
            let state = hosted.lock();
            let machine = state.coordinator.machine();
            match machine.check_serving() {
                Ok(()) => transactions.extend(machine.list(filter, now_ms)),
                Err(TransactionError::NotCoordinator) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(transactions)
    }
}

/// Whether the coordinator's journal still had no other leader when this was called, confirmed by other replicas. The
/// read barrier limits the wait.
async fn is_confirmed(hosted: &HostedCoordinator<TransactionCoordinator>) -> bool {
    match hosted.replica.confirm_leadership(hosted.leader_epoch()) {
        Some(check) => check.await == Ok(LeadershipCheck::Confirmed),
        None => true,
    }
}
