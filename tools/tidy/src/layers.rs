// SPDX-License-Identifier: Apache-2.0
//! The top-level folders, and the direction of dependencies between them (ARCHITECTURE.md). Must not read the disk.

use std::collections::BTreeSet;

use crate::SourceFile;
use crate::manifest::Manifest;

/// Each folder with the other folders that its crates may depend on. The first matching row applies.
const LAYERS: &[(&str, &[&str])] = &[
    // Checkers use the harness, and must share no code with the product.
    (HARNESS, &[]),
    ("e2e", &["tests", "cli", "services", "operator", "broker", "kafka", "crds"]),
    ("tests", &["cli", "services", "operator", "broker", "kafka", "crds"]),
    ("tools", &["cli", "services", "operator", "broker", "kafka", "crds"]),
    ("cli", &["services", "operator", "broker", "kafka", "crds"]),
    ("services", &["kafka", "crds"]),
    ("operator", &["broker/status-api", "kafka", "crds"]),
    ("broker", &["kafka", "crds"]),
    ("kafka", &[]),
    ("crds", &[]),
    ("charts", &[]),
    ("manifests", &[]),
    ("docs", &[]),
];

/// Folders that the dev-dependencies of every crate may point to.
const FOR_TESTS: [&str; 2] = ["tests", "e2e"];

/// Further dev-dependencies: the folder of the crate, the folder of the dependency, and the reason.
const TEST_EXCEPTIONS: &[(&str, &str, &str)] = &[
    ("operator", "cli/convert", "the API server of these tests must accept converted resources"),
    ("operator", "broker/assembly", "the histories of the operator run real brokers"),
    ("operator/plan", "broker/metadata", "the operator's table of feature levels must match the broker"),
    ("operator/plan", "broker/assembly", "a real broker must accept the operator's configurations and requests"),
];

const HARNESS: &str = "tests/harness";
/// A dependency on this package would enable the features for tests in releases.
const FEATURES: &str = "tools/features";

fn is_within(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Top-level folders that are not part of the layout. Hidden ones configure tools, and do not count.
pub fn unknown_folders(files: &[SourceFile]) -> Vec<String> {
    let folders: BTreeSet<&str> = files.iter().filter_map(|file| Some(file.path.split_once('/')?.0)).collect();
    folders
        .into_iter()
        .filter(|folder| !folder.starts_with('.') && !LAYERS.iter().any(|(known, _)| known == folder))
        .map(|folder| format!("{folder}: unknown top-level folder; ARCHITECTURE.md says where its content belongs"))
        .collect()
}

/// Dependencies on a crate in a folder that is not below the folder of the dependent crate.
pub fn upward_dependencies(files: &[SourceFile]) -> Vec<String> {
    unknown_upward_dependencies(files, TEST_EXCEPTIONS)
}

/// The checks know a dependency by its key in the manifest, so another key would hide a package of the workspace.
fn renamed_packages(files: &[SourceFile]) -> Vec<String> {
    files
        .iter()
        .filter(|file| file.path.ends_with("Cargo.toml") && file.text.contains("package = \"odradek"))
        .map(|file| format!("{}: renames a package of the workspace; use its own name", file.path))
        .collect()
}

fn unknown_upward_dependencies(files: &[SourceFile], exceptions: &[(&str, &str, &str)]) -> Vec<String> {
    let manifests = Manifest::all(files);
    let mut complaints = renamed_packages(files);
    let mut unused = exceptions.to_vec();
    for manifest in &manifests {
        let from = manifest.folder;
        let Some((layer, below)) = LAYERS.iter().find(|(layer, _)| is_within(from, layer)) else { continue };
        for (names, is_dev) in [(manifest.dependencies(), false), (manifest.dev_dependencies(), true)] {
            let mut allowed = [&[*layer], *below].concat();
            if is_dev && from != HARNESS {
                allowed.extend(FOR_TESTS);
            }
            for to in manifests.iter().filter(|other| names.contains(&other.package)).map(|other| other.folder) {
                if to == FEATURES {
                    complaints.push(format!("{from}: no package may depend on {FEATURES}"));
                } else if !allowed.iter().any(|folder| is_within(to, folder)) {
                    if is_dev && let Some(index) = unused.iter().position(|entry| (entry.0, entry.1) == (from, to)) {
                        unused.remove(index);
                        continue;
                    }
                    let (kind, allowed) = (if is_dev { "dev-dependency" } else { "dependency" }, allowed.join(", "));
                    complaints.push(format!("{from}: the {kind} on {to} points upwards; allowed folders: {allowed}"));
                }
            }
        }
    }
    complaints.extend(unused.iter().map(|(from, to, _)| format!("{from}: remove the unused exception for {to}")));
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    fn crates(from: &str, section: &str, to: &str) -> [SourceFile; 2] {
        [
            SourceFile::new(&format!("{from}/Cargo.toml"), &format!("package.name = 'a'\n[{section}]\nb = '1'")),
            SourceFile::new(&format!("{to}/Cargo.toml"), "package.name = 'b'"),
        ]
    }

    #[test]
    fn dependencies_must_point_down() {
        for (from, section, to, expected) in [
            ("cli", "dependencies", "broker/assembly", 0),
            ("broker/log", "dependencies", "broker/disk", 0),
            ("operator/plan", "dependencies", "broker/status-api", 0),
            ("kafka/wire", "dev-dependencies", "tests/harness", 0),
            ("operator", "dev-dependencies", "e2e", 0),
            ("kafka/wire", "dependencies", "broker/log", 1),
            ("kafka/wire", "dev-dependencies", "broker/log", 1),
            ("kafka/wire", "target.'cfg(unix)'.build-dependencies", "cli", 1),
            ("operator/plan", "dependencies", "broker/log", 1),
            ("services/console", "dependencies", "operator/plan", 1),
            ("cli", "dependencies", "tests/harness", 1),
            ("tests/harness", "dependencies", "kafka/wire", 1),
            ("tests/harness", "dev-dependencies", "tests/sim", 1),
            ("tools/generate", "dev-dependencies", "tools/features", 1),
        ] {
            let complaints = unknown_upward_dependencies(&crates(from, section, to), &[]);
            assert_eq!(complaints.len(), expected, "{from}, {section}, {to}: {complaints:?}");
        }
    }

    #[test]
    fn a_renamed_package_is_reported() {
        let manifest = SourceFile::new("Cargo.toml", "[workspace.dependencies]\nlog = { package = \"odradek-log\" }");
        assert_eq!(unknown_upward_dependencies(&[manifest], &[]).len(), 1);
    }

    #[test]
    fn an_exception_covers_only_tests_and_must_be_used() {
        let check =
            |files: &[SourceFile]| unknown_upward_dependencies(files, &[("crds", "cli", "a reason")]).join("\n");
        assert_eq!(check(&crates("crds", "dev-dependencies", "cli")), "");
        assert!(check(&crates("crds", "dependencies", "cli")).contains("points upwards"));
        assert!(check(&[]).contains("unused exception"));
    }

    #[test]
    fn a_new_top_level_folder_is_reported_once() {
        let paths = ["README.md", ".ci/run", "docs/a.md", "registry/a.rs", "registry/b.rs"];
        let complaints = unknown_folders(&paths.map(|path| SourceFile::new(path, "")));
        assert!(matches!(&complaints[..], [only] if only.starts_with("registry:")), "{complaints:?}");
    }
}
