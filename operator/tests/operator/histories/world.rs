// SPDX-License-Identifier: Apache-2.0
//! The Cluster, the operator and the kubelet of one history. Performs its actions.

mod attacks;
mod earlier_states;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kube::Client;
use kube::api::DeleteParams;
use odradek_harness::eventually_async;
use odradek_operator::planted::PlantedBug;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::actions::{self, Action, Cascade, ClusterEdit, Edit, Login, Spec};
use super::checks::{Expectations, Snapshot};
use super::kubelet::{Kubelet, POD};
use super::operator::{self, Connection, WriteFault};
use super::resources::{
    CHOSEN, CLAIM, CLUSTER, Kind, Namespace, Namespaces, Objects, Slot, describe, file, state, uid,
};
use crate::support::{TestEnvironment, create_namespace, nodes};

/// Shorter than the periodic checks of Topics and Users, so that a missing trigger fails. The garbage collector needs up to 30 s
/// to discover new kinds, and a back-off takes up to 60 s.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(100);
/// The operator has written nothing for this long before a check, and nothing during it. A refused write is retried after 2 s.
const QUIET_TIME: Duration = Duration::from_millis(600);

pub(super) struct World {
    namespaces: Namespaces,
    kubelet: Arc<Kubelet>,
    connection: Arc<Connection>,
    tasks: JoinSet<()>,
    expected: Expectations,
    /// Makes passwords, requests and configs differ from all earlier ones.
    counter: u64,
}

impl World {
    pub(super) async fn create(client: &Client, run: u32, bug: Option<PlantedBug>) -> Result<Self> {
        let namespaces = Namespaces { client: client.clone(), run };
        for namespace in [Namespace::Home, Namespace::Tenant] {
            create_namespace(client, &namespaces.name(namespace)).await;
            let chosen = json!({"stringData": {"password": namespaces.name(namespace)}});
            namespaces.of(Kind::Secret, namespace).create(CHOSEN, &chosen).await?;
        }
        let storage = json!({"type": "persistent-claim", "volumes": [{"id": 0, "size": "1Gi"}]});
        let spec = json!({
            "replicas": 1, "deletionPolicy": "Delete", "storage": storage,
            "listeners": listeners(9093), "authorization": authorization(), "access": access(),
        });
        namespaces.home(Kind::Cluster).create(CLUSTER, &json!({"spec": spec})).await?;
        let (kubelet, connection) = (Arc::new(Kubelet::new(namespaces.clone())?), Arc::<Connection>::default());
        let (mut tasks, node) = (JoinSet::new(), Arc::clone(&kubelet));
        tasks.spawn(async move { node.run().await });
        tasks.spawn(operator::run(namespaces.clone(), Arc::clone(&kubelet), Arc::clone(&connection), bug));
        let mut world = Self { namespaces, kubelet, connection, tasks, expected: Expectations::default(), counter: 0 };
        for (slot, spec) in actions::initial() {
            world.create_member(slot, &world.member(slot, spec)).await?;
        }
        eventually_async(SETTLE_TIMEOUT, async || world.kubelet.sync().await).await?;
        nodes::form_cluster(&TestEnvironment::of_existing(client, &world.namespaces.name(Namespace::Home)), CLUSTER)
            .await;
        Ok(world)
    }

    /// Stops operator and broker. The objects stay, since deleting a namespace costs the API server more than a history.
    pub(super) async fn stop(mut self) {
        self.tasks.shutdown().await;
        self.kubelet.stop().await;
    }

    /// Waits until the operator is idle and all checks pass.
    pub(super) async fn settle(&mut self) -> Result<()> {
        self.connection.wait_for_watches().await;
        let last_write = || self.connection.last_write.lock().unwrap().clone();
        let outcome = eventually_async(SETTLE_TIMEOUT, async || {
            let before = last_write();
            tokio::time::sleep(QUIET_TIME).await;
            ensure!(last_write() == before, "the operator still writes: {:?}", last_write());
            let now = Snapshot::read(&self.namespaces, &self.kubelet).await?;
            if let Err(lost) = self.expected.check_data(&now) {
                return Ok(Err(lost));
            }
            self.expected.check_converged(&now, &self.kubelet).await?;
            ensure!(last_write() == before, "the operator still writes: {:?}", last_write());
            Ok(Ok(now))
        });
        let now = Box::pin(outcome).await??;
        self.expected.rebase(now);
        Ok(())
    }

