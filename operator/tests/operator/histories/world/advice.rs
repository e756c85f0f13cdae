// SPDX-License-Identifier: Apache-2.0
//! Does what a condition or an event says, and checks that the advice then disappears.
//!
//! The general checks are not told that a step may cost data, so they also decide whether the advice is safe.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use kube::api::DeleteParams;
use serde_json::{Value, json};

use super::{World, retry, until_deleted};
use crate::histories::actions::{Cascade, ClusterEdit, ConnectAction, Credentials};
use crate::histories::advice::{self, Step, spec_patch};
use crate::histories::checks::states::restore_request;
use crate::histories::operator::Effect;
use crate::histories::resources::{
    CAPTURE, CLAIM, CLUSTER, Kind, Namespace, POD, Slot, condition, describe, is_member_name, is_true, items, name,
    state, text, uid,
};
use crate::histories::specs;

/// More steps than any recovery needs: keep the CAs, create the Cluster again, remove a leftover field, and answer a question.
const MAX_RECOVERY_STEPS: usize = 6;

/// A resource with its place.
#[derive(Clone)]
pub(super) struct Advised {
    kind: Kind,
    place: Namespace,
    resource: Value,
}

impl World {
    /// Follows one piece of advice of any resource. Each reason has the same chance, however many resources have it.
    pub(super) async fn follow_any_advice(&mut self, choice: usize) -> Result<()> {
        // Most steps would end the wait, or restart the broker.
        if self.home().deferred_pod.is_some() {
            return Ok(());
        }
        self.settle().await?;
        let mut by_reason = BTreeMap::<String, Vec<(Advised, Step)>>::new();
        for kind in [
            Kind::Cluster,
            Kind::Topic,
            Kind::Group,
            Kind::User,
            Kind::Team,
            Kind::Connect,
            Kind::Connector,
            Kind::Capture,
        ] {
            for place in self.namespaces.all() {
                for resource in self.namespaces.of(kind, place).list().await? {
                    // No limit is high enough for the hostile tenant.
                    let is_taken =
                        |step: &Step| is_member_name(name(&resource)) || !matches!(step, Step::RaiseLimit(_));
                    for (reason, step) in advice::offers(&resource).into_iter().filter(|(_, step)| is_taken(step)) {
                        let advised = Advised { kind, place, resource: resource.clone() };
                        by_reason.entry(reason.to_owned()).or_default().push((advised, step));
                    }
                }
            }
        }
        let Some((reason, offers)) = by_reason.iter().nth(choice % by_reason.len().max(1)) else { return Ok(()) };
        let (advised, step) = &offers[choice / by_reason.len() % offers.len()];
        self.follow(advised, reason, step).await
    }

    /// Follows the advice in one condition of the first Cluster, which has to contain some.
    pub(super) async fn follow_condition(&mut self, type_: &str) -> Result<()> {
        let cluster = self.advised_cluster().await?;
        let found = condition(&cluster.resource, type_);
        let step = advice::first_step(text(&found["message"])).with_context(|| format!("no next step in {found}"))?;
        self.follow(&cluster, text(&found["reason"]), &step).await
    }

    /// Follows the advice of the Capture, once it has stalled for this reason.
    pub(super) async fn follow_capture(&mut self, reason: &str) -> Result<()> {
        let (kind, place) = (Kind::Capture, Namespace::Tenant);
        let resource = retry(async || {
            let found = self.namespaces.of(kind, place).get(CAPTURE).await?.context("no Capture")?;
            ensure!(state(&found) == reason, "expected {reason}: {}", describe(&found));
            Ok(found)
        });
        let resource = resource.await?;
        let step = advice::first_step(text(&condition(&resource, "Stalled")["message"])).context("no next step")?;
        self.follow(&Advised { kind, place, resource }, reason, &step).await
    }

    /// Follows the advice in the last event of the first Cluster with this reason.
    pub(super) async fn follow_event(&mut self, reason: &str) -> Result<()> {
        let events = self.connection.events.lock().unwrap().clone();
        let mut events = events.iter().rev().filter_map(|event| event.parse::<Value>().ok());
        let event = events.find(|event| event["reason"] == reason).with_context(|| format!("no event {reason}"))?;
        let step = advice::first_step(text(&event["note"])).with_context(|| format!("no next step in {event}"))?;
        self.follow(&self.advised_cluster().await?, reason, &step).await
    }

