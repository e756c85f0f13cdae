// SPDX-License-Identifier: Apache-2.0
//! Closes the connections of clients that would otherwise wait for a silent broker until their requests time out, which
//! takes 30 to 60 s by default.
//!
//! A client that loses a connection requests metadata, and so finds the new leaders. There are two cases:
//!
//! - Another broker has lost its power or network, so it cannot close its connections. Once it is fenced, the remaining
//!   brokers close their own connections to the clients that this helps.
//! - This broker cannot reach any other broker. Its partitions then get new leaders without its knowledge, so it
//!   refuses clients.
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::Image;
use odradek_model::ProbeOutcome;
use odradek_net::{CloseReason, ConnectionContext};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Cluster;

/// How long an isolated broker refuses clients. They try another broker within a second. Afterwards this broker may be the
/// only one that is left, and clients can read its partitions.
const REFUSAL: Duration = Duration::from_secs(3);
/// A broker that is alive proves it within some milliseconds, the machine of a killed one refuses the connection, and a voter
/// replaces a killed controller in less than this time. A wrong result costs clients one reconnection.
const RESPONSE_TIME: Duration = Duration::from_millis(200);
/// Pause between checks without contact with the controller.
const PAUSE: Duration = Duration::from_secs(1);
/// The clients of a silent broker connect again within this time, not all at once: 10,000 TLS handshakes take about 2 s of
/// a processor.
const RECONNECTION_TIME: Duration = Duration::from_millis(500);
/// The pause between checks of a connection that is in use doubles up to this time, since a job can take hours. Clients give
/// up on a silent broker by themselves after about as long.
const MAX_IN_USE_PAUSE: Duration = Duration::from_secs(30);

/// When clients have to connect again.
#[derive(Debug, Default)]
pub(crate) struct Reconnections {
    /// Whether clients are refused because this broker can reach no other one.
    is_isolated: watch::Sender<bool>,
    /// Notifies when a silent broker is fenced.
    broker_silent: watch::Sender<()>,
}

impl Reconnections {
    /// Waits until the client has to connect again. A silent broker closes no connection while `is_in_use` returns true,
    /// because workers of queues drop the acknowledgements that they were about to send when they lose a connection.
    pub(crate) async fn must_reconnect(&self, client: &ConnectionContext, is_in_use: impl Fn() -> bool) -> CloseReason {
        let (mut is_isolated, mut broker_silent) = (self.is_isolated.subscribe(), self.broker_silent.subscribe());
        let after_silence = async {
            // The senders live as long as the broker.
            while broker_silent.changed().await.is_ok() && !client.reconnects_when_broker_silent() {}
            sleep(RECONNECTION_TIME * u32::from(client.address.port()) / u32::from(u16::MAX)).await;
            let mut pause = RESPONSE_TIME;
            while is_in_use() {
                sleep(pause).await;
                pause = (pause * 2).min(MAX_IN_USE_PAUSE);
            }
        };
        tokio::select! {
            biased;
            () = async { _ = is_isolated.wait_for(|is_isolated| *is_isolated).await } => CloseReason::Isolated,
            () = after_silence => CloseReason::BrokerSilent,
        }
    }
}

impl Cluster {
    /// Closes the connections of clients if a broker was fenced that does not respond. One that was killed has closed its own
    /// connections, and its machine refuses new ones.
    pub(crate) fn reconnect_clients_of_silent_brokers(&self, before: &Image, image: &Image) {
        let was_active = |id| before.broker(id).is_some_and(|member| member.is_active());
        for fenced in
            image.brokers().filter(|member| member.fenced && member.id != self.broker_id && was_active(member.id))
        {
            let (peers, reconnections, id) = (Arc::clone(&self.peers), Arc::clone(&self.reconnections), fenced.id);
            self.failure.spawn(&self.runtime, "check of a fenced broker", async move {
                if timeout(RESPONSE_TIME, peers.probe_process(id)).await.is_err() {
                    tracing::info!(broker = %id, "closing connections, so that clients of the silent broker find the new leaders");
                    reconnections.broker_silent.send_replace(());
                }
            });
        }
    }

    /// Refuses clients for a while when this broker can reach no other one. Returns at `stopping`.
    pub(crate) async fn refuse_clients_when_isolated(self: Arc<Self>, stopping: CancellationToken) {
        let watch = async {
            let mut status = self.controller.status();
            while status.wait_for(|status| !status.in_contact).await.is_ok() {
                if self.is_isolated().await && !status.borrow().in_contact {
                    tracing::warn!("no other broker can be reached; clients are refused for {REFUSAL:?}");
                    self.reconnections.is_isolated.send_replace(true);
                    let _ = timeout(REFUSAL, status.wait_for(|status| status.in_contact)).await;
                    self.reconnections.is_isolated.send_replace(false);
                    if status.wait_for(|status| status.in_contact).await.is_err() {
                        return;
                    }
                }
                sleep(PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = stopping.cancelled() => {}
            () = watch => {}
        }
    }

    /// Whether there are other brokers, and none of them responds.
    async fn is_isolated(&self) -> bool {
        let mut probes = JoinSet::new();
        for other in self.image().brokers().filter(|other| !other.fenced && other.id != self.broker_id) {
            let (peers, id) = (Arc::clone(&self.peers), other.id);
            probes.spawn_on(async move { peers.probe_process(id).await }, &self.runtime);
        }
        let has_others = !probes.is_empty();
        let one_responds = async {
            while let Some(outcome) = probes.join_next().await {
                if outcome.is_ok_and(|outcome| outcome == ProbeOutcome::Alive) {
                    return;
                }
            }
            std::future::pending::<()>().await;
        };
        has_others && timeout(RESPONSE_TIME, one_responds).await.is_err()
    }
}
