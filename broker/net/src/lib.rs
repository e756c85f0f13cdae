// SPDX-License-Identifier: Apache-2.0
//! The network layer of a broker: listeners, connections with TLS and SASL, Kafka's frames, and the memory budgets that
//! limit what clients can make the broker allocate.
//!
//! This crate does the socket I/O. It reads requests, passes them to a [`Service`], and writes the responses in the
//! order of the requests. `odradek-server` implements the service, and `odradek-assembly` opens the listeners.
//!
//! Start reading at `Service` in this file, then follow a request through `listener.rs`, `connection.rs`, `frame.rs`
//! and `outgoing.rs`.
//!
//! This crate must not depend on the content of requests, nor on partitions, groups or metadata.
pub mod authorities;
pub mod budget;
pub mod connection;
pub mod connection_end;
pub mod connection_quota;
pub mod direct_wake;
pub mod eviction;
pub mod fair_queue;
mod flow;
pub mod frame;
pub mod joined_writes;
mod large_frame;
pub mod limit_warnings;
pub mod listener;
pub mod log_rate_limiter;
mod outgoing;
pub mod peer_auth;
pub mod sasl_session;
pub mod shared_limit;
pub mod throttle;
pub mod tls;
pub mod token_endpoint;
pub mod token_keys;
mod transport;
pub mod turns;

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use budget::Charge;
use bytes::Bytes;
use connection_end::ConnectionEnd;
use eviction::Eviction;
use fair_queue::ConnectionWork;
use joined_writes::JoinedWrites;
use odradek_model::{Account, Principal};
use odradek_security::acl::DecisionCache;
use odradek_security::sasl::TokenIdentity;
use odradek_wire::RequestEffect;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

pub use flow::Flow;
pub use outgoing::ResponsePart;
use peer_auth::{AuthenticatedPeer, PeerAuth};
use sasl_session::SaslSession;
use throttle::ConnectionThrottle;

/// The client libraries whose behaviour the broker takes into account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClientLibrary {
    Librdkafka,
    FranzGo,
    Java,
}

/// What a client says about itself. Each part is set once.
#[derive(Debug, Default)]
struct ClientNames {
    /// The client id in the first request.
    id: OnceLock<String>,
    /// Name and version.
    software: OnceLock<(String, String)>,
    /// Only if the software is a known library.
    library: OnceLock<ClientLibrary>,
}

/// A client may send names of 32 KiB. The longest usual ones are the client ids of Kafka Streams, with about 100 bytes.
const MAX_NAME_BYTES: usize = 256;

/// The part of a client's id, software or principal that a broker keeps for lists and labels.
pub fn shortened_name(name: &str) -> String {
    name[..name.floor_char_boundary(MAX_NAME_BYTES)].to_owned()
}

/// What the newest token of a connection says about its client. Clones follow each reauthentication.
#[derive(Debug, Clone, Default)]
pub struct CurrentToken(Arc<Mutex<Option<Arc<TokenIdentity>>>>);

impl CurrentToken {
    /// `None` if the client has not logged in with a token.
    pub fn get(&self) -> Option<Arc<TokenIdentity>> {
        self.0.lock().clone()
    }

    /// Replaces the groups and the other claims of the previous token.
    pub fn set(&self, identity: TokenIdentity) {
        *self.0.lock() = Some(Arc::new(identity));
    }
}

