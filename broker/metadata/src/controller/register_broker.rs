// SPDX-License-Identifier: Apache-2.0
//! Registration of brokers (`ClusterControlManager.registerBroker` in Kafka).
//!
//! A restarted broker starts out fenced. It is removed from the ISRs that its previous process was in, and from the
//! ELRs too unless its logs are known to be complete. It is unfenced once it has applied the metadata up to its own
//! registration. Until then it must not act on any image, since an older image may name it as the leader of partitions
//! that it no longer leads.
//!
//! If log recovery finds damaged logs, the broker repeats its registration with a list of those logs before it asks to
//! be unfenced. A running broker does the same for replicas that went offline.
//!
//! Before a registration is decided, [`BrokerSessions::check_registration`](super::BrokerSessions::check_registration)
//! checks that no other process of the broker is alive.

mod stop_proof;

use std::collections::BTreeSet;

use bytes::Bytes;
use odradek_model::{BrokerEpoch, BrokerId, ClusterId, DirectoryId, LogPosition, Offset, TopicIdPartition};
use thiserror::Error;
use uuid::Uuid;

pub(super) use self::stop_proof::logs_after_restart;
use super::partition_updates::{self, PartitionUpdates, Restart};
use super::{ControllerSettings, Decision, cordoning};
use crate::records::{EndpointRecord, RegisterBrokerRecord};
use crate::{BrokerCapacity, BrokerImage, Endpoint, Image, PartitionImage, SUPPORTED_FEATURE_LEVEL};

/// Registers a broker that started.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegisterBroker {
    /// The broker.
    pub broker_id: BrokerId,
    /// The id of the cluster that the broker belongs to.
    pub cluster_id: ClusterId,
    /// Identifies the process: a random id for each start.
    pub incarnation: Uuid,
    /// Identifies the data folder.
    pub directory_id: DirectoryId,
    /// Advertised addresses; at least one.
    pub endpoints: Vec<Endpoint>,
    pub rack: Option<String>,
    /// The kernel's boot id, empty if unknown. If it and the directory id are unchanged, no write was lost.
    pub boot_id: String,
    /// The broker epoch in the clean-shutdown marker. If it is the previous epoch, the logs are complete.
    pub clean_shutdown_of: Option<BrokerEpoch>,
    /// Replicas whose log is missing, or damaged before its torn tail.
    pub damaged_logs: Vec<TopicIdPartition>,
    /// The highest feature level that the broker's version supports.
    pub supported_feature_level: u32,
    /// The version of the broker's software, for administrators.
    pub version: String,
    /// The path of its log directory, to which `cordoned.log.dirs` may refer; empty if unknown.
    pub log_dir: String,
    /// What the process can hold.
    pub capacity: BrokerCapacity,
    /// The end of the broker's metadata log at the first start after its last registered process, which has applied
    /// nothing above.
    pub metadata_at_start: LogPosition,
    /// The end of the committed metadata that the process knew when it sent this request. `None` if it is unknown.
    pub metadata_seen: Option<Offset>,
}

impl RegisterBroker {
    /// The registration of a broker that reports nothing about its earlier starts. The caller adds the endpoints.
    pub fn new(broker_id: BrokerId, cluster_id: ClusterId, incarnation: Uuid, directory_id: DirectoryId) -> Self {
        Self {
            broker_id,
            cluster_id,
            incarnation,
            directory_id,
            endpoints: Vec::new(),
            rack: None,
            boot_id: String::new(),
            clean_shutdown_of: None,
            damaged_logs: Vec::new(),
            supported_feature_level: SUPPORTED_FEATURE_LEVEL,
            version: String::new(),
            log_dir: String::new(),
            capacity: BrokerCapacity::default(),
            metadata_at_start: LogPosition::default(),
            metadata_seen: None,
        }
    }

    /// Whether the sender did not know of the broker's last registration. That is true of every late request of a process that has ended,
    /// which would otherwise look like a start on a restored volume.
    pub fn is_outdated(&self, image: &Image) -> bool {
        let before = image.broker(self.broker_id).filter(|before| before.incarnation != self.incarnation);
        let known = self.metadata_seen.map(|seen| seen.max(self.metadata_at_start.end));
        known.zip(before).is_some_and(|(known, before)| known <= before.registered_at)
    }
}

