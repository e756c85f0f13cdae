// SPDX-License-Identifier: Apache-2.0
//! The cluster of one scenario under load: brokers, a producer, consumer groups, and the histories of the
//! controllers and of the Lease. `finish` checks all of them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kube::Client;
use odradek_client_tests::history::{self, Gaps};
use odradek_client_tests::keyed::{self, KeyedGroup, KeyedTopic, KeyedWriter};
use odradek_client_tests::native;
use odradek_e2e::controller_history::ControllerHistory;
use odradek_e2e::goals;
use odradek_e2e::lease_history::LeaseHistory;
use odradek_e2e::pod_identity::PodIdentity;
use odradek_e2e::site::Site;
use odradek_e2e::wait::until;
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor};
use serde_json::{Value, json};

/// An empty cluster serves within a second, but compilers may run at the same time.
const START_TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout until all partitions serve again after a fault: a session of 6 s, a Lease of 6 s, an election with
/// its back-off, loading a coordinator, and the back-off of clients. Doubled for a busy machine.
pub(crate) const SERVE_TIMEOUT: Duration = Duration::from_secs(45);
/// Timeout for the next controller.
pub(crate) const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(40);
/// Timeout until all replicas are in sync and all brokers are voters. Voters change one at a time, and a dead
/// voter is replaced only after 30 s.
const IN_SYNC_TIMEOUT: Duration = Duration::from_secs(90);
/// `delivery.timeout.ms` of the producer, longer than all faults.
const DELIVERY_TIMEOUT: Duration = Duration::from_mins(5);
/// Timeout for reading the whole topic at the end.
const LOG_TIMEOUT: Duration = Duration::from_mins(2);

pub(crate) const TOPIC: &str = "orders";
const NEXT_CONTROLLER: &str = "next controller after";
const PARTITIONS: i32 = 6;
const KEYS: u32 = 24;
const RECORDS_PER_SECOND: u32 = 300;
const SETTINGS: [(&str, &str); 2] = [("offsets.topic.num.partitions", "4"), ("group.initial.rebalance.delay.ms", "0")];
/// One group for each partition of `__consumer_offsets`, so that each broker coordinates a group: names that
/// differ only in the last digit belong to successive partitions.
const GROUPS: usize = 4;
const MEMBERS: usize = 1;
const CLUSTER: &str = "c";

pub(crate) struct ScenarioRun {
    pub(crate) brokers: BrokerProcesses,
    pub(crate) leases: LeaseHistory,
    pub(crate) controllers: ControllerHistory,
    pub(crate) writer: KeyedWriter,
    pub(crate) client: Client,
    pub(crate) identity: PodIdentity,
    groups: Vec<KeyedGroup>,
    topic: KeyedTopic,
    folder: PathBuf,
    /// When all partitions and groups served for the first time.
    steady: Instant,
    measured: Vec<(String, Duration)>,
}

/// The measurements of a scenario that passed.
#[derive(Debug)]
pub(crate) struct ScenarioOutcome {
    measured: Vec<(String, Duration)>,
    gaps: Gaps,
    acknowledged: usize,
    /// Acknowledged records without an offset in the acknowledgement.
    without_offset: usize,
    committed: usize,
    lease_versions: usize,
    epochs: (i32, i32),
    /// Brokers that have been the active controller.
    controllers: usize,
}

impl fmt::Display for ScenarioOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (what, time) in &self.measured {
            write!(f, "{what} {:.2} s; ", time.as_secs_f64())?;
        }
        write!(
            f,
            "longest gap {:.2} s of all partitions, {:.2} s of one partition; {} records acknowledged, {} of them \
             without an offset; {} offsets committed; {} versions of the Lease, epochs {} to {}",
            self.gaps.all.as_secs_f64(),
            self.gaps.one.as_secs_f64(),
            self.acknowledged,
            self.without_offset,
            self.committed,
            self.lease_versions,
            self.epochs.0,
            self.epochs.1,
        )
    }
}

/// The head of the table with the rows of [`ScenarioOutcome::row`]. A gap is a time without an acknowledgement.
pub(crate) const TABLE: &str = "\
| scenario | next controller after | longest gap of all partitions | longest gap of one partition |
|---|---|---|---|";

/// Half of a session, so no client has waited for an election. Shorter pauses happen on a busy machine.
const UNNOTICED: Duration = Duration::from_secs(3);

