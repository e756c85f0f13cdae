// SPDX-License-Identifier: Apache-2.0
//! What administrators see of a repair: its state, and why it waits.

use std::fmt;

use odradek_model::BrokerId;

/// The state of a repair, for metrics and administrators.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RepairState {
    /// The damaged batches are being copied from other replicas.
    Repairing,
    /// The log, or its lost end, is being copied from the leader.
    Copying,
    /// The last attempt has met a [`RepairObstacle`]. It is repeated.
    Waiting,
    /// No other replica has the damaged records. Only a backup can bring them back.
    NoIntactCopy,
}

impl RepairState {
    /// All states.
    pub const ALL: [Self; 4] = [Self::Repairing, Self::Copying, Self::Waiting, Self::NoIntactCopy];

    /// The name in metrics and statuses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Repairing => "repairing",
            Self::Copying => "copying",
            Self::Waiting => "waiting",
            Self::NoIntactCopy => "no-intact-copy",
        }
    }
}

/// Why a repair is in the state [`RepairState::Waiting`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RepairObstacle {
    /// The replica on this broker may have the records, but has not answered.
    Unreachable(BrokerId),
    /// A read from the bucket has failed.
    Bucket,
    /// An operation on this broker's volume has failed.
    Volume,
    /// The old log could not be set aside.
    NoRoomForCopy,
    /// The controller has not removed the replica from the ISR in a new leader epoch.
    Controller,
    /// A copy needs another leader, and there is none.
    NoLeader,
    /// This leader lacks committed records of the replica.
    LeaderBehind(BrokerId),
    /// This leader's log cannot be copied, because it is damaged too.
    LeaderDamaged(BrokerId),
    /// The replica on this broker is intact, and its log can be copied once it leads.
    IntactFollower(BrokerId),
    /// The replica on this broker has the records, but neither its batches nor its whole log can be copied.
    Unmergeable(BrokerId),
    /// The partition has no leader, and the replica on this broker may have the lost end of the log, but has not answered.
    EndUnreachable(BrokerId),
    /// No intact replica is known to have all committed records, and this one has recovered all that it can.
    NeedsElection,
}

impl fmt::Display for RepairObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(id) => {
                write!(f, "broker {id} may have the records, but it is down or cannot read its replica")
            }
            Self::Bucket => f.write_str("the bucket has the records, but cannot be read"),
            Self::Volume => f.write_str("the repair cannot write to the volume"),
            Self::NoRoomForCopy => {
                f.write_str("the volume has no space for a second copy of the log, or its directory cannot be renamed")
            }
            Self::Controller => f.write_str("the controller has not removed the replica from the in-sync replicas yet"),
            Self::NoLeader => f.write_str("the partition has no other leader whose log could be copied"),
            Self::LeaderBehind(id) => write!(f, "the leader, broker {id}, lacks committed records of this replica"),
            Self::LeaderDamaged(id) => write!(f, "the log of the leader, broker {id}, is damaged too"),
            Self::IntactFollower(id) => {
                write!(f, "broker {id} has an intact replica, which is copied as soon as it is in sync and leads")
            }
            Self::Unmergeable(id) => write!(
                f,
                "broker {id} has these records, but its log is damaged in another place, and the two logs cannot be merged"
            ),
            Self::EndUnreachable(id) => write!(
                f,
                "the partition has no leader, and broker {id} may have the end of the log, but it is down or cannot read its \
                 replica; wait for broker {id}, because an election without it can lose acknowledged records"
            ),
            Self::NeedsElection => f.write_str(
                "no intact replica is known to have all acknowledged records, and this one has recovered what it can; \
                 once all damaged replicas report this, request an unclean election with kafka-leader-election.sh, or by \
                 setting unclean.leader.election.enable=true for the topic until it has a leader",
            ),
        }
    }
}
