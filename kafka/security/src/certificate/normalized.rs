// SPDX-License-Identifier: Apache-2.0
//! Lets webpki verify end-entity certificates in forms that Java accepts and webpki does not, such as X.509 version 1.
//!
//! This module makes no decision about trust. It copies the fields of the certificate into a form that webpki accepts,
//! and webpki verifies that copy: the chain, validity, usage, name constraints, and the peer's signature of the
//! handshake. Because the issuer signed the original, the signature algorithms are given the original bytes instead of
//! the copy's bytes.
//!
//! The following invariants hold. The copy is derived only from the signed bytes, and has the same issuer, validity,
//! subject and key. It is never marked as a CA unless the original is. Intermediate certificates are never normalized.

use rustls_pki_types::{
    AlgorithmIdentifier, CertificateDer, DnsName, InvalidSignature, SignatureVerificationAlgorithm,
};

use super::{OBJECT_ID, SEQUENCE, SET, STRINGS, VERSION, Value, Values};

const OCTET_STRING: u8 = 0x04;
/// The extensions of a certificate: `[3] EXPLICIT`.
const EXTENSIONS: u8 = 0xa3;
/// `dNSName` of a `GeneralName`.
const DNS_NAME: u8 = 0x82;
const VERSION_3: &[u8] = &[VERSION, 3, 2, 1, 2];

// Object ids, with tag and length.
const COMMON_NAME: &[u8] = &[OBJECT_ID, 3, 0x55, 4, 3];
const ALTERNATIVE_NAMES: &[u8] = &[OBJECT_ID, 3, 0x55, 29, 17];
const BASIC_CONSTRAINTS: &[u8] = &[OBJECT_ID, 3, 0x55, 29, 19];
/// The value of the basic constraints of a certificate that is no CA.
const NOT_A_CA: &[u8] = &[OCTET_STRING, 2, SEQUENCE, 0];

/// The copy of an end-entity certificate that webpki verifies in its place.
#[derive(Debug)]
pub struct NormalizedCertificate<'a> {
    der: CertificateDer<'static>,
    /// `TBSCertificate` of the copy.
    body: Vec<u8>,
    /// `TBSCertificate` of the original.
    signed_body: &'a [u8],
}

impl<'a> NormalizedCertificate<'a> {
    /// For a client's certificate that has version 1, or is marked as a CA, as by `openssl req -x509`. `None` for all
    /// others, also for malformed ones.
    pub fn of_client(der: &'a [u8]) -> Option<Self> {
        let mut parts = Parts::parse(der)?;
        let is_mark = |one: &Value<'_>| one.content.starts_with(BASIC_CONSTRAINTS) && !one.content.ends_with(NOT_A_CA);
        let mark = parts.extensions.iter().position(is_mark).map(|at| parts.extensions.remove(at));
        (parts.is_version_1 || mark.is_some()).then(|| parts.normalize())
    }

    /// For a server's certificate that has version 1, or has its host only in the common name. `None` for all others,
    /// also for malformed ones.
    pub fn of_server(der: &'a [u8]) -> Option<Self> {
        let parts = Parts::parse(der)?;
        (parts.is_version_1 || parts.implied_host().is_some()).then(|| parts.normalize())
    }

    /// The copy. Its issuer's signature is valid only within [`Self::verify`].
    pub fn der(&self) -> &CertificateDer<'static> {
        &self.der
    }

    /// Calls `verify_chain` with the form of `algorithms` that verifies the chain of the copy.
    pub fn verify<T>(
        &self,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
        verify_chain: impl FnOnce(&[&dyn SignatureVerificationAlgorithm]) -> T,
    ) -> T {
        let adapted: Vec<_> = algorithms.iter().map(|&inner| AdaptedAlgorithm { inner, certificate: self }).collect();
        verify_chain(&adapted.iter().map(|one| one as &dyn SignatureVerificationAlgorithm).collect::<Vec<_>>())
    }
}

