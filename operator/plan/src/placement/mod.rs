// SPDX-License-Identifier: Apache-2.0
//! Plans which replicas move to which brokers. The plan is a pure function of the current placement, so an interrupted
//! reassignment continues from the state that the brokers report.
//!
//! [`plan`] computes all remaining moves. [`next_step`] selects the moves that may start now, so that only a few
//! partitions are copied at a time. Both treat a reassignment in progress as if it were complete.
//!
//! [`attach_loads`] adds the measured traffic to the layout, so that a plan weighs it too.
//! [`automatic_step`] plans the moves that need no request, and [`totals`] tells cheaply whether there may be any.

mod load;
mod plan;
mod policy;
mod reports;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

pub use load::{BrokerLoad, Measurement, PartitionLoad, Rates, broker_loads};
use odradek_model::{AUDIT_TOPIC, MANAGED_TOPICS};
pub use plan::automatic::automatic_step;
pub use plan::step::next_step;
pub use plan::{Obstacle, Plan, Wish, plan};
pub use policy::{Policy, Rule, Spent, Step, Verdict};
pub use reports::{BrokerReport, ReportProblem, Reports, Totals, attach_loads, totals};

/// The characters that the note of an event can hold.
const MAX_DESCRIPTION_LENGTH: usize = 250;
/// The characters of a topic's name that a description keeps in any case.
const MIN_NAME_LENGTH: usize = 60;

/// Where all replicas are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// The registered brokers, by ascending id.
    pub brokers: Vec<LayoutBroker>,
    /// The partitions of all topics.
    pub partitions: Vec<LayoutPartition>,
    /// How the loads were measured; `None` if they are unknown.
    pub measurement: Option<Measurement>,
}

/// A registered broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LayoutBroker {
    /// Broker id.
    pub id: i32,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// Whether it can copy replicas now: it is not fenced.
    pub is_alive: bool,
    /// Whether the controller refuses to put new replicas on it.
    pub is_cordoned: bool,
    /// Size and free space of its volume in bytes; `None` if the broker did not report them.
    pub space: Option<Space>,
    /// The load of serving the consumers in its own rack. These reads do not follow a leader to another broker.
    pub rack_reads: Rates,
}

/// The space of a volume in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// Size of the file system.
    pub total: u64,
    /// Free space.
    pub free: u64,
}

/// Explains [`Space::reserve`] in messages: a volume that is a folder of its node can look empty and have no space.
pub(crate) const SPACE_RULE: &str = "since a tenth of each volume's file system must stay free";

impl Space {
    fn used(self) -> u64 {
        self.total.saturating_sub(self.free)
    }

    /// The space that reassignments leave free: a tenth. Clients go on writing, and a full volume stops its broker.
    pub fn reserve(self) -> u64 {
        self.total / 10
    }
}

/// A partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct LayoutPartition {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Index of the partition.
    pub index: i32,
    /// The replicas, the preferred leader first. During a reassignment those that it leads to.
    pub replicas: Vec<i32>,
    /// Replicas that a reassignment in progress still copies.
    pub adding: Vec<i32>,
    /// Replicas that a reassignment in progress removes at its end.
    pub removing: Vec<i32>,
    /// Whether the partition has a leader, from which new replicas can copy.
    pub has_leader: bool,
    /// Size of the largest replica in bytes.
    pub bytes: u64,
    /// The part of `bytes` that is also in the bucket. A new replica does not copy it, but grows to the same size over time.
    pub uploaded_bytes: u64,
    /// Bytes that the replicas in `adding` still have to copy.
    pub bytes_to_copy: u64,
    /// The traffic and the latest moves. They are known only if the layout has a measurement.
    pub load: PartitionLoad,
    /// The preferred zone of the leader: the topic's `placement.leader.rack`.
    pub leader_rack: Option<Arc<str>>,
    /// Whether only drains and new replication factors move the partition: the topic's `placement.pinned`.
    pub is_pinned: bool,
    /// Whether a replica that is not being added is outside the ISR.
    pub is_out_of_sync: bool,
    /// Whether the first replica is in the ISR, but does not lead.
    pub awaits_election: bool,
}

impl LayoutPartition {
    /// Whether a reassignment is in progress.
    pub fn is_moving(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Whether the controller decides how many replicas the topic has.
    pub fn is_internal(&self) -> bool {
        MANAGED_TOPICS.contains(&&*self.topic) || *self.topic == *AUDIT_TOPIC
    }

    /// `topic-partition`, as Kafka's tools write it.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }

    /// The bytes that are not in the bucket, and that a new replica therefore copies.
    fn pending_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.uploaded_bytes)
    }

    /// The space that a reassignment in progress will still take on this broker.
    fn bytes_to_arrive(&self, broker: i32) -> u64 {
        if !self.adding.contains(&broker) {
            return 0;
        }
        (self.bytes_to_copy / self.adding.len() as u64).saturating_add(self.uploaded_bytes)
    }
}

