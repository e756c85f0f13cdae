// SPDX-License-Identifier: Apache-2.0
//! The links between brokers and clients: how reliable they are, and which of them are cut or slow.

use std::collections::BTreeMap;

/// A witness may have probed the broker this long ago: a second before it was asked, and the check lasts another 1.5 s.
const WITNESS_MS: u64 = 3_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Endpoint {
    Broker(usize),
    Client(usize),
}

impl From<usize> for Endpoint {
    fn from(broker: usize) -> Self {
        Self::Broker(broker)
    }
}

/// One direction between two endpoints: from and to.
pub(crate) type Link = (Endpoint, Endpoint);

/// A link between brokers with little bandwidth. Only records take time, and each connection has the whole bandwidth.
#[derive(Clone, Copy, Debug)]
struct SlowLink {
    bytes_per_second: u64,
    until: u64,
    /// When the connection of the quorum has delivered the messages that were sent so far.
    busy_until: u64,
}

/// The links. Chances are per mille.
#[derive(Debug)]
pub(crate) struct Network {
    pub(crate) loss: u64,
    pub(crate) delay: u64,
    /// Of a message that is neither lost nor late.
    pub(crate) latency_ms: (u64, u64),
    /// Cut links, and until when.
    cut: BTreeMap<Link, u64>,
    slow: BTreeMap<Link, SlowLink>,
    /// When a broker last got no response to a probe of another one.
    silent_probes: BTreeMap<(usize, usize), u64>,
}

impl Network {
    pub(crate) fn new(loss: u64, delay: u64, latency_ms: (u64, u64)) -> Self {
        Self { loss, delay, latency_ms, cut: BTreeMap::new(), slow: BTreeMap::new(), silent_probes: BTreeMap::new() }
    }

    pub(crate) fn is_cut(&self, link: Link, now: u64) -> bool {
        self.cut.get(&link).is_some_and(|until| *until > now)
    }

    pub(crate) fn has_cut_links(&self, now: u64) -> bool {
        self.cut.values().any(|until| *until > now)
    }

    pub(crate) fn cut(&mut self, links: Vec<Link>, now: u64, until: u64) {
        self.cut.retain(|_, until| *until > now);
        self.cut.extend(links.into_iter().map(|link| (link, until)));
    }

    pub(crate) fn slow_down(&mut self, links: Vec<Link>, bytes_per_second: u64, until: u64) {
        for link in links {
            let busy_until = self.slow.get(&link).map_or(0, |slow| slow.busy_until.min(until));
            self.slow.insert(link, SlowLink { bytes_per_second, until, busy_until });
        }
    }

    /// Gives all links their full bandwidth again.
    pub(crate) fn speed_up(&mut self) {
        self.slow.clear();
    }

    pub(crate) fn is_slow(&self, link: Link, now: u64) -> bool {
        self.slow.get(&link).is_some_and(|slow| slow.until > now)
    }

    pub(crate) fn has_slow_links(&self, now: u64) -> bool {
        self.slow.values().any(|slow| slow.until > now)
    }

    /// How long the bytes take on a connection of their own.
    pub(crate) fn transfer_ms(&self, link: Link, bytes: usize, now: u64) -> u64 {
        let Some(slow) = self.slow.get(&link) else { return 0 };
        (bytes as u64 * 1_000 / slow.bytes_per_second).min(slow.until.saturating_sub(now))
    }

    /// How long the bytes take on the connection of the quorum, behind its earlier messages.
    pub(crate) fn enqueue(&mut self, link: Link, bytes: usize, now: u64) -> u64 {
        let start = self.slow.get(&link).map_or(now, |slow| slow.busy_until.max(now));
        let end = start + self.transfer_ms(link, bytes, start);
        if let Some(slow) = self.slow.get_mut(&link) {
            slow.busy_until = end;
        }
        end - now
    }

    /// Records that `from` gets no response from `to` at that time.
    pub(crate) fn note_silent_probe(&mut self, from: usize, to: usize, at: u64) {
        self.silent_probes.insert((from, to), at);
    }

    /// Whether a third broker has got no response from `broker` within the last moments.
    pub(crate) fn has_witness(&self, controller: usize, broker: usize, now: u64) -> bool {
        let mut probes = self.silent_probes.iter();
        probes.any(|((from, to), at)| *from != controller && *to == broker && *at + WITNESS_MS >= now)
    }
}
