// SPDX-License-Identifier: Apache-2.0
//! Connects mirrors to their sources by TCP, TLS and SASL. Certificates and keys arrive as values, so a mirror cannot make a
//! broker open a file.
use std::time::Duration;

use bytes::Bytes;
use odradek_client::{ClientConfig, Connection, Error, Sasl, ScramMechanism, SecurityFailure, Tls};
use odradek_mirroring_tasks::{Admission, PortFuture, SourceConnection, SourceError, SourceNetwork};
use odradek_model::{MirrorSource, SourceAuthentication};
use odradek_platform::threads::on_blocking_thread;
use odradek_security::source_credentials::SourceCredentials;
use odradek_wire::ApiKey;
use odradek_wire::client::{ClientError, ClientOptions};
use odradek_wire::messages::MetadataRequest;
use tokio::sync::OnceCell;

/// The `client.id` by which the source's administrators recognise mirrors, and can give them a quota.
const CLIENT_ID: &str = "odradek-mirror";
/// The largest response while a connection is opened. The longest one lists the source's brokers, with about 100 bytes each.
const MAX_OPENING_RESPONSE_BYTES: usize = 1 << 20;
/// How long each request may take while a connection is opened.
const OPENING_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The network of a real broker.
#[derive(Debug, Default)]
pub(crate) struct TcpSourceNetwork {
    /// The system's certificate authorities, which are read when the first mirror needs them.
    system_tls: OnceCell<Tls>,
}

impl TcpSourceNetwork {
    async fn tls(&self, credentials: &SourceCredentials) -> Result<Tls, SourceError> {
        let tls = match &credentials.ca_pem {
            Some(authorities) => Tls::from_pem(authorities.as_bytes()),
            None => Ok(self.system_tls.get_or_init(|| on_blocking_thread(load_system_tls)).await.clone()),
        };
        let tls = tls.and_then(|tls| match (&credentials.certificate_pem, &credentials.key_pem) {
            (Some(chain), Some(key)) => tls.with_pem_identity(chain.as_bytes(), key.as_bytes()),
            _ => Ok(tls),
        });
        tls.map_err(|error| SourceError::Authentication(format!("{error}; give the mirror its certificates again")))
    }
}

fn load_system_tls() -> Tls {
    Tls::new(rustls_native_certs::load_native_certs().certs).unwrap_or_else(|_| Tls::trusting_nothing())
}

fn sasl(authentication: SourceAuthentication, credentials: &SourceCredentials) -> Result<Option<Sasl>, SourceError> {
    let scram = match authentication {
        SourceAuthentication::None | SourceAuthentication::Tls => return Ok(None),
        SourceAuthentication::Plain => None,
        SourceAuthentication::ScramSha256 => Some(ScramMechanism::Sha256),
        SourceAuthentication::ScramSha512 => Some(ScramMechanism::Sha512),
    };
    let (Some(user), Some(password)) = (&credentials.username, &credentials.password) else {
        return Err(SourceError::Authentication("the mirror has no user name and password; give it both".to_owned()));
    };
    Ok(Some(scram.map_or_else(|| Sasl::plain(user, password), |mechanism| Sasl::scram(mechanism, user, password))))
}

impl SourceNetwork for TcpSourceNetwork {
    fn connect<'a>(
        &'a self,
        address: &'a str,
        source: &'a MirrorSource,
        credentials: &'a SourceCredentials,
    ) -> PortFuture<'a, Result<Box<dyn SourceConnection>, SourceError>> {
        Box::pin(async move {
            let config = ClientConfig {
                bootstrap: source.bootstrap.clone(),
                tls: if source.tls { Some(self.tls(credentials).await?) } else { None },
                sasl: sasl(source.authentication, credentials)?,
                client_id: Some(CLIENT_ID),
            };
            let connection = Box::pin(open(address, &config)).await.map_err(|error| source_error(&error))?;
            Ok(Box::new(TcpSourceConnection { address: address.to_owned(), connection }) as Box<dyn SourceConnection>)
        })
    }
}

