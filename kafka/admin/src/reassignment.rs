// SPDX-License-Identifier: Apache-2.0
//! Starts and cancels moves of replicas to other brokers.

use odradek_client::{Client, Subject};
use odradek_model::TopicPartition;
use odradek_wire::ErrorCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::command::Command;
use crate::error::{Error, topic_name};

/// New replicas for a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Move {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// Ids of the brokers that have the partition afterwards, the preferred leader first.
    pub replicas: Vec<i32>,
}

impl Move {
    /// The command that starts the move.
    pub fn command(&self) -> Command {
        let brokers = self.replicas.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        Command::new("topic move start").argument(format!("{}-{}", self.topic, self.partition)).option("--to", brokers)
    }
}

/// The replicas of a partition before and after a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct MovePlan {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// Ids of the brokers that have the partition now, with those that an earlier move still adds.
    pub before: Vec<i32>,
    /// Ids of the brokers that have it afterwards.
    pub after: Vec<i32>,
}

impl MovePlan {
    /// A sentence about the copies that the partition loses, if it has fewer afterwards.
    pub fn warning(&self) -> Option<String> {
        let (Self { topic, partition, .. }, before, after) = (self, self.before.len(), self.after.len());
        (after < before).then(|| {
            format!("The replicas of partition {topic}-{partition} fall from {before} to {after}: the other copies are deleted.")
        })
    }
}

/// Checks partition and brokers of a move. Changes nothing.
///
/// # Errors
/// Fails if the topic name is invalid, or the partition does not exist or cannot be described. Also fails if the list
/// of replicas is empty, repeats a broker, or adds a broker that is not running.
pub async fn plan(client: &mut Client, request: &Move) -> Result<MovePlan, Error> {
    let topic = topic_name(&request.topic)?;
    let found = client.topics(Some(std::slice::from_ref(&topic))).await?;
    let mut partitions = found.into_iter().flat_map(|topic| topic.partitions);
    let Some(partition) = partitions.find(|partition| partition.partition_index == request.partition) else {
        let subject = Subject::Partition(TopicPartition { topic, partition: request.partition });
        let code = ErrorCode::UnknownTopicOrPartition.code();
        return Err(odradek_client::Error::Refused { subject, code, message: None }.into());
    };
    let running: Vec<i32> = client.brokers().collect();
    check_replicas(&request.replicas, &partition.replica_nodes, &running)
        .map_err(|message| Error::invalid("replicas", message))?;
    let Move { topic, partition: index, replicas } = request.clone();
    Ok(MovePlan { topic, partition: index, before: partition.replica_nodes, after: replicas })
}

fn check_replicas(wanted: &[i32], current: &[i32], running: &[i32]) -> Result<(), String> {
    if wanted.is_empty() {
        return Err("name at least one broker".to_owned());
    }
    for (position, broker) in wanted.iter().enumerate() {
        if wanted[..position].contains(broker) {
            return Err(format!("broker {broker} is named twice; it can have only one replica of a partition"));
        }
        // The move would not end before that broker starts.
        if !running.contains(broker) && !current.contains(broker) {
            return Err(format!(
                "broker {broker} is not running, or does not exist; `odradek broker list` lists the brokers"
            ));
        }
    }
    Ok(())
}

/// Starts a move, which replaces an earlier one of the partition. The brokers copy the records in the background, and
/// remove old replicas when the new ones are in sync. Sets no throttle. Needs Alter on the cluster.
///
/// # Errors
/// Fails if [`plan`] rejects the move, no broker can be reached, or the controller rejects the reassignment.
pub async fn start(client: &mut Client, request: &Move) -> Result<MovePlan, Error> {
    let planned = plan(client, request).await?;
    let partition = TopicPartition { topic: topic_name(&request.topic)?, partition: request.partition };
    client.reassign(&partition, Some(&request.replicas)).await?;
    Ok(planned)
}

/// Cancels a move; the partition keeps its old replicas. Needs Alter on the cluster.
///
/// # Errors
/// Fails if the topic name is invalid, no broker can be reached, or the controller rejects the request, for example
/// because the partition is not being moved.
pub async fn cancel(client: &mut Client, topic: &str, partition: i32) -> Result<(), Error> {
    Ok(client.reassign(&TopicPartition { topic: topic_name(topic)?, partition }, None).await?)
}

/// The command that cancels a move.
pub fn cancel_command(topic: &str, partition: i32) -> Command {
    Command::new("topic move cancel").argument(format!("{topic}-{partition}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_replicas_are_on_distinct_running_brokers() {
        let check = |wanted: &[i32]| check_replicas(wanted, &[0, 1], &[1, 2]);
        assert_eq!(check(&[2, 1]), Ok(()));
        assert_eq!(check(&[0, 2]), Ok(()), "a stopped broker may keep its replica");
        assert!(check(&[]).is_err());
        assert!(check(&[1, 2, 1]).unwrap_err().contains("twice"));
        assert!(check(&[1, 3]).unwrap_err().contains("broker 3 is not running"));
    }
}
