// SPDX-License-Identifier: Apache-2.0
//! The series of the cluster, of topics and of partitions, within their limits (docs/reference/metrics.md, "Limits").
use std::collections::BTreeSet;

use odradek_model::Account;
use odradek_replication_tasks::metrics::TopicTraffic;

use super::snapshot::{ClusterFacts, LedPartition, Snapshot};
use super::text::{Exposition, Family};
use crate::report_limits::{in_turns, take_evenly};

/// Maximum series for the partitions in one state. After the loss of a broker all partitions can be in several.
pub(super) const MAX_EXCEPTIONS: usize = 1_000;

/// In the order of [`odradek_replication_tasks::metrics::TopicCounts`].
const TRAFFIC: [(&str, &str); 7] = [
    ("kafka_server_brokertopicmetrics_messagesin_total", "Records appended"),
    ("kafka_server_brokertopicmetrics_bytesin_total", "Bytes of record batches appended"),
    ("kafka_server_brokertopicmetrics_bytesout_total", "Bytes of record batches sent to consumers"),
    ("kafka_server_brokertopicmetrics_totalproducerequests_total", "Produce requests, counted per partition"),
    ("kafka_server_brokertopicmetrics_totalfetchrequests_total", "Fetch requests of consumers, counted per partition"),
    ("kafka_server_brokertopicmetrics_failedproducerequests_total", "Failed Produce requests, counted per partition"),
    ("kafka_server_brokertopicmetrics_failedfetchrequests_total", "Failed Fetch requests, counted per partition"),
];

pub(super) fn write(text: &mut Exposition, snapshot: &Snapshot, summed: &BTreeSet<Account>) {
    if let Some(cluster) = &snapshot.cluster {
        write_cluster(text, cluster);
        write_topic_facts(text, cluster);
    }
    write_traffic(text, &snapshot.traffic);
    write_counts(text, snapshot);
    write_states(text, snapshot);
    let mut sizes = text.gauge("kafka_log_log_size", "Size of a replica's log in bytes");
    for topic in &snapshot.topics {
        if summed.contains(&topic.account) {
            let size: u64 = topic.replicas.iter().map(|replica| replica.size_bytes).sum();
            sizes.series(&[("topic", &topic.name)], size);
        } else {
            for replica in &topic.replicas {
                sizes.series(&[("topic", &topic.name), ("partition", &replica.index.to_string())], replica.size_bytes);
            }
        }
    }
    write_offsets(text, snapshot, summed);
}

fn write_cluster(text: &mut Exposition, cluster: &ClusterFacts) {
    let partitions = cluster.topics.iter().map(|topic| topic.partitions).sum();
    let counts = [
        ("offlinepartitionscount", "Partitions without a leader", cluster.leaderless_partitions),
        ("activebrokercount", "Brokers that are not fenced", cluster.brokers.len()),
        ("fencedbrokercount", "Brokers that are fenced", cluster.fenced_brokers),
        ("globaltopiccount", "Topics", cluster.topics.len()),
        ("globalpartitioncount", "Partitions of all topics", partitions),
        ("preferredreplicaimbalancecount", "Partitions without their preferred leader", cluster.unbalanced_partitions),
    ];
    for (name, help, count) in counts {
        text.gauge(&format!("kafka_controller_kafkacontroller_{name}"), help).value(count);
    }
    text.gauge("odradek_reassigning_partitions", "Partitions with a reassignment in progress")
        .value(cluster.reassigning_partitions);
    text.gauge("kafka_brokers", "Brokers that are not fenced").value(cluster.brokers.len());
    let mut info = text.gauge("kafka_broker_info", "The addresses of the brokers that are not fenced");
    for (id, address) in &cluster.brokers {
        info.series(&[("id", &id.0.to_string()), ("address", address)], 1);
    }
}

fn write_topic_facts(text: &mut Exposition, cluster: &ClusterFacts) {
    let mut partitions = text.gauge("kafka_topic_partitions", "Partitions of a topic");
    for topic in &cluster.topics {
        partitions.series(&[("topic", &topic.name)], topic.partitions);
    }
    let counted = || cluster.topics.iter().filter_map(|topic| Some((&topic.name, topic.replicas?)));
    for name in ["kafka_topic_partition_replicas", "kafka_cluster_partition_replicascount"] {
        let mut family = text.gauge(name, "Replicas of all partitions of a topic");
        for (topic, (replicas, _)) in counted() {
            family.series(&[("topic", topic)], replicas);
        }
    }
    let mut family =
        text.gauge("kafka_topic_partition_in_sync_replica", "In-sync replicas of all partitions of a topic");
    for (topic, (_, in_sync)) in counted() {
        family.series(&[("topic", topic)], in_sync);
    }
}

