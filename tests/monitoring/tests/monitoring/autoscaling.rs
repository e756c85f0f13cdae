// SPDX-License-Identifier: Apache-2.0
//! The samples for autoscalers get a signal from real brokers. The test of the dashboards runs this with its Prometheus.

use anyhow::{Context, Result, ensure};
use odradek_harness::{eventually, program};
use serde_json::Value;

use crate::PATIENCE;
use crate::brokers::{CLUSTER, NAMESPACE};
use crate::prometheus::Prometheus;
use crate::sources::{self, elements, text};

/// A sample, for the cluster of the tests.
fn sample(name: &str) -> Result<Value> {
    let yaml = sources::read(&format!("manifests/autoscaling/{name}.yaml"))?;
    Ok(serde_yaml::from_str(&yaml.replace("kafka", NAMESPACE).replace("events", CLUSTER))?)
}

/// The rules of the chart with the capacities of the sample. The signal does not wait for a minute.
pub(crate) fn rules() -> Result<String> {
    let yaml = sources::read(&sources::rules_path())?.replace("by_resource offset 1m", "by_resource");
    let mut file: Value = serde_yaml::from_str(&yaml)?;
    let capacity = sample("capacity")?;
    file["groups"].as_array_mut().context("no groups")?.extend(elements(&capacity["spec"]["groups"]).cloned());
    Ok(file.to_string())
}

/// Fails unless each resource has a value, and the queries of all samples find load.
pub(crate) fn expect_signal(prometheus: &Prometheus) -> Result<()> {
    let resources = prometheus.label_values("odradek:busy_brokers:by_resource >= 0", "resource")?;
    ensure!(resources.iter().eq(["network", "threads", "volume"]), "only {resources:?} have a value");
    let (keda, hpa, adapter) = (sample("keda")?, sample("hpa")?, sample("adapter-values")?);
    let (metric, rule) = (&hpa["spec"]["metrics"][0]["external"]["metric"], &adapter["rules"]["external"][0]);
    ensure!(metric["name"] == rule["name"]["as"], "the adapter does not serve {metric}");
    let labels = format!("odradek_cluster={}", metric["selector"]["matchLabels"]["odradek_cluster"]);
    let query = text(&rule["metricsQuery"]).replace("<<.Series>>", text(&rule["seriesQuery"]));
    prometheus.expect_data(&format!("{} > 0", query.replace("<<.LabelMatchers>>", &labels)))?;
    prometheus.expect_data(&format!("{} > 0", text(&keda["spec"]["triggers"][0]["metadata"]["query"])))
}

/// Fails unless the sample for workers finds exactly the jobs of a queue that several brokers report. No worker ever joins
/// the queue, and its topic is deleted and created again.
pub(crate) fn expect_true_number_of_jobs(prometheus: &Prometheus, bootstrap: &str) -> Result<()> {
    let odradek = |line: &str| {
        let arguments: Vec<_> = line.split(' ').chain(["--bootstrap-server", bootstrap]).collect();
        sources::run(program("odradek", "ODRADEK_BIN")?, &arguments).map(drop)
    };
    let query = text(&sample("queue-workers")?["spec"]["triggers"][0]["metadata"]["query"]).replace("demo", CLUSTER);
    let write_and_count = |jobs: u8| {
        (0..jobs).try_for_each(|partition| odradek(&format!("produce mailers --value job --partition {partition}")))?;
        eventually(PATIENCE, || {
            let found: Vec<_> = prometheus.query(&query)?.iter().map(|sample| sample.value).collect();
            ensure!(found == [f64::from(jobs)], "{jobs} jobs wait, but the sample finds {found:?}");
            Ok(())
        })
    };
    odradek("queue create mailers --partitions 12")?;
    write_and_count(12)?;
    prometheus.expect_data(r#"count(odradek_share_waiting_records{group="mailers"}) > 1"#)?;
    odradek("topic delete mailers --yes")?;
    odradek("topic create mailers --partitions 13")?;
    // No sum of outdated series reaches this number.
    write_and_count(13)
}