    pub(super) async fn perform(&mut self, action: &Action) -> Result<()> {
        self.counter += 1;
        let password = json!({"stringData": {"password": format!("password-{}", self.counter)}});
        match *action {
            Action::Settle => self.settle().await?,
            Action::Create(slot, spec) => drop(self.create_member(slot, &self.member(slot, spec)).await?),
            Action::Edit(slot, edit) => {
                let patched = self.objects(slot).patch(slot.name(), self.patch(slot.kind, edit)).await?;
                self.record(patched);
            }
            Action::Move { from, to } => {
                let Some(mut copy) = self.objects(from).get(from.name()).await? else { return Ok(()) };
                if from.kind == Kind::Topic && copy["spec"]["topicName"].is_null() {
                    copy["spec"]["topicName"] = json!(from.name());
                }
                if self.create_member(to, &copy).await? {
                    self.delete_member(from, Cascade::Background).await?;
                }
            }
            Action::Delete(slot, cascade) => drop(self.delete_member(slot, cascade).await?),
            Action::Recreate(slot) => {
                let Some(deleted) = self.delete_member(slot, Cascade::Background).await? else { return Ok(()) };
                self.create_member(slot, &deleted).await?;
            }
            Action::RestoreUser(slot) => Box::pin(self.restore_user(slot)).await?,
            Action::DeleteSecret(slot) => {
                self.secrets(slot.namespace).delete(slot.name(), &DeleteParams::default()).await?;
            }
            Action::EditSecret(slot) => {
                let secrets = self.secrets(slot.namespace);
                if secrets.get(slot.name()).await?.is_some_and(|secret| !file(&secret, "password").is_empty()) {
                    secrets.patch(slot.name(), password).await?;
                }
            }
            Action::ChangeChosenPassword(namespace) => drop(self.secrets(namespace).patch(CHOSEN, password).await?),
            Action::EditCluster(edit) => self.edit_cluster(edit).await?,
            Action::ReplaceCa { name, steps } => {
                for step in &["publish", "use", "finish"][..steps] {
                    let before = self.ready_members();
                    self.annotate_cluster(&format!("odradek.dev/replace-{name}-ca"), step).await?;
                    self.settle().await?;
                    let lost = &before - &self.ready_members();
                    ensure!(*step != "finish" || lost.is_empty(), "the replacement has locked out {lost:?}");
                }
            }
            Action::RestoreCluster(cascade) => Box::pin(self.restore_cluster(cascade)).await?,
            Action::RestoreClaim { source, keeps_cluster } => {
                Box::pin(self.restore_claim(source, keeps_cluster)).await?;
            }
            Action::RevertRotation(slot) => Box::pin(self.revert_rotation(slot)).await?,
            Action::Attack(attack) => Box::pin(self.attack(attack)).await?,
            Action::RevertRestart => Box::pin(self.revert_restart()).await?,
            Action::DeleteOwned(kind, name) => {
                // Nothing replaces the object during a pause, and only the spec could describe the next StatefulSet.
                if kind != Kind::Pod {
                    self.edit_cluster(ClusterEdit::Repair).await?;
                }
                self.settle().await?;
                self.namespaces.home(kind).delete(name, &DeleteParams::default()).await?;
                self.settle().await?;
            }
            Action::KillOperator { write, is_applied } | Action::FailWrite { write, is_applied } => {
                let kills = matches!(action, Action::KillOperator { .. });
                *self.connection.fault.lock().unwrap() = Some(WriteFault { after: write, is_applied, kills });
            }
            Action::DelayWatches { ms } => {
                *self.connection.delayed_until.lock().unwrap() = Some(Instant::now() + Duration::from_millis(ms));
            }
        }
        Ok(())
    }

    fn ready_members(&self) -> BTreeSet<String> {
        self.expected.resources.members.iter().filter(|member| state(member) == "Ready").map(describe).collect()
    }

    fn objects(&self, slot: Slot) -> Objects {
        self.namespaces.of(slot.kind, slot.namespace)
    }

