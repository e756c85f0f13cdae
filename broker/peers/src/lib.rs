// SPDX-License-Identifier: Apache-2.0
//! Authenticated connections to the other brokers, which are opened on demand and reopened after a failure.
//!
//! This crate does network I/O on behalf of the server and the metadata node. Start reading at `Peers` in this file.
//!
//! Traffic is divided by kind into *lanes*. Each lane to each broker uses its own connection, so that slow requests on
//! one lane do not delay another lane: a heartbeat never waits behind a fetch of 10 MiB. A lane allows one request in
//! flight, and further callers wait in order until it is their turn or their deadline passes. Quorum messages do not
//! wait for a response, and are sent one after another (`quorum_lane`).
//!
//! - [`ControllerHandle`](controller::ControllerHandle) passes events to the metadata node of this process.
//! - [`ControllerClient`] sends requests to the active controller, whether it runs in this process or on another
//!   broker.
//! - [`authentication`], [`commands`] and [`quorum_messages`] implement the brokers' private messages, for both ends of
//!   a connection.
pub mod authentication;
pub mod commands;
pub mod controller;
mod controller_client;
mod controller_response;
mod discovery;
mod lane;
mod liveness;
mod losses;
mod probe;
mod quorum_lane;
pub mod quorum_messages;
mod replica_client;
mod transport;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use odradek_model::{BrokerId, BrokerIncarnation, ClusterId, DirectoryId, ProbeOutcome};
use odradek_net::log_rate_limiter::LogRateLimiter;
use odradek_platform::clock::Random;
use odradek_platform::failure::FatalFailure;
use odradek_quorum::quorum::Message;
use odradek_wire::client::ClientError;
use odradek_wire::client::tls::TlsClient;
use odradek_wire::private::PrivateApiKey;
use odradek_wire::{ErrorCode, frame};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

pub use odradek_wire::private::PeerRequest;

pub use authentication::{ClusterSecret, ClusterSecretError, PeerIdentity};
pub use commands::MalformedMessage;
use controller::QuorumNetwork;
pub use controller_client::{ControllerClient, ControllerClientError, Forwarded};
pub use controller_response::ControllerResponse;
use lane::{Address, LaneConnection};
use liveness::LivenessChecks;
use losses::Losses;
use quorum_lane::Outbox;
pub use transport::{PeerTransport, ResponseFrame};

/// The listener for brokers and the operator, the only one that accepts private messages.
pub const PRIVATE_LISTENER: &str = "PRIVATE";

/// A kind of traffic with its own connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PeerLane {
    /// Messages of the metadata quorum.
    Quorum,
    /// Heartbeats to the controller.
    Heartbeat,
    /// A broker's other requests to the controller.
    Control,
    /// Read barriers: a leader asks replicas to confirm its leadership.
    Leadership,
    /// Liveness checks.
    Liveness,
    /// Questions about how much of the metadata another broker has stored or applied.
    MetadataProgress,
    /// Verifications (KIP-890) that partitions request from a transaction coordinator.
    Transactions(u8),
    /// Markers of a transaction coordinator.
    Markers,
    /// Administrators' queries and checks of late transactions, which must not delay the broker's other requests.
    Admin,
    /// Questions of group coordinators to leaders, for the metrics.
    ConsumerLag,
    /// Calls to share coordinators.
    ShareState,
    /// Calls that initialise, reset or delete a share partition, to its leader, and previews of its stored state.
    ShareControl,
    /// Questions about share partitions for which a leader may have to read.
    ShareQuestions,
    /// Dead letters for a partition that another broker leads.
    DeadLetters,
    /// Reads of `_schemas`, for validated topics.
    Schemas,
    /// Client requests forwarded to the controller.
    Forwarding(u8),
    /// Fetches of followers that are in sync or nearly so, and other requests to leaders.
    Replication(u8),
    /// Fetches of replicas that a reassignment adds and that are far behind.
    Reassignment(u8),
    /// Reads of a damaged replica from another replica.
    Repair,
    /// Commits of uploads, which must not delay ISR changes on their way to the controller.
    TieredCommits,
    /// Requests of followers for the state with which they restart a tiered log.
    TieredState,
    /// Questions of a mirror's planner to leaders.
    MirrorProgress,
    /// Offsets that a mirror's planner gives to group coordinators.
    MirroredOffsets,
}

