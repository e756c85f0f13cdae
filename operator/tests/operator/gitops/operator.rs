// SPDX-License-Identifier: Apache-2.0
//! Runs the controllers of the operator, and fake nodes, beside a test.

use std::sync::Arc;
use std::time::Duration;

use odradek_operator::context::Context;
use odradek_operator::controllers::{self, Scope};
use odradek_operator::metrics::Metrics;
use odradek_plan::cluster::operator_settings::OperatorSettings;
use odradek_plan::kafka::Kafka;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::support::nodes::{self, Fault};
use crate::support::{FakeKafka, TestEnvironment, until};

/// Interval of the fake nodes. Each round makes three calls.
pub(super) const NODES_INTERVAL: Duration = Duration::from_millis(200);

/// Starts an operator of this version for the namespace. It stops when the result is dropped.
pub(crate) fn start_operator(test: &TestEnvironment, version: &str) -> JoinSet<()> {
    let settings = OperatorSettings { version: version.into(), ..test.context.settings.clone() };
    let kafka: Arc<dyn Kafka> = Arc::<FakeKafka>::clone(&test.kafka);
    let context = Context::new(test.client.clone(), kafka, settings, Metrics::default(), "test");
    let mut tasks = JoinSet::new();
    tasks.spawn(controllers::run(Scope::Namespace(test.namespace.clone()), Arc::new(context)));
    tasks
}

/// The fake nodes and brokers of one Cluster. They stop when this is dropped.
pub(crate) struct Nodes {
    /// The fault, and whether a round has played it.
    fault: watch::Sender<(Option<Fault>, bool)>,
    _task: JoinSet<()>,
}

impl Nodes {
    pub(crate) fn start(test: &Arc<TestEnvironment>, cluster: &'static str) -> Self {
        let fault = watch::Sender::new((None, false));
        let (test, shared, mut task) = (Arc::clone(test), fault.clone(), JoinSet::new());
        task.spawn(async move {
            loop {
                let played = shared.borrow().0;
                // After a failure, the next round finds the present pods.
                if nodes::play(&test, cluster, played).await.is_ok() {
                    shared.send_modify(|(wanted, is_played)| *is_played = *wanted == played);
                }
                tokio::time::sleep(NODES_INTERVAL).await;
            }
        });
        Self { fault, _task: task }
    }

    /// Replaces the fault, and waits until it is in effect.
    pub(crate) async fn set_fault(&self, fault: Option<Fault>) {
        self.fault.send_replace((fault, false));
        until("the nodes have the fault", async || self.fault.borrow().1.then_some(())).await;
    }
}
