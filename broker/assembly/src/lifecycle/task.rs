// SPDX-License-Identifier: Apache-2.0
//! Drives a [`BrokerLifecycle`]: sends its requests to the controller, and recovers replicas and applies metadata
//! images on a separate thread.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{
    BrokerImage, Heartbeat, HeartbeatLoad, Image, RegisterBroker, RegisterBrokerError, leaderless_logs,
};
use odradek_model::{BALANCE_MIN_LOAD, BrokerId, TopicIdPartition};
use odradek_peers::PRIVATE_LISTENER;
use odradek_platform::failure::{FatalFailure, catch_panic};
use odradek_platform::simulation::{self, WorkKind};
use odradek_platform::threads::on_blocking_thread;
use odradek_replication_tasks::DamageReport;
use odradek_server::broker::Broker;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{BrokerLifecycle, HeartbeatError, LifecycleEffect, LifecycleInput, OwnRegistration};
use crate::error::{RunError, StartError};
use crate::storage::StorageError;
use crate::virtual_process::spawn_thread;

/// Capacity of the event queue. At most one registration, one heartbeat and one recovery are in flight.
const EVENT_QUEUE: usize = 8;
/// Timeout of a request to the controller. The lifecycle retries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Parameters of the task.
#[derive(Debug)]
pub struct LifecycleParts {
    pub broker: Arc<Broker>,
    pub registration: RegisterBroker,
    /// Committed images of the metadata node.
    pub images: watch::Receiver<Arc<Image>>,
    pub failure: Arc<FatalFailure>,
    pub tasks: TaskTracker,
    /// Ends the broker's background tasks, and the requests that wait.
    pub stopping: CancellationToken,
    /// Cancels the task.
    pub stopped: CancellationToken,
}

/// A handle of the running task.
#[derive(Debug)]
pub struct LifecycleHandle {
    stop: CancellationToken,
    over: CancellationToken,
}

impl LifecycleHandle {
    /// Performs a controlled shutdown; returns when the controller permits the stop, or after 20 s.
    pub(crate) async fn stop(&self) {
        self.stop.cancel();
        self.over.cancelled().await;
    }
}

/// Starts the task, and returns when the broker may serve clients.
///
/// # Errors
/// The controller has rejected the registration, the recovery has failed, or `stop_request` was cancelled. The tasks and the
/// metadata node have then been stopped.
pub async fn start(parts: LifecycleParts, stop_request: &CancellationToken) -> Result<LifecycleHandle, StartError> {
    let (serving, is_serving) = oneshot::channel();
    let (stop, over) = (CancellationToken::new(), CancellationToken::new());
    let handle = LifecycleHandle { stop: stop.clone(), over: over.clone() };
    let (tasks, failure) = (parts.tasks.clone(), Arc::clone(&parts.failure));
    let (stopping, stopped) = (parts.stopping.clone(), parts.stopped.clone());
    let controller = parts.broker.cluster.controller.clone();
    let task = tasks.track_future(async move {
        let _over = over.drop_guard();
        run(parts, serving, &stop).await;
    });
    failure.spawn(&Handle::current(), "lifecycle", task);
    let serving = tokio::select! {
        biased;
        reason = failure.wait() => Err(RunError(reason).into()),
        serving = is_serving => {
            serving.unwrap_or_else(|_| Err(StartError::Thread("the lifecycle task ended early".into())))
        }
        () = stop_request.cancelled() => Err(StartError::Stopped),
    };
    if let Err(error) = serving {
        stopping.cancel();
        stopped.cancel();
        // This broker may have become the controller.
        controller.stop(matches!(error, StartError::Stopped)).await;
        return Err(error);
    }
    Ok(handle)
}

