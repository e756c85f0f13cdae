// SPDX-License-Identifier: Apache-2.0
//! Sessions of the registered brokers on the active controller (`BrokerHeartbeatManager` in Kafka).
//!
//! The image records whether a broker is fenced, unfenced or shutting down. A session holds only volatile state: the
//! time of the last heartbeat, the metadata offset that the broker has applied, and any probe in flight. A new
//! controller therefore starts with new sessions. When a broker's state must change, the sessions return a
//! [`BrokerStateChange`], which the caller must decide at once. Time is a parameter, in monotonic milliseconds. This
//! module must not depend on how heartbeats are sent.
//!
//! A broker is fenced in any of these cases:
//!
//! - Its session expires.
//! - A connection was reset or refused, the probe that followed did not reach the broker, and no heartbeat arrived in
//!   between. A lost process is thus fenced without waiting for the session timeout.
//! - Several other brokers get no response from it ([`BrokerSessions::mark_silent`]). This does not wait for the
//!   session timeout either.
//! - It still sends heartbeats, but the metadata does not reach it ([`BrokerSessions::metadata_received`]).

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{BrokerEpoch, BrokerId, Offset, ProbeOutcome};
use thiserror::Error;

use super::{
    AlterPartition, AlterPartitionRefusal, BrokerState, BrokerStateReason, ChangeBrokerState, Heartbeat, MonotonicMs,
    RegisterBroker, RegisterBrokerError, hand_over,
};
use crate::{BrokerImage, Image};

/// Default session timeout. Kafka's is 9 s. Heartbeats are sent every 2 s within one cluster, so a session spans
/// three.
pub const SESSION_TIMEOUT_MS: i64 = 6000;

/// A broker is fenced if it lacks committed metadata for this many session timeouts. With the default that is 12 s,
/// in which the largest batch (16 MiB) arrives at 11 Mbit/s.
const MAX_METADATA_LAG_SESSIONS: i64 = 2;

/// How long a stopping broker may take to hand over its partitions, which is enough for 100,000 of them. The controller then elects
/// leaders for the rest. The broker itself stops after 20 s, so the other brokers still have time to apply the new leaders.
const STOP_HAND_OVER_TIMEOUT_MS: i64 = 15_000;

/// The reply to a heartbeat. It is sent once the state change that the heartbeat caused, if any, is committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeartbeatReply {
    /// The broker has applied the metadata up to its own registration.
    pub caught_up: bool,
    /// The broker is fenced.
    pub fenced: bool,
    /// The controlled shutdown is complete: the process may end.
    pub may_stop: bool,
}

/// A state change that the controller must decide.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokerStateChange {
    pub command: ChangeBrokerState,
    /// The reason, for the log.
    pub reason: BrokerStateReason,
}

/// The outcome of a heartbeat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HeartbeatOutcome {
    /// The state change to decide first.
    pub change: Option<BrokerStateChange>,
    /// Whether the broker is stopping, and has to be asked now to hand over its partitions.
    pub starts_hand_overs: bool,
    /// The reply to send afterwards.
    pub reply: HeartbeatReply,
}

/// The heartbeat has no current broker epoch: the broker must register again (`STALE_BROKER_EPOCH`, 77).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("broker {0} is not registered with epoch {1}")]
pub struct StaleHeartbeat(pub BrokerId, pub BrokerEpoch);

/// A check whether a broker is alive. Its outcome is passed to [`BrokerSessions::probe_finished`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Probe {
    /// The broker.
    pub broker_id: BrokerId,
    /// The epoch of its registration. The outcome does not apply to a later registration.
    pub broker_epoch: BrokerEpoch,
    number: u64,
}

/// How far the committed metadata has reached a broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MetadataState {
    /// The broker has all of it, or has received in time what it lacked at an earlier heartbeat.
    Current,
    /// The broker stays fenced or unfenced, as it is.
    Behind,
    /// The broker has to be fenced.
    Stalled,
}

