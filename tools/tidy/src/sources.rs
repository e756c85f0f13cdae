// SPDX-License-Identifier: Apache-2.0
//! Checks of single files. Must not read the disk.

use crate::SourceFile;

/// Maximum lines of a product file. A longer file surely has a second concept.
const MAX_LINES: usize = 800;

/// Longer files that wait to be split: path and present length, which may only shrink.
const KNOWN_LONG: &[(&str, usize)] = &[];

/// Paths that may use file APIs, each with its reason.
const FILE_API_PATHS: &[(&str, &str)] = &[
    ("broker/disk/", "the disk adapter itself"),
    ("broker/src/main.rs", "writes the termination message of a pod, which is not the broker's data"),
    ("broker/assembly/src/config.rs", "reads the one configuration file before a disk port exists"),
    ("broker/assembly/src/memory.rs", "reads the cgroup's memory limit, which is not the broker's data"),
    (
        "broker/server/src/collector/process.rs",
        "reads the process's own use of resources from the kernel, which is not the broker's data",
    ),
    ("kafka/objects/src/directory.rs", "an adapter of the port to object stores, which the simulation replaces"),
    ("kafka/objects/cloud/src/credentials.rs", "reads a mounted Secret and CAs, which are not the broker's data"),
];

/// Words that must not occur in the tree, with the reason. Written in halves so that this file passes.
const FORBIDDEN: &[(&str, &str, &str)] = &[
    ("/wo", "rk/", "a path of one machine"),
    ("/ro", "ot/.", "a path of one machine"),
    ("static.crates", ".io", "a registry host"),
    ("proxy.golang", ".org", "a registry host"),
    ("repo1.maven", ".org", "a registry host"),
    ("repo.maven.apache", ".org", "a registry host"),
    ("deb.debian", ".org", "a registry host"),
    ("registry.npmjs", ".org", "a registry host"),
    ("files.pythonhosted", ".org", "a registry host"),
];

/// Program files, and scripts of any name, without the licence line at the top.
pub fn missing_licence_lines(files: &[SourceFile]) -> Vec<String> {
    let wanted = |file: &SourceFile| {
        let endings = [".rs", ".toml", ".sh", ".java", ".go", ".c", ".py", "Makefile", "Dockerfile"];
        endings.iter().any(|ending| file.path.ends_with(ending)) || file.text.starts_with("#!")
    };
    files
        .iter()
        .filter(|file| wanted(file))
        .filter(|file| !file.text.lines().take(3).any(|line| line.contains("SPDX-License-Identifier: Apache-2.0")))
        .map(|file| format!("{}: no SPDX line among its first three", file.path))
        .collect()
}

/// Rust files without a `//!` line before the first item that states their purpose.
pub fn missing_purpose_lines(files: &[SourceFile]) -> Vec<String> {
    files
        .iter()
        .filter(|file| file.is_rust())
        .filter(|file| {
            let opening = file
                .text
                .lines()
                .find(|line| !line.trim().is_empty() && !line.starts_with("// ") && !line.starts_with("#!"));
            !opening.is_some_and(|line| line.starts_with("//! ") && line.len() > 12)
        })
        .map(|file| format!("{}: has no //! line at the top that states its purpose", file.path))
        .collect()
}

/// Product files above the limit.
pub fn files_too_long(files: &[SourceFile]) -> Vec<String> {
    let mut complaints = Vec::new();
    for file in files.iter().filter(|file| file.is_product_code()) {
        let lines = file.text.lines().count();
        let limit = KNOWN_LONG.iter().find(|(path, _)| *path == file.path).map_or(MAX_LINES, |(_, limit)| *limit);
        if lines > limit {
            complaints.push(format!("{}: {lines} lines, at most {limit}: move its second concept out", file.path));
        }
    }
    complaints
}