/// Why a registration was refused.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum RegisterBrokerError {
    /// The broker belongs to another cluster (`INCONSISTENT_CLUSTER_ID`).
    #[error("the broker belongs to cluster {given}, this is {ours}")]
    InconsistentClusterId {
        /// The broker's cluster id.
        given: ClusterId,
        /// The id of this cluster.
        ours: ClusterId,
    },
    /// No endpoint, or an empty or duplicate listener name (`INVALID_REQUEST`).
    #[error("invalid endpoints: {0}")]
    InvalidEndpoints(String),
    /// A negative id (`INVALID_REQUEST`).
    #[error("invalid broker id {0}")]
    InvalidBrokerId(BrokerId),
    /// Another process with this broker id has a live session (`DUPLICATE_BROKER_REGISTRATION`, 101).
    #[error("another process is registered as broker {0}; if it has stopped, its session expires by itself")]
    LiveSession(BrokerId),
    /// Another broker is registered with this data folder (`INVALID_REGISTRATION`).
    #[error("the data folder {directory} is registered by broker {owner}")]
    DirectoryInUse {
        /// The data folder.
        directory: DirectoryId,
        /// The other broker.
        owner: BrokerId,
    },
    /// The broker's version does not support the cluster's feature level (`UNSUPPORTED_VERSION`).
    #[error("the broker supports feature levels up to {supported}, the cluster's is {present}")]
    FeatureLevel {
        /// The highest level that the broker supports.
        supported: u32,
        /// The cluster's level.
        present: u32,
    },
    /// More damaged logs than allowed (`INVALID_REQUEST`).
    #[error("{0} damaged logs given, at most {MAX_DAMAGED_LOGS} are allowed")]
    TooManyDamagedLogs(usize),
    /// One decision cannot change all partitions of the broker: register again at once (`REQUEST_TIMED_OUT`).
    #[error("the partitions of the broker's previous process are still being handed over; try again")]
    HandingOver,
    /// The sender did not know of the broker's last registration. It registers again when it has fetched more metadata.
    #[error("the request is older than the broker's last registration; try again")]
    Outdated,
}

/// Maximum number of endpoints of a broker; keeps the record small.
const MAX_ENDPOINTS: usize = 32;
/// More than a broker has replicas (200,000), since a refused broker cannot start. Their changes may take several batches.
const MAX_DAMAGED_LOGS: usize = 500_000;

pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    command: &RegisterBroker,
) -> Decision<Result<BrokerEpoch, RegisterBrokerError>> {
    if let Err(error) = check(image, command) {
        return Decision { records: Vec::new(), reply: Err(error) };
    }
    let before = image.broker(command.broker_id).map(AsRef::as_ref);
    let same_process = before.filter(|before| before.incarnation == command.incarnation);
    if let Some(registered) = same_process
        && registered.endpoints == command.endpoints
        && registered.rack == command.rack
        && registered.supported_feature_level == command.supported_feature_level
    {
        // A retry after a lost response, or the repeated registration with damaged logs.
        let is_damaged = newly_damaged(image, command);
        let is_last = |key| image.partition(key).is_some_and(|partition| is_last_leader(image, partition, registered));
        let PartitionUpdates { records, complete } =
            partition_updates::mark_logs_lost(image, settings, command.broker_id, |key| {
                is_damaged(key) && !is_last(key)
            });
        let reply = if complete { Ok(registered.epoch) } else { Err(RegisterBrokerError::HandingOver) };
        return Decision { records, reply };
    }
    let mut records = Vec::new();
    if same_process.is_none() {
        let PartitionUpdates { records: changes, complete } = hand_over(image, settings, before, command);
        records = changes;
        if !complete {
            return Decision { records, reply: Err(RegisterBrokerError::HandingOver) };
        }
    }
    // As in Kafka, the epoch is at least the offset of the registration record. After voters were excluded it is
    // higher.
    let record_offset = image.end_offset() + records.len() as i64;
    let broker_epoch = match same_process {
        Some(registered) => registered.epoch,
        None => record_offset.max(image.highest_broker_epoch() + 1),
    };
    let record = RegisterBrokerRecord {
        broker_id: command.broker_id.0,
        broker_epoch,
        incarnation: Bytes::copy_from_slice(command.incarnation.as_bytes()),
        directory_id: Bytes::copy_from_slice(command.directory_id.0.as_bytes()),
        endpoints: command
            .endpoints
            .iter()
            .map(|endpoint| EndpointRecord {
                listener: endpoint.listener.clone(),
                host: endpoint.host.clone(),
                port: u32::from(endpoint.port),
                security_protocol: i32::from(endpoint.security_protocol),
            })
            .collect(),
        rack: command.rack.clone(),
        boot_id: command.boot_id.clone(),
        fenced: same_process.is_none_or(|registered| registered.fenced),
        registered_at: None,
        shutting_down_at: same_process.and_then(|registered| registered.shutting_down_at),
        // Derived from the setting, which outlives registrations.
        cordoned: cordoning::is_cordoned(image, command.broker_id, &command.log_dir),
        supported_feature_level: command.supported_feature_level,
        version: command.version.clone(),
        log_dir: command.log_dir.clone(),
        max_replicas: command.capacity.max_replicas,
        max_metadata_bytes: command.capacity.max_metadata_bytes,
        last_unfenced_registration: before
            .filter(|before| before.directory_id == command.directory_id)
            .and_then(|before| before.last_unfenced_registration),
    };
    records.push(record.into());
    Decision { records, reply: Ok(broker_epoch) }
}

