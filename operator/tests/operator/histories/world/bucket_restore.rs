// SPDX-License-Identifier: Apache-2.0
//! Loses the data of the first Cluster, and restores it from its bucket. If the Cluster stalls, the test follows its advice.
//!
//! The general checks are not told about the loss, so they still expect each topic with its id, and each client with its login.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::jiff::Timestamp;
use kube::api::DeleteParams;
use odradek_crds::names;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{QUIET_TIME, World, retry, until_deleted};
use crate::histories::actions::{
    BucketRestore, ClusterEdit, ConnectAction, Credentials, Edit, Loss, RestoreMistake, RestoreRequest, SavedSecrets,
    Sequel,
};
use crate::histories::features::Feature;
use crate::histories::inventory::{Inventory, run_command};
use crate::histories::logins::Credential;
use crate::histories::operator::Effect;
use crate::histories::resources::{
    BUCKET_SECRET, BUCKET_URL, CLAIM, CLUSTER, Kind, MEMBER_NAMES, MISTYPED_URL, Namespace, POD, PROXY, REGISTRY, Slot,
    TOPIC_SETTING, condition, describe, file, is_member_name, is_true, name, state, text, uid,
};
use crate::histories::snapshot::{is_working, subject};

/// A topic without a resource, which gets one record before each loss.
const RECORDS: &str = "manual-records";
/// A User that is deleted between the last snapshot and the loss. The general checks fail if its account is back afterwards.
const LEAVER: &str = "leaver";
/// The Secret with separate credentials for the source of a restore.
const READER_SECRET: &str = "bucket-reader";
/// How long a client tries to get into a cluster whose restore is blocked.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The state before the loss.
struct Original {
    cluster: Value,
    /// The Topics, Groups and Users that are lost too, and come back without their statuses.
    members: Vec<(Slot, Value)>,
    /// The Secrets of the Cluster and of those Users.
    secrets: Vec<(Namespace, Value)>,
    kafka: Inventory,
    records: String,
    /// The number of events that the operator had published.
    events: usize,
}

impl Original {
    fn cluster_id(&self) -> &str {
        text(&self.cluster["status"]["clusterId"])
    }

    /// The value of `restoreFrom` that the person means. It lists the fields of all mistakes, so that it replaces them in a merge patch.
    fn source(&self, names_id: bool, mistake: Option<RestoreMistake>) -> Value {
        // An earlier snapshot of the Cluster's own name needs the id.
        let id = (names_id || mistake == Some(RestoreMistake::Snapshot)).then(|| self.cluster_id());
        let secret = (mistake == Some(RestoreMistake::Credentials)).then_some(READER_SECRET);
        json!({"url": BUCKET_URL, "clusterId": id, "snapshot": null, "credentialsSecret": secret})
    }

    /// The Topic that comes back with a retention that would delete all its records.
    fn mistaken_topic(&self) -> Option<&(Slot, Value)> {
        self.members.iter().find(|(slot, _)| slot.kind == Kind::Topic)
    }

    fn saved_secrets(&self, saved: SavedSecrets) -> impl Iterator<Item = &(Namespace, Value)> {
        self.secrets.iter().filter(move |(_, secret)| match saved {
            SavedSecrets::All => true,
            SavedSecrets::Required => {
                name(secret).trim_end_matches("-cert").ends_with("-ca")
                    || name(secret) == names::known_users(CLUSTER)
                    || secret["type"] == "servicebinding.io/kafka"
            }
            SavedSecrets::Nothing => false,
        })
    }
}

