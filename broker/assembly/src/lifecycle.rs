// SPDX-License-Identifier: Apache-2.0
//! The state machine of a broker's registration, like `BrokerLifecycleManager` in Kafka.
//!
//! It registers the broker, recovers its replicas, sends heartbeats until the broker is unfenced, and requests a
//! controlled shutdown. [`task`] drives the state machine and does the I/O.
//!
//! ```text
//! registering -> waiting for the registration in the image -> recovering -> catching up -> serving -> stopped
//!      ^                                                                        |             |
//!      +----------- the controller does not know the registration --------------+-------------+
//! ```
//!
//! - While it recovers, the broker asks to stay fenced. Each heartbeat reports the offset up to which the broker has
//!   applied the metadata. Once that offset covers the broker's own registration, the controller unfences the broker.
//! - The broker serves clients once it has applied its own unfencing, so that it knows which partitions it leads.
//! - If recovery finds damaged logs, the broker registers again to report them before it can be elected.
pub mod task;

use odradek_metadata::{Heartbeat, HeartbeatReply, Image, RegisterBroker, RegisterBrokerError};
use odradek_model::{BrokerEpoch, BrokerId, Offset};

/// Interval between heartbeats (`broker.heartbeat.interval.ms` in Kafka). A third of the session timeout, so that two
/// heartbeats may be lost.
const HEARTBEAT_INTERVAL_MS: u64 = 2_000;
/// Back-off after a request without a usable response. Long enough not to overload a newly elected controller.
const RETRY_MS: u64 = 250;
/// Interval between heartbeats during a controlled shutdown.
const SHUTDOWN_INTERVAL_MS: u64 = 100;
/// Maximum duration of a controlled shutdown. After that the broker stops anyway, and its session expires.
const SHUTDOWN_TIMEOUT_MS: u64 = 20_000;

/// How long another process may hold the registration of this broker id before it counts as running. The session of a
/// process that has ended expires after 6 s, or 6 s after a change of controller, which shows as a missing response.
const OTHER_PROCESS_TIMEOUT_MS: u64 = 20_000;

/// The session timeout. A stopping broker without contact to a controller for this time stops, since its session
/// has expired if there is a controller at all.
const CONTACT_TIMEOUT_MS: u64 = 6_000;

/// Why a heartbeat failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HeartbeatError {
    /// The controller does not know the registration (`STALE_BROKER_EPOCH`).
    StaleBrokerEpoch,
    /// No controller responded.
    NoResponse,
}

/// This broker's registration in a metadata image.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OwnRegistration {
    /// End offset of the image.
    pub end: Offset,
    /// The broker epoch, if this process is registered.
    pub epoch: Option<BrokerEpoch>,
    /// Whether the broker may lead partitions and join an ISR: it is unfenced and not shutting down.
    pub active: bool,
    /// Whether no other broker is registered.
    pub is_only_broker: bool,
    /// The number of partitions without a leader in the whole cluster.
    pub leaderless: usize,
}

impl OwnRegistration {
    /// Looks up the registration in an image.
    pub fn of(image: &Image, registration: &RegisterBroker) -> Self {
        let own = image.broker(registration.broker_id).filter(|own| own.incarnation == registration.incarnation);
        Self {
            end: image.end_offset(),
            epoch: own.map(|own| own.epoch),
            active: own.is_some_and(|own| own.is_active()),
            is_only_broker: image.brokers().count() <= 1,
            leaderless: image.leaderless_count(),
        }
    }
}

/// An input of the lifecycle.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LifecycleInput {
    /// The response to [`LifecycleEffect::Register`]; `None` if no controller responded.
    Registered(Option<Result<BrokerEpoch, RegisterBrokerError>>),
    /// There is a new committed image, which may not be applied yet.
    ImagePublished(OwnRegistration),
    /// All replicas of [`LifecycleEffect::Recover`] are open, and no log is damaged.
    Recovered,
    /// All replicas are open, but some logs are damaged or missing. Registrations report them until one succeeds.
    RecoveredWithDamage,
    /// An image has been applied completely.
    ImageApplied(OwnRegistration),
    /// The response to [`LifecycleEffect::Heartbeat`].
    HeartbeatCompleted(Result<HeartbeatReply, HeartbeatError>),
    /// Start a controlled shutdown.
    Stop,
    /// [`BrokerLifecycle::wake_at`] has been reached.
    Tick,
}

