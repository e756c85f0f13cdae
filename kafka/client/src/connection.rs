// SPDX-License-Identifier: Apache-2.0
//! Establishes a connection to a broker: TCP, then TLS, then SASL.
//!
//! If the broker's security settings differ from the client's, the broker simply closes the connection. The client then
//! opens a second connection without credentials to find out why.

use std::io::ErrorKind;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use odradek_wire::Text;
use odradek_wire::client::{self as wire, ClientError, ClientOptions, ClientStream};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::error::Error;
use crate::hedging::{LATE_AFTER, first_response};
use crate::sasl::{self, ConnectError, Sasl};
use crate::security_failure::SecurityFailure;
use crate::tls::{Tls, tls_error};

/// Timeout of SASL. Odradek's brokers allow a client as much.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The part of a session's lifetime after which its connection is replaced. Kafka's client authenticates again after 85
/// to 95 % (`SaslClientAuthenticator`).
const SESSION_FACTOR: f64 = 0.85;
/// The most common mechanism. A broker lists its mechanisms in the response to any, but logs a refusal.
const USUAL_MECHANISM: &str = "SCRAM-SHA-512";

/// How to reach a cluster. Its `Debug` has no secrets.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// Addresses of brokers, as `HOST:PORT`. They are tried in this order.
    pub bootstrap: Vec<String>,
    /// `None`: no encryption.
    pub tls: Option<Tls>,
    /// `None`: no login.
    pub sasl: Option<Sasl>,
    /// Kafka's `client.id`, by which brokers list the client and choose its quotas. `None` stands for `odradek`.
    pub client_id: Option<&'static str>,
}

impl ClientConfig {
    /// Without TLS and SASL.
    pub fn plaintext(bootstrap: Vec<String>) -> Self {
        Self { bootstrap, tls: None, sasl: None, client_id: None }
    }

    /// The same settings with this `client.id`.
    #[must_use]
    pub fn with_client_id(self, client_id: &'static str) -> Self {
        Self { client_id: Some(client_id), ..self }
    }

    /// The SASL mechanisms of the first broker that responds; none if its listener has no SASL. Needs no account.
    /// A broker that does not have the `expected` mechanism logs a failed authentication.
    ///
    /// # Errors
    /// Fails if no bootstrap address responds, or if the TLS handshake fails.
    pub async fn offered_mechanisms(&self, expected: Option<&str>) -> Result<Vec<String>, Error> {
        let attempt = move |address: String| async move {
            offered_mechanisms(&address, self, expected).await.map_err(|error| named(&address, error))
        };
        let outcome = first_response(self.bootstrap.clone(), &mut Vec::new(), attempt).await;
        let (_, offered) = outcome.ok_or_else(|| self.no_address())??;
        Ok(offered)
    }

    /// The error of a client that knows no broker.
    pub(crate) fn no_address(&self) -> Error {
        Error::Unreachable {
            address: self.bootstrap.join(","),
            cause: ClientError::Io(ErrorKind::AddrNotAvailable.into()),
        }
    }

    /// Replaces the error of the first request by its reason, if the broker requires a login and the client has none.
    pub async fn detect_missing_login(&self, error: Error) -> Error {
        if let Error::Unreachable { address, cause } = &error
            && self.sasl.is_none()
            && is_closed(cause)
            && let Ok(offered) = offered_mechanisms(address, self, None).await
            && !offered.is_empty()
        {
            return Error::Security { address: address.clone(), failure: SecurityFailure::LoginRequired { offered } };
        }
        error
    }
}

/// An authenticated connection to one broker, without routing or retries.
#[derive(Debug)]
pub struct Connection {
    wire: wire::Connection,
    pub(crate) client_id: Text,
    /// When it must not be used for further requests, since the broker's session is about to end (KIP-368).
    retires: Option<Instant>,
}

impl Connection {
    /// Connects to `HOST:PORT`, requests the API versions, and logs in.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if the broker does not respond, and [`Error::Security`] if TLS or the login fails.
    pub async fn open(address: &str, config: &ClientConfig, mut options: ClientOptions) -> Result<Self, Error> {
        if let Some(client_id) = config.client_id {
            options.client_id = Text::from_static(client_id);
        }
        let client_id = options.client_id.clone();
        let opened = async {
            let exchange = match &config.sasl {
                Some(sasl) => Some(sasl.prepare().await?),
                None => None,
            };
            let mut wire = connect_hedged(address, config, options).await?;
            let Some(exchange) = exchange else { return Ok(Self { wire, client_id, retires: None }) };
            let begun = Instant::now();
            let lifetime = within(AUTHENTICATION_TIMEOUT, exchange.run(&mut wire)).await?;
            Ok(Self {
                wire,
                client_id,
                retires: lifetime.and_then(|lifetime| begun.checked_add(lifetime.mul_f64(SESSION_FACTOR))),
            })
        };
        opened.await.map_err(|error| named(address, error))
    }

