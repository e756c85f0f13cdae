// SPDX-License-Identifier: Apache-2.0
//! A catalog that needs no server: the current metadata of a table is its `metadata/vN.metadata.json` with the highest N.
//!
//! Old versions are deleted, so a late writer can create one of them again. Such a file is never the highest one, but its
//! creation succeeds. Therefore the result of a commit always comes from a listing after it.
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use odradek_objects::{MAX_DELETE_KEYS, MAX_PAGE_ITEMS, StoreErrorKind};
use serde_json::json;
use tracing::warn;

use crate::catalog::Catalog;
use crate::change::{NewTable, Requirement, Update};
use crate::environment::{BoxFuture, Environment};
use crate::error::Error;
use crate::error::ErrorKind::{Conflict, Stopped, Unavailable};
use crate::metadata::{MAX_METADATA_BYTES, TableMetadata};
use crate::storage::{Storage, topic_directory};

/// A reader needs an old version only between its reads of the hint and of that version.
const KEPT_VERSIONS: u64 = 32;
/// Bounds a listing if deletions keep failing. This is more than a year of commits at one a minute.
const MAX_VERSIONS: usize = 1 << 20;
/// Readers take the current version's number from this file.
const HINT: &str = "version-hint.text";

/// The tables in the directories of a store. The store must obey conditional writes, which
/// [`probe_conditional_writes`](odradek_objects::probe_conditional_writes) checks.
pub struct StoreCatalog {
    storage: Storage,
    environment: Arc<dyn Environment>,
    kept_versions: u64,
}

fn directory(name: &str) -> String {
    format!("{}/metadata/", topic_directory(name))
}

fn version_key(name: &str, version: u64) -> String {
    format!("{}v{version}.metadata.json", directory(name))
}

impl StoreCatalog {
    /// Does no I/O.
    pub fn new(storage: Storage, environment: Arc<dyn Environment>) -> Self {
        Self { storage, environment, kept_versions: KEPT_VERSIONS }
    }

    /// Keeps this many versions of each table, which must be at least 2.
    #[must_use]
    pub fn with_kept_versions(self, kept_versions: u64) -> Self {
        assert!(kept_versions >= 2, "the current version is recognised by its predecessor");
        Self { kept_versions, ..self }
    }

    async fn list_versions(&self, name: &str) -> Result<BTreeSet<u64>, Error> {
        // The names of manifests and their lists sort before `v`.
        let (prefix, mut versions) = (directory(name), BTreeSet::new());
        let mut after = format!("{prefix}v");
        while versions.len() <= MAX_VERSIONS {
            let page = self.storage.store.list(&prefix, Some(&after), MAX_PAGE_ITEMS).await?;
            for object in page.items {
                let stem = object.key.strip_prefix(&prefix).and_then(|file| file.strip_prefix('v'));
                let stem = stem.and_then(|file| file.strip_suffix(".metadata.json")).unwrap_or_default();
                if stem.split('.').nth(1) == Some("gz") {
                    return Err(Stopped.because(format!(
                        "another program has written the compressed metadata {}; use a REST catalog to share a table",
                        self.storage.url_of(&object.key)
                    )));
                }
                versions.extend(stem.parse::<u32>().ok().map(u64::from));
                after = object.key;
            }
            if !page.has_more {
                return Ok(versions);
            }
        }
        Err(Stopped.because(format!("{} has too many versions; delete the old ones", self.storage.url_of(&prefix))))
    }

    /// Lists the versions, and checks that the highest one belongs to a history. If a table was deleted and created again, a late
    /// commit of the old table would otherwise become the current version of the new one.
    async fn versions(&self, name: &str) -> Result<BTreeSet<u64>, Error> {
        let stray = |versions: &BTreeSet<u64>| {
            versions.last().copied().filter(|highest| *highest > 1 && !versions.contains(&(highest - 1)))
        };
        let first = self.list_versions(name).await?;
        let Some(suspect) = stray(&first) else { return Ok(first) };
        // A listing may miss the versions that are created while it runs.
        let second = self.list_versions(name).await?;
        match stray(&second) {
            None => Ok(second),
            Some(version) if version == suspect => Err(Stopped.because(format!(
                "{} has no previous version, so it may be a late commit of a deleted table; if so, delete that file",
                self.storage.url_of(&version_key(name, version))
            ))),
            Some(_) => Err(Unavailable.because(format!("the table {name} changed while its versions were listed"))),
        }
    }

