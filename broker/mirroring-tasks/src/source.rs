// SPDX-License-Identifier: Apache-2.0
//! Sends requests to the brokers of a source, and turns each failure into a [`Problem`]. Responses are untrusted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odradek_mirroring::{Problem, Reason};
use odradek_model::{ClusterId, MirrorSource, Offset};
use odradek_security::source_credentials::SourceCredentials;
use odradek_wire::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, MetadataRequest, MetadataRequestTopic,
    MetadataResponse, Request,
};
use odradek_wire::private::PeerRequest;
use odradek_wire::{ApiKey, ErrorCode, Text, frame};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::ports::{Admission, SourceConnection, SourceError, SourceNetwork};

/// The time for TCP, TLS and SASL together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Kafka's clients wait 30 s. A hung broker is noticed sooner here, since it holds back the sync point.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The largest response other than Fetch. Metadata for 200,000 partitions has about 10 MB.
const MAX_RESPONSE_BYTES: usize = 32 << 20;
/// The largest Fetch response: the requested size, or one batch that came in one request.
pub(crate) const MAX_FETCH_RESPONSE_BYTES: usize = frame::MAX_REQUEST_SIZE + (16 << 20);
/// A response up to this size needs no share of a budget, so a backlog never delays the idle brokers' partitions. One from each of
/// [`MAX_SOURCE_BROKERS`] takes 64 MiB.
const SMALL_RESPONSE_BYTES: usize = 256 << 10;
/// The most brokers of a source. Each of them may get a connection from each of our brokers.
const MAX_SOURCE_BROKERS: usize = 256;
/// How many of the advertised brokers are asked for metadata after the configured addresses have failed.
const MAX_FALLBACK_ADDRESSES: usize = 3;

/// How to connect to a source. Clones share the credentials.
#[derive(Clone, Debug)]
pub(crate) struct Source(Arc<(Arc<dyn SourceNetwork>, MirrorSource, SourceCredentials)>);

impl Source {
    pub(crate) fn new(network: Arc<dyn SourceNetwork>, source: MirrorSource, credentials: SourceCredentials) -> Self {
        Self(Arc::new((network, source, credentials)))
    }

    pub(crate) async fn connect(&self, address: &str) -> Result<Connection, Problem> {
        let (network, source, credentials) = &*self.0;
        let late = || SourceError::Unavailable(format!("no connection within {} s", CONNECT_TIMEOUT.as_secs()));
        let connected = timeout(CONNECT_TIMEOUT, network.connect(address, source, credentials)).await;
        let inner = connected.unwrap_or_else(|_| Err(late())).map_err(|error| problem_of(address, error))?;
        Ok(Connection { inner, address: address.to_owned(), correlation_id: 0, budget: None, reservation: None })
    }
}

fn problem_of(address: &str, error: SourceError) -> Problem {
    match error {
        SourceError::Unavailable(cause) => Problem::new(
            Reason::SourceUnavailable,
            format!(
                "the source's broker {address} is unavailable: {cause}. Check the address, and that the brokers here can reach it"
            ),
        ),
        SourceError::Authentication(cause) => Problem::new(
            Reason::AuthenticationFailed,
            format!("cannot log in to the source's broker {address}: {cause}"),
        ),
    }
}

/// The problem for an error code of the source. `permission` names what the request needs, such as `Read on the topic`.
pub(crate) fn problem_of_code(code: i16, permission: &str) -> Problem {
    let denials = [
        ErrorCode::TopicAuthorizationFailed,
        ErrorCode::GroupAuthorizationFailed,
        ErrorCode::ClusterAuthorizationFailed,
    ];
    if denials.iter().any(|denial| denial.code() == code) {
        return Problem::new(Reason::NotAuthorized, format!("the mirror's account at the source needs {permission}"));
    }
    let name = ErrorCode::from_code(code).map_or_else(|| format!("the error {code}"), |error| error.name().to_owned());
    Problem::new(Reason::SourceUnavailable, format!("the source has responded with {name}; retrying"))
}

/// An open connection. It must be dropped after a failed call.
pub(crate) struct Connection {
    inner: Box<dyn SourceConnection>,
    address: String,
    correlation_id: i32,
    /// Has a permit for each byte that the large responses of several connections may take together.
    budget: Option<Arc<Semaphore>>,
    /// The share of the last response.
    reservation: Option<OwnedSemaphorePermit>,
}

