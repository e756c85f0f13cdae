// SPDX-License-Identifier: Apache-2.0
//! Reads committed offsets after a read barrier, which confirms that this broker still leads the coordinator's
//! partition.
//!
//! A broker that is cut off by a network partition does not know that another broker has become the coordinator and
//! holds newer offsets. Other responses from the coordinator's memory need no barrier, because members find out about
//! the new coordinator with their next offset commit.
use std::sync::Arc;

use odradek_groups::{GroupCoordinator, GroupError, OffsetFetch, OffsetFetchResponse};
use odradek_model::LeaderEpoch;
use odradek_replication::LeadershipCheck;
use tokio::sync::oneshot;

use super::{GroupCoordinators, GroupResponseFuture, HostedCoordinator};

/// The broker cannot confirm that it still coordinates the group, so it closes the connection without a response. This
/// makes all clients look for the coordinator again, as after a crash of the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("cannot confirm that this broker still coordinates the group")]
pub struct LeadershipUnconfirmed;

/// A read of committed offsets.
#[derive(Debug)]
pub enum OffsetRead {
    /// The read has started; it needs no barrier.
    Started(GroupResponseFuture<OffsetFetchResponse>),
    /// The read waits for the barrier.
    AwaitingBarrier(Box<BarrierRead>),
}

/// A read that starts once the broker's leadership is confirmed.
#[derive(Debug)]
pub struct BarrierRead {
    coordinators: Arc<GroupCoordinators>,
    fetch: OffsetFetch,
    coordinator: Arc<HostedCoordinator<GroupCoordinator>>,
    leader_epoch: LeaderEpoch,
    leadership_check: oneshot::Receiver<LeadershipCheck>,
}

impl OffsetRead {
    /// Whether the response is known.
    pub fn is_ready(&self) -> bool {
        matches!(self, Self::Started(response) if response.is_ready())
    }

    /// Returns the response.
    ///
    /// # Errors
    /// Returns [`GroupError::NotCoordinator`] if this broker does not coordinate the group.
    ///
    /// # Panics
    /// Unless [`Self::is_ready`].
    pub fn take_ready(self) -> Result<OffsetFetchResponse, GroupError> {
        match self {
            Self::Started(response) => response.take_ready(),
            Self::AwaitingBarrier(_) => panic!("the response is not ready"),
        }
    }

    /// Waits for the response.
    ///
    /// # Errors
    /// The outer error means that this broker could not confirm its leadership, so there is no response. The inner
    /// error means that the group's coordinator is not on this broker, or did not respond in time.
    pub async fn wait(self) -> Result<Result<OffsetFetchResponse, GroupError>, LeadershipUnconfirmed> {
        let mut read = self;
        loop {
            match read {
                Self::Started(response) => return Ok(response.wait().await),
                Self::AwaitingBarrier(barrier) => read = barrier.wait().await?,
            }
        }
    }
}

impl BarrierRead {
    async fn wait(self) -> Result<OffsetRead, LeadershipUnconfirmed> {
        let Self { coordinators, fetch, coordinator, leader_epoch, leadership_check } = self;
        if leadership_check.await == Ok(LeadershipCheck::Confirmed) {
            // A coordinator that was loaded on this broker since then has offsets that are at least as new.
            let group_id = Arc::clone(&fetch.group_id);
            return Ok(OffsetRead::Started(coordinators.start(&group_id, fetch)));
        }
        // If this broker leads again, read in the new leader epoch.
        match coordinators.coordinator_of(&fetch.group_id) {
            Some(current) if !Arc::ptr_eq(&current, &coordinator) || current.leader_epoch() != leader_epoch => {
                Ok(coordinators.read(fetch))
            }
            Some(_) | None => Err(LeadershipUnconfirmed),
        }
    }
}

impl GroupCoordinators {
    /// Reads committed offsets. They include all offset commits that any coordinator acknowledged before this call.
    pub fn read(self: &Arc<Self>, fetch: OffsetFetch) -> OffsetRead {
        let coordinator = self.coordinator_of(&fetch.group_id);
        // A coordinator that does not serve responds with an error, which needs no barrier.
        let serving =
            coordinator.filter(|coordinator| coordinator.lock().coordinator.machine().check_serving().is_ok());
        let barrier = serving.and_then(|coordinator| {
            let leader_epoch = coordinator.leader_epoch();
            let leadership_check = coordinator.replica.confirm_leadership(leader_epoch)?;
            Some((coordinator, leader_epoch, leadership_check))
        });
        if let Some((coordinator, leader_epoch, leadership_check)) = barrier {
            let coordinators = Arc::clone(self);
            OffsetRead::AwaitingBarrier(Box::new(BarrierRead {
                coordinators,
                fetch,
                coordinator,
                leader_epoch,
                leadership_check,
            }))
        } else {
            let group_id = Arc::clone(&fetch.group_id);
            OffsetRead::Started(self.start(&group_id, fetch))
        }
    }
}
