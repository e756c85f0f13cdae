// SPDX-License-Identifier: Apache-2.0
//! Brokers with a store, and the requests that tests send for partition 0 of the topic `t`.
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use odradek_assembly::backups::{RestoreChoice, RestorePolicy};
use odradek_assembly::config::{RestoreFrom, TieredStorage};
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_records::{BatchBuilder, BatchOptions, Batches};
use odradek_wire::client::Connection;
use odradek_wire::messages::{
    AlterPartitionReassignmentsRequest, BackupReport, ConfigResourceType, DeleteRecordsPartition, DeleteRecordsRequest,
    DeleteRecordsTopic, DescribeLogDirsRequest, DescribeLogDirsResult, ElectLeadersRequest, ElectionType,
    EndTxnRequest, FetchRequest, FindCoordinatorRequest, InitProducerIdRequest, PartitionData, ProduceRequest,
    ReassignablePartition, ReassignableTopic, TieredReplica, TopicPartitions,
};
use odradek_wire::{Records, Request, requests};

use super::store::RecordingStore;
use super::{LOG_START, quick_settings, value};
use crate::support::cluster::{Cluster, get};
use crate::support::{BY_NAME, config, create_on, fetch_request, list_offsets_request, now_ms, produce_request};

pub(super) const TIERED: (&str, &str) = ("remote.storage.enable", "true");
pub(super) const SHORT_LOCAL_RETENTION: (&str, &str) = ("local.retention.ms", "1");
pub(super) const COPY_QUOTA: &str = "remote.log.manager.copy.max.bytes.per.second";
pub(super) const ALL_TOPICS: [(&str, &str); 2] =
    [("remote.log.backup.enable", "true"), ("remote.log.snapshot.interval.ms", "400")];

/// The key types of FindCoordinator.
pub(super) const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;