impl World {
    pub(super) async fn restore_from_bucket(&mut self, restore: BucketRestore) -> Result<()> {
        if restore.loss == Loss::Namespace && restore.saved == SavedSecrets::Nothing {
            Box::pin(self.repair_users()).await?;
        }
        Box::pin(self.enable_backup()).await?;
        let policy = (restore.request == RestoreRequest::Automatic).then_some("Automatic");
        self.patch_without_restart(json!({"backup": {"restore": policy}})).await?;
        let saved = if restore.loss == Loss::Volume { SavedSecrets::All } else { restore.saved };
        let mut original = Box::pin(self.read_original(restore.loss)).await?;
        let has_leaver = saved != SavedSecrets::Nothing && Box::pin(self.create_leaver()).await?;
        let backed_up_at = Box::pin(self.back_up()).await?;
        if has_leaver {
            Box::pin(self.revoke_leaver(&mut original)).await?;
        }

        let pod = self.kubelets[&Namespace::Home].broker().await?.pod;
        self.home().volume = None;
        if restore.loss == Loss::Namespace {
            Box::pin(self.lose(&original)).await?;
        }
        if let Some([first, second]) = restore.kills {
            self.connection.disturb_write(first, restore.is_applied, Effect::Kill);
            self.next_kill = Some((second, restore.is_applied));
        }
        match restore.loss {
            Loss::Namespace => Box::pin(self.create_again(&original, restore)).await?,
            Loss::Volume => Box::pin(self.lose_volume(uid(&pod))).await?,
        }
        self.lost_members = original.members.iter().map(|(slot, _)| *slot).collect();
        let stalls = Box::pin(self.recover(uid(&pod))).await.context("the restore does not end")?;
        (self.next_kill, self.lost_members) = (None, Vec::new());
        let records = self.read_records().await.map_err(|error| error.to_string());
        ensure!(
            records.as_ref() == Ok(&original.records),
            "the broker serves without the records of its backup: {records:?}"
        );
        check_stalls(&original, restore, &stalls)?;

        self.until_cluster(|cluster| is_true(cluster, "Restored")).await?;
        Box::pin(self.check_retention_is_kept(&original)).await?;
        self.settle().await?;
        Box::pin(self.check_restored(&original)).await?;
        Box::pin(self.check_saved_secrets(&original, saved)).await?;
        self.until_backed_up(backed_up_at).await?;
        Box::pin(self.continue_with(restore.sequel)).await?;
        Box::pin(self.check_restart_changes_nothing()).await?;
        self.settle().await
    }

    /// Creates the User [`LEAVER`]. Returns false if the broker accepts no passwords.
    async fn create_leaver(&self) -> Result<bool> {
        if self.kubelets[&Namespace::Home].broker().await?.for_passwords.is_none() {
            return Ok(false);
        }
        let spec = json!({"clusterRef": {"name": CLUSTER}, "authentication": {"type": "scram-sha-512"}});
        self.namespaces.home(Kind::User).create(LEAVER, &json!({"spec": spec})).await?;
        retry(async || {
            let accounts = Inventory::read(&self.namespaces, Namespace::Home).await?.accounts;
            ensure!(accounts.contains(LEAVER), "the broker has only the accounts {accounts:?}");
            Ok(true)
        })
        .await
    }

    /// Deletes that User, and saves the list of known users once it has lost the name.
    async fn revoke_leaver(&self, original: &mut Original) -> Result<()> {
        self.namespaces.home(Kind::User).delete(LEAVER, &DeleteParams::background()).await?;
        let list = names::known_users(CLUSTER);
        let current = retry(async || {
            let current = self.secrets(Namespace::Home).get(&list).await?.context("no list of known users")?;
            ensure!(current["data"][LEAVER].is_null(), "{LEAVER} is still listed");
            Ok(current)
        })
        .await?;
        original.secrets.retain(|(_, secret)| name(secret) != list);
        original.secrets.push((Namespace::Home, current));
        Ok(())
    }

    /// A User has to be reconciled to get into the new list of known users.
    async fn repair_users(&mut self) -> Result<()> {
        for slot in Slot::all(&self.namespaces.features).into_iter().filter(|slot| slot.kind == Kind::User) {
            self.edit(slot, Edit::Repair).await?;
        }
        if self.namespaces.has(Feature::Connect) {
            Box::pin(self.change_connect(ConnectAction::Pause(false))).await?;
        }
        Ok(())
    }

    /// Gives the Cluster a working backup, and writes a record.
    pub(super) async fn enable_backup(&mut self) -> Result<()> {
        self.write_credentials(Namespace::Home, BUCKET_SECRET, Credentials::Valid).await?;
        for edit in [ClusterEdit::Repair, ClusterEdit::AddBucket] {
            self.edit_cluster(edit).await?;
        }
        let patch = json!({"spec": {"backup": {}}});
        if self.namespaces.has(Feature::Ephemeral) && self.home().resources.cluster["spec"]["backup"].is_null() {
            // The restart loses the volume. The next broker asks what to do if it finds the snapshots of tiered topics.
            self.settle().await?;
            let pod = self.kubelets[&Namespace::Home].broker().await?.pod;
            self.patch_cluster(Namespace::Home, patch).await?;
            retry(async || self.ensure_stopped(uid(&pod)).await).await?;
            Box::pin(self.recover(uid(&pod))).await?;
        } else {
            self.patch_cluster(Namespace::Home, patch).await?;
        }
        self.settle().await?;
        run_command(&self.namespaces, &["produce", RECORDS, "--create"], self.counter.to_string()).await.map(drop)
    }

