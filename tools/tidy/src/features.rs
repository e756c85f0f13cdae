// SPDX-License-Identifier: Apache-2.0
//! One set of Cargo features for `make run`, `make test` and the checks. Cargo compiles a package, and all that depend on
//! it, again for each set. Must not read the disk.

use std::collections::BTreeSet;

use crate::SourceFile;

/// Features that only the workspace has: package, feature, and reason.
const EXCEPTIONS: &[(&str, &str, &str)] = &[
    ("odradek-assembly", "cloud", "`make run` compiles no client for cloud stores"),
    ("odradek-assembly", "kubernetes", "`odradek` has no Kubernetes client"),
];

/// Features that no release may have. `test-util` gives tokio a clock that can be paused.
const TEST_FEATURES: &[&str] = &["planted-bugs", "simulation", "test-util"];

/// The script with all selections of packages.
const SELECTIONS: &str = "tools/checks/build.sh";

/// Other scripts that may compile, each with its reason.
const OWN_BUILDS: &[(&str, &str)] = &[
    ("tools/checks/fuzz", "compiles with instrumentation, so it can share no build"),
    ("tools/checks/upgrade", "compiles the sources of an earlier version"),
];

/// One compilation of a package.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Unit<'a> {
    name: &'a str,
    version: &'a str,
    /// Whether it is for macros and build scripts, whose features Cargo resolves separately.
    is_host: bool,
    features: BTreeSet<&'a str>,
}

/// Parses the output of [`crate::cargo_tree`].
fn units(tree: &str) -> BTreeSet<Unit<'_>> {
    let mut units = BTreeSet::new();
    // For each ancestor of the line: whether it is for the host, and whether its build-dependencies are being listed.
    let mut ancestors: Vec<(bool, bool)> = Vec::new();
    for line in tree.lines().filter(|line| !line.is_empty()) {
        let entry = line.trim_start_matches([' ', '|', '`', '-']);
        let depth = (line.len() - entry.len()) / 4;
        if entry.starts_with('[') {
            ancestors[depth].1 = entry == "[build-dependencies]";
            continue;
        }
        ancestors.truncate(depth);
        let (package, features) = entry.trim_end_matches(" (*)").rsplit_once(';').expect("a package and its features");
        let is_host = package.contains("(proc-macro)") || ancestors.last().is_some_and(|(host, build)| *host || *build);
        ancestors.push((is_host, false));
        let mut words = package.split(' ');
        let (name, version) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        units.insert(Unit { name, version, is_host, features: features.split_terminator(',').collect() });
    }
    units
}

/// Packages of `make run` that have more features in the whole workspace. Takes two results of [`crate::cargo_tree`].
pub fn second_feature_sets(run: &str, workspace: &str) -> Vec<String> {
    let workspace = units(workspace);
    let mut complaints = Vec::new();
    let mut unused = EXCEPTIONS.to_vec();
    for Unit { name, version, is_host, features } in units(run).difference(&workspace) {
        let others =
            workspace.iter().filter(|unit| (&unit.name, &unit.version, &unit.is_host) == (name, version, is_host));
        let mut missing: BTreeSet<&str> = others.flat_map(|unit| &unit.features - features).collect();
        unused.retain(|(package, feature, _)| !(package == name && missing.remove(feature)));
        if !missing.is_empty() {
            let section = if *is_host { "build-dependencies" } else { "dependencies" };
            complaints.push(format!(
                "{name} {version}: a second set of features: `make test` adds {missing:?} to those of `make run`; \
                 enable them in [{section}] of tools/features/Cargo.toml"
            ));
        }
    }
    complaints
        .extend(unused.iter().map(|(name, feature, _)| format!("{name}: remove the unused exception for {feature}")));
    complaints
}

/// Packages with a feature for tests in the result of [`crate::cargo_tree`] for a release.
pub fn test_features(release: &str) -> Vec<String> {
    let mut complaints = Vec::new();
    for Unit { name, features, .. } in units(release) {
        let found = TEST_FEATURES.iter().filter(|feature| features.contains(*feature));
        complaints.extend(found.map(|feature| format!("{name}: has {feature} in a release; only tests may enable it")));
    }
    complaints
}

