// SPDX-License-Identifier: Apache-2.0
//! Plays the episodes of one history, and checks each automatic move that reaches the brokers.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Client, Config};
use odradek_crds::Cluster;
use odradek_crds::cluster::{AutomaticRebalance, SpentBudget};
use odradek_operator::cluster;
use odradek_operator::context::Context;
use odradek_operator::planted::PlantedBug;
use odradek_plan::placement::{Layout, LayoutPartition, Move, Space};
use serde_json::{Value, json};

use super::episodes::{Disturbance, Episode, Need};
use crate::histories::specs::{forged_balancing_status, maintenance, minutes_from_now};
use crate::rollouts::uids;
use crate::support::loads::{CONDITIONAL_REASSIGNMENT, FakeLoads, TIME_DIVISOR};
use crate::support::writes::{Stop, Writes};
use crate::support::{PATIENCE, TestEnvironment, WriteHook, cluster_condition, key, nodes, small_cluster};

const NAME: &str = "c";
/// Three brokers can share them evenly, and so can four.
const PARTITIONS: usize = 24;
/// The volume of broker 0. The other volumes are so much larger that no history reaches the daily limit for relief.
const SMALL_VOLUME: u64 = 1 << 30;
/// All partitions together fill 59 % of the small volume.
const PARTITION_BYTES: u64 = 25 << 20;
const DAY_MS: i64 = 86_400_000 / TIME_DIVISOR as i64;
/// A growth that adds half of a partition's size within the six hours of the forecast.
const GROWTH: i64 = PARTITION_BYTES as i64 / 2 * 1000 / (DAY_MS / 4);
/// Longer than the time between two rounds, so that a round sees the copies in progress.
const COPY_TIME: Duration = Duration::from_millis(1500);

/// What the hook of the fake brokers shares with the history.
#[derive(Default)]
struct Observed {
    /// The automatic moves of this reconciliation, with the status that was stored when they were sent.
    steps: Vec<(Vec<Move>, AutomaticRebalance)>,
    wants_manual_move: bool,
    manual_move: Option<Move>,
}

pub(super) struct World {
    test: Arc<TestEnvironment>,
    config: Config,
    bug: Option<PlantedBug>,
    operator: Arc<Context>,
    writes: Arc<Writes>,
    observed: Arc<Mutex<Observed>>,
    /// `spec.replicas`.
    brokers: usize,
    /// The uids of the pods that a rollout has to replace.
    outdated: BTreeSet<String>,
    /// The disturbance during which nothing may move.
    ban: Option<&'static str>,
    last_step: Instant,
}

fn automatic(cluster: &Cluster) -> AutomaticRebalance {
    cluster.status.as_ref().and_then(|status| status.rebalance.as_ref()?.automatic.clone()).unwrap_or_default()
}

/// Runs just before a conditional reassignment reaches the brokers.
async fn observe_step(test: &TestEnvironment, observed: &Mutex<Observed>) {
    let stored = automatic(&test.cluster(NAME).await);
    let (kafka, namespace) = (&test.kafka, &test.namespace);
    let moves = kafka.with_loads(namespace, NAME, |loads| loads.requested.clone());
    let mut observed = observed.lock().unwrap();
    if std::mem::take(&mut observed.wants_manual_move) {
        let ours = &moves[0];
        let other = kafka.layout_of(namespace, NAME).broker_ids().into_iter().find(|id| !ours.from.contains(id));
        let manual = Move { replicas: vec![ours.from[0], other.unwrap()], ..ours.clone() };
        kafka.with_layout(namespace, NAME, |layout| layout.apply(&manual));
        kafka.with_loads(namespace, NAME, |loads| loads.just_moved.insert(format!("{}-{}", ours.topic, ours.index)));
        observed.manual_move = Some(manual);
    }
    observed.steps.push((moves, stored));
}

/// Checks that the stored status explains the moves, and charges them on top of the status before the reconciliation.
fn check_recorded(moves: &[Move], before: &AutomaticRebalance, stored: &AutomaticRebalance) -> Result<()> {
    let now_ms = stored.spent.last().map_or(0, |entry| entry.last_step_ms);
    let sum = |status: &AutomaticRebalance, amount: fn(&SpentBudget) -> i64| {
        let counted = status.spent.iter().filter(|entry| entry.last_step_ms.abs_diff(now_ms) <= DAY_MS as u64);
        counted.map(amount).map(i128::from).sum::<i128>()
    };
    let charged = |amount: fn(&SpentBudget) -> i64| sum(stored, amount) - sum(before, amount);
    let leaders = moves.iter().filter(|next| next.bytes() == 0).count() as i128;
    let bytes = i128::from(moves.iter().map(Move::bytes).sum::<u64>());
    let is_charged = charged(|entry| entry.leader_moves) >= leaders && charged(|entry| entry.volume_bytes) >= bytes;
    let is_listed = |next: &Move| stored.moves.iter().any(|listed| listed.description == next.describe());
    let is_recorded = is_charged && moves.iter().take(10).all(is_listed);
    ensure!(is_recorded, "{} moves were sent before the stored status recorded them: {stored:?}", moves.len());
    Ok(())
}

