// SPDX-License-Identifier: Apache-2.0
//! Finds the Kubernetes manifest files in a directory.
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

/// The path itself, or for a folder its files with one of these extensions, sorted. They are in its subfolders too, as
/// with `kubectl apply --recursive`, which does not follow links to folders either: they may lead back.
pub(crate) fn find(path: &Path, extensions: &[&str]) -> Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = std::fs::read_dir(path).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
    let mut paths: Vec<PathBuf> = entries
        .with_context(|| format!("cannot read {}", path.display()))?
        .iter()
        // Editors and version control keep hidden files.
        .filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."))
        .filter(|entry| !(entry.file_type().is_ok_and(|found| found.is_symlink()) && entry.path().is_dir()))
        .map(std::fs::DirEntry::path)
        .collect();
    paths.sort();
    let mut files = Vec::new();
    for path in paths {
        if path.is_dir() || path.extension().is_some_and(|found| extensions.iter().any(|wanted| found == *wanted)) {
            files.extend(find(&path, extensions)?);
        }
    }
    Ok(files)
}
