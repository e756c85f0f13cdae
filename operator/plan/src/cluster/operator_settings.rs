// SPDX-License-Identifier: Apache-2.0
//! The settings of the operator itself that affect its decisions.

use super::omitted::OmittedKinds;

/// What the operator itself is configured with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorSettings {
    /// Version of the operator: the newest one that brokers can have.
    pub version: String,
    /// Repository of the brokers' image, without a tag.
    pub repository: String,
    /// Repository of the image with the command `odradek`, which runs the HTTP services, without a tag.
    pub console_repository: String,
    /// Pull policy of new images; `None` for the default of Kubernetes.
    pub pull_policy: Option<String>,
    /// Namespace of the operator, from which the private listener is reachable.
    pub namespace: String,
    /// Whether the API server assigns the user ids of pods, and refuses others, as OpenShift does.
    pub assigns_users: bool,
    /// The kinds of objects that the operator does not write.
    pub omitted: OmittedKinds,
}
