// SPDX-License-Identifier: Apache-2.0
//! Manages the keys of a CA that the operator has generated. The CA is renewed with the same key. Its key is replaced
//! in several steps, each of which the user requests.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, KeyUsagePurpose, SerialNumber};

use super::issue::set_validity;
use super::{Certificate, CertificateError, Identity, later};

/// Which step of a replacement of the key the user has requested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyReplacement {
    /// End the replacement: only the key that signs stays trusted. It has no effect before `Use`, which may have been missed.
    Finish,
    /// Remove a published key that does not sign yet.
    Cancel,
    /// Publish a new key beside the current one, so that clients can learn to trust it. It waits for the end of an earlier replacement.
    Publish,
    /// Sign with the new key. The former one stays trusted.
    Use,
    /// Leave all keys as they are: there is no request, or it is not understood. So a GitOps tool that removes the request
    /// changes nothing.
    #[default]
    Hold,
}

/// What is wanted of a CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthoritySettings {
    /// Name of the CA, at most 50 characters.
    pub name: String,
    /// How long its certificates are valid.
    pub validity: Duration,
    /// How long before their end they are renewed.
    pub renewal: Duration,
    /// The requested step.
    pub replacement: KeyReplacement,
}

/// The keys of a CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GeneratedAuthority {
    /// Signs certificates.
    pub current: Identity,
    /// Is published, and will sign.
    pub next: Option<Identity>,
    /// The certificate whose key signed before.
    pub previous: Option<String>,
}

impl GeneratedAuthority {
    /// The CA as it has to be now. Creates it if there is none.
    ///
    /// # Errors
    /// Fails if a stored certificate or key cannot be parsed, or if a new one cannot be generated.
    pub fn update(
        present: Option<Self>,
        settings: &AuthoritySettings,
        now: Timestamp,
    ) -> Result<Self, CertificateError> {
        let create = || self_sign(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?, settings, now);
        let Some(mut authority) = present else {
            let current = create()?;
            // A lost key is replaced at once. Otherwise the next update would replace the new one too.
            let previous = (settings.replacement == KeyReplacement::Use).then(|| current.certificate.clone());
            return Ok(Self { current, next: None, previous });
        };
        match settings.replacement {
            KeyReplacement::Finish => authority.previous = None,
            KeyReplacement::Cancel => authority.next = None,
            KeyReplacement::Publish if authority.next.is_none() && authority.previous.is_none() => {
                authority.next = Some(create()?);
            }
            KeyReplacement::Use if authority.previous.is_none() => {
                let next = authority.next.take().map_or_else(create, Ok)?;
                authority.previous = Some(std::mem::replace(&mut authority.current, next).certificate);
            }
            KeyReplacement::Publish | KeyReplacement::Use | KeyReplacement::Hold => {}
        }
        for identity in std::iter::once(&mut authority.current).chain(&mut authority.next) {
            renew(identity, settings, now)?;
        }
        Ok(authority)
    }

    /// The certificates that brokers and clients have to trust.
    ///
    /// # Errors
    /// Fails if one of the CA's stored certificates is missing or malformed.
    pub fn trusted(&self) -> Result<Vec<Certificate>, CertificateError> {
        let identities = std::iter::once(&self.current).chain(&self.next).map(|identity| &identity.certificate);
        let mut trusted: Vec<Certificate> = Vec::new();
        for text in identities.chain(&self.previous) {
            for certificate in Certificate::parse_all(text)? {
                if !trusted.contains(&certificate) {
                    trusted.push(certificate);
                }
            }
        }
        Ok(trusted)
    }
}

/// Creates another certificate with the same key in time.
fn renew(identity: &mut Identity, settings: &AuthoritySettings, now: Timestamp) -> Result<(), CertificateError> {
    let certificates = Certificate::parse_all(&identity.certificate)?;
    if certificates.iter().any(|certificate| certificate.not_after < later(now, settings.renewal)) {
        *identity = self_sign(&KeyPair::from_pem(&identity.key)?, settings, now)?;
    }
    Ok(())
}

fn self_sign(key: &KeyPair, settings: &AuthoritySettings, now: Timestamp) -> Result<Identity, CertificateError> {
    let mut parameters = CertificateParams::new(Vec::new())?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    // Some clients look for an issuer by its name only, so another key has another name.
    let identifier = parameters.key_identifier(key);
    let suffix = identifier.iter().take(4).fold(0_u32, |number, byte| number << 8 | u32::from(*byte));
    parameters.distinguished_name.push(DnType::CommonName, format!("{} {suffix:08x}", settings.name));
    // Two certificates of one issuer must not have the same number.
    parameters.serial_number = Some(SerialNumber::from(now.as_second().unsigned_abs()));
    set_validity(&mut parameters, now, later(now, settings.validity));
    Ok(Identity { certificate: parameters.self_signed(key)?.pem(), key: key.serialize_pem() })
}
