// SPDX-License-Identifier: Apache-2.0
//! Creates certificate authorities (CAs) and the certificates that they sign, and decides when to renew or replace
//! them.
//!
//! The current time is a parameter, and only the keys are random. This module must not depend on Kubernetes objects.
//!
//! Neither brokers nor clients learn immediately which CA to trust: the kubelet updates a broker's files after a delay,
//! and Java clients read their files only when they start. A CA therefore keeps its key when it is renewed, so that
//! clients which trust the old CA certificate also trust what the new one signs. A replacement key is published first,
//! and is used for signing only later ([`GeneratedAuthority`]).

mod authority;
mod certificate;
mod issue;
mod trust;

use std::fmt;
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use thiserror::Error;

pub use authority::{AuthoritySettings, GeneratedAuthority, KeyReplacement};
pub use certificate::Certificate;
pub use issue::{CertificateRequest, check_key, generate_key, has_other_issuer, public_key, sign, sign_key, why_due};
pub use trust::TrustBundle;

/// Time until a changed Secret has reached all brokers. The kubelet updates mounted Secrets within two minutes, and
/// brokers read the files every two seconds.
pub const PROPAGATION: Duration = Duration::from_mins(5);

/// New certificates are valid from this long ago, for hosts whose clock is slow.
const BACKDATING: Duration = Duration::from_hours(1);

/// A certificate and its private key, both in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Identity {
    /// The certificate, followed by the intermediate ones.
    pub certificate: String,
    /// The key in PKCS #8, which Java, OpenSSL and rustls read.
    pub key: String,
}

/// Without the key.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// Why a certificate or key cannot be used. Contains nothing of a key.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CertificateError {
    /// The text has no certificate.
    #[error("no certificate in PEM format")]
    NoCertificate,
    /// The certificate cannot be read.
    #[error("invalid certificate: {0}")]
    Invalid(String),
    /// The certificate may not sign others.
    #[error("the certificate is not a CA certificate (basicConstraints lacks CA:TRUE)")]
    NotAnAuthority,
    /// The key belongs to another certificate.
    #[error("the key does not belong to the certificate")]
    OtherKey,
    /// The key cannot be read, or cannot sign.
    #[error("cannot use the key: {0}")]
    Key(String),
}

impl From<rcgen::Error> for CertificateError {
    fn from(error: rcgen::Error) -> Self {
        Self::Key(error.to_string())
    }
}

/// This time later, or the last time that can be represented.
fn later(time: Timestamp, by: Duration) -> Timestamp {
    time.checked_add(by).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests;
