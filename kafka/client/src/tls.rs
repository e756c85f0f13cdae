// SPDX-License-Identifier: Apache-2.0
//! TLS of a client: the authorities that it trusts, its own certificate, and the check of host names.

use std::sync::Arc;
use std::{fmt, io};

use odradek_security::NormalizedCertificate;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use thiserror::Error;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Buffer of a socket: two TLS records of the maximum size.
const READ_BUFFER: usize = 32 * 1024;

/// Why certificates or a key cannot be used.
#[derive(Debug, Error)]
pub enum InvalidTls {
    /// None of the trusted certificates is valid X.509.
    #[error("found no certificate of an authority")]
    NoAuthority,
    /// The key is malformed, has an unsupported algorithm, or belongs to another certificate.
    #[error("the client certificate and its key cannot be used: {0}")]
    Identity(String),
}

/// The TLS settings of connections, for TLS 1.2 and 1.3. Clones share the certificates.
#[derive(Clone)]
pub struct Tls {
    authorities: Arc<RootCertStore>,
    /// The certificates of `authorities`. A server may have one of them as its own.
    trusted: Arc<[CertificateDer<'static>]>,
    identity: Option<Arc<CertifiedKey>>,
    checks_names: bool,
    /// The name that certificates need, if it is not the host that the client connects to.
    server_name: Option<ServerName<'static>>,
}

/// Without the key.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("authorities", &self.authorities.len())
            .field("has_identity", &self.identity.is_some())
            .field("checks_names", &self.checks_names)
            .finish_non_exhaustive()
    }
}

impl Tls {
    /// Trusts certificates of these authorities that have the name of the host. Skips malformed authorities, which the
    /// lists of systems have.
    ///
    /// # Errors
    /// Returns [`InvalidTls::NoAuthority`] if `authorities` contains no usable certificate.
    pub fn new(authorities: Vec<CertificateDer<'static>>) -> Result<Self, InvalidTls> {
        let mut tls = Self { trusted: authorities.into(), ..Self::trusting_nothing() };
        Arc::make_mut(&mut tls.authorities).add_parsable_certificates(tls.trusted.iter().cloned());
        if tls.authorities.is_empty() { Err(InvalidTls::NoAuthority) } else { Ok(tls) }
    }

    /// As [`Self::new`], with the certificates in PEM.
    ///
    /// # Errors
    /// Returns [`InvalidTls::NoAuthority`] if `authorities` contains no usable certificate.
    pub fn from_pem(authorities: &[u8]) -> Result<Self, InvalidTls> {
        Self::new(CertificateDer::pem_slice_iter(authorities).flatten().collect())
    }

    /// Refuses each certificate.
    pub fn trusting_nothing() -> Self {
        Self {
            authorities: Arc::new(RootCertStore::empty()),
            trusted: Arc::default(),
            identity: None,
            checks_names: true,
            server_name: None,
        }
    }

    /// Presents a client certificate, the first one of `chain`, if the server asks for one.
    ///
    /// # Errors
    /// Returns [`InvalidTls::Identity`] if the key is malformed, is of an unsupported type, or belongs to another
    /// certificate.
    pub fn with_identity(
        self,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Self, InvalidTls> {
        let invalid = |error: rustls::Error| InvalidTls::Identity(error.to_string());
        let key = aws_lc_rs::default_provider().key_provider.load_private_key(key).map_err(invalid)?;
        let copy = chain.first().and_then(|own| NormalizedCertificate::of_client(own));
        let parsable = CertifiedKey::new(copy.map_or_else(|| chain.clone(), |copy| vec![copy.der().clone()]), key);
        // Other errors mean that rustls cannot parse the certificate. Servers may.
        if let Err(rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch)) = parsable.keys_match() {
            return Err(InvalidTls::Identity("the key belongs to another certificate".to_owned()));
        }
        Ok(Self { identity: Some(Arc::new(CertifiedKey::new(chain, parsable.key))), ..self })
    }

    /// As [`Self::with_identity`], with the certificates and the key in PEM.
    ///
    /// # Errors
    /// Returns [`InvalidTls::Identity`] if either is malformed, or if they do not belong together.
    pub fn with_pem_identity(self, chain: &[u8], key: &[u8]) -> Result<Self, InvalidTls> {
        // The parser's errors may quote a line of the key.
        let malformed = |what: &str| InvalidTls::Identity(format!("the {what} is not valid PEM"));
        let chain = CertificateDer::pem_slice_iter(chain).collect::<Result<Vec<_>, _>>();
        let chain = chain.ok().filter(|chain| !chain.is_empty()).ok_or_else(|| malformed("certificate"))?;
        self.with_identity(chain, PrivateKeyDer::from_pem_slice(key).map_err(|_| malformed("key"))?)
    }

    /// Presents no client certificate.
    #[must_use]
    pub fn without_identity(self) -> Self {
        Self { identity: None, ..self }
    }

    /// Accepts certificates of the authorities for any host (`ssl.endpoint.identification.algorithm` is empty).
    #[must_use]
    pub fn without_name_check(self) -> Self {
        Self { checks_names: false, ..self }
    }

    /// Expects this name in the certificates of servers, instead of the host that the client connects to.
    #[must_use]
    pub fn with_server_name(self, name: ServerName<'static>) -> Self {
        Self { server_name: Some(name), ..self }
    }

    /// Whether it presents a client certificate.
    pub fn has_identity(&self) -> bool {
        self.identity.is_some()
    }