impl Connection {
    /// Makes each large response wait for its share of `budget`, which needs at least [`MAX_FETCH_RESPONSE_BYTES`] permits. The wait
    /// ends, because the other responses and the writes of their batches have deadlines.
    pub(crate) fn with_budget(self, budget: Arc<Semaphore>) -> Self {
        Self { budget: Some(budget), ..self }
    }

    pub(crate) fn take_reservation(&mut self) -> Option<OwnedSemaphorePermit> {
        self.reservation.take()
    }

    pub(crate) fn is_open(&mut self) -> bool {
        self.inner.is_open()
    }

    /// The version that is used for an API. Fetch needs topic ids, and OffsetFetch takes several groups and names topics.
    fn version(&self, key: ApiKey) -> Result<i16, Problem> {
        let (lowest, highest) = match key {
            ApiKey::Fetch => (13, i16::MAX),
            ApiKey::Metadata => (10, i16::MAX),
            ApiKey::OffsetFetch => (8, 9),
            _ => (0, i16::MAX),
        };
        self.inner.version(key).map(|version| version.min(highest)).filter(|version| *version >= lowest).ok_or_else(
            || {
                let (address, api) = (&self.address, key.name());
                let advice = "A mirror needs Kafka 3.1 or newer; upgrade the source, or use MirrorMaker 2";
                Problem::new(
                    Reason::SourceUnsupported,
                    format!("the source's broker {address} lacks version {lowest} of {api}. {advice}"),
                )
            },
        )
    }

    pub(crate) async fn call<R: Request>(&mut self, request: &R) -> Result<<R as Request>::Response, Problem> {
        let version = self.version(R::KEY)?;
        let broken = |address: &str, cause: String| problem_of(address, SourceError::Unavailable(cause));
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let segments = request.encode_frame(version, self.correlation_id, &Text::from_static("odradek-mirror"));
        let request = frame::join(segments.map_err(|error| broken(&self.address, error.to_string()))?);
        let max_bytes = if R::KEY == ApiKey::Fetch { MAX_FETCH_RESPONSE_BYTES } else { MAX_RESPONSE_BYTES };
        self.reservation = None;
        let (budget, reservation) = (self.budget.clone(), &mut self.reservation);
        let admit: Admission<'_> = Box::new(move |size| {
            Box::pin(async move {
                if let Some(budget) = budget.filter(|_| size > SMALL_RESPONSE_BYTES) {
                    *reservation = budget.acquire_many_owned(size as u32).await.ok();
                }
            })
        });
        let response = self.inner.exchange(request, max_bytes, REQUEST_TIMEOUT, admit).await;
        match R::decode_frame(response.map_err(|error| problem_of(&self.address, error))?, version) {
            Ok((id, response)) if id == self.correlation_id => Ok(response),
            Ok(_) => Err(broken(&self.address, "it has responded to another request".to_owned())),
            Err(error) => Err(broken(&self.address, format!("its response is malformed ({error})"))),
        }
    }

    /// Asks for the offset at `timestamp` of each partition, which comes with its topic and the source's leader epoch. The result
    /// has the same order.
    pub(crate) async fn list_offsets(
        &mut self,
        partitions: &[(Text, i32, i32)],
        timestamp: i64,
    ) -> Result<Vec<Result<Offset, Problem>>, Problem> {
        let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
        for &(ref name, partition_index, current_leader_epoch) in partitions {
            topics.entry(name).or_default().push(ListOffsetsPartition {
                partition_index,
                current_leader_epoch,
                timestamp,
            });
        }
        let topics = topics.into_iter().map(|(name, partitions)| ListOffsetsTopic { name: name.into(), partitions });
        let timeout_ms = REQUEST_TIMEOUT.as_millis() as i32;
        let request = ListOffsetsRequest { replica_id: -1, isolation_level: 0, topics: topics.collect(), timeout_ms };
        let response = self.call(&request).await?;
        let mut found = BTreeMap::new();
        for topic in &response.topics {
            found.extend(
                topic.partitions.iter().map(|partition| ((&*topic.name, partition.partition_index), partition)),
            );
        }
        let outcomes = partitions.iter().map(|(name, index, _)| match found.get(&(&**name, *index)) {
            Some(partition) if partition.error_code != 0 => {
                Err(problem_of_code(partition.error_code, "Describe on the topic"))
            }
            Some(partition) if partition.offset >= 0 => Ok(partition.offset),
            _ => Err(Problem::new(Reason::SourceUnavailable, "the source has returned no offset; retrying")),
        });
        Ok(outcomes.collect())
    }
}

