// SPDX-License-Identifier: Apache-2.0
//! Reads the file of `--command-config` and the files that it names, and notices when they change.
use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

/// Maximum size of a file. A trust store with all public authorities has about 200 KB.
const MAX_BYTES: u64 = 4 << 20;

/// Reads a file, or a pipe such as that of `<(kubectl get secret ...)`.
pub(super) fn read(path: &Path) -> Result<Vec<u8>> {
    let mut content = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut content))
        .with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(content.len() as u64 <= MAX_BYTES, "{} is larger than {} MiB", path.display(), MAX_BYTES >> 20);
    Ok(content)
}

/// The files that a configuration was made from, with their content. Has no `Debug`, since some have passwords.
#[derive(Clone, Default)]
pub(crate) struct Files(Vec<(PathBuf, Option<Vec<u8>>)>);

impl Files {
    /// As [`read`]. Also remembers a file that is missing.
    pub(crate) fn read(&mut self, path: &Path) -> Result<Vec<u8>> {
        let content = read(path);
        self.0.push((path.to_owned(), content.as_ref().ok().cloned()));
        content
    }

    /// What [`Self::read`] has returned for this path.
    pub(super) fn content(&self, path: &Path) -> Option<&[u8]> {
        self.0.iter().find(|(known, _)| known == path)?.1.as_deref()
    }

    /// Whether they can be read again: pipes cannot.
    pub(crate) fn are_regular(&self) -> bool {
        self.0.iter().all(|(path, _)| path.is_file())
    }

    pub(crate) fn have_changed(&self) -> bool {
        self.0.iter().any(|(path, content)| read(path).ok() != *content)
    }
}
