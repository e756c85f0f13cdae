// SPDX-License-Identifier: Apache-2.0
//! Reads certificates from Secrets, and builds the Secrets that have to be written. Must not decide when certificates
//! are renewed.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube_core::ResourceExt;
use odradek_crds::names;
use serde_json::{Value, json};

use crate::OPERATOR;
use crate::certificates::{Certificate, Identity};
use crate::cluster::ObservedCluster;
use crate::cluster::metadata::owned_metadata;
use crate::cluster::resolved::Storage;
use crate::cluster::validated::ValidatedCluster;
use crate::failure::PhaseFailure;
use crate::ownership::{Ownership, check_owner, is_controlled_by, is_orphan};

/// Reason while restored keys wait for the claims. No empty volumes may take their names meanwhile.
pub const VOLUMES_NOT_RESTORED: &str = "VolumesNotRestored";

/// File with the certificates to trust.
pub(super) const AUTHORITY_FILE: &str = "ca.crt";
/// File with the key of a certificate.
pub(super) const KEY_FILE: &str = "tls.key";

/// Begins the names of the copies of listeners' certificates in a broker's Secret.
pub(super) const PREFIX: &str = "listener-";

/// The files with the certificate and the key of a listener, in a broker's Secret and in its pod.
pub fn listener_files(listener: &str) -> [String; 2] {
    ["crt", "key"].map(|ending| format!("{PREFIX}{listener}.{ending}"))
}

/// Annotation of a Secret with the key of a CA: the uid with which the operator has created it. A backup program can restore
/// all other metadata, even the managed fields, but its copy gets another uid.
const ORIGINAL_ANNOTATION: &str = "odradek.dev/original-uid";

/// Label that GitOps tools use to find the objects of an application.
const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";

/// A value of a Secret as text; `None` if it is missing or not UTF-8.
pub fn text_of(secret: &Secret, file: &str) -> Option<String> {
    String::from_utf8(secret.data.as_ref()?.get(file)?.0.clone()).ok()
}

/// The certificate and the key in `<name>.crt` and `<name>.key`.
pub(super) fn read_identity(secret: &Secret, name: &str) -> Option<Identity> {
    let file = |ending: &str| text_of(secret, &format!("{name}.{ending}"));
    Some(Identity { certificate: file("crt")?, key: file("key")? })
}

pub(super) fn annotation<'a>(secret: &'a Secret, key: &str) -> Option<&'a str> {
    secret.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// The merge patch that marks a Secret with the key of a CA as the original, once the API server has `created` it and
/// chosen its uid. `None` for other Secrets.
pub fn original_patch(created: &Secret) -> Option<Value> {
    let uid = read_identity(created, "ca").and(created.uid())?;
    Some(json!({"metadata": {"uid": uid, "annotations": {ORIGINAL_ANNOTATION: uid}}}))
}

/// Whether a Secret contains the key of a CA, and is a copy. The original is marked by a second write, which may have
/// failed. A Secret without the mark is a copy if the operator has never written it, or if it is more than an hour younger
/// than its certificate, which no clock skew explains.
fn has_restored_key(secret: &Secret) -> bool {
    let chain = read_identity(secret, "ca").and_then(|identity| Certificate::parse_all(&identity.certificate).ok());
    let (Some(chain), Some(created)) = (chain, secret.creation_timestamp()) else { return false };
    if let Some(original) = annotation(secret, ORIGINAL_ANNOTATION) {
        return secret.metadata.uid.as_deref() != Some(original);
    }
    secret.managed_fields().iter().all(|entry| entry.manager.as_deref() != Some(OPERATOR))
        || created.0.duration_since(chain[0].created_at()).as_hours() > 0
}

/// An annotation and its value; `None` removes it.
pub(super) type Annotation = (&'static str, Option<String>);

/// Collects the Secrets that have to be written.
pub(super) struct SecretWriter<'a> {
    pub(super) valid: &'a ValidatedCluster,
    pub(super) observed: &'a ObservedCluster,
    pub(super) writes: Vec<Secret>,
}

