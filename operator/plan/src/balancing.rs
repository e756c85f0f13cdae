// SPDX-License-Identifier: Apache-2.0
//! Connects the planner to the brokers' load reports. Does I/O only through [`Kafka`].

use crate::kafka::{ClusterKey, Kafka, LoadReport};
use crate::placement::{self, Layout, ReportProblem};

/// Reads the load of each partition from the live brokers, and adds it to the layout.
///
/// # Errors
/// Fails if a broker's report is missing or unusable. The layout then contains preferred zones and pins, but no loads.
pub async fn read_loads(kafka: &dyn Kafka, cluster: &ClusterKey, layout: &mut Layout) -> Result<(), ReportProblem> {
    let alive: Vec<i32> = layout.brokers.iter().filter(|broker| broker.is_alive).map(|broker| broker.id).collect();
    let reports = kafka.loads(cluster, &alive, LoadReport::ALL).await;
    placement::attach_loads(layout, &reports)
}
