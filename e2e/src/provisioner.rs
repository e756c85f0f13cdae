// SPDX-License-Identifier: Apache-2.0
//! Provisions volumes. Once the scheduler has selected a node for a claim of this StorageClass, a folder on that
//! node becomes a local PersistentVolume. Released volumes are deleted if their reclaim policy says so.
//!
//! A volume whose size is in `Mi` gets a file system of that size in memory, so that a test can fill it. It grows with
//! its claim.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use serde_json::json;
use tokio::process::Command;

use crate::command::output;
use crate::tools;

/// The default StorageClass of a test cluster.
pub const STORAGE_CLASS: &str = "local";
const PROVISIONER: &str = "odradek.dev/e2e-local";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Timeout for mounting a file system in memory.
const MOUNT_TIMEOUT: Duration = Duration::from_mins(1);
/// Polling is simpler than a watch, and there are few claims and volumes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Creates the default StorageClass.
pub async fn create_storage_class(client: &Client) -> Result<()> {
    let class: StorageClass = serde_json::from_value(json!({
        "metadata": {
            "name": STORAGE_CLASS,
            "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
        },
        "provisioner": PROVISIONER,
        "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": true,
        "reclaimPolicy": "Delete",
    }))?;
    Api::all(client.clone()).create(&PostParams::default(), &class).await?;
    Ok(())
}

/// Provisions volumes in `folder` until it is dropped.
pub async fn run(client: Client, folder: PathBuf) {
    let claims: Api<PersistentVolumeClaim> = Api::all(client.clone());
    let volumes: Api<PersistentVolume> = Api::all(client);
    loop {
        // Fails while a test has stopped the API server.
        if let Err(error) = reconcile(&claims, &volumes, &folder).await {
            tracing::debug!(%error, "provisioning volumes failed; retrying");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn reconcile(claims: &Api<PersistentVolumeClaim>, volumes: &Api<PersistentVolume>, folder: &Path) -> Result<()> {
    for claim in claims.list(&ListParams::default()).await? {
        let spec = claim.spec.clone().unwrap_or_default();
        let node = claim.annotations().get(SELECTED_NODE);
        if let (None, Some(STORAGE_CLASS), Some(node)) = (&spec.volume_name, spec.storage_class_name.as_deref(), node) {
            provision(volumes, folder, &claim, node).await?;
        }
        if let Some(volume) = &spec.volume_name {
            grow(claims, volumes, folder, &claim, volume).await?;
        }
    }
    for volume in volumes.list(&ListParams::default()).await? {
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
        if phase == Some("Released") && policy == Some("Delete") {
            let path = folder.join(volume.name_any());
            if mebibytes(capacity(&volume)).is_some() {
                mount(&["umount"], &path).await?;
            }
            fs::remove_dir_all(path)?;
            volumes.delete(&volume.name_any(), &DeleteParams::default()).await?;
        }
    }
    Ok(())
}

/// The requested storage of a claim.
fn request(claim: &PersistentVolumeClaim) -> Option<Quantity> {
    claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage").cloned()
}

fn capacity(volume: &PersistentVolume) -> Option<Quantity> {
    volume.spec.as_ref()?.capacity.as_ref()?.get("storage").cloned()
}

/// The number before `Mi`.
fn mebibytes(size: Option<Quantity>) -> Option<u32> {
    size?.0.strip_suffix("Mi")?.parse().ok()
}

async fn mount(command: &[&str], path: &Path) -> Result<()> {
    let mut process = Command::new(tools::system(command[0])?);
    process.args(&command[1..]).arg(path);
    output(process, MOUNT_TIMEOUT).await.map(drop)
}

/// Does what a resizer of a storage driver does for a claim that has become larger.
async fn grow(
    claims: &Api<PersistentVolumeClaim>,
    volumes: &Api<PersistentVolume>,
    folder: &Path,
    claim: &PersistentVolumeClaim,
    name: &str,
) -> Result<()> {
    let wanted = request(claim);
    let present = claim.status.as_ref().and_then(|status| status.capacity.as_ref()?.get("storage").cloned());
    let (Some(new), Some(old)) = (mebibytes(wanted.clone()), mebibytes(present)) else { return Ok(()) };
    if new <= old {
        return Ok(());
    }
    mount(&["mount", "-o", &format!("remount,size={new}m")], &folder.join(name)).await?;
    let patch = |capacity| Patch::Merge(capacity);
    let larger = patch(json!({"spec": {"capacity": {"storage": wanted}}}));
    volumes.patch(name, &PatchParams::default(), &larger).await?;
    let resized = patch(json!({"status": {"capacity": {"storage": wanted}}}));
    let namespace = claim.namespace().unwrap_or_default();
    let namespaced: Api<PersistentVolumeClaim> = Api::namespaced(claims.clone().into_client(), &namespace);
    namespaced.patch_status(&claim.name_any(), &PatchParams::default(), &resized).await?;
    Ok(())
}

async fn provision(
    volumes: &Api<PersistentVolume>,
    folder: &Path,
    claim: &PersistentVolumeClaim,
    node: &str,
) -> Result<()> {
    let uid = claim.uid().context("the API server gives every object a uid")?;
    let name = format!("pvc-{uid}");
    if volumes.get_opt(&name).await?.is_some() {
        return Ok(());
    }
    let path = folder.join(&name);
    fs::create_dir_all(&path)?;
    let spec = claim.spec.clone().unwrap_or_default();
    let size = request(claim);
    if let Some(mebibytes) = mebibytes(size.clone()) {
        mount(&["mount", "-t", "tmpfs", "-o", &format!("size={mebibytes}m"), "odradek-volume"], &path).await?;
    }
    let volume: PersistentVolume = serde_json::from_value(json!({
        "metadata": {
            "name": name,
            "annotations": BTreeMap::from([("pv.kubernetes.io/provisioned-by", PROVISIONER)]),
        },
        "spec": {
            "capacity": {"storage": size},
            "accessModes": spec.access_modes,
            "volumeMode": "Filesystem",
            "persistentVolumeReclaimPolicy": "Delete",
            "storageClassName": STORAGE_CLASS,
            "local": {"path": path},
            "claimRef": {
                "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "namespace": claim.namespace(), "name": claim.name_any(), "uid": uid,
            },
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
                {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]},
            ]}]}},
        },
    }))?;
    volumes.create(&PostParams::default(), &volume).await?;
    Ok(())
}
