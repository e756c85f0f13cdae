// SPDX-License-Identifier: Apache-2.0
//! Signs certificates for brokers and clients, and decides when they are due for renewal.
//!
//! The certificates use ECDSA keys on the curve P-256. Java 8 and OpenSSL 1.0 support these keys, and they cost a
//! broker a twentieth of the time that RSA keys do.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, date_time_ymd,
};

use super::{BACKDATING, Certificate, CertificateError, Identity, later};

/// What a certificate is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateRequest {
    /// Common name of the subject, at most 64 characters. For clients the name of the user.
    pub name: String,
    /// Names and IP addresses under which clients connect to a broker; none for a client.
    pub hosts: BTreeSet<String>,
    /// How long it is valid, at most as long as the CA.
    pub validity: Duration,
    /// How long before its end it is renewed.
    pub renewal: Duration,
}

/// Why a new certificate is needed; `None` if the current one is good.
pub fn why_due(
    present: Option<&Identity>,
    request: &CertificateRequest,
    signer: &Identity,
    now: Timestamp,
) -> Option<&'static str> {
    let Some(present) = present else { return Some("there is none") };
    let (Some(certificate), Some(issuer)) = (first_of(present), first_of(signer)) else {
        return Some("it is unreadable");
    };
    if check_key(&certificate, &present.key).is_err() {
        Some("its key is another one")
    } else if certificate.hosts != request.hosts {
        Some("the names have changed")
    } else if !certificate.is_signed_by(&issuer) {
        Some("the CA has another key")
    } else if certificate.not_after < later(now, request.renewal) && certificate.not_after < end(request, &issuer, now)
    {
        Some("it expires soon")
    } else {
        None
    }
}

/// Whether another key has signed the current certificate.
pub fn has_other_issuer(present: &Identity, signer: &Identity) -> bool {
    first_of(present).zip(first_of(signer)).is_some_and(|(certificate, issuer)| !certificate.is_signed_by(&issuer))
}

/// The certificate itself, without the intermediate ones.
fn first_of(identity: &Identity) -> Option<Certificate> {
    Certificate::parse_all(&identity.certificate).ok()?.into_iter().next()
}

/// Checks that a private key in PEM belongs to a certificate.
///
/// # Errors
/// Returns [`CertificateError::OtherKey`] if the key belongs to another certificate. Also fails if the key cannot be
/// parsed.
pub fn check_key(certificate: &Certificate, key: &str) -> Result<(), CertificateError> {
    let is_own = KeyPair::from_pem(key)?.subject_public_key_info() == certificate.public_key;
    if is_own { Ok(()) } else { Err(CertificateError::OtherKey) }
}

/// Creates a private key, in PEM.
///
/// # Errors
/// Fails if the cryptography library cannot generate a key pair.
pub fn generate_key() -> Result<String, CertificateError> {
    Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem())
}

/// The public key that belongs to a private one, both in PEM.
///
/// # Errors
/// Fails if `key` is not a supported private key in PEM.
pub fn public_key(key: &str) -> Result<String, CertificateError> {
    Ok(KeyPair::from_pem(key)?.public_key_pem())
}

/// Creates a key, and a certificate for it.
///
/// # Errors
/// Fails if no key can be generated, and in the same cases as [`sign_key`].
pub fn sign(signer: &Identity, request: &CertificateRequest, now: Timestamp) -> Result<Identity, CertificateError> {
    sign_key(signer, request, &generate_key()?, now)
}

/// Creates a certificate for a private key. `signer` is the certificate of the CA, followed by intermediate ones.
///
/// # Errors
/// Returns [`CertificateError::NotAnAuthority`] if the signer is not a CA, and [`CertificateError::OtherKey`] if its
/// key does not match its certificate. Also fails if a certificate, a key or a host name is malformed.
pub fn sign_key(
    signer: &Identity,
    request: &CertificateRequest,
    key: &str,
    now: Timestamp,
) -> Result<Identity, CertificateError> {
    let chain = Certificate::parse_all(&signer.certificate)?;
    let issuer = &chain[0];
    let signing_key = KeyPair::from_pem(&signer.key)?;
    if !issuer.is_authority {
        return Err(CertificateError::NotAnAuthority);
    }
    if signing_key.subject_public_key_info() != issuer.public_key {
        return Err(CertificateError::OtherKey);
    }
    let mut parameters = CertificateParams::new(request.hosts.iter().cloned().collect::<Vec<_>>())?;
    parameters.distinguished_name.push(DnType::CommonName, request.name.as_str());
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    // Brokers are also clients of other brokers.
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if !request.hosts.is_empty() {
        parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    // Finds the right one of several certificates of the CA.
    parameters.use_authority_key_identifier_extension = true;
    set_validity(&mut parameters, now, end(request, issuer, now));
    let signed =
        parameters.signed_by(&KeyPair::from_pem(key)?, &Issuer::from_ca_cert_pem(&issuer.pem, signing_key)?)?;
    // Clients trust the root, and need the way to it.
    let intermediates = chain.iter().filter(|authority| !authority.is_signed_by(authority));
    let certificate = std::iter::once(signed.pem()).chain(intermediates.map(|authority| authority.pem.clone()));
    Ok(Identity { certificate: certificate.collect(), key: key.to_owned() })
}

/// End of the validity of a certificate that is signed now.
fn end(request: &CertificateRequest, issuer: &Certificate, now: Timestamp) -> Timestamp {
    later(now, request.validity).min(issuer.not_after)
}

pub(super) fn set_validity(parameters: &mut CertificateParams, from: Timestamp, to: Timestamp) {
    let time = |at: Timestamp| date_time_ymd(1970, 1, 1) + Duration::from_secs(at.as_second().unsigned_abs());
    parameters.not_before = time(from) - BACKDATING;
    parameters.not_after = time(to);
}