/// Why a partition moves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum MoveReason {
    /// The move evens out bytes, or the numbers of replicas and leaders.
    #[default]
    Spread,
    /// A broker is leaving.
    Drain,
    /// The replication factor changes.
    Replication,
    /// The replicas spread over more racks.
    Racks,
    /// The leader goes to the preferred zone of its topic.
    Zone {
        /// The name of the zone.
        rack: Arc<str>,
    },
    /// A broker has too much load, or too little.
    Load {
        /// The id of that broker.
        broker: i32,
        /// Its hourly load before the move, in percent of the mean.
        before: u32,
        /// The same figure after the move.
        after: u32,
    },
    /// A volume is filling.
    Volume {
        /// The id of its broker.
        broker: i32,
        /// The forecast of its use before the move, in percent.
        before: u32,
        /// The same figure after the move.
        after: u32,
    },
}

impl fmt::Display for MoveReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Spread => formatter.write_str("replicas and leaders are being spread evenly"),
            Self::Drain => formatter.write_str("a broker is leaving"),
            Self::Replication => formatter.write_str("the replication factor changes"),
            Self::Racks => formatter.write_str("the replicas are being spread over more zones"),
            Self::Zone { rack } => write!(formatter, "the topic prefers leaders in zone {}", rack.escape_debug()),
            Self::Load { broker, before, after } => {
                let (before, after) = (f64::from(*before) / 100.0, f64::from(*after) / 100.0);
                write!(formatter, "broker {broker} has {before:.2} times the mean load, afterwards {after:.2}")
            }
            Self::Volume { broker, before, after } => {
                write!(
                    formatter,
                    "the volume of broker {broker} is forecast to be {before} % full, afterwards {after} %"
                )
            }
        }
    }
}

/// New replicas of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Move {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Index of the partition.
    pub index: i32,
    /// Replicas before the move.
    pub from: Vec<i32>,
    /// Replicas after it, the preferred leader first.
    pub replicas: Vec<i32>,
    /// Bytes that each added replica copies: the size of the partition without the records that are in the bucket.
    pub partition_bytes: u64,
    /// Why the partition moves.
    pub reason: MoveReason,
}

impl Move {
    /// The brokers that copy the partition.
    pub fn added(&self) -> impl Iterator<Item = i32> {
        self.replicas.iter().copied().filter(|broker| !self.from.contains(broker))
    }

    /// Number of bytes to copy; 0 if only the preferred leader changes, or replicas are removed.
    pub fn bytes(&self) -> u64 {
        self.partition_bytes.saturating_mul(self.added().count() as u64)
    }

    /// Whether only the order of the replicas changes.
    pub fn is_reordering(&self) -> bool {
        self.from.len() == self.replicas.len() && self.added().next().is_none()
    }

    /// Describes the move and its reason in at most 250 characters, such as "orders-3: leader 0 -> 2; broker 0 has 1.45
    /// times the mean load, afterwards 1.12".
    pub fn describe(&self) -> String {
        let list = |ids: &[i32]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let change = match (self.from.first(), self.replicas.first()) {
            (Some(old), Some(new)) if old != new && self.is_reordering() => format!("leader {old} -> {new}"),
            _ => format!("replicas {} -> {}", list(&self.from), list(&self.replicas)),
        };
        let rest = format!("-{}: {change}; {}", self.index, self.reason);
        let name_length = MAX_DESCRIPTION_LENGTH.saturating_sub(rest.chars().count()).max(MIN_NAME_LENGTH);
        shorten(&(shorten(&self.topic, name_length) + &rest), MAX_DESCRIPTION_LENGTH)
    }
}

/// Cuts a text to this number of characters, and marks the cut.
fn shorten(text: &str, length: usize) -> String {
    if text.chars().count() <= length {
        return text.to_owned();
    }
    text.chars().take(length - 3).chain("...".chars()).collect()
}

impl Layout {
    /// Number of partitions with a replica on the broker, including those that a reassignment adds or removes.
    pub fn replicas_on(&self, broker: i32) -> usize {
        let is_on =
            |partition: &&LayoutPartition| partition.replicas.contains(&broker) || partition.removing.contains(&broker);
        self.partitions.iter().filter(is_on).count()
    }

    /// The layout after a move is complete.
    pub fn apply(&mut self, done: &Move) {
        let found =
            self.partitions.iter_mut().find(|partition| partition.index == done.index && partition.topic == done.topic);
        if let Some(partition) = found {
            partition.replicas.clone_from(&done.replicas);
            partition.adding.clear();
            partition.removing.clear();
        }
    }

    /// The ids of all registered brokers.
    pub fn broker_ids(&self) -> BTreeSet<i32> {
        self.brokers.iter().map(|broker| broker.id).collect()
    }
}

#[cfg(test)]
mod tests;
