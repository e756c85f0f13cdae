// SPDX-License-Identifier: Apache-2.0
//! The communication between brokers that transactions need (KIP-98, KIP-890): from this broker's coordinators to other
//! brokers, and from its partitions to coordinators.
//!
//! - `verification_sender` asks coordinators whether a producer's transaction includes a partition of this broker.
//! - `verification_handler` answers these questions for the coordinators of this broker.
//! - `markers` sends and writes the markers with which coordinators end transactions in their partitions.
//! - `abandoned` lets partitions abort transactions that no coordinator will end.
//!
//! The decisions are made in `odradek_transactions`.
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
