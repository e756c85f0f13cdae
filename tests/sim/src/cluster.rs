// SPDX-License-Identifier: Apache-2.0
//! Random histories of whole clusters, in which time, the network, the disks and the API server are simulated.
//!
//! The brokers are the product's own, with all their tasks. A run creates a cluster and its topics, goes through a
//! period with faults, and ends with a period without faults. The faults and changes are:
//!
//! - Processes are killed, paused and stopped, individually and in rolling restarts.
//! - One machine or all machines lose power, and machines lose their data directories.
//! - Disks fill up, and crash in the middle of a call. Logs are damaged while their broker is down, and volumes are
//!   restored from snapshots.
//! - Links are slow, or cut in one or both directions. Messages are lost or delayed, and leaders read fetch requests
//!   long after the followers have abandoned them. Fetch requests arrive twice, and leaders lose their fetch sessions.
//! - The API server is unreachable, throttles requests, loses responses and applies writes late. The Lease is deleted,
//!   restored from a backup, and overwritten by other software.
//! - Clocks jump.
//! - Brokers join and are removed. Topics are created and deleted, partitions are added and reassigned, leaders are
//!   moved back and forth, and retention deletes segments.
//! - Brokers stay offline, and new replicas keep copying, for longer than `delete.retention.ms`.
//!
//! The workload runs throughout: producers with acks=all, 1 and 0, consumers that fetch from their own rack, groups
//! that commit offsets, a client that deletes records, and an administrator. Each broker compacts its logs of some
//! topics, including the group coordinators' logs.
//!
//! In runs with a [`QueueProfile`], the workers, the producer and the administrator of a queue replace most of these clients.
//! In runs with a [`TieredProfile`], a few of the clients use tiered topics, and the object store has faults too.
//! Runs with a [`BackupProfile`] do not recover from their faults: they lose the cluster or a topic, and restore it.
//! In runs with a [`MirrorProfile`], the cluster copies the topics of a model of another cluster, and then takes them over.
//!
//! A broker whose metadata stops advancing must be fenced. Runs with [`Emphasis::Links`] begin with link faults only,
//! and must recover while all links are slow (see `links`).
//!
//! # The budget
//!
//! The budget is the set of faults that the cluster must survive. Within it, no record acknowledged with acks=all may
//! be lost, and after the faults every partition must have a leader and all its replicas. The budget allows any number
//! of killed, paused and stopped processes. It also allows one machine to lose power, its data directory or part of one
//! log, provided that each partition had another in-sync replica and nothing else breaks until the machine is back. At
//! all times, every replica that may be elected must hold all records that a client knows to be committed, and no
//! record whose deletion was acknowledged.
//!
//! The same guarantees hold when the volume of one broker is restored from an earlier snapshot, even if all brokers
//! were down in the meantime. The other replicas and another voter must have been complete, and nothing else may break
//! until the broker is in sync. Some runs end by breaking that rule: the only other replica is damaged and absent, and must
//! then keep the last copy of the records (see `faults::last_copy`).
//!
//! Further losses of power, including on all machines at once, may lose records that no replica has fsynced, except in
//! topics with `flush.messages=1`. Every partition must still get a leader again, and that leader must hold all
//! committed records that any candidate still holds (replication.md, "Loss of power").
//!
//! Further losses of data directories and logs ([`Emphasis::Beyond`]) may leave a partition without a leader. The same
//! can happen if a partition's only log is lost, or if another fault occurs before a broker with a lost log is back.
//!
//! A data directory is lost only while another voter holds the same metadata and the Lease is not lost, because
//! repairing the Lease without a controller needs answers from all voters. Bits are flipped where log recovery looks,
//! which is above the recovery point of a log that was not closed. They are also flipped below the recovery point, but
//! only while another replica can repair the log. Recovery does not find that damage, so it is left to the scrubber or,
//! as in Kafka, to the next reader.
//!
//! Runs with [`Emphasis::Faultless`] inject none of these faults. In those runs no transaction may fail, and a
//! transaction may stop making progress only while a partition that it needs is stalled.
//!
//! # What is not the product's own code
//!
//! `process.rs` and its modules stand in for the operating system: threads, timers and sockets. The clients are
//! simulated too. One group uses the members and the checker of [`crate::groups`]. Every other group has at most one
//! live member, which reads only the offsets that it has committed itself.

mod faults;
mod folder;
mod links;
mod message;
mod observation;
mod oracle;
mod peer_frames;
mod process;
mod profile;
mod record;
mod run;
mod scheduler;
mod source;
mod store;
mod verifier;
mod workload;
mod world;

pub use profile::{
    BackupProfile, Emphasis, LocalRetention, MirrorEnding, MirrorProfile, PartialFault, Planted, Profile, QueueProfile,
    Refusals, RestoreTarget, ReusedTopic, SpecialCommands, TieredProfile, TieredWorkload,
};
pub use run::run;
