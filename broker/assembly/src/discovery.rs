// SPDX-License-Identifier: Apache-2.0
//! Finds the other brokers through DNS if the configuration does not list them
//! (docs/protocol/coordination.md, "Discovery").
//!
//! The lookups run while this broker is starting, and whenever it has no contact with a controller.
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use odradek_peers::controller::NodeEvent;
use odradek_platform::health::Phase;
use odradek_server::broker::Broker;
use tokio::net::lookup_host;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::config::Discovery;

/// Timeout of a lookup. Resolvers repeat a lost query after a few seconds.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after the first lookup. It doubles up to [`MAX_PAUSE`]: 200 brokers that start together then cause 200
/// lookups, and 200 connections to each broker, a second.
const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Time after which a warning says that the lookups do not find this broker. Name servers cache answers for 30 s.
const WARN_AFTER: Duration = Duration::from_secs(30);

/// Runs until `stopped`. Tells the metadata node which brokers exist.
pub(crate) async fn run(broker: Arc<Broker>, discovery: Discovery, stopped: CancellationToken) {
    let (mut pause, mut is_settled, mut has_warned) = (MIN_PAUSE, false, false);
    let begun = Instant::now();
    loop {
        let was_settled = is_settled;
        is_settled =
            broker.platform.health.phase() != Phase::Starting && broker.cluster.controller.status().borrow().in_contact;
        if !is_settled {
            if was_settled {
                pause = MIN_PAUSE;
            }
            let addresses = look_up(&discovery).await;
            let brokers = broker.cluster.peers.discover(addresses.iter().flatten().copied()).await;
            // If this broker is not listed, the answer is older than its start, and others may be missing too.
            let is_complete = brokers.contains(&broker.id);
            if !is_complete && !has_warned && begun.elapsed() >= WARN_AFTER {
                has_warned = true;
                tracing::warn!(
                    host = discovery.host,
                    ?addresses,
                    "the discovery does not find this broker; a broker with an empty data folder waits until it does"
                );
            }
            broker.cluster.controller.send_outcome(NodeEvent::BrokersDiscovered { brokers, is_complete });
        } else if !was_settled {
            // From now on the registrations name all brokers and their addresses.
            broker.cluster.peers.forget_discovered();
            let brokers = BTreeSet::new();
            broker.cluster.controller.send_outcome(NodeEvent::BrokersDiscovered { brokers, is_complete: true });
        }
        tokio::select! {
            () = tokio::time::sleep(pause) => pause = (2 * pause).min(MAX_PAUSE),
            () = stopped.cancelled() => return,
        }
    }
}

/// The addresses of all brokers. A headless Service without pods has none, or no DNS name.
async fn look_up(Discovery { host, port }: &Discovery) -> io::Result<BTreeSet<SocketAddr>> {
    Ok(timeout(LOOKUP_TIMEOUT, lookup_host((host.as_str(), *port))).await??.collect())
}
