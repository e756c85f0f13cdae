// SPDX-License-Identifier: Apache-2.0
//! A simulated application that runs a succession of consumers or stream threads, and suffers their faults.
//!
//! It keeps one request in flight, and reports what it sends, receives and owns. It checks nothing itself.

mod classic;
mod consumer;
mod session;
mod streams;

use odradek_groups::{GroupDefault, GroupRequest, GroupResponse, GroupSettings, Partitions, Tasks};

use self::classic::ClassicProtocol;
use self::consumer::ConsumerProtocol;
pub(crate) use self::session::GROUP;
use self::session::{Protocol, Session};
pub(super) use self::session::{REBALANCE_TIMEOUT_MS, SESSION_TIMEOUT_MS, is_retriable, is_subset};
use self::streams::StreamsProtocol;
use super::application::Application;
use super::subscription::{Principal, Subscription};
use super::topics::Topics;
use crate::{Happening, Random};

/// The interval between calls of [`Member::poll`].
pub(crate) const POLL_MS: u64 = 40;
/// A JoinGroup can wait for a whole rebalance.
pub(crate) const REQUEST_TIMEOUT_MS: u64 = REBALANCE_TIMEOUT_MS + 1_000;
/// In a group that migrates, new consumers prefer each protocol for this time in turn.
const MIGRATION_MS: u64 = 14_000;

/// The settings of coordinators, with sessions that can expire several times in a run.
pub(crate) fn settings() -> GroupSettings {
    let (mut settings, value) = (GroupSettings::default(), SESSION_TIMEOUT_MS as i32);
    settings.consumer.session_timeout_ms = GroupDefault { value, min: value, max: value };
    settings.streams.session_timeout_ms = settings.consumer.session_timeout_ms;
    settings.streams.heartbeat_interval_ms = GroupDefault { value: value / 3, min: 0, max: value };
    settings
}

/// Whether a coordinator would take the request for a current one after its client has given it up.
pub(crate) fn is_ambiguous_when_late(request: &GroupRequest) -> bool {
    matches!(
        request,
        GroupRequest::ConsumerHeartbeat(_)
            | GroupRequest::StreamsHeartbeat(_)
            | GroupRequest::Join(_)
            | GroupRequest::Sync(_)
    )
}

#[derive(Clone, Debug)]
pub(crate) enum MemberEvent {
    Subscribed(Subscription),
    Sent(Box<GroupRequest>),
    /// A delayed copy of a request of an earlier epoch, with a partition that the member has released since.
    SentLate(Box<GroupRequest>),
    /// `None` if the connection broke.
    Received(Option<Box<GroupResponse>>),
    /// The partitions that it processes. Follows each response and each revocation.
    Owns {
        partitions: Partitions,
        tasks: Tasks,
        is_revoking: bool,
    },
    Stopped,
    Fault(Happening),
}

#[derive(Debug)]
pub(crate) struct Member {
    index: usize,
    random: Random,
    migrates: bool,
    pub(crate) application: Option<Application>,
    is_static: bool,
    principal: Principal,
    /// The number of topics that it subscribes to, or of tasks whose state it reports, that never exist.
    pub(super) absent_items: usize,
    consumer: Option<(Session, Box<dyn Protocol>)>,
    pending: Option<Pending>,
    /// It is paused, stopped or backs off until then.
    idle_until: u64,
    next_fault: u64,
    pub(crate) has_faults: bool,
    events: Vec<MemberEvent>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pending {
    Membership,
    Leave,
    /// The response changes nothing for the member.
    Other,
}

impl Member {
    /// With `migrates`, some of its consumers use the classic protocol.
    pub(crate) fn new(index: usize, migrates: bool, application: Option<Application>, seed: u64) -> Self {
        let mut random = Random::new(seed);
        Self {
            index,
            migrates,
            application,
            is_static: random.per_mille(300),
            principal: if random.per_mille(300) && application.is_none() {
                Principal::Restricted
            } else {
                Principal::Unrestricted
            },
            absent_items: 0,
            consumer: None,
            pending: None,
            idle_until: 0,
            next_fault: 0,
            has_faults: true,
            events: Vec::new(),
            random,
        }
    }

    pub(crate) fn end_faults(&mut self) {
        (self.has_faults, self.idle_until) = (false, 0);
    }

    pub(crate) fn take_events(&mut self) -> Vec<MemberEvent> {
        std::mem::take(&mut self.events)
    }

