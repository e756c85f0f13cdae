// SPDX-License-Identifier: Apache-2.0
//! Calls the share leader of one shard under its lock, and carries out the effects after the lock is released.
//! A share partition has at most one effect of each kind in flight, which bounds the tasks.
use std::sync::{Arc, MutexGuard};

use odradek_model::{ShareGroupConfig, TopicIdPartition};
use odradek_partition::{Isolation, PartitionView};
use odradek_replication_tasks::Replica;
use odradek_share::{Effect, Letter, LogView, Now, ShareError, ShareLeader, Ticket};
use odradek_share_state::ShareKey;
use odradek_wire::ErrorCode;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::dead_letters;
use crate::error_table::leadership_code;
use crate::queues::shards::{AcknowledgementWaiter, Shard, ShardState};
use crate::queues::{Queues, client};

type Leader = ShareLeader<AcknowledgementWaiter>;

/// The current settings of a group.
pub(crate) fn group_config(queues: &Queues, group: &str) -> Arc<ShareGroupConfig> {
    Arc::new(ShareGroupConfig::new(queues.replicas.image().group_settings(group), &queues.settings.configured))
}

/// A partition that this broker leads, as one group may read it at this moment.
#[derive(Clone)]
pub(crate) struct LedLog {
    pub(crate) replica: Arc<Replica>,
    pub(crate) view: PartitionView,
    pub(crate) isolation: Isolation,
}

impl LedLog {
    pub(crate) fn new(replica: Arc<Replica>, config: &ShareGroupConfig) -> Result<Self, ErrorCode> {
        let view = replica.view(None).map_err(|error| leadership_code(&error))?;
        let isolation = if config.read_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
        Ok(Self { replica, view, isolation })
    }

    pub(crate) fn bounds(&self) -> LogView {
        let (start, end) = (self.view.log_start_offset(), self.view.visible_end(self.isolation));
        LogView { leader_epoch: self.view.leader_epoch(), start, end }
    }
}

/// The access to one shard.
#[derive(Clone, Copy)]
pub(crate) struct Driver<'a> {
    queues: &'a Arc<Queues>,
    index: usize,
}

impl<'a> Driver<'a> {
    /// The driver of the shard with this index.
    pub(crate) fn new(queues: &'a Arc<Queues>, index: usize) -> Self {
        Self { queues, index }
    }

    pub(super) fn of(queues: &'a Arc<Queues>, group: &str) -> Self {
        Self::new(queues, queues.shards.index_of(group))
    }

    pub(super) fn all(queues: &'a Arc<Queues>) -> impl Iterator<Item = Self> {
        (0..queues.shards.all.len()).map(move |index| Self::new(queues, index))
    }