async fn run(mut parts: LifecycleParts, serving: oneshot::Sender<Result<(), StartError>>, stop: &CancellationToken) {
    let started = Instant::now();
    let (event_sender, mut events) = mpsc::channel(EVENT_QUEUE);
    let mut lifecycle = BrokerLifecycle::new(parts.broker.id);
    let mut applied = parts.broker.replicas.metadata.applied();
    let mut serving = Some(serving);
    let (mut is_stopping, mut has_warned, mut was_stuck) = (false, false, false);
    let mut damage = DamageReport::default();
    let mut input = LifecycleInput::Tick;
    loop {
        let now_ms = started.elapsed().as_millis() as u64;
        for effect in lifecycle.handle(now_ms, input) {
            match effect {
                LifecycleEffect::Register => {
                    parts.broker.platform.health.wait_for(Some("a controller"));
                    parts.registration.metadata_seen = Some(parts.images.borrow().end_offset());
                    parts.registration.damaged_logs = damage.start_registration();
                    send_request(&parts, &event_sender, register);
                }
                LifecycleEffect::Heartbeat(heartbeat) => {
                    let is_stuck = parts.broker.platform.health.is_stuck();
                    if is_stuck && !was_stuck {
                        tracing::error!("the metadata threads make no progress; sending no heartbeats until they do");
                    }
                    was_stuck = is_stuck;
                    send_request(&parts, &event_sender, move |broker, registration| async move {
                        tokio::join!(send_heartbeat(&broker, heartbeat), report_offline_replicas(&broker, registration))
                            .0
                    });
                }
                LifecycleEffect::Recover => {
                    parts.broker.platform.health.wait_for(None);
                    recover(&mut parts, &event_sender);
                }
                LifecycleEffect::Serve => {
                    parts.broker.platform.health.wait_for(None);
                    let _ = serving.take().map(|serving| serving.send(Ok(())));
                }
                LifecycleEffect::MayStop => return,
                LifecycleEffect::Fail(error) => {
                    match serving.take() {
                        Some(serving) => drop(serving.send(Err(StartError::Register(error)))),
                        None => {
                            parts.failure.fail(format!("the controller refused the broker's registration: {error}"));
                        }
                    }
                    return;
                }
            }
        }
        let wake = Duration::from_millis(lifecycle.wake_at().saturating_sub(now_ms).min(3_600_000));
        input = tokio::select! {
            biased;
            () = parts.stopped.cancelled() => return,
            () = stop.cancelled(), if !is_stopping => {
                is_stopping = true;
                LifecycleInput::Stop
            }
            Some(input) = events.recv() => match input {
                LifecycleEvent::Input(input) => {
                    let has_live_session =
                        matches!(input, LifecycleInput::Registered(Some(Err(RegisterBrokerError::LiveSession(_)))));
                    if has_live_session && !has_warned {
                        has_warned = true;
                        tracing::warn!(
                            "another process is registered with this broker id; waiting until its session expires"
                        );
                    }
                    if matches!(input, LifecycleInput::Registered(Some(Ok(_)))) {
                        // `register` has removed the markers of these logs already.
                        drop(damage.complete_registration());
                    }
                    input
                }
                LifecycleEvent::Recovered(damaged) => {
                    parts.broker.platform.health.wait_for(Some("the controller to unfence this broker"));
                    let is_damaged = damage.complete_recovery(damaged);
                    if is_damaged { LifecycleInput::RecoveredWithDamage } else { LifecycleInput::Recovered }
                }
                LifecycleEvent::RecoveryFailed(error) => {
                    let _ = serving.take().map(|serving| serving.send(Err(error)));
                    return;
                }
            },
            Ok(()) = parts.images.changed() => {
                let image = Arc::clone(&parts.images.borrow_and_update());
                parts.broker.cluster.peers.set_addresses(private_addresses(&image));
                LifecycleInput::ImagePublished(OwnRegistration::of(&image, &parts.registration))
            }
            Ok(()) = applied.changed() => {
                applied.borrow_and_update();
                LifecycleInput::ImageApplied(OwnRegistration::of(&parts.broker.image(), &parts.registration))
            }
            () = tokio::time::sleep(wake) => LifecycleInput::Tick,
        };
    }
}

enum LifecycleEvent {
    Input(LifecycleInput),
    /// All replicas are open. Lists those with damaged logs.
    Recovered(Vec<TopicIdPartition>),
    RecoveryFailed(StartError),
}

/// Sends a request to the controller in a separate task. The response becomes an input.
fn send_request<F>(
    parts: &LifecycleParts,
    event_sender: &mpsc::Sender<LifecycleEvent>,
    request: impl FnOnce(Arc<Broker>, RegisterBroker) -> F,
) where
    F: Future<Output = LifecycleInput> + Send + 'static,
{
    let request = request(Arc::clone(&parts.broker), parts.registration.clone());
    let event_sender = event_sender.clone();
    let task = parts.tasks.track_future(async move {
        let _ = event_sender.send(LifecycleEvent::Input(request.await)).await;
    });
    parts.failure.spawn(&Handle::current(), "lifecycle request", task);
}

async fn register(broker: Arc<Broker>, registration: RegisterBroker) -> LifecycleInput {
    let result = broker.cluster.controller_client.register(&registration, REQUEST_TIMEOUT).await;
    let outcome = result.inspect_err(|error| tracing::debug!(%error, "registration failed; retrying")).ok();
    if matches!(outcome, Some(Ok(_))) && !registration.damaged_logs.is_empty() {
        // If this fails, the next start reports the remaining markers again.
        let clear = move || broker.replica_manager.clear_damage_markers(&registration.damaged_logs);
        let _ = catch_panic(on_blocking_thread(clear)).await;
    }
    LifecycleInput::Registered(outcome)
}

