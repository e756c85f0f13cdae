// SPDX-License-Identifier: Apache-2.0
//! The actions that concern tiered storage.

use anyhow::{Result, ensure};
use kube::api::DeleteParams;
use serde_json::json;

use super::World;
use crate::histories::actions::{ClusterEdit, Credentials};
use crate::histories::features::Feature;
use crate::histories::resources::{
    BUCKET_KEY, BUCKET_SECRET, CLUSTER, Kind, Namespace, VALID_KEY, uid, unless_invalid,
};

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
