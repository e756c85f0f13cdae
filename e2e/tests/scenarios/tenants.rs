// SPDX-License-Identifier: Apache-2.0
//! The guide "Offer Kafka to other teams", with its installation of an operator that is limited to two namespaces.

use anyhow::{Result, ensure};
use odradek_e2e::cluster::Cluster;
use odradek_e2e::documented::DocumentedCommands;
use odradek_e2e::product::{self, OPERATOR_NAMESPACE};
use odradek_e2e::{diagnosis, network};
use odradek_harness::certificates::Ca;
use odradek_harness::tokens::{SigningKey, TokenProvider};

pub(crate) async fn the_guide_for_tenants_runs(cluster: &Cluster) -> Result<()> {
    // Two operators must not watch the same namespace.
    uninstall(cluster, "odradek-operator").await?;
    let outcome = follow_guide(cluster).await;
    // The log of the guide's operator is deleted with its pod.
    if outcome.is_err()
        && let Ok(folder) = diagnosis::save(cluster, "tenants").await
    {
        println!("logs, events and resources of the guide: {}", folder.display());
    }
    outcome.and(restore_operator(cluster).await)
}

async fn follow_guide(cluster: &Cluster) -> Result<()> {
    cluster.import(&product::image_archive("odradek", product::VERSION)?).await?;
    let commands = DocumentedCommands::new(cluster, "guides/tenants.md", "default").await?;
    commands.install_clients(cluster)?;
    commands.install_helm()?;
    let ca = Ca::new("company")?;
    let provider = TokenProvider::start_on(network::HOST, Some(&ca), SigningKey::rsa("only")?)?;
    let ca_file = provider.folder().join("ca.crt");
    std::fs::write(&ca_file, ca.pem())?;
    let (issuer, ca_file) = (&provider.issuer, ca_file.display());
    // `odradek login` stores its tokens in the last directory.
    let variables = format!("export REGISTRY=localhost ISSUER={issuer} ISSUER_CA={ca_file} XDG_STATE_HOME=$PWD/state");
    for step in commands.steps() {
        step.check_output(&commands.run_text(&format!("{variables}\n{}", step.commands)).await?)?;
    }
    let tenant = "--as alice --as-group team-a";
    let operator = "--as system:serviceaccount:odradek-system:odradek";
    for (account, request, expected) in [
        // `odradek client-files` needs these two, and has run as the administrator.
        (tenant, "get secrets -n team-a", "yes"),
        (tenant, "get clusters.odradek.dev -n kafka", "yes"),
        (tenant, "patch topics.odradek.dev --subresource status -n team-a", "no"),
        (tenant, "create clusters.odradek.dev -n team-a", "no"),
        (tenant, "create users.odradek.dev -n kafka", "no"),
        (operator, "create pods -n kafka", "yes"),
        (operator, "create pods -n kube-system", "no"),
    ] {
        let answer = commands.run_text(&format!("kubectl auth can-i {request} {account} || true")).await?;
        ensure!(answer.starts_with(expected), "{request} {account}: {answer}");
    }
    Ok(())
}

/// Removes what the guide has created, and installs the operator of the other scenarios again.
async fn restore_operator(cluster: &Cluster) -> Result<()> {
    uninstall(cluster, "odradek").await?;
    cluster.kubectl(["delete", "namespaces", "kafka", "team-a", "--wait=false", "--ignore-not-found"]).await?;
    product::install_operator(cluster, product::VERSION).await
}

async fn uninstall(cluster: &Cluster, release: &str) -> Result<()> {
    cluster.helm(["uninstall", release, "--namespace", OPERATOR_NAMESPACE, "--ignore-not-found", "--wait"]).await?;
    Ok(())
}
