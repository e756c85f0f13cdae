// SPDX-License-Identifier: Apache-2.0
//! Reads the brokers' load reports, which are a tagged field of DescribeLogDirs.

use std::time::Duration;

use futures::{StreamExt, stream};
use odradek_wire::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse, LoadReport};
use tokio::time::{sleep, timeout};

use super::WireKafka;
use crate::kafka::ClusterKey;
use crate::placement::{BrokerReport, Reports, Space};

/// Maximum size of a report with all partitions. An entry takes about 100 bytes, and a broker may have led each of 100,000
/// partitions.
const MAX_FULL_REPORT_SIZE: usize = 16 * 1024 * 1024;
/// Maximum number of brokers that are asked at the same time, so that at most 128 MiB are being received.
const CONCURRENT_REPORTS: usize = 8;
/// Timeout for one broker's report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for all reports together. Without it, 200 silent brokers would use up the two minutes of a reconciliation.
const ALL_REPORTS_TIMEOUT: Duration = Duration::from_secs(20);

impl WireKafka {
    /// The reports of the brokers that answer in time.
    pub(super) async fn read_loads(&self, cluster: &ClusterKey, brokers: &[i32], detail: i8) -> Reports {
        let read = |id: i32| async move {
            let report = timeout(REPORT_TIMEOUT, self.read_load(cluster, id, detail)).await;
            report.ok().flatten().map(|report| (id, report))
        };
        let reads: Vec<_> = brokers.iter().copied().map(read).collect();
        let answers = stream::iter(reads).buffer_unordered(CONCURRENT_REPORTS);
        let answers: Vec<_> = answers.take_until(sleep(ALL_REPORTS_TIMEOUT)).collect().await;
        answers.into_iter().flatten().collect()
    }

    async fn read_load(&self, cluster: &ClusterKey, broker: i32, detail: i8) -> Option<BrokerReport> {
        let address = self.addresses.private(cluster, broker);
        let connected = if detail == LoadReport::ALL {
            self.open_with_limit(cluster, &address, MAX_FULL_REPORT_SIZE).await
        } else {
            self.open(cluster, &address).await
        };
        let mut connection = connected.ok()?;
        let request = DescribeLogDirsRequest { topics: Some(Vec::new()), load_detail: detail };
        report_of(connection.call(request).await.ok()?)
    }
}

/// The report in a response; `None` if the broker could not describe its log directory.
fn report_of(response: DescribeLogDirsResponse) -> Option<BrokerReport> {
    let directory = response.results.into_iter().find(|directory| directory.error_code == 0)?;
    let sizes = u64::try_from(directory.total_bytes).ok().zip(u64::try_from(directory.usable_bytes).ok());
    Some(BrokerReport { load: directory.load, space: sizes.map(|(total, free)| Space { total, free }) })
}
