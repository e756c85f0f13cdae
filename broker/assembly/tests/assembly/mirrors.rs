// SPDX-License-Identifier: Apache-2.0
//! Mirrors between two clusters of real brokers (docs/protocol/mirrors.md).
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
mod open_offsets;
mod security;
mod site;
mod standby;

use std::collections::BTreeMap;

use anyhow::ensure;
use bytes::Bytes;
use odradek_admin::mirror::{self, SourceCredentials};
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_model::MirrorId;
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_wire::ErrorCode;
use odradek_wire::client::Connection;
use odradek_wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AlterConfigsRequest, ConfigResourceType, EndTxnRequest,
    FindCoordinatorRequest, InitProducerIdRequest, MirrorProblem, ProduceRequest, ReplacedConfig, ReplacedConfigs,
};

use self::site::{Clusters, Site, has_problem, name};
use crate::support::{batch, connect, now_ms, produce_request, start};

const ORDERS: &str = "shop.orders";
/// The source's log start, which lies within its second batch.
const LOG_START: i64 = 5;
/// The offset of the first batch that the source still has as a whole.
const FIRST_WHOLE_BATCH: i64 = 8;

fn batch_of(options: BatchOptions, records: usize, value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    for _ in 0..records {
        builder.append(now_ms(), Some(b"key"), Some(value.as_bytes()), &[]);
    }
    builder.build()
}

/// Returns the id and the epoch of a new producer. A transactional id needs a cluster with one broker.
async fn init_producer(connection: &mut Connection, transactional_id: Option<&str>) -> (i64, i16) {
    let producer = eventually_async(TIMEOUT, async || {
        if let Some(id) = transactional_id {
            let find = FindCoordinatorRequest { key_type: 1, coordinator_keys: vec![id.into()], ..Default::default() };
            connection.call(find).await?;
        }
        let transactional_id = transactional_id.map(Into::into);
        let request = InitProducerIdRequest { transactional_id, transaction_timeout_ms: 300_000, ..Default::default() };
        let response = connection.call(request).await?;
        ensure!(response.error_code == 0, "{response:?}");
        Ok((response.producer_id, response.producer_epoch))
    });
    producer.await.unwrap()
}

/// A transaction with two records in [`ORDERS`].
struct Transaction {
    connection: Connection,
    end: EndTxnRequest,
}

impl Transaction {
    async fn begin(site: &mut Site, id: &str) -> Self {
        let mut connection = connect(site.address).await;
        let (producer_id, producer_epoch) = init_producer(&mut connection, Some(id)).await;
        let add = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.into(),
            v3_and_below_producer_id: producer_id,
            v3_and_below_producer_epoch: producer_epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: ORDERS.into(), partitions: vec![0] }],
            ..AddPartitionsToTxnRequest::default()
        };
        let added = connection.call_version(&add, 3).await.unwrap();
        assert_eq!(added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code, 0);
        let records = batch_of(BatchOptions::transactional(producer_id, producer_epoch, 0), 2, id);
        let request = ProduceRequest { transactional_id: Some(id.into()), ..produce_request(ORDERS, records, -1) };
        assert_eq!(site.produce(&request).await.error_code, 0);
        let end = EndTxnRequest { transactional_id: id.into(), producer_id, producer_epoch, committed: true };
        Self { connection, end }
    }

    /// Returns once the marker is in the log.
    async fn end(mut self, site: &mut Site, committed: bool) {
        let response = self.connection.call_version(&EndTxnRequest { committed, ..self.end }, 3).await.unwrap();
        assert_eq!(response.error_code, 0);
        let marked = eventually_async(TIMEOUT, async || {
            let fetched = site.fetch(ORDERS, 0, LOG_START, 1).await;
            ensure!(fetched.last_stable_offset == fetched.high_watermark, "the transaction is still open");
            Ok(())
        });
        marked.await.unwrap();
    }
}

/// Writes batches of three and five records with the cluster's first producer id, and returns that id and their offsets.
async fn write_as_first_producer(site: &mut Site, value: &str) -> (i64, [i64; 2]) {
    let (id, epoch) = init_producer(&mut connect(site.address).await, None).await;
    let first = site.append(ORDERS, 0, batch_of(BatchOptions::idempotent(id, epoch, 0), 3, value)).await;
    let second = site.append(ORDERS, 0, batch_of(BatchOptions::idempotent(id, epoch, 3), 5, value)).await;
    (id, [first, second])
}

