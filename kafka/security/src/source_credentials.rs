// SPDX-License-Identifier: Apache-2.0
//! The credentials with which a mirror logs in to its source, and their encryption (docs/protocol/mirrors.md).
//!
//! The cluster's metadata is copied to the bucket, so it stores the credentials only in encrypted form. The encryption also
//! covers the source's addresses and its kind of login. So an administrator cannot learn a stored password by pointing the
//! mirror to another server.

use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use odradek_model::{MirrorSource, SourceAuthentication};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use thiserror::Error;

/// The longest user name or password. The keys of hosted services have about a hundred bytes.
pub const MAX_LOGIN_BYTES: usize = 4_096;
/// The longest text in PEM, which is also the longest string in Kafka's protocol. It holds about 15 certificates.
pub const MAX_PEM_BYTES: usize = 32_767;

/// The first byte of encrypted credentials. It is followed by 16 random bytes, the ciphertext, and its tag.
const FORMAT: u8 = 1;

/// What a mirror needs to connect to its source. `Debug` shows only which values are present.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SourceCredentials {
    /// The user for PLAIN and SCRAM.
    pub username: Option<String>,
    pub password: Option<String>,
    /// The certificate authorities to trust. Without them, the brokers trust the system's.
    pub ca_pem: Option<String>,
    /// The client certificate, followed by its chain.
    pub certificate_pem: Option<String>,
    /// The private key of the client certificate, not encrypted.
    pub key_pem: Option<String>,
}

impl fmt::Debug for SourceCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = ["username", "password", "ca_pem", "certificate_pem", "key_pem"];
        let present = names.into_iter().zip(self.values()).filter_map(|(name, value)| value.map(|_| name));
        f.debug_tuple("SourceCredentials").field(&present.collect::<Vec<_>>()).finish()
    }
}

/// Why credentials cannot be used for a source. The text contains none of their values.
#[derive(Debug, Error, PartialEq, Eq, Clone)]
#[error("{0}")]
pub struct InvalidCredentials(String);

impl SourceCredentials {
    /// All values, in the order of the fields.
    pub(crate) fn values(&self) -> [Option<&str>; 5] {
        [&self.username, &self.password, &self.ca_pem, &self.certificate_pem, &self.key_pem].map(Option::as_deref)
    }

    /// The reverse of [`Self::values`].
    pub(crate) fn from_values([username, password, ca_pem, certificate_pem, key_pem]: [Option<String>; 5]) -> Self {
        Self { username, password, ca_pem, certificate_pem, key_pem }
    }

    /// Checks that these are the values that the source's kind of login needs, and that they are well-formed. A client certificate
    /// may accompany a password, since some listeners require both.
    ///
    /// # Errors
    /// Names the first value that is missing, superfluous, too long or malformed.
    pub fn check(&self, source: &MirrorSource) -> Result<(), InvalidCredentials> {
        let invalid = |reason: &str| Err(InvalidCredentials(reason.to_owned()));
        let kind = source.authentication.name();
        let needs_password = !matches!(source.authentication, SourceAuthentication::None | SourceAuthentication::Tls);
        for (what, value) in [("user name", &self.username), ("password", &self.password)] {
            match value {
                None if needs_password => return invalid(&format!("the authentication {kind} needs a {what}")),
                Some(_) if !needs_password => {
                    return invalid(&format!(
                        "the authentication {kind} uses no {what}; choose plain, scram-sha-256 or scram-sha-512"
                    ));
                }
                Some(value) if !(1..=MAX_LOGIN_BYTES).contains(&value.len()) || value.contains('\0') => {
                    return invalid(&format!("the {what} must have 1 to {MAX_LOGIN_BYTES} bytes, none of them zero"));
                }
                _ => {}
            }
        }
        let texts = [&self.ca_pem, &self.certificate_pem, &self.key_pem];
        if !source.tls && texts.iter().any(|text| text.is_some()) {
            return invalid("certificates are given, but TLS is off; turn it on for the source");
        }
        if texts.into_iter().flatten().any(|text| text.len() > MAX_PEM_BYTES) {
            return invalid(&format!(
                "certificates and keys may have at most {MAX_PEM_BYTES} bytes; give only those that the source needs"
            ));
        }
        if self.certificate_pem.is_some() != self.key_pem.is_some() {
            return invalid("a client certificate and its private key must be given together");
        }
        if source.authentication == SourceAuthentication::Tls && self.certificate_pem.is_none() {
            return invalid("the authentication tls needs a client certificate and its private key");
        }
        for (what, text) in [("certificate authority", &self.ca_pem), ("client certificate", &self.certificate_pem)] {
            if text.as_ref().is_some_and(|text| CertificateDer::from_pem_slice(text.as_bytes()).is_err()) {
                return invalid(&format!("the {what} must be in PEM, which begins with -----BEGIN CERTIFICATE-----"));
            }
        }
        if self.key_pem.as_ref().is_some_and(|text| PrivateKeyDer::from_pem_slice(text.as_bytes()).is_err()) {
            return invalid("the private key of the client certificate must be in PEM, and not be encrypted");
        }
        Ok(())
    }
}

/// The key with which all brokers of a cluster encrypt the credentials of mirrors.
#[derive(Clone)]
pub struct CredentialKey([u8; 32]);

impl fmt::Debug for CredentialKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialKey").finish_non_exhaustive()
    }
}

impl CredentialKey {
    /// Derives the key from a random secret, which may have other uses too.
    pub fn derive(secret: &[u8]) -> Self {
        Self(derive(secret, b"odradek mirror credentials"))
    }

