// SPDX-License-Identifier: Apache-2.0
//! Random histories of whole clusters: the real metadata node, broker lifecycle, partitions with their logs, fetchers
//! and ISR proposals, over simulated time, network, disks and API server.
//!
//! A run creates a cluster and its topics, then has a time of faults, then a time without. Processes are killed, paused
//! and stopped, one by one and in rolling restarts. Machines lose power, one or all of them, or their folders. Disks
//! are full, and crash in the middle of calls; logs are damaged while their broker is down, and volumes are
//! restored from snapshots. Links are cut in one or
//! both directions and are slow; messages are lost and late, and leaders read fetches long after the followers have
//! given them up. The API server is unreachable, throttles, loses responses and applies writes late; the Lease is
//! deleted, restored from a backup, and overwritten by other software. Clocks step. Brokers join, and are removed.
//! Topics are created and deleted, partitions are added and reassigned, leaders are moved back and forth, and retention
//! deletes segments. All the while there are producers with acks=all, 1 and 0, consumers that fetch from their rack,
//! groups that commit offsets, a client that deletes records, and an administrator. Each broker compacts its logs of some
//! topics, among them the journals of the groups.
//! Brokers stay away, and new replicas copy, for longer than `delete.retention.ms`.
//!
//! A broker whose metadata stands still has to be fenced. Runs with [`Emphasis::Links`] begin with faults of links
//! alone, and have to recover while all links are slow (`links`).
//!
//! # The budget
//!
//! No record acknowledged with acks=all may be lost, and after the faults every partition has its leader and all its
//! replicas. That holds after any number of killed, paused and stopped processes, and after one machine has lost
//! power, its folder or a part of one log, if each partition had another replica in sync and nothing else breaks
//! until the machine is back. Meanwhile every replica that may be elected has all records that a client knows to be
//! committed, and none whose deletion was acknowledged.
//!
//! It also holds after the volume of one broker was restored from an earlier snapshot, even if all brokers were down meanwhile,
//! provided that the other replicas and another voter were complete and nothing else breaks until the broker is in sync.
//!
//! More losses of power, also of all machines at once, may cost records that no replica has fsynced, except for
//! topics with `flush.messages=1`. Every partition gets a leader again, which has all committed records that any
//! candidate still has (replication.md, "Loss of power").
//!
//! More losses of folders and logs ([`Emphasis::Beyond`]) may leave a partition without a leader. So does the loss of
//! the only log, and a further fault before the broker with a lost log is back.
//!
//! A folder is lost only while another voter has the same metadata and the Lease is not lost: to repair the Lease
//! without a controller takes the answers of all voters. Bits are flipped only where log recovery looks: above the
//! recovery point of a log that was not closed. Elsewhere the next reader finds the damage, as in Kafka.
//!
//! Runs with [`Emphasis::Faultless`] have none of these faults. There no transaction may fail, and none may stand still
//! unless a partition that it needs is stalled.
//!
//! # What is not the product's own code
//!
//! `process.rs` and its modules connect the state machines as the runtime and the server do, whose own connections
//! need tasks and sockets. The data folder and the clients are simulated too. One group has the members and the checker of
//! [`crate::groups`]. The others have at most one live member, which reads only the offsets that it has committed itself.

mod faults;
mod folder;
mod links;
mod message;
mod oracle;
mod process;
mod profile;
mod record;
mod run;
mod workload;
mod world;

pub use profile::{Emphasis, Planted, Profile, Refusals};
pub use run::run;
