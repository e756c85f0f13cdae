// SPDX-License-Identifier: Apache-2.0
//! Brokers on real sockets, each with a private listener and one for clients, and a fake controller.
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, mpsc};

use odradek_harness::TIMEOUT;
use odradek_model::{BrokerId, BrokerIncarnation, ClusterId, DirectoryId};
use odradek_net::budget::Budget;
use odradek_net::listener::{Listener, ListenerSecurity};
use odradek_peers::controller::{ControllerInbox, ControllerStatus, NextEvent, NodeEvent, channel};
use odradek_peers::{ClusterSecret, PRIVATE_LISTENER, PeerIdentity, Peers, PeersSettings};
use odradek_server::broker::{Broker, BrokerParts};
use odradek_wire::client::tls::TlsClient;
use odradek_wire::client::{ClientOptions, Connection};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use super::listeners::{broker_listener, serve};
use super::{Folder, ManualClock, SequentialRandom};

pub(crate) const SECRET: &[u8] = b"the secret of this cluster";

pub(crate) fn identity(id: i32, cluster: &str, secret: &[u8]) -> PeerIdentity {
    PeerIdentity {
        cluster_id: ClusterId::new(cluster).unwrap(),
        broker: BrokerIncarnation { broker_id: BrokerId(id), incarnation: format!("process-{id}") },
        directory_id: DirectoryId(Uuid::from_u128(id as u128)),
        secret: Some(ClusterSecret::new(secret).unwrap()),
    }
}

/// Connections of a broker with this identity, and a receiver of lost brokers.
pub(crate) fn peers(identity: PeerIdentity) -> (Arc<Peers>, mpsc::Receiver<BrokerId>) {
    peers_with(identity, None)
}

/// Like [`peers`], with certificates.
pub(crate) fn peers_with(
    identity: PeerIdentity,
    tls: Option<Arc<TlsClient>>,
) -> (Arc<Peers>, mpsc::Receiver<BrokerId>) {
    let (lost, losses) = mpsc::channel();
    let settings = PeersSettings {
        identity,
        tls,
        addresses: BTreeMap::new(),
        random: Arc::new(SequentialRandom::starting_at(1 << 20)),
        runtime: Handle::current(),
        failure: Arc::default(),
        on_connection_lost: Arc::new(move |broker| lost.send(broker).unwrap_or_default()),
    };
    (Peers::new(settings), losses)
}

/// A broker with a private listener and one for clients.
pub(crate) struct TestBroker {
    pub(crate) broker: Arc<Broker>,
    pub(crate) inbox: Option<ControllerInbox>,
    pub(crate) private: SocketAddr,
    pub(crate) plain: SocketAddr,
    pub(crate) requests: Arc<Budget>,
    pub(crate) stopping: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

impl TestBroker {
    pub(crate) async fn start(id: i32) -> Self {
        Self::start_with(id, ListenerSecurity::default()).await
    }

    /// Starts a broker whose private listener has these certificates.
    pub(crate) async fn start_with(id: i32, private: ListenerSecurity) -> Self {
        Self::new(id, &[], private, ListenerSecurity::default()).await
    }

    /// Starts a broker with these settings, whose listener for clients has this security.
    pub(crate) async fn start_for_clients(id: i32, settings: &[(&str, &str)], clients: ListenerSecurity) -> Self {
        Self::new(id, settings, ListenerSecurity::default(), clients).await
    }

    async fn new(id: i32, settings: &[(&str, &str)], private: ListenerSecurity, clients: ListenerSecurity) -> Self {
        let (controller, inbox) = channel();
        let (peers, _) = peers(identity(id, "test", SECRET));
        let broker =
            Broker::new(BrokerParts { controller, peers, ..Folder::new().parts(id, ManualClock::new(), settings) });
        let (requests, stopping, tasks) = (Budget::new(8 << 20), CancellationToken::new(), TaskTracker::new());
        let listener = |name: &str, security| Listener {
            name: name.into(),
            security,
            tasks: tasks.clone(),
            stopping: stopping.clone(),
            ..broker_listener(&broker, &requests)
        };
        let private = serve(listener(PRIVATE_LISTENER, private)).await;
        let plain = serve(listener("plain", clients)).await;
        Self { broker, inbox: Some(inbox), private, plain, requests, stopping, tasks }
    }

    pub(crate) fn connect_to(&self, others: &[&Self]) {
        self.broker.cluster.peers.set_addresses(others.iter().map(|other| other.entry()).collect());
    }

    pub(crate) fn entry(&self) -> (BrokerId, (String, u16)) {
        (self.broker.id, (self.private.ip().to_string(), self.private.port()))
    }

    /// Handles the events of this broker's metadata node on a thread, as the real node does.
    pub(crate) fn run_controller(
        &mut self,
        status: ControllerStatus,
        mut answer: impl FnMut(NodeEvent) + Send + 'static,
    ) {
        self.run_changing_controller(status, move |ask, _| answer(ask));
    }

    /// The same, but `answer` can publish another status.
    pub(crate) fn run_changing_controller(
        &mut self,
        status: ControllerStatus,
        mut answer: impl FnMut(NodeEvent, &ControllerInbox) + Send + 'static,
    ) {
        let inbox = self.inbox.take().unwrap();
        inbox.publish_status(status);
        std::thread::spawn(move || {
            loop {
                match inbox.next(TIMEOUT) {
                    NextEvent::Event(ask) => answer(ask, &inbox),
                    NextEvent::TimedOut => {}
                    NextEvent::Closed => return,
                }
            }
        });
    }
}

pub(crate) async fn connect(address: SocketAddr) -> Connection {
    Connection::connect(address, ClientOptions::default()).await.unwrap()
}
