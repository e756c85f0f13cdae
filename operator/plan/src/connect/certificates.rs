// SPDX-License-Identifier: Apache-2.0
//! Builds the Secret with the certificates for the REST API of a Connect. A worker accepts every client certificate
//! that its CA has signed, so each Connect gets its own CA.
//!
//! All files are stored in one Secret, so that they change together. Pods mount only the key store and its password.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube_core::ResourceExt;
use odradek_crds::{Connect, names};

use super::build;
use crate::OPERATOR;
use crate::certificates::{
    AuthoritySettings, CertificateError, CertificateRequest, GeneratedAuthority, Identity, KeyReplacement, sign,
    why_due,
};
use crate::cluster::certificates::text_of;
use crate::user::{credential, key_store};

/// The file with the certificate of the CA, in PEM.
pub const CA: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
/// The file with the operator's certificate, in PEM.
pub const OPERATOR_CERTIFICATE: &str = "operator.crt";
/// The file with its key, in PEM.
pub const OPERATOR_KEY: &str = "operator.key";
const WORKER_CERTIFICATE: &str = "worker.crt";
const WORKER_KEY: &str = "worker.key";
/// The file with the workers' key store and trust store, in PKCS #12. Their REST server reads no PEM (`SSLUtils`).
pub const KEY_STORE: &str = "worker.p12";
/// The file with its password.
pub const PASSWORD: &str = "password";

/// Certificates are renewed this long before their end. Workers read them only at their start, for which a paused or stalled
/// Connect has that much time.
const YEAR: Duration = Duration::from_hours(365 * 24);

/// The Secret as it has to be now. It keeps the files of `present` that are not due. `random` is for a new password.
///
/// # Errors
/// Fails if the stored CA is unusable, or if a certificate or the key store cannot be created.
pub fn secret(
    connect: &Connect,
    present: Option<&Secret>,
    random: &[u8; 32],
    now: Timestamp,
) -> Result<Secret, CertificateError> {
    let text = |file: &str| text_of(present?, file);
    let identity = |certificate: &str, key: &str| Some(Identity { certificate: text(certificate)?, key: text(key)? });
    let name = connect.name_any();
    // The CA keeps its key, so old and new workers trust each other during a rollout.
    let settings = AuthoritySettings {
        name: name.clone(),
        validity: YEAR * 10,
        renewal: YEAR * 2,
        replacement: KeyReplacement::Hold,
    };
    let authority = identity(CA, CA_KEY).map(|current| GeneratedAuthority { current, next: None, previous: None });
    let authority = GeneratedAuthority::update(authority, &settings, now)?.current;
    let renew = |present: Option<Identity>, name: &str, hosts: BTreeSet<String>| {
        let request = CertificateRequest { name: name.into(), hosts, validity: YEAR * 2, renewal: YEAR };
        let kept = present.filter(|present| why_due(Some(present), &request, &authority, now).is_none());
        kept.map_or_else(|| sign(&authority, &request, now), Ok)
    };
    let of_pods = names::connect_worker_host(&name, &connect.namespace().unwrap_or_default(), "*");
    let hosts = [of_pods.trim_start_matches("*.").to_owned(), of_pods].into();
    let worker = renew(identity(WORKER_CERTIFICATE, WORKER_KEY), &names::connect(&name), hosts)?;
    let operator = renew(identity(OPERATOR_CERTIFICATE, OPERATOR_KEY), OPERATOR, BTreeSet::new())?;
    let password = text(PASSWORD).unwrap_or_else(|| credential::generate(random));

    // A key store differs each time that it is built.
    let content = [(CA, &authority.certificate), (WORKER_CERTIFICATE, &worker.certificate), (PASSWORD, &password)];
    let is_unchanged = content.iter().all(|(file, value)| text(file).as_ref() == Some(*value));
    let store = match present.and_then(|secret| secret.data.as_ref()?.get(KEY_STORE)) {
        Some(store) if is_unchanged => store.clone(),
        _ => ByteString(key_store::build(Some(&worker), Some(&authority.certificate), &password)?),
    };
    let others = [
        (CA_KEY, &authority.key),
        (WORKER_KEY, &worker.key),
        (OPERATOR_CERTIFICATE, &operator.certificate),
        (OPERATOR_KEY, &operator.key),
    ];
    let texts = content.into_iter().chain(others);
    let mut data: BTreeMap<_, _> =
        texts.map(|(file, text)| (file.to_owned(), ByteString(text.clone().into()))).collect();
    data.insert(KEY_STORE.into(), store);
    let metadata = ObjectMeta { name: Some(names::connect_rest_secret(&name)), ..build::metadata(connect) };
    Ok(Secret { metadata, data: Some(data), ..Secret::default() })
}
