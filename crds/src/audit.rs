// SPDX-License-Identifier: Apache-2.0
//! `spec.audit` of a Cluster: what the audit log records, and where it goes. Types and validation rules only.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use kube_derive::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The audit log. Each broker writes one line of JSON for each event to its standard output.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.topic) || !self.topic || !has(self.level) || self.level != 'Off'").message("topic has no effect at the level Off")
)]
pub struct Audit {
    /// Changes records changes, denied requests and failed logins. All also summarises logins, reads and writes. Defaults
    /// to All if the Cluster has authorization, and otherwise to Changes. In YAML, write "Off" with quotes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<AuditLevel>,

    /// If true, the brokers also copy the events to the topic __odradek_audit, which odradek audit and the console search.
    /// The topic keeps 30 days, and at most 1 GiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<bool>,
}

/// Which events the audit log records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AuditLevel {
    /// None.
    Off,
    /// Changes, denied requests and failed logins.
    Changes,
    /// Also logins, reads, writes and commits.
    All,
}
