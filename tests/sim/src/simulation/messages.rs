// SPDX-License-Identifier: Apache-2.0
//! Delivers the messages that brokers send each other. Messages are lost, delayed, duplicated and reordered, and links
//! are slow, or cut in one or both directions.

use odradek_model::{BrokerId, ProbeOutcome};
use odradek_quorum::quorum::{Message, MessageBody, QuorumInput};

use super::{Event, ProcessId, Scheduled, Simulation};
use crate::Happening;
use crate::network::{Endpoint, Link};

/// Timeout of a probe.
const PROBE_TIMEOUT_MS: u64 = 500;
/// How long links are cut.
const CUT_MS: (u64, u64) = (50, 15_000);
/// How long links are slow, or fail in one direction for long: beyond all timeouts of the brokers.
const LONG_MS: (u64, u64) = (5_000, 45_000);

impl<I: From<QuorumInput>, E> Simulation<I, E> {
    pub(crate) fn is_cut(&self, from: impl Into<Endpoint>, to: impl Into<Endpoint>) -> bool {
        self.network.is_cut((from.into(), to.into()), self.now)
    }

    /// After how long a message arrives; `None` if it is lost.
    pub(crate) fn transit_ms(&mut self) -> Option<u64> {
        let (shortest, longest) = self.network.latency_ms;
        if !self.is_healed() && self.random.per_mille(self.network.loss) {
            self.tally.note(Happening::MessageLost);
            return None;
        }
        if !self.is_healed() && self.random.per_mille(self.network.delay) {
            self.tally.note(Happening::MessageLate);
            return Some(self.random.between(30, 8_000) / self.fault_divisor);
        }
        Some(self.random.between(shortest, longest))
    }

    /// Sends a message of the quorum.
    pub(crate) fn send(&mut self, from: usize, to: BrokerId, message: Message) {
        let Some(after) = self.transit_ms() else { return };
        let (from, to) = (self.process(from), to.0 as usize);
        let bytes = match &message.body {
            MessageBody::FetchResponse(response) => response.outcome.record_bytes(),
            MessageBody::SnapshotResponse(response) => response.bytes.len(),
            _ => 0,
        };
        let after = after + self.network.enqueue((from.broker.into(), to.into()), bytes, self.now);
        if !self.is_healed() && self.random.per_mille(self.network.loss / 4) {
            self.tally.note(Happening::MessageRepeated);
            let again = after + self.random.between(1, 2_000);
            self.push(again, Scheduled::Message { from, to, message: message.clone() });
        }
        self.push(after, Scheduled::Message { from, to, message });
    }

    pub(super) fn message_arrives(&mut self, from: ProcessId, to: usize, message: Message) -> Option<Event<I, E>> {
        if self.is_cut(from.broker, to) {
            return None;
        }
        if self.is_running(to) {
            return self.input_arrives(self.process(to), QuorumInput::Received(message).into());
        }
        self.refuse_connection(from, to);
        None
    }

    /// Tells the sender that the broker has no process.
    pub(crate) fn refuse_connection(&mut self, from: ProcessId, to: usize) {
        if !self.is_cut(to, from.broker) {
            self.schedule_input(1, from, QuorumInput::ConnectionLost(BrokerId(to as i32)));
        }
    }

    /// Connects to a broker: the outcome, and after how long it is known.
    pub(crate) fn probe(&mut self, from: usize, to: BrokerId) -> (u64, ProbeOutcome) {
        let to = to.0 as usize;
        let (after, outcome) = self.probe_outcome(from, to);
        if outcome != ProbeOutcome::Alive {
            self.network.note_silent_probe(from, to, self.now + after);
        }
        (after, outcome)
    }

    fn probe_outcome(&mut self, from: usize, to: usize) -> (u64, ProbeOutcome) {
        let is_slow = !self.is_healed() && self.random.per_mille(self.network.delay);
        if self.is_cut(from, to) || self.is_cut(to, from) {
            (PROBE_TIMEOUT_MS, ProbeOutcome::Unreachable)
        } else if !self.is_running(to) {
            (self.random.between(1, 20), ProbeOutcome::Unreachable)
        } else if is_slow || !self.is_responsive(to) {
            // The kernel accepts connections for a paused process.
            (PROBE_TIMEOUT_MS, ProbeOutcome::Silent)
        } else {
            (self.random.between(1, 20), ProbeOutcome::Alive)
        }
    }