/// An action for the caller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LifecycleEffect {
    /// Register with the controller. At most one registration is in flight.
    Register,
    /// Open all replicas of the newest image.
    Recover,
    /// Send a heartbeat to the controller. At most one heartbeat is in flight.
    Heartbeat(Heartbeat),
    /// Open the listeners for clients.
    Serve,
    /// Stop the process: the controlled shutdown is complete or has timed out.
    MayStop,
    /// Stop with an error: the controller refuses this broker.
    Fail(RegisterBrokerError),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Registering,
    AwaitingImage,
    Recovering,
    CatchingUp,
    Serving,
    Stopped,
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct BrokerLifecycle {
    broker_id: BrokerId,
    phase: Phase,
    epoch: Option<BrokerEpoch>,
    /// In the newest committed image.
    published: OwnRegistration,
    /// In the newest applied image.
    applied: OwnRegistration,
    has_recovered: bool,
    has_served: bool,
    registration_in_flight: bool,
    /// Whether damaged logs were found while a registration was in flight, which does not report them.
    has_unreported_damage: bool,
    next_registration_at: u64,
    /// Since when controllers have refused this broker id as registered by another process, without interruption.
    refused_since: Option<u64>,
    heartbeat_in_flight: bool,
    next_heartbeat_at: u64,
    /// Metadata offset, `wants_fence` and `wants_shutdown` of the last heartbeat.
    last_sent: Option<(Offset, bool, bool)>,
    /// Whether partitions have lost their leader since the last heartbeat. Their election may wait for this broker's report.
    has_new_leaderless: bool,
    /// Deadline of the controlled shutdown.
    shutdown_deadline: Option<u64>,
    /// Last response to a heartbeat during a controlled shutdown, or its start.
    last_contact_at: u64,
    now: u64,
    effects: Vec<LifecycleEffect>,
}

impl BrokerLifecycle {
    /// Creates the lifecycle of a new process. The first input is [`LifecycleInput::Tick`].
    pub fn new(broker_id: BrokerId) -> Self {
        Self {
            broker_id,
            phase: Phase::Registering,
            epoch: None,
            published: OwnRegistration::default(),
            applied: OwnRegistration::default(),
            has_recovered: false,
            has_served: false,
            registration_in_flight: false,
            has_unreported_damage: false,
            next_registration_at: 0,
            refused_since: None,
            heartbeat_in_flight: false,
            next_heartbeat_at: u64::MAX,
            last_sent: None,
            has_new_leaderless: false,
            shutdown_deadline: None,
            last_contact_at: 0,
            now: 0,
            effects: Vec::new(),
        }
    }

    /// Processes an input and returns the resulting actions. `now_ms` is monotonic.
    pub fn handle(&mut self, now_ms: u64, input: LifecycleInput) -> Vec<LifecycleEffect> {
        self.now = self.now.max(now_ms);
        match input {
            _ if self.phase == Phase::Stopped => {}
            LifecycleInput::Registered(outcome) => self.handle_registration_result(outcome),
            LifecycleInput::ImagePublished(published) => self.published = published,
            LifecycleInput::Recovered => {
                self.has_recovered = true;
                if self.phase == Phase::Recovering {
                    self.phase = Phase::CatchingUp;
                }
            }
            LifecycleInput::RecoveredWithDamage => {
                self.has_recovered = true;
                self.has_unreported_damage = self.registration_in_flight;
                // Without an epoch there are no heartbeats, which would ask to be unfenced.
                self.epoch = None;
                self.phase = Phase::Registering;
                self.next_registration_at = self.now;
            }
            LifecycleInput::ImageApplied(applied) => {
                self.has_new_leaderless |= applied.leaderless > self.applied.leaderless;
                self.applied = applied;
            }
            LifecycleInput::HeartbeatCompleted(answer) => self.handle_heartbeat_result(answer),
            LifecycleInput::Stop => {
                if self.shutdown_deadline.is_none() {
                    self.shutdown_deadline = Some(self.now + SHUTDOWN_TIMEOUT_MS);
                    self.last_contact_at = self.now;
                }
            }
            LifecycleInput::Tick => {}
        }
        self.advance();
        std::mem::take(&mut self.effects)
    }

    /// The time at which the next [`LifecycleInput::Tick`] is due.
    pub fn wake_at(&self) -> u64 {
        let register = if self.phase == Phase::Registering && !self.registration_in_flight {
            self.next_registration_at
        } else {
            u64::MAX
        };
        let heartbeat =
            if self.epoch.is_some() && !self.heartbeat_in_flight { self.next_heartbeat_at } else { u64::MAX };
        let stop = self.shutdown_deadline.map_or(u64::MAX, |by| by.min(self.last_contact_at + CONTACT_TIMEOUT_MS));
        if self.phase == Phase::Stopped { u64::MAX } else { register.min(heartbeat).min(stop) }
    }

