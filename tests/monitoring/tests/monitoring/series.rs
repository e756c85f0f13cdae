// SPDX-License-Identifier: Apache-2.0
//! The tables of `docs/reference/metrics.md` list exactly what brokers, operator and services report. Dashboards, rules and pages
//! name only series of these tables.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use regex::Regex;

use crate::scrape::Scrape;
use crate::sources;

const PAGE: &str = "docs/reference/metrics.md";
const OPERATOR_PREFIX: &str = "odradek_operator_";
pub(crate) const REGISTRY_PREFIX: &str = "odradek_registry_";
pub(crate) const PROXY_PREFIX: &str = "odradek_rest_proxy_";
/// The tests of `odradek capture` compare these series with the page.
const CAPTURE_PREFIX: &str = "odradek_capture_";
/// The operator reports these only for running brokers, which its test here lacks. Its unit tests cover them.
const BALANCING_SERIES: [&str; 2] = ["odradek_operator_balancing_moves_total", "odradek_operator_load_imbalance"];
/// Words that look like series.
const OTHER_WORDS: [&str; 9] = [
    "kafka_cleanshutdown",
    "kafka_exporter",
    "kafka_offset",
    "kafka_partition",
    "kafka_protocol_differential",
    "kafka_topic",
    "odradek_cluster",
    "odradek_replication_tasks",
    "process_at_time",
];

/// The series in the first column of the page's tables, each with whether it is a histogram.
fn listed() -> Result<Vec<(String, bool)>> {
    let row = Regex::new(r"(?m)^\| `((?:kafka|odradek|process)_\w+)` \|(.*)$")?;
    let page = sources::read(PAGE)?;
    Ok(row.captures_iter(&page).map(|row| (row[1].to_owned(), row[2].contains("| histogram"))).collect())
}

fn compare_with_the_page(addresses: &[SocketAddr], is_of_the_program: impl Fn(&str) -> bool) -> Result<()> {
    let mut reported = BTreeSet::new();
    for address in addresses {
        reported.extend(Scrape::of(*address)?.names());
    }
    let listed: BTreeSet<String> =
        listed()?.into_iter().map(|(name, _)| name).filter(|name| is_of_the_program(name)).collect();
    let (missing, surplus) = (&reported - &listed, &listed - &reported);
    ensure!(missing.is_empty() && surplus.is_empty(), "{PAGE} lacks {missing:?}; nothing reports {surplus:?}");
    Ok(())
}

/// The brokers must have topics and groups.
pub(crate) fn compare_brokers_with_the_page(addresses: &[SocketAddr]) -> Result<()> {
    let is_of_other_program = |name: &str| name.starts_with(OPERATOR_PREFIX) || name.starts_with(CAPTURE_PREFIX);
    compare_with_the_page(addresses, |name| !is_of_other_program(name) && !is_of_service(name))
}

/// Whether a name or an expression has a series of the schema registry or the REST proxy.
pub(crate) fn is_of_service(text: &str) -> bool {
    text.contains(REGISTRY_PREFIX) || text.contains(PROXY_PREFIX)
}

/// The service must have answered a write, and have no TLS.
pub(crate) fn compare_service_with_the_page(prefix: &str, address: SocketAddr) -> Result<()> {
    compare_with_the_page(&[address], |name| name.starts_with(prefix) && !name.contains("certificate"))
}

/// The operator must have reconciled a Cluster.
pub(crate) fn compare_operator_with_the_page(address: SocketAddr) -> Result<()> {
    let reported = Scrape::of(address)?.names();
    let is_expected = |name: &str| !BALANCING_SERIES.contains(&name) || reported.contains(name);
    compare_with_the_page(&[address], |name| name.starts_with(OPERATOR_PREFIX) && is_expected(name))
}

/// The words of a text that look like series, and are not in the page's tables. Prefixes such as `odradek_` do not count.
fn unknown_series(text: &str) -> Result<BTreeSet<&str>> {
    let mut known: BTreeSet<String> = OTHER_WORDS.map(str::to_owned).into();
    for (name, is_histogram) in listed()? {
        if is_histogram {
            known.extend(["bucket", "sum", "count"].map(|suffix| format!("{name}_{suffix}")));
        }
        // The page lists the series of the console only for the registry.
        let of_service = name
            .strip_prefix(REGISTRY_PREFIX)
            .filter(|rest| rest.starts_with("http_") || rest.starts_with("certificate_"));
        known.extend(of_service.map(|rest| format!("odradek_console_{rest}")));
        known.insert(name);
    }
    let series = Regex::new(r"\b(kafka|odradek|process)_\w*[a-z0-9]\b")?;
    Ok(series.find_iter(text).map(|name| name.as_str()).filter(|name| !known.contains(*name)).collect())
}

#[test]
fn dashboards_rules_and_pages_name_only_listed_series() -> Result<()> {
    let files = sources::run("git", &["ls-files", "*.md", sources::CHART_FILES])?;
    ensure!(files.contains("rules.yaml") && files.contains(PAGE), "git lists only {files}");
    let mut errors = Vec::new();
    // The names of loggers, such as `odradek_log`, look like series.
    for file in files.lines().filter(|file| *file != "docs/guides/log-levels.md") {
        let text = sources::read(file)?;
        errors.extend(unknown_series(&text).context(PAGE)?.into_iter().map(|name| format!("{file}: {name}")));
    }
    ensure!(errors.is_empty(), "these series are not in the tables of {PAGE}:\n{}", errors.join("\n"));
    Ok(())
}

#[test]
fn a_misspelled_series_is_found() -> Result<()> {
    let text =
        "odradek_request_seconds_bucket{odradek_cluster} / `odradek_lease_lost_bucket` kafka_log_size `odradek_*`";
    assert_eq!(unknown_series(text)?, ["kafka_log_size", "odradek_lease_lost_bucket"].into());
    Ok(())
}
