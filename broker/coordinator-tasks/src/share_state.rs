// SPDX-License-Identifier: Apache-2.0
//! The share coordinators of this broker. Each one uses a partition of `__share_group_state` as its log.
use std::sync::Arc;

use odradek_model::Account;
use odradek_share_state::{Operation, ShareCoordinator, ShareKey, StateError, StateResult};

use super::Coordinators;

/// The share coordinators of this broker.
pub type ShareCoordinators = Coordinators<ShareCoordinator>;

impl ShareCoordinators {
    /// Handles an operation. Waits until the journal commits or refuses it, so the caller needs a deadline. Unless
    /// `account` is the common one, the share partition is charged to it from now on.
    ///
    /// # Errors
    /// Returns [`StateError::Unavailable`] if this broker is not the coordinator or cannot serve the operation now. The
    /// other variants say why the coordinator rejected the operation, for example because of a fenced epoch.
    pub async fn execute(self: &Arc<Self>, account: &Account, key: ShareKey, operation: Operation) -> StateResult {
        let response =
            self.request(account, &key.coordinator_key(), (key, operation)).ok_or(StateError::Unavailable)?;
        response.await.unwrap_or(Err(StateError::Unavailable))
    }

    /// All share partitions that have state, with their accounts. Locks one coordinator at a time.
    pub fn share_partitions(&self) -> Vec<(ShareKey, Account)> {
        let mut keys = Vec::new();
        for hosted in self.all() {
            let state = hosted.lock();
            keys.extend(state.coordinator.machine().keys().map(|(key, account)| (key.clone(), account.clone())));
        }
        keys
    }

    /// See [`ShareCoordinator::pending_dead_letters`].
    pub fn pending_dead_letters(&self) -> Vec<ShareKey> {
        self.all().iter().flat_map(|hosted| hosted.lock().coordinator.machine().pending_dead_letters()).collect()
    }
}
