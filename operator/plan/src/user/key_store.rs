// SPDX-License-Identifier: Apache-2.0
//! Builds a PKCS #12 file for applications that cannot read PEM: the authorities to trust, and the certificate and key
//! of the user, if it has one. Java accepts it as key store and as trust store.

use p12_keystore::{Certificate as StoredCertificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
use rcgen::KeyPair;

use crate::certificates::{Certificate, CertificateError, Identity};

/// The default of OpenSSL, and a fifth of the library's. More iterations only slow down the guessing of a password, and this one
/// is random.
const ITERATIONS: u32 = 2048;

/// Builds the file. `authorities` are in PEM.
///
/// # Errors
/// Fails if a certificate or the key cannot be parsed, or if the PKCS #12 file cannot be encoded.
pub fn build(
    identity: Option<&Identity>,
    authorities: Option<&str>,
    password: &str,
) -> Result<Vec<u8>, CertificateError> {
    let failed = |error: p12_keystore::error::Error| CertificateError::Invalid(error.to_string());
    let read = |pem: &str| -> Result<Vec<StoredCertificate>, CertificateError> {
        let all = Certificate::parse_all(pem)?;
        all.iter().map(|one| StoredCertificate::from_der(one.der()).map_err(failed)).collect()
    };
    let mut store = KeyStore::new();
    if let Some(authorities) = authorities {
        for (index, certificate) in read(authorities)?.into_iter().enumerate() {
            store.add_entry(&format!("ca-{index}"), KeyStoreEntry::Certificate(certificate));
        }
    }
    if let Some(identity) = identity {
        let key = KeyPair::from_pem(&identity.key)?.serialize_der();
        let key = PrivateKey::from_der(&key).map_err(failed)?;
        let chain = PrivateKeyChain::new("user", key, read(&identity.certificate)?);
        store.add_entry("user", KeyStoreEntry::PrivateKeyChain(chain));
    }
    store.writer(password).encryption_iterations(ITERATIONS).mac_iterations(ITERATIONS).write().map_err(failed)
}
