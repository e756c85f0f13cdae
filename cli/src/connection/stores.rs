// SPDX-License-Identifier: Apache-2.0
//! The settings `ssl.*` of Kafka's Java client: trust store and key store, in PEM, PKCS #12 or JKS. The content of a
//! file decides its format, not `ssl.truststore.type` or `ssl.keystore.type`.
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use odradek_client::Tls;
use odradek_security::jks::{self, InvalidStore};
use p12_keystore::error::Error as Pkcs12Error;
use p12_keystore::{KeyStore, Pkcs12Archive, Pkcs12ImportPolicy};
use pkcs5::der::asn1::{AnyRef, ObjectIdentifier};
use pkcs5::der::{self, Encode as _, Tag, TagNumber};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::files::Files;
use super::properties::Properties;

/// The content type `data` of PKCS #7.
const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
/// `pkcs8ShroudedKeyBag` of PKCS #12.
const ENCRYPTED_KEY_BAG: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Trusts the authorities of the system, or those that `SSL_CERT_FILE` and `SSL_CERT_DIR` name. A system without any
/// trusts nothing.
pub(crate) fn system_tls() -> Tls {
    Tls::new(rustls_native_certs::load_native_certs().certs).unwrap_or_else(|_| Tls::trusting_nothing())
}

/// The certificates of the trust store, if the settings have one.
pub(super) fn authorities(settings: &Properties, files: &mut Files) -> Result<Option<Vec<CertificateDer<'static>>>> {
    if let Some(pem) = settings.get("ssl.truststore.certificates") {
        return certificates(pem).context("ssl.truststore.certificates").map(Some);
    }
    let read = |path| trust_store(Path::new(path), settings, files).context("ssl.truststore.location");
    settings.get("ssl.truststore.location").map(read).transpose()
}

/// The client's certificate with its chain, and its key.
pub(super) fn identity(settings: &Properties, files: &mut Files) -> Result<Option<Identity>> {
    match (settings.get("ssl.keystore.certificate.chain"), settings.get("ssl.keystore.key")) {
        (Some(chain), Some(key)) => Ok(Some((
            certificates(chain).context("ssl.keystore.certificate.chain")?,
            private_key(key, settings).context("ssl.keystore.key")?,
        ))),
        (None, None) => {
            let read = |path| key_store(Path::new(path), settings, files).context("ssl.keystore.location");
            settings.get("ssl.keystore.location").map(read).transpose()
        }
        _ => bail!("set both ssl.keystore.certificate.chain and ssl.keystore.key"),
    }
}

pub(super) fn tls(settings: &Properties, files: &mut Files) -> Result<Tls> {
    let is_inline = settings.get("ssl.truststore.certificates").is_some();
    let setting = if is_inline { "ssl.truststore.certificates" } else { "ssl.truststore.location" };
    let trusted = authorities(settings, files)?.map(Tls::new).transpose().context(setting)?;
    let mut tls = trusted.unwrap_or_else(system_tls);
    if let Some((chain, key)) = identity(settings, files)? {
        tls = tls.with_identity(chain, key)?;
    }
    match settings.get_even_empty("ssl.endpoint.identification.algorithm") {
        Some("") => Ok(tls.without_name_check()),
        Some(other) if !other.eq_ignore_ascii_case("https") => {
            bail!("ssl.endpoint.identification.algorithm must be https, or empty for no check of host names")
        }
        _ => Ok(tls),
    }
}

enum Store {
    Pem(String),
    Pkcs12(Vec<u8>),
    Jks(Vec<u8>),
}

fn read_store(path: &Path, files: &mut Files) -> Result<Store> {
    let content = files.read(path)?;
    if jks::is_store(&content) {
        return Ok(Store::Jks(content));
    }
    let text = String::from_utf8_lossy(&content);
    Ok(if text.contains("-----BEGIN ") { Store::Pem(text.into_owned()) } else { Store::Pkcs12(content) })
}

fn trust_store(path: &Path, settings: &Properties, files: &mut Files) -> Result<Vec<CertificateDer<'static>>> {
    const PASSWORD: &str = "ssl.truststore.password";
    Ok(match read_store(path, files)? {
        Store::Pem(text) => certificates(&text)?,
        Store::Jks(content) => match jks::trusted_certificates(&content, settings.get(PASSWORD)) {
            Ok(all) => all.into_iter().map(|certificate| certificate.to_vec().into()).collect(),
            Err(InvalidStore::Checksum) => {
                bail!("cannot open {}: {PASSWORD} is wrong, or the file is damaged", path.display())
            }
            Err(error) => bail!("cannot open {}: {error}; {}", path.display(), keytool_advice(path)),
        },
        Store::Pkcs12(content) => {
            let archive = Pkcs12Archive::from_pkcs12(&content, settings.get(PASSWORD).unwrap_or_default());
            let all = archive.map_err(|error| explain(&error, path, PASSWORD))?.certs;
            // One file can be both stores. Then the chain of its key is not trusted.
            let has_marks = all.iter().any(|bag| bag.trusted);
            all.iter().filter(|bag| bag.trusted || !has_marks).map(|bag| bag.cert.as_der().to_vec().into()).collect()
        }
    })
}