    fn secrets(&self, namespace: Namespace) -> Objects {
        self.namespaces.of(Kind::Secret, namespace)
    }

    fn member(&self, slot: Slot, spec: Spec) -> Value {
        let mut member = self.patch(slot.kind, Edit::Change(spec));
        let cluster = if spec.is_parked { "mistyped" } else { CLUSTER };
        member["spec"]["clusterRef"] = json!({"name": cluster, "namespace": self.namespaces.name(Namespace::Home)});
        if slot.kind == Kind::Topic && spec.topic != slot.name() {
            member["spec"]["topicName"] = json!(spec.topic);
        }
        member
    }

    fn patch(&self, kind: Kind, edit: Edit) -> Value {
        let spec = match (edit, kind) {
            (Edit::Rotate, _) => {
                return json!({"metadata": {"annotations": {"odradek.dev/rotate": self.counter.to_string()}}});
            }
            (Edit::Pause, _) => json!({"paused": true}),
            (Edit::Repair, Kind::Topic) => {
                json!({"paused": null, "clusterRef": {"name": CLUSTER}, "config": {"unknown": null}})
            }
            (Edit::Repair, _) => json!({"paused": null, "clusterRef": {"name": CLUSTER}, "template": null}),
            (Edit::Invalidate, Kind::Topic) => json!({"config": {"unknown": "1"}}),
            (Edit::Invalidate, _) => json!({"template": {"secret": {"metadata": {"labels": {"team": "not a label"}}}}}),
            (Edit::Change(spec), Kind::Topic) => json!({
                "deletionPolicy": if spec.deletes { "Delete" } else { "Retain" },
                "config": {"retention.ms": (86_400_000 + self.counter).to_string()},
            }),
            (Edit::Change(spec), _) => json!({
                "authentication": {
                    "type": if spec.login == Login::Certificate { "tls" } else { "scram-sha-512" },
                    "password": (spec.login == Login::ChosenPassword).then(|| json!({"secretKeyRef": {"name": CHOSEN, "key": "password"}})),
                },
                "authorization": {"type": "simple", "acls": [{"resource": {"type": "topic", "name": spec.topic}, "operations": ["Read"]}]},
            }),
        };
        json!({"spec": spec})
    }

    /// Tells the checks about a Topic or User that an action has written.
    fn record(&mut self, member: Option<Value>) {
        let Some(member) = member else { return };
        self.expected.resources.members.retain(|other| uid(other) != uid(&member));
        self.expected.resources.members.push(member);
        self.expected.update();
    }

    /// Returns false if the slot is taken.
    async fn create_member(&mut self, slot: Slot, member: &Value) -> Result<bool> {
        let created = self.objects(slot).create(slot.name(), member).await?;
        self.record(created.clone());
        Ok(created.is_some())
    }

    async fn delete_member(&mut self, slot: Slot, cascade: Cascade) -> Result<Option<Value>> {
        let Some(mut member) = self.objects(slot).get(slot.name()).await? else { return Ok(None) };
        self.objects(slot).delete(slot.name(), &delete_params(cascade)).await?;
        member["metadata"]["deletionTimestamp"] = json!("now");
        self.record(Some(member.clone()));
        Ok(Some(member))
    }

    async fn patch_cluster(&mut self, patch: Value) -> Result<()> {
        self.expected.resources.cluster =
            self.namespaces.home(Kind::Cluster).patch(CLUSTER, patch).await?.context("no Cluster")?;
        self.expected.update();
        Ok(())
    }

    async fn annotate_cluster(&mut self, annotation: &str, value: &str) -> Result<()> {
        self.patch_cluster(json!({"metadata": {"annotations": {annotation: value}}})).await
    }

    async fn edit_cluster(&mut self, edit: ClusterEdit) -> Result<()> {
        let spec = match edit {
            ClusterEdit::Repair => json!({"paused": null, "template": null, "access": access()}),
            ClusterEdit::Pause => json!({"paused": true}),
            ClusterEdit::ExcludeTenant => json!({"access": null}),
            ClusterEdit::RefusedVolume => {
                json!({"template": {"pod": {"volumes": [{"name": "logs", "hostPath": {"path": "/"}}]}}})
            }
            ClusterEdit::Authorization(is_on) => json!({"authorization": is_on.then(authorization)}),
            ClusterEdit::Port(port) => json!({"listeners": listeners(port)}),
        };
        self.patch_cluster(json!({"spec": spec})).await
    }