#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
struct Session {
    epoch: BrokerEpoch,
    last_heartbeat_at: MonotonicMs,
    /// `None` before the first heartbeat.
    metadata_end: Option<Offset>,
    /// The broker has fetched from this controller, so it may have applied its decisions.
    has_fetched: bool,
    metadata: MetadataState,
    /// The end of committed metadata that the broker lacks, and since when.
    lacks: Option<(Offset, MonotonicMs)>,
    /// The number of the probe in flight.
    probe_in_flight: Option<u64>,
    /// A probe did not reach the broker, and no heartbeat arrived since.
    ended: bool,
    /// Several brokers got no response from the broker, and no heartbeat arrived since.
    silent: bool,
    /// A new process of the broker holds the lock of its data folder. Heartbeats no longer revive the session.
    replaced: bool,
    /// The highest sequence of an `AlterPartition` request.
    last_proposal: Option<u64>,
    /// When the broker first asked to stop while it led partitions.
    stopping_since: Option<MonotonicMs>,
}

impl Session {
    /// See [`ChangeBrokerState::never_heard`].
    fn never_heard(&self) -> bool {
        self.metadata_end.is_none() && !self.has_fetched
    }
}

/// The sessions of all registered brokers, one for each.
#[derive(Clone, Debug)]
pub struct BrokerSessions {
    timeout_ms: i64,
    by_broker: BTreeMap<BrokerId, Session>,
    probes: u64,
}

impl BrokerSessions {
    /// Starts a session for every registered broker, as a new controller does.
    pub fn new(image: &Image, timeout_ms: i64, now: MonotonicMs) -> Self {
        let mut sessions = Self { timeout_ms, by_broker: BTreeMap::new(), probes: 0 };
        sessions.update(image, now);
        sessions
    }

    /// Removes sessions of brokers that are no longer registered with the same epoch, and starts sessions for new
    /// registrations. Call it after each decision that registers or unregisters a broker; the other methods call it
    /// too.
    pub fn update(&mut self, image: &Image, now: MonotonicMs) {
        self.by_broker.retain(|id, session| image.broker(*id).is_some_and(|broker| broker.epoch == session.epoch));
        for broker in image.brokers() {
            self.by_broker.entry(broker.id).or_insert(Session {
                epoch: broker.epoch,
                last_heartbeat_at: now,
                metadata_end: None,
                has_fetched: false,
                metadata: MetadataState::Current,
                lacks: None,
                probe_in_flight: None,
                ended: false,
                silent: false,
                replaced: false,
                last_proposal: None,
                stopping_since: None,
            });
        }
    }

    /// Checks that no other process of the broker has a live session.
    ///
    /// # Errors
    /// Returns [`RegisterBrokerError::LiveSession`] if another incarnation of the broker is registered and its session
    /// has not expired.
    pub fn check_registration(
        &self,
        image: &Image,
        command: &RegisterBroker,
        now: MonotonicMs,
    ) -> Result<(), RegisterBrokerError> {
        let other = image.broker(command.broker_id).filter(|broker| broker.incarnation != command.incarnation);
        match other {
            Some(broker) if self.is_live(broker, now) => Err(RegisterBrokerError::LiveSession(broker.id)),
            _ => Ok(()),
        }
    }

    /// Ends the session because a new process of the broker holds the lock of its data folder.
    pub fn mark_replaced(&mut self, broker: BrokerId) {
        if let Some(session) = self.by_broker.get_mut(&broker) {
            session.ended = true;
            session.replaced = true;
        }
    }

    /// Ends the session because several brokers get no response from the broker.
    pub fn mark_silent(&mut self, broker: BrokerId) {
        if let Some(session) = self.by_broker.get_mut(&broker) {
            (session.ended, session.silent) = (true, true);
        }
    }

    /// Records that the broker has fetched the metadata log from this controller.
    pub fn mark_fetched(&mut self, broker: BrokerId) {
        if let Some(session) = self.by_broker.get_mut(&broker) {
            session.has_fetched = true;
        }
    }

