// SPDX-License-Identifier: Apache-2.0
//! Replaces the bucket of a broker with a directory, which the broker can reach only while its pod has valid credentials.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use odradek_assembly::config::{Config, StoreUrl, TieredStorage};

use super::volumes::Sandbox;
use crate::histories::resources::{BUCKET_KEY, VALID_KEY};

pub(super) struct Bucket {
    objects: PathBuf,
    /// The root of the broker's store, which is a symbolic link to `objects`.
    link: PathBuf,
    key_file: PathBuf,
}

impl Bucket {
    /// Redirects the store in the configuration; `None` if there is none.
    pub(super) fn redirect(config: &mut Config, sandbox: &Sandbox) -> Result<Option<Self>> {
        let Some(TieredStorage::Configured(store)) = &mut config.tiered_storage else { return Ok(None) };
        let bucket = Self {
            // One for each volume, since a broker that has lost an ephemeral volume would stall on its former snapshots.
            objects: config.data_folder.with_extension("objects"),
            link: format!("{}/bucket", sandbox.root).into(),
            key_file: store.credentials_directory.as_ref().context("the store has no credentials")?.join(BUCKET_KEY),
        };
        store.url = StoreUrl::Directory(bucket.link.clone());
        std::fs::create_dir_all(&bucket.objects)?;
        bucket.check_credentials()?;
        Ok(Some(bucket))
    }

    /// Creates or removes the link, according to the mounted credentials.
    pub(super) fn check_credentials(&self) -> std::io::Result<()> {
        let is_valid = std::fs::read_to_string(&self.key_file).is_ok_and(|key| key.starts_with(VALID_KEY));
        match (is_valid, self.link.is_symlink()) {
            (true, false) => std::os::unix::fs::symlink(&self.objects, &self.link),
            (false, true) => std::fs::remove_file(&self.link),
            _ => Ok(()),
        }
    }
}
