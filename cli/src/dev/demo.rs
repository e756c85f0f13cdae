// SPDX-License-Identifier: Apache-2.0
//! `odradek dev --demo`: simulates a small shop, so that the console and the commands have something to show.
//!
//! The demo is an ordinary client, and keeps running when brokers are killed and restarted.
mod mailer;
mod reviews;
mod shop;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use futures::future::join_all;
use odradek_admin::position::now_ms;
use odradek_admin::topic::{self, NewTopic};
use odradek_client::{Acks, Client, ClientConfig, Membership, NewRecord, Position, TopicWriter};
use odradek_model::{TopicName, TopicPartition};
use tokio::time::sleep;

use mailer::Mailer;
pub(super) use reviews::write_reviews;

const PARTITIONS: i32 = 3;
/// Orders of the hour before the start: about 400 KB.
const PAST_ORDERS: i64 = 1800;
const HOUR_MS: i64 = 3_600_000;
/// Time between live orders. A day of them, which the topic retains, takes about 100 MB.
const ORDER_INTERVAL: Duration = Duration::from_millis(250);
/// Time between the commits and heartbeats of a member, and before each retry.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// The partition in which the group `billing` stands still.
const STUCK_PARTITION: i32 = 2;

pub(super) struct Demo {
    writer: Writer,
    members: Vec<Member>,
    mailer: Mailer,
}

impl Demo {
    /// Creates the topics with an hour of orders, the groups and the queue. The client's timeouts bound each step.
    pub(super) async fn prepare(config: ClientConfig) -> Result<Self> {
        let mut client = Client::connect(config.clone()).await?;
        let orders = create_topic(&mut client, "orders", ("retention.ms", "86400000")).await?;
        let customers = create_topic(&mut client, "customers", ("cleanup.policy", "compact")).await?;
        let now = now_ms();
        let past = (0..PAST_ORDERS).map(|number| shop::order(number, now - HOUR_MS + number * HOUR_MS / PAST_ORDERS));
        write(&client, &orders, past.collect()).await?;
        write(&client, &customers, shop::customers(now - HOUR_MS)).await?;

        let partitions = (0..PARTITIONS).map(|partition| TopicPartition { topic: orders.clone(), partition }).collect();
        for (group, lag_ms) in [("analytics", HOUR_MS / 6), ("billing", HOUR_MS / 3)] {
            let offsets = client.offsets(&partitions, Position::Time(now - lag_ms)).await?;
            client.reset_offsets(group, &offsets).await?;
        }
        let mailer = Box::pin(Mailer::prepare(&mut client)).await?;
        let mut members = Vec::new();
        for (group, stuck_partition) in [("shipping", None), ("billing", Some(STUCK_PARTITION))] {
            let membership = Membership::new(group.to_owned(), vec![orders.clone()]);
            let client = Client::connect(config.clone()).await?;
            let mut member = Member { client, membership, stuck_partition, partitions: None };
            member.commit().await?;
            members.push(member);
        }
        Ok(Self { writer: Writer { client, topic: orders, next_order: PAST_ORDERS }, members, mailer })
    }

    /// Runs until it is dropped.
    pub(super) async fn run(self) {
        tokio::join!(self.writer.run(), self.mailer.run(), join_all(self.members.into_iter().map(Member::run)));
    }
}

async fn replicas(client: &mut Client) -> Result<i16> {
    client.metadata(Some(&[])).await?;
    Ok(client.brokers().take(3).count().try_into()?)
}

async fn create_topic(client: &mut Client, name: &str, setting: (&str, &str)) -> Result<TopicName> {
    let replicas = Some(replicas(client).await?);
    // Retention and compaction leave the active segment alone.
    let settings = [setting, ("segment.ms", "3600000")].map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    topic::create(client, &NewTopic { name: name.to_owned(), partitions: Some(PARTITIONS), replicas, settings }, false)
        .await?;
    Ok(TopicName::new(name)?)
}

/// Writes small batches: the lag in time is only as exact as the largest timestamp of a batch.
async fn write(client: &Client, topic: &TopicName, records: Vec<NewRecord>) -> Result<()> {
    /// A minute of past orders.
    const REQUEST_RECORDS: usize = 30;
    let mut producer = TopicWriter::new(client, topic.clone(), None, Acks::All).await?;
    for part in records.chunks(REQUEST_RECORDS) {
        producer.write(part.to_vec()).await?;
    }
    Ok(())
}

struct Writer {
    client: Client,
    topic: TopicName,
    next_order: i64,
}

impl Writer {
    async fn run(mut self) {
        while let Err(error) = self.write_orders().await {
            tracing::info!(%error, "the demo cannot write an order; retrying");
            sleep(COMMIT_INTERVAL).await;
        }
    }

    async fn write_orders(&mut self) -> Result<()> {
        let mut producer = TopicWriter::new(&self.client, self.topic.clone(), None, Acks::All).await?;
        loop {
            let order = shop::order(self.next_order, now_ms());
            self.next_order += 1;
            producer.write(vec![order]).await?;
            sleep(ORDER_INTERVAL).await;
        }
    }
}

/// Commits the ends of its partitions, as a consumer that keeps up does. It fetches no records.
struct Member {
    client: Client,
    membership: Membership,
    stuck_partition: Option<i32>,
    /// `None` if the member has to join.
    partitions: Option<BTreeSet<TopicPartition>>,
}

impl Member {
    async fn run(mut self) {
        loop {
            sleep(COMMIT_INTERVAL).await;
            if let Err(error) = self.commit().await {
                tracing::info!(group = self.membership.group(), %error, "the demo cannot commit; rejoining the group");
            }
        }
    }

    async fn commit(&mut self) -> Result<()> {
        let mut partitions = match self.partitions.take() {
            Some(partitions) => partitions,
            None => self.membership.join(&mut self.client).await?.into_iter().collect(),
        };
        partitions.retain(|partition| Some(partition.partition) != self.stuck_partition);
        self.membership.heartbeat(&mut self.client).await?;
        let ends = self.client.offsets(&partitions, Position::End).await?;
        self.membership.commit(&mut self.client, &ends).await?;
        self.partitions = Some(partitions);
        Ok(())
    }
}
