// SPDX-License-Identifier: Apache-2.0
//! Sends the same requests to a tiered topic and to an ordinary twin, and requires the same answers.
//!
//! `ODRADEK_TWIN_SEEDS=from..to` runs other histories.
#![allow(clippy::print_stdout, reason = "a failure shows its seed")]
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use odradek_harness::{Random, TIMEOUT, eventually_async};
use odradek_records::{BatchBuilder, BatchOptions, Batches};
use odradek_wire::ErrorCode;
use odradek_wire::client::Connection;
use odradek_wire::messages::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic, FetchRequest, ListOffsetsRequest, ProduceRequest,
};

use super::LOG_START;
use super::cluster::{SHORT_LOCAL_RETENTION, TIERED, TieredCluster, Transaction, bytes_of, leader_id};
use crate::support::{BY_NAME, batch, create_on, fetch_request, list_offsets_request, now_ms, produce_request};

const TOPICS: [&str; 2] = ["t", "twin"];
const LATEST: i64 = -1;
const MAX_TIMESTAMP: i64 = -3;
/// The timestamps of records lie in this many milliseconds, in any order.
const TIME_SPAN_MS: i64 = 50;
/// The markers of the two topics have different timestamps. The records are later than all of them, so that no search finds a marker.
const TIME_AHEAD_MS: i64 = 1_800_000;
const STEPS: usize = 40;

/// What a consumer gets from an offset to the end of the partition.
#[derive(Debug, Default, PartialEq, Eq)]
struct Consumed {
    is_out_of_range: bool,
    /// The high watermark, the last stable offset and the log start.
    watermarks: [i64; 3],
    /// The offset, the timestamp and the value of each record.
    records: Vec<(i64, i64, Vec<u8>)>,
}

struct Twins {
    tiered: TieredCluster,
    random: Random,
    first_timestamp: i64,
    replicas: [usize; 2],
    /// The open transactions, each with its next sequence number and its last batch.
    open: BTreeMap<&'static str, (Transaction, i32, Bytes)>,
}

impl Twins {
    async fn start(seed: u64, broker_settings: &[(&str, &str)], settings: &[(&str, &str)]) -> Self {
        let tiered = TieredCluster::three_brokers(broker_settings).await;
        let replicas = [0, 1];
        create_on(&mut tiered.client().await, TOPICS[1], &replicas, settings).await;
        let tiering = [TIERED, SHORT_LOCAL_RETENTION, ("remote.log.delete.on.disable", "true")];
        tiered.create(&replicas, &[settings, &tiering].concat()).await;
        Self {
            tiered,
            random: Random::new(seed),
            first_timestamp: now_ms() + TIME_AHEAD_MS,
            replicas,
            open: BTreeMap::new(),
        }
    }

    /// Repeats a call at the leader of each topic until it succeeds there.
    async fn call<T>(&self, call: impl AsyncFn(&mut Connection, &str) -> Result<T>) -> [T; 2] {
        let at_leader = async |topic| {
            let answer = eventually_async(TIMEOUT, async || {
                let leader = usize::try_from(leader_id(&mut self.tiered.client().await, topic).await?)?;
                call(&mut self.tiered.cluster.client(leader).await, topic).await
            });
            answer.await.with_context(|| format!("topic {topic}")).unwrap()
        };
        [at_leader(TOPICS[0]).await, at_leader(TOPICS[1]).await]
    }

    async fn same<T: PartialEq + Debug>(
        &self,
        what: &str,
        call: impl AsyncFn(&mut Connection, &str) -> Result<T>,
    ) -> T {
        let [tiered, ordinary] = self.call(call).await;
        assert_eq!(tiered, ordinary, "{what}");
        ordinary
    }

    async fn produce(&self, transactional_id: Option<&str>, batch: &Bytes) -> i64 {
        self.same("the offset of a batch", async |client, topic| {
            let transactional_id = transactional_id.map(Into::into);
            let request = ProduceRequest { transactional_id, ..produce_request(topic, batch.clone(), -1) };
            let response = client.call_version(&request, BY_NAME).await?;
            let result = &response.responses[0].partition_responses[0];
            ensure!(result.error_code == 0, "{result:?}");
            Ok(result.base_offset)
        })
        .await
    }

    fn random_batch(&mut self, options: BatchOptions) -> (Bytes, i32) {
        let (mut builder, count) = (BatchBuilder::new(options), self.random.between(1, 4));
        for _ in 0..count {
            let (timestamp, value) = (self.random_time(), self.random.next_u64().to_be_bytes());
            builder.append(timestamp, None, Some(value.as_slice()), &[]);
        }
        (builder.build(), count as i32)
    }