    async fn restore_user(&mut self, slot: Slot) -> Result<()> {
        self.settle().await?;
        let (name, secrets) = (slot.name(), self.secrets(slot.namespace));
        let Some(user) = self.objects(slot).get(name).await?.filter(|user| state(user) == "Ready") else {
            return Ok(());
        };
        let backup = secrets.get(name).await?.context("no Secret")?;
        self.delete_member(slot, Cascade::Background).await?;
        until_deleted(&secrets, name).await?;
        secrets.create(name, &backup).await?;
        self.create_member(slot, &user).await?;
        self.settle().await?;
        let restored = secrets.get(name).await?.context("the restored Secret was deleted")?;
        ensure!(file(&restored, "password") == file(&backup, "password"), "the restore has changed the password");
        Ok(())
    }

    async fn restore_cluster(&mut self, cascade: Cascade) -> Result<()> {
        self.edit_cluster(ClusterEdit::Repair).await?;
        self.settle().await?;
        // It has no effect, since the broker is ready.
        self.annotate_cluster("odradek.dev/release-volume", &format!("0 {}", self.counter)).await?;
        self.settle().await?;
        let (backup, clusters) = (self.expected.resources.cluster.clone(), self.namespaces.home(Kind::Cluster));
        if cascade == Cascade::Orphan {
            clusters.delete(CLUSTER, &delete_params(cascade)).await?;
        } else {
            clusters.patch(CLUSTER, json!({"spec": {"paused": true}})).await?;
            clusters.delete(CLUSTER, &delete_params(cascade)).await?;
            eventually_async(SETTLE_TIMEOUT, async || {
                let cluster =
                    clusters.get(CLUSTER).await?.context("the deletion has not waited for the end of the pause")?;
                ensure!(state(&cluster) == "DeletionPaused", "the Cluster is {}", state(&cluster));
                Ok(())
            })
            .await?;
            clusters.patch(CLUSTER, json!({"spec": {"deletionPolicy": "Retain"}})).await?;
            until_deleted(&self.namespaces.home(Kind::Pod), POD).await?;
        }
        until_deleted(&clusters, CLUSTER).await?;
        let from_older_backup = json!({"metadata": {"annotations": {"odradek.dev/released": null}}});
        self.namespaces
            .home(Kind::PersistentVolumeClaim)
            .patch(CLAIM, from_older_backup)
            .await?
            .context("the volume is gone")?;
        clusters.create(CLUSTER, &backup).await?;
        self.settle().await
    }
}

async fn until_deleted(objects: &Objects, name: &str) -> Result<()> {
    eventually_async(SETTLE_TIMEOUT, async || {
        ensure!(objects.get(name).await?.is_none(), "{name} still exists");
        Ok(())
    })
    .await
}

fn delete_params(cascade: Cascade) -> DeleteParams {
    match cascade {
        Cascade::Background => DeleteParams::background(),
        Cascade::Foreground => DeleteParams::foreground(),
        Cascade::Orphan => DeleteParams::orphan(),
    }
}

fn listeners(port: i32) -> Value {
    json!([
        {"name": "admin", "port": 9092, "type": "internal"},
        {"name": "scram", "port": port, "type": "internal", "authentication": {"type": "scram-sha-512"}},
        {"name": "mtls", "port": 9094, "type": "internal", "tls": true, "authentication": {"type": "tls"}},
    ])
}

fn authorization() -> Value {
    json!({"type": "simple", "superUsers": ["User:ANONYMOUS"]})
}

fn access() -> Value {
    let hostile = json!({"topics": ["h-"], "groups": ["h-"], "users": ["h-"]});
    json!([
        {"namespaces": {"from": "All"}, "prefixes": {"topics": ["a-"], "users": ["a-"]}, "limits": {"topics": 20, "users": 20}},
        {"namespaces": {"from": "All"}, "prefixes": hostile, "limits": {"partitions": 10, "groups": 2, "users": 10}},
    ])
}
