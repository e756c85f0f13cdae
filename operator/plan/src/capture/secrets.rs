// SPDX-License-Identifier: Apache-2.0
//! The Secrets that a Capture names: which files the pod gets from them, and which changes need a restart.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Secret;
use kube_core::ResourceExt;
use odradek_crds::Capture;
use odradek_crds::connect::SECRET_MISSING;
use serde_json::{Value, json};

use crate::client_pod::secrets_of_variables;
use crate::connector::redaction::Redactor;
use crate::failure::PhaseFailure;
use crate::user::client_files::CA;

/// A field that names a Secret.
pub(super) struct SecretUse<'a> {
    field: &'static str,
    /// The option of `odradek capture` with the path, without its dashes. It also names the volume.
    pub(super) option: &'static str,
    pub(super) name: &'a str,
    /// The only key that the pod gets; `None` for all. The Secret of a CA may also contain its private key.
    pub(super) key: Option<&'a str>,
    /// Whether the program notices a change of the file.
    is_reloaded: bool,
}

pub(super) fn uses(capture: &Capture) -> Vec<SecretUse<'_>> {
    let (storage, catalog) = (&capture.spec.storage, capture.spec.catalog.as_ref());
    let token = catalog.and_then(|catalog| catalog.token.as_ref());
    let client = catalog.and_then(|catalog| catalog.oauth.as_ref()).map(|oauth| &oauth.client_secret);
    let [token, client] = [token, client].map(|found| found.map(|of| (&of.name, Some(of.key.as_str()))));
    let [storage_ca, catalog_ca] = [storage.ca_secret.as_ref(), catalog.and_then(|catalog| catalog.ca_secret.as_ref())]
        .map(|found| found.map(|name| (name, Some(CA))));
    let credentials = storage.credentials_secret.as_ref().map(|name| (name, None));
    [
        ("spec.storage.credentialsSecret", "credentials-dir", credentials, true),
        ("spec.storage.caSecret", "ca-file", storage_ca, true),
        ("spec.catalog.token", "catalog-token-file", token, true),
        ("spec.catalog.oauth.clientSecret", "catalog-client-secret-file", client, false),
        ("spec.catalog.caSecret", "catalog-ca-file", catalog_ca, false),
    ]
    .into_iter()
    .filter_map(|(field, option, source, is_reloaded)| {
        source.map(|(name, key)| SecretUse { field, option, name, key, is_reloaded })
    })
    .collect()
}

fn of_variables(capture: &Capture) -> impl Iterator<Item = &str> {
    capture.spec.template.iter().filter_map(|template| template.pod.as_ref()).flat_map(secrets_of_variables)
}

/// Names of all Secrets in the spec.
pub fn names(capture: &Capture) -> BTreeSet<&str> {
    uses(capture).iter().map(|used| used.name).chain(of_variables(capture)).collect()
}

/// Those Secrets of [`names`] that exist. Has no `Debug`, which would show their values.
pub struct GivenSecrets(pub Vec<Secret>);

impl GivenSecrets {
    fn find(&self, name: &str) -> Option<&Secret> {
        self.0.iter().find(|secret| secret.name_any() == name)
    }

    /// Checks that the pod could mount its files. The kubelet reports a missing Secret of a variable, which may be optional.
    ///
    /// # Errors
    /// Fails if a Secret or one of its keys is missing.
    pub fn check(&self, capture: &Capture) -> Result<(), PhaseFailure> {
        for SecretUse { field, name, key, .. } in uses(capture) {
            let has = |secret: &Secret, key| secret.data.as_ref().is_some_and(|data| data.contains_key(key));
            let problem = match (self.find(name), key) {
                (None, _) => format!("Secret {name} does not exist; create it in the Capture's namespace"),
                (Some(secret), Some(key)) if !has(secret, key) => {
                    format!("Secret {name} has no key {key}; add the key, or correct {field}")
                }
                (Some(_), _) => continue,
            };
            return Err(PhaseFailure { reason: SECRET_MISSING, message: format!("{field}: {problem}"), stalled: true });
        }
        Ok(())
    }

    /// The values that the program reads only at its start.
    pub(super) fn read_once(&self, capture: &Capture) -> Value {
        let data = |name| self.find(name).and_then(|secret| secret.data.as_ref());
        let files = uses(capture).into_iter().filter(|used| !used.is_reloaded);
        let files = files.map(|used| json!(data(used.name).zip(used.key).and_then(|(data, key)| data.get(key))));
        files.chain(of_variables(capture).map(|name| json!(data(name)))).collect()
    }

    /// Hides the values in the pod's messages, since a store or a catalog may quote a request in its response.
    pub fn redactor(&self) -> Redactor {
        let entries = self.0.iter().flat_map(|secret| secret.data.iter().flatten());
        Redactor::of_values(entries.filter(|(key, _)| *key != CA).map(|(_, value)| value))
    }
}
