// SPDX-License-Identifier: Apache-2.0
//! Manages the connection of one lane, which is opened on demand and reopened after a failure. This module must not
//! depend on the content of the requests.
use std::io;
use std::time::Duration;

use odradek_model::BrokerId;
use odradek_wire::client::{ClientError, ClientOptions, ClientStream, Connection};
use odradek_wire::frame::{self, FrameError};
use odradek_wire::private::ChallengeRequest;
use odradek_wire::{ErrorCode, Text};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::time::{Instant, sleep_until};

use super::{PeerError, Peers};

/// Timeout for opening an authenticated connection: four round trips and a DNS lookup.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Back-off after the first failed attempt (`reconnect.backoff.ms`). It doubles with each failure up to a second:
/// soon enough for a broker that returns, rarely enough for one that does not.
const MIN_BACK_OFF: Duration = Duration::from_millis(50);
const MAX_BACK_OFF: Duration = Duration::from_secs(1);

/// A connection is closed if the other machine has not acknowledged a packet for this long, so that a new one is opened as
/// soon as the network works again: the kernel would try the old one ever more rarely. It also answers for a process that
/// is stopped.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum size of the responses to Challenge and AuthenticatePeer.
pub(super) const MAX_AUTH_RESPONSE_SIZE: usize = 4096;

/// First byte of the TLS record that refuses a request in clear text (RFC 8446, section 5.1).
const TLS_ALERT: usize = 21;

/// A host and port.
pub(super) type Address = (String, u16);

/// Exponential back-off between attempts to connect. Each attempt uses the next address of the broker.
#[derive(Debug)]
pub(super) struct BackOff {
    pause: Duration,
    until: Option<Instant>,
    failures: usize,
}

impl Default for BackOff {
    fn default() -> Self {
        Self { pause: MIN_BACK_OFF, until: None, failures: 0 }
    }
}

impl BackOff {
    pub(super) async fn wait(&self) {
        if let Some(until) = self.until {
            sleep_until(until).await;
        }
    }

    pub(super) fn succeeded(&mut self) {
        *self = Self::default();
    }

    pub(super) fn failed(&mut self) {
        self.until = Some(Instant::now() + self.pause);
        self.pause = (self.pause * 2).min(MAX_BACK_OFF);
        self.failures = self.failures.wrapping_add(1);
    }

    /// The address for the next attempt.
    pub(super) fn select(&self, to: BrokerId, addresses: Vec<Address>) -> Result<Address, PeerError> {
        let index = self.failures.checked_rem(addresses.len()).ok_or(PeerError::NoAddress(to))?;
        Ok(addresses.into_iter().nth(index).expect("below the length"))
    }
}

/// The connection of a lane, if it is open.
#[derive(Debug, Default)]
pub(super) struct LaneConnection {
    open: Option<(Address, Connection)>,
    back_off: BackOff,
}

impl LaneConnection {
    /// Returns the connection. Opens it if necessary, after a failure only when the back-off has passed.
    pub(super) async fn ready(&mut self, peers: &Peers, to: BrokerId) -> Result<&mut Connection, PeerError> {
        let is_usable = |(known, connection): &mut (Address, Connection)| {
            peers.addresses(to).contains(known) && connection.is_open()
        };
        if !self.open.as_mut().is_some_and(is_usable) {
            self.open = None;
            self.back_off.wait().await;
            let address = self.back_off.select(to, peers.addresses(to))?;
            match open(peers, to, &address).await {
                Ok(connection) => {
                    self.back_off.succeeded();
                    self.open = Some((address, connection));
                }
                Err(error) => {
                    self.back_off.failed();
                    return Err(error);
                }
            }
        }
        let (_, connection) = self.open.as_mut().expect("it is open or was opened");
        Ok(connection)
    }
}

/// Opens an authenticated connection within [`CONNECT_TIMEOUT`], and reports a lost broker.
pub(super) async fn open(peers: &Peers, to: BrokerId, address: &Address) -> Result<Connection, PeerError> {
    let opened = tokio::time::timeout(CONNECT_TIMEOUT, connect(peers, to, address)).await;
    let outcome = opened.unwrap_or(Err(PeerError::TimedOut { may_have_arrived: false }));
    if let Err(PeerError::Connect(error)) = &outcome {
        peers.report_if_lost(to, error);
    }
    outcome
}

async fn connect(peers: &Peers, to: BrokerId, (host, port): &Address) -> Result<Connection, PeerError> {
    let stream = connect_socket((host.as_str(), *port)).await;
    authenticate(peers, to, stream.map_err(|error| PeerError::Connect(error.into()))?).await
}

