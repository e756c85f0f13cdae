// SPDX-License-Identifier: Apache-2.0
//! The actions of a hostile tenant. It shares the watches of the other tenant, and the Cluster admits only its names with the prefix
//! `h-`. The checks ignore its resources, and expect all others to behave as if it did not exist.

use anyhow::{Context as _, Result, ensure};
use hyper::Method;
use kube::api::DeleteParams;
use odradek_crds::names::FINALIZER;
use serde_json::{Value, json};

use super::{QUIET_TIME, World, retry};
use crate::histories::actions::{Attack, ClusterEdit};
use crate::histories::inventory::Inventory;
use crate::histories::operator::Effect;
use crate::histories::resources::{CLUSTER, CONNECT, HOSTILE, Kind, Namespace, ROOT, SINKS, WITHDRAWN, unless_invalid};
use crate::histories::{extremes, specs};

pub(super) fn resource(spec: &Value) -> Value {
    json!({"metadata": {"labels": {HOSTILE: ""}}, "spec": spec})
}

impl World {
    pub(super) async fn attack(&mut self, attack: Attack) -> Result<()> {
        let [home, tenant] = [Namespace::Home, Namespace::Tenant].map(|namespace| self.namespaces.name(namespace));
        let (name, cluster) = (format!("h-{}", self.counter), json!({"name": CLUSTER, "namespace": home}));
        let users = self.namespaces.of(Kind::User, Namespace::Tenant);
        let user = |cluster| resource(&json!({"clusterRef": cluster, "authentication": {"type": "scram-sha-512"}}));
        match attack {
            Attack::Extreme { number, restarts } => {
                extremes::ALL[number].create(&self.namespaces.client, &tenant, &name, &home).await?;
                if restarts {
                    self.connection.killed.notify_one();
                }
            }
            Attack::ForgeTopicId(victim) => {
                let kafka = Inventory::read(&self.namespaces, Namespace::Home).await.unwrap_or_default();
                let Some(victim) = kafka.get(Kind::Topic, victim) else { return Ok(()) };
                self.forge_and_delete(Kind::Topic, &name, cluster, json!({"topicId": victim.id})).await?;
            }
            Attack::ForgeGroupName(victim) => {
                self.forge_and_delete(Kind::Group, &name, cluster, json!({"groupName": victim})).await?;
            }
            Attack::ForgeUsername(victim) => {
                let spec = json!({"clusterRef": cluster, "authentication": {"type": "oauth"}});
                self.forge(Kind::User, &name, spec, json!({"username": victim})).await?;
            }
            Attack::ForgeConnectStatus => {
                let spec = json!({"clusterRef": cluster, "replicas": 0, "groupId": name});
                self.forge(Kind::Connect, &name, spec, json!({"groupId": CONNECT})).await?;
                let spec = json!({"connectRef": {"name": CONNECT}, "class": "FileStreamSink", "state": "Stopped"});
                self.forge(Kind::Connector, &name, spec, json!({"connectorName": SINKS[0]})).await?;
            }
            Attack::CaptureForeignNames => Box::pin(self.capture_foreign_names(&name)).await?,
            Attack::ImitateMirror => Box::pin(self.imitate_mirror()).await?,
            Attack::SwitchCluster { write } => {
                users.delete(ROOT, &DeleteParams::default()).await?;
                self.settle().await?;
                self.connection.disturb_write(write, false, Effect::Hold);
                users.create(ROOT, &user(json!({"name": CLUSTER}))).await?;
                self.races += usize::from(self.connection.await_held_write().await);
                unless_invalid(users.patch(ROOT, user(cluster)).await)?;
                self.connection.release_write();
            }
            Attack::ReachForBucket => {
                let topic = json!({"clusterRef": cluster, "partitions": 1, "config": {"remote.storage.enable": true}});
                self.namespaces.of(Kind::Topic, Namespace::Tenant).create(&name, &resource(&topic)).await?;
                Box::pin(self.imitate_bucket()).await?;
            }
            Attack::OddPlacement => {
                let configs = [
                    json!({"placement.leader.rack": "../\"\\\né}", "placement.pinned": true}),
                    json!({"placement.leader.rack": "é".repeat(128)}),
                    json!({"placement.pinned": -1}),
                ];
                let topics = self.namespaces.of(Kind::Topic, Namespace::Tenant);
                for (number, config) in configs.iter().enumerate() {
                    let topic = json!({"clusterRef": cluster, "partitions": 1, "config": config});
                    topics.create(&format!("{name}-{number}"), &resource(&topic)).await?;
                }
            }
            Attack::LongestValues => Box::pin(self.write_longest_values()).await?,
            Attack::SlowWorker => Box::pin(self.start_slow_worker()).await?,
            Attack::ClaimAdmins { deletes } => Box::pin(self.claim_admins(&name, deletes)).await?,
            Attack::ClaimServiceAccount { deletes } => Box::pin(self.claim_service_account(&name, deletes)).await?,
            Attack::HideAcl => self.hide_acl(&format!("e-{name}"), user(cluster)).await?,
            Attack::ResistExclusion { is_too_large } => {
                // This prefix has no limits, which earlier attacks could have used up.
                let name = format!("e-{name}");
                self.edit_cluster(ClusterEdit::Repair).await?;
                users.create(&name, &user(cluster)).await?;
                self.settle().await?;
                retry(async || self.secrets(Namespace::Tenant).get(&name).await?.context("no Secret")).await?;
                let path = format!("/apis/odradek.dev/v1alpha1/namespaces/{tenant}/users/{name}");
                let [deep, ..] = extremes::metadata("odradek.dev/v1alpha1");
                let labels = (0..11_000).map(|number| (format!("l{number}"), "a".repeat(63)));
                let metadata = if is_too_large { json!({"labels": labels.collect::<Value>()}) } else { deep };
                let patch = json!({"metadata": metadata});
                let is_accepted = extremes::send(&self.namespaces.client, Method::PATCH, &path, &patch).await?;
                ensure!(is_accepted, "the API server has rejected the attack");
                self.settle().await?;
                self.edit_cluster(ClusterEdit::ExcludeTenants).await?;
                self.settle().await?;
                extremes::send(&self.namespaces.client, Method::DELETE, &path, &json!({})).await?;
                self.edit_cluster(ClusterEdit::Repair).await?;
            }
        }
        Ok(())
    }

