// SPDX-License-Identifier: Apache-2.0
//! Paths of the programs that tests start. `tools/setup/tool` builds some of them if they are missing; the others belong
//! to the operating system.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
pub use odradek_harness::tool as built;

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

/// The path of a program of the operating system, in PATH or in a folder for system programs.
pub fn system(name: &str) -> Result<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path)
        .chain(["/usr/sbin", "/sbin", "/usr/local/sbin"].map(PathBuf::from))
        .map(|folder| folder.join(name))
        .find(|candidate| candidate.is_file())
        .with_context(|| format!("{name} is not installed: run tools/setup/install kubernetes"))
}
