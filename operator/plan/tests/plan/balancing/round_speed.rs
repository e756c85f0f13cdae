// SPDX-License-Identifier: Apache-2.0
//! The time of a round with an even load. The operator's real client reads the totals of 100 simulated brokers over TCP.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures::future::BoxFuture;
use odradek_crds::cluster::{AutomaticRebalance, Rebalance};
use odradek_plan::balancing::{RoundInput, plan_round};
use odradek_plan::kafka::wire::{Addresses, TlsClient, WireKafka};
use odradek_plan::kafka::{BrokerView, ClusterKey, ClusterView, Kafka, LoadReport};
use odradek_plan::placement::BrokerReport;
use odradek_wire::messages::{DescribeLogDirsResponse, DescribeLogDirsResult};
use odradek_wire::{ApiKey, Decoder, RequestHeader, api_versions, frame};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::reports::reports;
use super::speed::{BROKERS, large_cluster};
use crate::local_broker::LocalBroker;

const ROUND_GOAL: Duration = Duration::from_millis(50);
const CLUSTER: &str = "
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata: {name: events, namespace: shop, uid: 6f0f9d3c-8a55-4f2e-9f0b-1b1d8f3c2a10}
spec:
  version: 0.1.0
  replicas: 1
  listeners: [{name: plain, port: 9092, type: internal}]
  storage: {type: ephemeral}
";

/// The address of each broker.
struct Plaintext(Vec<String>);

impl Addresses for Plaintext {
    fn bootstrap(&self, _: &ClusterKey) -> String {
        panic!("a round with an even load must not read the layout")
    }

    fn private(&self, _: &ClusterKey, broker: i32) -> String {
        self.0[broker as usize].clone()
    }

    fn certificate<'a>(&'a self, _: &'a ClusterKey) -> BoxFuture<'a, Result<TlsClient, String>> {
        panic!("plaintext needs no certificate")
    }

    fn is_encrypted(&self) -> bool {
        false
    }
}

/// Answers each request but ApiVersions with this report, on one connection at a time.
async fn serve(listener: TcpListener, report: BrokerReport) -> Result<()> {
    let space = report.space.unwrap();
    let directory = DescribeLogDirsResult {
        load: report.load,
        total_bytes: space.total as i64,
        usable_bytes: space.free as i64,
        ..DescribeLogDirsResult::default()
    };
    let response = DescribeLogDirsResponse { results: vec![directory], ..DescribeLogDirsResponse::default() };
    loop {
        let (mut stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        while let Ok(size) = stream.read_u32().await {
            let mut request = vec![0_u8; size as usize];
            stream.read_exact(&mut request).await?;
            let RequestHeader { key, version, correlation_id, .. } =
                RequestHeader::decode(&mut Decoder::new(request.into()))?;
            let segments = if key == ApiKey::ApiVersions {
                frame::encode_response(correlation_id, key, version, &api_versions::response(|_| true))?
            } else {
                frame::encode_response(correlation_id, key, version, &response)?
            };
            stream.write_all(&segments.concat()).await?;
        }
    }
}

/// The median time of nine calls.
async fn median_time(call: impl AsyncFn()) -> Duration {
    let mut times = [Duration::ZERO; 9];
    for time in &mut times {
        let begun = Instant::now();
        call().await;
        *time = begun.elapsed();
    }
    times.sort_unstable();
    times[4]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures; make check-speed runs it"]
async fn balancing_speed_of_a_round() {
    let (mut cluster, mut addresses) = (large_cluster(true), Vec::new());
    cluster.pass_minute();
    for report in reports(&cluster, LoadReport::TOTALS).into_values() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        addresses.push(listener.local_addr().unwrap().to_string());
        tokio::spawn(serve(listener, report));
    }
    let kafka = WireKafka::new(Box::new(Plaintext(addresses)));
    let key = ClusterKey { namespace: "shop".into(), name: "events".into() };
    let ids: Vec<i32> = (0..BROKERS as i32).collect();
    let brokers = ids.iter().map(|id| BrokerView { id: *id, in_sync: true, ..BrokerView::default() }).collect();
    let (view, empty) = (ClusterView { brokers, ..ClusterView::default() }, AutomaticRebalance::default());
    let input = RoundInput {
        spec: Rebalance::default(),
        view: &view,
        previous: &empty,
        growable: BTreeSet::new(),
        waits_for: None,
        awaited_window: None,
        now_ms: 0,
    };
    let stored = plan_round(&kafka, &key, &input).await.status;
    assert_eq!((&*stored.reason, stored.loads.len()), ("Complete", BROKERS), "{stored:?}");
    let input = RoundInput { previous: &stored, now_ms: 300_000, ..input };
    let round = median_time(async || assert_eq!(plan_round(&kafka, &key, &input).await.status, stored)).await;
    println!("a round without TLS takes {round:.1?}, and does not change the status");

    let broker = LocalBroker::start(CLUSTER, &["127.0.0.1"]).await;
    let kafka = broker.operator();
    let tls = median_time(async || assert_eq!(kafka.loads(&key, &ids, LoadReport::TOTALS).await.len(), BROKERS)).await;
    println!("{BROKERS} TLS connections to an empty broker take {tls:.1?}, including the broker's work");
    assert!(round < ROUND_GOAL, "a round took {round:.1?}");
}
