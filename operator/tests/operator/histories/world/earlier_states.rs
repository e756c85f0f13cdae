// SPDX-License-Identifier: Apache-2.0
//! Actions that bring an earlier state back, with their checks: a claim from a backup, or an annotation from Git.

use anyhow::{Context as _, Result, ensure};
use kube::api::DeleteParams;
use serde_json::{Value, json};

use super::{World, retry, until_deleted};
use crate::histories::actions::{ClaimSource, ClusterEdit, Edit, Login, Spec};
use crate::histories::kubelet::{DIRECTORY, RESTORING, directory};
use crate::histories::resources::{CLAIM, CLUSTER, Kind, Namespace, Objects, POD, Slot, file, is_deleted, state, uid};

impl World {
    pub(super) async fn restore_claim(
        &mut self,
        source: ClaimSource,
        is_bound: bool,
        keeps_cluster: bool,
    ) -> Result<()> {
        self.edit_cluster(ClusterEdit::Repair).await?;
        self.settle().await?;
        let [clusters, claims, pods] =
            [Kind::Cluster, Kind::PersistentVolumeClaim, Kind::Pod].map(|kind| self.namespaces.home(kind));
        let (cluster, params) = (self.home().resources.cluster.clone(), DeleteParams::background());
        let copy = copy_claim(&claims.get(CLAIM).await?.context("no claim")?, source);
        if keeps_cluster {
            self.edit_cluster(ClusterEdit::Pause).await?;
            self.settle().await?;
            self.namespaces.home(Kind::StatefulSet).delete("c-0", &params).await?;
        } else {
            clusters.patch(CLUSTER, json!({"spec": {"deletionPolicy": "Retain"}})).await?;
            self.settle().await?;
            clusters.delete(CLUSTER, &params).await?;
            until_deleted(&clusters, CLUSTER).await?;
        }
        until_deleted(&pods, POD).await?;
        claims.delete(CLAIM, &params).await?;
        until_deleted(&claims, CLAIM).await?;

        let restored = claims.create(CLAIM, &copy).await?.context("another claim has taken the name")?;
        if is_bound {
            claims.patch_status(CLAIM, json!({"status": {"phase": "Bound", "capacity": {"storage": "2Gi"}}})).await?;
        }
        self.home().volume = Some(uid(&restored).to_owned());
        if keeps_cluster {
            self.edit_cluster(ClusterEdit::Repair).await?;
        } else {
            clusters.create(CLUSTER, &cluster).await?;
        }
        let is_kept = retry(async || {
            let has_pod = pods.get(POD).await?.is_some();
            let is_kept =
                claims.get(CLAIM).await?.is_some_and(|live| uid(&live) == uid(&restored) && !is_deleted(&live));
            ensure!(has_pod || !is_kept, "no pod waits for the restored claim");
            Ok(is_kept)
        })
        .await?;
        ensure!(is_kept, "the restored claim was deleted");
        claims.patch(CLAIM, json!({"metadata": {"annotations": {RESTORING: null}}})).await?;
        self.settle().await
    }

    pub(super) async fn restore_authorities(&mut self) -> Result<()> {
        self.edit_cluster(ClusterEdit::Repair).await?;
        self.settle().await?;
        let [clusters, secrets, pods] = [Kind::Cluster, Kind::Secret, Kind::Pod].map(|kind| self.namespaces.home(kind));
        let mut backup = Vec::new();
        for name in ["c-cluster-ca", "c-cluster-ca-cert", "c-clients-ca", "c-clients-ca-cert"] {
            backup.push((name, secrets.get(name).await?.with_context(|| format!("no Secret {name}"))?));
        }
        clusters.delete(CLUSTER, &DeleteParams::background()).await?;
        until_deleted(&clusters, CLUSTER).await?;
        until_deleted(&pods, POD).await?;
        for (name, secret) in &backup {
            secrets.delete(name, &DeleteParams::background()).await?;
            secrets.create(name, secret).await?;
        }
        self.home().may_restart = true;
        clusters.create(CLUSTER, &self.home().resources.cluster).await?;
        self.settle().await?;
        for (name, secret) in &backup {
            let live = secrets.get(name).await?.unwrap_or_default();
            ensure!(file(&live, "ca.key") == file(secret, "ca.key"), "the restored key in {name} was overwritten");
        }
        Ok(())
    }

