// SPDX-License-Identifier: Apache-2.0
//! Runs kubectl, and reads manifests.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use odradek_e2e::control_plane::ControlPlane;
use odradek_e2e::{command, tools};
use odradek_harness::checkout;
use serde_json::Value;
use tokio::process::Command;

use crate::support::{PATIENCE, until};

/// Timeout of a program: more than that of `kubectl wait`, whose error names the object.
pub(crate) const PROGRAM_TIMEOUT: Duration = PATIENCE.saturating_mul(2);

/// A path in `manifests/gitops`.
pub(crate) fn gitops(path: &str) -> PathBuf {
    checkout().join("manifests/gitops").join(path)
}

/// The documents of a YAML stream.
pub(crate) fn objects(yaml: &str) -> Vec<Value> {
    let mut objects: Vec<Value> = serde_yaml::from_multiple(yaml).unwrap();
    objects.retain(|object| !object.is_null());
    objects
}

/// The documents of a YAML file.
pub(crate) fn read(path: &Path) -> Vec<Value> {
    objects(&std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display())))
}

/// The elements of a JSON array; none for other values.
pub(crate) fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// The objects that Kustomize builds from a folder.
pub(crate) async fn kustomize(folder: &Path) -> Vec<Value> {
    let mut kubectl = Command::new(tools::kubernetes("kubectl").unwrap());
    kubectl.arg("kustomize").arg(folder);
    objects(&command::output(kubectl, PROGRAM_TIMEOUT).await.unwrap())
}

/// Runs kubectl in the root of the repository. The words of `line` are its arguments.
pub(crate) async fn kubectl(plane: &ControlPlane, line: &str) -> Result<String> {
    let mut kubectl = Command::new(tools::kubernetes("kubectl")?);
    kubectl.arg("--kubeconfig").arg(plane.kubeconfig());
    kubectl.arg("--cache-dir").arg(plane.kubeconfig().with_file_name("kubectl-cache"));
    kubectl.args(line.split_whitespace()).current_dir(checkout()).env_remove("KUBECTL_EXTERNAL_DIFF");
    command::output(kubectl, PROGRAM_TIMEOUT).await
}

/// Waits until kubectl can use all custom resources. `kubectl wait` fails for a definition that has no conditions yet.
pub(crate) async fn wait_for_definitions(plane: &ControlPlane) {
    let names = kubectl(plane, "get crd -o jsonpath={.items[*].metadata.name}").await.unwrap();
    let list = format!("get --all-namespaces {}", names.replace(' ', ","));
    until(&list, async || kubectl(plane, &list).await.ok()).await;
}
