// SPDX-License-Identifier: Apache-2.0
//! Lists the brokers, including those that are down, with their volumes and their share of the partitions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use odradek_wire::messages::{DescribeClusterRequest, DescribeLogDirsRequest, DescribeLogDirsResult, MetadataResponse};
use schemars::JsonSchema;
use serde::Serialize;

use super::Survey;
use super::backup::Backup;
use super::findings::Findings;
use super::layout::name_of;
use super::moves::MovingPartition;
use super::tiering::StoreReport;
use crate::Error;
use crate::rights::Rights;

/// Whether a broker serves clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum BrokerState {
    /// The broker responds.
    Up,
    /// The cluster counts the broker as live, but it does not respond to this client.
    Unreachable,
    /// The broker is fenced or not registered.
    #[default]
    Down,
}

/// A broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Broker {
    /// Its id.
    pub id: i32,
    /// Whether it serves clients.
    pub state: BrokerState,
    /// Host and port. Null for a broker that is known only from the replicas that it should have.
    pub address: Option<String>,
    /// Its `broker.rack`.
    pub zone: Option<String>,
    /// Number of partitions that it leads, among those that the account may describe.
    pub leaders: usize,
    /// Number of its replicas, among those that the account may describe.
    pub replicas: usize,
    /// Its log directories; empty if it has not reported them.
    pub volumes: Vec<Volume>,
    /// Records a second that are written to the partitions that it leads. Only the console measures it.
    pub records_per_second: Option<f64>,
    /// The state of its object store; null if it has none, or has not reported its volumes.
    pub tiered_storage: Option<StoreReport>,
}

/// The volume of a log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    /// Path of the directory on the broker.
    pub path: String,
    /// Whether the broker cannot use the directory.
    pub failed: bool,
    /// Size of the file system; null before Kafka 3.3.
    pub total_bytes: Option<i64>,
    /// Its free space.
    pub free_bytes: Option<i64>,
    /// Damaged replicas, and data that waits for a decision.
    pub findings: Findings,
}

impl Volume {
    fn new(directory: &DescribeLogDirsResult) -> Self {
        Self {
            path: directory.log_dir.to_string(),
            failed: directory.error_code != 0,
            total_bytes: Some(directory.total_bytes).filter(|bytes| *bytes > 0),
            free_bytes: Some(directory.usable_bytes).filter(|bytes| *bytes >= 0),
            findings: Findings::new(&directory.findings),
        }
    }

    /// The used part of the file system, from 0 to 100, rounded down.
    pub fn used_percent(&self) -> Option<i64> {
        let (total, free) = (i128::from(self.total_bytes?), i128::from(self.free_bytes?));
        ((total - free) * 100).checked_div(total).map(|percent| percent.clamp(0, 100) as i64)
    }

    /// Whether at least 90% are used.
    pub fn is_nearly_full(&self) -> bool {
        self.used_percent().is_some_and(|percent| percent >= 90)
    }
}

/// A broker and its replicas.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BrokerDetails {
    /// The broker.
    pub broker: Broker,
    /// The topics with replicas on it, the largest first.
    pub topics: Vec<BrokerTopic>,
    /// Partitions with a replica that moves to it or away from it.
    pub moves: Vec<MovingPartition>,
    /// What this result lacks, and why.
    pub missing: Vec<String>,
}

/// The replicas of a topic on one broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BrokerTopic {
    /// Name of the topic.
    pub name: String,
    /// Number of replicas.
    pub replicas: usize,
    /// Number of those that lead.
    pub leaders: usize,
    /// Number of those that are not in sync.
    pub out_of_sync: usize,
    /// Their size; null if the broker has not reported it.
    pub bytes: Option<i64>,
}