    /// Encrypts credentials for one source. `random` must be new for each call. No credentials give an empty result.
    pub fn seal(&self, credentials: &SourceCredentials, source: &MirrorSource, random: [u8; 16]) -> Vec<u8> {
        if *credentials == SourceCredentials::default() {
            return Vec::new();
        }
        let mut text = Vec::new();
        for value in credentials.values() {
            put_value(&mut text, value);
        }
        let (cipher, nonce) = self.cipher(&random);
        cipher
            .seal_in_place_append_tag(nonce, associated_data(source), &mut text)
            .expect("AES-GCM accepts texts of up to 64 GiB");
        [&[FORMAT][..], &random, &text].concat()
    }

    /// The reverse of [`Self::seal`]. `None` if the bytes were changed, or were sealed with another key or for another source.
    pub fn open(&self, sealed: &[u8], source: &MirrorSource) -> Option<SourceCredentials> {
        if sealed.is_empty() {
            return Some(SourceCredentials::default());
        }
        let (random, text) = sealed.strip_prefix(&[FORMAT])?.split_first_chunk::<16>()?;
        let (cipher, nonce) = self.cipher(random);
        let mut text = text.to_vec();
        let mut rest = &*cipher.open_in_place(nonce, associated_data(source), &mut text).ok()?;
        let mut values = [const { None }; 5];
        for value in &mut values {
            let (length, after) = rest.split_first_chunk::<8>()?;
            rest = after;
            if let Some(length) = u64::from_be_bytes(*length).checked_sub(1) {
                let bytes = rest.split_off(..usize::try_from(length).ok()?)?;
                *value = Some(str::from_utf8(bytes).ok()?.to_owned());
            }
        }
        rest.is_empty().then(|| SourceCredentials::from_values(values))
    }

    /// Each text is encrypted with a key of its own, so the nonce can be constant.
    fn cipher(&self, random: &[u8; 16]) -> (LessSafeKey, Nonce) {
        let key = UnboundKey::new(&AES_256_GCM, &derive(&self.0, random)).expect("AES-256 takes 32 bytes");
        (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; NONCE_LEN]))
    }
}

fn derive(secret: &[u8], purpose: &[u8]) -> [u8; 32] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose);
    tag.as_ref().try_into().expect("SHA-256 gives 32 bytes")
}

/// Writes the length plus one and then the text, or 0 for `None`.
fn put_value(output: &mut Vec<u8>, value: Option<&str>) {
    output.extend(value.map_or(0, |value| value.len() as u64 + 1).to_be_bytes());
    output.extend(value.unwrap_or_default().as_bytes());
}

fn associated_data(source: &MirrorSource) -> Aad<Vec<u8>> {
    let MirrorSource { bootstrap, tls, authentication } = source;
    let mut data = vec![u8::from(*tls)];
    put_value(&mut data, Some(authentication.name()));
    for address in bootstrap {
        put_value(&mut data, Some(address));
    }
    Aad::from(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source() -> MirrorSource {
        MirrorSource { bootstrap: vec!["kafka:9093".into()], tls: true, authentication: SourceAuthentication::Plain }
    }

    fn login() -> SourceCredentials {
        SourceCredentials { username: Some("me".into()), password: Some("hunter2".into()), ..Default::default() }
    }

    #[test]
    fn credentials_open_only_unchanged_with_their_key_and_for_their_source() {
        let key = CredentialKey::derive(b"secret");
        let sealed = key.seal(&login(), &source(), [1; 16]);
        assert_eq!(key.open(&sealed, &source()), Some(login()));
        assert!(!sealed.windows(7).any(|part| part == b"hunter2"));
        assert_ne!(sealed[17..], key.seal(&login(), &source(), [2; 16])[17..]);
        assert_eq!(CredentialKey::derive(b"other").open(&sealed, &source()), None);
        for other in [
            MirrorSource { bootstrap: vec!["kafka:9093".into(), "thief:9093".into()], ..source() },
            MirrorSource { tls: false, ..source() },
            MirrorSource { authentication: SourceAuthentication::ScramSha256, ..source() },
        ] {
            assert_eq!(key.open(&sealed, &other), None, "{other:?}");
        }
        for position in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[position] ^= 1;
            assert_eq!(key.open(&changed, &source()), None);
            assert_eq!(key.open(&sealed[..position.max(1)], &source()), None);
        }
        assert_eq!(key.seal(&SourceCredentials::default(), &source(), [1; 16]), [0_u8; 0]);
    }

    #[test]
    fn credentials_must_fit_the_kind_of_login_and_are_never_printed() {
        assert_eq!(login().check(&source()), Ok(()));
        assert_eq!(format!("{:?}", login()), r#"SourceCredentials(["username", "password"])"#);
        let with = |authentication| MirrorSource { authentication, ..source() };
        let with_ca = SourceCredentials { ca_pem: Some("hunter2".into()), ..login() };
        for (credentials, source, expected) in [
            (SourceCredentials { password: None, ..login() }, source(), "needs a password"),
            (SourceCredentials { password: Some("hunter2".repeat(600)), ..login() }, source(), "1 to 4096"),
            (login(), with(SourceAuthentication::None), "uses no user name"),
            (SourceCredentials::default(), with(SourceAuthentication::Tls), "needs a client certificate"),
            (SourceCredentials { key_pem: Some("hunter2".into()), ..login() }, source(), "together"),
            (with_ca.clone(), MirrorSource { tls: false, ..source() }, "TLS is off"),
            (with_ca, source(), "must be in PEM"),
        ] {
            let message = credentials.check(&source).unwrap_err().to_string();
            assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
        }
    }
}
