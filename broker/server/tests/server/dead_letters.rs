// SPDX-License-Identifier: Apache-2.0
//! Dead letters with real logs, and the metrics of queues.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::path::Path;
use std::sync::Arc;

use anyhow::ensure;
use odradek_harness::{TIMEOUT, eventually_async, wait_until_async};
use odradek_model::BrokerId;
use odradek_net::Flow;
use odradek_partition::Isolation;
use odradek_records::{Batch, BatchBuilder, BatchOptions, Compression};
use odradek_server::collector::Format;
use odradek_server::queues::client::{execute, initialize, load, read};
use odradek_share_state::{Operation, RangeState, StartAt, StateChange, StoredRange};
use odradek_wire::ErrorCode;
use odradek_wire::messages::AcknowledgeType::Reject;
use odradek_wire::private::{ShareCall, ShareCallsRequest};

use crate::client_quotas;
use crate::group_settings::set;
use crate::settings::{SET, TOPIC, alter_one, changes};
use crate::share_fetch::Queue;
use crate::support::replicated_cluster::{Cluster, KEY, Network};
use crate::support::{collector, decode_private, start_private};

pub(crate) const ENABLE: &str = "errors.deadletterqueue.group.enable";
pub(crate) const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";

pub(crate) async fn set_topic(queue: &Queue, topic: &str, name: &str, value: &str) {
    assert_eq!(alter_one(&queue.served.cluster, changes(TOPIC, topic, &[(name, SET, Some(value))])).await.0, 0);
}

pub(crate) async fn with_dead_letters() -> Queue {
    let queue =
        Queue::new(&[("errors.deadletterqueue.topic.name.prefix", ""), ("metrics.refresh.interval.ms", "100")]).await;
    queue.served.cluster.topic("dead", &[&[0]]).await;
    set_topic(&queue, "dead", ENABLE, "true").await;
    queue.set(TOPIC_NAME, "dead").await;
    queue
}

pub(crate) async fn reject(queue: &Queue, first: i64, last: i64) {
    let mut worker = queue.worker("w");
    while worker.take().await.last().unwrap().1 < last {}
    assert_eq!(worker.acknowledge(first, last, Reject).await, ErrorCode::None);
}

pub(crate) async fn wait_for_start(queue: &Queue, offset: i64) {
    let has_start = async || {
        let stored = read(&queue.broker.queues, queue.key.clone()).await?;
        ensure!(stored.start_offset == offset, "{stored:?}");
        Ok(())
    };
    eventually_async(TIMEOUT, has_start).await.unwrap();
}

/// For each record its codec, the size of its value, and the values of its headers.
pub(crate) fn records(queue: &Queue, topic: &str) -> Vec<(Compression, Option<usize>, String)> {
    let view = queue.broker.replicas.topic(topic).unwrap().partition(0).unwrap().view(None).unwrap();
    let (mut found, mut offset) = (Vec::new(), 0);
    while offset < view.high_watermark() {
        let fetched = view.read_local(offset, 1, Isolation::ReadUncommitted, true).unwrap();
        let batch = Batch::parse(&fetched.records).unwrap();
        for record in batch.records().unwrap().iter().map(Result::unwrap) {
            let headers: Vec<_> =
                record.headers.iter().map(|one| String::from_utf8_lossy(one.value.unwrap())).collect();
            found.push((batch.header.compression().unwrap(), record.value.map(<[u8]>::len), headers.join("|")));
        }
        offset = fetched.next_offset;
    }
    found
}

