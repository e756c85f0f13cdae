// SPDX-License-Identifier: Apache-2.0
//! The options with which a registry instance is started.

use odradek_client::ClientConfig;
use odradek_model::TopicName;
use odradek_service::{PeerTls, PublicUrl};
use tokio::sync::watch;

/// The group of the election, as in Confluent's registry and in Karapace.
pub const DEFAULT_GROUP: &str = "schema-registry";

/// The options of one instance.
#[derive(Debug)]
pub struct Options {
    /// The brokers, and the registry's own account.
    pub cluster: watch::Receiver<ClientConfig>,
    /// The listener at which callers log in. Without one, each caller may do everything.
    pub login: Option<watch::Receiver<ClientConfig>>,
    /// Whether other machines are served without a login.
    pub allow_anonymous: bool,
    /// The addresses that clients use besides localhost.
    pub public_urls: Vec<PublicUrl>,
    /// The topic with the schemas.
    pub topic: TopicName,
    /// The group of the election, which is also the transactional id of the leader.
    pub group: String,
    /// `None` for the only instance. That one has no group, connects to the brokers with its first request, and creates
    /// the topic with its first write.
    pub peers: Option<Peers>,
    /// Where the instance records the changes that it makes.
    pub audit_output: AuditOutput,
}

/// Where the lines of the audit log go.
#[derive(Clone, Copy, Debug)]
pub enum AuditOutput {
    /// The standard output, as at a broker.
    StandardOutput,
    /// The log, at the level `info`. This is for a process whose standard output has another use.
    Log,
}

/// How the instances reach each other.
#[derive(Clone, Debug)]
pub struct Peers {
    /// The name or IP address of this instance, without brackets.
    pub host: String,
    /// The port of this instance.
    pub port: u16,
    /// `None` if the instances serve plain HTTP.
    pub tls: Option<PeerTls>,
}