    /// Follows the advice of the stalled first Cluster until a broker serves clients in another pod than `former_pod`. Returns the
    /// messages that it has followed.
    pub(super) async fn recover(&mut self, former_pod: &str) -> Result<Vec<String>> {
        let (mut taken, mut messages) = (Vec::new(), Vec::new());
        while let Some(cluster) = Box::pin(self.next_stall(former_pod, &taken)).await? {
            advice::check(&cluster.resource)?;
            let stalled = condition(&cluster.resource, "Stalled");
            let step = advice::first_step(text(&stalled["message"])).context("no next step")?;
            ensure!(taken.len() < MAX_RECOVERY_STEPS, "the advice does not end: {taken:?}");
            Box::pin(self.check_closed_to_clients(&cluster.resource)).await?;
            if let Some((write, is_applied)) = self.next_kill.take() {
                self.connection.disturb_write(write, is_applied, Effect::Kill);
            }
            Box::pin(self.take(&cluster, text(&stalled["reason"]), &step)).await?;
            messages.push(text(&stalled["message"]).to_owned());
            taken.push(step);
        }
        // Other actions rely on this policy.
        let (clusters, policy) = (self.namespaces.home(Kind::Cluster), json!({"spec": {"deletionPolicy": "Delete"}}));
        let cluster = clusters.patch(CLUSTER, policy).await?.context("no Cluster")?;
        self.home().restore_request = restore_request(&cluster);
        self.home().resources.cluster = cluster;
        Ok(messages)
    }

    /// Waits until the Cluster is stalled with other advice than the `taken` steps. Returns `None` once a new broker serves.
    async fn next_stall(&self, former_pod: &str, taken: &[Step]) -> Result<Option<Advised>> {
        let kubelet = &self.kubelets[&Namespace::Home];
        retry(async || {
            // This updates the mounted files even if it fails for a pod that cannot start yet.
            drop(kubelet.sync(&self.secrets(Namespace::Home).list().await?).await);
            if kubelet.broker().await.is_ok_and(|broker| uid(&broker.pod) != former_pod) {
                return Ok(None);
            }
            let cluster = self.advised_cluster().await?;
            let resource = &cluster.resource;
            ensure!(
                is_true(resource, "Stalled") && state(resource) != "Outdated",
                "no broker serves: {}",
                describe(resource)
            );
            // Such a status was written before the former pod had ended. The operator has to replace it.
            let is_outdated = state(resource) == "VolumeBeingDeleted" || is_true(resource, "Available");
            ensure!(!is_outdated, "the status still describes the former pod: {}", describe(resource));
            let step = advice::first_step(text(&condition(resource, "Stalled")["message"]));
            ensure!(
                step.is_none_or(|step| !taken.contains(&step)),
                "the advice has not helped: {}",
                describe(resource)
            );
            Ok(Some(cluster))
        })
        .await
    }

    async fn advised_cluster(&self) -> Result<Advised> {
        let resource = self.namespaces.home(Kind::Cluster).get(CLUSTER).await?.context("no Cluster")?;
        Ok(Advised { kind: Kind::Cluster, place: Namespace::Home, resource })
    }

    async fn follow(&mut self, advised: &Advised, reason: &str, step: &Step) -> Result<()> {
        let Advised { kind, place, resource } = advised;
        let outcome = async {
            Box::pin(self.take(advised, reason, step)).await?;
            self.settle().await?;
            retry(async || {
                let now = self.namespaces.of(*kind, *place).get(name(resource)).await?.unwrap_or_default();
                let remains = advice::offers(&now).iter().any(|(_, offered)| offered == step);
                ensure!(!remains, "the advice has not helped: {}", describe(&now));
                Ok(())
            })
            .await
        };
        outcome.await.with_context(|| format!("after {step:?} for {reason} of {}", describe(resource)))
    }

