// SPDX-License-Identifier: Apache-2.0
//! Records all versions of a `Cluster` resource, its pods and its ConfigMaps, and checks that the status never claims
//! `Ready=True` too early. Reads them as kubectl does. Must not depend on the operator's crates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::TryStreamExt as _;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams, WatchEvent, WatchParams};
use kube::{Client, ResourceExt};
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use tokio::task::JoinSet;

use crate::wait::until;

/// A status may describe a state that is this much older. The operator reads pods, asks the brokers, and then writes
/// the status; its calls have deadlines of seconds.
const STATUS_DELAY: Duration = Duration::from_secs(10);
/// The settings of scenarios that need no restart, so that no ConfigMap has them.
const DYNAMIC_SETTINGS: [&str; 1] = ["log.retention.ms"];
const CLUSTER_LABEL: &str = "odradek.dev/cluster";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Cluster,
    Pod,
    ConfigMap,
}

/// A version of an object, or its deletion.
#[derive(Clone, Debug)]
struct Version {
    /// The resource version. In one etcd they are rising numbers, which order the objects of all kinds.
    revision: u64,
    /// When the watch delivered the version.
    seen: Instant,
    kind: Kind,
    name: String,
    /// `None` after the deletion.
    object: Option<Value>,
}

/// The history of one Cluster. Watches it until it is dropped.
pub struct ClusterHistory {
    versions: Arc<Mutex<Vec<Version>>>,
    _watches: JoinSet<()>,
}

impl ClusterHistory {
    /// Starts with the present objects. The Cluster need not exist yet.
    pub async fn start(client: &Client, namespace: &str, name: &str) -> Result<Self> {
        let versions = Arc::<Mutex<Vec<Version>>>::default();
        let mut watches = JoinSet::new();
        let labels = format!("{CLUSTER_LABEL}={name}");
        let fields = format!("metadata.name={name}");
        for (kind, (group, version, plural), list) in [
            (Kind::Cluster, ("odradek.dev", "v1alpha1", "clusters"), ListParams::default().fields(&fields)),
            (Kind::Pod, ("", "v1", "pods"), ListParams::default().labels(&labels)),
            (Kind::ConfigMap, ("", "v1", "configmaps"), ListParams::default().labels(&labels)),
        ] {
            let kind_name = format!("{kind:?}");
            let resource =
                ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, &kind_name), plural);
            let api = Api::namespaced_with(client.clone(), namespace, &resource);
            let mut watch = Watch { api, kind, list, newest: 0, versions: Arc::clone(&versions) };
            watch.list().await.with_context(|| format!("listing {plural}"))?;
            watches.spawn(async move {
                // The watch ends regularly, and continues from the newest version.
                while let Ok(()) = watch.run().await {}
            });
        }
        Ok(Self { versions, _watches: watches })
    }

    /// Waits until the Cluster is ready with this generation of its spec or a later one. Returns when its status said
    /// so.
    pub async fn wait_until_ready(&self, generation: i64, limit: Duration) -> Result<Instant> {
        self.wait_for("the Cluster is ready", limit, |cluster| {
            is_ready(cluster) && cluster["metadata"]["generation"].as_i64() >= Some(generation)
        })
        .await
        .map(|(seen, _)| seen)
    }

    /// Waits until the newest version of the Cluster fulfils `condition`, and returns it and when it was seen.
    pub async fn wait_for(
        &self,
        what: &str,
        limit: Duration,
        condition: impl Fn(&Value) -> bool,
    ) -> Result<(Instant, Value)> {
        until(what, limit, async || {
            let versions = self.in_order();
            let newest = versions.iter().rev().find(|version| version.kind == Kind::Cluster);
            let newest = newest.context("there is no Cluster")?;
            let cluster = newest.object.as_ref().context("the Cluster is deleted")?;
            ensure!(condition(cluster), "{}", describe(cluster));
            Ok((newest.seen, cluster.clone()))
        })
        .await
    }

    /// Waits until all brokers are ready, after one of them was not at some time since `from`.
    pub async fn wait_until_recovered(&self, from: Instant, limit: Duration) -> Result<()> {
        until("the brokers are ready again", limit, async || {
            ensure!(self.most_unavailable_since(from) > 0, "all brokers have been ready all the time");
            let unavailable = self.most_unavailable_since(Instant::now());
            ensure!(unavailable == 0, "{unavailable} brokers are not ready");
            Ok(())
        })
        .await
    }

    /// The highest number of brokers that were not ready at the same time since `from`.
    pub fn most_unavailable_since(&self, from: Instant) -> usize {
        let versions = self.in_order();
        let mut state = State::default();
        let mut most = 0;
        for (position, version) in versions.iter().enumerate() {
            state.apply(version);
            let is_replaced_before = versions.get(position + 1).is_some_and(|next| next.seen < from);
            if !is_replaced_before {
                most = most.max(state.unavailable());
            }
        }
        most
    }

    /// The number of pods that were created since `from`.
    pub fn created_since(&self, from: Instant) -> usize {
        let versions = self.in_order();
        let pods = |is_old: bool| -> BTreeSet<&str> {
            let pods = versions.iter().filter(|version| version.kind == Kind::Pod && (version.seen < from) == is_old);
            pods.filter_map(|version| version.object.as_ref()?["metadata"]["uid"].as_str()).collect()
        };
        pods(false).difference(&pods(true)).count()
    }

    /// Checks every version of the status so far, and returns their number.
    ///
    /// # Errors
    /// A status said `Ready=True` although not all brokers had been ready with the spec of its generation.
    pub fn check(&self) -> Result<usize> {
        check(&self.in_order())
    }

    fn in_order(&self) -> Vec<Version> {
        let mut versions = lock(&self.versions).clone();
        versions.sort_by_key(|version| version.revision);
        versions
    }
}

