// SPDX-License-Identifier: Apache-2.0
//! The hostile tenant writes the longest value of every field that the operator sends to the brokers. Only its own resources may
//! fail, and no resource may blame the brokers, which are healthy.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use kube::api::DeleteParams;
use serde_json::{Value, json};

use super::{QUIET_TIME, World, retry};
use crate::histories::extremes::LONGEST;
use crate::histories::resources::{CLUSTER, HOSTILE, Kind, Namespace, Objects, describe, state};

/// Much shorter than the time for which the operator remembers an outage of the brokers.
const TOUCH_INTERVAL: Duration = Duration::from_millis(100);

impl World {
    pub(super) async fn write_longest_values(&self) -> Result<()> {
        let [home, tenant] = [Namespace::Home, Namespace::Tenant].map(|namespace| self.namespaces.name(namespace));
        let (mut written, mut oversized) = (Vec::new(), Vec::new());
        for (number, extreme) in LONGEST.iter().enumerate() {
            // This prefix has no limits, which would keep some of the values from the brokers.
            let name = extreme.patch["metadata"]["name"].as_str().map_or(format!("e-long-{number}"), str::to_owned);
            if extreme.create(&self.namespaces.client, &tenant, &name, &home).await? {
                let kind = match extreme.kind {
                    odradek_crds::Kind::Topic => Kind::Topic,
                    odradek_crds::Kind::Group => Kind::Group,
                    _ => Kind::User,
                };
                let list = if extreme.has_oversized_setting() { &mut oversized } else { &mut written };
                list.push((self.namespaces.of(kind, Namespace::Tenant), name));
            }
        }
        ensure!(!written.is_empty() && !oversized.is_empty(), "the API server has rejected the attack");
        tokio::select! {
            result = keep_touching(&oversized) => result?,
            result = self.create_unrelated_topic() => result.context("the Topic of another team")?,
        }
        for (objects, name) in &oversized {
            let found = reconciled(objects, name).await?;
            let names_field = state(&found) == "InvalidConfig" && describe(&found).contains("spec.config[");
            ensure!(names_field, "the status does not name the field: {}", describe(&found));
        }
        for (objects, name) in &written {
            reconciled(objects, name).await?;
        }
        Ok(())
    }

    async fn create_unrelated_topic(&self) -> Result<()> {
        let (topics, name) = (self.namespaces.home(Kind::Topic), "e-unrelated");
        // Lets the attack take effect first.
        tokio::time::sleep(QUIET_TIME).await;
        // The label hides the Topic from the other checks.
        let topic = json!({"metadata": {"labels": {HOSTILE: ""}}, "spec": {"clusterRef": {"name": CLUSTER}}});
        topics.create(name, &topic).await?;
        let found = reconciled(&topics, name).await?;
        ensure!(state(&found) == "Ready", "{}", describe(&found));
        topics.delete(name, &DeleteParams::default()).await
    }
}

/// Triggers reconciliations of these resources. Returns only after an error.
async fn keep_touching(resources: &[(Objects, String)]) -> Result<()> {
    for round in 0_u64.. {
        for (objects, name) in resources {
            objects.patch(name, json!({"metadata": {"annotations": {"round": round.to_string()}}})).await?;
        }
        tokio::time::sleep(TOUCH_INTERVAL).await;
    }
    Ok(())
}

/// Waits for the status of a resource, and fails if it blames the brokers.
async fn reconciled(objects: &Objects, name: &str) -> Result<Value> {
    let found = retry(async || {
        let found = objects.get(name).await?.context("the resource is gone")?;
        // On a busy machine, even healthy brokers can be late.
        ensure!(state(&found) != "Outdated" && !describe(&found).contains("timed out"), "{}", describe(&found));
        Ok(found)
    });
    match found.await? {
        found if state(&found) == "BrokersUnreachable" => bail!("healthy brokers are blamed: {}", describe(&found)),
        found => Ok(found),
    }
}
