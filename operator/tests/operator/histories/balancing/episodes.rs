// SPDX-License-Identifier: Apache-2.0
//! The episodes of a history. Each creates a reason to move partitions, disturbs the operator, and ends at rest.

use odradek_harness::Random;

use crate::support::writes::Stop;

/// An episode moves at most 18 leaders, and a stopped operator may charge them twice. All episodes together stay below the
/// daily limit of three brokers, which is 300.
const EPISODES: usize = 5;
/// A step writes the status, the throttle's annotation, the throttle, the reassignment and the election.
const WRITES_OF_A_STEP: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Need {
    /// Broker 0 leads all partitions.
    Skew,
    /// The volume of broker 0 will be full soon.
    Fill,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Disturbance {
    Nothing,
    /// A broker sends no report for a while.
    Silence,
    /// The fourth broker leaves, or a fourth broker joins.
    Scale,
    Rollout,
    PauseCluster,
    PauseRebalance,
    /// The volumes can grow for a while.
    AutoGrow,
    /// A person reassigns a partition just before the operator's move of that partition arrives.
    ManualMove,
    /// Another client writes absurd figures into the status.
    ForgedStatus,
    /// A rollout, and possibly a drain, wait for a maintenance window until the need is met.
    ClosedWindow,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Episode {
    pub(super) need: Need,
    pub(super) disturbance: Disturbance,
    /// The write at which the operator is replaced.
    pub(super) stop: Option<Stop>,
}

pub(super) fn generate(seed: u64) -> [Episode; EPISODES] {
    use Disturbance::{
        AutoGrow, ClosedWindow, ForgedStatus, ManualMove, Nothing, PauseCluster, PauseRebalance, Rollout, Scale,
        Silence,
    };
    let disturbances = [
        Nothing,
        Silence,
        Scale,
        Scale,
        Rollout,
        PauseCluster,
        PauseRebalance,
        AutoGrow,
        ManualMove,
        ForgedStatus,
        ClosedWindow,
    ];
    let mut random = Random::new(seed);
    let mut below = |end: usize| random.between(0, end as u64) as usize;
    std::array::from_fn(|_| {
        let write = 1 + below(WRITES_OF_A_STEP);
        Episode {
            need: [Need::Skew, Need::Fill][below(2)],
            disturbance: disturbances[below(disturbances.len())],
            stop: [None, Some(Stop::Before(write)), Some(Stop::After(write))][below(3)],
        }
    })
}
