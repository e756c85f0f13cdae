// SPDX-License-Identifier: Apache-2.0
//! A client of one of the two clusters of a mirror.
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use odradek_admin::mirror::{self, MirrorView};
use odradek_assembly::RunningBroker;
use odradek_client::{Client, ClientConfig, Commit, Committer, NewTopic};
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_model::{MirrorSource, MirrorSpec, NamePatterns, TopicName, TopicPartition};
use odradek_records::Batches;
use odradek_wire::client::Connection;
use odradek_wire::messages::{FetchRequest, PartitionData, PartitionProduceResponse, ProduceRequest};
use odradek_wire::{ErrorCode, requests};

use crate::support::cluster::Cluster;
use crate::support::{BY_NAME, batch, connect, now_ms, produce_request, start};

/// The group that the tests' applications use.
pub(super) const GROUP: &str = "billing";

/// The offset and the value of a record.
pub(super) type Record = (i64, String);

/// A single broker, and a cluster of three.
pub(super) struct Clusters {
    broker: RunningBroker,
    cluster: Cluster,
    _folder: tempfile::TempDir,
}

impl Clusters {
    /// Also returns a client of each, in that order.
    pub(super) async fn start() -> (Self, Site, Site) {
        let folder = tempfile::tempdir().unwrap();
        let ((broker, address), cluster) = tokio::join!(start(folder.path()), Cluster::start());
        let second = Site::connect(cluster.brokers[0].as_ref().unwrap().address("plain").unwrap()).await;
        (Self { broker, cluster, _folder: folder }, Site::connect(address).await, second)
    }

    pub(super) async fn kill(mut self) {
        self.cluster.kill_all().await;
        self.broker.kill().await;
    }
}

pub(super) struct Site {
    pub(super) address: SocketAddr,
    pub(super) client: Client,
    leaders: BTreeMap<SocketAddr, Connection>,
}

pub(super) fn name(topic: &str) -> TopicName {
    TopicName::new(topic).unwrap()
}

pub(super) fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

/// Whether the mirror shows this problem, for itself or for a topic.
pub(super) fn has_problem(mirror: &MirrorView, reason: &str) -> bool {
    mirror.all_problems().any(|(_, problem)| problem.reason == reason)
}

impl Site {
    pub(super) async fn connect(address: SocketAddr) -> Self {
        let client = Client::connect(ClientConfig::plaintext(vec![address.to_string()])).await.unwrap();
        Self { address, client, leaders: BTreeMap::new() }
    }

    /// The settings of a mirror that copies these topics and all groups from this cluster.
    pub(super) fn as_source(&self, topics: &[&str]) -> MirrorSpec {
        MirrorSpec {
            source: MirrorSource { bootstrap: vec![self.address.to_string()], ..MirrorSource::default() },
            topics: NamePatterns { include: strings(topics), exclude: Vec::new() },
            groups: NamePatterns { include: strings(&["*"]), exclude: Vec::new() },
            ..MirrorSpec::default()
        }
    }

    /// Creates a topic with one partition.
    pub(super) async fn create_topic(&mut self, topic: &str) {
        let topic = NewTopic { name: name(topic), partitions: Some(1), replicas: None, settings: Vec::new() };
        self.client.create_topic(&topic, false).await.unwrap();
    }