impl ScenarioOutcome {
    /// Checks that clients did not notice the fault.
    ///
    /// # Errors
    /// A partition had no acknowledgement for too long, and goals are enforced.
    pub(crate) fn unnoticed(self) -> Result<Self> {
        self.without_gap_above(UNNOTICED)
    }

    /// Checks that no partition had no acknowledgement for longer than `limit`.
    ///
    /// # Errors
    /// One had, and goals are enforced.
    pub(crate) fn without_gap_above(self, limit: Duration) -> Result<Self> {
        goals::check("the longest gap of one partition", self.gaps.one, limit).with_context(|| self.to_string())?;
        Ok(self)
    }

    /// A row of the table for `docs/design/failures.md`. If the controller changed several times, it has the longest time.
    pub(crate) fn row(&self, name: &str) -> String {
        let next = self.measured.iter().filter(|(what, _)| what == NEXT_CONTROLLER).map(|(_, time)| *time).max();
        let next = match next {
            Some(time) => format!("{:.1} s", time.as_secs_f64()),
            None if self.controllers == 1 => "no change".to_owned(),
            None => "–".to_owned(),
        };
        let [all, one] = [self.gaps.all, self.gaps.one].map(|gap| gap.as_secs_f64());
        format!("| `{name}` | {next} | {all:.1} s | {one:.1} s |")
    }
}

/// The folder for the files of a scenario.
pub(crate) fn folder(site: &Site, name: &str) -> PathBuf {
    site.folder().join(name)
}

/// The uid of a broker's first pod.
fn pod_uid(broker: i32) -> String {
    format!("pod-of-broker-{broker}")
}

impl ScenarioRun {
    /// Starts `brokers` brokers and the load, and waits until all partitions and groups serve. Leases coordinate the
    /// brokers, except for a single one.
    pub(crate) async fn start(site: &Site, name: &str, brokers: i32) -> Result<Self> {
        let folder = folder(site, name);
        std::fs::create_dir_all(&folder)?;
        let namespace = name.replace('_', "-");
        let identity =
            PodIdentity::create(&site.plane, &namespace, CLUSTER, name, brokers, &folder.join("serviceaccount"))
                .await?;
        let client = site.plane.client().await?;
        let leases = LeaseHistory::start(client.clone(), &namespace, CLUSTER, &folder.join("leases.jsonl")).await?;
        let hosts = (0..brokers).map(|broker| identity.broker_host(broker, broker, &pod_uid(broker)));
        let hosts = hosts.collect::<Result<Vec<_>>>()?;
        let http: Vec<_> = hosts.iter().map(|host| host.http).collect();
        let coordination = if brokers == 1 { Value::Null } else { json!({"kubernetes": {"clusterName": CLUSTER}}) };
        let options = ClusterOptions {
            cluster_id: name.to_owned(),
            coordination,
            tiered_storage: Value::Null,
            has_racks: true,
            settings: &SETTINGS,
            log_level: "info",
            has_small_heap: false,
            has_authentication: false,
            launcher: Vec::new(),
        };
        let mut processes = BrokerProcesses::configure(Flavor::Odradek, &folder, hosts, options)?;
        let begun = Instant::now();
        for broker in 0..brokers {
            processes.start(broker)?;
        }
        let controllers = ControllerHistory::start(&http, &folder.join("controllers.txt"))?;
        while let Err(error) = controllers.wait_for_one(Duration::from_secs(1)).await {
            // The log of a broker that has exited says more than the missing controller.
            processes.check_running()?;
            ensure!(begun.elapsed() < START_TIMEOUT, "after {START_TIMEOUT:?}: {error:#}");
        }
        let mut measured = vec![("first controller after".to_owned(), begun.elapsed())];

        let topic =
            KeyedTopic { bootstrap: processes.bootstrap(), name: TOPIC.to_owned(), partitions: PARTITIONS, keys: KEYS };
        let (replicas, settings): (i32, &[(&str, &str)]) = match brokers {
            1 => (1, &[]),
            // One broker can acknowledge alone after the other has failed.
            2 => (2, &[("min.insync.replicas", "1")]),
            _ => (3, &[("min.insync.replicas", "2")]),
        };
        let deadline = Instant::now() + START_TIMEOUT;
        let new_topic = topic.clone();
        tokio::task::spawn_blocking(move || keyed::create(&new_topic, replicas, settings, deadline))
            .await?
            .context("creating the topic")?;
        let writer = KeyedWriter::start(&topic, RECORDS_PER_SECOND, DELIVERY_TIMEOUT)?;
        let groups = (0..GROUPS)
            .map(|number| KeyedGroup::start(&topic, &format!("readers-{number}"), MEMBERS))
            .collect::<Result<_>>()?;
        let mut run = Self {
            brokers: processes,
            leases,
            controllers,
            writer,
            client,
            identity,
            groups,
            topic,
            folder,
            steady: Instant::now(),
            measured: Vec::new(),
        };
        run.wait_until_serving(START_TIMEOUT).await.context("before any fault")?;
        run.wait_until_groups_commit(START_TIMEOUT).await.context("before any fault")?;
        measured.push(("all served after".to_owned(), begun.elapsed()));
        // With a sole voter, the cluster stops while that broker is down.
        run.wait_until_all_vote().await.context("before any fault")?;
        measured.push(("all voted after".to_owned(), begun.elapsed()));
        run.measured = measured;
        run.steady = Instant::now();
        Ok(run)
    }