    /// The next request, whose outcome has to be passed to [`Self::handle_response`].
    pub(crate) fn poll(&mut self, now: u64, topics: &Topics) -> Option<GroupRequest> {
        if self.pending.is_some() || now < self.idle_until {
            return None;
        } else if self.consumer.is_none() {
            self.start(now);
        } else if self.has_faults && now >= self.next_fault {
            self.inject_fault(now);
            return None;
        }
        let needs_classic = self.needs_classic(now);
        let (session, protocol) = self.consumer.as_mut()?;
        session.is_closing |= needs_classic == Some(!session.is_classic);
        if session.revoke(now, self.has_faults) {
            self.events.push(ownership(session));
        }
        let (pending, request) = if session.is_closing && session.owned.is_empty() && session.owned_tasks.is_empty() {
            let Some(request) = protocol.leave(session) else {
                self.stop(now);
                return None;
            };
            (Pending::Leave, request)
        } else if let Some(request) = protocol.late_copy(session).filter(|_| self.has_faults) {
            self.events.push(MemberEvent::SentLate(Box::new(request.clone())));
            self.pending = Some(Pending::Other);
            return Some(request);
        } else if let Some(request) = protocol.next_request(session, now, topics) {
            (Pending::Membership, request)
        } else {
            (Pending::Other, session.offsets_request(now, topics)?)
        };
        self.events.push(MemberEvent::Sent(Box::new(request.clone())));
        self.pending = Some(pending);
        Some(request)
    }

    /// `None` if the connection broke.
    pub(crate) fn handle_response(&mut self, now: u64, response: Option<GroupResponse>, topics: &Topics) {
        let response = response.filter(|_| !(self.has_faults && self.random.per_mille(30)));
        let pending = self.pending.take().expect("a request is in flight");
        let (session, protocol) = self.consumer.as_mut().expect("a consumer stops between its requests");
        self.events.push(MemberEvent::Received(response.clone().map(Box::new)));
        if pending == Pending::Membership {
            protocol.handle_response(session, now, response, topics);
            self.events.push(ownership(session));
        }
        if pending == Pending::Leave || session.has_failed {
            self.stop(now);
        }
    }

    /// All threads of an application that migrates are restarted with the other protocol at the same times.
    fn needs_classic(&self, now: u64) -> Option<bool> {
        self.application.map(|_| self.migrates && self.has_faults && (now / MIGRATION_MS).is_multiple_of(3))
    }

    fn start(&mut self, now: u64) {
        let (needs_classic, random) = (self.needs_classic(now), &mut self.random);
        let chance = if (now / MIGRATION_MS).is_multiple_of(2) { 900 } else { 400 };
        let is_classic = needs_classic.unwrap_or_else(|| self.migrates && random.per_mille(chance));
        let subscription = Subscription::random(self.principal, is_classic, random);
        self.events.push(MemberEvent::Subscribed(subscription.clone()));
        let instance_id = self.is_static.then(|| format!("instance-{}", self.index).into());
        let mut session =
            Session::new(format!("m{}", self.index).into(), instance_id, subscription, is_classic, random.number());
        let protocol: Box<dyn Protocol> = if is_classic {
            Box::new(ClassicProtocol::new(random.per_mille(600)))
        } else {
            session.member_id = format!("m{}-{now}", self.index).into();
            if let Some(application) = self.application {
                let process = if random.per_mille(300) { random.between(0, 3) } else { self.index as u64 / 2 % 4 };
                let stored_tasks = self.absent_items as i32 + random.pick(&[0, 0, 1, 3]);
                Box::new(StreamsProtocol::new(application, process as u16, stored_tasks))
            } else {
                Box::new(ConsumerProtocol::new(random.per_mille(120).then_some("range"), self.absent_items))
            }
        };
        self.consumer = Some((session, protocol));
        self.next_fault = now + random.between(50, 12_000);
    }

    fn stop(&mut self, now: u64) {
        self.consumer = None;
        self.events.push(MemberEvent::Stopped);
        let longest = if self.has_faults { self.random.pick(&[500, 2 * SESSION_TIMEOUT_MS]) } else { 500 };
        self.idle_until = now + self.random.between(50, longest);
    }

    fn inject_fault(&mut self, now: u64) {
        let Some((session, _)) = &mut self.consumer else { return };
        let longest = self.random.pick(&[1_000, 12_000, 12_000]);
        self.next_fault = now + self.random.between(50, longest);
        let fault = match self.random.between(0, 9) {
            0 => {
                self.stop(now);
                Happening::MemberCrashed
            }
            1 | 2 => {
                self.idle_until = now + self.random.between(500, 2 * SESSION_TIMEOUT_MS);
                Happening::MemberPaused
            }
            3..=5 if self.application.is_some() => return,
            3..=5 => {
                session.subscription = Subscription::random(self.principal, session.is_classic, &mut self.random);
                self.events.push(MemberEvent::Subscribed(session.subscription.clone()));
                Happening::SubscriptionChanged
            }
            _ => {
                session.is_closing = true;
                Happening::MemberLeft
            }
        };
        self.events.push(MemberEvent::Fault(fault));
    }
}

fn ownership(session: &Session) -> MemberEvent {
    MemberEvent::Owns {
        partitions: session.owned.clone(),
        tasks: session.owned_tasks.clone(),
        is_revoking: session.is_revoking(),
    }
}