    /// Records that the broker has received the committed metadata below `end`; `None` if the controller's responses
    /// do not reach it. The broker's next heartbeat acts on this.
    ///
    /// The applied offset in a heartbeat cannot serve for that: all brokers may need a long time to create the
    /// replicas of one large topic, and must not be fenced for it.
    pub fn metadata_received(&mut self, broker: BrokerId, end: Option<Offset>, committed: Offset, now: MonotonicMs) {
        let Some(session) = self.by_broker.get_mut(&broker) else { return };
        let Some(end) = end else {
            session.metadata = MetadataState::Stalled;
            return;
        };
        let is_late = |since: MonotonicMs| now - since > MAX_METADATA_LAG_SESSIONS * self.timeout_ms;
        (session.metadata, session.lacks) = match session.lacks {
            _ if end >= committed => (MetadataState::Current, None),
            Some((lacked, since)) if end < lacked && is_late(since) => (MetadataState::Stalled, session.lacks),
            Some((lacked, _)) if end < lacked => (MetadataState::Behind, session.lacks),
            Some((_, since)) if !is_late(since) => (MetadataState::Current, Some((committed, now))),
            Some(_) | None => (MetadataState::Behind, Some((committed, now))),
        };
    }

    /// Extends all sessions by the time for which the controller itself was paused.
    pub fn extend_all(&mut self, by_ms: i64) {
        for session in self.by_broker.values_mut() {
            session.last_heartbeat_at += by_ms;
            if let Some((_, since)) = &mut session.lacks {
                *since += by_ms;
            }
        }
    }

    /// Renews the session without handling the heartbeat, for a controller that is too busy.
    pub fn touch(&mut self, heartbeat: &Heartbeat, now: MonotonicMs) {
        let session = self.by_broker.get_mut(&heartbeat.broker_id);
        if let Some(session) = session.filter(|s| s.epoch == heartbeat.broker_epoch && !s.replaced) {
            session.last_heartbeat_at = now;
            session.metadata_end = session.metadata_end.max(Some(heartbeat.metadata_end));
            session.probe_in_flight = None;
            (session.ended, session.silent) = (false, false);
        }
    }

    /// Handles a heartbeat.
    ///
    /// # Errors
    /// Fails if the broker is not registered with the heartbeat's broker epoch, or if its session has been replaced.
    pub fn heartbeat(
        &mut self,
        image: &Image,
        heartbeat: &Heartbeat,
        now: MonotonicMs,
    ) -> Result<HeartbeatOutcome, StaleHeartbeat> {
        self.update(image, now);
        let (id, epoch) = (heartbeat.broker_id, heartbeat.broker_epoch);
        let broker = image.broker(id).filter(|broker| broker.epoch == epoch).ok_or(StaleHeartbeat(id, epoch))?;
        let session = self.by_broker.get_mut(&id).expect("every registered broker has a session");
        if session.replaced {
            return Err(StaleHeartbeat(id, epoch));
        }
        if heartbeat.wants_shutdown && image.leadership_count(id) > 0 {
            session.stopping_since.get_or_insert(now);
        }
        self.touch(heartbeat, now);
        let caught_up = heartbeat.metadata_end > broker.registered_at;
        let is_handing_over = !heartbeat.wants_fence && self.is_handing_over(image, broker, now);
        let next = if is_handing_over {
            NextState { change: None, may_stop: false }
        } else {
            self.next_state(image, broker, heartbeat, caught_up)
        };
        let reply = HeartbeatReply {
            caught_up,
            fenced: match next.change {
                Some((BrokerState::Fenced, _)) => true,
                Some((BrokerState::Unfenced | BrokerState::ShuttingDown, _)) => false,
                None => broker.fenced,
            },
            may_stop: next.may_stop,
        };
        let change = next.change.map(|(state, reason)| state_change(broker, state, false, reason));
        Ok(HeartbeatOutcome { change, starts_hand_overs: is_handing_over, reply })
    }

