// SPDX-License-Identifier: Apache-2.0
//! The replicas of one broker: their logs, and the tasks that write, fsync, replicate, compact, verify, repair and delete them.
//!
//! - [`Replicas`]: the replicas by topic. [`Replica`]: a partition's state machine behind a lock.
//! - [`ReplicaManager`]: opens, changes and deletes replicas as the metadata requires.
//! - [`replication`]: fetchers, ISR changes and read barriers.
//! - [`folder`]: the data folder.
//!
//! Must not depend on sockets, nor on the requests of clients: other brokers are reached through traits.
pub mod folder;
mod follower_watch;
mod log_cleaner;
mod metadata_cache;
pub mod metrics;
mod moved_replicas;
mod parallel;
mod repair;
pub mod repair_steps;
mod replica;
mod replica_manager;
mod replicas;
pub mod replication;
mod scrubber;
mod worklists;

pub use follower_watch::ChangeList;
pub use metadata_cache::{APPLY_TIMEOUT, MetadataCache};
pub use odradek_replication::RepairState;
pub use repair::{DamagedReplica, ReplaceLog};
pub use replica::{
    AppendFailure, ConsumerView, PendingAppend, PendingDeletion, PendingVerification, ProducerHold, Replica,
    ReplicaContext, ReplicaParts, ReplicaStatus, ReplicaWatch, Replicator, RequestWait, StartedResponse,
    VerificationQueue,
};
pub use replica_manager::{LOGS_PER_CREATION_STEP, ReplicaManager, ReplicaManagerParts};
pub use replicas::{Replicas, TopicReplicas};
