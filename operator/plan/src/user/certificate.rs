// SPDX-License-Identifier: Apache-2.0
//! Decides when a User gets a new certificate, and signs it. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube_core::ResourceExt;
use odradek_crds::{User, names};

use super::client_files::{CA, CERTIFICATE, KEY};
use crate::certificates::{
    Certificate, CertificateError, CertificateRequest, Identity, has_other_issuer, sign, why_due,
};
use crate::cluster::certificates::text_of;
use crate::cluster::client_access::ClientsAuthority;
use crate::request_history::RequestHistory;

/// The CA that signs the certificates of clients.
#[derive(Clone, Debug)]
pub struct Signer {
    /// Its certificate and key.
    pub identity: Identity,
    /// Whether a certificate of another CA is replaced: all brokers trust this one by now, or the other one no longer.
    pub replaces_other_issuers: bool,
}

/// The certificate of a User.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserCertificate {
    /// Certificate and key.
    pub identity: Identity,
    /// End of its validity.
    pub expires_at: Timestamp,
    /// The requests for a rotation that have had their effect.
    pub rotation: RequestHistory,
}

/// Determines the certificate. `present` is the User's Secret. Its certificate is kept until it expires soon, the key
/// of the CA has changed, or the user requests another one.
///
/// # Errors
/// Fails if a new certificate is due and `signer` cannot sign it, or if the certificate cannot be parsed.
pub fn determine(
    user: &User,
    authority: &ClientsAuthority,
    signer: &Signer,
    present: Option<&Secret>,
    now: Timestamp,
) -> Result<UserCertificate, CertificateError> {
    let requested = user.annotations().get(names::ROTATE_ANNOTATION).map(String::as_str);
    let rotated = present.map_or_default(RequestHistory::of_rotations);
    let text = |file| present.and_then(|secret| text_of(secret, file));
    let present = text(CERTIFICATE).zip(text(KEY)).map(|(certificate, key)| Identity { certificate, key });
    let days = |days: Option<i32>, default: Duration| {
        days.map_or(default, |days| Duration::from_hours(24 * u64::from(days.unsigned_abs())))
    };
    let spec = &user.spec.authentication;
    let validity = days(spec.validity_days, authority.validity);
    let request = CertificateRequest {
        name: user.name_any(),
        hosts: BTreeSet::new(),
        validity,
        // Otherwise a certificate with a short validity would be renewed all the time.
        renewal: days(spec.renewal_days, authority.renewal).min(validity / 2),
    };
    let is_due = why_due(present.as_ref(), &request, &signer.identity, now).is_some() || rotated.is_new(requested);
    let identity = match present {
        Some(present) if !is_due => present,
        // Brokers would refuse a certificate of a CA that they do not trust yet.
        Some(present) if !signer.replaces_other_issuers && has_other_issuer(&present, &signer.identity) => {
            return Ok(UserCertificate { expires_at: end(&present)?, identity: present, rotation: rotated });
        }
        _ => sign(&signer.identity, &request, now)?,
    };
    Ok(UserCertificate { expires_at: end(&identity)?, identity, rotation: rotated.with(requested) })
}

/// The certificates in the Secret of a User, if its clients may still depend on one of these CAs: it has signed them, or they have
/// replaced others so recently that not all pods have them.
pub fn dependent_on(authorities: &[Certificate], secret: &Secret, now: Timestamp) -> Option<Vec<Certificate>> {
    let chain = Certificate::parse_all(&text_of(secret, CERTIFICATE)?).ok()?;
    let own = chain.first().filter(|own| own.not_after > now)?;
    let is_signed = chain.iter().any(|link| authorities.iter().any(|authority| link.is_signed_by(authority)));
    let had_another =
        secret.creation_timestamp().is_some_and(|created| created.0 < own.created_at() && own.created_at() <= now);
    (is_signed || (had_another && !own.has_replaced_former(now))).then_some(chain)
}

/// Whether the Secret of a User has a certificate that none of the `published` CAs has signed.
pub fn is_distrusted(secret: &Secret, published: &Secret) -> bool {
    let read = |secret, file| Certificate::parse_all(&text_of(secret, file)?).ok();
    let (Some(chain), Some(trusted)) = (read(secret, CERTIFICATE), read(published, CA)) else { return false };
    !chain.iter().any(|link| trusted.iter().any(|authority| link.is_signed_by(authority)))
}

