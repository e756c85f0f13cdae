// SPDX-License-Identifier: Apache-2.0
//! Certificates in the forms that listeners and rustls take.
use std::time::Duration;

use odradek_harness::certificates::{Ca, Validity};
use odradek_net::tls::TlsFiles;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

pub(crate) struct Authority(pub(crate) Ca);

impl Authority {
    pub(crate) fn new() -> Self {
        Self(Ca::new("root").unwrap())
    }

    pub(crate) fn der(&self) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(self.0.pem().as_bytes()).unwrap()
    }

    /// An authority whose certificate this one signs.
    pub(crate) fn sign_authority(&self, name: &str) -> Self {
        Self(self.0.sign_ca(name).unwrap())
    }

    /// Certificate and key.
    pub(crate) fn sign(&self, name: &str) -> (Vec<u8>, Vec<u8>) {
        self.sign_with(name, Validity::Always)
    }

    /// A certificate that expires after this time.
    pub(crate) fn sign_for(&self, name: &str, valid: Duration) -> (Vec<u8>, Vec<u8>) {
        self.sign_with(name, Validity::For(valid))
    }

    fn sign_with(&self, name: &str, validity: Validity) -> (Vec<u8>, Vec<u8>) {
        let identity = self.0.sign(name, &["localhost"], validity).unwrap();
        (identity.certificate.into_bytes(), identity.key.into_bytes())
    }

    pub(crate) fn files(&self, name: &str) -> TlsFiles {
        self.trusting(self.sign(name))
    }

    /// The files with the certificate of this authority after the own one, as clients need it that trust only a root.
    pub(crate) fn files_with_chain(&self, name: &str) -> TlsFiles {
        let mut files = self.files(name);
        files.certificate.extend(self.0.pem().into_bytes());
        files
    }

    /// The files of a broker whose certificate expired in 2001.
    pub(crate) fn expired_files(&self, name: &str) -> TlsFiles {
        self.trusting(self.sign_with(name, Validity::Expired))
    }

    fn trusting(&self, (certificate, key): (Vec<u8>, Vec<u8>)) -> TlsFiles {
        TlsFiles { certificate, key, client_ca: Some(self.0.pem().into_bytes()) }
    }
}
