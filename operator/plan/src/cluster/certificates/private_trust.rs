// SPDX-License-Identifier: Apache-2.0
//! Maintains the Secret that says what brokers and the operator trust on the private listener.
//!
//! All brokers mount this Secret. It contains the certificates of the CAs that sign broker certificates, and the
//! operator's public keys.
//!
//! Brokers recognise the operator by its key, because another CA under the same root could sign a certificate for the
//! same name. They always know both its current and its next key. The operator can therefore switch to the next key
//! with a single write, and after an interruption it finds all keys in its own Secret.
//!
//! Brokers may still see the former files for some minutes ([`crate::certificates::PROPAGATION`]). A new key or CA is
//! not used until all brokers have received the new files, and a former one stays trusted until all of its certificates
//! have been replaced.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Secret;
use odradek_crds::names;

use super::secrets::{AUTHORITY_FILE, KEY_FILE, annotation, read_identity, text_of};
use super::{PUBLISHED_ANNOTATION, Planner, PublishedAuthority, cannot_sign};
use crate::OPERATOR;
use crate::certificates::{
    Certificate, CertificateRequest, Identity, TrustBundle, generate_key, public_key, sign_key, why_due,
};
use crate::failure::PhaseFailure;

/// File with the public keys of the operator.
pub const OPERATOR_KEYS_FILE: &str = "operator.pub";
/// File with the key of the operator's next certificate.
const NEXT_KEY_FILE: &str = "next.key";
/// The last line of a public key in PEM.
const KEY_END: &str = "-----END PUBLIC KEY-----\n";

impl Planner<'_> {
    /// Signs the operator's certificate if it is due, and publishes what brokers and the operator trust. `issued` are
    /// the certificates of all of them, each followed by its intermediate ones. Returns whether all of them already
    /// trust `signer`.
    pub(super) fn publish_private_trust(
        &mut self,
        authority: &PublishedAuthority,
        signer: &Identity,
        issued: &[Vec<Certificate>],
    ) -> Result<bool, PhaseFailure> {
        let name = names::private_trust(&self.valid.name);
        let live = self.secrets.get(&name);
        self.writer.check_owned(live)?;
        let known_keys = live.map_or_default(operator_keys);
        // The CAs above those that sign for brokers are not trusted here.
        let issued: Vec<Vec<Certificate>> =
            issued.iter().map(|chain| chain.iter().take(1).cloned().collect()).collect();
        let present = live.and_then(TrustBundle::read);
        let mut bundle = TrustBundle::update(present.as_ref(), authority.issuers.clone(), &issued, self.now);
        self.state.is_settled &= bundle.certificates.len() == authority.issuers.len();
        let is_trusted = bundle.has_reached_brokers(self.now);
        let keys = match self.issue_operator(signer, is_trusted, &known_keys) {
            Ok(keys) => keys,
            // Brokers need certificates also if the operator cannot reach them.
            Err(failure) if !known_keys.is_empty() => {
                self.state.fail(failure);
                known_keys.clone()
            }
            Err(failure) => return Err(failure),
        };
        if keys.iter().any(|key| !known_keys.contains(key)) {
            bundle.since = self.now;
        }
        let files = [(AUTHORITY_FILE, bundle.pem()), (OPERATOR_KEYS_FILE, keys.concat())].into();
        let annotations = [(PUBLISHED_ANNOTATION, Some(bundle.since.to_string()))];
        self.writer.write_owned(&name, live, "Opaque", files, &annotations);
        Ok(is_trusted)
    }

    /// Signs the operator's certificate if it is due, with the key that was the next one. Returns the public keys by
    /// which brokers have to know the operator. `known` are those of the brokers, and `are_current` tells whether all
    /// brokers have them, and trust the CA.
    fn issue_operator(
        &mut self,
        signer: &Identity,
        are_current: bool,
        known: &[String],
    ) -> Result<Vec<String>, PhaseFailure> {
        let name = names::operator_certificate(&self.valid.name);
        let live = self.secrets.get(&name);
        self.writer.check_owned(live)?;
        let (validity, renewal) = (self.valid.cluster_ca.validity, self.valid.cluster_ca.renewal);
        let request = CertificateRequest { name: OPERATOR.into(), hosts: BTreeSet::new(), validity, renewal };
        let failed = |error| cannot_sign(&request.name, &error);
        let present = live.and_then(|secret| {
            let next = text_of(secret, NEXT_KEY_FILE)?;
            Some((read_identity(secret, "tls")?, public_key(&next).ok()?, next))
        });
        let is_due = |identity| why_due(Some(identity), &request, signer, self.now).is_some();
        let (identity, next) = match present {
            Some((identity, _, next)) if !is_due(&identity) => (identity, next),
            Some((identity, public, next)) if !are_current || !known.contains(&public) => {
                self.state.is_settled = false;
                (identity, next)
            }
            present => {
                let key = present.map_or_else(generate_key, |(_, _, next)| Ok(next)).map_err(failed)?;
                let identity = sign_key(signer, &request, &key, self.now).map_err(failed)?;
                (identity, generate_key().map_err(failed)?)
            }
        };
        let mut keys = vec![public_key(&identity.key).map_err(failed)?, public_key(&next).map_err(failed)?];
        // The operator itself reads its certificate every minute, and connects with the former one until then. If the
        // Secret is missing, the former key is lost, or the user has deleted a stolen one.
        let chain = Certificate::parse_all(&identity.certificate).map_err(failed)?;
        if live.is_some() && !chain[0].has_replaced_former(self.now) {
            let former: Vec<String> = known.iter().filter(|key| !keys.contains(key)).cloned().collect();
            self.state.is_settled &= former.is_empty();
            keys.extend(former);
        }
        let files = [("tls.crt", identity.certificate), (KEY_FILE, identity.key), (NEXT_KEY_FILE, next)].into();
        self.writer.write_owned(&name, live, "kubernetes.io/tls", files, &[]);
        Ok(keys)
    }
}

impl TrustBundle {
    /// The published certificates in a Secret.
    pub(super) fn read(secret: &Secret) -> Option<Self> {
        let certificates = Certificate::parse_all(&text_of(secret, AUTHORITY_FILE)?).ok()?;
        Some(Self { certificates, since: annotation(secret, PUBLISHED_ANNOTATION)?.parse().ok()? })
    }
}

/// The public keys in a Secret of [`names::private_trust`], each in PEM.
fn operator_keys(secret: &Secret) -> Vec<String> {
    let text = text_of(secret, OPERATOR_KEYS_FILE).unwrap_or_default();
    text.split_inclusive(KEY_END).map(str::to_owned).collect()
}