/// The options `-p` and `--features` of a function in the script with all selections.
///
/// # Panics
/// If the function is missing: then nothing could be checked.
pub fn selection(files: &[SourceFile], function: &str) -> String {
    let script = files.iter().find(|file| file.path == SELECTIONS).expect("the script with all selections");
    let (_, rest) = script.text.split_once(&format!("\n{function}() {{")).expect("a function of the script");
    let words: Vec<&str> =
        rest.split_whitespace().filter(|word| *word != "\\").take_while(|word| *word != "}").collect();
    let options = words.windows(2).filter(|pair| ["-p", "--features"].contains(&pair[0]));
    options.collect::<Vec<_>>().concat().join(" ")
}

/// Commands in the Makefile and the checks that compile a selection of their own.
pub fn stray_builds(files: &[SourceFile]) -> Vec<String> {
    let mut complaints = Vec::new();
    let is_checked = |path: &str| path == "Makefile" || path.starts_with("tools/checks/") && path != SELECTIONS;
    for SourceFile { path, text } in files.iter().filter(|file| is_checked(&file.path)) {
        let mut builds = (1..).zip(text.lines()).filter(|(_, line)| compiles(line));
        if !OWN_BUILDS.iter().any(|(script, _)| script == path) {
            complaints.extend(builds.map(|(line, _)| format!("{path}:{line}: compile by a function of {SELECTIONS}")));
        } else if builds.next().is_none() {
            complaints.push(format!("{path}: compiles nothing itself; remove the exception"));
        }
    }
    complaints
}

fn compiles(line: &str) -> bool {
    let code = line.split("# ").next().unwrap_or_default();
    code.split("cargo ").skip(1).any(|arguments| {
        let command = arguments.split([' ', ';', ')']).find(|word| word.starts_with(char::is_alphabetic));
        matches!(command, Some("build" | "test" | "run" | "nextest"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(runtime: &str, [of_macro, of_target, of_script]: [&str; 3]) -> String {
        format!(
            "odradek-assembly v1 (/a b);{runtime}\n\
             |-- derive v1 (proc-macro);\n\
             |   `-- syn v2;{of_macro}\n\
             `-- memchr v2;{of_target}\n\
             [build-dependencies]\n\
             `-- memchr v2;{of_script} (*)\n"
        )
    }

    #[test]
    fn features_are_compared_separately_for_host_and_target() {
        let workspace = tree("cloud,kubernetes", ["full", "alloc,std", "alloc"]);
        let check = |features| second_feature_sets(&tree("", features), &workspace);
        assert_eq!(check(["full", "alloc,std", "alloc"]), Vec::<String>::new());
        for (features, parts) in [
            (["full", "alloc", "alloc"], ["memchr v2", "{\"std\"}", "[dependencies]"]),
            (["full", "alloc,std", ""], ["memchr v2", "{\"alloc\"}", "[build-dependencies]"]),
            (["", "alloc,std", "alloc"], ["syn v2", "{\"full\"}", "[build-dependencies]"]),
        ] {
            let found = check(features);
            assert!(found.len() == 1 && parts.iter().all(|part| found[0].contains(part)), "{found:?}");
        }
    }

    #[test]
    fn an_exception_covers_one_feature_and_must_be_used() {
        let check = |runtime| second_feature_sets(&tree("", [""; 3]), &tree(runtime, [""; 3])).join("\n");
        assert!(check("cloud,kubernetes,other").contains("adds {\"other\"}"));
        assert!(check("").contains("unused exception"));
    }

    #[test]
    fn test_features_in_a_release_are_reported() {
        assert_eq!(test_features(&tree("kubernetes,planted-bugs,simulation", [""; 3])).len(), 2);
        assert_eq!(test_features(&tree("kubernetes", [""; 3])).len(), 0);
    }

    #[test]
    fn a_selection_has_the_packages_and_features_of_one_function() {
        let script = "\na() {\n  cargo build --features x/y -p x -p \\\n z --bin x\n}\nb() {\n  cargo build -p b\n}";
        assert_eq!(selection(&[SourceFile::new(SELECTIONS, script)], "a"), "--features x/y -p x -p z");
    }

    #[test]
    fn only_listed_scripts_may_compile() {
        for (path, text, expected) in [
            ("Makefile", "\tcargo build -p odradek\nX = $(shell cargo -q run)", 2),
            ("tools/checks/test", "A=1 cargo nextest run\ncargo test", 2),
            ("tools/checks/test", "# cargo test\ncargo_test a\ncargo tree -e build", 0),
            ("tools/checks/build.sh", "cargo build", 0),
            ("tools/checks/fuzz", "cargo build", 0),
            ("tools/checks/fuzz", "build_dev", 1),
        ] {
            assert_eq!(stray_builds(&[SourceFile::new(path, text)]).len(), expected, "{path}: {text}");
        }
    }
}