/// A listener that requires a login closes the connection only at the first ordinary request. So a connection without a login
/// sends one here, where that reason can still be found.
async fn open(address: &str, config: &ClientConfig) -> Result<Connection, Error> {
    let options = ClientOptions {
        request_timeout: OPENING_REQUEST_TIMEOUT,
        max_response_size: MAX_OPENING_RESPONSE_BYTES,
        ..ClientOptions::default()
    };
    let mut connection = Connection::open(address, config, options).await?;
    if config.sasl.is_none() {
        let no_topics = MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
        if let Err(cause) = connection.call(no_topics).await {
            return Err(config.detect_missing_login(Error::Unreachable { address: address.to_owned(), cause }).await);
        }
    }
    Ok(connection)
}

fn source_error(error: &Error) -> SourceError {
    match error {
        // The client's text would show the user name, which is a secret at some hosted services.
        Error::Security { address, failure: failure @ SecurityFailure::AuthenticationFailed { mechanism, .. } } => {
            let next_step = next_step(failure);
            SourceError::Authentication(format!("broker {address} rejects the login with {mechanism}; {next_step}"))
        }
        Error::Security { failure, .. } => SourceError::Authentication(format!("{error}; {}", next_step(failure))),
        _ => SourceError::Unavailable(error.to_string()),
    }
}

/// What to change, in the terms of a mirror's settings.
fn next_step(failure: &SecurityFailure) -> &'static str {
    match failure {
        SecurityFailure::UntrustedCertificate => "give the mirror the certificate of the source's authority",
        SecurityFailure::WrongHostName(_) => "the source's addresses must use names that its certificates contain",
        SecurityFailure::InvalidCertificate(_) => "check the source's certificate, and the clocks of this cluster",
        SecurityFailure::ClientCertificateRequired => "give the mirror a client certificate and its key",
        SecurityFailure::ClientCertificateRefused(_) => {
            "check that the mirror's certificate has not expired, and that the source trusts its authority"
        }
        SecurityFailure::Handshake(_) => "check that the port is a listener with TLS 1.2 or 1.3",
        SecurityFailure::TlsRequired => "turn on TLS for the mirror's source",
        SecurityFailure::TlsNotOffered => {
            "choose the port of a listener with TLS, or turn off TLS for the mirror's source"
        }
        SecurityFailure::LoginRequired { .. } => {
            "set the mirror's authentication, and give it a user name and a password"
        }
        SecurityFailure::LoginNotOffered => {
            "choose the port of a listener with SASL, or set the mirror's authentication to none or tls"
        }
        SecurityFailure::MechanismNotOffered { .. } => "change the mirror's authentication, or choose another listener",
        SecurityFailure::AuthenticationFailed { .. } | SecurityFailure::NoToken(_) => {
            "check the mirror's user name and password"
        }
        SecurityFailure::InvalidResponse(_) => "check that the address belongs to the intended cluster",
    }
}

struct TcpSourceConnection {
    address: String,
    connection: Connection,
}

impl SourceConnection for TcpSourceConnection {
    fn version(&self, key: ApiKey) -> Option<i16> {
        self.connection.version(key)
    }

    fn is_open(&mut self) -> bool {
        self.connection.is_open()
    }

    fn exchange<'a>(
        &'a mut self,
        request: Bytes,
        max_bytes: usize,
        timeout: Duration,
        admit: Admission<'a>,
    ) -> PortFuture<'a, Result<Bytes, SourceError>> {
        Box::pin(async move {
            let response = self.connection.call_frame(request, timeout, max_bytes, admit).await;
            let address = &self.address;
            response.map_err(|cause: ClientError| {
                SourceError::Unavailable(format!("cannot reach broker {address}: {cause}"))
            })
        })
    }
}
