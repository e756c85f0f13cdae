// SPDX-License-Identifier: Apache-2.0
//! Finds the schema registry that a command uses. Its address comes from the command's option or from the
//! `--command-config` file, or is the default address of the registry in `odradek dev`.
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use odradek_registry_client::{Login, Registry};
use odradek_service::PublicUrl;
use tokio::sync::watch;
use tokio::time::timeout;

use super::command_config::CommandConfig;
use super::registry_settings::RegistrySettings;
use super::stores::system_tls;
use super::{ClusterOptions, HELP_HEADING, follow};
use crate::output::UsageError;

/// Environment variable with the URLs of the registry. `odradek dev --exec` sets it for its command.
pub(crate) const REGISTRY_VARIABLE: &str = "ODRADEK_SCHEMA_REGISTRY_URL";
/// Where `odradek dev` and `odradek registry` listen by default.
const LOCAL_URL: &str = "http://127.0.0.1:8081";
/// How long another program on that port can delay a command. A registry responds within milliseconds.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct RegistryAddress {
    /// URL of a schema registry with Confluent's API. By default schema.registry.url of --command-config, which also
    /// contains the credentials, or port 8081 if the cluster is on this machine.
    #[arg(long, value_name = "URL,...", env = REGISTRY_VARIABLE, hide_env_values = true, global = true)]
    #[arg(help_heading = HELP_HEADING)]
    registry: Option<String>,
}

impl RegistryAddress {
    /// `None` if the cluster has no known registry.
    pub(crate) async fn find(&self, cluster: &ClusterOptions) -> Result<Option<Registry>> {
        self.url(cluster).await?.map(|url| build(&url, cluster.file()?)).transpose()
    }

    pub(crate) async fn require(&self, cluster: &ClusterOptions) -> Result<Registry> {
        let advice = "name it with --registry, or with schema.registry.url in --command-config";
        self.find(cluster).await?.with_context(|| format!("found no schema registry for this cluster; {advice}"))
    }

    /// As [`Self::find`], with a new value whenever the files change. The first URLs stay.
    pub(crate) async fn watch(&self, cluster: &ClusterOptions) -> Result<Option<watch::Receiver<Registry>>> {
        self.url(cluster).await?.map(|url| watch_client(url, cluster, build)).transpose()
    }

    /// As [`Self::watch`], for a service that passes the credentials of its callers on, unless the settings have a separate
    /// account. The file of their listener `login` takes precedence if it names a registry.
    pub(crate) async fn watch_for_callers(
        &self,
        cluster: &ClusterOptions,
        login: &ClusterOptions,
    ) -> Result<Option<watch::Receiver<Registry>>> {
        let chosen = if settings(login.file()?)?.url.is_some() { login } else { cluster };
        self.url(chosen)
            .await?
            .map(|url| watch_client(url, chosen, |url, file| build_client(url, file, true)))
            .transpose()
    }

    async fn url(&self, cluster: &ClusterOptions) -> Result<Option<String>> {
        let given = self.registry.clone().filter(|url| !url.is_empty());
        // A forgotten variable must not send a command, or the profile's password, to another registry.
        if given.is_some() && cluster.profile.is_some() {
            let message = format!("a profile cannot be combined with --registry; also check {REGISTRY_VARIABLE}");
            return Err(UsageError(message).into());
        }
        if given.is_some() && cluster.selected_profile()?.is_some() {
            let message = format!(
                "the selected profile cannot be combined with --registry or {REGISTRY_VARIABLE}; also name a cluster with \
                 --bootstrap-server, or run `odradek profile use --none`"
            );
            return Err(UsageError(message).into());
        }
        let RegistrySettings { url: of_file, login, .. } = settings(cluster.file()?)?;
        if given.is_some() && given != of_file && cluster.file()?.is_some_and(|file| file.login.is_some()) {
            let message = format!(
                "a login is only for the registry in schema.registry.url of its file; remove --registry, and check \
                 {REGISTRY_VARIABLE}"
            );
            return Err(UsageError(message).into());
        }
        let is_variable = given.is_some() && given == std::env::var(REGISTRY_VARIABLE).ok();
        if is_variable && login.is_some() && of_file.is_some() && of_file != given {
            let message = format!("--command-config has the login of another registry; unset {REGISTRY_VARIABLE}");
            return Err(UsageError(message).into());
        }
        let named = given.or(of_file);
        if named.is_some() || !cluster.config()?.bootstrap.iter().all(|broker| is_loopback(&format!("http://{broker}")))
        {
            return Ok(named);
        }
        Ok(timeout(DISCOVERY_TIMEOUT, Box::pin(discover(cluster))).await.ok().flatten())
    }
}

fn watch_client(
    url: String,
    cluster: &ClusterOptions,
    build: fn(&str, Option<&CommandConfig>) -> Result<Registry>,
) -> Result<watch::Receiver<Registry>> {
    let (sender, receiver) = watch::channel(build(&url, cluster.file()?)?);
    if let Some(file) = cluster.file()?.filter(|file| file.can_reload()) {
        tokio::spawn(follow(file.clone(), sender, move |file| build(&url, Some(file))));
    }
    Ok(receiver)
}

/// The ids of another cluster's registry would name other schemas. Sends no credentials to the port.
async fn discover(cluster: &ClusterOptions) -> Option<String> {
    let served = build(LOCAL_URL, None).ok()?.cluster_id().await?;
    let mut client = odradek_client::Client::connect(cluster.config().ok()?).await.ok()?;
    let own = client.metadata(Some(&[])).await.ok()?.cluster_id?;
    (own.as_str() == served).then(|| LOCAL_URL.to_owned())
}

/// A client with the TLS settings and the login of a file like that of `--command-config`.
pub(crate) fn read_registry(url: &str, path: Option<&Path>) -> Result<Registry> {
    build(url, path.map(CommandConfig::read).transpose()?.as_ref())
}

/// As [`read_registry`], for the registry in this process, whatever address it listens at.
pub(crate) fn own_registry(url: &str, path: Option<&Path>) -> Result<Registry> {
    build_client(url, path.map(CommandConfig::read).transpose()?.as_ref(), true).map(Registry::without_proxy)
}

fn settings(file: Option<&CommandConfig>) -> Result<RegistrySettings> {
    Ok(file.map(|file| file.registry.clone()).transpose().map_err(anyhow::Error::msg)?.unwrap_or_default())
}

fn build(url: &str, file: Option<&CommandConfig>) -> Result<Registry> {
    build_client(url, file, url.split(',').all(is_loopback))
}

fn build_client(url: &str, file: Option<&CommandConfig>, is_local: bool) -> Result<Registry> {
    let RegistrySettings { tls, login, .. } = settings(file)?;
    let tls = tls.or_else(|| url.contains("https:").then(system_tls));
    // The registry of a secured `odradek dev` asks for the account of the cluster. Others get it only by a setting.
    let offered = file.and_then(|file| file.config.sasl.as_ref()).filter(|_| login.is_none() && is_local);
    let registry =
        Registry::new(url, tls, login.unwrap_or(if is_local { Login::Cluster(None) } else { Login::Anonymous }))
            .map_err(|error| UsageError(error.to_string()))?;
    Ok(match offered {
        Some(sasl) => registry.for_caller("", sasl),
        None => registry,
    })
}

fn is_loopback(url: &str) -> bool {
    url.parse::<PublicUrl>().is_ok_and(|url| url.is_loopback())
}
