// SPDX-License-Identifier: Apache-2.0
//! The properties that must hold in every history of a cluster.
//!
//! The checkers see what the clients report, the metadata that brokers publish, and the disks at the end of the run.
//! They must not depend on the internals of a broker.
//!
//! - `records`: records that were acknowledged or read keep their offsets, and appear once and in order. Only records
//!   that were sent can be read. Every replica that the committed metadata allows to be elected holds all committed
//!   records. Compacted logs hold at least the newest record of each key.
//! - `removals`: no replica holds a record while lacking the tombstone or marker that cancels it, and tombstones and
//!   markers are eventually removed.
//! - `metadata`: there is one controller per controller epoch and one leader per leader epoch. Replicas in the ISR are
//!   unfenced. All brokers publish the same metadata, and it never moves backwards. A reassignment ends only when its
//!   new replicas are in sync, and a conditional one begins only if the partition is as its sender expected.
//! - `groups`: committed offsets never decrease.
//! - `queue`: each job has one owner at a time, and ends up accepted or dead.
//! - `tiered`: the records in the bucket are complete and final, and the bucket manager deletes exactly the
//!   unneeded objects.
//! - `backup`: a backup is a prefix of the committed records, and a restore reaches the recovery point.
//! - `mirror`: a mirrored partition contains one history of the source, and nothing else until the mirror ends.
//! - `security`: acknowledged changes to ACLs, credentials and quotas are never lost.
//! - `transactions`: clients with `read_committed` see committed transactions in full, and see no other transactions.
//! - `progress`: transactions neither fail nor stall without a cause.
//! - `successors`: a transaction coordinator that has been replaced acknowledges nothing.
//! - `proposals`: a partition has at most one ISR proposal in flight.
//! - `fetches`: the high watermark and the ISR are derived only from fetches in the current leader epoch. A
//!   follower that fetches at the log end stays in the ISR.
//! - `world::planned_changes`: producers without idempotence lose and repeat records only through a failure.

pub(super) mod backup;
mod fetches;
mod groups;
mod metadata;
pub(super) mod mirror;
mod progress;
mod proposals;
pub(super) mod queue;
mod records;
mod removals;
mod security;
mod successors;
pub(super) mod tiered;
mod transactions;

use std::collections::BTreeSet;

use odradek_model::{TopicId, TopicIdPartition};

use self::fetches::Fetches;
use self::groups::Groups;
use self::metadata::Metadata;
use self::progress::Progress;
use self::proposals::Proposals;
pub(super) use self::records::{Entry, Records, entries, entries_on_disk, segments_on_disk};
pub(super) use self::removals::CommittedLog;
use self::removals::Removals;
use self::security::SecurityChanges;
use self::successors::Successors;
use self::transactions::Transactions;
use super::observation::ProcessObservation;
use super::workload::{AdminCommand, Observation};
use crate::{Violation, ViolationKind};

#[derive(Debug, Default)]
pub(super) struct Oracle {
    pub(super) records: Records,
    pub(super) removals: Removals,
    pub(super) groups: Groups,
    pub(super) members: crate::groups::Checker,
    pub(super) security: SecurityChanges,
    pub(super) transactions: Transactions,
    pub(super) progress: Progress,
    pub(super) proposals: Proposals,
    pub(super) successors: Successors,
    pub(super) tiered: tiered::Tiered,
    /// The topics that transactions need.
    transaction_topics: BTreeSet<TopicId>,
    metadata: Metadata,
    fetches: Fetches,
}

impl Oracle {
    pub(super) fn observe_process(
        &mut self,
        broker: usize,
        incarnation: u64,
        observation: &ProcessObservation,
    ) -> Result<(), Violation> {
        match observation {
            ProcessObservation::Image(image) => self.metadata.check_image(broker, incarnation, image),
            ProcessObservation::Proposed(key, change) => self.proposals.check(broker, incarnation, *key, change),
            ProcessObservation::FetchAccepted(accepted) => self.fetches.check(broker, accepted),
            ProcessObservation::CaughtUp { key, fetch, until } => {
                self.fetches.note_caught_up(broker, *key, fetch, *until);
                Ok(())
            }
            ProcessObservation::UnrequestedRead(both) => Err(Violation::new(
                ViolationKind::FetchSessionDiffers,
                format!("the fetch session of leader {broker} differs from the follower's: {both}"),
            )),
            ProcessObservation::IsrShrinks { key, epochs, leaving, at } => {
                self.fetches.check_shrink(broker, *key, *epochs, leaving, *at)
            }
            ProcessObservation::Refused(key, change) => {
                self.proposals.remove(broker, incarnation, *key, change);
                Ok(())
            }
            ProcessObservation::BecameController
            | ProcessObservation::LogStartRaised { .. }
            | ProcessObservation::CompactionStarted { .. }
            | ProcessObservation::CompactionCompleted { .. }
            | ProcessObservation::CompactionAbandoned(_)
            | ProcessObservation::Recovered { .. }
            | ProcessObservation::DamageVerified(_)
            | ProcessObservation::Unreadable(..)
            | ProcessObservation::Repaired(_)
            | ProcessObservation::ShareState(_)
            | ProcessObservation::Store(_)
            | ProcessObservation::ChangeAcknowledged(_)
            | ProcessObservation::DamageReported(_) => Ok(()),
        }
    }

    pub(super) fn observe_client(&mut self, client: usize, observation: &Observation) -> Result<(), Violation> {
        match observation {
            Observation::OffsetCommitSent { offset, .. } => self.groups.commit_sent(client, *offset),
            Observation::OffsetCommitted { offset, .. } => self.groups.committed(client, *offset),
            Observation::OffsetFetched { key, offset } if !self.records.may_have_lost(*key) => {
                self.groups.check_fetched(client, *key, *offset)?;
            }
            Observation::OffsetFetched { .. } => {}
            Observation::MoveSent(sent) => self.metadata.note_move(sent),
            Observation::SecurityChangeSent(number) => self.security.sent(*number),
            Observation::AdminCommand(AdminCommand::Security(number)) => self.security.acknowledged(*number),
            other => {
                let may_have_lost = self.may_have_lost_transactions();
                // A coordinator without its last records may give a producer an earlier epoch again. Then a partition takes
                // new batches for repeated ones.
                let may_pass_for_retry = may_have_lost
                    && matches!(other, Observation::Acknowledged { values, .. } | Observation::AcknowledgedImplicitly { values, .. }
                        if self.transactions.includes(values[0]));
                if !may_pass_for_retry {
                    self.records.observe(client, other)?;
                }
                if !may_have_lost || matches!(other, Observation::SentInTransaction { .. }) {
                    self.transactions.observe(other)?;
                }
            }
        }
        Ok(())
    }

    /// Notes a topic that transactions need.
    pub(super) fn add_transaction_topic(&mut self, topic: TopicId) {
        self.transaction_topics.insert(topic);
    }

    /// Whether a loss of power may have cost records or ends of transactions: then some may never end.
    pub(super) fn may_have_lost_transactions(&self) -> bool {
        self.records.recovered_topics().any(|topic| self.transaction_topics.contains(&topic))
    }
}

fn name(key: TopicIdPartition) -> String {
    format!("partition {} of topic {}", key.partition, key.topic.0.simple())
}
