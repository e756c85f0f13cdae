// SPDX-License-Identifier: Apache-2.0
//! The actions on the Connect and its Connectors.

use anyhow::Result;
use kube::api::DeleteParams;
use serde_json::json;

use super::{World, retry};
use crate::histories::actions::ConnectAction;
use crate::histories::checks::connect::call_worker;
use crate::histories::resources::{CONNECT, Kind, Namespace, SINKS};
use crate::histories::specs;

impl World {
    pub(super) async fn change_connect(&mut self, action: ConnectAction) -> Result<()> {
        let [connects, connectors] =
            [Kind::Connect, Kind::Connector].map(|kind| self.namespaces.of(kind, Namespace::Tenant));
        let kubelet = &self.kubelets[&Namespace::Tenant];
        let sink = |name, state| specs::sink(&kubelet.path(name).display().to_string(), state);
        match action {
            ConnectAction::Pause(is_paused) => {
                drop(connects.patch(CONNECT, json!({"spec": {"paused": is_paused}})).await?);
            }
            ConnectAction::ApplySink(number, state) => {
                let name = SINKS[number];
                if connectors.patch(name, sink(name, state)).await?.is_none() {
                    connectors.create(name, &sink(name, state)).await?;
                }
            }
            ConnectAction::PauseSink(number) => {
                drop(connectors.patch(SINKS[number], json!({"spec": {"paused": true}})).await?);
            }
            ConnectAction::DeleteSink(number) => connectors.delete(SINKS[number], &DeleteParams::default()).await?,
            ConnectAction::TakeOverSink => {
                let (name, mut resource) = (SINKS[2], sink(SINKS[2], "Running"));
                let mut config = resource["spec"]["config"].clone();
                config["connector.class"] = resource["spec"]["class"].clone();
                config["consumer.override.group.id"] = json!(format!("{CONNECT}.by-hand"));
                let request = format!("PUT /connectors/{name}/config");
                retry(async || call_worker(kubelet, &request, &config.to_string()).await).await?;
                retry(async || self.deliveries.check_delivered(name, &self.namespaces, kubelet).await).await?;
                resource["metadata"] = json!({"annotations": {"odradek.dev/take-over": "true"}});
                connectors.create(name, &resource).await?;
            }
        }
        Ok(())
    }
}
