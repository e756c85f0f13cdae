// SPDX-License-Identifier: Apache-2.0
//! `odradek dev --demo`: simulates a small shop, so that the console and the commands have something to show.
//!
//! The demo is an ordinary client, and keeps running when brokers are killed and restarted.
mod mailer;
mod reviews;
mod shop;
mod telemetry;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::Result;
use futures::future::join_all;
use odradek_admin::position::now_ms;
use odradek_admin::topic::{self, NewTopic};
use odradek_client::{Acks, Client, ClientConfig, Consumer, Membership, NewRecord, Position, TopicWriter};
use odradek_model::{BACKUP_ENABLE, BACKUP_HISTORY, Offset, TopicName, TopicPartition};
use tokio::time::{Instant, sleep};

use mailer::Mailer;
pub(super) use reviews::write_reviews;
use telemetry::{Role, Telemetry};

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
/// Clicks of the hours before the start: about 80 KB, so that `orders` stays the largest topic.
const PAST_CLICKS: i64 = 900;
const PAST_CLICKS_MS: i64 = 3 * HOUR_MS;
const CLICK_INTERVAL: Duration = Duration::from_secs(1);

/// Broker settings with which the list of clients has figures within seconds.
const METRICS_SETTINGS: [(&str, &str); 2] = [("client.metrics.enable", "true"), ("client.metrics.interval.ms", "3000")];
/// Broker settings with which uploads and the recovery point can be watched. The history keeps the snapshots of an hour.
const BACKUP_SETTINGS: [(&str, &str); 4] = [
    (BACKUP_ENABLE, "true"),
    (BACKUP_HISTORY, "3600000"),
    ("remote.log.upload.interval.ms", "10000"),
    ("remote.log.snapshot.interval.ms", "10000"),
];

/// The broker settings of the demo, as the values of `--set`.
pub(super) fn settings(has_backup: bool) -> impl Iterator<Item = String> {
    let backup = BACKUP_SETTINGS.into_iter().filter(move |_| has_backup);
    METRICS_SETTINGS.into_iter().chain(backup).map(|(name, value)| format!("{name}={value}"))
}

pub(super) struct Demo {
    writers: Vec<Writer>,
    members: Vec<Member>,
    mailer: Mailer,
}

impl Demo {
    /// Creates the topics with their past records, the groups and the queue. The client's timeouts bound each step. With
    /// `has_tiered_topic`, the brokers need an object store.
    pub(super) async fn prepare(config: ClientConfig, has_tiered_topic: bool) -> Result<Self> {
        let connect = |program| Client::connect(config.clone().with_client_id(program));
        let mut client = connect("checkout").await?;
        let orders = create_topic(&mut client, "orders", &[("retention.ms", "86400000")]).await?;
        let customers = create_topic(&mut client, "customers", &[("cleanup.policy", "compact")]).await?;
        let now = now_ms();
        let past = (0..PAST_ORDERS).map(|number| shop::order(number, now - HOUR_MS + number * HOUR_MS / PAST_ORDERS));
        write(&client, &orders, past.collect()).await?;
        write(&client, &customers, shop::customers(now - HOUR_MS)).await?;

        let partitions: BTreeSet<_> =
            (0..PARTITIONS).map(|partition| TopicPartition { topic: orders.clone(), partition }).collect();
        let stopped = client.offsets(&partitions, Position::Time(now - HOUR_MS / 6)).await?;
        client.reset_offsets("analytics", &stopped).await?;
        let mut stuck = client.offsets(&partitions, Position::Time(now - HOUR_MS / 3)).await?;
        client.reset_offsets("billing", &stuck).await?;
        stuck.retain(|partition, _| partition.partition == STUCK_PARTITION);

        let mailer = Box::pin(Mailer::prepare(&mut connect("mailer").await?)).await?;
        let mut members = Vec::new();
        for (group, stuck) in [("shipping", BTreeMap::new()), ("billing", stuck)] {
            let mut starts = client.offsets(&partitions, Position::End).await?;
            starts.retain(|partition, _| !stuck.contains_key(partition));
            let (membership, consumer) =
                (Membership::new(group.to_owned(), vec![orders.clone()]), Consumer::new(starts));
            let mut member = Member { client: connect(group).await?, membership, has_joined: false, consumer, stuck };
            member.commit().await?;
            members.push(member);
        }
        let (record, interval) = (shop::order, ORDER_INTERVAL);
        let mut writers = vec![Writer { client, topic: orders, record, next_number: PAST_ORDERS, interval }];
        if has_tiered_topic {
            writers.push(Box::pin(prepare_clicks(connect("website").await?)).await?);
        }
        Ok(Self { writers, members, mailer })
    }

    /// Runs until it is dropped.
    pub(super) async fn run(self) {
        let (writers, members) = (self.writers.into_iter().map(Writer::run), self.members.into_iter().map(Member::run));
        tokio::join!(join_all(writers), join_all(members), Box::pin(self.mailer.run()));
    }
}

