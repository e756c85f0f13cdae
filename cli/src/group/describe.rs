// SPDX-License-Identifier: Apache-2.0
//! The text of `odradek group describe`.
use std::fmt::Write as _;

use odradek_admin::group::{DescribedGroup, DescribedMember, GroupPartition};
use odradek_admin::overview::format_partitions;

use super::lag;
use crate::output::{self, count, escaped, or_dash};
use crate::settings;

pub(super) fn text(group: &DescribedGroup) -> String {
    let mut text = heading(group);
    for verdict in &group.verdicts {
        let _ = writeln!(text, "\n{}\n  {}", escaped(&verdict.summary), escaped(&verdict.explanation));
    }
    if let Some(consumer) = &group.consumer {
        if !consumer.waits_for.is_empty() {
            text.push_str("\nThe group waits\n");
        }
        for sentence in &consumer.waits_for {
            let _ = writeln!(text, "  {}", escaped(sentence));
        }
        if let Some(members @ [_, ..]) = group.members.as_deref() {
            let _ = write!(text, "\n{}", member_table(members));
        }
    }
    if !group.partitions.is_empty() {
        let _ = write!(text, "\n{}", partition_table(&group.partitions));
    }
    if !group.settings.is_empty() {
        let _ = write!(text, "\n{}", settings::table(&group.settings));
    }
    text + &output::notes(&group.missing)
}

fn heading(group: &DescribedGroup) -> String {
    let DescribedGroup { name, state, coordinator, members, group_type, assignor, consumer, .. } = group;
    let members = members.as_ref().map_or("members unknown".to_owned(), |members| count(members.len(), "member"));
    let first = format!("group {name}: {state}, {members}, coordinated by broker {coordinator}");
    let mut second = format!("type {group_type}");
    if let Some(assignor) = assignor {
        let _ = write!(second, ", assignor {assignor}");
    }
    if let Some(consumer) = consumer {
        let _ =
            write!(second, ", group epoch {}, assignment epoch {}", consumer.group_epoch, consumer.assignment_epoch);
    }
    format!("{}\n{}\n", escaped(&first), escaped(&second))
}

fn member_table(members: &[DescribedMember]) -> String {
    let rows = members.iter().filter_map(|DescribedMember { member, instance, partitions, consumer }| {
        let consumer = consumer.as_ref()?;
        Some([
            member.id.clone(),
            or_dash(instance.as_ref()),
            member.client.clone(),
            or_dash(consumer.protocol),
            consumer.epoch.to_string(),
            or_dash(format_partitions(partitions)),
            or_dash(format_partitions(&consumer.target)),
        ])
    });
    output::table(["MEMBER", "INSTANCE", "CLIENT", "PROTOCOL", "EPOCH", "PARTITIONS", "TARGET"], rows)
}

fn partition_table(partitions: &[GroupPartition]) -> String {
    let rows = partitions.iter().map(|row| {
        [
            row.topic.clone(),
            row.partition.to_string(),
            or_dash(row.committed),
            or_dash(row.end),
            lag::records(row.lag, row.lag_accuracy),
            or_dash(row.client.as_ref()),
            or_dash(row.host.as_ref()),
        ]
    });
    output::table(["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "CLIENT", "HOST"], rows)
}
