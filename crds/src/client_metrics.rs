// SPDX-License-Identifier: Apache-2.0
//! The metrics that the clients of a `Cluster` push. Types and validation rules only.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How often clients push their metrics, and where the brokers send them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientMetrics {
    /// Seconds between two pushes of a client. Defaults to 30.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 300))]
    pub interval_seconds: Option<i32>,

    /// URL of an OpenTelemetry Collector or a Prometheus that accepts OTLP over HTTP. Its path defaults to /v1/metrics.
    /// If unset, only the console and the command line show figures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = r"^https?://[A-Za-z0-9.:\[\]-]+(/[!-~]*)?$"))]
    pub otlp_endpoint: Option<String>,
}
