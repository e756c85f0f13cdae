// SPDX-License-Identifier: Apache-2.0
//! The share partitions and share sessions of this broker, in shards by group. [`super::leader`] drives them.
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, RandomState};
use std::sync::{Arc, Mutex};

use odradek_metadata::BrokerSettings;
use odradek_model::{MonotonicTime, TopicIdPartition};
use odradek_net::log_rate_limiter::LogRateLimiter;
use odradek_platform::simulation;
use odradek_share::{Budget, Limits, RANGE_BYTES, ShareError, ShareLeader};
use tokio::sync::{Notify, oneshot};

/// A busy group shares its lock with under 2 % of the others.
const SHARDS: usize = 64;

/// Receives the result of the acknowledgements for one partition.
pub(crate) type AcknowledgementWaiter = oneshot::Sender<Result<(), ShareError>>;

/// All shards, and the limits that they share.
#[derive(Debug)]
pub(crate) struct Shards {
    pub(crate) budget: Arc<Budget>,
    pub(super) all: Vec<Shard>,
    /// Limits the warnings about dead letters.
    pub(super) warnings: LogRateLimiter,
    /// Random, so that a client cannot choose the shard of another group.
    secret: u64,
}

#[derive(Debug)]
pub(crate) struct Shard {
    /// May be held while the lock of a replica is taken, never the reverse.
    pub(crate) state: Mutex<ShardState>,
    /// Notified when [`ShardState::timer`] becomes earlier.
    pub(crate) timer_changed: Notify,
}

#[derive(Debug)]
pub(crate) struct ShardState {
    pub(crate) leader: ShareLeader<AcknowledgementWaiter>,
    /// When the shard's task calls `tick` at the latest.
    pub(crate) timer: Option<MonotonicTime>,
    /// Requests by partition and by the address of their `Notify`; a connection has one at a time. The key lacks the group,
    /// whose name may be long: a needless wake-up is harmless.
    pub(crate) waiting: BTreeMap<(TopicIdPartition, usize), Arc<Notify>>,
}

impl Shards {
    /// `range_bytes` is the memory for the ranges of all share partitions.
    pub(super) fn new(settings: &BrokerSettings, range_bytes: usize) -> Self {
        let (max_sessions, defaults) = (settings.number("group.share.max.share.sessions") as usize, Limits::default());
        let budget = Arc::new(Budget::new(simulation::adjusted(Limits {
            max_sessions,
            max_ranges: defaults.max_ranges.min(range_bytes / RANGE_BYTES),
            ..defaults
        })));
        // A simulation has to repeat its histories.
        let secret = if simulation::current().is_some() { 0 } else { RandomState::new().hash_one(SHARDS) };
        let shard = |index| {
            let leader = ShareLeader::new(Arc::clone(&budget), hash(secret, index));
            let state = Mutex::new(ShardState { leader, timer: None, waiting: BTreeMap::new() });
            Shard { state, timer_changed: Notify::new() }
        };
        Self { all: (0..SHARDS).map(shard).collect(), budget, warnings: LogRateLimiter::default(), secret }
    }

    /// The index of a group's shard.
    pub(crate) fn index_of(&self, group: &str) -> usize {
        hash(self.secret, group) as usize % SHARDS
    }
}

fn hash(secret: u64, value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((secret, value))
}
