// SPDX-License-Identifier: Apache-2.0
//! What the readers of a session share: the metadata of topics, and the connections to leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use odradek_client::{Error, RecordMemory, Subject};
use odradek_model::TopicName;
use odradek_service::Caller;
use odradek_wire::{ErrorCode, requests};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::layout::{Broker, Layout};
use super::leader::{Leader, RETRY_INTERVAL};

/// How long metadata is used. Readers find a new partition at most this much later.
pub(super) const MAX_LAYOUT_AGE: Duration = Duration::from_secs(2);
/// Time for a broker's metadata, before the next broker gets the request.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Topics and connections are kept between the polls of a caller, and dropped after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The last request for the metadata of a topic.
struct Lookup {
    begun: Instant,
    ended: Instant,
    outcome: Result<Arc<Layout>, Error>,
}

type Slot = tokio::sync::Mutex<Option<Lookup>>;

/// Entries have the time of their last use. Only existing topics and brokers stay in it.
struct Shared {
    topics: Mutex<BTreeMap<TopicName, (Arc<Slot>, Instant)>>,
    leaders: Mutex<BTreeMap<Broker, (Arc<Leader>, Instant)>>,
    /// Brokers that did not respond. They are asked for metadata last.
    silent: Mutex<BTreeSet<i32>>,
    cleaner: Once,
}

impl Default for Shared {
    fn default() -> Self {
        Self { topics: Mutex::default(), leaders: Mutex::default(), silent: Mutex::default(), cleaner: Once::new() }
    }
}

fn shared(caller: &Caller) -> Arc<Shared> {
    let shared = caller.state::<Shared>();
    shared.cleaner.call_once(|| drop(tokio::spawn(remove_idle(Arc::downgrade(&shared)))));
    shared
}

async fn remove_idle(shared: Weak<Shared>) {
    loop {
        sleep(IDLE_TIMEOUT).await;
        let Some(shared) = shared.upgrade() else { return };
        shared.topics.lock().retain(|_, (_, used)| used.elapsed() < IDLE_TIMEOUT);
        shared.leaders.lock().retain(|_, (_, used)| used.elapsed() < IDLE_TIMEOUT);
    }
}

fn use_entry<K: Ord + Clone, V>(
    entries: &Mutex<BTreeMap<K, (Arc<V>, Instant)>>,
    key: &K,
    create: impl FnOnce() -> V,
) -> Arc<V> {
    let (mut entries, now) = (entries.lock(), Instant::now());
    let (value, used) = entries.entry(key.clone()).or_insert_with(|| (Arc::new(create()), now));
    *used = now;
    Arc::clone(value)
}

pub(super) fn leader(caller: &Caller, broker: &Broker, memory: &RecordMemory) -> Arc<Leader> {
    use_entry(&shared(caller).leaders, broker, || Leader::new(broker.clone(), memory.clone()))
}

/// The metadata of a topic, at most [`MAX_LAYOUT_AGE`] old.
pub(crate) async fn layout(caller: &Caller, topic: &TopicName) -> Result<Arc<Layout>, Error> {
    layout_within(caller, topic, MAX_LAYOUT_AGE).await
}

/// The metadata of a topic, from a request that begins after this call.
pub(crate) async fn current_layout(caller: &Caller, topic: &TopicName) -> Result<Arc<Layout>, Error> {
    layout_within(caller, topic, Duration::ZERO).await
}

async fn layout_within(caller: &Caller, topic: &TopicName, max_age: Duration) -> Result<Arc<Layout>, Error> {
    let (shared, called) = (shared(caller), Instant::now());
    let slot = use_entry(&shared.topics, topic, Slot::default);
    let mut last = slot.lock().await;
    let is_usable = |lookup: &&Lookup| match &lookup.outcome {
        Ok(layout) if layout.is_stale() => called <= lookup.begun + max_age.min(RETRY_INTERVAL),
        Ok(_) => called <= lookup.begun + max_age,
        Err(_) => called <= lookup.ended + max_age.min(RETRY_INTERVAL),
    };
    if let Some(lookup) = last.as_ref().filter(is_usable) {
        return lookup.outcome.clone();
    }
    let (begun, old) = (Instant::now(), last.as_ref().and_then(|lookup| lookup.outcome.as_deref().ok()));
    let outcome = Box::pin(request_layout(&shared, caller, topic, old)).await.map(Arc::new);
    if outcome.as_ref().is_err_and(|error| last.is_none() || error.code().is_some()) {
        shared.topics.lock().remove(topic);
    }
    *last = Some(Lookup { begun, ended: Instant::now(), outcome: outcome.clone() });
    outcome
}

async fn request_layout(
    shared: &Shared,
    caller: &Caller,
    topic: &TopicName,
    old: Option<&Layout>,
) -> Result<Layout, Error> {
    let mut client = caller.client().await?;
    let mut silent = shared.silent.lock().clone();
    let response = client.call_within(LOOKUP_TIMEOUT, &mut silent, |_| requests::describe_topic(topic)).await;
    *shared.silent.lock() = silent;
    let (response, subject) = (response?, Subject::Topic(topic.clone()));
    match response.topics.first() {
        Some(found) if found.error_code == 0 => {
            client.set_brokers(&response);
            Ok(Layout::new(topic.clone(), found, &client, old))
        }
        Some(found) => Err(Error::Refused { subject, code: found.error_code, message: None }),
        None => Err(Error::refused(subject, ErrorCode::LeaderNotAvailable)),
    }
}
