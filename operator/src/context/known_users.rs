// SPDX-License-Identifier: Apache-2.0
//! Caches each Cluster's list of known users, so that the list is read only once and is written only after changes.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use kube::api::ObjectMeta;
use odradek_plan::kafka::ClusterKey;
use odradek_plan::managed::signature::SigningKey;
use odradek_plan::user::revocations::{Revocation, Revocations};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedMutexGuard};

/// The known users of all Clusters.
#[derive(Debug, Default)]
pub struct KnownUsers {
    /// One entry per Cluster, until [`Self::forget`] removes it.
    clusters: Mutex<HashMap<ClusterKey, Arc<ClusterUsers>>>,
    /// Notified when a User is deleted, or may no longer need its name.
    pub deletion: Notify,
}

/// The known users of a Cluster, each with the namespace of its User.
#[derive(Debug, Default)]
pub struct ClusterUsers {
    /// `None` until the list was read.
    listed: Mutex<Option<BTreeMap<String, String>>>,
    /// The users that were removed from the list.
    pub revocations: Mutex<Revocations>,
    /// New users. The next write adds all of them, since each write replaces the whole list.
    waiting: Mutex<BTreeMap<String, String>>,
    /// The metadata of the Secret as it was last read or written. The writer holds the lock.
    pub stored: tokio::sync::Mutex<Option<ObjectMeta>>,
    /// Whether the Secret lacks a change that no User waits for, such as a removal.
    pub is_dirty: AtomicBool,
    /// The key in the Secret, once it was read or written.
    pub signing_key: OnceLock<SigningKey>,
    /// One entry for each name whose lock is held or awaited.
    names: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl KnownUsers {
    /// The users of a Cluster.
    pub fn of(&self, cluster: &ClusterKey) -> Arc<ClusterUsers> {
        Arc::clone(self.clusters.lock().entry(cluster.clone()).or_default())
    }

    /// Forgets a deleted Cluster.
    pub fn forget(&self, cluster: &ClusterKey) {
        self.clusters.lock().remove(cluster);
    }
}

impl ClusterUsers {
    /// Excludes other reconciliations of Users with this name, and the revocation of their access.
    pub async fn lock_name(&self, name: &str) -> OwnedMutexGuard<()> {
        let mutex = {
            let mut names = self.names.lock();
            names.retain(|_, mutex| Arc::strong_count(mutex) > 1);
            Arc::clone(names.entry(name.to_owned()).or_default())
        };
        mutex.lock_owned().await
    }

    /// The list, if it was read.
    pub fn listed(&self) -> Option<BTreeMap<String, String>> {
        self.listed.lock().clone()
    }

    /// Whether the list was read.
    pub fn is_loaded(&self) -> bool {
        self.listed.lock().is_some()
    }

    /// The namespace of a user, if the list has that user.
    pub fn namespace_of(&self, username: &str) -> Option<String> {
        self.listed.lock().as_ref()?.get(username).cloned()
    }

    /// Adds the entries that were read. The Secret may be an older copy, so they replace no known entry.
    pub fn add_read(&self, mut users: BTreeMap<String, String>) {
        let mut listed = self.listed.lock();
        users.extend(listed.take().unwrap_or_default());
        *listed = Some(users);
    }

    /// Adds the entries that were written.
    pub fn add_written(&self, users: BTreeMap<String, String>) {
        self.listed.lock().get_or_insert_default().extend(users);
    }

    /// Removes a user. The Secret follows with the next write.
    pub fn remove(&self, revocation: Revocation) {
        let mut listed = self.listed.lock();
        listed.as_mut().and_then(|listed| listed.remove(&revocation.username));
        self.revocations.lock().add(revocation);
        self.is_dirty.store(true, Ordering::SeqCst);
    }

    /// Forgets a revocation from before a restore, and lists its user again if the restore has brought that user back.
    pub fn settle(&self, revocation: Revocation, is_back: bool) {
        let mut listed = self.listed.lock();
        self.revocations.lock().remove(&revocation);
        if is_back {
            listed.get_or_insert_default().entry(revocation.username).or_insert(revocation.namespace);
        }
        self.is_dirty.store(true, Ordering::SeqCst);
    }

    /// The list and the revocations at one moment, so that no user is missing in both.
    pub fn for_secret(&self) -> (BTreeMap<String, String>, Revocations) {
        let listed = self.listed.lock();
        (listed.clone().unwrap_or_default(), self.revocations.lock().clone())
    }

    /// Adds a user to the next writes, until the result is dropped. The caller holds the lock of the name. `check` gets the listed
    /// and the waiting users, so that concurrent reconciliations cannot grant the same room twice.
    ///
    /// # Errors
    /// Returns the error of `check`.
    pub fn add_waiting<'a, E>(
        &'a self,
        username: &'a str,
        namespace: &str,
        check: impl FnOnce([&BTreeMap<String, String>; 2]) -> Result<(), E>,
    ) -> Result<Waiting<'a>, E> {
        let (listed, mut waiting) = (self.listed.lock(), self.waiting.lock());
        check([listed.as_ref().unwrap_or(&BTreeMap::new()), &waiting])?;
        waiting.insert(username.to_owned(), namespace.to_owned());
        Ok(Waiting { users: self, username })
    }

    /// The users that the next write has to add.
    pub fn waiting(&self) -> BTreeMap<String, String> {
        self.waiting.lock().clone()
    }
}

/// A user that waits for a write of the list.
#[derive(Debug)]
pub struct Waiting<'a> {
    users: &'a ClusterUsers,
    username: &'a str,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.users.waiting.lock().remove(self.username);
    }
}