/// Uses of file APIs in the broker outside the disk adapter.
pub fn file_apis_outside_the_adapter(files: &[SourceFile]) -> Vec<String> {
    let apis =
        ["std::fs", "tokio::fs", "rustix::fs", "File::open", "File::create", "File::options", "OpenOptions::new"];
    files
        .iter()
        .filter(|file| {
            ["broker/", "kafka/"].iter().any(|folder| file.path.starts_with(folder)) && file.is_product_code()
        })
        .filter(|file| !FILE_API_PATHS.iter().any(|(path, _)| file.path.starts_with(path)))
        .flat_map(|file| {
            let code = file.code_without_tests();
            let named = code.lines().enumerate().filter_map(move |(number, line)| {
                let found = apis.iter().find(|api| line.contains(*api) && !line.trim_start().starts_with("//"))?;
                Some(format!("{}:{}: {found} outside the disk adapter", file.path, number + 1))
            });
            let grouped = imports_fs_in_a_group(code)
                .then(|| format!("{}: imports fs in a group, outside the disk adapter", file.path));
            named.chain(grouped)
        })
        .collect()
}

/// Whether `fs` is among what `use std::{...}` or the same of tokio or rustix imports.
fn imports_fs_in_a_group(code: &str) -> bool {
    ["std", "tokio", "rustix"].iter().any(|root| {
        code.split(&format!("use {root}::{{")).skip(1).any(|rest| {
            let group = rest.split(';').next().unwrap_or_default();
            group.split(|character: char| !character.is_alphanumeric() && character != '_').any(|word| word == "fs")
        })
    })
}

/// Modules and folders with a catch-all name.
pub fn catch_all_names(files: &[SourceFile]) -> Vec<String> {
    let names = ["common", "util", "utils", "helper", "helpers", "misc"];
    files
        .iter()
        .filter(|file| {
            let path = file.path.trim_end_matches(".rs");
            path.split('/').any(|part| names.contains(&part))
        })
        .map(|file| format!("{}: name the module for what it holds", file.path))
        .collect()
}

/// Names of machines and registries.
pub fn forbidden_words(files: &[SourceFile]) -> Vec<String> {
    let mut complaints = Vec::new();
    for file in files {
        for (first, second, what) in FORBIDDEN {
            let word = format!("{first}{second}");
            if file.text.contains(&word) {
                complaints.push(format!("{}: has {word:?}, {what}", file.path));
            }
        }
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> Vec<SourceFile> {
        vec![SourceFile { path: path.to_owned(), text: text.to_owned() }]
    }

    #[test]
    fn each_check_finds_its_fault() {
        assert_eq!(missing_licence_lines(&file("a/src/lib.rs", "//! Purpose of it.\n")).len(), 1);
        assert_eq!(missing_purpose_lines(&file("a/src/lib.rs", "// SPDX\nuse x;\n//! Purpose.")).len(), 1);
        assert_eq!(files_too_long(&file("a/src/lib.rs", &"x\n".repeat(801))).len(), 1);
        assert_eq!(file_apis_outside_the_adapter(&file("broker/log/src/lib.rs", "let f = std::fs::read(p);")).len(), 1);
        let grouped = "use std::{\n    collections::BTreeMap,\n    fs,\n};\n";
        assert_eq!(file_apis_outside_the_adapter(&file("broker/log/src/lib.rs", grouped)).len(), 1);
        // Code after a test-only item is still product code.
        let below = "#[cfg(test)]\nuse x;\nlet f = std::fs::read(p);\n#[cfg(test)]\nmod tests { std::fs::read(p) }";
        assert_eq!(file_apis_outside_the_adapter(&file("broker/log/src/lib.rs", below)).len(), 1);
        assert_eq!(missing_licence_lines(&file("tools/setup/tool", "#!/usr/bin/env bash\nset -e\n")).len(), 1);
        assert_eq!(catch_all_names(&file("broker/log/src/utils.rs", "")).len(), 1);
        assert_eq!(forbidden_words(&file("a.md", &["see /wo", "rk/main"].concat())).len(), 1);
    }

    #[test]
    fn good_files_pass_each_check() {
        type Check = fn(&[SourceFile]) -> Vec<String>;
        let good =
            file("broker/log/src/lib.rs", "// SPDX-License-Identifier: Apache-2.0\n//! Keeps records.\nuse x;\n");
        let checks: [Check; 6] = [
            missing_licence_lines,
            missing_purpose_lines,
            files_too_long,
            file_apis_outside_the_adapter,
            catch_all_names,
            forbidden_words,
        ];
        for check in checks {
            assert_eq!(check(&good), Vec::<String>::new());
        }
        assert_eq!(files_too_long(&file("a/tests/big.rs", &"x\n".repeat(2000))), Vec::<String>::new());
    }
}
