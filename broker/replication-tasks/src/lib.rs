// SPDX-License-Identifier: Apache-2.0
//! The replicas of one broker: their logs, and the tasks that write, fsync, replicate, compact, verify, repair and
//! delete them.
//!
//! This crate drives the state machines of `odradek-partition` and `odradek-replication`, and adds the locks, tasks and
//! disk I/O that they need. Its main callers are the broker's runtime, the request handlers in `odradek-server`, and
//! the coordinators. Start reading at `replica.rs`, then `replica_manager.rs`.
//!
//! - [`Replica`] wraps the state machine of one partition in a lock, and [`Replicas`] holds all replicas by topic.
//! - [`ReplicaManager`] opens, changes and deletes replicas as the metadata requires.
//! - [`replication`] runs the fetchers, sends ISR changes and implements read barriers.
//! - [`folder`] manages the data directory.
//! - [`load`] averages the traffic of each partition.
//!
//! This crate must not depend on sockets or on clients' requests. It reaches other brokers through traits.
mod deletion_gate;
pub mod events;
pub mod folder;
pub mod load;
mod log_cleaner;
mod metadata_cache;
pub mod metrics;
mod moved_replicas;
mod parallel;
mod repair;
mod repair_extension;
mod repair_source;
pub mod repair_steps;
mod replica;
mod replica_manager;
mod replicas;
pub mod replication;
mod scrubber;
mod traffic;
mod worklists;

pub use deletion_gate::MetadataBarrier;
pub use metadata_cache::{APPLY_TIMEOUT, MetadataCache};
pub use odradek_partition::MirrorPosition;
pub use odradek_replication::jobs::{DamageReport, DamagedReplica};
pub use odradek_replication::{RepairState, ReplicaTask, Stall};
pub use repair::ReplaceLog;
pub use repair_source::{LocalLog, RepairSource, SecureError, SecureRequest};
pub use replica::{
    AppendFailure, ConsumerView, DeferredWrite, PendingAppend, PendingDeletion, PendingVerification, ProducerHold,
    Replica, ReplicaContext, ReplicaParts, ReplicaStatus, ReplicaWatch, Replicator, RequestWait, StartedResponse,
    TieredFacts, VerificationQueue,
};
pub use replica_manager::{LOGS_PER_CREATION_STEP, ReplicaManager, ReplicaManagerParts};
pub use replicas::{Replicas, TopicReplicas};
pub use traffic::{ActiveReplicas, Traffic};
