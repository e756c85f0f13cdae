// SPDX-License-Identifier: Apache-2.0
//! The Clusters, the operator and the kubelets of one history. Performs its actions.

mod advice;
mod attacks;
mod bucket;
mod bucket_restore;
mod capture;
mod connect;
mod earlier_states;
mod identities;
mod longest_values;
mod maintenance;
mod mirror;
mod slow_worker;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kube::api::DeleteParams;
use odradek_operator::planted::PlantedBug;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::mirror::Standby;
use self::slow_worker::SlowWorker;
use super::actions::{self, Action, Cascade, ClusterEdit, ConnectAction, Credentials, Edit, Spec};
use super::checks::capture::Rows;
use super::checks::connect::Deliveries;
use super::checks::identities::Identities;
use super::checks::{Expectations, services};
use super::features::Feature;
use super::kubelet::Kubelet;
use super::leaks::Leaks;
use super::operator::{self, Connection, Effect};
use super::resources::{
    CAPTURE, CHOSEN, CLAIM, CLUSTER, CONNECT, Kind, Namespace, Namespaces, Objects, POD, Slot, WORKERS, describe, file,
    is_member_name, is_true, name, state, uid, unless_invalid,
};
use super::snapshot::Snapshot;
use super::specs;
use crate::support::create_namespace;

/// Shorter than the periodic checks of Topics and Users, so that a missing trigger fails. The garbage collector needs up to 30 s
/// to discover new kinds, and a back-off takes up to 60 s.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(100);
/// The operator has been idle for this long before a check, and writes nothing while the check reads.
const QUIET_TIME: Duration = Duration::from_millis(600);

pub(super) struct World {
    namespaces: Namespaces,
    kubelets: BTreeMap<Namespace, Arc<Kubelet>>,
    connection: Arc<Connection>,
    tasks: JoinSet<()>,
    /// By the namespace of the Cluster.
    expected: BTreeMap<Namespace, Expectations>,
    deliveries: Deliveries,
    rows: Rows,
    identities: Identities,
    leaks: Leaks,
    slow_worker: Option<SlowWorker>,
    standby: Option<Standby>,
    /// The fields of the first Cluster's spec that a person would correct it to, as far as they change during a history.
    intended: Value,
    /// The kind and the reason of each piece of advice that was followed.
    pub(super) followed: Vec<String>,
    /// The write at which the operator is killed after the next step of a recovery, and whether the API server gets it.
    next_kill: Option<(u64, bool)>,
    /// The resources that a disaster has destroyed, until the Cluster is restored.
    lost_members: Vec<Slot>,
    /// Makes passwords, requests and configs differ from all earlier ones.
    counter: u64,
    /// Number of actions that have really arrived during a reconciliation.
    pub(super) races: usize,
}

impl World {
    pub(super) fn new(namespaces: Namespaces) -> Self {
        Self {
            intended: json!({"access": specs::access(&namespaces)}),
            followed: Vec::new(),
            next_kill: None,
            lost_members: Vec::new(),
            namespaces,
            kubelets: BTreeMap::new(),
            connection: Arc::default(),
            tasks: JoinSet::new(),
            expected: BTreeMap::new(),
            deliveries: Deliveries::default(),
            rows: Rows::default(),
            identities: Identities::default(),
            leaks: Leaks::watch(),
            slow_worker: None,
            standby: None,
            counter: 0,
            races: 0,
        }
    }

