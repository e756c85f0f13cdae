// SPDX-License-Identifier: Apache-2.0
//! The metrics of whole brokers, over HTTP: owners of series, lag, formats, concurrent scrapes.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

use std::collections::BTreeSet;
use std::io::Read as _;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use odradek_assembly::config::settings;
use odradek_harness::{TIMEOUT, eventually_async, http};
use odradek_wire::messages::{
    AlterConfigsResource, AlterPartitionReassignmentsRequest, AlterableConfig, FindCoordinatorRequest,
    IncrementalAlterConfigsRequest, JoinGroupRequest, JoinGroupRequestProtocol, ReassignablePartition,
    ReassignableTopic, StreamsGroupHeartbeatRequest, StreamsSubtopology, StreamsTopicInfo, StreamsTopology,
};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpSocket;

use crate::support::cluster::{Cluster, create, get};
use crate::support::{
    self, BY_NAME, batch, commit_request, connect, create_on, fetch_request, now_ms, produce, produce_request,
    start_with,
};

const FREQUENT: (&str, &str) = ("metrics.refresh.interval.ms", "100");
const ONE_JOURNAL: (&str, &str) = ("offsets.topic.num.partitions", "1");
/// An id with all characters that have to be escaped, and its label.
const GROUP: (&str, &str) = ("a \"b\"\\\n", r#"consumergroup="a \"b\"\\\n""#);

/// The series of one or more scrapes: name with labels, and value.
struct Series(Vec<(String, f64)>);

impl Series {
    fn parse(text: &str) -> Self {
        let sample = |line: &str| {
            let (series, value) = line.rsplit_once(' ').unwrap();
            (series.to_owned(), value.parse().unwrap())
        };
        Self(text.lines().filter(|line| !line.starts_with('#')).map(sample).collect())
    }

    /// The values of the series that have this name, and this text among their labels.
    fn values(&self, name: &str, labels: &str) -> Vec<f64> {
        let is_wanted = |series: &str| series.split('{').next() == Some(name) && series.contains(labels);
        self.0.iter().filter(|(series, _)| is_wanted(series)).map(|(_, value)| *value).collect()
    }

    fn sum(&self, name: &str, labels: &str) -> f64 {
        self.values(name, labels).iter().sum()
    }

    /// The values as whole numbers, in ascending order.
    fn counts(&self, name: &str, labels: &str) -> Vec<i64> {
        let mut counts: Vec<_> = self.values(name, labels).into_iter().map(|value| value as i64).collect();
        counts.sort_unstable();
        counts
    }
}

/// Scrapes all running brokers until their series satisfy a condition.
async fn until(cluster: &Cluster, what: &str, condition: impl Fn(&Series) -> bool) -> Series {
    eventually_async(TIMEOUT, async || {
        let mut text = String::new();
        for (_, broker) in cluster.alive() {
            text += &get(broker, "/metrics").await.1;
        }
        let series = Series::parse(&text);
        anyhow::ensure!(condition(&series), "{what}: {text}");
        Ok(series)
    })
    .await
    .unwrap()
}

async fn start_cluster(journals: (&str, &str)) -> Cluster {
    let mut cluster = Cluster::with_lease_in_memory();
    let given = [FREQUENT, journals].map(|(name, value)| (name.to_owned(), value.to_owned()));
    for config in &mut cluster.configs {
        config.settings = settings(given.clone()).unwrap();
    }
    cluster.start_all().await;
    cluster.controller().await;
    cluster.three_voters().await;
    cluster
}

/// Appends one batch to a partition, and returns once it is committed.
async fn write(cluster: &Cluster, topic: &str, index: i32, values: &[&[u8]], timestamp_ms: i64) {
    let (asked, begun) = (cluster.alive().next().unwrap().0, Instant::now());
    let mut request = produce_request(topic, batch(values, timestamp_ms), -1);
    request.topic_data[0].partition_data[0].index = index;
    loop {
        let leader = cluster.partition(asked, topic, index, |partition| partition.leader_id >= 0).await.leader_id;
        if cluster.brokers[leader as usize].is_some() {
            let response = cluster.client(leader as usize).await.call_version(&request, BY_NAME).await.unwrap();
            if response.responses[0].partition_responses[0].error_code == 0 {
                return;
            }
        }
        assert!(begun.elapsed() < TIMEOUT, "{topic}-{index} accepts no record");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Commits offsets of [`GROUP`] for the partitions of `t`, and returns the coordinator.
async fn commit(cluster: &Cluster, offsets: [i64; 3]) -> usize {
    let request = commit_request(GROUP.0, (0..).zip(offsets), "");
    let find = FindCoordinatorRequest { coordinator_keys: vec![GROUP.0.into()], ..FindCoordinatorRequest::default() };
    let begun = Instant::now();
    loop {
        for (id, _) in cluster.alive() {
            let mut client = cluster.client(id).await;
            client.call(find.clone()).await.unwrap();
            let response = client.call_version(&request, 8).await.unwrap();
            if response.topics[0].partitions.iter().all(|partition| partition.error_code == 0) {
                return id;
            }
        }
        assert!(begun.elapsed() < TIMEOUT, "no broker accepts the offsets");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_series_has_one_owner_also_after_the_coordinator_is_killed() {
    let mut cluster = start_cluster(ONE_JOURNAL).await;
    assert_eq!(create(&mut cluster.client(0).await, "t").await, 0);
    // In each partition two records from an hour ago, and one from ten minutes ago.
    for index in 0..3 {
        write(&cluster, "t", index, &[b"a", b"b"], now_ms() - 3_600_000).await;
        write(&cluster, "t", index, &[b"c"], now_ms() - 600_000).await;
    }
    let coordinator = commit(&cluster, [1, 2, 3]).await;
    create_on(&mut cluster.client(coordinator).await, "single", &[coordinator], &[]).await;
    let series = until(&cluster, "the lag, and the sizes of all replicas", |series| {
        let sizes = series.counts("kafka_log_log_size", r#"topic="t""#);
        series.counts("kafka_consumergroup_lag", GROUP.1) == [0, 1, 2]
            && series.counts("odradek_consumergroup_lag_seconds", GROUP.1).iter().any(|seconds| *seconds >= 3_600)
            && (sizes.len() == 9 && sizes[0] == sizes[8])
    })
    .await;
    let segment = cluster.configs[0].data_folder.join("t-0/00000000000000000000.log");
    assert_eq!(
        series.counts("kafka_log_log_size", r#"topic="t""#)[0] as u64,
        std::fs::metadata(segment).unwrap().len()
    );
    assert!(series.sum("odradek_consumergroup_lag_seconds", GROUP.1) < 3_900.0);
    assert_eq!(series.counts("kafka_consumergroup_current_offset", GROUP.1), [1, 2, 3]);
    assert_eq!(series.counts("kafka_topic_partition_current_offset", r#"topic="t""#), [3, 3, 3]);
    assert_eq!(series.counts("kafka_topic_partition_oldest_offset", r#"topic="t""#), [0, 0, 0]);
    assert_eq!(series.counts("kafka_topic_partitions", r#"topic="t""#), [3]);
    assert_eq!(series.counts("kafka_controller_kafkacontroller_activecontrollercount", ""), [0, 0, 1]);
    assert_eq!(series.counts("odradek_groups", r#"type="classic",state="Empty""#), [0, 0, 1]);
    assert_eq!(series.counts("kafka_brokers", ""), [3]);
    assert_eq!(series.sum("kafka_server_brokertopicmetrics_messagesin_total", r#"topic="t""#) as i64, 9);
    assert!(series.values("kafka_server_brokertopicmetrics_messagesin_total", r#"topic="single""#).is_empty());
    assert!(series.sum("odradek_request_seconds_count", "FetchFollower") > 0.0);

    cluster.kill(coordinator).await;
    let series = until(&cluster, "new owners", |series| {
        series.counts("kafka_controller_kafkacontroller_offlinepartitionscount", "") == [1]
            && series.counts("kafka_consumergroup_lag_sum", GROUP.1) == [3]
            && series.counts("kafka_topic_partition_current_offset", r#"topic="t""#) == [3, 3, 3]
            && series.counts("kafka_cluster_partition_atminisr", r#"topic="t""#) == [1, 1, 1]
    })
    .await;
    assert_eq!(series.counts("kafka_controller_kafkacontroller_fencedbrokercount", ""), [1]);
    assert_eq!(series.counts("kafka_controller_controllerstats_uncleanleaderelections_total", ""), [0, 0]);

    commit(&cluster, [2, 3, 3]).await;
    let is_ten_minutes =
        |series: &Series| (600.0..900.0).contains(&series.sum("odradek_consumergroup_lag_seconds", ""));
    until(&cluster, "the next batch", is_ten_minutes).await;
    commit(&cluster, [3, 3, 3]).await;
    until(&cluster, "no lag", |series| series.counts("odradek_consumergroup_lag_seconds", GROUP.1) == [0]).await;

    cluster.restart(coordinator).await;
    until(&cluster, "a larger ISR", |series| series.sum("kafka_server_replicamanager_isrexpands_total", "") >= 4.0)
        .await;
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_streams_group_is_reported_and_gets_its_topics_from_a_remote_controller() {
    let mut cluster = start_cluster(("offsets.topic.num.partitions", "3")).await;
    let mut client = cluster.client((cluster.controller().await.0 + 1) % 3).await;
    assert_eq!(create(&mut client, "t").await, 0);
    commit(&cluster, [0; 3]).await;
    let subtopology = StreamsSubtopology {
        source_topics: vec!["t".into()],
        state_changelog_topics: vec![StreamsTopicInfo { name: "changelog".into(), ..StreamsTopicInfo::default() }],
        ..StreamsSubtopology::default()
    };
    let mut join = StreamsGroupHeartbeatRequest {
        member_id: "m".into(),
        process_id: Some("p".into()),
        rebalance_timeout_ms: 60_000,
        topology: Some(StreamsTopology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..StreamsGroupHeartbeatRequest::default()
    };
    // Each broker coordinates one of these groups.
    let mut groups = ["a", "b", "c"].into_iter().cycle();
    let joined = eventually_async(TIMEOUT, async || {
        join.group_id = groups.next().unwrap().into();
        let response = client.call(join.clone()).await?;
        anyhow::ensure!(response.error_code == 0, "{response:?}");
        Ok(())
    });
    joined.await.unwrap();
    until(&cluster, "the group and its changelog", |series| {
        series.sum("odradek_groups", r#"type="streams""#) as i64 == 1
            && series.counts("kafka_topic_partitions", r#"topic="changelog""#) == [3]
    })
    .await;
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_reassignment_reports_its_remaining_bytes() {
    let mut cluster = start_cluster(ONE_JOURNAL).await;
    create_on(&mut cluster.client(0).await, "t", &[0], &[]).await;
    let value = vec![7; 900_000];
    for _ in 0..4 {
        write(&cluster, "t", 0, &[&value], now_ms()).await;
    }
    let resource = |resource_type, name: &str, setting: &str, value: &str| AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs: vec![AlterableConfig { name: setting.into(), config_operation: 0, value: Some(value.into()) }],
    };
    let throttle = |rate: &str| IncrementalAlterConfigsRequest {
        resources: vec![
            resource(2, "t", "leader.replication.throttled.replicas", "*"),
            resource(4, "", "leader.replication.throttled.rate", rate),
        ],
        validate_only: false,
    };
    let mut client = cluster.client(0).await;
    assert!(client.call(throttle("1")).await.unwrap().responses.iter().all(|response| response.error_code == 0));
    let partitions =
        vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![0, 1]), expected_replicas: Vec::new() }];
    let topics = vec![ReassignableTopic { name: "t".into(), partitions }];
    let request = AlterPartitionReassignmentsRequest { topics, ..AlterPartitionReassignmentsRequest::default() };
    assert_eq!(client.call(request).await.unwrap().responses[0].partitions[0].error_code, 0);
    let series = until(&cluster, "a reassignment", |series| {
        series.counts("odradek_reassigning_partitions", "") == [1]
            && (900_000.0..3_700_000.0).contains(&series.sum("odradek_reassignment_remaining_bytes", ""))
    })
    .await;
    assert_eq!(series.counts("kafka_server_replicamanager_underreplicatedpartitions", ""), [0, 0, 0]);

    client.call(throttle("1000000000")).await.unwrap();
    until(&cluster, "its end", |series| {
        series.counts("odradek_reassigning_partitions", "") == [0]
            && series.counts("odradek_reassignment_remaining_bytes", "") == [0, 0, 0]
    })
    .await;
    cluster.kill_all().await;
}

/// Head and body of the response to a scrape with these lines in its head.
async fn scrape(server: SocketAddr, headers: &'static [&'static str]) -> (String, Vec<u8>) {
    let request = move || http::read_bytes(http::send(&server.to_string(), TIMEOUT, "GET /metrics", headers, "")?);
    let response = tokio::task::spawn_blocking(request).await.unwrap().unwrap();
    (response.head, response.body)
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_scrapes_in_both_formats_have_all_partitions() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start_with(folder.path(), &[]).await;
    let (http, mut client) = (broker.http().unwrap(), connect(broker.address("plain").unwrap()).await);
    support::create(&mut client, "t", 100, &[]).await;
    let check = |text: &str| {
        let series = Series::parse(text);
        assert_eq!(series.values("kafka_log_log_size", "").len(), 100);
        assert_eq!(series.0.iter().map(|(series, _)| series).collect::<BTreeSet<_>>().len(), series.0.len());
    };
    let plain = async {
        for _ in 0..20 {
            let (head, body) = scrape(http, &[]).await;
            assert!(head.contains("text/plain; version=0.0.4") && !head.contains("content-encoding"), "{head}");
            check(str::from_utf8(&body).unwrap());
        }
    };
    let compressed = async {
        for _ in 0..20 {
            let (head, body) = scrape(http, &["Accept: application/openmetrics-text", "Accept-Encoding: gzip"]).await;
            assert!(head.contains("application/openmetrics-text") && head.contains("content-encoding: gzip"), "{head}");
            let mut text = String::new();
            flate2::read::GzDecoder::new(&*body).read_to_string(&mut text).unwrap();
            assert!(text.ends_with("# EOF\n"));
            check(&text);
        }
    };
    let writes = async {
        for _ in 0..50 {
            assert_eq!(produce(&mut client, "t", batch(&[b"x"], now_ms())).await.error_code, 0);
        }
    };
    tokio::join!(plain, compressed, writes);
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_measures_its_requests_groups_disk_and_process() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start_with(folder.path(), &[FREQUENT, ONE_JOURNAL]).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    support::create(&mut client, "t", 1, &[("flush.messages", "1")]).await;
    assert_eq!(produce(&mut client, "t", batch(&[b"x"], now_ms())).await.error_code, 0);
    client.call_version(&fetch_request("t", 1, 2_000, 1 << 20), BY_NAME).await.unwrap();
    let find = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..FindCoordinatorRequest::default() };
    let join = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata: vec![0, 0].into() }],
        ..JoinGroupRequest::default()
    };
    let (begun, mut has_joined) = (Instant::now(), false);
    let series = loop {
        client.call(find.clone()).await.unwrap();
        // Before version 4 one request is enough to join.
        has_joined = has_joined || client.call_version(&join, 3).await.unwrap().error_code == 0;
        let series = Series::parse(&get(&broker, "/metrics").await.1);
        if series.counts("odradek_groups", "CompletingRebalance") == [1] {
            break series;
        }
        assert!(begun.elapsed() < TIMEOUT, "the group is not reported");
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    assert_eq!(series.counts("kafka_consumergroup_members", r#"consumergroup="g""#), [1]);
    assert_eq!(series.counts("odradek_group_rebalances_total", ""), [1]);
    let fetch = r#"request="FetchConsumer",quantile="0.50""#;
    assert!(series.sum("kafka_network_requestmetrics_totaltimems", fetch) >= 2_000.0);
    assert!(series.sum("kafka_network_requestmetrics_remotetimems", fetch) > 1_000.0);
    assert!(series.sum("odradek_request_seconds_sum", "FetchConsumer") < 1.0);
    assert_eq!(series.counts("odradek_build_info", r#"version="1.2.3""#), [1]);
    assert_eq!(series.counts("kafka_server_kafkaserver_brokerstate", ""), [3]);
    let mut positive = vec!["odradek_append_seconds_sum", "odradek_fsync_seconds_sum", "odradek_volume_size_bytes"];
    if cfg!(target_os = "linux") {
        positive.extend(["process_cpu_seconds_total", "process_open_fds", "process_resident_memory_bytes"]);
        assert!((series.sum("process_start_time_seconds", "") - now_ms() as f64 / 1e3).abs() < 3_600.0);
    }
    for name in positive {
        assert!(series.sum(name, "") > 0.0, "{name}");
    }
    broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scrapers_that_read_nothing_are_disconnected_and_keep_no_other_out() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start_with(folder.path(), &[]).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    // Responses of 200 KB, a hundred of which do not fit into the buffers of a socket.
    support::create(&mut client, &"t".repeat(200), 200, &[]).await;
    let requests = "GET /metrics HTTP/1.1\r\nHost: broker\r\n\r\n".repeat(100);
    let mut streams = Vec::new();
    for _ in 0..9 {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4096).unwrap();
        let mut stream = socket.connect(broker.http().unwrap()).await.unwrap();
        stream.write_all(requests.as_bytes()).await.unwrap();
        streams.push(stream);
    }
    let begun = Instant::now();
    'connected: loop {
        assert_eq!(get(&broker, "/metrics").await.0, 200);
        for stream in &mut streams {
            if stream.write_all(b"\r\n").await.is_err() {
                break 'connected;
            }
        }
        assert!(begun.elapsed() < TIMEOUT, "all connections are still open");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    broker.shutdown().await;
}