    pub(super) async fn revert_rotation(&mut self, slot: Slot) -> Result<()> {
        self.edit_cluster(ClusterEdit::Repair).await?;
        let spec = Spec {
            cluster: Namespace::Home,
            subject: slot.number,
            deletes: false,
            login: Login::Password,
            is_parked: false,
        };
        for edit in [Edit::Repair, Edit::Change(spec)] {
            self.edit(slot, edit).await?;
        }
        self.settle().await?;
        let (name, users, secrets) = (slot.name(), self.objects(slot), self.secrets(slot.namespace));
        let can_rotate = |user: Value| ["Ready", "NoAuthorization"].contains(&state(&user));
        if users.get(name).await?.is_some_and(can_rotate) {
            let (before, after) = self.revert("odradek.dev/rotate", (&users, name), (&secrets, name)).await?;
            ensure!(file(&before, "password") == file(&after, "password"), "the revert has changed the password");
        }
        Ok(())
    }

    pub(super) async fn revert_restart(&mut self) -> Result<()> {
        self.edit_cluster(ClusterEdit::Repair).await?;
        self.settle().await?;
        let (clusters, pods) = (self.namespaces.home(Kind::Cluster), self.namespaces.home(Kind::Pod));
        let (before, after) = self.revert("odradek.dev/restart", (&clusters, CLUSTER), (&pods, POD)).await?;
        ensure!(uid(&before) == uid(&after), "the revert has restarted the broker");
        Ok(())
    }

    /// Annotates a resource with two new values, and then with the first one again. The operator copies each value that it
    /// acts on to the target. Returns the target before and after the revert.
    async fn revert(
        &mut self,
        annotation: &str,
        (resources, name): (&Objects, &str),
        (targets, target): (&Objects, &str),
    ) -> Result<(Value, Value)> {
        let values = [1, 2].map(|step| format!("{}.{step}", self.counter));
        let request = |value: &str| json!({"metadata": {"annotations": {annotation: value}}});
        for value in &values {
            self.allow_new_credentials(name);
            resources.patch(name, request(value)).await?;
            retry(async || {
                let live = targets.get(target).await?.unwrap_or_default();
                ensure!(live["metadata"]["annotations"][annotation] == *value, "{annotation}={value} has no effect");
                Ok(())
            })
            .await?;
            self.settle().await?;
        }
        let before = targets.get(target).await?.unwrap_or_default();
        self.allow_new_credentials(name);
        resources.patch(name, request(&values[0])).await?;
        self.settle().await?;
        Ok((before, targets.get(target).await?.unwrap_or_default()))
    }
}

/// A copy with all labels and annotations of a claim that had grown before its backup.
fn copy_claim(original: &Value, source: ClaimSource) -> Value {
    let mut spec = match source {
        ClaimSource::VolumeName => json!({"volumeName": "restored"}),
        ClaimSource::Snapshot => {
            json!({"dataSource": {"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "b"}})
        }
        ClaimSource::Populator => json!({"dataSourceRef": {"apiGroup": "example.com", "kind": "Backup", "name": "b"}}),
        ClaimSource::Selector => json!({"selector": {"matchLabels": {"velero.io/dynamic-pv-restore": "b"}}}),
        ClaimSource::Files => json!({}),
    };
    spec["accessModes"] = json!(["ReadWriteOnce"]);
    spec["resources"] = json!({"requests": {"storage": "2Gi"}});
    let mut metadata = original["metadata"].clone();
    metadata["annotations"][DIRECTORY] = json!(directory(original));
    metadata["annotations"][RESTORING] = json!("true");
    json!({"metadata": metadata, "spec": spec})
}
