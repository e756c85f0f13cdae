// SPDX-License-Identifier: Apache-2.0
//! Scrapes a process directly, for checks of single scrapes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use odradek_harness::http;

/// The default `scrape_timeout` of Prometheus.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The text of a scrape.
pub(crate) struct Scrape(String);

impl Scrape {
    pub(crate) fn of(address: SocketAddr) -> Result<Self> {
        let response = http::request(address, TIMEOUT, "GET", "/metrics", "")?;
        ensure!(response.status == 200, "status {}: {}", response.status, response.body);
        Ok(Self(response.body))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn series_count(&self) -> usize {
        self.0.lines().filter(|line| !line.starts_with('#')).count()
    }

    /// The names as `docs/reference/metrics.md` lists them: counters with `_total`, histograms without a suffix.
    pub(crate) fn names(&self) -> BTreeSet<String> {
        let types = self.0.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
        let name = |(name, type_): (&str, &str)| match type_ {
            // OpenMetrics has the suffix only in the samples.
            "counter" if !name.ends_with("_total") => format!("{name}_total"),
            _ => name.to_owned(),
        };
        types.map(name).collect()
    }

    /// The series of a name that have labels: the values of the labels `wanted`, joined by `/`, and the value. Values of
    /// labels must not have commas or quotes.
    pub(crate) fn series(&self, name: &str, wanted: &[&str]) -> Result<Vec<(String, i64)>> {
        let lines = self.0.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('{')?.rsplit_once("} "));
        let parse = |(labels, value): (&str, &str)| {
            let find = |wanted: &&str| {
                let value = labels.split(',').find_map(|label| label.strip_prefix(wanted)?.strip_prefix('='));
                Ok(value.with_context(|| format!("{name}{{{labels}}} has no label {wanted}"))?.trim_matches('"'))
            };
            Ok((wanted.iter().map(find).collect::<Result<Vec<_>>>()?.join("/"), value.parse::<f64>()? as i64))
        };
        lines.map(parse).collect()
    }
}

/// Scrapes with the headers of Prometheus, and returns the bytes of the compressed response.
pub(crate) fn scrape_compressed(address: SocketAddr) -> Result<usize> {
    let headers = ["Accept: application/openmetrics-text;version=1.0.0", "Accept-Encoding: gzip"];
    let response = http::read_bytes(http::send(&address.to_string(), TIMEOUT, "GET /metrics", &headers, "")?)?;
    let is_compressed = response.header("content-encoding") == Some("gzip");
    ensure!(response.status == 200 && is_compressed, "not compressed: {}", response.head);
    Ok(response.body.len())
}
