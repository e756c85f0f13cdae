// SPDX-License-Identifier: Apache-2.0
//! A consumer with librdkafka takes over a partition whose previous owner still has an open transaction.

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_client_tests::transactional::TransactionalProducer;
use odradek_harness::{Broker, Flavor, StartOptions, TIMEOUT};
use rdkafka::consumer::Consumer;
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};
use std::time::Duration;

const TOPIC: &str = "orders";
/// Longer than librdkafka's longest back-off, so that it gets at least one more response.
const QUIET_TIME: Duration = Duration::from_millis(1_500);

fn position(partition: i32, offset: Offset) -> Result<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(TOPIC, partition, offset)?;
    Ok(list)
}

/// With the response of Apache Kafka, the consumer starts at offset 0.
#[test]
fn a_consumer_whose_assignment_grows_still_waits_for_the_offset_of_an_open_transaction() -> Result<()> {
    let broker = Broker::start_with(Flavor::from_environment()?, StartOptions::default())?;
    native::create_topic(&broker.bootstrap(), TOPIC, 2, &[])?;
    let producer = TransactionalProducer::start(&broker.bootstrap(), "previous-owner")?;
    producer.begin()?;
    producer.send(TOPIC, 0, "processed")?;
    producer.send(TOPIC, 0, "next")?;
    producer.commit()?;

    let consumer = native::consumer(&broker.bootstrap(), "readers", &[])?;
    producer.begin()?;
    producer.send_offsets(&position(0, Offset::Offset(1))?, &consumer.group_metadata().context("no group")?)?;
    for partition in 0..2 {
        consumer.incremental_assign(&position(partition, Offset::Stored)?)?;
        let early = consumer.poll(QUIET_TIME).and_then(Result::ok).map(|message| message.offset());
        ensure!(early.is_none(), "offset {early:?} was read before the transaction ended");
    }
    producer.commit()?;
    let first = consumer.poll(TIMEOUT).context("the consumer does not start")??.offset();
    ensure!(first == 1, "the consumer starts at offset {first}");
    Ok(())
}