/// Creates the tiered topic. Its older segments leave the volumes after their upload. That needs a limit of the size, since
/// `local.retention.ms` counts from the append and not from the timestamps of the records.
async fn prepare_clicks(mut client: Client) -> Result<Writer> {
    let settings = [("remote.storage.enable", "true"), ("local.retention.bytes", "4096"), ("retention.ms", "86400000")];
    let topic = create_topic(&mut client, "clicks", &settings).await?;
    let start = now_ms() - PAST_CLICKS_MS;
    let past = (0..PAST_CLICKS).map(|number| shop::click(number, start + number * PAST_CLICKS_MS / PAST_CLICKS));
    write(&client, &topic, past.collect()).await?;
    Ok(Writer { client, topic, record: shop::click, next_number: PAST_CLICKS, interval: CLICK_INTERVAL })
}

async fn replicas(client: &mut Client) -> Result<i16> {
    client.metadata(Some(&[])).await?;
    Ok(client.brokers().take(3).count().try_into()?)
}

async fn create_topic(client: &mut Client, name: &str, settings: &[(&str, &str)]) -> Result<TopicName> {
    let replicas = Some(replicas(client).await?);
    // Retention and compaction leave the active segment alone.
    let settings = settings.iter().chain(&[("segment.ms", "3600000")]);
    let settings = settings.map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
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

/// A program that writes one record after the other.
struct Writer {
    client: Client,
    topic: TopicName,
    /// Makes the record with a number and a timestamp.
    record: fn(i64, i64) -> NewRecord,
    next_number: i64,
    interval: Duration,
}

impl Writer {
    async fn run(mut self) {
        let telemetry = Telemetry::new(self.client.config().clone(), Role::Producer);
        let work = async {
            while let Err(error) = self.write_records(&telemetry).await {
                tracing::info!(topic = %self.topic, %error, "the demo cannot write a record; retrying");
                telemetry.count_error();
                sleep(COMMIT_INTERVAL).await;
            }
        };
        tokio::join!(work, telemetry.run());
    }

    async fn write_records(&mut self, telemetry: &Telemetry) -> Result<()> {
        let mut producer = TopicWriter::new(&self.client, self.topic.clone(), None, Acks::All).await?;
        loop {
            let (record, begun) = ((self.record)(self.next_number, now_ms()), Instant::now());
            self.next_number += 1;
            producer.write(vec![record]).await?;
            telemetry.count_request(begun, 1);
            sleep(self.interval).await;
        }
    }
}

/// The only member of a group. It reads the new records of all partitions, except for the one in which it is stuck.
struct Member {
    client: Client,
    membership: Membership,
    has_joined: bool,
    consumer: Consumer,
    /// The offset that stays committed in the stuck partition; empty for a member that keeps up.
    stuck: BTreeMap<TopicPartition, Offset>,
}

impl Member {
    async fn run(mut self) {
        let telemetry = Telemetry::new(self.client.config().clone(), Role::Consumer);
        let work = async {
            loop {
                if let Err(error) = self.read_and_commit(&telemetry).await {
                    tracing::info!(group = self.membership.group(), %error, "the demo cannot consume; rejoining the group");
                    sleep(COMMIT_INTERVAL).await;
                }
            }
        };
        tokio::select! {
            () = work => {}
            () = telemetry.run() => {}
        }
    }

    async fn read_and_commit(&mut self, telemetry: &Telemetry) -> Result<()> {
        let next_commit = Instant::now() + COMMIT_INTERVAL;
        while Instant::now() < next_commit {
            let (begun, mut records) = (Instant::now(), 0);
            for fetched in self.consumer.next(&mut self.client).await? {
                let next = fetched.for_each(|_| {
                    records += 1;
                    Ok::<_, odradek_client::Error>(ControlFlow::Continue(()))
                })?;
                self.consumer.advance(&fetched.partition, next);
            }
            telemetry.count_request(begun, records);
        }
        // A user may have trimmed the topic.
        self.consumer.take_skipped();
        self.commit().await?;
        let positions = || self.consumer.positions().iter().chain(&self.stuck);
        let partitions = positions().map(|(partition, _)| partition.clone()).collect();
        let ends = self.client.offsets(&partitions, Position::End).await?;
        let lags = positions().filter_map(|(partition, position)| Some(ends.get(partition)? - position));
        telemetry.set_lag(lags.fold(0, i64::max));
        Ok(())
    }

    /// Joins the group again after each failure.
    async fn commit(&mut self) -> Result<()> {
        if !std::mem::take(&mut self.has_joined) {
            self.membership.join(&mut self.client).await?;
        }
        self.membership.heartbeat(&mut self.client).await?;
        self.membership.commit(&mut self.client, self.consumer.positions()).await?;
        self.has_joined = true;
        Ok(())
    }
}