    /// Waits until the backup contains everything that was written so far. Returns the time at which the wait began.
    pub(super) async fn back_up(&mut self) -> Result<Timestamp> {
        // The interval is short only for a while, since each new recovery point is a write of the status.
        self.set_snapshot_interval(Some(2000)).await?;
        let now = Timestamp::now();
        self.until_backed_up(now).await?;
        self.set_snapshot_interval(None).await?;
        Ok(now)
    }

    pub(super) async fn set_snapshot_interval(&self, millis: Option<u64>) -> Result<()> {
        let patch = json!({"spec": {"config": {"remote.log.snapshot.interval.ms": millis}}});
        self.namespaces.home(Kind::Cluster).patch(CLUSTER, patch).await.map(drop)
    }

    async fn continue_with(&mut self, sequel: Sequel) -> Result<()> {
        let mut cluster = self.home().resources.cluster.clone();
        let has_request = cluster["spec"]["restoreFrom"].is_object();
        match sequel {
            Sequel::RemoveRequest if has_request => {}
            Sequel::Nothing | Sequel::RemoveRequest => return Ok(()),
            Sequel::SecondRequest => self.patch_without_restart(json!({"restoreFrom": {"snapshot": 1}})).await?,
            Sequel::SecondDrill => {
                self.patch_cluster(Namespace::Home, json!({"spec": {"deletionPolicy": "Retain"}})).await?;
                self.delete_cluster().await?;
                cluster["spec"]["restoreFrom"]["url"] = json!(BUCKET_URL);
                self.namespaces.home(Kind::Cluster).create(CLUSTER, &cluster).await?;
                self.settle().await?;
            }
        }
        let before = self.kubelets[&Namespace::Home].broker().await?.pod;
        Box::pin(self.follow_condition("Restored")).await?;
        self.ensure_same_pod(&before).await
    }

    async fn patch_without_restart(&mut self, spec: Value) -> Result<()> {
        let before = self.kubelets[&Namespace::Home].broker().await?.pod;
        self.patch_cluster(Namespace::Home, json!({"spec": spec})).await?;
        self.settle().await?;
        self.ensure_same_pod(&before).await
    }

    async fn ensure_same_pod(&self, before: &Value) -> Result<()> {
        let after = self.kubelets[&Namespace::Home].broker().await?.pod;
        ensure!(uid(before) == uid(&after), "a field for restores has restarted a broker with data");
        Ok(())
    }

    async fn ensure_stopped(&self, pod: &str) -> Result<()> {
        let broker = self.kubelets[&Namespace::Home].broker().await;
        ensure!(!broker.is_ok_and(|broker| uid(&broker.pod) == pod), "the former broker still runs");
        Ok(())
    }

    pub(super) async fn read_records(&self) -> Result<String> {
        run_command(&self.namespaces, &["consume", RECORDS, "--exit-at-end"], String::new()).await
    }

    async fn read_original(&self, loss: Loss) -> Result<Original> {
        let resources = &self.expected[&Namespace::Home].resources;
        let of_cluster = self.secrets(Namespace::Home).list().await?.into_iter();
        let of_cluster = of_cluster.filter(|secret| name(secret).starts_with("c-"));
        // A Cluster that is created again on the operator's advice gets new Secrets in place of those that it owned.
        let of_cluster =
            of_cluster.filter(|secret| loss == Loss::Namespace || secret["metadata"]["ownerReferences"].is_null());
        let mut secrets: Vec<_> = of_cluster.map(|secret| (Namespace::Home, secret)).collect();
        // Resources that compete for a name or for a limit keep their statuses, since another one could otherwise win.
        let is_lost = |member: &Value| {
            loss == Loss::Namespace
                && resources.includes(member)
                && is_working(member)
                && resources.claimants(subject(member)).len() == 1
        };
        let (slots, mut members) = (Slot::all(&self.namespaces.features), Vec::new());
        for slot in slots.into_iter().filter(|slot| !Namespace::LIMITED.contains(&slot.namespace)) {
            let Some(member) = self.objects(slot).get(slot.name()).await?.filter(is_lost) else { continue };
            if slot.kind == Kind::User {
                let secret = self.secrets(slot.namespace).get(slot.name()).await?;
                secrets.push((slot.namespace, secret.with_context(|| format!("{slot:?} has no Secret"))?));
            }
            members.push((slot, member));
        }
        let kafka = Inventory::read(&self.namespaces, Namespace::Home).await?;
        let records = self.read_records().await?;
        ensure!(!records.is_empty(), "{RECORDS} contains no records");
        let events = self.connection.events.lock().unwrap().len();
        Ok(Original { cluster: resources.cluster.clone(), members, secrets, kafka, records, events })
    }

