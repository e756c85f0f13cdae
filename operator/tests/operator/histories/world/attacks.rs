// SPDX-License-Identifier: Apache-2.0
//! The actions of a hostile tenant. It shares the watches of the other tenant, and the Cluster admits only its names with the prefix
//! `h-`. The checks ignore its resources, and expect all others to behave as if it did not exist.

use anyhow::Result;
use kube::api::DeleteParams;
use odradek_crds::names::FINALIZER;
use serde_json::json;

use super::World;
use crate::histories::actions::Attack;
use crate::histories::extremes;
use crate::histories::logins;
use crate::histories::resources::{CLUSTER, HOSTILE, Kind, Namespace};

impl World {
    pub(super) async fn attack(&self, attack: Attack) -> Result<()> {
        let [home, tenant] = [Namespace::Home, Namespace::Tenant].map(|namespace| self.namespaces.name(namespace));
        let (name, cluster) = (format!("h-{}", self.counter), json!({"name": CLUSTER, "namespace": home}));
        let resource = |spec| json!({"metadata": {"labels": {HOSTILE: ""}}, "spec": spec});
        match attack {
            Attack::Extreme { number, restarts } => {
                let extreme = &extremes::ALL[number];
                // An admitted Connect would get a User without the label.
                let name = if extreme.kind == odradek_crds::Kind::Connect { format!("x{name}") } else { name };
                extreme.create(&self.namespaces.client, &tenant, &name, &home).await?;
                if restarts {
                    self.connection.killed.notify_one();
                }
            }
            Attack::ForgeTopicId(victim) => {
                let Some(victim) = logins::topics(&self.kubelet).await.unwrap_or_default().remove(victim) else {
                    return Ok(());
                };
                // With an invalid setting, the operator never writes an id of its own.
                let spec = json!({"clusterRef": cluster, "deletionPolicy": "Delete", "config": {"unknown": 1}});
                let topics = self.namespaces.of(Kind::Topic, Namespace::Tenant);
                topics.create(&name, &resource(spec)).await?;
                topics.patch_status(&name, json!({"status": {"topicId": victim.id}})).await?;
                topics.patch(&name, json!({"metadata": {"finalizers": [FINALIZER]}})).await?;
                topics.delete(&name, &DeleteParams::default()).await?;
            }
            Attack::ForgeUsername(victim) => {
                let spec = json!({"clusterRef": cluster, "authentication": {"type": "oauth"}, "paused": true});
                let users = self.namespaces.of(Kind::User, Namespace::Tenant);
                users.create(&name, &resource(spec)).await?;
                users.patch_status(&name, json!({"status": {"username": victim}})).await?;
                users.patch(&name, json!({"spec": {"paused": null}})).await?;
            }
        }
        Ok(())
    }
}
