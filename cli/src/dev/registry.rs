// SPDX-License-Identifier: Apache-2.0
//! The schema registry of `odradek dev`. It does not connect to the brokers before its first request.
use anyhow::Result;
use clap::Args;
use odradek_client::ClientConfig;
use odradek_model::TopicName;
use odradek_registry_server::{AuditOutput, DEFAULT_GROUP, DEFAULT_TOPIC, Options};
use odradek_service::{Endpoints, Server};
use tokio::sync::watch;

use super::files::LocalCluster;
use super::plan::Plan;
use super::ports::{Bound, ListenAddress};
use super::reconciler::Reconciler;
use super::security::ClientFiles;
use super::service_port::{self, url_of};
use crate::connection::read_config;
use crate::registry::DEFAULT_PORT;

#[derive(Debug, Args)]
pub(super) struct RegistryOptions {
    /// Port of the schema registry; 0 selects a free one. By default 8081, or a free one if that is in use or if --listen
    /// has port 0.
    #[arg(long, value_name = "PORT", conflicts_with = "no_registry")]
    registry_port: Option<u16>,
    /// Do not serve the schema registry.
    #[arg(long)]
    no_registry: bool,
}

impl RegistryOptions {
    /// Binds the port, after those of the brokers. `cluster` is that of `--file`, whose Users get the URL.
    pub(super) async fn bind(
        &self,
        listen: &ListenAddress,
        plan: &Plan,
        cluster: Option<&mut LocalCluster>,
    ) -> Result<Option<Bound>> {
        if self.no_registry {
            return Ok(None);
        }
        let address = service_port::address(listen, plan, cluster.as_deref());
        let bound = service_port::bind(&address, self.registry_port, "--registry-port", DEFAULT_PORT).await?;
        if let Some(cluster) = cluster {
            cluster.set_registry_url(url_of(&bound));
        }
        Ok(Some(bound))
    }
}

/// A running registry.
#[derive(Debug)]
pub(super) struct Registry {
    pub(super) server: Server,
    pub(super) url: String,
    pub(super) has_login: bool,
}

impl Registry {
    /// `files` are those of the options for security, `reconciler` is that of `--file`.
    pub(super) fn start(
        bound: Bound,
        plan: &Plan,
        files: Option<&ClientFiles>,
        reconciler: Option<&Reconciler>,
    ) -> Result<Self> {
        let own = service_account(plan, files, reconciler)?;
        let login = match reconciler {
            Some(reconciler) => reconciler.registry_login()?,
            None => (files.is_some() && plan.security.has_secret_password()).then(|| own.clone()),
        };
        let (url, has_login) = (url_of(&bound), login.is_some());
        let options = Options {
            cluster: watch::channel(own).1,
            login: login.map(|config| watch::channel(config).1),
            allow_anonymous: true,
            public_urls: Vec::new(),
            topic: TopicName::new(DEFAULT_TOPIC)?,
            group: DEFAULT_GROUP.to_owned(),
            peers: None,
            audit_output: AuditOutput::Log,
        };
        let sockets = bound.0.into_iter().map(|(_, socket)| socket).collect();
        Ok(Self { server: odradek_registry_server::start(Endpoints::plain(sockets), options)?, url, has_login })
    }
}

/// How a service in this process reaches the brokers for its own work.
pub(super) fn service_account(
    plan: &Plan,
    files: Option<&ClientFiles>,
    reconciler: Option<&Reconciler>,
) -> Result<ClientConfig> {
    match (reconciler, files) {
        (Some(reconciler), _) => reconciler.operator_client(plan),
        (None, Some(files)) => read_config(&files.properties),
        (None, None) => {
            Ok(ClientConfig::plaintext(plan.brokers.iter().map(|broker| broker.advertised.clone()).collect()))
        }
    }
}