    /// Whether a stopping broker stays active for now, so that its followers can catch up before they take over.
    fn is_handing_over(&self, image: &Image, broker: &BrokerImage, now: MonotonicMs) -> bool {
        let has_time = |session: &Session| {
            session.metadata != MetadataState::Stalled
                && session.stopping_since.is_some_and(|since| now - since < STOP_HAND_OVER_TIMEOUT_MS)
        };
        self.by_broker.get(&broker.id).is_some_and(has_time) && hand_over::is_due_before_stop(image, broker.id)
    }

    /// The active brokers that have asked to stop while they led partitions, in the order of their requests.
    pub fn stopping_brokers(&self, image: &Image) -> Vec<BrokerId> {
        let active = image.brokers().filter(|broker| broker.is_active());
        let stopping = active.filter_map(|broker| Some((self.by_broker.get(&broker.id)?.stopping_since?, broker.id)));
        stopping.collect::<BTreeSet<_>>().into_iter().map(|(_, id)| id).collect()
    }

    /// Checks the order of a broker's `AlterPartition` requests: each must have a higher sequence than all before it.
    /// So the reply to the request with the highest sequence is final for this controller.
    ///
    /// # Errors
    /// Returns [`AlterPartitionRefusal::Superseded`] if a request with the same or a higher sequence was already
    /// admitted.
    pub fn admit_proposal(
        &mut self,
        image: &Image,
        command: &AlterPartition,
        now: MonotonicMs,
    ) -> Result<(), AlterPartitionRefusal> {
        self.update(image, now);
        let session = self.by_broker.get_mut(&command.broker_id);
        let Some(session) = session.filter(|session| session.epoch == command.broker_epoch) else {
            // The decision refuses the stale broker epoch.
            return Ok(());
        };
        match session.last_proposal {
            Some(latest) if latest >= command.sequence => Err(AlterPartitionRefusal::Superseded(latest)),
            _ => {
                session.last_proposal = Some(command.sequence);
                Ok(())
            }
        }
    }

    /// Returns the probe to send after a connection with the broker was reset or refused; `None` if a probe is in
    /// flight or the broker is fenced already.
    pub fn start_probe(&mut self, image: &Image, broker: BrokerId, now: MonotonicMs) -> Option<Probe> {
        self.update(image, now);
        let registered = image.broker(broker).filter(|broker| !broker.fenced)?;
        let session =
            self.by_broker.get_mut(&broker).filter(|session| session.probe_in_flight.is_none() && !session.ended)?;
        self.probes += 1;
        session.probe_in_flight = Some(self.probes);
        Some(Probe { broker_id: broker, broker_epoch: registered.epoch, number: self.probes })
    }

    /// Handles the outcome of a probe. Fences the broker if the probe did not reach it and no heartbeat arrived since
    /// it started.
    pub fn probe_finished(
        &mut self,
        image: &Image,
        probe: Probe,
        outcome: ProbeOutcome,
        now: MonotonicMs,
    ) -> Option<BrokerStateChange> {
        self.update(image, now);
        let session = self.by_broker.get_mut(&probe.broker_id)?;
        if session.epoch != probe.broker_epoch || session.probe_in_flight != Some(probe.number) {
            return None;
        }
        session.probe_in_flight = None;
        if outcome != ProbeOutcome::Unreachable {
            return None;
        }
        session.ended = true;
        let broker = image.broker(probe.broker_id).filter(|broker| !broker.fenced)?;
        Some(state_change(broker, BrokerState::Fenced, session.never_heard(), BrokerStateReason::Unreachable))
    }

    /// Returns the change that fences one broker whose session has ended. Decide it before the next call, so that
    /// each decision sees the previous one.
    pub fn next_expired(&mut self, image: &Image, now: MonotonicMs) -> Option<BrokerStateChange> {
        self.update(image, now);
        let broker = image.brokers().find(|broker| !broker.fenced && !self.is_live(broker, now))?;
        let session = self.by_broker.get(&broker.id)?;
        let reason = match session {
            Session { replaced: true, .. } => BrokerStateReason::Replaced,
            Session { silent: true, .. } => BrokerStateReason::Silent,
            Session { ended: true, .. } => BrokerStateReason::Unreachable,
            _ => BrokerStateReason::SessionExpired { for_ms: now - session.last_heartbeat_at },
        };
        Some(state_change(broker, BrokerState::Fenced, session.never_heard(), reason))
    }