fn lock(versions: &Mutex<Vec<Version>>) -> MutexGuard<'_, Vec<Version>> {
    versions.lock()
}

struct Watch {
    api: Api<DynamicObject>,
    kind: Kind,
    list: ListParams,
    newest: u64,
    versions: Arc<Mutex<Vec<Version>>>,
}

impl Watch {
    async fn list(&mut self) -> Result<()> {
        let list = self.api.list(&self.list).await?;
        for object in &list {
            self.record(object, false)?;
        }
        self.newest = list.metadata.resource_version.as_deref().unwrap_or_default().parse()?;
        Ok(())
    }

    async fn run(&mut self) -> Result<()> {
        let mut params = WatchParams::default().timeout(240);
        params.label_selector.clone_from(&self.list.label_selector);
        params.field_selector.clone_from(&self.list.field_selector);
        let Ok(events) = self.api.watch(&params, &self.newest.to_string()).await else {
            // The API server may be busy.
            tokio::time::sleep(Duration::from_millis(100)).await;
            return Ok(());
        };
        let mut events = std::pin::pin!(events);
        while let Ok(Some(event)) = events.try_next().await {
            match event {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => self.record(&object, false)?,
                WatchEvent::Deleted(object) => self.record(&object, true)?,
                WatchEvent::Bookmark(_) => {}
                WatchEvent::Error(status) => bail!("watching failed: {status:?}"),
            }
        }
        Ok(())
    }

    fn record(&mut self, object: &DynamicObject, is_deleted: bool) -> Result<()> {
        let revision = object.resource_version().unwrap_or_default().parse()?;
        self.newest = self.newest.max(revision);
        let mut version =
            Version { revision, seen: Instant::now(), kind: self.kind, name: object.name_any(), object: None };
        if !is_deleted {
            version.object = Some(serde_json::to_value(object)?);
        }
        lock(&self.versions).push(version);
        Ok(())
    }
}

/// `Ready=True` for the present generation.
fn is_ready(cluster: &Value) -> bool {
    let generation = &cluster["metadata"]["generation"];
    let is_current = |condition: &&Value| condition["observedGeneration"] == *generation;
    cluster["status"]["observedGeneration"] == *generation
        && condition(cluster, "Ready").filter(is_current).is_some_and(|ready| ready["status"] == "True")
}

fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    object["status"]["conditions"].as_array()?.iter().find(|condition| condition["type"] == kind)
}

/// The conditions of a Cluster in one line.
fn describe(cluster: &Value) -> String {
    let conditions = cluster["status"]["conditions"].as_array().into_iter().flatten();
    let conditions = conditions.map(|condition| {
        let text = |field: &str| condition[field].as_str().unwrap_or_default();
        format!("{}={}/{}: {:?}", text("type"), text("status"), text("reason"), text("message"))
    });
    let (generation, observed) = (&cluster["metadata"]["generation"], &cluster["status"]["observedGeneration"]);
    format!("generation {generation}, observed {observed}; {}", conditions.collect::<Vec<_>>().join("; "))
}