    async fn take(&mut self, advised: &Advised, reason: &str, step: &Step) -> Result<()> {
        let Advised { kind, place, resource } = advised;
        self.followed.push(format!("{kind:?} {reason}"));
        let cluster = self.cluster_of(advised);
        match step {
            Step::Patch(patch) => {
                if patch.to_string().contains("odradek.dev/replace-") {
                    self.allow_new_credentials("");
                }
                self.patch_advised(advised, patch.clone()).await?;
            }
            Step::Correct { paths, with_credentials } => {
                let intended = match kind {
                    Kind::Cluster => self.intended_cluster(*place),
                    _ => json!({"clusterRef": {"name": CLUSTER}}),
                };
                for path in paths {
                    let value = path.iter().fold(&intended, |value, key| &value[key]).clone();
                    self.patch_advised(advised, spec_patch(path.iter().map(String::as_str), value)).await?;
                }
                let secrets = ["bucket", "restoreFrom"].map(|field| intended[field]["credentialsSecret"].as_str());
                for secret in secrets.into_iter().flatten().filter(|_| *with_credentials) {
                    self.write_credentials(*place, secret, Credentials::Valid).await?;
                }
            }
            Step::CorrectCluster(field) => {
                let value = self.intended_cluster(cluster)[field].take();
                self.patch_cluster(cluster, spec_patch(field.split('.'), value)).await?;
            }
            Step::RaiseLimit(limit) => {
                let rules = self.intended["access"].as_array_mut().into_iter().flatten();
                for rule in rules.filter(|rule| rule["prefixes"]["topics"][0] == place.prefix()) {
                    let present =
                        rule["limits"][limit].as_u64().with_context(|| format!("{rule} has no such limit"))?;
                    rule["limits"][limit] = json!(present + 10);
                }
                self.patch_cluster(cluster, json!({"spec": {"access": self.intended["access"]}})).await?;
            }
            Step::Ignore(ids) => {
                let present = items(&resource["spec"]["backup"]["ignore"]).map(text);
                let all: Value = present.chain(ids.iter().map(String::as_str)).collect();
                self.patch_advised(advised, json!({"spec": {"backup": {"ignore": all}}})).await?;
            }
            Step::CreateSecret(secret) => self.write_credentials(*place, secret, Credentials::Valid).await?,
            Step::CreateServiceAccount => self.create_service_account(*place).await?,
            Step::EndPause => {
                self.patch_advised(advised, json!({"spec": {"paused": null}})).await?;
                self.patch_cluster(cluster, json!({"spec": {"paused": null}})).await?;
                if *kind == Kind::Connector {
                    Box::pin(self.change_connect(ConnectAction::Pause(false))).await?;
                }
            }
            Step::Delete if *kind == Kind::Team => {
                self.namespaces.of(*kind, *place).delete(name(resource), &DeleteParams::background()).await?;
            }
            Step::Delete => {
                let is_own = |slot: &Slot| (slot.kind, slot.namespace, slot.name()) == (*kind, *place, name(resource));
                let Some(slot) = Slot::all(&self.namespaces.features).into_iter().find(is_own) else {
                    bail!("the operator has created this resource");
                };
                self.delete_member(slot, Cascade::Background).await?;
            }
            Step::CreateAgain(change) => {
                let [clusters, claims] =
                    [Kind::Cluster, Kind::PersistentVolumeClaim].map(|of| self.namespaces.home(of));
                self.delete_cluster().await?;
                claims.delete(CLAIM, &DeleteParams::default()).await?;
                until_deleted(&claims, CLAIM).await?;
                let mut again = resource.clone();
                specs::merge(&mut again, change);
                clusters.create(CLUSTER, &again).await?.context("the Cluster still exists")?;
            }
        }
        Ok(())
    }

    /// Deletes the first Cluster, and waits until its pod is gone too.
    pub(super) async fn delete_cluster(&self) -> Result<()> {
        let clusters = self.namespaces.home(Kind::Cluster);
        clusters.delete(CLUSTER, &DeleteParams::background()).await?;
        until_deleted(&clusters, CLUSTER).await?;
        until_deleted(&self.namespaces.home(Kind::Pod), POD).await
    }

    /// The place of the Cluster to which a resource belongs.
    fn cluster_of(&self, advised: &Advised) -> Namespace {
        match advised.resource["spec"]["clusterRef"]["namespace"].as_str() {
            Some(namespace) if namespace == self.namespaces.name(Namespace::Tenant) => Namespace::Tenant,
            None if advised.kind == Kind::Cluster => advised.place,
            _ => Namespace::Home,
        }
    }

    /// The spec of a Cluster without the mistakes that actions have made.
    fn intended_cluster(&self, place: Namespace) -> Value {
        let present = &self.expected[&place].resources.cluster;
        let mut spec = specs::cluster(&self.namespaces, place)["spec"].take();
        for edit in [ClusterEdit::Repair, ClusterEdit::AddBucket] {
            specs::merge(&mut spec, &specs::cluster_patch(&self.intended["access"], place, present, edit)["spec"]);
        }
        specs::merge(&mut spec, &self.intended);
        spec
    }

    async fn patch_advised(&mut self, advised: &Advised, patch: Value) -> Result<()> {
        let Advised { kind, place, resource } = advised;
        if *kind == Kind::Cluster {
            return self.patch_cluster(*place, patch).await;
        }
        let patched = self.namespaces.of(*kind, *place).patch(name(resource), patch).await?;
        self.record(patched.filter(|member| is_member_name(name(member))));
        Ok(())
    }
}
