// SPDX-License-Identifier: Apache-2.0
//! The result of a conversion: the new resources, and a finding for everything that could not be carried over to them.

use std::fmt;

use serde::Serialize;
use serde_json::Value;

use crate::{validate, yaml};

/// How much a finding matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Nothing that the new cluster needs is lost.
    Note,
    /// The new cluster behaves differently.
    Lost,
    /// A loss that concerns authentication, authorization, TLS, network peers or the encryption of objects.
    Security,
}

/// A difference between the source and the resources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// How much it matters.
    pub severity: Severity,
    /// Kind and name in the source, such as `KafkaTopic shop/orders`.
    pub object: String,
    /// Path of the field in the source; empty for the whole object.
    pub path: String,
    /// What happens to the field, and the next step. Never has a secret value.
    pub message: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { severity, object, path, message } = self;
        let severity = match severity {
            Severity::Note => "note",
            Severity::Lost => "lost",
            Severity::Security => "SECURITY",
        };
        let separator = if path.is_empty() { "" } else { ": " };
        write!(formatter, "{severity}: {object}: {path}{separator}{message}")
    }
}

/// The result of a conversion.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Conversion {
    /// Only [`Self::add`] adds to them, so all are valid.
    resources: Vec<Value>,
    /// Proposed Mirrors, which are valid too. They are not among the resources, because they make topics read-only.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    mirrors: Vec<Value>,
    /// The differences between the source and the resources.
    pub findings: Vec<Finding>,
    /// Shell commands that copy the Secrets to which the resources refer.
    pub commands: Vec<String>,
    /// Commands for bash that add ACLs, quotas and users to the running new cluster, if resources cannot express them.
    #[serde(rename = "accessCommands", skip_serializing_if = "Vec::is_empty")]
    pub access_commands: Vec<String>,
}

impl Conversion {
    /// Adds a resource, and returns true. If the API server or the operator would refuse it, adds a finding of this
    /// severity about `object` instead.
    pub fn add(&mut self, object: &str, resource: Value, severity: Severity) -> bool {
        let refusals = validate::refusals(&resource);
        if refusals.is_empty() {
            self.resources.push(resource);
            return true;
        }
        let kind = resource["kind"].as_str().unwrap_or_default();
        let message = format!("no {kind} is written, since it would be refused: {}", refusals.join("; "));
        self.report(severity, object, "", message);
        false
    }

    /// Adds a Mirror that the caller has validated.
    pub(crate) fn propose(&mut self, mirror: Value) {
        self.mirrors.push(mirror);
    }

    /// Adds a finding.
    pub fn report(&mut self, severity: Severity, object: &str, path: &str, message: impl Into<String>) {
        let (object, path) = (object.to_owned(), path.to_owned());
        self.findings.push(Finding { severity, object, path, message: message.into() });
    }

    /// The resources, in the order in which they were added.
    pub fn resources(&self) -> &[Value] {
        &self.resources
    }

    /// The proposed Mirrors.
    pub fn mirrors(&self) -> &[Value] {
        &self.mirrors
    }

    /// The proposed Mirrors as YAML documents.
    pub fn mirrors_yaml(&self) -> String {
        self.mirrors.iter().map(yaml::document).collect()
    }

    /// The number of findings of this severity.
    pub fn count(&self, severity: Severity) -> usize {
        self.findings.iter().filter(|finding| finding.severity == severity).count()
    }

    /// The resources as YAML documents.
    pub fn yaml(&self) -> String {
        self.resources.iter().map(yaml::document).collect()
    }
}
