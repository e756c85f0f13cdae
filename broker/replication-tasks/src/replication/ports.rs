// SPDX-License-Identifier: Apache-2.0
//! The traits through which replication reaches the brokers that host other replicas, and the controller.
//!
//! They are implemented by real connections, by in-memory substitutes in tests, and by a simulated network.
use std::fmt::Debug;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use odradek_metadata::{AlterPartition, AlterPartitionReply};
use odradek_model::{BrokerId, ControllerEpoch};
use odradek_replication::FetcherId;
use odradek_wire::messages::{FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse};
use odradek_wire::private::{
    ConfirmLeadershipRequest, ConfirmLeadershipResponse, ReadReplicaRequest, ReadReplicaResponse,
    ReadTieredStateRequest, ReadTieredStateResponse,
};

/// A response that is awaited.
pub type ResponseFuture<'a, T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'a>>;

/// Why a request failed: no connection, a timeout, or an invalid response. Callers treat all cases alike.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ReplicaClientError(pub String);

/// Sends requests to the brokers with other replicas (`LeaderEndPoint`), each in the newest version of its API, on
/// the connection of the fetcher or of the API, within the deadline. The broker may receive a request whose future
/// was dropped.
pub trait ReplicaClient: Send + Sync + Debug {
    /// Fetches records from a leader.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached, does not respond within `deadline`, or sends an invalid response.
    fn fetch(
        &self,
        from: FetcherId,
        request: FetchRequest,
        deadline: Duration,
    ) -> ResponseFuture<'_, FetchResponse, ReplicaClientError>;

    /// Lists offsets of a leader's logs.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached, does not respond within `deadline`, or sends an invalid response.
    fn list_offsets(
        &self,
        from: FetcherId,
        request: ListOffsetsRequest,
        deadline: Duration,
    ) -> ResponseFuture<'_, ListOffsetsResponse, ReplicaClientError>;

    /// Returns the leader epochs that a broker's replicas know.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached, does not respond within `deadline`, or sends an invalid response.
    fn confirm_leadership(
        &self,
        of: BrokerId,
        request: ConfirmLeadershipRequest,
        deadline: Duration,
    ) -> ResponseFuture<'_, ConfirmLeadershipResponse, ReplicaClientError>;

    /// Reads batches of a broker's replica, for a repair.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached, does not respond within `deadline`, or sends an invalid response.
    fn read_replica(
        &self,
        of: BrokerId,
        request: ReadReplicaRequest,
        deadline: Duration,
    ) -> ResponseFuture<'_, ReadReplicaResponse, ReplicaClientError>;

    /// Asks the leader of a tiered partition where a follower has to restart its log, and for the state at that offset.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached, does not respond within `deadline`, or sends an invalid response.
    fn read_tiered_state(
        &self,
        of: BrokerId,
        request: ReadTieredStateRequest,
        deadline: Duration,
    ) -> ResponseFuture<'_, ReadTieredStateResponse, ReplicaClientError>;
}

/// Why the outcome of ISR changes is unknown: no controller, or a timeout.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ControllerChannelError(pub String);

/// Sends requests to the active controller (`NodeToControllerChannelManager`), in order and with a bounded time for
/// each response.
pub trait ControllerChannel: Send + Sync + Debug {
    /// The highest known controller epoch.
    fn controller_epoch(&self) -> ControllerEpoch;

    /// Sends ISR changes.
    ///
    /// # Errors
    /// Fails if there is no controller or the request times out. The outcome of the changes is then unknown.
    fn alter_partition(
        &self,
        command: AlterPartition,
    ) -> ResponseFuture<'_, AlterPartitionReply, ControllerChannelError>;
}
