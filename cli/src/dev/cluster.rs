// SPDX-License-Identifier: Apache-2.0
//! Manages the brokers of a running dev cluster: starts, stops, kills, pauses and resumes them.
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use odradek_assembly::{BoundSockets, HostResources, RestoreView, RunningBroker, VirtualProcess};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use super::files;
use super::plan::{BrokerPlan, Plan};
use super::security::User;
use super::tiered_storage::Store;

/// How long a restart waits until the broker is ready. Recovery after a kill takes seconds, and a controller may
/// have to be elected first. After the timeout the broker continues to start.
pub(super) const RESTART_TIMEOUT: Duration = Duration::from_mins(1);
/// How long a controlled shutdown may take before the broker is killed. The broker waits up to 20 s for the hand-over, 15 s
/// for requests in flight and 10 s for its metadata node, and then flushes its logs.
const SHUTDOWN_TIMEOUT: Duration = RESTART_TIMEOUT;

/// How long a start waits until the brokers are voters, which takes a quarter of a second each. A timeout is no
/// error.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the creation of a user may take: the time for two elections of a controller.
const USER_TIMEOUT: Duration = Duration::from_secs(30);
/// Polling interval of these waits.
const VOTERS_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// All brokers, by id.
#[derive(Debug)]
pub(super) struct Cluster {
    brokers: Vec<Arc<ManagedBroker>>,
    store: Option<Store>,
    folder: PathBuf,
}

/// A broker of the cluster, whether running or not.
#[derive(Debug)]
struct ManagedBroker {
    plan: BrokerPlan,
    /// The number of other brokers in this process. If the only broker fails, `odradek dev` exits.
    other_brokers: u16,
    /// Serializes starts, stops, kills and pauses.
    transition: tokio::sync::Mutex<()>,
    instance: Mutex<Option<Instance>>,
    state: watch::Sender<State>,
}

/// A starting or running instance of a broker.
#[derive(Debug)]
struct Instance {
    process: Arc<VirtualProcess>,
    /// Set once the broker serves clients.
    broker: Option<RunningBroker>,
    /// The task that waits for the end of the start, and then for a failure.
    monitor: AbortHandle,
}

/// The state of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    Starting,
    Running,
    Paused,
    /// In a controlled shutdown.
    Stopping,
    /// Stopped, with the error if the broker has failed.
    Stopped(Option<String>),
}

/// A broker in the output of `odradek dev broker list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct BrokerRow {
    pub(super) id: i32,
    pub(super) rack: Option<String>,
    pub(super) state: String,
    /// Advertised address.
    pub(super) address: String,
    pub(super) data_dir: String,
    /// Whether it is the active controller.
    pub(super) controller: bool,
    /// Number of partitions that it leads.
    pub(super) leaders: usize,
    /// The error, if the broker has failed.
    pub(super) reason: Option<String>,
}

impl Cluster {
    /// Creates the cluster; no broker is started.
    pub(super) fn new(plan: &Plan) -> Self {
        let other_brokers = u16::try_from(plan.brokers.len().saturating_sub(1)).unwrap_or(u16::MAX);
        let broker = |plan: &BrokerPlan| {
            Arc::new(ManagedBroker {
                plan: plan.clone(),
                other_brokers,
                transition: tokio::sync::Mutex::default(),
                instance: Mutex::default(),
                state: watch::Sender::new(State::Stopped(None)),
            })
        };
        Self {
            brokers: plan.brokers.iter().map(broker).collect(),
            store: plan.store.clone(),
            folder: plan.folder.clone(),
        }
    }

    /// Starts all brokers concurrently, since they wait for each other; returns when all serve clients or restore a backup.
    pub(super) async fn start(&self, sockets: Vec<BoundSockets>) -> anyhow::Result<()> {
        for (broker, sockets) in self.brokers.iter().zip(sockets) {
            broker.start_instance(Ok(sockets))?;
        }
        for broker in &self.brokers {
            if let State::Stopped(reason) = broker.wait_until_started().await {
                let reason = reason.unwrap_or_else(|| "it was killed".to_owned());
                if broker.is_only_broker() {
                    bail!(reason);
                }
                bail!("broker {}: {reason}", broker.id());
            }
        }
        // A full disk must not prevent the start, since only running brokers can delete topics.
        if let Some(Err(error)) = self.store.as_ref().map(|store| store.set_up(&self.folder)) {
            files::print(&format!("the store for tiered topics is not set up: {error:#}"));
        }
        self.wait_for_voters().await;
        Ok(())
    }

