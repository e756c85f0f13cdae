// SPDX-License-Identifier: Apache-2.0
//! Converts the contents of PEM certificate files into the form that the TLS library needs. It does not read files
//! itself.
use std::fmt;

use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// A certificate, its key, and the authorities that sign the certificates at the other end, in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate, followed by the intermediate ones.
    pub certificate: Vec<u8>,
    /// The private key.
    pub key: Vec<u8>,
    /// The authorities that sign the certificates at the other end.
    pub client_ca: Option<Vec<u8>>,
}

/// Without the key.
impl fmt::Debug for TlsFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsFiles").finish_non_exhaustive()
    }
}

/// Why files cannot be used. Contains nothing of a key.
#[derive(Debug, thiserror::Error)]
pub enum TlsFilesError {
    /// The file has no certificate in PEM.
    #[error("{0}: no certificate in PEM format")]
    NoCertificate(&'static str),
    /// The file has no private key, or an encrypted one.
    #[error("key: no unencrypted private key in PEM format")]
    NoKey,
    /// Client certificates are wanted, but there is no authority to verify them.
    #[error("clientCa: required, since clients are asked for a certificate")]
    NoClientCa,
    /// The file has no public key in PEM.
    #[error("operatorKeys: no public key in PEM format")]
    NoPublicKey,
    /// The key does not belong to the certificate, or its kind is not supported.
    #[error("certificate and key: {0}")]
    Unusable(String),
}

impl TlsFiles {
    /// The certificate, the intermediate ones, and the key.
    ///
    /// # Errors
    /// Returns [`TlsFilesError::NoCertificate`] if the certificate file contains no certificate in PEM, and
    /// [`TlsFilesError::NoKey`] if the key file contains no unencrypted private key.
    pub fn certificate_and_key(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsFilesError> {
        let chain = certificates("certificate", &self.certificate)?;
        let key = PrivateKeyDer::from_pem_slice(&self.key).map_err(|_| TlsFilesError::NoKey)?;
        Ok((chain, key))
    }

    /// The authorities that sign the certificates at the other end.
    ///
    /// # Errors
    /// Fails if there is no CA file, or if it contains no certificate or an unusable one.
    pub fn authorities(&self) -> Result<RootCertStore, TlsFilesError> {
        let mut authorities = RootCertStore::empty();
        for authority in certificates("clientCa", self.client_ca.as_deref().ok_or(TlsFilesError::NoClientCa)?)? {
            authorities.add(authority).map_err(|error| TlsFilesError::Unusable(error.to_string()))?;
        }
        Ok(authorities)
    }
}

fn certificates(file: &'static str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsFilesError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    all.ok().filter(|all| !all.is_empty()).ok_or(TlsFilesError::NoCertificate(file))
}
