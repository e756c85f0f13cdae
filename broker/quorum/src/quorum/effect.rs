// SPDX-License-Identifier: Apache-2.0
//! The inputs and effects of a quorum member.

use std::collections::BTreeSet;

use odradek_model::{BrokerId, ControllerEpoch, DirectoryId, Offset, ProbeOutcome, Voter};

use super::message::Message;
use crate::{LeaseChange, LeaseView, WriteOutcome};

/// Identifies a call of the Lease; its outcome has the same id.
pub type LeaseCallId = u64;

/// A broker of the cluster, known from the static addresses or from its registration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KnownBroker {
    /// Its id.
    pub broker_id: BrokerId,
    /// Its rack or zone.
    pub rack: Option<String>,
    /// The data folder in its newest committed registration; `None` if it never registered.
    pub registered_directory: Option<DirectoryId>,
    /// Whether it is cordoned (coordination.md, "Cordoned brokers").
    pub cordoned: bool,
}

impl KnownBroker {
    /// A broker that has never registered.
    pub fn unregistered(broker_id: BrokerId, rack: Option<String>) -> Self {
        Self { broker_id, rack, registered_directory: None, cordoned: false }
    }
}

/// An input of a quorum member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum QuorumInput {
    /// A timer is due. At the latest at [`super::QuorumMember::wake_at`].
    Tick,
    /// All brokers of the cluster. At the start and after each change.
    Brokers(Vec<KnownBroker>),
    /// The metadata image is loaded. A member does not acquire the Lease before.
    ImageLoaded,
    /// A view of the Lease from a watch or a cache. It may be old.
    LeaseObserved(LeaseView),
    /// The outcome of [`QuorumEffect::ReadLease`]: the Lease, `None` if there is none, or why it could not be read.
    LeaseRead(LeaseCallId, Result<Option<LeaseView>, String>),
    /// The outcome of [`QuorumEffect::WriteLease`]. `Err` only if the write was certainly not made.
    LeaseWritten(LeaseCallId, Result<WriteOutcome, String>),
    /// A message from another member.
    Received(Message),
    /// A connection to or from the broker was refused or reset.
    ConnectionLost(BrokerId),
    /// The outcome of [`QuorumEffect::Probe`].
    Probed(BrokerId, ProbeOutcome),
    /// The broker stops cleanly: release the Lease.
    Resign,
    /// An administrator excludes these voters as permanently lost: Lease recovery no longer waits for them. Records
    /// that only they have may be lost. An empty set revokes the exclusion.
    ExcludeVoters(BTreeSet<Voter>),
}

/// An effect that a quorum member requests. To be carried out in the given order; messages and calls may overtake each
/// other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum QuorumEffect {
    /// Read the Lease itself, not a cache (in Kubernetes a GET without `resourceVersion`), within a deadline. Always
    /// followed by [`QuorumInput::LeaseRead`].
    ReadLease(LeaseCallId),
    /// Change the Lease if it still has the state of `base`, within a deadline. Always followed by
    /// [`QuorumInput::LeaseWritten`].
    WriteLease {
        /// Identifies the call.
        call: LeaseCallId,
        /// The view that the change is based on; `None` to create a Lease if there is none.
        base: Option<LeaseView>,
        /// The new content.
        change: LeaseChange,
    },
    /// Send the message. It may be lost. Report a refused or reset connection as [`QuorumInput::ConnectionLost`].
    Send(BrokerId, Message),
    /// Open a connection to the broker within a second, and report the outcome as [`QuorumInput::Probed`].
    Probe(BrokerId),
    /// The broker does not respond to this active controller, nor to another broker. Returned again in the next epoch, or
    /// after the broker has sent a message.
    Silent(BrokerId),
    /// Records below this offset are committed and in this broker's log: apply them to the image.
    Committed(Offset),
    /// The broker is the active controller: its epoch record, and with it its whole log, is committed.
    BecameActiveController {
        epoch: ControllerEpoch,
        /// The voters that this epoch began without, excluded by an administrator. If there are any, the epoch record
        /// also raised leader epochs, broker epochs and producer ids, and no replica counts as complete.
        excluded_voters: BTreeSet<Voter>,
    },
    /// The broker is no longer controller. Discard all decisions beyond the committed end.
    SteppedDown(ControllerEpoch),
    /// A snapshot replaced the log: load the image again from storage, up to the committed end.
    ReloadImage,
    /// A clean stop may go on: the Lease is released, or another broker holds it.
    Resigned,
    /// Stop the process: the state on disk is unknown, or contradicts committed records. No effect follows.
    Stop(String),
}