    /// Waits until a new cluster has three voters, since users may kill a broker as soon as they see the ready
    /// message. With fewer voters that may stop metadata changes. The controller adds voters one at a time.
    /// Also waits until each broker lists all others, since clients choose their replication factor from the first response.
    async fn wait_for_voters(&self) {
        let wanted = if self.brokers.len() < 3 { self.brokers.len() } else { 3 };
        let have_voters = || {
            self.brokers
                .iter()
                .filter_map(|broker| broker.summary())
                .any(|summary| summary.is_controller && summary.voters >= wanted)
        };
        let know_each_other = || {
            self.brokers
                .iter()
                .filter_map(|broker| broker.summary())
                .all(|summary| summary.active_brokers >= self.brokers.len())
        };
        let deadline = Instant::now() + VOTERS_TIMEOUT;
        while wanted > 1 && !(have_voters() && know_each_other()) && Instant::now() < deadline {
            tokio::time::sleep(VOTERS_POLL_INTERVAL).await;
        }
    }

    /// Each broker's view of the cluster's restore, if there is one. Fails if a broker has failed, since a restore
    /// needs all brokers.
    pub(super) fn restores(&self) -> anyhow::Result<Vec<Option<RestoreView>>> {
        let mut restores = Vec::new();
        for broker in &self.brokers {
            if let State::Stopped(Some(reason)) = &*broker.state.borrow() {
                bail!("broker {}: {reason}", broker.id());
            }
            let instance = broker.instance();
            let running = instance.as_ref().and_then(|instance| instance.broker.as_ref());
            restores.push(running.with_context(|| format!("broker {} has failed", broker.id()))?.restore());
        }
        Ok(restores)
    }

