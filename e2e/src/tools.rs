// SPDX-License-Identifier: Apache-2.0
//! Paths of the programs that tests start. `tools/setup/tool` builds some of them if they are missing; the others belong
//! to the operating system.

use std::collections::BTreeMap;
use std::env;
use std::io::{Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use odradek_harness::{checkout, wait_with_deadline};
use parking_lot::Mutex;

/// The longest build takes 7 minutes on 2 cores, and may have to wait for that of another process.
const BUILD_TIMEOUT: Duration = Duration::from_mins(30);

/// Whether `E2E_CLUSTER` asks for kind instead of our own nodes.
pub fn uses_kind() -> Result<bool> {
    match env::var("E2E_CLUSTER").unwrap_or_default().as_str() {
        "kind" => Ok(true),
        "own" | "" => Ok(false),
        other => bail!("E2E_CLUSTER is {other:?}, and has to be kind or own"),
    }
}

/// The path of kubectl. With kind it comes from PATH, so that no component of Kubernetes has to be installed.
pub fn kubectl() -> Result<PathBuf> {
    if uses_kind()? { system("kubectl") } else { kubernetes("kubectl") }
}

/// A Helm command for the cluster of a kubeconfig. Helm comes from the same source as [`kubectl`].
pub fn helm(kubeconfig: &Path) -> Result<Command> {
    let mut command = Command::new(if uses_kind()? { system("helm")? } else { built("helm")? });
    // Variables such as HELM_KUBEAPISERVER override the kubeconfig.
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("HELM_KUBE")) {
        command.env_remove(name);
    }
    command.env("KUBECONFIG", kubeconfig);
    Ok(command)
}

/// The path of a Kubernetes component, such as `kube-apiserver`.
pub fn kubernetes(component: &str) -> Result<PathBuf> {
    Ok(built("kubernetes")?.join(component))
}

/// The path that `tools/setup/tool` prints, after it has downloaded or built a missing tool.
pub fn built(name: &str) -> Result<PathBuf> {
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

/// The path of a program of the operating system, in PATH or in a folder for system programs.
pub fn system(name: &str) -> Result<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path)
        .chain(["/usr/sbin", "/sbin", "/usr/local/sbin"].map(PathBuf::from))
        .map(|folder| folder.join(name))
        .find(|candidate| candidate.is_file())
        .with_context(|| format!("{name} is not installed: run tools/setup/install kubernetes"))
}
