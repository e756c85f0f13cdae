// SPDX-License-Identifier: Apache-2.0
//! Import cycles between sibling modules, on every level. A module without cycles can be read, tested and moved to a
//! crate of its own without the others. A module includes its children, which may use the items that it defines. Must not
//! read the disk.

use std::collections::{BTreeMap, BTreeSet};

use crate::SourceFile;
use crate::rust_paths::{RustPath, paths};

/// The folder of the modules, all modules of the cycle in alphabetical order, and the reason.
type Exception<'a> = (&'a str, &'a str, &'a str);

/// Permitted cycles. The only reason for a new entry is that the files share the `impl` of one type.
const EXCEPTIONS: &[Exception] = &[
    ("broker/groups/src/coordinator", "expiry, journalling", "share `impl GroupCoordinator`"),
    (
        "broker/quorum/src/quorum",
        "batch_parts, candidate, controller, fetcher, follower, lease_tracker, member, recovery, \
         replica_state, silence",
        "share `impl QuorumMember`",
    ),
    ("broker/replication-tasks/src/replica_manager", "metadata_applier, shortages", "share `impl ReplicaManager`"),
    ("tests/sim/src/cluster", "faults, links, world", "share `impl World`"),
    ("tests/sim/src/quorum", "run, slow_links, world", "share `impl World`"),
];

/// The folder of a crate's sources, followed by the names of the modules from there.
type ModulePath<'a> = Vec<&'a str>;

/// For each module of one folder the siblings that it imports, with one file that does so.
type Imports<'a> = BTreeMap<&'a str, BTreeMap<&'a str, &'a str>>;

/// Groups of sibling modules that import each other: directly, through other siblings, or through a re-export of a
/// parent. Also exceptions that match no cycle. A re-export with `*` is not followed.
pub fn module_cycles(files: &[SourceFile]) -> Vec<String> {
    unknown_cycles(files, EXCEPTIONS)
}

fn unknown_cycles(files: &[SourceFile], exceptions: &[Exception]) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut unused = exceptions.to_vec();
    for (folder, imports) in imports_by_folder(files) {
        for group in cyclic_groups(&imports) {
            let modules = group.iter().copied().collect::<Vec<_>>().join(", ");
            if let Some(index) = unused.iter().position(|(place, names, _)| *place == folder && *names == modules) {
                unused.remove(index);
                continue;
            }
            let edges: Vec<String> = group
                .iter()
                .flat_map(|module| imports[module].iter().map(move |(other, path)| (module, other, path)))
                .filter(|(_, other, _)| group.contains(*other))
                .map(|(module, other, path)| format!("{module} imports {other} in {path}"))
                .collect();
            complaints.push(format!("{folder}: import cycle of {modules}: {}", edges.join("; ")));
        }
    }
    for (folder, modules, _) in unused {
        complaints.push(format!("{folder}: no cycle consists of {modules}; shorten or remove the exception"));
    }
    complaints
}

fn imports_by_folder(files: &[SourceFile]) -> BTreeMap<String, Imports<'_>> {
    let sources: Vec<_> = files
        .iter()
        .filter(|file| file.is_product_code())
        .filter_map(|file| Some((module_of(&file.path)?, file, paths(file.code_without_tests()))))
        .collect();
    let mut scopes = BTreeMap::<&[&str], Scope>::new();
    for (module, _, paths) in &sources {
        for level in 1..module.len() {
            scopes.entry(&module[..level]).or_default().children.insert(module[level]);
        }
        let bindings = paths.iter().filter_map(|path| Some((path.binding?, path)));
        scopes.entry(module).or_default().bindings.extend(bindings);
    }
    let mut folders = BTreeMap::<String, Imports>::new();
    for (module, file, paths) in &sources {
        let ancestors: Vec<&Scope> = (1..=module.len()).map(|length| &scopes[&module[..length]]).collect();
        for (level, sibling) in paths.iter().filter_map(|path| imported_sibling(module, &ancestors, path)) {
            let imports = folders.entry(module[..level].join("/")).or_default();
            imports.entry(module[level]).or_default().entry(sibling).or_insert(&file.path);
        }
    }
    folders
}

/// The names in a module that lead to other modules.
#[derive(Default)]
struct Scope<'a, 'p> {
    children: BTreeSet<&'a str>,
    bindings: BTreeMap<&'a str, &'p RustPath<'a>>,
}

fn module_of(path: &str) -> Option<ModulePath<'_>> {
    let (sources, inner) = path.split_at(path.find("/src/")? + "/src".len());
    let names = inner.trim_end_matches(".rs").split('/').filter(|name| !["", "lib", "main", "mod"].contains(name));
    Some(std::iter::once(sources).chain(names).collect())
}