/// Whether broker 0 has reached the goal for this need.
fn is_relieved(need: Need, layout: &Layout) -> bool {
    let leaders = layout.partitions.iter().filter(|partition| partition.replicas[0] == 0).count();
    match need {
        Need::Skew => leaders * layout.brokers.len() <= PARTITIONS * 11 / 10,
        Need::Fill => layout.replicas_on(0) as u64 * PARTITION_BYTES * 3 / 2 <= SMALL_VOLUME * 7 / 10,
    }
}

impl World {
    /// Creates a Cluster with four brokers, and waits until it is ready.
    pub(super) async fn start(
        client: &Client,
        config: &Config,
        namespace: &str,
        bug: Option<PlantedBug>,
    ) -> Result<Self> {
        let test = Arc::new(TestEnvironment::new(client, namespace).await);
        let spec = "replicas: 4\n  rebalance: {throttleBytesPerSec: 1000000}";
        test.create::<Cluster>(&small_cluster(NAME).replace("replicas: 1", spec)).await;
        let mut world = Self {
            operator: Arc::clone(&test.context),
            test,
            config: config.clone(),
            bug,
            writes: Arc::default(),
            observed: Arc::default(),
            brokers: 4,
            outdated: BTreeSet::new(),
            ban: None,
            last_step: Instant::now(),
        };
        world.loads(|loads| *loads = FakeLoads::default());
        world.settle(None).await?;
        nodes::form_cluster(&world.test, NAME).await;
        Ok(world)
    }

    pub(super) async fn play(&mut self, number: usize, episode: Episode) -> Result<()> {
        let Episode { need, disturbance, stop } = episode;
        self.replace_operator(stop);
        self.replace_topic(&format!("topic{number}"), need);
        Box::pin(self.disturb(number, episode)).await?;
        if matches!(disturbance, Disturbance::Scale | Disturbance::ClosedWindow) {
            // Scaling chooses other replicas, between which leaders alone may not be able to even the load out.
            return self.settle(None).await;
        }
        self.settle(Some(need)).await?;
        let has_manual_move = disturbance == Disturbance::ManualMove;
        if has_manual_move {
            let manual = self.observed.lock().unwrap().manual_move.take().context("no move was conditional")?;
            let found = &self.layout().partitions[manual.index as usize];
            ensure!(found.replicas == manual.replicas, "a person's move was replaced: {found:?}");
        }
        let refusals = self.loads(|loads| loads.refusals);
        ensure!(refusals <= usize::from(has_manual_move), "{refusals} moves were planned from an outdated layout");
        // On a busy machine, the first attempt can still see writes that follow from earlier changes.
        ensure!(self.rests().await? || self.rests().await?, "the operator writes, or reads all partitions, at rest");
        Ok(())
    }

    async fn disturb(&mut self, number: usize, episode: Episode) -> Result<()> {
        match episode.disturbance {
            Disturbance::Nothing => {}
            Disturbance::Silence => {
                self.loads(|loads| loads.silent = Some(1));
                self.run_rounds(Some("a broker's silence")).await?;
                self.check_waits_for("broker 1 has not reported").await?;
                self.loads(|loads| loads.silent = None);
            }
            Disturbance::Scale => {
                self.brokers = if self.brokers == 4 { 3 } else { 4 };
                self.edit(json!({"replicas": self.brokers})).await?;
            }
            Disturbance::Rollout => {
                self.outdated = uids::<Pod>(&self.test).await;
                self.edit(json!({"config": {"num.partitions": number + 2}})).await?;
            }
            Disturbance::PauseCluster => {
                self.edit(json!({"paused": true})).await?;
                self.run_rounds(Some("a pause")).await?;
                self.edit(json!({"paused": null})).await?;
            }
            Disturbance::PauseRebalance => {
                self.edit(json!({"rebalance": {"paused": true}})).await?;
                self.run_rounds(Some("a pause")).await?;
                self.check_waits_for("is paused").await?;
                self.edit(json!({"rebalance": {"paused": null}})).await?;
            }
            Disturbance::AutoGrow => {
                self.edit(json!({"storage": {"autoGrow": {"maxSize": "8Gi"}}})).await?;
                self.run_rounds((episode.need == Need::Fill).then_some("a time when the volume could grow")).await?;
                self.edit(json!({"storage": {"autoGrow": null}})).await?;
            }
            Disturbance::ClosedWindow => Box::pin(self.wait_for_window(number, episode.need)).await?,
            Disturbance::ManualMove => self.observed.lock().unwrap().wants_manual_move = true,
            Disturbance::ForgedStatus => {
                let forged = Patch::Merge(forged_balancing_status([i64::MAX, i64::MIN, -1][number % 3]));
                self.test.api::<Cluster>().patch_status(NAME, &PatchParams::default(), &forged).await?;
            }
        }
        Ok(())
    }

