// SPDX-License-Identifier: Apache-2.0
//! Defines a revision: the pod template of the workers, together with the inputs from which it was built.
//!
//! The StatefulSet records its revision. The revision is rebuilt only when an input changes, and nothing about the
//! operator itself counts as an input. Updating the operator therefore restarts no worker, and the new operator's
//! defaults take effect with the next change of an input.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::{Pod, PodSpec, PodTemplateSpec, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_core::ResourceExt;
use odradek_crds::{Connect, names};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::certificates::{self, KEY_STORE};
use super::validate::{ValidatedConnect, given_pod};
use super::{build, config, pod};
use crate::client_pod::secrets_of_variables;
use crate::cluster::build::label_selector;
use crate::cluster::certificates::text_of;
use crate::cluster::operator_settings::OperatorSettings;
use crate::fingerprint;
use crate::request_history::RequestHistory;
use crate::user::client_files::{CA, CERTIFICATE, PASSWORD};

/// Annotation of the StatefulSet with its [`Revision`] as JSON.
pub const REVISION_ANNOTATION: &str = "odradek.dev/revision";
/// Annotation of the pod template with the hash of the inputs, so that a changed Secret changes the template.
const INPUTS_ANNOTATION: &str = "odradek.dev/inputs";
/// Annotation of the pod template with the hash of the values of [`given_secrets`].
const SECRETS_ANNOTATION: &str = "odradek.dev/secrets";
/// Annotation of the canary with the hash of its template.
const TEMPLATE_ANNOTATION: &str = "odradek.dev/template";

/// Later operators read this type: fields are only added.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Revision {
    /// Hash of the inputs.
    pub inputs: String,
    /// The default image, if the workers have it. It outlasts changes, since plugins can fail on another version of Kafka.
    pub default_image: Option<String>,
    /// The last value of the annotation that requests a restart. Its removal restarts nothing.
    pub restart: Option<String>,
    /// Hashes of the values before it. A return to one of them restarts nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earlier_restarts: Option<String>,
    /// Name of the workers' listener.
    pub listener: String,
    /// Whether the workers have a User.
    pub has_user: bool,
    /// The value of `status.clientSettings`.
    pub client_settings: BTreeMap<String, String>,
    pub template: PodTemplateSpec,
}

/// The Secrets that the workers mount.
#[derive(Clone, Copy)]
pub struct MountedSecrets<'a> {
    /// That of the REST API.
    pub rest: &'a Secret,
    /// That of the workers' User.
    pub user: Option<&'a Secret>,
    /// The existing ones of [`given_secrets`].
    pub listed: &'a [Secret],
}

/// Without the values.
impl std::fmt::Debug for MountedSecrets<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MountedSecrets").finish_non_exhaustive()
    }
}

impl Revision {
    /// The revision that a StatefulSet has recorded.
    pub fn of(live: &StatefulSet) -> Option<Self> {
        serde_json::from_str(live.annotations().get(REVISION_ANNOTATION)?).ok()
    }

    /// The revision for the spec: `present`, unless an input has changed.
    pub fn wanted(
        connect: &Connect,
        valid: &ValidatedConnect,
        secrets: MountedSecrets<'_>,
        present: Option<&Self>,
        operator: &OperatorSettings,
    ) -> Self {
        let restarts =
            present.map(|of| RequestHistory { last: of.restart.clone(), earlier: of.earlier_restarts.clone() });
        let requested = connect.annotations().get(names::RESTART_ANNOTATION).map(String::as_str);
        let RequestHistory { last: restart, earlier: earlier_restarts } = restarts.unwrap_or_default().with(requested);
        let inputs = hash_inputs(connect, valid, secrets, restart.as_deref());
        if let Some(present) = present.filter(|present| present.inputs == inputs) {
            return present.clone();
        }
        let default_image = match present {
            Some(present) => present.default_image.as_deref(),
            // The status outlasts a deleted StatefulSet. Another repository is that of a former `spec.image`.
            None => (connect.status.as_ref().and_then(|status| status.image.as_deref()))
                .filter(|image| operator.is_connect_image(image)),
        };
        let default_image = default_image.map_or_else(|| operator.connect_image(), str::to_owned);
        let mut template =
            pod::template(connect, valid, connect.spec.image.as_deref().unwrap_or(&default_image), operator);
        let annotations = template.metadata.get_or_insert_default().annotations.get_or_insert_default();
        annotations.insert(INPUTS_ANNOTATION.into(), inputs.clone());
        annotations.insert(SECRETS_ANNOTATION.into(), hash_listed(secrets.rest, secrets.listed));
        Self {
            inputs,
            default_image: connect.spec.image.is_none().then_some(default_image),
            restart,
            earlier_restarts,
            listener: valid.listener.name.clone(),
            has_user: valid.user.is_some(),
            client_settings: config::client_settings(connect, &valid.listener),
            template,
        }
    }

