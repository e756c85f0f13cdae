// SPDX-License-Identifier: Apache-2.0
//! One integration test program for each crate, since each program is compiled and linked separately. Must not read the
//! disk.

use std::collections::BTreeSet;

use crate::SourceFile;
use crate::manifest::Manifest;

/// Crates with several programs, each with its reason.
const EXCEPTIONS: &[(&str, &str)] =
    &[("e2e", "scenarios that share a Kubernetes cluster need a `main` that creates and removes it")];

/// Crates with several integration test programs, and exceptions that are no longer needed.
pub fn extra_test_programs(files: &[SourceFile]) -> Vec<String> {
    let complaint = |manifest: &Manifest| {
        let (folder, programs) = (manifest.folder, programs(manifest, files));
        match (programs.len() > 1, EXCEPTIONS.iter().any(|(excepted, _)| *excepted == folder)) {
            (true, false) => Some(format!("{folder}: has the test programs {programs:?}; make them modules of one")),
            (false, true) => Some(format!("{folder}: has at most one test program; remove the exception")),
            _ => None,
        }
    };
    Manifest::all(files).iter().filter_map(complaint).collect()
}

/// Those of `[[test]]`, `tests/NAME.rs` and `tests/NAME/main.rs`.
fn programs<'a>(manifest: &'a Manifest, files: &'a [SourceFile]) -> BTreeSet<&'a str> {
    let tests = format!("{}/tests/", manifest.folder);
    let discovered = files.iter().filter_map(|file| {
        let inner = file.path.strip_prefix(&tests)?;
        inner.strip_suffix("/main.rs").or(inner.strip_suffix(".rs")).filter(|name| !name.contains('/'))
    });
    let declared = manifest.table.get("test").and_then(toml::Value::as_array).into_iter().flatten();
    declared.filter_map(|test| test.get("name")?.as_str()).chain(discovered).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complaints(folder: &str, manifest: &str, second: &str) -> usize {
        extra_test_programs(&[
            SourceFile::new(&format!("{folder}/Cargo.toml"), &format!("package.name = 'a'\n{manifest}")),
            SourceFile::new(&format!("{folder}/tests/first/main.rs"), ""),
            SourceFile::new(&format!("{folder}/tests/{second}"), ""),
        ])
        .len()
    }

    #[test]
    fn a_second_program_is_reported_and_a_module_is_not() {
        assert_eq!(complaints("cli", "", "second.rs"), 1);
        assert_eq!(complaints("cli", "", "second/main.rs"), 1);
        assert_eq!(complaints("cli", "[[test]]\nname = 'second'", "first/module.rs"), 1);
        assert_eq!(complaints("cli", "[[test]]\nname = 'first'", "first/module.rs"), 0);
    }

    #[test]
    fn an_exception_must_be_needed() {
        assert_eq!(complaints("e2e", "", "second.rs"), 0);
        assert_eq!(complaints("e2e", "", "first/module.rs"), 1);
    }
}
