// SPDX-License-Identifier: Apache-2.0
//! Checks of the rules and dashboards that need no broker.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::sources::{self, CHART_FILES, dashboard_path, elements, text};

const RULE_CASES: &str = "tests/monitoring/tests/rules.yaml";

fn alerts() -> Result<Vec<Value>> {
    let file: Value = serde_yaml::from_str(&sources::read(&sources::rules_path())?)?;
    let mut rules: Vec<Value> =
        elements(&file["groups"]).flat_map(|group| elements(&group["rules"])).cloned().collect();
    rules.retain(|rule| rule["record"].is_null());
    ensure!(!rules.is_empty(), "no alerts");
    Ok(rules)
}

#[test]
#[ignore = "needs Prometheus: make test-all"]
fn promtool_accepts_the_rules_and_their_cases_pass() -> Result<()> {
    sources::run("promtool", &["check", "rules", "--lint-fatal", &sources::rules_path()])?;
    sources::run("promtool", &["test", "rules", RULE_CASES, "tests/monitoring/tests/autoscaling.yaml"]).map(drop)
}

#[test]
fn each_alert_has_a_case_that_fires_and_one_that_does_not() -> Result<()> {
    let file: Value = serde_yaml::from_str(&sources::read(RULE_CASES)?)?;
    let cases: Vec<&Value> = elements(&file["tests"]).flat_map(|test| elements(&test["alert_rule_test"])).collect();
    for rule in alerts()? {
        for fires in [true, false] {
            let is_found = |case: &&Value| {
                case["alertname"] == rule["alert"] && elements(&case["exp_alerts"]).next().is_some() == fires
            };
            ensure!(cases.iter().any(is_found), "{RULE_CASES} has no case of {} with fires={fires}", rule["alert"]);
        }
    }
    Ok(())
}

#[test]
fn each_alert_links_to_its_instructions() -> Result<()> {
    let page = sources::read("docs/guides/alerts.md")?;
    let sections: Vec<(&str, &str)> = page.split("\n## ").skip(1).filter_map(|text| text.split_once("\n\n")).collect();
    let rules = alerts()?;
    ensure!(sections.len() == rules.len(), "{} headings for {} alerts", sections.len(), rules.len());
    for rule in rules {
        let alert = text(&rule["alert"]);
        assert_eq!(rule["annotations"]["runbook_url"], format!("docs/guides/alerts.md#{}", alert.to_lowercase()));
        let (_, section) = sections.iter().find(|(heading, _)| *heading == alert).context(alert.to_owned())?;
        for part in ["**Clients**", "\n1. ", "\n2. ", "\n3. ", "ignore it**"] {
            ensure!(section.to_lowercase().contains(&part.to_lowercase()), "the section {alert} lacks {part:?}");
        }
        assert_eq!(section.starts_with("Critical."), rule["labels"]["severity"] == "critical", "{alert}");
    }
    Ok(())
}

#[test]
#[ignore = "builds a Go program: make check-monitoring"]
fn the_go_types_of_grafana_read_the_dashboards() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let program = folder.path().join("check").display().to_string();
    sources::run("go", &["-C", "tests/monitoring/go/dashboards", "build", "-buildvcs=false", "-o", &program, "."])?;
    for path in sources::run("git", &["ls-files", &format!("{CHART_FILES}/dashboards")])?.lines() {
        sources::run(&program, &[path])?;
    }
    // The program finds unknown fields of the dashboard, of a panel, of its options and of its queries.
    let dashboard = sources::read(&dashboard_path("cluster"))?;
    let misspelled = folder.path().join("misspelled.json").display().to_string();
    for field in ["graphTooltip", "gridPos", "showLegend", "legendFormat"] {
        std::fs::write(&misspelled, dashboard.replace(field, "misspelled"))?;
        let error = sources::run(&program, &[&misspelled]).err().with_context(|| format!("{field} is not checked"))?;
        ensure!(format!("{error:#}").contains("unexpected field 'misspelled'"), "{field}: {error:#}");
    }
    Ok(())
}
