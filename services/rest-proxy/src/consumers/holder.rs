// SPDX-License-Identifier: Apache-2.0
//! Finds the replica that holds an instance, and takes the instance over if that replica does not respond.
//!
//! Each request first reads the topic of the instances to its end. This ensures that no replica answers with error
//! 40403 for an instance that another replica has just created, and that a holder that was paused does not serve
//! positions from before a takeover.

use std::collections::BTreeMap;
use std::sync::{Arc, Once};
use std::time::Duration;

use axum::http::StatusCode;
use parking_lot::MutexGuard;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use super::instance::{COMMAND_TIMEOUT, Instance, WriteTurn, moved, renewal_interval};
use super::record::{InstanceKey, InstanceRecord};
use super::requests::Command;
use super::store::{Store, now_ms};
use crate::call::{Call, Outcome, no_content, relay};
use crate::error::ApiError;
use crate::permissions::Permission;
use crate::replicas::{ForwardError, ReplicaId};

/// Rounds of one request. Each further one follows a write of another replica.
const MAX_ROUNDS: usize = 4;
/// Requests for one instance. A caller usually has one, or a poll and a commit for each record in work.
const MAX_REQUESTS: usize = 64;
/// Idle instances and orphaned records are looked for this many times between two renewals: every 15 s by default.
const CHECKS_PER_RENEWAL: u32 = 20;
/// Time to leave a group when the proxy stops. In `odradek dev` the brokers stop too.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Slot {
    instance: Mutex<Option<Instance>>,
    /// The number of its [`SlotUse`]s.
    requests: watch::Sender<usize>,
}

/// The instances of this replica. A slot exists while it has an instance or a request.
#[derive(Default)]
struct Slots(parking_lot::Mutex<BTreeMap<InstanceKey, Arc<Slot>>>);

impl Slots {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<InstanceKey, Arc<Slot>>> {
        self.0.lock()
    }
}

/// Starts [`maintain`] with the first request for an instance.
struct Maintenance(Once);

impl Default for Maintenance {
    fn default() -> Self {
        Self(Once::new())
    }
}

/// A request that has or waits for a slot.
struct SlotUse {
    store: Store,
    key: InstanceKey,
    slot: Arc<Slot>,
}

impl SlotUse {
    /// `None` if the slot has `limit` requests.
    fn new(store: &Store, key: &InstanceKey, limit: usize) -> Option<Self> {
        let slots = store.proxy.part::<Slots>();
        let mut slots = slots.lock();
        let slot = Arc::clone(slots.entry(key.clone()).or_default());
        if *slot.requests.borrow() >= limit {
            return None;
        }
        slot.requests.send_modify(|requests| *requests += 1);
        Some(Self { store: store.clone(), key: key.clone(), slot })
    }

    /// Drops an instance that was deleted or taken over, or that has missed the outcome of a write.
    fn drop_outdated(&self, instance: &mut Option<Instance>) {
        let current = self.store.cached(&self.key).map(|stored| stored.offset);
        instance.take_if(|instance| current != Some(instance.stored.offset));
    }
}

impl Drop for SlotUse {
    fn drop(&mut self) {
        let slots = self.store.proxy.part::<Slots>();
        let mut slots = slots.lock();
        self.slot.requests.send_modify(|requests| *requests -= 1);
        if *self.slot.requests.borrow() == 0
            && let Ok(mut instance) = self.slot.instance.try_lock()
        {
            self.drop_outdated(&mut instance);
            if instance.is_none() {
                slots.remove(&self.key);
            }
        }
    }
}

/// Executes a command on the instance with this name, here or on its holder.
pub(super) async fn serve(call: &Call, name: &str, command: &Command) -> Outcome {
    let store = Store::of(&call.proxy);
    call.proxy.part::<Maintenance>().0.call_once(|| call.proxy.spawn(maintain(store.clone())));
    let (account, group) = (call.account.principal.to_string(), call.param("group").to_owned());
    let key = InstanceKey { account, group, name: name.to_owned() };
    let outcome = timeout(COMMAND_TIMEOUT, Box::pin(route(call, &store, &key, command))).await;
    outcome.unwrap_or_else(|_| Err(ApiError::unavailable("the brokers did not respond in time; repeat the request")))
}