impl SecretWriter<'_> {
    /// Checks a Secret that belongs to the data. Returns `None` if there is none, or it is left over from a Cluster
    /// whose data is gone: then it may be replaced. Restored keys wait for their volumes. A Cluster with ephemeral
    /// storage has no volumes to wait for, and takes them over. So does a Cluster that is restored from a bucket.
    pub(super) fn check_kept<'s>(&self, live: Option<&'s Secret>) -> Result<Option<&'s Secret>, PhaseFailure> {
        if live
            .is_some_and(|live| self.may_take_over(live) && (self.valid.restore.is_decided || !has_restored_key(live)))
        {
            return Ok(live);
        }
        if let Some(live) = live.filter(|live| self.is_left_over(live) && has_restored_key(live)) {
            if matches!(self.valid.storage, Storage::Ephemeral { .. }) {
                return Ok(Some(live));
            }
            let message = format!(
                "Secret {} was restored, but not the volumes of its Kafka cluster; restore their claims; or set \
                 spec.backup.restore to Automatic to restore its backup, or name another one in spec.restoreFrom; as a last \
                 resort, delete the Secret, which gives up the CA that clients trust, and lets the Cluster start without it",
                live.name_any()
            );
            return Err(PhaseFailure { reason: VOLUMES_NOT_RESTORED, message, stalled: true });
        }
        let Some(live) = live.filter(|live| !self.is_left_over(live)) else { return Ok(None) };
        let owner = Ownership::ClusterId(self.valid.cluster_id.clone());
        check_owner(live, &owner).map_err(|error| PhaseFailure::from(&error))?;
        Ok(Some(live))
    }

    /// Checks a Secret that belongs to the Cluster.
    pub(super) fn check_owned(&self, live: Option<&Secret>) -> Result<(), PhaseFailure> {
        let Some(live) = live else { return Ok(()) };
        if is_orphan(live) && self.may_take_over(live) {
            return Ok(());
        }
        let owner = Ownership::ControlledOrClusterId(self.valid.owner.clone(), self.valid.cluster_id.clone());
        check_owner(live, &owner).map_err(|error| PhaseFailure::from(&error))
    }

    /// Whether a Cluster that is restored from a bucket takes over this Secret. The next write gives it the new cluster id.
    fn may_take_over(&self, live: &Secret) -> bool {
        self.valid.restore.takes_over_secrets && self.is_left_over(live) && live.metadata.deletion_timestamp.is_none()
    }

    /// Whether a Secret is from a former Cluster with this name whose data is gone.
    pub(super) fn is_left_over(&self, live: &Secret) -> bool {
        let Some(cluster_id) = annotation(live, names::CLUSTER_ID_ANNOTATION) else { return false };
        let label = live.metadata.labels.as_ref().and_then(|labels| labels.get(names::CLUSTER_LABEL));
        let has_data = self.observed.volume_claims.values().any(|claim| {
            let annotations = claim.metadata.annotations.as_ref();
            annotations.and_then(|all| all.get(names::CLUSTER_ID_ANNOTATION)).is_some_and(|id| id == cluster_id)
        });
        cluster_id != self.valid.cluster_id && label == Some(&self.valid.name) && !has_data
    }

    /// Writes a Secret that belongs to the data, so it has no owner.
    pub(super) fn write_kept(
        &mut self,
        name: &str,
        live: Option<&Secret>,
        files: BTreeMap<&str, String>,
        annotations: &[Annotation],
    ) {
        let mut secret = self.desired(name, live, "Opaque", files, annotations);
        secret.metadata.owner_references = None;
        // GitOps tools prune objects with this label that have no owner and are not in their repository.
        secret.metadata.labels.get_or_insert_default().remove(INSTANCE_LABEL);
        self.push(secret, live);
    }

    /// Writes a Secret that is deleted with the Cluster.
    pub(super) fn write_owned(
        &mut self,
        name: &str,
        live: Option<&Secret>,
        type_: &str,
        files: BTreeMap<&str, String>,
        annotations: &[Annotation],
    ) {
        let mut secret = self.desired(name, live, type_, files, annotations);
        if !is_controlled_by(&secret, Some(&self.valid.owner.uid)) {
            secret.metadata.owner_references.get_or_insert_default().push(self.valid.owner.clone());
        }
        self.push(secret, live);
    }

    /// The live Secret with these files. Keeps the labels and annotations of others.
    fn desired(
        &self,
        name: &str,
        live: Option<&Secret>,
        type_: &str,
        files: BTreeMap<&str, String>,
        annotations: &[Annotation],
    ) -> Secret {
        let own = owned_metadata(self.valid, name.to_owned(), None);
        let new = || Secret { metadata: own.clone(), type_: Some(type_.to_owned()), ..Secret::default() };
        let mut secret = live.cloned().unwrap_or_else(new);
        secret.metadata.labels.get_or_insert_default().extend(own.labels.unwrap_or_default());
        for (key, value) in annotations {
            let present = secret.metadata.annotations.get_or_insert_default();
            match value {
                Some(value) => present.insert((*key).to_owned(), value.clone()),
                None => present.remove(*key),
            };
        }
        let cluster_id = (names::CLUSTER_ID_ANNOTATION.to_owned(), self.valid.cluster_id.clone());
        secret.metadata.annotations.get_or_insert_default().extend([cluster_id]);
        let files = files.into_iter().map(|(name, text)| (name.to_owned(), ByteString(text.into_bytes())));
        secret.data = Some(files.collect());
        secret
    }

    fn push(&mut self, mut secret: Secret, live: Option<&Secret>) {
        if live != Some(&secret) {
            secret.metadata.managed_fields = None;
            self.writes.push(secret);
        }
    }
}