    async fn read(&self, name: &str, version: u64) -> Result<TableMetadata, Error> {
        let key = version_key(name, version);
        let json =
            serde_json::from_slice(&self.storage.store.get(&key, MAX_METADATA_BYTES).await?).map_err(|error| {
                Stopped.because(format!("{} is damaged: {error}; restore or delete it", self.storage.url_of(&key)))
            })?;
        TableMetadata::from_json(name, json)
    }

    async fn write_hint(&self, name: &str, version: u64) -> Result<(), Error> {
        Ok(self.storage.store.put(&(directory(name) + HINT), vec![version.to_string().into()]).await?)
    }

    /// A late write may have brought an old hint back, and readers trust it.
    async fn repair_hint(&self, name: &str, version: u64) -> Result<(), Error> {
        match self.storage.store.get(&(directory(name) + HINT), 64).await {
            Ok(hint) if hint == version.to_string() => Ok(()),
            Err(error) if !matches!(error.kind, StoreErrorKind::NotFound | StoreErrorKind::TooLarge) => {
                Err(error.into())
            }
            _ => self.write_hint(name, version).await,
        }
    }

    /// Creates a version, and returns the table's current metadata.
    async fn publish(&self, name: &str, version: u64, metadata: TableMetadata) -> Result<TableMetadata, Error> {
        let content = Bytes::from(serde_json::to_vec(&metadata).expect("all keys are strings"));
        if !self.storage.store.create(&version_key(name, version), content).await? {
            return Err(Conflict.because(format!("another writer has created version {version} of the table {name}")));
        }
        let versions = self.versions(name).await?;
        let Some(&highest) = versions.last().filter(|highest| **highest >= version) else {
            return Err(Unavailable.because(format!("the store does not list version {version} of the table {name}")));
        };
        let current = if highest == version { metadata } else { self.read(name, highest).await? };
        self.write_hint(name, highest).await?;
        let old = versions.iter().take_while(|old| **old + self.kept_versions <= highest).take(MAX_DELETE_KEYS);
        let keys: Vec<String> = old.map(|old| version_key(name, *old)).collect();
        if !keys.is_empty()
            && let Err(error) = self.storage.store.delete(&keys).await
        {
            warn!(table = name, %error, "cannot delete old metadata files; the next commit tries again");
        }
        Ok(current)
    }
}

impl Catalog for StoreCatalog {
    fn load<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TableMetadata>, Error>> {
        Box::pin(async move {
            let Some(version) = self.versions(name).await?.pop_last() else { return Ok(None) };
            let metadata = self.read(name, version).await?;
            self.repair_hint(name, version).await?;
            Ok(Some(metadata))
        })
    }

    fn create<'a>(&'a self, table: &'a NewTable) -> BoxFuture<'a, Result<TableMetadata, Error>> {
        Box::pin(async move {
            let random = u128::from(self.environment.random()) << 64 | u128::from(self.environment.random());
            let uuid = uuid::Builder::from_random_bytes(random.to_be_bytes()).into_uuid().to_string();
            let current =
                self.publish(&table.name, 1, TableMetadata::new(table, uuid.clone(), self.environment.now_ms()));
            Some(current.await?)
                .filter(|current| current.table_uuid == uuid)
                .ok_or_else(|| Conflict.because(format!("the table {} exists", table.name)))
        })
    }

    fn commit<'a>(
        &'a self,
        name: &'a str,
        requirements: &'a [Requirement],
        updates: &'a [Update],
    ) -> BoxFuture<'a, Result<TableMetadata, Error>> {
        Box::pin(async move {
            let version = self.versions(name).await?.pop_last();
            let version = version.ok_or_else(|| Conflict.because(format!("the table {name} has been deleted")))?;
            let base = self.read(name, version).await?;
            let mut next = base.apply(requirements, updates, self.environment.now_ms())?;
            // Other programs take a metadata file that is not in this log for an orphan.
            let file = self.storage.url_of(&version_key(name, version));
            next.metadata_log.push(json!({"metadata-file": file, "timestamp-ms": base.last_updated_ms}));
            next.metadata_log.drain(..next.metadata_log.len().saturating_sub(self.kept_versions as usize - 1));
            self.publish(name, version + 1, next).await
        })
    }
}
