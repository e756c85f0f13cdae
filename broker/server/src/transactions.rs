// SPDX-License-Identifier: Apache-2.0
//! Transactions across brokers (KIP-98, KIP-890): what the coordinators of this broker need from others, and what its
//! partitions need from coordinators.
//!
//! - `verification_sender`: partitions ask whether a producer's transaction includes them.
//! - `verification_handler`: the coordinators' answers.
//! - `markers`: coordinators end transactions in their partitions.
//! - `abandoned`: partitions abort transactions that no coordinator will end.
//!
//! The decisions are in `odradek_transactions`.
mod abandoned;
mod markers;
mod verification_handler;
mod verification_sender;

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use self::abandoned::find;
pub use self::abandoned::{LateTransactions, late_after_ms};
pub(crate) use self::markers::write_markers;
pub(crate) use self::verification_handler::{answer_brokers, partitions, refuse_unknown, results};
use crate::broker::{Broker, TransactionInbox};

/// Starts the tasks of a broker's transactions, until `stopping`. Further calls have no effect.
pub fn spawn_tasks(broker: &Arc<Broker>, runtime: &Handle, tasks: &TaskTracker, stopping: &CancellationToken) {
    let Some(TransactionInbox { markers, verifications }) = broker.transactions.take_inbox() else { return };
    let send = markers::run(Arc::clone(broker), markers, stopping.clone());
    broker.failure.spawn(runtime, "transaction markers", tasks.track_future(send));
    let ask = verification_sender::run(Arc::clone(broker), runtime.clone(), verifications, stopping.clone());
    broker.failure.spawn(runtime, "transaction checks", tasks.track_future(ask));
    let abort = abandoned::run(Arc::clone(broker), stopping.clone());
    broker.failure.spawn(runtime, "late transactions", tasks.track_future(abort));
}
