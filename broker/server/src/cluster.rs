// SPDX-License-Identifier: Apache-2.0
//! Connects this broker to the controller and the other brokers, and tracks which of them can serve clients.
//!
//! This part needs the connections to the other brokers and the metadata that this broker has applied. It also asks the
//! replica manager whether the logs of a new topic exist yet.
//!
//! - `controller_change` notices that a request failed because this broker has stopped being the controller.
//! - `leader_changes` waits for the hand-overs of partitions that an election or a reassignment has requested.
//! - `lost_leaders` delays responses that name leaders until those leaders can serve requests.
//! - `metadata_lag` waits until all brokers have applied a change, and lets this broker catch up with the voters.
//! - `reconnections` makes clients reconnect after a broker has become silent.
//! - `view` describes the state of the cluster, and `partition_health` counts the partitions that lack a leader or replicas.
//! - `stop_check` asks the controller whether a broker may stop.
pub(crate) mod controller_change;
mod leader_changes;
mod lost_leaders;
mod metadata_lag;
mod partition_health;
mod reconnections;
mod stop_check;
mod view;

use std::sync::Arc;

use odradek_metadata::{BrokerSettings, Image, TypedCommand};
use odradek_model::{BrokerId, ClusterId, MonotonicTime, Planted, Principal, TopicId};
use odradek_net::Flow;
use odradek_peers::controller::{ControllerError, ControllerHandle};
use odradek_peers::{ControllerClient, Peers};
use odradek_platform::failure::FatalFailure;
use odradek_replication_tasks::{MetadataCache, ReplicaManager};
use parking_lot::Mutex;
use tokio::runtime::Handle;

pub(crate) use self::lost_leaders::TopicSelection;
use self::partition_health::HealthCache;
use self::reconnections::Reconnections;
use crate::planted::PlantedBug;

/// The kind of principal of a broker's own requests. Clients authenticate as users only.
pub(crate) const BROKER_PRINCIPAL_KIND: &str = "Broker";

/// The cluster, as one of its brokers sees it.
#[derive(Debug)]
pub struct Cluster {
    pub id: ClusterId,
    /// The metadata node of this process, which may be the active controller.
    pub controller: ControllerHandle,
    /// The client of the active controller, on any broker.
    pub controller_client: Arc<ControllerClient>,
    /// Connections to the other brokers.
    pub peers: Arc<Peers>,
    /// The metadata that this broker has applied.
    pub(crate) metadata: Arc<MetadataCache>,
    /// Lets clients connect again after a broker has become silent.
    pub(crate) reconnections: Arc<Reconnections>,
    /// The id of the latest restored topic, and when this broker first reported the end of that restore.
    pub(crate) topic_restored_at: Mutex<Option<(TopicId, MonotonicTime)>>,
    partition_health: HealthCache,
    broker_id: BrokerId,
    settings: Arc<BrokerSettings>,
    replica_manager: Arc<ReplicaManager>,
    failure: Arc<FatalFailure>,
    runtime: Handle,
    planted: Planted<PlantedBug>,
}

/// What a [`Cluster`] needs from the rest of the broker.
pub(crate) struct ClusterParts {
    pub(crate) id: ClusterId,
    pub(crate) controller: ControllerHandle,
    pub(crate) peers: Arc<Peers>,
    pub(crate) settings: Arc<BrokerSettings>,
    pub(crate) replica_manager: Arc<ReplicaManager>,
    pub(crate) failure: Arc<FatalFailure>,
    pub(crate) runtime: Handle,
}

impl Cluster {
    pub(crate) fn new(parts: ClusterParts) -> Self {
        let ClusterParts { id, controller, peers, settings, replica_manager, failure, runtime } = parts;
        Self {
            id,
            controller_client: Arc::new(ControllerClient::new(controller.clone(), Arc::clone(&peers))),
            controller,
            peers,
            metadata: Arc::clone(&replica_manager.replicas.metadata),
            reconnections: Arc::default(),
            topic_restored_at: Mutex::default(),
            partition_health: HealthCache::default(),
            broker_id: replica_manager.replicas.id,
            settings,
            replica_manager,
            failure,
            runtime,
            planted: Planted::default(),
        }
    }

    fn image(&self) -> Arc<Image> {
        self.metadata.image()
    }

    /// The principal of requests that this broker sends on its own behalf, e.g. to create a topic automatically.
    pub(crate) fn own_principal(&self) -> Principal {
        Principal { kind: BROKER_PRINCIPAL_KIND.to_owned(), name: self.broker_id.to_string() }
    }

    /// Executes a command on the controller in this process. Returns when the reply is committed and this broker has
    /// applied it. `client` is `None` for a command of this broker.
    ///
    /// # Errors
    /// Fails if this broker is not the active controller, or if the controller is busy, has stopped or does not reply
    /// in time. After a timeout or a change of controller, the command may still take effect.
    pub async fn execute<C: TypedCommand>(
        &self,
        client: Option<Flow>,
        command: C,
    ) -> Result<C::Reply, ControllerError> {
        let committed = self.controller.execute_for(client, command).await.inspect_err(controller_change::note)?;
        self.metadata.wait_until_applied(committed.end).await;
        Ok(committed.reply)
    }
}