    pub(super) async fn until_cluster(&self, holds: impl Fn(&Value) -> bool) -> Result<()> {
        retry(async || {
            let cluster = self.namespaces.home(Kind::Cluster).get(CLUSTER).await?.context("no Cluster")?;
            ensure!(holds(&cluster), "{} has the status {}", describe(&cluster), cluster["status"]);
            Ok(())
        })
        .await
    }

    /// Waits until the status says that the backup contains everything from before `time`.
    async fn until_backed_up(&self, time: Timestamp) -> Result<()> {
        let is_backed_up = |cluster: &Value| {
            let point = text(&cluster["status"]["backup"]["recoveryPoint"]).parse::<Timestamp>();
            is_true(cluster, "BackedUp") && point.is_ok_and(|point| point >= time)
        };
        let reached = retry(async || {
            // The operator would otherwise ask the brokers only every 30 s.
            let touch = json!({"metadata": {"annotations": {"example.com/touched": Timestamp::now().to_string()}}});
            let cluster = self.namespaces.home(Kind::Cluster).patch(CLUSTER, touch).await?.context("no Cluster")?;
            ensure!(is_backed_up(&cluster), "{} has the status {}", describe(&cluster), cluster["status"]);
            Ok(())
        });
        reached.await.with_context(|| format!("the recovery point does not reach {time}"))
    }

    /// Deletes the Cluster before its Topics and Users, so that their deletion cannot reach the broker and the backup.
    async fn lose(&self, original: &Original) -> Result<()> {
        let (params, lease) = (DeleteParams::background(), names::controller_lease(CLUSTER));
        self.namespaces.home(Kind::Cluster).delete(CLUSTER, &params).await?;
        for (kind, name) in [
            (Kind::Cluster, CLUSTER),
            (Kind::Pod, POD),
            (Kind::PersistentVolumeClaim, CLAIM),
            (Kind::Lease, lease.as_str()),
            (Kind::User, REGISTRY),
            (Kind::User, PROXY),
        ] {
            until_deleted(&self.namespaces.home(kind), name).await?;
        }
        for (slot, _) in &original.members {
            let objects = self.objects(*slot);
            objects.delete(slot.name(), &params).await?;
            objects.patch(slot.name(), json!({"metadata": {"finalizers": null}})).await?;
            until_deleted(&objects, slot.name()).await?;
        }
        for (place, secret) in &original.secrets {
            self.secrets(*place).delete(name(secret), &params).await?;
        }
        Ok(())
    }

    async fn lose_volume(&self, pod: &str) -> Result<()> {
        // The operator learns of both deletions together, as after the loss of a node with its disk.
        *self.connection.delayed_until.lock().unwrap() = Some(Instant::now() + Duration::from_secs(2));
        for (kind, name) in [(Kind::PersistentVolumeClaim, CLAIM), (Kind::Pod, POD)] {
            self.namespaces.home(kind).delete(name, &DeleteParams::default()).await?;
        }
        retry(async || self.ensure_stopped(pod).await).await?;
        self.connection.wait_for_watches().await;
        self.connection.wait_until_idle(QUIET_TIME).await;
        Ok(())
    }

