// SPDX-License-Identifier: Apache-2.0
//! Records all versions of a cluster's Leases and checks that their order follows the coordination protocol. Reads
//! Leases as kubectl does. Must not depend on the brokers' crates.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::TryStreamExt as _;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, ListParams, WatchEvent, WatchParams};
use kube::{Client, ResourceExt};
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;
use tokio::task::JoinHandle;

use crate::pod_identity::controller_lease;
use crate::wait::until;

/// One version of the controller Lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseVersion {
    /// When the watch delivered the version.
    pub seen: Instant,
    pub uid: String,
    pub resource_version: String,
    /// `spec.holderIdentity`; `None` if it is missing or empty.
    pub holder: Option<String>,
    /// `spec.leaseTransitions`.
    pub epoch: i32,
    /// The annotation `odradek.dev/sequence`; 0 if it is missing.
    pub sequence: i64,
    /// The annotation `odradek.dev/voters`.
    pub voters: String,
}

impl LeaseVersion {
    fn read(lease: &Lease) -> Self {
        let annotation = |name: &str| lease.annotations().get(name).cloned().unwrap_or_default();
        let spec = lease.spec.clone().unwrap_or_default();
        Self {
            seen: Instant::now(),
            uid: lease.uid().unwrap_or_default(),
            resource_version: lease.resource_version().unwrap_or_default(),
            holder: spec.holder_identity.filter(|holder| !holder.is_empty()),
            epoch: spec.lease_transitions.unwrap_or(0),
            sequence: annotation("odradek.dev/sequence").parse().unwrap_or(0),
            voters: annotation("odradek.dev/voters"),
        }
    }

    /// The broker id in the holder identity.
    pub fn holding_broker(&self) -> Option<i32> {
        self.holder.as_ref()?.split('/').next()?.parse().ok()
    }
}

/// A change of the controller Lease.
#[derive(Clone, Debug, PartialEq, Eq)]
enum LeaseEvent {
    Written(LeaseVersion),
    Deleted,
    /// Etcd was restored, so resource versions start again below the recorded ones.
    Restored,
}