async fn assert_read_only(site: &mut Site) {
    let refused = Some(ErrorCode::PolicyViolation);
    let produced = site.produce(&produce_request(ORDERS, batch(&[b"local"], now_ms()), -1)).await;
    assert_eq!(produced.error_code, ErrorCode::PolicyViolation.code());
    let deleted = site.client.delete_records(&name(ORDERS), &BTreeMap::from([(0, 8)])).await;
    assert_eq!(deleted.unwrap_err().code(), refused);
    assert_eq!(site.client.add_partitions(&name(ORDERS), 5, false).await.unwrap_err().code(), refused);
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_and_groups_move_with_their_offsets_and_are_writable_after_the_promotion() {
    let (clusters, mut old, mut new) = Clusters::start().await;
    old.create_topic(ORDERS).await;
    old.create_topic("other").await;
    let (old_producer, _) = write_as_first_producer(&mut old, "old").await;
    old.client.delete_records(&name(ORDERS), &BTreeMap::from([(0, LOG_START)])).await.unwrap();
    Transaction::begin(&mut old, "committed").await.end(&mut old, true).await;
    Transaction::begin(&mut old, "aborted").await.end(&mut old, false).await;
    let open = Transaction::begin(&mut old, "open").await;
    old.commit(ORDERS, 10).await;

    let (spec, no_credentials) = (old.as_source(&["shop.*"]), SourceCredentials::default());
    let preview = mirror::preview(&mut new.client, "old", &spec, &no_credentials).await.unwrap();
    let planned: Vec<_> = preview.topics.iter().map(|topic| (&*topic.name, &*topic.state)).collect();
    assert_eq!(planned, [(ORDERS, "Planned")], "{preview:#?}");
    assert_eq!(mirror::list(&mut new.client).await.unwrap(), []);

    mirror::create(&mut new.client, "old", &spec, &no_credentials).await.unwrap();
    assert_eq!(mirror::list(&mut new.client).await.unwrap()[0].spec(), spec);
    new.until_copied(&mut old, ORDERS, 0, FIRST_WHOLE_BATCH).await;
    assert_eq!(new.records(ORDERS, LOG_START).await, old.records(ORDERS, LOG_START).await);
    let (original, copy) = (old.fetch(ORDERS, 0, LOG_START, 1).await, new.fetch(ORDERS, 0, LOG_START, 1).await);
    assert_eq!((copy.last_stable_offset, copy.high_watermark), (14, 16));
    assert_eq!(copy.aborted_transactions.as_ref().map(Vec::len), Some(1));
    assert_eq!(copy.aborted_transactions, original.aborted_transactions);
    assert_eq!(copy.log_start_offset, LOG_START);
    assert_read_only(&mut new).await;

    open.end(&mut old, true).await;
    old.create_topic("shop.returns").await;
    old.write("shop.returns", "return").await;
    old.client.add_partitions(&name(ORDERS), 2, false).await.unwrap();
    old.append(ORDERS, 1, batch(&[b"second partition"], now_ms())).await;
    for (topic, index, offset) in [(ORDERS, 0, FIRST_WHOLE_BATCH), (ORDERS, 1, 0), ("shop.returns", 0, 0)] {
        new.until_copied(&mut old, topic, index, offset).await;
    }
    new.until_caught_up("old", 2).await;
    assert_eq!(new.until_committed(ORDERS, 10).await, 10);

    old.commit(ORDERS, 17).await;
    assert_eq!(new.promote("old").await, [17, 1, 1]);
    assert_eq!(new.committed(ORDERS).await, Some(17));

    // With the source's producer state, these batches would be rejected as out of order, or be dropped as duplicates.
    let (new_producer, [first, second]) = write_as_first_producer(&mut new, "new").await;
    assert_eq!(new_producer, old_producer, "the test needs colliding ids");
    assert!(first >= 17 && second == first + 3, "{first}, {second}");
    let expected: Vec<_> = (first..first + 8).map(|offset| (offset, "new".to_owned())).collect();
    assert_eq!(new.records(ORDERS, 17).await, expected);
    clusters.kill().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_topic_is_not_mixed_with_its_predecessor_and_only_a_failover_makes_it_writable() {
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let ((source, old), (broker, new)) = tokio::join!(start(folders[0].path()), start(folders[1].path()));
    let (mut old, mut new) = (Site::connect(old).await, Site::connect(new).await);
    old.create_topic(ORDERS).await;
    old.write(ORDERS, "first history").await;
    let (spec, no_credentials) = (old.as_source(&[ORDERS]), SourceCredentials::default());
    mirror::create(&mut new.client, "old", &spec, &no_credentials).await.unwrap();
    let repeated = mirror::create(&mut new.client, "old", &spec, &no_credentials).await;
    assert_eq!(repeated.unwrap_err().code(), Some(ErrorCode::DuplicateResource));
    new.until_copied(&mut old, ORDERS, 0, 0).await;

    old.client.delete_topic(&name(ORDERS)).await.unwrap();
    old.create_topic(ORDERS).await;
    for _ in 0..3 {
        old.write(ORDERS, "second history").await;
    }
    let view = new.until("old", |view| has_problem(view, MirrorProblem::SOURCE_CHANGED)).await;
    assert!(view.is_stalled() && !view.is_caught_up());
    assert_eq!(new.records(ORDERS, 0).await, [(0, "first history".to_owned())]);

    let other_id = Some(MirrorId(uuid::Uuid::from_u128(7)));
    let outdated = mirror::failover(&mut new.client, "old", other_id, &[], false).await;
    assert_eq!(outdated.unwrap_err().code(), Some(ErrorCode::PolicyViolation));
    let configs = vec![ReplacedConfig { name: "action".into(), value: Some("failover".into()) }];
    let resources = vec![ReplacedConfigs {
        resource_type: ConfigResourceType::Mirror.into(),
        resource_name: "old".into(),
        configs,
    }];
    let legacy = connect(new.address).await.call(AlterConfigsRequest { resources, validate_only: false }).await;
    assert_eq!(legacy.unwrap().responses[0].error_code, ErrorCode::InvalidRequest.code());
    mirror::delete(&mut new.client, "old", view.mirror_id()).await.unwrap();
    let deleted = mirror::describe(&mut new.client, "old").await.unwrap().unwrap();
    assert_eq!((deleted.id, &*deleted.topics[0].state), (None, "Stopped"));
    assert_read_only(&mut new).await;

    mirror::failover(&mut new.client, "old", None, &[], false).await.unwrap();
    new.write(ORDERS, "local").await;
    assert!(mirror::list(&mut new.client).await.unwrap().is_empty());
    broker.kill().await;
    source.kill().await;
}
