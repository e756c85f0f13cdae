// SPDX-License-Identifier: Apache-2.0
//! Three replicating brokers in one process, with real requests between them, the real controller logic, and a
//! network that can be partitioned.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use odradek_harness::TIMEOUT;
use odradek_metadata::records::{EndpointRecord, FeatureLevelRecord, RegisterBrokerRecord};
use odradek_metadata::{
    AlterPartition, AlterPartitionReply, AlterReassignments, BrokerState, ChangeBrokerState, ControllerCommand,
    ControllerReply, ControllerSettings, CreateTopics, Image, NewTopic, PartitionImage, Reassignment, Record,
    SUPPORTED_FEATURE_LEVEL, apply, decide,
};
use odradek_model::{BrokerId, BrokerIncarnation, ControllerEpoch, DirectoryId, TopicId, TopicIdPartition};
use odradek_net::peer_auth::AuthenticatedPeer;
use odradek_net::{ConnectionContext, StartedRequest};
use odradek_peers::PRIVATE_LISTENER;
use odradek_records::BatchOptions;
use odradek_replication::FetcherId;
use odradek_replication_tasks::replication::{
    ControllerChannel, ControllerChannelError, ReplicaClient, ReplicaClientError, ResponseFuture,
};
use odradek_server::broker::Broker;
use odradek_wire::Request;
use odradek_wire::messages::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ListOffsetsRequest, ListOffsetsResponse, PartitionData,
    ProduceRequest, ProduceResponse,
};
use odradek_wire::private::{
    ConfirmLeadershipRequest, ConfirmLeadershipResponse, ReadReplicaRequest, ReadReplicaResponse,
    ReadTieredStateRequest, ReadTieredStateResponse,
};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use super::requests::{batch_of, produce_by_id};
use super::{Folder, ManualClock, decode, decode_private, start, start_from, start_private};

pub(crate) const TOPIC: TopicId = TopicId(Uuid::from_u128(77));
pub(crate) const KEY: TopicIdPartition = TopicIdPartition { topic: TOPIC, partition: 0 };

/// The metadata, the brokers, and those that are isolated.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    pub(crate) image: Mutex<Arc<Image>>,
    pub(crate) brokers: Mutex<BTreeMap<BrokerId, Arc<Broker>>>,
    pub(crate) isolated: Mutex<BTreeSet<BrokerId>>,
    /// The session epoch and the number of named partitions of each fetch of a follower.
    pub(crate) fetches: Mutex<Vec<(i32, usize)>>,
}

impl Shared {
    pub(crate) fn reach(&self, from: BrokerId, to: BrokerId) -> Result<Arc<Broker>, ReplicaClientError> {
        let isolated = self.isolated.lock().unwrap();
        let broker = self.brokers.lock().unwrap().get(&to).cloned();
        broker
            .filter(|_| !isolated.contains(&from) && !isolated.contains(&to))
            .ok_or(ReplicaClientError("isolated".to_owned()))
    }

    pub(crate) fn add(&self, records: &[Record]) {
        let mut image = self.image.lock().unwrap();
        let epoch = image.epoch();
        let next = records.iter().fold((**image).clone(), |image, record| apply(&image, epoch, record).unwrap());
        *image = Arc::new(next);
        let isolated = self.isolated.lock().unwrap().clone();
        for (id, broker) in self.brokers.lock().unwrap().iter().filter(|(id, _)| !isolated.contains(id)) {
            assert_eq!(broker.id, *id);
            broker.publish(Arc::clone(&image));
        }
    }

    pub(crate) fn decide(&self, command: &ControllerCommand) -> ControllerReply {
        let image = Arc::clone(&self.image.lock().unwrap());
        let decision = decide(&image, &ControllerSettings::default(), command, 0);
        self.add(&decision.records);
        decision.reply
    }

    pub(crate) fn partition(&self) -> Arc<PartitionImage> {
        Arc::clone(&self.image.lock().unwrap().topic_by_id(TOPIC).unwrap().partitions[0])
    }
}