/// The connection of a request.
#[derive(Debug, Clone)]
pub struct ConnectionContext {
    /// Name of the listener, as configured.
    pub listener: Arc<str>,
    /// Address of the client.
    pub address: SocketAddr,
    /// Cancelled when the broker stops. Waiting requests then respond with what they have.
    pub stopping: CancellationToken,
    /// The broker that has authenticated itself on this connection, if any.
    pub auth: Arc<PeerAuth>,
    /// The SASL state, if the listener requires SASL.
    pub sasl: Option<Arc<SaslSession>>,
    /// The client's groups, among other claims.
    pub token: CurrentToken,
    /// What the ACLs have allowed the client in earlier requests.
    pub decisions: Arc<DecisionCache>,
    /// Whether the client has to prove the cluster secret, unless it is the operator. Only on the private listener.
    pub requires_cluster_secret: bool,
    /// Set when the client exceeds a quota.
    pub throttle: Arc<ConnectionThrottle>,
    /// Closes the connection when a limit that it shares with others requires that.
    pub eviction: Arc<Eviction>,
    /// Reports that the connection is closed.
    pub end: Arc<ConnectionEnd>,
    /// Decides when the connection lets others go first.
    pub work: Arc<ConnectionWork>,
    /// Decides whether a request shares its write with the next requests.
    pub writes: Arc<JoinedWrites>,
    /// Set by the service while a request waits in the memory that each connection may have without a charge.
    pub has_uncharged_wait: Arc<AtomicBool>,
    /// The monotonic time at which the service last rejected a batch that it had no room to remember, or `i64::MIN`.
    pub missed_refusal_ms: Arc<AtomicI64>,
    /// Why the client was refused, for the log.
    refusal: Arc<OnceLock<String>>,
    names: Arc<ClientNames>,
    /// Set once, when the client has authenticated itself. Clones share it.
    principal: Arc<OnceLock<Principal>>,
    /// The account of `principal`, so that requests do not copy its name.
    account: Arc<OnceLock<Account>>,
}

/// The principal of unauthenticated clients (`KafkaPrincipal.ANONYMOUS`).
static ANONYMOUS: LazyLock<Principal> = LazyLock::new(Principal::anonymous);

impl ConnectionContext {
    /// A new, unauthenticated connection.
    pub fn new(listener: Arc<str>, address: SocketAddr, stopping: CancellationToken) -> Self {
        Self {
            listener,
            address,
            stopping,
            auth: Arc::default(),
            sasl: None,
            token: CurrentToken::default(),
            decisions: Arc::default(),
            requires_cluster_secret: false,
            throttle: Arc::default(),
            eviction: Arc::default(),
            end: Arc::default(),
            work: Arc::default(),
            writes: Arc::default(),
            has_uncharged_wait: Arc::default(),
            missed_refusal_ms: Arc::new(AtomicI64::new(i64::MIN)),
            refusal: Arc::default(),
            names: Arc::default(),
            principal: Arc::default(),
            account: Arc::default(),
        }
    }

    /// Whether the client has to authenticate itself before other requests.
    pub fn must_authenticate(&self) -> bool {
        self.must_prove_cluster_secret() || self.sasl.as_ref().is_some_and(|sasl| !sasl.is_authenticated())
    }

    /// Whether the client has to authenticate itself as a broker before other requests.
    pub fn must_prove_cluster_secret(&self) -> bool {
        self.requires_cluster_secret
            && self.authenticated_peer().is_none()
            && self.principal().kind != Principal::OPERATOR
    }

    /// Stores why the client is refused. The log has it when the connection is closed. Must not contain secrets.
    pub fn set_refusal(&self, reason: String) {
        let _ = self.refusal.set(reason);
    }

    /// Why the client was refused, if it was.
    pub fn refusal(&self) -> Option<&str> {
        self.refusal.get().map(String::as_str)
    }

    /// Stores the client id of a request. Returns true for the first request of the connection, whose id is kept.
    pub fn set_client_id(&self, id: &str) -> bool {
        self.names.id.get().is_none() && self.names.id.set(shortened_name(id)).is_ok()
    }

    /// The client id in the first request.
    pub fn client_id(&self) -> &str {
        self.names.id.get().map_or("", String::as_str)
    }

    /// The name and version of the client's software, which are empty if the client has not sent them.
    pub fn client_software(&self) -> (&str, &str) {
        self.names.software.get().map_or(("", ""), |(name, version)| (name.as_str(), version.as_str()))
    }