async fn connect_socket(address: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(address).await?;
    #[cfg(target_os = "linux")]
    {
        use rustix::net::sockopt;
        // Without requests on their way, only keep-alive packets find out that the network is gone.
        sockopt::set_socket_keepalive(&socket, true)?;
        sockopt::set_tcp_keepidle(&socket, UNACKNOWLEDGED_TIMEOUT)?;
        sockopt::set_tcp_keepintvl(&socket, UNACKNOWLEDGED_TIMEOUT / 2)?;
        sockopt::set_tcp_user_timeout(&socket, UNACKNOWLEDGED_TIMEOUT.as_millis() as u32)?;
    }
    Ok(socket)
}

/// Authenticates both brokers on a new socket, which is encrypted if this broker has certificates.
pub(super) async fn authenticate(peers: &Peers, to: BrokerId, socket: TcpStream) -> Result<Connection, PeerError> {
    let Some(tls) = &peers.tls else { return prove_identity(peers, to, socket.into(), &[]).await };
    let failed = |error: io::Error| PeerError::Connect(error.into());
    let address = socket.peer_addr().map_err(failed)?;
    let encrypted = async {
        let (stream, channel) = tls.connect(socket).await.map_err(failed)?;
        prove_identity(peers, to, stream, &channel).await
    };
    match encrypted.await {
        Err(PeerError::Connect(error)) if tls.allows_plaintext => {
            let socket = connect_socket(address).await.map_err(failed)?;
            match prove_identity(peers, to, socket.into(), &[]).await {
                // The other broker requires TLS.
                Err(PeerError::Connect(_) | PeerError::TlsRequired(_)) => Err(PeerError::Connect(error)),
                Ok(connection) => {
                    peers.log_plaintext(to, &error);
                    Ok(connection)
                }
                refused => refused,
            }
        }
        outcome => outcome,
    }
}

/// Proves the identity of both brokers to each other, on this channel ([`PeerAuth::channel`]).
///
/// [`PeerAuth::channel`]: odradek_net::peer_auth::PeerAuth::channel
async fn prove_identity(
    peers: &Peers,
    to: BrokerId,
    stream: ClientStream,
    channel: &[u8],
) -> Result<Connection, PeerError> {
    let options = ClientOptions {
        client_id: Text::from(format!("broker-{}", peers.identity().broker.broker_id)),
        connect_timeout: CONNECT_TIMEOUT,
        request_timeout: CONNECT_TIMEOUT,
        max_response_size: frame::MAX_REQUEST_SIZE,
    };
    let failed = |error| match error {
        ClientError::Frame(FrameError::TooLarge { size, .. }) if size >> 24 == TLS_ALERT => PeerError::TlsRequired(to),
        error => PeerError::Connect(error),
    };
    let mut connection = Connection::from_stream(stream, options).await.map_err(failed)?;
    let challenge =
        connection.call_peer(&ChallengeRequest {}, CONNECT_TIMEOUT, MAX_AUTH_RESPONSE_SIZE).await.map_err(failed)?;
    let own_challenge = peers.random().uuid();
    let request = peers.identity().auth_request(to, challenge.challenge, own_challenge, channel);
    let request = request.ok_or(PeerError::NoSecret)?;
    let response = connection.call_peer(&request, CONNECT_TIMEOUT, MAX_AUTH_RESPONSE_SIZE).await.map_err(failed)?;
    if response.error_code != ErrorCode::None.code() {
        let message = response.error_message.map_or_else(String::new, String::from);
        let code = ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
        return Err(PeerError::AuthenticationFailed { broker: to, code, message });
    }
    if !peers.identity().verify_response(&request, &response.proof) {
        return Err(PeerError::UntrustedPeer(to));
    }
    peers.highest_keys.write().insert(to, challenge.highest_key);
    peers.losses.end(to);
    peers.liveness.allow_check(to);
    Ok(connection)
}

/// Whether one side refused the certificate of the other, or does not use TLS.
pub(super) fn is_tls_error(error: &io::Error) -> bool {
    error.get_ref().is_some_and(<dyn std::error::Error + Send + Sync>::is::<rustls::Error>)
}

/// Whether the error means that the other process or its machine ended the connection, so that its liveness has to be
/// probed. A timeout does not: the controller's sessions detect a silent broker.
pub(super) fn is_loss(error: &ClientError) -> bool {
    matches!(error, ClientError::Io(error) if is_io_loss(error))
}

pub(super) fn is_io_loss(error: &io::Error) -> bool {
    use io::ErrorKind;
    matches!(
        error.kind(),
        ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::ConnectionAborted
            | ErrorKind::BrokenPipe
            | ErrorKind::UnexpectedEof
    )
}