impl PeerLane {
    /// Maximum size of a response in bytes. A Fetch response is at most `fetch.max.bytes` (55 MiB) or one batch,
    /// which came in one request; other responses are as bounded as their requests.
    fn max_response_size(self) -> usize {
        match self {
            Self::Replication(_) | Self::Reassignment(_) | Self::Schemas | Self::Repair => {
                frame::MAX_REQUEST_SIZE + (56 << 20)
            }
            // A producer snapshot, with room for about a million producers.
            Self::TieredState => 64 << 20,
            Self::Quorum
            | Self::Heartbeat
            | Self::Control
            | Self::Leadership
            | Self::Liveness
            | Self::MetadataProgress
            | Self::Transactions(_)
            | Self::Markers
            | Self::Admin
            | Self::ConsumerLag
            | Self::ShareState
            | Self::ShareControl
            | Self::ShareQuestions
            | Self::DeadLetters
            | Self::TieredCommits
            | Self::MirrorProgress
            | Self::MirroredOffsets
            | Self::Forwarding(_) => frame::MAX_REQUEST_SIZE,
        }
    }
}

/// Why a request to another broker failed.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// Neither the configuration nor the metadata has an address of the broker, nor has the discovery found one.
    #[error("no address of broker {0} is known")]
    NoAddress(BrokerId),
    /// This broker cannot authenticate itself.
    #[error("this broker has no cluster secret")]
    NoSecret,
    /// No connection could be opened, or it broke before the request was sent.
    #[error("cannot connect: {0}")]
    Connect(#[source] ClientError),
    /// The other broker rejected this broker's authentication.
    #[error("broker {broker} rejected the authentication of this broker: {code}: {message}")]
    AuthenticationFailed {
        /// The other broker.
        broker: BrokerId,
        /// The error code.
        code: ErrorCode,
        /// The error message.
        message: String,
    },
    /// The broker answered a request in clear text with TLS.
    #[error("broker {0} accepts only connections with TLS; configure tls for this broker's listener PRIVATE too")]
    TlsRequired(BrokerId),
    /// The process at the broker's address did not prove that it knows the cluster secret.
    #[error("the process at the address of broker {0} does not know the cluster secret")]
    UntrustedPeer(BrokerId),
    /// The broker has an older version, which does not know the request. It was not sent.
    #[error("broker {broker} has a version that does not know the request {api}")]
    UnknownRequest {
        /// The other broker.
        broker: BrokerId,
        /// Name of the API.
        api: &'static str,
    },
    /// The request failed after it may have been sent in part.
    #[error(transparent)]
    Call(ClientError),
    /// The deadline has passed.
    #[error("no response within the deadline")]
    TimedOut {
        /// Whether the other broker may have received the request.
        may_have_arrived: bool,
    },
}

impl PeerError {
    /// Whether the other broker may have received and executed the request.
    pub fn may_have_arrived(&self) -> bool {
        match self {
            Self::Call(error) => !matches!(error, ClientError::NoCommonVersion { .. } | ClientError::Encode(_)),
            Self::TimedOut { may_have_arrived } => *may_have_arrived,
            Self::NoAddress(_)
            | Self::NoSecret
            | Self::Connect(_)
            | Self::AuthenticationFailed { .. }
            | Self::TlsRequired(_)
            | Self::UntrustedPeer(_)
            | Self::UnknownRequest { .. } => false,
        }
    }
}

/// Called when a connection to a broker is refused or reset. Must not block.
pub type OnConnectionLost = Arc<dyn Fn(BrokerId) + Send + Sync>;

/// Settings of [`Peers`].
pub struct PeersSettings {
    /// The identity that this broker authenticates with.
    pub identity: PeerIdentity,
    /// Certificates, if the connections are encrypted.
    pub tls: Option<Arc<TlsClient>>,
    /// Configured addresses of other brokers' private listeners. They take precedence over the metadata.
    pub addresses: BTreeMap<BrokerId, (String, u16)>,
    /// Source of challenges.
    pub random: Arc<dyn Random>,
    /// The runtime of the connections' tasks.
    pub runtime: Handle,
    /// Where these tasks report a panic.
    pub failure: Arc<FatalFailure>,
    /// Called when a connection is refused or reset.
    pub on_connection_lost: OnConnectionLost,
}

/// Connections to the other brokers.
pub struct Peers {
    identity: PeerIdentity,
    tls: Option<Arc<TlsClient>>,
    configured: BTreeMap<BrokerId, Address>,
    registered: RwLock<BTreeMap<BrokerId, Address>>,
    /// See [`Peers::discover`]. Only hints, since the answers are not authenticated.
    discovered: RwLock<BTreeMap<BrokerId, Address>>,
    /// The highest private API key of each broker, as of the newest connection to it.
    highest_keys: RwLock<BTreeMap<BrokerId, i16>>,
    random: Arc<dyn Random>,
    runtime: Handle,
    failure: Arc<FatalFailure>,
    on_connection_lost: OnConnectionLost,
    losses: Losses,
    liveness: LivenessChecks,
    warnings: LogRateLimiter,
    /// For tasks that must not keep this object alive.
    this: Weak<Self>,
    /// At most one for each broker.
    outboxes: Mutex<HashMap<BrokerId, Arc<Outbox>>>,
    /// At most one for each broker and lane.
    lanes: Mutex<Lanes>,
    /// Set only in a simulation.
    transport: OnceLock<Arc<dyn PeerTransport>>,
}