async fn route(call: &Call, store: &Store, key: &InstanceKey, command: &Command) -> Outcome {
    let own = call.proxy.replicas.own;
    // The holder that did not respond, and the last answer 503 with its replica.
    let (mut silent, mut unavailable) = (None, None);
    for round in 0..MAX_ROUNDS {
        store.catch_up().await?;
        let holder = match (store.cached(key), command) {
            (None, Command::Create(_)) => own,
            (Some(_), Command::Create(_)) => {
                return Err(ApiError::new(40902, "the group has a consumer instance with this name; use or delete it"));
            }
            (None, Command::Delete) if silent.is_some() => return no_content(),
            (None, _) => {
                return Err(ApiError::new(
                    40403,
                    "consumer instance not found: it was deleted, or idle for too long; create it again",
                ));
            }
            (Some(stored), _) => ReplicaId(stored.record.holder),
        };
        // An account that has lost the permission can still delete its instance, but cannot keep it alive. A later round
        // must not fail here, because it has to take the instance over from a holder whose response is lost.
        if round == 0 && !matches!(command, Command::Delete) {
            Permission::ReadGroup(key.group.clone()).require(&call.caller).await?;
        }
        if let Some((_, outcome)) = unavailable.take().filter(|(replica, _)| *replica == holder) {
            return outcome;
        }
        let mut outcome = None;
        if holder != own && silent != Some(holder) {
            if call.is_forwarded() {
                break;
            }
            match call.forward(holder, call.body.clone(), COMMAND_TIMEOUT).await {
                Ok(response) => outcome = Some(Ok(relay(response))),
                Err(ForwardError::Refused(error)) => return Err(error),
                Err(ForwardError::Gone | ForwardError::NoResponse) => silent = Some(holder),
            }
        }
        if outcome.is_none() {
            outcome = execute(call, store, key, command, holder).await;
        }
        let Some(outcome) = outcome else { continue };
        let status = outcome.as_ref().map_or_else(|error| error.status, axum::http::Response::status);
        if status != StatusCode::SERVICE_UNAVAILABLE {
            return outcome;
        }
        unavailable = Some((holder, outcome));
    }
    Err(moved())
}

/// Executes a command here, after a takeover from `holder` if necessary. `None` if the record has changed.
async fn execute(
    call: &Call,
    store: &Store,
    key: &InstanceKey,
    command: &Command,
    holder: ReplicaId,
) -> Option<Outcome> {
    let Some(used) = SlotUse::new(store, key, MAX_REQUESTS) else {
        return Some(Err(ApiError::new(
            429,
            format!("the consumer instance has {MAX_REQUESTS} requests; wait for their responses"),
        )));
    };
    let mut instance = used.slot.instance.lock().await;
    used.drop_outdated(&mut instance);
    let claim = match (store.cached(key), command) {
        (None, Command::Create(settings)) => Some((None, InstanceRecord::new(*settings))),
        (None, _) | (_, Command::Create(_)) => return None,
        _ if instance.is_some() => None,
        (Some(stored), _) if stored.record.holder == holder.0 => {
            Some((Some(stored.offset), Arc::unwrap_or_clone(stored.record)))
        }
        (Some(_), _) => return None,
    };
    if let Some((expected, record)) = claim {
        *instance = match Instance::claim(call, key, expected, record).await {
            Ok(claimed) => Some(claimed?),
            Err(error) => {
                // The holder may have moved behind records whose response is lost. A newer record makes it load the
                // instance again.
                if error.status == StatusCode::TOO_MANY_REQUESTS
                    && holder != call.proxy.replicas.own
                    && let Some(stored) = store.cached(key)
                {
                    let turn = call.account.part::<WriteTurn>();
                    let _turn = turn.0.lock().await;
                    let _ = store.replace(key, Some(stored.offset), Some(&stored.record)).await;
                }
                return Some(Err(error));
            }
        };
        if holder != call.proxy.replicas.own {
            call.proxy.metrics.takeovers.inc();
            tracing::info!(group = key.group, instance = key.name, %holder, "the holder of a consumer instance does not respond; took it over");
        }
    }
    Some(Box::pin(instance.as_mut()?.execute(call, command, used.slot.requests.subscribe())).await)
}

/// Runs until the last request has ended.
async fn maintain(store: Store) {
    let checks = async {
        let mut has_failed = false;
        loop {
            sleep(renewal_interval(&store) / CHECKS_PER_RENEWAL).await;
            let outcome = check_instances(&store).await;
            if let (Err(error), false) = (&outcome, has_failed) {
                tracing::warn!(error = error.message, "cannot maintain the consumer instances; retrying");
            }
            has_failed = outcome.is_err();
        }
    };
    store.proxy.closed.run_until_cancelled(checks).await;
    let slots = std::mem::take(&mut *store.proxy.part::<Slots>().lock());
    // Stored instances stay in their groups, so that their takeover needs no rebalance.
    if store.proxy.options.instance_topic.is_none() {
        let leave = async {
            for slot in slots.values() {
                if let Some(instance) = &mut *slot.instance.lock().await {
                    instance.leave().await;
                }
            }
        };
        let _ = timeout(LEAVE_TIMEOUT, leave).await;
    }
}

/// Renews or ends the instances without a request, and deletes the records that no replica has renewed.
async fn check_instances(store: &Store) -> Result<(), ApiError> {
    store.catch_up().await?;
    let keys: Vec<InstanceKey> = store.proxy.part::<Slots>().lock().keys().cloned().collect();
    for key in keys {
        let Some(used) = SlotUse::new(store, &key, 1) else { continue };
        tokio::spawn(async move {
            let Ok(mut instance) = used.slot.instance.try_lock() else { return };
            used.drop_outdated(&mut instance);
            if let Some(instance) = &mut *instance
                && let Err(error) = instance.maintain().await
            {
                tracing::debug!(
                    instance = key.name,
                    error = error.message,
                    "cannot renew or delete a consumer instance; retrying"
                );
            }
        });
    }
    let now = now_ms();
    let expired: Vec<InstanceKey> =
        store.table().all().iter().filter(|(_, one)| one.record.expires <= now).map(|(key, _)| key.clone()).collect();
    for key in expired {
        store.replace(&key, None, None).await?;
    }
    Ok(())
}
