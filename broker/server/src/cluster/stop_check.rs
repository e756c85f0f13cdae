// SPDX-License-Identifier: Apache-2.0
//! Tells administrators and the operator whether a broker may stop without harm to partitions. Must not depend on HTTP,
//! nor on how the controller decides.
use std::time::Duration;

use odradek_metadata::{AffectedPartition, StopReason, StopVerdict};
use odradek_model::BrokerId;
use odradek_peers::ControllerClientError;
use odradek_status_api::{StopBlocker, StopCheck};

use super::Cluster;

/// Timeout of the request to the controller. A failover takes about a second; tools that poll often give up after
/// five.
const DEADLINE: Duration = Duration::from_secs(3);

impl Cluster {
    /// Asks the controller whether a broker may stop; `None` if no such broker is registered.
    pub(crate) async fn may_stop(&self, broker: BrokerId) -> Result<Option<StopCheck>, ControllerClientError> {
        let verdict = self.controller_client.may_stop(broker, DEADLINE).await?;
        Ok(verdict.map(|verdict| from_verdict(broker, &verdict)))
    }
}

fn from_verdict(broker: BrokerId, verdict: &StopVerdict) -> StopCheck {
    let StopVerdict { cordoned, replicas, is_voter, blocking, waived } = verdict;
    StopCheck {
        broker: broker.0,
        may_stop: verdict.may_stop(),
        cordoned: *cordoned,
        replicas: *replicas as u32,
        voter: *is_voter,
        blocking_count: blocking.count as u32,
        blocking: blocking.first.iter().map(blocker).collect(),
        waived_count: waived.count as u32,
        waived: waived.first.iter().map(blocker).collect(),
    }
}

fn blocker(affected: &AffectedPartition) -> StopBlocker {
    let (reason, in_sync) = match affected.reason {
        StopReason::SoleReplica => (StopBlocker::SOLE_REPLICA, None),
        StopReason::LastInSync => (StopBlocker::LAST_IN_SYNC, None),
        StopReason::LastEligible => (StopBlocker::LAST_ELIGIBLE, None),
        StopReason::UnderMinInSync { left, needed } => (StopBlocker::UNDER_MIN_IN_SYNC, Some((left, needed))),
        StopReason::MetadataQuorum => (StopBlocker::METADATA_QUORUM, None),
    };
    StopBlocker {
        topic: affected.topic.to_string(),
        partition: affected.partition,
        reason: reason.to_owned(),
        in_sync_left: in_sync.map(|(left, _)| left as u32),
        in_sync_needed: in_sync.map(|(_, needed)| needed as u32),
    }
}

#[cfg(test)]
mod tests {
    use odradek_metadata::AffectedPartitions;
    use odradek_model::TopicName;

    use super::*;

    #[test]
    fn the_json_has_counts_and_partitions() {
        let affected = |partition, reason| {
            let topic = TopicName::new("a.b-c_d").unwrap();
            AffectedPartitions { count: 30_000, first: vec![AffectedPartition { topic, partition, reason }] }
        };
        let verdict = StopVerdict {
            cordoned: true,
            replicas: 30_001,
            is_voter: false,
            blocking: affected(7, StopReason::UnderMinInSync { left: 1, needed: 2 }),
            waived: affected(8, StopReason::SoleReplica),
        };
        assert_eq!(
            serde_json::to_string(&from_verdict(BrokerId(2), &verdict)).unwrap(),
            "{\"broker\":2,\"mayStop\":false,\"cordoned\":true,\"replicas\":30001,\"voter\":false,\
             \"blockingCount\":30000,\"blocking\":[\
             {\"topic\":\"a.b-c_d\",\"partition\":7,\"reason\":\"underMinInSync\",\"inSyncLeft\":1,\"inSyncNeeded\":2}],\
             \"waivedCount\":30000,\"waived\":[{\"topic\":\"a.b-c_d\",\"partition\":8,\"reason\":\"soleReplica\"}]}"
        );
        let waived = StopVerdict { blocking: AffectedPartitions::default(), ..verdict };
        assert!(from_verdict(BrokerId(2), &waived).may_stop);
    }
}
