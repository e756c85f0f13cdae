// SPDX-License-Identifier: Apache-2.0
//! The options with which a proxy is started.
use std::time::Duration;

use odradek_client::ClientConfig;
use odradek_model::TopicName;
use odradek_registry_client::Registry;
use odradek_service::{Network, PeerTls, PublicUrl};
use tokio::sync::watch;

use crate::planted::Planted;

/// The usual [`Options::instance_topic`].
pub const DEFAULT_INSTANCE_TOPIC: &str = "_rest_consumers";

/// The two meanings of the consumer requests of API v2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// A commit names the last record that was processed.
    Confluent,
    /// A commit names the next record to read.
    Strimzi,
}

/// The options of one replica.
#[derive(Debug)]
pub struct Options {
    /// The brokers, and the proxy's own account.
    pub cluster: watch::Receiver<ClientConfig>,
    /// The listener at which callers log in. Without one, each caller has the proxy's own account.
    pub login: Option<watch::Receiver<ClientConfig>>,
    /// Whether other machines are served without a login.
    pub allow_anonymous: bool,
    /// The addresses that callers use besides localhost.
    pub public_urls: Vec<PublicUrl>,
    /// The origins whose web pages may call the proxy.
    pub cors_origins: Vec<PublicUrl>,
    /// The load balancers whose `X-Forwarded-For` names the caller.
    pub trusted_proxies: Vec<Network>,
    /// For instances whose settings do not reveal one.
    pub dialect: Dialect,
    /// The topic with the consumer instances. Without one they end with the process.
    pub instance_topic: Option<TopicName>,
    /// How long a consumer instance may be without requests, at least a second.
    pub instance_timeout: Duration,
    /// For the formats with schemas.
    pub registry: Option<watch::Receiver<Registry>>,
    /// Hosts and ports of the replicas. Requests are forwarded only to the addresses of these hosts.
    pub peers: Vec<(String, u16)>,
    /// `None` if the replicas serve plain HTTP.
    pub peer_tls: Option<PeerTls>,
    /// The planted bug, which only tests can switch on.
    pub planted: Planted,
}

impl Options {
    /// A single replica for this machine, without a login, that stores nothing.
    pub fn new(cluster: watch::Receiver<ClientConfig>) -> Self {
        Self {
            cluster,
            login: None,
            allow_anonymous: false,
            public_urls: Vec::new(),
            cors_origins: Vec::new(),
            trusted_proxies: Vec::new(),
            dialect: Dialect::Confluent,
            instance_topic: None,
            // Confluent's `consumer.instance.timeout.ms`.
            instance_timeout: Duration::from_mins(5),
            registry: None,
            peers: Vec::new(),
            peer_tls: None,
            planted: Planted::default(),
        }
    }
}