/// The objects at one revision.
#[derive(Default)]
struct State<'a> {
    cluster: Option<&'a Value>,
    pods: BTreeMap<&'a str, (&'a Value, Created)>,
    settings: BTreeMap<&'a str, (BTreeMap<String, String>, Changed)>,
}

/// The revision of a pod's first version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Created(u64);
/// The revision of the last change of a broker's settings.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Changed(u64);

impl<'a> State<'a> {
    fn apply(&mut self, version: &'a Version) {
        let name = version.name.as_str();
        match (version.kind, &version.object) {
            (Kind::Cluster, object) => self.cluster = object.as_ref(),
            (Kind::Pod, None) => drop(self.pods.remove(name)),
            (Kind::Pod, Some(pod)) => {
                let known = self.pods.get(name).filter(|(old, _)| old["metadata"]["uid"] == pod["metadata"]["uid"]);
                let created = known.map_or(Created(version.revision), |(_, created)| *created);
                self.pods.insert(name, (pod, created));
            }
            (Kind::ConfigMap, None) => drop(self.settings.remove(name)),
            (Kind::ConfigMap, Some(config_map)) => {
                let settings = broker_settings(config_map);
                if self.settings.get(name).is_none_or(|(old, _)| *old != settings) {
                    self.settings.insert(name, (settings, Changed(version.revision)));
                }
            }
        }
    }

    fn unavailable(&self) -> usize {
        let desired = self.cluster.and_then(|cluster| cluster["spec"]["replicas"].as_u64()).unwrap_or(0) as usize;
        let ready = self.pods.values().filter(|(pod, _)| is_pod_ready(pod)).count();
        desired.saturating_sub(ready)
    }

    /// Checks that all brokers are ready, and were started with the present spec.
    fn check_complete(&self) -> Result<()> {
        let cluster = self.cluster.context("there is no Cluster")?;
        let spec = &cluster["spec"];
        let (desired, unavailable) = (spec["replicas"].as_u64().unwrap_or(0) as usize, self.unavailable());
        ensure!(unavailable == 0, "{unavailable} of {desired} brokers are not ready");
        ensure!(self.pods.len() == desired, "there are {} pods for {desired} brokers", self.pods.len());
        for (name, (pod, created)) in &self.pods {
            let image = pod["spec"]["containers"][0]["image"].as_str().unwrap_or_default();
            let has_image = match spec["image"].as_str().filter(|image| !image.is_empty()) {
                Some(desired) => image == desired,
                None => image.ends_with(&format!(":{}", spec["version"].as_str().unwrap_or_default())),
            };
            ensure!(has_image, "pod {name} has the image {image}");
            // The pod c-0-0 has the ConfigMap c-0.
            let config_map = name.rsplit_once('-').map_or(*name, |(broker, _)| broker);
            let (settings, changed) = self.settings.get(config_map).context("a broker has no ConfigMap")?;
            let config = spec["config"].as_object().into_iter().flatten();
            for (setting, value) in config.filter(|(setting, _)| !DYNAMIC_SETTINGS.contains(&setting.as_str())) {
                ensure!(
                    settings.get(setting) == Some(&text(value)),
                    "ConfigMap {config_map} does not have {setting}={value}"
                );
            }
            ensure!(created.0 > changed.0, "pod {name} is older than its configuration");
        }
        Ok(())
    }
}

fn is_pod_ready(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_null()
        && condition(pod, "Ready").is_some_and(|condition| condition["status"] == "True")
}