    fn random_time(&mut self) -> i64 {
        self.first_timestamp + self.random.within(0, TIME_SPAN_MS)
    }

    /// Continues a transaction, repeats its last batch, or ends it. Two transactions may overlap.
    async fn use_transaction(&mut self) {
        let id = self.random.pick(&["a", "b"]);
        let (transaction, sequence) = match self.open.remove(id) {
            None => (self.tiered.init_transaction(id).await, 0),
            Some((transaction, ..)) if self.random.one_in(2) => {
                return self.tiered.end_transaction(&transaction, self.random.one_in(2)).await;
            }
            Some((transaction, sequence, last)) => {
                self.produce(Some(id), &last).await;
                (transaction, sequence)
            }
        };
        let options = BatchOptions::transactional(transaction.producer_id, transaction.producer_epoch, sequence);
        let (batch, count) = self.random_batch(options);
        self.produce(Some(id), &batch).await;
        self.open.insert(id, (transaction, sequence + count, batch));
    }

    async fn delete_below(&self, offset: i64) {
        self.same("the log start after a deletion", async |client, topic| {
            let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
            let topics = vec![DeleteRecordsTopic { name: topic.into(), partitions }];
            let response = client.call(DeleteRecordsRequest { topics, timeout_ms: 30_000 }).await?;
            let result = &response.topics[0].partitions[0];
            ensure!(result.error_code == 0, "{result:?}");
            Ok(result.low_watermark)
        })
        .await;
    }

    /// Replaces one replica. The new one leads if it replaces the leader.
    async fn replace_replica(&mut self) {
        let unused = 3 - self.replicas.iter().sum::<usize>();
        self.replicas[usize::from(self.random.one_in(2))] = unused;
        for topic in TOPICS {
            self.tiered.move_topic_to(topic, &self.replicas).await;
        }
    }

    async fn compare_reads(&mut self) -> Consumed {
        let mut all = Consumed::default();
        for isolation_level in [0, 1] {
            let (start, end) = (self.list(LOG_START, isolation_level).await, self.list(LATEST, isolation_level).await);
            for timestamp in [MAX_TIMESTAMP, self.random_time(), self.first_timestamp + TIME_SPAN_MS + 1] {
                self.list(timestamp, isolation_level).await;
            }
            for offset in [start - 1, self.random.within(start, end), start] {
                let what = format!("the records from offset {offset} with isolation level {isolation_level}");
                all =
                    self.same(&what, async |client, topic| consume(client, topic, offset, isolation_level).await).await;
            }
        }
        all
    }

    async fn list(&self, timestamp: i64, isolation_level: i8) -> i64 {
        let what = format!("the offset for {timestamp} with isolation level {isolation_level}");
        self.same(&what, async |client, topic| list(client, topic, timestamp, isolation_level).await).await.0
    }

    async fn take_step(&mut self) {
        match self.random.between(0, 12) {
            0..=3 => {
                let (batch, _) = self.random_batch(BatchOptions::default());
                self.produce(None, &batch).await;
            }
            4..=8 => self.use_transaction().await,
            // The first batch of an open transaction stays, since a new replica of the twin could not learn of it otherwise.
            9 => {
                let (start, stable) = (self.list(LOG_START, 1).await, self.list(LATEST, 1).await);
                let offset = self.random.within(start, start.midpoint(stable));
                self.delete_below(offset).await;
            }
            10 => self.replace_replica().await,
            _ => {
                let (stable, leader) = (self.list(LATEST, 1).await, self.replicas[0]);
                self.tiered
                    .until_replicas(leader, |replica| replica.local_start >= stable || !self.open.is_empty())
                    .await;
            }
        }
    }
}

/// The offset and the timestamp that ListOffsets returns.
async fn list(client: &mut Connection, topic: &str, timestamp: i64, isolation_level: i8) -> Result<(i64, i64)> {
    let response =
        client.call(ListOffsetsRequest { isolation_level, ..list_offsets_request(topic, timestamp) }).await?;
    let found = &response.topics[0].partitions[0];
    ensure!(found.error_code == 0, "{found:?}");
    Ok((found.offset, found.timestamp))
}

