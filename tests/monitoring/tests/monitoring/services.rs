// SPDX-License-Identifier: Apache-2.0
//! The PodMonitor, the panels and the alert of schema registry, REST proxy and capture, with the real programs.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use odradek_harness::{DevBuilder, ProxyProcess, RegistryProcess, ServiceApi, ServiceProcess, eventually};
use serde_json::{Value, json};

use crate::prometheus::{Pod, Prometheus, pod_monitor_job};
use crate::sources::{self, elements, text};
use crate::{PATIENCE, dashboards, series};

const ALERT: &str = r#"ALERTS{alertname="OdradekSchemaRegistryCannotWrite",namespace="shop",odradek_cluster="c"}"#;

#[test]
#[ignore = "needs Prometheus: make test-all"]
fn the_dashboard_shows_a_registry_and_the_alert_notices_its_end() -> Result<()> {
    let dev = DevBuilder::default().args(["--no-console", "--no-registry"]).start()?;
    let registry = RegistryProcess::start(&["-b", &dev.bootstrap()])?;
    let prometheus = scrape("schema-registry", registry.metrics)?;
    eventually(PATIENCE, || {
        registry.api.register("orders-value", "AVRO", r#""string""#)?;
        ensure!(prometheus.query(ALERT)?.is_empty(), "the alert is pending for a registry that works");
        expect_panels(&prometheus, series::REGISTRY_PREFIX)
    })?;
    series::compare_service_with_the_page(series::REGISTRY_PREFIX, registry.metrics)?;

    drop(registry);
    eventually(PATIENCE, || prometheus.expect_data(ALERT))?;
    prometheus.check_rules()
}

#[test]
#[ignore = "needs Prometheus: make test-all"]
fn the_dashboard_shows_a_proxy() -> Result<()> {
    let dev = DevBuilder::default().args(["--no-console", "--no-registry", "--no-rest-proxy"]).start()?;
    odradek_client_tests::native::create_topic(&dev.bootstrap(), "clicks", 1, &[])?;
    let proxy = ProxyProcess::start(&["-b", &dev.bootstrap()])?;
    let prometheus = scrape("rest-proxy", proxy.metrics)?;
    eventually(PATIENCE, || {
        proxy.api.succeed("POST /topics/clicks", &json!({"records": [{"value": 1}]}))?;
        expect_panels(&prometheus, series::PROXY_PREFIX)
    })?;
    series::compare_service_with_the_page(series::PROXY_PREFIX, proxy.metrics)
}

/// The test needs only the metrics of `odradek capture`.
struct Capture;

impl ServiceApi for Capture {
    const COMMAND: &str = "capture";

    fn on_loopback(_port: u16) -> Self {
        Self
    }
}

#[test]
#[ignore = "needs Prometheus: make test-all"]
fn the_dashboard_shows_a_capture_and_an_alert_does_not_wait_for_the_commit() -> Result<()> {
    let dev = DevBuilder::default().args(["--no-console", "--no-registry", "--no-rest-proxy"]).start()?;
    let (folder, bootstrap) = (tempfile::tempdir()?, dev.bootstrap());
    odradek_client_tests::native::create_topic(&bootstrap, "logs", 1, &[])?;
    let producer = odradek_client_tests::native::RecordingProducer::new(&bootstrap, &[])?;
    producer.send("logs", 0, b"key", b"not JSON")?;
    producer.flush()?;
    let storage = folder.path().to_string_lossy();
    let capture =
        ServiceProcess::<Capture>::start(&["logs:json", "-b", &bootstrap, "--storage", &storage, "--interval=12h"])?;
    let prometheus = scrape("capture", capture.metrics)?;
    eventually(PATIENCE, || dashboards::expect_data(&prometheus, "tables"))?;
    eventually(PATIENCE, || {
        let alerts = prometheus.label_values(r#"ALERTS{namespace="shop",capture="a-lake"}"#, "alertname")?;
        ensure!(alerts.iter().eq(["OdradekTableBadRecords"]), "alerts: {alerts:?}");
        Ok(())
    })?;
    drop(capture);
    eventually(PATIENCE, || prometheus.expect_data(r#"ALERTS{alertname="OdradekCaptureDown",capture="a-lake"}"#))?;
    prometheus.check_rules()
}

/// Scrapes the address as a pod that the operator builds for the Cluster `c` in the namespace `shop`, as its own tests expect it.
fn scrape(component: &str, address: SocketAddr) -> Result<Prometheus> {
    let objects =
        sources::objects(&sources::read(&format!("operator/plan/tests/fixtures/{component}.expected.yaml"))?)?;
    let deployment = objects.iter().find(|object| object["kind"] == "Deployment").context("no Deployment")?;
    let template = &deployment["spec"]["template"];
    let pod = Pod { namespace: "shop", name: format!("c-{component}-a"), template, address };
    let job = pod_monitor_job("odradek-operator-services", &[pod])?;
    Prometheus::start(&job, &sources::read(&sources::rules_path())?)
}

fn expect_panels(prometheus: &Prometheus, prefix: &str) -> Result<()> {
    let dashboard = sources::read(&sources::dashboard_path("cluster"))?;
    let dashboard = dashboard.replace("$namespace", "shop").replace("$cluster", "c").replace("$__rate_interval", "1m");
    let dashboard: Value = serde_json::from_str(&dashboard)?;
    let targets = elements(&dashboard["panels"]).flat_map(|panel| elements(&panel["targets"]));
    let mut expressions: Vec<&str> = targets.map(|target| text(&target["expr"])).collect();
    expressions.retain(|expression| expression.contains(prefix));
    ensure!(!expressions.is_empty(), "the dashboard has no panels with {prefix}");
    expressions.iter().try_for_each(|expression| prometheus.expect_data(expression))
}
