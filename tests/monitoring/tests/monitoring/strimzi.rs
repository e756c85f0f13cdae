// SPDX-License-Identifier: Apache-2.0
//! What the panels of Strimzi's dashboards ask for, as of August 2026: the series, the labels by which they select it, and
//! the function that they apply. The files are in `examples/metrics/grafana-dashboards` of Strimzi.

use crate::brokers::{CLUSTER, NAMESPACE};

/// What a panel shows, and its expressions.
pub(crate) type Panel = (&'static str, Vec<String>);

/// The 23 panels of the Kafka dashboard that need neither the kubelet nor a JVM, with "All" in each menu.
pub(crate) fn kafka_panels() -> [Panel; 23] {
    let cluster = format!(r#"namespace="{NAMESPACE}",strimzi_io_cluster="{CLUSTER}""#);
    let pods = format!(r#"kubernetes_pod_name=~"{CLUSTER}-.*""#);
    let total = |series: &str| vec![format!("sum({series}{{{cluster}}})")];
    let rate = |series: &str| format!("sum(irate({series}{{{cluster},{pods}}}[5m]))");
    let of_brokers = |series: &str| vec![format!("sum by (kubernetes_pod_name) ({series}{{{cluster},{pods}}})")];
    let of_topics = |counters: &[&str]| {
        let selector = format!(r#"{{{cluster},{pods},topic=~".+"}}"#);
        let rate = |name| format!("sum(irate(kafka_server_brokertopicmetrics_{name}_total{selector}[5m]))");
        counters.iter().map(rate).collect()
    };
    let connections = "kafka_server_socket_server_metrics_connection_count";
    [
        ("brokers", vec![format!("count(kafka_server_replicamanager_leadercount{{{cluster}}})")]),
        ("controllers", total("kafka_controller_kafkacontroller_activecontrollercount")),
        ("unclean elections", vec![rate("kafka_controller_controllerstats_uncleanleaderelections_total")]),
        ("replicas", total("kafka_server_replicamanager_partitioncount")),
        ("under-replicated", total("kafka_server_replicamanager_underreplicatedpartitions")),
        ("at min ISR", total("kafka_cluster_partition_atminisr")),
        ("below min ISR", total("kafka_cluster_partition_underminisr")),
        ("offline", total("kafka_controller_kafkacontroller_offlinepartitionscount")),
        ("open files", vec![format!(r#"process_open_fds{{namespace="{NAMESPACE}",{pods},container="kafka"}}"#)]),
        ("bytes in, as a number", of_topics(&["bytesin"])),
        ("bytes out, as a number", of_topics(&["bytesout"])),
        ("records, as a number", of_topics(&["messagesin"])),
        ("Produce requests, as a number", of_topics(&["totalproducerequests"])),
        ("bytes", of_topics(&["bytesin", "bytesout"])),
        ("records", of_topics(&["messagesin"])),
        ("Produce requests", of_topics(&["totalproducerequests", "failedproducerequests"])),
        ("Fetch requests", of_topics(&["totalfetchrequests", "failedfetchrequests"])),
        ("idle network threads", of_brokers("kafka_network_socketserver_networkprocessoravgidle_percent")),
        ("idle handlers", of_brokers("kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent")),
        ("disk writes", vec![rate("kafka_server_kafkaserver_linux_disk_write_bytes")]),
        ("disk reads", vec![rate("kafka_server_kafkaserver_linux_disk_read_bytes")]),
        ("connections", vec![format!(r#"{connections}{{{cluster},{pods},listener!=""}}"#)]),
        ("log sizes", vec![format!(r#"kafka_log_log_size{{{cluster},{pods},topic=~".+",partition=~".*"}}"#)]),
    ]
}

/// The 16 panels of the Kafka Exporter dashboard, with "All" topics and one group.
pub(crate) fn exporter_panels(group: &str) -> [Panel; 16] {
    let topics = format!(r#"namespace="{NAMESPACE}",topic=~".*""#);
    let groups = format!(r#"{topics},consumergroup=~"{group}""#);
    let total = |series: &str| vec![format!("sum({series}{{{topics}}})")];
    // These panels are tables with a line for each partition.
    let of_partitions = |series: &str, labels: &str| vec![format!(r#"{series}{{{labels},partition!=""}}"#)];
    [
        ("topics", vec![format!("count(kafka_topic_partitions{{{topics}}})")]),
        ("partitions", total("kafka_topic_partitions")),
        ("replicas", total("kafka_topic_partition_replicas")),
        ("in-sync replicas", total("kafka_topic_partition_in_sync_replica")),
        ("under-replicated", total("kafka_topic_partition_under_replicated_partition")),
        ("at min ISR", total("kafka_cluster_partition_atminisr")),
        ("below min ISR", total("kafka_cluster_partition_underminisr")),
        ("other leaders", vec![format!("sum(kafka_topic_partition_leader_is_preferred{{{topics}}} < bool 1)")]),
        ("records in", vec![format!("sum by (topic) (rate(kafka_topic_partition_current_offset{{{topics}}}[5m]))")]),
        ("records read", vec![format!("sum by (topic) (delta(kafka_consumergroup_current_offset{{{groups}}}[5m]))")]),
        ("lag of groups", vec![format!("sum by (consumergroup, topic) (kafka_consumergroup_lag{{{groups}}})")]),
        ("committed offsets", of_partitions("kafka_consumergroup_current_offset", &groups)),
        ("lag of partitions", of_partitions("kafka_consumergroup_lag", &groups)),
        ("partitions of topics", vec![format!("sum by (topic) (kafka_topic_partitions{{{topics}}})")]),
        ("high watermarks", of_partitions("kafka_topic_partition_current_offset", &topics)),
        ("log start offsets", of_partitions("kafka_topic_partition_oldest_offset", &topics)),
    ]
}

/// The series from which both dashboards fill their menus.
pub(crate) fn menus() -> Panel {
    let cluster = format!(r#"namespace="{NAMESPACE}",strimzi_io_cluster="{CLUSTER}""#);
    let pods = format!(r#"kubernetes_pod_name=~"{CLUSTER}-.*""#);
    let expressions = vec![
        format!("kafka_server_replicamanager_leadercount{{{cluster},{pods}}}"),
        format!(r#"kafka_cluster_partition_replicascount{{{cluster},{pods},topic!=""}}"#),
        format!(r#"kafka_broker_info{{{cluster},strimzi_io_name="{CLUSTER}-kafka"}}"#),
        format!(r#"kafka_consumergroup_current_offset{{{cluster},consumergroup!=""}}"#),
        format!(r#"kafka_topic_partition_current_offset{{{cluster},topic!=""}}"#),
    ];
    ("menus", expressions)
}