    /// Creates the first resources, starts the operator, and waits until everything works.
    pub(super) async fn start(&mut self, bug: Option<PlantedBug>) -> Result<()> {
        let namespaces = self.namespaces.clone();
        for place in namespaces.all() {
            create_namespace(&namespaces.client, &namespaces.name(place)).await;
            let chosen = json!({"stringData": {"password": format!("password-of-{place:?}")}});
            self.secrets(place).create(CHOSEN, &chosen).await?;
            let has = |feature| place == Namespace::Tenant && namespaces.has(feature);
            let has_cluster = place == Namespace::Home || has(Feature::SecondCluster);
            if has_cluster {
                let cluster =
                    namespaces.of(Kind::Cluster, place).create(CLUSTER, &specs::cluster(&namespaces, place)).await?;
                self.expected.entry(place).or_default().resources.cluster = cluster.context("no Cluster")?;
            }
            if has_cluster || has(Feature::Connect) || has(Feature::Capture) {
                let kubelet = Arc::new(Kubelet::new(namespaces.clone(), place)?);
                self.kubelets.insert(place, Arc::clone(&kubelet));
                self.tasks.spawn(async move { kubelet.run().await });
            }
            if has(Feature::Connect) {
                namespaces.of(Kind::Connect, place).create(CONNECT, &specs::connect(&namespaces)).await?;
                self.change_connect(ConnectAction::ApplySink(0, "Running")).await?;
            }
            if has(Feature::Capture) {
                self.write_credentials(place, CAPTURE, Credentials::Valid).await?;
                namespaces.of(Kind::Capture, place).create(CAPTURE, &specs::capture(&namespaces)).await?;
            }
        }
        self.tasks.spawn(operator::run(namespaces.clone(), Arc::clone(&self.connection), bug));
        for (slot, spec) in actions::initial(&namespaces.features) {
            self.create(slot, spec).await?;
        }
        if namespaces.has(Feature::Identities) {
            Box::pin(self.create_identities()).await?;
        }
        if namespaces.has(Feature::Mirror) {
            Box::pin(self.create_mirror()).await?;
        }
        if namespaces.has(Feature::Worker) {
            // On a busy machine, the start of a JVM needs a timeout of its own.
            let kubelet = &self.kubelets[&Namespace::Tenant];
            retry(async || self.kubelets[&Namespace::Home].broker().await).await?;
            retry(async || kubelet.endpoints(WORKERS).await.pop().context("no worker is ready")).await?;
        }
        self.settle().await
    }

    pub(super) fn check_leaks(&self) -> Result<()> {
        self.leaks.check(&self.connection.events.lock().unwrap(), &self.namespaces)
    }

    /// Stops the operator and the pods, and returns the ends of their logs. The objects stay, since deleting a namespace costs the
    /// API server more than a history.
    pub(super) async fn stop(mut self) -> String {
        self.tasks.shutdown().await;
        let mut logs = self.leaks.log_lines(&self.namespaces);
        logs.drain(..logs.len().saturating_sub(30));
        for kubelet in self.kubelets.values() {
            logs.extend(kubelet.stop().await);
        }
        logs.join("\n")
    }

    /// Waits until the operator is idle and all checks pass.
    async fn settle(&mut self) -> Result<()> {
        let connection = Arc::clone(&self.connection);
        connection.release_write();
        connection.wait_for_watches().await;
        self.deliveries.needs_record = true;
        self.rows.needs_record = true;
        let last_write = || connection.last_write.lock().unwrap().clone();
        let outcome = retry(async || {
            connection.wait_until_idle(QUIET_TIME).await;
            let before = last_write();
            let now = self.read().await?;
            if let Err(harm) = self.check_no_harm(&now).await {
                return Ok(Err(harm));
            }
            let mirror = Box::pin(self.read_mirror()).await?;
            if let Some(Err(harm)) = self.standby.as_ref().zip(mirror.as_ref()).map(|(of, now)| of.check_no_harm(now)) {
                return Ok(Err(harm));
            }
            ensure!(last_write() == before, "the operator still writes: {:?}", last_write());
            self.check_converged(&now).await?;
            if let Some((standby, mirror)) = self.standby.as_mut().zip(mirror) {
                standby.check_converged(&mirror, &now[0].resources.cluster)?;
            }
            Ok(Ok(now))
        });
        for now in Box::pin(outcome).await?? {
            self.expected.get_mut(&now.place).unwrap().rebase(now);
        }
        Ok(())
    }

    /// A snapshot of each Cluster, beginning with the first.
    async fn read(&mut self) -> Result<Vec<Snapshot>> {
        let (mut members, mut secrets, mut snapshots) = (Vec::new(), Vec::new(), Vec::new());
        for namespace in self.namespaces.all() {
            for kind in Kind::of_members(&self.namespaces.features) {
                members.extend(self.namespaces.of(kind, namespace).list().await?);
            }
            secrets.extend(self.secrets(namespace).list().await?);
        }
        self.leaks.note(members.iter().chain(&secrets));
        members.iter().try_for_each(super::advice::check)?;
        members.retain(|member| is_member_name(name(member)));
        let secrets: Arc<[Value]> = secrets.into();
        for (place, kubelet) in &self.kubelets {
            kubelet.sync(&secrets).await?;
            if self.expected.contains_key(place) {
                snapshots
                    .push(Snapshot::read(&self.namespaces, *place, kubelet, &members, Arc::clone(&secrets)).await?);
            }
        }
        self.leaks.note(snapshots.iter().map(|now| &now.resources.cluster));
        Ok(snapshots)
    }

