// SPDX-License-Identifier: Apache-2.0
//! Lists the connected clients for DescribeCluster.
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use odradek_model::MonotonicTime;
use odradek_net::{ConnectionContext, Flow, shortened_name};
use odradek_wire::Text;
use odradek_wire::messages::{BrokerClient, BrokerClients};

use super::Clients;
use super::connections::Connection;
use crate::report_limits::in_turns;

/// With four names of maximum length each, a response has about 6 MB. With usual names it has less than 1 MB.
const MAX_LISTED: usize = 5_000;
/// Each word is searched for in each client. Further words are ignored.
const MAX_SEARCH_WORDS: usize = 8;

/// A search for this word also finds the clients that use a legacy version of Produce.
const LEGACY_WORD: &str = "legacy";

/// Which clients to list.
#[derive(Debug)]
pub(crate) struct ClientQuery {
    limit: usize,
    /// In lower case.
    words: Vec<String>,
    /// The caller's connection, if it may see only its own clients.
    only: Option<ConnectionContext>,
}

impl ClientQuery {
    pub(crate) fn new(limit: usize, search: &str, only: Option<ConnectionContext>) -> Self {
        let words = search.split_whitespace().take(MAX_SEARCH_WORDS).map(|word| shortened_name(word).to_lowercase());
        Self { limit: limit.min(MAX_LISTED), words: words.collect(), only }
    }

    fn may_show(&self, context: &ConnectionContext) -> bool {
        !context.must_authenticate() && self.only.as_ref().is_none_or(|own| has_same_owner(own, context))
    }

    fn finds(&self, identity: &Identity, connections: &[&Connection]) -> bool {
        self.words.is_empty() || {
            let text = identity.join(" ").to_lowercase();
            let is_legacy = uses_legacy_produce(connections);
            self.words.iter().all(|word| text.contains(word.as_str()) || (is_legacy && word == LEGACY_WORD))
        }
    }
}

/// Without authentication, the whole address has to match. A flow covers an IPv6 network, which the pods of a node share.
fn has_same_owner(one: &ConnectionContext, other: &ConnectionContext) -> bool {
    let flow = one.flow();
    flow == other.flow() && (matches!(flow, Flow::Principal(_)) || one.address.ip() == other.address.ip())
}

/// Principal, client id, name and version of the software, and host.
type Identity = [String; 5];

fn identity(context: &ConnectionContext) -> Identity {
    let (principal, host) = (context.principal().to_string(), context.address.ip().to_string());
    let (name, version) = context.client_software();
    [shortened_name(&principal), context.client_id().to_owned(), name.to_owned(), version.to_owned(), host]
}

impl Clients {
    /// Visits all connections, so it belongs on a request thread.
    pub(crate) fn list(&self, query: &ClientQuery) -> BrokerClients {
        let all = self.connections.all();
        let mut clients: BTreeMap<Identity, Vec<&Connection>> = BTreeMap::new();
        for connection in all.iter().filter(|connection| query.may_show(&connection.context)) {
            clients.entry(identity(&connection.context)).or_default().push(connection);
        }
        // Each account gets its first place before any gets its second, so thousands of client ids hide no other account.
        let found = clients.iter().filter(|(identity, connections)| query.finds(identity, connections));
        let ranked = in_turns(found, |&(identity, _)| (&identity[0], 1));
        let (omitted, now) = (ranked.len().saturating_sub(query.limit), self.clock.monotonic());
        let listed =
            ranked.into_iter().take(query.limit).map(|(identity, connections)| describe(identity, connections, now));
        BrokerClients {
            is_supported: true,
            is_restricted: query.only.is_some(),
            has_subscription: !self.configuration().subscriptions.is_empty(),
            omitted: i32::try_from(omitted).unwrap_or(i32::MAX),
            listed: listed.collect(),
        }
    }
}

fn uses_legacy_produce(connections: &[&Connection]) -> bool {
    connections.iter().any(|connection| connection.uses_legacy_produce.load(Ordering::Relaxed))
}

fn describe(identity: &Identity, connections: &[&Connection], now: MonotonicTime) -> BrokerClient {
    let pushed = connections.iter().filter_map(|connection| connection.figures.lock().clone());
    let mut figures: Vec<_> = pushed.filter(|(_, until)| now <= *until).flat_map(|(figures, _)| figures).collect();
    figures.sort_by(|one, other| one.kind.cmp(&other.kind).then(other.value.total_cmp(&one.value)));
    figures.dedup_by_key(|figure| figure.kind);
    let [principal, client_id, software_name, software_version, host] = identity.each_ref().map(Text::from);
    BrokerClient {
        principal,
        client_id,
        software_name,
        software_version,
        host,
        connections: i32::try_from(connections.len()).unwrap_or(i32::MAX),
        connected_since: connections.iter().map(|connection| connection.since).min().unwrap_or_default(),
        uses_legacy_produce: uses_legacy_produce(connections),
        figures,
    }
}
