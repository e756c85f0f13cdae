// SPDX-License-Identifier: Apache-2.0
//! Verifies client certificates as rustls does, but also accepts certificates in forms that Java accepts and webpki
//! does not, such as X.509 version 1 ([`NormalizedCertificate`]).
use std::sync::Arc;

use odradek_security::NormalizedCertificate;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore, SignatureScheme,
};
use webpki::{EndEntityCert, KeyUsage};

#[derive(Debug)]
pub(super) struct ClientVerifier {
    /// The verifier of rustls for the same authorities and algorithms. It must have no revocation lists, since they would
    /// not apply to normalized certificates.
    pub(super) strict: Arc<dyn ClientCertVerifier>,
    pub(super) authorities: Arc<RootCertStore>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.strict.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.strict.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let Some(copy) = NormalizedCertificate::of_client(certificate) else {
            return self.strict.verify_client_cert(certificate, intermediates, now);
        };
        let parsed = EndEntityCert::try_from(copy.der()).map_err(refusal)?;
        copy.verify(self.algorithms.all, |algorithms| {
            let (roots, usage) = (&self.authorities.roots, KeyUsage::client_auth());
            parsed.verify_for_usage(algorithms, roots, intermediates, now, usage, None, None).map_err(refusal)?;
            Ok(ClientCertVerified::assertion())
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let copy = NormalizedCertificate::of_client(certificate);
        self.strict.verify_tls12_signature(message, copy.as_ref().map_or(certificate, |copy| copy.der()), signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let copy = NormalizedCertificate::of_client(certificate);
        self.strict.verify_tls13_signature(message, copy.as_ref().map_or(certificate, |copy| copy.der()), signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.strict.supported_verify_schemes()
    }
}

/// The variant determines the alert that the client gets.
fn refusal(error: webpki::Error) -> Error {
    Error::InvalidCertificate(match error {
        webpki::Error::CertExpired { .. } => CertificateError::Expired,
        webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}