    /// Stores the name and version of the client's software (KIP-511).
    pub fn set_client_software(&self, name: &str, version: &str) {
        self.names.software.get_or_init(|| (shortened_name(name), shortened_name(version)));
        // Clients that contain librdkafka have it in their version, for example 2.16.2-rdkafka-2.16.0. Confluent's
        // clients contain it even if they do not say so.
        let library = match name {
            _ if name.contains("rdkafka") || version.contains("rdkafka") => ClientLibrary::Librdkafka,
            _ if name.starts_with("confluent-kafka-") => ClientLibrary::Librdkafka,
            "kgo" => ClientLibrary::FranzGo,
            "apache-kafka-java" => ClientLibrary::Java,
            _ => return,
        };
        _ = self.names.library.set(library);
    }

    /// Whether the client has named librdkafka as its software.
    pub fn is_librdkafka(&self) -> bool {
        self.names.library.get() == Some(&ClientLibrary::Librdkafka)
    }

    /// Whether this client asks only one broker at a time for the records of a share group. librdkafka always does, and Java's
    /// client and franz-go do in the mode `record_limit`.
    pub fn asks_brokers_in_turn(&self, is_record_limit: bool) -> bool {
        self.names.library.get().is_some_and(|library| is_record_limit || *library == ClientLibrary::Librdkafka)
    }

    /// Whether this client requests metadata after a lost connection, and then no longer waits for a broker that is not
    /// listed: librdkafka, also within other clients, and franz-go. With Java's client and sarama this stopped the partitions of
    /// other brokers too, for 28 s: they seem to request the metadata from the silent broker.
    pub fn reconnects_when_broker_silent(&self) -> bool {
        matches!(self.names.library.get(), Some(ClientLibrary::Librdkafka | ClientLibrary::FranzGo))
    }

    /// The client's identity: anonymous until it has authenticated itself.
    pub fn principal(&self) -> &Principal {
        self.principal.get().unwrap_or(&ANONYMOUS)
    }

    /// The account that is charged for the state and the work that the client leaves behind.
    pub fn account(&self) -> Account {
        let Some(principal) = self.principal.get() else { return Account::COMMON };
        self.account.get_or_init(|| Account::of(principal)).clone()
    }

    /// Whose allowance of the broker the connection uses.
    pub fn flow(&self) -> Flow {
        Flow::new(self.principal.get(), self.address.ip())
    }

    /// Stores the identity that the client has proved. Returns false if the connection has another one already: it
    /// keeps its principal for life (KIP-368).
    pub fn authenticate(&self, principal: Principal) -> bool {
        match self.principal.set(principal) {
            Ok(()) => true,
            Err(other) => self.principal.get() == Some(&other),
        }
    }

    /// The broker at the other end, if it has authenticated itself.
    pub fn authenticated_peer(&self) -> Option<&AuthenticatedPeer> {
        self.auth.peer()
    }
}

/// A response ready for the socket. Records in it are not copied.
#[derive(Debug)]
pub struct EncodedResponse {
    /// Size prefix, header and body.
    pub parts: Vec<ResponsePart>,
    /// The memory charge of the response, held until it is written or counts as unread.
    pub charge: Option<Charge>,
}

/// The outcome of a request.
#[derive(Debug)]
pub enum RequestOutcome {
    /// Write the response, in the order of the requests.
    Reply(EncodedResponse),
    /// Write nothing (`acks=0`).
    NoResponse,
    /// Write the response, then close the connection.
    ReplyAndClose(EncodedResponse, CloseReason),
    /// Close the connection once the responses to earlier requests are written.
    Close(CloseReason),
}

impl RequestOutcome {
    /// Size of the response in memory.
    fn bytes_in_memory(&self) -> usize {
        let (Self::Reply(response) | Self::ReplyAndClose(response, _)) = self else { return 0 };
        let bytes = |part: &ResponsePart| if let ResponsePart::Bytes(bytes) = part { bytes.len() } else { 0 };
        response.parts.iter().map(bytes).sum()
    }
}