    /// The checks that must never fail, not even for a moment.
    async fn check_no_harm(&self, snapshots: &[Snapshot]) -> Result<()> {
        snapshots.iter().try_for_each(|now| self.expected[&now.place].check_data(now))?;
        if self.namespaces.has(Feature::Worker) {
            self.deliveries.check_no_repetition(&self.kubelets[&Namespace::Tenant])?;
        }
        if self.namespaces.has(Feature::Capture) {
            self.rows.check_files(&self.kubelets[&Namespace::Tenant])?;
        }
        services::check_closed(&self.kubelets[&Namespace::Home]).await
    }

    async fn check_converged(&mut self, snapshots: &[Snapshot]) -> Result<()> {
        for now in snapshots {
            self.expected[&now.place]
                .check_converged(now)
                .await
                .with_context(|| format!("Cluster in {:?}", now.place))?;
        }
        if self.namespaces.has(Feature::Connect) {
            self.deliveries.check(&snapshots[0], &self.kubelets[&Namespace::Tenant]).await?;
        }
        if self.namespaces.has(Feature::Capture) {
            let capture =
                self.namespaces.of(Kind::Capture, Namespace::Tenant).get(CAPTURE).await?.context("no Capture")?;
            self.leaks.note([&capture].into_iter());
            let checked = self.rows.check(&capture, &snapshots[0], &self.kubelets[&Namespace::Tenant]);
            Box::pin(checked).await.with_context(|| describe(&capture))?;
        }
        if self.namespaces.has(Feature::Identities) {
            Box::pin(self.identities.check(&snapshots[0])).await?;
        }
        services::check(&snapshots[0], &self.expected[&Namespace::Home].clients, &self.kubelets[&Namespace::Home]).await
    }

