// SPDX-License-Identifier: Apache-2.0
//! The PodMonitor, the panels and the alert of the schema registry, with a real registry.

use anyhow::{Context, Result, ensure};
use odradek_harness::{DevBuilder, RegistryProcess, eventually};
use serde_json::Value;

use crate::prometheus::{Pod, Prometheus, pod_monitor_job};
use crate::sources::{self, elements, text};
use crate::{PATIENCE, series};

/// What the operator builds for the Cluster `c` in the namespace `shop`, as its own tests expect it.
const OBJECTS: &str = "operator/plan/tests/fixtures/schema-registry.expected.yaml";
const ALERT: &str = r#"ALERTS{alertname="OdradekSchemaRegistryCannotWrite",namespace="shop",odradek_cluster="c"}"#;

#[test]
fn the_dashboard_shows_a_registry_and_the_alert_notices_its_end() -> Result<()> {
    let dev = DevBuilder::default().args(["--no-console", "--no-registry"]).start()?;
    let registry = RegistryProcess::start(&["-b", &dev.bootstrap()])?;
    let objects = sources::objects(&sources::read(OBJECTS)?)?;
    let deployment = objects.iter().find(|object| object["kind"] == "Deployment").context("no Deployment")?;
    let template = &deployment["spec"]["template"];
    let pod = Pod { namespace: "shop", name: "c-schema-registry-a".into(), template, address: registry.metrics };
    let job = pod_monitor_job("odradek-operator-services", &[pod])?;
    let prometheus = Prometheus::start(&job, &sources::read(&sources::rules_path())?)?;

    let dashboard = sources::read(&sources::dashboard_path("cluster"))?;
    let dashboard = dashboard.replace("$namespace", "shop").replace("$cluster", "c").replace("$__rate_interval", "1m");
    let dashboard: Value = serde_json::from_str(&dashboard)?;
    let targets = elements(&dashboard["panels"]).flat_map(|panel| elements(&panel["targets"]));
    let mut expressions: Vec<&str> = targets.map(|target| text(&target["expr"])).collect();
    expressions.retain(|expression| expression.contains(series::REGISTRY_PREFIX));
    ensure!(!expressions.is_empty(), "the dashboard has no panels of the registry");
    eventually(PATIENCE, || {
        registry.api.register("orders-value", "AVRO", r#""string""#)?;
        ensure!(prometheus.query(ALERT)?.is_empty(), "the alert is pending for a registry that works");
        expressions.iter().try_for_each(|expression| prometheus.expect_data(expression))
    })?;
    series::compare_registry_with_the_page(registry.metrics)?;

    drop(registry);
    eventually(PATIENCE, || prometheus.expect_data(ALERT))?;
    prometheus.check_rules()
}