/// The connections of one broker to the others.
#[derive(Debug)]
pub(crate) struct Network {
    pub(crate) shared: Arc<Shared>,
    pub(crate) from: BrokerId,
}

impl Network {
    pub(crate) fn peer(&self) -> ConnectionContext {
        let peer =
            ConnectionContext::new(PRIVATE_LISTENER.into(), "127.0.0.1:1".parse().unwrap(), CancellationToken::new());
        let broker = BrokerIncarnation { broker_id: self.from, incarnation: "test".to_owned() };
        assert!(peer.auth.set_peer(AuthenticatedPeer { broker, directory_id: DirectoryId(Uuid::nil()) }));
        peer
    }

    pub(crate) async fn ask<R: Request>(
        &self,
        to: BrokerId,
        request: R,
        deadline: Duration,
    ) -> Result<R::Response, ReplicaClientError> {
        let broker = self.shared.reach(self.from, to)?;
        let started = start_from(&broker, &request, R::MAX_VERSION, &self.peer());
        let finished = timeout(deadline, started.outcome()).await;
        let finished = finished.map_err(|_| ReplicaClientError("no answer".to_owned()))?;
        self.shared.reach(self.from, to)?;
        Ok(decode::<R>(finished, R::MAX_VERSION))
    }
}

impl ReplicaClient for Network {
    fn fetch(
        &self,
        from: FetcherId,
        request: FetchRequest,
        deadline: Duration,
    ) -> ResponseFuture<'_, FetchResponse, ReplicaClientError> {
        let named = request.topics.iter().map(|topic| topic.partitions.len()).sum();
        self.shared.fetches.lock().unwrap().push((request.session_epoch, named));
        Box::pin(self.ask(from.leader, request, deadline))
    }

    fn list_offsets(
        &self,
        from: FetcherId,
        request: ListOffsetsRequest,
        deadline: Duration,
    ) -> ResponseFuture<'_, ListOffsetsResponse, ReplicaClientError> {
        Box::pin(self.ask(from.leader, request, deadline))
    }

    fn confirm_leadership(
        &self,
        of: BrokerId,
        request: ConfirmLeadershipRequest,
        _: Duration,
    ) -> ResponseFuture<'_, ConfirmLeadershipResponse, ReplicaClientError> {
        Box::pin(async move {
            let broker = self.shared.reach(self.from, of)?;
            let StartedRequest::Complete(finished) = start_private(&broker, &request, &self.peer()) else {
                panic!("the answer is not there at once");
            };
            self.shared.reach(self.from, of)?;
            Ok(decode_private::<ConfirmLeadershipRequest>(finished))
        })
    }

    fn read_replica(
        &self,
        of: BrokerId,
        request: ReadReplicaRequest,
        _: Duration,
    ) -> ResponseFuture<'_, ReadReplicaResponse, ReplicaClientError> {
        Box::pin(async move { Ok(self.shared.reach(self.from, of)?.replica_manager.read_replica(request).await) })
    }

    fn read_tiered_state(
        &self,
        of: BrokerId,
        request: ReadTieredStateRequest,
        _: Duration,
    ) -> ResponseFuture<'_, ReadTieredStateResponse, ReplicaClientError> {
        Box::pin(
            async move { Ok(self.shared.reach(self.from, of)?.replica_manager.replicas.read_tiered_state(&request)) },
        )
    }
}

impl ControllerChannel for Network {
    fn controller_epoch(&self) -> ControllerEpoch {
        0
    }

    fn alter_partition(
        &self,
        command: AlterPartition,
    ) -> ResponseFuture<'_, AlterPartitionReply, ControllerChannelError> {
        Box::pin(async move {
            if self.shared.isolated.lock().unwrap().contains(&self.from) {
                return Err(ControllerChannelError("isolated".to_owned()));
            }
            match self.shared.decide(&ControllerCommand::AlterPartition(command)) {
                ControllerReply::AlterPartition(reply) => Ok(reply),
                other => panic!("answered with {other:?}"),
            }
        })
    }
}