impl Survey<'_> {
    /// Describes a broker; `None` if the cluster does not know this id.
    ///
    /// # Errors
    /// Fails if no broker returns the cluster's metadata. Other requests that fail only leave the result incomplete.
    pub async fn broker(&mut self, id: i32) -> Result<Option<BrokerDetails>, Error> {
        let layout = self.layout(None).await?;
        let brokers = self.registered_brokers(&layout).await;
        let Some(mut broker) = brokers.into_iter().find(|broker| broker.id == id) else { return Ok(None) };
        let request = BTreeMap::from([(id, DescribeLogDirsRequest { topics: None, load_detail: 0 })]);
        let directories = self.log_directories(request).await.remove(&id);
        self.complete(&mut broker, directories.as_deref());
        let mut sizes: HashMap<&str, i64> = HashMap::new();
        for topic in directories.iter().flatten().flat_map(|directory| &directory.topics) {
            *sizes.entry(&topic.name).or_default() +=
                topic.partitions.iter().map(|one| one.partition_size).sum::<i64>();
        }
        // The broker reports the sizes of all topics. The layout has only those that the account may describe.
        let mut topics = Vec::new();
        for topic in &layout.topics {
            let here = || topic.partitions.iter().filter(|partition| partition.replica_nodes.contains(&id));
            topics.push(BrokerTopic {
                name: name_of(topic).to_owned(),
                replicas: here().count(),
                leaders: here().filter(|partition| partition.leader_id == id).count(),
                out_of_sync: here().filter(|one| one.leader_id < 0 || !one.isr_nodes.contains(&id)).count(),
                bytes: sizes.get(name_of(topic)).copied(),
            });
        }
        topics.retain(|topic| topic.replicas > 0);
        topics.sort_by_key(|topic| Reverse(topic.bytes));
        let mut moves = self.moves(&layout).await;
        moves.retain(|moving| moving.removing.contains(&id) || moving.adding.iter().any(|new| new.broker == id));
        Ok(Some(BrokerDetails { broker, topics, moves, missing: self.missing.clone() }))
    }

    /// What the account may do with the cluster.
    ///
    /// # Errors
    /// Fails if no broker responds to the request.
    pub async fn cluster_rights(&mut self) -> Result<Rights, Error> {
        let request = DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
        Ok(Rights::from_bits(self.ask_any(|_| request.clone()).await?.cluster_authorized_operations))
    }

    /// All brokers with their volumes, ordered by id, and the state of the backup from the same responses.
    pub(super) async fn brokers(&mut self, layout: &MetadataResponse) -> (Vec<Broker>, Option<Backup>) {
        let mut brokers = self.registered_brokers(layout).await;
        let requests = brokers
            .iter()
            .map(|broker| (broker.id, DescribeLogDirsRequest { topics: Some(Vec::new()), load_detail: 0 }));
        let directories = self.log_directories(requests.collect()).await;
        for broker in &mut brokers {
            self.complete(broker, directories.get(&broker.id).map(Vec::as_slice));
        }
        (brokers, Backup::find(directories))
    }

    /// Adds the outcome of a request for the log directories.
    fn complete(&self, broker: &mut Broker, directories: Option<&[DescribeLogDirsResult]>) {
        let directories = directories.unwrap_or_default();
        broker.volumes = directories.iter().map(Volume::new).collect();
        broker.tiered_storage = directories.iter().find_map(|directory| StoreReport::new(&directory.tiered_storage));
        if broker.state == BrokerState::Up && self.silent.contains(&broker.id) {
            broker.state = BrokerState::Unreachable;
        }
    }

    async fn registered_brokers(&mut self, layout: &MetadataResponse) -> Vec<Broker> {
        let request = |version| DescribeClusterRequest {
            include_fenced_brokers: version >= 2,
            ..DescribeClusterRequest::default()
        };
        // Without this response (KIP-1073), a fenced broker is known from its replicas.
        let described = self.ask_any(request).await.unwrap_or_default();
        let fenced = described.brokers.iter().map(|one| (one.broker_id, &one.host, one.port, &one.rack));
        let live = layout.brokers.iter().map(|one| (one.node_id, &one.host, one.port, &one.rack));
        let states = fenced.map(|one| (one, BrokerState::Down)).chain(live.map(|one| (one, BrokerState::Up)));
        let mut brokers = BTreeMap::new();
        for ((id, host, port, rack), state) in states {
            let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
            let zone = rack.as_ref().map(String::from);
            brokers.insert(id, Broker { id, state, address: Some(address), zone, ..Broker::default() });
        }
        for partition in layout.topics.iter().flat_map(|topic| &topic.partitions) {
            for &id in &partition.replica_nodes {
                let broker = brokers.entry(id).or_insert_with(|| Broker { id, ..Broker::default() });
                broker.replicas += 1;
                broker.leaders += usize::from(partition.leader_id == id);
            }
        }
        brokers.into_values().collect()
    }
}
