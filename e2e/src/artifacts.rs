// SPDX-License-Identifier: Apache-2.0
//! Folders with the log files of a failed run.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;

/// Saves the log files of a cluster whose start failed.
pub(crate) fn save_of_failed_start(own: &Path, components: &Path) -> Result<PathBuf> {
    let folder = new_folder("start")?;
    save_logs(own, Some(components), &folder)?;
    Ok(folder)
}

/// Creates a folder with a unique name in `E2E_ARTIFACTS`, or in `target/e2e-failures` of the checkout.
pub(crate) fn new_folder(name: &str) -> Result<PathBuf> {
    let parent = env::var_os("E2E_ARTIFACTS")
        .map_or_else(|| odradek_harness::checkout().join("target/e2e-failures"), PathBuf::from);
    fs::create_dir_all(&parent)?;
    Ok(tempfile::Builder::new().prefix(&format!("{name}-")).tempdir_in(parent)?.keep())
}

/// Copies the logs of components and of pods.
pub(crate) fn save_logs(own: &Path, components: Option<&Path>, folder: &Path) -> Result<()> {
    if let Some(components) = components {
        copy_files(components, &folder.join("components"))?;
    }
    for node in fs::read_dir(own)?.flatten() {
        let pods = node.path().join("pods");
        if pods.is_dir() {
            copy_files(&pods, &folder.join("pods"))?;
        }
    }
    Ok(())
}

/// Copies a folder recursively. Skips files that are deleted at the same time.
pub(crate) fn copy_files(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)?.flatten() {
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_files(&entry.path(), &target)?;
        } else {
            let _ = fs::copy(entry.path(), target);
        }
    }
    Ok(())
}
