// SPDX-License-Identifier: Apache-2.0
//! The trait through which a leader looks up information about other brokers. Must not depend on how metadata is
//! replicated.

use std::fmt::Debug;
use std::sync::Arc;

use odradek_model::{BrokerEpoch, BrokerId};

/// State of a registered broker in the latest metadata that this broker has applied.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct BrokerStatus {
    /// Broker epoch of its registration.
    pub epoch: BrokerEpoch,
    /// Whether the controller has fenced it.
    pub fenced: bool,
    /// Whether it is in controlled shutdown.
    pub shutting_down: bool,
}

/// Looks up brokers in the metadata. Called on every append for each replica outside of the ISR, so an
/// implementation must be a lookup in memory. It may be older than the controller's state, but not newer than the
/// metadata that was passed to [`crate::Partition::become_leader`].
pub trait Brokers: Debug + Send + Sync {
    /// `None` if the broker is not registered.
    fn status(&self, broker: BrokerId) -> Option<BrokerStatus>;
}

/// The broker that hosts a replica.
#[derive(Clone, Debug)]
pub struct LocalBroker {
    pub id: BrokerId,
    /// `replica.lag.time.max.ms`: a follower that was not caught up for longer leaves the ISR.
    pub replica_lag_time_max_ms: i64,
    /// The other brokers.
    pub brokers: Arc<dyn Brokers>,
}

impl LocalBroker {
    /// Default of `replica.lag.time.max.ms`.
    pub const REPLICA_LAG_TIME_MAX_MS: i64 = 30_000;

    /// A broker without others.
    pub fn alone(id: BrokerId) -> Self {
        Self { id, replica_lag_time_max_ms: Self::REPLICA_LAG_TIME_MAX_MS, brokers: Arc::new(NoBrokers) }
    }
}

#[derive(Debug)]
struct NoBrokers;

impl Brokers for NoBrokers {
    fn status(&self, _broker: BrokerId) -> Option<BrokerStatus> {
        None
    }
}
