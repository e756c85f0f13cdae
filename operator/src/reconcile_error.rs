// SPDX-License-Identifier: Apache-2.0
//! The error that aborts the reconciliation of a resource.

use std::time::Duration;

use thiserror::Error;

use crate::calls::CallError;

/// Why a reconciliation was aborted.
#[derive(Debug, Error)]
pub enum ReconcileError {
    /// A call failed that all other steps depend on.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The reconciliation took too long.
    #[error("the reconciliation did not end within {limit:?}")]
    TimedOut {
        /// The timeout.
        limit: Duration,
    },
}
