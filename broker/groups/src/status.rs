// SPDX-License-Identifier: Apache-2.0
//! The type and the state of a group, as listings and metrics show them.

/// The protocol by which a group rebalances (`GroupType`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum GroupType {
    /// JoinGroup and SyncGroup. Also a group that only has offsets.
    Classic,
    /// KIP-848.
    Consumer,
    /// KIP-1071.
    Streams,
    /// KIP-932.
    Share,
}

impl GroupType {
    /// The name in ListGroups.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Streams => "streams",
            Self::Share => "share",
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

/// State of a group whose assignment the broker computes (`ConsumerGroupState`, `StreamsGroupState`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ModernState {
    /// The group has no members.
    Empty,
    /// Topics of a streams group are missing, or have the wrong number of partitions.
    NotReady,
    /// The target assignment is older than the group epoch.
    Assigning,
    /// A member has not reached its target.
    Reconciling,
    /// The members have their targets.
    Stable,
}

impl ModernState {
    /// Kafka's name of the state.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::NotReady => "NotReady",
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
    Consumer(ModernState),
    Streams(ModernState),
    /// Empty or stable.
    Share(ModernState),
}

impl GroupState {
    /// Each state of each type.
    pub const ALL: [Self; 15] = [
        Self::Classic(ClassicState::Empty),
        Self::Classic(ClassicState::PreparingRebalance),
        Self::Classic(ClassicState::CompletingRebalance),
        Self::Classic(ClassicState::Stable),
        Self::Consumer(ModernState::Empty),
        Self::Consumer(ModernState::Assigning),
        Self::Consumer(ModernState::Reconciling),
        Self::Consumer(ModernState::Stable),
        Self::Streams(ModernState::Empty),
        Self::Streams(ModernState::NotReady),
        Self::Streams(ModernState::Assigning),
        Self::Streams(ModernState::Reconciling),
        Self::Streams(ModernState::Stable),
        Self::Share(ModernState::Empty),
        Self::Share(ModernState::Stable),
    ];

    /// Kafka's name of the state.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic(state) => state.name(),
            Self::Consumer(state) | Self::Streams(state) | Self::Share(state) => state.name(),
        }
    }

    pub fn group_type(self) -> GroupType {
        match self {
            Self::Classic(_) => GroupType::Classic,
            Self::Consumer(_) => GroupType::Consumer,
            Self::Streams(_) => GroupType::Streams,
            Self::Share(_) => GroupType::Share,
        }
    }

    /// Whether the group has no members, so that it can be deleted or change its type.
    pub fn is_empty(self) -> bool {
        matches!(
            self,
            Self::Classic(ClassicState::Empty)
                | Self::Consumer(ModernState::Empty)
                | Self::Streams(ModernState::Empty)
                | Self::Share(ModernState::Empty)
        )
    }
}
