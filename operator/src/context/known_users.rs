// SPDX-License-Identifier: Apache-2.0
//! Caches each Cluster's list of known users, so that the list is read only once and is written only for new names.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use odradek_plan::kafka::ClusterKey;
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
    /// New users. The next write adds all of them, since each write replaces the whole list in etcd.
    waiting: Mutex<BTreeMap<String, String>>,
    /// Held by the writer.
    pub writing: tokio::sync::Mutex<()>,
    /// One entry for each name whose lock is held or awaited.
    names: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl KnownUsers {
    /// The users of a Cluster.
    pub fn of(&self, cluster: &ClusterKey) -> Arc<ClusterUsers> {
        Arc::clone(lock(&self.clusters).entry(cluster.clone()).or_default())
    }

    /// Forgets a deleted Cluster.
    pub fn forget(&self, cluster: &ClusterKey) {
        lock(&self.clusters).remove(cluster);
    }
}

impl ClusterUsers {
    /// Excludes other reconciliations of Users with this name, and the revocation of their access.
    pub async fn lock_name(&self, name: &str) -> OwnedMutexGuard<()> {
        let mutex = {
            let mut names = lock(&self.names);
            names.retain(|_, mutex| Arc::strong_count(mutex) > 1);
            Arc::clone(names.entry(name.to_owned()).or_default())
        };
        mutex.lock_owned().await
    }

    /// The list, if it was read.
    pub fn listed(&self) -> Option<BTreeMap<String, String>> {
        lock(&self.listed).clone()
    }

    /// Whether the list has this user.
    pub fn has(&self, username: &str) -> bool {
        lock(&self.listed).as_ref().is_some_and(|listed| listed.contains_key(username))
    }

    /// Records the content of the list.
    pub fn set_listed(&self, users: BTreeMap<String, String>) {
        *lock(&self.listed) = Some(users);
    }

    /// Records that a user was removed from the list.
    pub fn remove(&self, username: &str) {
        lock(&self.listed).as_mut().and_then(|listed| listed.remove(username));
    }

    /// Adds a user to the next write.
    pub fn add_waiting(&self, username: &str, namespace: &str) {
        lock(&self.waiting).insert(username.to_owned(), namespace.to_owned());
    }

    /// The users that the next write has to add.
    pub fn take_waiting(&self) -> BTreeMap<String, String> {
        std::mem::take(&mut *lock(&self.waiting))
    }
}
