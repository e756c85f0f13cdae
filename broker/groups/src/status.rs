// SPDX-License-Identifier: Apache-2.0
//! The type and the state of a group, as listings and metrics show them.

/// The protocol by which a group rebalances (`GroupType`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum GroupType {
    /// JoinGroup and SyncGroup. Also a group that only has offsets.
    Classic,
    /// KIP-848.
    Consumer,
}

impl GroupType {
    /// The name in ListGroups.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
        }
    }
}

/// State of a classic group (`ClassicGroupState`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ClassicState {
    /// The group has no members.
    Empty,
    /// Waits for members to join or rejoin.
    PreparingRebalance,
    /// Waits for the leader's assignment.
    CompletingRebalance,
    /// The members have their assignments.
    Stable,
}

impl ClassicState {
    /// Kafka's name of the state.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// State of a consumer group (`ConsumerGroupState`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConsumerState {
    /// The group has no members.
    Empty,
    /// The target assignment is older than the group epoch.
    Assigning,
    /// A member has not reached its target.
    Reconciling,
    /// The members have their targets.
    Stable,
}

impl ConsumerState {
    /// Kafka's name of the state.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// The state of a group of any type.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum GroupState {
    Classic(ClassicState),
    Consumer(ConsumerState),
}

impl GroupState {
    /// Each state of each type.
    pub const ALL: [Self; 8] = [
        Self::Classic(ClassicState::Empty),
        Self::Classic(ClassicState::PreparingRebalance),
        Self::Classic(ClassicState::CompletingRebalance),
        Self::Classic(ClassicState::Stable),
        Self::Consumer(ConsumerState::Empty),
        Self::Consumer(ConsumerState::Assigning),
        Self::Consumer(ConsumerState::Reconciling),
        Self::Consumer(ConsumerState::Stable),
    ];

    /// Kafka's name of the state.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic(state) => state.name(),
            Self::Consumer(state) => state.name(),
        }
    }

    pub fn group_type(self) -> GroupType {
        match self {
            Self::Classic(_) => GroupType::Classic,
            Self::Consumer(_) => GroupType::Consumer,
        }
    }

    /// Whether the group has no members, so that it can be deleted or change its type.
    pub fn is_empty(self) -> bool {
        matches!(self, Self::Classic(ClassicState::Empty) | Self::Consumer(ConsumerState::Empty))
    }
}
