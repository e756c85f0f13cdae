// SPDX-License-Identifier: Apache-2.0
//! Actions that let a change wait for a maintenance window, and that end the wait.

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::jiff::Timestamp;
use serde_json::json;

use super::{World, retry};
use crate::histories::actions::WaitEnd;
use crate::histories::resources::{Kind, Namespace, POD, ROOT, UNKNOWN_ZONE, uid};
use crate::histories::specs::{maintenance, minutes_from_now};

impl World {
    /// Closes the window for twelve hours. Then replaces a super user, which must not wait, and changes the memory of the broker.
    pub(super) async fn defer_change(&mut self, is_zone_known: bool) -> Result<()> {
        self.settle().await?;
        let opens = minutes_from_now(12 * 60);
        let mut windows = maintenance(opens);
        if !is_zone_known {
            windows["timeZone"] = json!(UNKNOWN_ZONE);
        }
        if self.home().resources.cluster["spec"]["authorization"].is_object() {
            let names = json!(["ANONYMOUS", format!("deputy-{}", self.counter), ROOT]);
            let patch = json!({"spec": {"maintenance": windows, "authorization": {"superUsers": names}}});
            self.patch_cluster(Namespace::Home, patch).await?;
            self.settle().await.context("after a change of the super users")?;
            let reported = &self.home().resources.cluster["status"]["authorization"];
            let expected = json!({"enforcedBy": "AllBrokers", "superUsers": names});
            ensure!(*reported == expected, "the status says that the brokers have {reported} instead of {expected}");
        }
        let pod = self.namespaces.home(Kind::Pod).get(POD).await?.context("no pod")?;
        let resources = json!({"requests": {"memory": format!("{}Mi", 300 + self.counter)}});
        self.patch_cluster(Namespace::Home, json!({"spec": {"maintenance": windows, "resources": resources}})).await?;
        self.home().deferred_pod = Some(uid(&pod).to_owned());
        self.settle().await?;
        let reported = &self.home().resources.cluster["status"]["maintenance"]["windowStart"];
        let expected = json!(is_zone_known.then(|| opens.to_string()));
        ensure!(*reported == expected, "the status says that the window opens at {reported} instead of {expected}");
        Ok(())
    }

    /// Lets the deferred change happen, and removes the windows afterwards.
    pub(super) async fn end_wait(&mut self, end: WaitEnd) -> Result<()> {
        self.settle().await?;
        let Some(deferred) = self.home().deferred_pod.take() else { return Ok(()) };
        self.home().may_restart = true;
        let removal = json!({"spec": {"maintenance": null}});
        let mut earliest = Timestamp::UNIX_EPOCH;
        match end {
            WaitEnd::Request => self.annotate_cluster("odradek.dev/restart", &self.counter.to_string()).await?,
            WaitEnd::Removal => self.patch_cluster(Namespace::Home, removal.clone()).await?,
            WaitEnd::Clock => {
                earliest = minutes_from_now(1);
                self.patch_cluster(Namespace::Home, json!({"spec": {"maintenance": maintenance(earliest)}})).await?;
            }
        }
        let pods = self.namespaces.home(Kind::Pod);
        let next =
            retry(async || pods.get(POD).await?.filter(|pod| uid(pod) != deferred).context("the change still waits"));
        let created: Timestamp = next.await?["metadata"]["creationTimestamp"].as_str().context("no time")?.parse()?;
        ensure!(created >= earliest, "the broker was restarted at {created}, before the window opened at {earliest}");
        self.settle().await?;
        self.patch_cluster(Namespace::Home, removal).await?;
        self.settle().await
    }
}
