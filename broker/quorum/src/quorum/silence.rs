// SPDX-License-Identifier: Apache-2.0
//! Detects silent brokers long before their sessions expire. A node that loses power or its network does not close its
//! connections, so silence is the only sign of the failure.
//!
//! All brokers fetch from the controller several times a second. If the controller receives nothing from a broker for
//! [`QuorumSettings::silence_ms`](super::QuorumSettings::silence_ms), it probes that broker and asks other brokers to
//! do the same. The broker counts as silent if both the controller's probe and another broker's probe get no response,
//! and no probe has succeeded before then. A single faulty connection therefore does not fence a broker. Neither does a
//! slow disk, since a broker responds to probes without waiting for its disk.
//!
//! Followers probe a silent controller in the same way. They do not ask other brokers to probe it too, because the
//! pre-vote provides that confirmation.

use odradek_model::{BrokerId, ProbeOutcome};
use tracing::info;

use super::effect::QuorumEffect;
use super::member::{QuorumMember, Role};
use super::message::{MessageBody, RequestId};
use super::planted::PlantedBug;
use super::storage::QuorumStorage;

/// Maximum number of brokers that the controller asks. One response decides, so more are needed only if some of them
/// are lost too.
const MAX_WITNESSES: usize = 5;
/// A check without enough responses ends after this time. A probe takes half a second.
const CHECK_MS: u64 = 1_500;

/// A check whether a broker is silent.
#[derive(Clone, Debug)]
pub(super) struct SilenceCheck {
    request: RequestId,
    started_at: u64,
    /// The controller's own probe got no response.
    is_silent: bool,
    /// Nor did that of another broker.
    is_confirmed: bool,
}

impl<S: QuorumStorage> QuorumMember<S> {
    fn is_active_controller(&self) -> bool {
        matches!(&self.role, Role::Controller(state) if state.is_active)
    }

    /// Whether a probe of the broker got no response within the last moments, and no message came since.
    fn was_silent(&self, broker: BrokerId) -> bool {
        let silent_at = self.contacts.get(&broker).and_then(|contact| contact.silent_at);
        silent_at.is_some_and(|at| self.now < at + self.settings.silence_ms)
    }

    /// Probes the controller if this follower has received no message from it for a while. With one or two voters no other
    /// broker could confirm the result.
    pub(super) fn watch_controller(&mut self, controller: BrokerId) {
        if self.known_voters().len() < 3 || !self.in_contact() {
            return;
        }
        let Some(contact_at) = self.controller_contact_at else { return };
        let contact = self.contacts.entry(controller).or_default();
        if contact.probe_started_at.is_some() {
            return;
        }
        let due_at = contact_at.max(contact.checked_at) + self.settings.silence_ms;
        if self.poll_timer(due_at) {
            self.probe(controller);
        }
    }

    /// Begins and ends the checks of the active controller.
    pub(super) fn watch_brokers(&mut self) {
        if !self.is_active_controller() {
            return;
        }
        let brokers: Vec<BrokerId> = self.brokers.keys().copied().filter(|id| *id != self.me.broker_id).collect();
        for broker in brokers {
            let Some(contact) = self.contacts.get(&broker).filter(|contact| !contact.is_reported) else { continue };
            let Some(contact_at) = contact.last_contact_at else { continue };
            let (checked_at, check) = (contact.checked_at, contact.check.as_ref().map(|check| check.started_at));
            let due_at = match check {
                Some(started_at) => started_at + CHECK_MS,
                // The previous controller, which this broker has just replaced for its silence.
                None if self.was_silent(broker) => self.now,
                None => contact_at.max(checked_at) + self.settings.silence_ms,
            };
            if !self.poll_timer(due_at) {
                continue;
            }
            if check.is_some() {
                self.end_check(broker);
            } else {
                self.start_check(broker);
            }
        }
    }

    fn start_check(&mut self, broker: BrokerId) {
        let (now, silence_ms) = (self.now, self.settings.silence_ms);
        let is_heard = |at: u64| now < at + silence_ms;
        let others = self.contacts.iter().filter(|(id, contact)| {
            **id != broker && self.brokers.contains_key(id) && contact.last_contact_at.is_some_and(is_heard)
        });
        let witnesses: Vec<BrokerId> = others.map(|(id, _)| *id).take(MAX_WITNESSES).collect();
        if witnesses.is_empty() {
            self.end_check(broker);
            return;
        }
        let request = self.new_request_id();
        let is_silent = self.was_silent(broker);
        let check = SilenceCheck { request, started_at: now, is_silent, is_confirmed: false };
        self.contacts.entry(broker).or_default().check = Some(check);
        if !is_silent {
            self.probe(broker);
        }
        for witness in witnesses {
            self.send_message(witness, request, MessageBody::ProbeRequest(broker));
        }
    }

