// SPDX-License-Identifier: Apache-2.0
//! The text of `odradek group describe`.
use std::fmt::Write as _;

use odradek_admin::format_duration;
use odradek_admin::group::{DescribedGroup, DescribedMember, GroupPartition};
use odradek_admin::overview::{Jobs, format_partitions, format_tasks};

use super::lag;
use crate::output::{self, count, escaped, or_dash};
use crate::settings;

pub(crate) fn text(group: &DescribedGroup) -> String {
    let (mut text, is_queue) = (heading(group), group.group_type == "share");
    if let Some(Jobs { waiting, locked, delayed, dead, removed, oldest_age_ms, .. }) = group.queue {
        let oldest = oldest_age_ms.map_or_default(|ms| format!("; the oldest is {} old", format_duration(ms)));
        let _ = writeln!(text, "jobs: {waiting} waiting, {locked} locked, {delayed} delayed, {dead} dead{oldest}");
        if removed > 0 {
            let _ = writeln!(text, "unfinished jobs that retention or a trim has removed: {removed}");
        }
    }
    for verdict in &group.verdicts {
        let _ = writeln!(text, "\n{}\n  {}", escaped(&verdict.summary), escaped(&verdict.explanation));
    }
    if let Some(rebalance) = &group.rebalance {
        if !rebalance.waits_for.is_empty() {
            text.push_str("\nThe group waits\n");
        }
        for sentence in &rebalance.waits_for {
            let _ = writeln!(text, "  {}", escaped(sentence));
        }
        if let Some(members @ [first, ..]) = group.members.as_deref() {
            let table = if is_queue {
                worker_table(members)
            } else if first.streams.is_some() {
                streams_table(members)
            } else {
                consumer_table(members)
            };
            let _ = write!(text, "\n{table}");
        }
    }
    if !group.partitions.is_empty() {
        let table = if is_queue { job_table(&group.partitions) } else { partition_table(&group.partitions) };
        let _ = write!(text, "\n{table}");
    }
    if !group.settings.is_empty() {
        let _ = write!(text, "\n{}", settings::table(&group.settings));
    }
    text + &output::notes(&group.missing)
}

fn heading(group: &DescribedGroup) -> String {
    let DescribedGroup { name, state, coordinator, members, group_type, assignor, rebalance, .. } = group;
    let members = members.as_ref().map_or("members unknown".to_owned(), |members| count(members.len(), "member"));
    let first = format!("group {name}: {state}, {members}, coordinated by broker {coordinator}");
    let mut second = format!("type {group_type}");
    if let Some(assignor) = assignor {
        let _ = write!(second, ", assignor {assignor}");
    }
    if let Some(rebalance) = rebalance {
        let _ =
            write!(second, ", group epoch {}, assignment epoch {}", rebalance.group_epoch, rebalance.assignment_epoch);
    }
    format!("{}\n{}\n", escaped(&first), escaped(&second))
}

fn consumer_table(members: &[DescribedMember]) -> String {
    let rows =
        members.iter().filter_map(|DescribedMember { member, instance, partitions, epoch, consumer, .. }| {
            let consumer = consumer.as_ref()?;
            Some([
                member.id.clone(),
                or_dash(instance.as_ref()),
                member.client.clone(),
                or_dash(consumer.protocol),
                or_dash(*epoch),
                or_dash(format_partitions(partitions)),
                or_dash(format_partitions(&consumer.target)),
            ])
        });
    output::table(["MEMBER", "INSTANCE", "CLIENT", "PROTOCOL", "EPOCH", "PARTITIONS", "TARGET"], rows)
}

fn streams_table(members: &[DescribedMember]) -> String {
    let rows = members.iter().filter_map(|DescribedMember { member, instance, epoch, streams, .. }| {
        let streams = streams.as_ref()?;
        Some([
            member.id.clone(),
            or_dash(instance.as_ref()),
            streams.process.clone(),
            member.host.clone(),
            or_dash(*epoch),
            or_dash(format_tasks(&streams.tasks)),
            or_dash(format_tasks(&streams.target)),
        ])
    });
    output::table(["MEMBER", "INSTANCE", "PROCESS", "HOST", "EPOCH", "TASKS", "TARGET"], rows)
}

fn worker_table(members: &[DescribedMember]) -> String {
    let rows = members.iter().map(|DescribedMember { member, partitions, epoch, .. }| {
        let partitions = or_dash(format_partitions(partitions));
        [member.id.clone(), member.client.clone(), member.host.clone(), or_dash(*epoch), partitions]
    });
    output::table(["MEMBER", "CLIENT", "HOST", "EPOCH", "PARTITIONS"], rows)
}

fn job_table(partitions: &[GroupPartition]) -> String {
    let rows = partitions.iter().map(|row| {
        [
            row.topic.clone(),
            row.partition.to_string(),
            or_dash(row.committed),
            or_dash(row.end),
            or_dash(row.lag),
            or_dash(row.queue.map(|jobs| jobs.waiting)),
            or_dash(row.queue.map(|jobs| jobs.locked)),
            or_dash(row.queue.map(|jobs| jobs.delayed)),
            or_dash(row.queue.map(|jobs| jobs.dead)),
            or_dash(row.queue.map(|jobs| jobs.removed)),
            or_dash(row.queue.and_then(|jobs| jobs.oldest_age_ms).map(format_duration)),
        ]
    });
    output::table(
        [
            "TOPIC",
            "PARTITION",
            "START",
            "END",
            "LAG",
            "WAITING",
            "LOCKED",
            "DELAYED",
            "DEAD",
            "DELETED-UNFINISHED",
            "OLDEST",
        ],
        rows,
    )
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