    pub(super) fn shard(&self) -> &'a Shard {
        &self.queues.shards.all[self.index]
    }

    pub(crate) fn call<T>(&self, call: impl FnOnce(&mut Leader, Now) -> T) -> T {
        self.update(|state, now| call(&mut state.leader, now))
    }

    pub(super) fn update<T>(&self, update: impl FnOnce(&mut ShardState, Now) -> T) -> T {
        // A half-changed share partition must not be stored: that could lose jobs.
        let mut state = self.lock().expect("no share leader has panicked");
        let now = Now { monotonic: self.queues.replicas.clock.monotonic(), wall: self.queues.replicas.clock.now_ms() };
        let result = update(&mut state, now);
        let (effects, counters) = (state.leader.take_effects(), state.leader.take_counters());
        let mut woken = Vec::new();
        for effect in &effects {
            if let Effect::Wake(ShareKey { partition, .. }) = effect {
                woken.extend(state.waiting.extract_if((*partition, 0)..=(*partition, usize::MAX), |_, _| true));
            }
        }
        if let Some(deadline) = state.leader.next_deadline().filter(|new| state.timer.is_none_or(|set| *new < set)) {
            state.timer = Some(deadline);
            self.shard().timer_changed.notify_one();
        }
        drop(state);
        if counters != odradek_share::Counters::default() {
            self.queues.metrics.share.expired_locks.inc_by(counters.expired_locks);
            self.queues.metrics.share.fetches_at_range_limit.inc_by(counters.fetches_at_range_limit);
        }
        for (_, request) in woken {
            request.notify_one();
        }
        for effect in effects {
            self.carry_out(effect);
        }
        result
    }

    /// `None` after a panic, which stops the broker.
    fn lock(&self) -> Option<MutexGuard<'_, ShardState>> {
        self.shard().state.lock().map_err(|_| self.queues.failure.fail("panic in a share leader".to_owned())).ok()
    }

    fn carry_out(&self, effect: Effect<AcknowledgementWaiter>) {
        match effect {
            Effect::Load { key, ticket, leader_epoch } => self.spawn(|queues, index| async move {
                let result = client::load(&queues, key.clone(), leader_epoch).await;
                Driver::new(&queues, index).call(|leader, now| leader.loaded(&key, ticket, result, now));
            }),
            Effect::Execute { key, ticket, operation } => self.spawn(|queues, index| async move {
                let result = client::execute(&queues, key.clone(), operation).await;
                Driver::new(&queues, index).call(|leader, now| leader.executed(&key, ticket, result, now));
            }),
            Effect::WriteDeadLetters { key, ticket, letters } => self.spawn(|queues, index| async move {
                Driver::new(&queues, index).write_dead_letters(key, ticket, letters).await;
            }),
            // The client may have disconnected.
            Effect::Acknowledged { waiter, result } => _ = waiter.send(result),
            Effect::Wake(_) => {}
        }
    }

    /// Runs a task, which receives what it needs to create a driver for this shard.
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, task: impl FnOnce(Arc<Queues>, usize) -> F) {
        let task = Box::pin(task(Arc::clone(self.queues), self.index));
        self.queues.failure.spawn(&Handle::current(), "share partition", task);
    }

    async fn write_dead_letters(self, key: ShareKey, ticket: Ticket, letters: Vec<Letter>) {
        let payer = || self.call(|leader, _| leader.payer_of_letters(&key, ticket));
        let written = dead_letters::write(self.queues, &key, letters, payer).await;
        if let Err(error) = &written
            && let Some(suppressed) = self.queues.shards.warnings.admit()
        {
            let image = self.queues.replicas.image();
            let topic = image.topic_by_id(key.partition.topic).map(|topic| topic.name.as_str());
            tracing::warn!(
                group = &*key.group, topic, partition = key.partition.partition, %error, suppressed,
                "cannot write dead letters; keeping their records and retrying"
            );
        }
        self.call(|leader, now| leader.dead_letters_written(&key, ticket, written.ok().flatten(), now));
    }
}

/// The wait of one request for share partitions of a shard, cancelled when dropped.
pub(crate) struct Subscription<'a> {
    driver: Driver<'a>,
    pub(crate) notify: Arc<Notify>,
    partitions: Vec<TopicIdPartition>,
}

impl<'a> Subscription<'a> {
    pub(crate) fn new(driver: Driver<'a>) -> Self {
        Self { driver, notify: Arc::default(), partitions: Vec::new() }
    }

    /// Calls the leader. If that has nothing yet, the next wake-up of the partition notifies this subscription.
    pub(crate) fn poll<T>(
        &mut self,
        partition: TopicIdPartition,
        call: impl FnOnce(&mut Leader, Now) -> Result<Option<T>, ShareError>,
    ) -> Result<Option<T>, ShareError> {
        self.driver.update(|state, now| {
            let result = call(&mut state.leader, now);
            if matches!(result, Ok(None)) {
                state.waiting.insert((partition, Arc::as_ptr(&self.notify).addr()), Arc::clone(&self.notify));
                self.partitions.push(partition);
            }
            result
        })
    }
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        for partition in &self.partitions {
            let Some(mut state) = self.driver.lock() else { return };
            state.waiting.remove(&(*partition, Arc::as_ptr(&self.notify).addr()));
        }
    }
}