    /// The time at which the next session expires if no heartbeat arrives.
    pub fn next_expiry(&self, image: &Image) -> Option<MonotonicMs> {
        let unfenced = image.brokers().filter(|broker| !broker.fenced);
        unfenced
            .filter_map(|broker| self.by_broker.get(&broker.id))
            .map(|session| {
                if session.ended { session.last_heartbeat_at } else { session.last_heartbeat_at + self.timeout_ms + 1 }
            })
            .min()
    }

    fn is_live(&self, broker: &BrokerImage, now: MonotonicMs) -> bool {
        self.by_broker.get(&broker.id).is_some_and(|session| {
            session.epoch == broker.epoch && !session.ended && now - session.last_heartbeat_at <= self.timeout_ms
        })
    }

    fn next_state(&self, image: &Image, broker: &BrokerImage, heartbeat: &Heartbeat, caught_up: bool) -> NextState {
        let stay = NextState { change: None, may_stop: false };
        let metadata = self.by_broker.get(&broker.id).map(|session| session.metadata);
        if broker.fenced {
            return match (heartbeat.wants_shutdown, heartbeat.wants_fence) {
                (true, _) => NextState { change: None, may_stop: true },
                (false, false) if caught_up && metadata == Some(MetadataState::Current) => {
                    NextState { change: Some((BrokerState::Unfenced, BrokerStateReason::CaughtUp)), may_stop: false }
                }
                _ => stay,
            };
        }
        let leads = image.leadership_count(broker.id) > 0;
        let fence_and_stop =
            NextState { change: Some((BrokerState::Fenced, BrokerStateReason::ControlledShutdown)), may_stop: true };
        if let Some(began_at) = broker.shutting_down_at {
            return if !leads && self.has_propagated(image, began_at) { fence_and_stop } else { stay };
        }
        // After hand-overs too, the broker must stay until the others can tell clients the new leaders.
        let has_led = self.by_broker.get(&broker.id).is_some_and(|session| session.stopping_since.is_some());
        match (heartbeat.wants_fence, heartbeat.wants_shutdown) {
            (true, may_stop) => {
                NextState { change: Some((BrokerState::Fenced, BrokerStateReason::CannotServe)), may_stop }
            }
            (false, true) if has_led => NextState {
                change: Some((BrokerState::ShuttingDown, BrokerStateReason::ControlledShutdown)),
                may_stop: false,
            },
            (false, true) => fence_and_stop,
            (false, false) if metadata == Some(MetadataState::Stalled) => {
                NextState { change: Some((BrokerState::Fenced, BrokerStateReason::MetadataStalled)), may_stop: false }
            }
            (false, false) => stay,
        }
    }

    /// Whether all active brokers have applied the record at the offset, and so know the new leaders.
    fn has_propagated(&self, image: &Image, offset: Offset) -> bool {
        let active = image.brokers().filter(|broker| broker.is_active());
        active
            .map(|broker| self.by_broker.get(&broker.id))
            .all(|session| session.and_then(|session| session.metadata_end).is_some_and(|end| end > offset))
    }
}

struct NextState {
    change: Option<(BrokerState, BrokerStateReason)>,
    may_stop: bool,
}

fn state_change(
    broker: &BrokerImage,
    state: BrokerState,
    never_heard: bool,
    reason: BrokerStateReason,
) -> BrokerStateChange {
    let command = ChangeBrokerState { broker_id: broker.id, broker_epoch: broker.epoch, state, never_heard };
    BrokerStateChange { command, reason }
}

#[cfg(test)]
mod tests;
