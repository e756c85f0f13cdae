// SPDX-License-Identifier: Apache-2.0
//! Reads sources and writes results. All paths are relative to the root of the repository.

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result};

pub(crate) struct GeneratedFile {
    pub(crate) path: String,
    pub(crate) content: String,
}

impl GeneratedFile {
    pub(crate) fn write(&self) -> Result<()> {
        let path = root().join(&self.path);
        let folder = path.parent().map_or(Ok(()), fs::create_dir_all);
        folder.and_then(|()| fs::write(&path, &self.content)).with_context(|| format!("writing {}", self.path))
    }
}

pub(crate) fn read(path: &str) -> Result<String> {
    fs::read_to_string(root().join(path)).with_context(|| format!("reading {path}"))
}

/// Cargo runs tests in the folder of the package, and `make generate` runs the program in the root.
fn root() -> PathBuf {
    env::var_os("CARGO_MANIFEST_DIR").map_or_default(|package| Path::new(&package).join("../.."))
}