/// A broker that cannot do its work sends no heartbeats, so that the controller fences it.
async fn send_heartbeat(broker: &Broker, mut heartbeat: Heartbeat) -> LifecycleInput {
    if broker.platform.health.is_stuck() || broker.platform.failure.reason().is_some() {
        return LifecycleInput::HeartbeatCompleted(Err(HeartbeatError::NoResponse));
    }
    // While its logs are being recovered, the broker has no replicas.
    let log_of = |key| broker.replicas.replica(key).map(|replica| replica.describe_log());
    heartbeat.leaderless_logs = leaderless_logs(&broker.image(), broker.id, log_of);
    heartbeat.load = current_load(broker);
    let response = broker.cluster.controller_client.heartbeat(&heartbeat, REQUEST_TIMEOUT).await;
    LifecycleInput::HeartbeatCompleted(match response {
        Ok((_, Ok(reply))) => Ok(reply),
        Ok((_, Err(stale))) => {
            tracing::warn!(error = %stale, "the controller does not know this registration; registering again");
            Err(HeartbeatError::StaleBrokerEpoch)
        }
        Err(error) => {
            tracing::debug!(%error, "heartbeat failed; retrying");
            Err(HeartbeatError::NoResponse)
        }
    })
}

fn current_load(broker: &Broker) -> Option<HeartbeatLoad> {
    let min_load = broker.settings.current_number(&broker.image(), broker.id, BALANCE_MIN_LOAD).max(0) as u64;
    broker.replicas.load.heartbeat_load(min_load, broker.tiering.is_some(), broker.platform.clock.monotonic())
}

/// Repeats the registration with the offline replicas as damaged logs, so that other replicas lead their partitions.
/// Done with each heartbeat until the metadata shows it.
async fn report_offline_replicas(broker: &Broker, mut registration: RegisterBroker) {
    registration.damaged_logs = broker.replica_manager.replaceable_offline_replicas();
    if !registration.damaged_logs.is_empty()
        && let Err(error) = broker.cluster.controller_client.register(&registration, REQUEST_TIMEOUT).await
    {
        tracing::debug!(%error, "cannot report offline replicas; retrying with the next heartbeat");
    }
}

/// Addresses of the registered brokers' private listeners.
pub(crate) fn private_addresses(image: &Image) -> BTreeMap<BrokerId, (String, u16)> {
    let of = |broker: &Arc<BrokerImage>| {
        let private = broker.endpoints.iter().find(|endpoint| endpoint.listener == PRIVATE_LISTENER)?;
        Some((broker.id, (private.host.clone(), private.port)))
    };
    image.brokers().filter_map(of).collect()
}

/// Starts the thread that recovers the replicas of the newest image and then applies all newer images.
fn recover(parts: &mut LifecycleParts, event_sender: &mpsc::Sender<LifecycleEvent>) {
    let work = apply_images(Arc::clone(&parts.broker), parts.images.clone(), event_sender.clone());
    if let Some(simulator) = simulation::current() {
        return simulator.spawn(Box::pin(work));
    }
    let runtime = Handle::current();
    if let Err(error) = spawn_thread("images", Arc::clone(&parts.failure), move || runtime.block_on(work)) {
        parts.failure.fail(format!("cannot start the thread that applies metadata images: {error}"));
    }
}

/// Blocks on the disk, so it needs a thread of its own. Ends with the metadata node.
async fn apply_images(
    broker: Arc<Broker>,
    mut images: watch::Receiver<Arc<Image>>,
    events: mpsc::Sender<LifecycleEvent>,
) {
    simulation::take_time(WorkKind::Recovery).await;
    let image = Arc::clone(&images.borrow_and_update());
    let outcome = broker.recover(image).map_err(|error| StartError::from(StorageError::from(error)));
    let is_recovered = outcome.is_ok();
    let _ = events.send(outcome.map_or_else(LifecycleEvent::RecoveryFailed, LifecycleEvent::Recovered)).await;
    // Images that arrive while one is being applied are skipped, except for the newest.
    while is_recovered && images.changed().await.is_ok() {
        simulation::take_time(WorkKind::MetadataImage).await;
        let image = Arc::clone(&images.borrow_and_update());
        broker.publish_until(&image, || images.has_changed().unwrap_or(true));
    }
}
