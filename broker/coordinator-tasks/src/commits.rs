// SPDX-License-Identifier: Apache-2.0
//! Waits until a coordinator's appends are committed, and reports their outcomes.
use std::sync::Arc;

use odradek_coordinator::{AppendError, AppendToken, CoordinatorMachine, append_outcome};
use odradek_log::LogAppendInfo;
use odradek_replication_tasks::{AppendFailure, Replica};

use super::{Coordinators, HostedCoordinator, StateGuard};

impl<M: CoordinatorMachine> Coordinators<M> {
    /// Reports the outcomes that are known, and starts a task that waits for the others.
    pub(super) fn report_commits(self: &Arc<Self>, hosted: &Arc<HostedCoordinator<M>>) {
        let mut state = self.lock(hosted);
        while !state.awaits_commits
            && let Some((token, pending)) = state.uncommitted.front_mut()
        {
            let (token, result) = (*token, pending.try_result());
            let Some(result) = result else {
                // What was queued just now is written when the state is unlocked, which reports it.
                if !state.must_write {
                    state.awaits_commits = true;
                    let commits = Arc::clone(self).await_commits(Arc::clone(hosted));
                    hosted.replica.failure().spawn(&self.runtime, "commits of a journal", commits);
                }
                return;
            };
            state.uncommitted.pop_front();
            self.report(hosted, &mut state, token, result);
        }
    }

    async fn await_commits(self: Arc<Self>, hosted: Arc<HostedCoordinator<M>>) {
        loop {
            let next = {
                let mut state = hosted.lock();
                let next = state.uncommitted.pop_front();
                state.awaits_commits = next.is_some();
                next
            };
            let Some((token, mut pending)) = next else { return };
            let result = pending.result().await;
            self.report(&hosted, &mut self.lock(&hosted), token, result);
        }
    }

    fn report(
        &self,
        hosted: &HostedCoordinator<M>,
        state: &mut StateGuard<'_, M>,
        token: AppendToken,
        result: Result<LogAppendInfo, AppendFailure>,
    ) {
        let outcome = append_result(&hosted.replica, result);
        state.coordinator.appended(token, outcome, self.clock.monotonic(), self.clock.now_ms());
        self.carry_out(hosted, state);
    }
}

fn append_result(replica: &Replica, result: Result<LogAppendInfo, AppendFailure>) -> Result<(), AppendError> {
    match result {
        Ok(_) => Ok(()),
        Err(AppendFailure::NotCommitted(outcome)) => append_outcome(outcome),
        Err(AppendFailure::Partition(error)) => Err(append_error(replica, &error)),
        Err(AppendFailure::Refused(_)) => unreachable!("the broker makes valid batches"),
    }
}

/// Logs that an append to the journal failed.
pub(super) fn append_error(replica: &Replica, error: &odradek_partition::AppendError) -> AppendError {
    let (topic, partition) = (&*replica.topic, replica.index);
    let outcome = AppendError::from(error);
    if outcome == AppendError::NotLeader {
        tracing::info!(%topic, partition, %error, "lost leadership of the journal; its coordinator moves to another broker");
    } else if matches!(outcome, AppendError::TransactionUnconfirmed | AppendError::ProducerFenced) {
        tracing::debug!(%topic, partition, %error, "the journal refuses the records of a transaction");
    } else {
        tracing::error!(%topic, partition, %error, "cannot append to the journal");
    }
    outcome
}
