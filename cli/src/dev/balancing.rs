// SPDX-License-Identifier: Apache-2.0
//! `odradek dev --rebalance`: runs the operator's rounds of balancing for the brokers in this process.
//!
//! The status, which counts the moves for the daily bounds, is kept only in memory.
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use odradek_admin::position::now_ms;
use odradek_assembly::config::ListenerConfig;
use odradek_crds::cluster::{AutomaticRebalance, OnLoad, Rebalance};
use odradek_model::BALANCE_TIME_DIVISOR;
use odradek_plan::balancing::{RoundInput, plan_round, start_step};
use odradek_plan::kafka::wire::WireKafka;
use odradek_plan::kafka::{ClusterKey, Kafka as _, KafkaError};

use super::broker_access::BrokerAccess;
use super::cluster::Cluster;
use super::files::secrets::SecretFolder;
use super::files::{Files, print};
use super::plan::Plan;
use crate::output::UsageError;

/// The time between two rounds, before `balance.time.divisor` shortens it.
const ROUND_SECONDS: u64 = 300;

/// What may move because of its load.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum RebalanceMode {
    Leaders,
    Replicas,
    // The option was given without a value, so `spec.rebalance.onLoad` or its default applies.
    #[value(hide = true)]
    Spec,
}

/// Plans and starts moves, and tells the user about them.
pub(super) struct Balancer {
    cluster: Arc<Cluster>,
    kafka: WireKafka,
    key: ClusterKey,
    spec: Rebalance,
    /// The longest pause. A round that reads no reports does not learn the divisor, and would ask for a longer one.
    max_pause: Duration,
    status: AutomaticRebalance,
    /// The verdict or error that was printed last.
    printed: String,
}

impl Balancer {
    /// Checks that the brokers of this plan can be balanced. They may start later.
    pub(super) fn new(
        mode: RebalanceMode,
        plan: &Plan,
        files: Option<&Files>,
        cluster: &Arc<Cluster>,
    ) -> Result<Self, UsageError> {
        if plan.brokers.len() < 2 {
            return Err(UsageError("--rebalance needs at least two brokers; add --brokers 3".to_owned()));
        }
        let (config, local) = (&plan.brokers[0].config, files.map(|files| &files.cluster));
        if local.is_none() && config.listeners.iter().any(ListenerConfig::requires_authentication) {
            let message = "--rebalance cannot log in to these brokers; describe them in a Cluster, and use --file";
            return Err(UsageError(message.to_owned()));
        }
        let (key, given) = match local {
            Some(local) => (local.key(), local.cluster.spec.rebalance.unwrap_or_default()),
            None => (ClusterKey { namespace: String::new(), name: "dev".to_owned() }, Rebalance::default()),
        };
        let on_load = match mode {
            RebalanceMode::Leaders => Some(OnLoad::Leaders),
            RebalanceMode::Replicas => Some(OnLoad::Replicas),
            RebalanceMode::Spec => given.on_load,
        };
        let certificates = local.map(|_| SecretFolder(plan.security.folder.clone()));
        let access = BrokerAccess { cluster: Arc::clone(cluster), private: plan.private_addresses(), certificates };
        let divisor = config.settings.number(BALANCE_TIME_DIVISOR).unsigned_abs().max(1);
        Ok(Self {
            cluster: Arc::clone(cluster),
            kafka: WireKafka::new(Box::new(access)),
            key,
            // The brokers share one volume, so no move could relieve it.
            spec: Rebalance { on_load, on_full_volume: Some(false), ..given },
            max_pause: Duration::from_secs(ROUND_SECONDS.div_ceil(divisor)),
            status: AutomaticRebalance::default(),
            printed: String::new(),
        })
    }

    /// Runs rounds until the future is dropped.
    pub(super) async fn run(mut self) -> Infallible {
        loop {
            let pause = match self.run_round().await {
                Ok(next_after) => next_after.min(self.max_pause),
                Err(error) => {
                    self.print_if_new(format!("balancing failed, and is retried in the next round: {error}"));
                    self.max_pause
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns the time until the next round.
    async fn run_round(&mut self) -> Result<Duration, KafkaError> {
        let (running, others): (Vec<_>, Vec<_>) =
            self.cluster.list().into_iter().partition(|broker| broker.state == "running");
        let running: Vec<i32> = running.iter().map(|broker| broker.id).collect();
        let view = self.kafka.view(&self.key, &running).await?;
        let input = RoundInput {
            spec: self.spec,
            view: &view,
            previous: &self.status,
            growable: BTreeSet::new(),
            waits_for: others.first().map(|broker| format!("broker {} to run again", broker.id)),
            awaited_window: None,
            now_ms: now_ms(),
        };
        let round = plan_round(&self.kafka, &self.key, &input).await;
        // The step counts towards the daily bounds even if its request fails, since it may still take effect.
        self.status = round.status;
        let message = self.status.message.as_ref().map_or_default(|message| format!(": {message}"));
        self.print_if_new(format!("balancing: {}{message}", self.status.reason));
        for planned in &round.step.moves {
            print(&format!("moving {}", planned.describe()));
        }
        for refused in start_step(&self.kafka, &self.key, &round.step).await? {
            print(&format!("a move was not started: {refused}"));
        }
        Ok(round.next_after)
    }

    fn print_if_new(&mut self, line: String) {
        if line != self.printed {
            print(&line);
            self.printed = line;
        }
    }
}
