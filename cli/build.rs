// SPDX-License-Identifier: Apache-2.0
//! Makes the linker place the functions of `startup-functions.txt` together, so that an idle process needs fewer pages of
//! the program. See "An idle process" in docs/design/memory.md.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::{env, fs, io};

/// Groups of symbol prefixes, separated by empty lines. Crates may follow a prefix: their instances come first.
/// A prefix that matches nothing has no effect.
const FUNCTIONS: &str = include_str!("startup-functions.txt");

fn main() -> io::Result<()> {
    // The list is compiled into this script, so no file has to be watched. Without any `rerun-if` line, Cargo would watch all
    // files of the package by their times, and compile the program again in each fresh clone.
    println!("cargo::rerun-if-env-changed=RUSTC_LINKER");
    let variable = |name| env::var(name).unwrap_or_default();
    // The default linkers on Linux, LLD and GNU ld, support `INSERT`; mold and gold do not.
    let flags = variable("CARGO_ENCODED_RUSTFLAGS");
    let has_other_linker = !variable("RUSTC_LINKER").is_empty() || flags.contains("link");
    if variable("PROFILE") != "release" || variable("CARGO_CFG_TARGET_OS") != "linux" || has_other_linker {
        return Ok(());
    }
    let mut script = String::from("SECTIONS { .text.startup_functions : {\n");
    for group in FUNCTIONS.split("\n\n") {
        let mut all = Vec::new();
        let mut by_crate = BTreeMap::<_, Vec<_>>::new();
        for mut words in group.lines().filter(|line| !line.starts_with('#')).map(str::split_whitespace) {
            let Some(prefix) = words.next() else { continue };
            let sections = format!(".text.{prefix}* .text.unlikely.{prefix}*");
            for name in words {
                by_crate.entry(name).or_default().push(sections.clone());
            }
            all.push(sections);
        }
        // The name of an object file has that of its crate. The first matching rule places a section.
        for (name, sections) in by_crate {
            let _ = writeln!(script, "*.{name}.*({})", sections.join("\n"));
        }
        if !all.is_empty() {
            let _ = writeln!(script, "*({})", all.join("\n"));
        }
    }
    script.push_str("} } INSERT BEFORE .text;\n");
    let path = format!("{}/startup-functions.ld", variable("OUT_DIR"));
    fs::write(&path, script)?;
    println!("cargo::rustc-link-arg-bins=-T{path}");
    Ok(())
}
