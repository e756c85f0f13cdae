// SPDX-License-Identifier: Apache-2.0
//! Accepts connections and spawns a task for each.
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use odradek_platform::failure::catch_panic;
use odradek_security::service_account;
use odradek_wire::client::tls::channel_binding;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connection::{ConnectionLimits, serve};
use super::connection_quota::{ConnectionPermit, ConnectionQuota};
use super::direct_wake::run_connection;
use super::eviction::Eviction;
use super::limit_warnings::LimitWarnings;
use super::log_rate_limiter::LogRateLimiter;
use super::sasl_session::{SaslSession, SaslSettings};
use super::tls::TlsServer;
use super::transport::{TlsStream, Transport};
use super::{CloseReason, ConnectionContext, Service, token_endpoint};

/// Observes connections, for metrics.
pub trait ConnectionObserver: Send + Sync + 'static {
    /// A connection was accepted on the listener.
    fn opened(&self, listener: &str);
    /// A connection of the listener was closed.
    fn closed(&self, listener: &str, reason: CloseReason);
}

/// How the clients of a listener connect and prove their identity. By default in clear text, and not at all.
#[derive(Debug, Clone, Default)]
pub struct ListenerSecurity {
    /// Certificates, if connections are encrypted.
    pub tls: Option<Arc<TlsServer>>,
    /// Whether connections without TLS are accepted too.
    pub allows_plaintext: bool,
    /// Mechanisms, if clients authenticate themselves by SASL. Their certificates do not count then.
    pub sasl: Option<Arc<SaslSettings>>,
    /// Whether only the operator and clients that prove the cluster secret get responses. Only for the private
    /// listener.
    pub requires_cluster_secret: bool,
    /// Whether certificates with the names of Kubernetes are rejected, because another listener accepts ServiceAccounts.
    pub reserves_names: bool,
}

/// A listening socket and the state that its connections share.
pub struct Listener<S> {
    /// Its name in the configuration.
    pub name: Arc<str>,
    /// How clients connect.
    pub security: ListenerSecurity,
    /// Handles the requests.
    pub service: Arc<S>,
    /// Limits of each connection.
    pub limits: Arc<ConnectionLimits>,
    /// The quota of all listeners.
    pub connections: Arc<ConnectionQuota>,
    /// The warnings about limits, of all listeners.
    pub limit_warnings: Arc<LimitWarnings>,
    /// Metrics.
    pub observer: Arc<dyn ConnectionObserver>,
    /// The tasks of connections, awaited at shutdown.
    pub tasks: TaskTracker,
    /// Cancelled when the broker stops.
    pub stopping: CancellationToken,
}

/// Time for a TLS handshake.
const HANDSHAKE_TIME: Duration = Duration::from_secs(10);
/// First byte of a client's first TLS record (RFC 8446, section 5.1).
const TLS_HANDSHAKE: u8 = 22;
/// Back-off after a failed accept. Usually the process has no free file descriptors until connections close.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Tokio makes a system call and wakes a thread for each timer that is the earliest of its runtime. A periodic timer saves that
/// for the deadlines of requests, which are usually 500 ms (`fetch.max.wait.ms`) or more.
const EARLIEST_TIMER: Duration = Duration::from_millis(400);

impl<S: Service> Listener<S> {
    /// Accepts until the broker stops.
    pub async fn run(self, socket: TcpListener) {
        let this = Arc::new(self);
        let log_limiter = Arc::new(LogRateLimiter::default());
        loop {
            let accepted = tokio::select! {
                accepted = socket.accept() => accepted,
                () = tokio::time::sleep(EARLIEST_TIMER) => continue,
                () = this.stopping.cancelled() => return,
            };
            let (stream, address) = match accepted {
                // A socket for IPv6 also accepts IPv4 addresses, in another notation.
                Ok((stream, address)) => (stream, SocketAddr::new(address.ip().to_canonical(), address.port())),
                Err(error) => {
                    if is_connection_error(&error) {
                        continue;
                    }
                    tracing::warn!(listener = %this.name, %error, "accept failed; backing off");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                    continue;
                }
            };
            this.observer.opened(&this.name);
            // Requests clone the name and the token, and each use of a token takes its lock. So connections share neither.
            let mut connection = ConnectionContext::new(Arc::from(&*this.name), address, this.stopping.child_token());
            connection.sasl = this.security.sasl.clone().map(|sasl| Arc::new(SaslSession::new(sasl)));
            connection.requires_cluster_secret = this.security.requires_cluster_secret;
            let displacement = Arc::<Eviction>::default();
            let mut permit = match this.admit(address.ip(), &displacement).await {
                Ok(permit) => permit,
                Err(reason) => {
                    this.connection_closed(&log_limiter, &connection, reason);
                    continue;
                }
            };
            let listener = Arc::clone(&this);
            let log_limiter = Arc::clone(&log_limiter);
            #[expect(clippy::disallowed_methods, reason = "a panic ends only this connection")]
            this.tasks.spawn(run_connection(Box::pin(async move {
                // A displaced connection no longer counts, so its socket is closed even in the middle of a response.
                let served = async {
                    tokio::select! {
                        biased;
                        reason = listener.serve(stream, &connection, &mut permit) => reason,
                        reason = displacement.requested() => reason,
                    }
                };
                let reason = catch_panic(served).await.unwrap_or_else(|message| {
                    tracing::error!(listener = %listener.name, %address, message, "a request handler panicked");
                    CloseReason::Panic
                });
                drop(permit);
                listener.connection_closed(&log_limiter, &connection, reason);
            })));
        }
    }

