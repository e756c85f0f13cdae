// SPDX-License-Identifier: Apache-2.0
//! The actions on the Capture.

use anyhow::{Context as _, Result, ensure};
use kube::api::DeleteParams;
use serde_json::json;

use super::{World, delete_params, retry, until_deleted};
use crate::histories::actions::CaptureAction;
use crate::histories::inventory;
use crate::histories::resources::{CAPTURE, CAPTURE_POD, EVENTS, Kind, MANUAL, Namespace, describe, state};
use crate::histories::specs;

impl World {
    pub(super) async fn change_capture(&mut self, action: CaptureAction) -> Result<()> {
        let captures = self.namespaces.of(Kind::Capture, Namespace::Tenant);
        match action {
            CaptureAction::Pause(is_paused) => {
                drop(captures.patch(CAPTURE, json!({"spec": {"paused": is_paused}})).await?);
            }
            CaptureAction::Change => {
                let capture = captures.get(CAPTURE).await?.context("no Capture")?;
                let interval = if capture["spec"]["interval"] == "1s" { "2s" } else { "1s" };
                captures.patch(CAPTURE, json!({"spec": {"interval": interval}})).await?;
            }
            CaptureAction::Credentials(credentials) => {
                self.write_credentials(Namespace::Tenant, CAPTURE, credentials).await?;
            }
            CaptureAction::DeleteToken => {
                self.secrets(Namespace::Tenant)
                    .delete(&format!("{CAPTURE_POD}-status"), &DeleteParams::default())
                    .await?;
            }
            CaptureAction::Recreate(cascade) => {
                let saved = captures.get(CAPTURE).await?.context("no Capture")?;
                captures.delete(CAPTURE, &delete_params(cascade)).await?;
                until_deleted(&captures, CAPTURE).await?;
                captures.create(CAPTURE, &saved).await?;
            }
            CaptureAction::ReplaceTopic => {
                self.settle().await?;
                inventory::run_command(&self.namespaces, &["topic", "delete", EVENTS, "--yes"], String::new()).await?;
                self.rows.needs_record = true;
                self.settle().await?;
                Box::pin(self.follow_capture("TableStopped")).await?;
            }
        }
        Ok(())
    }

    /// None of these Captures may get a User.
    pub(super) async fn capture_foreign_names(&self, name: &str) -> Result<()> {
        let [captures, users] = [Kind::Capture, Kind::User].map(|kind| self.namespaces.of(kind, Namespace::Tenant));
        for (number, (field, value)) in [
            ("topics", json!([{"name": MANUAL, "value": "Bytes"}])),
            ("groupId", json!(MANUAL)),
            ("acls", json!([specs::may_read(MANUAL)])),
        ]
        .into_iter()
        .enumerate()
        {
            let (name, mut spec) = (format!("e-{name}-{number}"), specs::capture(&self.namespaces)["spec"].take());
            spec[field] = value;
            let status = json!({"groupId": MANUAL, "tables": [{"topic": MANUAL, "state": "Running"}]});
            self.forge(Kind::Capture, &name, spec, status).await?;
            retry(async || {
                let found = captures.get(&name).await?.context("no Capture")?;
                ensure!(state(&found) == "NameNotAllowed", "{}", describe(&found));
                ensure!(found["status"]["tables"][0]["state"] == "Unknown", "the forged status stays: {found}");
                Ok(())
            })
            .await?;
            ensure!(users.get(&format!("{name}-capture")).await?.is_none(), "spec.{field} has got its User");
        }
        Ok(())
    }
}
