// SPDX-License-Identifier: Apache-2.0
//! TLS for connections to a broker's private listener, from other brokers and from the operator. Both sides present a
//! certificate issued by the same authority.
//!
//! Between brokers, the names in the certificates are not checked. A broker is identified by proving that it knows the
//! cluster secret, and that proof is bound to the TLS connection ([`channel_binding`]), so the owner of another
//! certificate from the same authority cannot relay it. Brokers therefore need no resolvable names, for example while
//! they look for each other at pod addresses. The operator does not know the cluster secret, so it does check the
//! names.
use std::io;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{
    ClientConfig, ConnectionCommon, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use super::ClientStream;
use super::tls_files::{TlsFiles, TlsFilesError};

/// Buffer of a socket: two TLS records of the maximum size.
const READ_BUFFER: usize = 32 * 1024;

/// Bytes that only the two ends of one TLS connection know.
pub type ChannelBinding = [u8; 32];

/// The `tls-exporter` of RFC 9266. `None` before the end of the handshake.
pub fn channel_binding<T>(connection: &ConnectionCommon<T>) -> Option<ChannelBinding> {
    connection.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", Some(&[])).ok()
}

/// The TLS settings of connections to private listeners.
#[derive(Debug)]
pub struct TlsClient {
    /// Whether to connect without TLS to brokers where TLS fails, while a cluster changes to TLS.
    pub allows_plaintext: bool,
    checks_names: bool,
    config: RwLock<Arc<ClientConfig>>,
}

impl TlsClient {
    /// For a broker: accepts all certificates of the authority. Uses the files until they are replaced.
    ///
    /// # Errors
    /// Fails if the certificate and the key are missing, unusable or do not match, or if the files contain no usable
    /// CA.
    pub fn new(files: &TlsFiles, allows_plaintext: bool) -> Result<Self, TlsFilesError> {
        Self::with_names(files, allows_plaintext, false)
    }

    /// For the operator: accepts certificates of the authority that have the name of the host.
    ///
    /// # Errors
    /// Fails if the certificate and the key are missing, unusable or do not match, or if the files contain no usable
    /// CA.
    pub fn checking_names(files: &TlsFiles) -> Result<Self, TlsFilesError> {
        Self::with_names(files, false, true)
    }

    fn with_names(files: &TlsFiles, allows_plaintext: bool, checks_names: bool) -> Result<Self, TlsFilesError> {
        Ok(Self { allows_plaintext, checks_names, config: RwLock::new(config(files, checks_names)?) })
    }

    /// Uses other files for new connections.
    ///
    /// # Errors
    /// Fails if the certificate and the key are missing, unusable or do not match, or if a required CA is missing or
    /// unusable. The previous files stay in use.
    pub fn replace(&self, files: &TlsFiles) -> Result<(), TlsFilesError> {
        let config = config(files, self.checks_names)?;
        *self.config.write() = config;
        Ok(())
    }

    /// The current settings, for an HTTP client whose servers have certificates of the same authority.
    pub fn client_config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config.read())
    }

    /// Performs the handshake with another broker.
    ///
    /// # Errors
    /// Fails if the connection breaks or the handshake fails, for example because the broker's certificate is not
    /// trusted.
    pub async fn connect(&self, socket: TcpStream) -> io::Result<(ClientStream, ChannelBinding)> {
        let name = ServerName::from(socket.peer_addr()?.ip());
        self.shake_hands(socket, name).await
    }

    /// Performs the handshake with the broker at this host, a name or an IP address.
    pub(super) async fn connect_to_host(&self, socket: TcpStream, host: &str) -> io::Result<ClientStream> {
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, format!("{host:?}: {error}")))?;
        self.shake_hands(socket, name).await.map(|(stream, _)| stream)
    }

    async fn shake_hands(
        &self,
        socket: TcpStream,
        name: ServerName<'static>,
    ) -> io::Result<(ClientStream, ChannelBinding)> {
        let config = Arc::clone(&self.config.read());
        let socket = BufReader::with_capacity(READ_BUFFER, socket);
        let stream = TlsConnector::from(config).connect(name, socket).await?;
        let binding = channel_binding(stream.get_ref().1).ok_or(io::ErrorKind::NotConnected)?;
        Ok((ClientStream::Tls(Box::new(stream)), binding))
    }
}

fn config(files: &TlsFiles, checks_names: bool) -> Result<Arc<ClientConfig>, TlsFilesError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = AuthorityVerifier {
        authorities: files.authorities()?,
        checks_names,
        algorithms: provider.signature_verification_algorithms,
    };
    let (chain, key) = files.certificate_and_key()?;
    let unusable = |error: Error| TlsFilesError::Unusable(error.to_string());
    let mut config = ClientConfig::builder_with_provider(provider)
        // Earlier versions do not bind secrets to a connection.
        .with_protocol_versions(&[&TLS13])
        .map_err(unusable)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_auth_cert(chain, key)
        .map_err(unusable)?;
    // Each connection proves the current certificates. Brokers rarely connect.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// Accepts the valid certificates of the authorities.
#[derive(Debug)]
struct AuthorityVerifier {
    authorities: RootCertStore,
    /// Whether a certificate needs the name of the host.
    checks_names: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AuthorityVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(certificate)?;
        let (authorities, algorithms) = (&self.authorities, self.algorithms.all);
        verify_server_cert_signed_by_trust_anchor(&certificate, authorities, intermediates, now, algorithms)?;
        if self.checks_names {
            verify_server_name(&certificate, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