/// The responses of several brokers to the same Metadata request.
pub(crate) struct Lookup {
    pub(crate) responses: Vec<MetadataResponse>,
    /// The listed brokers that have responded.
    pub(crate) responders: BTreeSet<i32>,
    /// Whether two brokers have responded, or the only one. A single broker that is cut off cannot hide a change then.
    pub(crate) is_confirmed: bool,
}

/// Keeps at most one connection to each broker of a source, for requests other than Fetch.
pub(crate) struct Client {
    source: Source,
    connections: BTreeMap<String, Connection>,
    /// The brokers of the last Metadata response.
    brokers: BTreeMap<i32, String>,
    /// The address that has given that response.
    preferred: Option<String>,
    /// The broker that the next Metadata request tries before that address.
    next: Option<String>,
    turn: usize,
}

impl Client {
    pub(crate) fn new(source: Source) -> Self {
        Self { source, connections: BTreeMap::new(), brokers: BTreeMap::new(), preferred: None, next: None, turn: 0 }
    }

    pub(crate) fn source(&self) -> &Source {
        &self.source
    }

    /// The addresses of the source's brokers, by their ids.
    pub(crate) fn brokers(&self) -> &BTreeMap<i32, String> {
        &self.brokers
    }

    /// The listed broker that has given the last Metadata response. `None` if that came through another address.
    fn responder(&self) -> Option<i32> {
        self.brokers.iter().find(|(_, address)| self.preferred.as_ref() == Some(address)).map(|(id, _)| *id)
    }

    /// Makes the next Metadata request go to another broker, so that all of them get their turns. A broker that is cut off from its
    /// cluster keeps responding with old metadata, and nothing in its responses shows that.
    pub(crate) fn ask_another_broker(&mut self) {
        self.turn += 1;
        self.next = another_broker(&self.brokers, self.preferred.as_deref(), self.turn).map(str::to_owned);
    }

    /// Takes the connection to a broker, which [`Self::put_back`] returns after successful calls.
    pub(crate) async fn take(&mut self, address: &str) -> Result<Connection, Problem> {
        if let Some(mut connection) = self.connections.remove(address)
            && connection.is_open()
        {
            return Ok(connection);
        }
        self.source.connect(address).await
    }

    pub(crate) fn put_back(&mut self, connection: Connection) {
        self.connections.insert(connection.address.clone(), connection);
    }

    pub(crate) async fn call<R: Request>(
        &mut self,
        address: &str,
        request: &R,
    ) -> Result<<R as Request>::Response, Problem> {
        let mut connection = self.take(address).await?;
        let response = connection.call(request).await?;
        self.put_back(connection);
        Ok(response)
    }

    /// Calls the broker that has given the last Metadata response.
    pub(crate) async fn call_any<R: Request>(&mut self, request: &R) -> Result<<R as Request>::Response, Problem> {
        let address = self.preferred.clone().unwrap_or_else(|| self.source.0.1.bootstrap[0].clone());
        self.call(&address, request).await
    }

