// SPDX-License-Identifier: Apache-2.0
//! The metrics of an Odradek broker, read over HTTP.

use crate::http;
use anyhow::{Context, Result};
use std::net::SocketAddr;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_millis(500);

/// What a broker knows about the active controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControllerMetrics {
    /// Whether the broker itself is the active controller.
    pub is_active: bool,
    /// The highest controller epoch that the broker knows; 0 for none.
    pub epoch: i64,
}

/// Reads the controller metrics of the broker whose HTTP address this is.
///
/// # Errors
/// The broker does not respond within half a second.
pub fn controller_metrics(http: SocketAddr) -> Result<ControllerMetrics> {
    let text = http::request(http, TIMEOUT, "GET", "/metrics", "")?.body;
    let value = |name: &str| value(&text, name).map(|value| value as i64);
    let active = value("kafka_controller_kafkacontroller_activecontrollercount");
    let is_active = active.context("the metrics have no number of active controllers")? == 1;
    Ok(ControllerMetrics { is_active, epoch: value("odradek_controller_epoch").unwrap_or(0) })
}

/// The value of a metric without labels.
pub(crate) fn value(text: &str, name: &str) -> Option<f64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    value.trim().parse().ok()
}
