// SPDX-License-Identifier: Apache-2.0
//! The manifests of the packages. Must not read the disk.

use std::collections::BTreeSet;

use crate::SourceFile;

pub(crate) struct Manifest<'a> {
    pub(crate) folder: &'a str,
    pub(crate) package: String,
    pub(crate) table: toml::Table,
}

impl<'a> Manifest<'a> {
    /// Panics if a manifest is not TOML, which Cargo reports before any test runs.
    pub(crate) fn all(files: &'a [SourceFile]) -> Vec<Self> {
        let parse = |file: &'a SourceFile| {
            let folder = file.path.strip_suffix("/Cargo.toml")?;
            let table: toml::Table = file.text.parse().unwrap_or_else(|error| panic!("{}: {error}", file.path));
            let package = table.get("package")?.get("name")?.as_str()?.to_owned();
            Some(Self { folder, package, table })
        };
        files.iter().filter_map(parse).collect()
    }

    /// Includes those of the build script.
    pub(crate) fn dependencies(&self) -> BTreeSet<String> {
        &self.names_in("dependencies") | &self.names_in("build-dependencies")
    }

    pub(crate) fn dev_dependencies(&self) -> BTreeSet<String> {
        self.names_in("dev-dependencies")
    }

    /// Includes the sections for one platform, `[target.'cfg(...)'.dependencies]`.
    fn names_in(&self, section: &str) -> BTreeSet<String> {
        let platforms = self.table.get("target").and_then(toml::Value::as_table).into_iter().flatten();
        let sections = platforms.filter_map(|(_, platform)| platform.get(section)).chain(self.table.get(section));
        sections.filter_map(toml::Value::as_table).flat_map(|section| section.keys().cloned()).collect()
    }
}
