// SPDX-License-Identifier: Apache-2.0
//! A REST proxy with a planted bug, for the tests in `tests/clients/tests/clients/rest_proxy/faults/planted.rs`.
//!
//! Those tests kill proxies, so each proxy has to be a process. The process cannot be `odradek`, because that program must
//! offer no way to switch on a bug that loses records.

use std::net::{SocketAddr, TcpListener};

use anyhow::{Result, bail};
use clap::Parser;
use odradek_client::ClientConfig;
use odradek_model::TopicName;
use odradek_rest_proxy::{DEFAULT_INSTANCE_TOPIC, Options, PlantedBug};
use odradek_service::Endpoints;
use tokio::sync::watch;

/// Runs in place of the command line `odradek rest-proxy ...` that follows it, and has the options that the tests use.
#[derive(Parser)]
struct Arguments {
    /// The name of the bug to switch on. Without it, the proxy is correct.
    #[arg(long, value_parser = parse_bug)]
    bug: Option<PlantedBug>,
    /// The path of `odradek` and the word `rest-proxy`, which are ignored.
    #[arg(num_args = 2, required = true)]
    replaced_command: Vec<String>,
    #[arg(short)]
    bootstrap_server: String,
    #[arg(long, value_delimiter = ',')]
    peers: Vec<SocketAddr>,
    #[arg(long)]
    listen: SocketAddr,
    #[arg(long)]
    metrics_listen: SocketAddr,
}

fn parse_bug(name: &str) -> Result<PlantedBug, &'static str> {
    let all = [PlantedBug::LatestResolvedAgain, PlantedBug::CommitBeforeDelivery, PlantedBug::ProducerIdKept];
    all.into_iter().find(|bug| format!("{bug:?}") == name).ok_or("the proxy has no planted bug with this name")
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let Arguments { bug, bootstrap_server, peers, listen, metrics_listen, .. } = Arguments::parse();
    tracing_subscriber::fmt().with_ansi(false).init();
    let bootstrap = bootstrap_server.split(',').map(str::to_owned).collect();
    let (_sender, cluster) = watch::channel(ClientConfig::plaintext(bootstrap));
    let mut options = Options::new(cluster);
    options.instance_topic = Some(TopicName::new(DEFAULT_INSTANCE_TOPIC)?);
    options.peers = peers.iter().map(|peer| (peer.ip().to_string(), peer.port())).collect();
    options.planted.bug = bug;
    let mut endpoints = Endpoints::plain(vec![TcpListener::bind(listen)?]);
    endpoints.metrics = Some(TcpListener::bind(metrics_listen)?);
    let server = odradek_rest_proxy::start(endpoints, options)?;
    server.failed().await;
    bail!("the proxy has stopped, for the reason above")
}
