// SPDX-License-Identifier: Apache-2.0
//! Converts a Mirror and its Secret to the settings and the credentials that the brokers store. Does no I/O.

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube_core::ResourceExt;
use odradek_crds::Mirror;
use odradek_crds::mirror::{AuthenticationType, MirrorState, Patterns};
use odradek_model::{MirrorId, MirrorSource, MirrorSpec, NamePatterns, SourceAuthentication, check_mirror_name};
use odradek_security::source_credentials::SourceCredentials;
use serde_json::json;

use crate::cluster::certificates::text_of;
use crate::cluster::reference::{self, NAMESPACE_NOT_ALLOWED};
use crate::failure::ValidationError;
use crate::kafka::ClusterKey;
use crate::user::client_files::{CA, CERTIFICATE, KEY, PASSWORD, USERNAME};
use crate::{fingerprint, quantity};

/// Reason if the Secret is missing, cannot be read, or lacks a key.
pub const SECRET_UNUSABLE: &str = "SecretUnusable";
const INVALID_SPEC: &str = "InvalidSpec";

/// The Cluster that a Mirror refers to.
pub fn cluster_key(mirror: &Mirror) -> ClusterKey {
    reference::key(&mirror.spec.cluster_ref, &mirror.namespace().unwrap_or_default())
}

/// Checks that a Mirror is in the namespace of its Cluster. `spec.access` cannot admit others, since a mirror makes the brokers
/// connect to any address and write any topic.
///
/// # Errors
/// Fails for another namespace. The message does not depend on whether that Cluster exists.
pub fn check_namespace(mirror: &Mirror) -> Result<(), ValidationError> {
    let ClusterKey { namespace, name } = cluster_key(mirror);
    if namespace == mirror.namespace().unwrap_or_default() {
        return Ok(());
    }
    let message = format!(
        "spec.clusterRef: a Mirror must be in the namespace of its Cluster; ask the administrator of Cluster {name} to create it \
         in namespace {namespace}"
    );
    Err(ValidationError { reason: NAMESPACE_NOT_ALLOWED, message })
}

/// The settings for the brokers. `id` is the id of the existing mirror, without which `spec.reuse` has no effect.
///
/// # Errors
/// Fails if the brokers would reject the name or the settings, or if a login has no Secret.
pub fn spec(mirror: &Mirror, id: Option<MirrorId>) -> Result<MirrorSpec, ValidationError> {
    let invalid = |message: String| ValidationError { reason: INVALID_SPEC, message };
    check_mirror_name(&mirror.name_any())
        .map_err(|error| invalid(format!("metadata.name: {error}; choose another name")))?;
    let given = &mirror.spec;
    if given.source.authentication.is_some() && given.source.secret_name.is_none() {
        let message = "spec.source.secretName: the login needs a Secret with its credentials; set it";
        return Err(invalid(message.to_owned()));
    }
    let patterns = |of: &Patterns| NamePatterns { include: of.include.clone(), exclude: of.exclude.clone() };
    let all = || NamePatterns { include: vec!["*".to_owned()], exclude: Vec::new() };
    let reuse = given.reuse.as_ref().filter(|reuse| id.is_some_and(|id| id.to_string() == reuse.mirror_id));
    let spec = MirrorSpec {
        source: source(mirror),
        topics: patterns(&given.topics),
        groups: given.groups.as_ref().map_or_else(all, patterns),
        bytes_per_second: given.bytes_per_second.as_ref().map(|limit| match limit {
            IntOrString::Int(number) => u64::try_from(*number).unwrap_or(0),
            IntOrString::String(text) => (quantity::bytes(text) as i64).max(0).unsigned_abs(),
        }),
        is_paused: given.state == Some(MirrorState::Paused),
        reuse: reuse.map_or_default(|reuse| reuse.topics.clone()),
    };
    spec.validate().map_err(|error| invalid(format!("spec: {error}; correct the spec")))?;
    Ok(spec)
}

