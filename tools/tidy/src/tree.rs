// SPDX-License-Identifier: Apache-2.0
//! Reads the files that git tracks, the dependencies that Cargo resolves, and the output of `make help`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A text file of the tree.
#[derive(Clone, Debug)]
pub struct SourceFile {
    /// Path from the root of the repository, with `/`.
    pub path: String,
    pub text: String,
}

impl SourceFile {
    #[cfg(test)]
    pub(crate) fn new(path: &str, text: &str) -> Self {
        Self { path: path.to_owned(), text: text.to_owned() }
    }

    /// Whether it is Rust code.
    pub fn is_rust(&self) -> bool {
        Path::new(&self.path).extension().is_some_and(|extension| extension == "rs")
    }

    /// Whether it is Rust code other than a crate's tests, examples and benchmarks. The crates in `tests` count too.
    pub fn is_product_code(&self) -> bool {
        let aside = ["/tests/", "/benches/", "/examples/", "/tests.rs", "_tests.rs"];
        self.is_rust() && !aside.iter().any(|part| self.path.contains(part))
    }

    /// The text before the unit tests, which are the last module of a file. Tests in a file of their own do not end the
    /// code: more may follow after `mod tests;`.
    pub fn code_without_tests(&self) -> &str {
        self.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default()
    }
}

/// The root of the repository.
///
/// # Panics
/// If Cargo has not started this program.
pub fn root() -> PathBuf {
    // Read at run time: clones that share a build folder also share this library.
    let tidy = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("Cargo sets it"));
    tidy.ancestors().nth(2).expect("the crate is two folders below the root").to_owned()
}

/// The size of each file that git tracks or would track, by its path.
///
/// # Panics
/// If git fails: then nothing was checked.
pub fn file_sizes() -> BTreeMap<String, u64> {
    let listing = Command::new("git")
        .args(["ls-files", "--cached", "--others", "--exclude-standard", "-z"])
        .current_dir(root())
        .output()
        .expect("git lists the tree");
    assert!(listing.status.success(), "git ls-files failed: {}", String::from_utf8_lossy(&listing.stderr));
    let paths = String::from_utf8(listing.stdout).expect("paths are UTF-8");
    // Deleted files are listed until the deletion is committed.
    let with_size = |path: &str| Some((path.to_owned(), root().join(path).metadata().ok()?.len()));
    paths.split_terminator('\0').filter_map(with_size).collect()
}

/// All text files that git tracks or would track, except lock files.
///
/// # Panics
/// If git fails: then nothing was checked.
pub fn tracked_files() -> Vec<SourceFile> {
    let files: Vec<_> = file_sizes()
        .into_keys()
        .filter(|path| Path::new(path).extension().is_none_or(|extension| extension != "lock" && extension != "sum"))
        .filter_map(|path| {
            // Binary files are skipped.
            let text = std::fs::read_to_string(root().join(&path)).ok()?;
            Some(SourceFile { path, text })
        })
        .collect();
    assert!(files.len() > 50, "only {} files found: the listing is broken", files.len());
    files
}

/// The dependency tree for these arguments of `cargo tree`, with `package;features` in each line.
///
/// # Panics
/// If Cargo fails: then nothing was checked.
pub fn cargo_tree(arguments: &str) -> String {
    let output = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["tree", "--locked", "--color=never", "--charset=ascii", "--format={p};{f}"])
        // Without a target, Cargo merges the subtrees of a package that macros and programs use with the same features.
        .arg("--target=host-tuple")
        .args(arguments.split(' '))
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "cargo tree failed: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The output of `make help`. Runs the target's script directly, since `make` is not on the `PATH` of tests.
///
/// # Panics
/// If the script fails: then nothing was checked.
pub fn make_help() -> String {
    let arguments = ["-f", "tools/docs/help.awk", "Makefile"];
    let output = Command::new("awk").args(arguments).current_dir(root()).output().expect("awk runs");
    assert!(output.status.success(), "help.awk failed: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
