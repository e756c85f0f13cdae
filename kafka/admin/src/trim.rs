// SPDX-License-Identifier: Apache-2.0
//! Deletes the oldest records of a topic in two steps: a plan with the new first offsets, and its execution.

use std::collections::BTreeSet;

use odradek_client::{Client, Position};
use odradek_model::{Offset, TopicPartition};
use odradek_wire::ErrorCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::command::Command;
use crate::error::{Error, topic_name};
use crate::reset::Selection;

/// What a trim deletes.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct TrimPlan {
    /// Name of the topic.
    pub topic: String,
    /// The partitions that lose records, in order.
    pub partitions: Vec<TrimmedPartition>,
}

impl TrimPlan {
    /// An upper bound for the number of deleted records: compacted topics and transactions have offsets without a record.
    pub fn offsets(&self) -> i64 {
        self.partitions.iter().map(|one| one.after - one.before).fold(0, i64::saturating_add)
    }
}

/// The log start offset of a partition before and after a trim.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct TrimmedPartition {
    /// Index of the partition.
    pub partition: i32,
    /// The first offset that is deleted.
    pub before: Offset,
    /// The first offset that stays.
    pub after: Offset,
}

/// Finds the records before a position. Changes nothing.
///
/// # Errors
/// Fails if the topic name is invalid, the offset is beyond the end of a partition, or the offsets cannot be listed,
/// for example because a partition does not exist.
pub async fn plan(client: &mut Client, selection: &Selection, position: Position) -> Result<TrimPlan, Error> {
    let topic = topic_name(&selection.topic)?;
    let partitions: BTreeSet<_> = if selection.partitions.is_empty() {
        client.leaders(std::slice::from_ref(&topic)).await?.into_keys().collect()
    } else {
        selection.partitions.iter().map(|index| TopicPartition { topic: topic.clone(), partition: *index }).collect()
    };
    let starts = client.offsets(&partitions, Position::Beginning).await?;
    let found = client.offsets(&partitions, position).await?;
    if let Position::Offset(offset) = position
        && let Some((partition, end)) = found.iter().find(|(_, found)| **found < offset)
    {
        let message = format!(
            "offset {offset} is beyond the end of partition {partition}, which is {end}; write `@MILLISECONDS` for a time, \
             or `end` to delete all records"
        );
        return Err(Error::invalid("before", message));
    }
    let changes = found.into_iter().zip(starts.into_values());
    let changes = changes.map(|((name, after), before)| TrimmedPartition { partition: name.partition, before, after });
    Ok(TrimPlan { topic: topic.to_string(), partitions: changes.filter(|one| one.before < one.after).collect() })
}

/// Plans to delete all records of a topic. Changes nothing.
///
/// # Errors
/// Fails like [`plan`].
pub async fn plan_emptying(client: &mut Client, topic: &str) -> Result<TrimPlan, Error> {
    plan(client, &Selection { topic: topic.to_owned(), partitions: BTreeSet::new() }, Position::End).await
}

/// The command that deletes all records of a topic, after a confirmation.
pub fn empty_command(topic: &str) -> Command {
    Command::new("topic trim").argument(topic).option("--before", "end")
}

/// Deletes the records of a plan. Needs Delete on the topic.
///
/// # Errors
/// Returns [`Error::Conflict`] if the topic's `cleanup.policy` lacks `delete`. Also fails if a leader is unavailable or
/// rejects the request; other partitions may have been trimmed by then.
pub async fn execute(client: &mut Client, plan: &TrimPlan) -> Result<(), Error> {
    let offsets = plan.partitions.iter().map(|one| (one.partition, one.after)).collect();
    client.delete_records(&topic_name(&plan.topic)?, &offsets).await.map_err(|error| match error.code() {
        Some(ErrorCode::PolicyViolation) => {
            Error::Conflict(format!("topic {} cannot be trimmed, since its cleanup.policy lacks delete", plan.topic))
        }
        _ => error.into(),
    })
}
