// SPDX-License-Identifier: Apache-2.0
//! Builds the Secret of a User, and reads values of Secrets. Does no I/O.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube_core::{Resource, ResourceExt};
use odradek_crds::User;

use super::client_files::{CA, CERTIFICATE, KEY, OPTIONAL, USERNAME};
use super::{credential, key_store};
use crate::OPERATOR;
use crate::certificates::{CertificateError, Identity};
use crate::cluster::certificates::text_of;
use crate::ownership::{Ownership, is_controlled_by};

/// Type of the Secret, as the Service Binding Specification for Kubernetes names it.
const TYPE: &str = "servicebinding.io/kafka";
/// Name of the file with certificates and key in PKCS #12, as in Strimzi.
const KEY_STORE: &str = "user.p12";
/// Name of the file with its password.
const KEY_STORE_PASSWORD: &str = "user.password";

/// Builds the Secret with these files. It has the name of the User, and is deleted with it. The labels and annotations
/// of the operator take precedence over those of the template.
///
/// If there are certificates, a key store is added. It differs each time that it is built, so that of the `present`
/// Secret is kept as long as the certificates are the same. `random` is for its password.
///
/// # Errors
/// Fails if the key store cannot be built, for example because a certificate or the key is malformed.
pub fn build(
    user: &User,
    own_annotations: BTreeMap<String, String>,
    files: &BTreeMap<&'static str, String>,
    present: Option<&Secret>,
    random: &[u8; 32],
) -> Result<Secret, CertificateError> {
    let template = user.spec.template.as_ref().and_then(|template| template.secret.as_ref()?.metadata.clone());
    let template = template.unwrap_or_default();
    let mut labels = template.labels;
    labels.insert("app.kubernetes.io/managed-by".into(), OPERATOR.into());
    let mut annotations = template.annotations;
    annotations.extend(own_annotations);
    let texts = files.iter().map(|(name, content)| ((*name).to_owned(), ByteString(content.clone().into_bytes())));
    Ok(Secret {
        metadata: ObjectMeta {
            name: Some(user.name_any()),
            namespace: user.namespace(),
            labels: Some(labels),
            annotations: Some(annotations),
            owner_references: Some(vec![owner(user)]),
            ..ObjectMeta::default()
        },
        type_: Some(TYPE.into()),
        data: Some(texts.chain(key_store(files, present, random)?).collect()),
        ..Secret::default()
    })
}

/// The key store and its password; nothing without certificates.
fn key_store(
    files: &BTreeMap<&'static str, String>,
    present: Option<&Secret>,
    random: &[u8; 32],
) -> Result<Vec<(String, ByteString)>, CertificateError> {
    let (ca, certificate) = (files.get(CA), files.get(CERTIFICATE));
    if ca.is_none() && certificate.is_none() {
        return Ok(Vec::new());
    }
    if let Some(present) = present
        && text_of(present, CA).as_ref() == ca
        && text_of(present, CERTIFICATE).as_ref() == certificate
        && text_of(present, KEY).as_ref() == files.get(KEY)
    {
        let kept = [KEY_STORE, KEY_STORE_PASSWORD].map(|name| Some((name.to_owned(), file(present, name)?.clone())));
        if let [Some(store), Some(password)] = kept {
            return Ok(vec![store, password]);
        }
    }
    let identity = certificate.zip(files.get(KEY));
    let identity = identity.map(|(certificate, key)| Identity { certificate: certificate.clone(), key: key.clone() });
    let password = credential::generate(random);
    let store = key_store::build(identity.as_ref(), ca.map(String::as_str), &password)?;
    Ok(vec![
        (KEY_STORE.to_owned(), ByteString(store)),
        (KEY_STORE_PASSWORD.to_owned(), ByteString(password.into_bytes())),
    ])
}

/// The operator's files that `live` has and `desired` lacks. Server-side apply leaves them if another program has written
/// them, as in a restore.
pub fn obsolete_files(live: &Secret, desired: &Secret) -> Vec<&'static str> {
    let names = OPTIONAL.into_iter().chain([KEY_STORE, KEY_STORE_PASSWORD]);
    names.filter(|name| file(live, name).is_some() && file(desired, name).is_none()).collect()
}

/// Recognizes the Secret of a User.
pub fn ownership(user: &User) -> Ownership {
    Ownership::Controlled(owner(user))
}

/// Whether the Secret of a User was restored from a backup, which drops its owner. `build` gives it the new one.
pub fn is_restored(secret: &Secret) -> bool {
    let label = secret.labels().get("app.kubernetes.io/managed-by").map(String::as_str);
    secret.owner_references().is_empty() && label == Some(OPERATOR) && secret.type_.as_deref() == Some(TYPE)
}

/// The name in Kafka that the Secret was written for, unless the Secret belongs to another owner, such as a deleted User.
pub fn username(user: &User, secret: &Secret) -> Option<String> {
    text_of(secret, USERNAME).filter(|_| is_restored(secret) || is_controlled_by(secret, user.metadata.uid.as_deref()))
}

/// # Panics
/// If the User has no uid. The API server gives one to every object.
fn owner(user: &User) -> OwnerReference {
    user.controller_owner_ref(&()).expect("objects of the API server have a uid")
}

fn file<'a>(secret: &'a Secret, key: &str) -> Option<&'a ByteString> {
    secret.data.as_ref()?.get(key)
}