type Lanes = HashMap<(BrokerId, PeerLane), Arc<tokio::sync::Mutex<LaneConnection>>>;

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers").field("identity", &self.identity).finish_non_exhaustive()
    }
}

impl Peers {
    /// Creates the object without opening connections.
    pub fn new(settings: PeersSettings) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            identity: settings.identity,
            tls: settings.tls,
            configured: settings.addresses,
            registered: RwLock::default(),
            discovered: RwLock::default(),
            highest_keys: RwLock::default(),
            random: settings.random,
            runtime: settings.runtime,
            failure: settings.failure,
            on_connection_lost: settings.on_connection_lost,
            losses: Losses::default(),
            liveness: LivenessChecks::default(),
            warnings: LogRateLimiter::default(),
            this: Weak::clone(this),
            outboxes: Mutex::default(),
            lanes: Mutex::default(),
            transport: OnceLock::new(),
        })
    }

    /// For a broker whose cluster has no others.
    pub fn without_others(
        cluster_id: ClusterId,
        broker_id: BrokerId,
        random: Arc<dyn Random>,
        runtime: Handle,
    ) -> Arc<Self> {
        let broker = BrokerIncarnation { broker_id, incarnation: random.uuid().to_string() };
        let directory_id = DirectoryId(random.uuid());
        let identity = PeerIdentity { cluster_id, broker, directory_id, secret: None };
        Self::new(PeersSettings {
            identity,
            tls: None,
            addresses: BTreeMap::new(),
            random,
            runtime,
            failure: Arc::default(),
            on_connection_lost: Arc::new(|_| {}),
        })
    }

    /// The identity that this broker authenticates with.
    pub fn identity(&self) -> &PeerIdentity {
        &self.identity
    }

    /// Makes [`Self::call`] use this transport instead of sockets. Further calls have no effect.
    pub fn set_transport(&self, transport: Arc<dyn PeerTransport>) {
        let _ = self.transport.set(transport);
    }

    /// The certificates of the connections, if they are encrypted.
    pub fn tls(&self) -> Option<&Arc<TlsClient>> {
        self.tls.as_ref()
    }

    /// Sets the registered addresses of the brokers' private listeners. A connection to another address ends after
    /// its current request.
    pub fn set_addresses(&self, addresses: BTreeMap<BrokerId, (String, u16)>) {
        *self.registered.write() = addresses;
    }

    /// Sends one request on a lane and awaits the response, within the deadline. After a failure the next call
    /// reconnects, with a short back-off.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached, authentication fails, the broker does not know the request, or no valid
    /// response arrives in time. [`PeerError::may_have_arrived`] says whether the request may have been executed.
    pub async fn call<R: PeerRequest>(
        &self,
        to: BrokerId,
        lane: PeerLane,
        request: &R,
        deadline: Duration,
    ) -> Result<R::Response, PeerError> {
        let until = Instant::now() + deadline;
        let not_sent = PeerError::TimedOut { may_have_arrived: false };
        let connection = self.lane(to, lane);
        let Ok(mut connection) = timeout_at(until, connection.lock()).await else { return Err(not_sent) };
        if let Some(transport) = self.transport.get() {
            let left = until.saturating_duration_since(Instant::now());
            return transport::call(&**transport, (to, lane), request, left).await;
        }
        let Ok(ready) = timeout_at(until, connection.ready(self, to)).await else { return Err(not_sent) };
        let ready = ready?;
        // The broker would close the connection, which looks like the end of its process.
        if R::PRIVATE_API.is_some_and(|key| !self.knows_key(to, key)) {
            return Err(PeerError::UnknownRequest { broker: to, api: R::API });
        }
        let left = until.saturating_duration_since(Instant::now());
        match ready.call_peer(request, left, lane.max_response_size()).await {
            Ok(response) => Ok(response),
            Err(ClientError::TimedOut { .. }) => Err(PeerError::TimedOut { may_have_arrived: true }),
            Err(error) => {
                self.report_if_lost(to, &error);
                Err(PeerError::Call(error))
            }
        }
    }

    /// Closes the connections to a removed broker, each after its current request.
    pub fn close(&self, broker: BrokerId) {
        self.losses.remove(broker);
        self.liveness.remove(broker);
        self.highest_keys.write().remove(&broker);
        self.lock_lanes().retain(|(id, _), _| *id != broker);
        if let Some(outbox) = self.outboxes.lock().remove(&broker) {
            outbox.close();
        }
    }

    fn knows_key(&self, broker: BrokerId, key: PrivateApiKey) -> bool {
        let highest_keys = self.highest_keys.read();
        highest_keys.get(&broker).is_none_or(|highest| key.code() <= *highest)
    }

    fn outbox(&self, to: BrokerId) -> Arc<Outbox> {
        let mut outboxes = self.outboxes.lock();
        let outbox = outboxes.entry(to).or_insert_with(|| {
            let outbox = Arc::<Outbox>::default();
            let lane = quorum_lane::run(Weak::clone(&self.this), to, Arc::clone(&outbox));
            self.failure.spawn(&self.runtime, "quorum connection", lane);
            outbox
        });
        Arc::clone(outbox)
    }

    fn lane(&self, to: BrokerId, lane: PeerLane) -> Arc<tokio::sync::Mutex<LaneConnection>> {
        Arc::clone(self.lock_lanes().entry((to, lane)).or_default())
    }

    fn lock_lanes(&self) -> MutexGuard<'_, Lanes> {
        self.lanes.lock()
    }

    /// The addresses of a broker, the most reliable one first. A registered address may be the one of an earlier
    /// process.
    fn addresses(&self, broker: BrokerId) -> Vec<Address> {
        if let Some(configured) = self.configured.get(&broker) {
            return vec![configured.clone()];
        }
        let of = |known: &RwLock<BTreeMap<BrokerId, Address>>| known.read().get(&broker).cloned();
        of(&self.registered).into_iter().chain(of(&self.discovered)).collect()
    }

    fn random(&self) -> &dyn Random {
        self.random.as_ref()
    }

    fn log_connection_error(&self, broker: BrokerId, error: &PeerError) {
        // Wrong secrets, certificates and addresses need an administrator; other errors are transient.
        let needs_attention = match error {
            PeerError::NoSecret
            | PeerError::AuthenticationFailed { .. }
            | PeerError::TlsRequired(_)
            | PeerError::UntrustedPeer(_) => true,
            PeerError::Connect(ClientError::Io(error)) => lane::is_tls_error(error),
            _ => false,
        };
        if !needs_attention {
            tracing::debug!(%broker, %error, "cannot connect to broker; backing off");
        } else if let Some(suppressed) = self.warnings.admit() {
            tracing::warn!(%broker, %error, suppressed, "cannot authenticate the connection to broker; backing off");
        }
    }

    fn log_plaintext(&self, broker: BrokerId, error: &ClientError) {
        if let Some(suppressed) = self.warnings.admit() {
            tracing::warn!(%broker, %error, suppressed, "TLS to broker failed; connected in clear text");
        }
    }

    fn report_if_lost(&self, broker: BrokerId, error: &ClientError) {
        if lane::is_loss(error) {
            self.report_loss(broker);
        }
    }

    fn report_loss(&self, broker: BrokerId) {
        self.losses.record(broker, Instant::now());
        (self.on_connection_lost)(broker);
    }

    /// The brokers whose connections were first refused or reset after `moment`, and when that was. Excludes brokers
    /// that accepted a connection since.
    pub fn lost_since(&self, moment: Instant) -> Vec<(BrokerId, Instant)> {
        self.losses.since(moment)
    }

    /// Records that the controller did not react to the loss of a broker within the maximum wait.
    /// [`Self::lost_since`] ignores further losses of that broker for a while.
    pub fn suppress_loss(&self, broker: BrokerId) {
        self.losses.suppress(broker, Instant::now());
    }

    /// Notifies when a broker is lost or reachable again.
    pub fn losses(&self) -> watch::Receiver<impl Sized + use<>> {
        self.losses.changes()
    }
}

impl QuorumNetwork for Peers {
    fn send(&self, to: BrokerId, message: Message) {
        self.outbox(to).push(&message);
    }

    fn probe(&self, broker: BrokerId, done: Box<dyn FnOnce(ProbeOutcome) + Send>) {
        let peers = Weak::clone(&self.this);
        self.failure.spawn(&self.runtime, "probe", async move {
            let outcome = match peers.upgrade() {
                Some(peers) => peers.probe_process(broker).await,
                // This broker is stopping.
                None => ProbeOutcome::Silent,
            };
            done(outcome);
        });
    }
}

impl Drop for Peers {
    fn drop(&mut self) {
        for outbox in self.outboxes.lock().values() {
            outbox.close();
        }
    }
}
