// SPDX-License-Identifier: Apache-2.0
//! Notices that a request failed because this broker stopped being the controller while it handled the request.
//!
//! Kafka's brokers send such a request to the next controller (KIP-590), so some clients do not expect `NOT_CONTROLLER`.
//! Each API puts that error into other fields of its response. It is therefore noted where it arises, for the current task.
use std::cell::Cell;
use std::time::Duration;

use odradek_peers::controller::{ControllerError, ControllerHandle};

/// A controller that steps down rejects its commands and then publishes its status, in the same step of its thread.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

tokio::task_local! {
    static WAS_REJECTED: Cell<bool>;
}

/// Runs the handler of a request. Returns `None` instead of its response if the next controller has to answer.
pub(crate) async fn unless_controller_changes<T>(
    controller: &ControllerHandle,
    handler: impl Future<Output = T>,
) -> Option<T> {
    let observed = async { (handler.await, WAS_REJECTED.with(Cell::get)) };
    let (response, was_rejected) = WAS_REJECTED.scope(Cell::new(false), observed).await;
    if !was_rejected {
        return Some(response);
    }
    // A controller with a full volume rejects commands in the same way, but stays. Another attempt would fail too.
    let mut status = controller.status();
    let stays = tokio::time::timeout(STATUS_TIMEOUT, status.wait_for(|status| !status.is_controller)).await.is_err();
    stays.then_some(response)
}

/// Notes the error of a command. Outside of [`unless_controller_changes`], this does nothing.
pub(super) fn note(error: &ControllerError) {
    if matches!(error, ControllerError::NotController { .. }) {
        _ = WAS_REJECTED.try_with(|was_rejected| was_rejected.set(true));
    }
}
