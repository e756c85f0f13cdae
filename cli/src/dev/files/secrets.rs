// SPDX-License-Identifier: Apache-2.0
//! Stores Secrets on this machine. Each Secret is a directory with one file per key, as in a pod that mounts it. Only
//! the current user can read them.
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::Secret;

use crate::dev::certificates;

/// File with the whole Secret. The other files are written for clients and brokers, and never read.
const SECRET_FILE: &str = ".secret.json";

/// A folder of Secrets, by name.
#[derive(Clone, Debug)]
pub(in crate::dev) struct SecretFolder(pub(in crate::dev) PathBuf);

impl SecretFolder {
    /// The folder of a Secret.
    pub(in crate::dev) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Reads a Secret; `None` if it does not exist.
    pub(in crate::dev) fn read(&self, name: &str) -> Result<Option<Secret>> {
        let path = self.path(name).join(SECRET_FILE);
        match std::fs::read(&path) {
            Ok(bytes) => {
                let advice = || format!("cannot read {}; delete it to create a new one", path.display());
                serde_json::from_slice(&bytes).with_context(advice)
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Creates or replaces a Secret.
    pub(in crate::dev) fn write(&self, secret: &Secret) -> Result<()> {
        let name = secret.metadata.name.as_deref().unwrap_or_default();
        let folder = self.path(name);
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
        created.with_context(|| format!("cannot create {}", folder.display()))?;
        let (data, former) = (secret.data.clone().unwrap_or_default(), self.read(name)?);
        for (key, content) in &data {
            write(&folder.join(key), &content.0)?;
        }
        for key in former.and_then(|former| former.data).unwrap_or_default().keys() {
            if !data.contains_key(key) {
                let _ = std::fs::remove_file(folder.join(key));
            }
        }
        write(&folder.join(SECRET_FILE), &serde_json::to_vec(secret)?)
    }

    /// Deletes the files of a Secret, and the folder if it has no others.
    pub(in crate::dev) fn delete(&self, name: &str) -> Result<()> {
        let Some(secret) = self.read(name)? else { return Ok(()) };
        let folder = self.path(name);
        for key in secret.data.unwrap_or_default().keys().map(String::as_str).chain([SECRET_FILE]) {
            let _ = std::fs::remove_file(folder.join(key));
        }
        let _ = std::fs::remove_dir(folder);
        Ok(())
    }
}

/// Writes a file, unless it has this content. Programs that read it meanwhile see the former or the new content.
pub(in crate::dev) fn write(path: &Path, content: &[u8]) -> Result<()> {
    if std::fs::read(path).is_ok_and(|present| present == content) {
        return Ok(());
    }
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    certificates::write(Path::new(&new), content)?;
    std::fs::rename(&new, path).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use k8s_openapi::ByteString;

    use super::*;

    #[test]
    fn a_secret_is_a_folder_that_only_the_user_can_read() {
        let folder = tempfile::tempdir().unwrap();
        let secrets = SecretFolder(folder.path().join("secrets"));
        let secret = |key: &str| {
            let mut secret =
                Secret { data: Some([(key.to_owned(), ByteString(b"x".to_vec()))].into()), ..Secret::default() };
            secret.metadata.name = Some("a".into());
            secret
        };
        assert_eq!(secrets.read("a").unwrap(), None);
        secrets.write(&secret("old")).unwrap();
        secrets.write(&secret("new")).unwrap();
        assert_eq!(secrets.read("a").unwrap(), Some(secret("new")));
        let mode = |path: PathBuf| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(secrets.path("a")), mode(secrets.path("a").join("new"))), (0o700, 0o600));
        assert!(!secrets.path("a").join("old").exists());
        std::fs::write(secrets.path("a").join("own"), "of the user").unwrap();
        secrets.delete("a").unwrap();
        assert_eq!(std::fs::read_dir(secrets.path("a")).unwrap().count(), 1);
    }
}