    fn handle_registration_result(&mut self, outcome: Option<Result<BrokerEpoch, RegisterBrokerError>>) {
        self.registration_in_flight = false;
        let has_unreported_damage = std::mem::take(&mut self.has_unreported_damage);
        match outcome {
            Some(Ok(_)) if has_unreported_damage => self.next_registration_at = self.now,
            Some(Ok(epoch)) => {
                self.epoch = Some(epoch);
                self.refused_since = None;
                self.phase = Phase::AwaitingImage;
                self.last_sent = None;
                self.next_heartbeat_at = self.now + HEARTBEAT_INTERVAL_MS;
            }
            Some(Err(RegisterBrokerError::HandingOver)) => self.next_registration_at = self.now,
            Some(Err(RegisterBrokerError::Outdated)) => self.next_registration_at = self.now + RETRY_MS,
            // Before this broker has served, the other process may have ended. Later, it has taken the id over.
            Some(Err(RegisterBrokerError::LiveSession(_))) if !self.has_served && self.may_have_ended() => {
                self.next_registration_at = self.now + RETRY_MS;
            }
            Some(Err(error)) => {
                self.effects.push(LifecycleEffect::Fail(error));
                self.phase = Phase::Stopped;
            }
            None => {
                // There may be a new controller, which restarts the timeout of every session.
                self.refused_since = None;
                self.next_registration_at = self.now + RETRY_MS;
            }
        }
    }

    /// Whether the other process with this broker id may have ended, so that its session will expire.
    fn may_have_ended(&mut self) -> bool {
        self.now < *self.refused_since.get_or_insert(self.now) + OTHER_PROCESS_TIMEOUT_MS
    }

    fn handle_heartbeat_result(&mut self, answer: Result<HeartbeatReply, HeartbeatError>) {
        self.heartbeat_in_flight = false;
        match answer {
            Ok(reply) if reply.may_stop && self.shutdown_deadline.is_some() => self.stop(),
            Ok(_) => {
                self.last_contact_at = self.now;
                let interval =
                    if self.shutdown_deadline.is_some() { SHUTDOWN_INTERVAL_MS } else { HEARTBEAT_INTERVAL_MS };
                self.next_heartbeat_at = self.now + interval;
            }
            // A stopping broker does not register again.
            Err(HeartbeatError::StaleBrokerEpoch) if self.shutdown_deadline.is_some() => self.stop(),
            Err(HeartbeatError::StaleBrokerEpoch) => {
                self.epoch = None;
                self.phase = Phase::Registering;
                self.next_registration_at = self.now;
            }
            Err(HeartbeatError::NoResponse) => self.next_heartbeat_at = self.now + RETRY_MS,
        }
    }

    fn stop(&mut self) {
        self.phase = Phase::Stopped;
        self.effects.push(LifecycleEffect::MayStop);
    }

    fn advance(&mut self) {
        if let Some(by) = self.shutdown_deadline
            && self.phase != Phase::Stopped
        {
            // A broker that has not served, or is the only one, has no leaderships to move.
            let timed_out = self.now >= by || self.now >= self.last_contact_at + CONTACT_TIMEOUT_MS;
            if timed_out || self.epoch.is_none() || !self.has_served || self.applied.is_only_broker {
                self.stop();
            }
        }
        if self.phase == Phase::Stopped {
            return;
        }
        if self.phase == Phase::Registering && !self.registration_in_flight && self.now >= self.next_registration_at {
            self.registration_in_flight = true;
            self.effects.push(LifecycleEffect::Register);
        }
        if self.phase == Phase::AwaitingImage && self.published.epoch == self.epoch {
            if self.has_recovered {
                self.phase = Phase::CatchingUp;
            } else {
                self.phase = Phase::Recovering;
                self.effects.push(LifecycleEffect::Recover);
            }
        }
        if self.phase == Phase::CatchingUp && self.applied.active && self.applied.epoch == self.epoch {
            self.phase = Phase::Serving;
            if !self.has_served {
                self.has_served = true;
                self.effects.push(LifecycleEffect::Serve);
            }
        }
        self.send_heartbeat_if_due();
    }

    fn send_heartbeat_if_due(&mut self) {
        let Some(broker_epoch) = self.epoch else { return };
        let wants_fence = !self.has_recovered;
        let wants_shutdown = self.shutdown_deadline.is_some();
        // State that the controller waits for is sent without delay.
        let is_urgent = match self.last_sent {
            _ if self.phase == Phase::AwaitingImage => false,
            None => true,
            Some((end, fence, shutdown)) => {
                let is_fenced = self.phase == Phase::Serving && !self.applied.active && !wants_shutdown;
                let progress = (self.phase == Phase::CatchingUp || is_fenced) && self.applied.end > end;
                progress || self.has_new_leaderless || (fence, shutdown) != (wants_fence, wants_shutdown)
            }
        };
        if self.heartbeat_in_flight || !(is_urgent || self.now >= self.next_heartbeat_at) {
            return;
        }
        self.heartbeat_in_flight = true;
        self.has_new_leaderless = false;
        let metadata_end = self.applied.end;
        self.last_sent = Some((metadata_end, wants_fence, wants_shutdown));
        let broker_id = self.broker_id;
        self.effects.push(LifecycleEffect::Heartbeat(Heartbeat {
            broker_id,
            broker_epoch,
            metadata_end,
            wants_fence,
            wants_shutdown,
            leaderless_logs: Vec::new(),
            load: None,
        }));
    }
}

#[cfg(test)]
mod tests;
