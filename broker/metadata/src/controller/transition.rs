// SPDX-License-Identifier: Apache-2.0
//! Logs the state changes of brokers: which broker changed, why, and how many of its partitions got another leader.
//! These lines are for administrators, and no decision depends on them.
//!
//! [`BrokerBefore`] records a broker's state before a decision, and [`BrokerTransition`] describes the difference
//! afterwards. If the state is unchanged there is no transition, so each change is logged once. The line is written
//! when the decision is made, before it is committed. If the controller steps down in between, the next controller
//! decides and logs the change again. The counts come from the image's indexes, so they are cheap to compute.

use std::fmt;
use std::sync::Arc;

use odradek_model::{BrokerEpoch, BrokerId};
use tracing::{info, warn};

use super::previous_process::LogsAfterRestart;
use super::{BrokerState, MonotonicMs};
use crate::{BrokerImage, Image};

/// Why the controller changes the state of a broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BrokerStateReason {
    /// No heartbeat within the session timeout.
    SessionExpired {
        /// Time since the last heartbeat, without pauses of the controller.
        for_ms: MonotonicMs,
    },
    /// A connection with the broker was reset or refused, and the following probe did not reach it.
    Unreachable,
    /// Neither the controller nor another broker got a response from the broker.
    Silent,
    /// The broker sends heartbeats, but the committed metadata does not reach it.
    MetadataStalled,
    /// A new process of the broker holds the lock of its data folder.
    Replaced,
    /// The broker asked to be fenced: it has not recovered yet, or its disk failed.
    CannotServe,
    /// The broker asked to stop.
    ControlledShutdown,
    /// The broker has applied the metadata up to its own registration.
    CaughtUp,
}

impl fmt::Display for BrokerStateReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SessionExpired { for_ms } => write!(f, "session expired: no heartbeat for {for_ms} ms"),
            Self::Unreachable => {
                f.write_str("connection reset or refused, and the following probe did not reach the broker")
            }
            Self::Silent => f.write_str("neither the controller nor another broker gets a response from the broker"),
            Self::MetadataStalled => f.write_str("the broker sends heartbeats, but does not receive the metadata"),
            Self::Replaced => f.write_str("a new process of the broker holds the lock of its data folder"),
            Self::CannotServe => f.write_str("requested by the broker: it is recovering, or its disk failed"),
            Self::ControlledShutdown => f.write_str("controlled shutdown"),
            Self::CaughtUp => f.write_str("metadata applied up to the broker's registration"),
        }
    }
}

/// The decision that changed the broker's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TransitionCause {
    /// The broker was fenced, unfenced, or began its controlled shutdown.
    StateChange(BrokerState, BrokerStateReason),
    /// The first registration of a broker id.
    FirstRegistration,
    /// A new process of the broker registered.
    Registration(LogsAfterRestart),
    /// An administrator unregistered the broker.
    Unregistration,
}

/// The state of a broker before a decision.
#[derive(Debug)]
pub(super) struct BrokerBefore {
    id: BrokerId,
    broker: Option<Arc<BrokerImage>>,
    leaderships: usize,
    /// Partitions without a leader in the whole cluster.
    leaderless: usize,
}

/// The effect of a decision on one broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct BrokerTransition {
    pub(super) id: BrokerId,
    /// The epoch of the current registration, or of the one that was removed.
    pub(super) epoch: BrokerEpoch,
    pub(super) cause: TransitionCause,
    /// Whether the broker changed from unfenced to fenced.
    pub(super) is_newly_fenced: bool,
    /// Partitions whose leadership moved from this broker to another one.
    pub(super) leaders_moved: usize,
    /// Partitions that lost their leader.
    pub(super) leaders_lost: usize,
    /// Partitions without a leader that got one.
    pub(super) leaders_elected: usize,
}

impl BrokerBefore {
    pub(super) fn new(image: &Image, id: BrokerId) -> Self {
        Self {
            id,
            broker: image.broker(id).cloned(),
            leaderships: image.leadership_count(id),
            leaderless: image.leaderless_count(),
        }
    }

    /// Compares with the image after the decision; `None` if the broker's state is unchanged.
    pub(super) fn transition(&self, image: &Image, cause: TransitionCause) -> Option<BrokerTransition> {
        let (before, after) = (self.broker.as_deref(), image.broker(self.id).map(AsRef::as_ref));
        let is_unfenced = |broker: Option<&BrokerImage>| broker.is_some_and(|broker| !broker.fenced);
        let state = |broker: Option<&BrokerImage>| {
            broker.map(|broker| (broker.epoch, broker.fenced, broker.shutting_down_at.is_some()))
        };
        if state(before) == state(after) {
            return None;
        }
        // The counts assume that a decision either removes leaders or elects them. They are off by one for each
        // unclean election that happens in the same decision.
        let leaders_lost = image.leaderless_count().saturating_sub(self.leaderless);
        let leaderships_lost = self.leaderships.saturating_sub(image.leadership_count(self.id));
        Some(BrokerTransition {
            id: self.id,
            epoch: after.or(before)?.epoch,
            cause,
            is_newly_fenced: is_unfenced(before) && !is_unfenced(after),
            leaders_moved: leaderships_lost.saturating_sub(leaders_lost),
            leaders_lost,
            leaders_elected: self.leaderless.saturating_sub(image.leaderless_count()),
        })
    }
}

