// SPDX-License-Identifier: Apache-2.0
//! Replaces the bucket of a broker with a directory, which the broker can reach only while its pod has valid credentials.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use odradek_assembly::config::{Config, StoreConfig, StoreUrl, TieredStorage};

use super::volumes::Sandbox;
use crate::histories::resources::{BUCKET_KEY, MISTYPED_URL, VALID_KEY};

pub(super) struct Bucket {
    objects: PathBuf,
    /// The root of the broker's store, which is a symbolic link to `objects`.
    link: PathBuf,
    key_file: PathBuf,
}

impl Bucket {
    /// Redirects the stores in the configuration: the broker's own store, and the source of a restore.
    pub(super) fn redirect(config: &mut Config, sandbox: &Sandbox) -> Result<Vec<Self>> {
        let server = config.data_folder.with_file_name("objects");
        let source = config.restore_from.as_mut().map(|restore| &mut restore.store);
        let mut buckets = Vec::new();
        for (name, store) in [("bucket", config.tiered_storage.as_mut()), ("source", source)] {
            let Some(TieredStorage::Configured(store)) = store else { continue };
            let credentials = store.credentials_directory.as_ref().context("the store has no credentials")?;
            let bucket = Self {
                objects: server.join(store.url.to_string().trim_start_matches("s3://")),
                link: format!("{}/{name}", sandbox.root).into(),
                key_file: credentials.join(BUCKET_KEY),
            };
            if store.url.to_string() != MISTYPED_URL {
                std::fs::create_dir_all(&bucket.objects)?;
            }
            // A directory has no endpoint, region or proxy.
            let directory = StoreConfig::new(StoreUrl::Directory(bucket.link.clone()));
            *store = StoreConfig { credentials_directory: Some(credentials.clone()), ..directory };
            bucket.check_credentials()?;
            buckets.push(bucket);
        }
        Ok(buckets)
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