/// Verifies the signature of the copy against the original, and all other signatures as usual.
#[derive(Debug)]
struct AdaptedAlgorithm<'a> {
    inner: &'a dyn SignatureVerificationAlgorithm,
    certificate: &'a NormalizedCertificate<'a>,
}

impl SignatureVerificationAlgorithm for AdaptedAlgorithm<'_> {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let signed = if message == self.certificate.body { self.certificate.signed_body } else { message };
        self.inner.verify_signature(public_key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}

/// A certificate (RFC 5280, section 4.1). webpki checks the content of the parts.
struct Parts<'a> {
    is_version_1: bool,
    body: &'a [u8],
    /// Serial number, signature algorithm, issuer, validity, subject, public key.
    fields: [Value<'a>; 6],
    extensions: Vec<Value<'a>>,
    /// With its algorithm.
    signature: &'a [u8],
}

impl<'a> Parts<'a> {
    fn parse(der: &'a [u8]) -> Option<Self> {
        let mut certificate = Values(content(der, SEQUENCE)?);
        let body = certificate.next().ok().filter(|body| body.tag == SEQUENCE)?;
        let after_version = body.content.strip_prefix(VERSION_3);
        let mut fields = split(after_version.unwrap_or(body.content))?;
        let extensions = match fields.pop_if(|last| after_version.is_some() && last.tag == EXTENSIONS) {
            Some(last) => split(content(last.content, SEQUENCE)?)?,
            None => Vec::new(),
        };
        let fields = fields.try_into().ok()?;
        Some(Self {
            is_version_1: after_version.is_none(),
            body: body.encoded,
            fields,
            extensions,
            signature: certificate.0,
        })
    }

    /// Without alternative names, Java takes the last common name for a DNS name (RFC 2818, section 3.1), also when it
    /// checks name constraints.
    fn implied_host(&self) -> Option<&'a [u8]> {
        if self.extensions.iter().any(|extension| extension.content.starts_with(ALTERNATIVE_NAMES)) {
            return None;
        }
        let [.., subject, _] = &self.fields;
        let mut last = None;
        for name in split(subject.content)? {
            for attribute in split(content(name.encoded, SET)?)? {
                last = attribute.content.strip_prefix(COMMON_NAME).or(last);
            }
        }
        let host = Values(last?).next().ok().filter(|value| STRINGS.contains(&value.tag))?.content;
        DnsName::try_from(host.strip_prefix(b"*.").unwrap_or(host)).is_ok().then_some(host)
    }

    fn normalize(&self) -> NormalizedCertificate<'a> {
        let join = |values: &[Value<'_>]| values.iter().flat_map(|value| value.encoded).copied().collect::<Vec<u8>>();
        let mut extensions = join(&self.extensions);
        if let Some(host) = self.implied_host() {
            let names = encode(OCTET_STRING, &encode(SEQUENCE, &encode(DNS_NAME, host)));
            extensions.extend(encode(SEQUENCE, &[ALTERNATIVE_NAMES, &names].concat()));
        }
        if !extensions.is_empty() {
            extensions = encode(EXTENSIONS, &encode(SEQUENCE, &extensions));
        }
        let body = encode(SEQUENCE, &[VERSION_3, &join(&self.fields), &extensions].concat());
        let der = encode(SEQUENCE, &[body.as_slice(), self.signature].concat()).into();
        NormalizedCertificate { der, body, signed_body: self.body }
    }
}

/// The content of the only value, which must have this tag.
fn content(der: &[u8], tag: u8) -> Option<&[u8]> {
    let mut values = Values(der);
    values.expect(tag).ok().filter(|_| values.0.is_empty())
}

fn split(der: &[u8]) -> Option<Vec<Value<'_>>> {
    let mut values = Values(der);
    std::iter::from_fn(|| (!values.0.is_empty()).then(|| values.next().ok())).collect()
}

fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut encoded = vec![tag];
    if content.len() < 0x80 {
        encoded.push(content.len() as u8);
    } else {
        let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
        encoded.push(0x80 | length.len() as u8);
        encoded.extend(length);
    }
    encoded.extend(content);
    encoded
}
