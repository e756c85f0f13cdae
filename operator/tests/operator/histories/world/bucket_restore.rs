// SPDX-License-Identifier: Apache-2.0
//! Loses the first Cluster with its volume and its Secrets, and restores it from its bucket.
//!
//! The general checks are not told about the loss, so they still expect each topic with its id, and each client with its login.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::jiff::Timestamp;
use kube::api::DeleteParams;
use odradek_crds::names;
use serde_json::{Value, json};

use super::{QUIET_TIME, World, retry, until_deleted};
use crate::histories::actions::{
    BucketRestore, ClusterEdit, ConnectAction, Credentials, Edit, RestoreMistake, SavedSecrets,
};
use crate::histories::checks::states::restore_request;
use crate::histories::features::Feature;
use crate::histories::inventory::{Inventory, run_command};
use crate::histories::logins::Credential;
use crate::histories::operator::Effect;
use crate::histories::resources::{
    BUCKET_SECRET, CLAIM, CLUSTER, Kind, MEMBER_NAMES, Namespace, POD, PROXY, REGISTRY, Slot, TOPIC_SETTING, condition,
    describe, file, is_member_name, is_true, name, state, text, uid,
};
use crate::histories::snapshot::{is_working, subject};

/// A topic without a resource, which gets one record before each loss.
const RECORDS: &str = "manual-records";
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

    /// The value of `restoreFrom`. It lists all fields, so that it replaces another value in a merge patch.
    fn source(&self, mistake: Option<RestoreMistake>) -> Value {
        // After an earlier restore, the bucket contains several clusters.
        let id = is_true(&self.cluster, "Restored").then(|| self.cluster_id());
        let url = &self.cluster["spec"]["bucket"]["url"];
        let mut source = json!({"url": url, "clusterId": id, "snapshot": null, "credentialsSecret": null});
        match mistake {
            None => {}
            Some(RestoreMistake::Url) => source["url"] = json!("s3://records/mistyped"),
            Some(RestoreMistake::ClusterId) => source["clusterId"] = json!("mistyped"),
            Some(RestoreMistake::Snapshot) => source["snapshot"] = json!(999_999),
            Some(RestoreMistake::Credentials) => source["credentialsSecret"] = json!(READER_SECRET),
            Some(RestoreMistake::Omitted) => source = Value::Null,
        }
        source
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
        Box::pin(self.enable_backup(restore.saved)).await?;
        Box::pin(self.set_source_without_restart(json!({"url": "s3://records/unused"}))).await?;
        let original = Box::pin(self.read_original()).await?;
        let restored = condition(&original.cluster, "Restored");
        ensure!(["Ignored", "Done"].contains(&text(&restored["reason"])), "a Cluster with data reports {restored}");

        // Only the lost Cluster gets this interval, since each new recovery point is a write of the status.
        let interval = json!({"spec": {"config": {"remote.log.snapshot.interval.ms": 4000}}});
        self.patch_cluster(Namespace::Home, interval).await?;
        let backed_up_at = Timestamp::now();
        self.until_backed_up(backed_up_at).await?;
        Box::pin(self.lose(&original)).await?;

        Box::pin(self.create_again(&original, restore)).await?;
        if let Some(mistake) = restore.mistake {
            Box::pin(self.check_blocked(&original, mistake)).await?;
            if let Some([_, write]) = restore.kills {
                self.connection.disturb_write(write, restore.is_applied, Effect::Kill);
            }
            Box::pin(self.correct(&original, mistake)).await?;
        }
        self.until_cluster(|cluster| is_true(cluster, "Restored")).await.context("the restore does not end")?;
        let restored = self.namespaces.home(Kind::Cluster).get(CLUSTER).await?.context("no Cluster")?;
        self.home().restore_request = restore_request(&restored);
        Box::pin(self.check_retention_is_kept(&original)).await?;
        self.settle().await?;
        Box::pin(self.check_restored(&original)).await?;
        Box::pin(self.check_saved_secrets(&original, restore.saved)).await?;
        self.until_backed_up(backed_up_at).await?;
        if restore.removes_field {
            Box::pin(self.set_source_without_restart(Value::Null)).await?;
        }
        Box::pin(self.check_restart_changes_nothing()).await?;
        self.settle().await
    }

    async fn enable_backup(&mut self, saved: SavedSecrets) -> Result<()> {
        self.write_credentials(Namespace::Home, BUCKET_SECRET, Credentials::Valid).await?;
        for edit in [ClusterEdit::Repair, ClusterEdit::AddBucket] {
            self.edit_cluster(edit).await?;
        }
        let config = json!({"remote.log.manager.task.retry.backoff.max.ms": 2000});
        let patch = json!({"spec": {"backup": {}, "config": config}});
        self.patch_cluster(Namespace::Home, patch).await?;
        if saved == SavedSecrets::Nothing {
            // A User has to be reconciled to get into the new list of known users.
            for slot in Slot::all(&self.namespaces.features).into_iter().filter(|slot| slot.kind == Kind::User) {
                self.edit(slot, Edit::Repair).await?;
            }
            if self.namespaces.has(Feature::Connect) {
                Box::pin(self.change_connect(ConnectAction::Pause(false))).await?;
            }
        }
        self.settle().await?;
        run_command(&self.namespaces, &["produce", RECORDS, "--create"], self.counter.to_string()).await.map(drop)
    }

    async fn set_source(&mut self, source: Value) -> Result<()> {
        self.patch_cluster(Namespace::Home, json!({"spec": {"restoreFrom": source}})).await
    }

    async fn set_source_without_restart(&mut self, source: Value) -> Result<()> {
        let before = self.kubelets[&Namespace::Home].broker().await?.pod;
        self.set_source(source).await?;
        self.settle().await?;
        let after = self.kubelets[&Namespace::Home].broker().await?.pod;
        ensure!(uid(&before) == uid(&after), "a change of restoreFrom has restarted a broker with data");
        Ok(())
    }

    async fn read_records(&self) -> Result<String> {
        run_command(&self.namespaces, &["consume", RECORDS, "--exit-at-end"], String::new()).await
    }

    async fn read_original(&self) -> Result<Original> {
        let resources = &self.expected[&Namespace::Home].resources;
        let of_cluster = self.secrets(Namespace::Home).list().await?.into_iter();
        let of_cluster = of_cluster.filter(|secret| name(secret).starts_with("c-"));
        let mut secrets: Vec<_> = of_cluster.map(|secret| (Namespace::Home, secret)).collect();
        // Resources that compete for a name or for a limit keep their statuses, since another one could otherwise win.
        let is_lost = |member: &Value| {
            resources.includes(member) && is_working(member) && resources.claimants(subject(member)).len() == 1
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

    async fn until_cluster(&self, holds: impl Fn(&Value) -> bool) -> Result<()> {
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
        self.until_cluster(is_backed_up).await.with_context(|| format!("the recovery point does not reach {time}"))
    }

    /// Deletes the Cluster before its Topics and Users, so that their deletion cannot reach the broker and the backup.
    async fn lose(&mut self, original: &Original) -> Result<()> {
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
        self.home().volume = None;
        Ok(())
    }

    async fn create_again(&mut self, original: &Original, restore: BucketRestore) -> Result<()> {
        for (place, secret) in original.saved_secrets(restore.saved) {
            let created = self.secrets(*place).create(name(secret), secret).await?;
            ensure!(created.is_some(), "Secret {} was written again after its loss", name(secret));
        }
        let mut cluster = original.cluster.clone();
        cluster["spec"]["restoreFrom"] = original.source(restore.mistake);
        if restore.saved == SavedSecrets::Nothing {
            self.allow_new_credentials("");
            // The annotations may ask for a step in the replacement of a CA that no longer exists.
            cluster["metadata"]["annotations"] = Value::Null;
        }
        if restore.mistake == Some(RestoreMistake::Credentials) {
            self.write_credentials(Namespace::Home, READER_SECRET, Credentials::Wrong).await?;
        }
        for (slot, member) in &original.members {
            self.objects(*slot).create(slot.name(), member).await?.with_context(|| format!("{slot:?} still exists"))?;
        }
        if let Some((slot, _)) = original.mistaken_topic() {
            self.objects(*slot).patch(slot.name(), json!({"spec": {"config": {TOPIC_SETTING: "1"}}})).await?;
        }
        if let Some([write, _]) = restore.kills {
            self.connection.disturb_write(write, restore.is_applied, Effect::Kill);
        }
        self.namespaces
            .home(Kind::Cluster)
            .create(CLUSTER, &cluster)
            .await?
            .context("the Cluster still exists")
            .map(drop)
    }

    /// Checks that the status names the mistake, and that clients and resources wait.
    async fn check_blocked(&self, original: &Original, mistake: RestoreMistake) -> Result<()> {
        let (type_, reason, cause) = match mistake {
            RestoreMistake::Url => ("Restored", "Blocked", "contains no "),
            RestoreMistake::ClusterId => ("Restored", "Blocked", "mistyped"),
            RestoreMistake::Snapshot => ("Restored", "Blocked", "contains no snapshot 999999"),
            RestoreMistake::Credentials => ("Restored", "Blocked", "credentials"),
            RestoreMistake::Omitted => ("Stalled", "VolumesNotRestored", "restoreFrom"),
        };
        let is_blocked = |cluster: &Value| {
            let found = condition(cluster, type_);
            let is_usable = is_true(cluster, "Ready") || is_true(cluster, "Available");
            found["reason"] == reason && text(&found["message"]).contains(cause) && !is_usable
        };
        self.until_cluster(is_blocked).await.with_context(|| format!("expected {reason} with {cause:?}"))?;
        let read = tokio::time::timeout(CLIENT_TIMEOUT, Inventory::read(&self.namespaces, Namespace::Home)).await;
        ensure!(!matches!(read, Ok(Ok(_))), "the broker serves a client before the end of the restore");
        for (slot, _) in &original.members {
            let member = self.objects(*slot).get(slot.name()).await?.with_context(|| format!("{slot:?} is gone"))?;
            ensure!(!is_working(&member), "{slot:?} is {} before the end of the restore", state(&member));
        }
        Ok(())
    }

    async fn correct(&mut self, original: &Original, mistake: RestoreMistake) -> Result<()> {
        if mistake != RestoreMistake::Credentials {
            return self.set_source(original.source(None)).await;
        }
        self.write_credentials(Namespace::Home, READER_SECRET, Credentials::Valid).await?;
        let secrets = self.secrets(Namespace::Home).list().await?;
        // This updates the mounted files even if it fails for the pod of a service that cannot start yet.
        drop(self.kubelets[&Namespace::Home].sync(&secrets).await);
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
        let records = self.read_records().await?;
        ensure!(records == original.records, "{RECORDS} contains {records:?}, expected {:?}", original.records);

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
