// SPDX-License-Identifier: Apache-2.0
//! Reads the certificates in Java's store formats JKS and JCEKS, which are not encrypted. Does not read private keys.

use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};
use thiserror::Error;

/// The first bytes of JKS and of JCEKS.
const MAGIC: [[u8; 4]; 2] = [[0xfe, 0xed, 0xfe, 0xed], [0xce; 4]];
/// The format has this text between password and content in the input of its checksum.
const CHECKSUM_TEXT: &[u8] = b"Mighty Aphrodite";
const VERSION: u32 = 2;
const PRIVATE_KEY_ENTRY: u32 = 1;
const CERTIFICATE_ENTRY: u32 = 2;

/// Why a store cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum InvalidStore {
    /// The checksum, which depends on the password, differs.
    #[error("the password is wrong, or the store is damaged")]
    Checksum,
    /// The entries cannot be parsed. Secret keys are serialized Java objects.
    #[error("the store is damaged, or has a secret key")]
    Format,
}

/// Whether the bytes begin like such a store.
pub fn is_store(content: &[u8]) -> bool {
    MAGIC.iter().any(|magic| content.starts_with(magic))
}

/// The trusted certificates in DER; if there are none, the certificate of each private key, without its chain. As in Java,
/// the checksum is verified only if there is a password.
///
/// # Errors
/// Returns [`InvalidStore::Checksum`] if the password is wrong or the store was altered, and [`InvalidStore::Format`]
/// if the bytes are not a valid JKS store.
pub fn trusted_certificates<'a>(store: &'a [u8], password: Option<&str>) -> Result<Vec<&'a [u8]>, InvalidStore> {
    let (content, checksum) = store.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(InvalidStore::Format)?;
    if let Some(password) = password {
        let mut digest = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
        digest.update(&password.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>());
        digest.update(CHECKSUM_TEXT);
        digest.update(content);
        if digest.finish().as_ref() != checksum {
            return Err(InvalidStore::Checksum);
        }
    }
    Reader(content).entries().ok_or(InvalidStore::Format)
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn entries(&mut self) -> Option<Vec<&'a [u8]>> {
        if !is_store(self.take(4)?) || self.number()? != VERSION {
            return None;
        }
        let (mut trusted, mut of_keys) = (Vec::new(), Vec::new());
        for _ in 0..self.number()? {
            let (kind, _alias, _created_at) = (self.number()?, self.text()?, self.take(8)?);
            match kind {
                CERTIFICATE_ENTRY => trusted.push(self.certificate()?),
                PRIVATE_KEY_ENTRY => {
                    let _encrypted_key = self.bytes()?;
                    for position in 0..self.number()? {
                        let certificate = self.certificate()?;
                        of_keys.extend((position == 0).then_some(certificate));
                    }
                }
                _ => return None,
            }
        }
        self.0.is_empty().then_some(if trusted.is_empty() { of_keys } else { trusted })
    }

    fn certificate(&mut self) -> Option<&'a [u8]> {
        let _type = self.text()?;
        self.bytes()
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = u16::from_be_bytes(self.take(2)?.try_into().ok()?);
        self.take(length.into())
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.number()?;
        self.take(length as usize)
    }

    fn number(&mut self) -> Option<u32> {
        self.take(4)?.try_into().ok().map(u32::from_be_bytes)
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Written by `keytool` of Java 17: a private key that nothing uses, and [`TRUSTED`].
    const STORE: &[u8] = include_bytes!("../testdata/key-and-certificate.jks");
    const TRUSTED: &[u8] = include_bytes!("../testdata/special-names.der");

    #[test]
    fn a_jks_store_is_read_with_its_password_or_without_any() {
        assert_eq!(trusted_certificates(STORE, Some("pässwort")), Ok(vec![TRUSTED]));
        assert_eq!(trusted_certificates(STORE, None), Ok(vec![TRUSTED]));
        assert_eq!(trusted_certificates(STORE, Some("passwort")), Err(InvalidStore::Checksum));
    }

    #[test]
    fn a_damaged_jks_store_is_refused() {
        for at in 0..STORE.len() {
            assert_eq!(trusted_certificates(&STORE[..at], None), Err(InvalidStore::Format));
            let mut changed = STORE.to_vec();
            changed[at] ^= 0xff;
            assert_eq!(trusted_certificates(&changed, Some("pässwort")), Err(InvalidStore::Checksum));
            assert_ne!(trusted_certificates(&changed, None), Err(InvalidStore::Checksum));
        }
    }
}
