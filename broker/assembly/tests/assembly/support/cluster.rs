// SPDX-License-Identifier: Apache-2.0
//! A cluster of three brokers in one process, with real sockets and files.
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use odradek_assembly::config::{BrokerAddress, Config, Coordination, ListenerConfig};
use odradek_assembly::{HostResources, PRIVATE_LISTENER, RunningBroker, StartError};
use odradek_harness::{TIMEOUT, eventually_async, http, ports};
use odradek_model::ClusterId;
use odradek_peers::ClusterSecret;
use odradek_quorum::InProcessLease;
use odradek_wire::client::Connection;
use odradek_wire::messages::{MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponsePartition};
use odradek_wire::requests;

use super::proxy::Proxy;
use super::{config, connect, try_start};

const BROKERS: i32 = 3;

pub(crate) struct Cluster {
    pub(crate) configs: Vec<Config>,
    pub(crate) brokers: Vec<Option<RunningBroker>>,
    folder: tempfile::TempDir,
}

impl Cluster {
    /// Starts a cluster with the Lease in memory.
    pub(crate) async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// Starts a cluster whose brokers have these settings.
    pub(crate) async fn start_with(settings: &[(&str, &str)]) -> Self {
        let mut cluster = Self::with_lease_in_memory();
        for broker in &mut cluster.configs {
            broker.settings = config(&broker.data_folder, settings).settings;
        }
        cluster.start_all().await;
        cluster
    }

    /// Starts a cluster whose brokers reach each other through proxies.
    pub(crate) async fn with_proxies() -> (Self, Vec<Proxy>) {
        let mut cluster = Self::with_lease_in_memory();
        let mut proxies = Vec::new();
        for id in 0..BROKERS as usize {
            let proxy = Proxy::start(cluster.configs[id].brokers[id].port).await;
            cluster.configs.iter_mut().for_each(|config| config.brokers[id].port = proxy.port);
            proxies.push(proxy);
        }
        cluster.start_all().await;
        (cluster, proxies)
    }

    /// The brokers are configured, but not started.
    pub(crate) fn with_lease_in_memory() -> Self {
        let cluster_id = ClusterId::new("three").unwrap();
        let lease = Arc::new(InProcessLease::new("lease", &cluster_id));
        Self::with(|_| Coordination::InProcess(Arc::clone(&lease) as _))
    }

    /// Starts a cluster with the Lease in [`Cluster::lease_file`].
    pub(crate) async fn with_lease_file() -> Self {
        let mut cluster = Self::with(|folder| Coordination::File(lease_file(folder)));
        cluster.start_all().await;
        cluster
    }