    /// Creates the user for SASL; returns when all brokers know it. The controller may change meanwhile.
    pub(super) async fn create_user(&self, user: &User) -> anyhow::Result<()> {
        let deadline = Instant::now() + USER_TIMEOUT;
        let mut problem = "there is no controller".to_owned();
        loop {
            let is_controller = |broker: &&Arc<ManagedBroker>| broker.summary().is_some_and(|s| s.is_controller);
            let controller = self.brokers.iter().find(is_controller);
            let creation = controller.and_then(|controller| {
                let instance = controller.instance();
                let broker = instance.as_ref()?.broker.as_ref()?;
                Some(broker.set_password(&user.name, &user.password, user.mechanism))
            });
            if let Some(creation) = creation {
                match creation.await {
                    Ok(()) => break,
                    Err(error) => problem = error,
                }
            }
            ensure!(Instant::now() < deadline, "cannot create the user {}: {problem}", user.name);
            tokio::time::sleep(VOTERS_POLL_INTERVAL).await;
        }
        let is_known = |broker: &Arc<ManagedBroker>| {
            let instance = broker.instance();
            instance.as_ref().and_then(|instance| instance.broker.as_ref()).is_none_or(|b| b.has_user(&user.name))
        };
        while !self.brokers.iter().all(is_known) && Instant::now() < deadline {
            tokio::time::sleep(VOTERS_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until the only broker fails. With several brokers the others continue, so this never returns.
    pub(super) async fn failed(&self) -> anyhow::Error {
        let [broker] = &self.brokers[..] else { return std::future::pending().await };
        let mut state = broker.state.subscribe();
        match state.wait_for(|state| matches!(state, State::Stopped(Some(_)))).await.as_deref() {
            Ok(State::Stopped(Some(reason))) => anyhow!(reason.clone()),
            _ => std::future::pending().await,
        }
    }

    /// The state of all brokers.
    pub(super) fn list(&self) -> Vec<BrokerRow> {
        let summaries: Vec<_> =
            self.brokers.iter().filter_map(|broker| Some((broker.id(), broker.summary()?))).collect();
        let newest = summaries.iter().max_by_key(|(_, summary)| summary.end);
        let controllers = summaries.iter().filter(|(_, summary)| summary.is_controller);
        let controller = controllers.max_by_key(|(_, summary)| summary.controller_epoch).map(|(id, _)| *id);
        let row = |broker: &Arc<ManagedBroker>| {
            let state = broker.state.borrow().clone();
            let id = broker.id();
            BrokerRow {
                id,
                rack: broker.plan.config.rack.clone(),
                state: match &state {
                    State::Starting => "starting",
                    State::Running => "running",
                    State::Paused => "paused",
                    State::Stopping => "stopping",
                    State::Stopped(_) => "stopped",
                }
                .to_owned(),
                address: broker.plan.advertised.clone(),
                data_dir: broker.plan.config.data_folder.to_string_lossy().into_owned(),
                controller: controller == Some(id),
                leaders: newest.and_then(|(_, summary)| summary.leaders.get(&id).copied()).unwrap_or(0),
                reason: if let State::Stopped(reason) = state { reason } else { None },
            }
        };
        self.brokers.iter().map(row).collect()
    }

    fn broker(&self, id: i32) -> anyhow::Result<&Arc<ManagedBroker>> {
        let broker = self.brokers.iter().find(|broker| broker.id() == id);
        let [first, last] = [0, self.brokers.len() - 1].map(|index| self.brokers[index].id());
        broker.with_context(|| format!("there is no broker {id}; ids are {first} to {last}"))
    }

    /// Performs a controlled shutdown of one broker, like SIGTERM, even if it is paused; returns when it has stopped.
    pub(super) async fn stop_broker(&self, id: i32) -> anyhow::Result<()> {
        let broker = self.broker(id)?;
        let _transition = broker.transition.lock().await;
        ensure!(*broker.state.borrow() != State::Starting, "broker {id} is still starting; wait for it, or kill it");
        let serving = broker.instance().take_if(|instance| instance.broker.is_some());
        let Some(Instance { process, broker: Some(running), monitor }) = serving else {
            bail!("broker {id} is not running");
        };
        monitor.abort();
        broker.state.send_replace(State::Stopping);
        process.resume();
        let failed = running.failed();
        let outcome = tokio::select! {
            biased;
            error = failed => Err(anyhow!(error)),
            joined = process.spawn(running.shutdown()) => joined.map_err(anyhow::Error::from),
            () = tokio::time::sleep(SHUTDOWN_TIMEOUT) => Err(anyhow!("timed out after {} s", SHUTDOWN_TIMEOUT.as_secs())),
        };
        // Like the exit of a process, this ends the remaining threads and releases all ports and locks for a restart.
        let ended = process.kill(()).await;
        broker.state.send_replace(State::Stopped(None));
        outcome.with_context(|| format!("broker {id} did not shut down cleanly, and was killed"))?;
        ensure!(ended, "broker {id} has shut down, but some of its threads have not ended");
        Ok(())
    }

    /// Kills a broker, like kill -9.
    pub(super) async fn kill(&self, id: i32) -> anyhow::Result<()> {
        let broker = self.broker(id)?;
        let _transition = broker.transition.lock().await;
        if !broker.kill().await? {
            bail!("broker {id} is not running");
        }
        Ok(())
    }

    /// Restarts a broker, and kills it first if it is running; returns when it serves clients.
    pub(super) async fn restart(&self, id: i32) -> anyhow::Result<()> {
        let broker = self.broker(id)?;
        {
            let _transition = broker.transition.lock().await;
            broker.kill().await?;
            broker.start_instance(broker.plan.listen_again().await)?;
        }
        match tokio::time::timeout(RESTART_TIMEOUT, broker.wait_until_started()).await {
            Ok(State::Stopped(reason)) => bail!("broker {id}: {}", reason.as_deref().unwrap_or("it was killed")),
            Ok(_) => Ok(()),
            Err(_) => bail!("broker {id} is not ready after {} s; it continues to start", RESTART_TIMEOUT.as_secs()),
        }
    }

    /// Pauses a broker, like SIGSTOP.
    pub(super) async fn pause(&self, id: i32) -> anyhow::Result<()> {
        let broker = self.broker(id)?;
        let _transition = broker.transition.lock().await;
        let process = broker.serving_process().with_context(|| format!("broker {id} is not running"))?;
        process.pause().await;
        broker.change_state(&process, |state| *state == State::Running, State::Paused);
        Ok(())
    }

    /// Resumes a paused broker, like SIGCONT.
    pub(super) async fn resume(&self, id: i32) -> anyhow::Result<()> {
        let broker = self.broker(id)?;
        let _transition = broker.transition.lock().await;
        let process = broker.serving_process().with_context(|| format!("broker {id} is not running"))?;
        process.resume();
        broker.change_state(&process, |state| *state == State::Paused, State::Running);
        Ok(())
    }

    /// Shuts down all brokers concurrently.
    pub(super) async fn stop(&self) {
        let mut stops = JoinSet::new();
        for broker in &self.brokers {
            let broker = Arc::clone(broker);
            stops.spawn(async move { broker.stop().await });
        }
        stops.join_all().await;
    }
}

impl ManagedBroker {
    fn id(&self) -> i32 {
        self.plan.config.broker_id
    }

    fn instance(&self) -> MutexGuard<'_, Option<Instance>> {
        self.instance.lock()
    }

    /// The virtual process of the broker, if it serves clients or is paused.
    fn serving_process(&self) -> Option<Arc<VirtualProcess>> {
        self.instance()
            .as_ref()
            .filter(|instance| instance.broker.is_some())
            .map(|instance| Arc::clone(&instance.process))
    }

    /// This broker's view of the cluster, if it is running.
    fn summary(&self) -> Option<odradek_assembly::ClusterSummary> {
        let running = *self.state.borrow() == State::Running;
        self.instance().as_ref().filter(|_| running)?.broker.as_ref().map(RunningBroker::summary)
    }

    /// Changes the state, unless the broker has another instance by now.
    fn change_state(&self, process: &Arc<VirtualProcess>, from: impl Fn(&State) -> bool, to: State) {
        let instance = self.instance();
        if instance.as_ref().is_some_and(|instance| Arc::ptr_eq(&instance.process, process)) {
            self.state.send_if_modified(|state| {
                let applies = from(state);
                if applies {
                    *state = to;
                }
                applies
            });
        }
    }

    fn is_only_broker(&self) -> bool {
        self.other_brokers == 0
    }

    /// Starts a new instance with these sockets. If they could not be opened, it fails like any other start.
    fn start_instance(self: &Arc<Self>, sockets: anyhow::Result<BoundSockets>) -> anyhow::Result<()> {
        let name = (!self.is_only_broker()).then(|| self.id().to_string());
        let process = Arc::new(VirtualProcess::new(name.as_deref(), self.plan.config.worker_threads)?);
        let resources = sockets.map(|sockets| HostResources {
            disk: process.disk(),
            gate: process.gate(),
            sockets,
            clients: Some(process.clients()),
            other_brokers: self.other_brokers,
        });
        let start = resources.map(|resources| Box::pin(odradek_assembly::start(self.plan.config.clone(), resources)));
        let start = process.spawn(async move { anyhow::Ok(start?.await?) });
        let mut instance = self.instance();
        self.state.send_replace(State::Starting);
        // Weak references, since the instance owns the handle of this task.
        let (this, weak_process) = (Arc::downgrade(self), Arc::downgrade(&process));
        let monitor = tokio::spawn(async move {
            let reason = match start.await {
                Ok(Ok(broker)) => {
                    let failed = broker.failed();
                    let (Some(this), Some(process)) = (this.upgrade(), weak_process.upgrade()) else { return };
                    if !this.handle_started(&process, broker) {
                        return;
                    }
                    drop((this, process));
                    failed.await.to_string()
                }
                Ok(Err(error)) => error.to_string(),
                Err(error) => format!("the start was aborted: {error}"),
            };
            if let (Some(this), Some(process)) = (this.upgrade(), weak_process.upgrade()) {
                this.handle_failure(&process, reason).await;
            }
        });
        *instance = Some(Instance { process, broker: None, monitor: monitor.abort_handle() });
        Ok(())
    }

    /// Handles the end of a successful start; false if the instance was killed meanwhile.
    fn handle_started(&self, process: &Arc<VirtualProcess>, broker: RunningBroker) -> bool {
        {
            let mut instance = self.instance();
            match instance.as_mut() {
                Some(instance) if Arc::ptr_eq(&instance.process, process) => instance.broker = Some(broker),
                _ => return false,
            }
        }
        self.change_state(process, |state| *state == State::Starting, State::Running);
        true
    }

    /// Handles a failed start or a fatal error. One of several brokers is killed here; the only one is shut down
    /// by the caller of [`Cluster::failed`].
    async fn handle_failure(&self, process: &Arc<VirtualProcess>, reason: String) {
        if process.is_killed() {
            return;
        }
        if !self.is_only_broker() {
            let line = reason.replace('\n', " ");
            let _ = writeln!(std::io::stderr(), "odradek dev: broker {} failed: {line}", self.id());
            let broker = self.instance().as_mut().and_then(|instance| instance.broker.take());
            process.kill(broker).await;
        }
        self.change_state(process, |_| true, State::Stopped(Some(reason)));
    }

    /// Waits until the broker is no longer starting.
    async fn wait_until_started(&self) -> State {
        let mut state = self.state.subscribe();
        let known = state.wait_for(|state| *state != State::Starting).await.map(|state| state.clone());
        known.unwrap_or(State::Stopped(None))
    }

    /// Kills the current instance; false if there is none. The caller has to hold `transition`.
    async fn kill(&self) -> anyhow::Result<bool> {
        let Some(instance) = self.instance().take() else { return Ok(false) };
        instance.monitor.abort();
        let was_alive = !instance.process.is_killed();
        let ended = instance.process.kill(instance.broker).await;
        self.state.send_replace(State::Stopped(None));
        if !ended {
            bail!("broker {} was killed, but some of its threads have not ended", self.id());
        }
        Ok(was_alive)
    }

    /// Shuts the broker down, also if it is paused. A starting broker is killed.
    async fn stop(&self) {
        let _transition = self.transition.lock().await;
        let Some(instance) = self.instance().take() else { return };
        instance.monitor.abort();
        instance.process.resume();
        if let (Some(broker), false) = (instance.broker, instance.process.is_killed()) {
            let _ = if self.is_only_broker() {
                instance.process.spawn(broker.shutdown()).await
            } else {
                instance.process.spawn(broker.shutdown_without_hand_over()).await
            };
            instance.process.shutdown().await;
        } else {
            instance.process.kill(()).await;
        }
    }
}