    async fn admit(&self, address: IpAddr, displacement: &Arc<Eviction>) -> Result<ConnectionPermit, CloseReason> {
        let is_anonymous = self.security.sasl.is_none() && self.security.tls.is_none();
        if is_anonymous && self.connections.is_full_for_anonymous(address) {
            return Err(CloseReason::TooManyConnections);
        }
        self.connections.admit(address, displacement).await
    }

    async fn serve(
        &self,
        socket: TcpStream,
        connection: &ConnectionContext,
        permit: &mut ConnectionPermit,
    ) -> CloseReason {
        let transport = tokio::select! {
            biased;
            transport = self.prepare(socket, connection, permit) => transport,
            () = self.stopping.cancelled() => Err(CloseReason::Stopping),
        };
        match transport {
            Ok(transport) => serve(transport, &*self.service, &self.limits, connection, permit).await,
            Err(reason) => reason,
        }
    }

    /// Performs the TLS handshake if the client uses TLS, and answers a request for a token.
    async fn prepare(
        &self,
        socket: TcpStream,
        connection: &ConnectionContext,
        permit: &mut ConnectionPermit,
    ) -> Result<Transport, CloseReason> {
        if let Some(time) = self.service.refuse_connection(&self.name, connection.address.ip()) {
            tokio::time::sleep(time).await;
            return Err(CloseReason::ConnectionRate);
        }
        // Responses are written as a whole, so Nagle's algorithm would only add latency.
        socket.set_nodelay(true).map_err(|_| CloseReason::Io)?;
        match &self.security.tls {
            None => Ok(Transport::Plain(socket)),
            Some(_) if self.security.allows_plaintext && !begins_with_tls(&socket).await => {
                Ok(Transport::Plain(socket))
            }
            Some(tls) => {
                let mut stream = encrypt(tls, socket, connection, permit).await?;
                if self.security.reserves_names && service_account::is_reserved(&connection.principal().name) {
                    connection
                        .set_refusal(format!("the name {} is reserved for ServiceAccounts", connection.principal()));
                    return Err(CloseReason::AuthenticationFailed);
                }
                if self.security.sasl.as_ref().is_some_and(|sasl| sasl.is_for_service_accounts()) {
                    permit.wait_for_client();
                    stream = token_endpoint::answer_if_http(stream).await?;
                }
                Ok(Transport::Tls(stream))
            }
        }
    }

    fn connection_closed(&self, log_limiter: &LogRateLimiter, connection: &ConnectionContext, reason: CloseReason) {
        connection.end.close(reason);
        self.service.connection_closed(connection);
        self.observer.closed(&self.name, reason);
        let (listener, address) = (&self.name, connection.address);
        let refusal = connection.refusal();
        if !reason.is_suspicious() {
            tracing::debug!(%listener, %address, reason = reason.name(), "connection closed");
        } else if let Some(limit) = reason.limit() {
            let flow = connection.flow();
            if self.limit_warnings.admit(reason, &flow) {
                tracing::warn!(
                    %listener, %address, principal = %connection.principal(), limit, reason = reason.name(),
                    "connection closed by a limit; not logged again for a minute"
                );
            }
        } else if let Some(suppressed) = log_limiter.admit() {
            tracing::warn!(
                %listener, %address, reason = reason.name(), refusal, suppressed,
                "connection closed by the broker"
            );
        }
    }
}

/// Whether the first byte that the client sends begins a TLS handshake. In clear text it would belong to the size of a
/// frame of 352 MiB.
async fn begins_with_tls(socket: &TcpStream) -> bool {
    let mut first = [0];
    let received = timeout(HANDSHAKE_TIME, socket.peek(&mut first)).await;
    matches!(received, Ok(Ok(1))) && first[0] == TLS_HANDSHAKE
}

async fn encrypt(
    tls: &TlsServer,
    socket: TcpStream,
    connection: &ConnectionContext,
    permit: &mut ConnectionPermit,
) -> Result<Box<TlsStream>, CloseReason> {
    let error = match timeout(HANDSHAKE_TIME, tls.accept(socket, permit)).await {
        Ok(Ok((stream, principal))) => {
            if let (Some(principal), None) = (principal, &connection.sasl) {
                connection.authenticate(principal);
            }
            if let Some(channel) = channel_binding(stream.get_ref().1) {
                connection.auth.set_channel(channel);
            }
            return Ok(Box::new(stream));
        }
        // Load balancers check ports by opening a connection.
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(CloseReason::Client),
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionReset => return Err(CloseReason::Io),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("TLS handshake not complete after {} s", HANDSHAKE_TIME.as_secs()),
    };
    connection.set_refusal(error);
    Err(CloseReason::TlsFailed)
}

/// Whether the error concerns the accepted connection and not the listening socket.
fn is_connection_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset
    )
}
