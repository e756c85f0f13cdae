// SPDX-License-Identifier: Apache-2.0
//! TLS of a listener: its certificate, which can be replaced while connections are open, and handshakes.
//!
//! A handshake needs about a millisecond of computation, and thousands of clients may reconnect at once. So at most
//! half of the threads that serve sockets compute handshakes at a time, and addresses take turns. Handshakes that wait
//! for their client do not count, so a client that stops in the middle delays no other one.

#[cfg(test)]
mod certificate_tests;
mod client_verifier;

use std::error::Error;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::{fmt, io};

use odradek_model::Principal;
use odradek_security::principal_mapping::PrincipalMapping;
use odradek_security::{Certificate, NormalizedCertificate};
use parking_lot::RwLock;

pub use odradek_wire::client::{TlsFiles, TlsFilesError};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, InvalidMessage, RootCertStore, ServerConfig};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use super::Flow;
use super::connection_quota::ConnectionPermit;
use super::transport::{ReadAhead, TlsStream};
use super::turns::Turns;
use client_verifier::ClientVerifier;

/// Whether clients prove their identity by a certificate (`ssl.client.auth`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClientAuth {
    /// They are not asked for one.
    #[default]
    None,
    /// A client without a certificate is anonymous.
    Requested,
    /// A client without a certificate is refused.
    Required,
}

/// The TLS settings of a listener.
#[derive(Debug)]
pub struct TlsServer {
    client_auth: ClientAuth,
    /// Finds the user's name in the certificate of a client; `None` for the private listener, where the names in
    /// certificates give no permissions.
    mapping: Option<PrincipalMapping>,
    /// The public keys by which the private listener knows the operator.
    operator_keys: RwLock<Vec<SubjectPublicKeyInfoDer<'static>>>,
    current: RwLock<Current>,
    computing: Arc<Turns<Flow>>,
}

#[derive(Debug, Clone)]
struct Current {
    config: Arc<ServerConfig>,
    /// When the certificate expires, in seconds since 1970.
    expires_at: i64,
}

impl TlsServer {
    /// Uses the files until they are replaced. `mapping` finds the user's name in the certificate of a client.
    ///
    /// # Errors
    /// Fails if the certificate and the key are missing, unusable or do not match, or if `client_auth` needs a client
    /// CA and the files contain no usable one.
    pub fn new(files: &TlsFiles, client_auth: ClientAuth, mapping: PrincipalMapping) -> Result<Self, TlsFilesError> {
        Self::with_mapping(files, client_auth, Some(mapping))
    }

    /// For the private listener: each client needs a certificate, but only that of the operator proves an identity
    /// ([`Self::set_operator_keys`]). Brokers prove the cluster secret.
    ///
    /// # Errors
    /// Fails if the certificate and the key are missing, unusable or do not match, or if the files contain no usable
    /// CA.
    pub fn private(files: &TlsFiles) -> Result<Self, TlsFilesError> {
        Self::with_mapping(files, ClientAuth::Required, None)
    }

    fn with_mapping(
        files: &TlsFiles,
        client_auth: ClientAuth,
        mapping: Option<PrincipalMapping>,
    ) -> Result<Self, TlsFilesError> {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let current = Current::new(files, client_auth, mapping.is_none())?;
        Ok(Self {
            client_auth,
            mapping,
            operator_keys: RwLock::default(),
            current: RwLock::new(current),
            computing: Turns::new(threads.div_ceil(2)),
        })
    }

    /// Knows the operator by these public keys, in PEM, and no longer by the former ones. Applies to new connections of
    /// the private listener.
    ///
    /// # Errors
    /// Returns [`TlsFilesError::NoPublicKey`] if the PEM is malformed or contains no public key. The previous keys stay
    /// in use.
    pub fn set_operator_keys(&self, pem: &[u8]) -> Result<(), TlsFilesError> {
        let keys: Result<Vec<_>, _> = SubjectPublicKeyInfoDer::pem_slice_iter(pem).collect();
        let keys = keys.ok().filter(|keys| !keys.is_empty()).ok_or(TlsFilesError::NoPublicKey)?;
        *self.operator_keys.write() = keys;
        Ok(())
    }

    /// Uses other files for new connections.
    ///
    /// # Errors
    /// Fails if the certificate and the key are missing, unusable or do not match, or if a required CA is missing or
    /// unusable. The previous files stay in use.
    pub fn replace(&self, files: &TlsFiles) -> Result<(), TlsFilesError> {
        let current = Current::new(files, self.client_auth, self.mapping.is_none())?;
        *self.current.write() = current;
        Ok(())
    }

    /// When the certificate expires, in seconds since 1970.
    pub fn expires_at(&self) -> i64 {
        self.current.read().expires_at
    }

    /// Performs the handshake with a client. Returns the identity that its certificate proves, if it has one.
    ///
    /// # Errors
    /// `UnexpectedEof` if the client closes the connection; `InvalidData` with the reason if it or its certificate is
    /// refused.
    pub(super) async fn accept(
        &self,
        socket: TcpStream,
        permit: &mut ConnectionPermit,
    ) -> io::Result<(TlsStream, Option<Principal>)> {
        socket.readable().await?;
        permit.serve_client();
        let config = Arc::clone(&self.current.read().config);
        let handshake = TlsAcceptor::from(config).accept(ReadAhead::new(socket));
        let stream = poll_in_turns(&self.computing, handshake, permit).await.map_err(explain_refusal)?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let principal = certificate.map(|certificate| self.principal(certificate)).transpose()?;
        Ok((stream, principal.flatten()))
    }

