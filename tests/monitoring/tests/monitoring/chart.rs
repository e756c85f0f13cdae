// SPDX-License-Identifier: Apache-2.0
//! The values `monitoring` of the operator's chart.

use anyhow::{Context, Result};
use odradek_e2e::tools;
use serde_json::{Value, json};

use crate::sources::{self, elements, text};

pub(crate) const ALL_ENABLED: &str =
    "monitoring.podMonitor.enabled=true,monitoring.rules.enabled=true,monitoring.dashboards.enabled=true";

/// The YAML that the chart renders with these values.
pub(crate) fn render(settings: &[&str]) -> Result<String> {
    let mut arguments = vec!["template", "odradek-operator", "charts/odradek-operator", "-n", "odradek-system"];
    // A Helm that is built from source has no default version.
    arguments.extend(["--kube-version", "1.34.0"]);
    arguments.extend(settings.iter().flat_map(|setting| ["--set", setting]));
    sources::run(tools::built("helm")?, &arguments)
}

fn monitoring_objects(settings: &[&str]) -> Result<Vec<Value>> {
    let mut objects = sources::objects(&render(settings)?)?;
    objects.retain(|object| ["ConfigMap", "PodMonitor", "PrometheusRule"].contains(&text(&object["kind"])));
    Ok(objects)
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn the_plain_manifest_equals_the_rendered_chart() -> Result<()> {
    assert_eq!(sources::objects(&sources::read("manifests/monitoring.yaml")?)?, monitoring_objects(&[ALL_ENABLED])?);
    Ok(())
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn the_chart_renders_only_what_is_enabled() -> Result<()> {
    assert_eq!(monitoring_objects(&[])?, [Value::Null; 0]);
    for (value, kind, count) in
        [("podMonitor", "PodMonitor", 3), ("rules", "PrometheusRule", 1), ("dashboards", "ConfigMap", 5)]
    {
        let settings = [format!("monitoring.{value}.enabled=true"), format!("monitoring.{value}.labels.release=x")];
        let objects = monitoring_objects(&[&settings[0], &settings[1]])?;
        assert_eq!(objects.len(), count, "{value}");
        for object in objects {
            assert_eq!(object["kind"], kind);
            assert_eq!(object["metadata"]["labels"]["release"], "x");
            assert_eq!(object["metadata"]["labels"]["app.kubernetes.io/part-of"], "odradek");
        }
    }
    let error = render(&["monitoring.rule.enabled=true"]).err().context("a misspelled value is accepted")?;
    assert!(format!("{error:#}").contains("schema"), "{error:#}");
    Ok(())
}

#[test]
#[ignore = "needs Helm: make test-all"]
fn namespaces_and_the_address_of_the_instructions_come_from_the_values() -> Result<()> {
    let settings = [ALL_ENABLED, "watchNamespaces={a,b}", "monitoring.rules.runbookUrl=https://example.com/alerts"];
    let objects = monitoring_objects(&settings)?;
    let brokers = objects.iter().find(|object| object["metadata"]["name"] == "odradek-operator-brokers");
    assert_eq!(brokers.context("no PodMonitor")?["spec"]["namespaceSelector"], json!({"matchNames": ["a", "b"]}));
    let rules = objects.iter().find(|object| object["kind"] == "PrometheusRule").context("no rules")?;
    let rules = elements(&rules["spec"]["groups"]).flat_map(|group| elements(&group["rules"]));
    for rule in rules.filter(|rule| rule["record"].is_null()) {
        let heading = text(&rule["alert"]).to_lowercase();
        assert_eq!(rule["annotations"]["runbook_url"], format!("https://example.com/alerts#{heading}"));
    }
    Ok(())
}
