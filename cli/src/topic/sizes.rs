// SPDX-License-Identifier: Apache-2.0
//! `odradek topic sizes`: records and bytes of topics and partitions.
use odradek_admin::overview::{PartitionReplicas, Rows, Survey, TieredSizes, TopicSummary};
use odradek_client::Client;
use odradek_model::TopicName;

use crate::output::{self, Output, duration, or_dash, size};

pub(super) async fn of_topics(client: &mut Client, output: Output) -> anyhow::Result<()> {
    output::print_result(output, &Survey::new(client).topics("", Rows::ALL).await?, |list| {
        topics_table(&list.topics) + &output::notes(&list.missing)
    })
}

pub(super) async fn of_partitions(client: &mut Client, output: Output, topic: &TopicName) -> anyhow::Result<()> {
    output::print_result(output, &Survey::new(client).partitions(topic, false, Rows::ALL).await?, |topic| {
        partitions_table(&topic.partitions) + &output::notes(&topic.missing)
    })
}

/// Formats the sizes of topics. The columns of tiered storage appear only if a topic is tiered.
pub(crate) fn topics_table(topics: &[TopicSummary]) -> String {
    let rows = topics.iter().map(|topic| {
        [topic.name.clone(), topic.partitions.to_string(), or_dash(topic.records), or_dash(topic.bytes.map(size))]
    });
    if topics.iter().all(|topic| topic.tiered.is_none()) {
        return output::table(["TOPIC", "PARTITIONS", "RECORDS", "SIZE"], rows);
    }
    let rows = rows.zip(topics).map(|([name, partitions, records, local], topic)| {
        let [remote, pending, age] = tiered_cells(topic.tiered.unwrap_or_default());
        [name, partitions, records, local, remote, pending, age]
    });
    output::table(["TOPIC", "PARTITIONS", "RECORDS", "LOCAL", "REMOTE", "NOT-UPLOADED", "UPLOAD-LAG"], rows)
}

fn partitions_table(partitions: &[PartitionReplicas]) -> String {
    let rows = partitions.iter().map(|row| {
        let records = row.end_offset.zip(row.start_offset).map(|(end, start)| end - start);
        [row.partition.to_string(), or_dash(records), or_dash(row.bytes.map(size))]
    });
    if partitions.iter().all(|partition| partition.tiered.is_none()) {
        return output::table(["PARTITION", "RECORDS", "SIZE"], rows);
    }
    let rows = rows.zip(partitions).map(|([index, records, local], partition)| {
        let [remote, pending, age] = tiered_cells(partition.tiered.unwrap_or_default());
        [index, records, local, remote, pending, age]
    });
    output::table(["PARTITION", "RECORDS", "LOCAL", "REMOTE", "NOT-UPLOADED", "UPLOAD-LAG"], rows)
}

fn tiered_cells(sizes: TieredSizes) -> [String; 3] {
    let age = sizes.pending_age_ms.map(|age_ms| duration(age_ms / 1000));
    [sizes.remote_bytes.map(size), sizes.pending_bytes.map(size), age].map(or_dash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_columns_of_tiered_storage_appear_only_with_a_tiered_topic() {
        let local = TopicSummary { name: "a".to_owned(), partitions: 1, bytes: Some(10), ..TopicSummary::default() };
        let sizes = TieredSizes { remote_bytes: Some(2048), pending_bytes: Some(7), pending_age_ms: Some(5000) };
        let tiered = TopicSummary { name: "b".to_owned(), tiered: Some(sizes), ..local.clone() };
        let topics = [local, tiered];
        assert_eq!(topics_table(&topics[..1]).lines().next(), Some("TOPIC  PARTITIONS  RECORDS  SIZE"));
        let expected = "\
TOPIC  PARTITIONS  RECORDS  LOCAL  REMOTE   NOT-UPLOADED  UPLOAD-LAG
a      1           -        10 B   -        -             -
b      1           -        10 B   2.0 KiB  7 B           5s
";
        assert_eq!(topics_table(&topics), expected);
    }
}