    pub(super) async fn perform(&mut self, action: &Action) -> Result<()> {
        self.counter += 1;
        let password = json!({"stringData": {"password": format!("password-{}", self.counter)}});
        match *action {
            Action::Settle => self.settle().await?,
            Action::FollowAdvice(choice) => Box::pin(self.follow_any_advice(choice)).await?,
            Action::Create(slot, spec) => self.create(slot, spec).await?,
            Action::Edit(slot, edit) => self.edit(slot, edit).await?,
            Action::Move { from, to } => {
                let Some(mut copy) = self.objects(from).get(from.name()).await? else { return Ok(()) };
                if let Some(field) = from.kind.name_field().filter(|field| copy["spec"][field].is_null()) {
                    copy["spec"][field] = json!(from.name());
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
                self.allow_new_credentials(slot.name());
                self.secrets(slot.namespace).delete(slot.name(), &DeleteParams::default()).await?;
            }
            Action::EditSecret(slot) => {
                self.allow_new_credentials(slot.name());
                let secrets = self.secrets(slot.namespace);
                if secrets.get(slot.name()).await?.is_some_and(|secret| !file(&secret, "password").is_empty()) {
                    secrets.patch(slot.name(), password).await?;
                }
            }
            Action::ChangeChosenPassword(namespace) => {
                self.allow_new_credentials(namespace.prefix());
                self.secrets(namespace).patch(CHOSEN, password).await?;
            }
            Action::EditCluster(place, edit) => self.edit_cluster_in(place, edit).await?,
            Action::ForgeBalancingStatus(place, figure) => {
                let clusters = self.namespaces.of(Kind::Cluster, place);
                // The schema rejects the patch until the operator has written `status.rebalance.state`.
                unless_invalid(clusters.patch_status(CLUSTER, specs::forged_balancing_status(figure)).await)?;
            }
            Action::ChangeCredentials(credentials) => Box::pin(self.change_credentials(credentials)).await?,
            Action::Connect(action) => Box::pin(self.change_connect(action)).await?,
            Action::Capture(action) => Box::pin(self.change_capture(action)).await?,
            Action::Mirror(action) => Box::pin(self.change_mirror(action)).await?,
            Action::Identity(place, action) => Box::pin(self.change_identity(place, action)).await?,
            Action::RotateAccount(namespace, user) => {
                self.namespaces.of(Kind::User, namespace).patch(user, specs::rotation(self.counter)).await?;
            }
            Action::Evict(namespace, owner) => {
                for endpoint in self.kubelets[&namespace].endpoints(owner).await {
                    self.namespaces.of(Kind::Pod, namespace).delete(&endpoint.pod, &DeleteParams::default()).await?;
                }
            }
            Action::ReplaceCa { name, steps } => Box::pin(self.replace_ca(name, steps)).await?,
            Action::RestoreAuthorities => Box::pin(self.restore_authorities()).await?,
            Action::RestoreFromBucket(restore) => Box::pin(self.restore_from_bucket(restore)).await?,
            Action::MistypeUrl { has_backup, is_reverted } => {
                Box::pin(self.mistype_url(has_backup, is_reverted)).await?;
            }
            Action::RevertFields { group, mask } => Box::pin(self.revert_fields(group, mask)).await?,
            Action::RevertBackup => Box::pin(self.revert_backup()).await?,
            Action::RestoreCluster(cascade) => Box::pin(self.restore_cluster(cascade)).await?,
            Action::RestoreClaim { source, is_bound, keeps_cluster } => {
                Box::pin(self.restore_claim(source, is_bound, keeps_cluster)).await?;
            }
            Action::RevertRotation(slot) => Box::pin(self.revert_rotation(slot)).await?,
            Action::Attack(attack) => Box::pin(self.attack(attack)).await?,
            Action::RevertRestart => Box::pin(self.revert_restart()).await?,
            Action::DeferChange { is_zone_known } => Box::pin(self.defer_change(is_zone_known)).await?,
            Action::EndWait(end) => Box::pin(self.end_wait(end)).await?,
            Action::DeleteOwned(kind, name) => Box::pin(self.delete_owned(kind, name)).await?,
            Action::KillOperator { write, is_applied } => {
                self.connection.disturb_write(write, is_applied, Effect::Kill);
            }
            Action::FailWrite { write, is_applied } => self.connection.disturb_write(write, is_applied, Effect::Error),
            Action::HoldWrite { write } => self.connection.disturb_write(write, false, Effect::Hold),
            Action::AwaitHeldWrite => self.races += usize::from(self.connection.await_held_write().await),
            Action::ReleaseWrite => self.connection.release_write(),
            Action::DelayWatches { ms } => {
                *self.connection.delayed_until.lock().unwrap() = Some(Instant::now() + Duration::from_millis(ms));
            }
        }
        Ok(())
    }

    /// The expectations for the first Cluster.
    fn home(&mut self) -> &mut Expectations {
        self.expected.get_mut(&Namespace::Home).unwrap()
    }

    async fn delete_owned(&mut self, kind: Kind, name: &str) -> Result<()> {
        // Nothing replaces the object during a pause, and only the spec could describe the next StatefulSet.
        if kind != Kind::Pod || self.namespaces.has(Feature::Ephemeral) {
            self.edit_cluster(ClusterEdit::Repair).await?;
        }
        self.settle().await?;
        let (pods, former) = (self.namespaces.home(Kind::Pod), self.kubelets[&Namespace::Home].broker().await?.pod);
        self.namespaces.home(kind).delete(name, &DeleteParams::default()).await?;
        if kind != Kind::Service {
            self.home().may_restart = true;
            let is_new = |pod: &Value| uid(pod) != uid(&former);
            retry(async || pods.get(POD).await?.filter(is_new).context("the broker has no new pod")).await?;
        }
        self.settle().await
    }

    async fn replace_ca(&mut self, name: &str, steps: usize) -> Result<()> {
        self.allow_new_credentials("");
        for step in &["publish", "use", "finish"][..steps] {
            let before = self.ready_members();
            self.annotate_cluster(&format!("odradek.dev/replace-{name}-ca"), step).await?;
            self.settle().await?;
            let lost = &before - &self.ready_members();
            ensure!(*step != "finish" || lost.is_empty(), "the replacement has locked out {lost:?}");
        }
        Ok(())
    }

    fn ready_members(&mut self) -> BTreeSet<String> {
        self.home().resources.members.iter().filter(|member| state(member) == "Ready").map(describe).collect()
    }

    fn objects(&self, slot: Slot) -> Objects {
        self.namespaces.of(slot.kind, slot.namespace)
    }

    fn secrets(&self, namespace: Namespace) -> Objects {
        self.namespaces.of(Kind::Secret, namespace)
    }

    /// Tells the checks that the Users with this prefix may get other credentials.
    fn allow_new_credentials(&mut self, prefix: &str) {
        for expected in self.expected.values_mut() {
            expected.clients.allow_changes(|_, user| user.starts_with(prefix));
        }
    }

    /// Tells the checks about a Topic, Group or User that an action has written.
    fn record(&mut self, member: Option<Value>) {
        let Some(member) = member else { return };
        for expected in self.expected.values_mut() {
            expected.resources.members.retain(|other| uid(other) != uid(&member));
            if expected.resources.includes(&member) {
                expected.resources.members.push(member.clone());
            }
            expected.update();
        }
    }

    async fn create(&mut self, slot: Slot, spec: Spec) -> Result<()> {
        self.create_member(slot, &specs::member(&self.namespaces, slot, spec, self.counter)).await.map(drop)
    }

    async fn edit(&mut self, slot: Slot, edit: Edit) -> Result<()> {
        if slot.kind == Kind::User && matches!(edit, Edit::Rotate | Edit::Change(_)) {
            self.allow_new_credentials(slot.name());
        }
        let patch = specs::member_patch(&self.namespaces, slot, edit, self.counter);
        let patched = self.objects(slot).patch(slot.name(), patch).await;
        self.record(if matches!(edit, Edit::Retarget(_)) { unless_invalid(patched) } else { patched }?);
        Ok(())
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

    async fn patch_cluster(&mut self, place: Namespace, patch: Value) -> Result<()> {
        let patched = self.namespaces.of(Kind::Cluster, place).patch(CLUSTER, patch).await?.context("no Cluster")?;
        let expected = self.expected.get_mut(&place).unwrap();
        expected.may_restart |= patched["spec"] != expected.resources.cluster["spec"];
        expected.resources.cluster = patched;
        expected.update();
        Ok(())
    }

    async fn annotate_cluster(&mut self, annotation: &str, value: &str) -> Result<()> {
        self.patch_cluster(Namespace::Home, json!({"metadata": {"annotations": {annotation: value}}})).await
    }

    async fn edit_cluster(&mut self, edit: ClusterEdit) -> Result<()> {
        self.edit_cluster_in(Namespace::Home, edit).await
    }

    async fn edit_cluster_in(&mut self, place: Namespace, edit: ClusterEdit) -> Result<()> {
        if edit == ClusterEdit::Pause && self.namespaces.has(Feature::Ephemeral) {
            // A broker that has lost its data needs the operator to start again, and the checks need a broker.
            self.settle().await?;
        }
        let patch =
            specs::cluster_patch(&self.intended["access"], place, &self.expected[&place].resources.cluster, edit);
        self.patch_cluster(place, patch).await
    }

    async fn restore_user(&mut self, slot: Slot) -> Result<()> {
        self.settle().await?;
        let (name, secrets) = (slot.name(), self.secrets(slot.namespace));
        let Some(user) = self.objects(slot).get(name).await?.filter(|user| is_true(user, "Ready")) else {
            return Ok(());
        };
        if state(&user) == "Paused" {
            self.objects(slot).patch_status(name, json!({"status": null})).await?;
            self.connection.killed.notify_one();
            return self.settle().await;
        }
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
        let (backup, clusters) = (self.home().resources.cluster.clone(), self.namespaces.home(Kind::Cluster));
        if cascade == Cascade::Orphan {
            clusters.delete(CLUSTER, &delete_params(cascade)).await?;
        } else {
            clusters.patch(CLUSTER, json!({"spec": {"paused": true}})).await?;
            clusters.delete(CLUSTER, &delete_params(cascade)).await?;
            retry(async || {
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

/// Repeats an attempt until it succeeds, with growing pauses: each attempt costs the API server several requests.
async fn retry<T>(mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let (begun, mut pause) = (Instant::now(), Duration::from_millis(500));
    loop {
        match attempt().await {
            Err(_) if begun.elapsed() < SETTLE_TIMEOUT => tokio::time::sleep(pause).await,
            result => return result.with_context(|| format!("not within {SETTLE_TIMEOUT:?}")),
        }
        pause = (2 * pause).min(Duration::from_secs(4));
    }
}

async fn until_deleted(objects: &Objects, name: &str) -> Result<()> {
    retry(async || {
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