    fn principal(&self, certificate: &[u8]) -> io::Result<Option<Principal>> {
        let refuse = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
        let Certificate { subject, not_after, public_key } =
            Certificate::parse(certificate).map_err(|error| refuse(error.to_string()))?;
        // It was valid in the first handshake, but a client can resume that session for hours.
        if not_after < UnixTime::now().as_secs() as i64 {
            return Err(refuse(format!("the certificate of {subject:?} has expired")));
        }
        let Some(mapping) = &self.mapping else {
            let keys = self.operator_keys.read();
            let is_operator = keys.iter().any(|key| **key == *public_key);
            return Ok(is_operator.then(|| Principal { kind: Principal::OPERATOR.to_owned(), name: subject }));
        };
        let user = mapping.user(&subject).map(Principal::user);
        user.map(Some).ok_or_else(|| refuse(format!("no principal mapping rule matches {subject:?}")))
    }
}

impl Current {
    /// The private listener has no clients from Kafka, so it accepts only the certificates that rustls accepts.
    fn new(files: &TlsFiles, client_auth: ClientAuth, is_private: bool) -> Result<Self, TlsFilesError> {
        let (chain, key) = files.certificate_and_key()?;
        let unusable = |error: &dyn fmt::Display| TlsFilesError::Unusable(error.to_string());
        let expires_at = Certificate::parse(&chain[0]).map_err(|error| unusable(&error))?.not_after;
        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| unusable(&error))?;
        let builder = match client_auth {
            ClientAuth::None => builder.with_no_client_auth(),
            ClientAuth::Requested | ClientAuth::Required => {
                let is_optional = client_auth == ClientAuth::Requested;
                builder.with_client_cert_verifier(verifier(
                    files.authorities()?,
                    is_optional,
                    is_private,
                    Arc::clone(&provider),
                )?)
            }
        };
        // rustls compares the key with a certificate that it can parse. Clients get the original.
        let copy = NormalizedCertificate::of_server(&chain[0]).filter(|_| !is_private);
        let parsable = copy.map_or_else(|| chain[0].clone(), |copy| copy.der().clone());
        let key = CertifiedKey::from_der(vec![parsable], key, &provider).map_err(|error| unusable(&error))?.key;
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key))));
        // Clients that reconnect prove their identity by a ticket, which saves most of the computation.
        config.ticketer = aws_lc_rs::Ticketer::new().map_err(|error| unusable(&error))?;
        Ok(Self { config: Arc::new(config), expires_at })
    }
}

fn verifier(
    authorities: RootCertStore,
    is_optional: bool,
    is_private: bool,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn rustls::server::danger::ClientCertVerifier>, TlsFilesError> {
    let (authorities, algorithms) = (Arc::new(authorities), provider.signature_verification_algorithms);
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&authorities), provider);
    let builder = if is_optional { builder.allow_unauthenticated() } else { builder };
    let strict = builder.build().map_err(|error| TlsFilesError::Unusable(error.to_string()))?;
    Ok(if is_private { strict } else { Arc::new(ClientVerifier { strict, authorities, algorithms }) })
}

/// Says in other words that a client does not use TLS, and how to replace a certificate that only Java accepts.
fn explain_refusal(error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(<dyn Error + Send + Sync>::downcast_ref);
    match cause {
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            io::Error::new(error.kind(), "the client does not use TLS")
        }
        Some(rustls::Error::InvalidCertificate(
            CertificateError::BadSignature
            | CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::Other(_),
        )) => {
            let advice = "if Kafka accepts the certificate, sign a new one: `openssl x509 -req -sha256 -in user.csr -CA \
                ca.crt -CAkey ca.key` (docs/guides/listeners.md, \"Certificates from Kafka\")";
            io::Error::new(error.kind(), format!("{error}; {advice}"))
        }
        _ => error,
    }
}

/// Polls a future only when it is the turn of its client. Delays no other client while the future waits for its own.
async fn poll_in_turns<F: Future>(turns: &Arc<Turns<Flow>>, future: F, connection: &mut ConnectionPermit) -> F::Output {
    let mut future = pin!(future);
    loop {
        let turn = turns.acquire(connection.source()).await;
        let polled = poll_fn(|context| Poll::Ready(future.as_mut().poll(context))).await;
        drop(turn);
        if let Poll::Ready(output) = polled {
            return output;
        }
        connection.wait_for_client();
        // The future has stored the waker of this task.
        let mut is_woken = false;
        poll_fn(|_| if std::mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending }).await;
        connection.serve_client();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection_quota::{ConnectionMaxima, ConnectionQuota};
    use std::time::Duration;

    #[tokio::test]
    async fn a_waiting_future_delays_no_other_client() {
        let turns = Turns::new(1);
        let quota = ConnectionQuota::new(ConnectionMaxima::of(2));
        let (mut first, mut second) = (
            quota.admit([10, 0, 0, 1].into(), &Arc::default()).await.unwrap(),
            quota.admit([10, 0, 0, 2].into(), &Arc::default()).await.unwrap(),
        );
        let waiting = poll_in_turns(&turns, tokio::time::sleep(Duration::from_mins(1)), &mut first);
        let other = async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            poll_in_turns(&turns, std::future::ready(7), &mut second).await
        };
        tokio::select! {
            biased;
            result = other => assert_eq!(result, 7),
            () = waiting => panic!("the first future is not ready yet"),
        }
    }
}
