// SPDX-License-Identifier: Apache-2.0
//! Each expression of our dashboards and of Strimzi's has data in a real Prometheus.

use anyhow::{Context, Result, ensure};
use odradek_harness::{BrokerProcesses, ClusterOptions, DevBuilder, Flavor, eventually, ports};
use serde_json::{Value, json};

use crate::prometheus::Prometheus;
use crate::sources::{self, elements, text};
use crate::strimzi::{self, Panel};
use crate::{PATIENCE, autoscaling, brokers, load, series};

/// Groups without members, whose names have the characters that the text format escapes. Prometheus 2 matches no line
/// feed with `.`, so the dashboards show only the first.
const IDLE_GROUPS: [&str; 2] = ["a \"quoted\" \\ name", "a name\nin two lines"];

/// Without a backup, the row "Backup" would have no data.
const BACKUP_SETTINGS: &[(&str, &str)] = &[
    brokers::FAST_SETTINGS[0],
    brokers::FAST_SETTINGS[1],
    brokers::FAST_SETTINGS[2],
    ("remote.log.backup.enable", "true"),
];

/// Fails unless each menu of our dashboard has a value, and each expression has data with the menus' defaults.
pub(crate) fn expect_data(prometheus: &Prometheus, name: &str) -> Result<()> {
    let dashboard: Value = serde_json::from_str(&sources::read(&sources::dashboard_path(name))?)?;
    let mut variables = vec![("$__rate_interval".to_owned(), "1m".to_owned()), ("$__range".into(), "3h".into())];
    let substitute = |variables: &[(String, String)], expression: &str| {
        variables.iter().fold(expression.to_owned(), |expression, (name, value)| expression.replace(name, value))
    };
    for variable in elements(&dashboard["templating"]["list"]).filter(|variable| variable["type"] == "query") {
        let query = substitute(&variables, text(&variable["query"]));
        let arguments = query.strip_prefix("label_values(").and_then(|rest| rest.strip_suffix(')')?.rsplit_once(", "));
        let (series, label) = arguments.with_context(|| format!("unknown query of a menu: {query}"))?;
        let first = prometheus.label_values(series, label)?.pop_first().with_context(|| format!("no data: {query}"))?;
        let value = variable["allValue"].as_str().map_or(first, str::to_owned);
        variables.push((format!("${}", text(&variable["name"])), value));
    }
    let targets = elements(&dashboard["panels"]).flat_map(|panel| elements(&panel["targets"]));
    // `services.rs` checks the others.
    let targets = targets.filter(|target| !series::is_of_service(text(&target["expr"])));
    let expressions: Vec<String> = targets.map(|target| substitute(&variables, text(&target["expr"]))).collect();
    ensure!(!expressions.is_empty(), "dashboard {name} has no expressions");
    expect_all(prometheus, &[("our dashboard", expressions)]).context(name.to_owned())
}

fn expect_all(prometheus: &Prometheus, panels: &[Panel]) -> Result<()> {
    let mut errors = Vec::new();
    for (title, expressions) in panels {
        let failed = expressions.iter().filter_map(|expression| prometheus.expect_data(expression).err());
        errors.extend(failed.map(|error| format!("{title}: {error:#}")));
    }
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

/// Puts load on a cluster, and waits until our dashboards have data. The clients run until the result is dropped.
fn show_load(bootstrap: &str, replicas: i32, job: &Value) -> Result<(Prometheus, [load::Client; 2])> {
    // Otherwise there would be no fsync to measure, and no series of tiered topics.
    load::create_topic(bootstrap, replicas, &[("flush.messages", "20"), ("remote.storage.enable", "true")])?;
    let clients = [load::producer(bootstrap)?, load::consumer(bootstrap)?];
    for group in IDLE_GROUPS {
        load::create_idle_group(bootstrap, group)?;
    }
    load::create_idle_queue(bootstrap)?;
    let prometheus = Prometheus::start(job, &autoscaling::rules()?)?;
    eventually(PATIENCE, || expect_data(&prometheus, "cluster"))?;
    eventually(PATIENCE, || expect_data(&prometheus, "topics"))?;
    Ok((prometheus, clients))
}

#[test]
#[ignore = "needs Prometheus: make test-all"]
fn our_dashboards_and_those_of_strimzi_show_three_brokers() -> Result<()> {
    let bucket = tempfile::tempdir()?;
    let tiered_storage = json!({"url": format!("file://{}", bucket.path().display())});
    let options = ClusterOptions { settings: BACKUP_SETTINGS, tiered_storage, ..ClusterOptions::default() };
    let brokers = BrokerProcesses::start_local(Flavor::Odradek, options)?;
    let (prometheus, _clients) = show_load(&brokers.bootstrap(), 3, &brokers::job(&brokers)?)?;
    eventually(PATIENCE, || expect_all(&prometheus, &strimzi::kafka_panels())).context("Strimzi's Kafka dashboard")?;
    eventually(PATIENCE, || expect_all(&prometheus, &strimzi::exporter_panels(load::GROUP)))
        .context("Strimzi's Kafka Exporter dashboard")?;
    eventually(PATIENCE, || expect_all(&prometheus, &[strimzi::menus()]))?;
    eventually(PATIENCE, || {
        let groups = prometheus.label_values("kafka_consumergroup_lag", "consumergroup")?;
        ensure!(groups.iter().eq([IDLE_GROUPS[0], IDLE_GROUPS[1], load::GROUP]), "groups with lag: {groups:?}");
        Ok(())
    })?;
    eventually(PATIENCE, || autoscaling::expect_signal(&prometheus))?;
    autoscaling::expect_true_number_of_jobs(&prometheus, &brokers.bootstrap())?;
    prometheus.check_rules()?;
    series::compare_brokers_with_the_page(&brokers::http_addresses(&brokers)?)
}

#[test]
#[ignore = "make check-monitoring"]
fn our_dashboards_show_odradek_dev_with_the_documented_scrape_configuration() -> Result<()> {
    let [http] = ports::free()?.map(|port| format!("127.0.0.1:{port}"));
    let dev = DevBuilder::default().args(["--no-console", "--all-topics", "--http", &http]).start()?;

    let page = sources::read("docs/reference/metrics.md")?;
    let example = page.split("```yaml\n").find(|block| block.starts_with("scrape_configs:"));
    let example = example.and_then(|block| block.split("```").next()).context("the page has no scrape_configs")?;
    let mut job = serde_yaml::from_str::<Value>(example)?["scrape_configs"][0].take();
    job["static_configs"][0]["targets"] = json!([http]);
    job["scrape_interval"] = json!("1s");
    show_load(&dev.bootstrap(), 1, &job).map(drop).with_context(|| dev.process.log_tail())
}
