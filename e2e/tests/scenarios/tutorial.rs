// SPDX-License-Identifier: Apache-2.0
//! The tutorial for Kubernetes from the step after `make kind`, and the examples of `odradek --help` that need an operator.

use anyhow::{Result, ensure};
use odradek_e2e::cluster::Cluster;
use odradek_e2e::documented::DocumentedCommands;
use odradek_e2e::product;
use odradek_harness::documented::{KUBERNETES_COMMANDS, help_examples};
use odradek_harness::{checkout, program};

pub(crate) const NAMESPACE: &str = "tutorial";
/// The namespace that the examples name.
pub(crate) const HELP_NAMESPACE: &str = "shop";
const PAGE: &str = "tutorials/kubernetes.md";
/// The listener that `tools/kind/up` adds. A node has these ports on 127.0.0.1 too.
const WITH_HOST_LISTENER: &str = "  listeners:
  - name: host
    port: 9094
    type: nodeport
    tls: true
    authentication: {type: scram-sha-512}
    configuration: {advertisedHostTemplate: 127.0.0.1, bootstrap: {nodePort: 30010}}
";

pub(crate) async fn the_tutorial_for_kubernetes_runs(cluster: &Cluster) -> Result<()> {
    let commands = apply_samples(cluster, NAMESPACE, &[("  listeners:\n", WITH_HOST_LISTENER)]).await?;
    commands.run_text("mkdir -p target/kind; cp \"$KUBECONFIG\" target/kind/kubeconfig").await?;
    let mut exports = String::new();
    for step in commands.steps() {
        if !step.commands.lines().all(|line| line.starts_with("make ")) {
            step.check_output(&commands.run_text(&format!("{exports}{}", step.commands)).await?)?;
            exports.extend(step.commands.split_inclusive('\n').filter(|line| line.starts_with("export ")));
        }
    }
    Ok(())
}

pub(crate) async fn the_help_examples_for_kubernetes_run(cluster: &Cluster) -> Result<()> {
    let names = [("orders-app", "billing"), ("orders", "payments"), ("demo", "orders")];
    let commands = apply_samples(cluster, HELP_NAMESPACE, &names).await?;
    let odradek = program("odradek", "ODRADEK_BIN")?;
    for name in KUBERNETES_COMMANDS {
        for example in help_examples(&odradek, &[name])? {
            if example.ends_with("--watch") {
                let printed = commands.run_text(&format!("timeout 15 {example} || [ $? = 124 ]")).await?;
                ensure!(printed.contains("Cluster orders"), "{example}: {printed}");
            } else {
                commands.run_text(&example).await?;
            }
        }
    }
    Ok(())
}

/// Applies `manifests/samples` as `make kind` does, with these texts replaced, and waits until the resources are ready.
async fn apply_samples(cluster: &Cluster, namespace: &str, edits: &[(&str, &str)]) -> Result<DocumentedCommands> {
    cluster.apply(&product::namespace_manifest(namespace)).await?;
    let commands = DocumentedCommands::new(cluster, PAGE, namespace).await?;
    commands.install_clients(cluster)?;
    for kind in ["cluster", "topic", "user"] {
        let sample = std::fs::read_to_string(checkout().join(format!("manifests/samples/{kind}.yaml")))?
            .replace("metadata:\n", &format!("metadata:\n  namespace: {namespace}\n"))
            // Replicas move; see `product::cluster_manifest_with_file_systems`.
            .replace("size: 1Gi", "size: 1000Mi");
        cluster.apply(&edits.iter().fold(sample, |sample, (old, new)| sample.replace(old, new))).await?;
    }
    commands.run_text("kubectl wait odc,odt,odu --all --for=condition=Ready --timeout=5m").await?;
    Ok(commands)
}