    /// Performs the handshake with `host`, a name or an IP address.
    pub(crate) async fn connect(&self, socket: TcpStream, host: &str) -> io::Result<TlsStream<BufReader<TcpStream>>> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        let name = name.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, format!("{host:?}: {error}")))?;
        socket.set_nodelay(true)?;
        // Each connection has its own configuration, so it never resumes the TLS session of another identity.
        TlsConnector::from(self.client_config()).connect(name, BufReader::with_capacity(READ_BUFFER, socket)).await
    }

    /// A new configuration of rustls with these settings, for example for an HTTP client.
    pub fn client_config(&self) -> Arc<ClientConfig> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier = Verifier { tls: self.clone(), algorithms: provider.signature_verification_algorithms };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider supports TLS 1.2 and 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        Arc::new(match &self.identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(identity)))),
            None => builder.with_no_client_auth(),
        })
    }
}

/// The TLS error that has ended a connection.
pub(crate) fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Whether the only defect of a certificate is that no trusted authority has issued it. That includes the self-signed
/// certificates of `openssl req -x509`, which rustls refuses since they are marked as authorities.
fn lacks_issuer(error: &rustls::Error) -> bool {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => true,
        // rustls has no variant for it.
        rustls::Error::InvalidCertificate(CertificateError::Other(cause)) => {
            format!("{cause:?}").contains("CaUsedAsEndEntity")
        }
        _ => false,
    }
}

/// The verification of rustls, with an optional check of the name. As in Java, a trusted certificate needs no issuer,
/// and the certificates that [`NormalizedCertificate`] describes are valid.
#[derive(Debug)]
struct Verifier {
    tls: Tls,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let is_trusted = self.tls.trusted.iter().any(|trusted| trusted.as_ref() == certificate.as_ref());
        let copy = NormalizedCertificate::of_server(certificate);
        let certificate = ParsedCertificate::try_from(copy.as_ref().map_or(certificate, |copy| copy.der()))?;
        let verify = |algorithms: &[&dyn SignatureVerificationAlgorithm]| {
            verify_server_cert_signed_by_trust_anchor(
                &certificate,
                &self.tls.authorities,
                intermediates,
                now,
                algorithms,
            )
        };
        let algorithms = self.algorithms.all;
        match copy.as_ref().map_or_else(|| verify(algorithms), |copy| copy.verify(algorithms, verify)) {
            Err(error) if !lacks_issuer(&error) => return Err(error),
            Err(_) if !is_trusted => return Err(CertificateError::UnknownIssuer.into()),
            _ => {}
        }
        if self.tls.checks_names {
            verify_server_name(&certificate, self.tls.server_name.as_ref().unwrap_or(name))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let copy = NormalizedCertificate::of_server(certificate);
        verify_tls12_signature(
            message,
            copy.as_ref().map_or(certificate, |copy| copy.der()),
            signature,
            &self.algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let copy = NormalizedCertificate::of_server(certificate);
        verify_tls13_signature(
            message,
            copy.as_ref().map_or(certificate, |copy| copy.der()),
            signature,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    use super::*;

    /// As from `openssl req -x509`.
    fn self_signed(last_year: i32) -> CertificateDer<'static> {
        let mut parameters = CertificateParams::new(["broker".to_owned()]).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.not_after = date_time_ymd(last_year, 1, 1);
        parameters.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn a_self_signed_certificate_must_be_trusted_valid_and_for_the_host() {
        let (valid, expired) = (self_signed(4000), self_signed(2000));
        let tls = Tls::new(vec![valid.clone(), expired.clone()]).unwrap();
        let verifier = Verifier { tls, algorithms: aws_lc_rs::default_provider().signature_verification_algorithms };
        let verify = |certificate: &CertificateDer<'_>, host: &'static str| {
            let verified =
                verifier.verify_server_cert(certificate, &[], &host.try_into().unwrap(), &[], UnixTime::now());
            format!("{verified:?}")
        };
        assert!(verify(&valid, "broker").starts_with("Ok"));
        assert!(verify(&valid, "other").contains("NotValidForName"));
        assert!(verify(&expired, "broker").contains("Expired"));
        assert!(verify(&self_signed(4000), "broker").contains("UnknownIssuer"));
    }

    #[test]
    fn the_common_name_is_the_host_only_without_alternative_names_and_within_name_constraints() {
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let permitted_subtrees = vec![rcgen::GeneralSubtree::DnsName("example".to_owned())];
        authority.name_constraints = Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        let authority = rcgen::CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
        let tls = Tls::new(vec![authority.der().clone()]).unwrap();
        let verifier = Verifier { tls, algorithms: aws_lc_rs::default_provider().signature_verification_algorithms };
        for (common_name, alternative, host, expected) in [
            ("a.example", None, "a.example", "Ok"),
            ("a.example", None, "b.example", "NotValidForName"),
            ("a.example", Some("b.example"), "a.example", "NotValidForName"),
            ("10.0.0.1", None, "10.0.0.1", "NotValidForName"),
            ("a.test", None, "a.test", "NameConstraintViolation"),
        ] {
            let mut parameters = CertificateParams::new(alternative.map(str::to_owned).as_slice()).unwrap();
            parameters.distinguished_name.push(rcgen::DnType::CommonName, common_name);
            let certificate = parameters.signed_by(&KeyPair::generate().unwrap(), &authority).unwrap();
            let result =
                verifier.verify_server_cert(certificate.der(), &[], &host.try_into().unwrap(), &[], UnixTime::now());
            assert!(format!("{result:?}").contains(expected), "{common_name} for {host}: {result:?}");
        }
    }
}
