// SPDX-License-Identifier: Apache-2.0
//! The series of conditions and of connectors. A scrape reads them from the caches, so a deleted resource has no series.

use std::fmt;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::Resource;
use odradek_crds::{Capture, Cluster, Connect, Connector, ConnectorStatus, Group, Mirror, Team, Topic, User};
use odradek_plan::balancing::needs_attention;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder};
use prometheus_client::metrics::MetricType;

use crate::caches::Cache;

const STALLED: &str = "Stalled";

/// The resources whose conditions are reported.
#[derive(Clone, Debug)]
pub struct Resources {
    /// One series for each condition.
    pub clusters: Cache<Cluster>,
    /// One series for each Topic, that of `Stalled`, since there may be thousands.
    pub topics: Cache<Topic>,
    /// As for Topics.
    pub groups: Cache<Group>,
    /// As for Topics.
    pub users: Cache<User>,
    /// As for Topics.
    pub teams: Cache<Team>,
    /// As for Clusters.
    pub connects: Cache<Connect>,
    /// As for Clusters, and the series of `CONNECTOR_SERIES`.
    pub connectors: Cache<Connector>,
    /// As for Clusters. The pod has the series of the tables.
    pub captures: Cache<Capture>,
    /// As for Clusters. The brokers have the series of the copying.
    pub mirrors: Cache<Mirror>,
}

/// Reports the conditions of the resources that it was given last.
#[derive(Clone, Debug, Default)]
pub(super) struct ConditionCollector(Arc<Mutex<Option<Resources>>>);

impl ConditionCollector {
    pub(super) fn set(&self, resources: Option<Resources>) {
        *self.0.lock() = resources;
    }
}

impl Collector for ConditionCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Some(resources) = self.0.lock().clone() else { return Ok(()) };
        let help = "1 for the present status of each condition of a Cluster, Connect, Connector, Capture or Mirror, and of Stalled of the other kinds";
        let mut series = encoder.encode_descriptor("condition", help, None, MetricType::Gauge)?;
        // The API server accepts any text as a type, also from other programs, and labels are not escaped.
        let is_plain = |type_: &str| !type_.contains(['"', '\\', '\n']);
        let is_stalled = |type_: &str| type_ == STALLED;
        encode(&mut series, &resources.clusters, |cluster| Some(&cluster.status.as_ref()?.conditions), is_plain)?;
        encode(&mut series, &resources.topics, |topic| Some(&topic.status.as_ref()?.conditions), is_stalled)?;
        encode(&mut series, &resources.groups, |group| Some(&group.status.as_ref()?.conditions), is_stalled)?;
        encode(&mut series, &resources.users, |user| Some(&user.status.as_ref()?.conditions), is_stalled)?;
        encode(&mut series, &resources.teams, |team| Some(&team.status.as_ref()?.conditions), is_stalled)?;
        encode(&mut series, &resources.connects, |connect| Some(&connect.status.as_ref()?.conditions), is_plain)?;
        encode(&mut series, &resources.connectors, |of| Some(&of.status.as_ref()?.conditions), is_plain)?;
        encode(&mut series, &resources.captures, |of| Some(&of.status.as_ref()?.conditions), is_plain)?;
        encode(&mut series, &resources.mirrors, |of| Some(&of.status.as_ref()?.conditions), is_plain)?;
        encode_connectors(&mut encoder, &resources.connectors)
    }
}

type Count = fn(&ConnectorStatus) -> usize;

/// Name, help and value of the gauges of each Connector.
const CONNECTOR_SERIES: [(&str, &str, Count); 2] = [
    ("connector_running_tasks", "Number of running tasks of a connector", |status| count_tasks(status, "Running")),
    (
        "connector_failures",
        "Number of failed tasks of a connector, plus 1 if the connector itself has failed",
        |status| count_tasks(status, "Failed") + usize::from(status.state.as_deref() == Some("Failed")),
    ),
];

fn count_tasks(status: &ConnectorStatus, state: &str) -> usize {
    status.tasks.iter().filter(|task| task.state == state).count()
}

fn encode_connectors(encoder: &mut DescriptorEncoder, cache: &Cache<Connector>) -> fmt::Result {
    let connectors = cache.select(|_| true);
    for (name, help, count) in CONNECTOR_SERIES {
        let mut series = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for connector in &connectors {
            let labels = [
                ("namespace", connector.metadata.namespace.as_deref().unwrap_or_default()),
                ("name", connector.metadata.name.as_deref().unwrap_or_default()),
                ("connect", connector.spec.connect_ref.name.as_str()),
            ];
            series.encode_family(&labels)?.encode_gauge(&(connector.status.as_ref().map_or(0, count) as i64))?;
        }
    }
    Ok(())
}

fn encode<K: Resource<DynamicType = ()> + Clone + 'static>(
    series: &mut MetricEncoder,
    cache: &Cache<K>,
    conditions_of: fn(&K) -> Option<&[Condition]>,
    is_reported: fn(&str) -> bool,
) -> fmt::Result {
    let kind = K::kind(&());
    let mut result = Ok(());
    cache.visit(|resource| {
        let metadata = resource.map_or_else(|metadata| metadata, K::meta);
        let mut report = |type_: &str, status: &str, reason: Option<&str>| {
            let mut labels = vec![
                ("kind", kind.as_ref()),
                ("namespace", metadata.namespace.as_deref().unwrap_or_default()),
                ("name", metadata.name.as_deref().unwrap_or_default()),
                ("type", type_),
                ("status", status),
            ];
            labels.extend(reason.map(|reason| ("reason", reason)));
            result = result.and_then(|()| series.encode_family(&labels)?.encode_gauge(&1_i64));
        };
        match resource {
            Ok(resource) => {
                let conditions = conditions_of(resource).unwrap_or_default().iter();
                for condition in conditions.filter(|condition| is_reported(&condition.type_)) {
                    // Only the verdicts that alerts select are labels, since a changing label restarts an alert's timer.
                    let has_reason = condition.type_ == "Balanced" && needs_attention(&condition.reason);
                    report(&condition.type_, &condition.status, has_reason.then_some(condition.reason.as_str()));
                }
            }
            // As in the status that the operator writes for a resource that it cannot deserialize.
            Err(_) => report(STALLED, "True", None),
        }
    });
    result
}