    async fn create_again(&mut self, original: &Original, restore: BucketRestore) -> Result<()> {
        for (place, secret) in original.saved_secrets(restore.saved) {
            let created = self.secrets(*place).create(name(secret), secret).await?;
            ensure!(created.is_some(), "Secret {} was written again after its loss", name(secret));
        }
        let mut cluster = original.cluster.clone();
        if let RestoreRequest::From { names_id, mistake } = restore.request {
            self.intended["restoreFrom"] = original.source(names_id, mistake);
            let spec = &mut cluster["spec"];
            spec["restoreFrom"] = self.intended["restoreFrom"].clone();
            match mistake {
                None => {}
                Some(RestoreMistake::Url) => spec["restoreFrom"]["url"] = json!("s3://records/mistyped"),
                Some(RestoreMistake::ClusterId) => spec["restoreFrom"]["clusterId"] = json!("mistyped"),
                Some(RestoreMistake::Snapshot) => spec["restoreFrom"]["snapshot"] = json!(999_999),
                Some(RestoreMistake::BucketUrl) => spec["bucket"]["url"] = json!(MISTYPED_URL),
                Some(RestoreMistake::Credentials) => {
                    self.write_credentials(Namespace::Home, READER_SECRET, Credentials::Wrong).await?;
                }
            }
        }
        if restore.saved == SavedSecrets::Nothing {
            self.allow_new_credentials("");
            // The annotations may ask for a step in the replacement of a CA that no longer exists.
            cluster["metadata"]["annotations"] = Value::Null;
        }
        for (slot, member) in &original.members {
            self.objects(*slot).create(slot.name(), member).await?.with_context(|| format!("{slot:?} still exists"))?;
        }
        if let Some((slot, _)) = original.mistaken_topic() {
            self.objects(*slot).patch(slot.name(), json!({"spec": {"config": {TOPIC_SETTING: "1"}}})).await?;
        }
        self.namespaces
            .home(Kind::Cluster)
            .create(CLUSTER, &cluster)
            .await?
            .context("the Cluster still exists")
            .map(drop)
    }

    /// Checks that clients and the lost resources wait while a Cluster without data is stalled.
    pub(super) async fn check_closed_to_clients(&self, cluster: &Value) -> Result<()> {
        ensure!(!is_true(cluster, "Ready") && !is_true(cluster, "Available"), "usable: {}", describe(cluster));
        let read = tokio::time::timeout(CLIENT_TIMEOUT, Inventory::read(&self.namespaces, Namespace::Home)).await;
        ensure!(!matches!(read, Ok(Ok(_))), "the broker serves a client before the end of the restore");
        for slot in &self.lost_members {
            let member = self.objects(*slot).get(slot.name()).await?.with_context(|| format!("{slot:?} is gone"))?;
            ensure!(!is_working(&member), "{slot:?} is {} before the end of the restore", state(&member));
        }
        Ok(())
    }

    /// Checks that the mistaken Topic is refused and changes nothing, and then corrects it.
    async fn check_retention_is_kept(&self, original: &Original) -> Result<()> {
        let Some((slot, old)) = original.mistaken_topic() else { return Ok(()) };
        let (objects, retention) = (self.objects(*slot), &old["spec"]["config"][TOPIC_SETTING]);
        let kafka = retry(async || {
            let topic = objects.get(slot.name()).await?.with_context(|| format!("{slot:?} is gone"))?;
            ensure!(state(&topic) == "WouldDeleteRecords", "expected a refusal: {}", describe(&topic));
            Inventory::read(&self.namespaces, Namespace::Home).await
        })
        .await?;
        let found = kafka.get(Kind::Topic, subject(old).1).map(|topic| topic.setting.as_str());
        ensure!(found == Some(text(retention)), "{slot:?} has changed the restored retention to {found:?}");
        objects.patch(slot.name(), json!({"spec": {"config": {TOPIC_SETTING: retention}}})).await.map(drop)
    }

