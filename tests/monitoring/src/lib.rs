// SPDX-License-Identifier: Apache-2.0
//! Generates the dashboards for Grafana and `manifests/monitoring.yaml`. The tests of this crate check them and the
//! alerts with a real Prometheus.
//!
//! The sources are `tests/monitoring/dashboards/*.yaml`, and the rules and PodMonitors in the folder `files` of the operator's
//! chart, which the chart reads itself.

mod dashboard;
mod manifest;

use std::path::Path;

use anyhow::{Context, Result};

/// The names of the dashboards.
pub const DASHBOARDS: [&str; 3] = ["cluster", "operator", "topics"];
/// The folder of the chart with rules, PodMonitors and dashboards, from the root of the repository.
pub const CHART_FILES: &str = "charts/odradek-operator/files";

/// The path of a generated dashboard, from the root of the repository.
pub fn dashboard_path(name: &str) -> String {
    format!("{CHART_FILES}/dashboards/odradek-{name}.json")
}

/// The path and content of each generated file of the repository in `root`.
///
/// # Errors
/// A source cannot be read or is invalid; with its path.
pub fn generated_files(root: &Path) -> Result<Vec<(String, String)>> {
    let read = |path: &str| std::fs::read_to_string(root.join(path)).with_context(|| format!("reading {path}"));
    let mut objects = vec![
        manifest::broker_pod_monitor(&read(&format!("{CHART_FILES}/broker-pods.yaml"))?),
        manifest::operator_pod_monitor(&read(&format!("{CHART_FILES}/operator-pods.yaml"))?),
        manifest::rules(&read(&format!("{CHART_FILES}/rules.yaml"))?),
    ];
    let mut files = Vec::new();
    for name in DASHBOARDS {
        let source = format!("tests/monitoring/dashboards/{name}.yaml");
        let json = dashboard::render(name, &read(&source)?).context(source)?;
        objects.push(manifest::dashboard(name, &json));
        files.push((dashboard_path(name), json));
    }
    files.push(("manifests/monitoring.yaml".to_owned(), manifest::file(&objects)));
    Ok(files)
}