/// Follows a path until it leaves the ancestors of `module`, for a sibling of `module[level]`. Returns that level and
/// the sibling. `ancestors` has one scope for each element of `module`.
fn imported_sibling<'a>(
    module: &[&str],
    ancestors: &[&Scope<'a, '_>],
    path: &RustPath<'a>,
) -> Option<(usize, &'a str)> {
    let mut level = module.len() - 1;
    let mut remaining: Vec<&str> = path.segments.iter().rev().copied().collect();
    // `use anyhow::anyhow` binds the name that it begins with.
    let mut followed = Vec::new();
    loop {
        match remaining.pop()? {
            "crate" => level = 0,
            "super" => level = level.checked_sub(1)?,
            "self" => {}
            name if ancestors[level].children.contains(name) => {
                level += 1;
                if *module.get(level)? != name {
                    return Some((level, name));
                }
            }
            name if followed.contains(&(level, name)) => return None,
            name => {
                remaining.extend(ancestors[level].bindings.get(name)?.segments.iter().rev());
                followed.push((level, name));
            }
        }
    }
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
            if reached.insert(*other) {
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

    fn cycles(texts: &[(&str, &str)]) -> Vec<String> {
        unknown_cycles(&files(texts), &[])
    }

    #[test]
    fn a_cycle_is_reported_with_its_modules_and_a_file_for_each_import() {
        let complaints = cycles(&[
            ("broker/log/src/lib.rs", "mod a;\nuse crate::a::A;"),
            ("broker/log/src/a.rs", "use crate::{\n    LogError, // an item\n    d::{D, c},\n    b,\n};"),
            ("broker/log/src/b/inner.rs", "fn f() { crate::c::g(); }"),
            ("broker/log/src/c.rs", "use crate::a::A;"),
            ("broker/log/src/d.rs", "use crate::error::LogError;"),
            ("broker/disk/src/a.rs", "use crate::b::B;"),
        ]);
        let expected = "broker/log/src: import cycle of a, b, c: a imports b in broker/log/src/a.rs; \
                        b imports c in broker/log/src/b/inner.rs; c imports a in broker/log/src/c.rs";
        assert_eq!(complaints, [expected]);
    }

    #[test]
    fn comments_tests_and_the_module_itself_do_not_count() {
        let complaints = cycles(&[
            ("broker/log/src/a.rs", "use crate::b::B;"),
            (
                "broker/log/src/b.rs",
                "/// See [`crate::a`].\nuse crate::b::C;\n#[cfg(test)]\nmod tests {\nuse crate::a;",
            ),
            ("broker/log/src/b/tests.rs", "use crate::a;"),
            ("broker/log/src/b/crash_tests.rs", "use crate::a;"),
        ]);
        assert_eq!(complaints, Vec::<String>::new());
    }

    #[test]
    fn a_nested_cycle_is_found_in_every_spelling() {
        for import in [
            "use super::a::A;",
            "use self::super::a;",
            "use crate::parent::a::A;",
            "use super::Renamed;",
            "use crate::Renamed;",
            "use crate::parent;\nfn f() { parent::Renamed::new(); }",
        ] {
            let complaints = cycles(&[
                ("log/src/lib.rs", "pub use parent::Renamed;"),
                ("log/src/parent/mod.rs", "pub use self::a::A as Renamed;"),
                ("log/src/parent/a/inner.rs", "use super::super::b::B;"),
                ("log/src/parent/b.rs", import),
            ]);
            assert_eq!(complaints.len(), 1, "{import}");
            assert!(complaints[0].starts_with("log/src/parent: import cycle of a, b:"), "{complaints:?}");
        }
    }

    #[test]
    fn children_may_use_the_items_of_their_parent() {
        let complaints = cycles(&[
            ("log/src/parent.rs", "use self::{a::A, b::B};\nstruct Parent;"),
            ("log/src/parent/a.rs", "use super::{B, Parent};"),
            ("log/src/parent/b.rs", "use anyhow::anyhow;\nuse super::Parent;"),
        ]);
        assert_eq!(complaints, Vec::<String>::new());
    }

    #[test]
    fn a_known_cycle_must_still_exist_and_must_not_grow() {
        let cycle = files(&[
            ("disk/src/a.rs", "use crate::b;"),
            ("disk/src/b.rs", "use crate::{a, c};"),
            ("disk/src/c.rs", "use crate::a;"),
        ]);
        let known = [("disk/src", "a, b", "one impl")];
        assert_eq!(unknown_cycles(&cycle[..2], &known), Vec::<String>::new());
        assert!(unknown_cycles(&cycle[..1], &known)[0].contains("remove the exception"));
        assert!(unknown_cycles(&cycle, &known)[0].contains("import cycle of a, b, c"));
    }
}
