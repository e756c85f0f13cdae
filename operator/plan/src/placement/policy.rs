// SPDX-License-Identifier: Apache-2.0
//! What automatic balancing may do, when it acts, and how it states its result.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::load::exceeds;
use super::{Measurement, Move};
use crate::planted::{Planted, PlantedBug};

/// A broker above this percentage of the mean load starts to give up load.
pub(super) const BUSY_PERCENT: i128 = 120;
/// An uneven cluster counts as even again at this percentage, so that noise does not change the verdict.
pub(super) const UNEVEN_PERCENT: i128 = 115;
/// A broker gives up load until it is at this percentage of the mean.
pub(super) const HIGH_PERCENT: i128 = 110;
/// Scaling fills a broker up to this percentage of the mean.
pub(super) const LOW_PERCENT: i128 = 90;
/// A volume is relieved if its forecast is above this percentage.
pub(super) const FULL_PERCENT: i128 = 80;

/// Whether a load is so far above the mean that it matters, which no ratio can tell: one small client takes a broker of an idle
/// cluster far above the mean. The difference is also the most that moves can gain.
///
/// `percent` is the threshold that the caller applies to the ratio. [`BUSY_PERCENT`] requires the whole `balance.min.load`, and
/// the lower thresholds require proportionally less, so that noise does not start and stop a rule at the floor either.
pub(super) fn is_significant(load: i128, mean: i128, percent: i128, measurement: Measurement) -> bool {
    let surplus = if Planted::default().has(PlantedBug::FloorForWholeLoad) { load } else { load - mean };
    surplus * (BUSY_PERCENT - 100) > i128::from(measurement.min_load) * (percent - 100)
}

/// Whether a volume needs relief. Below half of its capacity, the growth may be an import that ends in time.
pub(super) fn is_filling(used: i128, growth: i128, capacity: i128) -> bool {
    capacity > 0 && 2 * used >= capacity && exceeds(used + growth.max(0), FULL_PERCENT, capacity)
}

/// The kinds of automatic moves, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// Replicas leave a volume that is filling.
    Volume,
    /// Leaders go to the preferred zone of their topic.
    Zone,
    /// Leaders leave a busy broker.
    Leaders,
    /// Replicas leave a busy broker.
    Replicas,
}

/// The amounts that count against the daily bound of each [`Rule`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Spent {
    /// Bytes copied to relieve volumes.
    pub volume_bytes: u64,
    /// Leaders moved to their zone.
    pub zone_moves: u64,
    /// Leaders moved for load.
    pub leader_moves: u64,
    /// Bytes copied for load.
    pub replica_bytes: u64,
}

/// What the spec allows, and what earlier steps have left behind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Policy {
    /// Whether leaders move for load.
    pub moves_leaders: bool,
    /// Whether replicas are copied for load.
    pub moves_replicas: bool,
    /// Whether replicas leave volumes that are filling.
    pub relieves_volumes: bool,
    /// The brokers whose volumes can still be enlarged, and therefore need no relief.
    pub growable: BTreeSet<i32>,
    /// The maintenance window that copies for load wait for, as the end of a message; `None` if they may start.
    pub awaited_window: Option<String>,
    /// The charges of the steps of the last day.
    pub spent: Spent,
    /// [`Step::unfinished`] of the last step.
    pub unfinished: BTreeSet<(Rule, i32)>,
    /// [`Verdict::is_uneven`] of the last verdict.
    pub was_uneven: bool,
}

impl Policy {
    /// Whether the rule may take something from this broker.
    pub(super) fn allows(&self, rule: Rule, broker: i32) -> bool {
        match rule {
            Rule::Volume => self.relieves_volumes && !self.growable.contains(&broker),
            Rule::Zone => true,
            Rule::Leaders => self.moves_leaders,
            Rule::Replicas => self.moves_replicas,
        }
    }
}

/// The state of the balance. The messages contain no measured figure, so that noise does not change the status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing needs to move.
    #[default]
    Even,
    /// The loads are unknown, or have not been measured for long enough.
    Measuring(String),
    /// Moves have to wait for something that ends by itself.
    Waiting(String),
    /// Moves are starting or in progress.
    Moving(String),
    /// One partition has too much traffic for any placement.
    HotPartition(String),
    /// Only a copy would help, but copies are not allowed.
    NeedsReplicaMoves(String),
    /// A volume is filling, and no other volume can take its replicas.
    NoSpace(String),
    /// The next move would exceed a daily bound.
    LimitReached(String),
    /// Pins, zones, racks, locks or sizes prevent each move that would help.
    Constrained(String),
}

impl Verdict {
    /// The reason of the condition `Balanced`. Verdicts share a reason unless a reader has to react differently, and the
    /// message gives the cause.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Even | Self::Waiting(_) | Self::Moving(_) | Self::NoSpace(_) => self.name(),
            Self::Measuring(_) => "Waiting",
            Self::HotPartition(_) | Self::NeedsReplicaMoves(_) | Self::LimitReached(_) | Self::Constrained(_) => {
                "Uneven"
            }
        }
    }

    /// A name that differs for each kind of verdict.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Even => "Complete",
            Self::Measuring(_) => "Measuring",
            Self::Waiting(_) => "Waiting",
            Self::Moving(_) => "Moving",
            Self::HotPartition(_) => "HotPartition",
            Self::NeedsReplicaMoves(_) => "NeedsReplicaMoves",
            Self::NoSpace(_) => "NoSpace",
            Self::LimitReached(_) => "LimitReached",
            Self::Constrained(_) => "Constrained",
        }
    }

    /// Whether the cluster has an imbalance that balancing cannot correct. A verdict that does not judge the load keeps the
    /// previous answer, so that a rollout or a pause does not make an uneven cluster count as even.
    pub fn is_uneven(&self, was_uneven: bool) -> bool {
        match self {
            Self::Even | Self::Moving(_) => false,
            Self::Measuring(_) | Self::Waiting(_) | Self::NoSpace(_) => was_uneven,
            Self::HotPartition(_) | Self::NeedsReplicaMoves(_) | Self::LimitReached(_) | Self::Constrained(_) => true,
        }
    }

    /// The explanation for people. It is empty for [`Verdict::Even`].
    pub fn message(&self) -> &str {
        match self {
            Self::Even => "",
            Self::Measuring(message)
            | Self::Waiting(message)
            | Self::Moving(message)
            | Self::HotPartition(message)
            | Self::NeedsReplicaMoves(message)
            | Self::NoSpace(message)
            | Self::LimitReached(message)
            | Self::Constrained(message) => message,
        }
    }
}

/// What one round of automatic balancing does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// The moves, in the order in which they were planned. All of them belong to one rule, and start now.
    pub moves: Vec<Move>,
    /// The partitions, by topic and index, whose preferred leader is to be elected afterwards.
    pub elections: Vec<(Arc<str>, i32)>,
    /// What the moves count against the daily bounds.
    pub charge: Spent,
    /// The brokers for which a rule goes on in the next round, even if they are below its trigger by then.
    pub unfinished: BTreeSet<(Rule, i32)>,
    /// The state of the balance.
    pub verdict: Verdict,
}