pub(crate) struct Cluster {
    pub(crate) shared: Arc<Shared>,
    pub(crate) folders: Vec<Folder>,
    pub(crate) clocks: Vec<Arc<ManualClock>>,
    pub(crate) tasks: TaskTracker,
    pub(crate) stopping: CancellationToken,
}

impl Cluster {
    /// Three brokers, each in its own rack, and a topic with one partition on `replicas`.
    pub(crate) fn new(replicas: &[i32]) -> Self {
        Self::with(replicas, &[], &[])
    }

    /// Three replicas whose fetches wait longer than any test, so that only events make progress.
    pub(crate) fn without_fetch_timeouts() -> Self {
        let given = [("replica.fetch.wait.max.ms", "600000"), ("replica.lag.time.max.ms", "1200000")];
        Self::with(&[0, 1, 2], &given, &[])
    }

    /// As [`Self::new`], with settings of the brokers and of the topic.
    pub(crate) fn with(replicas: &[i32], given: &[(&str, &str)], of_topic: &[(&str, &str)]) -> Self {
        let shared = Arc::<Shared>::default();
        let (tasks, stopping) = (TaskTracker::new(), CancellationToken::new());
        let folders: Vec<_> = (0..3).map(|_| Folder::new()).collect();
        let clocks: Vec<_> = (0..3).map(|_| ManualClock::new()).collect();
        for (id, folder) in (0..).zip(&folders) {
            let mut settings = vec![
                ("replica.fetch.backoff.ms", "50"),
                ("replica.lag.time.max.ms", "1500"),
                ("log.segment.delete.delay.ms", "0"),
            ];
            settings.extend(given);
            let broker = folder.member(id, Arc::clone(&clocks[id as usize]), &settings);
            let network = Arc::new(Network { shared: Arc::clone(&shared), from: BrokerId(id) });
            broker.replica_manager.start_replication(Arc::clone(&network) as _, network, &tasks, &stopping);
            broker.spawn_tasks(&tasks, &stopping);
            shared.brokers.lock().unwrap().insert(BrokerId(id), broker);
        }
        let mut records: Vec<Record> = vec![FeatureLevelRecord { level: SUPPORTED_FEATURE_LEVEL }.into()];
        records.extend((0..3).map(|id| {
            let host = format!("host{id}");
            let endpoint = EndpointRecord { listener: "test".into(), host, port: 9092, security_protocol: 0 };
            Record::from(RegisterBrokerRecord {
                broker_id: id,
                broker_epoch: 100 + i64::from(id),
                incarnation: Bytes::copy_from_slice(&[id as u8; 16]),
                directory_id: Bytes::copy_from_slice(&[id as u8; 16]),
                endpoints: vec![endpoint],
                rack: Some(format!("rack{id}")),
                supported_feature_level: SUPPORTED_FEATURE_LEVEL,
                version: String::new(),
                ..RegisterBrokerRecord::default()
            })
        }));
        shared.add(&records);
        let cluster = Self { shared, folders, clocks, tasks, stopping };
        cluster.create("t", TOPIC, replicas, of_topic);
        cluster
    }

    pub(crate) fn create(&self, name: &str, id: TopicId, replicas: &[i32], settings: &[(&str, &str)]) {
        let topic = NewTopic {
            name: name.to_owned(),
            id,
            partitions: -1,
            replication_factor: -1,
            assignments: vec![(0, replicas.to_vec())],
            settings: settings.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect(),
        };
        let created = CreateTopics { topics: vec![topic], validate_only: false, placement_seed: 0 };
        match self.shared.decide(&ControllerCommand::CreateTopics(created)) {
            ControllerReply::CreateTopics(outcomes) => assert!(outcomes[0].1.is_ok(), "{outcomes:?}"),
            other => panic!("answered with {other:?}"),
        }
    }

