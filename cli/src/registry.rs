// SPDX-License-Identifier: Apache-2.0
//! `odradek registry`: serves the schema registry of `odradek-registry-server` for a cluster. This file defines the
//! options.
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use odradek_model::TopicName;
use odradek_registry_server::{AuditOutput, DEFAULT_GROUP, DEFAULT_TOPIC, Options, Peers};

use crate::connection::{self, ClusterOptions};
use crate::service::peers::{PeerOptions, parse_host};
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
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: ClusterOptions,
    /// Address and port for clients; port 0 selects a free one. A non-loopback address needs a login
    /// or --allow-anonymous.
    #[arg(long, value_name = "ADDR", default_value_t = SocketAddr::from((Ipv4Addr::LOCALHOST, DEFAULT_PORT)))]
    listen: SocketAddr,
    #[command(flatten)]
    service: ServiceOptions,
    /// Authenticate callers at the listener in this file instead of the one in --command-config. The file needs no
    /// credentials.
    #[arg(long, value_name = "FILE", conflicts_with = "allow_anonymous")]
    login_config: Option<PathBuf>,
    /// The topic with the schemas. It is created if it does not exist.
    #[arg(long, value_name = "NAME", default_value = DEFAULT_TOPIC, value_parser = |name: &str| TopicName::new(name))]
    topic: TopicName,
    /// The group in which the instances elect their leader; also used as the leader's transactional id. All instances
    /// that share a topic must use the same group.
    #[arg(long, value_name = "NAME", default_value = DEFAULT_GROUP)]
    group: String,
    /// The name or IP address at which other instances reach this one. By default the address of --listen, or the
    /// machine's name.
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    advertise: Option<String>,
    #[command(flatten)]
    peer_tls: PeerOptions,
}

pub(crate) async fn run(arguments: Arguments) -> Result<ExitCode> {
    let Arguments { connection, listen, service, topic, group, .. } = arguments;
    let stop = service::start_process()?;
    let cluster = connection.watch_config()?;
    let login = match &arguments.login_config {
        Some(path) => Some(connection::watch_config(path)?),
        None => service.has_login(listen, &connection, &cluster.borrow())?.then(|| cluster.clone()),
    };
    let endpoints = service.bind(listen)?;
    let url = service.url(&endpoints)?;
    let peers = Peers {
        host: arguments.advertise.unwrap_or_else(|| default_host(listen)),
        port: endpoints.sockets.first().context("no socket is bound")?.local_addr()?.port(),
        tls: arguments.peer_tls.watch(service.tls_cert_file)?,
    };
    let (allow_anonymous, public_urls) = (service.allow_anonymous, service.public_url);
    let (peers, audit_output) = (Some(peers), AuditOutput::StandardOutput);
    let options = Options { cluster, login, allow_anonymous, public_urls, topic, group, peers, audit_output };
    service::serve("registry", odradek_registry_server::start(endpoints, options), &url, stop, Duration::ZERO).await
}

fn default_host(listen: SocketAddr) -> String {
    if listen.ip().is_unspecified() {
        rustix::system::uname().nodename().to_string_lossy().into_owned()
    } else {
        listen.ip().to_string()
    }
}
