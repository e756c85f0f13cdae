// SPDX-License-Identifier: Apache-2.0
//! Finds the checkout, and finds or builds its binaries and the tools of tests.

use crate::process::wait_with_deadline;
use anyhow::{Context, Result, anyhow, bail, ensure};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

/// The longest build takes 7 minutes on 2 cores, and may have to wait for another process's build.
const BUILD_TIMEOUT: Duration = Duration::from_mins(30);

/// The root of the repository. It is found at run time, since checkouts may share a build folder.
///
/// # Panics
/// Neither `CARGO_MANIFEST_DIR` nor, without that variable, the working folder is in a checkout.
pub fn checkout() -> &'static Path {
    static ROOT: LazyLock<PathBuf> = LazyLock::new(|| {
        let start = std::env::var_os("CARGO_MANIFEST_DIR")
            .map_or_else(|| std::env::current_dir().unwrap_or_default(), PathBuf::from);
        let root = start.ancestors().find(|folder| folder.join("tests/harness/Cargo.toml").is_file());
        root.unwrap_or_else(|| panic!("{} is not in a checkout of Odradek", start.display())).to_owned()
    });
    &ROOT
}

/// The path that `tools/setup/tool` prints, after it has downloaded or built a missing tool.
pub fn tool(name: &str) -> Result<PathBuf> {
    static KNOWN: Mutex<BTreeMap<String, PathBuf>> = Mutex::new(BTreeMap::new());
    // Locked during the build, so that other threads wait for it.
    let mut known = KNOWN.lock();
    if let Some(path) = known.get(name) {
        return Ok(path.clone());
    }
    let mut printed_to = tempfile::tempfile()?;
    let mut command = Command::new(checkout().join("tools/setup/tool"));
    // Standard error shows the progress.
    command.arg(name).stdin(Stdio::null()).stdout(printed_to.try_clone()?).stderr(Stdio::inherit());
    let mut child = command.spawn().context("running tools/setup/tool")?;
    let status = wait_with_deadline(&mut child, BUILD_TIMEOUT, "tools/setup/tool")?;
    ensure!(status.success(), "tools/setup/tool {name}: {status}");
    let mut path = String::new();
    printed_to.rewind()?;
    printed_to.read_to_string(&mut path).context("reading the output of tools/setup/tool")?;
    let path = PathBuf::from(path.trim_end());
    ensure!(path.is_absolute(), "tools/setup/tool {name} printed {}, which is not a path", path.display());
    known.insert(name.to_owned(), path.clone());
    Ok(path)
}

/// The `odradek` binary: `ODRADEK_BIN`, or built by cargo.
pub(crate) fn odradek() -> Result<PathBuf> {
    program("odradek", "ODRADEK_BIN")
}

/// The `odradek-broker` binary: `ODRADEK_BROKER_BIN`, or built by cargo.
pub(crate) fn odradek_broker() -> Result<PathBuf> {
    program("odradek-broker", "ODRADEK_BROKER_BIN")
}

/// The binary of the package `name`: the path in the environment `variable`, or built once by cargo, with the
/// profile and target folder of the running program.
///
/// # Errors
/// The path is not a file, or cargo fails. Later calls return the same error.
pub fn program(name: &'static str, variable: &str) -> Result<PathBuf> {
    static FOUND: Mutex<BTreeMap<&str, Result<PathBuf, String>>> = Mutex::new(BTreeMap::new());
    let mut found = FOUND.lock();
    let program = found.entry(name).or_insert_with(|| find_or_build(name, variable).map_err(|e| format!("{e:#}")));
    program.clone().map_err(|error| anyhow!("binary {name}: {error}"))
}

fn find_or_build(name: &str, variable: &str) -> Result<PathBuf> {
    if let Some(path) = std::env::var_os(variable) {
        let path = PathBuf::from(path);
        ensure!(path.is_file(), "{variable} is {}, which is not a file", path.display());
        return Ok(path);
    }
    // target/PROFILE/PROGRAM, or target/PROFILE/build/PACKAGE/HASH/out/PROGRAM for tests.
    let program = std::env::current_exe()?;
    let mut folder = program.parent().context("a program is in a folder")?;
    if folder.ends_with("out") {
        folder = folder.ancestors().nth(4).context("a test is below the folder of a profile")?;
    }
    let profile = match folder.file_name().and_then(|name| name.to_str()) {
        Some("debug") => "dev",
        Some(name) => name,
        None => bail!("{} is not in the folder of a cargo profile", program.display()),
    };
    let target = folder.parent().context("a profile's folder is in a folder")?;
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    // The selection of `build_programs` in tools/checks/build.sh has the features of a plain `cargo test`, among them the
    // planted bugs. So Cargo finds the program that it has just built, and compiles nothing again.
    let selection: &[&str] = if profile == "dev" { &["--workspace", "--test", "tree"] } else { &["--package", name] };
    let output = Command::new(cargo)
        .arg("build")
        .args(selection)
        .args(["--quiet", "--bin", name, "--profile", profile, "--target-dir"])
        .arg(target)
        .current_dir(checkout())
        .output()
        .context("running cargo")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(folder.join(name))
}