    /// The image of the workers.
    pub fn image(&self) -> Option<&str> {
        self.template.spec.as_ref()?.containers.first()?.image.as_deref()
    }

    /// The StatefulSet with this revision. Its controller replaces one pod at a time.
    pub fn stateful_set(&self, connect: &Connect) -> StatefulSet {
        let annotations = Some([(REVISION_ANNOTATION.to_owned(), json!(self).to_string())].into());
        let spec = StatefulSetSpec {
            replicas: Some(connect.spec.replicas),
            service_name: Some(names::connect(&connect.name_any())),
            // A pod that is not ready must not block the creation of others.
            pod_management_policy: Some("Parallel".into()),
            revision_history_limit: Some(1),
            selector: label_selector(build::worker_pods(connect)),
            template: self.template.clone(),
            ..StatefulSetSpec::default()
        };
        StatefulSet { metadata: ObjectMeta { annotations, ..build::metadata(connect) }, spec: Some(spec), status: None }
    }

    /// A worker with this revision outside of the StatefulSet.
    pub fn canary(&self, connect: &Connect) -> Pod {
        let ObjectMeta { mut labels, mut annotations, .. } = self.template.metadata.clone().unwrap_or_default();
        labels.get_or_insert_default().insert(build::COMPONENT_LABEL.into(), "canary".into());
        annotations.get_or_insert_default().insert(TEMPLATE_ANNOTATION.into(), self.hash_template());
        let name = Some(names::connect_canary(&connect.name_any()));
        let subdomain = Some(names::connect(&connect.name_any()));
        let spec = self.template.spec.clone().map(|spec| PodSpec { hostname: name.clone(), subdomain, ..spec });
        Pod { metadata: ObjectMeta { name, labels, annotations, ..build::metadata(connect) }, spec, status: None }
    }

    pub(super) fn is_tried_by(&self, canary: &Pod) -> bool {
        canary.annotations().get(TEMPLATE_ANNOTATION) == Some(&self.hash_template())
    }

    fn hash_template(&self) -> String {
        fingerprint::of(&json!(self.template))
    }
}

/// Must be the same in all releases. A new field of the spec counts only where it is set.
fn hash_inputs(
    connect: &Connect,
    valid: &ValidatedConnect,
    secrets: MountedSecrets<'_>,
    restart: Option<&str>,
) -> String {
    let mut spec = json!(connect.spec);
    for without_restart in ["replicas", "acls", "paused", "listener"] {
        spec[without_restart] = Value::Null;
    }
    let listener = &valid.listener;
    // The other files of a User depend on the release.
    let of_user = secrets.user.map(|secret| {
        // The hash must not change again when the Secret follows the workers to their new listener.
        let ca = if valid.former_listener.is_some() { listener.ca.clone() } else { text_of(secret, CA) };
        [text_of(secret, PASSWORD), text_of(secret, CERTIFICATE), ca]
    });
    let ca = listener.ca.as_ref().filter(|_| of_user.is_none());
    let connection = json!([listener.bootstrap_servers, listener.security_protocol(), listener.mechanism(), ca]);
    let store = secrets.rest.data.as_ref().and_then(|data| data.get(KEY_STORE));
    salted_hash(
        secrets.rest,
        &json!([spec, connection, restart, store, of_user, hash_listed(secrets.rest, secrets.listed)]),
    )
}

/// Names of the Secrets that the spec gives to the workers: `spec.secrets`, and then those of their variables.
pub fn given_secrets(connect: &Connect) -> Vec<String> {
    let (mut given, own) = (connect.spec.secrets.clone(), build::own_secrets(connect));
    for name in secrets_of_variables(&given_pod(connect)).map(str::to_owned) {
        if !given.contains(&name) && !own.contains(&name) {
            given.push(name);
        }
    }
    given
}

/// The hash of the values of [`given_secrets`] for which all these pods were created; `None` if the pods differ.
pub fn secrets_hash(pods: &[Pod]) -> Option<u64> {
    let mut hashes = pods.iter().map(|pod| u64::from_str_radix(pod.annotations().get(SECRETS_ANNOTATION)?, 16).ok());
    let first = hashes.next()??;
    hashes.all(|hash| hash == Some(first)).then_some(first)
}

/// Whether a [`secrets_hash`] stands for these values, in that order. `rest` is the Secret of the REST API.
pub fn has_secrets(hash: u64, rest: &Secret, listed: &[Secret]) -> bool {
    format!("{hash:016x}") == hash_listed(rest, listed)
}

fn hash_listed(rest: &Secret, listed: &[Secret]) -> String {
    salted_hash(rest, &listed.iter().map(|secret| json!(secret.data)).collect())
}

fn salted_hash(rest: &Secret, value: &Value) -> String {
    fingerprint::salted(&text_of(rest, certificates::PASSWORD).unwrap_or_default(), value)
}