    /// The brokers are configured, but not started.
    fn with(coordination: impl Fn(&Path) -> Coordination) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let secret = ClusterSecret::new(b"a secret of these three brokers").unwrap();
        let ports = ports::free::<{ BROKERS as usize }>().unwrap();
        let address = |(id, port): (i32, &u16)| BrokerAddress { id, host: "127.0.0.1".into(), port: *port, rack: None };
        let all: Vec<_> = (0..).zip(&ports).map(address).collect();
        let configs: Vec<_> = (0..BROKERS)
            .map(|id| {
                let path = folder.path().join(format!("broker-{id}"));
                let mut config = config(Path::new(&path), &[]);
                config.cluster_id = Some(ClusterId::new("three").unwrap());
                config.broker_id = id;
                config.brokers.clone_from(&all);
                config.cluster_secret = Some(secret.clone());
                config.coordination = coordination(folder.path());
                config.listeners.push(ListenerConfig {
                    name: PRIVATE_LISTENER.to_owned(),
                    bind: vec![format!("127.0.0.1:{}", ports[id as usize]).parse().unwrap()],
                    ..ListenerConfig::default()
                });
                config
            })
            .collect();
        Self { configs, brokers: Vec::new(), folder }
    }

    pub(crate) fn lease_file(&self) -> PathBuf {
        lease_file(self.folder.path())
    }

    pub(crate) async fn start_all(&mut self) {
        self.start_all_with(HostResources::default).await;
    }

    pub(crate) async fn start_all_with(&mut self, resources: impl Fn() -> HostResources) {
        let begun = Instant::now();
        let start = |config: &Config| tokio::spawn(odradek_assembly::start(config.clone(), resources()));
        let starting: Vec<_> = self.configs.iter().map(start).collect();
        self.brokers.clear();
        for broker in starting {
            self.brokers.push(Some(broker.await.unwrap().unwrap()));
        }
        println!("three brokers serve after {:?}", begun.elapsed());
    }

    pub(crate) fn alive(&self) -> impl Iterator<Item = (usize, &RunningBroker)> {
        self.brokers.iter().enumerate().filter_map(|(id, broker)| Some((id, broker.as_ref()?)))
    }

    pub(crate) async fn until<T>(&self, what: &str, condition: impl Fn(&Self) -> Option<T>) -> (T, Duration) {
        let begun = Instant::now();
        let value = eventually_async(TIMEOUT, async || condition(self).context(what.to_owned())).await;
        (value.unwrap(), begun.elapsed())
    }

    /// Waits until all brokers know the active controller; returns its id.
    pub(crate) async fn controller(&self) -> (usize, Duration) {
        self.until("one controller that all know", |cluster| {
            let (leader, broker) = cluster.alive().find(|(_, broker)| broker.controller().is_controller)?;
            let epoch = broker.controller().epoch;
            let known = |b: &RunningBroker| b.controller().epoch == epoch && b.controller().controller.is_some();
            cluster.alive().all(|(_, broker)| known(broker)).then_some(leader)
        })
        .await
    }

    /// Waits until there are three voters. With fewer, the death of one voter may stop metadata changes.
    pub(crate) async fn three_voters(&self) -> Duration {
        let all_vote = |cluster: &Self| cluster.alive().all(|(_, b)| b.controller().voters.len() == 3).then_some(());
        self.until("three voters", all_vote).await.1
    }

    pub(crate) async fn client(&self, id: usize) -> Connection {
        connect(self.brokers[id].as_ref().unwrap().address("plain").unwrap()).await
    }

    pub(crate) async fn restart(&mut self, id: usize) {
        self.brokers[id] = Some(self.start_one(id).await.unwrap());
    }

    pub(crate) async fn start_one(&self, id: usize) -> Result<RunningBroker, StartError> {
        try_start(self.configs[id].clone()).await
    }

    pub(crate) async fn kill(&mut self, id: usize) {
        self.brokers[id].take().unwrap().kill().await;
    }

    /// Ends a test quickly. A controlled shutdown of the last broker would wait for the others.
    pub(crate) async fn kill_all(&mut self) {
        for broker in std::mem::take(&mut self.brokers).into_iter().flatten() {
            broker.kill().await;
        }
    }

    /// Waits until a GET request to the HTTP port of broker `of` returns this status and body.
    pub(crate) async fn until_response(&self, of: usize, path: &str, wanted: (u16, String)) {
        eventually_async(TIMEOUT, async || {
            let answer = get(self.brokers[of].as_ref().unwrap(), path).await;
            ensure!(answer == wanted, "{answer:?} instead of {wanted:?}");
            Ok(())
        })
        .await
        .unwrap();
    }

    /// Waits until a partition has the wanted state according to one broker.
    pub(crate) async fn partition(
        &self,
        asked: usize,
        topic: &str,
        index: i32,
        wanted: impl Fn(&MetadataResponsePartition) -> bool,
    ) -> MetadataResponsePartition {
        let mut client = self.client(asked).await;
        eventually_async(TIMEOUT, async || {
            let seen = metadata(&mut client, topic).await;
            let found = seen.topics[0].partitions.iter().find(|partition| partition.partition_index == index);
            found.filter(|found| wanted(found)).cloned().with_context(|| format!("{topic}-{index}: {found:?}"))
        })
        .await
        .unwrap()
    }
}

fn lease_file(folder: &Path) -> PathBuf {
    folder.join("lease")
}

/// Creates a topic of three partitions with three replicas each.
pub(crate) async fn create(client: &mut Connection, topic: &str) -> i16 {
    client.call(requests::create_topic(topic, Some(3), Some(3), [], 30_000)).await.unwrap().topics[0].error_code
}

pub(crate) async fn metadata(client: &mut Connection, topic: &str) -> MetadataResponse {
    let topics = Some(vec![MetadataRequestTopic { name: Some(topic.into()), ..MetadataRequestTopic::default() }]);
    client.call(MetadataRequest { topics, ..MetadataRequest::default() }).await.unwrap()
}

/// Sends a GET request to a broker's HTTP port; returns status and body.
pub(crate) async fn get(broker: &RunningBroker, path: &str) -> (u16, String) {
    let response = http::get_async(broker.http().unwrap(), path).await.unwrap();
    (response.status, response.body)
}
