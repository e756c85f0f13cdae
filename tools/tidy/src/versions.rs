// SPDX-License-Identifier: Apache-2.0
//! The version number has one source, `Cargo.toml`. This check finds copies that differ. Must not read the disk.

use crate::SourceFile;

/// Beginnings of the paths of files that people install or copy from.
const CHECKED_PATHS: [&str; 7] =
    ["charts/", "manifests/", "docs/", "tools/setup/", "README.md", "Makefile", "Dockerfile"];

/// What precedes a version of Odradek: fields of charts, Clusters and GitOps tools, commands, and names of images.
const PREFIXES: [&str; 10] = [
    " version: ",
    " appVersion: ",
    " targetRevision: ",
    " tag: ",
    " VERSION=",
    " --version ",
    "Status: ",
    "/odradek:",
    "/odradek-broker:",
    "/odradek-operator:",
];

/// Versions of Odradek other than `version` in charts, manifests, documentation and scripts.
pub fn other_versions(files: &[SourceFile], version: &str) -> Vec<String> {
    let mut complaints = Vec::new();
    let checked = files.iter().filter(|file| CHECKED_PATHS.iter().any(|path| file.path.starts_with(path)));
    // The lock file of npm contains only the versions of other projects.
    for file in checked.filter(|file| !file.path.ends_with("/package-lock.json")) {
        for (number, line) in file.text.lines().enumerate() {
            let line = format!(" {}", line.replace(['"', '\''], "").replace(['{', '`'], " "));
            let after_prefixes = PREFIXES.iter().flat_map(|prefix| line.split(prefix).skip(1));
            for found in after_prefixes.filter_map(leading_version).filter(|found| *found != version) {
                complaints.push(format!("{}:{}: version {found}, but Cargo.toml has {version}", file.path, number + 1));
            }
        }
    }
    complaints
}

/// The version at the start of the text, such as 1.2.3 or 1.2.3-rc.1.
fn leading_version(text: &str) -> Option<&str> {
    let word = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '.' && c != '-').next()?.trim_end_matches('.');
    let numbers: Vec<&str> = word.split('-').next()?.split('.').collect();
    (numbers.len() == 3 && numbers.iter().all(|number| number.parse::<u32>().is_ok())).then_some(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_versions_of_odradek_are_found() {
        let complaints = |path: &str, text: &str| {
            other_versions(&[SourceFile { path: path.to_owned(), text: text.to_owned() }], "1.2.3").len()
        };
        for bad in [
            "version: 1.2.2",
            "appVersion: \"1.2.3-rc.1\"",
            "spec: {version: 1.2.30}",
            "image: registry.example.com/odradek-operator:0.9.0",
            "VERSION=2.0.0",
        ] {
            assert_eq!(complaints("manifests/a.yaml", bad), 1, "{bad}");
            assert_eq!(complaints("operator/tests/a.yaml", bad), 0, "{bad}");
        }
        for good in ["version: 1.2.3", "Status: 1.2.3.", "image: apache/kafka:4.2.0", "kubernetes_version=1.34.4"] {
            assert_eq!(complaints("README.md", good), 0, "{good}");
        }
    }
}