/// A request that was passed to the [`Service`].
pub enum StartedRequest {
    /// The outcome is known. This is the usual case and needs no future.
    Complete(RequestOutcome),
    /// The request waits. Meanwhile later requests of the connection are started unless they depend on it.
    Pending(Pin<Box<dyn Future<Output = RequestOutcome> + Send>>),
    /// The request is expensive, so that another thread starts it. Until then no later request of the connection is
    /// started.
    Starting(Pin<Box<dyn Future<Output = StartedRequest> + Send>>),
}

impl StartedRequest {
    /// Waits for the outcome.
    pub async fn outcome(mut self) -> RequestOutcome {
        loop {
            self = match self {
                Self::Complete(outcome) => return outcome,
                Self::Pending(future) => return future.await,
                Self::Starting(future) => future.await,
            };
        }
    }
}

/// Handles requests.
pub trait Service: Send + Sync + 'static {
    /// What the request in `frame` changes.
    fn effect(&self, frame: &[u8]) -> RequestEffect;

    /// Starts the request in `frame`, which has no size prefix. Called in the order in which the requests of a
    /// connection arrived. Appended records must have their position in the log when this returns. Must not block.
    ///
    /// The frame's memory stays charged until its last slice is dropped, so a request that waits for other clients
    /// must not keep a slice.
    fn start(&self, frame: Bytes, connection: &ConnectionContext) -> StartedRequest;

    /// Whether to refuse a new connection because there were too many from this address. It is then closed after this
    /// time, since the client could connect again at once.
    fn refuse_connection(&self, _listener: &str, _address: IpAddr) -> Option<Duration> {
        None
    }

    /// Whether the client administers the cluster, so that it gets a connection even if the broker is full.
    fn is_administrator(&self, _connection: &ConnectionContext) -> bool {
        false
    }

    /// Waits until the client has to connect again so that it requests new metadata, and returns the reason: with
    /// [`CloseReason::Isolated`] at once, otherwise after the responses to its requests.
    fn must_reconnect(&self, _connection: &ConnectionContext) -> impl Future<Output = CloseReason> + Send {
        std::future::pending()
    }

    /// Whether a client that sends no requests still needs this connection, which is then not closed as idle.
    fn is_in_use(&self, _connection: &ConnectionContext) -> bool {
        false
    }

    /// Called when a connection has ended, after its last call of [`Self::start`].
    fn connection_closed(&self, _connection: &ConnectionContext) {}
}

/// Why a connection was closed; the label of `odradek_connections_closed_total`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CloseReason {
    /// The client closed the connection.
    Client,
    /// No request for `connections.max.idle.ms`.
    Idle,
    /// The broker is stopping.
    Stopping,
    /// More connections than `max.connections`, and none of them can be displaced.
    TooManyConnections,
    /// The broker was full, and another client has taken the place of this connection, whose account had the most.
    TooManyOfAccount,
    /// More connections from the address than `max.connections.per.ip`.
    TooManyFromAddress,
    /// The client was the slowest to authenticate itself when there were too many connections.
    Displaced,
    /// More new connections from the address than its quota allows.
    ConnectionRate,
    /// A frame size outside the allowed range: a request that is too large, or no Kafka client (e.g. TLS or HTTP).
    BadSize,
    /// The client closed the connection within a frame, or was too slow to send it.
    Truncated,
    /// The client stopped in the middle of a request while others waited for the memory.
    SlowRequest,
    /// A request that cannot be decoded.
    Malformed,
    /// The names and partitions of a request need more memory than one request may have.
    ListsTooLong,
    /// An unsupported API key or version.
    UnknownRequest,
    /// The client did not read a response in time.
    SlowReader,
    /// A Produce request with `acks=0` failed. Closing the connection is the only way to tell the client.
    FailedWithoutAcks,
    /// The TLS handshake failed: wrong protocol, an invalid certificate, or not completed in time.
    TlsFailed,
    /// A client or broker failed to authenticate itself.
    AuthenticationFailed,
    /// A client did not authenticate itself in time or sent another request before, or a private request from a peer
    /// that is not authenticated as the broker it acts for.
    NotAuthenticated,
    /// The client did not authenticate itself again in time (KIP-368).
    SessionExpired,
    /// The password of the authenticated user was removed, or the last ACL of a ServiceAccount.
    UserRemoved,
    /// The broker cannot confirm that it still leads the partition to read from. The client has to find the leader
    /// again.
    Unconfirmed,
    /// The broker can reach no other one, so its metadata is old.
    Isolated,
    /// Another broker no longer responds, and the client may be waiting for it.
    BrokerSilent,
    /// The cluster is being restored from a backup, and serves no clients yet.
    Restoring,
    /// A request handler panicked.
    Panic,
    /// A socket error.
    Io,
}

