// SPDX-License-Identifier: Apache-2.0
//! The share consumers of an account. There is one for each pair of group and topic, and it exists as long as callers
//! use it or it holds locks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use odradek_admin::queue::JobSchemas;
use odradek_client::{RetainBatches, ShareConsumer, ShareOptions};
use odradek_model::TopicName;
use odradek_service::Permit;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::timeout;

use crate::account::Account;
use crate::call::Call;
use crate::error::ApiError;
use crate::limits::Budget;
use crate::permissions::Permission;
use crate::proxy::Proxy;

/// How long an inactive consumer, such as that for a missing topic, may keep its permit.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Queue {
    /// Unique in the process, so that an old receipt matches no later consumer.
    pub(super) id: u64,
    group: String,
    topic: TopicName,
    /// The groups of the token that has opened the queue, which has passed the checks of permissions.
    token_groups: Vec<String>,
    pub(super) consumer: ShareConsumer,
    pub(super) schemas: JobSchemas,
    _permit: Permit,
}

/// A part of an account. [`Budget::Queues`] bounds it. Each consumer keeps the account alive until
/// [`close_when_unused`] removes it.
#[derive(Default)]
struct Queues(Mutex<Vec<Arc<Queue>>>);

impl Queues {
    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Queue>>> {
        self.0.lock()
    }
}

/// A part of the proxy.
#[derive(Default)]
struct NextId(AtomicU64);

impl RetainBatches for Account {
    fn retain(&self, batches: &[u8]) -> Option<Bytes> {
        Some(self.try_acquire(Budget::Fetched, batches.len()).ok()?.attach(Bytes::copy_from_slice(batches)))
    }
}

/// The consumer of the request's group for this topic. Its next connections use the credentials of the request.
pub(super) fn open(call: &Call, topic: &TopicName) -> Result<Arc<Queue>, ApiError> {
    let (part, group) = (call.account.part::<Queues>(), call.param("group"));
    let mut queues = part.lock();
    if let Some(queue) = queues.iter().find(|queue| queue.group == group && queue.topic == *topic) {
        queue.consumer.set_config(call.caller.config());
        return Ok(Arc::clone(queue));
    }
    let permit = call.account.try_acquire(Budget::Queues, 1)?;
    let options = ShareOptions {
        group: group.to_owned(),
        topic: topic.clone(),
        memory: call.proxy.memory.clone(),
        retained: Some(Arc::<Account>::clone(&call.account)),
    };
    let queue = Arc::new(Queue {
        id: call.proxy.part::<NextId>().0.fetch_add(1, Ordering::Relaxed),
        group: group.to_owned(),
        topic: topic.clone(),
        token_groups: call.caller.groups(),
        consumer: ShareConsumer::new(call.caller.config(), options),
        schemas: JobSchemas::default(),
        _permit: permit,
    });
    queues.push(Arc::clone(&queue));
    call.proxy.spawn(close_when_unused(Arc::clone(&call.proxy), Arc::clone(&part), Arc::clone(&queue)));
    Ok(queue)
}

/// As [`open`], for the consumer that a receipt names. Its connections may belong to a token with other groups, whose
/// permissions this caller must not borrow.
pub(super) async fn find(call: &Call, id: u64) -> Result<Option<Arc<Queue>>, ApiError> {
    let part = call.account.part::<Queues>();
    let queue = part.lock().iter().find(|queue| queue.id == id && queue.group == call.param("group")).cloned();
    let Some(queue) = queue else { return Ok(None) };
    if queue.token_groups != call.caller.groups() {
        Permission::ReadGroup(queue.group.clone()).require(&call.caller).await?;
        Permission::ReadTopic(queue.topic.clone()).require(&call.caller).await?;
    }
    queue.consumer.set_config(call.caller.config());
    Ok(Some(queue))
}

async fn close_when_unused(proxy: Arc<Proxy>, part: Arc<Queues>, queue: Arc<Queue>) {
    while timeout(SWEEP_INTERVAL, proxy.stopping.cancelled()).await.is_err() {
        let mut queues = part.lock();
        // The table and this task have a reference, and a request gets one only under the lock.
        if Arc::strong_count(&queue) == 2 && !queue.consumer.is_active() {
            queues.retain(|other| other.id != queue.id);
            return;
        }
    }
    queue.consumer.stop_fetching();
    proxy.closed.cancelled().await;
    queue.consumer.close().await;
    part.lock().retain(|other| other.id != queue.id);
}
