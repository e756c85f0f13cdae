// SPDX-License-Identifier: Apache-2.0
//! The clients that are connected to a cluster, with the figures that they report about themselves (KIP-714). Each broker
//! of Odradek lists its own connections, and this module merges the lists.

use std::collections::BTreeMap;

use odradek_model::Timestamp;
use odradek_wire::Text;
use odradek_wire::messages::{BrokerClient, ClientFigure, ClientFigureKind, DescribeClusterRequest};
use schemars::JsonSchema;
use serde::Serialize;

use super::Survey;
use crate::Error;

/// The entries in the lists of all brokers together: 3 MB with usual names, and 25 MB with the longest ones.
const MAX_ENTRIES: usize = 20_000;
/// The groups of one client. A program has a few, but all programs of a host may share their library's default id.
const MAX_CLIENT_GROUPS: usize = 10;

/// The connected clients.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientList {
    /// The clients, ordered by account and client id.
    pub clients: Vec<ConnectedClient>,
    /// The libraries of these clients, ordered by name and version.
    pub libraries: Vec<ClientLibrary>,
    /// The information that is missing from this result, and why.
    pub missing: Vec<String>,
}

/// The connections that have the same account, client id, library and host.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConnectedClient {
    /// The principal, such as `User:alice`.
    pub account: String,
    /// The setting `client.id`.
    pub client_id: String,
    /// Null if the client does not name its library.
    pub library: Option<String>,
    /// The version of the library.
    pub version: Option<String>,
    /// The IP address that the brokers see.
    pub host: String,
    /// The number of connections to all brokers.
    pub connections: i64,
    /// The ids of the brokers that it is connected to.
    pub brokers: Vec<i32>,
    /// The start of the oldest connection, in milliseconds since 1970.
    pub connected_since: Timestamp,
    /// Whether it has written with version 0, 1 or 2 of Produce, which Kafka 4 no longer accepts.
    pub uses_legacy_produce: bool,
    /// What the client has recently reported.
    pub figures: ClientFigures,
    /// The first 10 groups that have a member with this client id and host, of those that the account may describe. Absent
    /// if the groups were not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<Vec<String>>,
}

/// What a client has measured. A value is null if the client does not report it, and the highest one if several
/// connections do.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientFigures {
    /// The average time of a Produce request.
    pub produce_latency_ms: Option<f64>,
    /// The longest time of a Produce request.
    pub max_produce_latency_ms: Option<f64>,
    /// The average time of a fetch, including its wait for new records.
    pub fetch_latency_ms: Option<f64>,
    /// The longest time of a fetch.
    pub max_fetch_latency_ms: Option<f64>,
    /// Records that were sent or consumed.
    pub records_per_second: Option<f64>,
    /// Records that a producer has failed to send.
    pub errors_per_second: Option<f64>,
    /// Records that a producer has sent again.
    pub retries_per_second: Option<f64>,
    /// A consumer's lag in records, in its worst partition.
    pub max_lag: Option<f64>,
}

/// One version of a client library.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ClientLibrary {
    /// Null for the clients that do not name their library.
    pub name: Option<String>,
    /// The version of the library.
    pub version: Option<String>,
    /// The number of clients that use it.
    pub clients: usize,
}

impl ClientList {
    /// Puts the producers with the highest average latency first, followed by the consumers in the same order.
    pub fn sort_by_latency(&mut self) {
        let descending = |one: Option<f64>, other: Option<f64>| other.unwrap_or(-1.0).total_cmp(&one.unwrap_or(-1.0));
        self.clients.sort_by(|one, other| {
            descending(one.figures.produce_latency_ms, other.figures.produce_latency_ms)
                .then(descending(one.figures.fetch_latency_ms, other.figures.fetch_latency_ms))
        });
    }
}

impl ClientFigures {
    fn add(&mut self, figure: &ClientFigure) {
        let highest = match ClientFigureKind::try_from(figure.kind) {
            Ok(ClientFigureKind::ProduceLatencyMs) => &mut self.produce_latency_ms,
            Ok(ClientFigureKind::MaxProduceLatencyMs) => &mut self.max_produce_latency_ms,
            Ok(ClientFigureKind::FetchLatencyMs) => &mut self.fetch_latency_ms,
            Ok(ClientFigureKind::MaxFetchLatencyMs) => &mut self.max_fetch_latency_ms,
            Ok(ClientFigureKind::RecordsPerSecond) => &mut self.records_per_second,
            Ok(ClientFigureKind::ErrorsPerSecond) => &mut self.errors_per_second,
            Ok(ClientFigureKind::RetriesPerSecond) => &mut self.retries_per_second,
            Ok(ClientFigureKind::MaxLag) => &mut self.max_lag,
            Err(_) => return,
        };
        *highest = Some(figure.value.max(highest.unwrap_or(0.0)));
    }
}