    /// Checks that the need is met while changes wait for a window, and then removes the windows.
    async fn wait_for_window(&mut self, number: usize, need: Need) -> Result<()> {
        // A cordoned broker takes no leaders, so the other brokers could not reach the goal for a skew.
        let replicas = if need == Need::Fill { 3 } else { self.brokers };
        let held = |layout: Layout| layout.brokers.get(replicas).map(|leaving| layout.replicas_on(leaving.id));
        let (pods, before) = (uids::<Pod>(&self.test).await, held(self.layout()));
        let (windows, config) = (maintenance(minutes_from_now(12 * 60)), json!({"num.partitions": number + 2}));
        self.edit(json!({"maintenance": windows, "config": config, "replicas": replicas})).await?;
        self.settle_as("True/WaitingForMaintenanceWindow", Some(need)).await?;
        ensure!(uids::<Pod>(&self.test).await == pods, "a broker was stopped outside of a window");
        ensure!(held(self.layout()) == before, "a broker was drained outside of a window");
        if before.is_some() {
            self.check_balanced("False/WaitingForMaintenanceWindow").await?;
        }
        (self.outdated, self.brokers) = (pods, replicas);
        self.edit(json!({"maintenance": null})).await
    }

    fn loads<T>(&self, f: impl FnOnce(&mut FakeLoads) -> T) -> T {
        self.test.kafka.with_loads(&self.test.namespace, NAME, f)
    }

    fn layout(&self) -> Layout {
        self.test.kafka.layout_of(&self.test.namespace, NAME)
    }

    async fn edit(&self, spec: Value) -> Result<()> {
        self.test.api::<Cluster>().patch(NAME, &PatchParams::default(), &Patch::Merge(json!({"spec": spec}))).await?;
        Ok(())
    }

    async fn check_balanced(&self, expected: &str) -> Result<()> {
        let found = cluster_condition(&self.test.cluster(NAME).await, "Balanced");
        ensure!(found == expected, "Balanced is {found} instead of {expected}");
        Ok(())
    }

    async fn check_waits_for(&self, cause: &str) -> Result<()> {
        self.check_balanced("Unknown/Waiting").await?;
        let message = automatic(&self.test.cluster(NAME).await).message.unwrap_or_default();
        ensure!(message.contains(cause), "{cause:?} is not in the message of Balanced: {message}");
        Ok(())
    }

    fn replace_operator(&mut self, stop: Option<Stop>) {
        self.writes = Writes::new(stop);
        let (test, observed, count) = (Arc::clone(&self.test), Arc::clone(&self.observed), self.writes.hook());
        let hook: WriteHook = Arc::new(move |what, is_done| {
            let (test, observed, count) = (Arc::clone(&test), Arc::clone(&observed), Arc::clone(&count));
            Box::pin(async move {
                count(what, is_done).await;
                if what == CONDITIONAL_REASSIGNMENT && !is_done {
                    observe_step(&test, &observed).await;
                }
            })
        });
        let mut context = self.writes.context(&self.test, &self.config, hook);
        context.planted.bug = self.bug;
        self.operator = Arc::new(context);
    }

    /// Replaces all partitions with new ones, which broker 0 leads and the other brokers follow in turn.
    fn replace_topic(&self, topic: &str, need: Need) {
        self.test.kafka.with_layout(&self.test.namespace, NAME, |layout| {
            let followers = layout.brokers[1..].iter().cycle().take(PARTITIONS);
            let partitions = (0..).zip(followers).map(|(index, follower)| LayoutPartition {
                topic: topic.into(),
                index,
                replicas: vec![0, follower.id],
                has_leader: true,
                bytes: PARTITION_BYTES,
                ..LayoutPartition::default()
            });
            layout.partitions = partitions.collect();
        });
        let (read, growth) = if need == Need::Skew { (1_000_000, 0) } else { (0, GROWTH) };
        self.loads(|loads| *loads = FakeLoads { read, growth, ..FakeLoads::default() });
        self.update_volumes();
    }

