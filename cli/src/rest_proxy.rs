// SPDX-License-Identifier: Apache-2.0
//! `odradek rest-proxy`: serves the proxy of `odradek-rest-proxy` for a cluster. This file defines the options.
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use odradek_assembly::threads::raise_open_files;
use odradek_model::TopicName;
use odradek_rest_proxy::{DEFAULT_INSTANCE_TOPIC, Dialect, Options};
use odradek_service::{Network, PublicUrl};

use crate::connection::ClusterOptions;
use crate::connection::registry::RegistryAddress;
use crate::duration::parse_delay;
use crate::service::peers::{PeerOptions, parse_host};
use crate::service::{self, ServiceOptions};

/// The port that Confluent's clients and tutorials expect.
pub(crate) const DEFAULT_PORT: u16 = 8082;
/// The default of `--stop-delay` for one of several replicas: the interval of HAProxy's health checks.
const REPLICA_STOP_DELAY: Duration = Duration::from_secs(2);

const EXAMPLES: &str = "\
Examples:
  Serve a cluster to this machine:
    odradek rest-proxy --bootstrap-server kafka.example.com:9092 --listen 127.0.0.1:8082

  One of two replicas behind a load balancer; callers log in with their accounts of the cluster:
    odradek rest-proxy --command-config client.properties --listen 0.0.0.0:8082 --login --peers proxy-1,proxy-2

  Convert Avro, JSON Schema and Protobuf, and let a web application call the proxy:
    odradek rest-proxy --listen 127.0.0.1:8082 --registry http://localhost:8081 --cors-origin http://localhost:3000

  Replace Strimzi's HTTP Bridge:
    odradek rest-proxy --listen 127.0.0.1:8082 --dialect strimzi";

/// Serve a REST proxy, which writes and reads records over HTTP.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Address and port for callers; port 0 selects a free one. A non-loopback address needs a login
    /// or --allow-anonymous.
    #[arg(long, value_name = "ADDR", default_value_t = SocketAddr::from((Ipv4Addr::LOCALHOST, DEFAULT_PORT)))]
    listen: SocketAddr,
    #[command(flatten)]
    service: ServiceOptions,
    /// Authenticate callers at the listener in this file instead of the one in --command-config. The file needs no
    /// credentials.
    #[arg(long, value_name = "FILE", conflicts_with = "allow_anonymous")]
    login_config: Option<PathBuf>,
    /// Allow web pages from this origin to call the proxy (CORS); may be repeated.
    #[arg(long, value_name = "URL")]
    cors_origin: Vec<PublicUrl>,
    /// Address or network of a load balancer whose X-Forwarded-For header is trusted, so that failed logins are counted
    /// per caller; may be repeated.
    #[arg(long, value_name = "CIDR")]
    trusted_proxy: Vec<Network>,
    /// What a consumer of API v2 commits: the last processed offset (confluent), or the next one (strimzi).
    #[arg(long, value_enum, default_value_t = DialectName::Confluent)]
    dialect: DialectName,
    /// The topic with the consumer instances. The first instance creates it, with the account of --command-config.
    #[arg(long, value_name = "NAME", default_value = DEFAULT_INSTANCE_TOPIC, value_parser = |name: &str| TopicName::new(name))]
    instance_topic: TopicName,
    /// A consumer instance expires after this time without requests, at least 1s. In Strimzi's dialect it only leaves
    /// its group then, and expires a day later.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_delay)]
    instance_timeout: Duration,
    /// All replicas, by default on the port of --listen; a name may have many addresses. Consumer instances and
    /// queues need this behind a load balancer. Requests are forwarded only to these addresses.
    #[arg(long, value_name = "HOST[:PORT],...", value_delimiter = ',', value_parser = parse_peer)]
    peers: Vec<(String, Option<u16>)>,
    #[command(flatten)]
    peer_tls: PeerOptions,
    /// How long requests are still served after a signal, while /readyz fails. By default 2s with --peers, otherwise 0s.
    #[arg(long, value_name = "DURATION", value_parser = parse_delay)]
    stop_delay: Option<Duration>,
    #[command(flatten)]
    connection: ClusterOptions,
    #[command(flatten)]
    registry: RegistryAddress,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum DialectName {
    Confluent,
    Strimzi,
}

fn parse_peer(text: &str) -> Result<(String, Option<u16>), &'static str> {
    let with_port = || {
        let (host, port) = text.rsplit_once(':')?;
        Some((parse_host(host).ok()?, Some(port.parse().ok()?)))
    };
    parse_host(text).ok().map(|host| (host, None)).or_else(with_port).ok_or("expected HOST or HOST:PORT")
}

pub(crate) async fn run(arguments: Arguments) -> Result<ExitCode> {
    let Arguments { connection, listen, service, peers, .. } = arguments;
    let stop = service::start_process()?;
    raise_open_files();
    let cluster = connection.watch_config()?;
    let other_listener = arguments.login_config.as_deref().map(ClusterOptions::of_file);
    let login = match &other_listener {
        Some(listener) => Some(listener.watch_config()?),
        None => service.has_login(listen, &connection, &cluster.borrow())?.then(|| cluster.clone()),
    };
    let registry = if login.is_some() {
        arguments.registry.watch_for_callers(&connection, other_listener.as_ref().unwrap_or(&connection)).await?
    } else {
        arguments.registry.watch(&connection).await?
    };
    let has_own_account = login.is_none() || other_listener.is_some() || cluster.borrow().sasl.is_some();
    if !has_own_account && !peers.is_empty() {
        tracing::warn!("--command-config has no account; each consumer instance is known to only one replica");
    }
    let endpoints = service.bind(listen)?;
    let url = service.url(&endpoints)?;
    let own_port = endpoints.sockets.first().context("no socket is bound")?.local_addr()?.port();
    let stop_delay = arguments.stop_delay.unwrap_or(if peers.is_empty() { Duration::ZERO } else { REPLICA_STOP_DELAY });
    let options = Options {
        login,
        allow_anonymous: service.allow_anonymous,
        public_urls: service.public_url,
        cors_origins: arguments.cors_origin,
        trusted_proxies: arguments.trusted_proxy,
        dialect: match arguments.dialect {
            DialectName::Confluent => Dialect::Confluent,
            DialectName::Strimzi => Dialect::Strimzi,
        },
        instance_topic: has_own_account.then_some(arguments.instance_topic),
        instance_timeout: arguments.instance_timeout.max(Duration::from_secs(1)),
        registry,
        peers: peers.into_iter().map(|(host, port)| (host, port.unwrap_or(own_port))).collect(),
        peer_tls: arguments.peer_tls.watch(service.tls_cert_file)?,
        ..Options::new(cluster)
    };
    service::serve("rest-proxy", odradek_rest_proxy::start(endpoints, options), &url, stop, stop_delay).await
}