impl CloseReason {
    /// All reasons.
    pub const ALL: [Self; 27] = [
        Self::Client,
        Self::Idle,
        Self::Stopping,
        Self::TooManyConnections,
        Self::TooManyOfAccount,
        Self::TooManyFromAddress,
        Self::Displaced,
        Self::ConnectionRate,
        Self::BadSize,
        Self::Truncated,
        Self::SlowRequest,
        Self::Malformed,
        Self::ListsTooLong,
        Self::UnknownRequest,
        Self::SlowReader,
        Self::FailedWithoutAcks,
        Self::TlsFailed,
        Self::AuthenticationFailed,
        Self::NotAuthenticated,
        Self::SessionExpired,
        Self::UserRemoved,
        Self::Unconfirmed,
        Self::Isolated,
        Self::BrokerSilent,
        Self::Restoring,
        Self::Panic,
        Self::Io,
    ];

    /// The label in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Idle => "idle",
            Self::Stopping => "stopping",
            Self::TooManyConnections => "too_many_connections",
            Self::TooManyOfAccount => "too_many_of_account",
            Self::TooManyFromAddress => "too_many_from_address",
            Self::Displaced => "displaced",
            Self::ConnectionRate => "connection_rate",
            Self::BadSize => "bad_size",
            Self::Truncated => "truncated",
            Self::SlowRequest => "slow_request",
            Self::Malformed => "malformed",
            Self::ListsTooLong => "lists_too_long",
            Self::UnknownRequest => "unknown_request",
            Self::SlowReader => "slow_reader",
            Self::FailedWithoutAcks => "failed_without_acks",
            Self::TlsFailed => "tls_failed",
            Self::AuthenticationFailed => "authentication_failed",
            Self::NotAuthenticated => "not_authenticated",
            Self::SessionExpired => "session_expired",
            Self::UserRemoved => "user_removed",
            Self::Unconfirmed => "unconfirmed",
            Self::Isolated => "isolated",
            Self::BrokerSilent => "broker_silent",
            Self::Restoring => "restoring",
            Self::Panic => "panic",
            Self::Io => "io",
        }
    }

    /// The limit that the client has exceeded, for the log.
    pub fn limit(self) -> Option<&'static str> {
        match self {
            Self::TooManyConnections | Self::TooManyOfAccount => Some("max.connections"),
            Self::TooManyFromAddress => Some("max.connections.per.ip"),
            Self::Displaced => Some("connections without authentication"),
            Self::ConnectionRate => Some("connection_creation_rate"),
            Self::BadSize => Some("socket.request.max.bytes"),
            Self::SlowRequest => Some("memory for requests"),
            Self::ListsTooLong => Some("memory for the lists of a request"),
            Self::SlowReader => Some("time to read a response"),
            _ => None,
        }
    }

    /// Whether to log it as a warning.
    pub fn is_suspicious(self) -> bool {
        !matches!(self, Self::Client | Self::Idle | Self::Stopping | Self::Restoring | Self::Io)
    }
}