    async fn leader(&mut self, topic: &str, index: i32) -> anyhow::Result<&mut Connection> {
        let metadata = self.client.metadata(Some(&[name(topic)])).await?;
        let partition = metadata.topics[0].partitions.iter().find(|partition| partition.partition_index == index);
        let leader = partition.with_context(|| format!("{topic}-{index} does not exist"))?.leader_id;
        let broker = metadata.brokers.iter().find(|broker| broker.node_id == leader).context("no leader")?;
        Ok(match self.leaders.entry(format!("{}:{}", broker.host, broker.port).parse()?) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let connection = connect(*unknown.key()).await;
                unknown.insert(connection)
            }
        })
    }

    /// Sends a request for one partition, and repeats it while the leader is not ready.
    pub(super) async fn produce(&mut self, request: &ProduceRequest) -> PartitionProduceResponse {
        let passing = [ErrorCode::NotLeaderOrFollower, ErrorCode::NotEnoughReplicas].map(ErrorCode::code);
        let (topic, index) = (&request.topic_data[0].name, request.topic_data[0].partition_data[0].index);
        let response = eventually_async(TIMEOUT, async || {
            // The last version in which a transaction has to add its partitions itself.
            let mut response = self.leader(topic, index).await?.call_version(request, 11).await?;
            let response = response.responses.remove(0).partition_responses.remove(0);
            ensure!(!passing.contains(&response.error_code), "{response:?}");
            Ok(response)
        });
        response.await.unwrap()
    }

    /// Appends a batch to a partition, and returns its offset.
    pub(super) async fn append(&mut self, topic: &str, index: i32, batch: Bytes) -> i64 {
        let mut request = produce_request(topic, batch, -1);
        request.topic_data[0].partition_data[0].index = index;
        let response = self.produce(&request).await;
        assert_eq!(response.error_code, 0, "{topic}: {response:?}");
        response.base_offset
    }

    /// Appends one record to partition 0.
    pub(super) async fn write(&mut self, topic: &str, value: &str) {
        self.append(topic, 0, batch(&[value.as_bytes()], now_ms())).await;
    }

    /// Waits until the partition has a leader and this offset. `isolation_level` is 1 for `read_committed`.
    pub(super) async fn fetch(&mut self, topic: &str, index: i32, offset: i64, isolation_level: i8) -> PartitionData {
        let request = FetchRequest { isolation_level, ..requests::fetch(topic, index, offset, 16 << 20) };
        let fetched = eventually_async(TIMEOUT, async || {
            let mut response = self.leader(topic, index).await?.call_version(&request, BY_NAME).await?;
            let fetched = response.responses.remove(0).partitions.remove(0);
            ensure!(fetched.error_code == 0, "{topic}-{index}: {fetched:?}");
            Ok(fetched)
        });
        fetched.await.unwrap()
    }

    /// The batches from this offset on, byte for byte, except that their leader epochs are 0.
    pub(super) async fn batches(&mut self, topic: &str, index: i32, mut offset: i64) -> Vec<Vec<u8>> {
        let mut batches = Vec::new();
        loop {
            let fetched = self.fetch(topic, index, offset, 0).await;
            let bytes = fetched.records.map_or_default(|records| records.into_bytes().unwrap());
            for batch in Batches::new(&bytes).map(Result::unwrap) {
                let mut copy = batch.bytes.to_vec();
                odradek_records::assign(&mut copy, batch.header.base_offset, 0, None);
                batches.push(copy);
                offset = batch.header.next_offset();
            }
            if offset >= fetched.high_watermark {
                return batches;
            }
        }
    }

    /// The records of partition 0 from this offset on, without control records.
    pub(super) async fn records(&mut self, topic: &str, offset: i64) -> Vec<Record> {
        let bytes = self.batches(topic, 0, offset).await.concat();
        let mut records = Vec::new();
        for batch in Batches::new(&bytes).map(Result::unwrap).filter(|batch| !batch.header.is_control()) {
            for record in batch.records().unwrap().iter().map(Result::unwrap) {
                let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
                records.push((batch.header.base_offset + i64::from(record.offset_delta), value));
            }
        }
        records.retain(|(at, _)| *at >= offset);
        records
    }

    /// Waits until this cluster has the source's batches from this offset on, and no others.
    pub(super) async fn until_copied(&mut self, source: &mut Self, topic: &str, index: i32, offset: i64) {
        let expected = source.batches(topic, index, offset).await;
        assert!(!expected.is_empty(), "{topic}-{index} is empty at the source");
        let copied = eventually_async(TIMEOUT, async || {
            let found = self.batches(topic, index, offset).await;
            ensure!(
                found == expected,
                "{topic}-{index}: {} batches differ from the source's {}",
                found.len(),
                expected.len()
            );
            Ok(())
        });
        copied.await.unwrap();
    }

    /// The offset of [`GROUP`] in partition 0.
    pub(super) async fn committed(&mut self, topic: &str) -> Option<i64> {
        let partition = TopicPartition { topic: name(topic), partition: 0 };
        self.client.committed_offsets(GROUP).await.unwrap().get(&partition).copied()
    }

    pub(super) async fn commit(&mut self, topic: &str, offset: i64) {
        self.commit_as(GROUP, topic, offset).await;
    }

    pub(super) async fn commit_as(&mut self, group: &str, topic: &str, offset: i64) {
        let offsets = BTreeMap::from([(TopicPartition { topic: name(topic), partition: 0 }, offset)]);
        self.client.commit(group, &Committer::NO_MEMBER, &Commit::of_offsets(&offsets)).await.unwrap();
    }

    /// Waits until [`GROUP`] has at least this offset in partition 0, and returns the offset.
    pub(super) async fn until_committed(&mut self, topic: &str, lowest: i64) -> i64 {
        let found = eventually_async(TIMEOUT, async || {
            let offset = self.committed(topic).await;
            offset.filter(|offset| *offset >= lowest).with_context(|| format!("{topic}: {offset:?} is below {lowest}"))
        });
        found.await.unwrap()
    }

    /// Waits until the description of a mirror meets a condition.
    pub(super) async fn until(&mut self, mirror: &str, condition: impl Fn(&MirrorView) -> bool) -> MirrorView {
        let found = eventually_async(TIMEOUT, async || {
            let view = mirror::describe(&mut self.client, mirror).await?.context("the mirror does not exist")?;
            ensure!(condition(&view), "{view:#?}");
            Ok(view)
        });
        found.await.unwrap()
    }

    /// Waits until the mirror has caught up with this many topics.
    pub(super) async fn until_caught_up(&mut self, mirror: &str, topics: usize) -> MirrorView {
        self.until(mirror, |view| view.is_caught_up() && view.active_topics().count() == topics).await
    }

    /// Checks that a promotion does not end although the topic is complete, and that a problem of the mirror contains `cause`.
    pub(super) async fn assert_promotion_waits(&mut self, mirror: &str, topic: &str, cause: &str) {
        let is_waiting = |view: &MirrorView| {
            let topic = view.topic(topic).unwrap();
            assert!(!topic.has_ended(), "{view:#?}");
            topic.waits_for.as_deref() == Some("the last copy of the groups")
                && view.problems.iter().any(|problem| problem.message.contains(cause))
        };
        self.until(mirror, is_waiting).await;
        // Two rounds of the groups fit into this time.
        tokio::time::sleep(Duration::from_secs(4)).await;
        self.until(mirror, is_waiting).await;
    }

    /// Promotes all topics, waits until they are writable, and returns the ends of their partitions.
    pub(super) async fn promote(&mut self, mirror: &str) -> Vec<i64> {
        mirror::promote(&mut self.client, mirror, None, &[]).await.unwrap();
        let view = self.until(mirror, |view| view.topics.iter().all(|topic| topic.state == "Promoted")).await;
        let ends = mirror::ends(&mut self.client, &view.topics).await.unwrap();
        ends.into_iter().map(|partition| partition.end.unwrap()).collect()
    }
}