/// The history of one cluster's Leases. Watches them until it is dropped.
#[derive(Debug)]
pub struct LeaseHistory {
    events: Arc<Mutex<Vec<LeaseEvent>>>,
    foreign_versions: Mutex<BTreeSet<String>>,
    is_restoring: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl LeaseHistory {
    /// Starts with the present Leases of the namespace, and writes each version of each Lease to `file` as a line
    /// of JSON. The other functions concern only the controller Lease.
    pub async fn start(client: Client, namespace: &str, cluster: &str, file: &Path) -> Result<Self> {
        let events = Arc::<Mutex<Vec<LeaseEvent>>>::default();
        let is_restoring = Arc::<AtomicBool>::default();
        let mut watcher = Watcher {
            api: Api::namespaced(client, namespace),
            name: controller_lease(cluster),
            events: Arc::clone(&events),
            is_restoring: Arc::clone(&is_restoring),
            file: File::create(file)?,
            begun: Instant::now(),
            newest: 0,
            known: BTreeSet::new(),
        };
        watcher.list().await.context("listing the Leases")?;
        let task = tokio::spawn(async move {
            loop {
                // After an error the watch continues from the last resource version.
                let _ = watcher.watch().await;
                // Only a list notices a restore. A watch without it would skip the versions up to the last recorded number.
                loop {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    if let Ok(Ok(())) = tokio::time::timeout(Duration::from_secs(5), watcher.list()).await {
                        break;
                    }
                }
            }
        });
        Ok(Self { events, foreign_versions: Mutex::default(), is_restoring, task })
    }

    /// The newest version; `None` if the Lease is deleted.
    pub fn newest(&self) -> Option<LeaseVersion> {
        match lock(&self.events).last() {
            Some(LeaseEvent::Written(version)) => Some(version.clone()),
            _ => None,
        }
    }

    /// All versions so far.
    pub fn versions(&self) -> Vec<LeaseVersion> {
        lock(&self.events)
            .iter()
            .filter_map(|event| match event {
                LeaseEvent::Written(version) => Some(version.clone()),
                LeaseEvent::Deleted | LeaseEvent::Restored => None,
            })
            .collect()
    }

    /// Waits until one of all versions so far fulfils `condition`, and returns it. `what` describes it in the error.
    pub async fn wait_for(
        &self,
        what: &str,
        limit: Duration,
        condition: impl Fn(&LeaseVersion) -> bool,
    ) -> Result<LeaseVersion> {
        until(what, limit, async || {
            let versions = self.versions();
            versions.iter().find(|version| condition(version)).cloned().with_context(|| {
                format!("newest of {} versions of the controller Lease: {:?}", versions.len(), versions.last())
            })
        })
        .await
    }

    /// Marks a version that the test wrote instead of a broker, and that need not follow the protocol.
    pub fn mark_foreign(&self, resource_version: &str) {
        self.foreign_versions.lock().insert(resource_version.to_owned());
    }

    /// Announces that etcd is about to be restored from a backup.
    pub fn expect_restore(&self) {
        self.is_restoring.store(true, Ordering::Relaxed);
    }

    /// Checks the history against docs/protocol/coordination.md, "Stored state". An epoch never has two holders.
    /// Each write raises the sequence, each acquisition the epoch by one, and the holder changes only by an acquisition
    /// or a release. The first version after a foreign write or a restore is exempt from the third sentence.
    ///
    /// # Errors
    /// Two versions contradict each other.
    pub fn check(&self) -> Result<()> {
        check(&lock(&self.events), &self.foreign_versions.lock())
    }
}

impl Drop for LeaseHistory {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn lock(events: &Mutex<Vec<LeaseEvent>>) -> MutexGuard<'_, Vec<LeaseEvent>> {
    events.lock()
}

struct Watcher {
    api: Api<Lease>,
    name: String,
    events: Arc<Mutex<Vec<LeaseEvent>>>,
    is_restoring: Arc<AtomicBool>,
    file: File,
    begun: Instant,
    /// The resource version up to which everything was recorded. In one etcd they are rising numbers.
    newest: u64,
    /// Uids and resource versions that were recorded. A list returns them again.
    known: BTreeSet<(String, String)>,
}

impl Watcher {
    async fn list(&mut self) -> Result<()> {
        let list = self.api.list(&ListParams::default()).await?;
        let now: u64 = list.metadata.resource_version.as_deref().unwrap_or_default().parse()?;
        if self.is_restoring.swap(false, Ordering::Relaxed) || now < self.newest {
            let line = json!({"at": self.seconds(), "event": "restored", "from": self.newest, "to": now});
            writeln!(self.file, "{line}")?;
            lock(&self.events).push(LeaseEvent::Restored);
            self.newest = 0;
            self.known.clear();
        }
        // Otherwise the watch continues from `newest` and delivers each later version.
        if self.newest == 0 {
            self.newest = now;
            for lease in list {
                self.record("listed", &lease)?;
            }
        }
        Ok(())
    }

