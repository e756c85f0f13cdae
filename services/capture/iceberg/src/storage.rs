// SPDX-License-Identifier: Apache-2.0
//! The store of a capture's tables, and the translation between its keys and the URLs in Iceberg's files.
use std::sync::Arc;

use odradek_objects::{ObjectStore, StoreUrl, check_key};

use crate::error::{Error, ErrorKind};
use crate::manifest::{Entry, Manifest, parse_manifest, parse_manifest_list};
use crate::metadata::Snapshot;

/// Other programs aim at manifests of 8 MiB.
pub(crate) const MAX_MANIFEST_BYTES: usize = 64 << 20;

/// An object store, with the URL by which other programs reach it.
#[derive(Clone, Debug)]
pub struct Storage {
    /// The objects below `url`.
    pub store: Arc<dyn ObjectStore>,
    /// The location of the store.
    pub url: StoreUrl,
}

/// The directory for a topic's files. A key must not begin with a dot, so that becomes `=`, which no topic's name contains.
pub fn topic_directory(topic: &str) -> String {
    topic.strip_prefix('.').map_or_else(|| topic.to_owned(), |rest| format!("={rest}"))
}

impl Storage {
    /// The URL of an object.
    pub fn url_of(&self, key: &str) -> String {
        format!("{}/{key}", self.url)
    }

    /// The key of the object or directory at a URL. Hadoop spells some URLs differently, such as `file:/a` and `s3a://b/a`.
    ///
    /// # Errors
    /// Fails if the URL is not below the store's URL, or gives no valid key.
    pub fn key_of<'a>(&self, url: &'a str) -> Result<&'a str, Error> {
        fn split(url: &str) -> (&str, &str) {
            let (scheme, rest) =
                if url.starts_with('/') { ("file", url) } else { url.split_once(':').unwrap_or_default() };
            (if matches!(scheme, "s3a" | "s3n") { "s3" } else { scheme }, rest.trim_matches('/'))
        }
        let own = self.url.to_string();
        let ((own_scheme, own_path), (scheme, path)) = (split(&own), split(url));
        let key = path.strip_prefix(own_path).and_then(|rest| rest.strip_prefix('/')).filter(|_| scheme == own_scheme);
        let key = key.ok_or_else(|| {
            ErrorKind::Stopped.because(format!(
                "{url} is outside of the capture's storage {own}; set the storage's URL to a location above the table"
            ))
        })?;
        check_key(key).map_err(|failure| ErrorKind::Stopped.because(format!("cannot use {url}: {failure}")))?;
        Ok(key)
    }

    /// Reads the manifests of a snapshot.
    ///
    /// # Errors
    /// Fails if the list is outside of the store, cannot be read, or is invalid.
    pub async fn read_manifest_list(&self, snapshot: &Snapshot) -> Result<Vec<Manifest>, Error> {
        let file = self.store.get(self.key_of(&snapshot.manifest_list)?, MAX_MANIFEST_BYTES).await?;
        parse_manifest_list(&snapshot.manifest_list, file)
    }

    /// Reads the entries of a manifest.
    ///
    /// # Errors
    /// Fails if the manifest is outside of the store, cannot be read, or is invalid.
    pub async fn read_manifest<'a>(
        &self,
        manifest: &'a Manifest,
    ) -> Result<impl Iterator<Item = Result<Entry, Error>> + Send + use<'a>, Error> {
        parse_manifest(manifest, self.store.get(self.key_of(&manifest.path)?, MAX_MANIFEST_BYTES).await?)
    }
}
