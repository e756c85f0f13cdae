// SPDX-License-Identifier: Apache-2.0
//! `odradek console`: serves the pages of `odradek-console` for one or several clusters. This file defines the options.
mod clusters_file;
mod kubernetes;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use futures::future::try_join_all;
use odradek_admin::records::Mask;
use odradek_assembly::threads::raise_open_files;
use odradek_client::Tls;
use odradek_console::{BasePath, Cluster, LoginOptions, OidcOptions, Options, Platform, Site};

use crate::connection::registry::RegistryAddress;
use crate::connection::{self, ClusterOptions};
use crate::kubectl::KubectlOptions;
use crate::output::UsageError;
use crate::service::{self, ServiceOptions};
use kubernetes::Kubernetes;

/// The port of the console, if the user names none.
pub(crate) const DEFAULT_PORT: u16 = 9080;

const EXAMPLES: &str = "\
Examples:
  Look at a cluster on http://localhost:9080; nothing can be changed:
    odradek console --bootstrap-server kafka.example.com:9092

  With TLS and an account, and with the forms that change the cluster:
    odradek console --command-config client.properties --allow-changes

  Also show a Cluster's conditions, and which topics and users belong to resources; needs kubectl:
    odradek console --command-config client.properties --cluster orders --namespace shop

  For a team, behind a proxy that ends TLS; each visitor logs in with an account of the cluster:
    odradek console --command-config client.properties --listen 0.0.0.0:9080 --public-url https://kafka.example.com

  Below a path, at https://tools.example.com/kafka/:
    odradek console --command-config client.properties --public-url https://tools.example.com --base-path /kafka

  Hide two fields in the records of some topics:
    odradek console --mask 'customers*:value.card,value.iban'";

/// Serve web pages that show and search a cluster.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Address and port for browsers; port 0 selects a free one. A non-loopback address needs a
    /// login or --allow-anonymous. Requests are rejected unless their host is localhost or named
    /// by --public-url.
    #[arg(long, value_name = "ADDR", default_value_t = SocketAddr::from((Ipv4Addr::LOCALHOST, DEFAULT_PORT)))]
    listen: SocketAddr,
    /// Serve all pages below this path, such as /kafka. A proxy must pass the path on unchanged.
    #[arg(long, value_name = "PATH")]
    base_path: Option<BasePath>,
    #[command(flatten)]
    service: ServiceOptions,
    /// Serve several clusters, each with its own login. This YAML file maps each name to the options of that cluster,
    /// as in `staging: {command-config: staging.properties, allow-changes: true}`.
    #[arg(long, value_name = "FILE", conflicts_with_all = clusters_file::option_ids())]
    clusters: Option<PathBuf>,
    #[command(flatten)]
    single: ClusterArguments,
}

// The options that each cluster of a console has for itself.
#[derive(Debug, Args)]
struct ClusterArguments {
    /// Let visitors make the changes that their account permits. By default the console is read-only.
    #[arg(long)]
    allow_changes: bool,
    /// Hide the keys, values and headers of records.
    #[arg(long)]
    no_records: bool,
    /// Hide fields of the records of these topics; may be repeated.
    #[arg(long, value_name = "TOPICS:FIELD,...")]
    mask: Vec<Mask>,
    #[command(flatten)]
    oidc: OidcArguments,
    /// Name of the Cluster on Kubernetes. The console then shows its conditions, and does not change topics and users
    /// that resources manage. It uses kubectl, or in a pod its service account.
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    #[command(flatten)]
    kubectl: KubectlOptions,
    #[command(flatten)]
    connection: ClusterOptions,
    #[command(flatten)]
    registry: RegistryAddress,
}

#[derive(Debug, Args)]
struct OidcArguments {
    /// Visitors log in at this OpenID provider. The console passes their access token to the brokers with OAUTHBEARER.
    #[arg(long = "oidc-issuer", id = "oidc_issuer", value_name = "URL", requires = "client_id")]
    #[arg(conflicts_with = "allow_anonymous")]
    issuer: Option<String>,
    /// The console's client id at the provider.
    #[arg(long = "oidc-client-id", value_name = "ID", requires = "oidc_issuer")]
    client_id: Option<String>,
    /// File with the secret of that client; a public client has none.
    #[arg(long = "oidc-client-secret-file", value_name = "FILE", requires = "oidc_issuer")]
    client_secret_file: Option<PathBuf>,
    /// File with the CAs of the provider's certificate, in PEM. By default the CAs that the system trusts.
    #[arg(long = "oidc-ca-file", id = "oidc_ca_file", value_name = "FILE", requires = "oidc_issuer")]
    ca_file: Option<PathBuf>,
    /// The scopes to ask the provider for.
    #[arg(long = "oidc-scope", value_name = "SCOPES", default_value = "openid profile", requires = "oidc_issuer")]
    scope: String,
}

