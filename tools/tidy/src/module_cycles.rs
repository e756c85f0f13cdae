// SPDX-License-Identifier: Apache-2.0
//! Import cycles between the top-level modules of a crate. A module without cycles can be read, tested and moved to a
//! crate of its own without the others. Must not read the disk.

use std::collections::{BTreeMap, BTreeSet};

use crate::SourceFile;

/// Modules that wait to be taken out of a cycle: the folder of the crate, and the module. Only remove entries.
const KNOWN_CYCLIC: &[(&str, &str)] = &[];

/// For each module what it imports, with one file that does so.
type Imports<'a> = BTreeMap<&'a str, BTreeMap<String, &'a str>>;

/// Groups of top-level modules that import each other, directly or through others. A path through a re-export in
/// `lib.rs` (`crate::Item`) does not count as an import of the module.
pub fn module_cycles(files: &[SourceFile]) -> Vec<String> {
    unknown_cycles(files, KNOWN_CYCLIC)
}

fn unknown_cycles(files: &[SourceFile], known: &[(&str, &str)]) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut cyclic = BTreeSet::new();
    for (folder, imports) in imports_by_crate(files) {
        for group in cyclic_groups(&imports) {
            if !group.iter().all(|module| known.contains(&(folder, module))) {
                let edges: Vec<String> = imports
                    .iter()
                    .filter(|(module, _)| group.contains(*module))
                    .flat_map(|(module, imported)| imported.iter().map(move |(other, path)| (module, other, path)))
                    .filter(|(_, other, _)| group.contains(other.as_str()))
                    .map(|(module, other, path)| format!("{module} imports {other} in {path}"))
                    .collect();
                let modules = group.iter().copied().collect::<Vec<_>>().join(", ");
                complaints.push(format!("{folder}: import cycle of {modules}: {}", edges.join("; ")));
            }
            cyclic.extend(group.into_iter().map(|module| (folder, module.to_owned())));
        }
    }
    for (folder, module) in known {
        if !cyclic.contains(&(*folder, (*module).to_owned())) {
            complaints.push(format!("{folder}: {module} is in no cycle; remove it from the list of known ones"));
        }
    }
    complaints
}

/// The imports of each crate's modules, by the folder of the crate.
fn imports_by_crate(files: &[SourceFile]) -> BTreeMap<&str, Imports<'_>> {
    let mut crates: BTreeMap<&str, Imports> = BTreeMap::new();
    for file in files.iter().filter(|file| file.is_product_code()) {
        let Some((folder, inner)) = file.path.split_once("/src/") else { continue };
        let module = inner.split('/').next().unwrap_or_default().trim_end_matches(".rs");
        if module == "lib" || module == "main" {
            continue;
        }
        let imported = crates.entry(folder).or_default().entry(module).or_default();
        for other in crate_paths(file.code_without_tests()).into_iter().filter(|other| other != module) {
            imported.entry(other).or_insert(&file.path);
        }
    }
    crates
}

/// The first segments of all paths that begin with `crate::`.
fn crate_paths(code: &str) -> BTreeSet<String> {
    let without_comments: Vec<&str> = code.lines().map(|line| line.split("//").next().unwrap_or_default()).collect();
    let code = without_comments.join("\n");
    let mut names = BTreeSet::new();
    for path in code.split("crate::").skip(1) {
        let Some(group) = path.strip_prefix('{') else {
            names.insert(first_name(path).to_owned());
            continue;
        };
        // `crate::{a, b::{c, d}}`: a name follows the opening brace and each comma outside of inner braces.
        names.insert(first_name(group).to_owned());
        let mut depth = 1;
        for (at, character) in group.char_indices() {
            match character {
                '{' => depth += 1,
                '}' => depth -= 1,
                ',' if depth == 1 => {
                    names.insert(first_name(&group[at + 1..]).to_owned());
                }
                _ => {}
            }
            if depth == 0 {
                break;
            }
        }
    }
    names
}

fn first_name(path: &str) -> &str {
    path.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

/// The sets of modules that reach each other.
fn cyclic_groups<'a>(imports: &Imports<'a>) -> BTreeSet<BTreeSet<&'a str>> {
    let reached: BTreeMap<&str, BTreeSet<&str>> =
        imports.keys().map(|module| (*module, reachable(imports, module))).collect();
    let group = |module: &str| -> BTreeSet<&'a str> {
        let others =
            imports.keys().filter(|other| reached[module].contains(*other) && reached[*other].contains(module));
        others.copied().collect()
    };
    imports.keys().map(|module| group(module)).filter(|group| !group.is_empty()).collect()
}

/// All modules that the module imports, directly or through others.
fn reachable<'b>(imports: &'b Imports<'_>, module: &'b str) -> BTreeSet<&'b str> {
    let mut reached = BTreeSet::new();
    let mut open = vec![module];
    while let Some(module) = open.pop() {
        for other in imports.get(module).into_iter().flat_map(BTreeMap::keys) {
            if reached.insert(other.as_str()) {
                open.push(other);
            }
        }
    }
    reached
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(texts: &[(&str, &str)]) -> Vec<SourceFile> {
        let file = |(path, text): &(&str, &str)| SourceFile { path: (*path).to_owned(), text: (*text).to_owned() };
        texts.iter().map(file).collect()
    }

    #[test]
    fn a_cycle_is_reported_with_its_modules_and_a_file_for_each_import() {
        let complaints = module_cycles(&files(&[
            ("broker/log/src/lib.rs", "mod a;\nuse crate::a::A;"),
            ("broker/log/src/a.rs", "use crate::{\n    LogError, // an item\n    d::{D, c},\n    b,\n};"),
            ("broker/log/src/b/inner.rs", "fn f() { crate::c::g(); }"),
            ("broker/log/src/c.rs", "use crate::a::A;"),
            ("broker/log/src/d.rs", "use crate::error::LogError;"),
            ("broker/disk/src/a.rs", "use crate::b::B;"),
        ]));
        let expected = "broker/log: import cycle of a, b, c: a imports b in broker/log/src/a.rs; \
                        b imports c in broker/log/src/b/inner.rs; c imports a in broker/log/src/c.rs";
        assert_eq!(complaints, [expected]);
    }

    #[test]
    fn comments_tests_and_the_module_itself_do_not_count() {
        let complaints = module_cycles(&files(&[
            ("broker/log/src/a.rs", "use crate::b::B;"),
            (
                "broker/log/src/b.rs",
                "/// See [`crate::a`].\nuse crate::b::C;\n#[cfg(test)]\nmod tests {\nuse crate::a;",
            ),
            ("broker/log/src/b/tests.rs", "use crate::a;"),
            ("broker/log/src/b/crash_tests.rs", "use crate::a;"),
        ]));
        assert_eq!(complaints, Vec::<String>::new());
    }

    #[test]
    fn a_known_cycle_must_still_exist() {
        let cycle = files(&[("disk/src/a.rs", "use crate::b;"), ("disk/src/b.rs", "use crate::a;")]);
        let known = [("disk", "a"), ("disk", "b")];
        assert_eq!(unknown_cycles(&cycle, &known), Vec::<String>::new());
        assert_eq!(unknown_cycles(&cycle, &known[..1]).len(), 1);
        assert_eq!(unknown_cycles(&cycle[..1], &known).len(), 2);
    }
}