fn check(image: &Image, command: &RegisterBroker) -> Result<(), RegisterBrokerError> {
    if let Some(ours) = image.cluster_id()
        && *ours != command.cluster_id
    {
        return Err(RegisterBrokerError::InconsistentClusterId {
            given: command.cluster_id.clone(),
            ours: ours.clone(),
        });
    }
    if command.broker_id.0 < 0 {
        return Err(RegisterBrokerError::InvalidBrokerId(command.broker_id));
    }
    check_endpoints(&command.endpoints).map_err(RegisterBrokerError::InvalidEndpoints)?;
    if command.damaged_logs.len() > MAX_DAMAGED_LOGS {
        return Err(RegisterBrokerError::TooManyDamagedLogs(command.damaged_logs.len()));
    }
    let (supported, present) = (command.supported_feature_level, image.feature_level());
    if supported < present {
        return Err(RegisterBrokerError::FeatureLevel { supported, present });
    }
    if command.is_outdated(image) {
        return Err(RegisterBrokerError::Outdated);
    }
    let owner = image.brokers().find(|broker| broker.directory_id == command.directory_id);
    match owner.filter(|owner| owner.id != command.broker_id) {
        Some(owner) => Err(RegisterBrokerError::DirectoryInUse { directory: command.directory_id, owner: owner.id }),
        None => Ok(()),
    }
}

/// Removes the broker from the ISRs of its previous process, and from the ELRs where its log may be incomplete.
fn hand_over(
    image: &Image,
    settings: &ControllerSettings,
    before: Option<&BrokerImage>,
    command: &RegisterBroker,
) -> PartitionUpdates {
    let restart = Restart {
        broker: command.broker_id,
        logs: logs_after_restart(settings, before, command),
        metadata: command.metadata_at_start,
    };
    partition_updates::after_restart(image, settings, &restart, newly_damaged(image, command))
}

/// Whether this process of the broker was the last to lead the partition, and no other replica can take over. Its replica
/// then stays eligible when it goes offline, since the cause may pass.
fn is_last_leader(image: &Image, partition: &PartitionImage, registered: &BrokerImage) -> bool {
    if partition.isr == [registered.id] {
        // A member of the ELR has all committed records.
        let has_eligible = partition.elr.iter().any(|id| image.broker(*id).is_some_and(|broker| broker.is_active()));
        return !has_eligible && !image.has_alternative_to_unclean_leader(partition);
    }
    // A full disk both keeps a log from opening and gets the broker fenced, in either order.
    let left = partition.last_known_isr.iter().find(|replica| replica.broker == registered.id);
    partition.isr.is_empty()
        && partition.elr == [registered.id]
        && left.is_some_and(|left| left.was_leader && left.left_at.end > registered.registered_at)
}

/// A test for logs that the command reports as damaged and the image does not know as lost yet.
fn newly_damaged(image: &Image, command: &RegisterBroker) -> impl Fn(TopicIdPartition) -> bool {
    let damaged: BTreeSet<TopicIdPartition> = command.damaged_logs.iter().copied().collect();
    let is_known = move |key| image.partition(key).is_none_or(|known| known.lost_logs.contains(&command.broker_id));
    move |key| damaged.contains(&key) && !is_known(key)
}

fn check_endpoints(endpoints: &[Endpoint]) -> Result<(), String> {
    if endpoints.is_empty() || endpoints.len() > MAX_ENDPOINTS {
        return Err(format!("{} given, 1 to {MAX_ENDPOINTS} are allowed", endpoints.len()));
    }
    for (i, endpoint) in endpoints.iter().enumerate() {
        if endpoint.listener.is_empty() || endpoint.host.is_empty() {
            return Err(format!("endpoint {i} has no listener name or no host"));
        }
        if endpoints[..i].iter().any(|other| other.listener == endpoint.listener) {
            return Err(format!("listener {} is given twice", endpoint.listener));
        }
    }
    Ok(())
}