    /// Whether the broker will accept another request on it.
    pub fn is_open(&mut self) -> bool {
        self.retires.is_none_or(|retires| Instant::now() < retires) && self.wire.is_open()
    }

    /// The reverse of [`Self::into_stream`]. Requests the API versions again.
    pub(crate) async fn from_stream(
        stream: ClientStream,
        retires: Option<Instant>,
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        let client_id = options.client_id.clone();
        Ok(Self { wire: wire::Connection::from_stream(stream, options).await?, client_id, retires })
    }

    /// The stream, and when it retires. `None` after a failed call.
    pub(crate) fn into_stream(self) -> Option<(ClientStream, Option<Instant>)> {
        Some((self.wire.into_stream()?, self.retires))
    }
}

impl Deref for Connection {
    type Target = wire::Connection;

    fn deref(&self) -> &wire::Connection {
        &self.wire
    }
}

impl DerefMut for Connection {
    fn deref_mut(&mut self) -> &mut wire::Connection {
        &mut self.wire
    }
}

fn named(address: &str, error: ConnectError) -> Error {
    match error {
        ConnectError::Broken(cause) => Error::Unreachable { address: address.to_owned(), cause },
        ConnectError::Security(failure) => Error::Security { address: address.to_owned(), failure },
    }
}

/// Limits a step before the first request. Its timeout tells callers that their request was not sent.
async fn within<T, E: From<ClientError>>(limit: Duration, step: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    timeout(limit, step).await.unwrap_or_else(|_| Err(ClientError::TimedOut { step: "connection", limit }.into()))
}

async fn offered_mechanisms(
    address: &str,
    config: &ClientConfig,
    expected: Option<&str>,
) -> Result<Vec<String>, ConnectError> {
    let mut connection = connect_hedged(address, config, ClientOptions::default()).await?;
    Ok(within(AUTHENTICATION_TIMEOUT, sasl::handshake(&mut connection, expected.unwrap_or(USUAL_MECHANISM))).await?)
}

/// A single bootstrap address is often a load balancer, which may pick a hung broker. If the connection to it is late,
/// two more follow, enough for a round over three brokers. This precedes the login, so a slow broker gets only one.
async fn connect_hedged(
    address: &str,
    config: &ClientConfig,
    options: ClientOptions,
) -> Result<wire::Connection, ConnectError> {
    let tls = config.tls.as_ref();
    let is_only_bootstrap = matches!(config.bootstrap.as_slice(), [only] if only == address);
    tokio::select! {
        biased;
        outcome = Box::pin(connect(address, tls, options.clone())) => outcome,
        Ok(second) = attempt_after(LATE_AFTER, address, tls, &options), if is_only_bootstrap => Ok(second),
        Ok(third) = attempt_after(LATE_AFTER * 2, address, tls, &options), if is_only_bootstrap => Ok(third),
    }
}

async fn attempt_after(
    delay: Duration,
    address: &str,
    tls: Option<&Tls>,
    options: &ClientOptions,
) -> Result<wire::Connection, ClientError> {
    sleep(delay).await;
    Box::pin(attempt(address, tls, options.clone())).await
}

/// Connects and requests the API versions. Tells failures of TLS from those of the network.
async fn connect(address: &str, tls: Option<&Tls>, options: ClientOptions) -> Result<wire::Connection, ConnectError> {
    let error = match attempt(address, tls, options).await {
        Ok(connection) => return Ok(connection),
        Err(error) => error,
    };
    match tls {
        Some(tls) => {
            if let Some(cause) = tls_cause(&error) {
                return Err(SecurityFailure::of_tls(cause, tls.has_identity()).into());
            }
            if is_closed(&error) && attempt(address, None, ClientOptions::default()).await.is_ok() {
                return Err(SecurityFailure::TlsNotOffered.into());
            }
        }
        // A TLS alert looks like the size of a huge frame.
        None if is_closed(&error) || matches!(error, ClientError::Frame(_)) => {
            let probed = attempt(address, Some(&Tls::trusting_nothing()), ClientOptions::default()).await;
            if matches!(probed.as_ref().err().and_then(tls_cause), Some(rustls::Error::InvalidCertificate(_))) {
                return Err(SecurityFailure::TlsRequired.into());
            }
        }
        None => {}
    }
    Err(error.into())
}

async fn attempt(address: &str, tls: Option<&Tls>, options: ClientOptions) -> Result<wire::Connection, ClientError> {
    within(options.connect_timeout, async {
        let socket = TcpStream::connect(address).await?;
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let stream = match tls {
            Some(tls) => ClientStream::Tls(Box::new(tls.connect(socket, host).await?)),
            None => ClientStream::Plain(socket),
        };
        wire::Connection::from_stream(stream, options).await
    })
    .await
}

fn tls_cause(error: &ClientError) -> Option<&rustls::Error> {
    if let ClientError::Io(cause) = error { tls_error(cause) } else { None }
}

/// Whether the broker has accepted the connection and closed it.
fn is_closed(error: &ClientError) -> bool {
    matches!(error, ClientError::Io(cause)
        if matches!(cause.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe))
}