impl Survey<'_> {
    /// The clients whose account, id, library, version and host together contain all words of `search`. The word
    /// `legacy` also finds the clients that use a legacy version of Produce. Without the
    /// permission Describe on the cluster, brokers list only the clients of the caller's own account.
    ///
    /// # Errors
    /// Fails if no broker returns the cluster's metadata. Other requests that fail only leave the result incomplete.
    pub async fn clients(&mut self, search: &str) -> Result<ClientList, Error> {
        let brokers = self.layout(Some(Vec::new())).await?.brokers;
        let request = DescribeClusterRequest {
            max_clients: MAX_ENTRIES.div_ceil(brokers.len().max(1)) as i32,
            client_search: format!("{search:.1000}").into(),
            ..DescribeClusterRequest::default()
        };
        let requests: BTreeMap<i32, DescribeClusterRequest> =
            brokers.iter().map(|broker| (broker.node_id, request.clone())).collect();
        let mut entries = Vec::new();
        for (broker, response) in self.ask(requests).await {
            let list = response.clients;
            if !list.is_supported {
                self.note("Clients are missing: Apache Kafka does not list them.".into());
            } else if !list.has_subscription {
                self.note(
                    "Latency, errors, retries and lag are missing, because client metrics are turned off. To turn them on, \
                     set client.metrics.enable=true on the brokers, or spec.clientMetrics in a Cluster."
                        .into(),
                );
            }
            if list.is_restricted {
                self.note(
                    "Other accounts' clients are missing: this account needs the Describe permission on the cluster."
                        .into(),
                );
            }
            if list.omitted > 0 {
                self.note(
                    "Some clients are missing, because there are too many for one list. A search finds them.".into(),
                );
            }
            entries.extend(list.listed.into_iter().map(|entry| (broker, entry)));
        }
        let clients = merge(&entries);
        Ok(ClientList { libraries: libraries(&clients), clients, missing: self.missing.clone() })
    }

    /// Adds the groups to a result of [`Self::clients`]. Brokers do not report the group of a connection, so a client is
    /// recognised by its id and host among the members of the groups.
    pub async fn add_groups(&mut self, list: &mut ClientList) {
        if list.clients.is_empty() {
            return;
        }
        let mut groups = self.list_groups("").await.groups;
        self.read_members(&mut groups).await;
        let mut by_client: BTreeMap<(&str, &str), Vec<String>> = BTreeMap::new();
        for group in &groups {
            for member in group.members.iter().flatten() {
                let names = by_client.entry((&member.client, &member.host)).or_default();
                if names.len() < MAX_CLIENT_GROUPS && names.last() != Some(&group.name) {
                    names.push(group.name.clone());
                }
            }
        }
        for client in &mut list.clients {
            let names = by_client.get(&(client.client_id.as_str(), client.host.as_str()));
            client.groups = Some(names.cloned().unwrap_or_default());
        }
        list.missing.clone_from(&self.missing);
    }
}

/// Each entry comes with the id of its broker.
fn merge(entries: &[(i32, BrokerClient)]) -> Vec<ConnectedClient> {
    let named = |text: &Text| (!text.is_empty()).then(|| text.to_string());
    let mut clients: BTreeMap<[&str; 5], ConnectedClient> = BTreeMap::new();
    for (broker, entry) in entries {
        let identity = [&entry.principal, &entry.client_id, &entry.software_name, &entry.software_version, &entry.host];
        let client = clients.entry(identity.map(Text::as_str)).or_insert_with(|| ConnectedClient {
            account: entry.principal.to_string(),
            client_id: entry.client_id.to_string(),
            library: named(&entry.software_name),
            version: named(&entry.software_version),
            host: entry.host.to_string(),
            connected_since: entry.connected_since,
            ..ConnectedClient::default()
        });
        client.connections += i64::from(entry.connections);
        client.brokers.push(*broker);
        client.connected_since = client.connected_since.min(entry.connected_since);
        client.uses_legacy_produce |= entry.uses_legacy_produce;
        for figure in &entry.figures {
            client.figures.add(figure);
        }
    }
    clients.into_values().collect()
}

fn libraries(clients: &[ConnectedClient]) -> Vec<ClientLibrary> {
    let mut counts: BTreeMap<(Option<String>, Option<String>), usize> = BTreeMap::new();
    for client in clients {
        *counts.entry((client.library.clone(), client.version.clone())).or_default() += 1;
    }
    counts.into_iter().map(|((name, version), clients)| ClientLibrary { name, version, clients }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_of_several_brokers_is_listed_once_with_its_highest_figures() {
        let entry = |id: &str, value: f64| BrokerClient {
            client_id: id.into(),
            connections: 2,
            figures: vec![ClientFigure { kind: 0, value }, ClientFigure { kind: 99, value }],
            ..BrokerClient::default()
        };
        let clients = merge(&[(0, entry("a", 5.0)), (0, entry("b", 9.0)), (1, entry("b", 1.0))]);
        let mut list = ClientList { libraries: libraries(&clients), clients, missing: Vec::new() };
        list.sort_by_latency();
        let slowest = &list.clients[0];
        assert_eq!((slowest.connections, slowest.brokers.len(), slowest.figures.produce_latency_ms), (4, 2, Some(9.0)));
        assert_eq!((list.libraries[0].name.as_deref(), list.libraries[0].clients), (None, 2));
    }
}
