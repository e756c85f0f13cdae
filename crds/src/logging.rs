// SPDX-License-Identifier: Apache-2.0
//! The log levels of a `Cluster`. Types and validation rules only.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What the brokers log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Logging {
    /// The level of all loggers that are not listed. Defaults to info.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<LogLevel>,

    /// Levels for individual loggers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub loggers: Vec<Logger>,
}

/// The level of a part of the broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Logger {
    /// The target field of the logger's log lines, or a prefix of it, such as odradek_replication_tasks.
    #[schemars(length(min = 1, max = 128), regex(pattern = r"^[a-z][a-z0-9_]*(::[a-z0-9_]+)*$"))]
    pub name: String,

    /// Level of this logger.
    pub level: LogLevel,
}

/// The lowest severity that is logged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// Failures.
    Error,
    /// What a person should look at.
    Warn,
    /// Changes of the state.
    #[default]
    Info,
    /// Retries, and the ends of connections.
    Debug,
    /// Everything.
    Trace,
}

impl LogLevel {
    /// The value in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }
}