impl UserCertificate {
    /// The annotations of the User's Secret.
    pub fn annotations(&self) -> BTreeMap<String, String> {
        self.rotation.rotation_annotations()
    }
}

fn end(identity: &Identity) -> Result<Timestamp, CertificateError> {
    Ok(Certificate::parse_all(&identity.certificate)?[0].not_after)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

    use super::*;
    use crate::certificates::{AuthoritySettings, GeneratedAuthority, KeyReplacement};

    const DAY: Duration = Duration::from_hours(24);
    const START: Timestamp = Timestamp::constant(1_800_000_000, 0);

    fn after(days: u32) -> Timestamp {
        START.checked_add(DAY * days).unwrap()
    }

    fn signer() -> Signer {
        let settings = AuthoritySettings {
            name: "test".into(),
            validity: 365 * DAY,
            renewal: 30 * DAY,
            replacement: KeyReplacement::Finish,
        };
        let identity = GeneratedAuthority::update(None, &settings, START).unwrap().current;
        Signer { identity, replaces_other_issuers: true }
    }

    fn authority() -> ClientsAuthority {
        ClientsAuthority { validity: 100 * DAY, renewal: 10 * DAY, ..ClientsAuthority::default() }
    }

    fn user(authentication: &str, rotation: Option<&str>) -> User {
        let yaml = format!(
            "{{apiVersion: odradek.dev/v1alpha1, kind: User, metadata: {{name: shop}}, spec: {{clusterRef: {{name: c}}, \
             authentication: {{type: tls{authentication}}}}}}}"
        );
        let mut user: User = serde_yaml::from_str(&yaml).unwrap();
        user.metadata.annotations =
            rotation.map(|value| [(names::ROTATE_ANNOTATION.to_owned(), value.to_owned())].into());
        user
    }

    fn secret(certificate: &UserCertificate) -> Secret {
        let file = |name: &str, text: &str| (name.to_owned(), ByteString(text.to_owned().into_bytes()));
        let Identity { certificate: text, key } = &certificate.identity;
        Secret {
            metadata: ObjectMeta { annotations: Some(certificate.annotations()), ..ObjectMeta::default() },
            data: Some([file(CERTIFICATE, text), file(KEY, key)].into()),
            ..Secret::default()
        }
    }

    #[test]
    fn a_certificate_is_renewed_before_it_expires() {
        let (signer, user) = (signer(), user("", None));
        let at = |present: Option<&UserCertificate>, now| {
            determine(&user, &authority(), &signer, present.map(secret).as_ref(), now).unwrap()
        };
        let first = at(None, START);
        assert_eq!(first.expires_at, after(100));
        assert_eq!(at(Some(&first), after(89)), first);
        assert_eq!(at(Some(&first), after(91)).expires_at, after(191));
    }

    #[test]
    fn the_user_chooses_the_validity() {
        let (signer, user) = (signer(), user(", validityDays: 8", None));
        let at = |present: Option<&UserCertificate>, now| {
            determine(&user, &authority(), &signer, present.map(secret).as_ref(), now).unwrap()
        };
        let first = at(None, START);
        assert_eq!(first.expires_at, after(8));
        assert_eq!(at(Some(&first), after(3)), first);
        assert_eq!(at(Some(&first), after(5)).expires_at, after(13));
    }

    #[test]
    fn each_new_value_of_the_annotation_replaces_the_certificate_once() {
        let signer = signer();
        let with = |rotation, present: Option<&UserCertificate>| {
            determine(&user("", rotation), &authority(), &signer, present.map(secret).as_ref(), START).unwrap()
        };
        let first = with(None, None);
        let second = with(Some("1"), Some(&first));
        assert_ne!(second.identity, first.identity);
        assert_eq!(with(Some("1"), Some(&second)), second);
        assert_eq!(with(None, Some(&second)), second);
        let third = with(Some("2"), Some(&second));
        assert_eq!(with(Some("1"), Some(&third)), third, "a revert");
    }

    #[test]
    fn another_key_of_the_ca_signs_once_all_brokers_trust_it() {
        let (old, mut new, user) = (signer(), signer(), user("", None));
        let first = determine(&user, &authority(), &old, None, START).unwrap();
        new.replaces_other_issuers = false;
        let present = secret(&first);
        assert_eq!(determine(&user, &authority(), &new, Some(&present), START).unwrap(), first);
        new.replaces_other_issuers = true;
        assert_ne!(determine(&user, &authority(), &new, Some(&present), START).unwrap(), first);
    }
}
