// SPDX-License-Identifier: Apache-2.0
//! The settings of a CA, from the spec and the annotations of a Cluster.

use std::time::Duration;

use odradek_crds::security::CertificateAuthority;

use crate::certificates::KeyReplacement;

const DEFAULT_VALIDITY_DAYS: i32 = 365;
const DEFAULT_RENEWAL_DAYS: i32 = 30;

/// Where a CA comes from, and how long its certificates are valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthoritySource {
    /// The user's Secret with the CA; `None` if the operator generates it.
    pub secret: Option<String>,
    /// Validity of the certificates.
    pub validity: Duration,
    /// How long before their end they are renewed.
    pub renewal: Duration,
    /// The requested step of a replacement of the key.
    pub replacement: KeyReplacement,
}

impl AuthoritySource {
    /// From the spec, and the value of the annotation that requests another key. Returns that value if it is invalid.
    pub fn new(spec: Option<&CertificateAuthority>, replacement: Option<&str>) -> (Self, Option<String>) {
        let given = spec.cloned().unwrap_or_default();
        let days = |days: Option<i32>, default: i32| {
            Duration::from_hours(24 * u64::from(days.unwrap_or(default).unsigned_abs()))
        };
        let (step, invalid) = match replacement {
            None => (KeyReplacement::Hold, None),
            Some("finish") => (KeyReplacement::Finish, None),
            Some("cancel") => (KeyReplacement::Cancel, None),
            Some("publish") => (KeyReplacement::Publish, None),
            Some("use") => (KeyReplacement::Use, None),
            Some(other) => (KeyReplacement::Hold, Some(other.to_owned())),
        };
        let source = Self {
            secret: given.secret_name,
            validity: days(given.validity_days, DEFAULT_VALIDITY_DAYS),
            renewal: days(given.renewal_days, DEFAULT_RENEWAL_DAYS),
            replacement: step,
        };
        (source, invalid)
    }
}
