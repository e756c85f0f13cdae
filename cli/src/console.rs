// SPDX-License-Identifier: Apache-2.0
//! `odradek console`: serves the pages of `odradek-console` for a cluster. This file defines the options.
mod kubernetes;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use odradek_admin::records::Mask;
use odradek_client::Tls;
use odradek_console::{LoginOptions, OidcOptions, Options, Platform};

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

  Hide two fields in the records of some topics:
    odradek console --mask 'customers*:value.card,value.iban'";

/// Serve web pages that show and search a cluster.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ClusterOptions,
    #[command(flatten)]
    registry: RegistryAddress,
    /// Address and port for browsers; port 0 selects a free one. A non-loopback address needs a
    /// login or --allow-anonymous. Requests are rejected unless their host is localhost or named
    /// by --public-url.
    #[arg(long, value_name = "ADDR", default_value_t = SocketAddr::from((Ipv4Addr::LOCALHOST, DEFAULT_PORT)))]
    listen: SocketAddr,
    #[command(flatten)]
    service: ServiceOptions,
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

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let stop = service::start_process()?;
    let cluster = arguments.connection.watch_config()?;
    let config = cluster.borrow().clone();
    let oidc = arguments.oidc.read()?;
    let service = arguments.service;
    let has_login = oidc.is_some() || service.has_login(arguments.listen, &arguments.connection, &config)?;
    let platform = arguments.cluster.clone().map(|name| Kubernetes::new(name, arguments.kubectl));
    let options = Options {
        cluster_name: arguments.cluster.or_else(|| config.bootstrap.first().cloned()).unwrap_or_default(),
        public_urls: service.public_url.clone(),
        base_path: odradek_console::BasePath::default(),
        allow_changes: arguments.allow_changes,
        no_records: arguments.no_records,
        masks: arguments.mask,
        registry: arguments.registry.watch(&arguments.connection).await?,
        allow_anonymous: service.allow_anonymous,
        command_arguments: arguments.connection.arguments(),
        platform: platform.map(|platform| Arc::new(platform) as Arc<dyn Platform>),
    };
    let endpoints = service.bind(arguments.listen)?;
    let url = service.url(&endpoints)?;
    let started = odradek_console::start(endpoints, options, cluster, has_login.then_some(LoginOptions { oidc }));
    service::serve("console", started, &url, stop, Duration::ZERO).await
}