async fn has_series(queue: &Queue, expected: &[(&str, i64)]) {
    let collector = collector(&queue.broker);
    let scrape = async || {
        let text = collector.scrape(Format::Prometheus);
        let lines: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("odradek_share_")).collect();
        for (name, value) in expected {
            ensure!(lines.contains(&&*format!(r#"{name}{{group="g",topic="t"}} {value}"#)), "{name}: {lines:?}");
        }
        Ok(())
    };
    tokio::select! {
        () = collector.measure_lag() => unreachable!("it never returns"),
        result = eventually_async(TIMEOUT, scrape) => result.unwrap(),
    }
}

/// Stores ranges as an earlier leader.
async fn store(queue: &Queue, ranges: Vec<StoredRange>) {
    let writer = load(&queue.broker.queues, queue.key.clone(), 0).await.unwrap().writer;
    let change = StateChange { ranges, ..StateChange::default() };
    execute(&queue.broker.queues, queue.key.clone(), Operation::Write { writer, sequence: 1, change }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn large_jobs_keep_content_and_codec_whatever_the_topic_allows() {
    let queue = with_dead_letters().await;
    set_topic(&queue, "dead", "max.message.bytes", "1000").await;
    set_topic(&queue, "dead", "compression.type", "uncompressed").await;
    let jobs = [(Compression::Gzip, 10), (Compression::None, 1_048_500), (Compression::Zstd, 3 << 20)];
    for (compression, size) in jobs {
        queue.add_batch(&vec![7; size], &[0], compression).await;
    }
    reject(&queue, 0, 2).await;
    wait_for_start(&queue, 3).await;
    let letter = |(offset, (codec, size))| (codec, Some(size), format!("t|0|{offset}|g|1|rejected by a worker"));
    assert_eq!(records(&queue, "dead"), (0..3).zip(jobs).map(letter).collect::<Vec<_>>());
    assert_eq!(queue.broker.metrics.share.dead_letters.get(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn letters_are_resumed_without_workers_and_pass_a_corrupt_batch() {
    let queue = with_dead_letters().await;
    queue.add(1).await;
    queue.add(1).await;
    queue.served.cluster.folder.disk.corrupt(Path::new("/data/t-0/00000000000000000000.log"), 68, 0xff);
    store(&queue, vec![StoredRange { state: RangeState::Archiving, ..StoredRange::finished(0, 1) }]).await;
    wait_for_start(&queue, 2).await;
    let letters = records(&queue, "dead");
    assert!(
        matches!(&letters[..], [(_, None, headers), (_, Some(3), _)] if headers.ends_with("corrupt")),
        "{letters:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_letter_stays_pending_until_its_topic_takes_it() {
    let queue = with_dead_letters().await;
    queue.set("errors.deadletterqueue.copy.record.enable", "false").await;
    set_topic(&queue, "dead", ENABLE, "false").await;
    queue.add(1).await;
    reject(&queue, 0, 0).await;
    wait_until_async("a write fails", || queue.broker.metrics.share.dead_letter_failures.get() > 0).await;
    has_series(&queue, &[("pending_dead_letters", 1)]).await;
    set_topic(&queue, "dead", ENABLE, "true").await;
    wait_for_start(&queue, 1).await;
    assert!(matches!(records(&queue, "dead")[..], [(_, None, _)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_topic_cannot_be_chosen_and_later_compaction_stalls_nothing() {
    let queue = with_dead_letters().await;
    set_topic(&queue, "dead", "cleanup.policy", "compact").await;
    let refusal = alter_one(&queue.served.cluster, set("other", TOPIC_NAME, "dead")).await;
    assert!(refusal.1.contains("cleanup.policy=delete"), "{refusal:?}");
    queue.add(1).await;
    reject(&queue, 0, 0).await;
    wait_for_start(&queue, 1).await;
    assert_eq!(records(&queue, "dead")[0].2, "t|0|0|g|1|rejected by a worker|true");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_letter_does_not_wait_for_the_large_letter_of_another_group() {
    let mut queue = with_dead_letters().await;
    queue.add(1).await;
    queue.add_batch(&vec![7; 3 << 20], &[0], Compression::Zstd).await;
    let large_turn = queue.broker.limits.time_lookups.acquire(&Flow::Address([127, 0, 0, 1].into())).await;
    reject(&queue, 1, 1).await;
    queue.key.group = "other".into();
    assert_eq!(alter_one(&queue.served.cluster, set("other", TOPIC_NAME, "dead")).await.0, 0);
    initialize(&queue.broker.queues, queue.key.clone(), 1, StartAt::Earliest).await.unwrap();
    reject(&queue, 0, 0).await;
    wait_for_start(&queue, 1).await;
    assert_eq!(records(&queue, "dead").len(), 1);
    drop(large_turn);
    wait_until_async("the large letter is written", || records(&queue, "dead").len() == 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn letters_count_against_the_producer_quota_across_resets() {
    let queue = with_dead_letters().await;
    queue.add_batch(&vec![7; 500_000], &[0], Compression::None).await;
    client_quotas::set(&queue.served.cluster, "user=*", "producer_byte_rate", 1_000.0).await;
    reject(&queue, 0, 0).await;
    wait_for_start(&queue, 1).await;
    initialize(&queue.broker.queues, queue.key.clone(), 2, StartAt::Earliest).await.unwrap();
    reject(&queue, 0, 0).await;
    initialize(&queue.broker.queues, queue.key.clone(), 3, StartAt::Earliest).await.unwrap();
    queue.worker("w").fetch(300).await;
    assert_eq!(records(&queue, "dead").len(), 1);
    client_quotas::set(&queue.served.cluster, "user=*", "producer_byte_rate", 1e9).await;
    wait_for_start(&queue, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn letters_do_not_go_round_for_ever() {
    let mut queue = with_dead_letters().await;
    set_topic(&queue, "t", ENABLE, "true").await;
    queue.add(1).await;
    for (round, (from, to)) in (0..9).zip([("t", "dead"), ("dead", "t")].into_iter().cycle()) {
        queue.key.partition.topic = queue.broker.image().topic(from).unwrap().id;
        initialize(&queue.broker.queues, queue.key.clone(), 1, StartAt::Earliest).await.unwrap();
        queue.set(TOPIC_NAME, to).await;
        reject(&queue, round / 2, round / 2).await;
        wait_for_start(&queue, round / 2 + 1).await;
    }
    queue.set(TOPIC_NAME, "t").await;
    queue.add(1).await;
    reject(&queue, 5, 5).await;
    wait_for_start(&queue, 6).await;
    assert_eq!((records(&queue, "t").len(), records(&queue, "dead").len()), (6, 4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_without_workers_is_measured_without_a_load() {
    let queue = with_dead_letters().await;
    queue.set("share.retry.backoff.ms", "60000").await;
    queue.add_batch(b"job", &[-9_000], Compression::None).await;
    queue.add_batch(b"job", &[-7_000; 5], Compression::None).await;
    let not_before = queue.broker.platform.clock.now_ms() + 60_000;
    let delayed = StoredRange { not_before, delivery_count: 1, ..StoredRange::undelivered(0, 0) };
    store(&queue, vec![delayed, StoredRange::finished(2, 3)]).await;
    let journal = records(&queue, "__share_group_state");
    has_series(&queue, &[("waiting_records", 3), ("delayed_records", 1), ("oldest_due_age_seconds", 9)]).await;
    assert_eq!(records(&queue, "__share_group_state"), journal);
    let mut worker = queue.worker("w");
    worker.take().await;
    has_series(&queue, &[("waiting_records", 0), ("delayed_records", 1), ("locked_records", 3)]).await;
}

/// The second change of the settings comes during the pause between two refreshes of the share partitions.
#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_is_rejected_just_after_the_setting_gets_a_letter() {
    let queue = with_dead_letters().await;
    queue.set(TOPIC_NAME, "").await;
    queue.add(1).await;
    let mut worker = queue.worker("w");
    worker.take().await;
    queue.set("share.retry.backoff.ms", "1").await;
    queue.set(TOPIC_NAME, "dead").await;
    assert_eq!(worker.acknowledge(0, 0, Reject).await, ErrorCode::None);
    wait_for_start(&queue, 1).await;
    assert_eq!(records(&queue, "dead").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retry_of_a_slow_append_writes_no_second_letter() {
    let cluster = Cluster::with(&[0, 1], &[("replica.lag.time.max.ms", "1200000")], &[]);
    assert_eq!(cluster.produce(0, "first", -1).await, 0);
    let (broker, network) = (cluster.broker(0), Network { shared: Arc::clone(&cluster.shared), from: BrokerId(2) });
    let mut letter = BatchBuilder::new(BatchOptions::default());
    letter.append(broker.platform.clock.now_ms(), None, Some(b"letter"), &[]);
    let (kind, batch) = (ShareCall::APPEND_DEAD_LETTERS, letter.build());
    let call = ShareCall { kind, topic_id: KEY.topic.0, partition: KEY.partition, batch, ..ShareCall::default() };
    let (request, peer) = (ShareCallsRequest { calls: vec![call] }, network.peer());
    let append = async || {
        let finished = start_private(&broker, &request, &peer).outcome().await;
        decode_private::<ShareCallsRequest>(finished).answers[0].error_code
    };
    cluster.isolate(1);
    for _ in 0..2 {
        assert_eq!(append().await, ErrorCode::RequestTimedOut.code());
    }
    cluster.shared.isolated.lock().unwrap().clear();
    let retry = async || {
        let code = append().await;
        ensure!(code == 0, "error {code}");
        Ok(())
    };
    eventually_async(TIMEOUT, retry).await.unwrap();
    assert_eq!(cluster.log_end(0), Some(2));
    cluster.stop().await;
}