fn key_store(path: &Path, settings: &Properties, files: &mut Files) -> Result<Identity> {
    const PASSWORD: &str = "ssl.keystore.password";
    match read_store(path, files)? {
        Store::Pem(text) => Ok((certificates(&text)?, private_key(&text, settings)?)),
        // No well-kept library has the ciphers that Sun has designed for these keys.
        Store::Jks(_) => bail!(
            "{} has the format JKS or JCEKS, whose keys only Java decrypts; {}",
            path.display(),
            keytool_advice(path)
        ),
        Store::Pkcs12(content) => {
            let password = settings.get(PASSWORD).unwrap_or_default();
            let store = KeyStore::from_pkcs12(&content, password, Pkcs12ImportPolicy::Strict);
            let store = store.map_err(|error| explain(&error, path, PASSWORD))?;
            let found = store.private_key_chain();
            let (_, entry) = found.with_context(|| format!("{} has no key with a certificate", path.display()))?;
            let chain = entry.certs().iter().map(|certificate| certificate.as_der().to_vec().into()).collect();
            Ok((chain, PrivateKeyDer::Pkcs8(entry.key().as_der().to_vec().into())))
        }
    }
}

fn keytool_advice(path: &Path) -> String {
    let path = path.display();
    format!("`keytool -importkeystore -srckeystore {path} -destkeystore store.p12 -deststoretype PKCS12` converts it")
}

fn explain(error: &Pkcs12Error, path: &Path, password: &str) -> anyhow::Error {
    let (advice, path) = (keytool_advice(path), path.display());
    match error {
        Pkcs12Error::MacError(_) => anyhow!("cannot open {path}: {password} is wrong or missing"),
        Pkcs12Error::UnsupportedEncryptionScheme | Pkcs12Error::UnsupportedMacAlgorithm => anyhow!(
            "{path} has an outdated encryption; `openssl pkcs12 -legacy -noenc -in {path} -out store.pem` converts it"
        ),
        other => anyhow!("{path} is neither PEM nor PKCS12 in a supported form ({other}); if Java reads it, {advice}"),
    }
}

/// Label and content of the PEM sections whose label ends with `kind`. As in Kafka, any white space can take the place of
/// line ends: the continued lines of a properties file become one.
fn sections<'a>(text: &'a str, kind: &str) -> Result<Vec<(&'a str, Vec<u8>)>> {
    let mut found = Vec::new();
    for section in text.split("-----BEGIN ").skip(1) {
        let Some((label, rest)) = section.split_once("-----").filter(|(label, _)| label.ends_with(kind)) else {
            continue;
        };
        let decode = |(body, _): (&str, _)| BASE64.decode(body.split_whitespace().collect::<String>()).ok();
        let content = rest.split_once("-----END ").and_then(decode);
        found.push((label, content.with_context(|| format!("a {kind} in PEM is incomplete, or not Base64"))?));
    }
    Ok(found)
}

fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>> {
    let all: Vec<_> = sections(text, "CERTIFICATE")?.into_iter().map(|(_, content)| content.into()).collect();
    if all.is_empty() {
        bail!("found no certificate in PEM (-----BEGIN CERTIFICATE-----)");
    }
    Ok(all)
}

fn private_key(text: &str, settings: &Properties) -> Result<PrivateKeyDer<'static>> {
    let first = sections(text, "PRIVATE KEY")?.into_iter().next();
    let (label, mut content) = first.context("found no key in PEM (-----BEGIN PRIVATE KEY-----)")?;
    if label == "ENCRYPTED PRIVATE KEY" {
        let password = settings.get("ssl.key.password").context("the key is encrypted; set ssl.key.password")?;
        content = decrypt(&content, password)?;
    }
    PrivateKeyDer::try_from(content).map_err(|_| anyhow!("the key is malformed"))
}

/// Decrypts an `EncryptedPrivateKeyInfo` (RFC 5958, section 3).
fn decrypt(encrypted: &[u8], password: &str) -> Result<Vec<u8>> {
    let archive =
        archive_of_key(encrypted).ok().and_then(|archive| Pkcs12Archive::from_pkcs12(&archive, password).ok());
    archive.and_then(|archive| Some(archive.keys.first()?.key.as_der().to_vec())).context(
        "cannot decrypt the key: ssl.key.password is wrong, or the cipher is not supported (`openssl pkcs8 -topk8 \
         -provider legacy -provider default -v1 PBE-SHA1-3DES -in old.key -out new.key` converts it, also for Java)",
    )
}

/// A PKCS #12 archive with only this encrypted key (RFC 7292, section 4). Keys for Java have the encryption schemes of
/// PKCS #12, which the library offers only for archives.
fn archive_of_key(encrypted: &[u8]) -> der::Result<Vec<u8>> {
    let wrap = |tag: Tag, content: &[u8]| AnyRef::new(tag, content)?.to_der();
    let typed = |id: ObjectIdentifier, content: &[u8]| {
        let content = wrap(Tag::ContextSpecific { constructed: true, number: TagNumber(0) }, content)?;
        wrap(Tag::Sequence, &[id.to_der()?, content].concat())
    };
    let list_of = |item: &[u8]| typed(DATA, &wrap(Tag::OctetString, &wrap(Tag::Sequence, item)?)?);
    let bags = list_of(&typed(ENCRYPTED_KEY_BAG, encrypted)?)?;
    let version = 3_u8.to_der()?;
    wrap(Tag::Sequence, &[version, list_of(&bags)?].concat())
}
