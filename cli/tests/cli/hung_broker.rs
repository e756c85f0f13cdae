// SPDX-License-Identifier: Apache-2.0
//! The client with open connections to a broker that hangs.
use std::collections::BTreeMap;
use std::time::Duration;

use odradek_client::{
    AcknowledgeError, Acks, Client, ClientConfig, Demand, NewRecord, ShareConsumer, ShareOptions, TopicWriter,
};
use odradek_harness::TIMEOUT;
use odradek_model::TopicName;
use odradek_wire::messages::AcknowledgeType;
use tokio::time::timeout;

use crate::ONE_OFFSETS_PARTITION;
use crate::process::Dev;

/// Less than the 40 s after which a Produce request of a command times out.
const WRITE_TIMEOUT: Duration = Duration::from_secs(35);

#[tokio::test(flavor = "multi_thread")]
async fn requests_do_not_wait_for_a_leader_and_coordinator_that_has_been_replaced() {
    let dev =
        Dev::start(&["--brokers=3", ONE_OFFSETS_PARTITION, "--set=share.coordinator.state.topic.num.partitions=1"]);
    dev.ok(&["topic", "create", "jobs", "--partitions", "3", "--replicas", "3"]);
    dev.ok(&["group", "alter", "workers", "--set", "share.auto.offset.reset=earliest"]);
    let config = ClientConfig::plaintext(dev.bootstrap().split(',').map(str::to_owned).collect());
    let topic = TopicName::new("jobs").unwrap();
    let mut client = Client::connect(config.clone()).await.unwrap();
    client.commits("readers").await.unwrap();
    let hung = client.coordinator("readers").await.unwrap();
    let mut lister = Client::connect(config.clone()).await.unwrap();
    let leaders = lister.leaders(std::slice::from_ref(&topic)).await.unwrap();
    let partition = leaders.iter().find(|(_, leader)| **leader == hung).unwrap().0.partition;
    let mut writer = TopicWriter::new(&client, topic.clone(), Some(partition), Acks::All).await.unwrap();
    let timestamp = jiff::Timestamp::now().as_millisecond();
    let record = NewRecord { key: None, value: Some("job".into()), headers: Vec::new(), timestamp };
    writer.write(vec![record.clone()]).await.unwrap();
    let mut trimmer = Client::connect(config.clone()).await.unwrap();
    let log_start = BTreeMap::from([(partition, 0)]);
    let worker = ShareConsumer::new(config, ShareOptions::new("workers".to_owned(), topic.clone()));
    let jobs = worker.receive(Demand { max_jobs: 1, max_bytes: 1000, wait: TIMEOUT }).await.unwrap();
    let outcomes = [(jobs.as_slice()[0].receipt, AcknowledgeType::Accept)];
    jobs.claim(1);

    dev.brokers(&["pause", &hung.to_string()]);
    let (commits, groups, trimmed, written, acknowledged) = tokio::join!(
        Box::pin(client.commits("readers")),
        Box::pin(lister.groups()),
        Box::pin(trimmer.delete_records(&topic, &log_start)),
        timeout(WRITE_TIMEOUT, writer.write(vec![record])),
        worker.acknowledge(&outcomes),
    );
    commits.unwrap();
    groups.unwrap();
    trimmed.unwrap();
    written.unwrap().unwrap();
    assert!(matches!(acknowledged[..], [Err(AcknowledgeError::LockLost)]), "{acknowledged:?}");
    assert_eq!(dev.records("jobs", &[]).len(), 2);
}