    /// Ends the copies that have taken long enough, and computes the free space.
    fn update_volumes(&self) {
        self.test.kafka.with_layout(&self.test.namespace, NAME, |layout| {
            if self.last_step.elapsed() > COPY_TIME {
                for partition in &mut layout.partitions {
                    (partition.adding, partition.removing, partition.bytes_to_copy) = (Vec::new(), Vec::new(), 0);
                }
            }
            for (at, id) in layout.broker_ids().into_iter().enumerate() {
                let total = if id == 0 { SMALL_VOLUME } else { 100 * SMALL_VOLUME };
                let free = total - layout.replicas_on(id) as u64 * PARTITION_BYTES;
                layout.brokers[at].space = Some(Space { total, free });
            }
        });
    }

    /// Why the next reconciliation must not start an automatic move, judged without the operator's status.
    async fn current_ban(&self) -> Result<Option<&'static str>> {
        let pods = self.test.api::<Pod>().list(&ListParams::default()).await?;
        let is_current = |pod: &&Pod| {
            pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Running"))
                && pod.metadata.uid.as_ref().is_some_and(|uid| !self.outdated.contains(uid))
        };
        Ok(if self.layout().brokers.len() > self.brokers {
            Some("a drain")
        } else if pods.iter().filter(is_current).count() < self.brokers {
            Some("a rollout")
        } else {
            self.ban
        })
    }

    /// Reconciles once and checks the moves. Then the kubelets and brokers act.
    async fn reconcile(&mut self) -> Result<()> {
        let (live, ban) = (self.test.cluster(NAME).await, self.current_ban().await?);
        let (before, writes) = (automatic(&live), Arc::clone(&self.writes));
        let reconciliation = Box::pin(cluster::reconcile(Arc::new(live), Arc::clone(&self.operator)));
        tokio::select! {
            outcome = reconciliation => outcome.map(drop)?,
            () = writes.stopped.notified() => self.replace_operator(None),
        }
        let steps = std::mem::take(&mut self.observed.lock().unwrap().steps);
        for (moves, stored) in steps {
            if let Some(ban) = ban {
                bail!("a move was sent during {ban}: {}", moves[0].describe());
            }
            check_recorded(&moves, &before, &stored)?;
            self.last_step = Instant::now();
        }
        Box::pin(nodes::play(&self.test, NAME, None)).await?;
        self.update_volumes();
        Ok(())
    }

    /// Runs a round without waiting until it is due.
    async fn run_round(&mut self) -> Result<()> {
        self.operator.balancing_rounds.forget(&key(&self.test.namespace, NAME));
        Box::pin(self.reconcile()).await
    }

    /// Runs two rounds, since the operator may be stopped in one of them.
    async fn run_rounds(&mut self, ban: Option<&'static str>) -> Result<()> {
        self.ban = ban;
        for _ in 0..2 {
            self.run_round().await?;
        }
        self.ban = None;
        Ok(())
    }

    /// Reconciles until the Cluster is ready, nothing moves, and the need is met.
    async fn settle(&mut self, need: Option<Need>) -> Result<()> {
        self.settle_as("True/Reconciled", need).await
    }

    /// As [`Self::settle`], with this status and reason of the condition `Ready`.
    async fn settle_as(&mut self, ready: &str, need: Option<Need>) -> Result<()> {
        let begun = Instant::now();
        loop {
            Box::pin(self.reconcile()).await?;
            let (live, layout) = (self.test.cluster(NAME).await, self.layout());
            let (status, verdict) = (live.status.as_ref().context("no status")?, automatic(&live).reason);
            let is_settled = status.observed_generation == live.metadata.generation
                && cluster_condition(&live, "Ready") == ready
                && !["", "Waiting", "Moving"].contains(&&*verdict)
                && !layout.partitions.iter().any(LayoutPartition::is_moving)
                && need.is_none_or(|need| verdict == "Complete" && is_relieved(need, &layout));
            if is_settled {
                return Ok(());
            }
            ensure!(begun.elapsed() < PATIENCE, "the Cluster does not settle: {status:#?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Whether rounds with a noise of 4 % only read the totals, once each.
    async fn rests(&mut self) -> Result<bool> {
        self.run_round().await?;
        self.replace_operator(None);
        self.loads(|loads| (loads.cheap_reads, loads.expensive_reads) = (0, 0));
        for percent in [4, -4] {
            self.loads(|loads| {
                loads.noise = [(0, loads.read * percent / 100), (1, loads.read * -percent / 100)].into();
            });
            self.run_round().await?;
        }
        let reads = self.loads(|loads| (loads.cheap_reads, loads.expensive_reads));
        Ok(reads == (2, 0) && self.writes.count.load(Ordering::SeqCst) == 0)
    }
}
