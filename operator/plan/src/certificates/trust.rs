// SPDX-License-Identifier: Apache-2.0
//! The certificates of a CA that are published, for brokers and clients to trust.

use k8s_openapi::jiff::Timestamp;

use super::{Certificate, PROPAGATION, later};

/// The published certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustBundle {
    pub certificates: Vec<Certificate>,
    /// When a certificate of another CA was last added.
    pub since: Timestamp,
}

impl TrustBundle {
    /// The certificates to publish now: those that are wanted, and former ones as long as a broker may still present a
    /// certificate that they signed. `issued` are the certificates of all brokers, each followed by its intermediate
    /// ones.
    pub fn update(
        present: Option<&Self>,
        wanted: Vec<Certificate>,
        issued: &[Vec<Certificate>],
        now: Timestamp,
    ) -> Self {
        let Some(present) = present else { return Self { certificates: wanted, since: now } };
        let has = |all: &[Certificate], one: &Certificate| all.iter().any(|other| other.is_same_authority(one));
        let is_known = wanted.iter().all(|certificate| has(&present.certificates, certificate));
        let is_replaced = issued.iter().all(|chain| {
            let is_trusted = |last: &Certificate| wanted.iter().any(|authority| last.is_signed_by(authority));
            chain.first().is_some_and(|own| own.has_replaced_former(now)) && chain.last().is_some_and(is_trusted)
        });
        let mut certificates = wanted;
        if !is_replaced {
            let former = present.certificates.iter().filter(|former| former.not_after > now);
            let former: Vec<_> = former.filter(|former| !has(&certificates, former)).cloned().collect();
            certificates.extend(former);
        }
        Self { certificates, since: if is_known { present.since } else { now } }
    }

    /// Whether all brokers trust these certificates by now.
    pub fn has_reached_brokers(&self, now: Timestamp) -> bool {
        later(self.since, PROPAGATION) <= now
    }

    /// All certificates in PEM.
    pub fn pem(&self) -> String {
        self.certificates.iter().map(|certificate| certificate.pem.as_str()).collect()
    }
}
