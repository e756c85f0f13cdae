// SPDX-License-Identifier: Apache-2.0
//! Generates the dashboards for Grafana and `manifests/monitoring.yaml`. `tests/monitoring` checks them and the
//! alerts with a real Prometheus.
//!
//! The sources are `tools/generate/dashboards/*.yaml`, and the rules and PodMonitors in the folder `files` of the operator's
//! chart, which the chart reads itself.

mod dashboard;
mod manifest;

use anyhow::{Context, Result};

use crate::files::{GeneratedFile, read};

const DASHBOARDS: [&str; 5] = ["cluster", "mirrors", "operator", "tables", "topics"];
const CHART_FILES: &str = "charts/odradek-operator/files";

pub(crate) fn render() -> Result<Vec<GeneratedFile>> {
    let mut objects = vec![
        manifest::cluster_pod_monitor("-brokers", &read(&format!("{CHART_FILES}/broker-pods.yaml"))?),
        manifest::cluster_pod_monitor("-services", &read(&format!("{CHART_FILES}/service-pods.yaml"))?),
        manifest::operator_pod_monitor(&read(&format!("{CHART_FILES}/operator-pods.yaml"))?),
        manifest::rules(&read(&format!("{CHART_FILES}/rules.yaml"))?),
    ];
    let mut files = Vec::new();
    for name in DASHBOARDS {
        let source = format!("tools/generate/dashboards/{name}.yaml");
        let json = dashboard::render(name, &read(&source)?).context(source)?;
        objects.push(manifest::dashboard(name, &json));
        files.push(GeneratedFile { path: format!("{CHART_FILES}/dashboards/odradek-{name}.json"), content: json });
    }
    files.push(GeneratedFile { path: "manifests/monitoring.yaml".into(), content: manifest::file(&objects) });
    Ok(files)
}
