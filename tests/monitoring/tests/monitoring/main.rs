// SPDX-License-Identifier: Apache-2.0
//! Checks metrics, alerts and dashboards with a real Prometheus, real brokers and a real API server. `make test-all` runs
//! the short checks, `make check-monitoring` all.
//!
//! * `ODRADEK_CHECK_PARTITIONS` sets the partitions of the checks in `scrapers` (default 10,000);
//! * `ODRADEK_CHECK_SECONDS` sets the duration of each of their phases;
//! * `ODRADEK_BIN`, `ODRADEK_BROKER_BIN` and `ODRADEK_OPERATOR_BIN` are the programs; by default cargo builds them.

#![expect(clippy::print_stdout, reason = "prints measurements")]

// What the checks use.
mod brokers;
mod load;
mod prometheus;
mod scrape;
mod sources;
mod strimzi;

/// Timeout for what takes several scrapes and evaluations of rules, on a busy machine.
const PATIENCE: std::time::Duration = std::time::Duration::from_mins(2);

// The checks.
mod autoscaling;
mod chart;
mod dashboards;
mod faults;
mod files;
mod mirrors;
mod operator;
mod scrapers;
mod series;
mod services;
mod values;
