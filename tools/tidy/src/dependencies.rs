// SPDX-License-Identifier: Apache-2.0
//! Dependencies: a crate uses only what `allowed-dependencies.toml` lists for it. Must not read the disk.

use std::collections::{BTreeMap, BTreeSet};

use crate::SourceFile;
use crate::manifest::Manifest;

/// For each package the allowed `[dependencies]`, and what all tests may use in addition.
#[derive(Debug)]
pub struct AllowedDependencies {
    packages: BTreeMap<String, BTreeSet<String>>,
    for_tests: BTreeSet<String>,
}

impl AllowedDependencies {
    /// Reads `allowed-dependencies.toml`: `[packages]` with a list each, and `for-tests`.
    ///
    /// # Panics
    /// When the list is not of that form: then nothing could be checked.
    pub fn parse(text: &str) -> Self {
        let table: toml::Table = text.parse().expect("the list of allowed dependencies is TOML");
        let names = |value: &toml::Value| -> BTreeSet<String> {
            let list = value.as_array().expect("a list of package names");
            list.iter().map(|name| name.as_str().expect("a package name").to_owned()).collect()
        };
        let packages = table["packages"].as_table().expect("a table of packages");
        Self {
            packages: packages.iter().map(|(package, list)| (package.clone(), names(list))).collect(),
            for_tests: names(&table["for-tests"]),
        }
    }
}

/// Dependencies that are not in the list, list entries that are not used, and packages without a list.
pub fn undeclared_dependencies(manifests: &[SourceFile], allowed: &AllowedDependencies) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut seen = BTreeSet::new();
    for manifest in Manifest::all(manifests) {
        let package = manifest.package.as_str();
        seen.insert(package.to_owned());
        let Some(list) = allowed.packages.get(package) else {
            complaints.push(format!("{package}: not in the list of allowed dependencies"));
            continue;
        };
        let product = manifest.dependencies();
        for name in product.difference(list) {
            complaints.push(format!("{package}: uses {name}, which its list does not allow"));
        }
        for name in list.difference(&product) {
            complaints.push(format!("{package}: its list allows {name}, which it does not use"));
        }
        for name in manifest.dev_dependencies() {
            let ours = name.starts_with("odradek-");
            if !ours && !list.contains(&name) && !allowed.for_tests.contains(&name) {
                complaints.push(format!("{package}: its tests use {name}, which the list does not allow"));
            }
        }
    }
    for package in allowed.packages.keys().filter(|package| !seen.contains(*package)) {
        complaints.push(format!("{package}: in the list, but there is no such package"));
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_and_list_must_agree() {
        let allowed = AllowedDependencies::parse("for-tests = []\n[packages]\na = [\"bytes\", \"gone\"]\nmissing = []");
        let manifest = "[package]\nname = \"a\"\n[dependencies]\nbytes = \"1\"\ntokio = \"1\"\n[dev-dependencies]\nx = \"1\"\n[target.'cfg(unix)'.dependencies]\nnix = \"1\"";
        let files = [SourceFile { path: "a/Cargo.toml".to_owned(), text: manifest.to_owned() }];
        let complaints = undeclared_dependencies(&files, &allowed).join("\n");
        for part in ["uses tokio", "uses nix", "allows gone", "tests use x", "missing: in the list"] {
            assert!(complaints.contains(part), "{part} not in {complaints}");
        }
    }
}
