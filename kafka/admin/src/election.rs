// SPDX-License-Identifier: Apache-2.0
//! Requests unclean elections. [`Survey::leaderless`](crate::overview::Survey::leaderless) says beforehand what they lose.

use std::time::Duration;

use odradek_client::{Client, Subject};
use odradek_model::TopicPartition;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{ElectLeadersRequest, ElectLeadersResponse, ElectionType, TopicPartitions};
use tokio::time::{Instant, sleep};

use crate::error::{Error, topic_name};
use crate::overview::LeaderlessPartition;

/// How long the request is repeated. The controller may be changing, or may still wait for the replicas to report their logs.
const RETRY_TIME: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Elects a running replica for each of these partitions that still has no leader. Needs Alter on the cluster.
///
/// # Errors
/// Fails if the controller rejects an election. Other partitions may have got their leaders by then, and the call can be repeated.
pub async fn elect_unclean(client: &mut Client, partitions: &[LeaderlessPartition]) -> Result<(), Error> {
    let topics = partitions.chunk_by(|one, other| one.topic == other.topic).map(|same| TopicPartitions {
        topic: same[0].topic.as_str().into(),
        partitions: same.iter().map(|one| one.partition).collect(),
    });
    let request = ElectLeadersRequest {
        election_type: ElectionType::Unclean.into(),
        topic_partitions: Some(topics.collect()),
        timeout_ms: RETRY_TIME.as_millis() as i32,
    };
    let deadline = Instant::now() + RETRY_TIME;
    loop {
        let Err(error) = check(&client.call(|_| request.clone()).await?) else { return Ok(()) };
        let may_pass = matches!(
            error.code(),
            Some(ErrorCode::NotController | ErrorCode::EligibleLeadersNotAvailable | ErrorCode::RequestTimedOut)
        );
        if !may_pass || Instant::now() >= deadline {
            return Err(error);
        }
        sleep(RETRY_PAUSE).await;
    }
}

fn check(response: &ElectLeadersResponse) -> Result<(), Error> {
    let refused = |subject, code, message| Err(odradek_client::Error::Refused { subject, code, message }.into());
    if response.error_code != 0 {
        return refused(Subject::Cluster, response.error_code, None);
    }
    for topic in &response.replica_election_results {
        let successes = [ErrorCode::None.code(), ErrorCode::ElectionNotNeeded.code()];
        if let Some(failed) = topic.partition_result.iter().find(|result| !successes.contains(&result.error_code)) {
            let partition = TopicPartition { topic: topic_name(&topic.topic)?, partition: failed.partition_id };
            let message = failed.error_message.as_deref().map(Into::into);
            return refused(Subject::Partition(partition), failed.error_code, message);
        }
    }
    Ok(())
}
