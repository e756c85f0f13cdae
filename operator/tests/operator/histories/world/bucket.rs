// SPDX-License-Identifier: Apache-2.0
//! The actions that edit the bucket, its credentials, and the fields of the backup.

use anyhow::{Context as _, Result, ensure};
use kube::api::DeleteParams;
use serde_json::{Value, json};

use super::World;
use crate::histories::actions::{ClusterEdit, Credentials, FieldGroup};
use crate::histories::features::Feature;
use crate::histories::resources::{
    BUCKET_KEY, BUCKET_SECRET, CLUSTER, Kind, MISTYPED_URL, Namespace, VALID_KEY, state, uid, unless_invalid,
};
use crate::histories::specs;

impl World {
    pub(super) async fn change_credentials(&mut self, credentials: Credentials) -> Result<()> {
        self.settle().await?;
        let before = self.kubelets[&Namespace::Home].broker().await?.pod;
        self.write_credentials(Namespace::Home, BUCKET_SECRET, credentials).await?;
        self.settle().await?;
        let after = self.kubelets[&Namespace::Home].broker().await?.pod;
        ensure!(uid(&before) == uid(&after), "the change of the credentials has restarted the broker");
        Ok(())
    }

    pub(super) async fn write_credentials(&self, place: Namespace, name: &str, credentials: Credentials) -> Result<()> {
        let secrets = self.secrets(place);
        let key = match credentials {
            Credentials::Valid => VALID_KEY,
            Credentials::Wrong => "wrong-bucket-key",
            Credentials::Deleted => return secrets.delete(name, &DeleteParams::default()).await,
        };
        let secret = json!({"stringData": {BUCKET_KEY: format!("{key}-{}", self.counter)}});
        if secrets.create(name, &secret).await?.is_none() {
            secrets.patch(name, secret).await?;
        }
        Ok(())
    }

    pub(super) async fn mistype_url(&mut self, has_backup: bool, is_reverted: bool) -> Result<()> {
        self.edit_cluster(ClusterEdit::Repair).await?;
        self.write_credentials(Namespace::Home, BUCKET_SECRET, Credentials::Valid).await?;
        let mut patch = specs::cluster_patch(&Value::Null, Namespace::Home, &Value::Null, ClusterEdit::AddBucket);
        patch["spec"]["bucket"]["url"] = json!(MISTYPED_URL);
        patch["spec"]["backup"] = json!(has_backup.then(|| json!({})));
        self.patch_cluster(Namespace::Home, patch).await?;
        if has_backup {
            self.set_snapshot_interval(Some(1000)).await?;
            self.until_cluster(|cluster| state(cluster) == "BackupFailing").await?;
        }
        self.settle().await?;
        if is_reverted {
            self.patch_cluster(Namespace::Home, json!({"spec": {"bucket": null, "backup": null}})).await?;
        } else {
            Box::pin(self.follow_condition("BucketReady")).await?;
        }
        self.set_snapshot_interval(None).await?;
        self.settle().await
    }

    pub(super) async fn revert_fields(&mut self, group: FieldGroup, mask: u64) -> Result<()> {
        Box::pin(self.enable_backup()).await?;
        self.until_cluster(|cluster| cluster["status"]["bucket"]["used"] == true).await?;
        let (name, mut changed) = specs::other_values(group);
        let former = self.home().resources.cluster["spec"][name].clone();
        let mut reverted = former.clone();
        for (bit, (field, value)) in changed.as_object_mut().context("no fields")?.iter_mut().enumerate() {
            if mask >> bit & 1 == 0 {
                value.clone_from(&former[field]);
            } else if former.is_object() {
                reverted[field] = former[field].clone();
            }
        }
        for (field, excluded) in [("clusterId", "clusterName"), ("at", "snapshot"), ("at", "newest")] {
            if !changed[field].is_null() {
                changed[excluded] = Value::Null;
            }
        }
        if group == FieldGroup::Bucket && changed["url"] != former["url"] {
            let (clusters, url) = (self.namespaces.home(Kind::Cluster), changed["url"].take());
            let patched = unless_invalid(clusters.patch(CLUSTER, json!({"spec": {name: {"url": url}}})).await)?;
            ensure!(patched.is_none(), "the URL of a used bucket has changed");
            changed["url"] = former["url"].clone();
        }
        let before = (self.read_records().await?, self.kubelets[&Namespace::Home].broker().await?.pod);
        for value in [changed, reverted] {
            self.patch_cluster(Namespace::Home, json!({"spec": {name: value}})).await?;
            self.settle().await?;
        }
        let pod = self.kubelets[&Namespace::Home].broker().await?.pod;
        ensure!(group == FieldGroup::Bucket || uid(&pod) == uid(&before.1), "spec.{name} has restarted the broker");
        ensure!(self.read_records().await? == before.0, "the revert of spec.{name} has changed the records");
        Ok(())
    }

    pub(super) async fn revert_backup(&mut self) -> Result<()> {
        Box::pin(self.enable_backup()).await?;
        self.intended["backup"] = self.home().resources.cluster["spec"]["backup"].clone();
        self.patch_cluster(Namespace::Home, json!({"spec": {"backup": null}})).await?;
        self.settle().await?;
        Box::pin(self.follow_event("BackupEnded")).await?;
        Box::pin(self.back_up()).await.map(drop)
    }

    /// The hostile tenant uses the names of the first Cluster's bucket and Secret. The checks expect that each Cluster still
    /// depends only on the Secret in its own namespace.
    pub(super) async fn imitate_bucket(&mut self) -> Result<()> {
        if !self.namespaces.has(Feature::SecondCluster) {
            return self.write_credentials(Namespace::Tenant, BUCKET_SECRET, Credentials::Wrong).await;
        }
        let clusters = self.namespaces.of(Kind::Cluster, Namespace::Tenant);
        let foreign = format!("../../{}/secrets/{BUCKET_SECRET}", self.namespaces.name(Namespace::Home));
        for (field, value) in [
            ("url", "file:///var/run/secrets"),
            ("url", "s3://records/tenant/../home"),
            ("endpoint", "file:///var/run/secrets"),
            ("endpoint", "http://169.254.169.254/latest/meta-data?"),
            ("region", "example.com/"),
            ("credentialsSecret", foreign.as_str()),
            ("caSecret", foreign.as_str()),
        ] {
            let mut patch = json!({"spec": {"bucket": {"url": "s3://records/home"}}});
            patch["spec"]["bucket"][field] = json!(value);
            let patched = unless_invalid(clusters.patch(CLUSTER, patch).await)?;
            ensure!(patched.is_none(), "the API server has accepted {field}: {value}");
        }
        self.edit_cluster_in(Namespace::Tenant, ClusterEdit::AddBucket).await?;
        let id = self.home().resources.cluster["status"]["clusterId"].clone();
        let forged = json!({"annotations": {"odradek.dev/cluster-id": id, "odradek.dev/applied": "forged"}});
        self.patch_cluster(Namespace::Tenant, json!({"spec": {"template": {"serviceAccount": {"metadata": forged}}}}))
            .await
    }
}