/// Reads as a consumer does: the responses may differ, as long as the consumer returns the same records.
async fn consume(client: &mut Connection, topic: &str, from: i64, isolation_level: i8) -> Result<Consumed> {
    let (mut consumed, mut next, begun) = (Consumed::default(), from, Instant::now());
    loop {
        let request = FetchRequest { isolation_level, ..fetch_request(topic, next, 10, 1 << 20) };
        let data = client.call_version(&request, BY_NAME).await?.responses.remove(0).partitions.remove(0);
        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            return Ok(Consumed { is_out_of_range: true, ..consumed });
        }
        ensure!(data.error_code == 0 && begun.elapsed() < TIMEOUT, "error {} at offset {next}", data.error_code);
        let (bytes, mut aborted) = (bytes_of(&data), data.aborted_transactions.unwrap_or_default());
        for found in Batches::new(&bytes).map(Result::unwrap) {
            let header = found.header;
            let position = aborted
                .iter()
                .position(|one| one.producer_id == header.producer_id && one.first_offset < header.next_offset());
            if header.is_control() {
                position.map(|position| aborted.remove(position));
            } else if position.is_none() {
                for record in found.records()?.iter().map(Result::unwrap) {
                    let offset = header.base_offset + i64::from(record.offset_delta);
                    let value = record.value.unwrap_or_default().to_vec();
                    consumed.records.extend((offset >= next).then_some((
                        offset,
                        header.record_timestamp(record.timestamp_delta),
                        value,
                    )));
                }
            }
            next = header.next_offset();
        }
        consumed.watermarks = [data.high_watermark, data.last_stable_offset, data.log_start_offset];
        if next >= consumed.watermarks[isolation_level as usize] {
            return Ok(consumed);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tiered_topic_answers_like_its_ordinary_twin() {
    let seeds = std::env::var("ODRADEK_TWIN_SEEDS").unwrap_or_else(|_| "0..1".to_owned());
    let (from, to) = seeds.split_once("..").expect("from..to");
    for seed in from.parse().unwrap()..to.parse().unwrap() {
        println!("seed {seed}");
        let mut twins = Twins::start(seed, &[], &[]).await;
        for step in 1..=STEPS {
            twins.take_step().await;
            if step % 5 == 0 {
                twins.compare_reads().await;
            }
        }
        for (transaction, ..) in std::mem::take(&mut twins.open).into_values() {
            twins.tiered.end_transaction(&transaction, false).await;
        }
        let (batch, _) = twins.random_batch(BatchOptions::default());
        twins.produce(None, &batch).await;
        let (end, leader) = (twins.list(LATEST, 0).await, twins.replicas[0]);
        twins.tiered.until_local_start(leader, end).await;
        assert!(!twins.compare_reads().await.records.is_empty(), "the last comparison has read from the bucket");
        twins.tiered.cluster.kill_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_of_a_topic_that_is_no_longer_tiered_get_the_records_of_the_longest_one() {
    // Nothing leaves the volumes, so the new replica is the only one that lacks records.
    let mut twins = Twins::start(1, &[], &[]).await;
    twins.tiered.set_topic(&[("local.retention.ms", "-2")]).await;
    for _ in 0..STEPS / 2 {
        twins.use_transaction().await;
    }
    for (transaction, ..) in std::mem::take(&mut twins.open).into_values() {
        twins.tiered.end_transaction(&transaction, true).await;
    }
    let end = twins.list(LATEST, 0).await;
    twins.tiered.until_tiered_end(0, end).await;
    twins.tiered.move_to(&[2, 1]).await;
    twins.tiered.until_local_start(2, end).await;

    twins.tiered.set_topic(&[("remote.storage.enable", "false")]).await;
    // The longer replica leaves, so the new leader alone has to serve all records.
    twins.tiered.until_replicas(2, |replica| !replica.is_tiered).await;
    twins.tiered.move_to(&[2, 0]).await;
    let consumed = twins.compare_reads().await;
    assert_eq!((consumed.watermarks, consumed.records.is_empty()), ([end, end, 0], false));
    twins.tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_records_of_both_twins_expire_only_at_the_periodic_check() {
    for (interval_ms, expected_start) in [("3600000", 0), ("100", 1)] {
        let settings = [("log.retention.check.interval.ms", interval_ms)];
        let mut twins = Twins::start(0, &settings, &[("retention.ms", "60000")]).await;
        twins.produce(None, &batch(&[b"from a backfill"], now_ms() - 3_600_000)).await;
        twins.tiered.until_local_start(0, 1).await;
        // Many visits of the tiered partition pass in this time.
        tokio::time::sleep(Duration::from_millis(300)).await;
        twins
            .call(async |client, topic| {
                ensure!(list(client, topic, LOG_START, 0).await?.0 == expected_start);
                Ok(())
            })
            .await;
        assert_eq!(twins.compare_reads().await.records.len() as i64, 1 - expected_start);
        twins.tiered.cluster.kill_all().await;
    }
}