fn write_traffic(text: &mut Exposition, traffic: &TopicTraffic) {
    for (at, (name, help)) in TRAFFIC.into_iter().enumerate() {
        let mut family = text.counter(name, help);
        family.value(traffic.total[at]);
        for (topic, counts) in &traffic.topics {
            family.series(&[("topic", topic)], counts[at]);
        }
    }
}

fn write_counts(text: &mut Exposition, snapshot: &Snapshot) {
    let led = |is: fn(&LedPartition) -> bool| snapshot.led().filter(|(_, _, partition)| is(partition)).count();
    let counts = [
        ("partitioncount", "Replicas on this broker", snapshot.replicas().count()),
        ("leadercount", "Partitions led by this broker", snapshot.led().count()),
        ("offlinereplicacount", "Replicas that are offline", snapshot.offline_replicas),
        (
            "underreplicatedpartitions",
            "Led partitions with replicas outside the ISR",
            led(|led| led.is_under_replicated),
        ),
        ("atminisrpartitioncount", "Led partitions at their minimum ISR", led(LedPartition::is_at_min_in_sync)),
        (
            "underminisrpartitioncount",
            "Led partitions below their minimum ISR",
            led(LedPartition::is_under_min_in_sync),
        ),
        ("produceridcount", "Producers with state, counted for each replica", snapshot.producer_ids),
        ("partitionswithlatetransactionscount", "Led partitions with a late transaction", snapshot.late_transactions),
    ];
    for (name, help, count) in counts {
        text.gauge(&format!("kafka_server_replicamanager_{name}"), help).value(count);
    }
    text.gauge(
        "odradek_replicas_refusing_truncation",
        "Followers that keep committed records which their leader lacks",
    )
    .value(snapshot.replicas_refusing_truncation);
}

fn write_states(text: &mut Exposition, snapshot: &Snapshot) {
    // Writes the normal value without labels, and the other one for each exception.
    let write = |mut family: Family<'_>, normal: u8, is_exception: fn(&LedPartition) -> bool| {
        family.value(normal);
        // Topics take turns too, because the topics of all the operator's tenants have one account.
        let exceptions =
            in_turns(snapshot.led().filter(|(_, _, led)| is_exception(led)), |&(topic, ..)| (&topic.name, 1));
        for (topic, index, _) in take_evenly(exceptions, MAX_EXCEPTIONS, |&(topic, ..)| &topic.account) {
            family.series(&[("topic", &topic.name), ("partition", &index.to_string())], 1 - normal);
        }
    };
    for name in ["kafka_cluster_partition_underreplicated", "kafka_topic_partition_under_replicated_partition"] {
        write(text.gauge(name, "1 for a partition with replicas outside the ISR"), 0, |led| led.is_under_replicated);
    }
    let family = text.gauge("kafka_cluster_partition_atminisr", "1 for a partition at its minimum ISR");
    write(family, 0, LedPartition::is_at_min_in_sync);
    let family = text.gauge("kafka_cluster_partition_underminisr", "1 for a partition below its minimum ISR");
    write(family, 0, LedPartition::is_under_min_in_sync);
    let family = text.gauge("kafka_topic_partition_leader_is_preferred", "0 for a partition with another leader");
    write(family, 1, |led| !led.is_preferred);
}

fn write_offsets(text: &mut Exposition, snapshot: &Snapshot, summed: &BTreeSet<Account>) {
    let partitions = || snapshot.led().filter(|(topic, ..)| !summed.contains(&topic.account));
    let mut current = text.gauge("kafka_topic_partition_current_offset", "High watermark of a partition");
    for (topic, index, led) in partitions() {
        current.series(&[("topic", &topic.name), ("partition", &index.to_string())], led.high_watermark);
    }
    let mut oldest = text.gauge("kafka_topic_partition_oldest_offset", "Log start offset of a partition");
    for (topic, index, led) in partitions() {
        oldest.series(&[("topic", &topic.name), ("partition", &index.to_string())], led.log_start_offset);
    }
}