const BROKER_SETTINGS: [(&str, &str); 9] = [
    // Each batch becomes an object as soon as it is stable, so that the objects do not depend on timing.
    ("remote.log.object.bytes", "1"),
    ("remote.log.list.group.size", "256"),
    // A broker that waits for a hanging store fails the test, however slow the machine is.
    ("remote.log.request.timeout.ms", "3600000"),
    ("remote.fetch.max.wait.ms", "50"),
    ("replica.fetch.backoff.ms", "50"),
    ("min.insync.replicas", "1"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
];

/// A batch with the values that belong to `offset` and the offset after it.
pub(super) fn pair(offset: i64, options: BatchOptions) -> Bytes {
    let (mut builder, timestamp) = (BatchBuilder::new(options), now_ms());
    for offset in [offset, offset + 1] {
        builder.append(timestamp, None, Some(value(offset).as_slice()), &[]);
    }
    builder.build()
}

pub(super) fn pair_bytes() -> i64 {
    pair(0, BatchOptions::default()).len() as i64
}

pub(super) fn bytes_of(data: &PartitionData) -> Bytes {
    data.records.clone().and_then(Records::into_bytes).unwrap_or_default()
}

/// A producer that writes one transaction with one batch.
pub(super) struct Transaction {
    id: &'static str,
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
}

pub(super) struct TieredCluster {
    pub(super) cluster: Cluster,
    pub(super) store: Arc<RecordingStore>,
}

impl TieredCluster {
    pub(super) async fn one_broker(settings: &[(&str, &str)]) -> Self {
        let mut cluster = Cluster::with_lease_in_memory();
        cluster.configs = vec![config(&cluster.configs[0].data_folder, &[])];
        // This limit leaves 8 MiB for remote reads.
        cluster.configs[0].memory_limit_bytes = Some(128 << 20);
        Self::start(cluster, Arc::new(RecordingStore::new()), settings).await
    }

    pub(super) async fn three_brokers(settings: &[(&str, &str)]) -> Self {
        let tiered = Self::start(Cluster::with_lease_in_memory(), Arc::new(RecordingStore::new()), settings).await;
        tiered.cluster.three_voters().await;
        tiered
    }

    /// Starts one or three brokers that restore this cluster's backup into `store`. Clusters of three brokers all have the
    /// same id, so only one of the two clusters may have three.
    pub(super) async fn begin_restore(&self, brokers: usize, store: Arc<RecordingStore>) -> Self {
        let mut cluster = Cluster::with_lease_in_memory();
        if brokers == 1 {
            cluster.configs = vec![config(&cluster.configs[0].data_folder, &[])];
        }
        for config in &mut cluster.configs {
            config.restore_from = Some(self.restore_from(brokers));
        }
        Self::start(cluster, store, &ALL_TOPICS).await
    }

    pub(super) fn restore_from(&self, brokers: usize) -> RestoreFrom {
        let store = TieredStorage::Injected(Arc::<RecordingStore>::clone(&self.store));
        RestoreFrom { store, choice: RestoreChoice::default(), policy: RestorePolicy::default(), brokers }
    }

    pub(super) async fn until_restored(&self) {
        eventually_async(TIMEOUT, async || {
            let views: Vec<_> = self.cluster.alive().map(|(_, broker)| broker.restore().unwrap()).collect();
            ensure!(views.iter().all(|view| view.stage == "Done"), "{views:?}");
            Ok(())
        })
        .await
        .unwrap();
    }

    /// Waits until the controller reports the wanted state of the backup.
    pub(super) async fn until_backup(&self, wanted: impl Fn(&BackupReport) -> bool) -> BackupReport {
        eventually_async(TIMEOUT, async || {
            let report = self.log_dir(self.cluster.controller().await.0).await.backup;
            ensure!(report.is_reported && wanted(&report), "{report:?}");
            Ok(report)
        })
        .await
        .unwrap()
    }

    /// Waits until the backup contains everything that has been acknowledged so far.
    pub(super) async fn until_backed_up(&self) -> BackupReport {
        let now = now_ms();
        self.until_backup(|report| report.recovery_point_ms > now).await
    }

    async fn start(mut cluster: Cluster, store: Arc<RecordingStore>, settings: &[(&str, &str)]) -> Self {
        for config in &mut cluster.configs {
            config.tiered_storage = Some(TieredStorage::Injected(Arc::<RecordingStore>::clone(&store)));
            config.settings = quick_settings(&[BROKER_SETTINGS.as_slice(), settings].concat());
        }
        cluster.start_all().await;
        Self { cluster, store }
    }

    /// The ids of three brokers, beginning with the active controller.
    pub(super) async fn controller_first(&self) -> [usize; 3] {
        let (controller, _) = self.cluster.controller().await;
        [controller, (controller + 1) % 3, (controller + 2) % 3]
    }

    pub(super) async fn shut_down(&mut self, broker: usize) {
        let shutdown = Box::pin(self.cluster.brokers[broker].take().unwrap().shutdown());
        tokio::time::timeout(TIMEOUT, shutdown).await.expect("the broker stops");
    }

    /// Starts a broker again, after a shutdown if it is still running.
    pub(super) async fn restart(&mut self, broker: usize) {
        if self.cluster.brokers[broker].is_some() {
            self.shut_down(broker).await;
        }
        tokio::time::timeout(TIMEOUT, Box::pin(self.cluster.restart(broker))).await.expect("the broker starts");
    }

    pub(super) async fn client(&self) -> Connection {
        let (id, _) = self.cluster.alive().next().unwrap();
        self.cluster.client(id).await
    }

    pub(super) async fn create(&self, replicas: &[usize], settings: &[(&str, &str)]) {
        create_on(&mut self.client().await, "t", replicas, settings).await;
        self.until_in_sync("t", replicas).await;
    }

    pub(super) async fn set(&self, resource_type: ConfigResourceType, name: &str, settings: &[(&str, &str)]) {
        let changes = settings.iter().map(|&(name, value)| (name, Some(value)));
        let request = requests::alter_settings(resource_type, name, changes);
        // A broker accepts settings only for its own id.
        let mut client = match name.parse::<usize>() {
            Ok(broker) => self.cluster.client(broker).await,
            Err(_) => self.client().await,
        };
        let response = client.call(request).await.unwrap();
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    }

    pub(super) async fn set_topic(&self, settings: &[(&str, &str)]) {
        self.set(ConfigResourceType::Topic, "t", settings).await;
    }

    /// Deletes the records below `offset`. The request may time out at a damaged follower, although it has taken effect.
    pub(super) async fn trim(&self, offset: i64) {
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let request =
            DeleteRecordsRequest { topics: vec![DeleteRecordsTopic { name: "t".into(), partitions }], timeout_ms: 500 };
        eventually_async(TIMEOUT, async || {
            let mut client = self.leader().await?;
            let response = client.call(request.clone()).await?;
            let found = client.call(list_offsets_request("t", LOG_START)).await?;
            ensure!(found.topics[0].partitions[0].offset == offset, "{response:?}");
            Ok(())
        })
        .await
        .unwrap();
    }

    async fn until_in_sync(&self, topic: &str, replicas: &[usize]) {
        let ids: Vec<i32> = replicas.iter().map(|id| *id as i32).collect();
        self.cluster
            .partition(replicas[0], topic, 0, |found| found.replica_nodes == ids && found.isr_nodes.len() == ids.len())
            .await;
    }

    /// Reassigns the partition, and waits until all replicas are in sync and the first one is elected.
    pub(super) async fn move_to(&self, replicas: &[usize]) {
        self.move_topic_to("t", replicas).await;
    }

    pub(super) async fn move_topic_to(&self, topic: &str, replicas: &[usize]) {
        let ids = replicas.iter().map(|id| *id as i32).collect();
        let partitions =
            vec![ReassignablePartition { partition_index: 0, replicas: Some(ids), expected_replicas: Vec::new() }];
        let topics = vec![ReassignableTopic { name: topic.into(), partitions }];
        let request = AlterPartitionReassignmentsRequest { topics, ..AlterPartitionReassignmentsRequest::default() };
        let response = self.cluster.client(replicas[0]).await.call(request).await.unwrap();
        assert_eq!(response.responses[0].partitions[0].error_code, 0, "{response:?}");
        self.until_in_sync(topic, replicas).await;
        self.elect_in(topic, ElectionType::Preferred, replicas[0]).await;
    }

    /// Repeats an election until `winner` knows that it is the leader.
    pub(super) async fn elect(&self, election: ElectionType, winner: usize) {
        self.elect_in("t", election, winner).await;
    }

    async fn elect_in(&self, topic: &str, election: ElectionType, winner: usize) {
        let topic_partitions = Some(vec![TopicPartitions { topic: topic.into(), partitions: vec![0] }]);
        let request = ElectLeadersRequest { election_type: election.into(), topic_partitions, timeout_ms: 10_000 };
        eventually_async(TIMEOUT, async || {
            let mut client = self.cluster.client(winner).await;
            let response = client.call(request.clone()).await?;
            ensure!(leader_id(&mut client, topic).await? == winner as i32, "{response:?}");
            Ok(())
        })
        .await
        .unwrap();
    }

    async fn leader(&self) -> anyhow::Result<Connection> {
        for (id, _) in self.cluster.alive() {
            let mut client = self.cluster.client(id).await;
            if leader_id(&mut client, "t").await? == id as i32 {
                return Ok(client);
            }
        }
        bail!("no running broker is the leader")
    }

    async fn produce_at(&self, offset: i64, request: &ProduceRequest) {
        let written = eventually_async(TIMEOUT, async || {
            let response = self.leader().await?.call_version(request, BY_NAME).await?;
            let result = &response.responses[0].partition_responses[0];
            ensure!(result.error_code == 0, "{result:?}");
            Ok(result.base_offset)
        });
        assert_eq!(written.await.unwrap(), offset);
    }

    /// Writes a batch, which has to get this offset.
    pub(super) async fn append_at(&self, offset: i64, batch: Bytes) {
        self.produce_at(offset, &produce_request("t", batch, -1)).await;
    }

    /// Writes batches of two records.
    pub(super) async fn write(&self, offsets: Range<i64>) {
        for offset in offsets.step_by(2) {
            self.append_at(offset, pair(offset, BatchOptions::default())).await;
        }
    }

    /// Repeats a request at the coordinator of a key until its error code is 0.
    pub(super) async fn call_coordinator<R: Request<Response: Debug>>(
        &self,
        (key_type, key): (i8, &str),
        request: &R,
        version: i16,
        error_code: impl Fn(&R::Response) -> i16,
    ) -> R::Response {
        let find = FindCoordinatorRequest {
            key_type,
            coordinator_keys: vec![key.into()],
            ..FindCoordinatorRequest::default()
        };
        eventually_async(TIMEOUT, async || {
            let found = self.client().await.call(find.clone()).await?.coordinators[0].node_id;
            let (id, _) = self.cluster.alive().find(|(id, _)| *id as i32 == found).context("no coordinator")?;
            let response = self.cluster.client(id).await.call_version(request, version).await?;
            ensure!(error_code(&response) == 0, "{response:?}");
            Ok(response)
        })
        .await
        .unwrap()
    }

    pub(super) async fn init_transaction(&self, id: &'static str) -> Transaction {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: 600_000,
            producer_id: -1,
            producer_epoch: -1,
        };
        let response = self.call_coordinator((TRANSACTION_KEY, id), &request, 5, |response| response.error_code).await;
        Transaction { id, producer_id: response.producer_id, producer_epoch: response.producer_epoch }
    }

    /// Writes two records at `offset`. This version of Produce adds the partition to the transaction (KIP-890).
    pub(super) async fn write_in(&self, transaction: &Transaction, offset: i64) {
        let Transaction { id, producer_id, producer_epoch } = *transaction;
        let options = BatchOptions::transactional(producer_id, producer_epoch, 0);
        let request =
            ProduceRequest { transactional_id: Some(id.into()), ..produce_request("t", pair(offset, options), -1) };
        self.produce_at(offset, &request).await;
    }

    /// Returns once the marker is written, and no coordinator will send it again.
    pub(super) async fn end_transaction(&self, transaction: &Transaction, committed: bool) {
        let Transaction { id, producer_id, producer_epoch } = *transaction;
        let request = EndTxnRequest { transactional_id: id.into(), producer_id, producer_epoch, committed };
        self.call_coordinator((TRANSACTION_KEY, id), &request, 5, |response| response.error_code).await;
        // The coordinator accepts the next producer only after it has completed the transaction.
        self.init_transaction(id).await;
    }

    /// Sends one Fetch with `read_committed`.
    pub(super) async fn fetch(&self, broker: usize, offset: i64, max_bytes: i32) -> PartitionData {
        let request = FetchRequest { isolation_level: 1, ..fetch_request("t", offset, 50, max_bytes) };
        let mut response = self.cluster.client(broker).await.call_version(&request, BY_NAME).await.unwrap();
        response.responses.remove(0).partitions.remove(0)
    }

    /// The offsets in this range at which a `read_committed` consumer gets a record. Checks their values, and accepts no error.
    pub(super) async fn consume(&self, broker: usize, offsets: Range<i64>) -> Vec<i64> {
        let (begun, mut next, mut found) = (Instant::now(), offsets.start, Vec::new());
        while next < offsets.end {
            assert!(begun.elapsed() < TIMEOUT, "broker {broker} returns no batch at offset {next}");
            let data = self.fetch(broker, next, 1 << 20).await;
            assert_eq!(data.error_code, 0, "broker {broker} at offset {next}");
            let bytes = bytes_of(&data);
            let aborted = data.aborted_transactions.unwrap_or_default();
            for batch in Batches::new(&bytes).map(Result::unwrap) {
                next = batch.header.next_offset();
                // No producer of these tests writes a second transaction.
                if batch.header.is_control() || aborted.iter().any(|one| one.producer_id == batch.header.producer_id) {
                    continue;
                }
                for record in batch.records().unwrap().iter().map(Result::unwrap) {
                    let offset = batch.header.base_offset + i64::from(record.offset_delta);
                    assert!(record.value.is_none_or(|bytes| bytes == value(offset)), "wrong value at offset {offset}");
                    found.push(offset);
                }
            }
        }
        found.retain(|offset| offsets.contains(offset));
        found
    }

    pub(super) async fn assert_readable(&self, broker: usize, offsets: Range<i64>) {
        assert_eq!(self.consume(broker, offsets.clone()).await, offsets.collect::<Vec<_>>());
    }

    pub(super) async fn log_dir(&self, broker: usize) -> DescribeLogDirsResult {
        self.cluster
            .client(broker)
            .await
            .call(DescribeLogDirsRequest { topics: None, load_detail: 0 })
            .await
            .unwrap()
            .results
            .remove(0)
    }

    /// Waits until all of a broker's replicas of the topic have the wanted state.
    pub(super) async fn until_replicas(&self, broker: usize, wanted: impl Fn(&TieredReplica) -> bool) {
        eventually_async(TIMEOUT, async || {
            let described = self.log_dir(broker).await;
            let topic = described.topics.iter().find(|topic| topic.name == "t").context("no replica")?;
            let other = topic.partitions.iter().find(|partition| !wanted(&partition.tiered));
            ensure!(other.is_none(), "broker {broker} has {other:?} and {:?}", described.tiered_storage);
            Ok(())
        })
        .await
        .unwrap();
    }

    pub(super) async fn until_fetch_returns_records(&self, broker: usize, offset: i64) {
        eventually_async(TIMEOUT, async || {
            let data = self.fetch(broker, offset, 1 << 20).await;
            ensure!(!bytes_of(&data).is_empty(), "no records at offset {offset}, and error {}", data.error_code);
            Ok(())
        })
        .await
        .unwrap();
    }

    pub(super) async fn until_tiered_end(&self, broker: usize, offset: i64) {
        self.until_replicas(broker, |replica| replica.tiered_end == offset).await;
    }

    pub(super) async fn until_local_start(&self, broker: usize, offset: i64) {
        self.until_replicas(broker, |replica| replica.local_start == offset).await;
    }

    /// The value of the first series with this name, rounded up. The name may include all of its labels.
    pub(super) async fn metric(&self, broker: usize, name: &str) -> Option<i64> {
        let (_, text) = get(self.cluster.brokers[broker].as_ref().unwrap(), "/metrics").await;
        let rest = text.lines().filter_map(|line| line.strip_prefix(name)).find(|rest| rest.starts_with([' ', '{']))?;
        Some(rest.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap().ceil() as i64)
    }

    pub(super) async fn until_metric(&self, broker: usize, name: &str, wanted: impl Fn(i64) -> bool) {
        eventually_async(TIMEOUT, async || {
            let found = self.metric(broker, name).await;
            ensure!(found.is_some_and(&wanted), "{name} is {found:?}");
            Ok(())
        })
        .await
        .unwrap();
    }
}

pub(super) async fn leader_id(client: &mut Connection, topic: &str) -> anyhow::Result<i32> {
    let response = client.call(requests::describe_topic(topic)).await?;
    Ok(response.topics[0].partitions.first().map_or(-1, |partition| partition.leader_id))
}
