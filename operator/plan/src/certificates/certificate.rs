// SPDX-License-Identifier: Apache-2.0
//! Reads the parts of certificates that decisions depend on.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::jiff::Timestamp;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;
use x509_parser::pem::parse_x509_pem;

use super::{BACKDATING, CertificateError, PROPAGATION, later};

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The certificate in PEM, with a line feed at the end.
    pub pem: String,
    /// Start of its validity.
    pub not_before: Timestamp,
    /// End of its validity.
    pub not_after: Timestamp,
    /// DNS names and IP addresses.
    pub hosts: BTreeSet<String>,
    /// Whether it may sign others.
    pub is_authority: bool,
    /// The subject's public key in DER.
    pub public_key: Vec<u8>,
    /// The subject's name in DER.
    subject: Vec<u8>,
    der: Vec<u8>,
}

impl Certificate {
    /// Reads all certificates of a PEM file; at least one. Ignores keys and comments.
    ///
    /// # Errors
    /// Returns [`CertificateError::NoCertificate`] if the text contains no certificate or an unterminated one. Also
    /// fails if a certificate is malformed.
    pub fn parse_all(text: &str) -> Result<Vec<Self>, CertificateError> {
        let mut all = Vec::new();
        for (start, _) in text.match_indices(BEGIN) {
            let length = text[start..].find(END).ok_or(CertificateError::NoCertificate)?;
            all.push(Self::parse(&text[start..start + length + END.len()])?);
        }
        if all.is_empty() { Err(CertificateError::NoCertificate) } else { Ok(all) }
    }

    fn parse(text: &str) -> Result<Self, CertificateError> {
        let invalid = |error: &dyn std::fmt::Display| CertificateError::Invalid(error.to_string());
        let pem = format!("{text}\n");
        let (_, block) = parse_x509_pem(pem.as_bytes()).map_err(|error| invalid(&error))?;
        let (_, parsed) = parse_x509_certificate(&block.contents).map_err(|error| invalid(&error))?;
        // Later than any time that can be represented is as good as the last one.
        let time = |seconds| Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX);
        let names = parsed.subject_alternative_name().map_err(|error| invalid(&error))?;
        let hosts = names.iter().flat_map(|names| &names.value.general_names).filter_map(host).collect();
        Ok(Self {
            not_before: time(parsed.validity().not_before.timestamp()),
            not_after: time(parsed.validity().not_after.timestamp()),
            hosts,
            is_authority: parsed.is_ca(),
            public_key: parsed.public_key().raw.to_vec(),
            subject: parsed.subject().as_raw().to_vec(),
            der: parsed.as_raw().to_vec(),
            pem: pem.clone(),
        })
    }

    /// The certificate in DER.
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// When this operator created the certificate.
    pub fn created_at(&self) -> Timestamp {
        later(self.not_before, BACKDATING)
    }

    /// Whether its owner uses this certificate by now, and no longer the one before.
    pub fn has_replaced_former(&self, now: Timestamp) -> bool {
        later(self.created_at(), PROPAGATION) <= now
    }

    /// Whether both are certificates of the same CA: a client that trusts one of them accepts what the other one has
    /// signed.
    pub fn is_same_authority(&self, other: &Self) -> bool {
        self.public_key == other.public_key && self.subject == other.subject
    }

    /// Whether the key of `issuer` has signed this certificate.
    pub fn is_signed_by(&self, issuer: &Self) -> bool {
        let (Ok((_, own)), Ok((_, issuer))) = (parse_x509_certificate(&self.der), parse_x509_certificate(&issuer.der))
        else {
            return false;
        };
        own.issuer().as_raw() == issuer.subject().as_raw() && own.verify_signature(Some(issuer.public_key())).is_ok()
    }
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let four = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            four.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok().map(|address| address.to_string())
        }
        _ => None,
    }
}