    async fn watch(&mut self) -> Result<()> {
        let params = WatchParams::default().timeout(240);
        let mut events = std::pin::pin!(self.api.watch(&params, &self.newest.to_string()).await?);
        while let Some(event) = events.try_next().await? {
            match event {
                WatchEvent::Added(lease) | WatchEvent::Modified(lease) => {
                    self.newest = self.newest.max(lease.resource_version().unwrap_or_default().parse().unwrap_or(0));
                    self.record("written", &lease)?;
                }
                WatchEvent::Deleted(lease) => {
                    self.newest = self.newest.max(lease.resource_version().unwrap_or_default().parse().unwrap_or(0));
                    let line = json!({"at": self.seconds(), "event": "deleted", "name": lease.name_any()});
                    writeln!(self.file, "{line}")?;
                    if lease.name_any() == self.name {
                        lock(&self.events).push(LeaseEvent::Deleted);
                    }
                }
                WatchEvent::Bookmark(_) => {}
                WatchEvent::Error(status) => {
                    if status.code == 410 {
                        // The resource version is too old, so start again from a list. `check` will report the gap.
                        self.newest = 0;
                    }
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn record(&mut self, event: &str, lease: &Lease) -> Result<()> {
        let version = LeaseVersion::read(lease);
        if !self.known.insert((version.uid.clone(), version.resource_version.clone())) {
            return Ok(());
        }
        let line = json!({
            "at": self.seconds(),
            "event": event,
            "name": lease.name_any(),
            "uid": version.uid,
            "version": version.resource_version,
            "holder": version.holder,
            "epoch": version.epoch,
            "sequence": version.sequence,
            "voters": version.voters,
            "renewTime": lease.spec.as_ref().and_then(|spec| spec.renew_time.clone()),
        });
        writeln!(self.file, "{line}")?;
        if lease.name_any() == self.name {
            lock(&self.events).push(LeaseEvent::Written(version));
        }
        Ok(())
    }

    fn seconds(&self) -> f64 {
        self.begun.elapsed().as_secs_f64()
    }
}

fn check(events: &[LeaseEvent], foreign_versions: &BTreeSet<String>) -> Result<()> {
    let mut holders: BTreeMap<i32, &LeaseVersion> = BTreeMap::new();
    let mut previous: Option<&LeaseVersion> = None;
    let mut was_restored = false;
    for event in events {
        let LeaseEvent::Written(version) = event else {
            previous = None;
            was_restored = *event == LeaseEvent::Restored;
            continue;
        };
        // Only a foreign write has a holder identity without a broker id.
        if let Some(holder) = version.holder.as_ref().filter(|_| version.holding_broker().is_some()) {
            let first = *holders.entry(version.epoch).or_insert(version);
            ensure!(first.holder.as_ref() == Some(holder), "two holders of one epoch: {first:?}, then {version:?}");
        }
        // The next version is the brokers' repair, with an epoch above all earlier ones.
        if foreign_versions.contains(&version.resource_version) || std::mem::take(&mut was_restored) {
            previous = None;
            continue;
        }
        if let Some(previous) = previous.filter(|previous| previous.uid == version.uid) {
            let both = || format!("{previous:?}, then {version:?}");
            let is_next = version.sequence == previous.sequence.max(i64::from(version.epoch) << 32) + 1;
            ensure!(is_next, "the sequence is not the next one: {}", both());
            let is_acquired = version.epoch == previous.epoch + 1;
            ensure!(is_acquired || version.epoch == previous.epoch, "the epoch did not rise by one: {}", both());
            let has_same_holder = version.holder == previous.holder || version.holder.is_none();
            ensure!(is_acquired || has_same_holder, "the holder changed without an acquisition: {}", both());
        }
        previous = Some(version);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The version after this number of writes in the epoch.
    fn version(number: u32, holder: &str, epoch: i32, writes: i64) -> LeaseEvent {
        LeaseEvent::Written(LeaseVersion {
            seen: Instant::now(),
            uid: "one".to_owned(),
            resource_version: number.to_string(),
            holder: Some(holder.to_owned()).filter(|holder| !holder.is_empty()),
            epoch,
            sequence: (i64::from(epoch) << 32) + writes,
            voters: String::new(),
        })
    }

    #[test]
    fn a_history_that_follows_the_protocol_passes() {
        let history = [
            version(1, "", 0, 0),
            version(2, "1/a", 1, 1),
            version(3, "1/a", 1, 2),
            version(4, "", 1, 3),
            version(5, "2/b", 2, 1),
            version(6, "99/x", 3, 1),
            version(7, "2/b", 5, 1),
            version(8, "no broker", 5, 1),
            LeaseEvent::Deleted,
            version(9, "2/b", 6, 1),
            LeaseEvent::Restored,
            version(2, "1/a", 1, 1),
            version(3, "2/b", 7, 1),
            version(4, "2/b", 7, 2),
        ];
        check(&history, &BTreeSet::from(["6", "8"].map(str::to_owned))).unwrap();
        assert!(check(&history, &BTreeSet::new()).unwrap_err().to_string().contains("epoch did not rise by one"));
    }

    #[test]
    fn each_violation_is_found() {
        let first = version(1, "1/a", 1, 1);
        let rejects = |second: LeaseEvent, expected: &str| {
            let error = check(&[first.clone(), second], &BTreeSet::new()).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        };
        rejects(version(2, "2/b", 1, 2), "two holders");
        rejects(version(2, "1/a", 1, 3), "not the next one");
        rejects(version(2, "1/a", 1, 1), "not the next one");
        rejects(version(2, "2/b", 3, 1), "epoch did not rise by one");
        rejects(version(2, "2/b", 0, 2), "not the next one");
        // Another holder after a release in the same epoch.
        let released = [first.clone(), version(2, "", 1, 2), version(3, "1/b", 1, 3)];
        assert!(check(&released, &BTreeSet::new()).unwrap_err().to_string().contains("two holders"));
        let skipped = [LeaseEvent::Restored, first.clone(), version(2, "1/a", 4, 1), version(3, "1/a", 6, 1)];
        assert!(check(&skipped, &BTreeSet::new()).unwrap_err().to_string().contains("epoch did not rise by one"));
        // Another holder of the same epoch after a restore.
        let restored = [first.clone(), version(2, "2/b", 2, 1), LeaseEvent::Restored, version(2, "3/c", 2, 1)];
        assert!(check(&restored, &BTreeSet::new()).unwrap_err().to_string().contains("two holders"));
    }
}
