// SPDX-License-Identifier: Apache-2.0
//! Implements the traits through which replication reaches other brokers (`ReplicaClient`) and the controller
//! (`ControllerChannel`). Each fetcher uses a connection of its own.
use std::time::Duration;

use odradek_metadata::{AlterPartition, AlterPartitionReply};
use odradek_model::{BrokerId, ControllerEpoch};
use odradek_replication::{FetcherId, Lane};
use odradek_replication_tasks::replication::{
    ControllerChannel, ControllerChannelError, ReplicaClient, ReplicaClientError, ResponseFuture,
};
use odradek_wire::messages::{FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse};
use odradek_wire::private::{
    ConfirmLeadershipRequest, ConfirmLeadershipResponse, ReadReplicaRequest, ReadReplicaResponse,
    ReadTieredStateRequest, ReadTieredStateResponse,
};

use crate::{ControllerClient, PeerLane, PeerRequest, Peers};

impl ReplicaClient for Peers {
    fn fetch(
        &self,
        from: FetcherId,
        request: FetchRequest,
        deadline: Duration,
    ) -> ResponseFuture<'_, FetchResponse, ReplicaClientError> {
        Box::pin(call(self, from, request, deadline))
    }

    fn list_offsets(
        &self,
        from: FetcherId,
        request: ListOffsetsRequest,
        deadline: Duration,
    ) -> ResponseFuture<'_, ListOffsetsResponse, ReplicaClientError> {
        Box::pin(call(self, from, request, deadline))
    }

    fn confirm_leadership(
        &self,
        of: BrokerId,
        request: ConfirmLeadershipRequest,
        deadline: Duration,
    ) -> ResponseFuture<'_, ConfirmLeadershipResponse, ReplicaClientError> {
        Box::pin(async move {
            let response = self.call(of, PeerLane::Leadership, &request, deadline).await;
            response.map_err(|error| ReplicaClientError(error.to_string()))
        })
    }

    fn read_replica(
        &self,
        of: BrokerId,
        request: ReadReplicaRequest,
        deadline: Duration,
    ) -> ResponseFuture<'_, ReadReplicaResponse, ReplicaClientError> {
        Box::pin(async move {
            let response = self.call(of, PeerLane::Repair, &request, deadline).await;
            response.map_err(|error| ReplicaClientError(error.to_string()))
        })
    }

    fn read_tiered_state(
        &self,
        of: BrokerId,
        request: ReadTieredStateRequest,
        deadline: Duration,
    ) -> ResponseFuture<'_, ReadTieredStateResponse, ReplicaClientError> {
        Box::pin(async move {
            let response = self.call(of, PeerLane::TieredState, &request, deadline).await;
            response.map_err(|error| ReplicaClientError(error.to_string()))
        })
    }
}

async fn call<R: PeerRequest>(
    peers: &Peers,
    from: FetcherId,
    request: R,
    deadline: Duration,
) -> Result<R::Response, ReplicaClientError> {
    let lane = match from.lane {
        Lane::Ordinary(lane) => PeerLane::Replication(lane),
        // There are at most 128 ordinary lanes, with those for busy partitions.
        Lane::Supplementary(lane) => PeerLane::Replication(lane | 128),
        Lane::Reassignment => PeerLane::Reassignment(0),
    };
    peers.call(from.leader, lane, &request, deadline).await.map_err(|error| ReplicaClientError(error.to_string()))
}

/// Timeout of a request with ISR changes, which are retried afterwards. A response takes milliseconds, and a failover
/// of the controller at most a session timeout.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

impl ControllerChannel for ControllerClient {
    fn controller_epoch(&self) -> ControllerEpoch {
        self.known_epoch()
    }

    fn alter_partition(
        &self,
        command: AlterPartition,
    ) -> ResponseFuture<'_, AlterPartitionReply, ControllerChannelError> {
        Box::pin(async move {
            let replied = self.alter_partition(&command, CONTROLLER_TIMEOUT).await;
            replied.map(|(_, reply)| reply).map_err(|error| ControllerChannelError(error.to_string()))
        })
    }
}