    /// Checks that a cluster with a new id contains all that the original did. The hostile tenant's objects may still have
    /// been changing at the time of the loss.
    async fn check_restored(&self, original: &Original) -> Result<()> {
        let (cluster, old_id) = (&self.expected[&Namespace::Home].resources.cluster, original.cluster_id());
        ensure!(cluster["status"]["clusterId"] != old_id, "the restored Cluster has the id of the lost one");
        let outcome = text(&condition(cluster, "Restored")["message"]);
        ensure!(outcome.contains(old_id), "the status names another source than {old_id}: {outcome}");

        let kafka = Inventory::read(&self.namespaces, Namespace::Home).await?;
        let is_checked = |name: &str| !name.starts_with("h-") && name != "__transaction_state";
        for (key, old) in original.kafka.objects.iter().filter(|((_, name), _)| is_checked(name)) {
            let new = kafka.objects.get(key).with_context(|| format!("{key:?} was not restored"))?;
            let [old, new] = [old, new].map(|object| (&object.id, object.partitions, &object.setting));
            ensure!(old == new, "the restore has changed {key:?} from {old:?} to {new:?}");
        }
        let account = original.kafka.accounts.difference(&kafka.accounts).find(|name| is_checked(name));
        ensure!(account.is_none(), "the account {account:?} was not restored");
        let acls = kafka.acls.unwrap_or_default();
        let acl = original.kafka.acls.iter().flatten().find(|acl| is_checked(&acl.0) && !acls.contains(acl));
        ensure!(acl.is_none(), "the ACL {acl:?} was not restored");

        // The next reconciliation of a User would hide its revocation, but the event remains.
        for event in &self.connection.events.lock().unwrap()[original.events..] {
            let event: Value = event.parse()?;
            let names_member = text(&event["note"]).split([' ', ',', '=']).any(is_member_name);
            ensure!(event["reason"] != "Revoked" || !names_member, "during the restore: {}", event["note"]);
        }
        Ok(())
    }

    /// Checks that clients can keep their files. The general checks ensure that a password that was not saved is refused.
    async fn check_saved_secrets(&self, original: &Original, saved: SavedSecrets) -> Result<()> {
        for (place, old) in original.saved_secrets(saved) {
            let new = self.secrets(*place).get(name(old)).await?;
            let new = new.with_context(|| format!("the saved Secret {} was deleted", name(old)))?;
            for key in ["ca.key", "password"] {
                ensure!(file(&new, key) == file(old, key), "{key} in the saved Secret {} was replaced", name(old));
            }
            if is_member_name(name(old)) {
                let login = Credential::of_secret(old);
                let address = self.namespaces.resolve(&login.bootstrap);
                let topics = login.permitted_topics(&address, MEMBER_NAMES.as_flattened()).await;
                let topics = topics.with_context(|| format!("{} cannot log in with its old files", login.username))?;
                ensure!(!topics.is_empty(), "{} has lost its permissions", login.username);
            }
        }
        Ok(())
    }

    /// A new operator reconciles all objects. A late change of a status may spoil one attempt, but not all of them.
    async fn check_restart_changes_nothing(&self) -> Result<()> {
        retry(async || {
            let before = self.resource_versions().await?;
            self.connection.killed.notify_one();
            self.connection.wait_until_idle(3 * QUIET_TIME).await;
            let changed = &before ^ &self.resource_versions().await?;
            ensure!(changed.is_empty(), "a restart of the operator changes {changed:?}");
            Ok(())
        })
        .await
    }

    async fn resource_versions(&self) -> Result<BTreeSet<String>> {
        let mut versions = BTreeSet::new();
        let kinds = [Kind::Cluster, Kind::StatefulSet, Kind::ConfigMap, Kind::Secret, Kind::Pod];
        for kind in kinds.into_iter().chain(Kind::of_members(&self.namespaces.features)) {
            for object in self.namespaces.home(kind).list().await? {
                versions.insert(format!("{kind:?} {} {}", name(&object), text(&object["metadata"]["resourceVersion"])));
            }
        }
        Ok(versions)
    }
}

/// Checks that the Cluster has asked a person exactly if it had to, and that it has named the mistake.
fn check_stalls(original: &Original, restore: BucketRestore, stalls: &[String]) -> Result<()> {
    let cause = match restore.request {
        RestoreRequest::From { mistake, .. } => mistake.map(|mistake| match mistake {
            RestoreMistake::Url => "contains no ",
            RestoreMistake::ClusterId => "mistyped",
            RestoreMistake::Snapshot => "contains no snapshot 999999",
            RestoreMistake::Credentials => "credentials",
            RestoreMistake::BucketUrl => "spec.bucket",
        }),
        _ if restore.loss == Loss::Volume => Some("create it again"),
        // The field is left over from an earlier restore, and may or may not select the current backup.
        _ if original.cluster["spec"]["restoreFrom"].is_object() => return Ok(()),
        RestoreRequest::Ask => Some("spec.backup.restore"),
        RestoreRequest::Automatic => None,
    };
    let fits = cause.map_or(stalls.is_empty(), |cause| stalls.first().is_some_and(|first| first.contains(cause)));
    ensure!(fits, "expected a stall for {cause:?}, but the Cluster has reported {stalls:?}");
    Ok(())
}
