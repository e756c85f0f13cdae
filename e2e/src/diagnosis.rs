// SPDX-License-Identifier: Apache-2.0
//! Saves the state of a cluster after a failure: resources, events, descriptions, and the logs of pods and
//! components. If a part is not available, its file has the error.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use serde_json::Value;

use crate::artifacts::{copy_files, new_folder, save_logs};
use crate::cluster::Cluster;

/// Timeout for all requests to the API server, which may be the component that failed.
const TIMEOUT: Duration = Duration::from_mins(3);
const REQUEST_TIMEOUT: &str = "--request-timeout=20s";
/// Lines of each pod's log: a few megabytes, and more than a scenario's pod writes.
const TAIL: &str = "--tail=20000";

/// File names, and the kubectl arguments that print their content.
const REPORTS: [(&str, &[&str]); 6] = [
    ("events.txt", &["get", "events", "-A", "--sort-by=.lastTimestamp"]),
    (
        "objects.txt",
        &["get", "nodes,pods,statefulsets,deployments,services,endpointslices,pvc,pv,leases", "-A", "-o", "wide"],
    ),
    ("objects.yaml", &["get", "pods,statefulsets,deployments,services,pvc,pv,leases,configmaps", "-A", "-o", "yaml"]),
    ("odradek.txt", &["get", "odradek", "-A", "-o", "wide"]),
    ("odradek.yaml", &["get", "odradek", "-A", "-o", "yaml"]),
    ("describe.txt", &["describe", "nodes,pods", "-A"]),
];

/// Saves the state of the cluster into a new folder in `E2E_ARTIFACTS`, or in `target/e2e-failures` of the
/// checkout, and returns the path.
pub async fn save(cluster: &Cluster, name: &str) -> Result<PathBuf> {
    let folder = new_folder(name)?;
    if let Some(own) = cluster.folder() {
        save_logs(own, cluster.component_logs(), &folder)?;
    }
    if let Some(kind) = cluster.kind()
        && let Err(error) = kind.export_logs(&folder.join("nodes")).await
    {
        fs::write(folder.join("nodes-incomplete.txt"), format!("{error:#}\n"))?;
    }
    let requests = async {
        for (file, arguments) in REPORTS {
            fs::write(folder.join(file), kubectl(cluster, arguments).await)?;
        }
        if cluster.folder().is_none() {
            save_pod_logs(cluster, &folder.join("pods")).await?;
        }
        anyhow::Ok(())
    };
    if let Ok(outcome) = tokio::time::timeout(TIMEOUT, requests).await {
        outcome?;
    } else {
        fs::write(folder.join("incomplete.txt"), format!("Not all requests were answered within {TIMEOUT:?}.\n"))?;
    }
    Ok(folder)
}

/// Copies folders, with their new names, into a new folder, and returns its path.
pub fn save_folders(name: &str, folders: &[(&str, &Path)]) -> Result<PathBuf> {
    let folder = new_folder(name)?;
    for (part, from) in folders {
        copy_files(from, &folder.join(part))?;
    }
    Ok(folder)
}

/// The output of kubectl, or its error.
async fn kubectl(cluster: &Cluster, arguments: &[&str]) -> String {
    let arguments: Vec<&str> = arguments.iter().copied().chain([REQUEST_TIMEOUT]).collect();
    cluster.kubectl(arguments).await.unwrap_or_else(|error| format!("{error:#}\n"))
}

/// Saves the logs of all containers and of their previous instances, for nodes whose files are not on this machine.
async fn save_pod_logs(cluster: &Cluster, folder: &Path) -> Result<()> {
    fs::create_dir_all(folder)?;
    let Ok(pods) = serde_json::from_str::<Value>(&kubectl(cluster, &["get", "pods", "-A", "-o", "json"]).await) else {
        return Ok(());
    };
    for pod in pods["items"].as_array().into_iter().flatten() {
        let [name, namespace] = ["name", "namespace"].map(|field| pod["metadata"][field].as_str().unwrap_or_default());
        let containers = pod["status"]["containerStatuses"].as_array();
        let restarted = containers.into_iter().flatten().any(|container| container["restartCount"] != 0);
        let mut text =
            kubectl(cluster, &["logs", name, "-n", namespace, "--all-containers", "--prefix", "--timestamps", TAIL])
                .await;
        if restarted {
            text += "\n--- before the last restart:\n";
            let before = ["logs", name, "-n", namespace, "--all-containers", "--prefix", "--previous", TAIL];
            text += &kubectl(cluster, &before).await;
        }
        fs::write(folder.join(format!("{namespace}_{name}.log")), text)?;
    }
    Ok(())
}
