// SPDX-License-Identifier: Apache-2.0
//! `odradek console`: serves the pages of `odradek-console` for a cluster. This file has the options.
mod kubernetes;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use clap::Args;
use odradek_admin::records::Mask;
use odradek_console::{LoginOptions, OidcOptions, Options, Platform, PublicUrl, Server, StartError};
use odradek_runtime::config::LogConfig;
use odradek_runtime::logging;
use odradek_runtime::signals::StopSignals;

use crate::connection::{self, ClusterOptions};
use crate::kubectl::KubectlOptions;
use crate::output::{self, UsageError};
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
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ClusterOptions,
    /// Address and port for browsers; port 0 selects a free one. An address outside of loopback needs a login, or
    /// --allow-anonymous.
    #[arg(long, value_name = "ADDR", default_value_t = SocketAddr::from((Ipv4Addr::LOCALHOST, DEFAULT_PORT)))]
    listen: SocketAddr,
    /// An address that browsers use besides localhost, such as that of a proxy; may be repeated. Requests for other
    /// hosts are refused.
    #[arg(long, value_name = "URL")]
    public_url: Vec<PublicUrl>,
    /// Let visitors change what their account may change. By default the console only reads.
    #[arg(long)]
    allow_changes: bool,
    /// Show no keys, values and headers of records.
    #[arg(long)]
    no_records: bool,
    /// Hide fields of the records of these topics; may be repeated.
    #[arg(long, value_name = "TOPICS:FIELD,...")]
    mask: Vec<Mask>,
    /// Visitors log in with an account of the cluster. This is the default outside of loopback if the cluster has SASL.
    #[arg(long)]
    login: bool,
    /// Serve other machines without a login: each visitor has the permissions of --command-config.
    #[arg(long, conflicts_with_all = ["login", "oidc_issuer"])]
    allow_anonymous: bool,
    #[command(flatten)]
    oidc: OidcArguments,
    /// Name of the Cluster on Kubernetes. The console then shows its conditions, and does not change topics and users
    /// that belong to resources. Reads them with kubectl, or in a pod with its service account.
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    #[command(flatten)]
    kubectl: KubectlOptions,
}

#[derive(Debug, Args)]
struct OidcArguments {
    /// Visitors log in at this OpenID provider. The brokers get its access token by OAUTHBEARER.
    #[arg(long = "oidc-issuer", id = "oidc_issuer", value_name = "URL", requires = "client_id")]
    issuer: Option<String>,
    /// The console's client id at the provider.
    #[arg(long = "oidc-client-id", value_name = "ID", requires = "oidc_issuer")]
    client_id: Option<String>,
    /// File with the secret of that client; a public client has none.
    #[arg(long = "oidc-client-secret-file", value_name = "FILE", requires = "oidc_issuer")]
    client_secret_file: Option<PathBuf>,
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
        let options =
            OidcOptions { issuer, client_id, client_secret, scope: self.scope, tls: connection::system_tls() };
        options.check().map_err(UsageError)?;
        Ok(Some(options))
    }
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    logging::start(&LogConfig::default())?;
    let mut stop = StopSignals::listen()?;
    let cluster = arguments.connection.watch_config()?;
    let config = cluster.borrow().clone();
    let oidc = arguments.oidc.read()?;
    // A proxy makes a loopback address reachable for other machines.
    let is_shared = !arguments.listen.ip().is_loopback() || arguments.public_url.iter().any(|url| !url.is_loopback());
    // The file needs no account of its own.
    if arguments.login && oidc.is_none() && arguments.connection.path().is_none() {
        let problem = "--login needs a listener with SASL; name its settings with --command-config";
        return Err(UsageError(problem.to_owned()).into());
    }
    let has_login =
        arguments.login || oidc.is_some() || (is_shared && config.sasl.is_some() && !arguments.allow_anonymous);
    let platform = arguments.cluster.clone().map(|name| Kubernetes::new(name, arguments.kubectl));
    let options = Options {
        cluster_name: arguments.cluster.or_else(|| config.bootstrap.first().cloned()).unwrap_or_default(),
        public_urls: arguments.public_url,
        allow_changes: arguments.allow_changes,
        no_records: arguments.no_records,
        masks: arguments.mask,
        allow_anonymous: arguments.allow_anonymous,
        command_arguments: arguments.connection.arguments(),
        platform: platform.map(|platform| Arc::new(platform) as Arc<dyn Platform>),
    };
    let listener = bind(arguments.listen)?;
    let url = match (options.public_urls.first(), listener.local_addr()?) {
        (Some(url), _) => url.to_string(),
        (None, address) if address.ip().is_unspecified() => format!("http://localhost:{}", address.port()),
        (None, address) => format!("http://{address}"),
    };
    let server = match Server::start(vec![listener], options, cluster, has_login.then_some(LoginOptions { oidc })) {
        Err(error @ StartError::Anonymous(_)) => return Err(UsageError(error.to_string()).into()),
        started => started?,
    };
    output::print(&format!("odradek console is ready: {url}\n"))?;
    tokio::select! {
        _ = stop.requested() => {}
        () = server.failed() => bail!("the console has stopped, for the reason above"),
    }
    server.stop().await;
    Ok(ExitCode::SUCCESS)
}

/// `[::]` stands for all addresses, also on a machine without IPv6.
fn bind(address: SocketAddr) -> anyhow::Result<TcpListener> {
    let bound = match TcpListener::bind(address) {
        Err(error) if address.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED) && error.kind() != ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port()))
        }
        bound => bound,
    };
    bound.map_err(|error| anyhow::anyhow!("cannot listen on {address}: {error}; choose another address with --listen"))
}
