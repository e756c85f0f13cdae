// SPDX-License-Identifier: Apache-2.0
//! Notices that a request failed because this broker stopped being the controller while it handled the request.
//!
//! Kafka's brokers send such a request to the next controller (KIP-590), so some clients do not expect `NOT_CONTROLLER`.
//! Each API puts that error into other fields of its response. It is therefore noted where it arises, for the current task.
use std::cell::Cell;

use odradek_peers::controller::ControllerError;

tokio::task_local! {
    static HAS_HANDED_OVER: Cell<bool>;
}

/// Runs the handler of a request. Returns `None` instead of its response if the next controller has to answer.
pub(crate) async fn unless_handed_over<T>(handler: impl Future<Output = T>) -> Option<T> {
    let observed = async {
        let response = handler.await;
        (!HAS_HANDED_OVER.with(Cell::get)).then_some(response)
    };
    HAS_HANDED_OVER.scope(Cell::new(false), observed).await
}

/// Notes the error of a command. Outside of [`unless_handed_over`], this does nothing.
pub(super) fn note(error: &ControllerError) {
    if matches!(error, ControllerError::NotController { .. }) {
        _ = HAS_HANDED_OVER.try_with(|has_handed_over| has_handed_over.set(true));
    }
}