fn source(mirror: &Mirror) -> MirrorSource {
    let given = &mirror.spec.source;
    MirrorSource {
        bootstrap: given.bootstrap_servers.split(',').map(|address| address.trim().to_owned()).collect(),
        tls: given.tls.unwrap_or_default(),
        authentication: match given.authentication.as_ref().map(|authentication| authentication.type_) {
            None => SourceAuthentication::None,
            Some(AuthenticationType::Plain) => SourceAuthentication::Plain,
            Some(AuthenticationType::ScramSha256) => SourceAuthentication::ScramSha256,
            Some(AuthenticationType::ScramSha512) => SourceAuthentication::ScramSha512,
            Some(AuthenticationType::Tls) => SourceAuthentication::Tls,
        },
    }
}

/// The credentials in the Secret that `spec.source.secretName` names. They contain only the keys that the login and TLS need.
///
/// # Errors
/// Fails if the spec names a Secret and `secret` is `None`, or if the Secret lacks a key. The message contains no value.
pub fn credentials(mirror: &Mirror, secret: Option<&Secret>) -> Result<SourceCredentials, ValidationError> {
    let Some(name) = &mirror.spec.source.secret_name else { return Ok(SourceCredentials::default()) };
    let unusable = |problem: String| ValidationError {
        reason: SECRET_UNUSABLE,
        message: format!("spec.source.secretName: Secret {name} {problem}"),
    };
    let secret = secret.ok_or_else(|| unusable("does not exist; create it".to_owned()))?;
    // The API server moves `stringData` to `data`, but a file for `odradek dev` still has it.
    let find = |key: &str| {
        let written = secret.string_data.as_ref().and_then(|values| values.get(key).cloned());
        written.or_else(|| text_of(secret, key)).filter(|value| !value.is_empty())
    };
    let require = |key: &str| find(key).ok_or_else(|| unusable(format!("has no text under the key {key}; add it")));
    let source = source(mirror);
    let mut found = SourceCredentials { ca_pem: find(CA).filter(|_| source.tls), ..SourceCredentials::default() };
    match source.authentication {
        SourceAuthentication::None => {}
        SourceAuthentication::Plain | SourceAuthentication::ScramSha256 | SourceAuthentication::ScramSha512 => {
            (found.username, found.password) = (Some(require(USERNAME)?), Some(require(PASSWORD)?));
        }
        SourceAuthentication::Tls => {
            (found.certificate_pem, found.key_pem) = (Some(require(CERTIFICATE)?), Some(require(KEY)?));
        }
    }
    found.check(&source).map_err(|error| unusable(format!("cannot be used: {error}")))?;
    Ok(found)
}

/// The credentials of a Mirror, with the hash by which its status remembers them.
#[derive(Clone, Debug)]
pub struct HashedCredentials {
    pub(super) values: SourceCredentials,
    pub(super) hash: String,
}

impl HashedCredentials {
    /// Reads the credentials. The salt is the uid of the Secret, which readers of the status do not see.
    ///
    /// # Errors
    /// Fails like [`credentials`].
    pub fn read(mirror: &Mirror, secret: Option<&Secret>) -> Result<Self, ValidationError> {
        let values = credentials(mirror, secret)?;
        let SourceCredentials { username, password, ca_pem, certificate_pem, key_pem } = &values;
        let salt = secret.and_then(ResourceExt::uid).unwrap_or_default();
        let hash = fingerprint::salted(&salt, &json!([username, password, ca_pem, certificate_pem, key_pem]));
        Ok(Self { values, hash })
    }

    /// Whether the status says that other credentials were sent.
    pub fn differ_from_status(&self, mirror: &Mirror) -> bool {
        mirror.status.as_ref().and_then(|status| status.credentials.as_ref()).is_some_and(|sent| sent.hash != self.hash)
    }
}