    /// Adds a duration to the outcome.
    pub(crate) fn measure(&mut self, what: &str, time: Duration) {
        self.measured.push((what.to_owned(), time));
    }

    /// Lets the load run for a while.
    pub(crate) async fn continue_for(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    /// The longest time without an acknowledgement of a partition.
    pub(crate) fn longest_gap(&self, from: Instant, until: Instant) -> Duration {
        history::gaps(&self.writer.acknowledged(), from, until).one
    }

    /// Waits until each partition has acknowledged a record that was not acknowledged yet. Returns how long that took.
    pub(crate) async fn wait_until_serving(&self, limit: Duration) -> Result<Duration> {
        let from = Instant::now();
        until("every partition acknowledges records", limit, async || {
            let mut last: BTreeMap<i32, Instant> = BTreeMap::new();
            for record in self.writer.acknowledged() {
                last.insert(record.partition, record.at);
            }
            let silent: Vec<i32> =
                (0..PARTITIONS).filter(|partition| last.get(partition).is_none_or(|at| *at <= from)).collect();
            let failed = self.writer.failed();
            ensure!(
                silent.is_empty(),
                "partitions without an acknowledgement: {silent:?}; failed: {:?}",
                failed.first()
            );
            Ok(())
        })
        .await?;
        Ok(from.elapsed())
    }

    /// Waits until each group has committed a higher offset than before.
    pub(crate) async fn wait_until_groups_commit(&self, limit: Duration) -> Result<()> {
        let committed = || self.groups.iter().map(|group| group.committed_total(PARTITIONS)).collect::<Vec<_>>();
        let before = committed();
        until("every group reads and commits", limit, async || {
            let now = committed();
            let has_advanced = now.iter().zip(&before).all(|(now, before)| now > before);
            ensure!(has_advanced, "committed records of the groups: first {before:?}, now {now:?}");
            Ok(())
        })
        .await
    }

    /// The active controller and its epoch.
    pub(crate) async fn controller(&self) -> Result<(i32, i64)> {
        self.controllers.wait_for_one(CONTROLLER_TIMEOUT).await
    }

    /// Waits for a controller with a higher epoch, and measures the time from `fault` to its first report.
    pub(crate) async fn wait_for_next_controller(&mut self, epoch: i64, fault: Instant) -> Result<i32> {
        let report = self.controllers.wait_for_epoch_above(epoch, CONTROLLER_TIMEOUT).await?;
        self.measure(NEXT_CONTROLLER, report.at.saturating_duration_since(fault));
        Ok(report.broker)
    }

    /// Waits until all partitions and groups serve after a fault and there is one active controller. Measures the
    /// time until the partitions serve as `what`.
    pub(crate) async fn wait_until_recovered(&mut self, what: &str) -> Result<()> {
        let served = self.wait_until_serving(SERVE_TIMEOUT).await?;
        self.measure(what, served);
        self.wait_until_groups_commit(SERVE_TIMEOUT).await?;
        self.brokers.check_running()?;
        self.controllers.wait_for_one(CONTROLLER_TIMEOUT).await?;
        Ok(())
    }

    /// Waits until all replicas are in sync and all brokers are voters. Before that, the loss of another broker
    /// may stop partitions. This also finds brokers that run but do not rejoin the cluster.
    pub(crate) async fn wait_until_in_sync(&mut self) -> Result<()> {
        let from = Instant::now();
        until("every replica is in sync", IN_SYNC_TIMEOUT, async || {
            let topic = self.topic.clone();
            let ask = move || native::replicas_in_sync(&topic.bootstrap, &topic.name, topic.partitions);
            let partitions = tokio::task::spawn_blocking(ask).await??;
            let behind: Vec<_> = partitions.iter().filter(|(replicas, in_sync)| in_sync < replicas).collect();
            ensure!(behind.is_empty(), "partitions that are not, as (replicas, in sync): {behind:?}");
            Ok(())
        })
        .await?;
        self.measure("all in sync after", from.elapsed());
        self.wait_until_all_vote().await
    }

    async fn wait_until_all_vote(&self) -> Result<()> {
        let brokers = self.brokers.ids().len();
        if brokers > 1 {
            until(&format!("the Lease has {brokers} voters"), IN_SYNC_TIMEOUT, async || {
                let newest = self.leases.newest().context("the Lease is deleted")?;
                let voters = newest.voters.split(',').filter(|voter| !voter.is_empty()).count();
                ensure!(voters == brokers, "its voters: {:?}", newest.voters);
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Stops the load and checks all histories.
    pub(crate) async fn finish(mut self) -> Result<ScenarioOutcome> {
        self.wait_until_in_sync().await?;
        let ended = Instant::now();
        let Self { mut brokers, leases, controllers, writer, groups, topic, folder, steady, .. } = self;
        let written = tokio::task::spawn_blocking(move || writer.finish()).await??;
        let reading = topic.clone();
        let log = tokio::task::spawn_blocking(move || reading.read_log(LOG_TIMEOUT)).await??;
        let end = log.len() as i64;
        until("the groups have read all records", SERVE_TIMEOUT, async || {
            let committed: Vec<_> = groups.iter().map(|group| group.committed_total(PARTITIONS)).collect();
            ensure!(committed.iter().all(|committed| *committed >= end), "committed: {committed:?} of {end} records");
            Ok(())
        })
        .await?;
        let finish = move || groups.into_iter().map(KeyedGroup::finish).collect::<Result<Vec<_>>>();
        let groups = tokio::task::spawn_blocking(finish).await??;
        brokers.check_running()?;
        for (number, group) in groups.iter().enumerate() {
            std::fs::write(folder.join(format!("group-{number}.txt")), group.lines(steady))?;
        }

        history::check_log(&log, &written.acknowledged).context("the log")?;
        for (number, group) in groups.iter().enumerate() {
            let name = || format!("group {number}");
            history::check_group(&group.commits, &group.fetches).with_context(name)?;
            history::check_read(&log, &group.read).with_context(name)?;
        }
        ensure!(written.failed.is_empty(), "{} records failed: {:?}", written.failed.len(), written.failed[0]);
        ensure!(
            written.acknowledged.len() == written.sent as usize && log.len() == written.sent as usize,
            "{} records were sent, {} acknowledged, and {} are in the log",
            written.sent,
            written.acknowledged.len(),
            log.len()
        );
        controllers.check().context("the history of the controllers")?;
        leases.check().context("the history of the Lease")?;
        let versions = leases.versions();
        let epochs: Vec<i32> = versions.iter().map(|version| version.epoch).collect();
        if brokers.ids().len() > 1 {
            ensure!(epochs.iter().any(|epoch| *epoch > 0), "no broker has acquired the Lease");
        }
        let gaps = history::gaps(&written.acknowledged, steady, ended);
        Ok(ScenarioOutcome {
            measured: self.measured,
            gaps,
            acknowledged: written.acknowledged.len(),
            without_offset: written.acknowledged.iter().filter(|record| record.offset < 0).count(),
            committed: groups.iter().map(|group| group.commits.len()).sum(),
            lease_versions: versions.len(),
            controllers: controllers.all().len(),
            epochs: (epochs.iter().min().copied().unwrap_or(0), epochs.iter().max().copied().unwrap_or(0)),
        })
    }
}

/// Copies the logs, configuration and histories of a failed scenario, but not the data.
pub(crate) fn save_files(folder: &Path, target: &Path) -> Result<()> {
    for entry in std::fs::read_dir(folder)?.flatten() {
        if entry.path().is_file() {
            std::fs::copy(entry.path(), target.join(entry.file_name()))?;
        }
    }
    Ok(())
}