    /// Cuts off one broker, a single link, or two groups of brokers from each other. `clients` is the number of
    /// clients.
    pub(crate) fn partition_network(&mut self, broker: usize, clients: usize) {
        let brokers = self.brokers();
        if self.random.per_mille(500) {
            let clients = if self.random.per_mille(300) { clients } else { 0 };
            let links = self.links(broker, clients).into_iter();
            // Every second link leads away from the broker.
            let links = match self.random.between(0, 2) {
                0 => links.collect(),
                1 => links.step_by(2).collect(),
                _ => links.skip(1).step_by(2).collect(),
            };
            self.cut_links(links, CUT_MS);
        } else if brokers > 1 && self.random.per_mille(300) {
            let other = (broker + self.random.between(1, brokers as u64 - 1) as usize) % brokers;
            self.cut_links(vec![(broker.into(), other.into()), (other.into(), broker.into())], CUT_MS);
        } else {
            let group: Vec<bool> = (0..brokers).map(|_| self.random.per_mille(500)).collect();
            let pairs = (0..brokers).flat_map(|from| (0..brokers).map(move |to| (from, to)));
            let links = pairs.filter(|(from, to)| group[*from] != group[*to]);
            self.cut_links(links.map(|(from, to)| (from.into(), to.into())).collect(), CUT_MS);
        }
    }

    /// Makes the links of the broker slow, or cuts them in one direction, for long.
    pub(crate) fn degrade_links(&mut self, broker: usize, bytes_per_second: u64) {
        let until = self.end_of_fault(LONG_MS);
        let mut links = self.links(broker, 0);
        if self.random.per_mille(600) {
            self.slow_down(links, bytes_per_second, until);
        } else {
            let is_inbound = self.random.per_mille(600);
            links.retain(|(_, to)| (*to == broker.into()) == is_inbound);
            self.cut_one_way(links, until);
        }
    }

    /// Cuts the links until then. None of them is the reverse of another.
    pub(crate) fn cut_one_way(&mut self, links: Vec<Link>, until: u64) {
        self.tally.note(Happening::LinksCutOneWayForLong);
        self.trace(|| format!("cut {links:?} until {until}"));
        self.network.cut(links, self.now, until);
    }

    /// Makes all links between brokers slow until then.
    pub(crate) fn slow_down_all(&mut self, bytes_per_second: u64, until: u64) {
        let links = (0..self.brokers()).flat_map(|broker| self.links(broker, 0)).collect();
        self.slow_down(links, bytes_per_second, until);
    }

    fn slow_down(&mut self, links: Vec<Link>, bytes_per_second: u64, until: u64) {
        self.tally.note(Happening::LinksSlow);
        self.trace(|| format!("{bytes_per_second} bytes a second on {links:?} until {until}"));
        self.network.slow_down(links, bytes_per_second, until);
    }

    /// Cuts the broker off from all others, in both directions.
    pub(crate) fn isolate(&mut self, broker: usize, duration_ms: (u64, u64)) {
        let links = self.links(broker, 0);
        self.cut_links(links, duration_ms);
    }

    /// The links of the broker with all others and with this number of clients, each in both directions.
    fn links(&self, broker: usize, clients: usize) -> Vec<Link> {
        let (here, brokers) = (Endpoint::Broker(broker), (0..self.brokers()).filter(|other| *other != broker));
        let others = brokers.map(Endpoint::Broker).chain((0..clients).map(Endpoint::Client));
        others.flat_map(|other| [(here, other), (other, here)]).collect()
    }

    fn cut_links(&mut self, links: Vec<Link>, duration_ms: (u64, u64)) {
        let Some((from, to)) = links.first() else { return };
        let is_one_way = !links.contains(&(*to, *from));
        self.tally.note(if is_one_way { Happening::LinksCutOneWay } else { Happening::LinksCut });
        let (now, until) = (self.now, self.end_of_fault(duration_ms));
        self.trace(|| format!("cut {links:?} until {until}"));
        self.network.cut(links, now, until);
    }
}