/// Kafka's settings in a broker's configuration file.
fn broker_settings(config_map: &Value) -> BTreeMap<String, String> {
    let file = config_map["data"]["broker.yaml"].as_str().unwrap_or_default();
    let file: Value = serde_yaml::from_str(file).unwrap_or_default();
    let settings = file["config"].as_object().into_iter().flatten();
    settings.map(|(name, value)| (name.clone(), text(value))).collect()
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn check(versions: &[Version]) -> Result<usize> {
    let mut state = State::default();
    let mut statuses = 0;
    // When the state was complete for the present generation the last time, or why it is not.
    let mut complete = Err("nothing has been seen".to_owned());
    let mut previous = (Value::Null, Value::Null);
    for version in versions {
        // The previous state lasted until now.
        if state.check_complete().is_ok() {
            complete = Ok(version.seen);
        }
        state.apply(version);
        let present = state.cluster.unwrap_or(&Value::Null);
        if present["metadata"]["generation"] != previous.0 {
            complete = Err("the spec has changed".to_owned());
            previous.0 = present["metadata"]["generation"].clone();
        }
        match (state.check_complete(), &complete) {
            (Ok(()), _) => complete = Ok(version.seen),
            (Err(error), Err(_)) => complete = Err(format!("{error:#}")),
            (Err(_), Ok(_)) => {}
        }
        if version.kind != Kind::Cluster || present["status"] == previous.1 {
            continue;
        }
        previous.1 = present["status"].clone();
        statuses += 1;
        if !is_ready(present) {
            continue;
        }
        match &complete {
            Ok(seen) if version.seen.saturating_duration_since(*seen) <= STATUS_DELAY => {}
            Ok(seen) => bail!(
                "the status says Ready=True {:?} after the brokers were ready: {}",
                version.seen - *seen,
                describe(present)
            ),
            Err(reason) => bail!("the status says Ready=True too early, since {reason}: {}", describe(present)),
        }
    }
    Ok(statuses)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn versions(objects: impl IntoIterator<Item = (Kind, &'static str, Option<Value>)>) -> Vec<Version> {
        let seen = Instant::now();
        (1..)
            .zip(objects)
            .map(|(revision, (kind, name, object))| Version { revision, seen, kind, name: name.to_owned(), object })
            .collect()
    }

    fn cluster(generation: i64, partitions: u32, ready: &str) -> (Kind, &'static str, Option<Value>) {
        let condition = json!({"type": "Ready", "status": ready, "observedGeneration": generation});
        let cluster = json!({
            "metadata": {"generation": generation},
            "spec": {"replicas": 1, "version": "0.1.0", "config": {"num.partitions": partitions}},
            "status": {"observedGeneration": generation, "conditions": [condition]},
        });
        (Kind::Cluster, "c", Some(cluster))
    }

    fn config_map(partitions: u32) -> (Kind, &'static str, Option<Value>) {
        let file = format!("brokerId: 0\nconfig:\n  num.partitions: '{partitions}'\n");
        (Kind::ConfigMap, "c-0", Some(json!({"data": {"broker.yaml": file}})))
    }

    fn pod(uid: &str, ready: &str) -> (Kind, &'static str, Option<Value>) {
        let pod = json!({
            "metadata": {"uid": uid},
            "spec": {"containers": [{"image": "localhost/odradek-broker:0.1.0"}]},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        });
        (Kind::Pod, "c-0-0", Some(pod))
    }

    #[test]
    fn a_status_that_follows_the_pods_passes() {
        let history = versions([
            cluster(1, 1, "Unknown"),
            config_map(1),
            pod("a", "False"),
            cluster(1, 1, "False"),
            pod("a", "True"),
            cluster(1, 1, "True"),
            // The operator has not seen the new spec.
            cluster(2, 2, "False"),
            config_map(2),
            (Kind::Pod, "c-0-0", None),
            pod("b", "True"),
            // The broker dies while the operator writes the status.
            pod("b", "False"),
            cluster(2, 2, "True"),
        ]);
        assert_eq!(check(&history).unwrap(), 5);
    }

    #[test]
    fn a_ready_status_is_too_early() {
        let rejects = |history: Vec<Version>, expected: &str| {
            let error = check(&history).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        };
        rejects(
            versions([cluster(1, 1, "False"), config_map(1), cluster(1, 1, "True")]),
            "1 of 1 brokers are not ready",
        );
        let unready = [config_map(1), pod("a", "False"), cluster(1, 1, "True")];
        rejects(versions(unready), "1 of 1 brokers are not ready");
        let old_settings = [config_map(1), pod("a", "True"), cluster(1, 1, "True"), cluster(2, 2, "True")];
        rejects(versions(old_settings), "does not have num.partitions=2");
        let old_pod = [config_map(1), pod("a", "True"), cluster(1, 1, "True"), config_map(2), cluster(2, 2, "True")];
        rejects(versions(old_pod), "older than its configuration");
        let mut late = versions([
            cluster(1, 1, "False"),
            config_map(1),
            pod("a", "True"),
            pod("a", "False"),
            cluster(1, 1, "True"),
        ]);
        late[4].seen += 2 * STATUS_DELAY;
        rejects(late, "after the brokers were ready");
    }
}
