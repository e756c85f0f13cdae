// SPDX-License-Identifier: Apache-2.0
//! The REST proxy of `odradek dev`. It does not connect to the brokers before its first request, and creates no topic.
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use odradek_crds::rest_proxy::Dialect as SpecDialect;
use odradek_rest_proxy::{Dialect, Options};
use odradek_service::{Endpoints, PublicUrl, Server};
use tokio::sync::watch;

use super::console::client_listener;
use super::files::LocalCluster;
use super::plan::Plan;
use super::ports::{Bound, ListenAddress};
use super::reconciler::Reconciler;
use super::registry::Registry;
use super::security::ClientFiles;
use super::service_port::{self, url_of};
use crate::connection::registry::own_registry;
use crate::rest_proxy::DEFAULT_PORT;

/// How long Ctrl-C waits for requests. They take longer only if a broker or the caller is paused.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(super) struct RestProxyOptions {
    /// Port of the REST proxy; 0 selects a free one. By default 8082, or a free one if that is in use or if --listen has
    /// port 0.
    #[arg(long, value_name = "PORT", conflicts_with = "no_rest_proxy")]
    rest_proxy_port: Option<u16>,
    /// Allow web pages from this origin to call the REST proxy (CORS); may be repeated.
    #[arg(long, value_name = "URL", conflicts_with = "no_rest_proxy")]
    cors_origin: Vec<PublicUrl>,
    /// Do not serve the REST proxy.
    #[arg(long)]
    no_rest_proxy: bool,
}

impl RestProxyOptions {
    /// Binds the port, after all others. `cluster` is that of `--file`, whose Users get the URL.
    pub(super) async fn bind(
        &self,
        listen: &ListenAddress,
        plan: &Plan,
        cluster: Option<&mut LocalCluster>,
    ) -> Result<Option<BoundProxy>> {
        if self.no_rest_proxy {
            return Ok(None);
        }
        let address = service_port::address(listen, plan, cluster.as_deref());
        let bound = service_port::bind(&address, self.rest_proxy_port, "--rest-proxy-port", DEFAULT_PORT).await?;
        let mut proxy = BoundProxy { bound, dialect: Dialect::Confluent, cors_origins: self.cors_origin.clone() };
        if let Some(cluster) = cluster {
            cluster.set_rest_proxy_url(url_of(&proxy.bound));
            let spec = cluster.rest_proxy.clone().unwrap_or_default();
            if spec.dialect == Some(SpecDialect::Strimzi) {
                proxy.dialect = Dialect::Strimzi;
            }
            for origin in spec.cors_origins {
                proxy
                    .cors_origins
                    .push(origin.parse().map_err(|error| anyhow::anyhow!("spec.restProxy.corsOrigins: {error}"))?);
            }
        }
        Ok(Some(proxy))
    }
}

/// A proxy that has its port, and waits for the brokers.
pub(super) struct BoundProxy {
    bound: Bound,
    dialect: Dialect,
    cors_origins: Vec<PublicUrl>,
}

impl BoundProxy {
    /// `files` are those of the options for security, `reconciler` is that of `--file`.
    pub(super) fn start(
        self,
        plan: &Plan,
        files: Option<&ClientFiles>,
        reconciler: Option<&Reconciler>,
        registry: Option<&Registry>,
    ) -> Result<RestProxy> {
        let (config, file, has_login) = match reconciler.map(Reconciler::registry_login).transpose()?.flatten() {
            Some(listener) => (listener, None, true),
            None => client_listener(plan, files, reconciler)?,
        };
        let registry = registry.map(|registry| own_registry(&registry.url, file.as_deref())).transpose()?;
        let cluster = watch::channel(config).1;
        let options = Options {
            login: has_login.then(|| cluster.clone()),
            allow_anonymous: true,
            cors_origins: self.cors_origins,
            dialect: self.dialect,
            registry: registry.map(|registry| watch::channel(registry).1),
            ..Options::new(cluster)
        };
        let url = url_of(&self.bound);
        let sockets = self.bound.0.into_iter().map(|(_, socket)| socket).collect();
        Ok(RestProxy { server: odradek_rest_proxy::start(Endpoints::plain(sockets), options)?, url, has_login })
    }
}

/// A running proxy.
#[derive(Debug)]
pub(super) struct RestProxy {
    server: Server,
    pub(super) url: String,
    pub(super) has_login: bool,
}

impl RestProxy {
    pub(super) async fn stop(self) {
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.server.stop()).await;
    }
}
