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
use crate::broker::{AcknowledgementWaiter, Broker, Shard, ShardState};
use crate::error_table::leadership_code;
use crate::queues::client;

type Leader = ShareLeader<AcknowledgementWaiter>;

/// The current settings of a group.
pub(crate) fn group_config(broker: &Broker, group: &str) -> Arc<ShareGroupConfig> {
    Arc::new(ShareGroupConfig::new(broker.image().group_settings(group), &broker.settings.configured))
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
#[derive(Clone)]
pub(crate) struct Driver {
    pub(crate) broker: Arc<Broker>,
    index: usize,
}

impl Driver {
    pub(crate) fn of(broker: &Arc<Broker>, group: &str) -> Self {
        Self { broker: Arc::clone(broker), index: broker.share_leaders.shard_of(group) }
    }

    pub(super) fn all(broker: &Arc<Broker>) -> impl Iterator<Item = Self> {
        (0..broker.share_leaders.shards.len()).map(|index| Self { broker: Arc::clone(broker), index })
    }

    pub(super) fn shard(&self) -> &Shard {
        &self.broker.share_leaders.shards[self.index]
    }

    pub(crate) fn call<T>(&self, call: impl FnOnce(&mut Leader, Now) -> T) -> T {
        self.update(|state, now| call(&mut state.leader, now))
    }

    pub(super) fn update<T>(&self, update: impl FnOnce(&mut ShardState, Now) -> T) -> T {
        // A half-changed share partition must not be stored: that could lose jobs.
        let mut state = self.lock().expect("no share leader has panicked");
        let now = Now { monotonic: self.broker.clock.monotonic(), wall: self.broker.clock.now_ms() };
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
            self.broker.metrics.share.expired_locks.inc_by(counters.expired_locks);
            self.broker.metrics.share.fetches_at_range_limit.inc_by(counters.fetches_at_range_limit);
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
        self.shard().state.lock().map_err(|_| self.broker.failure.fail("panic in a share leader".to_owned())).ok()
    }

    fn carry_out(&self, effect: Effect<AcknowledgementWaiter>) {
        match effect {
            Effect::Load { key, ticket, leader_epoch } => self.spawn(|this| async move {
                let result = client::load(&this.broker, key.clone(), leader_epoch).await;
                this.call(|leader, now| leader.loaded(&key, ticket, result, now));
            }),
            Effect::Execute { key, ticket, operation } => self.spawn(|this| async move {
                let result = client::execute(&this.broker, key.clone(), operation).await;
                this.call(|leader, now| leader.executed(&key, ticket, result, now));
            }),
            Effect::WriteDeadLetters { key, ticket, letters } => {
                self.spawn(|this| this.write_dead_letters(key, ticket, letters));
            }
            // The client may have disconnected.
            Effect::Acknowledged { waiter, result } => _ = waiter.send(result),
            Effect::Wake(_) => {}
        }
    }

    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, task: impl FnOnce(Self) -> F) {
        self.broker.failure.spawn(&Handle::current(), "share partition", Box::pin(task(self.clone())));
    }

    async fn write_dead_letters(self, key: ShareKey, ticket: Ticket, letters: Vec<Letter>) {
        let written = dead_letters::write(&self.broker, &key, &letters).await;
        if let Err(error) = &written
            && let Some(suppressed) = self.broker.share_leaders.warnings.admit()
        {
            let image = self.broker.image();
            let topic = image.topic_by_id(key.partition.topic).map(|topic| topic.name.as_str());
            tracing::warn!(
                group = &*key.group, topic, partition = key.partition.partition, %error, suppressed,
                "cannot write dead letters; keeping their records and retrying"
            );
        }
        self.call(|leader, now| leader.dead_letters_written(&key, ticket, written.ok(), now));
    }
}

/// The wait of one request for share partitions of a shard, cancelled when dropped.
pub(crate) struct Subscription<'a> {
    driver: &'a Driver,
    pub(crate) notify: Arc<Notify>,
    partitions: Vec<TopicIdPartition>,
}

impl<'a> Subscription<'a> {
    pub(crate) fn new(driver: &'a Driver) -> Self {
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
