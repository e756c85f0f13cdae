// SPDX-License-Identifier: Apache-2.0
//! The coordinator's settings (`TransactionStateManagerConfig`).

use odradek_coordinator::MemoryBudget;
use odradek_model::ProducerEpoch;

use crate::planted::Planted;

/// Settings of a [`TransactionCoordinator`](crate::TransactionCoordinator). Except for the maximum timeout, the defaults
/// are Kafka's.
#[derive(Clone, Debug)]
pub struct TransactionSettings {
    /// `transaction.max.timeout.ms`: maximum timeout that a producer may ask for. Kafka's default is 15 minutes; here it is
    /// 1 hour, which Flink asks for by default.
    pub max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`: time without a change after which a transactional id is removed.
    pub id_expiration_ms: i64,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`: interval between checks for transactions that have
    /// exceeded their timeout.
    pub abort_interval_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`: interval between checks for expired ids.
    pub expiration_interval_ms: i64,
    /// How long a request waits for another change of its transactional id before it is refused with
    /// `CONCURRENT_TRANSACTIONS`. Kafka refuses it at once, and its clients wait for 20 ms or more before they repeat it.
    pub concurrent_wait_ms: i64,
    /// The memory for transactional ids, which all transaction coordinators of a broker share.
    pub memory: MemoryBudget,
    /// The planted bug, which only tests can switch on. It is a setting because each load creates a new coordinator.
    pub planted: Planted,
    /// The first epoch of a new transactional id. It is 0, except for tests that have to reach the last epoch.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub first_epoch: ProducerEpoch,
}

impl Default for TransactionSettings {
    fn default() -> Self {
        Self {
            max_timeout_ms: 3_600_000,
            id_expiration_ms: 7 * 24 * 3_600_000,
            abort_interval_ms: 10_000,
            expiration_interval_ms: 3_600_000,
            concurrent_wait_ms: 100,
            memory: MemoryBudget::default(),
            planted: Planted::default(),
            #[cfg(any(test, feature = "planted-bugs"))]
            first_epoch: 0,
        }
    }
}

impl TransactionSettings {
    #[cfg(any(test, feature = "planted-bugs"))]
    pub(crate) fn first_epoch(&self) -> ProducerEpoch {
        self.first_epoch
    }

    #[cfg(not(any(test, feature = "planted-bugs")))]
    #[allow(clippy::unused_self, reason = "the same call as in tests")]
    pub(crate) const fn first_epoch(&self) -> ProducerEpoch {
        0
    }
}
