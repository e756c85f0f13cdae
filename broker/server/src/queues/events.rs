// SPDX-License-Identifier: Apache-2.0
//! Tells the checkers of the simulation about steps that no response reveals. A real broker reports nothing.
use odradek_model::TopicIdPartition;
use odradek_platform::simulation;
use odradek_share_state::{EpochOffset, ShareKey, StartAt, StateEpoch};

/// A step in the initialisation, reset or deletion of a share partition.
#[derive(Clone, Copy, Debug)]
pub struct StateEvent {
    pub partition: TopicIdPartition,
    pub state_epoch: StateEpoch,
    pub step: StateStep,
}

/// An operation is about to be sent to the share coordinator, or the coordinator has confirmed it.
#[derive(Clone, Copy, Debug)]
pub enum StateStep {
    /// With the requested start, and the offset that the partition's leader has found for it.
    Initializing(StartAt, EpochOffset),
    Initialized,
    Deleting,
    Deleted,
}

pub(super) fn report(key: &ShareKey, state_epoch: StateEpoch, step: StateStep) {
    if let Some(simulator) = simulation::current() {
        simulator.observe(Box::new(StateEvent { partition: key.partition, state_epoch, step }));
    }
}
