// SPDX-License-Identifier: Apache-2.0
//! Checks with a real API server: the series of the operator's binary, and the objects for prometheus-operator.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use odradek_e2e::control_plane::ControlPlane;
use odradek_e2e::tools;
use odradek_harness::{OperatorProcess, eventually, program};
use serde_json::Value;

use crate::prometheus::{Pod, Prometheus, pod_monitor_job};
use crate::scrape::Scrape;
use crate::{PATIENCE, chart, dashboards, series, sources};

const CONNECTOR: &str = "apiVersion: odradek.dev/v1alpha1
kind: Connector
metadata: {name: copy, namespace: shop}
spec: {connectRef: {name: etl}, class: MirrorSource}
";

/// An API server with the plain install. No pod runs.
struct Kubernetes {
    // Dropped before the runtime.
    plane: ControlPlane,
    _runtime: tokio::runtime::Runtime,
}

impl Kubernetes {
    fn start() -> Result<Self> {
        let runtime = tokio::runtime::Runtime::new()?;
        let kubernetes = Self { plane: runtime.block_on(ControlPlane::start())?, _runtime: runtime };
        kubernetes.apply("manifests/install.yaml")?;
        Ok(kubernetes)
    }

    fn kubectl(&self, arguments: &[&str]) -> Result<String> {
        let kubeconfig = format!("--kubeconfig={}", self.plane.kubeconfig().display());
        sources::run(tools::kubernetes("kubectl")?, &[&[kubeconfig.as_str(), "--cache-dir="], arguments].concat())
    }

    /// The API server refuses unknown fields.
    fn apply(&self, path: &str) -> Result<String> {
        self.kubectl(&["apply", "--server-side", "--validate=strict", "-f", path])
    }
}

/// Waits until the conditions in Prometheus that match `labels` are those of `names`.
fn expect_conditions(prometheus: &Prometheus, labels: &str, names: &[&str]) -> Result<()> {
    eventually(PATIENCE, || {
        let expression = format!(r#"odradek_operator_condition{{namespace="shop",{labels}}} == 1"#);
        let found = prometheus.label_values(&expression, "name")?;
        ensure!(found.iter().eq(names), "{expression} has {found:?} instead of {names:?}");
        Ok(())
    })
}

#[test]
#[ignore = "needs an API server and Prometheus: make test-all"]
fn the_operator_reports_the_resources_that_exist() -> Result<()> {
    let mut kubernetes = Kubernetes::start()?;
    kubernetes.kubectl(&["create", "namespace", "shop"])?;
    // The definitions are served a moment after their creation.
    eventually(PATIENCE, || kubernetes.kubectl(&["apply", "-n", "shop", "-f", "manifests/samples"]))?;
    let program = program("odradek-operator", "ODRADEK_OPERATOR_BIN")?;
    let operator = OperatorProcess::start(program, kubernetes.plane.kubeconfig(), "only")?;
    check_series(&mut kubernetes, operator.http).with_context(|| operator.process.log_tail())
}

fn check_series(kubernetes: &mut Kubernetes, address: SocketAddr) -> Result<()> {
    let deployment =
        kubernetes.kubectl(&["get", "deployment/odradek-operator", "-n", "odradek-system", "-o", "json"])?;
    let template = &serde_json::from_str::<Value>(&deployment)?["spec"]["template"];
    let pod = Pod { namespace: "odradek-system", name: "operator".into(), template, address };
    let job = pod_monitor_job("odradek-operator", &[pod])?;
    let prometheus = Prometheus::start(&job, &sources::read(&sources::rules_path())?)?;
    expect_conditions(&prometheus, r#"type="Stalled",status="False""#, &["demo", "orders", "orders-app"])?;
    expect_conditions(&prometheus, r#"type="Ready",status="False""#, &["demo"])?;

    let change = r#"{"spec": {"config": {"no.such.setting": "1"}}}"#;
    kubernetes.kubectl(&["patch", "odt/orders", "-n", "shop", "--type=merge", "-p", change])?;
    expect_conditions(&prometheus, r#"type="Stalled",status="True",kind="Topic""#, &["orders"])?;
    expect_conditions(&prometheus, r#"type="Stalled",status="False""#, &["demo", "orders-app"])?;
    eventually(PATIENCE, || prometheus.expect_data(r#"ALERTS{alertname="OdradekResourceStalled",namespace="shop"}"#))?;
    let connector = tempfile::NamedTempFile::new()?;
    std::fs::write(&connector, CONNECTOR)?;
    kubernetes.apply(&connector.path().display().to_string())?;
    eventually(PATIENCE, || dashboards::expect_data(&prometheus, "operator"))?;
    prometheus.check_rules()?;
    series::compare_operator_with_the_page(address)?;

    kubernetes.kubectl(&["delete", "-n", "shop", "odt/orders", "odc/demo", "odctr/copy"])?;
    expect_conditions(&prometheus, r#"kind!="""#, &["orders-app"])?;

    // The operator loses its Lease, and no longer knows which resources exist.
    kubernetes.plane.stop_api_server();
    eventually(PATIENCE, || {
        let conditions = Scrape::of(address)?.series("odradek_operator_condition", &["name"])?;
        ensure!(conditions.is_empty(), "an operator without the Lease reports {conditions:?}");
        Ok(())
    })
}

#[test]
#[ignore = "builds a Go program: make check-monitoring"]
fn the_api_server_accepts_the_objects_for_prometheus_operator() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = |name: &str, yaml: &str| -> Result<String> {
        std::fs::write(folder.path().join(name), yaml)?;
        Ok(folder.path().join(name).display().to_string())
    };
    // Without descriptions, which are most of the size.
    let generator = ["tool", "controller-gen", "crd:maxDescLen=0", "output:stdout"];
    let types = "paths=github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1";
    let definitions =
        sources::run("go", &[&["-C", "tests/monitoring/go/definitions"], &generator[..], &[types]].concat())?;
    let is_needed = |yaml: &&str| yaml.contains("name: podmonitors.") || yaml.contains("name: prometheusrules.");
    let definitions: Vec<&str> = definitions.split("\n---\n").filter(is_needed).collect();
    ensure!(definitions.len() == 2, "{} definitions", definitions.len());
    let kubernetes = Kubernetes::start()?;
    kubernetes.apply(&file("definitions.yaml", &definitions.join("\n---\n"))?)?;

    // The definitions are served a moment after their creation.
    eventually(PATIENCE, || kubernetes.apply("manifests/monitoring.yaml"))?;
    let rendered =
        chart::render(&[chart::ALL_ENABLED, "monitoring.rules.labels.release=x", "watchNamespaces={default}"])?;
    kubernetes.apply(&file("chart.yaml", &rendered)?)?;
    let selected =
        kubernetes.kubectl(&["get", "prometheusrules,podmonitors", "-A", "-l", "release=x", "-o", "name"])?;
    assert_eq!(selected.trim(), "prometheusrule.monitoring.coreos.com/odradek-operator");

    for (right, wrong, word) in [("honorLabels:", "honourLabels:", "honourLabels"), ("for: 1m", "for: soon", "soon")] {
        let error = kubernetes.apply(&file("wrong.yaml", &rendered.replace(right, wrong))?).err();
        let error = error.with_context(|| format!("the API server accepts {wrong}"))?;
        ensure!(format!("{error:#}").contains(word), "{error:#}");
    }
    Ok(())
}
