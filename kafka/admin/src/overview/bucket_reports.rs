// SPDX-License-Identifier: Apache-2.0
//! Asks all brokers about the bucket, and tells a cluster without an object store from a report that is missing.

use std::collections::BTreeMap;

use odradek_model::TopicName;
use odradek_wire::messages::{BackupReport, DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResult};

use super::Survey;
use crate::Error;

/// The responses of the brokers, by id.
#[derive(Debug)]
pub(crate) struct BucketReports {
    directories: BTreeMap<i32, Vec<DescribeLogDirsResult>>,
    live_brokers: usize,
}

impl BucketReports {
    /// The active controller's id and report. Of two reports during a failover, this is the one with the older recovery point.
    pub(crate) fn backup(&self) -> Option<(i32, &BackupReport)> {
        let all = self.directories.iter().flat_map(|(id, found)| found.iter().map(|one| (*id, &one.backup)));
        all.filter(|(_, report)| report.is_reported).min_by_key(|(_, report)| report.recovery_point_ms)
    }

    /// `None` if no broker reports a store, but the description of a live broker is missing.
    pub(crate) fn has_store(&self) -> Option<bool> {
        if self.directories.values().flatten().any(|one| one.tiered_storage.is_configured) {
            return Some(true);
        }
        // A directory with an error contains no reports, and an old broker refuses with an empty list.
        let described = self.directories.values().filter(|found| found.iter().any(|one| one.error_code == 0));
        (described.count() >= self.live_brokers.max(1)).then_some(false)
    }

    /// `None` if no replica of the topic's first partition has answered.
    pub(crate) fn is_tiered(&self, topic: &str) -> Option<bool> {
        let topics = self.directories.values().flatten().flat_map(|directory| &directory.topics);
        let replicas = topics.filter(|found| found.name == topic).flat_map(|found| &found.partitions);
        replicas.map(|replica| replica.tiered.is_tiered).max()
    }
}

impl Survey<'_> {
    /// Asks all brokers, since clients cannot tell which is the controller. They also describe the first partition of each
    /// of these topics.
    pub(crate) async fn bucket_reports(&mut self, topics: &[TopicName]) -> Result<BucketReports, Error> {
        let layout = self.layout(Some(Vec::new())).await?;
        let first = |topic: &TopicName| DescribableLogDirTopic { topic: topic.as_str().into(), partitions: vec![0] };
        let request = DescribeLogDirsRequest { topics: Some(topics.iter().map(first).collect()), load_detail: 0 };
        let requests: BTreeMap<_, _> = layout.brokers.iter().map(|one| (one.node_id, request.clone())).collect();
        Ok(BucketReports { live_brokers: requests.len(), directories: self.log_directories(requests).await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_answers_of_all_brokers_prove_that_there_is_no_store() {
        let has_store = |found: Vec<Vec<DescribeLogDirsResult>>| {
            BucketReports { directories: (0..).zip(found).collect(), live_brokers: 2 }.has_store()
        };
        let plain = DescribeLogDirsResult::default();
        let failed = DescribeLogDirsResult { error_code: 56, ..plain.clone() };
        let mut with_store = plain.clone();
        with_store.tiered_storage.is_configured = true;
        assert_eq!(has_store(vec![vec![plain.clone()]; 2]), Some(false));
        assert_eq!(has_store(vec![vec![plain.clone()]]), None);
        assert_eq!(has_store(vec![vec![plain.clone()], vec![]]), None);
        assert_eq!(has_store(vec![vec![plain], vec![failed]]), None);
        assert_eq!(has_store(vec![vec![with_store]]), Some(true));
    }
}