    /// Ends a check without a result. The next one may begin after a while.
    fn end_check(&mut self, broker: BrokerId) {
        let now = self.now;
        let contact = self.contacts.entry(broker).or_default();
        (contact.check, contact.checked_at, contact.silent_at) = (None, now, None);
    }

    fn probe(&mut self, broker: BrokerId) {
        let now = self.now;
        let contact = self.contacts.entry(broker).or_default();
        if contact.probe_started_at.is_none() {
            contact.probe_started_at = Some(now);
            self.effects.push(QuorumEffect::Probe(broker));
        }
    }

    /// Probes a broker for the controller.
    pub(super) fn handle_probe_request(&mut self, from: BrokerId, request: RequestId, broker: BrokerId) {
        if broker == self.me.broker_id || !self.brokers.contains_key(&broker) {
            return;
        }
        if self.was_silent(broker) {
            self.send_message(from, request, MessageBody::ProbeResponse { broker, is_alive: false });
            return;
        }
        // At most one for each known broker, as a newer request replaces the one before.
        if self.witnessed.insert(broker, (from, request, self.now)).is_none() {
            self.effects.push(QuorumEffect::Probe(broker));
        }
    }

    /// Tells the controller the result of a probe that it asked for.
    pub(super) fn respond_to_probe_request(&mut self, broker: BrokerId, outcome: ProbeOutcome) {
        // After a pause of this process the result is old.
        if let Some((to, request, asked_at)) = self.witnessed.remove(&broker)
            && self.now < asked_at + CHECK_MS
        {
            let is_alive = outcome == ProbeOutcome::Alive;
            self.send_message(to, request, MessageBody::ProbeResponse { broker, is_alive });
        }
    }

    /// Notes the result of this broker's own probe.
    pub(super) fn record_probe(&mut self, broker: BrokerId, started_at: u64, outcome: ProbeOutcome) {
        if outcome == ProbeOutcome::Alive || self.now >= started_at + CHECK_MS {
            self.end_check(broker);
            return;
        }
        let (now, silence_ms) = (self.now, self.settings.silence_ms);
        let contact = self.contacts.entry(broker).or_default();
        contact.checked_at = now;
        // A probe after a lost connection says nothing about earlier messages.
        if contact.last_contact_at.is_none_or(|at| at + silence_ms <= now) {
            contact.silent_at = Some(now);
        }
        if let Some(check) = &mut contact.check {
            check.is_silent = true;
        }
        self.report_silence(broker);
    }

    pub(super) fn handle_probe_response(&mut self, request: RequestId, broker: BrokerId, is_alive: bool) {
        let check = self.contacts.get_mut(&broker).and_then(|contact| contact.check.as_mut());
        let Some(check) = check.filter(|check| check.request == request) else { return };
        if is_alive {
            self.end_check(broker);
        } else {
            check.is_confirmed = true;
            self.report_silence(broker);
        }
    }

    fn report_silence(&mut self, broker: BrokerId) {
        let is_active = self.is_active_controller();
        let Some(contact) = self.contacts.get_mut(&broker) else { return };
        // After a pause of this process the responses are old.
        let now = self.now;
        let is_found = |check: &SilenceCheck| {
            let is_confirmed = check.is_confirmed;
            let is_confirmed = is_confirmed || self.planted.has(PlantedBug::OneWitnessIsEnough);
            check.is_silent && is_confirmed && now < check.started_at + CHECK_MS
        };
        if !is_active || !contact.check.as_ref().is_some_and(is_found) {
            return;
        }
        (contact.check, contact.is_reported) = (None, true);
        info!(%broker, "neither the controller nor another broker gets a response from the broker");
        self.effects.push(QuorumEffect::Silent(broker));
    }

    /// Whether this follower's probe of the controller got no response after a silence.
    pub(super) fn is_silent_controller(&self, controller: BrokerId) -> bool {
        let contact = self.contacts.get(&controller);
        self.known_voters().len() >= 3 && contact.is_some_and(|contact| contact.silent_at.is_some())
    }
}