    async fn hide_acl(&mut self, name: &str, mut user: Value) -> Result<()> {
        self.edit_cluster(ClusterEdit::Repair).await?;
        let mut access = self.home().resources.cluster["spec"]["access"].clone();
        access[1]["prefixes"]["topics"] = json!(["e-", WITHDRAWN]);
        self.patch_cluster(Namespace::Home, json!({"spec": {"access": access}})).await?;
        let users = self.namespaces.of(Kind::User, Namespace::Tenant);
        user["spec"]["authorization"] = json!({"type": "simple", "acls": [specs::may_read(WITHDRAWN)]});
        users.create(name, &user).await?;
        self.settle().await?;
        users.patch(name, json!({"spec": {"paused": true, "authorization": null}})).await?;
        self.edit_cluster(ClusterEdit::Repair).await
    }

    /// Creates a resource that has this status when the operator first acts on it.
    pub(super) async fn forge(&self, kind: Kind, name: &str, mut spec: Value, status: Value) -> Result<()> {
        let objects = self.namespaces.of(kind, Namespace::Tenant);
        spec["paused"] = json!(true);
        objects.create(name, &resource(&spec)).await?;
        // Otherwise the operator's first status would replace the forged one.
        self.connection.wait_until_idle(QUIET_TIME).await;
        objects.patch_status(name, json!({"status": status})).await?;
        objects.patch(name, json!({"spec": {"paused": null}})).await.map(drop)
    }

    async fn forge_and_delete(&self, kind: Kind, name: &str, cluster: Value, status: Value) -> Result<()> {
        // With an invalid setting, the operator never writes an id of its own.
        let spec = json!({"clusterRef": cluster, "deletionPolicy": "Delete", "config": {"unknown": 1}});
        self.forge(kind, name, spec, status).await?;
        let objects = self.namespaces.of(kind, Namespace::Tenant);
        objects.patch(name, json!({"metadata": {"finalizers": [FINALIZER]}})).await?;
        objects.delete(name, &DeleteParams::default()).await
    }
}