impl BrokerTransition {
    /// Logs the transition: as a warning if the broker was fenced without having asked for it, or if partitions
    /// lost their leader.
    pub(super) fn log(&self) {
        let Self { id, epoch, cause, is_newly_fenced, leaders_moved, leaders_lost, leaders_elected } = *self;
        let event = match cause {
            TransitionCause::StateChange(BrokerState::Fenced, _) => "broker fenced",
            TransitionCause::StateChange(BrokerState::Unfenced, _) => "broker unfenced",
            TransitionCause::StateChange(BrokerState::ShuttingDown, _) => "broker began its controlled shutdown",
            TransitionCause::FirstRegistration => "broker registered for the first time",
            TransitionCause::Registration(_) if is_newly_fenced => {
                "restarted broker registered; fenced until it has caught up"
            }
            TransitionCause::Registration(_) => "restarted broker registered",
            TransitionCause::Unregistration => "broker unregistered",
        };
        let reason = self.reason();
        let is_requested = matches!(
            cause,
            TransitionCause::StateChange(_, BrokerStateReason::ControlledShutdown) | TransitionCause::Unregistration
        );
        if leaders_lost > 0 || (is_newly_fenced && !is_requested) {
            warn!(broker = %id, epoch, %reason, leaders_moved, leaders_lost, "{event}");
        } else if leaders_elected > 0 {
            info!(broker = %id, epoch, %reason, leaders_elected, "{event}");
        } else {
            info!(broker = %id, epoch, %reason, leaders_moved, "{event}");
        }
    }

    fn reason(&self) -> String {
        match self.cause {
            TransitionCause::StateChange(_, reason) => reason.to_string(),
            TransitionCause::FirstRegistration => "this broker id was not registered before".to_owned(),
            TransitionCause::Registration(LogsAfterRestart::Complete) => "logs are complete".to_owned(),
            TransitionCause::Registration(LogsAfterRestart::Unconfirmed) => {
                "no write was lost; without a leader, its logs are compared with the other replicas".to_owned()
            }
            TransitionCause::Registration(LogsAfterRestart::OlderCopy) => {
                "the data directory is an older copy: its logs count as incomplete until they are in sync".to_owned()
            }
            TransitionCause::Registration(LogsAfterRestart::MaybeIncomplete) => {
                "same data folder, but records that were not fsynced may be lost".to_owned()
            }
            TransitionCause::Registration(LogsAfterRestart::Lost) => {
                "new data folder: all logs of the previous one count as lost".to_owned()
            }
            TransitionCause::Unregistration => "requested by an administrator".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::BrokerId;

    use super::super::scenarios::Cluster;
    use super::*;

    const EXPIRED: TransitionCause =
        TransitionCause::StateChange(BrokerState::Fenced, BrokerStateReason::SessionExpired { for_ms: 6001 });
    const CAUGHT_UP: TransitionCause = TransitionCause::StateChange(BrokerState::Unfenced, BrokerStateReason::CaughtUp);

    #[test]
    fn moved_and_lost_leaders_are_counted_separately() {
        let mut cluster = Cluster::of(2);
        cluster.topic("shared", &[&[1, 2], &[1, 2], &[2, 1]], &[]);
        cluster.topic("alone", &[&[1]], &[]);
        let before = BrokerBefore::new(&cluster.image, BrokerId(1));
        cluster.set(1, BrokerState::Fenced);
        let epoch = cluster.epoch(1);
        let fenced = BrokerTransition {
            id: BrokerId(1),
            epoch,
            cause: EXPIRED,
            is_newly_fenced: true,
            leaders_moved: 2,
            leaders_lost: 1,
            leaders_elected: 0,
        };
        assert_eq!(before.transition(&cluster.image, EXPIRED), Some(fenced));
        let before = BrokerBefore::new(&cluster.image, BrokerId(1));
        assert_eq!(before.transition(&cluster.image, EXPIRED), None, "each change is logged once");
        cluster.set(1, BrokerState::Unfenced);
        let unfenced = BrokerTransition {
            cause: CAUGHT_UP,
            is_newly_fenced: false,
            leaders_moved: 0,
            leaders_lost: 0,
            leaders_elected: 1,
            ..fenced
        };
        assert_eq!(before.transition(&cluster.image, CAUGHT_UP), Some(unfenced));
    }

    #[test]
    fn a_restarted_broker_loses_its_leaderships() {
        let mut cluster = Cluster::of(2);
        cluster.topic("t", &[&[1, 2]], &[]);
        let before = BrokerBefore::new(&cluster.image, BrokerId(1));
        cluster.restart(1, |_| {});
        let cause = TransitionCause::Registration(LogsAfterRestart::Complete);
        let transition = before.transition(&cluster.image, cause).expect("another registration");
        assert_eq!((transition.epoch, transition.leaders_moved), (cluster.epoch(1), 1));
        assert!(transition.is_newly_fenced);
        let first = BrokerBefore::new(&cluster.image, BrokerId(3));
        cluster.restart(3, |_| {});
        let transition = first.transition(&cluster.image, cause).expect("a first registration");
        assert!(!transition.is_newly_fenced, "the broker was never unfenced");
    }

    #[test]
    fn the_reason_contains_the_time_since_the_last_heartbeat() {
        assert_eq!(
            BrokerStateReason::SessionExpired { for_ms: 6001 }.to_string(),
            "session expired: no heartbeat for 6001 ms"
        );
    }
}
