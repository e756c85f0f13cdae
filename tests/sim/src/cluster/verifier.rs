// SPDX-License-Identifier: Apache-2.0
//! Runs the code of `odradek backup verify` on a copy of the bucket. That takes no simulated time, and the brokers do not notice it.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::BrokerSettings;
use odradek_model::{ClusterId, MonotonicTime, Timestamp};
use odradek_objects::MemoryStore;
use odradek_platform::clock::Clock;
use odradek_platform::simulation::{self, BlockingWork, Simulator, Task, WorkKind};
use odradek_tiering_tasks::backups::{Backups, RestoreChoice, Verified};
use tokio::sync::oneshot;

use super::profile::WALL_MS;
use super::scheduler::Scheduler;
use crate::{Violation, ViolationKind};

/// Checks that the chosen backup of a cluster can be restored. The caller judges the losses.
pub(super) fn verify(bucket: &MemoryStore, cluster: ClusterId, choice: &RestoreChoice) -> Result<Verified, Violation> {
    let (copy, host) = (MemoryStore::new(0), Arc::new(CommandHost::default()));
    for (key, content) in bucket.objects() {
        copy.insert(&key, content);
    }
    let settings = BrokerSettings::parse(BTreeMap::<String, String>::new()).expect("the default settings");
    let backups = Backups::new(Arc::new(copy), &settings, Arc::clone(&host) as _);
    let choice = RestoreChoice { cluster_id: Some(cluster), ..choice.clone() };
    let (sender, mut outcome) = oneshot::channel();
    host.0.spawn(Box::pin(async move {
        let result = Box::pin(backups.verify(&choice, &|_, _| {})).await;
        drop(sender.send(result));
    }));
    simulation::enter(Arc::clone(&host) as _, || {
        while host.0.run_next(0, 0) {}
        host.0.close();
    });
    let reason = match outcome.try_recv() {
        Ok(Ok(verified)) if verified.given_up == 0 => return Ok(verified),
        Ok(result) => format!("the verification ends with {result:?}"),
        Err(_) => "the verification waits, although its store has no faults".to_owned(),
    };
    Err(Violation::new(ViolationKind::VerificationFailed, reason))
}

/// The threads and the clock of the command.
#[derive(Default)]
struct CommandHost(Scheduler);

impl fmt::Debug for CommandHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CommandHost")
    }
}

impl Simulator for CommandHost {
    fn spawn(&self, task: Task) {
        self.0.spawn(task);
    }

    fn spawn_blocking(&self, kind: WorkKind, work: BlockingWork) {
        self.0.spawn_blocking(0, kind, work);
    }

    fn complete_disk_work(&self) {
        unreachable!("a verification uses no disk");
    }

    fn duration_of(&self, _kind: WorkKind) -> Duration {
        Duration::ZERO
    }

    fn adjust(&self, _settings: &mut dyn Any) {}

    fn observe(&self, _event: Box<dyn Any + Send>) {}
}

impl Clock for CommandHost {
    fn now_ms(&self) -> Timestamp {
        WALL_MS
    }

    fn monotonic(&self) -> MonotonicTime {
        MonotonicTime(0)
    }
}
