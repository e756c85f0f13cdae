// SPDX-License-Identifier: Apache-2.0
//! Runs the console of `odradek dev`. The console is an ordinary client of the brokers, runs on its own threads, and
//! listens only on the loopback address.
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, anyhow};
use clap::Args;
use futures::future::BoxFuture;
use odradek_client::ClientConfig;
use odradek_console::{Cluster, ClusterStatus, LoginOptions, Options, Owners, Platform, Site};
use odradek_service::{Endpoints, Server};
use tokio::sync::watch;

use super::plan::Plan;
use super::ports::{self, Bound, ListenAddress};
use super::reconciler::Reconciler;
use super::registry::Registry;
use super::security::ClientFiles;
use crate::connection::read_config;
use crate::connection::registry::own_registry;
use crate::console::DEFAULT_PORT;

#[derive(Debug, Args)]
pub(super) struct ConsoleOptions {
    /// Port of the console on localhost; 0 selects a free one. By default 9080, or a free one if that is in use or if
    /// --listen has port 0.
    #[arg(long, value_name = "PORT", conflicts_with_all = ["no_console", "exec"])]
    console_port: Option<u16>,
    /// Do not serve the console. With --exec, the console is never served.
    #[arg(long)]
    no_console: bool,
}

impl ConsoleOptions {
    /// Binds the port of the console, after those of the brokers. `listen` is their address.
    pub(super) async fn bind(&self, listen: &ListenAddress) -> Result<Option<Bound>> {
        if self.no_console {
            return Ok(None);
        }
        let Some(port) = self.console_port else {
            return Ok(Some(ports::bind_preferably(&ListenAddress::localhost(listen.port()), DEFAULT_PORT).await?));
        };
        let bound = ports::bind(&ListenAddress::localhost(port), 1).await;
        Ok(bound.map_err(|error| anyhow!("{error:#}; choose another --console-port"))?.pop())
    }
}

/// A running console.
#[derive(Debug)]
pub(super) struct Console {
    pub(super) server: Server,
    pub(super) url: String,
    pub(super) has_login: bool,
}

impl Console {
    /// `files` are those of the options for security, `reconciler` is that of `--file`.
    pub(super) fn start(
        bound: Bound,
        plan: &Plan,
        files: Option<&ClientFiles>,
        reconciler: Option<&Reconciler>,
        registry: Option<&Registry>,
    ) -> Result<Self> {
        let (config, file, has_login) = client_listener(plan, files, reconciler)?;
        let registry = registry.map(|registry| own_registry(&registry.url, file.as_deref())).transpose()?;
        let command_arguments = match file {
            Some(file) => vec!["--command-config".to_owned(), file.display().to_string()],
            None => vec!["--bootstrap-server".to_owned(), config.bootstrap.join(",")],
        };
        let options = Options {
            cluster_name: "odradek dev".to_owned(),
            allow_changes: true,
            command_arguments,
            registry: registry.map(|registry| watch::channel(registry).1),
            platform: reconciler.map(|reconciler| Arc::new(FileResources(reconciler.owners())) as Arc<dyn Platform>),
            ..Options::default()
        };
        let url = format!("http://localhost:{}", bound.address().port());
        let sockets = bound.0.into_iter().map(|(_, socket)| socket).collect();
        let login = has_login.then_some(LoginOptions { oidc: None });
        let cluster = Cluster { options, config: watch::channel(config).1, login };
        let server = odradek_console::start(Endpoints::plain(sockets), Site::default(), cluster)?;
        Ok(Self { server, url, has_login })
    }
}

/// How a service reaches the brokers with no more rights than a client: the settings, their file, and whether callers log in.
pub(super) fn client_listener(
    plan: &Plan,
    files: Option<&ClientFiles>,
    reconciler: Option<&Reconciler>,
) -> Result<(ClientConfig, Option<PathBuf>, bool)> {
    Ok(match (reconciler, files) {
        (Some(reconciler), _) => listener_of_files(plan, reconciler)?,
        // Other users of this machine reach the service too. A password that they cannot see must protect it.
        (None, Some(files)) => {
            (read_config(&files.properties)?, Some(files.properties.clone()), plan.security.has_secret_password())
        }
        (None, None) => (ClientConfig::plaintext(addresses(&plan.bootstrap())), None, false),
    })
}

fn addresses(bootstrap: &str) -> Vec<String> {
    bootstrap.split(',').map(str::to_owned).collect()
}

/// How the console reaches the Cluster of `--file`: the settings, their file, and whether visitors log in. A listener
/// without authentication comes first, unless ACLs would refuse its clients. Otherwise it is that of the first User.
fn listener_of_files(plan: &Plan, reconciler: &Reconciler) -> Result<(ClientConfig, Option<PathBuf>, bool)> {
    let mut files = reconciler.users().into_iter().map(|(_, folder)| folder.join("client.properties"));
    match (reconciler.open_listener(), files.find(|file| file.exists())) {
        (Some((name, tls)), file) if file.is_none() || !reconciler.has_authorization() => {
            let bootstrap = plan.listeners().into_iter().find(|(other, _)| *other == name).unwrap_or_default().1;
            Ok((ClientConfig { tls: tls.transpose()?, ..ClientConfig::plaintext(addresses(&bootstrap)) }, None, false))
        }
        (_, Some(file)) => {
            let config = read_config(&file)?;
            let has_login = config.sasl.is_some();
            Ok((config, Some(file), has_login))
        }
        (_, None) => Err(anyhow!("each listener needs an account, and the files have no User; add one, and restart")),
    }
}

/// The Topics, Users and Groups of `--file`.
#[derive(Debug)]
struct FileResources(watch::Receiver<Owners>);

impl Platform for FileResources {
    fn status(&self) -> BoxFuture<'_, Result<Option<ClusterStatus>, String>> {
        Box::pin(async { Ok(None) })
    }

    fn owners(&self) -> BoxFuture<'_, Result<Owners, String>> {
        Box::pin(async { Ok(self.0.borrow().clone()) })
    }
}