    /// Describes the named topics, or all of them. The response has a valid cluster id, which is `cluster_id` if that is given.
    pub(crate) async fn metadata(
        &mut self,
        topics: Option<Vec<Text>>,
        cluster_id: Option<&str>,
    ) -> Result<MetadataResponse, Problem> {
        let request = metadata_request(topics);
        let mut addresses: Vec<String> = self.next.take().into_iter().chain(self.preferred.take()).collect();
        for address in self.source.0.1.bootstrap.iter().chain(self.brokers.values().take(MAX_FALLBACK_ADDRESSES)) {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        let mut first_problem = None;
        for address in addresses {
            match self.metadata_from(&address, &request, cluster_id).await {
                Ok(response) => {
                    self.connections
                        .retain(|open, _| *open == address || self.brokers.values().any(|broker| broker == open));
                    self.preferred = Some(address);
                    return Ok(response);
                }
                Err(problem) => first_problem = first_problem.or(Some(problem)),
            }
        }
        Err(first_problem.unwrap_or_else(|| Problem::new(Reason::SourceUnavailable, "the source has no address")))
    }

    /// Like [`Self::metadata`], but asks two brokers, and other ones each time.
    pub(crate) async fn lookup(
        &mut self,
        topics: Option<Vec<Text>>,
        cluster_id: Option<&str>,
    ) -> Result<Lookup, Problem> {
        self.ask_another_broker();
        let first = self.metadata(topics.clone(), cluster_id).await?;
        let (request, cluster_id) = (metadata_request(topics), first.cluster_id.clone());
        let (mut responses, mut responders) = (vec![first], BTreeSet::from_iter(self.responder()));
        let mut others: Vec<_> = self.brokers.clone().into_iter().filter(|(id, _)| !responders.contains(id)).collect();
        // A configured address may lead to any broker, so its response counts only if there is just one.
        let needed = if self.brokers.len() > 1 { 2 } else { 0 };
        let turn = self.turn.checked_rem(others.len()).unwrap_or(0);
        others.rotate_left(turn);
        // The brokers of one rack may be cut off together.
        let racks: BTreeMap<_, _> =
            responses[0].brokers.iter().map(|broker| (broker.node_id, broker.rack.as_deref())).collect();
        others.sort_by_key(|(id, _)| responders.iter().any(|first| racks.get(first) == racks.get(id)));
        for (id, address) in others.into_iter().take(MAX_FALLBACK_ADDRESSES) {
            if responders.len() >= needed {
                break;
            }
            if let Ok(response) = self.metadata_from(&address, &request, cluster_id.as_deref()).await {
                responses.push(response);
                responders.insert(id);
            }
        }
        Ok(Lookup { responses, is_confirmed: responders.len() >= needed, responders })
    }

    async fn metadata_from(
        &mut self,
        address: &str,
        request: &MetadataRequest,
        expected: Option<&str>,
    ) -> Result<MetadataResponse, Problem> {
        let mut connection = self.take(address).await?;
        connection.version(ApiKey::Fetch)?;
        let response = connection.call(request).await?;
        let found = response.cluster_id.as_deref().unwrap_or_default();
        let unusable =
            |cause: String| Problem::new(Reason::SourceUnavailable, format!("the source's broker {address} {cause}"));
        if response.error_code != 0 {
            return Err(problem_of_code(response.error_code, "Describe on the topics"));
        } else if ClusterId::new(found).is_err() {
            return Err(unusable("reports no valid cluster id".to_owned()));
        } else if let Some(expected) = expected.filter(|expected| *expected != found) {
            let advice = "Nothing is copied from it. Correct the address, or delete the mirror and its topics";
            let cause = format!("{address} belongs to the cluster {found}, but the mirror's source is {expected}");
            return Err(Problem::new(Reason::SourceChanged, format!("{cause}. {advice}")));
        } else if !(1..=MAX_SOURCE_BROKERS).contains(&response.brokers.len()) {
            return Err(unusable(format!(
                "lists {} brokers, but 1 to {MAX_SOURCE_BROKERS} are possible",
                response.brokers.len()
            )));
        }
        self.brokers = addresses_in(&response).collect();
        self.put_back(connection);
        Ok(response)
    }
}

/// The id and the address of each broker that a response lists.
pub(crate) fn addresses_in(response: &MetadataResponse) -> impl Iterator<Item = (i32, String)> {
    let valid = response.brokers.iter().filter(|broker| broker.host.len() <= 255);
    valid.map(|broker| (broker.node_id, address_of(&broker.host, broker.port)))
}

fn another_broker<'a>(brokers: &'a BTreeMap<i32, String>, last: Option<&str>, turn: usize) -> Option<&'a str> {
    let in_turn = brokers.values().cycle().skip(turn.checked_rem(brokers.len())?).take(brokers.len());
    in_turn.map(String::as_str).find(|address| Some(*address) != last)
}

/// A Metadata request that creates no topic.
pub(crate) fn metadata_request(topics: Option<Vec<Text>>) -> MetadataRequest {
    let named = |name| MetadataRequestTopic { name: Some(name), ..MetadataRequestTopic::default() };
    let topics = topics.map(|names| names.into_iter().map(named).collect());
    MetadataRequest { topics, allow_auto_topic_creation: false, ..MetadataRequest::default() }
}

fn address_of(host: &str, port: i32) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_broker_is_asked_for_metadata_even_if_only_one_of_them_responds() {
        let brokers: BTreeMap<i32, String> = [(1, "a"), (2, "b"), (3, "c")].map(|(id, at)| (id, at.to_owned())).into();
        let asked: Vec<_> = (0..3).filter_map(|turn| another_broker(&brokers, Some("b"), turn)).collect();
        assert_eq!(asked, ["a", "c", "c"]);
        assert_eq!(another_broker(&BTreeMap::from([(1, "a".to_owned())]), Some("a"), 1), None);
        assert_eq!(another_broker(&BTreeMap::new(), None, 1), None);
    }
}