impl OidcArguments {
    fn read(self) -> anyhow::Result<Option<OidcOptions>> {
        let (Some(issuer), Some(client_id)) = (self.issuer, self.client_id) else { return Ok(None) };
        let read = |path: PathBuf| {
            let secret = std::fs::read_to_string(&path).map(|text| text.trim_end().to_owned());
            secret.with_context(|| format!("--oidc-client-secret-file {}", path.display()))
        };
        let client_secret = self.client_secret_file.map(read).transpose()?;
        let tls = match self.ca_file {
            Some(path) => read_authorities(&path).with_context(|| format!("--oidc-ca-file {}", path.display()))?,
            None => connection::system_tls(),
        };
        let options = OidcOptions { issuer, client_id, client_secret, scope: self.scope, tls };
        options.check().map_err(UsageError)?;
        Ok(Some(options))
    }
}

fn read_authorities(path: &Path) -> anyhow::Result<Tls> {
    Ok(Tls::from_pem(&std::fs::read(path)?)?)
}

impl ClusterArguments {
    /// Reads the cluster's files, and follows their changes. `name` is the cluster's name in the file of `--clusters`.
    async fn read(self, name: Option<String>, service: &ServiceOptions, listen: SocketAddr) -> anyhow::Result<Cluster> {
        let config = self.connection.watch_config()?;
        let first = config.borrow().clone();
        let oidc = self.oidc.read()?;
        let has_login = oidc.is_some() || service.has_login(listen, &self.connection, &first)?;
        let platform = self.cluster.clone().map(|name| Kubernetes::new(name, self.kubectl));
        let options = Options {
            cluster_name: name.or(self.cluster).or_else(|| first.bootstrap.first().cloned()).unwrap_or_default(),
            allow_changes: self.allow_changes,
            no_records: self.no_records,
            masks: self.mask,
            registry: self.registry.watch(&self.connection).await?,
            allow_anonymous: service.allow_anonymous,
            command_arguments: self.connection.arguments(),
            platform: platform.map(|platform| Arc::new(platform) as Arc<dyn Platform>),
        };
        Ok(Cluster { options, config, login: has_login.then_some(LoginOptions { oidc }) })
    }
}

/// Reads the clusters at the same time, since the search for a schema registry can wait for a cluster that is down.
async fn read_clusters(path: &Path, service: &ServiceOptions, listen: SocketAddr) -> anyhow::Result<Vec<Cluster>> {
    let clusters = clusters_file::read(path)?.into_iter().map(async |(name, entry)| {
        let service = service.with_login(entry.login, entry.allow_anonymous);
        let context = format!("--clusters {}: cluster {name}", path.display());
        let cluster = entry.cluster.read(Some(name), &service, listen).await.with_context(|| context.clone())?;
        if cluster.login.is_none() && !entry.allow_anonymous && service.is_shared(listen) {
            let problem = "other machines could use it without a login; use a listener with SASL, or accept that with \
                           `allow-anonymous: true`";
            return Err(anyhow::Error::from(UsageError(format!("{context}: {problem}"))));
        }
        Ok(cluster)
    });
    try_join_all(clusters).await
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let stop = service::start_process()?;
    let Arguments { listen, base_path, service, clusters, single } = arguments;
    let site = Site { public_urls: service.public_url.clone(), base_path: base_path.unwrap_or_default() };
    let path = if site.base_path.is_root() { String::new() } else { format!("{}/", site.base_path) };
    let (url, started) = if let Some(file) = clusters {
        // The usual limit of 1,024 descriptors is enough for the connections to only one cluster.
        raise_open_files();
        let clusters = read_clusters(&file, &service, listen).await?;
        let endpoints = service.bind(listen)?;
        (service.url(&endpoints)?, odradek_console::start_several(endpoints, site, clusters))
    } else {
        let cluster = single.read(None, &service, listen).await?;
        let endpoints = service.bind(listen)?;
        (service.url(&endpoints)?, odradek_console::start(endpoints, site, cluster))
    };
    service::serve("console", started, &format!("{url}{path}"), stop, Duration::ZERO).await
}