    pub(crate) fn reassign(&self, replicas: &[i32]) -> ControllerReply {
        let moved = AlterReassignments {
            reassignments: vec![Reassignment {
                topic: "t".to_owned(),
                partition: 0,
                replicas: Some(replicas.to_vec()),
                expected_replicas: None,
            }],
            allow_replication_factor_change: true,
        };
        self.shared.decide(&ControllerCommand::AlterReassignments(moved))
    }

    pub(crate) fn broker(&self, id: i32) -> Arc<Broker> {
        Arc::clone(&self.shared.brokers.lock().unwrap()[&BrokerId(id)])
    }

    pub(crate) fn isolate(&self, id: i32) {
        self.shared.isolated.lock().unwrap().insert(BrokerId(id));
    }

    pub(crate) fn set_state(&self, id: i32, state: BrokerState) {
        let change =
            ChangeBrokerState { broker_id: BrokerId(id), broker_epoch: 100 + i64::from(id), state, never_heard: false };
        match self.shared.decide(&ControllerCommand::ChangeBrokerState(change)) {
            ControllerReply::BrokerState(Ok(_)) => {}
            other => panic!("answered with {other:?}"),
        }
    }

    /// Ends the isolation of a broker: it gets the metadata and is unfenced.
    pub(crate) fn connect(&self, id: i32) {
        self.shared.isolated.lock().unwrap().remove(&BrokerId(id));
        self.set_state(id, BrokerState::Unfenced);
        self.shared.add(&[]);
    }

    pub(crate) async fn produce(&self, id: i32, value: &str, acks: i16) -> i16 {
        let broker = self.broker(id);
        let response = answered::<ProduceRequest>(start(&broker, &produce(value, acks), 13)).await;
        code(&response)
    }

    /// The log end offset of a broker's replica, if it has one.
    pub(crate) fn log_end(&self, id: i32) -> Option<i64> {
        self.broker(id).replicas.replica(KEY).map(|replica| replica.log_end())
    }

    pub(crate) fn high_watermark(&self, id: i32) -> i64 {
        self.broker(id).replicas.replica(KEY).unwrap().checkpointed_offsets().high_watermark
    }

    pub(crate) fn isr(&self) -> BTreeSet<i32> {
        self.shared.partition().isr.iter().map(|broker| broker.0).collect()
    }

    /// The response to a consumer in a rack.
    pub(crate) async fn consume(&self, id: i32, offset: i64, rack: &str) -> PartitionData {
        let request = fetch(offset, rack);
        let broker = self.broker(id);
        let mut response = answered::<FetchRequest>(start(&broker, &request, 18)).await;
        response.responses[0].partitions.remove(0)
    }

    pub(crate) async fn stop(self) {
        self.stopping.cancel();
        self.tasks.close();
        timeout(TIMEOUT, self.tasks.wait()).await.expect("every task ends");
    }
}

pub(crate) async fn answered<R: Request>(started: StartedRequest) -> R::Response {
    let finished = timeout(TIMEOUT, started.outcome()).await.expect("an answer");
    decode::<R>(finished, R::MAX_VERSION)
}

pub(crate) fn produce(value: &str, acks: i16) -> ProduceRequest {
    produce_by_id(TOPIC.0, batch_of(BatchOptions::default(), value.as_bytes()), acks)
}

pub(crate) fn code(response: &ProduceResponse) -> i16 {
    response.responses[0].partition_responses[0].error_code
}

pub(crate) fn fetch(offset: i64, rack: &str) -> FetchRequest {
    let partition = FetchPartition { fetch_offset: offset, partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    FetchRequest {
        max_wait_ms: 0,
        topics: vec![FetchTopic { topic_id: TOPIC.0, partitions: vec![partition], ..FetchTopic::default() }],
        rack_id: rack.into(),
        ..FetchRequest::default()
    }
}
