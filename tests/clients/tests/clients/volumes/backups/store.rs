// SPDX-License-Identifier: Apache-2.0
//! A directory that serves as the object store of one or more clusters.

use crate::volumes::files::{copy_tree, list_tree};
use anyhow::{Context, Result};
use odradek_client_tests::backups::{CommandOutput, run_odradek};
use odradek_client_tests::tiered::Object;
use odradek_harness::{TIMEOUT, eventually};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

/// The exit code of `odradek backup verify` for a damaged backup.
pub(super) const BAD_BACKUP: i32 = 3;
/// The positions of two fields in the header of a snapshot.
pub(super) const FORMAT_FIELD: Range<usize> = 8..12;
pub(super) const FEATURE_LEVEL_FIELD: Range<usize> = 12..16;

pub(super) struct Store {
    pub(super) root: PathBuf,
}

impl Store {
    pub(super) fn create(root: PathBuf) -> Result<Self> {
        std::fs::create_dir_all(&root)?;
        Ok(Self { root })
    }

    pub(super) fn copy_to(&self, root: PathBuf) -> Result<Self> {
        copy_tree(&self.root, &root)?;
        Ok(Self { root })
    }

    pub(super) fn url(&self) -> String {
        format!("file://{}", self.root.display())
    }

    /// The value of `restoreFrom` for a single broker, with the fields of `choice` added.
    pub(super) fn restore_from(&self, mut choice: Value) -> Value {
        choice["store"] = json!({"url": self.url()});
        choice["brokers"] = json!(1);
        choice
    }

    /// Runs `odradek backup`, which must end with this exit code.
    pub(super) fn backup_command(&self, arguments: &[&str], code: i32) -> Result<CommandOutput> {
        run_odradek(&[&["backup"], arguments, &[self.url().as_str()]].concat())?.expect_code(code)
    }

    /// The sorted keys that begin with `prefix`, without unfinished uploads.
    pub(super) fn keys(&self, prefix: &str) -> Result<Vec<String>> {
        // A running bucket manager may remove a directory during the listing.
        let paths = eventually(TIMEOUT, || list_tree(&self.root))?;
        let keys = paths.iter().map(|path| path.display().to_string());
        Ok(keys
            .filter(|key| key.starts_with(prefix) && !key.starts_with('.') && self.root.join(key).is_file())
            .collect())
    }

    pub(super) fn contents(&self) -> Result<BTreeMap<String, Vec<u8>>> {
        self.keys("")?.into_iter().map(|key| self.read(&key).map(|bytes| (key, bytes))).collect()
    }

    pub(super) fn read(&self, key: &str) -> Result<Vec<u8>> {
        std::fs::read(self.root.join(key)).with_context(|| format!("reading {key}"))
    }

    /// Replaces an object, or deletes it if `content` is `None`.
    pub(super) fn write(&self, key: &str, content: Option<&[u8]>) -> Result<()> {
        let file = self.root.join(key);
        let outcome = match content {
            Some(content) => std::fs::write(file, content),
            None => std::fs::remove_file(file),
        };
        outcome.with_context(|| format!("changing {key}"))
    }

    /// All objects of a topic, whether or not they are live.
    pub(super) fn objects(&self, cluster_id: &str, topic_id: u128) -> Result<Vec<Object>> {
        let keys = self.keys(&format!("{cluster_id}/{topic_id:032x}/"))?;
        Ok(keys.iter().map(String::as_str).filter_map(Object::parse).collect())
    }

    /// The numbers and keys of a cluster's snapshots, oldest first.
    pub(super) fn snapshots(&self, cluster_id: &str) -> Result<Vec<(u64, String)>> {
        let (prefix, mut snapshots) = (format!("{cluster_id}/snapshots/"), Vec::new());
        for key in self.keys(&prefix)? {
            let number: u64 = key[prefix.len()..].split('-').next().unwrap_or_default().parse()?;
            snapshots.push((number, key));
        }
        Ok(snapshots)
    }

    pub(super) fn newest_snapshot(&self, cluster_id: &str) -> Result<(u64, String)> {
        self.snapshots(cluster_id)?.pop().with_context(|| format!("cluster {cluster_id} has no snapshot"))
    }
}
