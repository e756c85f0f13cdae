// SPDX-License-Identifier: Apache-2.0
//! `odradek registry`: serves the schema registry of `odradek-registry-server` for a cluster. This file has the options.
mod import;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use odradek_client::Tls;
use odradek_model::TopicName;
use odradek_registry_server::{DEFAULT_GROUP, DEFAULT_TOPIC, Options, PeerTls, Peers};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::sync::watch;

use crate::connection::{self, ClusterOptions, Files, RELOAD_INTERVAL};
use crate::service::{self, ServiceOptions};

/// The port that Confluent's clients and tutorials expect.
pub(crate) const DEFAULT_PORT: u16 = 8081;

const EXAMPLES: &str = "\
Examples:
  Serve the schemas of a cluster to this machine:
    odradek registry --bootstrap-server kafka.example.com:9092 --listen 127.0.0.1:8081

  One of several instances; callers log in with their accounts of the cluster:
    odradek registry --command-config client.properties --listen 0.0.0.0:8081 --login --advertise registry-1.example.com";

/// Serve a schema registry with Confluent's API.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    subcommand: Option<RegistryCommand>,
    #[command(flatten)]
    connection: ClusterOptions,
    /// Address and port for clients; port 0 selects a free one. An address outside of loopback needs a login, or
    /// --allow-anonymous.
    #[arg(long, value_name = "ADDR", default_value_t = SocketAddr::from((Ipv4Addr::LOCALHOST, DEFAULT_PORT)))]
    listen: SocketAddr,
    #[command(flatten)]
    service: ServiceOptions,
    /// Callers log in at the listener of this file instead of that of --command-config. It needs no account.
    #[arg(long, value_name = "FILE", conflicts_with = "allow_anonymous")]
    login_config: Option<PathBuf>,
    /// The topic with the schemas. It is created if it does not exist.
    #[arg(long, value_name = "NAME", default_value = DEFAULT_TOPIC, value_parser = |name: &str| TopicName::new(name))]
    topic: TopicName,
    /// The group in which the instances elect their leader, and its transactional id. All instances with the same topic
    /// must have the same group.
    #[arg(long, value_name = "NAME", default_value = DEFAULT_GROUP)]
    group: String,
    /// The name or IP address by which other instances reach this one. By default that of --listen, or the machine's name.
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    advertise: Option<String>,
    /// The authorities of the other instances' certificates, in PEM. By default those of the system and of --tls-cert-file.
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    peer_ca_file: Option<PathBuf>,
    /// The name in the other instances' certificates, if it is not the one that they advertise.
    #[arg(long, value_name = "NAME", requires = "tls_cert_file", value_parser = parse_host)]
    peer_name: Option<String>,
}

#[derive(Debug, Subcommand)]
enum RegistryCommand {
    Import(import::Arguments),
}

fn parse_host(text: &str) -> Result<String, &'static str> {
    let host = text.trim_matches(['[', ']']);
    ServerName::try_from(host)
        .map(|_| host.to_owned())
        .map_err(|_| "expected a host name or an IP address, without a port")
}

pub(crate) async fn run(arguments: Arguments) -> Result<ExitCode> {
    let Arguments { subcommand, connection, listen, service, topic, group, .. } = arguments;
    if let Some(RegistryCommand::Import(arguments)) = subcommand {
        return Box::pin(import::run(arguments)).await;
    }
    let stop = service::start_process()?;
    let cluster = connection.watch_config()?;
    let login = match &arguments.login_config {
        Some(path) => Some(connection::watch_config(path)?),
        None => service.has_login(listen, &connection, &cluster.borrow())?.then(|| cluster.clone()),
    };
    let endpoints = service.bind(listen)?;
    let url = service.url(&endpoints)?;
    let includes_system = arguments.peer_ca_file.is_none();
    let trust = arguments.peer_ca_file.or(service.tls_cert_file).map(|path| watch_trust(path, includes_system));
    let peers = Peers {
        host: arguments.advertise.unwrap_or_else(|| default_host(listen)),
        port: endpoints.sockets.first().context("no socket is bound")?.local_addr()?.port(),
        tls: trust.transpose()?.map(|trust| PeerTls { trust, name: arguments.peer_name }),
    };
    let (allow_anonymous, public_urls) = (service.allow_anonymous, service.public_url);
    let options = Options { cluster, login, allow_anonymous, public_urls, topic, group, peers: Some(peers) };
    service::serve("registry", odradek_registry_server::start(endpoints, options), &url, stop).await
}

fn default_host(listen: SocketAddr) -> String {
    if listen.ip().is_unspecified() {
        rustix::system::uname().nodename().to_string_lossy().into_owned()
    } else {
        listen.ip().to_string()
    }
}

fn read_trust(files: &mut Files, path: &Path, includes_system: bool) -> Result<Tls> {
    *files = Files::default();
    let mut authorities: Vec<_> = CertificateDer::pem_slice_iter(&files.read(path)?).flatten().collect();
    if includes_system {
        authorities.extend(rustls_native_certs::load_native_certs().certs);
    }
    Tls::new(authorities).with_context(|| path.display().to_string())
}

/// Follows the file while the channel has receivers.
fn watch_trust(path: PathBuf, includes_system: bool) -> Result<watch::Receiver<Tls>> {
    let mut files = Files::default();
    let (sender, receiver) = watch::channel(read_trust(&mut files, &path, includes_system)?);
    tokio::spawn(async move {
        while tokio::time::timeout(RELOAD_INTERVAL, sender.closed()).await.is_err() {
            if files.are_regular() && files.have_changed() {
                match read_trust(&mut files, &path, includes_system) {
                    Ok(trust) => drop(sender.send_replace(trust)),
                    Err(error) => tracing::warn!(
                        error = format!("{error:#}"),
                        "cannot use the changed authorities; keeping the old ones"
                    ),
                }
            }
        }
    });
    Ok(receiver)
}
