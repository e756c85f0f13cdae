// SPDX-License-Identifier: Apache-2.0
//! `odradek topic sizes`: records and bytes of topics and partitions.
use odradek_admin::overview::{Rows, Survey};
use odradek_client::Client;
use odradek_model::TopicName;

use crate::output::{self, Output, or_dash, size};

pub(super) async fn of_topics(client: &mut Client, output: Output) -> anyhow::Result<()> {
    output::print_result(output, &Survey::new(client).topics("", Rows::ALL).await?, |list| {
        let rows = list.topics.iter().map(|topic| {
            [topic.name.clone(), topic.partitions.to_string(), or_dash(topic.records), or_dash(topic.bytes.map(size))]
        });
        output::table(["TOPIC", "PARTITIONS", "RECORDS", "SIZE"], rows) + &output::notes(&list.missing)
    })
}

pub(super) async fn of_partitions(client: &mut Client, output: Output, topic: &TopicName) -> anyhow::Result<()> {
    output::print_result(output, &Survey::new(client).partitions(topic, false, Rows::ALL).await?, |topic| {
        let rows = topic.partitions.iter().map(|row| {
            let records = row.end_offset.zip(row.start_offset).map(|(end, start)| end - start);
            [row.partition.to_string(), or_dash(records), or_dash(row.bytes.map(size))]
        });
        output::table(["PARTITION", "RECORDS", "SIZE"], rows) + &output::notes(&topic.missing)
    })
}
