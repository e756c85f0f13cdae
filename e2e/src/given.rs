// SPDX-License-Identifier: Apache-2.0
//! The cluster of `E2E_KUBECONFIG`, whose nodes and network are elsewhere. Objects that scenarios create there
//! have a label, and are deleted at the end or before the next run. Other objects are never changed.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use odradek_crds::Kind;
use serde_json::Value;
use tokio::process::Command;

use crate::command::output;
use crate::namespaces::{OPERATOR_NAMESPACE, TEST_LABEL, scenario_namespaces};
use crate::tools;

/// Timeout for deleting a namespace, whose pods have a grace period of up to two minutes.
const TIMEOUT: Duration = Duration::from_mins(4);

/// A given cluster.
#[derive(Debug)]
pub struct GivenCluster {
    kubeconfig: PathBuf,
}

impl GivenCluster {
    /// Removes what a killed run left there. Fails if Odradek is installed, but not by a test.
    pub async fn prepare(kubeconfig: &Path) -> Result<Self> {
        ensure!(
            kubeconfig.is_absolute(),
            "E2E_KUBECONFIG has to be an absolute path, not {}, since tests run in another folder",
            kubeconfig.display()
        );
        let given = Self { kubeconfig: kubeconfig.to_owned() };
        let namespace = given.get(&["namespace", OPERATOR_NAMESPACE]).await?;
        let definitions =
            given.get(&["customresourcedefinitions", "--field-selector", "metadata.name=clusters.odradek.dev"]).await?;
        let installed = !namespace.is_null() || definitions["items"].as_array().is_some_and(|list| !list.is_empty());
        ensure!(
            !installed || is_from_test(&namespace),
            "the cluster of E2E_KUBECONFIG has Odradek, which the scenarios would change: use another cluster"
        );
        if installed {
            given.clean().await?;
        }
        Ok(given)
    }

    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// Removes all objects that scenarios and `product::install` created.
    pub async fn clean(&self) -> Result<()> {
        // The operator still runs, so that it can remove its finalizers.
        let selector = scenario_namespaces();
        self.kubectl(&["delete", "namespaces", "--selector", &selector, "--timeout=180s"]).await?;
        for release in ["odradek-operator", "odradek-crds"] {
            let mut command = Command::from(tools::helm(&self.kubeconfig)?);
            command.args(["uninstall", release, "--namespace", OPERATOR_NAMESPACE, "--ignore-not-found", "--wait"]);
            output(command, TIMEOUT).await?;
        }
        // Helm keeps the definitions, so that an uninstall deletes no data. The namespace is last, since its label
        // marks all of this as created by tests.
        self.kubectl(
            &[
                &["delete", "customresourcedefinitions", "--ignore-not-found", "--timeout=60s"],
                &Kind::ALL.map(Kind::resource)[..],
            ]
            .concat(),
        )
        .await?;
        self.kubectl(&["delete", "namespace", OPERATOR_NAMESPACE, "--ignore-not-found", "--timeout=180s"]).await?;
        Ok(())
    }

    /// The output of `kubectl get`; null if it finds nothing.
    async fn get(&self, what: &[&str]) -> Result<Value> {
        let text = self.kubectl(&[&["get", "--ignore-not-found", "--output", "json"], what].concat()).await?;
        if text.trim().is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_str(&text).context("parsing the output of kubectl")
    }

    async fn kubectl(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(tools::kubectl()?);
        command.env("KUBECONFIG", &self.kubeconfig).args(arguments);
        output(command, TIMEOUT).await
    }
}

fn is_from_test(namespace: &Value) -> bool {
    !namespace["metadata"]["labels"][TEST_LABEL].is_null()
}
